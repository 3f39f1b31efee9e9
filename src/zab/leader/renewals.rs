//! Replies to renewals of leases. Unlike a sync, a renewal does not wait for proposals, and so for no disk.
//!
//! Invariants:
//! * a renewal gets its reply after every commit so far, and after a quorum has confirmed that it still followed this
//!   leader when the renewal arrived;
//! * the end of a session is either among those commits, or the reply names the session, or the leader has received
//!   its traffic in time;
//! * that quorum has received the record of each earlier move, or the reply names the session.

use std::collections::{BTreeSet, VecDeque};

use super::Leader;
use crate::codec::packet::Proposal;
use crate::context::ZabContext;
use crate::lease::Renewer;
use quorate_base::{SessionId, Zxid};

#[derive(Debug, Default)]
pub(super) struct Renewals {
    /// Oldest first, each with the first confirmation round that starts after it.
    pending: VecDeque<(u64, Renewer)>,
    /// The uncommitted txns that close sessions.
    closes: VecDeque<(Zxid, SessionId)>,
    /// The sessions whose move has a record that is not proposed yet.
    deferred_moves: BTreeSet<SessionId>,
    /// Whether the rounds of `pending` may have begun while proposals were held back.
    are_rounds_outdated: bool,
}

impl Renewals {
    pub(super) fn on_proposed(&mut self, proposal: &Proposal) {
        self.closes.extend(proposal.closed_session().map(|session| (proposal.zxid, session)));
    }

    pub(super) fn on_move_deferred(&mut self, session: SessionId) {
        self.deferred_moves.insert(session);
    }

    pub(super) fn has_deferred_moves(&self) -> bool {
        !self.deferred_moves.is_empty()
    }

    pub(super) fn on_deferred_proposed(&mut self) {
        self.are_rounds_outdated |= self.has_deferred_moves();
        self.deferred_moves.clear();
    }
}

impl Leader {
    pub(crate) fn add_renewal(&mut self, ctx: &mut ZabContext, renewer: Renewer) {
        self.renewals.pending.push_back((self.confirmations.next(), renewer));
        self.request_confirmation(ctx);
    }

    /// Completes the confirmed renewals. The learners must have been fed.
    pub(super) fn complete_renewals(&mut self, ctx: &mut ZabContext) {
        let renewals = &mut self.renewals;
        while renewals.closes.pop_front_if(|(zxid, _)| *zxid <= ctx.log_tail.committed()).is_some() {}

        // Until a reconfig is committed, it is open which quorum may elect the next leader, and no later txn is sent.
        if ctx.membership.proposed().is_some() {
            renewals.are_rounds_outdated = true;
            return;
        }
        if std::mem::take(&mut renewals.are_rounds_outdated) && !renewals.pending.is_empty() {
            renewals.pending.iter_mut().for_each(|(round, _)| *round = self.confirmations.next());
            self.request_confirmation(ctx);
        }

        let Renewals { pending, closes, deferred_moves, .. } = &mut self.renewals;
        while let Some((_, renewer)) =
            pending.pop_front_if(|(round, _)| *round <= self.confirmations.confirmed())
        {
            let closing = closes.iter().map(|(_, session)| session).chain(&*deferred_moves);
            let mut closing: Vec<SessionId> = closing.copied().collect();
            closing.sort_unstable();
            renewer.complete(ctx, closing);
        }
    }
}
