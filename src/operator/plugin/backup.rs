//! `kubectl quorate backup` takes a backup outside of the schedule.
//!
//! Invariants:
//! * the Job belongs to the CronJob, which deletes it and shows it as the last backup.
//!
//! See also: the CronJob (`render::backup`).

use std::time::Duration;

use anyhow::{Context as _, bail};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, ListParams, LogParams, PostParams};
use kube::{Resource as _, ResourceExt as _};

use super::cluster::Cluster;
use super::output::Output;
use crate::observe::backup_run::{BackupRun, JOB_NAME, RunState};
use crate::render::BACKUP_CONTAINER;

/// Interval at which the Job is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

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
    let jobs = Api::<Job>::namespaced(cluster.client.clone(), &cluster.namespace);
    let job = jobs.create(&PostParams::default(), &job).await.context("cannot create the Job")?.name_any();

    let pods = Api::<Pod>::namespaced(cluster.client.clone(), &cluster.namespace);
    let selector = ListParams::default().labels(&format!("{JOB_NAME}={job}"));
    let mut obstacle = String::new();
    let (state, attempts) = loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let current = jobs.get_opt(&job).await.context("cannot read the Job")?;
        let current =
            current.with_context(|| format!("the Job {job} was deleted; {}", cluster.status_hint(name)))?;
        let attempts = pods.list(&selector).await.context("cannot list the pods of the Job")?.items;

        let run = BackupRun::read(&cluster.client, &current, &Vec::from_iter(&attempts)).await;
        // A failed attempt is not the end: the Job tries again for as long as it is active.
        match run.state {
            RunState::Succeeded(..) => break (run.state, attempts),
            _ if !run.is_active => break (run.state, attempts),
            RunState::Stuck(reason) if reason != obstacle => {
                print(&format!("waiting for the Job {job}, which cannot start: {reason}\n"))?;
                obstacle = reason;
            }
            RunState::Starting | RunState::Stuck(_) | RunState::Running | RunState::Failed(_) => {}
        }
    };

    // The log of the last attempt has the name of the backup, or the error.
    if let Some(pod) = attempts.iter().max_by_key(|pod| pod.creation_timestamp()) {
        let params = LogParams { container: Some(BACKUP_CONTAINER.to_owned()), ..LogParams::default() };
        print(&pods.logs(&pod.name_any(), &params).await.context("cannot read the log of the Job")?)?;
    }
    let RunState::Succeeded(_, report) = state else { bail!("the Job {job} failed") };
    output.result(&serde_json::json!({"ensemble": name, "job": job, "backup": report}))
}
