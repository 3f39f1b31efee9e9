//! Plans the CronJob for backups, and the Secret with its credential.
//!
//! Invariants:
//! * both objects are deleted when the spec has no backups any more, and the backups themselves never.
//!
//! See also: the content of the objects (`render::backup`).

use super::action::{PlanAction, Reason};
use super::objects::{apply_if_changed, delete, uid};
use super::view::EnsembleView;
use crate::object::{ObjectKey, ObjectKind};
use crate::render;

/// Plans the objects for scheduled backups.
pub fn decide(view: &EnsembleView<'_>) -> Vec<PlanAction> {
    let key = ObjectKey { kind: ObjectKind::CronJob, name: render::backup_name(view.desired) };
    let Some(backup) = &view.desired.spec.backup else {
        let reason = Reason::new("BackupRemoved", "deleting the CronJob for backups: spec.backup is not set");
        return delete(view, &key, reason).into_iter().collect();
    };
    let secret = uid(view, &key).map(|job| render::backup_secret(view.desired, &view.identity, &job));
    let objects = std::iter::once(render::backup_job(view.desired, backup)).chain(secret);
    objects.filter_map(|object| apply_if_changed(view, object)).collect()
}
