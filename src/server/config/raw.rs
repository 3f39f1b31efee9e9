//! The settings before validation, each with its file and line.
//!
//! Invariants:
//! * the last of several settings of one key takes effect, and an override takes precedence over the file;
//! * the key `zookeeper.X` means `X`, if that is a known key, except where it would loosen security: ZooKeeper ignores
//!   such keys in a file, and the security of existing ensembles may depend on that;
//! * no message shows a secret.
//!
//! See also: validating values (`validate`), the table of keys (`base::settings`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::spelling;
use quorate_base::properties::{self, Property};
use quorate_base::settings::{is_ignored_with_prefix, is_known};

/// The `file` of a setting that was an argument of the program.
const COMMAND_LINE: &str = "command line";

/// One setting as written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// The key, without the prefix `zookeeper.`.
    pub key: String,
    /// The value, trimmed.
    pub value: String,
    /// The file's name, or `command line`.
    pub file: String,
    /// The line in that file, from 1; 0 for the command line.
    pub line: u32,
}

/// Why a configuration is refused. Displayed as one line.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub struct ConfigError {
    /// `file:line`, or `command line`.
    pub location: String,
    /// The key; empty if the problem concerns the whole file.
    pub key: String,
    /// The value as written; `None` if the key is missing.
    pub found: Option<String>,
    pub expected: String,
}

impl ConfigError {
    /// Creates the error that a key has the value `found`, or is not set.
    pub fn new(
        location: impl Into<String>,
        key: &str,
        found: Option<&str>,
        expected: impl Into<String>,
    ) -> ConfigError {
        let (key, found) = (key.to_owned(), found.map(str::to_owned));
        ConfigError { location: location.into(), key, found, expected: expected.into() }
    }

    /// Returns the message for readers without a credential. It lacks the value, and an unknown key, which may be a
    /// stray password.
    pub fn without_value(&self) -> String {
        let ConfigError { location, key, found, expected } = self;
        match found {
            None => self.to_string(),
            Some(_) if is_known(key) => one_line(&format!("{location}: {key}: expected {expected}")),
            Some(_) => one_line(&format!("{location}: the line is invalid; see the log")),
        }
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ConfigError { location: place, key, found, expected } = self;
        let text = match found {
            _ if key.is_empty() => format!("{place}: {expected}"),
            Some(found) => format!("{place}: {key}={found}: expected {expected}"),
            None => format!("{place}: {key} is not set: expected {expected}"),
        };
        f.write_str(&one_line(&text))
    }
}

/// Escapes control characters, which keys and values may contain through the escapes of properties files.
/// Shortens a very long text.
pub(super) fn one_line(text: &str) -> String {
    let mut line = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_control() { line.extend(c.escape_default()) } else { line.push(c) }
    }
    quorate_base::text::shortened(&line)
}

/// Every setting as written, before validation.
#[derive(Clone, Debug, Default)]
pub struct RawConfig {
    /// The static file's name; empty if there is none.
    file: String,
    /// The last setting of each key.
    settings: BTreeMap<String, Setting>,
    /// Warnings that strict mode does not turn into problems, one line each.
    pub(super) warnings: Vec<String>,
    /// Unknown keys with Quorate's prefix, and other problems.
    pub(super) problems: Vec<ConfigError>,
    /// Other unknown keys, which are problems only in strict mode; and what happens to them in a normal start.
    pub(super) doubts: Vec<(ConfigError, &'static str)>,
    /// Keys that are set more than once. The last setting takes effect, since scripts append lines to files.
    repeated: Vec<ConfigError>,
    /// Whether strict mode is on, in which doubts are problems instead of warnings.
    is_strict: bool,
    /// Keys whose value came with a request. For these, doubts are always problems.
    requested: BTreeSet<String>,
}

impl RawConfig {
    /// Reads the text of a `zoo.cfg`.
    pub fn parse(file: &str, text: &str) -> Result<RawConfig, ConfigError> {
        let mut raw = RawConfig { file: file.to_owned(), ..RawConfig::default() };
        for setting in read_settings(file, text)? {
            raw.add(setting);
        }
        Ok(raw)
    }

    /// Adds `key=value` from the command line, which overrides the file.
    pub fn set(&mut self, text: &str) -> Result<(), ConfigError> {
        let Some((key, value)) = text.split_once('=') else {
            return Err(ConfigError::new(COMMAND_LINE, text, Some(""), "KEY=VALUE"));
        };
        self.add(Setting::without_line(COMMAND_LINE, key, value));
        Ok(())
    }

    /// Returns whether a setting came from the command line.
    pub fn has_arguments(&self) -> bool {
        self.settings().any(|setting| setting.file == COMMAND_LINE)
    }

    /// Adds a value that came with a request. It overrides the file, and is validated as in strict mode.
    pub fn set_from_request(&mut self, place: &str, key: &str, value: &str) {
        self.requested.insert(key.to_owned());
        self.add(Setting::without_line(place, key, value));
    }

    /// Copies the settings of the selected keys from another configuration. A key that is not set there is unset here.
    pub fn take_from(&mut self, other: &RawConfig, is_meant: fn(&str) -> bool) {
        self.settings.retain(|key, _| !is_meant(key));
        self.requested.retain(|key| !is_meant(key));
        let taken = other.settings.iter().filter(|(key, _)| is_meant(key));
        self.settings.extend(taken.map(|(key, setting)| (key.clone(), setting.clone())));
    }

