//! Writes an ensemble with the spec of another one, which begins with a backup of that one.

use anyhow::Context as _;
use kube::{Resource as _, ResourceExt as _};
use serde_json::{Value, json};

use super::fetched::store_account;
use crate::crd::{BootstrapSpec, CoordinationEnsemble, RestoreSource, RestoreSpec};

/// Returns the new ensemble `to` as YAML, and notes for the user.
pub(super) fn manifest(
    ensemble: &CoordinationEnsemble,
    to: &str,
    from: RestoreSource,
) -> anyhow::Result<(String, Vec<String>)> {
    let (name, mut spec) = (ensemble.name_any(), ensemble.spec.clone());
    spec.bootstrap = BootstrapSpec { restore: Some(RestoreSpec { from, allow_empty: None }), follow: None };
    spec.pod.service_account_name = store_account(ensemble).or(spec.pod.service_account_name);
    spec.network = ensemble.network_with_same_reach();
    // A hibernated ensemble would restore nothing.
    if spec.replicas == 0 {
        spec.replicas = 3;
    }

    let mut notes = vec![
        format!(
            "{name} must stop serving before applications use {to}, or a lock can have a holder in each. Unless this is a \
             rehearsal, stop the applications, and run: kubectl scale -n {} ens/{name} --replicas=0",
            ensemble.namespace().unwrap_or_default()
        ),
        format!("{to} gets new passwords and a new CA, unless the spec names them"),
    ];

    // On a volume, the folder has the ensemble's name anyway.
    if let Some(backup) = &mut spec.backup {
        let url = backup.to.store.url().map(|url| own_folder(url, &name, to));
        url.iter().for_each(|url| backup.to.store.set_url(url));
        let folder = url.unwrap_or_else(|| format!("the folder {to} on the same volume"));
        notes.push(format!("{to} keeps the schedule of the backups, and saves them to {folder}"));
    }

    // These fields name objects or hosts of the old ensemble.
    let left_out = [
        ("deployment", spec.deployment.take().is_some()),
        ("network.external.hostTemplate", spec.network.external.host_template.take().is_some()),
        ("tls.issuer", spec.tls.issuer.secret_name.is_some()),
    ];
    if spec.tls.issuer.secret_name.is_some() {
        spec.tls.issuer = Default::default();
    }
    for (field, _) in left_out.into_iter().filter(|(_, was_set)| *was_set) {
        notes.push(format!("{to} has no spec.{field} yet: that belongs to {name}"));
    }

    let resource = json!({
        "apiVersion": CoordinationEnsemble::api_version(&()),
        "kind": CoordinationEnsemble::kind(&()),
        "metadata": {"name": to, "namespace": ensemble.namespace()},
        "spec": without_empty(json!(spec)),
    });
    Ok((serde_saphyr::to_string(&resource).context("cannot write the ensemble")?, notes))
}

/// Returns the folder of the ensemble `new`, beside the folder of `old` in the same bucket.
fn own_folder(url: &str, old: &str, new: &str) -> String {
    let url = url.trim_end_matches('/');
    match url.rsplit_once('/') {
        Some((scheme, _)) if scheme.ends_with('/') => format!("{url}/{new}"),
        Some((parent, last)) if last == old => format!("{parent}/{new}"),
        Some(_) | None => format!("{url}-{new}"),
    }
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
    use crate::plugin::restore::source::folder;
    use crate::plugin::restore::source::tests::ensemble;

    fn restored(old: &CoordinationEnsemble) -> (String, Vec<String>) {
        manifest(old, "other", folder(old).expect("there are backups")).unwrap()
    }

    #[test]
    fn restored_manifest_keeps_the_schedule_but_not_what_belongs_to_the_old_name() {
        let bucket =
            |url| json!({"s3": {"url": url, "credentialsSecret": "aws", "endpoint": "http://store"}});
        let (text, notes) = restored(&ensemble(&bucket("s3://backups/main")));
        let new: CoordinationEnsemble = serde_yaml::from_str(&text).expect("an ensemble");
        assert_eq!((new.name_any().as_str(), new.spec.replicas), ("other", 5));
        assert_eq!(json!(new.spec.backup), json!({"schedule": "@daily", "to": bucket("s3://backups/other")}));
        assert_eq!(json!(new.spec.bootstrap), json!({"restore": {"from": bucket("s3://backups/main")}}));
        assert!(!text.contains("main-certificate") && !text.contains('#'), "{text}");
        assert!(
            notes[0].starts_with("main must stop serving") && notes.concat().contains("no spec.tls.issuer")
        );
    }

    #[test]
    fn new_folder_is_in_the_same_bucket_and_never_the_old_one() {
        for (old, new) in [
            ("s3://main", "s3://main/other"),
            ("gs://b/zk/main/", "gs://b/zk/other"),
            ("az://b/other", "az://b/other-other"),
        ] {
            assert_eq!(own_folder(old, "main", "other"), new);
        }
    }

    #[test]
    fn manifest_quotes_strings_that_kubectl_would_read_as_other_types() {
        for value in ["yes", "No", "on", "OFF", "y", "n", "~", "010", "0x1f", "1_000", "1e3"] {
            let mut old = ensemble(&json!({"volume": {"claimName": "backups"}}));
            old.spec.pod.labels.insert(value.to_owned(), value.to_owned());
            let text = restored(&old).0.replace('\'', "\"");
            assert!(text.contains(&format!("{value:?}: {value:?}")), "{text}");
        }
    }
}
