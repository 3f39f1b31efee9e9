//! Compares `network.policy.allowClientsFrom` of an ensemble with the pods of a tenant.
//!
//! Of these pods, the operator knows only the name of their namespace, and the label that gives them a sidecar.
//!
//! See also: the other warnings (`status`).

use std::collections::BTreeMap;

use k8s_openapi::api::networking::v1::NetworkPolicyPeer;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::ResourceExt as _;
use kube::core::{Expression, Selector, SelectorExt as _};

use crate::crd::{CoordinationEnsemble, CoordinationTenant};
use crate::inject::INJECT_TENANT;
use crate::render::NAMESPACE_NAME;

/// Returns what the pods of a tenant need to pass the ensemble's NetworkPolicy; `None` if it admits them.
pub(super) fn warning(ensemble: &CoordinationEnsemble, tenant: &CoordinationTenant) -> Option<String> {
    // Without a list, a policy admits every namespace that may have tenants.
    let peers = &ensemble.spec.network.policy.allow_clients_from;
    if peers.is_empty() || !ensemble.has_network_policy() {
        return None;
    }

    let needs: Vec<Vec<String>> = peers.iter().filter_map(|peer| needs(peer, ensemble, tenant)).collect();
    if needs.iter().any(Vec::is_empty) {
        return None;
    }

    let (policy, namespace) = (ensemble.name_any(), tenant.namespace().unwrap_or_default());
    let admitted = match needs.is_empty() {
        true => "does not admit the pods of this tenant".to_owned(),
        false => {
            let alternatives: Vec<String> = needs.iter().map(|needs| needs.join(" and ")).collect();
            format!("admits the pods of this tenant only with {}", alternatives.join(", or with "))
        }
    };
    Some(format!(
        "the NetworkPolicy {policy} {admitted}. To admit its whole namespace, add \
         {{namespaceSelector: {{matchLabels: {{{NAMESPACE_NAME}: {namespace}}}}}}} to the ensemble's \
         network.policy.allowClientsFrom"
    ))
}

/// Returns the conditions under which a peer matches the pods of a tenant; `None` if it cannot match them.
fn needs(
    peer: &NetworkPolicyPeer,
    ensemble: &CoordinationEnsemble,
    tenant: &CoordinationTenant,
) -> Option<Vec<String>> {
    if let Some(block) = &peer.ip_block {
        return Some(vec![format!("an address in {}", block.cidr)]);
    }

    let of_namespace = match &peer.namespace_selector {
        Some(selector) => undecided(selector, NAMESPACE_NAME, tenant.namespace()?)?,
        None if tenant.namespace() == ensemble.namespace() => Selector::default(),
        None => return None,
    };
    let of_pod = undecided(&peer.pod_selector.clone().unwrap_or_default(), INJECT_TENANT, tenant.name_any())?;

    let selectors = [("the labels", of_pod), ("the namespace labels", of_namespace)].into_iter();
    let needed = selectors.filter(|(_, selector)| !selector.selects_all());
    Some(needed.map(|(what, selector)| format!("{what} {selector}")).collect())
}

/// Returns the part of a selector that is about other labels than `key`; `None` if the selector excludes this value of `key`.
fn undecided(selector: &LabelSelector, key: &str, value: String) -> Option<Selector> {
    let is_about_key = |expression: &Expression| match expression {
        Expression::In(label, _)
        | Expression::NotIn(label, _)
        | Expression::Equal(label, _)
        | Expression::NotEqual(label, _)
        | Expression::Exists(label)
        | Expression::DoesNotExist(label) => label == key,
    };
    let expressions = Selector::try_from(selector.clone()).ok()?.into_iter();
    let (decided, others): (Vec<_>, Vec<_>) = expressions.partition(is_about_key);
    let labels = BTreeMap::from([(key.to_owned(), value)]);
    Selector::from_iter(decided).matches(&labels).then(|| Selector::from_iter(others))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the warning for the tenant `solr` in a namespace, of an ensemble in `coord` with this policy.
    fn warning_in(namespace: &str, policy: &str) -> Option<String> {
        let spec = serde_yaml::from_str(&format!("network: {{policy: {{{policy}}}}}")).unwrap();
        let mut ensemble = CoordinationEnsemble::new("main", spec);
        ensemble.metadata.namespace = Some("coord".to_owned());
        let mut tenant =
            CoordinationTenant::new("solr", serde_yaml::from_str("ensemble: {name: main}").unwrap());
        tenant.metadata.namespace = Some(namespace.to_owned());
        warning(&ensemble, &tenant)
    }

    #[test]
    fn warning_depends_on_whether_the_list_has_the_tenant() {
        let search = "namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: search}}";
        let pods = |labels: &str| format!("podSelector: {{matchLabels: {{{labels}}}}}");
        let (own, other) =
            (pods("quorate.dev/inject-tenant: solr"), pods("quorate.dev/inject-tenant: kafka"));
        let refused = Some("does not admit");
        for (namespace, peers, expected) in [
            ("search", String::new(), None),
            ("search", format!("{{{search}}}"), None),
            ("search", "{namespaceSelector: {}}".to_owned(), None),
            ("search", format!("{{{search}, {other}}}, {{{search}, {own}}}"), None),
            ("coord", format!("{{{own}}}"), None),
            ("shop", format!("{{{search}}}"), refused),
            ("search", format!("{{{own}}}"), refused),
            ("search", format!("{{{search}, {other}}}"), refused),
            ("search", format!("{{{search}, {}}}", pods("app: a")), Some("only with the labels app=a.")),
            (
                "search",
                "{namespaceSelector: {matchLabels: {team: a}}}, {ipBlock: {cidr: 192.0.2.0/24}}".to_owned(),
                Some("only with the namespace labels team=a, or with an address in 192.0.2.0/24."),
            ),
        ] {
            let warning = warning_in(namespace, &format!("allowClientsFrom: [{peers}]"));
            assert_eq!(warning.is_some(), expected.is_some(), "{namespace}, {peers}: {warning:?}");
            assert!(warning.iter().zip(expected).all(|(text, part)| text.contains(part)), "{warning:?}");
        }
        assert_eq!(warning_in("shop", &format!("enabled: false, allowClientsFrom: [{{{search}}}]")), None);
    }
}
