//! The part of the spec about scheduled backups.
//!
//! See also: the CronJob (`render::backup`), the files (`docs/operate/backup.md`).

use k8s_openapi::api::core::v1::PodTemplateSpec;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::parts_of_pods;
use super::store::StoreSpec;

/// Scheduled backups. Default: none.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupSpec {
    /// When to take a backup: a cron expression in UTC, such as `0 3 * * *`.
    #[schemars(length(min = 1, max = 100))]
    pub schedule: String,
    /// Number of backups to keep. Default: 7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1000))]
    pub retain: Option<i32>,
    /// Where the backups are stored: s3, gcs, azure or volume.
    pub to: BackupTarget,
    /// A pod template that is merged into that of the Jobs, as for another service account. The container is called backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "parts_of_pods::template")]
    pub pod_overrides: Option<PodTemplateSpec>,
}

/// Where the backups are stored: s3, gcs, azure or volume.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupTarget {
    #[serde(flatten)]
    pub store: StoreSpec,
    /// An existing PVC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<BackupVolumeSpec>,
}

/// An existing PVC. The backups are in a directory with the ensemble's name.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupVolumeSpec {
    /// Name of the PVC.
    #[schemars(length(min = 1, max = 253))]
    pub claim_name: String,
}
