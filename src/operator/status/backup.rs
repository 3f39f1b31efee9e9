//! The status of scheduled backups: `status.backup`, and the conditions `BackupHealthy` and `ForeignBackups`.
//!
//! Invariants:
//! * an ensemble without scheduled backups has none of them;
//! * `BackupHealthy` is True only while a verified backup is as recent as the schedule promises, and its volume is not lost.
//!
//! See also: the CronJob (`render::backup`), its Jobs (`backup_run`).

use croner::parser::CronParser;
use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;

use super::conditions::NewCondition;
use crate::api::duration;
use crate::crd::{BackupStatus, ConditionReason, ConditionType};
use crate::object::{ObjectKey, ObjectKind};
use crate::observe::backup_run::{BackupRun, RunState};
use crate::observe::local_volume::LocalVolume;
use crate::plan::{EnsembleView, Reason};
use crate::render;

/// How late a backup may be: while no Job runs, and while its first attempt does.
const START_GRACE_MS: i64 = 120_000;
const RUN_GRACE_MS: i64 = 3_600_000;

/// Returns the last successful backup, and when the next one is due.
pub(super) fn status(view: &EnsembleView<'_>) -> BackupStatus {
    let Some(backup) = &view.desired.spec.backup else { return BackupStatus::default() };
    let key = ObjectKey { kind: ObjectKind::CronJob, name: render::backup_name(view.desired) };
    let schedule =
        view.observed.objects.get(&key).and_then(|json| serde_json::from_value::<CronJob>(json.clone()).ok());
    let CronJob { metadata, status: recorded, .. } = schedule.unwrap_or_default();
    let recorded = recorded.unwrap_or_default();

    // The last status remembers what Jobs have reported that are deleted by now.
    let mut status = view.observed.status.backup.clone();
    for run in runs(view) {
        let RunState::Succeeded(time, report) = &run.state else { continue };
        if let Some(report) = report {
            status.last_file = Some(report.file.clone());
            status.newest_foreign_file.clone_from(&report.newest_foreign);
        }
        status.last_successful_time = status.last_successful_time.max(Some(Time(*time)));
    }

    // A Job does not report its store, so that is the one in the spec when its backup first shows.
    let store = backup.to.volume.as_ref().map(|volume| &volume.claim_name).or(backup.to.store.endpoint());
    let store = Some(store.cloned().unwrap_or_default());
    let is_new = status.last_file != view.observed.status.backup.last_file || status.last_store.is_none();
    if is_new && status.last_file.is_some() {
        status.last_store.clone_from(&store);
    }

    // A backup in an earlier folder or store does not count: a restore would not find it.
    let folder = render::backup_folder(view.desired, backup);
    let is_elsewhere =
        |file: &String| file.rsplit_once('/').is_some_and(|(dir, _)| dir != folder.trim_end_matches('/'));
    if status.last_file.as_ref().is_some_and(|file| is_elsewhere(file) || status.last_store != store) {
        (status.last_successful_time, status.newest_foreign_file) = (None, None);
    } else if view.observed.backup_runs.is_none() || status.last_successful_time.is_none() {
        status.last_successful_time = status.last_successful_time.max(recorded.last_successful_time);
    }

    // A CronJob records no run that it has missed, and may be gone, so the time comes from the spec. Its status
    // helps only with an expression that Kubernetes accepts and our parser does not.
    status.last_schedule_time = recorded.last_schedule_time;
    status.due_time = match &status.last_successful_time {
        _ if view.desired.size == 0 => None,
        None => metadata.creation_timestamp,
        Some(last) => next_run(&backup.schedule, last.0)
            .or_else(|| status.last_schedule_time.clone().filter(|scheduled| scheduled > last)),
    };
    status
}

/// Returns the first time of a schedule after `last`.
fn next_run(schedule: &str, last: Timestamp) -> Option<Time> {
    if let Some(interval) = schedule.strip_prefix("@every ") {
        return last.checked_add(duration::parse(interval)?).ok().map(Time);
    }

    let cron = CronParser::builder().sloppy_ranges(true).build().parse(schedule).ok()?;
    let next =
        cron.find_next_occurrence(&chrono::DateTime::from_timestamp(last.as_second(), 0)?, false).ok()?;
    Timestamp::from_second(next.timestamp()).ok().map(Time)
}

fn runs<'a>(view: &EnsembleView<'a>) -> &'a [BackupRun] {
    view.observed.backup_runs.as_deref().unwrap_or_default()
}

