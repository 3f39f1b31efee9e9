//! The certificate of the webhook, which all replicas of the operator share.
//!
//! Invariants:
//! * a certificate is replaced 60 days before it expires;
//! * if two replicas create a certificate at the same time, both use the first.
//!
//! See also: using it (`webhook`), publishing its CA (`webhook_configuration`).

use std::time::{Duration, SystemTime};

use futures_util::StreamExt as _;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Patch, PatchParams, PostParams};
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::{Event, watcher};
use kube::{Api, Client, ResourceExt as _};
use serde_json::json;

use crate::object::typed;
use crate::render::SERVICE_LABEL;
use crate::runtime::kube_clients;
use crate::secret;
use crate::security::authority::{CertificateAuthority, CertificateRequest, IssuedCertificate};
use crate::security::certificate;

/// Names of the Secret and the Service.
const SECRET: &str = "quorate-webhook";
const SERVICE: &str = "quorate-webhook";
const LIFETIME: Duration = Duration::from_secs(365 * 86_400);
/// Minimum remaining lifetime of a certificate.
const LEFT: Duration = Duration::from_secs(60 * 86_400);

/// Returns the existing certificate if it is valid for long enough, or issues a new one.
pub async fn load_or_issue(client: &Client, namespace: &str) -> Result<IssuedCertificate, String> {
    let api = Api::<Secret>::namespaced(client.clone(), namespace);
    let failed = |error: kube::Error| format!("cannot access Secret {namespace}/{SECRET}: {error}");
    let known = api.get_opt(SECRET).await.map_err(failed)?;
    if let Some(issued) = known.as_ref().and_then(valid_certificate) {
        return Ok(issued);
    }

    // A Secret without the operator's label was provided by the user, and is never overwritten.
    let (key, value) = SERVICE_LABEL;
    if known.as_ref().is_some_and(|secret| secret.labels().get(key).is_none_or(|label| label != value)) {
        return Err(format!(
            "Secret {namespace}/{SECRET} has no valid certificate and is not managed by the operator; delete or replace it"
        ));
    }

    let issued = make(namespace).map_err(|error| format!("cannot issue a certificate: {error}"))?;
    let secret = json!({
        "metadata": {
            "name": SECRET,
            "labels": {key: value},
            // With the version of the replaced Secret, the write fails if another replica was faster.
            "resourceVersion": known.as_ref().and_then(Secret::resource_version),
        },
        "type": "kubernetes.io/tls",
        "data": secret::data([("tls.crt", issued.certificate.clone()), ("tls.key", issued.key.clone())]),
    });
    let secret: Secret = typed(secret);

    let written = match known {
        Some(_) => api.patch(SECRET, &PatchParams::default(), &Patch::Merge(&secret)).await,
        None => api.create(&PostParams::default(), &secret).await,
    };
    match written {
        Ok(_) => Ok(issued),
        // Another replica has written the Secret first: use its certificate.
        Err(kube::Error::Api(status)) if status.is_already_exists() || status.is_conflict() => {
            let secret = api.get(SECRET).await.map_err(failed)?;
            valid_certificate(&secret)
                .ok_or_else(|| format!("Secret {namespace}/{SECRET} has no valid certificate"))
        }
        Err(error) => Err(failed(error)),
    }
}

/// Waits until the Secret no longer holds this certificate.
pub async fn replaced(client: &Client, namespace: &str, issued: &IssuedCertificate) {
    let only = kube_clients::watches().fields(&format!("metadata.name={SECRET}"));
    let secrets = Api::<Secret>::namespaced(client.clone(), namespace);
    let mut events = std::pin::pin!(watcher(secrets, only).default_backoff());
    let mut is_there = false;
    while let Some(event) = events.next().await {
        match event {
            // The watcher lists again after it lost its place. A deletion in between shows only as a list without the
            // Secret.
            Ok(Event::Init) => is_there = false,
            Ok(Event::InitApply(secret) | Event::Apply(secret)) => {
                is_there = true;
                let certificate = secret.data.as_ref().and_then(|data| data.get("tls.crt"));
                if certificate.is_none_or(|found| found.0 != issued.certificate.as_bytes()) {
                    return;
                }
            }
            Ok(Event::InitDone) if is_there => {}
            Ok(Event::InitDone | Event::Delete(_)) => return,
            // The watcher retries by itself.
            Err(_) => {}
        }
    }
}

