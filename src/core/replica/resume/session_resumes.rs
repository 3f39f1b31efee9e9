//! A learner's record of the sessions that are resumed or claimed through it.
//!
//! Invariants:
//! * once a client has presented a session again, its older connections write nothing. The leader cannot distinguish
//!   the clients of this server from those of its observers.

use std::collections::{BTreeMap, VecDeque};

use crate::replica::close_reason::CloseReason;
use crate::replica::machine::in_ms;
use crate::replica::roles::learn::{moved_write, needs_holder};
use crate::replica::roles::role::RoleContext;
use quorate_base::{ConnId, LinkId, Millis, SessionId};
use quorate_zab::packet::{Claim, ForwardedRequest, ResumeInfo, Ticket};

#[derive(Debug, Default)]
pub(crate) struct SessionResumes {
    /// Clients whose sessions the leader is validating, oldest first.
    revalidating: VecDeque<(SessionId, ConnId)>,
    /// For each session that was presented to this server or its observers, the latest connection that did so.
    presented: BTreeMap<SessionId, PresentedTo>,
    /// The pending claims of kept connections, of this server and of its observers.
    claims: BTreeMap<SessionId, Vec<PendingClaim>>,
}

/// The connection to which a client has presented its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PresentedTo {
    /// A connection of this server.
    Client(ConnId),
    /// A connection of the observer on this link.
    Observer(LinkId),
}

#[derive(Debug)]
struct PendingClaim {
    claimant: PresentedTo,
    /// Whether a client has resumed the session through this server since, or has written in it.
    is_outdated: bool,
}

/// The leader's reply for a connection that gets its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SessionGrant {
    /// `None` if the leader accepts no claims.
    pub ticket: Option<Ticket>,
    /// `None` unless the leader and every server on the way run Quorate.
    pub info: Option<ResumeInfo>,
}

/// What becomes of a connection that has presented or claimed a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ResumeDecision {
    /// A new connection gets the session.
    Grant(SessionGrant),
    /// A kept connection still has it.
    Keep(SessionGrant),
    /// The client is told that its session has expired.
    Refuse,
    Close(CloseReason),
}

impl SessionResumes {
    /// Asks the leader to validate a session that a client presents.
    pub(super) fn request(
        &mut self,
        ctx: &mut RoleContext<'_>,
        conn: ConnId,
        session: SessionId,
        timeout: Millis,
    ) {
        self.revalidating.push_back((session, conn));
        if ctx.zab.accepts_claims() {
            ctx.zab.claim(session, Claim::Resume { timeout_ms: in_ms(timeout), holds_reads: true });
        } else {
            ctx.zab.revalidate(session, in_ms(timeout));
        }
        self.on_presented(ctx, session, PresentedTo::Client(conn));
    }

    /// Asks the leader whether a kept connection still has its session.
    pub(super) fn claim(
        &mut self,
        ctx: &mut RoleContext<'_>,
        conn: ConnId,
        session: SessionId,
        ticket: Ticket,
    ) {
        self.revalidating.push_back((session, conn));
        self.add_claim(session, PresentedTo::Client(conn));
        ctx.zab.claim(session, Claim::Kept(ticket));
    }

    /// Records an observer's claim, which `zab` has passed on to the leader.
    pub(super) fn on_observer_claim(
        &mut self,
        ctx: &mut RoleContext<'_>,
        link: LinkId,
        session: SessionId,
        claim: Claim,
    ) {
        match claim {
            Claim::Resume { .. } => self.on_presented(ctx, session, PresentedTo::Observer(link)),
            Claim::Kept(_) => self.add_claim(session, PresentedTo::Observer(link)),
        }
    }

    /// Handles the leader's reply to an observer's claim. Removes the ticket if a resume has outdated the claim.
    pub fn on_observer_claimed(
        &mut self,
        ctx: &mut RoleContext<'_>,
        link: LinkId,
        session: SessionId,
        ticket: &mut Option<Ticket>,
    ) {
        let Some(claim) = self.take_claim(session, PresentedTo::Observer(link)) else { return };
        ticket.take_if(|_| claim.is_outdated);
        if ticket.is_some() {
            self.assign_session(ctx, session, claim.claimant);
        }
    }

