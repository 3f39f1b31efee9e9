//! The part of the spec about scheduled backups.
//!
//! Invariants:
//! * credentials are only in Secrets.
//!
//! See also: the CronJob (`render::backup`), the files (`docs/backup.md`).

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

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
    /// Where the backups are stored: s3 or volume.
    pub to: BackupTarget,
}

/// Where the backups are stored: s3 or volume.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupTarget {
    /// A bucket in an S3-compatible store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<BucketSpec>,
    /// An existing PVC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<BackupVolumeSpec>,
}

/// A bucket in an S3-compatible store.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BucketSpec {
    /// Bucket and path, as `s3://BUCKET/PATH`. No other ensemble may use the same path.
    #[schemars(regex(pattern = r"^s3://[-a-z0-9.]{3,63}(/[-A-Za-z0-9._]+)*$"), length(max = 512))]
    pub url: String,
    /// URL of a store other than AWS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https?://[^/ ]{1,253}$"))]
    pub endpoint: Option<String>,
    /// Region of the bucket. Default: us-east-1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub region: Option<String>,
    /// Secret with the credentials. Its keys are AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
    #[schemars(length(min = 1, max = 253))]
    pub credentials_secret: String,
    /// Secret with the CA of the store (ca.crt). Default: the public authorities in the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub ca_secret: Option<String>,
}

/// An existing PVC. The backups are in a directory with the ensemble's name.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupVolumeSpec {
    /// Name of the PVC.
    #[schemars(length(min = 1, max = 253))]
    pub claim_name: String,
}
