//! Logins of SASL users: by an exchange of tokens, or, for clients without SASL, by a `digest` credential over TLS.
//!
//! Invariants:
//! * an identity counts for every request read after the last token, and for none before;
//! * a client that fails the exchange gets an error and is disconnected, unless the settings let it stay without an
//!   identity;
//! * a `digest` credential is a login only where the password was encrypted, and the client could not work otherwise.
//!
//! See also: the content of the tokens (`security::sasl`).

use std::sync::Arc;

use tracing::info;

use super::{ConnectionCore, Transport};
use crate::proto::{ErrorCode, Id};
use crate::replica::event::{AfterReply, NegotiatedSession};
use crate::replica::read::LocalRequest;
use quorate_base::Millis;
use quorate_base::sasl::{CredentialState, Mechanism, SaslStep};

/// How many `digest` credentials of a connection are tried as logins. A wrong one does not end the connection, as a failed
/// exchange does, so without a limit one handshake would allow thousands of guesses.
const DIGEST_LOGINS_MAX: usize = 16;

#[derive(Clone, Debug)]
pub struct Sasl {
    /// The server side of the exchanges.
    pub mechanism: Arc<dyn Mechanism>,
    /// `superUser` and `superUser.N`: users with all permissions.
    pub super_users: Vec<String>,
    /// `allowSaslFailedClients`: whether a client that fails stays connected, if nothing requires an identity.
    pub keeps_failed: bool,
}

/// A `digest` credential that was a login until its user was removed or got a new password.
pub struct RevokedLogin {
    pub granted: NegotiatedSession,
    pub credential: String,
}

impl std::fmt::Debug for RevokedLogin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RevokedLogin").field("granted", &self.granted).finish_non_exhaustive()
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

impl ConnectionCore {
    /// Handles a token of the client, and returns the reply.
    pub(super) fn on_sasl(&mut self, now: Millis, token: &[u8]) -> LocalRequest {
        let service = Arc::clone(&self.service);
        let answer = |token: Option<Vec<u8>>| LocalRequest::Sasl {
            err: 0,
            token: token.map(Into::into),
            then: AfterReply::KeepOpen,
        };

        // To clients, a reply without a token means that the server has no SASL.
        let Some(sasl) = &service.settings.sasl else { return answer(None) };

        let exchange = self.exchange.get_or_insert_with(|| sasl.mechanism.begin());
        let reason = match exchange.step(token) {
            SaslStep::Challenge(token) => return answer(Some(token)),
            SaslStep::Done { token, user } => match self.add_auth(sasl.identities_of(&user)) {
                Ok(()) => {
                    self.exchange = None;
                    return answer(token);
                }
                Err(_) => "too many identities",
            },
            SaslStep::Failed(reason) => reason,
        };

        self.exchange = None;
        service.meters.auth_failures.add(1);
        if let Some(suppressed) = service.rejections.record(now) {
            let address = self.address;
            info!(conn = %self.id, from = %address, reason, suppressed, "client failed to authenticate by SASL");
        }

        // With `allowSaslFailedClients` the client gets a successful reply, and continues without the identity.
        let is_required = self.is_sasl_enforced();
        if sasl.keeps_failed && !is_required {
            return answer(None);
        }

        // Otherwise the connection ends. ZooKeeper has a code of its own for the case that SASL is required.
        let code = if is_required { ErrorCode::SessionClosedRequireSaslAuth } else { ErrorCode::AuthFailed };
        self.start_draining();
        LocalRequest::Sasl { err: code.as_wire(), token: None, then: AfterReply::Close }
    }

    /// Returns the identities of the SASL user whose name and password are in a `digest` credential, if that is a login.
    pub(super) fn digest_login(&mut self, credential: &[u8]) -> Option<Vec<Id>> {
        let may_log_in = self.transport != Transport::Plain
            && self.is_sasl_enforced()
            && self.digest_count() < DIGEST_LOGINS_MAX;
        let sasl = self.service.settings.sasl.as_ref().filter(|_| may_log_in)?;
        let credential = std::str::from_utf8(credential).ok()?;

        match sasl.mechanism.check_credential(credential) {
            CredentialState::Valid { user } => Some(sasl.identities_of(&user)),
            CredentialState::Revoked => {
                let (granted, credential) = (self.granted()?, credential.to_owned());
                self.revoked_login = Some(Box::new(RevokedLogin { granted, credential }));
                None
            }
            CredentialState::Wrong => None,
        }
    }

    /// Takes the revoked login that the client has tried, unless another credential has admitted it.
    pub fn take_revoked_login(&mut self) -> Option<RevokedLogin> {
        self.revoked_login.take().filter(|_| !self.is_admitted).map(|login| *login)
    }

    /// Records the refusal of a client that has tried to log in by `digest`. The credential itself is no failure, since a
    /// client of SASL may add one for its ACLs.
    pub(super) fn record_failed_digest_login(&self, now: Millis) {
        if !self.is_sasl_enforced() || self.digest_count() == 0 {
            return;
        }

        self.service.meters.auth_failures.add(1);
        if let Some(suppressed) = self.service.rejections.record(now) {
            let reason = match self.transport {
                Transport::Plain => "a digest credential is a login only over TLS",
                Transport::Tls { .. } => "unknown user or wrong password",
            };
            info!(conn = %self.id, from = %self.address, reason, suppressed, "client failed to authenticate by digest");
        }
    }

    fn is_sasl_enforced(&self) -> bool {
        self.schemes().required.iter().any(|scheme| scheme == "sasl")
    }

    fn digest_count(&self) -> usize {
        self.identities().iter().filter(|id| id.scheme == "digest").count()
    }
}
