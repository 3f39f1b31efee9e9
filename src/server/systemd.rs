//! What differs for a server under systemd: priorities for the journal, and directories that the unit protects.
//!
//! See also: the watchdog (`monitors::watchdog`).

use std::io::{self, Write};
use std::sync::LazyLock;

use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

use crate::config::Config;
use crate::exit::Failure;
use crate::startup::check::check_writable;

/// Whether standard error goes to the journal. A process with a redirected one inherits the variable, too.
static IS_JOURNAL: LazyLock<bool> = LazyLock::new(|| {
    let own = nix::sys::stat::fstat(io::stderr()).map(|stat| format!("{}:{}", stat.st_dev, stat.st_ino));
    std::env::var("JOURNAL_STREAM").is_ok_and(|stream| own == Ok(stream))
});

/// Standard error for whole lines of one level. In the journal, each line begins with its syslog priority.
pub struct LevelWriter(pub Level);

impl Write for LevelWriter {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        let mut stderr = io::stderr().lock();
        if !*IS_JOURNAL {
            return stderr.write_all(lines).map(|()| lines.len());
        }

        let priority: &[u8] = match self.0 {
            Level::ERROR => b"<3>",
            Level::WARN => b"<4>",
            Level::INFO => b"<6>",
            _ => b"<7>",
        };
        for line in lines.split_inclusive(|byte| *byte == b'\n') {
            stderr.write_all(&[priority, line].concat())?;
        }
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

impl MakeWriter<'_> for LevelWriter {
    type Writer = LevelWriter;

    fn make_writer(&self) -> LevelWriter {
        LevelWriter(self.0)
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> LevelWriter {
        LevelWriter(*event.level())
    }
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
