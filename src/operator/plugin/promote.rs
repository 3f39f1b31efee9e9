//! `kubectl quorate promote`: runs `quorate promote` in a member's pod, and stops the old ensemble on request.
//!
//! In: an ensemble that follows another one, the StatefulSet of that one. Out: the promotion, a StatefulSet without pods.
//!
//! Invariants:
//! * only a StatefulSet whose pods are in `bootstrap.follow.servers` is stopped, and only after the promotion;
//! * stopping deletes no volume.
//!
//! See also: the promotion itself (`admin::promote`).

use std::collections::BTreeSet;
use std::fs::File;
use std::process::{ExitCode, Stdio};

use anyhow::{Context as _, bail, ensure};
use k8s_openapi::api::apps::v1::StatefulSet;
use kube::ResourceExt as _;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;

use super::Print;
use super::args::PromoteFlags;
use super::cluster::{Cluster, exit_code};
use crate::render::IDENTITY_PATH;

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
    let source = source_set(&follow.servers, &cluster.namespace);
    let stopped = match &flags.stop {
        Some(wanted) => Some(check_stop(cluster, wanted, source.as_ref()).await?),
        None => None,
    };
    let port = ensemble.spec.network.ports.admin;
    let ports: Vec<String> =
        (0..ensemble.spec.replicas).map(|ordinal| format!("{name}-{ordinal}.{name}-peers:{port}")).collect();
    let mut arguments =
        vec![format!("--admin={}", ports.join(",")), format!("--auth-file={IDENTITY_PATH}/adminToken")];
    let switches = [
        (flags.force, "--force"),
        (flags.dry_run, "--dry-run"),
        (flags.no_reconfig, "--no-reconfig"),
        (flags.abandon_clients, "--abandon-clients"),
        (flags.source_auth_file.is_some(), "--source-auth-file=/dev/stdin"),
        (stopped.is_some(), "--stops-source"),
    ];
    arguments.extend(switches.into_iter().filter(|(is_set, _)| *is_set).map(|(_, switch)| switch.to_owned()));
    arguments.extend(source.map(|SourceSet { name, namespace, .. }| {
        format!("--stop-command=kubectl scale statefulset/{name} --replicas=0 --namespace {namespace}")
    }));
    // The password reaches the pod through standard input, which no list of processes shows.
    let input = match &flags.source_auth_file {
        Some(file) => File::open(file).with_context(|| format!("cannot read {}", file.display()))?.into(),
        None => Stdio::null(),
    };
    let mut kubectl = cluster.exec(&cluster.running_member(name).await?, "promote");
    let status = kubectl
        .args(arguments)
        .args(&flags.arguments)
        .stdin(input)
        .status()
        .await
        .context("cannot run kubectl exec")?;
    if let Some(SourceSet { name, namespace, .. }) = stopped.filter(|_| status.success() && !flags.dry_run) {
        let sets = Api::<StatefulSet>::namespaced(cluster.client.clone(), &namespace);
        let scale = Patch::Merge(json!({"spec": {"replicas": 0}}));
        let scaled = sets.patch_scale(&name, &PatchParams::default(), &scale).await;
        scaled
            .with_context(|| format!("the members are promoted, but statefulset/{name} cannot be stopped"))?;
        print(&format!(
            "statefulset/{name} in the namespace {namespace} is scaled to 0. Its volumes are kept\n"
        ))?;
    }
    Ok(exit_code(status))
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
    Ok(source.clone())
}

fn check_set(set: &StatefulSet, source: &SourceSet) -> anyhow::Result<()> {
    let spec = set.spec.clone().unwrap_or_default();
    ensure!(spec.service_name.as_ref() == Some(&source.service), "its Service is not {}", source.service);
    if let Some(owner) = set.owner_references().iter().find(|owner| owner.controller == Some(true)) {
        bail!(
            "the {} {} would start it again: promote without --stop, and stop that instead",
            owner.kind,
            owner.name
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
}
