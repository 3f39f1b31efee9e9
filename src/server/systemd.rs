//! What differs for a server under systemd: priorities for the journal, and directories that the unit protects.
//!
//! See also: the watchdog (`monitors::watchdog`).

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::LazyLock;

use tracing::Level;

use crate::config::Config;
use crate::exit::Failure;
use crate::startup::check::check_writable;

/// Whether standard error goes to the journal. A process with a redirected one inherits the variable, too.
static IS_JOURNAL: LazyLock<bool> = LazyLock::new(|| {
    let own = nix::sys::stat::fstat(io::stderr()).map(|stat| format!("{}:{}", stat.st_dev, stat.st_ino));
    std::env::var("JOURNAL_STREAM").is_ok_and(|stream| own == Ok(stream))
});

pub fn is_journal() -> bool {
    *IS_JOURNAL
}

/// Returns the beginning of a line on standard error: its syslog priority in the journal, and otherwise nothing.
pub fn journal_prefix(level: Level) -> &'static str {
    match level {
        _ if !is_journal() => "",
        Level::ERROR => "<3>",
        Level::WARN => "<4>",
        Level::INFO => "<6>",
        _ => "<7>",
    }
}

/// Returns a note for each data directory that the shipped unit would make read-only. A check runs outside the unit.
pub fn sandbox_notes(config: &Config) -> Vec<String> {
    let is_protected = |dir: &&PathBuf| {
        ["/etc", "/boot", "/efi", "/usr"].iter().any(|top| dir.starts_with(top))
            && !dir.starts_with("/usr/local")
    };
    let note = |dir: &PathBuf| {
        let dir = dir.display();
        format!(
            "under systemd, ProtectSystem makes {dir} read-only, unless the unit has ReadWritePaths=\"{dir}\""
        )
    };
    BTreeSet::from([&config.data_dir, &config.data_log_dir])
        .into_iter()
        .filter(is_protected)
        .map(note)
        .collect()
}

/// Fails with the line to add to the unit if a data directory of a service is read-only.
pub fn check_directories(config: &Config) -> Result<(), Failure> {
    if std::env::var_os("INVOCATION_ID").is_none() {
        return Ok(());
    }
    for dir in [&config.data_dir, &config.data_log_dir] {
        if let Err(Failure::Write { path, source }) = check_writable(&dir.join("version-2"))
            && source.kind() == io::ErrorKind::ReadOnlyFilesystem
        {
            let text = format!(
                "{source}. If the disk is writable, the unit's ProtectSystem is the cause: create the directory, run \
                 `systemctl edit quorate`, and add below [Service]: ReadWritePaths=\"{}\"",
                dir.display()
            );
            return Err(Failure::Write { path, source: io::Error::new(source.kind(), text) });
        }
    }
    Ok(())
}
