//! SASL on a connection: a client authenticates by an exchange of tokens.
//!
//! Invariants:
//! * an identity counts for every request read after the last token, and for none before;
//! * a client that fails gets an error and is disconnected, unless the settings let it stay without an identity.
//!
//! See also: the content of the tokens (`security::sasl`).

use std::sync::Arc;

use tracing::warn;

use super::ConnectionCore;
use crate::proto::{ErrorCode, Id};
use crate::replica::event::AfterReply;
use crate::replica::read::LocalRequest;
use quorate_base::Millis;
use quorate_base::sasl::{Mechanism, SaslStep};

#[derive(Clone, Debug)]
pub struct Sasl {
    /// The server side of the exchanges.
    pub mechanism: Arc<dyn Mechanism>,
    /// `superUser` and `superUser.N`: users with all permissions.
    pub super_users: Vec<String>,
    /// `allowSaslFailedClients`: whether a client that fails stays connected, if nothing requires an identity.
    pub keeps_failed: bool,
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
            SaslStep::Done { token, user } => {
                let is_super = sasl.super_users.contains(&user);
                let id = Id::new("sasl", user.clone());
                match self.add_auth(std::iter::once(id).chain(is_super.then(|| Id::new("super", user)))) {
                    Ok(()) => {
                        self.exchange = None;
                        return answer(token);
                    }
                    Err(_) => "too many identities",
                }
            }
            SaslStep::Failed(reason) => reason,
        };

        self.exchange = None;
        service.meters.auth_failures.add(1);
        if let Some(suppressed) = service.rejections.record(now) {
            let address = self.address;
            warn!(conn = %self.id, from = %address, reason, suppressed, "client failed to authenticate by SASL");
        }

        // With `allowSaslFailedClients` the client gets a successful reply, and continues without the identity.
        let is_required = self.schemes().required.iter().any(|scheme| scheme == "sasl");
        if sasl.keeps_failed && !is_required {
            return answer(None);
        }

        // Otherwise the connection ends. ZooKeeper has a code of its own for the case that SASL is required.
        let code = if is_required { ErrorCode::SessionClosedRequireSaslAuth } else { ErrorCode::AuthFailed };
        self.start_draining();
        LocalRequest::Sasl { err: code.as_wire(), token: None, then: AfterReply::Close }
    }
}
