//! `kubectl quorate restore` restores an ensemble that has lost all of its disks, or prints a new one that begins with a backup.
//!
//! Invariants:
//! * an ensemble with data on any disk is not changed. The operator checks that again.
//!
//! See also: what the operator does with the order (`plan::bootstrap`).

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use kube::runtime::wait::await_condition;
use kube::{Resource as _, ResourceExt as _};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::Print;
use super::cluster::Cluster;
use super::confirm::ConfirmFlags;
use super::output::Output;
use crate::crd::{
    BootstrapSpec, ConditionReason, ConditionStatus, ConditionType, CoordinationEnsemble, RestoreSource,
    RestoreSpec, RestoreVolumeSpec,
};
use crate::render::{RESTORE, VOLUME_PATH, restore_location};

/// How long the command waits for the ensemble to serve again.
const SERVING_WAIT: Duration = Duration::from_secs(600);

/// Restores a backup under the ensemble's own name, and waits until it serves.
pub(super) async fn in_place(
    cluster: &Cluster,
    name: &str,
    file: Option<&str>,
    flags: ConfirmFlags,
    output: Output<'_>,
) -> anyhow::Result<()> {
    let print = output.text();
    let ensemble = cluster.ensemble(name).await?;
    let status = ensemble.status.clone().unwrap_or_default();

    // The order names one of the empty disks, so that it cannot apply to later ones. After a failed restore, the new
    // order names the same disk as the earlier one.
    let is_lost = status
        .condition(ConditionType::DisksComplete)
        .is_some_and(|it| it.reason == ConditionReason::AllDisksLost);
    let has_failed = status
        .condition(ConditionType::Stalled)
        .is_some_and(|it| it.reason == ConditionReason::RestoreFailed);
    let earlier =
        ensemble.annotations().get(RESTORE).and_then(|order| order.split(' ').next()).filter(|_| has_failed);
    let voter = status.members.iter().find(|member| member.voting).filter(|_| is_lost);
    let disk = voter.map(|voter| voter.incarnation.as_str()).or(earlier);
    let disk = disk.with_context(|| {
        format!("not restored: not all disks of {name} are known to be empty. To restore into a new ensemble, add --to NEW")
    })?;

    ensure!(
        ensemble.spec.deployment.is_none(),
        "not restored: the members of {name} run in an application. Add --to NEW"
    );

    if let Some(account) = store_account(&ensemble) {
        bail!(
            "not restored: only the service account {account} may read the backups. Set it in pod.serviceAccountName, too"
        );
    }

    let restore = source(&ensemble, file)?;
    let (location, described) = (restore_location(&restore), cluster.describe(name));
    cluster.check_change(name).await?;
    let result = |is_serving: bool| json!({"ensemble": name, "from": location, "serving": is_serving, "dryRun": flags.dry_run});
    if flags.dry_run {
        output.result(&result(false))?;
        return print(&format!("would restore {described} from {location}\n"));
    }
    flags.ask(&format!("Restore {described} from {location}?"))?;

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
    wait_until_restored(cluster, name, print).await?;
    output.result(&result(true))
}

async fn wait_until_restored(cluster: &Cluster, name: &str, print: &Print) -> anyhow::Result<()> {
    let ended =
        await_condition(cluster.ensembles(), name, |ensemble: Option<&_>| outcome(ensemble).is_some());
    let ended = timeout(SERVING_WAIT, ended).await;
    let ended = ended.with_context(|| format!("{name} does not serve yet; {}", cluster.status_hint(name)))?;
    match outcome(ended.context("cannot watch the ensemble")?.as_ref()).context("the ensemble was deleted")? {
        Ok(restored) => print(&format!("{name} serves again: {restored}\n")),
        Err(error) => {
            bail!("{error}\nCorrect the Secret, or run this command again with --file")
        }
    }
}

