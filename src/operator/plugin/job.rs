//! Starts a Job that works with the backups, and follows it.
//!
//! See also: the states of such a Job (`observe::backup_run`).

use std::ops::ControlFlow;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::{Api, DeleteParams, ListParams, LogParams, PostParams};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

use super::cluster::Cluster;
use super::wait;
use crate::observe::backup_run::{BackupRun, JOB_NAME, RunState};
use crate::render::BACKUP_CONTAINER;

/// How long a Job may be unable to start. A new node, or moving a volume to another one, takes some minutes.
const START_TIMEOUT: Duration = Duration::from_secs(600);
/// How long an interrupted command tries to delete its Job.
const DELETE_TIMEOUT: Duration = Duration::from_secs(5);

/// A Job that this command has created.
pub(super) struct StartedJob<'a> {
    cluster: &'a Cluster,
    pub(super) name: String,
}

/// The state of a Job, with the pod and the log of its last attempt.
pub(super) struct JobProgress {
    pub(super) state: RunState,
    pub(super) pod: Option<Pod>,
    /// Empty until the container has started.
    pub(super) log: String,
}

impl<'a> StartedJob<'a> {
    pub(super) async fn create(cluster: &'a Cluster, job: &Job) -> anyhow::Result<StartedJob<'a>> {
        let jobs = Api::<Job>::namespaced(cluster.client.clone(), &cluster.namespace);
        let job = jobs.create(&PostParams::default(), job).await.context("cannot create the Job")?;
        Ok(StartedJob { cluster, name: job.name_any() })
    }

    /// Waits until the Job has ended, or its log satisfies `is_done`.
    pub(super) async fn follow(&self, is_done: impl Fn(&str) -> bool) -> anyhow::Result<JobProgress> {
        let (name, started) = (&self.name, Instant::now());
        let poll = async || {
            let (progress, is_active) = self.read().await?;
            Ok(ControlFlow::Continue(match &progress.state {
                RunState::Succeeded(..) => return Ok(ControlFlow::Break(progress)),
                _ if !is_active || is_done(&progress.log) => return Ok(ControlFlow::Break(progress)),
                RunState::Stuck(reason) if started.elapsed() > START_TIMEOUT => {
                    bail!("the Job {name} cannot start: {reason}")
                }
                RunState::Stuck(reason) => format!("it cannot start: {reason}"),
                RunState::Starting => "it is starting".to_owned(),
                RunState::Running => "it is running".to_owned(),
                // The Job tries again for as long as it is active.
                RunState::Failed(error) => format!("an attempt has failed: {error}"),
            }))
        };
        wait::until(&format!("the Job {name}"), Duration::MAX, poll).await
    }

    /// Deletes the Job and its pods. If that fails, its own time limits do it.
    pub(super) async fn delete(self) {
        drop(self.jobs().delete(&self.name, &DeleteParams::background()).await);
    }

    /// From now on, Ctrl-C and SIGTERM delete the Job before they end this process.
    pub(super) fn delete_on_signal(&self) {
        let mut delete =
            self.cluster.kubectl(["delete", "job", &self.name, "--ignore-not-found", "--wait=false"]);
        delete.stdout(Stdio::null());

        // It has its own thread, since a question to the user blocks this one.
        let watch = async move {
            let (mut interrupt, mut terminate) =
                (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
            let received = tokio::select! {
                _ = interrupt.recv() => SignalKind::interrupt(),
                _ = terminate.recv() => SignalKind::terminate(),
            };
            drop(tokio::time::timeout(DELETE_TIMEOUT, delete.status()).await);
            std::process::exit(128 + received.as_raw_value())
        };
        std::thread::spawn(|| super::block_on::<()>(watch));
    }

    /// Returns the progress, and whether the Job is still active.
    async fn read(&self) -> anyhow::Result<(JobProgress, bool)> {
        let Cluster { client, namespace, .. } = self.cluster;
        let job = self.jobs().get_opt(&self.name).await.context("cannot read the Job")?;
        let job = job.with_context(|| format!("the Job {} was deleted", self.name))?;
        let pods = Api::<Pod>::namespaced(client.clone(), namespace);
        let selector = ListParams::default().labels(&format!("{JOB_NAME}={}", self.name));
        let attempts = pods.list(&selector).await.context("cannot list the pods of the Job")?.items;
        let BackupRun { state, is_active, .. } =
            BackupRun::read(client, &job, &Vec::from_iter(&attempts)).await;

        let pod = attempts.into_iter().max_by_key(|pod| pod.creation_timestamp());
        let params = LogParams { container: Some(BACKUP_CONTAINER.to_owned()), ..LogParams::default() };
        let log = match (&pod, &state) {
            (Some(pod), RunState::Running | RunState::Succeeded(..)) => {
                pods.logs(&pod.name_any(), &params).await.context("cannot read the log of the Job")?
            }
            // The next attempt may not have a log yet, and the state has the error.
            (Some(pod), RunState::Failed(_)) => pods.logs(&pod.name_any(), &params).await.unwrap_or_default(),
            (None, _) | (_, RunState::Starting | RunState::Stuck(_)) => String::new(),
        };
        Ok((JobProgress { state, pod, log }, is_active))
    }

    fn jobs(&self) -> Api<Job> {
        Api::namespaced(self.cluster.client.clone(), &self.cluster.namespace)
    }
}
