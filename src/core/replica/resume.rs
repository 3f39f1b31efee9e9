//! A session that a client presents on a new connection, or that a kept connection claims from a new leader.
//!
//! In: the connect request, or the end of a pause. The leader decides (`holders`), and each learner on the way keeps track
//! (`session_resumes`). Out: a [`ResumeDecision`] for the connection, and a barrier for its reads (`read_barriers`).
//!
//! See also: the reasons (`docs/internals/replication.md`), new sessions and the grant (`sessions::client_sessions`).

pub(crate) mod holders;
pub(crate) mod read_barriers;
pub(crate) mod session_resumes;

use self::session_resumes::{ResumeDecision, SessionGrant};
use super::clients::{Client, SessionKind};
use super::close_reason::CloseReason;
use super::event::ConnectionMessage;
use super::machine::{Replica, in_ms};
use super::prepare::Switch;
use super::roles::role::ServingRole;
use crate::proto::{ConnectRequest, ConnectResponse};
use crate::session;
use crate::tree::Txn;
use quorate_base::{ConnId, LinkId, Now, ServerId, SessionId};
use quorate_zab::{Claim, Packet, ReplyTime};

impl Replica {
    /// Resumes the session that an admitted client presents.
    pub(crate) fn resume_session(
        &mut self,
        now: Now,
        conn: ConnId,
        request: &ConnectRequest,
        mut client: Client,
    ) {
        // The password is checked first. ZooKeeper closes the session's connection before it checks, so that a client
        // with a wrong password can disconnect the right one.
        let (session, timeout) = (client.session, client.timeout);
        if !session::is_password(session, Some(&request.password)) {
            return self.refuse(conn, request.read_only);
        }

        // The client has given up its previous connection, even if this server has not noticed it yet. But a relay that
        // was sent away still needs that one, and may return here through a load balancer.
        if let Some(previous) = self.clients.conn_of(session) {
            if self.service.relays.has_notice(previous) {
                return self.drop_client(conn, CloseReason::NotServing);
            }
            self.drop_client(previous, CloseReason::Replaced);
        }

        // A local session is known only here. For a global one the leader decides whether it is alive, and records its
        // new server.
        let is_local = self.locals.touch(now.mono, session, timeout);
        client.session_kind = if is_local { SessionKind::Local } else { SessionKind::Replicated };
        self.insert_client(now, conn, client);

        let decision = match &mut self.split_role(now) {
            (role, _) if is_local => {
                if let ServingRole::Leading(leading) = role {
                    leading.reject_deferred_writes(session);
                }
                self.hold_reads(now, conn, session, None);
                return self.grant(conn);
            }
            (ServingRole::Learning(learning), ctx) => {
                return learning.resumes.request(ctx, conn, session, timeout);
            }
            (ServingRole::Leading(leading), ctx) => {
                let claim = Claim::Resume { timeout_ms: in_ms(timeout), holds_reads: true };
                let grant = leading.decide_claim(ctx, ctx.settings.zab.id, session, claim);
                grant.map_or(ResumeDecision::Refuse, ResumeDecision::Grant)
            }
            (ServingRole::Idle, _) => ResumeDecision::Refuse,
        };
        self.complete_resume(now, conn, decision);
    }

    /// Claims the global session of a kept connection.
    pub(crate) fn claim_session(&mut self, now: Now, conn: ConnId) {
        let Some(client) = self.clients.client(conn).filter(|it| self.is_global(it.session)) else { return };
        let (session, ticket) = (client.session, client.ticket.unwrap_or_default());
        let grant = match &mut self.split_role(now) {
            (ServingRole::Learning(learning), ctx) => {
                return learning.resumes.claim(ctx, conn, session, ticket);
            }
            (ServingRole::Leading(leading), ctx) => {
                leading.decide_claim(ctx, ctx.settings.zab.id, session, Claim::Kept(ticket))
            }
            (ServingRole::Idle, _) => None,
        };
        let refused = ResumeDecision::Close(CloseReason::ClaimRefused);
        self.complete_resume(now, conn, grant.map_or(refused, ResumeDecision::Keep));
    }

    /// Handles a learner's REVALIDATE, which is a resume without a ticket.
    pub(crate) fn on_learner_revalidate(
        &mut self,
        now: Now,
        from: (LinkId, ServerId),
        session: SessionId,
        timeout_ms: i32,
    ) {
        let claim = Claim::Resume { timeout_ms, holds_reads: false };
        self.decide_for_learner(now, from, session, claim, |grant| Packet::Revalidated {
            session,
            valid: grant.is_some(),
            info: grant.and_then(|grant| grant.info),
        });
    }

