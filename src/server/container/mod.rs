//! Configures a server as the images of Docker's library, of Bitnami and of Confluent configure ZooKeeper.
//!
//! In: variables, and what is mounted. Out: a [`Container`], whose settings each name the variable that they are from.
//!
//! Invariants:
//! * a variable or Java property about security is applied, or stops the start;
//! * existing data is used where it is, and an existing `myid` never changes.
//!
//! See also: the tables of variables (`variables`), the directories (`layout`), Java properties (`jvm_flags`).

mod authentication;
mod harmless;
mod ignored_properties;
mod java_env;
pub mod jvm_flags;
mod layout;
mod mounts;
mod survey;
#[cfg(test)]
mod tests;
mod variables;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use crate::config::{ConfigError, RawConfig, Setting, is_known};
use crate::exit::{Failure, if_exists, in_written_file};
pub(crate) use ignored_properties::IgnoredProperties;
use jvm_flags::JavaFlags;
use quorate_base::settings::keys;
use quorate_base::text;
pub(crate) use survey::Survey;
use variables::Environment;

/// Parts of names by which a variable or a key is about authentication, ACLs or TLS.
const SECURITY_WORDS: [&str; 12] =
    ["acl", "auth", "digest", "jaas", "kerberos", "krb5", "password", "sasl", "secure", "ssl", "tls", "x509"];
/// Settings that all three images have without a variable, and ZooKeeper does not.
const DEFAULTS: [(&str, &str); 3] =
    [(keys::TICK_TIME.name, "2000"), (keys::INIT_LIMIT.name, "10"), (keys::SYNC_LIMIT.name, "5")];

/// The configuration of a server in a container.
#[derive(Clone, Debug, Default)]
pub struct Container {
    /// A mounted `zoo.cfg`, which replaces the variables.
    pub file: Option<PathBuf>,
    /// Settings from variables. A later one replaces an earlier one of the same key.
    settings: Vec<Setting>,
    /// Settings for keys that are not set otherwise, the most important first.
    defaults: Vec<Setting>,
    java_flags: JavaFlags,
    /// The variable with the id of a new server, and that id.
    pub id: (String, String),
    /// What was taken from where.
    pub summary: String,
    pub warnings: Vec<String>,
}

impl Container {
    /// Reads the variables of this process.
    pub fn of_process() -> Result<Container, Failure> {
        Container::read(process_variables(), Path::new("/"))
    }

    /// Reads variables, and the file system below `root`.
    fn read(variables: BTreeMap<String, String>, root: &Path) -> Result<Container, Failure> {
        let mut environment = Environment::new(variables)?;
        let mut container = Container { id: variables::id(&mut environment), ..Container::default() };
        let config_dirs = layout::config_dirs(&mut environment, root);
        container.file = config_dirs.iter().map(|dir| dir.join("zoo.cfg")).find(|file| file.is_file());

        // As in ZooKeeper, a Java property counts only if the configuration does not have its key.
        container.java_flags = JavaFlags::of_container(&mut environment, &config_dirs)?;
        container.defaults = container.java_flags.applicable();

        // The variables apply only without a mounted `zoo.cfg`, which replaces them.
        let mut sources =
            Vec::from_iter(container.file.iter().map(|file| format!("settings from {}", file.display())));
        if container.file.is_none() {
            let (data_dir, log_dir) = layout::data_dirs(&mut environment, root)?;
            sources.push(format!("data in {}, log in {}", data_dir.value, log_dir.value));
            container.settings = authentication::settings(&mut environment, &data_dir.value)?;
            container.settings.extend([data_dir, log_dir]);
            container.settings.extend(variables::settings(&mut environment)?);
            container.add_defaults(&environment);
        }
        sources.extend(environment.used().map(|names| format!("variables {names}")));
        container.summary = format!("container: {}", sources.join("; "));

        container.check_unknown(&environment)?;
        Ok(container)
    }

