//! `kubectl quorate replace-volume`: gives a member new volumes for those that are lost with their node.
//!
//! Invariants:
//! * the checks read the nodes and ask the members, since the status may be stale;
//! * no data is deleted: a PVC goes only after its PersistentVolume has the policy `Retain`. The others may fail right after
//!   the last check, and after a recovery the old disk may have writes that they lack.
//!
//! See also: the status that advises the command (`status::nodes`).

use anyhow::{Context as _, bail, ensure};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use kube::api::{Api, DeleteParams, Patch, PatchParams, Preconditions};
use serde_json::json;

use super::cluster::Cluster;
use super::confirm::ConfirmFlags;
use super::output::Output;
use super::recover;
use crate::base::ServerId;
use crate::crd::{CoordinationEnsemble, MemberPool};
use crate::observe::local_volume::{self, LocalVolume, OUT_OF_SERVICE, VolumeNodeState};
use crate::plan::volume_replacement;
use crate::workload::Workload;

/// Runs the command.
pub(super) async fn run(
    cluster: &Cluster,
    name: &str,
    pod: &str,
    flags: ConfirmFlags,
    output: Output<'_>,
) -> anyhow::Result<()> {
    let print = output.text();
    let ensemble = cluster.ensemble(name).await?;
    let volumes = lost_volumes(cluster, &ensemble, name, pod).await.context("not replaced")?;
    let (claims, kept): (Vec<&str>, Vec<&str>) = volumes.iter().map(|it| (&*it.claim, &*it.name)).unzip();
    let what = format!("PVC {} of {}", claims.join(" and "), cluster.describe(name));

    // The question may stay open for long.
    flags.ask(&format!("Replace {what}?"))?;
    let confirmed = lost_volumes(cluster, &ensemble, name, pod).await.context("not replaced")?;
    ensure!(confirmed == volumes, "not replaced: the volumes of pod {pod} have changed in the meantime");

    delete_claims(cluster, &ensemble, pod, &volumes, flags).await?;
    output.result(
        &json!({"ensemble": name, "pod": pod, "replaced": claims, "kept": kept, "dryRun": flags.dry_run}),
    )?;
    let kept = kept.join(" and ");
    if flags.dry_run {
        return print(&format!("would replace {what}, and keep PersistentVolume {kept}\n"));
    }
    print(&format!(
        "{pod} gets a new volume once a node fits it, and its data from the others; {}\n\
         The old data stays in PersistentVolume {kept}, with the reclaim policy Retain.\n",
        cluster.status_hint(name)
    ))
}

/// Deletes the PVCs of these volumes and their pod, and keeps the PersistentVolumes.
pub(super) async fn delete_claims(
    cluster: &Cluster,
    ensemble: &CoordinationEnsemble,
    pod: &str,
    volumes: &[LocalVolume],
    flags: ConfirmFlags,
) -> anyhow::Result<()> {
    // A dry run makes the same calls, so that it shows missing rights.
    for volume in volumes {
        retain(cluster, &volume.name, flags).await.with_context(|| {
            format!(
                "not replaced: cannot set the reclaim policy of PersistentVolume {} to Retain",
                volume.name
            )
        })?;
    }
    let params = DeleteParams { dry_run: flags.dry_run, ..DeleteParams::default() };
    let api = Api::<PersistentVolumeClaim>::namespaced(cluster.client.clone(), &cluster.namespace);
    for LocalVolume { claim, claim_uid, .. } in volumes {
        let same = Preconditions { uid: Some(claim_uid.clone()), resource_version: None };
        let deleted = api.delete(claim, &params.clone().preconditions(same)).await;
        deleted.with_context(|| format!("cannot delete PVC {claim}"))?;
    }

    // A StatefulSet creates PVCs along with a pod. For the pod of an application, the operator creates them.
    if ensemble.spec.deployment.is_none() {
        match Api::<Pod>::namespaced(cluster.client.clone(), &cluster.namespace).delete(pod, &params).await {
            Err(kube::Error::Api(status)) if status.is_not_found() => {}
            deleted => drop(deleted.with_context(|| format!("cannot delete pod {pod} after its PVC"))?),
        }
    }
    Ok(())
}

