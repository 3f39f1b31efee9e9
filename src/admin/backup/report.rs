//! The result of `quorate snapshot save --report`, which the operator reads from the Job's pod.

use serde::{Deserialize, Serialize};

/// What a successful `save` stored, and what else it found in the folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SaveReport {
    /// URL or path of the new backup.
    pub file: String,
    /// Number of backups in the folder that are of other ensembles.
    pub foreign: usize,
    /// URL or path of the newest of those.
    pub newest_foreign: Option<String>,
}
