//! The operator's fields in the webhook configuration, which is otherwise the chart's: the CA bundle and the secret path.
//!
//! Invariants:
//! * the previous CA stays trusted, for replicas that still use its certificate;
//! * the operator owns no webhook in `managedFields`, only these fields. So a server-side apply can remove a webhook.
//!
//! See also: the certificate (`webhook_certificate`), the check of a request's path (`webhook_path`).

use std::time::Duration;

use futures_util::StreamExt as _;
use k8s_openapi::ByteString;
use k8s_openapi::api::admissionregistration::v1::{MutatingWebhook, MutatingWebhookConfiguration};
use kube::api::{Patch, PatchParams};
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::watcher;
use kube::{Api, Client, ResourceExt as _};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tokio::time::sleep;

use crate::apply::MANAGER;
use crate::runtime::kube_clients::{self, KubeClients};
use crate::security::authority::IssuedCertificate;

const NAME: &str = "quorate-sidecars";
const PATH_PREFIX: &str = "/inject/";
/// Last line of a certificate in PEM.
const PEM_END: &str = "-----END CERTIFICATE-----";
/// Maximum number of patches in one call. All replicas see a change at once, so a conflict is usual.
const PATCHES_MAX: usize = 3;
/// Minimum time between two repairs, in case another program keeps reverting them.
const REPAIR_PAUSE: Duration = Duration::from_secs(1);
/// Interval of reads without a watch.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Gives all webhooks the CA of `issued` and the same path. Returns that path; `None` without a configuration.
pub async fn publish(client: &Client, issued: &IssuedCertificate) -> Result<Option<String>, String> {
    let api = Api::<MutatingWebhookConfiguration>::all(client.clone());
    let failed = |error: kube::Error| format!("cannot update MutatingWebhookConfiguration {NAME}: {error}");
    let params = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };

    let mut patches = 0;
    loop {
        let Some(known) = api.get_opt(NAME).await.map_err(failed)? else { return Ok(None) };
        if let Some(patch) = repair(&known, issued) {
            patches += 1;
            match api.patch(NAME, &params, &Patch::Strategic(&patch)).await {
                Ok(_) => {}
                Err(kube::Error::Api(status)) if status.is_conflict() && patches < PATCHES_MAX => continue,
                Err(error) => return Err(failed(error)),
            }
        }
        return Ok(Some(secret_path(&known, issued)));
    }
}