    /// Handles the leader's reply about the session of this server's client, which has no grant if the session is unknown or
    /// closing, or a later connection has it. Returns `None` if that client has left.
    pub(super) fn on_reply(
        &mut self,
        ctx: &mut RoleContext<'_>,
        session: SessionId,
        grant: Option<SessionGrant>,
    ) -> Option<(ConnId, ResumeDecision)> {
        // Replies arrive in the order of the requests, so only the oldest can match.
        let (_, conn) = self.revalidating.pop_front_if(|(revalidated, _)| *revalidated == session)?;
        let own = PresentedTo::Client(conn);
        let claim = self.take_claim(session, own);
        ctx.clients.client(conn)?;

        // If the client has presented the session again since, only the newer connection gets it.
        let is_latest = self.presented.get(&session).is_none_or(|presented_to| *presented_to == own);
        let decision = match (grant, claim) {
            (Some(grant), None) if is_latest => ResumeDecision::Grant(grant),
            (Some(grant), Some(claim)) if !claim.is_outdated => {
                self.assign_session(ctx, session, own);
                ResumeDecision::Keep(grant)
            }
            (Some(_), _) => ResumeDecision::Close(CloseReason::Replaced),
            (None, None) => ResumeDecision::Refuse,
            (None, Some(_)) => ResumeDecision::Close(CloseReason::ClaimRefused),
        };
        Some((conn, decision))
    }

    /// Makes the leader reject an observer's write if its session has moved to a newer connection. The write is still
    /// forwarded, since the observer waits for its txn, and matches later ones only after it.
    pub fn reject_if_moved(&mut self, link: LinkId, request: &mut ForwardedRequest) {
        if !needs_holder(request.op) {
            return;
        }
        match self.presented.get(&request.session) {
            Some(holder) if *holder != PresentedTo::Observer(link) => moved_write(request),
            Some(_) | None => self.on_write(request.session),
        }
    }

    /// Outdates the pending claims of a session that writes through this server. Their connections write nothing yet, and
    /// the leader's replies would not name this write.
    #[inline]
    pub fn on_write(&mut self, session: SessionId) {
        if !self.claims.is_empty() {
            self.outdate_claims(session);
        }
    }

    /// Removes a closed session.
    pub fn on_session_closed(&mut self, session: SessionId) {
        self.presented.remove(&session);
    }

    /// Returns whether a client of this server waits for the leader's reply about its session.
    pub fn is_waiting(&self) -> bool {
        !self.revalidating.is_empty()
    }

    /// Handles a client's resume, which outranks every earlier claim.
    fn on_presented(&mut self, ctx: &mut RoleContext<'_>, session: SessionId, target: PresentedTo) {
        self.outdate_claims(session);
        self.assign_session(ctx, session, target);
    }

    /// Lets only `target` write in this session. Another connection of this server that has it is closed.
    fn assign_session(&mut self, ctx: &mut RoleContext<'_>, session: SessionId, target: PresentedTo) {
        if let Some(previous) = ctx.clients.conn_of(session).filter(|it| PresentedTo::Client(*it) != target) {
            ctx.clients.disconnect(previous, CloseReason::Replaced, ctx.effects);
        }

        // The end of a session removes its entry, so no entry may be added after it.
        if ctx.service.tree.read(|tree| tree.sessions().contains_key(&session)) {
            self.presented.insert(session, target);
        }
    }

    fn outdate_claims(&mut self, session: SessionId) {
        self.claims.get_mut(&session).into_iter().flatten().for_each(|claim| claim.is_outdated = true);
    }

    fn add_claim(&mut self, session: SessionId, claimant: PresentedTo) {
        self.claims.entry(session).or_default().push(PendingClaim { claimant, is_outdated: false });
    }

    fn take_claim(&mut self, session: SessionId, claimant: PresentedTo) -> Option<PendingClaim> {
        let claims = self.claims.get_mut(&session)?;
        let claim = claims.remove(claims.iter().position(|claim| claim.claimant == claimant)?);
        if claims.is_empty() {
            self.claims.remove(&session);
        }
        Some(claim)
    }
}
