//! Checks that every value of the chart reaches the objects that it is for.
//!
//! In: the chart, rendered with one changed value at a time. Out: an error for a value without effect.
//!
//! See also: installing the chart (`charts`).

use anyhow::{Context as _, ensure};
use serde_json::Value;

use crate::CHART;
use crate::scenarios::charts::objects;
use crate::support::cluster;

/// For each value of the chart a setting, and its effect: the first object of this kind has this content at the JSON pointer.
const EFFECTS: &str = r#"
image = {"repository": "a.example/q", "tag": "7"} => Deployment /spec/template/spec/containers/0/image = "a.example/q:7"
image.pullPolicy = "Always" => Deployment /spec/template/spec/containers/0/imagePullPolicy = "Always"
image.pullSecrets = ["s"] => Deployment /spec/template/spec/imagePullSecrets = [{"name": "s"}]
crd.apply = false => Deployment /spec/template/spec/containers/0/args/1 = "--apply-crd=false"
upgrades = "InTurn" => Deployment /spec/template/spec/containers/0/env/3/value = "InTurn"
watchNamespaces = ["a", "b"] => Deployment /spec/template/spec/containers/0/args/2 = "--watch-namespaces=a,b"
replicas = 3 => Deployment /spec/replicas = 3
resources = {"limits": {"memory": "1Gi"}} => Deployment /spec/template/spec/containers/0/resources = {"limits": {"memory": "1Gi"}}
nodeSelector = {"disk": "ssd"} => Deployment /spec/template/spec/nodeSelector = {"disk": "ssd"}
tolerations = [{"operator": "Exists"}] => Deployment /spec/template/spec/tolerations = [{"operator": "Exists"}]
affinity = {"nodeAffinity": {}} => Deployment /spec/template/spec/affinity = {"nodeAffinity": {}}
priorityClassName = "high" => Deployment /spec/template/spec/priorityClassName = "high"
annotations = {"a": "b"} => Deployment /metadata/annotations = {"a": "b"}
podAnnotations = {"a": "b"} => Deployment /spec/template/metadata/annotations = {"a": "b"}
podLabels = {"a": "b"} => Deployment /spec/template/metadata/labels/a = "b"
extraArgs = ["--log-level=debug"] => Deployment /spec/template/spec/containers/0/args/2 = "--log-level=debug"
ports.health = 10250 => Deployment /spec/template/spec/containers/0/ports/0/containerPort = 10250
ports.webhook = 10250 => Deployment /spec/template/spec/containers/0/ports/1/containerPort = 10250
hostNetwork = true => Deployment /spec/template/spec/hostNetwork = true
monitoring.interval = "7s" => PodMonitor /spec/podMetricsEndpoints/0/interval = "7s"
monitoring.labels = {"release": "p"} => PodMonitor /metadata/labels/release = "p"
monitoring.dashboardLabels = {"a": "b"} => ConfigMap /metadata/labels/a = "b"
"#;
/// Tested by `charts`, in all its combinations.
const TESTED_ELSEWHERE: &str = "monitoring.enabled";

/// A line of [`EFFECTS`].
struct Effect<'a> {
    value: &'a str,
    setting: &'a str,
    kind: &'a str,
    pointer: &'a str,
    content: Value,
}

impl<'a> Effect<'a> {
    fn parse(line: &'a str) -> anyhow::Result<Effect<'a>> {
        let parse = || {
            let (change, effect) = line.split_once(" => ")?;
            let ((value, setting), (place, content)) = (change.split_once(" = ")?, effect.split_once(" = ")?);
            let ((kind, pointer), content) = (place.split_once(' ')?, serde_json::from_str(content).ok()?);
            Some(Effect { value, setting, kind, pointer, content })
        };
        parse().with_context(|| format!("cannot parse the effect {line}"))
    }
}

/// Renders the chart with each value, and checks its effect.
pub async fn check_each_value() -> anyhow::Result<()> {
    let defaults =
        std::fs::read_to_string(format!("{CHART}/values.yaml")).context("cannot read the chart's values")?;
    let defaults: Value = serde_yaml::from_str(&defaults).context("cannot read the chart's values")?;
    let effects: Vec<Effect<'_>> = EFFECTS.trim().lines().map(Effect::parse).collect::<Result<_, _>>()?;
    for value in paths(&defaults) {
        let is_tested = |tested: &str| value == tested || value.starts_with(&format!("{tested}."));
        let is_known = effects.iter().any(|effect| is_tested(effect.value)) || is_tested(TESTED_ELSEWHERE);
        ensure!(is_known, "no effect is expected of the chart's value {value}");
    }
    for Effect { value, setting, kind, pointer, content } in effects {
        let before = find(&[], kind, pointer).await?;
        ensure!(before.as_ref() != Some(&content), "{value} is tested with its default");
        let found = find(&["--set-json", &format!("{value}={setting}")], kind, pointer).await?;
        ensure!(
            found.as_ref() == Some(&content),
            "{value}={setting}: {kind} {pointer} is {found:?}, not {content}"
        );
    }
    Ok(())
}

/// The part of the first object of a kind.
async fn find(options: &[&str], kind: &str, pointer: &str) -> anyhow::Result<Option<Value>> {
    let fixed = ["template", "quorate", CHART, "--skip-tests", "--api-versions", "monitoring.coreos.com/v1"];
    let rendered = objects(&cluster::run("helm", &[&fixed[..], options].concat(), "").await?)?;
    let object = rendered.iter().find(|object| object["kind"] == kind);
    Ok(object.and_then(|object| object.pointer(pointer)).cloned())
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
