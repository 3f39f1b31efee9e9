//! Turns a change whose turn has come into a proposal: decodes it, prepares its txn, and encodes that.
//!
//! Invariants:
//! * every write gets its own zxid and exactly one proposal, even if it fails or cannot be decoded;
//!
//! See also: the order of changes (`lead`), the checks of a request (`prepare`).

use tracing::{info, warn};

use super::{Leading, PendingProposal};
use crate::proto::request::ReconfigRequest;
use crate::proto::{ErrorCode, Op, Request, keeper};
use crate::replica::deliver::PendingTxn;
use crate::replica::event::Effect;
use crate::replica::limits::space::missing_room;
use crate::replica::machine::ReplyTo;
use crate::replica::prepare::{PrepContext, PrepRequest, Requester, ServerLimit, prepare};
use crate::replica::roles::learn::MOVED_BODY;
use crate::replica::roles::role::RoleContext;
use crate::session::SessionError;
use crate::tree::{LimitKind, Txn, TxnBody, TxnHeader};
use quorate_base::wire::Reader;
use quorate_base::{ServerId, SessionId, Zxid};
use quorate_zab::packet::{ForwardedRequest, Proposal};
use quorate_zab::{ReconfigError, Zab};

/// A request to prepare and propose, with its client.
pub(super) struct ProposalRequest<'a> {
    pub requester: Requester<'a>,
    pub cxid: i32,
    pub request: PrepRequest<'a>,
    pub origin: ReplyTo,
}

impl Leading {
    pub(super) fn propose_pending(&mut self, ctx: &mut RoleContext<'_>, proposal: PendingProposal) {
        let server = ctx.settings.zab.id;
        match proposal {
            PendingProposal::OwnWrite(write) => {
                self.propose_forwarded(ctx, server, write.to_request(), write.origin)
            }
            PendingProposal::OwnSync => ctx.zab.sync(SessionId::NONE, 0, "/"),
            PendingProposal::Move { session, xid } => {
                let requester = Requester { session, server, identities: &[] };
                let (prep, origin) = (PrepRequest::Rejected(ErrorCode::SessionMoved), ReplyTo::Nobody);
                self.propose(ctx, ProposalRequest { requester, cxid: xid, request: prep, origin });
            }
            PendingProposal::Write { conn, session, xid, identities, request, seen } => {
                let requester = Requester { session, server, identities: &identities };
                let (prep, origin) = (PrepRequest::Write(request, seen), ReplyTo::Request(conn));
                self.propose(ctx, ProposalRequest { requester, cxid: xid, request: prep, origin });
            }
            PendingProposal::Malformed { conn, session, xid } => {
                let requester = Requester { session, server, identities: &[] };
                let (prep, origin) = (PrepRequest::Malformed, ReplyTo::Request(conn));
                self.propose(ctx, ProposalRequest { requester, cxid: xid, request: prep, origin });
            }
            PendingProposal::Forwarded(server, forwarded) => {
                self.propose_forwarded(ctx, server, forwarded, ReplyTo::Nobody)
            }
            // A sync gets no txn. It is queued with the proposals so that it follows its client's earlier writes.
            PendingProposal::LearnerSync(link) => ctx.zab.sync_learner(link),
            PendingProposal::CloseRoot => {
                info!("closing the root of the new tree");
                let requester = Requester { session: SessionId::NONE, server, identities: &[] };
                let (request, origin) = (PrepRequest::CloseRoot, ReplyTo::Nobody);
                self.propose(ctx, ProposalRequest { requester, cxid: 0, request, origin });
            }
            PendingProposal::DeleteExpired(path) => {
                let requester = Requester { session: SessionId::NONE, server, identities: &[] };
                let (prep, origin) = (PrepRequest::DeleteExpired(&path), ReplyTo::Nobody);
                self.propose(ctx, ProposalRequest { requester, cxid: 0, request: prep, origin });
            }
        }
    }

    fn propose_forwarded(
        &mut self,
        ctx: &mut RoleContext<'_>,
        server: ServerId,
        forwarded: ForwardedRequest,
        origin: ReplyTo,
    ) {
        let ForwardedRequest { session, cxid, op, body, identities } = forwarded;

        // Every forwarded request must become a txn, even a refused one, since the learner matches txns with its writes
        // by order.
        let prep = if op == Op::SetData.as_wire() && body == MOVED_BODY {
            // A learner also sends this for a session that has just ended.
            let is_alive = self.tracker.is_alive(session);
            PrepRequest::Rejected(if is_alive { ErrorCode::SessionMoved } else { ErrorCode::SessionExpired })
        } else if op == Op::CreateSession.as_wire() {
            match Reader::new(body).i32("timeOut") {
                Ok(timeout_ms) => PrepRequest::CreateSession(timeout_ms),
                Err(_) => PrepRequest::Malformed,
            }
        } else {
            let request = match op == Op::Multi.as_wire() && ctx.settings.keeper.is_some() {
                true => keeper::decode_multi(body).ok().map(Request::Multi),
                false => Request::decode(op, body).ok(),
            };
            match request {
                None => PrepRequest::Malformed,
                // A learner that knows the room refuses by itself. Any other needs a txn to complete the write, and an
                // error txn is the smallest. Txns that open or close a session are exempt.
                Some(request)
                    if request != Request::CloseSession
                        && missing_room(self.space.room(ctx.own_space), &request, &ctx.service.tree)
                            .is_some() =>
                {
                    PrepRequest::Rejected(ErrorCode::ThrottledOp)
                }
                Some(request) => PrepRequest::Write(request, None),
            }
        };

        // A learner matches these errors by their xids, too, so they must not reach a later connection of the session.
        let is_refused =
            matches!(prep, PrepRequest::Malformed | PrepRequest::Rejected(ErrorCode::ThrottledOp));
        let has_moved = is_refused
            && ctx
                .zab
                .next_zxid()
                .is_some_and(|zxid| self.tracker.check(session, server, zxid) == Err(SessionError::Moved));
        let prep = if has_moved { PrepRequest::Rejected(ErrorCode::SessionMoved) } else { prep };

        let requester = Requester { session, server, identities: &identities };
        self.propose(ctx, ProposalRequest { requester, cxid, request: prep, origin });
    }