/// Waits until [`publish`] has something to write, for example because the configuration was replaced.
pub async fn outdated(clients: &KubeClients, issued: &IssuedCertificate) {
    sleep(REPAIR_PAUSE).await;

    let only = kube_clients::watches().fields(&format!("metadata.name={NAME}"));
    let api = Api::<MutatingWebhookConfiguration>::all(clients.watches.clone());
    let mut versions = std::pin::pin!(watcher(api, only).applied_objects());
    while let Some(Ok(known)) = versions.next().await {
        if repair(&known, issued).is_some() {
            return;
        }
    }

    // The watch has failed, but reads may still work.
    let api = Api::<MutatingWebhookConfiguration>::all(clients.calls.clone());
    while !api.get(NAME).await.is_ok_and(|known| repair(&known, issued).is_some()) {
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the strategic merge patch that `known` needs, if any.
///
/// A server-side apply would also own the name of each webhook. A webhook that Helm removes would then stay as an invalid
/// remnant, and fail the whole rollback.
fn repair(known: &MutatingWebhookConfiguration, issued: &IssuedCertificate) -> Option<Value> {
    let (webhooks, path) = (known.webhooks.as_deref()?, secret_path(known, issued));
    // A replica with the previous certificate finds it in the bundle, and so does not remove the new one.
    let untrusting = webhooks.iter().map(ca_bundle).find(|bundle| !bundle.contains(&issued.certificate));
    let has_path = webhooks.iter().all(|webhook| path_of(webhook) == Some(&path));
    if untrusting.is_none() && has_path {
        return None;
    }

    let mut fields = json!({"service": {"path": path}});
    if let Some(before) = untrusting {
        fields["caBundle"] = json!(ByteString(with_previous(issued, &before).into_bytes()));
    }
    let webhooks = webhooks.iter().map(|webhook| json!({"name": webhook.name, "clientConfig": fields}));
    Some(json!({
        // With the version, the patch cannot bring back a webhook that was removed meanwhile.
        "metadata": {"resourceVersion": known.resource_version()},
        "webhooks": webhooks.collect::<Vec<_>>(),
    }))
}

/// Returns the secret path that a webhook has, or else a new one.
fn secret_path(known: &MutatingWebhookConfiguration, issued: &IssuedCertificate) -> String {
    let mut paths = known.webhooks.iter().flatten().filter_map(path_of);
    paths.find(|path| path.starts_with(PATH_PREFIX)).cloned().unwrap_or_else(|| {
        // The private key makes the path unguessable.
        let hash = Sha256::digest(format!("{}{}", known.uid().unwrap_or_default(), issued.key));
        hash[..16].iter().fold(PATH_PREFIX.to_owned(), |path, byte| format!("{path}{byte:02x}"))
    })
}

fn path_of(webhook: &MutatingWebhook) -> Option<&String> {
    webhook.client_config.service.as_ref()?.path.as_ref()
}

fn ca_bundle(webhook: &MutatingWebhook) -> String {
    let bundle = webhook.client_config.ca_bundle.as_ref();
    bundle.and_then(|bundle| String::from_utf8(bundle.0.clone()).ok()).unwrap_or_default()
}

/// Returns the certificates that the API server should trust: those of `issued`, and the same number from the start of
/// `before`, the present ones.
fn with_previous(issued: &IssuedCertificate, before: &str) -> String {
    let certificates = |text: &str| text.matches(PEM_END).count();
    let previous = before.split_inclusive(PEM_END).filter(|one| one.contains(PEM_END));
    let previous = previous.take(certificates(&issued.certificate)).map(|one| format!("{}\n", one.trim()));
    previous.fold(issued.certificate.clone(), |bundle, one| bundle + &one)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::tests::mock::{ApiStatus, Fault, Mock};

    pub const OBJECT: &str =
        "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations/quorate-sidecars";

    /// Stores the configuration as the chart has it.
    pub fn install(mock: &Mock) {
        let service = json!({"name": "a", "namespace": "b"});
        let webhooks =
            ["sidecars", "members"].map(|name| json!({"name": name, "clientConfig": {"service": service}}));
        mock.put(OBJECT, json!({"metadata": {}, "webhooks": webhooks}));
    }

    /// Returns a stand-in for a certificate and its CA.
    pub fn issued(name: &str) -> IssuedCertificate {
        IssuedCertificate {
            certificate: format!("{name}\n{PEM_END}\nCA {name}\n{PEM_END}\n"),
            key: name.to_owned(),
        }
    }

    fn stored(mock: &Mock) -> MutatingWebhookConfiguration {
        serde_json::from_value(mock.object(OBJECT).expect("it is never deleted"))
            .expect("it is a configuration")
    }

    #[tokio::test]
    async fn previous_ca_stays_trusted_until_the_next_renewal() {
        let mock = Mock::start().await;
        install(&mock);
        let trusted = async |issued: &IssuedCertificate| {
            publish(&mock.client(), issued).await.expect("the API server takes it");
            ca_bundle(&stored(&mock).webhooks.expect("it has two")[1])
        };
        let [first, second, third] = &["a", "b", "c"].map(issued);
        assert_eq!(trusted(first).await, first.certificate);
        let both = format!("{}{}", second.certificate, first.certificate);
        assert_eq!(trusted(second).await, both);
        assert_eq!(trusted(first).await, both, "a replica that is behind takes nothing away");
        assert_eq!(trusted(third).await, format!("{}{}", third.certificate, second.certificate));
    }

    #[tokio::test]
    async fn replaced_configuration_is_noticed_without_the_right_to_watch() {
        let mock = Mock::start().await;
        install(&mock);
        publish(&mock.client(), &issued("a")).await.expect("the API server takes it");
        mock.plant(
            "list",
            "mutatingwebhook",
            Fault::Refuse(ApiStatus::new(403, "Forbidden", "no such rule")),
        );
        mock.take_requests();

        let clients = KubeClients::new(&mock.config()).expect("the configuration is complete");
        let waiting = tokio::spawn(async move { outdated(&clients, &issued("a")).await });
        crate::wait::until_async("the configuration is read", async || {
            assert!(!waiting.is_finished(), "nothing is missing");
            mock.take_requests().iter().any(|request| request.verb == "get")
        })
        .await;
        install(&mock);
        crate::wait::until_async("the change is noticed", async || waiting.is_finished()).await;
    }
}
