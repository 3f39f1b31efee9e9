//! Summarizes the Jobs that take backups. A CronJob records neither their failures nor why they do not start.
//!
//! Invariants:
//! * a backup has succeeded when its container has, even if a sidecar keeps the pod running;
//! * events are read only for a Job that is late.
//!
//! See also: replacing a Job (`plan::backup`), the conditions (`status::backup`).

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod};
use k8s_openapi::jiff::Timestamp;
use kube::{Client, ResourceExt as _};

use crate::api::report::SaveReport;
use crate::observe::observed_state::PodState;
use crate::observe::{pod_diagnostics, pod_summary};
use crate::render::{BACKUP_CONTAINER, TEMPLATE_HASH};

/// Label of a pod with the name of its Job.
pub const JOB_NAME: &str = "batch.kubernetes.io/job-name";
/// Age at which a Job whose container has not started counts as stuck.
const START_MS: i64 = 30_000;

/// A Job that takes a backup.
#[derive(Clone, Debug, PartialEq)]
pub struct BackupRun {
    pub name: String,
    pub uid: String,
    /// Creation time, in milliseconds since 1970.
    pub created_ms: i64,
    /// Hash of its pod template; empty if a stored Job has none.
    pub template_hash: String,
    /// Whether Kubernetes has not ended the Job yet. The CronJob starts no other one until then.
    pub is_active: bool,
    pub state: RunState,
}

/// The progress of a backup.
#[derive(Clone, Debug, PartialEq)]
pub enum RunState {
    Starting,
    /// The container cannot start, for this reason.
    Stuck(String),
    /// The first attempt is running.
    Running,
    /// An attempt has failed with this error, and none has succeeded.
    Failed(String),
    /// The backup was stored and verified at this time. Its report is lost with its pod.
    Succeeded(Timestamp, Option<SaveReport>),
}

impl BackupRun {
    /// Summarizes a Job. `pods` may include those of other Jobs.
    pub async fn read(client: &Client, job: &Job, pods: &[&Pod]) -> BackupRun {
        let name = job.name_any();
        let mut pods: Vec<&Pod> =
            pods.iter().copied().filter(|pod| pod.labels().get(JOB_NAME) == Some(&name)).collect();
        pods.sort_by_key(|pod| pod.creation_timestamp());
        let created_ms = job.creation_timestamp().map_or(0, |time| time.0.as_millisecond());

        // Only events tell of a missing volume, a quota, or a policy that rejects the pod.
        let mut state = state(job, &pods);
        if state == RunState::Starting && Timestamp::now().as_millisecond() - created_ms > START_MS {
            let (kind, object) = pods.last().map_or(("Job", name.clone()), |pod| ("Pod", pod.name_any()));
            let namespace = job.namespace().unwrap_or_default();
            let warning = pod_diagnostics::last_warning(client, &namespace, kind, &object).await;
            state = RunState::Stuck(warning.unwrap_or_else(|| "its pod is pending".to_owned()));
        }

        BackupRun {
            uid: job.uid().unwrap_or_default(),
            template_hash: job.annotations().get(TEMPLATE_HASH).cloned().unwrap_or_default(),
            is_active: end(job, "Complete").or(end(job, "Failed")).is_none(),
            name,
            created_ms,
            state,
        }
    }
}

/// Returns the state of a Job with these pods, oldest first.
fn state(job: &Job, pods: &[&Pod]) -> RunState {
    let exits: Vec<&ContainerStateTerminated> =
        pods.iter().filter_map(|pod| container(pod)?.state.as_ref()?.terminated.as_ref()).collect();

    // The pod of a complete Job may have been deleted.
    let success = exits.iter().find(|exit| exit.exit_code == 0);
    let completed = job.status.as_ref().and_then(|status| status.completion_time.as_ref());
    if let Some(time) = success.and_then(|exit| exit.finished_at.as_ref()).or(completed) {
        let report = success.and_then(|exit| serde_json::from_str(exit.message.as_ref()?).ok());
        return RunState::Succeeded(time.0, report);
    }

    // After a failure, the message of the container is the end of its log.
    let error = |exit: &&ContainerStateTerminated| {
        let line = exit.message.as_deref().and_then(|log| log.trim_end().lines().next_back());
        line.or(exit.reason.as_deref()).map(pod_diagnostics::first_characters)
    };
    if let Some(error) = exits.last().and_then(error).or_else(|| end(job, "Failed")) {
        return RunState::Failed(error);
    }

    match pods.last().map(|pod| pod_summary::state(pod, container(pod))) {
        Some(PodState::Running) => RunState::Running,
        Some(PodState::Unschedulable(reason)) => RunState::Stuck(reason),
        Some(PodState::Stuck(reason, message)) => RunState::Stuck(format!("{reason}: {message}")),
        Some(PodState::Starting | PodState::Terminating) | None => RunState::Starting,
    }
}

fn container(pod: &Pod) -> Option<&ContainerStatus> {
    let containers = pod.status.as_ref()?.container_statuses.as_ref()?;
    containers.iter().find(|container| container.name == BACKUP_CONTAINER)
}

/// Returns the message of the condition with which a Job has ended; `None` if it does not have this one.
fn end(job: &Job, kind: &str) -> Option<String> {
    let conditions = job.status.as_ref()?.conditions.as_ref()?;
    let condition =
        conditions.iter().find(|condition| condition.type_ == kind && condition.status == "True")?;
    Some(condition.message.clone().unwrap_or_default())
}
