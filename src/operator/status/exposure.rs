//! Access from outside of the cluster: the published addresses, and the condition `ExternalAccessSafe`.
//!
//! Invariants:
//! * the condition only warns: it affects neither `Ready` nor the plan.
//!
//! See also: the Services (`render::services`).

use std::collections::BTreeSet;

use super::conditions::NewCondition;
use crate::crd::{ClientTls, ConditionType, IssuerType, TrafficPolicy};
use crate::desired_state::{EffectiveState, Pool};
use crate::observe::pod_summary;
use crate::plan::{self, EnsembleView, Reason};
use crate::render;

/// Returns `status.endpoints.external`. A new address waits until its member presents a certificate for it, unless the user
/// provides the certificate.
pub(super) fn published_addresses(view: &EnsembleView<'_>) -> Vec<String> {
    let (desired, observed) = (view.desired, view.observed);
    let awaits_certificate =
        desired.client_tls() != ClientTls::Disabled && render::issuer(desired) != IssuerType::Secret;
    let has_certificate = |ordinal: u32, host: &str| {
        let pair = observed.certificates.pair().filter(|pair| pair.is_valid_for(host));
        pair.zip(view.reports.get(&desired.id(Pool::Voters, ordinal))).is_some_and(|(pair, report)| {
            let ports = &report.certificates;
            !ports.is_empty() && ports.iter().all(|port| port.fingerprint.as_ref() == Some(&pair.fingerprint))
        })
    };

    let published = addresses(view).into_iter().filter_map(|(ordinal, host, port)| {
        let address = pod_summary::address(&host, port);
        let is_known = observed.status.endpoints.external.contains(&address);
        (is_known || !awaits_certificate || has_certificate(ordinal, &host)).then_some(address)
    });
    published.collect()
}

/// Returns the condition, whose message has every problem; `None` if no Service is reachable from outside.
pub(super) fn condition(view: &EnsembleView<'_>) -> Option<NewCondition> {
    let desired = view.desired;
    let exposed = desired.exposed_tls(&view.identity).filter(|_| desired.size > 0)?;

    let problems = [
        plaintext(desired, exposed),
        anonymous_clients(desired, exposed),
        missing_names(view),
        shared_limit(desired),
    ];
    let problem = problems
        .into_iter()
        .flatten()
        .reduce(|all, next| Reason::new(all.code, format!("{}; {}", all.text, next.text)));
    let text = "external clients need TLS, and must authenticate";
    Some(NewCondition::unless(ConditionType::ExternalAccessSafe, problem, "Protected", text))
}

fn plaintext(desired: &EffectiveState, exposed: ClientTls) -> Option<Reason> {
    let remedy = match exposed {
        ClientTls::Required => return None,
        ClientTls::Both if !desired.is_client_service_exposed() => "network.external.plaintext to false",
        ClientTls::Both | ClientTls::Disabled => "tls.client to Required",
    };
    Some(Reason::new("Plaintext", format!("external clients can connect without TLS: set {remedy}")))
}

fn anonymous_clients(desired: &EffectiveState, exposed: ClientTls) -> Option<Reason> {
    let text = "external clients need no valid credential: set auth.clientSasl to Required, or allow only TLS and set \
                tls.clientAuth to Need";
    (!desired.spec.requires_login(exposed)).then(|| Reason::new("Unauthenticated", text))
}

fn missing_names(view: &EnsembleView<'_>) -> Option<Reason> {
    let desired = view.desired;
    let pair = view.observed.certificates.pair().filter(|_| desired.client_tls() != ClientTls::Disabled)?;
    let hosts = addresses(view).into_iter().map(|(_, host, _)| host);
    let missing: BTreeSet<String> = hosts.filter(|host| !pair.is_valid_for(host)).collect();
    if missing.is_empty() {
        return None;
    }

    let secret = render::tls_secret_name(desired);
    let remedy = match render::issuer(desired) {
        // The same reconcile issues the certificate.
        IssuerType::Operator => return None,
        IssuerType::CertManager => format!("see `kubectl describe certificate {secret}`"),
        IssuerType::Secret => "store one with these names".to_owned(),
    };
    let text = format!(
        "the certificate in Secret {secret} lacks {}: {remedy}, or choose other names with network.external.hostTemplate",
        Vec::from_iter(missing).join(", ")
    );
    Some(Reason::new("CertificateLacksNames", text))
}

fn shared_limit(desired: &EffectiveState) -> Option<Reason> {
    let alternative = match desired.spec.network.external.traffic_policy {
        _ if desired.is_client_service_exposed() => "",
        Some(TrafficPolicy::Local) => return None,
        Some(TrafficPolicy::Cluster) | None => ", or network.external.trafficPolicy to Local",
    };
    let text = format!(
        "external clients appear with the address of a node, and share its limit of connections: set \
         config.maxClientConnections to 0{alternative}"
    );
    (desired.spec.config.max_client_connections != Some(0))
        .then(|| Reason::new("SharedConnectionLimit", text))
}

fn addresses(view: &EnsembleView<'_>) -> Vec<(u32, String, i32)> {
    let services = plan::external(view).map(|(ordinal, _, service)| (ordinal, service));
    render::external_addresses(view.desired, view.observed, services)
}
