//! Which connection holds a session: the leader's tickets, and the txns that tell later epochs of a move.
//!
//! Invariants:
//! * a resume always gets its session, and no claim of an older connection takes it away;
//! * if a session has left a holder of this epoch, the move is proposed before its next write or sync, and at once
//!   unless the disks are nearly full.
//!
//! See also: the reasons (`docs/internals/replication.md`), a learner's side (`session_resumes`).

use std::collections::{BTreeMap, BTreeSet};

use super::session_resumes::SessionGrant;
use crate::proto::ErrorCode;
use crate::replica::prepare::Switch;
use crate::replica::roles::lead::{Leading, PendingProposal};
use crate::replica::roles::role::RoleContext;
use crate::tree::{Txn, TxnBody};
use quorate_base::{Epoch, Millis, ServerId, SessionId};
use quorate_zab::{Claim, ResumeInfo, Ticket, WriteRoom};

/// The xid of a move is `i32::MIN` plus its ticket's number. Up to this number it stays far from the xids of clients, so no
/// learner takes the txn for that of a forwarded write.
const NUMBER_MAX: u32 = 1 << 30;

/// A leader's record of the sessions that were resumed or claimed in its epoch.
#[derive(Debug, Default)]
pub(crate) struct SessionHolders {
    holders: BTreeMap<SessionId, Holder>,
    unlogged_moves: BTreeSet<SessionId>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Holder {
    ticket: Ticket,
    /// The ticket with which a kept connection has claimed the session; `None` if the holder has opened or resumed it.
    claimed_with: Option<Ticket>,
}

impl SessionHolders {
    pub fn on_session_closed(&mut self, session: SessionId) {
        self.holders.remove(&session);
        self.unlogged_moves.remove(&session);
    }

    /// Returns the claimant's ticket if it gets the session, which the server `owner` has had so far.
    fn decide(
        &mut self,
        epoch: Epoch,
        session: SessionId,
        owner: Option<ServerId>,
        claim: Claim,
    ) -> Option<Ticket> {
        let holder = owner.map(|_| self.holders.get(&session).copied().unwrap_or_default());
        let claimed_with = match (claim, holder) {
            (Claim::Resume { .. }, _) => None,
            (Claim::Kept(ticket), None) => Some(ticket),
            (Claim::Kept(ticket), Some(holder)) if ticket == holder.ticket => return Some(ticket),
            (Claim::Kept(ticket), Some(Holder { claimed_with: Some(older), .. }))
                if older < ticket && ticket.epoch < epoch =>
            {
                Some(ticket)
            }
            (Claim::Kept(_), Some(_)) => return None,
        };

        let number = holder.map_or(1, |holder| NUMBER_MAX.min(holder.ticket.number + 1));
        let ticket = Ticket { epoch, number };
        self.holders.insert(session, Holder { ticket, claimed_with });
        self.unlogged_moves.extend(holder.map(|_| session));
        Some(ticket)
    }

    /// Returns the xid of the txn that must precede the session's next request; `None` if none is needed.
    #[inline]
    fn take_move(&mut self, session: SessionId) -> Option<i32> {
        let holder = self.holders.get(&self.unlogged_moves.take(&session)?)?;
        Some(i32::MIN.wrapping_add_unsigned(holder.ticket.number))
    }
}

impl Leading {
    /// Decides a claim for a connection of `server`. Returns `None` unless the connection gets the session.
    pub(super) fn decide_claim(
        &mut self,
        ctx: &mut RoleContext<'_>,
        server: ServerId,
        session: SessionId,
        claim: Claim,
    ) -> Option<SessionGrant> {
        if !self.tracker.is_alive(session) {
            return None;
        }
        let (epoch, owner) = (ctx.zab.epochs().current, self.tracker.owner(session));
        let ticket = self.holders.decide(epoch, session, owner, claim)?;

        // The client of a kept connection may be dead, so only a resume counts as traffic.
        if let Claim::Resume { timeout_ms, .. } = claim {
            self.tracker.reopen(
                ctx.now.mono,
                session,
                Millis(u64::try_from(timeout_ms).unwrap_or(0)),
                server,
            );
        } else {
            self.tracker.set_owner(session, server);
        }

        if claim != Claim::Kept(ticket) {
            self.reject_deferred_writes(session);
        }

        // Clients whose locks are refused for space reconnect again and again, which must not use up the reserve.
        if self.space.room(ctx.own_space) == WriteRoom::All {
            self.log_move(ctx, session);
        } else if self.holders.unlogged_moves.contains(&session) {
            ctx.zab.on_move_unrecorded();
        }
        let info = ResumeInfo {
            last_write: self.tracker.last_write(session),
            has_all_moves: ctx.zab.has_all_moves(),
        };
        Some(SessionGrant { ticket: Some(ticket), info: Some(info) })
    }

    /// Proposes the session's last move, unless the log has it. Precedes each write and sync.
    #[inline]
    pub fn log_move(&mut self, ctx: &mut RoleContext<'_>, session: SessionId) {
        if let Some(xid) = self.holders.take_move(session)
            && ctx.settings.keeps_connections == Switch::On
            && !ctx.status.is_standalone()
        {
            if !self.can_propose(ctx.zab) {
                ctx.zab.on_move_deferred(session);
            }
            self.submit(ctx, PendingProposal::Move { session, xid });
        }
    }
}

/// Returns the ticket to which a session has moved, if this txn is the record of that.
#[inline]
pub(super) fn moved_to(txn: &Txn) -> Option<Ticket> {
    let ticket = Ticket { epoch: txn.header.zxid.epoch(), number: txn.header.cxid.abs_diff(i32::MIN) };
    let is_error = matches!(txn.body, TxnBody::Error { err } if err == ErrorCode::SessionMoved.as_wire());
    (is_error && ticket.number <= NUMBER_MAX).then_some(ticket)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SESSION: SessionId = SessionId(7);
    const RESUME: Claim = Claim::Resume { timeout_ms: 4_000, holds_reads: true };

    fn kept(epoch: u32, number: u32) -> Claim {
        Claim::Kept(Ticket { epoch: Epoch(epoch), number })
    }

    /// Decides claims in epoch 2. Returns the number of each ticket, and whether a move must be logged.
    fn decide<const N: usize>(claims: [Claim; N]) -> ([Option<u32>; N], bool) {
        let (mut holders, mut owner) = (SessionHolders::default(), None);
        let tickets =
            claims.map(|claim| holders.decide(Epoch(2), SESSION, owner.replace(ServerId(1)), claim));
        (tickets.map(|ticket| Some(ticket?.number)), holders.take_move(SESSION).is_some())
    }

    #[test]
    fn resume_outranks_a_claim_in_either_order() {
        assert_eq!(decide([RESUME, kept(1, 9)]), ([Some(1), None], false));
        assert_eq!(decide([kept(1, 9), RESUME, kept(2, 1)]), ([Some(1), Some(2), None], true));
    }

    #[test]
    fn later_connection_of_the_previous_epoch_wins_in_either_order() {
        assert_eq!(decide([kept(1, 2), kept(1, 1), kept(1, 2)]), ([Some(1), None, None], false));
        assert_eq!(decide([kept(1, 1), kept(1, 2), kept(2, 1)]), ([Some(1), Some(2), None], true));
    }

    #[test]
    fn holder_keeps_its_ticket_on_another_link() {
        assert_eq!(decide([kept(0, 0), kept(2, 1)]), ([Some(1), Some(1)], false));
    }
}
