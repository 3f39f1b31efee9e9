//! What the server of this machine still needs in order to apply the installed files.
//!
//! Invariants:
//! * a step has the time of its cause, and is due only for a server that started earlier, so any restart ends it;
//! * the record is in /run, so a reboot ends it, too;
//! * the record has no secret, and every user can read it.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use nix::time::ClockId;
use serde::{Deserialize, Serialize};

use crate::commands::setup::files;
use crate::commands::setup::folders::CONFIG;
use crate::commands::setup::settings::{CONFIG_DIR, admin_port};

const RECORD: &str = "/run/quorate-setup.json";

/// What a running server needs after a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Reload,
    Restart,
    /// `systemctl daemon-reload`.
    LoadUnit,
    /// The same, followed by a restart.
    LoadMemoryLimit,
    /// The server is from before the machine became this member.
    Stop,
}

/// The times are in microseconds of the monotonic clock, as systemd reports them. 0 means never.
#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DueSteps {
    pub reload_since: u64,
    pub restart_since: u64,
    pub stop_since: u64,
    /// Only `systemctl daemon-reload` ends these two.
    pub has_new_unit: bool,
    pub has_new_memory_limit: bool,
    /// The admin ports before and after the changes. Until its restart, a server stays on the old one.
    pub admin_ports: BTreeSet<u16>,
}

impl DueSteps {
    pub fn read() -> anyhow::Result<DueSteps> {
        let path = Path::new(RECORD);
        if path.exists() { files::read_json(path) } else { Ok(DueSteps::default()) }
    }

    pub fn store(&self) -> anyhow::Result<()> {
        files::write_as(Path::new(RECORD), &serde_json::to_vec(self)?, 0o644, None)
    }

    /// Adds `steps` to the record.
    pub fn record(steps: &[Step]) -> anyhow::Result<()> {
        if steps.is_empty() {
            return Ok(());
        }
        let (mut due, now) = (DueSteps::read()?, Duration::from(ClockId::CLOCK_MONOTONIC.now()?));
        let now = u64::try_from(now.as_micros())?;
        for step in steps {
            match step {
                Step::Reload => due.reload_since = now,
                Step::Restart => due.restart_since = now,
                Step::LoadUnit => due.has_new_unit = true,
                Step::LoadMemoryLimit => (due.has_new_memory_limit, due.restart_since) = (true, now),
                Step::Stop => due.stop_since = now,
            }
        }

        if let Some(config) = files::read_config(&Path::new(CONFIG_DIR).join(CONFIG))? {
            due.admin_ports.extend(admin_port(&config).parse::<u16>());
        }
        due.store()
    }
}
