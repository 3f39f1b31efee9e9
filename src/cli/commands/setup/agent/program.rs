//! The program of a machine, and the one that may replace it.
//!
//! Invariants:
//! * a program that a package owns is never replaced;
//! * the offered program has run on this machine, and takes the place of the installed one by one rename.

use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};
use tempfile::{NamedTempFile, TempPath};

use super::connection::receive;
use super::due_steps::{DueSteps, Step};
use super::protocol::ProgramReport;
use super::service::Service;
use crate::commands::setup::files;
use crate::commands::setup::install::PROGRAM;

/// Where uploads wait. Other directories may be on another file system, or forbid execution.
const DIR: &str = "/usr/bin";
/// Begins the name of an upload, also that of the agent itself.
const PREFIX: &str = ".quorate-";

pub struct Programs {
    report: ProgramReport,
    /// The offered program, unless it equals the installed one, or must not replace it.
    successor: Option<TempPath>,
}

impl Programs {
    /// Looks at the installed program, and removes the uploads that a crash has left.
    pub fn find() -> anyhow::Result<Programs> {
        let own = std::env::current_exe()?;
        for path in fs::read_dir(DIR)?.flatten().map(|entry| entry.path()) {
            if path != own && path.file_name().unwrap_or_default().to_string_lossy().starts_with(PREFIX) {
                files::remove(&path)?;
            }
        }

        // A file that does not run counts as installed, too, so that only an upgrade replaces it.
        let mut report = ProgramReport::default();
        if Path::new(PROGRAM).exists() {
            report.installed = Some(version_of(Path::new(PROGRAM)).unwrap_or_else(|_| "unknown".to_owned()));
            report.package = package();
        }
        Ok(Programs { report, successor: None })
    }

    pub fn report(&self) -> ProgramReport {
        self.report.clone()
    }

    pub fn successor(&self) -> Option<&Path> {
        self.successor.as_deref()
    }

    /// Receives a program of this `size`, or else copies the agent's own. Fails if it does not run.
    pub fn offer(&mut self, size: Option<u64>, input: &mut dyn Read) -> anyhow::Result<()> {
        let new = NamedTempFile::with_prefix_in(PREFIX, DIR);
        let target = new.as_ref().map(NamedTempFile::as_file).map_err(|error| io::Error::from(error.kind()));
        let received = match size {
            Some(size) => receive(input, size, target),
            None => {
                let mut own = File::open("/proc/self/exe")?;
                let size = own.metadata()?.len();
                receive(&mut own, size, target)
            }
        };
        received.with_context(|| format!("cannot write the program to {DIR}"))?;

        // A file that is open for writing cannot be run.
        let new = new?.into_temp_path();
        fs::set_permissions(&new, Permissions::from_mode(0o755))?;
        self.report.offered = Some(version_of(&new)?);

        let is_installed = fs::read(PROGRAM).ok() == Some(fs::read(&new)?);
        self.successor = if is_installed || self.report.package.is_some() { None } else { Some(new) };
        Ok(())
    }

    /// Returns whether an upgrade was asked for, and the server runs a program that has been replaced since its start.
    pub fn is_process_outdated(&self, service: &Service) -> bool {
        let inode = |path: &str| fs::metadata(path).map(|file| file.ino()).ok();
        let running = inode(&format!("/proc/{}/exe", service.pid));
        self.report.offered.is_some()
            && service.is_running()
            && running.is_some_and(|own| Some(own) != inode(PROGRAM))
    }

    /// Returns the file that [`Programs::install`] would replace.
    pub fn replaced_file(&self) -> Option<PathBuf> {
        self.successor.as_ref().map(|_| PathBuf::from(PROGRAM))
    }

    pub fn install(&mut self) -> anyhow::Result<()> {
        let Some(new) = self.successor.take() else { return Ok(()) };
        DueSteps::record(&[Step::Restart])?;
        new.persist(PROGRAM).with_context(|| format!("cannot replace {PROGRAM}"))?;
        self.report.installed.clone_from(&self.report.offered);
        files::sync_parent(Path::new(PROGRAM))
    }
}

fn version_of(program: &Path) -> anyhow::Result<String> {
    let output = Command::new(program).arg("--version").output().context("it does not run")?;
    let [text, error] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    ensure!(output.status.success(), "it does not run: {}", error.lines().next().unwrap_or_default());
    let version = text.strip_prefix("quorate ").and_then(|rest| rest.split_whitespace().next());
    Ok(version.context("it is not Quorate")?.to_owned())
}

/// Returns the name of the package that owns the installed program.
fn package() -> Option<String> {
    let owner = |manager: &str, options: &[&str]| {
        let output = Command::new(manager).args(options).arg(PROGRAM).output().ok()?;
        let name = String::from_utf8_lossy(&output.stdout).split(':').next()?.to_owned();
        output.status.success().then_some(name)
    };
    owner("dpkg-query", &["--search"])
        .or_else(|| owner("rpm", &["--query", "--queryformat=%{NAME}", "--file"]))
}
