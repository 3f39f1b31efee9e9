//! The secret path at which the API server calls the webhook.
//!
//! An API server shows a certificate to webhooks only if its administrator has configured one. So the webhook configuration has a
//! random path instead, which only those know who may read that object.
//!
//! Invariants:
//! * all replicas of the operator accept the path in the webhook configuration, whichever of them has written it;
//! * requests with other paths cause at most one call to the API server per second.
//!
//! See also: the CA in the same object (`webhook_certificate`).

use std::time::{Duration, Instant};

use k8s_openapi::api::admissionregistration::v1::{MutatingWebhook, MutatingWebhookConfiguration};
use kube::api::{Patch, PatchParams};
use kube::{Api, Client, ResourceExt as _};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use tokio::sync::Mutex;

use super::webhook_certificate::CONFIGURATION;

const PREFIX: &str = "/inject/";
/// Minimum interval between two reads of the configuration.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// The path that this replica has read last.
#[derive(Default)]
pub struct WebhookPath(Mutex<KnownPath>);

#[derive(Default)]
struct KnownPath {
    /// `None` without a webhook configuration.
    path: Option<String>,
    read_at: Option<Instant>,
}

impl WebhookPath {
    /// Reads the path from the configuration, or creates one from `secret` if it is missing. `secret` must be unguessable.
    pub async fn refresh(&self, client: &Client, secret: &str) -> Result<(), String> {
        self.0.lock().await.path = publish(client, secret).await?;
        Ok(())
    }

    /// Returns whether a request with this path is from the API server.
    pub async fn accepts(&self, requested: &str, client: &Client, secret: &str) -> bool {
        // Comparing hashes keeps the time from showing where the first difference is.
        let is_known = |known: &KnownPath| {
            known.path.as_ref().is_some_and(|path| Sha256::digest(path) == Sha256::digest(requested))
        };
        let mut known = self.0.lock().await;

        // Another replica may have written a path, or an upgrade of the chart has removed it.
        if !is_known(&known) && known.read_at.is_none_or(|at| at.elapsed() >= REFRESH_INTERVAL) {
            known.read_at = Some(Instant::now());
            if let Ok(path) = publish(client, secret).await {
                known.path = path;
            }
        }
        is_known(&known)
    }
}

/// Returns the path that all webhooks have, after writing it if necessary; `None` without a configuration.
async fn publish(client: &Client, secret: &str) -> Result<Option<String>, String> {
    let api = Api::<MutatingWebhookConfiguration>::all(client.clone());
    let failed =
        |error: kube::Error| format!("cannot update MutatingWebhookConfiguration {CONFIGURATION}: {error}");
    let Some(known) = api.get_opt(CONFIGURATION).await.map_err(failed)? else { return Ok(None) };
    let webhooks = known.webhooks.as_deref().unwrap_or_default();
    let path_of = |webhook: &MutatingWebhook| webhook.client_config.service.as_ref()?.path.clone();

    // Replicas with the same certificate derive the same path, so they do not overwrite each other's.
    let path =
        webhooks.iter().filter_map(path_of).find(|path| path.starts_with(PREFIX)).unwrap_or_else(|| {
            let hash = Sha256::digest(format!("{}{secret}", known.uid().unwrap_or_default()));
            hash[..16].iter().fold(PREFIX.to_owned(), |path, byte| format!("{path}{byte:02x}"))
        });
    if webhooks.iter().all(|webhook| path_of(webhook).as_ref() == Some(&path)) {
        return Ok(Some(path));
    }

    // A field manager of its own, since an apply removes the fields of the same manager that it does not name.
    let with_path = |webhook: &MutatingWebhook| json!({"name": webhook.name, "clientConfig": {"service": {"path": path}}});
    let patch = json!({
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "MutatingWebhookConfiguration",
        "metadata": {"name": CONFIGURATION},
        "webhooks": webhooks.iter().map(with_path).collect::<Vec<_>>(),
    });
    let params = PatchParams::apply("quorate-webhook").force();
    api.patch(CONFIGURATION, &params, &Patch::Apply(&patch)).await.map_err(failed)?;
    Ok(Some(path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::mock::Mock;

    #[tokio::test]
    async fn only_the_published_path_is_accepted_by_every_replica() {
        let (mock, first) = (Mock::start().await, WebhookPath::default());
        let client = mock.client();
        assert!(!first.accepts("/inject", &client, "key").await, "there is no configuration");

        let object =
            format!("/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations/{CONFIGURATION}");
        let service = json!({"name": "a", "namespace": "b", "path": "/inject"});
        mock.put(
            &object,
            json!({"metadata": {}, "webhooks": [{"name": "sidecars", "clientConfig": {"service": service}}]}),
        );
        first.refresh(&client, "key").await.expect("the API server takes it");
        let published = mock.object(&object).expect("it is not deleted");
        let path =
            published["webhooks"][0]["clientConfig"]["service"]["path"].as_str().expect("it has a path");

        assert!(path.len() == PREFIX.len() + 32 && first.accepts(path, &client, "key").await, "{path}");
        assert!(WebhookPath::default().accepts(path, &client, "the key of a later certificate").await);
        for other in ["/inject", "/inject/", "/"] {
            assert!(!first.accepts(other, &client, "key").await, "{other}");
        }
    }
}
