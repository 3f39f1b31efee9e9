//! Java properties in `JVMFLAGS`, `java.env` and their relatives, as settings.
//!
//! Invariants:
//! * containers and machines search the same places, and each property is either applied or reported;
//! * only a container applies properties, and only those of `VARIABLES` and `java.env`. Running servers may have
//!   forgotten flags elsewhere, which must not loosen their security in an upgrade.

use std::path::{Path, PathBuf};

use super::variables::Environment;
use super::{harmless, is_about_security, java_env};
use crate::config::{ConfigError, RawConfig, Setting, is_known, is_supported, loosens_security, plain_name};
use crate::exit::{Failure, in_file};
use quorate_base::settings::{self, keys};
use quorate_base::text;

/// The scripts beside `zoo.cfg` that set flags: two of ZooKeeper's start script, and that of Debian's package.
const FILES: [&str; 3] = ["java.env", "zookeeper-env.sh", "environment"];
/// The variables with flags for Java. Of two properties with the same name, Java takes the one that comes first here.
const VARIABLES: [&str; 8] = [
    "_JAVA_OPTIONS",
    "SERVER_JVMFLAGS",
    "JVMFLAGS",
    "EXTRA_ARGS",
    "KAFKA_OPTS",
    "JAVA_OPTS",
    "JDK_JAVA_OPTIONS",
    "JAVA_TOOL_OPTIONS",
];
/// Variables for other purposes that Kafka's start script also passes to Java. Their properties are never applied.
const REPORTED_VARIABLES: [&str; 5] = [
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_LOG4J_OPTS",
];
/// Beginnings of the properties that concern a server even if they are unknown, besides `zookeeper.`.
const NAMESPACES: [&str; 5] =
    ["java.security.auth.", "java.security.krb5.", "javax.net.ssl.", "readonlymode.", "znode.container."];
/// Beginnings of further properties of ZooKeeper and Java, which have no equivalent and only get a warning.
const REPORTED_PROPERTIES: [&str; 11] = [
    "com.sun.net.ssl.",
    "com.sun.security.",
    "follower.nodelay",
    "java.security.properties",
    "jdk.tls.",
    "leader.closeSocketAsync",
    "leader.nodelay",
    "learner.asyncSending",
    "learner.closeSocketAsync",
    "requestTraceFile",
    "sun.security.jgss.",
];
/// Beginnings of properties that are often set, and that ZooKeeper's server does not read.
const IRRELEVANT: [&str; 8] = [
    "client.secure",
    "clientCnxnSocket",
    "console.threshold",
    "log.",
    "requireClientAuthScheme",
    "root.logger",
    "sasl.client",
    "sasl.quorum",
];

/// The Java properties that ZooKeeper would have been started with.
#[derive(Clone, Debug, Default)]
pub(super) struct JavaFlags {
    /// The most important one comes first.
    properties: Vec<(Setting, Origin)>,
    /// Warnings about scripts that cannot be read.
    unreadable: Vec<String>,
}

/// The kind of place that a property is from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    /// One of `VARIABLES`, or a plain assignment in `java.env`.
    Applicable,
    /// A command in `java.env` that only a shell can evaluate.
    Shell,
    Other,
}

impl JavaFlags {
    /// Searches the scripts in `dirs`, and the variables.
    fn find(dirs: &[PathBuf], mut variable: impl FnMut(&str) -> Option<String>) -> JavaFlags {
        let (mut flags, java_env) = (JavaFlags::default(), first_java_env(dirs));
        for file in dirs.iter().flat_map(|dir| scripts(dir)) {
            let script = std::fs::read(&file).unwrap_or_else(|error| {
                flags
                    .unreadable
                    .push(format!("cannot search {} for Java properties: {error}", file.display()));
                Vec::new()
            });
            let script = text::decode(&script);
            if let Err(error) = java_env::check_text(&script) {
                flags.unreadable.push(format!("{}: {error}", file.display()));
            }
            for (setting, is_certain) in of_script(&file, &text::with_placeholders(&script)) {
                let origin = match (java_env.as_ref() == Some(&file), is_certain) {
                    (true, true) => Origin::Applicable,
                    (true, false) => Origin::Shell,
                    (false, _) => Origin::Other,
                };
                flags.add(setting, origin);
            }
        }

        for (names, origin) in
            [(&VARIABLES[..], Origin::Applicable), (&REPORTED_VARIABLES[..], Origin::Other)]
        {
            for name in names {
                for setting in properties(name, &variable(name).unwrap_or_default()) {
                    flags.add(setting, origin);
                }
            }
        }
        flags
    }

