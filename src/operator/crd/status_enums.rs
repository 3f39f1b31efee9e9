//! The phases, states, kinds and steps that the status shows.
//!
//! Invariants:
//! * the name of a variant is its text in the status, so renaming one changes the API;
//! * the schema has plain strings, and any text is read and written back unchanged: another version of the operator may
//!   have written a value that this one does not know.

use std::borrow::Cow;
use std::fmt::{self, Debug, Display};
use std::marker::PhantomData;
use std::ops::Deref;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};

/// A field of the status: the name of a variant of `T`, a name from another version, or empty if the field is absent.
#[derive(Serialize, Deserialize, Clone, PartialEq)]
#[serde(transparent)]
pub struct OpenEnum<T> {
    name: String,
    #[serde(skip)]
    variants: PhantomData<T>,
}

/// Summary of an ensemble's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EnsemblePhase {
    Pending,
    Bootstrapping,
    Running,
    Scaling,
    Updating,
    Recovering,
    Hibernated,
    Paused,
    Failed,
}

/// Whether a quorum serves writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuorumHealth {
    Healthy,
    AtRisk,
    Lost,
    Unknown,
    /// The ensemble is hibernated.
    None,
}

/// The pool of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberPool {
    Voters,
    Observers,
    /// The operator did not add this server.
    External,
}

/// The state of a member between joining and leaving.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberState {
    Joining,
    CatchingUp,
    Active,
    Draining,
    Leaving,
    Failed,
}

/// The kind of a membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperationKind {
    None,
    Bootstrap,
    AddMembers,
    RemoveMembers,
    MigrateStorage,
}

/// The current step of a membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperationStep {
    WaitingForFirstLeader,
    /// The operation's message says what the change waits for.
    Waiting,
    /// New servers are added as observers.
    Join,
    /// Observers that are in sync get their votes.
    Promote,
    /// A leader that leaves transfers its leadership.
    HandOver,
    /// Members are removed or demoted.
    Reconfigure,
    ReplacingVolumes,
}

impl<T> OpenEnum<T> {
    /// Returns whether the field is absent.
    pub fn is_empty(&self) -> bool {
        self.name.is_empty()
    }
}

impl<T: Debug> From<T> for OpenEnum<T> {
    fn from(variant: T) -> Self {
        OpenEnum { name: format!("{variant:?}"), variants: PhantomData }
    }
}

impl<T: Debug> PartialEq<T> for OpenEnum<T> {
    fn eq(&self, variant: &T) -> bool {
        self.name == format!("{variant:?}")
    }
}

impl<T> Default for OpenEnum<T> {
    fn default() -> Self {
        OpenEnum { name: String::new(), variants: PhantomData }
    }
}

impl<T> Deref for OpenEnum<T> {
    type Target = str;

    fn deref(&self) -> &str {
        &self.name
    }
}

impl<T> Display for OpenEnum<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.name)
    }
}

impl<T> Debug for OpenEnum<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Debug::fmt(&self.name, f)
    }
}

impl<T> JsonSchema for OpenEnum<T> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        String::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        String::json_schema(generator)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::crd::EnsembleStatus;

    #[test]
    fn unknown_status_value_is_read_and_written_back() {
        let written = json!({"phase": "Defragmenting", "quorum": {"state": "Lost"}});
        let status: EnsembleStatus = serde_json::from_value(written).unwrap();
        assert_ne!(status.phase, EnsemblePhase::Pending);
        assert_eq!(status.quorum.state, QuorumHealth::Lost);

        let again = json!(status);
        assert_eq!((&again["phase"], &again["quorum"]["state"]), (&json!("Defragmenting"), &json!("Lost")));
        assert_eq!(again["operation"], json!({}), "absent fields stay absent");
    }
}
