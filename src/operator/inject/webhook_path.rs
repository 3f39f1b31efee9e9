//! The secret path at which the API server calls the webhook.
//!
//! An API server shows a certificate to webhooks only if its administrator has configured one. So the webhook configuration has a
//! random path instead, which only those know who may read that object.
//!
//! Invariants:
//! * all replicas of the operator accept the path in the webhook configuration, whichever of them has written it;
//! * requests with other paths cause at most one call to the API server per second.
//!
//! See also: writing the path (`webhook_configuration`).

use std::time::{Duration, Instant};

use kube::Client;
use sha2::{Digest as _, Sha256};
use tokio::sync::Mutex;

use super::webhook_configuration::publish;
use crate::security::authority::IssuedCertificate;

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
    /// Reads the path from the configuration, after writing it and the CA of `issued` if they are missing.
    pub async fn refresh(&self, client: &Client, issued: &IssuedCertificate) -> Result<(), String> {
        self.0.lock().await.path = publish(client, issued).await?;
        Ok(())
    }

    /// Returns whether a request with this path is from the API server.
    pub async fn accepts(&self, requested: &str, client: &Client, issued: &IssuedCertificate) -> bool {
        // Comparing hashes keeps the time from showing where the first difference is.
        let is_known = |known: &KnownPath| {
            known.path.as_ref().is_some_and(|path| Sha256::digest(path) == Sha256::digest(requested))
        };
        let mut known = self.0.lock().await;

        // Another replica may have written a path, or an upgrade of the chart has removed it.
        if !is_known(&known) && known.read_at.is_none_or(|at| at.elapsed() >= REFRESH_INTERVAL) {
            known.read_at = Some(Instant::now());
            if let Ok(path) = publish(client, issued).await {
                known.path = path;
            }
        }
        is_known(&known)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inject::webhook_configuration::tests::{OBJECT, install, issued};
    use crate::tests::mock::Mock;

    #[tokio::test]
    async fn only_the_published_path_is_accepted_by_every_replica() {
        let (mock, first) = (Mock::start().await, WebhookPath::default());
        let (client, key) = (mock.client(), issued("first"));
        assert!(!first.accepts("/inject", &client, &key).await, "there is no configuration");

        install(&mock);
        first.refresh(&client, &key).await.expect("the API server takes it");
        let published = mock.object(OBJECT).expect("it is not deleted");
        let path =
            published["webhooks"][0]["clientConfig"]["service"]["path"].as_str().expect("it has a path");

        assert!(path.len() == "/inject/".len() + 32 && first.accepts(path, &client, &key).await, "{path}");
        assert!(WebhookPath::default().accepts(path, &client, &issued("later")).await);
        for other in ["/inject", "/inject/", "/"] {
            assert!(!first.accepts(other, &client, &key).await, "{other}");
        }
    }
}
