//! `quorate snapshot stage`: the steps that `kubectl quorate restore` runs in pods, whose image has no other program.
//!
//! Invariants:
//! * a staged backup is complete and durable, and has the checksum of a file that was loaded without an error;
//! * no step changes the data of a server, which may be running.
//!
//! See also: the order that follows (`api::restore`).

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use quorate_api::restore::{STAGE_DIR, VerifiedBackup, is_checksum};
use quorate_base::Epoch;
use quorate_security::hex;
use quorate_storage::FileSystem;
use quorate_storage::undo_restore::UndoState;
use quorate_tools::backup::restore::Backup;
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::space::{DATA_BYTES_MIN, check_space, tree_bytes};
use crate::commands::data_dirs::{DataDirArgs, Purpose};
use crate::runtime::call;
use crate::terminal::output::{Terminal, say};

/// The age at which no order can still need a staged backup.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 3_600);

/// A step of `kubectl quorate restore`.
#[derive(Debug, clap::Subcommand)]
pub enum StageCommand {
    /// Fetch and load a backup, describe it as JSON, and keep its content until this process is killed.
    Verify {
        /// A backup, or a folder with backups.
        source: PathBuf,
    },
    /// Copy a file to standard output.
    Send {
        /// The file that `verify` has named.
        file: PathBuf,
    },
    /// Store the backup on standard input.
    Receive {
        /// The server's dataDir.
        data_dir: PathBuf,
        /// The output of `verify`.
        backup: String,
    },
    /// Print whether an undo would leave this disk with the data from before a restore.
    HasOldData {
        /// The first epoch of the restore.
        since: u32,
        #[command(flatten)]
        directories: DataDirArgs,
    },
}

/// Runs a step.
pub fn run(command: &StageCommand) -> anyhow::Result<ExitCode> {
    match command {
        StageCommand::Verify { source } => {
            let backup = call(Backup::fetch(source, &Terminal::WarningsOnly))?;
            say!("{}", json!(verify(&backup)?))?;
            loop {
                std::thread::park();
            }
        }
        StageCommand::Send { file } => {
            let mut out = io::stdout().lock();
            let sent = File::open(file).and_then(|mut file| io::copy(&mut file, &mut out));
            sent.and_then(|_| out.flush()).with_context(|| format!("cannot send {}", file.display()))?;
        }
        StageCommand::Receive { data_dir, backup } => {
            receive(data_dir, &serde_json::from_str(backup)?, io::stdin().lock())?;
        }
        StageCommand::HasOldData { since, directories } => {
            let layout = directories.open(Purpose::Change)?.server.layout;
            say!("{}", UndoState::read(&FileSystem, &layout, Epoch(*since))? != UndoState::Impossible)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn verify(backup: &Backup) -> anyhow::Result<VerifiedBackup> {
    let (loaded, file) = (backup.load(&Terminal::WarningsOnly)?, backup.file());
    let in_file = || format!("cannot read {}", file.display());
    let content = File::open(file).with_context(in_file)?;
    Ok(VerifiedBackup {
        source: backup.path().display().to_string(),
        file: file.display().to_string(),
        needed_bytes: content.metadata().with_context(in_file)?.len() + tree_bytes(&loaded),
        checksum: copy(content, io::sink()).with_context(in_file)?,
        epoch: loaded.last_zxid().epoch().0,
        contents: loaded.contents(),
    })
}

fn receive(data_dir: &Path, backup: &VerifiedBackup, input: impl Read) -> anyhow::Result<()> {
    ensure!(is_checksum(&backup.checksum), "{:?} is no checksum", backup.checksum);
    // The name shows the compression, and for a snapshot its zxid.
    let name = Path::new(&backup.file).file_name().context("the backup has no name")?;
    let stage = data_dir.join(STAGE_DIR);
    let dir = stage.join(&backup.checksum);

    remove_abandoned(&stage);
    check_space(data_dir, backup.needed_bytes + DATA_BYTES_MIN)?;

    let in_dir = || format!("cannot write {}", dir.display());
    fs::create_dir_all(&dir).with_context(in_dir)?;
    let mut file = tempfile::NamedTempFile::new_in(&stage).with_context(in_dir)?;
    ensure!(
        copy(input, &mut file).with_context(in_dir)? == backup.checksum,
        "the backup has arrived damaged"
    );

    file.as_file().sync_all().with_context(in_dir)?;
    file.persist(dir.join(name)).with_context(in_dir)?;
    [&dir, &stage, data_dir].into_iter().try_for_each(|dir| File::open(dir)?.sync_all()).with_context(in_dir)
}

/// Removes what interrupted commands have left. The next one retries what fails.
fn remove_abandoned(stage: &Path) {
    for entry in fs::read_dir(stage).into_iter().flatten().flatten() {
        let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
        if age() > Some(ABANDONED_AFTER) {
            drop(fs::remove_dir_all(entry.path()).or_else(|_| fs::remove_file(entry.path())));
        }
    }
}

/// Copies `input` to `output`, and returns its SHA-256.
fn copy(mut input: impl Read, mut output: impl Write) -> io::Result<String> {
    let (mut hash, mut buffer) = (Sha256::new(), vec![0; 1 << 16]);
    loop {
        let length = input.read(&mut buffer)?;
        if length == 0 {
            return Ok(hex(&hash.finalize()));
        }
        hash.update(&buffer[..length]);
        output.write_all(&buffer[..length])?;
    }
}
