//! Replies to renewals of leases. Unlike a sync, a renewal does not wait for proposals, and so for no disk.
//!
//! Invariants:
//! * a renewal gets its reply after every commit so far, and after a quorum has confirmed that it still followed this
//!   leader when the renewal arrived;
//! * the end of a session is either among those commits, or the reply names the session, or the leader has received
//!   its traffic in time.

use std::collections::VecDeque;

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
}

impl Renewals {
    pub(super) fn on_proposed(&mut self, proposal: &Proposal) {
        self.closes.extend(proposal.closed_session().map(|session| (proposal.zxid, session)));
    }
}

impl Leader {
    pub(crate) fn add_renewal(&mut self, ctx: &mut ZabContext, renewer: Renewer) {
        self.renewals.pending.push_back((self.confirmations.next(), renewer));
        self.request_confirmation(ctx);
    }

    /// Completes the confirmed renewals. The learners must have been fed.
    pub(super) fn complete_renewals(&mut self, ctx: &mut ZabContext) {
        let Renewals { pending, closes } = &mut self.renewals;
        while closes.pop_front_if(|(zxid, _)| *zxid <= ctx.log_tail.committed()).is_some() {}

        // Until a reconfig is committed, it is open which quorum may elect the next leader.
        if ctx.membership.proposed().is_some() {
            return;
        }

        while let Some((_, renewer)) =
            pending.pop_front_if(|(round, _)| *round <= self.confirmations.confirmed())
        {
            let mut closing: Vec<SessionId> = closes.iter().map(|(_, session)| *session).collect();
            closing.sort_unstable();
            renewer.complete(ctx, closing);
        }
    }
}
