//! Names one or several servers in a sentence.

use std::fmt;

use quorate_base::ServerId;

/// Is displayed as `server 1` or `servers 1, 2`.
#[derive(Clone, Copy, Debug)]
pub struct Servers<'a>(pub &'a [ServerId]);

impl Servers<'_> {
    /// Returns the words that agree with the number of servers.
    pub fn pick(self, singular: &'static str, plural: &'static str) -> &'static str {
        if self.0.len() == 1 { singular } else { plural }
    }

    /// Returns the servers as the subject of one of these verbs.
    pub fn with_verb(self, singular: &'static str, plural: &'static str) -> String {
        format!("{self} {}", self.pick(singular, plural))
    }
}

impl fmt::Display for Servers<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids = Vec::from_iter(self.0.iter().map(ServerId::to_string));
        write!(f, "{} {}", self.pick("server", "servers"), ids.join(", "))
    }
}
