//! Evaluates the NetworkPolicy against a table of callers, and tests what the status says about them.

use std::collections::BTreeMap;

use k8s_openapi::api::networking::v1::{NetworkPolicy, NetworkPolicyPeer};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::{Selector, SelectorExt as _};
use serde_json::json;

use super::scene::StatusFixture;
use crate::crd::{ConditionType, CoordinationEnsemble, EnsembleStatus};
use crate::identity::Identity;
use crate::object::{ObjectKey, ObjectKind};
use crate::observe::observed_state::{PvcPhase, PvcSummary, PvcUsage};
use crate::plan::EnsembleView;
use crate::plan::{PlanAction, plan};
use crate::secret::SecretContent;

/// The members' ports: client, secureClient, peer, election, metrics and admin.
const PORTS: [i32; 6] = [2181, 2281, 2888, 3888, 7000, 8080];
const CLIENT_PORTS: &[i32] = &[2181, 2281, 7000];
const METRICS_ONLY: &[i32] = &[7000];
const LIST: &str = "allowClientsFrom: [{podSelector: {matchLabels: {app: shop}}}]";
const FOLLOW: &str = "bootstrap: {follow: {servers: ['zk-0.zk.old:2888']}}";

/// The source of a connection. The ensemble is `main` in the namespace `coord`.
#[derive(Clone, Copy, Debug)]
enum Caller {
    /// A pod with its namespace and one label.
    Pod(&'static str, &'static str, &'static str),
    /// A process outside of the pods' network.
    Host(&'static str),
}

const MEMBER: Caller = Caller::Pod("coord", "quorate.dev/ensemble", "main");
const STANDBY: Caller = Caller::Pod("coord", "quorate.dev/ensemble", "next");
const SIDECAR: Caller = Caller::Pod("coord", "quorate.dev/inject", "main");
const BACKUP: Caller = Caller::Pod("coord", "quorate.dev/backup-of", "main");
const OPERATOR: Caller = Caller::Pod("quorate-system", "app.kubernetes.io/name", "quorate-operator");
const SHOP: Caller = Caller::Pod("coord", "app", "shop");
const NEIGHBOUR: Caller = Caller::Pod("coord", "app", "other");
const TENANT: Caller = Caller::Pod("search", "app", "solr");
/// A pod of another namespace, with the label of the members.
const STRANGER: Caller = Caller::Pod("elsewhere", "quorate.dev/ensemble", "main");
const OUTSIDER: Caller = Caller::Host("192.0.2.1");

impl Caller {
    fn is(self, peer: &NetworkPolicyPeer) -> bool {
        let selects = |selector: &LabelSelector, key: &str, value: &str| {
            let labels = BTreeMap::from([(key.to_owned(), value.to_owned())]);
            Selector::try_from(selector.clone()).unwrap().matches(&labels)
        };
        match (self, &peer.ip_block) {
            (Caller::Host(address), Some(block)) => block.cidr == format!("{address}/32"),
            (Caller::Host(_), None) | (Caller::Pod(..), Some(_)) => false,
            (Caller::Pod(namespace, key, value), None) => {
                let is_in_namespace = match &peer.namespace_selector {
                    Some(selector) => selects(selector, "kubernetes.io/metadata.name", namespace),
                    None => namespace == "coord",
                };
                is_in_namespace && peer.pod_selector.iter().all(|selector| selects(selector, key, value))
            }
        }
    }
}

fn policy_key() -> ObjectKey {
    ObjectKey { kind: ObjectKind::NetworkPolicy, name: "main".to_owned() }
}

/// Returns the ports that a caller can reach, by the rules of Kubernetes for a policy.
fn open_ports(scene: &StatusFixture, caller: Caller) -> Vec<i32> {
    let Some(policy) = scene.observed.objects.get(&policy_key()) else { return PORTS.to_vec() };
    let policy: NetworkPolicy = serde_json::from_value(policy.clone()).unwrap();
    let mut rules = policy.spec.unwrap().ingress.unwrap();
    rules.retain(|rule| {
        let peers = rule.from.as_deref().unwrap_or_default();
        peers.is_empty() || peers.iter().any(|peer| caller.is(peer))
    });

    let open: Vec<_> =
        rules.into_iter().flat_map(|rule| rule.ports.unwrap()).map(|it| json!(it.port)).collect();
    PORTS.into_iter().filter(|port| open.contains(&json!(port))).collect()
}

fn created(spec: &str) -> StatusFixture {
    let mut scene = StatusFixture::new(&format!("{{{spec}}}"));
    scene.write_objects();
    scene
}

/// Returns a running ensemble that an operator without the default has created.
fn created_without_default() -> StatusFixture {
    let mut scene = StatusFixture::settled();
    let identity =
        Identity { has_network_policy: false, ..scene.observed.identity.present().unwrap().clone() };
    scene.observed.identity = SecretContent::Valid(Box::new(identity));
    scene.observed.objects.remove(&policy_key());
    scene.write_objects();
    scene
}

#[test]
fn users_policy_with_the_name_of_a_new_ensemble_stands_in_for_the_default() {
    let mut scene = StatusFixture::new("{}");
    scene.observed.foreign.insert(policy_key(), "no owner".to_owned());
    scene.write_objects();
    assert!(!scene.observed.identity.present().unwrap().has_network_policy);
    assert_ne!(scene.says("Stalled").1, "ForeignObjects");
}

#[test]
fn network_policy_admits_exactly_these_callers() {
    let own: &[(Caller, &[i32])] =
        &[(OPERATOR, &[2181, 2281, 7000, 8080]), (SIDECAR, &[2181, 2281, 2888, 7000])];
    let listed = format!("network: {{policy: {{{LIST}}}, external: {{mode: NodePort}}}}");
    let explicit = format!("network: {{policy: {{enabled: true, {LIST}}}}}, {FOLLOW}");
    type OpenPorts<'a> = &'a [(Caller, &'a [i32])];
    let table: [(&str, OpenPorts<'_>); 10] = [
        (
            "",
            &[
                (MEMBER, &PORTS),
                (STANDBY, &[2181, 2281, 2888, 3888, 7000]),
                (BACKUP, &[2181, 2281, 7000, 8080]),
                (NEIGHBOUR, CLIENT_PORTS),
                (TENANT, METRICS_ONLY),
                (STRANGER, METRICS_ONLY),
                (OUTSIDER, METRICS_ONLY),
            ],
        ),
        (
            "tenants: {enabled: true, namespaces: [{name: search}]}",
            &[(NEIGHBOUR, CLIENT_PORTS), (TENANT, CLIENT_PORTS), (STRANGER, METRICS_ONLY)],
        ),
        ("network: {external: {mode: NodePort}}", &[(OUTSIDER, &[2281, 7000])]),
        ("network: {external: {mode: NodePort, plaintext: true}}", &[(OUTSIDER, CLIENT_PORTS)]),
        ("network: {clientService: {type: LoadBalancer}}", &[(OUTSIDER, CLIENT_PORTS)]),
        (FOLLOW, &[(OUTSIDER, &[2888, 3888, 7000]), (STRANGER, &[2888, 3888, 7000])]),
        (
            "backup: {schedule: '@daily', to: {volume: {claimName: a}}, podOverrides: {spec: {hostNetwork: true, containers: []}}}",
            &[(OUTSIDER, &[7000, 8080])],
        ),
        (
            &listed,
            &[
                (SHOP, CLIENT_PORTS),
                (NEIGHBOUR, METRICS_ONLY),
                (OUTSIDER, METRICS_ONLY),
                (BACKUP, &[7000, 8080]),
            ],
        ),
        ("network: {policy: {enabled: true}}", &[(STRANGER, CLIENT_PORTS), (OUTSIDER, CLIENT_PORTS)]),
        (&explicit, &[(SHOP, CLIENT_PORTS), (STANDBY, METRICS_ONLY), (OUTSIDER, METRICS_ONLY)]),
    ];

    for (spec, callers) in table {
        let scene = created(spec);
        for (caller, expected) in callers {
            assert_eq!(open_ports(&scene, *caller), *expected, "{caller:?} with {spec}");
        }
        for (caller, needed) in own {
            let open = open_ports(&scene, *caller);
            assert!(needed.iter().all(|port| open.contains(port)), "{caller:?} with {spec}: {open:?}");
        }
    }
}

#[test]
fn no_network_policy_if_disabled_or_in_an_application() {
    assert_eq!(open_ports(&created("network: {policy: {enabled: false}}"), STRANGER), PORTS);

    for (spec, has_policy) in [("{}", true), ("{deployment: {mode: Sidecar, statefulSet: app}}", false)] {
        let scene = StatusFixture::new(spec);
        let desired = scene.desired();
        let view = EnsembleView::new(&desired, &scene.observed, scene.now_ms).unwrap();
        assert_eq!(view.identity.has_network_policy, has_policy, "{spec}");
    }
}

#[test]
fn default_policy_admits_an_operator_with_host_network() {
    let mut scene = StatusFixture::settled();
    scene.defaults.operator_pod.has_host_network = true;
    scene.observed.host_callers.insert([192, 0, 2, 7].into());
    scene.write_objects();
    assert_eq!(open_ports(&scene, Caller::Host("192.0.2.7")), [2181, 2281, 2888, 7000, 8080]);
    assert_eq!(open_ports(&scene, OUTSIDER), [7000, 8080], "another replica only probes the members");
}

/// Gives the ensemble a PVC, as the operator writes it.
fn add_claim(scene: &mut StatusFixture) {
    let key = ObjectKey { kind: ObjectKind::PersistentVolumeClaim, name: "data-main-0".to_owned() };
    let size = scene.desired().data.size.clone();
    scene.observed.objects.insert(key.clone(), json!({"metadata": {}}));
    scene.observed.claims.push(PvcSummary {
        name: key.name.clone(),
        uid: "claim".to_owned(),
        ordinal: 0,
        class: None,
        binding: PvcPhase::Bound,
        attachment: PvcUsage::InUse,
        requested: size.clone(),
        capacity: size,
        resize_error: String::new(),
        is_recoverable: false,
    });

    for action in plan(&scene.desired(), &scene.observed, scene.now_ms).actions {
        if let PlanAction::Apply(claim) = action
            && claim.key() == key
        {
            scene.observed.objects.insert(key.clone(), claim.json);
        }
    }
}

#[test]
fn ensemble_keeps_its_reach_when_it_loses_its_secret_or_is_recreated_on_its_volumes() {
    type MakeScene = fn() -> StatusFixture;
    let cases: [(MakeScene, &[i32]); 2] =
        [(StatusFixture::settled, METRICS_ONLY), (created_without_default, &PORTS)];
    for (ensemble, expected) in cases {
        let mut scene = ensemble();
        assert_eq!(open_ports(&scene, STRANGER), expected);
        scene.observed.identity = SecretContent::Missing;
        scene.write_objects();
        assert_eq!(scene.tell().effective.network_policy, expected == METRICS_ONLY, "with a rebuilt Secret");

        add_claim(&mut scene);
        for identity in [scene.observed.identity.clone(), SecretContent::Missing] {
            let mut recreated = StatusFixture::new("{replicas: 3}");
            recreated.observed.identity = identity;
            recreated.observed.claims = scene.observed.claims.clone();
            recreated.observed.objects = scene.observed.objects.clone();
            recreated.observed.objects.retain(|key, _| key.kind == ObjectKind::PersistentVolumeClaim);
            recreated.write_objects();
            assert_eq!(open_ports(&recreated, STRANGER), expected);
        }
    }
}

#[test]
fn restored_ensemble_has_the_reach_of_the_old_one() {
    let listed = format!("{{network: {{policy: {{{LIST}}}}}}}");
    for spec in ["{}", &listed, "{network: {policy: {enabled: true}}}"] {
        for mut old in [StatusFixture::settled(), created_without_default()] {
            old.apply(spec);
            old.write_objects();
            let mut resource =
                CoordinationEnsemble::new("main", serde_json::from_value(old.spec.clone()).unwrap());
            resource.status = Some(old.tell());

            let new = created(&format!("network: {}", json!(resource.network_with_same_reach())));
            for caller in [SHOP, NEIGHBOUR, STRANGER] {
                assert_eq!(open_ports(&new, caller), open_ports(&old, caller), "{caller:?} with {spec}");
            }
        }
    }
}

fn anonymous_access(status: &EnsembleStatus) -> String {
    let condition = status.condition(ConditionType::AnonymousAccess);
    condition.map(|it| format!("{}: {}", it.reason, it.message)).unwrap_or_default()
}

#[test]
fn status_says_who_can_connect_without_a_login() {
    let caveat = "So can every other pod, unless the cluster's network plugin enforces NetworkPolicy main";
    let listed = format!("network: {{policy: {{{LIST}}}}}");
    for (spec, start, is_limited) in [
        ("", "Namespaces: the pods of the namespace coord can", true),
        ("auth: {clientSasl: Optional}", "Namespaces", true),
        ("tls: {clientAuth: Need}", "Namespaces", true),
        (
            "tenants: {enabled: true, namespaces: [{name: search}]}",
            "Namespaces: the pods of the namespaces coord, search",
            true,
        ),
        (&listed, "ListedClients", true),
        ("network: {external: {mode: NodePort}}", "ExternalClients", false),
        ("network: {policy: {enabled: true}}", "WholeCluster", false),
        ("network: {policy: {enabled: false}}", "WholeCluster", false),
        ("pod: {overrides: {spec: {hostNetwork: true, containers: []}}}", "WholeCluster", false),
    ] {
        let text = anonymous_access(&created(spec).tell());
        assert!(text.starts_with(start) && text.contains(caveat) == is_limited, "{spec}: {text}");
    }

    for spec in ["auth: {clientSasl: Required}", "tls: {client: Required, clientAuth: Need}"] {
        assert_eq!(anonymous_access(&created(spec).tell()), "", "{spec}");
    }
    assert!(anonymous_access(&created(FOLLOW).tell()).contains("quorum ports admit everybody"));
    assert!(anonymous_access(&created_without_default().tell()).starts_with("WholeCluster"));

    let mut refused = StatusFixture::settled();
    refused.observed.objects.remove(&policy_key());
    assert!(anonymous_access(&refused.tell()).starts_with("WholeCluster"), "the policy is not written");
}
