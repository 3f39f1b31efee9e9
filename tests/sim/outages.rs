//! Faults from which an ensemble must recover by itself, since a quorum has disk space, power and a network.
//!
//! In: a world with any faults. Out: a world in which only a minority of the voters is impaired, and a panic if no
//! write is acknowledged within the usual limit.
//!
//! Invariants:
//! * no other fault begins until the ensemble serves again, except that leaders are killed while disks are full or ports
//!   are closed;
//! * the limit is that of a recovery, or longer with closed ports, counted from the last start or end of a process.
//!
//! See also: recovery once all faults are over (`run`).

use quorate_base::Write;
use quorate_zab::effects::ServerState;

use crate::faults::FaultKind;
use crate::files::RESERVE_BYTES;
use crate::nemesis::Crash;
use crate::network::Slot;
use crate::observations::ServerSummary;
use crate::queue::Micros;
use crate::server::Server;
use crate::tree_faults::{TREE_FAULTS, TreeFault};
use crate::world::{Repair, SimEvent, World};

/// Interval between two checks whether the ensemble serves.
const CHECK_INTERVAL: Micros = Micros::of_ms(50);

/// A fault from which the ensemble must recover.
#[derive(Clone, Copy, Debug)]
pub struct Outage {
    kind: FaultKind,
    /// The write that ends it is sent after this.
    since: Micros,
    limit: Micros,
    /// Number of memberships when it began: in another one, the impaired members may be needed.
    memberships: usize,
    /// Number of leaders that are still killed before it ends.
    kills: u64,
}

impl World {
    /// Begins an outage: ends all other faults, except that the disks of these voters stay full.
    fn begin_outage(&mut self, kind: FaultKind, full: &[Slot]) {
        self.repair_all(full);
        let (since, memberships) = (self.queue.now(), self.observed.ensembles.len());
        self.outage = Some(Outage { kind, since, limit: self.setup.recovery_limit(), memberships, kills: 0 });
    }

    /// Restarts the time limit of the outage, after a process has started or ended.
    pub fn prolong_outage(&mut self) {
        if let Some(outage) = &mut self.outage {
            outage.since = self.queue.now();
        }
    }

    /// Returns whether the ensemble must still recover from an outage. The next fault waits for that.
    pub fn is_in_outage(&mut self) -> bool {
        let Some(outage) = self.outage else { return false };

        // A wrong tree is planted only once the ensemble serves with right trees. The outage lasts until they are right again.
        let is_serving_again = self.oracle.last_write_sent >= outage.since
            && (outage.kind != FaultKind::WrongTree || self.has_right_trees());
        let is_over = is_serving_again
            && (outage.kind != FaultKind::WrongTree || self.invariants.digests.has_wrong_tree());
        if is_serving_again && !is_over && self.corrupt_trees() {
            self.counts.add(FaultKind::WrongTree);
            self.prolong_outage();
        }

        // The election after that may be won by a member with a full disk.
        if let Some(leader) = self.leader().filter(|_| is_over && outage.kills > 0) {
            self.outage = Some(Outage { kills: outage.kills - 1, ..outage });
            self.crash(leader, Crash::Kill);
            let span = Micros(self.rng.below(self.setup.tick.0 * 4));
            self.queue.after(span, SimEvent::Repair(Repair::Start(leader)));
        } else if is_over || self.observed.ensembles.len() != outage.memberships {
            self.outage = None;
            if outage.kind == FaultKind::ClosedPorts {
                self.open_all();
            }
            (0..self.servers.len()).map(Slot).for_each(|slot| self.free_disk(slot));
            return false;
        }

        // A server with a full disk refuses the writes of its own clients.
        for client in 0..self.clients.len() {
            let served_by = self.connections[client].served_by;
            if served_by.is_some_and(|(process, _)| self.servers[process.slot.0].full_at.is_some()) {
                self.break_client(client);
            }
        }

        assert!(
            self.queue.now() < outage.since + outage.limit,
            "liveness: {:?}, and no service within {}: {}",
            outage.kind,
            outage.limit,
            self.statuses()
        );
        self.queue.after(CHECK_INTERVAL, SimEvent::Fault);
        true
    }

    /// Returns the voters, if a minority of them can fail, no reconfig is pending, and no disk lacks data.
    fn steady_voters(&self) -> Option<Vec<Slot>> {
        let ensemble = self.observed.ensemble();
        let voters: Vec<Slot> = ensemble.voters().filter_map(|voter| self.slot_of(voter.id)).collect();
        // Damage has no effect before the next start.
        let has_all_data = |server: &Server| {
            !server.lacks_data
                && (server.flipped.is_empty() || (server.running.is_some() && server.failing.is_none()))
        };
        let is_steady = self.servers.iter().all(has_all_data) && !self.has_reconfig();
        (voters.len() >= 3 && is_steady).then_some(voters)
    }

    /// Ends all other faults before one member is frozen or hangs, so that the others must serve. Returns whether they can.
    pub fn prepare_minority_fault(&mut self, kind: FaultKind) -> bool {
        self.steady_voters().map(|_| self.begin_outage(kind, &[])).is_some()
    }