    /// Proposes a reconfig of this server itself. One that would fail gets no txn, since no client waits for it.
    pub fn on_reconfig(&mut self, ctx: &mut RoleContext<'_>, request: &ReconfigRequest) {
        let Ok(members) = check_reconfig(ctx.zab, request) else { return };
        info!(members = members.replace('\n', " "), "changing the membership");
        let requester = Requester { session: SessionId::NONE, server: ctx.settings.zab.id, identities: &[] };
        let (request, origin) = (PrepRequest::Reconfig(members), ReplyTo::Nobody);
        self.propose(ctx, ProposalRequest { requester, cxid: 0, request, origin });
    }

    /// Turns a request into a txn and proposes it. A request that fails becomes an error txn.
    pub(super) fn propose(&mut self, ctx: &mut RoleContext<'_>, proposal: ProposalRequest<'_>) {
        let zxid = ctx.zab.next_zxid().expect("the caller has checked that this server can propose");
        let ProposalRequest { requester, cxid, request: prep, origin } = proposal;

        let (zab, now) = (&*ctx.zab, ctx.now);
        let check_reconfig = |request: &ReconfigRequest| check_reconfig(zab, request);

        // The request is checked against the tree plus the outstanding changes, so it need not wait for earlier
        // proposals.
        let decided = ctx.service.tree.read(|tree| {
            let ground = PrepContext {
                rules: &self.rules,
                tracker: &mut self.tracker,
                locals: ctx.locals,
                tree,
                in_flight: &mut self.in_flight,
                growth: &self.growth,
                check_reconfig: &check_reconfig,
                zxid,
                now,
            };
            prepare(ground, requester, prep)
        });

        let header = TxnHeader { session: requester.session, cxid, zxid, time: now.wall_ms };

        // The digest that the tree will have after this txn. Each server compares it with its own tree.
        let digest = decided.body.has_digest().then_some(self.in_flight.digest());
        let mut txn = Txn { header, body: decided.body, digest };
        txn.write(&mut self.writer);
        let mut bytes = self.writer.take();

        for limit in decided.passed {
            if limit.limit_kind == LimitKind::Hard {
                ctx.written.on_quota_refusal(limit.namespace());
            }
            ctx.effects.push(Effect::QuotaExceeded(limit));
        }

        // A longer txn could not be read by ZooKeeper servers with the same settings.
        let is_too_long = bytes.len() > ctx.settings.txn_bytes_max as usize;
        if let Some(limit) =
            decided.refused_by.or(is_too_long.then_some(ServerLimit::Buffer("the size of a txn")))
            && let Some(suppressed) = ctx.service.rejections.record(now.mono)
        {
            log_refusal(requester.session, limit, suppressed);
        }

        // The request still uses its zxid, as an error txn, and later requests must not see its changes.
        if is_too_long {
            let err = ErrorCode::MarshallingError.as_wire();
            txn = Txn { header, body: TxnBody::Error { err }, digest: None };
            bytes = txn.to_bytes();
            self.in_flight.rollback();
        }

        // The encoded txn has the data, too. Dropping it here frees the request's receive buffer early.
        let data_bytes = txn.detach_data();
        self.in_flight.commit();
        self.space.on_proposed(bytes.len());
        self.growth.on_proposed(zxid, if is_too_long { 0 } else { decided.growth_bytes });

        self.track_session(now.mono, requester, &txn.body);

        // The decoded txn is kept until its commit, which saves decoding it and looking up its node again.
        self.proposed.push_back(PendingTxn {
            txn,
            found: decided.found,
            origin,
            bytes: bytes.len(),
            data_bytes,
        });
        ctx.zab.propose(now, Proposal { zxid, txn: bytes });
    }
}

fn log_refusal(session: SessionId, limit: ServerLimit, suppressed: u64) {
    match limit {
        ServerLimit::Buffer(limit) => {
            warn!(%session, limit, suppressed, "request refused by a limit; raise jute.maxbuffer");
        }
        ServerLimit::Memory => {
            warn!(%session, suppressed, "memory limit reached: refusing growth; raise the limit, or delete unused nodes");
        }
    }
}

/// Returns the text of the membership that a reconfig leads to, or the error for the client.
fn check_reconfig(zab: &Zab, request: &ReconfigRequest) -> Result<String, ErrorCode> {
    match zab.check_reconfig(&request.change, Zxid(request.config_id)) {
        Ok(ensemble) => Ok(ensemble.to_string()),
        Err(error) => Err(reconfig_code(&error)),
    }
}

fn reconfig_code(error: &ReconfigError) -> ErrorCode {
    match error {
        ReconfigError::Disabled => ErrorCode::ReconfigDisabled,
        ReconfigError::NotLeading => ErrorCode::Unimplemented,
        ReconfigError::InProgress => ErrorCode::ReconfigInProgress,
        ReconfigError::BadVersion(_) => ErrorCode::BadVersion,
        ReconfigError::NotAnId(_) => ErrorCode::MarshallingError,
        ReconfigError::BadArguments(_) => ErrorCode::BadArguments,
        ReconfigError::NoQuorum => ErrorCode::NewConfigNoQuorum,
    }
}
