//! `kubectl quorate promote`: runs `quorate promote` in a member's pod, and stops the old ensemble on request.
//!
//! Invariants:
//! * only a StatefulSet whose pods are in `bootstrap.follow.servers` is stopped, and only after the promotion;
//! * stopping deletes no volume, and lasts if Helm or Argo CD restore the number of replicas;
//! * the right to stop it is checked before the promotion.
//!
//! See also: the promotion itself (`tools::promote`).

use std::collections::BTreeSet;
use std::fs::File;
use std::process::{ExitCode, Stdio};

use anyhow::{Context as _, bail, ensure};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::ResourceExt as _;
use kube::api::{Api, Patch, PatchParams};
use serde_json::{Value, json};

use super::Print;
use super::args::PromoteFlags;
use super::cluster::{Cluster, exit_code};
use crate::crd::{CoordinationEnsemble, EvenReplicas};
use crate::desired_state::voters_of;
use crate::inject::member::template_of;
use crate::observe::pod_summary;
use crate::render::{IDENTITY_PATH, SECURE_CLIENT, TLS_PATH, has_certificates, has_sasl, has_users};
use crate::workload::Workload;

/// The StatefulSet of a followed ensemble, as far as the names of its servers show it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SourceSet {
    name: String,
    service: String,
    namespace: String,
}

/// Returns the exit code of `quorate promote`.
pub(super) async fn run(
    cluster: &Cluster,
    name: &str,
    flags: &PromoteFlags,
    print: &Print,
) -> anyhow::Result<ExitCode> {
    let ensemble = cluster.ensemble(name).await?;
    let follow = ensemble.spec.bootstrap.follow.as_ref();
    let follow = follow
        .with_context(|| format!("{name} follows no other ensemble: it has no spec.bootstrap.follow"))?;

    // `--stop` is checked first, since a promotion cannot be undone.
    let source = source_set(&follow.servers, &cluster.namespace);
    let stopped = match &flags.stop {
        Some(wanted) => Some(check_stop(cluster, wanted, source.as_ref()).await?),
        None => None,
    };
    let and_stop = flags.stop.as_ref().map(|set| format!(", and stop {set}")).unwrap_or_default();
    flags.confirm.ask(&format!("Promote {}{and_stop}?", cluster.describe(name)))?;

    // The command runs in a member's pod, which has the admin token and can reach both ensembles.
    let pods = cluster.running_members(name).await?;
    let mut arguments = vec![format!("--auth-file={IDENTITY_PATH}/adminToken")];
    arguments.push(format!("--admin={}", admin_ports(&ensemble, name, &cluster.namespace).join(",")));
    arguments.extend(access_flags(&ensemble, &pods, flags));

    let switches = [
        (flags.force, "--force"),
        (flags.confirm.dry_run, "--dry-run"),
        (flags.no_reconfig, "--no-reconfig"),
        (flags.abandon_clients, "--abandon-clients"),
        (flags.source_auth_file.is_some(), "--source-auth-file=/dev/stdin"),
        (stopped.is_some(), "--stops-source"),
    ];
    arguments.extend(switches.into_iter().filter(|(is_set, _)| *is_set).map(|(_, switch)| switch.to_owned()));
    if let Some(source) = &source {
        let sets = Api::<StatefulSet>::namespaced(cluster.client.clone(), &source.namespace);
        let set = sets.get(&source.name).await.ok();
        arguments.push(format!("--stop-command={}", stop_command(source, set.as_ref())));
    }

    // The password reaches the pod through standard input, which no list of processes shows.
    let input = match &flags.source_auth_file {
        Some(file) => File::open(file).with_context(|| format!("cannot read {}", file.display()))?.into(),
        None => Stdio::null(),
    };
    let mut kubectl = cluster.exec(&pods[0], "promote");
    let status = kubectl
        .args(arguments)
        .args(&flags.arguments)
        .stdin(input)
        .status()
        .await
        .context("cannot run kubectl exec")?;

    if let Some(source) = stopped.filter(|_| status.success() && !flags.confirm.dry_run) {
        let SourceSet { name, namespace, .. } = &source;
        let stopped = stop(cluster, &source, &PatchParams::default()).await;
        stopped.with_context(|| {
            format!(
                "the members are promoted, but statefulset/{name} cannot be stopped; run this command again"
            )
        })?;
        print(&format!(
            "statefulset/{name} in the namespace {namespace} is scaled to 0, and its pods cannot start if it is scaled up again. \
             Its volumes are kept. Remove it from Helm or Git, too\n"
        ))?;
    }
    Ok(exit_code(status))
}

