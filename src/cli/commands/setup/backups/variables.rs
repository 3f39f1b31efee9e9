//! The file with the job's environment variables, such as the credentials of a bucket.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, ensure};

use crate::commands::setup::files;
use crate::commands::setup::roster::Roster;

/// The name of the file in the administrator's folder, in those of the machines, and on a machine.
pub const FILE: &str = "backup.env";
/// Parts of the names of the variables whose values no report may show.
const SECRET_WORDS: [&str; 6] = ["KEY", "SECRET", "TOKEN", "SAS", "PASSWORD", "PROXY"];

#[derive(Default)]
pub struct Variables(pub BTreeMap<String, String>);

impl Variables {
    /// Parses lines of `NAME=VALUE`, which may have `export` and quotes. An error shows no part of the text.
    pub fn parse(text: &str) -> anyhow::Result<Variables> {
        let mut variables = BTreeMap::new();
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let is_name = |name: &str| {
                !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
            };
            let pair = line.strip_prefix("export ").unwrap_or(line).split_once('=');
            let pair = pair.filter(|(name, value)| is_name(name) && !value.contains('\0'));
            let (name, value) = pair.with_context(|| format!("line {number} is not NAME=VALUE"))?;
            ensure!(
                !name.starts_with("QUORATE_"),
                "line {number} sets a variable of Quorate, which the job sets itself"
            );

            let unquoted =
                ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
            variables.insert(name.to_owned(), unquoted.unwrap_or(value).to_owned());
        }
        Ok(Variables(variables))
    }

    /// Returns a message without the secret values. A store may repeat them in an error, and reports need no login.
    pub fn redact(&self, message: &str) -> String {
        let is_secret = |name: &str| SECRET_WORDS.iter().any(|word| name.to_ascii_uppercase().contains(word));
        let mut secrets =
            Vec::from_iter(self.0.iter().filter(|(name, value)| is_secret(name) && !value.is_empty()));

        // One value may be a part of another.
        secrets.sort_by_key(|(_, value)| Reverse(value.len()));
        secrets
            .iter()
            .fold(message.to_owned(), |message, (name, value)| message.replace(*value, &format!("${name}")))
    }
}

/// Returns the text of the file in `dir`, if the roster's schedule has one.
pub fn read(roster: &Roster, dir: &Path) -> anyhow::Result<Option<String>> {
    let is_needed = roster.backup.as_ref().is_some_and(|schedule| schedule.has_variables);
    is_needed.then(|| files::read(&dir.join(FILE))).transpose()
}

/// Writes the file in `dir`, or removes it without a text.
pub fn write(dir: &Path, text: Option<&str>) -> anyhow::Result<()> {
    let path = dir.join(FILE);
    text.map_or_else(|| files::remove(&path), |text| files::write(&path, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_have_the_forms_of_a_shell_and_secrets_are_redacted() {
        let text = "# S3\nexport AWS_SECRET_ACCESS_KEY='a=b c'\r\n\nAWS_REGION=\"north\"\n";
        let variables = Variables::parse(text).unwrap();
        assert_eq!(Vec::from_iter(variables.0.values()), ["north", "a=b c"]);
        assert_eq!(variables.redact("north refuses a=b c"), "north refuses $AWS_SECRET_ACCESS_KEY");
    }
}
