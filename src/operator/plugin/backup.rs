//! `kubectl quorate backup` takes a backup outside of the schedule, and `restore` prints an ensemble that begins with one.
//!
//! In: the CronJob of an ensemble, or its spec. Out: a Job like those of the CronJob, and its log; a resource as YAML.
//!
//! Invariants:
//! * the Job belongs to the CronJob, which deletes it and shows it as the last backup.
//!
//! See also: the CronJob (`render::backup`).

use anyhow::{Context as _, bail};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, ListParams, LogParams, PostParams};
use kube::runtime::wait::await_condition;
use kube::{Resource as _, ResourceExt as _};
use serde_json::{Value, json};

use super::Print;
use super::cluster::Cluster;
use crate::crd::{
    BackupTarget, BootstrapSpec, BucketSpec, CoordinationEnsemble, RestoreSource, RestoreSpec,
    RestoreVolumeSpec,
};
use crate::render::VOLUME_PATH;

/// Starts a Job, waits for its end, and prints what it has printed.
pub(super) async fn take(cluster: &Cluster, name: &str, print: &Print) -> anyhow::Result<()> {
    if cluster.ensemble(name).await?.spec.backup.is_none() {
        bail!("{name} has no spec.backup, which names the folder; `quorate snapshot save` needs none");
    }

    let schedules = Api::<CronJob>::namespaced(cluster.client.clone(), &cluster.namespace);
    let schedule = schedules.get_opt(&format!("{name}-backup")).await.context("cannot read the CronJob")?;
    let schedule =
        schedule.with_context(|| format!("the operator has not created the CronJob {name}-backup yet"))?;

    // The Job is a run of the CronJob, which owns it, so that it has the same credential and is deleted with it.
    let template = schedule.spec.clone().unwrap_or_default().job_template;
    let mut metadata = template.metadata.unwrap_or_default();
    metadata.name = Some(format!("{name}-backup-{}", Timestamp::now().as_second()));
    metadata.owner_references = schedule.controller_owner_ref(&()).map(|owner| vec![owner]);
    let job = Job { metadata, spec: template.spec, status: None };
    let jobs = Api::<Job>::namespaced(cluster.client.clone(), &cluster.namespace);
    let job = jobs.create(&PostParams::default(), &job).await.context("cannot create the Job")?.name_any();

    let ended = await_condition(jobs, &job, |job: Option<&Job>| outcome(job).is_some());
    let ended = ended.await.context("cannot wait for the Job")?;
    print(&log(cluster, &job).await?)?;
    match outcome(ended.as_ref()) {
        Some("Complete") => Ok(()),
        _ => bail!("the Job {job} failed"),
    }
}

/// Returns the condition with which a Job has ended; `None` while it runs.
fn outcome(job: Option<&Job>) -> Option<&str> {
    let Some(job) = job else { return Some("Deleted") };
    let mut conditions = job.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let ended =
        conditions.find(|one| one.status == "True" && ["Complete", "Failed"].contains(&one.type_.as_str()));
    ended.map(|condition| condition.type_.as_str())
}

/// Returns the log of the Job's last pod.
async fn log(cluster: &Cluster, job: &str) -> anyhow::Result<String> {
    let pods = Api::<Pod>::namespaced(cluster.client.clone(), &cluster.namespace);
    let own = ListParams::default().labels(&format!("batch.kubernetes.io/job-name={job}"));
    let pods_of_job = pods.list(&own).await.context("cannot list the pods of the Job")?.items;
    let last = pods_of_job.iter().max_by_key(|pod| pod.creation_timestamp());
    let Some(pod) = last else { return Ok(String::new()) };
    pods.logs(&pod.name_any(), &LogParams::default()).await.context("cannot read the log of the Job")
}

/// Returns an ensemble with the same spec that begins with a backup of this one.
pub(super) fn restored(
    ensemble: &CoordinationEnsemble,
    to: &str,
    file: Option<String>,
) -> anyhow::Result<String> {
    let name = ensemble.name_any();
    let mut spec = ensemble.spec.clone();
    let BackupTarget { s3, volume } =
        spec.backup.take().with_context(|| format!("{name} has no spec.backup, which names its backups"))?.to;
    let s3 = s3.map(|s3| BucketSpec { url: file.clone().unwrap_or(s3.url), ..s3 });
    // The Job prints the paths at which it has mounted the volume.
    let path = file.map_or(name.clone(), |file| file.trim_start_matches(VOLUME_PATH).to_owned());
    let volume = volume.map(|volume| RestoreVolumeSpec { claim_name: volume.claim_name, path: Some(path) });
    let restore = RestoreSpec { from: RestoreSource { s3, volume } };
    spec.bootstrap = BootstrapSpec { restore: Some(restore), ..BootstrapSpec::default() };
    let resource = json!({
        "apiVersion": CoordinationEnsemble::api_version(&()),
        "kind": CoordinationEnsemble::kind(&()),
        "metadata": {"name": to, "namespace": ensemble.namespace()},
        "spec": without_empty(json!(spec)),
    });
    let note = format!("# Has no spec.backup yet: the folder of {name} must not be used by two ensembles.\n");
    Ok(note + &serde_yaml::to_string(&resource).context("cannot write the ensemble")?)
}

/// Removes empty objects, which stand for defaults.
fn without_empty(value: Value) -> Value {
    let Value::Object(fields) = value else { return value };
    let fields = fields.into_iter().map(|(field, value)| (field, without_empty(value)));
    fields.filter(|(_, value)| *value != json!({})).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_ensemble_has_the_spec_of_the_old_one_and_its_backup() {
        let bucket =
            json!({"url": "s3://backups/main", "credentialsSecret": "aws", "endpoint": "http://store"});
        let ensemble = |to: Value| -> CoordinationEnsemble {
            let resource = json!({
                "apiVersion": "quorate.dev/v1alpha1", "kind": "CoordinationEnsemble", "metadata": {"name": "main"},
                "spec": {"replicas": 5, "backup": {"schedule": "@daily", "to": to}},
            });
            serde_json::from_value(resource).expect("an ensemble")
        };
        let text = restored(&ensemble(json!({"s3": bucket})), "other", None).expect("there are backups");
        let new: CoordinationEnsemble = serde_yaml::from_str(&text).expect("an ensemble");
        assert_eq!((new.name_any().as_str(), new.spec.replicas, &new.spec.backup), ("other", 5, &None));
        assert_eq!(json!(new.spec.bootstrap), json!({"restore": {"from": {"s3": bucket}}}));
        let file = "s3://backups/main/quorate-20261224T181843Z-0x100001f96.gz".to_owned();
        let text = restored(&ensemble(json!({"s3": bucket})), "other", Some(file.clone())).expect("a file");
        assert!(text.contains(&file), "{text}");
        let volume = json!({"volume": {"claimName": "backups"}});
        for (file, path) in [(None, "main"), (Some("/backup/main/one.gz".to_owned()), "/main/one.gz")] {
            let text = restored(&ensemble(volume.clone()), "other", file).expect("a volume");
            assert!(
                text.contains("claimName: backups") && text.contains(&format!("path: {path}\n")),
                "{text}"
            );
        }
    }
}
