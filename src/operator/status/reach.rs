//! The condition `AnonymousAccess`: who can reach an ensemble that needs no login.
//!
//! Invariants:
//! * a limit is reported only once its NetworkPolicy exists, and always with its dependence on the network plugin.
//!
//! See also: access from outside of the cluster (`exposure`).

use super::conditions::NewCondition;
use crate::crd::ConditionType;
use crate::plan::EnsembleView;
use crate::render::{self, AdmittedClients, PolicyKind};

/// Maximum number of namespaces in the message.
const NAMESPACES_MAX: usize = 5;

/// Returns the condition; `None` if clients need a login, or no member runs.
pub(super) fn condition(view: &EnsembleView<'_>) -> Option<NewCondition> {
    let desired = view.desired;
    if desired.size == 0 || desired.spec.requires_login(desired.client_tls()) {
        return None;
    }

    // Network plugins apply no policy to pods on the network of their nodes.
    let policy = render::policy_key(desired);
    let is_selected =
        view.observed.objects.contains_key(&policy) && !render::has_host_network(&desired.spec.pod.overrides);
    let kind = PolicyKind::of(desired, &view.identity).filter(|_| is_selected);
    let is_exposed = desired.exposed_tls(&view.identity).is_some();
    let limited = |who: &str| {
        format!(
            "{who} can connect without a login. So can every other pod, unless the cluster's network plugin enforces {policy}"
        )
    };

    let (code, mut text) = match kind.map_or(AdmittedClients::All, |kind| kind.clients(desired)) {
        AdmittedClients::Listed => ("ListedClients", limited("the clients in network.policy.allowClientsFrom")),
        AdmittedClients::All | AdmittedClients::Namespaces(_) if is_exposed => (
            "ExternalClients",
            "every pod of the cluster, and clients outside of it, can connect without a login".to_owned(),
        ),
        AdmittedClients::All => (
            "WholeCluster",
            "every pod of the cluster can connect without a login, unless a NetworkPolicy of your own keeps it out"
                .to_owned(),
        ),
        AdmittedClients::Namespaces(names) => {
            let who = match names.len() {
                1 => format!("the pods of the namespace {}", desired.namespace),
                2..=NAMESPACES_MAX => format!("the pods of the namespaces {}", Vec::from_iter(names).join(", ")),
                _ => format!("the pods of the namespace {} and of tenants.namespaces", desired.namespace),
            };
            ("Namespaces", limited(&who))
        }
    };
    if kind == Some(PolicyKind::Default) && desired.bootstrap.follow.is_some() {
        text += ". The quorum ports admit everybody until you remove bootstrap.follow";
    }
    text += ". To require a login, set auth.clientSasl to Required";
    Some(NewCondition::yes(ConditionType::AnonymousAccess, code, text))
}
