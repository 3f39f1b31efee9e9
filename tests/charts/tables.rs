//! Compares the ZooKeeper chart's copies of the server's tables with the originals.
//!
//! The originals are private, so they are read from the server's source.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use crate::ROOT;
use crate::helm::ZOOKEEPER;
use crate::zookeeper::evaluate;

/// Returns the string literals of a constant in `src/server`: a row for each tuple, or one row for a plain list.
fn table(file: &str, name: &str) -> anyhow::Result<Vec<Vec<String>>> {
    let source = std::fs::read_to_string(format!("{ROOT}/src/server/{file}"))?;
    let body = source.split_once(&format!("const {name}:")).and_then(|(_, rest)| rest.split_once("];\n"));
    let (body, _) = body.with_context(|| format!("{file} has no table {name}"))?;
    let literals = |row: &str| Vec::from_iter(row.split('"').skip(1).step_by(2).map(str::to_owned));
    let rows = Vec::from_iter(body.split('(').map(literals).filter(|row| !row.is_empty()));
    ensure!(!rows.is_empty(), "the table {name} of {file} is empty");
    Ok(rows)
}

/// Returns the map that a definition of `_settings.tpl` makes of `input`.
fn include(name: &str, input: &Value) -> anyhow::Result<BTreeMap<String, String>> {
    let yaml = evaluate(&format!("include `quorate-zookeeper.{name}` (fromJson `{input}`)"))?;
    Ok(serde_yaml::from_str(&yaml)?)
}

/// Checks that a variable of `extraEnvVars` becomes this setting, unless the chart refuses it.
fn check_applied_or_refused(name: &str, value: &str, setting: &str) -> anyhow::Result<()> {
    let values = json!({"extraEnvVars": [{"name": name, "value": value}]});
    match ZOOKEEPER.render(&values.to_string(), &[]) {
        Ok(objects) => ensure!(objects.contains(&format!("- \"{setting}\"")), "{name}={value} is ignored"),
        Err(error) => ensure!(error.to_string().contains("cannot take effect"), "{name}={value}: {error}"),
    }
    Ok(())
}

#[test]
fn zoo_variables_set_the_same_keys() -> anyhow::Result<()> {
    let mut copy = include("variables", &json!({}))?;
    for (name, value, parsed) in [("VALUES", "77", "77"), ("SWITCHES", "Yes", "true")] {
        for row in table("container/variables.rs", name)? {
            let (variable, key) = (&row[0], &row[1]);
            ensure!(copy.remove(variable).is_none_or(|copied| copied == *key), "{variable} must set {key}");
            check_applied_or_refused(variable, value, &format!("{key}={parsed}"))?;
        }
    }

    // The server reads this one without a table.
    assert_eq!(json!(copy), json!({"ZOO_LOG_LEVEL": "quorate.log.level"}));
    Ok(())
}

#[test]
fn java_properties_are_applied_or_refused() -> anyhow::Result<()> {
    // Neither Java nor ZooKeeper's start script reads these, so they had no effect in the old chart.
    let of_other_images = ["EXTRA_ARGS", "KAFKA_OPTS", "JAVA_OPTS"];
    // Released charts ignore these. Reading them would refuse values that work, or loosen security in an upgrade.
    let ignored = ["JDK_JAVA_OPTIONS", "_JAVA_OPTIONS"];
    for name in table("container/jvm_flags.rs", "VARIABLES")?.concat() {
        if !of_other_images.contains(&&*name) && !ignored.contains(&&*name) {
            check_applied_or_refused(&name, "-Dzookeeper.snapCount=77", "snapCount=77")?;
        }
    }
    for key in table("container/jvm_flags.rs", "UNPREFIXED")?.concat() {
        check_applied_or_refused("JVMFLAGS", &format!("-D{key}=77"), &format!("{key}=77"))?;
    }
    Ok(())
}

#[test]
fn prefixed_key_is_ignored_only_if_it_loosens_security() -> anyhow::Result<()> {
    let (plain, of_tls) = (table("config/keys.rs", "LOOSENING")?, table("config/keys.rs", "LOOSENING_TLS")?);
    let mut keys = table("config/keys.rs", "USED")?.concat();
    keys.extend(plain.iter().map(|row| row[0].clone()));
    let mut tls_keys = Vec::from(
        ["ssl.clientAuth", "ssl.quorum.clientAuth", "metricsProvider.ssl.need.client.auth"].map(String::from),
    );
    for name in table("config/tls.rs", "NAMES")?.concat() {
        tls_keys.extend(
            ["ssl", "ssl.quorum", "quorate.follow.ssl", "metricsProvider.ssl"]
                .map(|port| format!("{port}.{name}")),
        );
    }
    keys.extend_from_slice(&tls_keys);

    for value in ["yes", "no", "true", "False", "none", "want", "need"] {
        let file = Vec::from_iter(keys.iter().map(|key| format!("zookeeper.{key} = {value}"))).join("\n");
        let read = include("fileSettings", &json!({"userFile": file}))?;
        for key in &keys {
            let rows = plain.iter().filter(|row| row[0] == key.trim_end_matches('.'));
            let rows =
                rows.chain(of_tls.iter().filter(|row| tls_keys.contains(key) && key.ends_with(&row[0])));
            let loosens =
                rows.flat_map(|row| &row[1..]).any(|it| it == "*" || it.eq_ignore_ascii_case(value));
            ensure!(
                read.contains_key(key) != loosens,
                "chart and server disagree on zookeeper.{key}={value}"
            );
        }
    }
    Ok(())
}