/// Returns the admin ports of the members, under the names in their certificate.
fn admin_ports(ensemble: &CoordinationEnsemble, name: &str, namespace: &str) -> Vec<String> {
    let network = &ensemble.spec.network;
    let (domain, port) = (network.domain(), network.ports.admin);
    let workload = Workload::new(name, ensemble.spec.deployment.as_ref().map(|it| &*it.stateful_set));

    // The last of an even number of replicas has no pod until the ensemble serves by itself.
    let even_replicas = ensemble.spec.membership.even_replicas.unwrap_or(EvenReplicas::HoldAsObserver);
    (0..voters_of(ensemble.spec.replicas.try_into().unwrap_or(0), even_replicas))
        .map(|ordinal| format!("{}.{namespace}.svc.{domain}:{port}", workload.host(ordinal)))
        .collect()
}

/// Returns the flags for the TLS and SASL of the members, as far as the user has given none.
fn access_flags(ensemble: &CoordinationEnsemble, pods: &[Pod], flags: &PromoteFlags) -> Vec<String> {
    let is_given = |flag: &str| flags.arguments.iter().any(|argument| argument.contains(flag));
    let has_tls = pods.iter().all(|pod| has_certificates(&template_of(pod)));
    let has_client_tls = pods.iter().all(|pod| pod_summary::port(pod, SECURE_CLIENT).is_some());
    let accepts_sasl = has_sasl(&ensemble.spec.auth) || pods.iter().all(|pod| has_users(&template_of(pod)));
    let wanted = [
        (has_tls && !is_given("tls-ca"), "--admin-tls-ca", format!("{TLS_PATH}/ca.crt")),
        (has_client_tls, "--standby-tls-dir", TLS_PATH.to_owned()),
        (
            accepts_sasl && !is_given("--sasl-user"),
            "--standby-super-file",
            format!("{IDENTITY_PATH}/superPassword"),
        ),
    ];

    let usable = wanted.into_iter().filter(|(is_needed, flag, _)| *is_needed && !is_given(flag));
    usable.map(|(_, flag, value)| format!("{flag}={value}")).collect()
}

/// Returns the line for a shell that stops the source for good. `set` is `None` if it cannot be read.
fn stop_command(source: &SourceSet, set: Option<&StatefulSet>) -> String {
    let SourceSet { name, service, namespace } = source;
    let hibernate = |name: &str| {
        format!("kubectl scale ens/{name} --namespace {namespace} --replicas=0    # in Helm or Git, too")
    };
    match set.and_then(controller) {
        Some(owner) if owner.kind == "CoordinationEnsemble" => hibernate(&owner.name),
        Some(OwnerReference { kind, name, .. }) => {
            format!("# stop the {kind} {name} in the namespace {namespace} as its operator requires")
        }
        None if set.is_none() && *service == format!("{name}-peers") => hibernate(name),
        None => {
            format!("kubectl patch statefulset/{name} --namespace {namespace} --patch '{}'", stop_patch())
        }
    }
}

fn controller(set: &StatefulSet) -> Option<&OwnerReference> {
    set.owner_references().iter().find(|owner| owner.controller == Some(true))
}

/// Returns the patch that stops a StatefulSet for good. Helm and Argo CD restore its replicas, but keep a field that their
/// manifests do not have, and no pod with a scheduling gate starts.
fn stop_patch() -> Value {
    json!({"spec": {"replicas": 0, "template": {"spec": {"schedulingGates": [{"name": "quorate.dev/replaced"}]}}}})
}

async fn stop(cluster: &Cluster, source: &SourceSet, params: &PatchParams) -> kube::Result<StatefulSet> {
    let sets = Api::<StatefulSet>::namespaced(cluster.client.clone(), &source.namespace);
    sets.patch(&source.name, params, &Patch::Strategic(stop_patch())).await
}

/// Returns the StatefulSet whose pods these servers are: `SET-0.SERVICE[.NAMESPACE…]`. `None` if they have other names.
fn source_set(servers: &[String], own_namespace: &str) -> Option<SourceSet> {
    let set_of = |server: &String| {
        let labels: Vec<&str> = server.split(':').next()?.split('.').collect();
        let (pod, service, namespace) = match labels[..] {
            [pod, service] => (pod, service, own_namespace),
            [pod, service, namespace] | [pod, service, namespace, "svc", ..] => (pod, service, namespace),
            _ => return None,
        };
        let (name, _) = pod.rsplit_once('-').filter(|(_, ordinal)| ordinal.parse::<u32>().is_ok())?;
        Some(SourceSet {
            name: name.to_owned(),
            service: service.to_owned(),
            namespace: namespace.to_owned(),
        })
    };

    let mut sets = servers.iter().map(set_of).collect::<Option<BTreeSet<SourceSet>>>()?;
    sets.pop_first().filter(|_| sets.is_empty())
}