    /// Checks a proposal of a leader. The last one of an epoch begins an outage.
    pub fn on_proposed(&mut self, summary: &ServerSummary, write: &Write) {
        let Write::Append { zxid, .. } = write else { return };
        let last = self.setup.epoch_txns_max;
        assert!(zxid.counter() <= last, "integrity: {zxid} is beyond the last txn of its epoch, {last}");
        if summary.leads() == Some(zxid.epoch()) && zxid.counter() == last {
            self.queue.after(Micros(1), SimEvent::EpochEnds);
        }
    }

    /// Begins an outage at the end of an epoch: the ensemble must serve in a new one.
    pub fn on_epoch_end(&mut self) {
        if self.is_faulty && self.outage.is_none() && self.steady_voters().is_some() {
            self.begin_outage(FaultKind::FullEpoch, &[]);
            self.counts.add(FaultKind::FullEpoch);
        }
    }

    /// Fills the disks of a minority of the voters, including those that are full already.
    pub fn fill_minority(&mut self) -> bool {
        let Some(voters) = self.steady_voters() else { return false };
        let most = (voters.len() - 1) / 2;

        let is_full = |slot: &Slot| self.servers[slot.0].full_at.is_some();
        let mut full: Vec<Slot> = voters.iter().copied().filter(is_full).collect();
        full.truncate(most);

        self.begin_outage(FaultKind::FullMinority, &full);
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

        self.plan_kills();
        true
    }

    /// Closes ports of a minority of the voters. Returns whether the others can serve.
    pub fn close_ports(&mut self) -> bool {
        let Some(voters) = self.steady_voters() else { return false };
        self.begin_outage(FaultKind::ClosedPorts, &[]);
        let limit = self.close_ports_of_minority(voters);
        self.outage = self.outage.map(|outage| Outage { limit, ..outage });
        self.plan_kills();
        true
    }

    /// Lets the outage last for up to two more leaders.
    fn plan_kills(&mut self) {
        // Damage that a start finds would take a second vote.
        let kills =
            if self.servers.iter().all(|server| server.flipped.is_empty()) { self.rng.below(3) } else { 0 };
        self.outage = self.outage.map(|outage| Outage { kills, ..outage });
    }

    /// Ends all other faults, so that trees can be changed once every member serves. This happens once in a
    /// run, since a flipped bit may stay unnoticed until its end.
    pub fn prepare_wrong_trees(&mut self) {
        if self.steady_voters().is_some() && !self.invariants.digests.has_wrong_tree() {
            self.begin_outage(FaultKind::WrongTree, &[]);
        }
    }

    /// Changes the trees of the leader, of one follower or of all of them. Returns whether that was possible.
    pub fn corrupt_trees(&mut self) -> bool {
        let (Some(voters), Some(leader)) = (self.steady_voters(), self.leader()) else { return false };
        if !voters.contains(&leader) {
            return false;
        }

        let fault = TREE_FAULTS[self.rng.below(TREE_FAULTS.len() as u64) as usize];
        let followers: Vec<Slot> = voters.into_iter().filter(|slot| *slot != leader).collect();
        let (wrong, down): (&[Slot], Option<Slot>) = match self.rng.below(6) {
            0 | 1 => (&[leader], None),
            2 => (&followers[..1], None),
            3 => (&followers, None),
            4 => (&followers[..1], Some(followers[1])),
            // A leader whose tree matches its digest would give it to the only follower, and the two are a quorum.
            _ if fault == TreeFault::Diverged => return false,
            _ => (&[leader], Some(followers[1])),
        };
        if !wrong.iter().all(|slot| self.can_corrupt_tree(*slot)) {
            return false;
        }

        // A wrong tree costs its vote, so the others may have to wait for this server.
        if let Some(slot) = down {
            self.crash(slot, Crash::Kill);
            self.queue.after(Micros(self.setup.tick.0 * 6), SimEvent::Repair(Repair::Start(slot)));
        }
        wrong.iter().for_each(|slot| self.corrupt_tree(*slot, fault));
        true
    }

    /// Returns whether every process of a member serves, with the right tree.
    pub fn has_right_trees(&self) -> bool {
        let members = &self.observed.ensemble().members;
        let is_member = |slot: &Slot| members.contains_key(&self.servers[slot.0].id);
        let slots = (0..self.setup.servers).map(Slot).filter(is_member);
        let running: Vec<Slot> = slots.filter(|slot| self.process(*slot).is_some()).collect();
        running.iter().all(|slot| self.is_serving(*slot)) && self.invariants.digests.are_right(&running)
    }

    /// Returns whether a server has a leader, and is in sync with it.
    pub fn is_serving(&self, slot: Slot) -> bool {
        let summary = self.observed.server(slot).summary.filter(|_| self.process(slot).is_some());
        summary.is_some_and(|summary| {
            matches!(
                summary.status,
                ServerState::Leading(_) | ServerState::Following(..) | ServerState::Observing(..)
            )
        })
    }
}
