//! The administrator's side of `quorate deploy --restore`.
//!
//! See also: the order of the steps (`plan::restore`), what a machine does (`agent::restore`).

use std::io;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, ensure};
use quorate_tools::backup::is_url;
use quorate_tools::backup::restore::Backup;

use super::plan::common_epoch;
use super::run::Run;
use super::state::WantedBackup;
use crate::commands::setup::agent::protocol::{Request, RestoreRequest};
use crate::commands::snapshot::space::tree_bytes;
use crate::runtime::block_on;
use crate::terminal::activity::during;
use crate::terminal::confirm::has_terminal;
use crate::terminal::output::Terminal;

/// The start of 2026, in seconds since 1970.
const YEAR_2026: u64 = 1_767_225_600;

/// A backup that has been loaded without an error.
pub struct CheckedBackup {
    backup: Backup,
    /// Its name and what it holds, in words.
    pub summary: String,
    /// About the size of its snapshot.
    tree_bytes: u64,
    pub wanted: WantedBackup,
}

impl CheckedBackup {
    pub fn read(path: &Path) -> anyhow::Result<CheckedBackup> {
        let is_missing = !is_url(path) && matches!(path.try_exists(), Ok(false));
        ensure!(!is_missing, "cannot find {} on this machine; copy the backup here", path.display());

        let terminal = &Terminal::WarningsOnly;
        during("reading the backup", || {
            let backup = block_on(Backup::fetch(path, terminal))??;
            let loaded = backup.load(terminal)?;
            let id = format!("{}-{:x}", loaded.last_zxid(), loaded.digest);
            let place = path.canonicalize().unwrap_or_else(|_| path.to_owned());
            let directory = (path.is_dir() || backup.path() != path).then(|| place.display().to_string());
            let wanted = WantedBackup { id, directory };
            let summary = format!("{} holds {}", backup.path().display(), loaded.contents());
            Ok(CheckedBackup { backup, summary, tree_bytes: tree_bytes(&loaded), wanted })
        })
    }

    /// Asks for the name of the ensemble whose data will be replaced.
    pub fn confirm(&self, ensemble: &str) -> anyhow::Result<()> {
        ensure!(has_terminal(), "a restore replaces all data of {ensemble}; pass --yes to accept that");
        eprint!(
            "This replaces all data, also tenants and ACLs, and ends all sessions. Type {ensemble} to go on: "
        );
        let typed = io::stdin().lines().next().transpose().context("cannot read standard input")?;
        ensure!(typed.is_some_and(|typed| typed.trim() == ensemble), "that is not the name of the ensemble");
        Ok(())
    }
}

impl Run<'_> {
    pub(super) fn send_backup(&mut self, id: u8) -> anyhow::Result<()> {
        // The name of a snapshot may show its zxid and its compression.
        let checked = self.backup.as_ref().context("no backup is named")?;
        let (file, tree_bytes) = (checked.backup.file(), checked.tree_bytes);
        let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
        self.fleet
            .connection(id)?
            .upload(file, |size| Request::Restore(RestoreRequest::Receive { name, size, tree_bytes }))
    }

    pub(super) fn halt(&mut self, id: u8) -> anyhow::Result<()> {
        self.facts.progress.has_awaited_locks = false;
        let WantedBackup { id: backup, directory } =
            self.goal.restore.clone().context("no backup is named")?;
        self.restore_step(id, RestoreRequest::Halt { backup, directory })
    }

    pub(super) fn preview(&mut self, id: u8) -> anyhow::Result<()> {
        // If most disks are new, none may know the last epoch that clients have seen. Epochs rise more slowly than the time.
        let voters = self.facts.voters(&self.goal);
        let with_data = self.facts.reports().filter(|(id, report)| voters.contains(id) && report.has_data);
        let knows_epoch = 2 * with_data.count() > voters.len();
        let epoch_min =
            if knows_epoch { 0 } else { UNIX_EPOCH.elapsed()?.as_secs().saturating_sub(YEAR_2026) };
        self.restore_step(id, RestoreRequest::Preview { epoch_min: epoch_min.try_into()? })
    }

    pub(super) fn replace(&mut self, id: u8) -> anyhow::Result<()> {
        self.restore_step(
            id,
            RestoreRequest::Replace { epoch: common_epoch(&self.facts).context("no epoch is known")? },
        )
    }

    pub(super) fn await_locks(&mut self) {
        let records = self.facts.reports().filter_map(|(_, report)| report.restore.as_ref());
        let timeout = records.map(|record| record.session_timeout_ms).max().unwrap_or_default();
        std::thread::sleep(Duration::from_millis(timeout));
        self.facts.progress.has_awaited_locks = true;
    }

    pub(super) fn restore_step(&mut self, id: u8, request: RestoreRequest) -> anyhow::Result<()> {
        self.fleet.call(id, &Request::Restore(request))
    }
}
