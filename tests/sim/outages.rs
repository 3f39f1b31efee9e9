//! Faults from which an ensemble must recover by itself, since a quorum has disk space, power and a network.
//!
//! In: a world with any faults. Out: a world in which only a minority of the voters is impaired, and a panic if no
//! write is acknowledged within the usual limit.
//!
//! Invariants:
//! * no other fault begins until the ensemble serves again;
//! * the limit is that of a recovery, counted from the last start or end of a process.
//!
//! See also: recovery once all faults are over (`run`).

use bytes::Bytes;
use quorate_base::Write;
use quorate_core::tree::Tree;
use quorate_zab::effects::ServerState;

use crate::facts::Picture;
use crate::faults::Kind;
use crate::files::RESERVE_BYTES;
use crate::nemesis::Crash;
use crate::network::Slot;
use crate::queue::Micros;
use crate::server::Server;
use crate::world::{Happening, Mend, World};

/// Interval between two checks whether the ensemble serves.
const LOOK_EVERY: Micros = Micros::of_ms(50);
/// The node that differs in a wrong tree. No client reads it, and no txn changes it.
const WRONG_NODE: &[u8] = b"\0\0\0\x0a/zookeeper";
/// Offset of the lowest byte of the node's `ctime` in a snapshot, from the end of its path: after empty data,
/// the ACL and two zxids.
const CTIME_END: usize = 4 + 8 + 2 * 8 + 7;

/// A fault from which the ensemble must recover.
#[derive(Clone, Copy, Debug)]
pub struct Outage {
    kind: Kind,
    /// The write that ends it is sent after this.
    since: Micros,
    until: Micros,
    /// Number of memberships when it began: in another one, the impaired members may be needed.
    memberships: usize,
}

impl World {
    /// Begins an outage: ends all other faults, except that the disks of these voters stay full.
    fn begin_outage(&mut self, kind: Kind, full: &[Slot]) {
        self.mend_all(full);
        let now = self.queue.now();
        let (until, memberships) = (now + self.setup.recovery_limit(), self.facts.ensembles.len());
        self.outage = Some(Outage { kind, since: now, until, memberships });
    }

    /// Restarts the time limit of the outage, after a process has started or ended.
    pub fn prolong_outage(&mut self) {
        let now = self.queue.now();
        let limit = self.setup.recovery_limit();
        if let Some(outage) = &mut self.outage {
            (outage.since, outage.until) = (now, now + limit);
        }
    }

    /// Returns whether the ensemble must still recover from an outage. The next fault waits for that.
    pub fn is_in_outage(&mut self) -> bool {
        let Some(outage) = self.outage else { return false };
        let is_calm = self.oracle.last_write_sent >= outage.since
            && (outage.kind != Kind::WrongTree || self.has_equal_trees());
        let is_over = is_calm && (outage.kind != Kind::WrongTree || self.invariants.digests.has_wrong_tree());
        if is_calm && !is_over && self.spoil_trees() {
            self.counts.add(Kind::WrongTree);
            self.prolong_outage();
        }
        if is_over || self.facts.ensembles.len() != outage.memberships {
            self.outage = None;
            (0..self.servers.len()).map(Slot).for_each(|slot| self.on_mend(Mend::Start(slot)));
            return false;
        }
        assert!(
            self.queue.now() < outage.until,
            "liveness: {:?}, and no service within {}: {}",
            outage.kind,
            self.setup.recovery_limit(),
            self.statuses()
        );
        self.queue.after(LOOK_EVERY, Happening::Fault);
        true
    }

    /// Returns the voters, if a minority of them can fail, no reconfig is pending, and no disk lacks data.
    fn steady_voters(&self) -> Option<Vec<Slot>> {
        let ensemble = self.facts.ensemble();
        let voters: Vec<Slot> = ensemble.voters().filter_map(|voter| self.slot_of(voter.id)).collect();
        // Damage has no effect before the next start.
        let is_whole = |server: &Server| {
            !server.is_blank
                && (server.flipped.is_empty() || (server.running.is_some() && server.failing.is_none()))
        };
        let is_steady = self.servers.iter().all(is_whole) && !self.has_reconfig();
        (voters.len() >= 3 && is_steady).then_some(voters)
    }

    /// Ends all other faults before a leader is frozen, so that the others must elect a new one and serve.
    pub fn prepare_frozen_leader(&mut self) {
        if self.steady_voters().is_some() {
            self.begin_outage(Kind::Freeze, &[]);
        }
    }

    /// Checks a proposal of a leader. The last one of an epoch begins an outage.
    pub fn on_proposed(&mut self, picture: &Picture, write: &Write) {
        let Write::Append { zxid, .. } = write else { return };
        let last = self.setup.epoch_txns_max;
        assert!(zxid.counter() <= last, "integrity: {zxid} is beyond the last txn of its epoch, {last}");
        if picture.leads() == Some(zxid.epoch()) && zxid.counter() == last {
            self.queue.after(Micros(1), Happening::EpochEnds);
        }
    }

