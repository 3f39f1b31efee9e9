//! Replies to admission requests of the API server.
//!
//! Invariants:
//! * a rejection names the remedy, and is shown to the creator of the pod.
//!
//! See also: the connection (`webhook`), the sidecar (`sidecar`).

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Pod;
use kube::{Api, Client, ResourceExt as _};
use serde_json::{Value, json};

use super::application_pod;
use super::member_admission::{self, INJECT_MEMBER};
use super::resources::SidecarResources;
use super::sidecar::{Sidecar, has_sidecar, inject_sidecar};
use crate::base::{MemberRole, properties};
use crate::crd::{ClientTls, CoordinationEnsemble};
use crate::desired_state::{DesiredState, PeerTlsMode, Pool};
use crate::plan::supports_tls;
use crate::render;
use crate::validate::{Defaults, validate};

/// Label that requests a sidecar. Its value is the name of an ensemble in the pod's namespace.
pub const INJECT: &str = "quorate.dev/inject";
/// Annotation with the port for the application.
const PORT: &str = "quorate.dev/inject-port";
/// Annotation with the version of the sidecar.
const INJECTED: &str = "quorate.dev/injected";
/// Authentication schemes that a sidecar supports.
const CHECKED_SCHEMES: [&str; 2] = ["digest", "ip"];
/// Minor version of Kubernetes that introduced native sidecars: init containers that keep running.
const MINOR_MIN: u32 = 29;

/// Returns the name of a running pod with a sidecar, and the sidecar's version.
pub fn sidecar_version(pod: &Pod) -> Option<(String, String)> {
    let is_running = pod.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Running");
    let version = pod.metadata.annotations.as_ref()?.get(INJECTED).filter(|_| is_running)?;
    Some((pod.metadata.name.clone()?, version.clone()))
}

/// Returns the reply to a request.
pub async fn review(review: &Value, client: &Client, defaults: &Defaults) -> Value {
    let request = &review["request"];
    let mut response = json!({"uid": request["uid"], "allowed": true});
    let label = |key: &str| request["object"]["metadata"]["labels"][key].as_str();

    let (subject, outcome) = if request["resource"]["resource"] == "statefulsets" {
        ("quorate", member_admission::scale(request, client).await.map(|()| None))
    } else if request["operation"] == "DELETE" {
        ("quorate", member_admission::replace(request, client, defaults).await.map(|()| None))
    } else if let Some(name) = label(INJECT_MEMBER) {
        (INJECT_MEMBER, member_admission::create(request, name, client, defaults).await)
    } else if let Some(name) = label(INJECT) {
        (INJECT, sidecar_patch(request, name, client, defaults).await)
    } else {
        (INJECT, Ok(None))
    };

    // A rejection is a normal reply. After an HTTP error the API server would apply the webhook's failure policy
    // instead.
    match outcome {
        Ok(None) => {}
        Ok(Some(patch)) => {
            let patch = ByteString(patch.to_string().into_bytes());
            response["patchType"] = json!("JSONPatch");
            response["patch"] = serde_json::to_value(patch).expect("bytes serialize to JSON");
        }
        Err(reason) => {
            response["allowed"] = json!(false);
            response["status"] = json!({"code": 422, "message": format!("{subject}: {reason}")});
        }
    }

    json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response})
}

/// Fails if the version of the cluster does not support sidecars.
pub async fn check_version(client: &Client, ensemble: &str) -> Result<(), String> {
    let version = client
        .apiserver_version()
        .await
        .map_err(|error| format!("cannot read the Kubernetes version: {error}"))?;
    let minor = version.minor.trim_end_matches(|c: char| !c.is_ascii_digit()).parse::<u32>();
    if minor.is_ok_and(|minor| minor < MINOR_MIN) {
        return Err(format!(
            "sidecars need Kubernetes 1.{MINOR_MIN}, but this cluster has {}.{}; remove the label, and connect to {ensemble}-client",
            version.major, version.minor
        ));
    }
    Ok(())
}

/// Reads an ensemble in the namespace of a request.
pub async fn ensemble(
    request: &Value,
    name: &str,
    client: &Client,
    defaults: &Defaults,
) -> Result<(CoordinationEnsemble, DesiredState), String> {
    let namespace = request["namespace"].as_str().unwrap_or("default");
    let found = Api::<CoordinationEnsemble>::namespaced(client.clone(), namespace).get_opt(name).await;
    let found = found.map_err(|error| format!("cannot read the ensemble {name}: {error}"))?;
    let ensemble = found.ok_or_else(|| {
        format!("no CoordinationEnsemble {name} in the namespace {namespace}; correct the label, or create the ensemble first")
    })?;
    let desired = validate(&ensemble, defaults)
        .map_err(|refusal| format!("the ensemble {name} is invalid: {refusal}"))?;
    Ok((ensemble, desired))
}

