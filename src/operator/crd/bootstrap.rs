//! The part of the spec about the first data of an ensemble.
//!
//! See also: when these fields have an effect (`plan::bootstrap`), following another ensemble (`docs/migrate/new-servers.md`).

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::store::StoreSpec;

/// Where the first members get their data. Default: the ensemble begins empty.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BootstrapSpec {
    /// Another ensemble, which the members follow until `kubectl quorate promote`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follow: Option<FollowSpec>,
    /// A backup with which the ensemble begins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreSpec>,
}

/// A backup with which the ensemble begins.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreSpec {
    /// A backup, or a path whose newest backup is restored: in s3, gcs, azure or volume.
    pub from: RestoreSource,
    /// Begin without data if `from` is the folder of `backup.to`, and that folder is empty. Default: false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow_empty: Option<bool>,
}

/// A backup, or a path whose newest backup is restored: in s3, gcs, azure or volume.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreSource {
    #[serde(flatten)]
    pub store: StoreSpec,
    /// An existing PVC with backups, or with the data of a stopped server of Quorate or Apache ZooKeeper.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<RestoreVolumeSpec>,
}

/// An existing PVC with backups, or with the data of a stopped server of Quorate or Apache ZooKeeper.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreVolumeSpec {
    /// Name of the PVC, which is only read.
    #[schemars(length(min = 1, max = 253))]
    pub claim_name: String,
    /// A backup, a directory with backups, or a directory that is searched for `version-2`. Default: the whole volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        regex(pattern = r"^(/?[-A-Za-z0-9_][-A-Za-z0-9._]*)(/[-A-Za-z0-9_][-A-Za-z0-9._]*)*/?$"),
        length(max = 512)
    )]
    pub path: Option<String>,
}

/// Another ensemble, which the members follow until `kubectl quorate promote`.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FollowSpec {
    /// Quorum ports of its members, as HOST:2888.
    #[schemars(length(min = 1, max = 32), inner(regex(pattern = r"^[-A-Za-z0-9.:\[\]]{1,262}$")))]
    pub servers: Vec<String>,
    /// Client port of these members, at which their settings and clients are checked. Default: 2181.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_535))]
    pub client_port: Option<i32>,
    /// TLS on these ports. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<FollowTlsSpec>,
    /// SASL on these ports. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sasl: Option<FollowSaslSpec>,
    /// Serve clients that the followed ensemble would refuse for lack of authentication. Default: false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow_weaker_auth: Option<bool>,
}

/// TLS on the quorum ports of the followed ensemble.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FollowTlsSpec {
    /// Secret with a certificate that the followed ensemble accepts (tls.crt, tls.key), and the CA of its own (ca.crt).
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: String,
}

/// SASL on the quorum ports of the followed ensemble, with DIGEST-MD5.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FollowSaslSpec {
    /// Name of the user.
    #[schemars(regex(pattern = r"^[-A-Za-z0-9._@]{1,128}$"))]
    pub user: String,
    /// Secret and key with the user's password.
    pub password_secret: SecretKey,
}

/// A key of a Secret.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SecretKey {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// The key in its data.
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}
