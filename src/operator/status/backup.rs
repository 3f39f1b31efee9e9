//! The status of scheduled backups: the condition `BackupHealthy`, and `status.backup`.
//!
//! Invariants:
//! * an ensemble without scheduled backups has neither.
//!
//! See also: the CronJob (`render::backup`).

use k8s_openapi::api::batch::v1::CronJobStatus;

use super::conditions::NewCondition;
use crate::crd::BackupStatus;
use crate::object::{ObjectKey, ObjectKind};
use crate::plan::EnsembleView;
use crate::render;

/// Returns the state of the CronJob; `None` without scheduled backups.
fn job_status(view: &EnsembleView<'_>) -> Option<CronJobStatus> {
    view.desired.spec.backup.as_ref()?;
    let key = ObjectKey { kind: ObjectKind::CronJob, name: render::backup_name(view.desired) };
    let status = view.observed.objects.get(&key).and_then(|job| job.get("status")).cloned();
    Some(status.and_then(|status| serde_json::from_value(status).ok()).unwrap_or_default())
}

/// Returns the times of the last backups.
pub(super) fn status(view: &EnsembleView<'_>) -> BackupStatus {
    let job = job_status(view).unwrap_or_default();
    BackupStatus {
        last_successful_time: job.last_successful_time,
        last_schedule_time: job.last_schedule_time,
    }
}

/// Returns whether the last scheduled backup has succeeded.
pub(super) fn condition(view: &EnsembleView<'_>) -> Option<NewCondition> {
    let job = job_status(view)?;
    let name = render::backup_name(view.desired);

    // 1041+ A CronJob records no failures. A run that was scheduled after the last success, and is over, has failed.
    let is_running = job.active.is_some_and(|active| !active.is_empty());
    let (scheduled, succeeded) = (job.last_schedule_time, job.last_successful_time);
    if !is_running && scheduled > succeeded {
        let last = succeeded.map_or_else(
            || "there is none yet".to_owned(),
            |time| format!("the last one is from {}", time.0),
        );
        let text = format!(
            "the last scheduled backup failed, and {last}; see `kubectl logs -l {}={} --tail=-1`",
            render::BACKUP_OF,
            view.desired.name
        );
        return Some(NewCondition::no("BackupHealthy", "BackupFailed", text));
    }

    let text = match succeeded {
        Some(_) => "the last backup succeeded".to_owned(),
        None => format!("CronJob {name} has not taken a backup yet"),
    };
    Some(NewCondition::yes("BackupHealthy", "AsScheduled", text))
}
