//! `kubectl quorate backup` takes a backup outside of the schedule.
//!
//! Invariants:
//! * the Job belongs to the CronJob, which deletes it and shows it as the last backup.
//!
//! See also: the CronJob (`render::backup`).

use anyhow::{Context as _, bail};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::jiff::Timestamp;
use kube::Resource as _;
use kube::api::Api;

use super::cluster::Cluster;
use super::job::{JobProgress, StartedJob};
use super::output::Output;
use crate::observe::backup_run::RunState;

/// Starts a Job, waits for its end, and prints what it has printed.
pub(super) async fn take(cluster: &Cluster, name: &str, output: Output<'_>) -> anyhow::Result<()> {
    let print = output.text();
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
    let started = StartedJob::create(cluster, &job).await?;

    // The log of the last attempt has the name of the backup, or the error.
    let (JobProgress { state, log, .. }, job) = (started.follow(|_| false).await?, &started.name);
    print(&log)?;
    let RunState::Succeeded(_, report) = state else { bail!("the Job {job} failed") };
    output.result(&serde_json::json!({"ensemble": name, "job": job, "backup": report}))
}
