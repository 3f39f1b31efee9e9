//! Replies to admission requests of the API server.
//!
//! Invariants:
//! * a rejection names the remedy, and is shown to the creator of the pod.
//!
//! See also: the connection (`webhook`), the sidecar (`sidecar`).

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Pod;
use kube::{Api, Client, ResourceExt as _};
use serde_json::{Value, json};

use super::application_pod;
use super::member_admission::{self, INJECT_MEMBER};
use super::member_setup::MemberSetup;
use super::resources::SidecarResources;
use super::sidecar::{Guest, MetricsPort, Sidecar, SidecarForm, has_sidecar, inject_sidecar};
use crate::base::settings::keys;
use crate::crd::{CoordinationEnsemble, CoordinationTenant, EnsembleSpec};
use crate::desired_state::RequestedState;
use crate::plan::annotation;
use crate::render::{self, MEMBER_VERSION, ServerImage};
use crate::runtime::cache::ObjectReader;
use crate::validate::{Defaults, validate};

/// Label that requests a sidecar. Its value is the name of an ensemble in the pod's namespace.
pub const INJECT: &str = "quorate.dev/inject";
/// Label that requests a sidecar with a tenant's login. Its value is the name of a tenant in the pod's namespace.
pub const INJECT_TENANT: &str = "quorate.dev/inject-tenant";
/// Annotation with the port for the application.
const PORT: &str = "quorate.dev/inject-port";
/// Annotation with the port for metrics, or `none`.
const METRICS_PORT: &str = "quorate.dev/inject-metrics-port";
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
    } else if let Some(name) = label(INJECT_TENANT) {
        (INJECT_TENANT, tenant_patch(request, name, client, defaults).await)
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

/// Fails if the version of the cluster does not support sidecars. `instead` is what the application can connect to.
pub async fn check_version(client: &Client, instead: &str) -> Result<(), String> {
    let version = client
        .apiserver_version()
        .await
        .map_err(|error| format!("cannot read the Kubernetes version: {error}"))?;
    let minor = version.minor.trim_end_matches(|c: char| !c.is_ascii_digit()).parse::<u32>();
    if minor.is_ok_and(|minor| minor < MINOR_MIN) {
        return Err(format!(
            "sidecars need Kubernetes 1.{MINOR_MIN}, but this cluster has {}.{}; remove the label, and connect to {instead}",
            version.major, version.minor
        ));
    }
    Ok(())
}

/// Reads an ensemble in the namespace of a request. If its spec is invalid, the desired state has only [`addressing_fields`].
pub async fn ensemble(
    request: &Value,
    name: &str,
    client: &Client,
    defaults: &Defaults,
) -> Result<(CoordinationEnsemble, RequestedState), String> {
    let namespace = request["namespace"].as_str().unwrap_or("default");
    let found = Api::<CoordinationEnsemble>::namespaced(client.clone(), namespace).get_opt(name).await;
    let found = found.map_err(|error| format!("cannot read the ensemble {name}: {error}"))?;
    let ensemble = found.ok_or_else(|| {
        format!("no CoordinationEnsemble {name} in the namespace {namespace}; correct the label, or create the ensemble first")
    })?;

    // The members continue with the last valid spec, so an invalid one must not stop the pods of applications.
    let requested =
        validate(&ensemble, defaults).or_else(|_| validate(&addressing_fields(&ensemble), defaults));
    let requested = requested.map_err(|_| missing_template(&ensemble, defaults))?;
    Ok((ensemble, requested))
}

/// Returns why a pod is rejected while the members have no template.
pub fn missing_template(ensemble: &CoordinationEnsemble, defaults: &Defaults) -> String {
    let name = ensemble.name_any();
    match validate(ensemble, defaults) {
        Ok(_) => format!(
            "the operator has not created the template of {name} yet; the pod's controller retries by itself"
        ),
        Err(refusal) => format!("the ensemble {name} is invalid: {refusal}"),
    }
}

/// Returns the resource with only the fields that are needed to find and reach its members. The API server validates these.
fn addressing_fields(ensemble: &CoordinationEnsemble) -> CoordinationEnsemble {
    let whole = &ensemble.spec;
    let mut spec: EnsembleSpec = serde_json::from_str("{}").expect("every field has a default");
    spec.replicas = whole.replicas;
    spec.deployment.clone_from(&whole.deployment);
    spec.membership.myid_offset = whole.membership.myid_offset;
    spec.observers.myid_offset = whole.observers.myid_offset;
    spec.network.ports.clone_from(&whole.network.ports);
    spec.network.cluster_domain.clone_from(&whole.network.cluster_domain);
    spec.tls.issuer.clone_from(&whole.tls.issuer);
    CoordinationEnsemble { spec, ..ensemble.clone() }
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

    check_version(client, &format!("{name}-client")).await?;
    let (ensemble, requested) = ensemble(request, name, client, defaults).await?;

    // An ensemble that was applied together with the pod has no objects yet.
    let failed = |error: kube::Error| format!("cannot read the objects of {name}: {error}");
    let mut setup = MemberSetup::read(client, &requested).await.map_err(failed)?;
    if setup.is_none() && validate(&ensemble, defaults).is_ok() {
        setup = MemberSetup::predict(client, &ensemble, &requested).await.map_err(failed)?;
    }
    let setup = setup.ok_or_else(|| missing_template(&ensemble, defaults))?;

    let limits = ObjectReader::from(client).default_limits(&requested.namespace).await.map_err(failed)?;
    let resources = SidecarResources::read(&pod, ensemble.annotations(), limits)?;
    let (port, metrics) = (port(&pod)?, metrics_port(&pod, ensemble.annotations())?);
    inject_sidecar(&mut pod, &Sidecar { port, metrics, resources, ..sidecar(&requested, &setup)? })?;
    pod["metadata"]["annotations"][INJECTED] = json!(annotation(&setup.template, MEMBER_VERSION));
    Ok(Some(replaced(&pod)))
}

/// Returns the patch that adds a sidecar with a tenant's login to a pod; `None` if the pod has one.
async fn tenant_patch(
    request: &Value,
    name: &str,
    client: &Client,
    defaults: &Defaults,
) -> Result<Option<Value>, String> {
    let mut pod = application_pod::of_request(request)?;
    if let Some(other) = [INJECT, INJECT_MEMBER].iter().find(|key| pod["metadata"]["labels"][key].is_string())
    {
        return Err(format!("the pod also has the label {other}; remove one of the two"));
    }
    if has_sidecar(&pod) {
        return Ok(None);
    }
    if pod["spec"]["hostNetwork"] == true {
        return Err(
            "with hostNetwork, every process on the node would have the tenant's rights; remove the label, and use the \
             tenant's Secret"
                .to_owned(),
        );
    }
    check_version(client, "the address in the tenant's Secret").await?;

    let namespace = request["namespace"].as_str().unwrap_or("default");
    let found = Api::<CoordinationTenant>::namespaced(client.clone(), namespace).get_opt(name).await;
    let tenant = found.map_err(|error| format!("cannot read the tenant {name}: {error}"))?.ok_or_else(|| {
        format!("no CoordinationTenant {name} in the namespace {namespace}; correct the label, or create the tenant first")
    })?;
    let limits = ObjectReader::from(client).default_limits(namespace).await;
    let limits = limits.map_err(|error| format!("cannot read the LimitRanges of {namespace}: {error}"))?;

    // The operator's image, since the ensemble may not exist yet. Its pull secrets are in another namespace.
    let image = ServerImage {
        reference: defaults.pin().reference(),
        pull_policy: defaults.pull_policy.map(|policy| format!("{policy:?}")),
        pull_secrets: Vec::new(),
    };
    let sidecar = Sidecar {
        form: SidecarForm::Relay { secret: tenant.secret_name(), path: tenant.path() },
        image,
        resources: SidecarResources::read(&pod, tenant.annotations(), limits)?,
        port: port(&pod)?,
        metrics: metrics_port(&pod, tenant.annotations())?,
        volume_group: defaults.volume_group,
    };
    inject_sidecar(&mut pod, &sidecar)?;
    pod["metadata"]["annotations"][INJECTED] = json!(defaults.version);
    Ok(Some(replaced(&pod)))
}

/// Returns the sidecar's port for the application.
fn port(pod: &Value) -> Result<u16, String> {
    let Some(text) = pod["metadata"]["annotations"][PORT].as_str() else { return Ok(2181) };
    let port = text.parse().ok().filter(|port| *port > 0);
    port.ok_or_else(|| format!("invalid value {text:?} of the annotation {PORT}; use a port from 1 to 65535"))
}

/// Returns the sidecar's port for metrics. The pod's annotation takes precedence over that of its ensemble or tenant.
fn metrics_port(pod: &Value, inherited: &BTreeMap<String, String>) -> Result<MetricsPort, String> {
    let inherited = inherited.get(METRICS_PORT).map(String::as_str);
    match pod["metadata"]["annotations"][METRICS_PORT].as_str().or(inherited) {
        // The free ports of a node are unknown, and a server exits if it cannot open this one.
        None if pod["spec"]["hostNetwork"] == true => Ok(MetricsPort::Disabled),
        None => Ok(MetricsPort::FirstFree),
        Some("none") => Ok(MetricsPort::Disabled),
        Some(text) => text.parse().ok().filter(|port| *port > 0).map(MetricsPort::Fixed).ok_or_else(|| {
            format!(
                "invalid value {text:?} of the annotation {METRICS_PORT}; use a port from 1 to 65535, or none"
            )
        }),
    }
}

/// Returns the authentication schemes of which clients must use one, according to the members' settings. Empty if clients
/// need not authenticate.
fn required_schemes(setup: &MemberSetup) -> Vec<String> {
    let is_on = |key: &str| setup.setting(key).eq_ignore_ascii_case("true");
    if is_on(keys::SESSION_REQUIRE_SASL.name) {
        vec!["sasl".to_owned()]
    } else if is_on(keys::ENFORCE_AUTH_ENABLED.name) {
        let schemes = setup.setting(keys::ENFORCE_AUTH_SCHEMES.name).split(',').map(str::trim);
        schemes.filter(|scheme| !scheme.is_empty()).map(str::to_owned).collect()
    } else {
        Vec::new()
    }
}

/// Returns the sidecar of an ensemble without ports and resources. Fails if the ensemble does not support sidecars.
fn sidecar(requested: &RequestedState, setup: &MemberSetup) -> Result<Sidecar, String> {
    let name = &requested.name;
    let required = required_schemes(setup);
    if !required.is_empty() && !required.iter().any(|scheme| CHECKED_SCHEMES.contains(&scheme.as_str())) {
        return Err(format!(
            "{name} requires clients to authenticate by {}, which this sidecar does not support; use the label \
             {INJECT_TENANT} with a CoordinationTenant instead, or connect to {}",
            required.join(" or "),
            render::client_name(requested)
        ));
    }

    let host = format!("{}.{}.svc", render::client_name(requested), requested.namespace);
    // A sidecar connects as the members do, so a change of `tls.quorum` can wait for its replacement in both directions.
    let (has_certificate, _) = setup.peer_tls.ssl_flags();
    let guest = Guest {
        ensemble: setup.client_address(&host),
        // With the voters in its arguments, the sidecar need not ask the ensemble for them when it starts.
        members: setup.members.voters().map(|member| format!("server.{}={member}", member.id)).collect(),
        certificate: if has_certificate { render::guests_name(requested) } else { String::new() },
        has_tenants: setup.setting(render::TENANTS) == "true",
    };
    let sidecar = Sidecar::new(SidecarForm::Guest(guest), ServerImage::of(&setup.template));
    Ok(Sidecar { volume_group: requested.volume_group, ..sidecar })
}
