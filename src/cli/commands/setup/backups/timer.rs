//! The units of the scheduled backups, and their activation in systemd.
//!
//! Invariants:
//! * a record has the units that systemd was last told of, and is written last, so an interrupted activation stays due;
//! * a timer of the same name that `setup` has not installed is left alone.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use quorate_api::backup_schedule::{BackupSchedule, SCHEDULE_FILE};

use crate::commands::setup::files;
use crate::commands::setup::member_dirs::below;
use crate::commands::setup::settings::CONFIG_DIR;

pub const UNIT_DIR: &str = "/etc/systemd/system";
pub const SERVICE: &str = "quorate-backup.service";
pub const TIMER: &str = "quorate-backup.timer";
/// What `systemctl enable` creates.
const LINK: &str = "/etc/systemd/system/timers.target.wants/quorate-backup.timer";
/// The texts of the active units. Every user can read it.
const RECORD: &str = "/etc/quorate/.backup-units";
/// The part of an interval between members with consecutive ids. The golden section spreads any number of them.
const STAGGER_PERCENT: u64 = 38;
/// The time in which all members have their first run, after an activation or a boot.
const FIRST_RUNS_SECONDS: u64 = 300;
/// How long the first run waits for a server that starts at the same time.
const FIRST_DELAY_SECONDS: u64 = 60;

/// Returns the name and the text of each unit for the member `id`.
pub fn units(schedule: &BackupSchedule, id: u8) -> [(&'static str, String); 2] {
    let stagger = |span: u64| span * (u64::from(id.saturating_sub(1)) * STAGGER_PERCENT % 100) / 100;
    let interval = schedule.run_interval_seconds();
    let offset = stagger(interval);
    let minutes = (0..3_600 / interval).map(|run| format!("{:02}", (run * interval + offset) / 60));
    let (minutes, second) = (Vec::from_iter(minutes).join(","), offset % 60);
    let first = FIRST_DELAY_SECONDS + stagger(FIRST_RUNS_SECONDS);

    let timer = format!(
        "[Unit]\nDescription=Scheduled backups of Quorate\n\n[Timer]\n\
         # A run saves only if the current period has no backup. Each member has other times.\n\
         OnCalendar=*-*-* *:{minutes}:{second:02} UTC\nOnActiveSec={first}\nAccuracySec=1\n\n\
         [Install]\nWantedBy=timers.target\n"
    );
    [(SERVICE, include_str!("quorate-backup.service").to_owned()), (TIMER, timer)]
}

/// Returns whether systemd has yet to learn of the installed or removed units. It runs no program, and needs no root.
pub fn is_due() -> anyhow::Result<bool> {
    is_due_below(Path::new("/"))
}

/// Enables and starts the timer of an installed schedule, or stops that of a removed one. Does nothing unless that is due.
pub fn activate() -> anyhow::Result<()> {
    activate_below(Path::new("/"), |args| {
        let output = Command::new("systemctl").args(args).output().context("cannot run systemctl")?;
        let message = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "`systemctl {}` has failed: {}", args.join(" "), message.trim());
        Ok(())
    })
}

/// Returns the step with which a person activates the timer.
pub fn start_step() -> String {
    format!("Start the backups:\n  sudo systemctl daemon-reload && sudo systemctl enable --now {TIMER}")
}

/// Returns the step with which a person ends the timer, whose files are gone.
pub fn stop_step() -> String {
    format!(
        "End the backups:\n  sudo systemctl stop {TIMER}\n  sudo rm -f {LINK}\n  sudo systemctl daemon-reload"
    )
}

fn is_due_below(root: &Path) -> anyhow::Result<bool> {
    let (units, link) = (installed_units(root)?, below(root, LINK));
    let has_dangling_link = units.is_none() && link.is_symlink() && !link.exists();
    Ok(has_dangling_link || units != files::read_optional(&below(root, RECORD))?)
}

fn activate_below(
    root: &Path,
    mut systemctl: impl FnMut(&[&str]) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    if !is_due_below(root)? {
        return Ok(());
    }
    if let Some(units) = installed_units(root)? {
        systemctl(&["daemon-reload"])?;
        systemctl(&["enable", "--now", TIMER])?;
        return files::write_as(&below(root, RECORD), units.as_bytes(), 0o644, None);
    }

    // These fail for a unit that is not loaded, as after a reboot. `disable` would fail without the unit's file.
    drop(systemctl(&["stop", TIMER]));
    drop(systemctl(&["reset-failed", SERVICE]));
    files::remove(&below(root, LINK))?;
    systemctl(&["daemon-reload"])?;
    files::remove(&below(root, RECORD))
}

/// Returns the texts of both units; `None` without a schedule.
fn installed_units(root: &Path) -> anyhow::Result<Option<String>> {
    if !below(root, CONFIG_DIR).join(SCHEDULE_FILE).exists() {
        return Ok(None);
    }
    let read = |name: &str| files::read(&below(root, UNIT_DIR).join(name));
    Ok(Some(read(SERVICE)? + &read(TIMER)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn activation_is_due_until_it_has_succeeded() {
        let dir = tempfile::tempdir().unwrap();
        let (root, link) = (dir.path(), below(dir.path(), LINK));
        let [service, timer] = [SERVICE, TIMER].map(|name| below(root, UNIT_DIR).join(name));
        let schedule = below(root, CONFIG_DIR).join(SCHEDULE_FILE);
        let verbs_if_failing = |failing: &str| {
            let mut verbs = Vec::new();
            drop(activate_below(root, |args| {
                verbs.push(args[0].to_owned());
                ensure!(args[0] != failing);
                Ok(())
            }));
            verbs.join(" ")
        };

        // Without a schedule, these units are the user's own.
        files::write(&service, "a").unwrap();
        files::write(&timer, "b").unwrap();
        std::fs::create_dir(link.parent().unwrap()).unwrap();
        std::os::unix::fs::symlink(&timer, &link).unwrap();
        assert_eq!(verbs_if_failing(""), "");

        for changed in [&schedule, &timer] {
            files::write(changed, "c").unwrap();
            assert_eq!(
                ["enable", "", ""].map(verbs_if_failing),
                ["daemon-reload enable", "daemon-reload enable", ""]
            );
        }

        [schedule, timer, service].iter().try_for_each(|path| files::remove(path)).unwrap();
        let ending = "stop reset-failed daemon-reload";
        assert_eq!(["daemon-reload", "stop", ""].map(verbs_if_failing), [ending, ending, ""]);
        assert!(!link.is_symlink());
    }
}
