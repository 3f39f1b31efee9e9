//! Restores an ensemble whose members must fetch the backup themselves, since no copy would last on their disks, or they could not
//! use one. That needs every disk to be empty.
//!
//! Invariants:
//! * an ensemble with data on any disk is not changed. The operator checks that again.
//!
//! See also: what the operator does with the order (`plan::bootstrap`).

use std::ops::ControlFlow;
use std::time::Duration;

use anyhow::{Context as _, bail};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::{RestoreArgs, has_reason, source, wait_until_serving};
use crate::crd::{ConditionReason, ConditionType, CoordinationEnsemble, RestoreSpec};
use crate::plugin::cluster::Cluster;
use crate::plugin::output::Output;
use crate::plugin::wait;
use crate::render::{RESTORE, max_session_timeout, restore_location};

/// Names the backup in the spec, and waits until the ensemble serves it. `why` is the reason why no data can be replaced.
pub(super) async fn restore(
    cluster: &Cluster,
    ensemble: &CoordinationEnsemble,
    args: &RestoreArgs,
    why: &str,
    output: Output<'_>,
) -> anyhow::Result<()> {
    let (name, flags, print) = (&args.name, args.flags, output.text());
    let status = ensemble.status.clone().unwrap_or_default();

    // The order names one of the empty disks, so that it cannot apply to later ones. After a failed restore, the new
    // order names the same disk as the earlier one.
    let is_lost = has_reason(&status, ConditionType::DisksComplete, ConditionReason::AllDisksLost);
    let has_failed = has_reason(&status, ConditionType::Stalled, ConditionReason::RestoreFailed);
    let earlier =
        ensemble.annotations().get(RESTORE).and_then(|order| order.split(' ').next()).filter(|_| has_failed);
    let voter = status.members.iter().find(|member| member.voting).filter(|_| is_lost);
    let disk = voter.map(|voter| voter.incarnation.as_str()).or(earlier);
    let disk = disk.with_context(|| {
        format!("not restored: not all disks of {name} are known to be empty, and {why}. To restore into a new ensemble, add --to NEW")
    })?;

    if let Some(account) = store_account(ensemble) {
        bail!(
            "not restored: only the service account {account} may read the backups. Set it in pod.serviceAccountName, too"
        );
    }

    let from = source::choose(cluster, ensemble, args.file.as_deref()).await?;
    let restore = RestoreSpec { from, allow_empty: None };
    let (location, described) = (restore_location(&restore), cluster.describe(name));
    cluster.check_change(name).await?;
    let result = |is_serving: bool| json!({"ensemble": name, "from": location, "serving": is_serving, "dryRun": flags.dry_run});
    if flags.dry_run {
        output.result(&result(false))?;
        return print(&format!("would restore {described} from {location}\n"));
    }
    flags.ask(&format!("Restore {described} from {location}?"))?;

    // A holder of a lock has given it up once it has been without the ensemble for its session timeout.
    let lost_ms = status.quorum.since.as_ref().map_or(0, |since| since.0.as_millisecond());
    let end_ms = lost_ms + i64::from(max_session_timeout(&ensemble.spec.config));
    let poll = async || match Timestamp::now().as_millisecond() < end_ms {
        true => Ok(ControlFlow::Continue("the longest session timeout has not passed yet".to_owned())),
        false => Ok(ControlFlow::Break(())),
    };
    wait::until("clients to give up their locks", Duration::MAX, poll).await?;

    let order = format!("{disk} {location}");
    let bootstrap = json!({"restore": restore});
    // A merge patch keeps the fields that it does not name, such as those of another store, so these are set to null.
    let bootstrap = replacement(&json!(ensemble.spec.bootstrap), bootstrap);
    let order = json!({"annotations": {RESTORE: order}});
    cluster.change(name, json!({"metadata": order, "spec": {"bootstrap": bootstrap}})).await?;
    if earlier.is_some() {
        // The status has the old error until the members have tried again.
        output.result(&result(false))?;
        return print(&format!("the members try again; {}\n", cluster.status_hint(name)));
    }
    wait_until_serving(cluster, name, |_| true).await?;
    print(&format!("{name} serves again: restored {location}\n"))?;
    output.result(&result(true))
}

/// Returns the service account by which the Jobs reach the store, if the members have another one.
pub(super) fn store_account(ensemble: &CoordinationEnsemble) -> Option<String> {
    let backup = ensemble.spec.backup.as_ref()?;
    let uses_identity = backup.to.store.url().is_some() && backup.to.store.credentials_secret().is_none();
    let account = backup.pod_overrides.as_ref()?.spec.as_ref()?.service_account_name.clone();
    account
        .filter(|account| uses_identity && ensemble.spec.pod.service_account_name.as_ref() != Some(account))
}

/// Returns a merge patch that turns `old` into `new`.
fn replacement(old: &Value, mut new: Value) -> Value {
    if let (Value::Object(old), Value::Object(new)) = (old, &mut new) {
        for (field, old) in old {
            let value = new.entry(field).or_insert(Value::Null);
            *value = replacement(old, value.take());
        }
    }
    new
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patch_removes_the_fields_of_the_old_source() {
        let old = json!({"follow": {}, "s3": {"url": "old", "endpoint": "old"}});
        let patch = replacement(&old, json!({"s3": {"url": "new"}}));
        assert_eq!(patch, json!({"follow": null, "s3": {"url": "new", "endpoint": null}}));
    }
}
