//! The previous files of a running server, from its change until that is kept or undone.
//!
//! Invariants:
//! * a previous file is a hard link beside its successor, so it has its owner and mode, and returns by one rename;
//! * the record names a file before the change replaces it;
//! * a second change during a trial keeps the files and the baseline from before the first.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

use super::due_steps::DueSteps;
use super::protocol::{Baseline, TrialReport};
use super::service::{Service, systemctl};
use crate::commands::setup::files;

const RECORD: &str = "/etc/quorate/.setup/trial.json";

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Trial {
    baseline: Baseline,
    /// The start of the server that ran before the change, and the steps that were due for it.
    started: u64,
    due: DueSteps,
    /// The files that the change replaces, and whether each existed.
    files: BTreeMap<PathBuf, bool>,
}

impl Trial {
    pub fn read() -> anyhow::Result<Option<Trial>> {
        let path = Path::new(RECORD);
        if path.exists() { files::read_json(path).map(Some) } else { Ok(None) }
    }

    /// Begins a trial, or extends the present one, for a change of the files at `paths`.
    pub fn begin(baseline: Baseline, service: &Service, paths: Vec<PathBuf>) -> anyhow::Result<()> {
        let new =
            Trial { baseline, started: service.started, due: DueSteps::read()?, files: BTreeMap::new() };
        let mut trial = Trial::read()?.unwrap_or(new);
        for path in paths {
            // An interrupted `undo` may have used up the link.
            let link = previous(&path);
            let is_saved =
                trial.files.get(&path).is_some_and(|existed| !existed || link.symlink_metadata().is_ok());
            if is_saved {
                continue;
            }

            let exists = path.symlink_metadata().is_ok();
            if exists {
                files::remove(&link)?;
                fs::hard_link(&path, &link)
                    .with_context(|| format!("cannot keep a copy of {}", path.display()))?;
                files::sync_parent(&link)?;
            }
            trial.files.insert(path, exists);
        }
        files::write_json(Path::new(RECORD), &trial)
    }

    pub fn report(self, service: &Service) -> TrialReport {
        TrialReport { has_restarted: self.has_restarted(service), baseline: self.baseline }
    }

    fn has_restarted(&self, service: &Service) -> bool {
        !service.is_running() || service.started != self.started
    }

    /// Ends the trial, if there is one, and forgets the previous files.
    pub fn keep() -> anyhow::Result<()> {
        let Some(trial) = Trial::read()? else { return Ok(()) };
        files::remove(Path::new(RECORD))?;
        files::sync_parent(Path::new(RECORD))?;
        trial.files.keys().try_for_each(|path| files::remove(&previous(path)))
    }

    /// Puts the previous files back, and lets the server apply them.
    pub fn undo(self, service: &Service) -> anyhow::Result<()> {
        for (path, existed) in &self.files {
            let link = previous(path);
            if !existed {
                files::remove(path)?;
            } else if link.symlink_metadata().is_ok() {
                fs::rename(&link, path).with_context(|| format!("cannot put {} back", path.display()))?;
            }
            files::sync_parent(path)?;
        }

        if self.has_restarted(service) {
            systemctl(&["daemon-reload"])?;
            systemctl(&["restart", "quorate"])?;
        } else {
            systemctl(&["reload", "quorate"])?;
            DueSteps { has_new_unit: true, ..self.due }.store()?;
            service.refresh()?;
        }
        Trial::keep()
    }
}

/// Returns the name of the link to the previous version of a file. Servers and systemd ignore such names.
fn previous(path: &Path) -> PathBuf {
    path.with_file_name(format!("..{}.previous", path.file_name().unwrap_or_default().display()))
}
