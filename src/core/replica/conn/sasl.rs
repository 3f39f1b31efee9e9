//! Logins of SASL users: by an exchange of tokens, or, for clients without SASL, by a `digest` credential over TLS.
//!
//! Invariants:
//! * an identity counts for every request read after the last token, and for none before;
//! * a client that fails the exchange gets an error and is disconnected, unless the settings let it stay without an
//!   identity;
//! * a login that fails at a reconnect gets no reply, except for a relay's own. Any reply stops the Java client, and
//!   Curator would then never report that its session is lost;
//! * a `digest` credential is a login only where the password was encrypted, and the client could not work otherwise.
//!
//! See also: the content of the tokens (`security::sasl`).

use std::sync::Arc;

use tracing::info;

use super::{ConnectionCore, ConnectionPhase, Transport};
use crate::proto::{ErrorCode, Id, Op};
use crate::replica::event::{AfterReply, CloseMode, NegotiatedSession};
use crate::replica::read::LocalRequest;
use quorate_base::Millis;
use quorate_base::sasl::{Exchange, Login, Mechanism, SaslStep};
use quorate_base::text::printable;

/// How many `digest` credentials of a connection are tried as logins. A wrong one does not end the connection, as a failed
/// exchange does, so without a limit one handshake would allow thousands of guesses.
const DIGEST_LOGINS_MAX: usize = 16;
/// The delay before a failed `digest` login ends the connection. The Go client returns at once, and each return is a txn.
const DIGEST_RETRY_DELAY: Millis = Millis(1_000);
/// How many characters of a user's name are logged. The client chooses the name before it has logged in.
const LOGGED_NAME_MAX: usize = 64;

#[derive(Clone, Debug)]
pub struct Sasl {
    /// The server side of the exchanges.
    pub mechanism: Arc<dyn Mechanism>,
    /// `superUser` and `superUser.N`: users with all permissions.
    pub super_users: Vec<String>,
    /// `allowSaslFailedClients`: whether a client that fails stays connected, if nothing requires an identity.
    pub keeps_failed: bool,
}

/// The logins that a client has tried on one connection.
#[derive(Debug, Default)]
pub(super) struct LoginState {
    /// Whether the client has presented an existing session.
    pub is_resumed: bool,
    /// The session that was granted. The phase loses it when the connection closes.
    pub granted: Option<NegotiatedSession>,
    /// The SASL exchange in progress, if there is one.
    exchange: Option<Box<dyn Exchange>>,
    /// The user in the last `digest` credential, for the log.
    digest_user: Option<Box<str>>,
    accepted: Vec<Login>,
    /// Whether a relay has logged in for its application.
    has_relay_login: bool,
    /// Whether a failed login has ended the connection of a resumed session.
    has_failed: bool,
}

/// Whose login has failed on a resumed session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailedClient {
    /// The session's owner, or a stranger who knows its id.
    Unknown,
    /// An application that also logs in itself, after its relay has.
    BehindRelay,
}

impl LoginState {
    fn accept(&mut self, login: Option<Login>) {
        self.accepted.extend(login.filter(|login| !self.accepted.contains(login)));
    }
}

impl Sasl {
    /// Returns the identities of a user who has logged in.
    fn identities_of(&self, user: &str) -> Vec<Id> {
        let is_super = self.super_users.iter().any(|name| name == user);
        let schemes = std::iter::once("sasl").chain(is_super.then_some("super"));
        schemes.map(|scheme| Id::new(scheme, user.to_owned())).collect()
    }
}

impl PartialEq for Sasl {
    fn eq(&self, other: &Sasl) -> bool {
        Arc::ptr_eq(&self.mechanism, &other.mechanism)
            && (&self.super_users, self.keeps_failed) == (&other.super_users, other.keeps_failed)
    }
}

impl Eq for Sasl {}

/// Returns the beginning of a user's name, without control characters.
fn loggable(user: &str) -> Box<str> {
    printable(&String::from_iter(user.chars().take(LOGGED_NAME_MAX))).into()
}

impl ConnectionCore {
    /// Handles a token of the client, and returns the reply; `None` if the token has ended the connection.
    pub(super) fn on_sasl(&mut self, now: Millis, xid: i32, token: &[u8]) -> Option<LocalRequest> {
        let service = Arc::clone(&self.service);
        let answer = |token: Option<Vec<u8>>| {
            Some(LocalRequest::Sasl { err: 0, token: token.map(Into::into), then: AfterReply::KeepOpen })
        };

        // Only a relay logs in with a negative xid. It needs each reply, and may be back with a renewed bundle in time.
        let is_relay = xid < 0;

        let Some(sasl) = &service.settings.sasl else {
            if !is_relay && self.close_failed_reconnect() {
                self.record_failure(now, None, "this server has no JAAS file");
                return None;
            }
            // To clients, a reply without a token means that the server has no SASL.
            return answer(None);
        };

        let mut exchange = self.login.exchange.take().unwrap_or_else(|| sasl.mechanism.begin());
        let reason = match exchange.step(token) {
            SaslStep::Challenge(token) => {
                self.login.exchange = Some(exchange);
                return answer(Some(token));
            }
            SaslStep::Done { token, user } => match self.add_auth(sasl.identities_of(&user)) {
                Ok(()) => {
                    self.login.accept(exchange.proven_login());
                    self.login.has_relay_login |= is_relay;
                    return answer(token);
                }
                Err(_) => "too many identities",
            },
            SaslStep::Failed(reason) => reason,
        };

        // This also holds with `allowSaslFailedClients`, whose empty reply stops the Java client, too.
        self.record_failure(now, exchange.claimed_user(), reason);
        if !is_relay && self.close_failed_reconnect() {
            return None;
        }

        // With `allowSaslFailedClients` the client gets a successful reply, and continues without the identity.
        let is_required = self.is_sasl_enforced();
        if sasl.keeps_failed && !is_required {
            return answer(None);
        }

        // Otherwise the connection ends. ZooKeeper has a code of its own for the case that SASL is required.
        let code = if is_required { ErrorCode::SessionClosedRequireSaslAuth } else { ErrorCode::AuthFailed };
        self.start_draining();
        Some(LocalRequest::Sasl { err: code.as_wire(), token: None, then: AfterReply::Close })
    }

