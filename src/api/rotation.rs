//! Whether a client still has the old password of a rotation. The operator, `quorate status` and `quorate deploy` all decide it
//! here.
//!
//! Invariants:
//! * the count is known only if every member has one;
//! * a member without such a connection has no count while a client with the old password may still reconnect.

use crate::report::RotationsReport;
use crate::tenant::UserRotation;

const AWAITS_CLIENTS: &str =
    "waits for clients that may still reconnect (that takes up to two session timeouts)";
const DOES_NOT_TELL: &str = "does not tell whether clients may still reconnect (upgrade it)";

/// What one member knows about the clients with an old password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OldPasswordUse {
    connections: u64,
    /// `None` if the member does not tell.
    awaits_clients: Option<bool>,
}

/// The connections with an old password in a whole ensemble.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OldPasswordCount {
    /// The sum over the members that have a count.
    pub at_least: u64,
    /// A clause for each reason why there may be more.
    pub gaps: Vec<String>,
}

impl OldPasswordUse {
    /// That of a member that no longer accepts an old password.
    pub const NONE: OldPasswordUse = OldPasswordUse { connections: 0, awaits_clients: Some(false) };
}

impl From<&UserRotation> for OldPasswordUse {
    fn from(rotation: &UserRotation) -> OldPasswordUse {
        let awaits_clients = Some(rotation.awaits_clients);
        OldPasswordUse { connections: rotation.old_password_connections, awaits_clients }
    }
}

impl From<&RotationsReport> for OldPasswordUse {
    fn from(report: &RotationsReport) -> OldPasswordUse {
        OldPasswordUse { connections: report.old_password_connections, awaits_clients: report.awaits_clients }
    }
}

impl OldPasswordCount {
    /// Adds the reply of `member`, or why it has none, as a clause that can follow its name.
    pub fn add(&mut self, member: &str, reply: Result<OldPasswordUse, &str>) {
        let gap = match reply {
            Ok(OldPasswordUse { connections: 0, awaits_clients: Some(true) }) => AWAITS_CLIENTS,
            Ok(OldPasswordUse { connections: 0, awaits_clients: None }) => DOES_NOT_TELL,
            Ok(OldPasswordUse { connections, .. }) => {
                self.at_least = self.at_least.saturating_add(connections);
                return;
            }
            Err(gap) => gap,
        };
        self.gaps.push(format!("{member} {gap}"));
    }

    /// Returns `None` if the number is unknown. A rotation may finish only at `Some(0)`.
    pub fn total(&self) -> Option<u64> {
        self.gaps.is_empty().then_some(self.at_least)
    }
}