/// Returns what was restored, or why that failed; `None` until that is known.
fn outcome(ensemble: Option<&CoordinationEnsemble>) -> Option<Result<String, String>> {
    let status = ensemble?.status.as_ref()?;
    let if_true = |kind| status.condition(kind).filter(|it| it.status == ConditionStatus::True);
    let failure = if_true(ConditionType::Stalled).filter(|it| it.reason == ConditionReason::RestoreFailed);

    // The members serve one reconcile before `Initialized` names the backup.
    let success = if_true(ConditionType::Available).and(if_true(ConditionType::Initialized));
    success.map(|it| Ok(it.message.clone())).or(failure.map(|it| Err(it.message.clone())))
}

/// Returns an ensemble with the same spec that begins with a backup of this one.
pub(super) fn manifest(
    ensemble: &CoordinationEnsemble,
    to: &str,
    file: Option<&str>,
) -> anyhow::Result<String> {
    let (name, mut spec) = (ensemble.name_any(), ensemble.spec.clone());
    spec.bootstrap = BootstrapSpec { restore: Some(source(ensemble, file)?), follow: None };
    spec.pod.service_account_name = store_account(ensemble).or(spec.pod.service_account_name);
    // A hibernated ensemble would restore nothing.
    if spec.replicas == 0 {
        spec.replicas = 3;
    }

    // These fields name objects or hosts of the old ensemble.
    let left_out = [
        ("backup", spec.backup.take().is_some()),
        ("deployment", spec.deployment.take().is_some()),
        ("network.external.hostTemplate", spec.network.external.host_template.take().is_some()),
        ("tls.issuer", spec.tls.issuer.secret_name.is_some()),
    ];
    if spec.tls.issuer.secret_name.is_some() {
        spec.tls.issuer = Default::default();
    }
    let mut text = "# Gets new passwords and a new CA, unless the spec names them.\n".to_owned();
    for (field, _) in left_out.into_iter().filter(|(_, was_set)| *was_set) {
        text += &format!("# Has no spec.{field} yet: that belongs to {name}.\n");
    }

    let resource = json!({
        "apiVersion": CoordinationEnsemble::api_version(&()),
        "kind": CoordinationEnsemble::kind(&()),
        "metadata": {"name": to, "namespace": ensemble.namespace()},
        "spec": without_empty(json!(spec)),
    });
    Ok(text + &serde_saphyr::to_string(&resource).context("cannot write the ensemble")?)
}

/// Returns the backup to restore: `file`, or else the newest of the ensemble, or else the one that it began with.
fn source(ensemble: &CoordinationEnsemble, file: Option<&str>) -> anyhow::Result<RestoreSpec> {
    let (name, spec) = (ensemble.name_any(), &ensemble.spec);
    let scheduled = spec.backup.clone().map(|backup| {
        let volume = backup
            .to
            .volume
            .map(|volume| RestoreVolumeSpec { claim_name: volume.claim_name, path: Some(name.clone()) });
        RestoreSource { store: backup.to.store, volume }
    });
    let from = scheduled.or_else(|| Some(spec.bootstrap.restore.clone()?.from));
    let mut from = from.with_context(|| {
        format!("{name} has neither spec.backup nor spec.bootstrap.restore, which name its backups")
    })?;

    // Beside the backups of another ensemble, the members would refuse to choose one.
    let known = ensemble
        .status
        .as_ref()
        .map(|status| &status.backup)
        .filter(|known| known.newest_foreign_file.is_some());
    if let Some(file) = file.or(known.and_then(|known| known.last_file.as_deref())) {
        from.store.set_url(file);
        // The Job prints the paths at which it has mounted the volume.
        let path = file.strip_prefix(VOLUME_PATH).filter(|path| path.starts_with('/')).unwrap_or(file);
        from.volume.iter_mut().for_each(|volume| volume.path = Some(path.to_owned()));
    }
    Ok(RestoreSpec { from, allow_empty: None })
}

