//! GSSAPI (RFC 4752): a client authenticates with a Kerberos ticket.
//!
//! Invariants:
//! * no security layer is negotiated, since TLS encrypts connections;
//! * the last token is null, which ZooKeeper's Java client expects.
//!
//! See also: Kerberos itself, which is the system's library; mapping principals to ids (`PrincipalMapping`).

use libgssapi::context::{SecurityContext as _, ServerCtx};
use libgssapi::credential::{Cred, CredUsage};
use libgssapi::name::Name;
use libgssapi::oid::{GSS_MECH_KRB5, GSS_NT_KRB5_PRINCIPAL};

use super::{Exchange, Mechanism, PrincipalMapping, SaslStep};

/// The offer of security layers: none, and a message size of 0.
const NO_LAYER: [u8; 4] = [1, 0, 0, 0];

/// The mechanism GSSAPI for servers.
#[derive(Debug)]
pub struct Gssapi {
    principal: String,
    mapping: PrincipalMapping,
    /// `default_realm` in `krb5.conf`; `None` if it has none.
    default_realm: Option<String>,
}

impl Gssapi {
    /// Creates the mechanism for tickets of this principal. Its key is in the system's key tab, or in that of
    /// `KRB5_KTNAME`.
    pub fn new(principal: &str, mapping: PrincipalMapping) -> Result<Gssapi, String> {
        credential(principal)?;
        Ok(Gssapi { principal: principal.to_owned(), mapping, default_realm: default_realm() })
    }
}

/// Returns the default realm, which the library adds to a principal without one.
fn default_realm() -> Option<String> {
    let name = Name::new(b"any", Some(GSS_NT_KRB5_PRINCIPAL)).ok()?;
    let name = name.canonicalize(Some(GSS_MECH_KRB5)).ok()?.display_name().ok()?;
    String::from_utf8_lossy(&name).split_once('@').map(|(_, realm)| realm.to_owned())
}

fn credential(principal: &str) -> Result<Cred, String> {
    let name =
        Name::new(principal.as_bytes(), Some(GSS_NT_KRB5_PRINCIPAL)).map_err(|error| error.to_string())?;
    Cred::acquire(Some(&name), None, CredUsage::Accept, None).map_err(|error| error.to_string())
}

impl Mechanism for Gssapi {
    fn begin(&self) -> Box<dyn Exchange> {
        // Read for each exchange, since the keys in the key tab may have been replaced.
        let stage = match credential(&self.principal) {
            Ok(credential) => GssapiState::Ticket(ServerCtx::new(Some(credential))),
            Err(_) => GssapiState::Ended,
        };
        Box::new(Server { stage, mapping: self.mapping, default_realm: self.default_realm.clone() })
    }
}

/// The server's end of one exchange.
#[derive(Debug)]
struct Server {
    stage: GssapiState,
    mapping: PrincipalMapping,
    default_realm: Option<String>,
}

/// The state of an exchange: which token the client sends next.
#[derive(Debug)]
enum GssapiState {
    /// The Kerberos ticket.
    Ticket(ServerCtx),
    /// An empty token, to which the reply is the offer of security layers.
    Empty(ServerCtx),
    /// The chosen security layer.
    Choice(ServerCtx),
    /// No token is expected.
    Ended,
}

impl Exchange for Server {
    fn step(&mut self, token: &[u8]) -> SaslStep {
        // Every path that does not set the next state ends the exchange.
        match std::mem::replace(&mut self.stage, GssapiState::Ended) {
            // Kerberos may need several tokens. If it ends with one for the client, that is sent first, and the offer
            // follows the client's empty reply.
            GssapiState::Ticket(mut context) => match context.step(token, None) {
                Ok(answer) if context.is_complete() => match answer {
                    Some(answer) => {
                        self.stage = GssapiState::Empty(context);
                        SaslStep::Challenge(answer.to_vec())
                    }
                    None => self.offer(context),
                },
                Ok(answer) => {
                    self.stage = GssapiState::Ticket(context);
                    SaslStep::Challenge(answer.map(|answer| answer.to_vec()).unwrap_or_default())
                }
                Err(_) => SaslStep::Failed("Kerberos ticket refused"),
            },
            GssapiState::Empty(context) => self.offer(context),
            GssapiState::Choice(mut context) => {
                // The client's choice must be "no security layer", the only one that was offered.
                let choice = context.unwrap(token);
                let is_none = choice.is_ok_and(|choice| choice.first() == Some(&NO_LAYER[0]));

                let name = context.source_name().and_then(|name| name.display_name());
                match name {
                    Ok(name) if is_none => {
                        let principal = String::from_utf8_lossy(&name);
                        let user = self.mapping.id_of(&principal, self.default_realm.as_deref());
                        SaslStep::Done { token: None, user }
                    }
                    Ok(_) => SaslStep::Failed("the client requested an unsupported security layer"),
                    Err(_) => SaslStep::Failed("cannot read the client's principal"),
                }
            }
            GssapiState::Ended => {
                SaslStep::Failed("the server's Kerberos key is unavailable, or the exchange is over")
            }
        }
    }
}

impl Server {
    /// Offers the security layers, of which there are none.
    fn offer(&mut self, mut context: ServerCtx) -> SaslStep {
        match context.wrap(false, &NO_LAYER) {
            Ok(offer) => {
                self.stage = GssapiState::Choice(context);
                SaslStep::Challenge(offer.to_vec())
            }
            Err(_) => SaslStep::Failed("cannot sign the offer of security layers"),
        }
    }
}
