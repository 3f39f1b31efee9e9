//! OpenShift's monitoring of user workloads, which applies a monitor or a rule only to its own namespace.

use anyhow::ensure;
use serde_json::Value;

use crate::helm::{OPERATOR, objects};

const PROMETHEUS: &str = "monitoring.coreos.com/v1";
const OPENSHIFT: &str = "monitoring.coreos.com/v1,security.openshift.io/v1";

/// Returns the monitors and rules of a release in the namespace `own`.
fn monitoring(api_versions: &str, values: &str) -> anyhow::Result<Vec<Value>> {
    let mut all = objects(&OPERATOR.render(values, &["-n", "own", "--api-versions", api_versions])?)?;
    all.retain(|object| object["apiVersion"] == PROMETHEUS);
    Ok(all)
}

#[test]
fn each_monitored_namespace_has_its_own_monitors_and_rules() -> anyhow::Result<()> {
    let members = ["PodMonitor quorate", "PrometheusRule quorate"];
    let with_sidecars =
        [members[0], "PodMonitor quorate-sidecars", "PodMonitor quorate-tenant-sidecars", members[1]];
    for (api_versions, values, expected) in [
        (OPENSHIFT, "watchNamespaces: [own, shop]", &members[..]),
        // The values of a release that had no such key.
        (OPENSHIFT, "{watchNamespaces: [shop], monitoring: {namespaces: null}}", &members),
        (OPENSHIFT, "monitoring: {namespaces: [own, shop]}", &with_sidecars),
        (PROMETHEUS, "monitoring: {namespaces: [shop]}", &with_sidecars),
        (OPENSHIFT, "{watchNamespaces: [shop], monitoring: {namespaces: []}}", &[]),
        (OPENSHIFT, "", &[]),
        (PROMETHEUS, "watchNamespaces: [shop]", &[]),
    ] {
        let all = monitoring(api_versions, values)?;
        let names_in = |namespace: &str| -> Vec<String> {
            let found = all.iter().filter(|object| object["metadata"]["namespace"] == namespace);
            found.map(|it| format!("{} {}", it["kind"], it["metadata"]["name"]).replace('"', "")).collect()
        };
        ensure!(names_in("shop") == expected, "{values}: {:?}", names_in("shop"));
        ensure!(names_in("own").is_sorted_by(|one, next| one != next), "{values}: an object exists twice");

        // Otherwise a Prometheus that does follow these selectors would scrape a pod twice, or never.
        let selects_others = all.iter().any(|object| object["spec"]["namespaceSelector"].is_object());
        ensure!(selects_others == expected.is_empty(), "{values}");
    }
    Ok(())
}

#[test]
fn only_the_namespace_of_the_operator_expects_its_metrics() -> anyhow::Result<()> {
    let all = monitoring(OPENSHIFT, "watchNamespaces: [shop]")?;
    for object in all.iter().filter(|object| object["kind"] == "PrometheusRule") {
        let (rules, is_own) = (object["spec"].to_string(), object["metadata"]["namespace"] == "own");
        ensure!(rules.contains("QuorateMemberDown") && rules.contains("QuorateSidecarDisconnected"));
        for name in ["QuorateOperatorDown", "quorate:operator_installed", "QuorateStalled"] {
            ensure!(rules.contains(name) == is_own, "{name} in {}", object["metadata"]);
        }
    }
    Ok(())
}