    fn add_defaults(&mut self, environment: &Environment) {
        // A plain port must not appear beside a secure one that was meant to be the only one.
        let has_port = |setting: &Setting| {
            setting.key.starts_with("server.") && setting.value.contains(';')
                || setting.key == keys::SECURE_CLIENT_PORT.name
        };
        let port = (!self.settings.iter().any(has_port)).then_some((keys::CLIENT_PORT.name, "2181"));

        // Monitoring agents rely on the words that Bitnami's image allows.
        let is_its_volume = |it: &Setting| it.key == keys::DATA_DIR.name && it.value.contains("/bitnami/");
        let is_bitnami = environment.is_for_bitnami() || self.settings.iter().any(is_its_volume);
        let words = is_bitnami.then_some((keys::FOUR_LETTER_WORDS.name, "srvr, mntr"));

        let defaults = DEFAULTS.into_iter().chain(port).chain(words);
        self.defaults.extend(defaults.map(|(key, value)| Setting::without_line("default", key, value)));
    }

    /// Refuses what is about security and has no effect, and warns of other variables that have none.
    fn check_unknown(&mut self, environment: &Environment) -> Result<(), Failure> {
        let refusal = |place: &str, name: &str| {
            let text =
                format!("{name} is an unknown security setting: remove it, or use a zoo.cfg setting instead");
            ConfigError::new(place, "", None, text)
        };

        let unknown = self.settings.iter().chain(&self.defaults).filter(|setting| !is_known(&setting.key));
        let unknown = unknown.filter(|setting| is_about_security(&setting.key));
        let unknown = unknown.filter(|setting| !harmless::opens_nothing(&setting.key, &setting.value));
        let mut problems: Vec<ConfigError> =
            unknown.map(|setting| refusal(&setting.file, &setting.key)).collect();

        for name in environment.unused() {
            let may_protect = is_about_security(name) && !environment.opens_nothing(name);
            match &self.file {
                Some(file) if may_protect && !environment.is_off(name) => {
                    let text = format!(
                        "{name} cannot take effect, since {} exists: remove one of them",
                        file.display()
                    );
                    problems.push(ConfigError::new("environment", "", None, text));
                }
                Some(file) => {
                    self.warnings.push(format!("{name} has no effect, since {} exists", file.display()))
                }
                None if may_protect => problems.push(refusal("environment", name)),
                None => self.warnings.push(format!("{name} is unknown, and has no effect")),
            }
        }
        if problems.is_empty() { Ok(()) } else { Err(Failure::Config(problems)) }
    }

    /// Adds the settings to those of the mounted file, if there is one.
    pub fn add_to(&self, raw: &mut RawConfig) {
        self.settings.iter().for_each(|setting| raw.add(setting.clone()));
        for setting in &self.defaults {
            if raw.setting(&setting.key).is_none() {
                raw.add(setting.clone());
            }
        }
        self.java_flags.report_in_container(raw);
    }

    /// Checks that this user can write the directories, and writes `myid` into a new one.
    pub fn prepare(&self, data_dir: &Path, log_dir: &Path) -> Result<(), Failure> {
        layout::create_writable(data_dir)?;
        layout::create_writable(log_dir)?;

        // An existing `myid` never changes. The default id is not written.
        let (file, (variable, id)) = (data_dir.join("myid"), &self.id);
        if variable == "default" {
            return Ok(());
        }
        let Some(stored) =
            if_exists(&file, fs::File::open(&file).and_then(text::read).and_then(text::decode_first_line))?
        else {
            return fs::write(&file, format!("{id}\n")).map_err(in_written_file(&file));
        };
        if stored.trim() != id {
            tracing::warn!("{variable} has no effect, since {} has the id {}", file.display(), stored.trim());
        }
        Ok(())
    }
}

fn process_variables() -> BTreeMap<String, String> {
    let text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
        (name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned())
    };
    std::env::vars_os().map(text).collect()
}

fn is_about_security(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    SECURITY_WORDS.iter().any(|word| name.contains(word))
}