    pub(crate) fn on_learner_claim(
        &mut self,
        now: Now,
        from: (LinkId, ServerId),
        session: SessionId,
        claim: Claim,
    ) {
        self.decide_for_learner(now, from, session, claim, |grant| {
            Packet::Claimed(session, grant.and_then(|it| it.ticket), grant.and_then(|it| it.info))
        });
    }

    /// Replies to a learner's claim. An observer master has passed the claim on, and only records it.
    fn decide_for_learner(
        &mut self,
        now: Now,
        (link, server): (LinkId, ServerId),
        session: SessionId,
        claim: Claim,
        reply: impl FnOnce(Option<SessionGrant>) -> Packet,
    ) {
        match &mut self.split_role(now) {
            (ServingRole::Leading(leading), ctx) => {
                // If the learner lets its client read at once, a quorum must know of the move before the reply.
                let grant = leading.decide_claim(ctx, server, session, claim);
                let reads_at_once =
                    grant.is_some() && matches!(claim, Claim::Resume { holds_reads: false, .. });
                let time = match ctx.settings.keeps_connections {
                    Switch::On if reads_at_once => ReplyTime::Confirmed,
                    Switch::On | Switch::Off => ReplyTime::Now,
                };
                ctx.zab.reply_on_session(link, reply(grant), time);
            }
            (ServingRole::Learning(learning), ctx) => {
                learning.resumes.on_observer_claim(ctx, link, session, claim)
            }
            (ServingRole::Idle, _) => {}
        }
    }

    /// Handles the leader's reply about the session of this server's client.
    pub(crate) fn on_revalidated(&mut self, now: Now, session: SessionId, grant: Option<SessionGrant>) {
        let decision = match &mut self.split_role(now) {
            (ServingRole::Learning(learning), ctx) => learning.resumes.on_reply(ctx, session, grant),
            (ServingRole::Leading(_) | ServingRole::Idle, _) => None,
        };
        if let Some((conn, decision)) = decision {
            self.complete_resume(now, conn, decision);
        }
    }

    /// Marks a connection if this txn records that a later one has its session. As in ZooKeeper, it stays open until it
    /// writes, or until the leader changes.
    #[inline]
    pub(crate) fn mark_if_superseded(&mut self, txn: &Txn) {
        if let Some(moved_to) = holders::moved_to(txn)
            && let Some(conn) = self.clients.conn_of(txn.header.session)
            && self.clients.client(conn).and_then(|client| client.ticket).is_some_and(|own| own < moved_to)
        {
            self.clients.on_superseded(conn);
            if self.is_paused() {
                self.drop_client(conn, CloseReason::SessionMoved);
            }
        }
    }

    fn complete_resume(&mut self, now: Now, conn: ConnId, decision: ResumeDecision) {
        match decision {
            ResumeDecision::Grant(grant) => self.grant_resumed(now, conn, grant),
            ResumeDecision::Keep(grant) => self.keep_claimed(now, conn, grant),
            ResumeDecision::Refuse => {
                if let Some(client) = self.clients.remove(conn) {
                    self.refuse(conn, client.read_only);
                }
            }
            ResumeDecision::Close(reason) => self.drop_client(conn, reason),
        }
    }

    /// Grants a global session that the leader has confirmed. If the tree lacked it when the client connected, its
    /// timeout may be too long, and the client has to try again.
    fn grant_resumed(&mut self, now: Now, conn: ConnId, grant: SessionGrant) {
        self.clients.set_ticket(conn, grant.ticket);
        let Some(&Client { session, timeout, .. }) = self.clients.client(conn) else { return };
        if self.needs_lease() && self.stored_timeout(session) < Some(timeout) {
            return self.drop_client(conn, CloseReason::TimeoutTooLong);
        }

        // Another connection may have got the session while this one waited for the leader.
        if let Some(previous) = self.clients.conn_of(session) {
            self.drop_client(previous, CloseReason::Replaced);
        }
        self.hold_reads(now, conn, session, grant.info);
        self.grant(conn);
    }

    /// Lets a kept connection go on under the new leader.
    fn keep_claimed(&mut self, now: Now, conn: ConnId, grant: SessionGrant) {
        self.clients.set_ticket(conn, grant.ticket);
        let Some(&Client { session, .. }) = self.clients.client(conn) else { return };

        // An older connection may have claimed the session first, and written since.
        if self.clients.barriers.holds(session) && grant.info.is_some() {
            self.hold_reads(now, conn, session, grant.info);
        }

        if !grant.info.is_some_and(|info| info.has_all_moves) {
            self.on_moves_unknown();
        }
    }

    /// Tells a client that its session has expired. `read_only` is the byte of its connect request.
    pub(crate) fn refuse(&mut self, conn: ConnId, read_only: Option<bool>) {
        let refusal = ConnectResponse::refused(read_only.map(|_| self.is_read_only()));
        self.send_to_client(conn, ConnectionMessage::Connected(refusal));
    }
}
