//! Checks that every value of `charts/quorate` reaches the objects that it is for.

use anyhow::{Context as _, ensure};
use serde_json::Value;

use crate::helm::{OPERATOR, ZOOKEEPER, objects, paths};

/// For each value of the chart a setting, and its effect: the first object of this kind has this content at the JSON pointer.
const EFFECTS: &str = r#"
image = {"repository": "a.example/q", "tag": "7"} => Deployment /spec/template/spec/containers/0/image = "a.example/q:7"
image.tag = "7@sha256:01" => Deployment /spec/template/spec/containers/0/env/1/value = "quorate:7@sha256:01"
image.digest = "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef" => Deployment /spec/template/spec/containers/0/env/1/value = "quorate@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
image.pullPolicy = "Always" => Deployment /spec/template/spec/containers/0/imagePullPolicy = "Always"
image.pullSecrets = ["s"] => Deployment /spec/template/spec/imagePullSecrets = [{"name": "s"}]
crd.apply = false => Deployment /spec/template/spec/containers/0/args/1 = "--apply-crd=false"
upgrades = "InTurn" => Deployment /spec/template/spec/containers/0/env/3/value = "InTurn"
watchNamespaces = ["a", "b"] => Deployment /spec/template/spec/containers/0/args/2 = "--watch-namespaces=a,b"
replicas = 3 => Deployment /spec/replicas = 3
resources = {"limits": {"memory": "1Gi"}} => Deployment /spec/template/spec/containers/0/resources = {"limits": {"memory": "1Gi"}}
nodeSelector = {"disk": "ssd"} => Deployment /spec/template/spec/nodeSelector = {"disk": "ssd"}
tolerations = [{"operator": "Exists"}] => Deployment /spec/template/spec/tolerations/0 = {"operator": "Exists"}
affinity = {"nodeAffinity": {}} => Deployment /spec/template/spec/affinity/nodeAffinity = {}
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
/// Tested by `monitors_depend_on_cluster` and in `openshift`, in all their combinations.
const TESTED_ELSEWHERE: [&str; 2] = ["monitoring.enabled", "monitoring.namespaces"];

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

#[test]
fn notes_create_the_ensemble_of_the_readme() -> anyhow::Result<()> {
    let manifest = include_str!("../../charts/quorate/templates/NOTES.txt").split("EOF").nth(1);
    let expected = objects(include_str!("../../manifests/ensemble.yaml"))?;
    ensure!(objects(manifest.context("the notes have no manifest")?)? == expected, "{manifest:?}");
    Ok(())
}

#[test]
fn each_value_has_its_effect() -> anyhow::Result<()> {
    let defaults = OPERATOR.defaults()?;
    let effects: Vec<Effect<'_>> = EFFECTS.trim().lines().map(Effect::parse).collect::<Result<_, _>>()?;
    for value in paths(&defaults) {
        let is_tested = |tested: &str| value == tested || value.starts_with(&format!("{tested}."));
        let is_known = effects.iter().any(|effect| is_tested(effect.value))
            || TESTED_ELSEWHERE.into_iter().any(is_tested);
        ensure!(is_known, "no effect is expected of the chart's value {value}");
    }
    for Effect { value, setting, kind, pointer, content } in effects {
        let before = find(&[], kind, pointer)?;
        ensure!(before.as_ref() != Some(&content), "{value} is tested with its default");
        let found = find(&["--set-json", &format!("{value}={setting}")], kind, pointer)?;
        ensure!(
            found.as_ref() == Some(&content),
            "{value}={setting}: {kind} {pointer} is {found:?}, not {content}"
        );
    }
    Ok(())
}

