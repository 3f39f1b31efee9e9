//! Restores a backup on a stopped server, or on a running standalone one.
//!
//! Invariants:
//! * the tree of a running member of an ensemble is never replaced, neither of Quorate nor of Apache ZooKeeper;
//! * nothing is restored while another member serves.
//!
//! See also: the steps for an ensemble (`restore_steps`).

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use anyhow::{Context as _, bail, ensure};
use hyper::body::Bytes;
use quorate_base::{Epoch, LineageId};
use quorate_storage::copy::{UNCOMPRESSED_BYTES_MAX, uncompressed};
use quorate_storage::restore::{Restored, epoch_after};
use quorate_storage::{Error, FileSystem, Layout};

use super::bucket::is_url;
use super::folder::{BackupFolder, LocalFile, TempFile};
use super::missing_acls::warn_of_lost_acls;
use super::restore_steps::RestoreSteps;
use super::stopped_server;
use crate::admin_port::AdminPort;
use crate::environment::Console;
use crate::peers::{KnownPeers, Peers};
use quorate_api::recovery::{Mode, Sessions};
use quorate_api::report::STANDBY_RESTORE;
use quorate_client::transport::Transport;
use quorate_datadir::member_disk::{MemberDisk, RestoreOptions, SavedTree};
use quorate_datadir::snapshot::{Loaded, load_checked};

/// The result of a restore on running servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreOutcome {
    /// The server is restored, or would be without a dry run.
    Restored,
    /// Nothing was restored, since the servers are an ensemble. The steps for that were printed.
    StepsPrinted,
}

/// A backup whose content is in a local file.
pub struct Backup {
    /// Its path or URL, for messages.
    path: PathBuf,
    local: LocalFile,
    /// The line that says where it was found; `None` if the administrator has named a local file.
    origin: Option<String>,
}

impl Backup {
    /// Fetches the backup in a file or an object, the newest one in a folder, or the data of a stopped server below a directory.
    pub async fn fetch(path: &Path, console: &dyn Console) -> anyhow::Result<Backup> {
        if let Some((folder, name)) = BackupFolder::of_backup(path).await? {
            let path = PathBuf::from(folder.path_of(&name));
            let origin = format!("found {}", path.display());
            console.print(&origin)?;
            return Ok(Backup { path, local: folder.local(&name).await?, origin: Some(origin) });
        }

        if !path.is_dir() {
            return Ok(Backup {
                path: path.to_owned(),
                local: LocalFile::Own(path.to_owned()),
                origin: None,
            });
        }

        let copy = TempFile::of(&std::env::temp_dir().join("backup.gz"))?;
        let found = stopped_server::find(path, console)?;
        found.save(&copy.0, console)?;
        Ok(Backup { path: path.to_owned(), local: LocalFile::Copy(copy), origin: Some(found.origin()) })
    }

    /// Returns its path or URL.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the file with its content.
    pub fn file(&self) -> &Path {
        self.local.path()
    }

    /// Builds the tree, and warns of what the backup lacks.
    pub fn load(&self, console: &dyn Console) -> Result<Loaded, Error> {
        // The name of a temporary copy would mean nothing to the administrator.
        let damaged = |offset, what| Error::Damaged { path: self.path.clone(), offset, what };
        let loaded = match load_checked(self.local.path()) {
            Err(Error::Damaged { offset, what, .. }) => return Err(damaged(offset, what)),
            loaded => loaded?,
        };

        warn_of_lost_acls(&loaded.tree, console);
        if loaded.is_fuzzy() {
            console.warn(&format!(
                "{} is a fuzzy snapshot, which contains its last txns only in part; a backup by `quorate snapshot save` from a \
                 Quorate server is exact",
                self.path.display()
            ));
        }
        Ok(loaded)
    }

