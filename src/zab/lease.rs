//! Renewals of the lease under which a server answers clients.
//!
//! Invariants:
//! * when a renewal completes, this server has delivered every txn that was committed when it began;
//! * with [`LeaseKind::Full`], the leader has also received every earlier touch, and a quorum has confirmed that leader
//!   since the renewal began.
//!
//! See also: the leader's reply (`leader::renewals`), a learner's renewal (`follower::requests`), the limits that follow
//! from a lease (`replica`).

use std::collections::BTreeSet;

use super::context::ZabContext;
use super::effects::{SendOrder, ZabEvent};
use super::machine::{Zab, ZabRole};
use crate::codec::packet::Packet;
use quorate_base::{LinkId, Millis, Now, SessionId};

/// What a renewal proves in the current role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseKind {
    /// This server is a quorum by itself: no other one can expire a session or commit a txn.
    Unlimited,
    /// Only that the tree is current, since Apache ZooKeeper confirms no quorum.
    SyncLimit,
    /// That the tree is current, and that the reported sessions are alive.
    Full,
}

/// The part of this server that waits for a reply of the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LocalRequester {
    Client,
    /// The renewal of the lease that began at this time.
    Lease(Millis),
}

/// The sender of a sync or revalidation that a learner has passed to its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Requester {
    Local(LocalRequester),
    Observer(LinkId),
    /// A standby's probe of its source's queue.
    LagProbe,
    /// The sync after which an observer master dismisses its observers.
    Dismissal,
}

/// The server that waits for the reply to a [`Packet::Renew`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Renewer {
    /// This server, whose renewal began at this time.
    Local(Millis),
    Learner(LinkId),
}

impl Renewer {
    /// Completes the renewal after the committed txns, which a learner must have been sent.
    pub(super) fn complete(self, ctx: &mut ZabContext, closing: Vec<SessionId>) {
        match self {
            Renewer::Local(started) => {
                ctx.complete_sync(ctx.log_tail.committed(), ZabEvent::LeaseRenewed(started, closing));
            }
            Renewer::Learner(link) if ctx.links.is_live(link) => {
                ctx.effects.send(link, Packet::Renewed { closing }, SendOrder::InOrder);
            }
            Renewer::Learner(_) => {}
        }
    }
}

impl LocalRequester {
    /// The event that reports its sync as complete.
    pub(super) fn to_event(self) -> ZabEvent {
        match self {
            LocalRequester::Client => ZabEvent::SyncCompleted,
            LocalRequester::Lease(started) => ZabEvent::LeaseRenewed(started, Vec::new()),
        }
    }
}

impl Zab {
    /// What a renewal would prove; `None` while this server does not serve.
    pub fn lease_kind(&self) -> Option<LeaseKind> {
        if !self.status().is_serving() {
            return None;
        }
        Some(match self.role.follower() {
            Some(follower) => follower.lease_kind(),
            None if matches!(self.role, ZabRole::Standalone(_)) => LeaseKind::Unlimited,
            None if self.ctx.membership.is_quorum(&BTreeSet::from([self.ctx.id()])) => LeaseKind::Unlimited,
            None => LeaseKind::Full,
        })
    }

    /// Begins a renewal, which covers every earlier [`Zab::touch`]. `ZabEvent::LeaseRenewed` reports its completion.
    /// Several may be pending; they are dropped when this server stops serving.
    pub fn renew_lease(&mut self, now: Now) {
        self.ctx.clock.set(now);
        match self.lease_kind() {
            None => {}
            Some(LeaseKind::Unlimited) => self.ctx.effects.emit(ZabEvent::LeaseRenewed(now.mono, Vec::new())),
            Some(LeaseKind::SyncLimit | LeaseKind::Full) => {
                if let ZabRole::Leading(leader) = &mut self.role {
                    leader.add_renewal(&mut self.ctx, Renewer::Local(now.mono));
                } else if let Some(follower) = self.role.follower_mut() {
                    follower.renew_lease(&mut self.ctx);
                }
            }
        }
    }
}
