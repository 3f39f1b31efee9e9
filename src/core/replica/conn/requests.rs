//! Decodes requests: the event loop must order some, and the connection answers the others.
//!
//! Invariants:
//! * a credential counts for every request read after it, and for none before;
//! * a body that could stop an Apache ZooKeeper leader is never forwarded.
//!
//! See also: when a request is submitted or answered (`conn`, `waiting_reads`).

use bytes::Bytes;
use tracing::info;

use super::{ConnectionCore, ConnectionPhase, Transport};
use crate::proto::request::RequestHeader;
use crate::proto::{ErrorCode, Op, Request, RequestError, notice};
use crate::replica::event::{AfterReply, CloseMode, RequestKind};
use crate::replica::read::LocalRequest;
use crate::replica::read::membership_mask::{MaskRule, tracks_members};
use crate::tree::acl::EnsembleMatch;
use quorate_base::wire::DecodeError;
use quorate_base::{Millis, Zxid};

impl ConnectionCore {
    /// Decodes a request, and handles at once what concerns only the connection.
    pub(super) fn on_request(&mut self, now: Millis, mut frame: Bytes) -> Option<(i32, RequestKind)> {
        let Ok(header) = RequestHeader::decode(&mut frame) else {
            self.state = ConnectionPhase::Closed(CloseMode::Immediate);
            return None;
        };

        // Only an admitted client can have chosen this dialect.
        if let Some(kind) = self.decode_keeper(now, header.op, &frame) {
            self.on_session_request(now, header);
            return Some((header.xid, kind));
        }

        // The body is forwarded as received. A leader needs it, too, if it steps down before the proposal.
        let body = frame.clone();
        let request = Request::decode(header.op, frame);

        // As in ZooKeeper, authentication does not keep a session alive, and `cons` does not show it as the last
        // operation.
        let is_of_connection =
            matches!(request, Ok(Request::Auth { .. } | Request::Sasl { .. }) | Err(RequestError::Frame(_)));
        if !is_of_connection {
            // The client has not satisfied a required scheme. Until it has, it may only authenticate.
            if !self.is_admitted {
                self.record_failed_digest_login(now);
                self.record_missing_login(now);
                return Some((
                    header.xid,
                    RequestKind::Local(self.refuse(ErrorCode::SessionClosedRequireSaslAuth)),
                ));
            }
            self.on_session_request(now, header);
        }

        // As in ZooKeeper, an invalid body only fails its request, an unknown operation gets a reply and then ends the
        // connection, and an invalid auth or SASL packet ends it at once.
        let kind = match request {
            Ok(request) => self.on_known(now, header.xid, request, body)?,
            Err(RequestError::Body { op: Op::Multi, source }) => broken_multi(&source, body),
            Err(RequestError::Body { .. }) => {
                RequestKind::Local(LocalRequest::Error(ErrorCode::MarshallingError))
            }
            Err(RequestError::UnknownOp(_)) => {
                self.start_draining();
                let err = ErrorCode::Unimplemented.as_wire();
                RequestKind::Local(LocalRequest::HeaderOnly {
                    zxid: Zxid::NONE,
                    err,
                    then: AfterReply::Close,
                })
            }
            Err(RequestError::Frame(_)) => {
                self.state = ConnectionPhase::Closed(CloseMode::Immediate);
                return None;
            }
        };
        Some((header.xid, kind))
    }

    #[inline]
    fn on_session_request(&mut self, now: Millis, header: RequestHeader) {
        self.update_watcher_ids();
        self.touch(now);
        self.last_operation.op = header.op;
        self.counts.on_request(header.op);
        self.last_operation.xid = if header.xid < 0 { self.last_operation.xid } else { header.xid };
    }