    /// Checks that a stopped server can be restored, and that no other member contradicts it. Returns the first epoch.
    pub async fn check_stopped(
        loaded: &mut Loaded,
        layout: &Layout,
        options: RestoreOptions,
        (known, transport): (KnownPeers, &Transport),
        console: &dyn Console,
    ) -> anyhow::Result<Epoch> {
        let saved = SavedTree { last: loaded.last_zxid(), digest: loaded.digest };
        let member = MemberDisk { disk: Arc::new(FileSystem), layout: layout.clone() };
        let (zxid, history) = member.preview_restore(&mut loaded.tree, saved, options)?;
        check_peers(&known.ask(transport, console).await?, zxid.epoch(), history)?;
        Ok(zxid.epoch())
    }

    /// Replaces the history in the directories of a stopped server. Returns where the backup was found, and what it holds.
    pub fn restore_stopped(
        &self,
        mut loaded: Loaded,
        layout: &Layout,
        options: RestoreOptions,
        console: &dyn Console,
    ) -> anyhow::Result<String> {
        let restored = Backup::write(&mut loaded, layout, options)?;
        self.report(&loaded, &restored, options, console)
    }

    /// Like [`Backup::restore_stopped`], without any output.
    pub fn write(loaded: &mut Loaded, layout: &Layout, options: RestoreOptions) -> Result<Restored, Error> {
        let saved = SavedTree { last: loaded.last_zxid(), digest: loaded.digest };
        let member = MemberDisk { disk: Arc::new(FileSystem), layout: layout.clone() };
        member.restore(&mut loaded.tree, saved, options)
    }

    /// Prints the result of [`Backup::write`]. Returns where the backup was found, and what it holds.
    pub fn report(
        &self,
        loaded: &Loaded,
        restored: &Restored,
        options: RestoreOptions,
        console: &dyn Console,
    ) -> anyhow::Result<String> {
        let holds = format!("{} holds {}", restored.snapshot.display(), loaded.contents());
        console.print(&holds)?;
        for path in &restored.renamed {
            console.print(&format!("kept: {}", path.display()))?;
        }
        if !restored.renamed.is_empty() {
            console.print("`quorate snapshot restore --undo` brings the old data back")?;
        }
        console.print(&format!("lineage: {}, which must be the same on every member", restored.history))?;
        if options.epoch.is_none() {
            // Even the default is named: 0.6.0 on another host would keep the sessions, and compute another lineage.
            let sessions = if options.end_sessions { "--end-sessions" } else { "--keep-sessions" };
            console.print(&format!(
                "if this server is a member of an ensemble, restore every other member with {sessions} --epoch {} before \
                 starting any",
                restored.zxid.epoch()
            ))?;
        }
        Ok(self.origin.as_ref().map_or(String::new(), |origin| format!("{origin}; ")) + &holds)
    }

    /// Restores a running standalone server. For members of an ensemble, prints the steps instead. `confirm` is the
    /// last check, and gets the server and what the backup holds.
    pub async fn restore_running(
        &self,
        loaded: Loaded,
        ports: &[AdminPort],
        mode: Mode,
        confirm: impl AsyncFnOnce(&AdminPort, &str) -> anyhow::Result<()>,
        console: &dyn Console,
    ) -> anyhow::Result<RestoreOutcome> {
        let (holds, epoch) = (loaded.contents(), loaded.last_zxid().epoch());

        let (mut is_quorate, mut in_upload) = (false, Sessions::End);
        for port in ports {
            let report = port.member().await;
            ensure!(
                !report.as_ref().is_some_and(|report| report.is_standby()),
                "not restored: {STANDBY_RESTORE}"
            );
            is_quorate = report.is_some();

            // Apache ZooKeeper and 0.6.0 keep the sessions of an upload. Later servers end them, and derive the lineage
            // from the unchanged backup.
            if report.is_some_and(|report| !report.version.starts_with("0.6.")) {
                in_upload = Sessions::Keep;
            }
        }

        if let Some(ensemble) = RestoreSteps::ask(ports, console).await? {
            // The commands are run in other directories.
            let path = match is_url(&self.path) {
                true => self.path.clone(),
                false => std::path::absolute(&self.path).unwrap_or_else(|_| self.path.clone()),
            };
            console.print(&ensemble.steps(&path, epoch))?;
            return Ok(RestoreOutcome::StepsPrinted);
        }
        let [port] = ports else {
            bail!("standalone servers are restored one at a time; give one with --admin")
        };

        // The tree is freed before the whole file may be read into memory.
        let file = self.local.path();
        let content = loaded
            .into_upload(in_upload)
            .map_or_else(|| fs::read(file), Ok)
            .and_then(|content| uncompressed(&Bytes::from(content)));
        let content = content.with_context(|| format!("cannot read {}", file.display()))?;
        ensure!(
            content.len() as u64 <= UNCOMPRESSED_BYTES_MAX,
            "{} is too large for a running server; stop the server, and restore with --config or --container",
            file.display()
        );

        // The credential is checked first, since a refused upload shows only as a broken connection. Apache ZooKeeper
        // is not asked: it would count the check against its rate limit.
        if is_quorate {
            port.check_restore().await?;
        } else if mode == Mode::DryRun {
            console.warn("Apache ZooKeeper cannot check the credential without a restore");
        }

        confirm(port, &holds).await?;
        if mode == Mode::DryRun {
            console.print(&format!("ready: {} would hold {holds}", port.host))?;
            return Ok(RestoreOutcome::Restored);
        }

        port.restore(content).await?;
        if is_quorate {
            console.warn("the old data is kept: on the stopped server, `quorate snapshot restore --undo` brings it back");
        }
        console.print(&format!(
            "{} holds {holds}; all sessions have ended, and its clients reconnect",
            port.host
        ))?;
        Ok(RestoreOutcome::Restored)
    }
}

