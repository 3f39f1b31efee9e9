//! Turns a change whose turn has come into a proposal: decodes it, prepares its txn, and encodes that.
//!
//! Invariants:
//! * every write gets its own zxid and exactly one proposal, even if it fails or cannot be decoded;
//!
//! See also: the order of changes (`lead`), the checks of a request (`prepare`).

use tracing::{info, warn};

use super::PendingProposal;
use crate::proto::request::ReconfigRequest;
use crate::proto::{ErrorCode, Op, Request, keeper};
use crate::replica::deliver::PendingTxn;
use crate::replica::event::Effect;
use crate::replica::machine::{Replica, ReplyTo};
use crate::replica::prepare::{PrepContext, PrepRequest, Requester, ServerLimit, prepare};
use crate::replica::roles::learn::MOVED_BODY;
use crate::replica::roles::role::ServingRole;
use crate::tree::{LimitKind, Txn, TxnBody, TxnHeader};
use quorate_base::wire::Reader;
use quorate_base::{Now, ServerId, SessionId, Zxid};
use quorate_zab::packet::{ForwardedRequest, Proposal};
use quorate_zab::{ReconfigError, Zab};

/// A request to prepare and propose, with its client.
pub(super) struct ProposalRequest<'a> {
    pub requester: Requester<'a>,
    pub cxid: i32,
    pub request: PrepRequest<'a>,
    pub origin: ReplyTo,
}

impl Replica {
    pub(super) fn propose_pending(&mut self, now: Now, proposal: PendingProposal) {
        let server = self.settings.zab.id;
        match proposal {
            PendingProposal::OwnWrite(write) => {
                self.propose_forwarded(now, server, write.to_request(), write.origin)
            }
            PendingProposal::OwnSync => self.zab.sync(SessionId::NONE, 0, "/"),
            PendingProposal::Move { session, xid } => {
                let requester = Requester { session, server, identities: &[] };
                let (prep, origin) = (PrepRequest::Rejected(ErrorCode::SessionMoved), ReplyTo::Nobody);
                self.propose(now, ProposalRequest { requester, cxid: xid, request: prep, origin });
            }
            PendingProposal::Write { conn, session, xid, identities, request, seen } => {
                let requester = Requester { session, server, identities: &identities };
                let (prep, origin) = (PrepRequest::Write(request, seen), ReplyTo::Request(conn));
                self.propose(now, ProposalRequest { requester, cxid: xid, request: prep, origin });
            }
            PendingProposal::Malformed { conn, session, xid } => {
                let requester = Requester { session, server, identities: &[] };
                let (prep, origin) = (PrepRequest::Malformed, ReplyTo::Request(conn));
                self.propose(now, ProposalRequest { requester, cxid: xid, request: prep, origin });
            }
            PendingProposal::Forwarded(server, forwarded) => {
                self.propose_forwarded(now, server, forwarded, ReplyTo::Nobody)
            }
            // A sync gets no txn. It is queued with the proposals so that it follows its client's earlier writes.
            PendingProposal::LearnerSync(link) => self.zab.sync_learner(link),
            PendingProposal::CloseRoot => {
                info!("closing the root of the new tree");
                let requester = Requester { session: SessionId::NONE, server, identities: &[] };
                let (request, origin) = (PrepRequest::CloseRoot, ReplyTo::Nobody);
                self.propose(now, ProposalRequest { requester, cxid: 0, request, origin });
            }
            PendingProposal::DeleteExpired(path) => {
                let requester = Requester { session: SessionId::NONE, server, identities: &[] };
                let (prep, origin) = (PrepRequest::DeleteExpired(&path), ReplyTo::Nobody);
                self.propose(now, ProposalRequest { requester, cxid: 0, request: prep, origin });
            }
        }
    }