    /// Classifies a decoded request. Returns `None` if the request has ended the connection.
    fn on_known(&mut self, now: Millis, xid: i32, request: Request, body: Bytes) -> Option<RequestKind> {
        Some(match request {
            Request::Create(_)
            | Request::Delete { .. }
            | Request::SetData { .. }
            | Request::SetAcl { .. }
            | Request::Multi(_)
            | Request::Reconfig(_) => RequestKind::Write { op: request.op(), request, body, seen: None },
            Request::CloseSession => {
                // A draining connection would take the reply to the last of these reads for its last one.
                self.send_waiting_reads();

                // As in ZooKeeper, requests that are pipelined behind the close get no reply.
                self.start_draining();
                RequestKind::Write { op: request.op(), request, body: Bytes::new(), seen: None }
            }
            Request::Sync { path } => RequestKind::Sync(path),
            Request::Sasl { token } => RequestKind::Local(self.on_sasl(now, xid, &token)?),
            Request::Auth { scheme, auth } => {
                RequestKind::Local(self.on_auth(now, scheme.as_deref(), auth.as_deref())?)
            }
            Request::GetData(ref read)
                if tracks_members(read)
                    && let Some(rule) = self.mask_rule() =>
            {
                RequestKind::Local(LocalRequest::MaskedMembership(rule))
            }
            Request::GetData(ref read)
                if read.watch
                    && read.path.as_deref() == Some(notice::PATH)
                    && self.service.relays.register(self.id) =>
            {
                RequestKind::Local(LocalRequest::Error(notice::REGISTERED))
            }
            Request::GetData(ref read) => {
                let setting = self.read_keeper_setting(read.path.as_deref());
                RequestKind::Local(setting.unwrap_or(LocalRequest::Read(request)))
            }
            Request::Exists(_)
            | Request::GetAcl { .. }
            | Request::GetChildren(_)
            | Request::GetChildren2(_)
            | Request::Ping
            | Request::MultiRead(_)
            | Request::CheckWatches(_)
            | Request::RemoveWatches(_)
            | Request::SetWatches(_)
            | Request::SetWatches2(_)
            | Request::GetEphemerals { .. }
            | Request::GetAllChildrenNumber { .. }
            | Request::AddWatch { .. }
            | Request::WhoAmI => RequestKind::Local(LocalRequest::Read(request)),
        })
    }

    /// Returns when this client gets the membership masked; `None` for never.
    fn mask_rule(&self) -> Option<MaskRule> {
        match self.transport {
            _ if self.service.is_guest => Some(MaskRule::Always),
            Transport::Plain => None,
            Transport::Tls { has_tls_client_port: false } => Some(MaskRule::Always),
            Transport::Tls { has_tls_client_port: true } => Some(MaskRule::UnlessUsable),
        }
    }

    /// Handles a credential. It counts for every later request, and its reply keeps its place in the order. Returns
    /// `None` if the client expects another ensemble: then the connection closes without an error, so that the client
    /// tries its next server. So it does if the credential is refused at a reconnect.
    fn on_auth(&mut self, now: Millis, scheme: Option<&str>, auth: Option<&[u8]>) -> Option<LocalRequest> {
        let schemes = self.schemes();
        let accepted = LocalRequest::HeaderOnly { zxid: Zxid::ZERO, err: 0, then: AfterReply::KeepOpen };

        // The scheme `ensemble` adds no identity. It only checks that the client has reached the ensemble that it
        // expects.
        if let Some(is_match) = schemes.match_ensemble(scheme, auth) {
            self.service.meters.ensembles_meant[is_match as usize].add(1);
            if is_match == EnsembleMatch::Mismatch {
                self.state = ConnectionPhase::Closed(CloseMode::Immediate);
                return None;
            }
            return Some(accepted);
        }

        let added = schemes.authenticate(scheme, auth, self.address).and_then(|mut identities| {
            if let (Some("digest"), Some(credential)) = (scheme, auth) {
                identities.extend(self.digest_login(credential).into_iter().flatten());
            }
            self.add_auth(identities).map_err(|error| {
                if let Some(suppressed) = self.service.rejections.record(now) {
                    info!(conn = %self.id, %error, suppressed, "closing client connection: credential refused");
                }
                ErrorCode::AuthFailed
            })
        });

        if let Err(code) = added {
            self.service.meters.auth_failures.add(1);
            if self.close_failed_reconnect() {
                return None;
            }
            return Some(self.refuse(code));
        }
        Some(accepted)
    }

    /// Returns the last reply to a client whose credential is refused or missing, and stops reading its requests.
    fn refuse(&mut self, code: ErrorCode) -> LocalRequest {
        self.start_draining();
        LocalRequest::HeaderOnly { zxid: Zxid::ZERO, err: code.as_wire(), then: AfterReply::Close }
    }

    /// Applies the current identities to watch events, before any request relies on them.
    pub(super) fn update_watcher_ids(&mut self) {
        if let Some(identities) = self.auth_info.take_changed() {
            self.watcher.set_identities(identities);
        }
    }
}

/// Returns how to handle a multi that cannot be decoded. ZooKeeper uses a zxid for it, unless the cause is a null
/// value.
fn broken_multi(error: &DecodeError, body: Bytes) -> RequestKind {
    match error {
        DecodeError::Null { .. } => RequestKind::Local(LocalRequest::Error(ErrorCode::MarshallingError)),
        DecodeError::Unknown { field: "create flags", .. } => {
            RequestKind::MalformedMulti { body: Some(body) }
        }
        DecodeError::TooShort { .. }
        | DecodeError::Length { .. }
        | DecodeError::OverLimit { .. }
        | DecodeError::Unknown { .. }
        | DecodeError::Invalid { .. } => RequestKind::MalformedMulti { body: None },
    }
}
