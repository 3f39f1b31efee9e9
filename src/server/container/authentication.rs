//! The users in the variables of Bitnami's image, as a JAAS file and settings.
//!
//! Invariants:
//! * with `ZOO_ENABLE_AUTH`, no anonymous client is served. That image closes the root to them by an ACL instead.
//!
//! See also: reading the file (`credentials`).

use std::fs::{self, OpenOptions};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::Write as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::PathBuf;

use super::variables::Environment;
use crate::config::{ConfigError, Setting};
use crate::exit::Failure;
use quorate_base::settings::keys;
use quorate_security::jaas::DIGEST_MODULE;

const FOR_CLIENTS: &str = "ZOO_ENABLE_AUTH";
const FOR_MEMBERS: &str = "ZOO_ENABLE_QUORUM_AUTH";

/// Returns the settings for SASL, and writes the file that they name.
pub(super) fn settings(environment: &mut Environment, data_dir: &str) -> Result<Vec<Setting>, Failure> {
    environment.require_switch(FOR_CLIENTS, "ZOO_SERVER_USERS")?;
    environment.require_switch(FOR_MEMBERS, "ZOO_QUORUM_SERVER_USERS")?;

    // An error in a list is raised below, and only if its switch is on.
    let clients = users(environment, "ZOO_SERVER_USERS", "ZOO_SERVER_PASSWORDS");
    let members = users(environment, "ZOO_QUORUM_SERVER_USERS", "ZOO_QUORUM_SERVER_PASSWORDS");
    let login =
        (environment.take("ZOO_QUORUM_LEARNER_USER"), environment.take("ZOO_QUORUM_LEARNER_PASSWORD"));
    let (mut jaas, mut settings) = (String::new(), Vec::new());

    if environment.switch(FOR_CLIENTS)? == Some(true) {
        jaas += &section("Server", &clients?);
        settings.push(Setting::without_line(FOR_CLIENTS, keys::SESSION_REQUIRE_SASL.name, "true"));
    } else if environment.switch("ALLOW_ANONYMOUS_LOGIN")? == Some(false) {
        return Err(missing(FOR_CLIENTS, "yes, since ALLOW_ANONYMOUS_LOGIN is no"));
    }

    if environment.switch(FOR_MEMBERS)? == Some(true) {
        let (Some(user), Some(password)) = login else {
            return Err(missing(
                "ZOO_QUORUM_LEARNER_USER or ZOO_QUORUM_LEARNER_PASSWORD",
                "the login of this member",
            ));
        };
        jaas += &section("QuorumServer", &members?);
        jaas +=
            &section("QuorumLearner", &[("username".to_owned(), user), ("password".to_owned(), password)]);
        let keys = [
            keys::QUORUM_AUTH_ENABLE_SASL.name,
            keys::QUORUM_AUTH_LEARNER_REQUIRE_SASL.name,
            keys::QUORUM_AUTH_SERVER_REQUIRE_SASL.name,
        ];
        settings.extend(keys.map(|key| Setting::without_line(FOR_MEMBERS, key, "true")));
    }

    // One JAAS file has the sections for clients and for members.
    if let Some(first) = settings.first() {
        let file = write_jaas(&jaas, data_dir)?.display().to_string();
        settings.push(Setting::without_line(&first.file, keys::JAAS_FILE.name, &file));
    }
    Ok(settings)
}

/// Returns the options of a login module for two lists of equal length.
fn users(
    environment: &mut Environment,
    names: &str,
    passwords: &str,
) -> Result<Vec<(String, String)>, Failure> {
    let mut list = |name| {
        let text = environment.take(name).unwrap_or_default();
        Vec::from_iter(text.split([';', ',', ' ']).filter(|entry| !entry.is_empty()).map(str::to_owned))
    };
    let (users, secrets) = (list(names), list(passwords));
    if users.is_empty() || users.len() != secrets.len() {
        let text = format!("expected users in {names}, and a password for each in {passwords}");
        return Err(ConfigError::new("environment", "", None, text).into());
    }
    Ok(users.iter().map(|user| format!("user_{user}")).zip(secrets).collect())
}

fn missing(name: &str, expected: &str) -> Failure {
    ConfigError::new("environment", name, None, expected).into()
}

fn section(name: &str, options: &[(String, String)]) -> String {
    let quoted = |text: &str| {
        format!(
            "\"{}\"",
            text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").replace('\r', "\\r")
        )
    };
    let options: Vec<String> =
        options.iter().map(|(key, value)| format!("{}={}", quoted(key), quoted(value))).collect();
    format!("{name} {{ {DIGEST_MODULE} required {}; }};\n", options.join(" "))
}

/// Writes the passwords outside of the volume. Health checks replace the file while the server reads it.
fn write_jaas(text: &str, data_dir: &str) -> Result<PathBuf, Failure> {
    let mut hasher = DefaultHasher::new();
    // A health check may run as another user, whose file this one could not replace.
    (data_dir, fs::metadata("/proc/self").map(|process| process.uid()).ok()).hash(&mut hasher);
    let file = std::env::temp_dir().join(format!("quorate-jaas-{:x}.conf", hasher.finish()));
    let new = file.with_extension(crate::random_id());

    // Write a new file that only this user can read, and rename it, so that a reader never sees half of it.
    let created = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&new);
    let written = created.and_then(|mut created| created.write_all(text.as_bytes()));
    written.and_then(|()| fs::rename(&new, &file)).map_err(|error| {
let text = format!("cannot write the users' passwords: {error}; mount a tmpfs here, or set TMPDIR to a writable directory");
ConfigError::new(std::env::temp_dir().to_string_lossy(), "", None, text)
})?;
    Ok(file)
}
