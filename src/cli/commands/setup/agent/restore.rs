//! The steps of a restore on one machine.
//!
//! Invariants:
//! * from its stop until all members have the restored data, systemd refuses to start the server, also after a reboot;
//! * the installed program writes the data, since that is the one to read it.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::connection::receive;
use super::due_steps::{DueSteps, Step};
use super::protocol::{RestoreRecord, RestoreRequest};
use super::requests::installed_config;
use super::service::{Service, systemctl};
use super::trial::Trial;
use crate::commands::setup::files;
use crate::commands::setup::folders::CONFIG;
use crate::commands::setup::install::{DROP_INS, PROGRAM};
use crate::commands::setup::member_dirs::{MemberDirs, create_dir};
use crate::commands::setup::settings::{CONFIG_DIR, session_timeout_max};
use crate::commands::snapshot::space::{DATA_BYTES_MIN, check_space};

const RECORD: &str = "/etc/quorate/.setup/restore.json";
/// The addition to the unit that prevents a start. No path has a file below /dev/null.
const BARRIER: &str = "quorate-restore.conf";
const BARRIER_TEXT: &str = "\
# The server must not start before `quorate deploy --restore` has finished.
[Unit]
AssertPathExists=/dev/null/unfinished-restore
";
/// Has the backup while the agent runs.
const BACKUP_DIR: &str = "/var/lib/quorate-restore";

/// The backup that the agent has received.
#[derive(Default)]
pub struct Restore {
    file: Option<PathBuf>,
}

impl Drop for Restore {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(BACKUP_DIR));
    }
}

impl Restore {
    pub fn has_backup(&self) -> bool {
        self.file.is_some()
    }

    pub fn on_request(&mut self, request: RestoreRequest, input: &mut dyn Read) -> anyhow::Result<()> {
        match request {
            RestoreRequest::Receive { name, size, tree_bytes } => {
                let path =
                    Path::new(BACKUP_DIR).join(Path::new(&name).file_name().context("no name of a file")?);
                let dir = DirBuilder::new().recursive(true).mode(0o700).create(BACKUP_DIR);
                let file = dir.and_then(|()| File::create(&path));
                receive(input, size, file.as_ref().map_err(|error| io::Error::from(error.kind())))
                    .with_context(|| format!("cannot write {}", path.display()))?;
                check_space(
                    &MemberDirs::of(&installed_config()?, Path::new("/")).data,
                    tree_bytes + DATA_BYTES_MIN,
                )?;
                self.file = Some(path);
                Ok(())
            }
            RestoreRequest::Halt { backup, directory } => halt(backup, directory),
            RestoreRequest::Preview { epoch_min } => {
                let result = self.run(&["--dry-run", "--min-epoch", &epoch_min.to_string()])?;
                let epoch = serde_json::from_value(result["epoch"].clone())?;
                update(|record| record.epoch_min = Some(epoch))
            }
            RestoreRequest::Replace { epoch } => {
                let result = self.run(&["--yes", "--epoch", &epoch.to_string()])?;
                let lineage = serde_json::from_value(result["history"].clone())?;
                update(|record| record.result = Some((epoch, lineage)))
            }
            RestoreRequest::Release => {
                update(|record| record.is_released = true)?;
                DueSteps::record(&[Step::LoadUnit])?;
                files::remove(&barrier())?;
                Service::query()?.refresh()
            }
            RestoreRequest::Forget => files::remove(Path::new(RECORD)),
        }
    }

    /// Runs `quorate snapshot restore` with these options, and returns its result.
    fn run(&self, options: &[&str]) -> anyhow::Result<Value> {
        let mut command = Command::new(PROGRAM);
        command.args(["snapshot", "restore", "--end-sessions", "--json"]).args(options);
        command.arg("--config").arg(Path::new(CONFIG_DIR).join(CONFIG));
        let output = command.arg(self.file.as_ref().context("the backup is missing")?).output()?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{}", error.lines().next_back().unwrap_or("the restore has failed"));
        serde_json::from_slice(&output.stdout).context("cannot read the result of the restore")
    }
}

/// Returns the record of the last restore, unless that is complete, or somebody has removed its barrier to give it up.
pub fn read_record() -> anyhow::Result<Option<RestoreRecord>> {
    if !Path::new(RECORD).exists() {
        return Ok(None);
    }
    let record: RestoreRecord = files::read_json(Path::new(RECORD))?;
    if barrier().exists() {
        return Ok(Some(RestoreRecord { is_released: false, ..record }));
    }
    Ok(Some(record).filter(|record| record.is_released))
}

/// Notes that the server has been started.
pub fn on_start() -> anyhow::Result<()> {
    if read_record()?.is_some() { update(|record| record.owes_start = false) } else { Ok(()) }
}

fn halt(backup: String, directory: Option<String>) -> anyhow::Result<()> {
    let (earlier, timeout) = (read_record()?.unwrap_or_default(), session_timeout_max(&installed_config()?));
    let record = RestoreRecord {
        backup,
        directory,
        owes_start: earlier.owes_start || Service::query()?.state.is_active(),
        session_timeout_ms: earlier.session_timeout_ms.max(timeout.0),
        ..RestoreRecord::default()
    };

    files::write_json(Path::new(RECORD), &record)?;
    create_dir(&Path::new("/").join(DROP_INS), 0o755, None, None)?;
    files::write_as(&barrier(), BARRIER_TEXT.as_bytes(), 0o644, None)?;
    systemctl(&["stop", "quorate"])?;
    systemctl(&["daemon-reload"])?;
    Trial::keep()
}

fn update(change: impl FnOnce(&mut RestoreRecord)) -> anyhow::Result<()> {
    let mut record = read_record()?.context("no restore has begun on this machine")?;
    change(&mut record);
    files::write_json(Path::new(RECORD), &record)
}

fn barrier() -> PathBuf {
    Path::new("/").join(DROP_INS).join(BARRIER)
}
