//! The errors of the recipes.

use zookeeper_client as zk;

/// The result of a recipe.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a recipe has failed. A lost connection is never the reason.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No session could be opened.
    #[error("cannot open a session: {0}")]
    Connect(zk::Error),
    /// The session is over, and has lost its locks and memberships. Its last write may have taken effect.
    /// [`Session::renew`](crate::Session::renew) opens another one.
    #[error("the session has expired")]
    SessionExpired,
    /// The node of a holder, waiter or member was deleted by another client.
    #[error("the node {0} was deleted")]
    NodeDeleted(String),
    /// No server has confirmed the session for half of its timeout.
    #[error("no contact with the ensemble for half of the session's timeout")]
    NoContact,
    /// A member has left the double barrier at this path before the others.
    #[error("a member of the barrier {0} is gone")]
    MemberGone(String),
    /// The group already has the member at this path.
    #[error("the member {0} exists")]
    MemberExists(String),
    /// A node does not fit the recipe.
    #[error("cannot use {path}: {reason}")]
    Unusable {
        /// The path of the node.
        path: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The server or the client library has refused a request, for example because of an ACL or an invalid path.
    #[error("request for {path} refused: {reason}")]
    Refused {
        /// The path in the request.
        path: String,
        /// The error of the request.
        reason: zk::Error,
    },
}

impl Error {
    /// Converts the error of a request for `path`.
    pub(crate) fn of(path: &str, reason: zk::Error) -> Error {
        match reason {
            zk::Error::SessionExpired | zk::Error::ClientClosed => Error::SessionExpired,
            reason => Error::Refused { path: path.to_owned(), reason },
        }
    }

    pub(crate) fn unusable(path: &str, reason: impl ToString) -> Error {
        Error::Unusable { path: path.to_owned(), reason: reason.to_string() }
    }

    /// Returns whether the server has replied with this code.
    pub(crate) fn is(&self, code: zk::Error) -> bool {
        matches!(self, Error::Refused { reason, .. } if *reason == code)
    }
}

/// Returns `None` in place of the error with this code.
pub(crate) fn unless<T>(code: zk::Error, result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.is(code) => Ok(None),
        result => result.map(Some),
    }
}