/// Returns the certificate in a Secret, if it is valid for at least [`LEFT`].
fn valid_certificate(secret: &Secret) -> Option<IssuedCertificate> {
    let data = secret.data.as_ref()?;
    let certificate = secret::required(data, "tls.crt").ok()?;
    let issued = IssuedCertificate { certificate, key: secret::required(data, "tls.key").ok()? };
    let first = certificate::parse_pem(&issued.certificate).ok()?.into_iter().next()?;
    let expires =
        SystemTime::UNIX_EPOCH + Duration::from_secs(certificate::expires(&first).ok()?.unsigned_abs());
    (expires > SystemTime::now() + LEFT).then_some(issued)
}

/// Issues a certificate, followed by that of its CA. The key of the CA is not stored.
fn make(namespace: &str) -> Result<IssuedCertificate, String> {
    let until = SystemTime::now() + LIFETIME;
    let authority = CertificateAuthority::new("quorate webhook", until).map_err(|error| error.to_string())?;
    let host = format!("{SERVICE}.{namespace}.svc");
    let request = CertificateRequest { name: SERVICE, hosts: &[&host], serial: 1, until };
    let own = authority.issue(&request).map_err(|error| error.to_string())?;
    Ok(IssuedCertificate {
        certificate: format!("{}{}", own.certificate, authority.certificate()),
        key: own.key,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::mock::Mock;

    #[tokio::test]
    async fn replicas_share_a_certificate_and_replace_a_damaged_one() {
        let mock = Mock::start().await;
        let first = load_or_issue(&mock.client(), "quorate-system").await.expect("it is made");
        assert_eq!(load_or_issue(&mock.client(), "quorate-system").await, Ok(first.clone()));
        let path = "/api/v1/namespaces/quorate-system/secrets/quorate-webhook";
        let damaged = json!({"tls.crt": "", "tls.key": ""});
        mock.put(path, json!({"metadata": {"labels": {SERVICE_LABEL.0: SERVICE_LABEL.1}}, "data": damaged}));
        let second = load_or_issue(&mock.client(), "quorate-system").await;
        assert!(second.as_ref().is_ok_and(|second| *second != first), "{second:?}");
        mock.put(path, json!({"metadata": {}, "data": damaged}));
        let refusal =
            load_or_issue(&mock.client(), "quorate-system").await.expect_err("the Secret is foreign");
        assert!(refusal.contains("not managed by the operator"), "{refusal}");
    }

    #[tokio::test]
    async fn replica_notices_a_new_certificate_at_once() {
        let mock = Mock::start().await;
        let first = load_or_issue(&mock.client(), "quorate-system").await.expect("it is made");
        let path = "/api/v1/namespaces/quorate-system/secrets/quorate-webhook";
        let (client, known) = (mock.client(), first.clone());
        let waiting = tokio::spawn(async move { replaced(&client, "quorate-system", &known).await });
        crate::wait::until_async("the Secret is watched", async || {
            assert!(!waiting.is_finished(), "the Secret holds the certificate");
            mock.take_requests().iter().any(|request| request.verb == "watch")
        })
        .await;
        mock.remove(path);
        waiting.await.expect("it ends without a panic");
        let second = load_or_issue(&mock.client(), "quorate-system").await.expect("it is made");
        assert_ne!(first, second);
        replaced(&mock.client(), "quorate-system", &first).await;
    }
}
