//! Reads backups in a Job, which can run wherever their volume is, and has the credentials of their store.
//!
//! Invariants:
//! * the Job only reads, and is deleted afterwards, also if this command is killed;
//! * the content of a backup never appears in a log.

use anyhow::{Context as _, bail};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, PodTemplateSpec};
use kube::api::Api;
use kube::{Resource as _, ResourceExt as _};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::api::restore::VerifiedBackup;
use crate::crd::{CoordinationEnsemble, RestoreSource};
use crate::object::typed;
use crate::observe::backup_run::RunState;
use crate::plugin::cluster::Cluster;
use crate::plugin::job::{JobProgress, StartedJob};
use crate::plugin::output::print_stderr;
use crate::render;

/// The time after which a Job ends that no command has deleted, in seconds.
const DEADLINE_SECONDS: u32 = 7_200;

/// A line of `quorate snapshot list --json`.
#[derive(Deserialize, Serialize)]
pub(super) struct ListedBackup {
    /// The short name, which is its time.
    #[serde(alias = "time")]
    pub(super) name: String,
    pub(super) zxid: String,
    pub(super) bytes: u64,
    pub(super) ensemble: Option<String>,
    pub(super) file: String,
}

/// Returns the backups in a folder, oldest first.
pub(super) async fn list(
    cluster: &Cluster,
    ensemble: &CoordinationEnsemble,
    folder: &RestoreSource,
) -> anyhow::Result<Vec<ListedBackup>> {
    let job = start(cluster, ensemble, folder, &["snapshot", "list", "--json"]).await?;
    let ended = job.follow(|_| false).await;
    job.delete().await;
    Ok(results(&succeeded(ended?).context("cannot list the backups")?.log))
}

/// Loads a backup as a member would. Then calls `with_backup` with the pod that has its content.
pub(super) async fn verify<T>(
    cluster: &Cluster,
    ensemble: &CoordinationEnsemble,
    from: &RestoreSource,
    with_backup: impl AsyncFnOnce(&Pod, &VerifiedBackup) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    print_stderr("verifying the backup\n");
    let job = start(cluster, ensemble, from, &["snapshot", "stage", "verify"]).await?;
    job.delete_on_signal();
    let outcome = async {
        let progress = job.follow(|log| !results::<VerifiedBackup>(log).is_empty()).await?;
        let JobProgress { pod, log, .. } =
            succeeded(progress).context("not restored: the backup is not usable")?;
        let (pod, backup) = pod.zip(results(&log).pop()).context("the Job has ended without a result")?;

        // Such as ACLs that the backup lacks.
        log.lines().filter(|line| !line.starts_with('{')).for_each(|line| print_stderr(&format!("{line}\n")));
        with_backup(&pod, &backup).await
    }
    .await;
    job.delete().await;
    outcome
}

/// Starts a Job that runs a command of `quorate` with the path of `from`.
async fn start<'a>(
    cluster: &'a Cluster,
    ensemble: &CoordinationEnsemble,
    from: &RestoreSource,
    command: &[&str],
) -> anyhow::Result<StartedJob<'a>> {
    let (name, members) = (ensemble.name_any(), member_template(cluster, ensemble).await?);
    let template = render::reader_template(&name, &ensemble.spec, &members, from, command);
    let job: Job = typed(json!({
        "metadata": {
            "generateName": format!("{name}-restore-"),
            // Otherwise it would get the labels of its pod, and count as a backup.
            "labels": {"app.kubernetes.io/name": "quorate-restore"},
            "ownerReferences": Vec::from_iter(ensemble.owner_ref(&())),
        },
        "spec": {
            "backoffLimit": 0,
            "activeDeadlineSeconds": DEADLINE_SECONDS,
            "ttlSecondsAfterFinished": 60,
            "template": template,
        },
    }));
    StartedJob::create(cluster, &job).await
}

/// Returns the stable template of the members, whose image, resources and nodes are known to work.
async fn member_template(
    cluster: &Cluster,
    ensemble: &CoordinationEnsemble,
) -> anyhow::Result<PodTemplateSpec> {
    let (client, namespace, name) = (cluster.client.clone(), &cluster.namespace, ensemble.name_any());
    let object = match ensemble.spec.deployment {
        None => Api::<StatefulSet>::namespaced(client, namespace).get(&name).await.map(|set| json!(set)),
        Some(_) => {
            let maps = Api::<ConfigMap>::namespaced(client, namespace);
            maps.get(&format!("{name}-config")).await.map(|map| json!(map))
        }
    };
    let object = object.context("cannot read the template of the members")?;
    render::member_template(&object).context("the operator has not stored the template of the members yet")
}

fn succeeded(progress: JobProgress) -> anyhow::Result<JobProgress> {
    match &progress.state {
        RunState::Failed(error) | RunState::Stuck(error) => {
            bail!("{}", error.trim_start_matches("quorate: "))
        }
        RunState::Starting | RunState::Running | RunState::Succeeded(..) => Ok(progress),
    }
}

/// Parses the lines of JSON in a log, which may also have warnings.
fn results<T: DeserializeOwned>(log: &str) -> Vec<T> {
    log.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}
