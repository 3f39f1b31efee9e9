//! The file of the audit log (`audit.file`), and its rotation.
//!
//! Invariants:
//! * a file has whole lines, and none twice, even after a failed write;
//! * no directory is created: a missing one may be a volume that is not mounted;
//! * an administrator may move or delete any of the files while the server runs.
//!
//! See also: the queue before it (`audit`).

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use nix::unistd::{AccessFlags, access};

use crate::config::{AuditFileSettings, Config, RawConfig};
use crate::exit::Failure;
use quorate_base::settings::keys;

/// Number of files that share the limit: the current one, and those with the suffixes `.1` to `.9`.
const FILE_COUNT: usize = 10;

/// Fails if the server could not write and rotate its audit file. Changes nothing.
pub fn check(config: &Config, raw: &RawConfig) -> Result<(), Failure> {
    let (Some(file), Some(setting)) = (&config.audit_file, raw.setting(keys::AUDIT_FILE)) else {
        return Ok(());
    };
    let refuse = |path: &Path, error: &dyn std::fmt::Display| {
        let expected = "a file that this server can write, in a directory that it can write";
        Failure::from(setting.problem(&format!("{expected}; {}: {error}", path.display())))
    };

    // The start creates `dataDir`, or says why it does not.
    let dir = file.path.parent().unwrap_or(&file.path);
    if dir != config.data_dir {
        access(dir, AccessFlags::W_OK | AccessFlags::X_OK).map_err(|error| refuse(dir, &error.desc()))?;
    }
    match fs::metadata(&file.path) {
        Ok(found) if !found.is_file() => Err(refuse(&file.path, &"not a regular file")),
        Ok(_) => access(&file.path, AccessFlags::W_OK).map_err(|error| refuse(&file.path, &error.desc())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(refuse(&file.path, &error)),
    }
}

pub(super) struct AuditFile {
    settings: AuditFileSettings,
    /// The open file and its inode. It stays open, so that a lack of descriptors stops no write.
    open: Option<(File, u64)>,
}

impl AuditFile {
    pub(super) fn new(settings: AuditFileSettings) -> AuditFile {
        AuditFile { settings, open: None }
    }

    /// Appends all of `lines`, or nothing.
    pub(super) fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        let path = &self.settings.path;
        let mut found = fs::metadata(path).ok();

        let bytes_max = self.settings.total_bytes_max / FILE_COUNT as u64;
        let is_full = |size: u64| size > 0 && size + lines.len() as u64 > bytes_max;
        if found.as_ref().is_some_and(|found| is_full(found.len())) {
            (self.open, found) = (None, None);
            rotate(path)?;
        }

        let open = self.open.take().filter(|(_, inode)| found.is_some_and(|found| found.ino() == *inode));
        let mut file = open.map_or_else(|| options().open(path), |(file, _)| Ok(file))?;
        let before = file.metadata()?;
        let written = file.write_all(lines);
        if written.is_err() {
            drop(file.set_len(before.len())); // the first error says more
        }
        self.open = Some((file, before.ino()));
        written
    }
}

/// Returns how the file is opened. It names users and paths, so others may not read it.
fn options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.create(true).append(true).mode(0o640);
    options
}

/// Renames the current file to `.1`, and its predecessors up to the first free number. Without one, the oldest is
/// replaced. So a rotation that fails, and is repeated, gives up no further file.
fn rotate(path: &Path) -> io::Result<()> {
    let numbered = |number: usize| -> PathBuf {
        if number == 0 { path.to_owned() } else { path.with_added_extension(number.to_string()) }
    };
    let free = (1..FILE_COUNT).find(|number| !numbered(*number).exists()).unwrap_or(FILE_COUNT - 1);
    for number in (0..free).rev() {
        match fs::rename(numbered(number), numbered(number + 1)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            renamed => renamed?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a log in which each file takes two lines of `line`.
    fn small_file(dir: &Path) -> AuditFile {
        AuditFile::new(AuditFileSettings { path: dir.join("audit.log"), total_bytes_max: 100 })
    }

    fn line(number: usize) -> String {
        format!("{number:03}\n")
    }

    fn read(dir: &Path, suffix: &str) -> String {
        fs::read_to_string(dir.join(format!("audit.log{suffix}"))).unwrap()
    }

    #[test]
    fn rotation_keeps_the_newest_lines_in_ten_private_files() {
        let dir = tempfile::tempdir().unwrap();
        for first in [0, 25] {
            let mut file = small_file(dir.path()); // as after a restart
            (first..first + 25).for_each(|number| file.append(line(number).as_bytes()).unwrap());
        }

        let older = String::from_iter((1..10).rev().map(|number| read(dir.path(), &format!(".{number}"))));
        assert_eq!(older + &read(dir.path(), ""), String::from_iter((30..50).map(line)));
        let others_may = |entry: io::Result<fs::DirEntry>| entry.unwrap().metadata().unwrap().mode() & 0o007;
        assert_eq!(Vec::from_iter(fs::read_dir(dir.path()).unwrap().map(others_may)), [0; 10]);
    }

    #[test]
    fn files_may_be_moved_and_deleted_meanwhile() {
        let dir = tempfile::tempdir().unwrap();
        let mut file = small_file(dir.path());
        (0..7).for_each(|number| file.append(line(number).as_bytes()).unwrap());
        fs::remove_file(dir.path().join("audit.log.2")).unwrap();
        fs::rename(dir.path().join("audit.log"), dir.path().join("audit.log.saved")).unwrap();

        (7..10).for_each(|number| file.append(line(number).as_bytes()).unwrap());
        let texts = [".3", ".2", ".saved", ".1", ""].map(|suffix| read(dir.path(), suffix));
        assert_eq!(texts, ["000\n001\n", "004\n005\n", "006\n", "007\n008\n", "009\n"]);
    }

    #[test]
    fn rotation_survives_files_that_vanish_during_it() {
        let dir = tempfile::tempdir().unwrap();
        let mut file = small_file(dir.path());
        std::thread::scope(|scope| {
            let writer =
                scope.spawn(|| (0..1_000).try_for_each(|number| file.append(line(number).as_bytes())));
            for number in (1..FILE_COUNT).cycle().take_while(|_| !writer.is_finished()) {
                drop(fs::remove_file(dir.path().join(format!("audit.log.{number}"))));
            }
            writer.join().unwrap().unwrap();
        });
        assert_eq!(read(dir.path(), ""), "998\n999\n");
    }

    #[test]
    fn missing_directory_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let error = small_file(&dir.path().join("volume")).append(b"line\n").unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
    }
}