/// Returns a JSON patch that replaces spec, labels and annotations by those of `pod`.
pub fn replaced(pod: &Value) -> Value {
    json!([
        {"op": "add", "path": "/spec", "value": pod["spec"]},
        {"op": "add", "path": "/metadata/labels", "value": pod["metadata"]["labels"]},
        {"op": "add", "path": "/metadata/annotations", "value": pod["metadata"]["annotations"]},
    ])
}

/// Returns the patch that adds a sidecar to a pod; `None` if the pod has one.
async fn sidecar_patch(
    request: &Value,
    name: &str,
    client: &Client,
    defaults: &Defaults,
) -> Result<Option<Value>, String> {
    let mut pod = application_pod::of_request(request)?;
    if has_sidecar(&pod) {
        return Ok(None);
    }

    check_version(client, name).await?;
    let (ensemble, desired) = ensemble(request, name, client, defaults).await?;

    // Unless TLS between members is disabled, the sidecar needs the guests' certificate.
    let has_certificate = ensemble
        .status
        .as_ref()
        .is_some_and(|status| !status.tls.phase.is_empty() && status.tls.phase != PeerTlsMode::Disabled);
    let certificate = if has_certificate { render::guests_name(&desired) } else { String::new() };

    let resources = SidecarResources::read(&pod, ensemble.annotations())?;
    let sidecar = Sidecar { port: port(&pod)?, certificate, resources, ..sidecar(&desired)? };

    inject_sidecar(&mut pod, &sidecar)?;
    pod["metadata"]["annotations"][INJECTED] = json!(desired.version);
    Ok(Some(replaced(&pod)))
}

/// Returns the sidecar's port for the application.
fn port(pod: &Value) -> Result<u16, String> {
    let Some(text) = pod["metadata"]["annotations"][PORT].as_str() else { return Ok(2181) };
    let port = text.parse().ok().filter(|port| *port > 0);
    port.ok_or_else(|| format!("invalid value {text:?} of the annotation {PORT}; use a port from 1 to 65535"))
}

/// Returns the authentication schemes of which clients must use one, according to the members' settings. Empty if clients
/// need not authenticate.
fn required_schemes(settings: &str) -> Vec<String> {
    let settings = properties::parse(settings).unwrap_or_default();
    let value = |key: &str| {
        let is_key = |name: &str| name.strip_prefix("zookeeper.").unwrap_or(name) == key;
        settings.iter().rfind(|setting| is_key(&setting.key)).map_or("", |setting| &setting.value)
    };
    let is_on = |key: &str| value(key).eq_ignore_ascii_case("true");
    if is_on("sessionRequireClientSASLAuth") {
        vec!["sasl".to_owned()]
    } else if is_on("enforce.auth.enabled") {
        let schemes = value("enforce.auth.schemes").split(',').map(str::trim);
        schemes.filter(|scheme| !scheme.is_empty()).map(str::to_owned).collect()
    } else {
        Vec::new()
    }
}

/// Returns the sidecar of an ensemble without port, certificate and resources. Fails if the ensemble does not support sidecars.
fn sidecar(desired: &DesiredState) -> Result<Sidecar, String> {
    let name = &desired.name;
    if !supports_tls(&desired.version) {
        return Err(format!(
            "sidecars need version 0.2.0, but {name} runs {}; upgrade the ensemble",
            desired.version
        ));
    }

    let required = required_schemes(&render::settings_text(desired));
    if !required.is_empty() && !required.iter().any(|scheme| CHECKED_SCHEMES.contains(&scheme.as_str())) {
        return Err(format!(
            "{name} requires clients to authenticate by {}, which a sidecar does not support; remove the label, and connect \
             to {}",
            required.join(" or "),
            render::client_name(desired)
        ));
    }

    let ports = &desired.spec.network.ports;
    let client = format!("{}.{}.svc", render::client_name(desired), desired.namespace);
    let ensemble = match desired.spec.tls.client {
        Some(ClientTls::Required) => format!("tls://{client}:{}", ports.secure_client),
        Some(ClientTls::Both | ClientTls::Disabled) | None => format!("{client}:{}", ports.client),
    };

    // With the voters in its arguments, the sidecar need not ask the ensemble for them when it starts.
    let voters =
        (0..desired.voters).map(|ordinal| desired.member(Pool::Voters, ordinal, MemberRole::Participant));
    Ok(Sidecar {
        image: desired.image.clone(),
        pull_policy: desired.pull_policy,
        pull_secrets: desired.spec.image.pull_secrets.clone(),
        ensemble,
        members: voters.map(|member| format!("server.{}={member}", member.id)).collect(),
        ..Sidecar::default()
    })
}
