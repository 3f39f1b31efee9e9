//! Refuses a data directory without data, if the data is under another reading of its name.
//!
//! ZooKeeper reads `zoo.cfg` as Latin-1, so `données` in UTF-8 is its directory `donnÃ©es`. A server that looked only at
//! its own reading would start with an empty tree.

use std::path::{Path, PathBuf};

use super::identity::{DataContent, content};
use crate::config::{ConfigError, RawConfig, Setting};
use crate::exit::Failure;
use quorate_base::settings::{escape, keys};

/// Checks `dataDir` and `dataLogDir`, and creates nothing.
pub fn check(raw: &RawConfig) -> Result<(), Failure> {
    let settings = [keys::DATA_DIR, keys::DATA_LOG_DIR].into_iter().filter_map(|key| raw.non_empty(key));
    let problems = Vec::from_iter(settings.filter(|setting| !setting.value.is_ascii()).filter_map(problem));
    if problems.is_empty() { Ok(()) } else { Err(Failure::Config(problems)) }
}

fn problem(setting: &Setting) -> Option<ConfigError> {
    // A closed directory may have data.
    let content_of = |dir: &Path| content(dir).unwrap_or(DataContent::Data);
    let Setting { key, value, line, .. } = setting;
    let own = content_of(Path::new(value));
    let other = existing_readings(Path::new(value)).into_iter().find(|dir| content_of(dir) > own)?;

    // In Latin-1, the last byte of `à` is a blank, which would be trimmed from the value.
    let other = other.to_string_lossy();
    let end = if other.ends_with(char::is_whitespace) { "/" } else { "" };
    let written = if *line > 0 { escape(&other) } else { other.to_string() };
    Some(setting.problem(&format!(
        "the directory with the data: {value} has none, but {other} has, which is the same name in another encoding \
         (ZooKeeper reads zoo.cfg as Latin-1); to use that data, set {key}={written}{end}; to start without it, move it away"
    )))
}

/// Returns the directories that a path may stand for. Each name has its own reading, since escapes may be mixed with
/// plain letters.
fn existing_readings(path: &Path) -> Vec<PathBuf> {
    let mut dirs = vec![PathBuf::new()];
    for name in path {
        let names = readings(&name.to_string_lossy());
        let below = dirs.iter().flat_map(|dir| names.iter().map(|name| dir.join(name)));
        dirs = below.filter(|dir| dir.is_dir()).collect();
    }
    dirs
}

/// Returns a name, and the names under which ZooKeeper or an earlier release may have stored its data.
fn readings(name: &str) -> Vec<String> {
    let as_latin_1: String = name.bytes().map(char::from).collect();

    // The opposite case: the file has the name of ZooKeeper's directory, but the data is in Quorate's.
    let bytes: Option<Vec<u8>> = name.chars().map(|c| u8::try_from(c).ok()).collect();
    let as_utf_8 = bytes.and_then(|bytes| String::from_utf8(bytes).ok());

    // Up to 0.6.0, a file that was not valid UTF-8 was read as Latin-1 and trimmed, and the two escapes of a character
    // beyond U+FFFF became U+FFFD each.
    let trimmed = as_latin_1.trim_end().to_owned();
    let unpaired = name.replace(|c: char| c.len_utf16() == 2, "\u{fffd}\u{fffd}");

    let mut names =
        Vec::from_iter([name.to_owned(), as_latin_1, trimmed, unpaired].into_iter().chain(as_utf_8));
    names.sort();
    names.dedup();
    names
}