#[test]
fn every_installation_manages_tenants_and_creates_at_most_their_crd() -> anyhow::Result<()> {
    let has = |list: &Value, item: &str| list.as_array().is_some_and(|list| list.contains(&item.into()));
    let names = |rules: &Value, resource: &str, verb: &str| -> Vec<String> {
        let rules = rules.as_array().into_iter().flatten();
        let allowing = rules.filter(|rule| has(&rule["resources"], resource) && has(&rule["verbs"], verb));
        allowing.map(|rule| rule["resourceNames"].to_string()).collect()
    };
    for (setting, kind, creatable) in [
        ("crd.apply=true", "ClusterRole", r#"["coordinationtenants.quorate.dev"]"#),
        ("crd.apply=false", "ClusterRole", ""),
        ("watchNamespaces={a}", "Role", ""),
    ] {
        let all = objects(&OPERATOR.render("", &["--set", setting])?)?;
        let manages_tenants = |role: &Value| {
            ["watch", "patch"]
                .iter()
                .all(|verb| !names(&role["rules"], "coordinationtenants", verb).is_empty())
        };
        ensure!(all.iter().any(|role| role["kind"] == kind && manages_tenants(role)), "{setting}");

        let created =
            all.iter().flat_map(|role| names(&role["rules"], "customresourcedefinitions", "create"));
        ensure!(created.collect::<String>() == creatable, "{setting}");
    }
    Ok(())
}

/// The part of the first object of a kind.
fn find(options: &[&str], kind: &str, pointer: &str) -> anyhow::Result<Option<Value>> {
    let options = [&["--api-versions", "monitoring.coreos.com/v1"], options].concat();
    let rendered = objects(&OPERATOR.render("", &options)?)?;
    let object = rendered.iter().find(|object| object["kind"] == kind);
    Ok(object.and_then(|object| object.pointer(pointer)).cloned())
}

/// With `monitoring.enabled: auto` the chart has no objects of kinds that the cluster lacks.
#[test]
fn monitors_depend_on_cluster() -> anyhow::Result<()> {
    let group = "monitoring.coreos.com/v1";
    for (kinds, expected) in [
        (vec!["ServiceMonitor"], vec![]),
        (vec!["PodMonitor"], vec!["ConfigMap", "PodMonitor", "PodMonitor", "PodMonitor", "PodMonitor"]),
        (
            vec!["PodMonitor", "PrometheusRule"],
            vec!["ConfigMap", "PodMonitor", "PodMonitor", "PodMonitor", "PodMonitor", "PrometheusRule"],
        ),
        // Some tools pass only the group to `--api-versions`.
        (vec![], vec!["ConfigMap", "PodMonitor", "PodMonitor", "PodMonitor", "PodMonitor", "PrometheusRule"]),
    ] {
        let kinds = kinds.iter().map(|kind| format!(",{group}/{kind}")).collect::<String>();
        let versions = format!("{group}{kinds}");
        let rendered = objects(&OPERATOR.render("", &["--api-versions", &versions])?)?;
        let of_monitoring = ["ConfigMap", "PodMonitor", "PrometheusRule"];
        let found = rendered.iter().filter_map(|object| object["kind"].as_str());
        let found: Vec<&str> = found.filter(|kind| of_monitoring.contains(kind)).collect();
        ensure!(found == expected, "with {versions}: {found:?} instead of {expected:?}");
    }
    Ok(())
}

#[test]
fn monitor_of_the_members_skips_the_containers_of_an_application() -> anyhow::Result<()> {
    let rule = find(&[], "PodMonitor", "/spec/podMetricsEndpoints/0/relabelings/1")?.unwrap_or_default();
    ensure!(rule["action"] == "keep" && rule["regex"] == "server;|quorate-member;.*", "{rule}");
    Ok(())
}

#[test]
fn rules_record_that_an_operator_is_installed() -> anyhow::Result<()> {
    let rendered = OPERATOR.render("monitoring: {enabled: true}", &[])?;
    for rule in ["alert: QuorateOperatorDown", "record: quorate:operator_installed"] {
        ensure!(rendered.contains(rule), "{rule} is missing");
    }
    Ok(())
}

#[test]
fn test_pods_are_rendered_only_for_a_cluster() -> anyhow::Result<()> {
    for chart in [OPERATOR, ZOOKEEPER] {
        for (options, expected) in [(&[][..], 0), (&["--api-versions", "v1/Pod"][..], 1)] {
            let rendered = objects(&chart.render("", options)?)?;
            let pods = rendered.iter().filter(|object| object["kind"] == "Pod").count();
            ensure!(pods == expected, "{pods} pods with {options:?}");
        }
    }
    Ok(())
}