/// Returns the conditions. A hibernated ensemble has no schedule, and so promises nothing.
pub(super) fn conditions(view: &EnsembleView<'_>) -> Vec<NewCondition> {
    if view.desired.spec.backup.is_none() {
        return Vec::new();
    }
    let status = status(view);
    let health = (view.desired.size > 0).then(|| health(view, &status));
    health.into_iter().chain(foreign(view, &status)).collect()
}

fn health(view: &EnsembleView<'_>, status: &BackupStatus) -> NewCondition {
    let last_ms = status.last_successful_time.as_ref().map(|time| time.0.as_millisecond());
    let last = match &status.last_successful_time {
        Some(time) => format!("the last backup is from {}", time.0),
        None => "there is no backup yet".to_owned(),
    };

    if let Some(text) = lost_volume(view, last_ms) {
        return NewCondition::no(ConditionType::BackupHealthy, ConditionReason::VolumeLost.name(), text);
    }

    // A failure counts until a backup succeeds, also while the next Job runs.
    let problem = |run: &BackupRun| match &run.state {
        RunState::Stuck(reason) => {
            Some(Reason::new("JobCannotStart", format!("Job {} cannot start: {reason}", run.name)))
        }
        RunState::Failed(error) => {
            Some(Reason::new("BackupFailed", format!("Job {} failed: {error}", run.name)))
        }
        RunState::Starting | RunState::Running | RunState::Succeeded(..) => None,
    };
    let is_relevant = |run: &&BackupRun| run.is_active || Some(run.created_ms) >= last_ms;
    let problem = runs(view).iter().rev().filter(is_relevant).find_map(problem);
    let running = runs(view).iter().find(|run| run.state == RunState::Running);

    let grace_ms = match (&problem, running) {
        (Some(_), _) => 0,
        (None, Some(_)) => RUN_GRACE_MS,
        (None, None) => START_GRACE_MS,
    };
    let is_late =
        status.due_time.as_ref().is_some_and(|due| view.now_ms >= due.0.as_millisecond() + grace_ms);

    let Reason { code, text } = match (problem, running) {
        (Some(problem), _) => Reason { text: format!("{last}; {}", problem.text), ..problem },
        _ if last_ms.is_none() => Reason::new("NoBackupYet", last),
        _ if !is_late => Reason::new("AsScheduled", last),
        (None, Some(run)) => {
            Reason::new("BackupOverdue", format!("{last}; Job {} is still running", run.name))
        }
        (None, None) => {
            let name = render::backup_name(view.desired);
            Reason::new(
                "BackupOverdue",
                format!("{last}; no Job runs: see `kubectl describe cronjob {name}`"),
            )
        }
    };

    match last_ms.is_some() && !is_late {
        true => NewCondition::yes(ConditionType::BackupHealthy, "AsScheduled", text),
        false => NewCondition::no(ConditionType::BackupHealthy, code, text),
    }
}

/// Returns a message from the loss of the backups' volume until the next backup: a new PVC has none of the old ones.
fn lost_volume(view: &EnsembleView<'_>, last_ms: Option<i64>) -> Option<String> {
    if let Some(LocalVolume { claim, node, .. }) = &view.observed.lost_backup_volume {
        return Some(format!(
            "the backups are in PVC {claim} on node {node}, which is deleted or out of service, so none can be taken or \
             restored; bring the node back, or name a new PVC or a bucket in backup.to"
        ));
    }

    let before = view.observed.status.condition(ConditionType::BackupHealthy)?;
    let is_replaced = last_ms >= Some(before.last_transition_time.0.as_millisecond());
    (before.reason == ConditionReason::VolumeLost && !is_replaced).then(|| {
        format!(
            "no backup has succeeded since the volume with the backups was lost; if this lasts, run \
             `kubectl quorate backup {} -n {}`",
            view.desired.name, view.desired.namespace
        )
    })
}

/// Returns `ForeignBackups`; `None` before a Job has looked at the folder.
fn foreign(view: &EnsembleView<'_>, status: &BackupStatus) -> Option<NewCondition> {
    status.last_file.as_ref()?;
    let Some(file) = &status.newest_foreign_file else {
        return Some(NewCondition::no(
            ConditionType::ForeignBackups,
            "NoneFound",
            "the folder has no backups of other ensembles",
        ));
    };
    let text = format!(
        "the folder has backups of another ensemble, which are never deleted. If this ensemble should have their data, create \
         one with the newest in bootstrap.restore: kubectl quorate restore -n {} {} --to NEW --file {file}",
        view.desired.namespace, view.desired.name
    );
    Some(NewCondition::yes(ConditionType::ForeignBackups, "OtherEnsemble", text))
}
