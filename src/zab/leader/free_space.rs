//! Free disk space and memory limits of the voters: a leader with enough of both must not exhaust those of a quorum.
//!
//! Invariants:
//! * a follower that has reported nothing has enough: Apache ZooKeeper never reports. A follower
//!   reports before its first reply to a ping, and until then it counts as having the leader's space.
//!
//! See also: the leader's own disk (`fitness`), which requests a level refuses (`replica`).

use std::collections::BTreeSet;

use super::Leader;
use crate::Zab;
use crate::codec::packet::{Packet, WriteRoom};
use crate::context::ZabContext;
use crate::effects::SendOrder;
use crate::machine::ZabRole;
use quorate_base::{DiskSpace, ServerId};

impl Zab {
    /// Leader: the best level of free space that a quorum has, with or without this server. Other servers return their
    /// own.
    pub fn quorum_space(&self) -> DiskSpace {
        match &self.role {
            ZabRole::Leading(leader) => leader.quorum_space(&self.ctx),
            ZabRole::Standalone(_) | ZabRole::Looking(_) | ZabRole::Following(_) | ZabRole::Standby(_) => {
                self.ctx.resources.space()
            }
        }
    }

    /// Leader: announces the writes that it accepts to the learners that do not know them yet.
    pub fn announce_room(&mut self, room: WriteRoom) {
        let ZabRole::Leading(leader) = &mut self.role else { return };
        for (link, learner) in &mut leader.learners {
            // A learner accepts all writes by default. Only a full one must know that the others have space.
            let is_default = learner.room.is_none() && room == WriteRoom::All;
            let is_needed = !is_default || learner.resources.space() != DiskSpace::Enough;
            if is_needed
                && learner.is_quorate()
                && learner.is_in_sync()
                && learner.room.replace(room) != Some(room)
            {
                self.ctx.effects.send(*link, Packet::Room(room), SendOrder::InOrder);
            }
        }
    }

    /// Leader: the highest memory limit that a quorum has, in bytes; `None` if a quorum has no limit. Other servers
    /// return their own.
    pub fn quorum_memory_limit(&self) -> Option<u64> {
        match &self.role {
            ZabRole::Leading(leader) => leader.quorum_memory_limit(&self.ctx),
            ZabRole::Standalone(_) | ZabRole::Looking(_) | ZabRole::Following(_) | ZabRole::Standby(_) => {
                self.ctx.resources.memory_limit_bytes()
            }
        }
    }
}

impl Leader {
    fn quorum_memory_limit(&self, ctx: &ZabContext) -> Option<u64> {
        let reported =
            self.learners.values().map(|learner| (learner.resources.memory_limit_bytes(), learner.id));
        let limits: BTreeSet<(u64, ServerId)> = reported
            .chain([(ctx.resources.memory_limit_bytes(), ctx.id())])
            .filter_map(|(limit, id)| Some((limit?, id)))
            .collect();

        // A growing tree kills the voters in the order of their limits. One that is down cannot replace them.
        let mut survivors = self.in_sync_voters(ctx);
        let fatal =
            limits.into_iter().find(|(_, id)| survivors.remove(id) && !ctx.membership.is_quorum(&survivors));
        fatal.map(|(limit, _)| limit)
    }

    fn quorum_space(&self, ctx: &ZabContext) -> DiskSpace {
        let learners = self.learners.values().map(|learner| {
            let assumed = if learner.pings.has_reply() { DiskSpace::Enough } else { ctx.resources.space() };
            (learner.id, learner.resources.space().max(assumed))
        });
        let levels = learners.chain([(ctx.id(), ctx.resources.space())]);
        if levels.clone().all(|(_, space)| space == DiskSpace::Enough) {
            return DiskSpace::Enough;
        }

        let in_sync = self.in_sync_voters(ctx);
        if !ctx.membership.is_quorum(&in_sync) {
            return ctx.resources.space(); // nothing is committed, whatever space the others have
        }

        // The best level at which the voters in sync, without those that have less space, are still a quorum.
        let has_quorum = |level: &DiskSpace| {
            let full_voters = levels.clone().filter(|(_, space)| space > level).map(|(id, _)| id);
            let full_voters: BTreeSet<ServerId> = full_voters.collect();
            ctx.membership.is_quorum(&in_sync.difference(&full_voters).copied().collect())
        };
        [DiskSpace::Enough, DiskSpace::Low].into_iter().find(has_quorum).unwrap_or(DiskSpace::Scarce)
    }
}