    fn add(&mut self, setting: Setting, origin: Origin) {
        let origin = if is_only_reported(&setting.key) { Origin::Other } else { origin };
        self.properties.push((setting, origin));
    }

    /// Finds the properties of a container. Fails if `java.env` may have a security setting that cannot be evaluated.
    pub(super) fn of_container(
        environment: &mut Environment,
        dirs: &[PathBuf],
    ) -> Result<JavaFlags, Failure> {
        // The properties of this script are applied. Those of the others are only reported, so a warning is enough.
        if let Some(file) = first_java_env(dirs) {
            let check = |bytes: Vec<u8>| Ok(java_env::check_text(&text::decode(&bytes))?);
            std::fs::File::open(&file).and_then(text::read).and_then(check).map_err(in_file(&file))?;
        }
        let flags = JavaFlags::find(dirs, |name| environment.take(name));

        for (Setting { key, value, file, .. }, origin) in &flags.properties {
            if *origin == Origin::Shell && is_about_security(key) && !harmless::is_inert(key, value) {
                let text =
                    format!("{key} depends on a shell, which Quorate does not run: use a setting of zoo.cfg");
                return Err(ConfigError::new(file, "", None, text).into());
            }
        }
        Ok(flags)
    }

    /// Returns the properties that a container applies, the most important first.
    pub(super) fn applicable(&self) -> Vec<Setting> {
        let applicable = self.properties.iter().filter(|(_, origin)| *origin == Origin::Applicable);
        applicable.map(|(setting, _)| setting.clone()).collect()
    }

    /// Reports the properties that a container has not applied. The loss of a protection stops the start.
    pub(super) fn report_in_container(&self, raw: &mut RawConfig) {
        for setting in self.missing_from(raw) {
            let Setting { key, value, .. } = setting;
            let problem = problem(setting, "zoo.cfg or in the variable JVMFLAGS");
            if is_protection(key) && !harmless::opens_nothing(key, value) && !loosens_security(key, value) {
                raw.add_problem(problem);
            } else {
                raw.add_warning(&format!("{problem}; the property has no effect"));
            }
        }
    }

    /// Returns the properties whose keys `raw` lacks. Warns of those that it overrides, and of unreadable scripts.
    fn missing_from(&self, raw: &mut RawConfig) -> Vec<&Setting> {
        self.unreadable.iter().for_each(|warning| raw.add_warning(warning));
        let mut missing = Vec::new();
        for (setting, _) in &self.properties {
            let Setting { key, value, file, .. } = setting;
            let own = raw.settings().find(|own| plain_name(&own.key) == plain_name(key)).cloned();
            match own {
                None => missing.push(setting),
                Some(own) if own.value == *value || own.file == *file => {}
                // A default does not show that the user has moved the property.
                Some(own) if own.file == "default" => missing.push(setting),
                Some(_) if value.contains(['$', '`']) => {}
                Some(own) => raw.add_warning(&format!(
                    "{file}: {key}={} has no effect, since {} sets another value",
                    setting.shown(),
                    own.location()
                )),
            }
        }
        missing
    }
}

