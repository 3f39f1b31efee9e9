//! The part of the spec for members in the pods of an application.
//!
//! Invariants:
//! * an existing ensemble cannot be moved.
//!
//! See also: the members in the pods (`inject::member`), their number (`plan::injected_members`).

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Where the members run. Cannot be changed.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DeploymentSpec {
    /// Sidecar runs the members in the pods of your application's StatefulSet, which needs the pod label
    /// quorate.dev/inject-member.
    pub mode: DeploymentMode,
    /// Name of the StatefulSet. Its podManagementPolicy must be Parallel.
    #[schemars(length(min = 1, max = 52))]
    pub stateful_set: String,
}

/// Where the members run.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
pub enum DeploymentMode {
    /// In the pods of an application.
    Sidecar,
}
