//! Checks that the ZooKeeper chart reads variables, Java properties and files as the server does.

use std::collections::BTreeMap;

use anyhow::ensure;
use quorate_base::settings::{self, Variable};
use serde_json::{Value, json};

use crate::helm::ZOOKEEPER;
use crate::zookeeper::evaluate;

/// Returns the map that a definition of `_settings.tpl` makes of `input`.
fn include(name: &str, input: &Value) -> anyhow::Result<BTreeMap<String, String>> {
    let yaml = evaluate(&format!("include `quorate-zookeeper.{name}` (fromJson `{input}`)"))?;
    Ok(serde_yaml::from_str(&yaml)?)
}

/// Returns whether a variable of `extraEnvVars` becomes this setting. Fails unless the chart otherwise refuses it.
fn is_applied(name: &str, value: &str, setting: &str) -> anyhow::Result<bool> {
    let values = json!({"extraEnvVars": [{"name": name, "value": value}]});
    let rendered = ZOOKEEPER.render(&values.to_string(), &[]);
    match &rendered {
        Ok(objects) => ensure!(objects.contains(&format!("- \"{setting}\"")), "{name}={value} is ignored"),
        Err(error) => ensure!(error.to_string().contains("cannot take effect"), "{name}={value}: {error}"),
    }
    Ok(rendered.is_ok())
}

#[test]
fn zoo_variables_are_applied_or_refused() -> anyhow::Result<()> {
    for key in settings::all() {
        for (index, variable) in key.variables.iter().enumerate() {
            let (value, parsed) = match variable {
                Variable::Value(_) | Variable::Gated { .. } => ("77", "77"),
                Variable::Switch(_) => ("Yes", "true"),
                Variable::LogLevel(_) => ("ALL", "trace"),
            };
            let may_be_refused = !key.is_in_chart || index > 0;
            ensure!(
                is_applied(variable.name(), value, &format!("{key}={parsed}"))? || may_be_refused,
                "{key}"
            );
        }
    }
    Ok(())
}

#[test]
fn java_properties_are_applied() -> anyhow::Result<()> {
    for name in ["JVMFLAGS", "SERVER_JVMFLAGS", "JAVA_TOOL_OPTIONS"] {
        ensure!(is_applied(name, "-Dzookeeper.snapCount=77", "snapCount=77")?, "{name}");
    }
    for key in settings::all().filter(|key| key.is_unprefixed) {
        ensure!(is_applied("JVMFLAGS", &format!("-D{key}=77"), &format!("{key}=77"))?, "{key}");
    }
    Ok(())
}

#[test]
fn prefixed_key_is_ignored_only_if_it_loosens_security() -> anyhow::Result<()> {
    for value in ["yes", "no", "true", "False", "none", "want", "need"] {
        let file = Vec::from_iter(settings::all().map(|key| format!("zookeeper.{key} = {value}"))).join("\n");
        let read = include("fileSettings", &json!({"userFile": file}))?;
        for key in settings::all() {
            ensure!(
                read.contains_key(key.name) != settings::loosens_security(key.name, value),
                "chart and server disagree on zookeeper.{key}={value}"
            );
        }
    }
    Ok(())
}