    /// Begins an outage at the end of an epoch: the ensemble must serve in a new one.
    pub fn on_epoch_end(&mut self) {
        if self.is_faulty && self.outage.is_none() && self.steady_voters().is_some() {
            self.begin_outage(Kind::FullEpoch, &[]);
            self.counts.add(Kind::FullEpoch);
        }
    }

    /// Fills the disks of a minority of the voters, including those that are full already.
    pub fn fill_minority(&mut self) -> bool {
        let Some(voters) = self.steady_voters() else { return false };
        let most = (voters.len() - 1) / 2;
        let is_full = |slot: &Slot| self.servers[slot.0].full_at.is_some();
        let mut full: Vec<Slot> = voters.iter().copied().filter(is_full).collect();
        full.truncate(most);
        self.begin_outage(Kind::FullMinority, &full);
        while full.len() < most {
            let slot = match self.leader() {
                Some(leader) if voters.contains(&leader) && self.rng.below(2) == 0 => leader,
                _ => voters[self.rng.below(voters.len() as u64) as usize],
            };
            if !full.contains(&slot) {
                let free_bytes = self.rng.below(RESERVE_BYTES);
                self.fill_disk(slot, free_bytes);
                full.push(slot);
            }
        }
        let span = Micros(self.setup.tick.0 * 2 + self.rng.below(self.setup.tick.0 * 20));
        full.iter().for_each(|slot| self.queue.after(span, Happening::Mend(Mend::Room(*slot))));
        true
    }

    /// Ends all other faults, so that trees can be changed once every member serves. This happens once in a
    /// run, since a server that repeatedly gets wrong trees requests another only every ten minutes.
    pub fn prepare_wrong_trees(&mut self) {
        if self.steady_voters().is_some() && !self.invariants.digests.has_wrong_tree() {
            self.begin_outage(Kind::WrongTree, &[]);
        }
    }

    /// Changes the trees of the leader, of one follower or of all of them. Returns whether that was possible.
    fn spoil_trees(&mut self) -> bool {
        let (Some(voters), Some(leader)) = (self.steady_voters(), self.leader()) else { return false };
        if !voters.contains(&leader) {
            return false;
        }
        let followers: Vec<Slot> = voters.into_iter().filter(|slot| *slot != leader).collect();
        let (wrong, down): (&[Slot], Option<Slot>) = match self.rng.below(4) {
            0 => (&[leader], None),
            1 => (&followers[..1], None),
            2 => (&followers, None),
            _ => (&followers[..1], Some(followers[1])),
        };
        // Txns that a leader has not applied refer to positions in its tree.
        let has_applied = |slot: &Slot| {
            let server = self.facts.server(*slot);
            server.written.last() == server.delivered() && server.delivered().counter() > 0
        };
        if !wrong.iter().all(has_applied) {
            return false;
        }
        down.iter().for_each(|slot| self.crash(*slot, Crash::Kill));
        wrong.iter().for_each(|slot| self.spoil_tree(*slot));
        true
    }

    /// Changes one byte of a tree in memory.
    fn spoil_tree(&mut self, slot: Slot) {
        let Some(running) = &self.servers[slot.0].running else { return };
        let by = running.replica.service().tree.write(|tree| {
            let mut body = tree.image().to_body().to_vec();
            let at = body.windows(WRONG_NODE.len()).position(|bytes| bytes == WRONG_NODE);
            body[at.expect("every tree has this node") + WRONG_NODE.len() + CTIME_END] ^= 1;
            let mut wrong =
                Tree::from_body(tree.zxid(), Bytes::from(body), None).expect("only a time was changed");
            wrong.begin_epoch(tree.last_processed().epoch());
            let by = wrong.digest().wrapping_sub(tree.digest());
            *tree = wrong;
            by
        });
        assert!(by != 0, "the digest does not notice the change");
        self.invariants.digests.on_wrong_tree(slot, by);
    }

    /// Returns whether every process of a member serves, with the same tree.
    pub fn has_equal_trees(&self) -> bool {
        let members = &self.facts.ensemble().members;
        let is_member = |slot: &Slot| members.contains_key(&self.servers[slot.0].id);
        let slots = (0..self.setup.servers).map(Slot).filter(is_member);
        let running: Vec<Slot> = slots.filter(|slot| self.process(*slot).is_some()).collect();
        running.iter().all(|slot| self.is_serving(*slot)) && self.invariants.digests.are_equal(&running)
    }

    fn is_serving(&self, slot: Slot) -> bool {
        let picture = self.facts.server(slot).picture.filter(|_| self.process(slot).is_some());
        picture.is_some_and(|picture| {
            matches!(
                picture.status,
                ServerState::Leading(_) | ServerState::Following(..) | ServerState::Observing(..)
            )
        })
    }
}