/// Returns the service account by which the Jobs reach the store, if the members have another one.
fn store_account(ensemble: &CoordinationEnsemble) -> Option<String> {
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

/// Removes empty objects, which stand for defaults.
fn without_empty(value: Value) -> Value {
    let Value::Object(fields) = value else { return value };
    let fields = fields.into_iter().map(|(field, value)| (field, without_empty(value)));
    fields.filter(|(_, value)| *value != json!({})).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ensemble(to: Value) -> CoordinationEnsemble {
        let resource = json!({
            "apiVersion": "quorate.dev/v1alpha1", "kind": "CoordinationEnsemble", "metadata": {"name": "main"},
            "spec": {
                "replicas": 5,
                "tls": {"issuer": {"type": "Secret", "secretName": "main-certificate"}},
                "backup": {"schedule": "@daily", "to": to},
            },
        });
        serde_json::from_value(resource).expect("an ensemble")
    }

    #[test]
    fn restore_ends_only_once_the_status_names_the_backup() {
        for (initialized, expected) in [("False", None), ("True", Some(Ok("Initialized".to_owned())))] {
            let conditions = [("Available", "True"), ("Initialized", initialized)].map(|(kind, status)| {
                json!({"type": kind, "status": status, "reason": "", "message": kind,
                       "lastTransitionTime": "2026-01-01T00:00:00Z"})
            });
            let mut resource = ensemble(json!({}));
            resource.status = serde_json::from_value(json!({"conditions": conditions})).unwrap();
            assert_eq!(outcome(Some(&resource)), expected);
        }
    }

    #[test]
    fn restored_manifest_has_the_spec_without_what_belongs_to_the_old_name() {
        let bucket =
            json!({"url": "s3://backups/main", "credentialsSecret": "aws", "endpoint": "http://store"});
        let text = manifest(&ensemble(json!({"s3": bucket})), "other", None).expect("there are backups");
        let new: CoordinationEnsemble = serde_yaml::from_str(&text).expect("an ensemble");
        assert_eq!((new.name_any().as_str(), new.spec.replicas, &new.spec.backup), ("other", 5, &None));
        assert_eq!(json!(new.spec.bootstrap), json!({"restore": {"from": {"s3": bucket}}}));
        assert!(text.contains("no spec.tls.issuer") && !text.contains("main-certificate"), "{text}");
    }

    #[test]
    fn manifest_quotes_strings_that_kubectl_would_read_as_other_types() {
        for value in ["yes", "No", "on", "OFF", "y", "n", "~", "010", "0x1f", "1_000", "1e3"] {
            let mut old = ensemble(json!({"volume": {"claimName": "backups"}}));
            old.spec.pod.labels.insert(value.to_owned(), value.to_owned());
            let text = manifest(&old, "other", None).expect("there are backups").replace('\'', "\"");
            assert!(text.contains(&format!("{value:?}: {value:?}")), "{text}");
        }
    }

    #[test]
    fn patch_removes_the_fields_of_the_old_source() {
        let old = json!({"follow": {}, "s3": {"url": "old", "endpoint": "old"}});
        let patch = replacement(&old, json!({"s3": {"url": "new"}}));
        assert_eq!(patch, json!({"follow": null, "s3": {"url": "new", "endpoint": null}}));
    }

    #[test]
    fn file_replaces_the_url_or_the_path_on_the_volume() {
        let from =
            |to: &Value, file| json!(source(&ensemble(to.clone()), file).expect("there are backups").from);
        let (bucket, volume) =
            (json!({"gcs": {"url": "gs://backups/main"}}), json!({"volume": {"claimName": "backups"}}));
        assert_eq!(from(&bucket, Some("gs://backups/main/one.gz"))["gcs"]["url"], "gs://backups/main/one.gz");
        assert_eq!(from(&volume, None)["volume"]["path"], "main");
        assert_eq!(from(&volume, Some("/backup/main/one.gz"))["volume"]["path"], "/main/one.gz");
    }
}