/// Returns the volumes of a pod that are lost and not needed, at least one.
async fn lost_volumes(
    cluster: &Cluster,
    ensemble: &CoordinationEnsemble,
    name: &str,
    pod: &str,
) -> anyhow::Result<Vec<LocalVolume>> {
    let status = ensemble.status.clone().unwrap_or_default();
    let member = status.members.iter().find(|member| member.pod == pod).zip(pod.rsplit_once('-'));
    let (member, (_, ordinal)) =
        member.with_context(|| format!("{name} has no member with the pod {pod}"))?;
    ensure!(member.pool == MemberPool::Voters, "pod {pod} is an observer, and has no PVC");

    let workload = Workload::new(name, ensemble.spec.deployment.as_ref().map(|it| &*it.stateful_set));
    let suffix = format!("{}-{ordinal}", workload.pvc_base_name);
    let volumes = local_volume::of_member(&cluster.client, &cluster.namespace, &suffix).await;
    let volumes = volumes.context("cannot read the volumes and their nodes")?;
    let (lost, others): (Vec<_>, Vec<_>) =
        volumes.into_iter().partition(|it| it.node_state == VolumeNodeState::Gone);
    if lost.is_empty() {
        let LocalVolume { claim, node, .. } =
            others.first().with_context(|| format!("pod {pod} has no volume that is tied to one node"))?;
        bail!("node {node} of PVC {claim} is neither deleted nor tainted with {OUT_OF_SERVICE}");
    }

    let (reports, _) = recover::reports(cluster, ensemble, &status).await;
    ensure!(
        !reports.is_empty(),
        "no member responds; check that they run, and that you may create pods/portforward"
    );
    let reports = reports.iter().map(|(_, report)| (report.id, report)).collect();
    if let Some(why) = volume_replacement::blocker(&reports, ServerId(member.id)) {
        bail!("pod {pod} must keep its PVC: {why}");
    }
    Ok(lost)
}

