//! Finds the backup to restore.

use anyhow::{Context as _, bail};
use kube::ResourceExt as _;

use super::reader::{self, ListedBackup};
use crate::crd::{CoordinationEnsemble, RestoreSource, RestoreVolumeSpec};
use crate::plugin::cluster::Cluster;
use crate::render::VOLUME_PATH;

/// Returns the folder of the scheduled backups, or else what the ensemble began with.
pub(super) fn folder(ensemble: &CoordinationEnsemble) -> anyhow::Result<RestoreSource> {
    let (name, spec) = (ensemble.name_any(), &ensemble.spec);
    let scheduled = spec.backup.clone().map(|backup| {
        let volume = backup
            .to
            .volume
            .map(|volume| RestoreVolumeSpec { claim_name: volume.claim_name, path: Some(name.clone()) });
        RestoreSource { store: backup.to.store, volume }
    });
    let from = scheduled.or_else(|| Some(spec.bootstrap.restore.clone()?.from));
    from.with_context(|| {
        format!("{name} has neither spec.backup nor spec.bootstrap.restore, which name its backups")
    })
}

/// Returns the backup that `--file` names, or else the newest of the ensemble.
pub(super) async fn choose(
    cluster: &Cluster,
    ensemble: &CoordinationEnsemble,
    file: Option<&str>,
) -> anyhow::Result<RestoreSource> {
    let folder = folder(ensemble)?;
    if let Some(name) = file.filter(|file| is_short_name(file)) {
        let backups = reader::list(cluster, ensemble, &folder).await?;
        return Ok(with_file(folder, find(&backups, name)?));
    }

    // Beside the backups of another ensemble, nobody else can tell which is the newest of this one.
    let known = ensemble.status.as_ref().map(|status| &status.backup);
    let newest =
        known.filter(|known| known.newest_foreign_file.is_some()).and_then(|it| it.last_file.as_deref());
    Ok(match file.or(newest) {
        Some(file) => with_file(folder, file),
        None => folder,
    })
}

/// Returns whether a text is the time of a backup, such as `20261224T030000Z`.
fn is_short_name(text: &str) -> bool {
    let parts = text.strip_suffix('Z').and_then(|text| text.split_once('T'));
    parts.is_some_and(|(day, time)| [day, time].concat().bytes().all(|byte| byte.is_ascii_digit()))
}

/// Returns the file of the backup with a short name.
fn find<'a>(backups: &'a [ListedBackup], name: &str) -> anyhow::Result<&'a str> {
    let files: Vec<&str> = backups.iter().filter(|it| it.name == name).map(|it| &*it.file).collect();
    match files[..] {
        [] => bail!("no backup is called {name}; --list shows the names"),
        [file] => Ok(file),
        _ => bail!("several backups are called {name}; pass one of {}", files.join(", ")),
    }
}

fn with_file(mut from: RestoreSource, file: &str) -> RestoreSource {
    from.store.set_url(file);
    // The Jobs print the paths at which they have mounted the volume.
    let path = file.strip_prefix(VOLUME_PATH).filter(|path| path.starts_with('/')).unwrap_or(file);
    from.volume.iter_mut().for_each(|volume| volume.path = Some(path.to_owned()));
    from
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns an ensemble whose backups go to this place.
    pub(in crate::plugin::restore) fn ensemble(to: &Value) -> CoordinationEnsemble {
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
    fn file_replaces_the_url_or_the_path_on_the_volume() {
        let [bucket, volume] =
            [json!({"gcs": {"url": "gs://backups/main"}}), json!({"volume": {"claimName": "backups"}})]
                .map(|to| folder(&ensemble(&to)).expect("there are backups"));
        assert_eq!(
            json!(with_file(bucket, "gs://backups/main/one.gz"))["gcs"]["url"],
            "gs://backups/main/one.gz"
        );
        assert_eq!(json!(volume)["volume"]["path"], "main");
        assert_eq!(json!(with_file(volume, "/backup/main/one.gz"))["volume"]["path"], "/main/one.gz");
    }

    #[test]
    fn short_name_must_match_exactly_one_backup() {
        let (once, twice) = ("20261223T030000Z", "20261224T030000Z");
        let backups = [(once, "a.gz"), (twice, "b.gz"), (twice, "c.gz")].map(|(time, file)| {
            serde_json::from_value(json!({"time": time, "zxid": "0x1", "bytes": 1, "file": file})).unwrap()
        });
        assert!(is_short_name(once) && !is_short_name("main/quorate-20261223T030000Z"));
        assert_eq!(find(&backups, once).unwrap(), "a.gz");
        assert!(find(&backups, twice).unwrap_err().to_string().ends_with("b.gz, c.gz"));
        assert!(find(&backups, "20261225T030000Z").is_err());
    }
}
