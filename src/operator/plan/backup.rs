//! Plans the CronJob for backups, the Secret with its credential, and Jobs outside of the schedule.
//!
//! Invariants:
//! * both objects are deleted when the spec has no backups any more, and the backups themselves never;
//! * a Job is started only while no backup is as recent as promised, since each success may push an older backup out;
//! * a Job that may still succeed is not deleted.
//!
//! See also: the content of the objects (`render::backup`).

use super::action::{PlanAction, Reason};
use super::objects::{apply_if_changed, delete, uid};
use super::view::EnsembleView;
use crate::crd::{ConditionReason, ConditionStatus, ConditionType};
use crate::desired_state::Pool;
use crate::object::{ManagedObject, ObjectKey, ObjectKind};
use crate::observe::backup_run::{BackupRun, RunState};
use crate::render;

/// Plans the objects for scheduled backups.
pub fn decide(view: &EnsembleView<'_>) -> Vec<PlanAction> {
    let key = ObjectKey { kind: ObjectKind::CronJob, name: render::backup_name(view.desired) };
    let Some(backup) = &view.desired.spec.backup else {
        let reason = Reason::new("BackupRemoved", "deleting the CronJob for backups: spec.backup is not set");
        // The operator may delete no Secret. Kubernetes deletes this one with the CronJob, if that is still its owner.
        let secret = uid(view, &key).map(|uid| render::backup_secret(view.desired, &view.identity, &uid));
        let secret = secret.filter(|secret| view.observed.objects.contains_key(&secret.key()));
        let adoption = secret.and_then(|secret| apply_if_changed(view, secret));
        return Vec::from_iter(adoption.or_else(|| delete(view, &key, reason)));
    };

    let members = &view.templates(Pool::Voters).stable;
    let template = render::backup_template(view.desired, backup, &view.identity, members);
    let template = view.observed.default_limits.fit(template, &view.desired.spec);
    let schedule = render::backup_schedule(view.desired, backup, &template);
    // The Secret names the CronJob as its owner, so it has to wait for the CronJob's uid.
    let Some(uid) = uid(view, &key) else { return Vec::from_iter(apply_if_changed(view, schedule)) };

    let objects = [schedule.clone(), render::backup_secret(view.desired, &view.identity, &uid)];
    let actions: Vec<PlanAction> =
        objects.into_iter().filter_map(|object| apply_if_changed(view, object)).collect();

    // A Job is started only once both objects match the spec.
    if actions.is_empty() { Vec::from_iter(job(view, &schedule, &uid)) } else { actions }
}

/// Deletes a Job of an earlier spec that blocks the schedule, or starts one that shows whether this spec works.
fn job(view: &EnsembleView<'_>, schedule: &ManagedObject, uid: &str) -> Option<PlanAction> {
    let (runs, hash) = (view.observed.backup_runs.as_ref()?, render::backup_hash(schedule));

    // The CronJob starts no Job while another one is active, so a failing Job of an earlier spec delays the corrected
    // one.
    let blocks = |run: &&BackupRun| {
        run.is_active
            && run.template_hash != hash
            && !matches!(run.state, RunState::Starting | RunState::Running)
    };
    if let Some(BackupRun { name, uid, .. }) = runs.iter().find(blocks) {
        let reason = Reason::new(
            "ReplacingBackup",
            format!("deleting Job {name}: the spec has changed since it started"),
        );
        let object = ObjectKey { kind: ObjectKind::Job, name: name.clone() };
        return Some(PlanAction::Delete { object, uid: uid.clone(), reason });
    }

    // A backup needs members that serve, and its volume. Each template is tried once for an overdue backup, and the schedule does the rest.
    let is_true = |kind| {
        view.observed.status.condition(kind).map(|condition| condition.status == ConditionStatus::True)
    };
    let available = view.observed.status.condition(ConditionType::Available);
    let serves_reads = available
        .is_some_and(|it| it.status == ConditionStatus::True || it.reason == ConditionReason::DiskFull);
    let can_succeed = serves_reads && view.observed.lost_backup_volume.is_none();
    let is_needed = is_true(ConditionType::BackupHealthy) == Some(false) && can_succeed;
    let due_ms = view.observed.status.backup.due_time.as_ref().map_or(0, |due| due.0.as_millisecond());
    let job = is_needed.then(|| render::backup_job(schedule, uid, due_ms))?;

    // An earlier run of this template does not count: a revert brings back the template of the last success.
    let name = job.key().name;
    let is_attempt = |run: &BackupRun| {
        run.is_active || run.name == name || (run.template_hash == hash && run.created_ms >= due_ms)
    };
    (!runs.iter().any(is_attempt)).then(|| PlanAction::Create(Box::new(job)))
}
