//! Completes the tree of an Apache ZooKeeper leader, which changed while it was sent, with the txns that follow it.
//!
//! Invariants:
//! * the tree contains no effects of txns that are committed after NEWLEADER, since such a leader sends the commit of a
//!   txn before it applies it, and NEWLEADER after the whole tree;
//! * neither this server's disk nor its own tree changes before the received one is complete.
//!
//! See also: applying a txn to a tree that partly contains it (`quorate_core::tree`), NEWLEADER and later packets
//! (`sync`).

use std::collections::VecDeque;

use tracing::info;

use super::{Follower, FollowerPhase};
use crate::codec::packet::{Packet, Proposal};
use crate::context::ZabContext;
use crate::effects::ZabEvent;
use crate::machine::ZabRole;
use quorate_base::Zxid;

/// An incomplete tree.
#[derive(Debug)]
pub(super) struct FuzzySnapshot {
    /// Every txn up to this one is in the tree.
    included_up_to: Zxid,
    /// The last proposal after the tree; `None` before the first one, which the tree may already contain.
    last: Option<Zxid>,
    /// Uncommitted proposals, oldest first.
    proposed: VecDeque<Proposal>,
}

impl FuzzySnapshot {
    /// A tree that contains every txn up to `zxid`, and perhaps parts of later ones.
    pub(super) fn new(zxid: Zxid) -> FuzzySnapshot {
        FuzzySnapshot { included_up_to: zxid, last: None, proposed: VecDeque::new() }
    }

    /// Whether this proposal can be the next one.
    fn may_follow(&self, zxid: Zxid) -> bool {
        match self.last {
            Some(last) => last.may_precede(zxid),
            None => zxid <= self.included_up_to || self.included_up_to.may_precede(zxid),
        }
    }
}

impl Follower {
    /// Processes the packets between SNAP and NEWLEADER: committed txns are applied to the received tree.
    pub(super) fn on_fuzzy_packet(&mut self, ctx: &mut ZabContext, packet: Packet) -> Option<ZabRole> {
        let FollowerPhase::CompletingSnapshot(fuzzy) = &mut self.phase else { return None };
        match packet {
            Packet::Proposal(proposal) => {
                if !fuzzy.may_follow(proposal.zxid) {
                    return Some(self.resync(ctx, "gap between two proposals"));
                }
                fuzzy.last = Some(proposal.zxid);
                fuzzy.proposed.push_back(proposal);
                None
            }
            // A commit must be for the oldest proposal, as during the broadcast.
            Packet::Commit(zxid) | Packet::CommitAndActivate { zxid, .. } => {
                let Some(proposal) = fuzzy.proposed.pop_front_if(|oldest| oldest.zxid == zxid) else {
                    return Some(self.resync(ctx, "commit out of order"));
                };

                // Earlier txns are in the tree completely.
                if zxid > fuzzy.included_up_to {
                    fuzzy.included_up_to = zxid;
                    ctx.effects.emit(ZabEvent::ApplyToSnapshot(proposal));
                }
                None
            }
            Packet::Inform(_) | Packet::InformAndActivate { .. } => self.on_inform(ctx, packet),
            Packet::NewLeader { .. } => {
                // The tree is complete now. Proposals that are still uncommitted belong in the log after it, so they
                // are replayed together with NEWLEADER once it is installed.
                let zxid = fuzzy.included_up_to;
                let proposed = std::mem::take(&mut fuzzy.proposed).into_iter().map(Packet::Proposal);
                let queue = proposed.chain([packet]).collect();
                info!(%zxid, "the snapshot is complete");
                self.install(ctx, zxid, queue);
                None
            }
            Packet::Ping(_) => None,
            _ => Some(self.resync(ctx, "unexpected packet after a snapshot")),
        }
    }
}