    /// Sets a default for a key that is not set.
    pub fn set_default(&mut self, key: impl AsRef<str>, value: &str) {
        if self.setting(&key).is_none() {
            self.add(Setting::without_line("default", key.as_ref(), value));
        }
    }

    /// Adds a problem that is a warning with this outcome, except in strict mode.
    pub fn add_doubt(&mut self, problem: ConfigError, outcome: &'static str) {
        self.doubts.push((problem, outcome));
    }

    /// Adds a problem that stops every start.
    pub fn add_problem(&mut self, problem: ConfigError) {
        self.problems.push(problem);
    }

    /// Adds a warning that stays one in strict mode.
    pub fn add_warning(&mut self, text: &str) {
        self.warnings.push(one_line(text));
    }

    /// Enables strict mode: warnings about unknown keys and invalid values become problems.
    pub fn be_strict(&mut self) {
        self.is_strict = true;
    }

    /// Turns each repeated key into a problem.
    pub fn refuse_repeated(&mut self) {
        self.problems.append(&mut self.repeated);
    }

    /// Returns the static file's name.
    pub fn file(&self) -> &str {
        &self.file
    }

    /// Returns the setting of a key, or `None` if it is not set.
    pub fn setting(&self, key: impl AsRef<str>) -> Option<&Setting> {
        self.settings.get(key.as_ref())
    }

    /// Returns the setting of a key, or `None` if it is not set or empty.
    pub fn non_empty(&self, key: impl AsRef<str>) -> Option<&Setting> {
        self.setting(key).filter(|setting| !setting.value.is_empty())
    }

    /// Returns the value of a key, or `None` if it is not set or empty.
    pub fn value(&self, key: impl AsRef<str>) -> Option<&str> {
        self.non_empty(key).map(|setting| setting.value.as_str())
    }

    /// Returns every setting, by key.
    pub fn settings(&self) -> impl Iterator<Item = &Setting> {
        self.settings.values()
    }

    /// Returns every setting, by key, with `…` in place of secrets.
    pub fn without_secrets(&self) -> Vec<(String, String)> {
        self.settings().map(|setting| (setting.key.clone(), setting.shown().to_owned())).collect()
    }

    /// Returns whether a doubt about this key is a problem instead of a warning.
    pub(super) fn refuses_doubt(&self, key: &str) -> bool {
        self.is_strict || self.requested.contains(key)
    }

    /// Adds a setting, which replaces an earlier one of the same key. Reports an unknown or repeated key.
    pub fn add(&mut self, mut setting: Setting) {
        if let Some(plain) = setting.key.strip_prefix("zookeeper.")
            && is_known(plain)
        {
            let problem = setting.problem(&format!("the key {plain}"));

            let is_set = |key: &str| self.settings.contains_key(key);
            if setting.line > 0 && is_ignored_with_prefix(plain, &setting.value, is_set) {
                let outcome = "the line has no effect, as in ZooKeeper, since it would loosen security";
                return self.doubts.push((problem, outcome));
            }
            self.warnings.push(format!("{problem}; read as that key"));
            setting.key = plain.to_owned();
        }

        if !is_known(&setting.key) {
            self.on_unknown(&setting);
        }

        // An override from the command line is intended, so only a repetition within one file is reported.
        let earlier = self.settings.insert(setting.key.clone(), setting.clone());
        if let Some(earlier) = earlier.filter(|earlier| earlier.line > 0 && earlier.file == setting.file) {
            let expected = format!("each key once, but line {} sets it too", earlier.line);
            self.repeated.push(setting.problem(&expected));
        }
    }

    /// Reports an unknown key, with the most similar known one. ZooKeeper has no keys with Quorate's prefix, so an
    /// unknown one is a problem even without strict mode.
    fn on_unknown(&mut self, setting: &Setting) {
        let key = &setting.key;
        let expected = match spelling::nearest(key) {
            _ if key.is_empty() => format!("expected a key before ={}", setting.value),
            Some(nearest) => format!("a key that exists, such as {nearest}"),
            None => "a key that exists".to_owned(),
        };
        let problem = setting.problem(&expected);
        if key.starts_with("quorate.") {
            self.problems.push(problem);
        } else {
            self.doubts.push((problem, "the line has no effect"));
        }
    }
}

/// Parses a properties file into its settings, in the order written.
pub(super) fn read_settings(file: &str, text: &str) -> Result<Vec<Setting>, ConfigError> {
    let properties = properties::parse(text)
        .map_err(|error| ConfigError::new(format!("{file}:{}", error.line), "", None, error.to_string()))?;
    let setting = |property: Property| Setting {
        key: property.key,
        value: property.value,
        file: file.to_owned(),
        line: property.line,
    };
    Ok(properties.into_iter().map(setting).collect())
}

impl Setting {
    /// Creates a setting that is not from a file. `place` names the command line, a variable or a default.
    pub fn without_line(place: &str, key: &str, value: &str) -> Setting {
        let (key, value) = (key.trim().to_owned(), value.trim().to_owned());
        Setting { key, value, file: place.to_owned(), line: 0 }
    }

    /// Returns the location of this setting: `file:line`, or `command line`.
    pub fn location(&self) -> String {
        if self.line == 0 { self.file.clone() } else { format!("{}:{}", self.file, self.line) }
    }

    /// Returns the value, or `…` if it is a secret.
    pub fn shown(&self) -> &str {
        if spelling::is_secret(&self.key) { "…" } else { &self.value }
    }

    /// Creates the error that this setting does not have the expected value.
    pub fn problem(&self, expected: &str) -> ConfigError {
        ConfigError::new(self.location(), &self.key, Some(self.shown()), expected)
    }
}
