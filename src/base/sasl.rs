//! The interface of a SASL mechanism, so that the core can run an exchange without depending on its cryptography.
//!
//! See also: the mechanisms (`security::sasl`), the packets around the tokens (`replica::conn::sasl`).

/// A SASL mechanism, on the server's side.
pub trait Mechanism: std::fmt::Debug + Send + Sync {
    /// Starts an exchange with one client.
    fn begin(&self) -> Box<dyn Exchange>;

    /// Returns the login that the text `USER:PASSWORD` proves; `None` if it is wrong, or the mechanism has no passwords.
    fn check_credential(&self, _credential: &str) -> Option<Login> {
        None
    }

    /// Returns the number of users, and a hash of their names; `None` if the mechanism has no list of them.
    fn user_summary(&self) -> Option<(usize, String)> {
        None
    }
}

/// A user with one particular password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    pub user: String,
    /// The SHA-256 of `USER:PASSWORD`.
    pub fingerprint: [u8; 32],
}

/// The server's end of an exchange.
pub trait Exchange: std::fmt::Debug + Send {
    /// Handles the client's next token.
    fn step(&mut self, token: &[u8]) -> SaslStep;

    /// Returns the user that the client has named, proven or not.
    fn claimed_user(&self) -> Option<&str> {
        None
    }

    /// Returns the login whose password the last token has proven.
    fn proven_login(&self) -> Option<Login> {
        None
    }
}

/// The result of a client's token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SaslStep {
    /// The exchange continues with this token for the client.
    Challenge(Vec<u8>),
    /// The client has proven that it is this user.
    Done {
        /// The last token for the client; `None` if there is none.
        token: Option<Vec<u8>>,
        user: String,
    },
    /// The authentication failed, for this reason.
    Failed(&'static str),
}
