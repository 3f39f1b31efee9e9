//! The errors of the admin port on which a tool or the operator acts.
//!
//! Invariants:
//! * their texts are part of the protocol: a reply has no other code, and the tools of the last release recognize them.

use std::fmt;

use crate::report::{EMPTY_RESTORE, OPEN_ROOT};

const PATH_EXISTS: &str = " exists already";
/// Follows the time in the refusal of [`KnownRefusal::AmbiguousTime`].
pub const AMBIGUOUS: &str = "is ambiguous, since the clock in the log runs backwards around it";
/// Part of each refusal for a missing credential. Tools show such a refusal instead of their own advice.
pub const TOKEN_ADVICE: &str = "The token is in the file of quorate.adminTokenFile. Without that setting it is in \
                                dataDir/quorate-token, where `quorate` finds it if you run it on the server's machine, as the \
                                server's user or with sudo. Otherwise use --auth-file, or with curl the header Authorization";
/// Apache ZooKeeper has the same text.
const UNKNOWN_COMMAND: &str = "Unknown command: ";

/// The meaning of the field `error` in a reply. It is displayed as that field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KnownRefusal {
    /// This path of a new tenant exists, and the request does not adopt it.
    PathExists(String),
    /// The server has no command of this name.
    UnknownCommand(String),
    /// Only the body of a `restore` is missing.
    EmptyRestore,
    /// The user's entry in the ACL of `/` proves nothing.
    OpenRoot,
    /// A time may mean several txns, which this text names.
    AmbiguousTime(String),
}

impl KnownRefusal {
    /// Parses the field `error`; `None` for an error that is only shown.
    pub fn parse(error: &str) -> Option<KnownRefusal> {
        match error {
            EMPTY_RESTORE => Some(KnownRefusal::EmptyRestore),
            OPEN_ROOT => Some(KnownRefusal::OpenRoot),
            _ if error.starts_with('/') => {
                Some(KnownRefusal::PathExists(error.strip_suffix(PATH_EXISTS)?.to_owned()))
            }
            _ if error.contains(AMBIGUOUS) => Some(KnownRefusal::AmbiguousTime(error.to_owned())),
            _ => Some(KnownRefusal::UnknownCommand(error.strip_prefix(UNKNOWN_COMMAND)?.to_owned())),
        }
    }
}

impl fmt::Display for KnownRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            KnownRefusal::PathExists(path) => write!(f, "{path}{PATH_EXISTS}"),
            KnownRefusal::UnknownCommand(name) => write!(f, "{UNKNOWN_COMMAND}{name}"),
            KnownRefusal::EmptyRestore => f.write_str(EMPTY_RESTORE),
            KnownRefusal::OpenRoot => f.write_str(OPEN_ROOT),
            KnownRefusal::AmbiguousTime(text) => f.write_str(text),
        }
    }
}

impl std::error::Error for KnownRefusal {}

#[cfg(test)]
mod tests {
    use super::*;

    /// The servers of 0.6.0 send these texts, and its tools expect them.
    #[test]
    fn refusals_of_released_versions_are_parsed_and_sent_unchanged() {
        let open_root = "users in the ACL of / do not count while any client may change that ACL: remove the permission `a` \
                         from world:anyone and from addresses, and skipACL from zoo.cfg. Or use super, or the admin token";
        let ambiguous = "2026-01-01T00:00:00Z is ambiguous, since the clock in the log runs backwards around it: it may mean 0x1";
        for (text, refusal) in [
            (ambiguous, KnownRefusal::AmbiguousTime(ambiguous.to_owned())),
            ("/apps/a b exists already", KnownRefusal::PathExists("/apps/a b".to_owned())),
            ("Unknown command: history", KnownRefusal::UnknownCommand("history".to_owned())),
            ("the request body must be a snapshot file", KnownRefusal::EmptyRestore),
            (open_root, KnownRefusal::OpenRoot),
        ] {
            assert_eq!(refusal.to_string(), text);
            assert_eq!(KnownRefusal::parse(text), Some(refusal));
        }
    }

    #[test]
    fn path_that_quotes_a_refusal_is_not_taken_for_it() {
        for text in ["/it exists already is ephemeral", "/Unknown command: a is ephemeral"] {
            assert_eq!(KnownRefusal::parse(text), None);
        }
    }
}
