//! Syncing from an observer master: a follower that forwards committed txns. To a guest every member is one, and to a
//! standby every member of its source.
//!
//! Invariants:
//! * only servers without a vote sync from an observer master;
//! * a master that failed this server is tried again only after every other one;
//! * delivered txns are never removed because a master is behind.
//!
//! See also: serving observers (`observers`), synchronization (`sync`).

use std::collections::BTreeSet;

use tracing::{debug, info};

use super::{Follower, FollowerPhase, log};
use crate::codec::packet::Packet;
use crate::context::ZabContext;
use crate::election::Looking;
use crate::machine::ZabRole;
use crate::settings::Standing;
use crate::standby::SEARCH_PAUSE;
use quorate_base::{Millis, ServerId};

/// How long a server hurries after it has lost its observer master: as long as it keeps its clients.
const URGENT_MS: Millis = Millis(2_000);
/// How long it waits for one member meanwhile. The address of a deleted pod may swallow packets.
pub(super) const URGENT_ATTEMPT_MS: Millis = Millis(300);

/// The search for an observer master since this server was last in sync.
#[derive(Debug, Default)]
pub(crate) struct MasterSearch {
    since: Option<Millis>,
    /// Observer masters that failed this server. Others are tried first.
    failed: BTreeSet<ServerId>,
    /// Those that did not reply to their last attempt.
    unreachable: BTreeSet<ServerId>,
    /// When the last one was lost, if this server's clients can wait for the next.
    lost_at: Option<Millis>,
}

impl MasterSearch {
    pub(crate) fn is_urgent(&self, now: Millis) -> bool {
        self.lost_at.is_some_and(|at| now.since(at) < URGENT_MS)
    }

    /// Goes on hurrying, since the clients wait for a new epoch.
    pub(super) fn prolong_urgency(&mut self, now: Millis) {
        if self.is_urgent(now) {
            self.lost_at = Some(now);
        }
    }
}

/// Records that `source` is reachable, and returns whether this is a guest that can reach no other voter.
pub(super) fn on_source_reached(ctx: &mut ZabContext, source: ServerId) -> bool {
    let is_guest = ctx.standing() == Standing::Guest;
    let unreachable = &mut ctx.search.masters().unreachable;
    unreachable.remove(&source);
    is_guest && ctx.membership.current().voters().all(|it| it.id == source || unreachable.contains(&it.id))
}

/// The observer master to sync from, and the leader. Guests and standbys do not know the leader, and use their source
/// instead.
pub(super) fn next_source(ctx: &mut ZabContext, leader: ServerId) -> (Option<ServerId>, ServerId) {
    let master = next_master(ctx, leader);
    (master, master.filter(|_| ctx.standing() != Standing::Member).unwrap_or(leader))
}

/// The observer master to sync from. `None` for the leader itself: if there are no masters, if this server has a vote,
/// or if no master has served it for `syncLimit`.
fn next_master(ctx: &mut ZabContext, leader: ServerId) -> Option<ServerId> {
    let is_member = ctx.standing() == Standing::Member;
    if is_member && (!ctx.has_observer_masters() || ctx.is_voter()) {
        return None;
    }

    // The leader is no candidate: observer masters exist to relieve it.
    let voters = ctx.membership.current().voters().map(|voter| voter.id);
    let masters: Vec<ServerId> = voters.filter(|id| *id != leader).collect();
    let since = *ctx.search.masters().since.get_or_insert(ctx.clock.now());

    // A member falls back to the leader. Guests and standbys do not know it, and keep trying.
    if masters.is_empty() || is_member && ctx.now().since(since) > ctx.sync_limit() {
        ctx.search.reset_masters();
        return None;
    }

    // A master that has failed this server gets another chance only after all others.
    let failed = &mut ctx.search.masters().failed;
    let untried = masters.iter().filter(|id| !failed.contains(id));
    let mut untried: Vec<ServerId> = untried.copied().collect();
    if untried.is_empty() {
        failed.clear();
        untried = masters;
    }

    // At random, so that observers spread over the masters.
    let index = ctx.rng.below(untried.len() as u64);
    Some(untried[index as usize])
}

impl Follower {
    /// The server at the other end of the link.
    pub(super) fn source(&self) -> ServerId {
        self.observer_master.unwrap_or(self.leader)
    }

    pub(super) fn on_source_unreachable(&self, ctx: &mut ZabContext) {
        ctx.search.masters().unreachable.extend(self.observer_master);
    }

