//! Renders a chart, and reads its values and objects.

use std::process::Command;

use anyhow::{Context as _, ensure};
use serde::Deserialize as _;
use serde_json::Value;

use crate::ROOT;

/// A folder of `charts`, with the name of its release.
pub struct Chart {
    folder: &'static str,
    release: &'static str,
}

pub const OPERATOR: Chart = Chart { folder: "quorate", release: "quorate" };
pub const ZOOKEEPER: Chart = Chart { folder: "zookeeper", release: "zk" };

impl Chart {
    /// Returns the output of `helm template`, or its message as the error. `values` is YAML.
    pub fn render(&self, values: &str, options: &[&str]) -> anyhow::Result<String> {
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(&file, values)?;
        let mut helm = Command::new(std::env::var_os("HELM_BIN").unwrap_or_else(|| "helm".into()));
        helm.args(["template", self.release, &format!("{ROOT}/charts/{}", self.folder)]);
        let output = helm.arg("-f").arg(file.path()).args(options).output().context("cannot run Helm")?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    pub fn defaults(&self) -> anyhow::Result<Value> {
        Ok(serde_yaml::from_slice(&std::fs::read(format!("{ROOT}/charts/{}/values.yaml", self.folder))?)?)
    }
}

/// Parses the objects of a file, and sorts them by kind and name.
pub fn objects(yaml: &str) -> anyhow::Result<Vec<Value>> {
    let documents = serde_yaml::Deserializer::from_str(yaml).map(Value::deserialize);
    let mut objects = documents.collect::<Result<Vec<Value>, _>>().context("cannot read YAML")?;
    objects.retain(|object| !object.is_null());
    objects.sort_by_key(|object| (object["kind"].to_string(), object["metadata"]["name"].to_string()));
    Ok(objects)
}

/// The paths of all values that are no maps, or empty ones.
pub fn paths(value: &Value) -> Vec<String> {
    let Some(fields) = value.as_object().filter(|fields| !fields.is_empty()) else {
        return vec![String::new()];
    };
    let path =
        |name: &str, rest: String| if rest.is_empty() { name.to_owned() } else { format!("{name}.{rest}") };
    fields.iter().flat_map(|(name, value)| paths(value).into_iter().map(|rest| path(name, rest))).collect()
}