    /// Returns the identities of the SASL user whose name and password are in a `digest` credential, if that is a login.
    pub(super) fn digest_login(&mut self, credential: &[u8]) -> Option<Vec<Id>> {
        // Without a colon, the whole credential may be a password.
        let colon = credential.iter().position(|byte| *byte == b':');
        self.login.digest_user = colon.map(|at| loggable(&String::from_utf8_lossy(&credential[..at])));

        let may_log_in = self.transport != Transport::Plain
            && self.is_sasl_enforced()
            && self.digest_count() < DIGEST_LOGINS_MAX;
        let sasl = self.service.settings.sasl.as_ref().filter(|_| may_log_in)?;
        let credential = std::str::from_utf8(credential).ok()?;

        let login = sasl.mechanism.check_credential(credential)?;
        let identities = sasl.identities_of(&login.user);
        self.login.accept(Some(login));
        Some(identities)
    }

    /// Closes the connection without a reply if the login that has failed is part of a reconnect, and returns whether it
    /// is. Libraries log in before their first request, but a relay sends its own requests earlier.
    pub(super) fn close_failed_reconnect(&mut self) -> bool {
        let is_before_requests = self.last_operation.op == Op::CreateSession.as_wire()
            || (self.login.has_relay_login && self.last_operation.xid == 0);
        if !is_before_requests || !self.has_resumed_global_session() {
            return false;
        }

        self.login.has_failed = true;
        self.state = ConnectionPhase::Closed(CloseMode::Immediate);
        true
    }

    /// Returns the session for which the client has tried its logins, also after the connection has closed.
    pub fn login_session(&self) -> Option<NegotiatedSession> {
        self.login.granted
    }

    /// Returns the logins by password that have succeeded on this connection. None is ever removed.
    pub fn logins(&self) -> &[Login] {
        &self.login.accepted
    }

    /// Returns whose failed login has ended this connection, if it has resumed a session that may hold locks.
    pub fn failed_client(&self) -> Option<FailedClient> {
        let client =
            if self.login.has_relay_login { FailedClient::BehindRelay } else { FailedClient::Unknown };
        self.login.has_failed.then_some(client)
    }

    /// Returns how the connection ends after its last reply.
    #[cold]
    pub(super) fn close_after_reply(&self) -> CloseMode {
        if self.has_failed_digest_login() {
            CloseMode::Delayed(DIGEST_RETRY_DELAY)
        } else {
            CloseMode::Graceful
        }
    }

    /// Records the refusal of a client that has tried to log in by `digest`. The credential itself is no failure, since a
    /// client of SASL may add one for its ACLs.
    pub(super) fn record_failed_digest_login(&mut self, now: Millis) {
        if !self.has_failed_digest_login() {
            return;
        }

        self.login.has_failed = self.has_resumed_global_session();
        self.service.meters.auth_failures.add(1);
        if let Some(suppressed) = self.service.rejections.record(now) {
            let reason = match self.transport {
                Transport::Plain => "a digest credential is a login only over TLS",
                Transport::Tls { .. } => "unknown user or wrong password",
            };
            let user = self.login.digest_user.as_deref();
            info!(conn = %self.id, from = %self.address, user, reason, suppressed, "client failed to authenticate by digest");
        }
    }

    /// Logs a client that sends a request before it has tried to log in.
    pub(super) fn record_missing_login(&self, now: Millis) {
        if !self.has_failed_digest_login()
            && let Some(suppressed) = self.service.rejections.record(now)
        {
            let required = self.schemes().required.join(",");
            info!(conn = %self.id, from = %self.address, required, suppressed, "client refused: it has not logged in");
        }
    }

    fn record_failure(&self, now: Millis, user: Option<&str>, reason: &str) {
        self.service.meters.auth_failures.add(1);
        if let Some(suppressed) = self.service.rejections.record(now) {
            let user = user.map(loggable);
            info!(conn = %self.id, from = %self.address, user = user.as_deref(), reason, suppressed, "client failed to authenticate by SASL");
        }
    }

    /// Returns whether the connection continues a session that may hold locks. A local one cannot, and is never barred.
    fn has_resumed_global_session(&self) -> bool {
        let resumed = self.login.granted.filter(|_| self.login.is_resumed);
        resumed.is_some_and(|it| self.service.tree.read(|tree| tree.sessions().contains_key(&it.session)))
    }

    fn has_failed_digest_login(&self) -> bool {
        !self.is_admitted && self.is_sasl_enforced() && self.digest_count() > 0
    }

    fn is_sasl_enforced(&self) -> bool {
        self.schemes().required.iter().any(|scheme| scheme == "sasl")
    }

    fn digest_count(&self) -> usize {
        self.identities().iter().filter(|id| id.scheme == "digest").count()
    }
}