    /// Leaves an observer master. If it never served this server, the next one is tried; otherwise a member first
    /// asks the voters, since there may be a new leader.
    pub(super) fn leave_master(&self, ctx: &mut ZabContext, master: ServerId, reason: &str) -> ZabRole {
        let was_served = matches!(self.phase, FollowerPhase::Broadcast { .. });

        // Guests and standbys try members in turn as a matter of course, so their failed attempts are not worth `info`.
        if was_served || ctx.standing() == Standing::Member {
            info!(from = %master, reason, "looking for another observer master");
        } else {
            debug!(from = %master, reason, "looking for another observer master");
        }

        if was_served && self.accepted.claims {
            ctx.search.masters().lost_at = Some(ctx.now());
        }
        let is_urgent_guest = ctx.standing() == Standing::Guest && ctx.search.is_urgent(ctx.now());

        let failed = &mut ctx.search.masters().failed;
        failed.insert(master);
        let is_tried = |id: ServerId| id == self.leader || failed.contains(&id);
        let are_tried = ctx.membership.current().voters().all(|voter| is_tried(voter.id));
        if (!was_served || is_urgent_guest) && !are_tried {
            return self.rejoin(ctx);
        }

        if are_tried {
            failed.retain(|failed| *failed == master); // the others may be in sync by now
        }

        let pause = match ctx.standing() {
            Standing::Member => Millis(0),
            Standing::Guest if is_urgent_guest => Millis(0),
            // There may be many guests, and no server waits for one.
            Standing::Guest => Millis(ctx.settings.tick.0 / 2),
            Standing::Standby => SEARCH_PAUSE,
        };
        ZabRole::Looking(Looking::start_after(ctx, pause))
    }

    /// Whether an observer master is behind: its synchronization would remove txns that this server has delivered.
    pub(super) fn is_master_behind(&self, ctx: &ZabContext, sync: &Packet) -> bool {
        let (Packet::Trunc(zxid, _) | Packet::Snap { zxid, .. }) = sync else { return false };
        self.observer_master.is_some() && *zxid < ctx.log_tail.delivered()
    }

    /// Logs a committed txn. An Apache ZooKeeper master may repeat txns of the synchronization.
    pub(super) fn on_inform(&mut self, ctx: &mut ZabContext, packet: Packet) -> Option<ZabRole> {
        let (proposal, leader) = match packet {
            Packet::Inform(proposal) => (proposal, None),
            Packet::InformAndActivate { leader, proposal } => (proposal, Some(leader)),
            _ => return None,
        };

        let zxid = proposal.zxid;

        // A leader sends INFORM only to observers, and this server has introduced itself as a follower.
        if self.observer_master.is_none() {
            return Some(self.resync(ctx, "INFORM from a leader to a follower"));
        }

        // An INFORM is a proposal and its commit in one packet.
        if let FollowerPhase::CompletingSnapshot(_) = self.phase {
            let next = self.on_fuzzy_packet(ctx, Packet::Proposal(proposal));
            return next.or_else(|| self.on_fuzzy_packet(ctx, Packet::Commit(zxid)));
        }

        // A txn that the log already has is only committed.
        if zxid > ctx.log_tail.last() {
            if !ctx.log_tail.may_follow(zxid) {
                return Some(self.resync(ctx, "gap between two txns"));
            }
            log(ctx, proposal);
        }

        match &mut self.phase {
            FollowerPhase::Syncing(sync) | FollowerPhase::AwaitingUpToDate(sync) => {
                // As with COMMIT during a synchronization, the txn is delivered only after UPTODATE.
                sync.committed = sync.committed.max(zxid);
                None
            }
            FollowerPhase::Connecting(_)
            | FollowerPhase::AwaitingLeaderInfo
            | FollowerPhase::AwaitingSync
            | FollowerPhase::CompletingSnapshot(_)
            | FollowerPhase::InstallingSnapshot { .. } => None,
            FollowerPhase::Broadcast { .. } => {
                // Guests and standbys treat every leader alike.
                let leader = leader.filter(|_| ctx.standing() == Standing::Member);
                self.activations.extend(leader.map(|leader| (zxid, leader)));
                ctx.log_tail.commit(zxid);

                // The packets after a reconfig may be for the new membership.
                leader.and_then(|_| self.after_commit(ctx))
            }
        }
    }

    /// Reacts to a changed membership: a voter needs a link to the leader, and only voters serve observers.
    pub(super) fn follow_own_role(&mut self, ctx: &mut ZabContext) -> Option<ZabRole> {
        if self.has_observers() && !ctx.is_voter() {
            self.drain_observers(ctx);
        }

        if self.observer_master.is_none() || !ctx.is_voter() {
            return None;
        }
        info!(leader = %self.leader, "this server got a vote: leaving the observer master");
        Some(self.rejoin(ctx))
    }
}
