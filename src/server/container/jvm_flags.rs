//! Java properties in `JVMFLAGS`, its relatives and `java.env`, as settings.
//!
//! Invariants:
//! * outside of a container they have no effect, and those about security are reported.

use std::path::Path;

use super::variables::Environment;
use super::{is_about_security, java_env};
use crate::config::{ConfigError, RawConfig, Setting, is_known};
use crate::exit::{Failure, in_file};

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
/// Beginnings of the properties that concern a server, besides `zookeeper.`.
const UNPREFIXED: [&str; 5] =
    ["java.security.auth.", "java.security.krb5.", "javax.net.ssl.", "jute.maxbuffer", "readonlymode."];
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

/// Returns the properties of a container, the most important first.
pub(super) fn of_container(
    environment: &mut Environment,
    java_env: Option<&Path>,
    warnings: &mut Vec<String>,
) -> Result<Vec<Setting>, Failure> {
    let mut settings = Vec::new();

    // A property that depends on the shell cannot be evaluated. Ignoring it is safe only if it is not about security.
    if let Some(file) = java_env {
        for (setting, is_certain) in of_script(file, &std::fs::read_to_string(file).map_err(in_file(file))?) {
            let text = format!(
                "{} depends on a shell, which Quorate does not run: use a setting of zoo.cfg",
                setting.key
            );
            match is_certain {
                true => settings.push(setting),
                false if is_about_security(&setting.key) => {
                    return Err(ConfigError::new(&setting.file, "", None, text).into());
                }
                false => warnings.push(format!("{}: {text}", file.display())),
            }
        }
    }

    for name in VARIABLES {
        settings.extend(properties(name, &environment.take(name).unwrap_or_default()));
    }
    Ok(settings)
}

/// Reports the properties about security that ZooKeeper's start script would pass on, and that the configuration lacks.
pub fn report_ignored(raw: &mut RawConfig, config: &Path) {
    let java_env = config.with_file_name("java.env");
    let script = of_script(&java_env, &std::fs::read_to_string(&java_env).unwrap_or_default());
    let mut settings = Vec::from_iter(script.into_iter().map(|(setting, _)| setting));
    for name in ["SERVER_JVMFLAGS", "JVMFLAGS"] {
        settings.extend(properties(name, &std::env::var(name).unwrap_or_default()));
    }

    for setting in settings.iter().filter(|setting| is_known(&setting.key) && is_about_security(&setting.key))
    {
        if raw.setting(&setting.key).is_none() {
            let problem = setting.problem(&format!("this setting in {}", config.display()));
            raw.add_doubt(problem, "Quorate reads no Java properties, so it has no effect");
        }
    }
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
        let is_unprefixed = UNPREFIXED.iter().any(|prefix| name.starts_with(prefix));
        let key = name.strip_prefix("zookeeper.").or(is_unprefixed.then_some(name))?;
        (!IRRELEVANT.iter().any(|prefix| key.starts_with(prefix)))
            .then(|| Setting::without_line(place, key, value))
    };
    let words = text.split_whitespace().map(|word| word.replace(['"', '\''], ""));
    words.filter_map(|word| property(&word)).rev().collect()
}