/// Returns the StatefulSet that `--stop` names, if it may be stopped.
async fn check_stop(
    cluster: &Cluster,
    wanted: &str,
    source: Option<&SourceSet>,
) -> anyhow::Result<SourceSet> {
    let Some(("statefulset" | "sts", name)) = wanted.split_once('/') else {
        bail!("--stop {wanted}: expected statefulset/NAME");
    };
    let source = source.filter(|source| source.name == name);
    let source = source
        .with_context(|| format!("--stop {wanted}: spec.bootstrap.follow.servers does not name its pods"))?;

    let sets = Api::<StatefulSet>::namespaced(cluster.client.clone(), &source.namespace);
    let set = sets
        .get(name)
        .await
        .with_context(|| format!("cannot read {wanted} in the namespace {}", source.namespace))?;
    check_set(&set, source).with_context(|| format!("--stop {wanted}"))?;

    // A dry run passes the same authorization and admission as the real patch.
    let tried = stop(cluster, source, &PatchParams::default().dry_run()).await;
    tried.with_context(|| format!("--stop {wanted}: cannot change it"))?;
    Ok(source.clone())
}

fn check_set(set: &StatefulSet, source: &SourceSet) -> anyhow::Result<()> {
    let spec = set.spec.clone().unwrap_or_default();
    ensure!(spec.service_name.as_ref() == Some(&source.service), "its Service is not {}", source.service);
    if let Some(OwnerReference { kind, name, .. }) = controller(set) {
        bail!(
            "the {kind} {name} would start it again: promote without --stop, and then:\n\n  {}",
            stop_command(source, Some(set))
        );
    }
    let when_scaled = spec.persistent_volume_claim_retention_policy.and_then(|policy| policy.when_scaled);
    ensure!(
        when_scaled.as_deref() != Some("Delete"),
        "scaling it down would delete its volumes: set persistentVolumeClaimRetentionPolicy.whenScaled to Retain"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(servers: &[&str]) -> Option<(String, String)> {
        let servers: Vec<String> = servers.iter().map(ToString::to_string).collect();
        source_set(&servers, "own").map(|set| (set.name, set.namespace))
    }

    #[test]
    fn stateful_set_is_derived_from_server_names() {
        let set = |namespace: &str| Some(("a-zk".to_owned(), namespace.to_owned()));
        assert_eq!(found(&["a-zk-0.zk:2888", "a-zk-1.zk"]), set("own"));
        assert_eq!(found(&["a-zk-0.zk.old:2888", "a-zk-1.zk.old.svc.cluster.local:2888"]), set("old"));
        for other in
            [&["a-zk-0.zk", "b-zk-0.zk"][..], &["zk1:2888"], &["10.0.0.1:2888"], &["zk-1.dc.example.com"]]
        {
            assert_eq!(found(other), None, "{other:?}");
        }
    }

    #[test]
    fn stateful_set_is_not_stopped_if_it_would_return_or_lose_its_pvcs() {
        let source =
            SourceSet { name: "zk".to_owned(), service: "zk".to_owned(), namespace: "old".to_owned() };
        let refusal = |metadata, mut spec: serde_json::Value| {
            (spec["selector"], spec["template"]) = (json!({}), json!({}));
            let set =
                serde_json::from_value(json!({"metadata": metadata, "spec": spec})).expect("a StatefulSet");
            check_set(&set, &source).map_or_else(|error| error.to_string(), |()| String::new())
        };
        assert_eq!(refusal(json!({}), json!({"serviceName": "zk"})), "");
        assert!(refusal(json!({}), json!({"serviceName": "other"})).contains("its Service is not zk"));
        let owner = json!({"apiVersion": "v1", "kind": "ZookeeperCluster", "name": "zk", "uid": "1", "controller": true});
        assert!(
            refusal(json!({"ownerReferences": [owner]}), json!({"serviceName": "zk"}))
                .contains("ZookeeperCluster zk")
        );
        let deletes =
            json!({"serviceName": "zk", "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"}});
        assert!(refusal(json!({}), deletes).contains("would delete its volumes"));
    }

    #[test]
    fn source_of_this_operator_is_stopped_by_its_resource() {
        let source = source_set(&["zk-0.zk-peers.old".to_owned()], "own").unwrap();
        let owner = json!({"apiVersion": "v1", "kind": "CoordinationEnsemble", "name": "zk", "uid": "1", "controller": true});
        let managed = serde_json::from_value(json!({"metadata": {"ownerReferences": [owner]}})).unwrap();
        for set in [Some(&managed), None] {
            assert!(
                stop_command(&source, set).starts_with("kubectl scale ens/zk --namespace old --replicas=0")
            );
        }
        assert!(
            stop_command(&source, Some(&StatefulSet::default())).starts_with("kubectl patch statefulset/zk ")
        );
    }
}