    fn propose_forwarded(
        &mut self,
        now: Now,
        server: ServerId,
        forwarded: ForwardedRequest,
        origin: ReplyTo,
    ) {
        let ForwardedRequest { session, cxid, op, body, identities } = forwarded;

        // Every forwarded request must become a txn, even a refused one, since the learner matches txns with its writes
        // by order.
        let prep = if op == Op::SetData.as_wire() && body == MOVED_BODY {
            // A learner also sends this for a session that has just ended.
            let is_alive =
                matches!(&self.role, ServingRole::Leading(leading) if leading.tracker.is_alive(session));
            PrepRequest::Rejected(if is_alive { ErrorCode::SessionMoved } else { ErrorCode::SessionExpired })
        } else if op == Op::CreateSession.as_wire() {
            match Reader::new(body).i32("timeOut") {
                Ok(timeout_ms) => PrepRequest::CreateSession(timeout_ms),
                Err(_) => PrepRequest::Malformed,
            }
        } else {
            let request = match op == Op::Multi.as_wire() && self.settings.keeper.is_some() {
                true => keeper::decode_multi(body).ok().map(Request::Multi),
                false => Request::decode(op, body).ok(),
            };
            match request {
                None => PrepRequest::Malformed,
                // A learner that knows the room refuses by itself. Any other needs a txn to complete the write, and an
                // error txn is the smallest. Txns that open or close a session are exempt.
                Some(request)
                    if request != Request::CloseSession && self.missing_room(&request).is_some() =>
                {
                    PrepRequest::Rejected(ErrorCode::ThrottledOp)
                }
                Some(request) => PrepRequest::Write(request, None),
            }
        };

        let requester = Requester { session, server, identities: &identities };
        self.propose(now, ProposalRequest { requester, cxid, request: prep, origin });
    }

    /// Proposes a reconfig of this server itself. One that would fail gets no txn, since no client waits for it.
    pub(in crate::replica) fn on_reconfig(&mut self, now: Now, request: &ReconfigRequest) {
        let Ok(members) = check_reconfig(&self.zab, request) else { return };
        info!(members = members.replace('\n', " "), "changing the membership");
        let requester = Requester { session: SessionId::NONE, server: self.settings.zab.id, identities: &[] };
        let (request, origin) = (PrepRequest::Reconfig(members), ReplyTo::Nobody);
        self.propose(now, ProposalRequest { requester, cxid: 0, request, origin });
    }

    /// Turns a request into a txn and proposes it. A request that fails becomes an error txn.
    pub(super) fn propose(&mut self, now: Now, proposal: ProposalRequest<'_>) {
        let ServingRole::Leading(leading) = &mut self.role else { return };
        let zxid = self.zab.next_zxid().expect("the caller has checked that this server can propose");
        let ProposalRequest { requester, cxid, request: prep, origin } = proposal;

        let zab = &self.zab;
        let check_reconfig = |request: &ReconfigRequest| check_reconfig(zab, request);

        // The request is checked against the tree plus the outstanding changes, so it need not wait for earlier
        // proposals.
        let decided = self.service.tree.read(|tree| {
            let ground = PrepContext {
                rules: &leading.rules,
                tracker: &mut leading.tracker,
                locals: &self.locals,
                tree,
                in_flight: &mut leading.in_flight,
                growth: &leading.growth,
                check_reconfig: &check_reconfig,
                zxid,
                now,
            };
            prepare(ground, requester, prep)
        });

        let header = TxnHeader { session: requester.session, cxid, zxid, time: now.wall_ms };

        // The digest that the tree will have after this txn. Each server compares it with its own tree.
        let digest = decided.body.has_digest().then_some(leading.in_flight.digest());
        let mut txn = Txn { header, body: decided.body, digest };
        txn.write(&mut leading.writer);
        let mut bytes = leading.writer.take();

        for limit in decided.passed {
            if limit.limit_kind == LimitKind::Hard {
                self.written.on_quota_refusal(limit.namespace());
            }
            self.effects.push(Effect::QuotaExceeded(limit));
        }

        // A longer txn could not be read by ZooKeeper servers with the same settings.
        let is_too_long = bytes.len() > self.settings.txn_bytes_max as usize;
        if let Some(limit) =
            decided.refused_by.or(is_too_long.then_some(ServerLimit::Buffer("the size of a txn")))
            && let Some(suppressed) = self.service.rejections.record(now.mono)
        {
            log_refusal(requester.session, limit, suppressed);
        }

        // The request still uses its zxid, as an error txn, and later requests must not see its changes.
        if is_too_long {
            let err = ErrorCode::MarshallingError.as_wire();
            txn = Txn { header, body: TxnBody::Error { err }, digest: None };
            bytes = txn.to_bytes();
            leading.in_flight.rollback();
        }

        // The encoded txn has the data, too. Dropping it here frees the request's receive buffer early.
        let data_bytes = txn.detach_data();
        leading.in_flight.commit();
        leading.space.on_proposed(bytes.len());
        leading.growth.on_proposed(zxid, if is_too_long { 0 } else { decided.growth_bytes });

        leading.track_session(now.mono, requester, &txn.body);

        // The decoded txn is kept until its commit, which saves decoding it and looking up its node again.
        leading.proposed.push_back(PendingTxn {
            txn,
            found: decided.found,
            origin,
            bytes: bytes.len(),
            data_bytes,
        });
        self.zab.propose(now, Proposal { zxid, txn: bytes });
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