/// Makes a PersistentVolume outlive its PVC.
async fn retain(cluster: &Cluster, volume: &str, flags: ConfirmFlags) -> anyhow::Result<()> {
    let params = PatchParams { dry_run: flags.dry_run, ..PatchParams::default() };
    let patch = Patch::Merge(json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}}));
    let volume = Api::<PersistentVolume>::all(cluster.client.clone()).patch(volume, &params, &patch).await?;
    let policy = volume.spec.and_then(|spec| spec.persistent_volume_reclaim_policy).unwrap_or_default();
    ensure!(policy == "Retain", "the API server has stored {policy}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::observe::member_report::tests::SAMPLE;
    use crate::tests::mock::merge::merge;
    use crate::tests::mock::{ApiStatus, Fault, Mock};
    use crate::tests::{ENSEMBLE, ensemble};

    const NODE: &str = "/api/v1/nodes/c.example";
    const VOLUME: &str = "/api/v1/persistentvolumes/disk";
    const CLAIM: &str = "/api/v1/namespaces/shop/persistentvolumeclaims/data-zk-2";
    const POD: &str = "/api/v1/namespaces/shop/pods/zk-2";
    const LEADER: &str = "/api/v1/namespaces/shop/pods/zk-0:8080/proxy/v1/member";
    const FOLLOWER: &str = "/api/v1/namespaces/shop/pods/zk-1:8080/proxy/v1/member";

    fn change(mock: &Mock, path: &str, fields: &Value) {
        let mut object = mock.object(path).unwrap_or(json!({}));
        merge(&mut object, fields);
        mock.put(path, object);
    }

    fn tied_to(key: &str, values: &[&str]) -> Value {
        let terms = json!([{"matchExpressions": [{"key": key, "operator": "In", "values": values}]}]);
        json!({"spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": terms}}}})
    }

    fn synced(ids: &[i64]) -> Value {
        json!({"synced": ids.iter().map(|id| json!({"id": id, "role": "", "lag": 0})).collect::<Vec<_>>()})
    }

    /// Returns a cluster in which two members serve, and the node of the third is out of service.
    async fn cluster() -> Mock {
        let mock = Mock::start().await;
        ensemble(&mock, json!({"replicas": 3}));
        let members = [0, 1, 2].map(|at| json!({"id": at + 1, "pod": format!("zk-{at}"), "pool": "Voters"}));
        let config = "server.1=a:2888:3888\nserver.2=b:2888:3888\nserver.3=c:2888:3888";
        let mut report: Value = serde_json::from_str(SAMPLE).unwrap();
        report["config"]["content"] = json!(config);

        for (path, fields) in [
            (ENSEMBLE, json!({"status": {"ensembleId": "e", "members": members}})),
            (LEADER, report.clone()),
            (LEADER, synced(&[1, 2])),
            (FOLLOWER, report),
            (FOLLOWER, json!({"id": 2, "role": "Follower"})),
            (NODE, json!({"metadata": {"labels": {"kubernetes.io/hostname": "c"}}})),
            (NODE, json!({"spec": {"taints": [{"key": OUT_OF_SERVICE, "effect": "NoExecute"}]}})),
            (VOLUME, tied_to("kubernetes.io/hostname", &["c"])),
            (VOLUME, json!({"spec": {"persistentVolumeReclaimPolicy": "Delete"}})),
            (CLAIM, json!({"spec": {"volumeName": "disk"}})),
            (POD, json!({})),
        ] {
            change(&mock, path, &fields);
        }
        mock
    }

    async fn replace(mock: &Mock) -> anyhow::Result<()> {
        let namespace = "shop".to_owned();
        let cluster = Cluster { client: mock.client(), namespace, context: None, api_server: String::new() };
        let output = Output { stdout: &|_| Ok(()), is_json: false };
        run(&cluster, "zk", "zk-2", ConfirmFlags { dry_run: false, yes: true }, output).await
    }

    async fn assert_refused(mock: &Mock, why: &str) {
        let error = format!("{:#}", replace(mock).await.expect_err(why));
        assert!(error.starts_with("not replaced: ") && error.contains(why), "{why}: {error}");
        assert!(mock.take_requests().iter().all(|request| request.verb != "delete"), "{why}");
    }

    #[tokio::test]
    async fn pvc_on_a_tainted_or_deleted_node_is_replaced_and_its_volume_retained() {
        let deleted = cluster().await;
        deleted.remove(NODE);
        for mock in [cluster().await, deleted] {
            replace(&mock).await.unwrap();
            assert_eq!((mock.object(CLAIM), mock.object(POD)), (None, None));
            assert_eq!(mock.object(VOLUME).unwrap()["spec"]["persistentVolumeReclaimPolicy"], "Retain");
        }
    }

    #[tokio::test]
    async fn pvc_stays_unless_every_check_passes() {
        for (path, fields, why) in [
            (ENSEMBLE, json!({"status": {"members": null}}), "no member with the pod"),
            (NODE, json!({"spec": null}), "node c.example of PVC data-zk-2 is neither deleted nor tainted"),
            (VOLUME, tied_to("topology.kubernetes.io/zone", &["empty"]), "no volume that is tied"),
            (VOLUME, tied_to("kubernetes.io/hostname", &["c", "d"]), "no volume that is tied"),
            (FOLLOWER, json!({"leaderId": null}), "only copy"),
            (FOLLOWER, json!({"epoch": 15}), "only copy"),
            (FOLLOWER, json!({"ensembleId": "other"}), "only copy"),
            (FOLLOWER, json!({"disk": {"complete": false}}), "complete disks"),
            (FOLLOWER, json!({"serving": false}), "complete disks"),
            (LEADER, synced(&[1]), "complete disks"),
            (LEADER, synced(&[1, 2, 3]), "still runs"),
            (LEADER, json!({"pendingConfigVersion": "0x5"}), "reconfig"),
        ] {
            let mock = cluster().await;
            change(&mock, path, &fields);
            assert_refused(&mock, why).await;
        }
    }

    #[tokio::test]
    async fn pvc_stays_if_a_check_cannot_run_or_the_volume_is_not_retained() {
        let forbidden = || Fault::Refuse(ApiStatus::new(403, "Forbidden", "no right"));
        for (verb, path, fault, why) in [
            ("list", "nodes", forbidden(), "cannot read"),
            ("get", "proxy", forbidden(), "no member responds"),
            ("patch", VOLUME, forbidden(), "to Retain"),
            ("patch", VOLUME, Fault::Drop(vec!["/spec".to_owned()]), "has stored Delete"),
        ] {
            let mock = cluster().await;
            mock.plant(verb, path, fault);
            assert_refused(&mock, why).await;
        }
    }
}