/// Reports the properties that the configuration of a machine lacks. Those about security fail in strict mode.
pub fn report_ignored(raw: &mut RawConfig, config: &Path) {
    const OUTCOME: &str = "Quorate reads no Java properties, so it has no effect";
    let variable = |name: &str| std::env::var_os(name).map(|value| value.to_string_lossy().into_owned());
    let flags = JavaFlags::find(&[config.with_file_name("")], variable);

    for setting in flags.missing_from(raw) {
        let Setting { key, value, .. } = setting;
        let problem = problem(setting, &config.to_string_lossy());
        if is_protection(key) && (is_supported(key) || !harmless::opens_nothing(key, value)) {
            raw.add_doubt(problem, OUTCOME);
        } else {
            raw.add_warning(&format!("{problem}; {OUTCOME}"));
        }
    }
}

/// Returns the advice for a property without effect: to move it to `place`, if it is a setting.
fn problem(setting: &Setting, place: &str) -> ConfigError {
    if is_known(&setting.key) {
        setting.problem(&format!("this setting in {place}"))
    } else {
        setting.problem("a property that Quorate knows: remove it")
    }
}

fn is_protection(key: &str) -> bool {
    // Java's default stores are usually set for JMX, or for all programs of a machine.
    let is_of_java = is_only_reported(key) || key.starts_with("javax.net.ssl.");
    is_about_security(key) && !is_of_java
        || [keys::ADMIN_FORCE_HTTPS.name, keys::FIPS_MODE.name].contains(&key)
}

fn is_only_reported(key: &str) -> bool {
    REPORTED_PROPERTIES.iter().any(|prefix| key.starts_with(prefix))
}

fn first_java_env(dirs: &[PathBuf]) -> Option<PathBuf> {
    dirs.iter().map(|dir| dir.join(FILES[0])).find(|file| file.is_file())
}

/// Returns the scripts that may set flags for a configuration in `dir`. Debian has one more in `/etc/default`.
fn scripts(dir: &Path) -> Vec<PathBuf> {
    let absolute = std::path::absolute(dir.join(".")).unwrap_or_default();
    let of_package = absolute.ancestors().find(|dir| dir.ends_with("etc/zookeeper"));
    let defaults = of_package.map(|dir| dir.with_file_name("default").join("zookeeper"));
    FILES.iter().map(|name| dir.join(name)).chain(defaults).filter(|file| file.is_file()).collect()
}

/// Returns the properties that a script may give to a server, the last one first, each with whether that is certain.
fn of_script(file: &Path, script: &str) -> Vec<(Setting, bool)> {
    let mut found = Vec::new();
    for java_env::Statement { text, variable } in java_env::statements(script).into_iter().rev() {
        if text.contains("CLIENT_JVMFLAGS=") {
            continue;
        }

        // A property is certain if it is assigned unconditionally to a known variable, and needs no expansion.
        let is_plain = variable.is_some_and(|name| VARIABLES.contains(&name.as_str()));
        for setting in properties(&file.to_string_lossy(), &text) {
            let is_certain = is_plain && !setting.value.contains(['$', '`']);
            found.push((setting, is_certain));
        }
    }
    found
}

/// Returns the `-D` flags in the value of a variable or in a command of a script, the last one first.
fn properties(place: &str, text: &str) -> Vec<Setting> {
    let property = |word: &str| {
        // In a script the first flag follows the name of the variable.
        let flag = word.strip_prefix("-D").or_else(|| word.split_once('=')?.1.strip_prefix("-D"))?;
        let (name, value) = flag.split_once('=').unwrap_or((flag, ""));
        let known = settings::all().filter(|key| key.is_unprefixed).map(|key| key.name);
        let is_unprefixed =
            known.chain(NAMESPACES).chain(REPORTED_PROPERTIES).any(|prefix| name.starts_with(prefix));
        let key = name.strip_prefix("zookeeper.").or(is_unprefixed.then_some(name))?;
        (!IRRELEVANT.iter().any(|prefix| key.starts_with(prefix)))
            .then(|| Setting::without_line(place, key, value))
    };
    let words = text.split_whitespace().map(|word| word.replace(['"', '\''], ""));
    words.filter_map(|word| property(&word)).rev().collect()
}