/// Checks that no member serves, and that the restored history would win against those of the members that run.
fn check_peers(peers: &Peers, epoch: Epoch, history: LineageId) -> anyhow::Result<()> {
    if let Some((id, address)) = peers.serving_member() {
        bail!(
            "not restored: server {id} serves at {address}. Stop every member first. If the others are restored already, just \
             start this server: it gets the data from their leader"
        );
    }
    if let Some((id, address)) = peers.unlocked_server() {
        bail!("not restored: server {id} still runs at {address}; stop it first");
    }

    // A member that runs with other data must lose the election, so the restored epoch has to be above its own. A
    // member with the same history is restored already.
    let reports = peers.running().filter_map(|(reply, _)| Some((reply, reply.info.report.as_ref()?)));
    for (reply, report) in reports.filter(|(reply, _)| reply.info.lineage() != Some(&history.to_string())) {
        let reached = Epoch(report.accepted_epoch);
        ensure!(
            reached < epoch,
            "not restored: server {} at {} has other data in epoch {reached}. Stop it, and restore every member from the same \
             backup, with --epoch {}",
            report.id,
            reply.address,
            epoch_after(reached).unwrap_or(reached)
        );
    }
    Ok(())
}

/// Returns whether a restore has failed for lack of free space, for a temporary copy or for the data itself.
pub fn is_disk_full(error: &anyhow::Error) -> bool {
    use io::ErrorKind::{QuotaExceeded, StorageFull};
    error.downcast_ref().is_some_and(Error::is_full)
        || matches!(error.downcast_ref().map(io::Error::kind), Some(StorageFull | QuotaExceeded))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_disk_is_recognized_by_kind_and_not_by_text() {
        let of_download = |kind| anyhow::Error::new(io::Error::from(kind)).context("write").context("read");
        let of_data = |kind| {
            let source = Arc::new(io::Error::from(kind));
            anyhow::Error::new(Error::Io { operation: "write", path: PathBuf::new(), source })
        };
        for error in [of_download, of_data] {
            assert!(is_disk_full(&error(io::ErrorKind::StorageFull)));
            assert!(is_disk_full(&error(io::ErrorKind::QuotaExceeded)));
            assert!(!is_disk_full(&error(io::ErrorKind::PermissionDenied)));
        }
        let no_room = Error::NoRoom { dir: PathBuf::new(), snapshot_bytes: 2, missing_bytes: 1 };
        assert!(is_disk_full(&no_room.into()));
        assert!(!is_disk_full(&anyhow::anyhow!("the store replied 507: No space left on device")));
    }
}
