//! The part of the spec about an object store, for backups and for a restore.
//!
//! Invariants:
//! * credentials are only in Secrets.
//!
//! See also: the variables and volumes of a pod that uses the store (`render::store`).

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A path in one of the object stores, or in none.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StoreSpec {
    /// A bucket in an S3-compatible store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<BucketSpec>,
    /// A bucket in Google Cloud Storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gcs: Option<GcsSpec>,
    /// A container in Azure Blob Storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub azure: Option<AzureSpec>,
}

/// A bucket in an S3-compatible store.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BucketSpec {
    /// Bucket and path, as `s3://BUCKET/PATH`.
    #[schemars(regex(pattern = r"^s3://[-a-z0-9.]{3,63}(/[-A-Za-z0-9._]+)*/?$"), length(max = 512))]
    pub url: String,
    /// URL of a store other than AWS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https?://[^/ ]{1,253}$"))]
    pub endpoint: Option<String>,
    /// Region of the bucket. Default: us-east-1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub region: Option<String>,
    /// Secret with the keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Default: the role of the pod's service account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub credentials_secret: Option<String>,
    /// Secret with the CA of the store (ca.crt). Default: the public authorities in the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub ca_secret: Option<String>,
}

/// A bucket in Google Cloud Storage.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GcsSpec {
    /// Bucket and path, as `gs://BUCKET/PATH`.
    #[schemars(regex(pattern = r"^gs://[-a-z0-9._]{3,222}(/[-A-Za-z0-9._]+)*/?$"), length(max = 512))]
    pub url: String,
    /// Secret with the key GOOGLE_SERVICE_ACCOUNT_KEY. Default: the workload identity of the pod's service account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub credentials_secret: Option<String>,
}

/// A container in Azure Blob Storage.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AzureSpec {
    /// Container and path, as `az://CONTAINER/PATH`.
    #[schemars(regex(pattern = r"^az://[-a-z0-9]{3,63}(/[-A-Za-z0-9._]+)*/?$"), length(max = 512))]
    pub url: String,
    /// Name of the storage account.
    #[schemars(regex(pattern = r"^[a-z0-9]{3,24}$"))]
    pub account: String,
    /// Secret with the key AZURE_STORAGE_ACCOUNT_KEY. Default: the workload identity of the pod's service account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub credentials_secret: Option<String>,
}

impl StoreSpec {
    /// Returns the URL; `None` if no store is set.
    pub fn url(&self) -> Option<&String> {
        let s3 = self.s3.as_ref().map(|s3| &s3.url);
        s3.or(self.gcs.as_ref().map(|gcs| &gcs.url)).or(self.azure.as_ref().map(|azure| &azure.url))
    }

    /// Returns what tells two stores with the same URL apart: the endpoint, or the account at Azure.
    pub fn endpoint(&self) -> Option<&String> {
        self.s3
            .as_ref()
            .and_then(|s3| s3.endpoint.as_ref())
            .or(self.azure.as_ref().map(|azure| &azure.account))
    }

    /// Returns the name of the Secret with the credentials.
    pub fn credentials_secret(&self) -> Option<&String> {
        let secrets = [
            self.s3.as_ref().map(|s3| &s3.credentials_secret),
            self.gcs.as_ref().map(|gcs| &gcs.credentials_secret),
            self.azure.as_ref().map(|azure| &azure.credentials_secret),
        ];
        secrets.into_iter().flatten().flatten().next()
    }

    /// Returns whether `other` is the same path in the same store, with whatever credentials.
    pub fn is_same_folder(&self, other: &StoreSpec) -> bool {
        let folder = |store: &StoreSpec| {
            (
                store.url().map(|url| url.trim_end_matches('/').to_owned()),
                store.s3.as_ref().and_then(|s3| s3.endpoint.clone()),
                store.azure.as_ref().map(|azure| azure.account.clone()),
            )
        };
        folder(self) == folder(other)
    }

    /// Replaces the URL by another one in the same store.
    pub fn set_url(&mut self, url: &str) {
        self.s3.iter_mut().for_each(|s3| url.clone_into(&mut s3.url));
        self.gcs.iter_mut().for_each(|gcs| url.clone_into(&mut gcs.url));
        self.azure.iter_mut().for_each(|azure| url.clone_into(&mut azure.url));
    }
}
