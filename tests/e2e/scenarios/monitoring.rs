//! The scenarios with Prometheus: the manual's first steps, and a lost quorum.
//!
//! Invariants:
//! * Prometheus scrapes the targets that the chart's PodMonitors select, and evaluates the chart's alerts;
//! * at the end the operator runs without monitors, as for all other scenarios, even after a failure.
//!
//! See also: the time limits of alerts (`tests/charts/monitoring`).

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use tokio::process::{Child, Command};
use tokio::time::Instant;

use crate::scenarios::CHANGE_TIMEOUT;
use crate::scenarios::chaos::{Frozen, freeze};
use crate::support::cluster::{self, json, kubectl, run, until};
use crate::support::report::Report;

/// Limit for the time from `helm install` to an ensemble that Prometheus scrapes, with the images already on the nodes.
const FIRST_STEPS_LIMIT: Duration = Duration::from_secs(120);
/// Timeout for the alert about a lost quorum. It fires one minute after the operator has noticed the loss.
const ALERT_TIMEOUT: Duration = Duration::from_secs(150);
/// Interval of Prometheus' scrapes and of its rules.
const INTERVAL: Duration = Duration::from_secs(2);
const OPERATOR: &str = "deployment/quorate-operator";
/// The address of the scenario's Prometheus.
const PROMETHEUS: &str = "127.0.0.1:19090";

/// The Prometheus operator's kinds that the chart uses.
const KINDS: [(&str, &str); 2] = [("PodMonitor", "podmonitors"), ("PrometheusRule", "prometheusrules")];

/// The first steps take less than two minutes, no panel of the dashboard is empty, and a lost quorum raises an alert.
pub async fn first_steps(namespace: &str, report: &Report) -> anyhow::Result<()> {
    with_monitoring(namespace, async |folder| monitored(namespace, folder, report).await).await
}

/// The alert about a lost quorum outlasts the operator, ends with the fault, and fires again without an operator.
pub async fn quorum_alert(namespace: &str, report: &Report) -> anyhow::Result<()> {
    with_monitoring(namespace, async |folder| {
        crate::scenarios::quick_start::install_and_connect(namespace).await?;
        let _prometheus = prometheus(folder).await?;
        let operator = json("quorate-system", &[OPERATOR]).await?;
        let outcome = lose_quorum(namespace, report).await;

        kubectl(namespace, &["annotate", "ens/main", "quorate.dev/paused-"]).await?;
        let replicas = format!("--replicas={}", operator["spec"]["replicas"]);
        kubectl("quorate-system", &["scale", OPERATOR, &replicas]).await?;
        outcome
    })
    .await
}

async fn lose_quorum(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let serving = format!("sum(quorate:member_serving{{namespace=\"{namespace}\"}}) == 3");
    let scraped = format!("{serving} and on() quorate_operator_acting == 1");
    until_matches("members and operator are scraped", &scraped, CHANGE_TIMEOUT).await?;
    until_matches("no alert is pending", "absent(ALERTS)", CHANGE_TIMEOUT).await?;

    // A paused operator still reports the quorum, but leaves the StatefulSet alone. Frozen servers would be restarted.
    kubectl(namespace, &["annotate", "ens/main", "quorate.dev/paused=true"]).await?;
    cluster::wait(namespace, "ens/main", "condition=Paused", CHANGE_TIMEOUT).await?;
    let scale = async |replicas| kubectl(namespace, &["scale", "statefulset/main", replicas]).await;
    let alert = format!("{{alertname=\"QuorateQuorumLost\", namespace=\"{namespace}\", ensemble=\"main\"}}");
    let firing = format!("ALERTS{{alertstate=\"firing\"}} and ALERTS{alert}");
    scale("--replicas=1").await?;
    until_matches("the alert fires", &firing, ALERT_TIMEOUT).await?;

    // An alert that had ended in between would have another start, and one for each source would give two series.
    let starts = async || -> anyhow::Result<Vec<Value>> {
        let series = query(&format!("ALERTS_FOR_STATE{alert}")).await?;
        Ok(series.iter().map(|one| one["value"][1].clone()).collect())
    };
    let before = starts().await?;
    kubectl("quorate-system", &["scale", OPERATOR, "--replicas=0"]).await?;
    let operator_down = "ALERTS{alertname=\"QuorateOperatorDown\"} unless on() quorate_ensemble_condition";
    until_matches("the operator is gone", operator_down, CHANGE_TIMEOUT).await?;
    tokio::time::sleep(3 * INTERVAL).await;
    let after = starts().await?;
    ensure!(before.len() == 1 && after == before, "starts with the operator: {before:?}; without: {after:?}");

    // The new pods have other addresses, so Prometheus scrapes only main-0 from now on.
    scale("--replicas=3").await?;
    until_matches("the alert ends", &format!("absent(ALERTS{alert})"), CHANGE_TIMEOUT).await?;
    scale("--replicas=1").await?;
    until_matches("the alert fires without an operator", &firing, ALERT_TIMEOUT).await?;
    report.log(format!("alerts without quorum and operator: {}", alerts().await?.join(", ")));
    Ok(())
}

/// Waits until a query has a result. Prometheus may still be starting.
async fn until_matches(what: &str, expression: &str, limit: Duration) -> anyhow::Result<()> {
    until(what, limit, || async {
        Ok((!query(expression).await.unwrap_or_default().is_empty()).then_some(()))
    })
    .await
}

/// Runs `scenario` in a cluster with the Prometheus operator's kinds and without the chart, and gives it a folder for
/// Prometheus. The folder stays after a failure.
async fn with_monitoring(
    namespace: &str,
    scenario: impl AsyncFnOnce(&Path) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let folder = std::env::temp_dir().join(format!("{namespace}-{}", std::process::id()));
    std::fs::create_dir_all(&folder)?;
    for (kind, plural) in KINDS {
        cluster::apply("default", &crd(kind, plural).to_string()).await?;
        let name = format!("crd/{plural}.monitoring.coreos.com");
        cluster::wait("default", &name, "condition=Established", CHANGE_TIMEOUT).await?;
    }
    run("helm", &["uninstall", "quorate", "--namespace", "quorate-system", "--wait"], "").await?;
    let outcome = scenario(&folder).await;
    // The chart must delete its monitors before their kinds are deleted.
    let without = ["upgrade", "--install", "quorate", crate::CHART, "--namespace", "quorate-system"];
    let without = [&without[..], &["--create-namespace", "--set", "monitoring.enabled=false"]].concat();
    run("helm", &without, "").await?;
    for (_, plural) in KINDS {
        kubectl("default", &["delete", &format!("crd/{plural}.monitoring.coreos.com")]).await?;
    }
    crate::install().await?;
    outcome?;
    Ok(std::fs::remove_dir_all(&folder)?)
}

/// Returns a CRD without a schema, since the Prometheus operator itself does not run here.
fn crd(kind: &str, plural: &str) -> Value {
    let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.monitoring.coreos.com")},
        "spec": {
            "group": "monitoring.coreos.com", "scope": "Namespaced",
            "names": {"kind": kind, "plural": plural, "singular": kind.to_lowercase()},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}],
        },
    })
}

async fn monitored(namespace: &str, folder: &Path, report: &Report) -> anyhow::Result<()> {
    let started = Instant::now();
    crate::scenarios::quick_start::install_and_connect(namespace).await?;
    crate::scenarios::injection::start_pod(namespace, "reader").await?;
    let _prometheus = prometheus(folder).await?;
    let targets_up =
        format!("count(up{{namespace=\"{namespace}\"}} == 1) == 4 and on() quorate_operator_acting == 1");
    until_matches("members, sidecar and operator are scraped", &targets_up, CHANGE_TIMEOUT).await?;
    let time = started.elapsed();
    report.log(format!("installed, secured and scraped after {:.0} s", time.as_secs_f64()));
    ensure!(time < FIRST_STEPS_LIMIT, "the first steps took {time:?}");
    for (metric, count) in [("znode_count", 3), ("sidecar_znode_count", 1)] {
        let series = query(&format!("{metric}{{namespace=\"{namespace}\", ensemble=\"main\"}}")).await?;
        ensure!(series.len() == count, "expected {count} series of {metric}: {series:?}");
    }
    check_content_types().await?;
    panels(namespace).await?;
    ensure!(alerts().await?.is_empty(), "alerts of a healthy ensemble: {:?}", alerts().await?);
    for pod in ["main-0", "main-1"] {
        freeze(namespace, pod, Frozen::Yes).await?;
    }
    let alerted = until("the alert about the lost quorum fires", ALERT_TIMEOUT, || async {
        let alerts = alerts().await?;
        Ok(alerts.iter().any(|name| name == "QuorateQuorumLost").then_some(alerts))
    })
    .await;
    for pod in ["main-0", "main-1"] {
        freeze(namespace, pod, Frozen::No).await?;
    }
    report.log(format!("alerts after the loss of the quorum: {}", alerted?.join(", ")));
    Ok(())
}

/// Checks that every scraped port names the format of its metrics. Prometheus 3 requires that, but this one does not.
async fn check_content_types() -> anyhow::Result<()> {
    for target in query("up == 1").await? {
        let instance = target["metric"]["instance"].as_str().context("a target has no address")?;
        let url = format!("http://{instance}/metrics");
        let options =
            ["-sS", "--noproxy", "*", "--max-time", "20", "-o", "/dev/null", "-w", "%{content_type}", &url];
        let found = run("curl", &options, "").await?;
        ensure!(found.trim() == "text/plain; version=0.0.4; charset=utf-8", "{target} sends {found:?}");
    }
    Ok(())
}

/// Starts Prometheus with the configuration that the Prometheus operator would generate from the chart's objects.
async fn prometheus(folder: &Path) -> anyhow::Result<Child> {
    let monitors = json("quorate-system", &["podmonitors"]).await?;
    let pods = run("kubectl", &["get", "pods", "--all-namespaces", "-o", "json"], "").await?;
    let pods: Value = serde_json::from_str(&pods)?;
    let targets: Vec<Value> = pods["items"].as_array().into_iter().flatten().flat_map(targets).collect();
    let jobs: Vec<Value> =
        monitors["items"].as_array().into_iter().flatten().map(|monitor| job(monitor, &targets)).collect();
    ensure!(jobs.len() == 4, "{} PodMonitors instead of 4", jobs.len());
    let rules = json("quorate-system", &["prometheusrule/quorate"]).await?;
    let file = |name: &str, content: &Value| -> anyhow::Result<String> {
        let path = folder.join(name);
        std::fs::write(&path, content.to_string())?;
        Ok(path.display().to_string())
    };
    let rules = file("rules.yml", &rules["spec"])?;
    let interval = format!("{}s", INTERVAL.as_secs());
    let global = json!({"scrape_interval": interval, "evaluation_interval": interval});
    let config = json!({"global": global, "rule_files": [rules], "scrape_configs": jobs});
    let config = file("prometheus.yml", &config)?;
    let log = std::fs::File::create(folder.join("prometheus.log"))?;
    Command::new("prometheus")
        .arg(format!("--config.file={config}"))
        .arg(format!("--storage.tsdb.path={}", folder.join("data").display()))
        .arg(format!("--web.listen-address={PROMETHEUS}"))
        .stdout(Stdio::null())
        .stderr(log)
        .kill_on_drop(true)
        .spawn()
        .context("cannot start prometheus")
}

/// Returns the name that Prometheus' service discovery gives to a pod's label.
fn label(key: &str) -> String {
    let name: String = key.chars().map(|c| if c.is_alphanumeric() { c } else { '_' }).collect();
    format!("__meta_kubernetes_pod_label_{name}")
}

/// Returns the ports of a pod as targets. Debian's build of Prometheus has no service discovery for Kubernetes.
fn targets(pod: &Value) -> Vec<Value> {
    let Some(host) = pod["status"]["podIP"].as_str() else { return Vec::new() };
    let lists = ["initContainers", "containers"].map(|list| pod["spec"][list].as_array());
    let containers = lists.into_iter().flatten().flatten();
    let ports = containers.flat_map(|container| {
        container["ports"].as_array().into_iter().flatten().map(move |port| (container, port))
    });
    let target = |(container, port): (&Value, &Value)| {
        let mut labels = json!({
            "__meta_kubernetes_namespace": pod["metadata"]["namespace"],
            "__meta_kubernetes_pod_name": pod["metadata"]["name"],
            "__meta_kubernetes_pod_container_name": container["name"],
            "__meta_kubernetes_pod_container_port_name": port["name"],
        });
        for (key, value) in pod["metadata"]["labels"].as_object().into_iter().flatten() {
            labels[label(key)] = value.clone();
        }
        json!({"targets": [format!("{host}:{}", port["containerPort"])], "labels": labels})
    };
    ports.map(target).collect()
}

/// Returns the scrape job for a PodMonitor.
fn job(monitor: &Value, targets: &[Value]) -> Value {
    let spec = &monitor["spec"];
    let endpoint = &spec["podMetricsEndpoints"][0];
    let keep =
        |source: String, regex: &str| json!({"source_labels": [source], "regex": regex, "action": "keep"});
    let mut relabel = vec![keep(
        "__meta_kubernetes_pod_container_port_name".to_owned(),
        endpoint["port"].as_str().unwrap_or(""),
    )];
    for (key, value) in spec["selector"]["matchLabels"].as_object().into_iter().flatten() {
        relabel.push(keep(label(key), value.as_str().unwrap_or("")));
    }
    for expression in spec["selector"]["matchExpressions"].as_array().into_iter().flatten() {
        relabel.push(keep(label(expression["key"].as_str().unwrap_or("")), ".+"));
    }
    for (source, target) in [("namespace", "namespace"), ("pod_name", "pod")] {
        relabel
            .push(json!({"source_labels": [format!("__meta_kubernetes_{source}")], "target_label": target}));
    }
    for own in endpoint["relabelings"].as_array().into_iter().flatten() {
        relabel.push(match own["action"].as_str() {
            Some(action) => {
                json!({"source_labels": own["sourceLabels"], "regex": own["regex"], "action": action})
            }
            None => json!({"source_labels": own["sourceLabels"], "target_label": own["targetLabel"]}),
        });
    }
    let renamings = endpoint["metricRelabelings"].as_array().into_iter().flatten().map(|own| {
        json!({"source_labels": own["sourceLabels"], "target_label": own["targetLabel"], "replacement": own["replacement"]})
    });
    json!({
        "job_name": monitor["metadata"]["name"],
        "honor_labels": endpoint["honorLabels"] == true,
        "static_configs": targets,
        "relabel_configs": relabel,
        "metric_relabel_configs": renamings.collect::<Vec<_>>(),
    })
}

/// Returns the series that match a query.
async fn query(query: &str) -> anyhow::Result<Vec<Value>> {
    let url = format!("http://{PROMETHEUS}/api/v1/query");
    let reply = run("curl", &["-sS", "-G", &url, "--data-urlencode", &format!("query={query}")], "").await?;
    let reply: Value = serde_json::from_str(&reply)?;
    ensure!(reply["status"] == "success", "{query}: {reply}");
    Ok(reply["data"]["result"].as_array().cloned().unwrap_or_default())
}

/// Returns the names of the firing alerts.
async fn alerts() -> anyhow::Result<Vec<String>> {
    let firing = query("ALERTS{alertstate=\"firing\"}").await?;
    let mut names: Vec<String> =
        firing.iter().filter_map(|one| one["metric"]["alertname"].as_str().map(str::to_owned)).collect();
    names.dedup();
    Ok(names)
}

/// Waits until every query of the dashboard returns data, except in the panels that are empty for a healthy ensemble.
async fn panels(namespace: &str) -> anyhow::Result<()> {
    let map = json("quorate-system", &["configmap/quorate-dashboard"]).await?;
    let dashboard: Value = serde_json::from_str(
        map["data"]["quorate.json"].as_str().context("the ConfigMap has no dashboard")?,
    )?;
    let panels = dashboard["panels"].as_array().context("the dashboard has no panels")?;
    ensure!(panels.len() > 15, "the dashboard has only {} panels", panels.len());
    for panel in panels.iter().filter(|panel| panel["fieldConfig"]["defaults"]["noValue"] != "none") {
        for target in panel["targets"].as_array().into_iter().flatten() {
            let text = target["expr"].as_str().context("a panel has no query")?;
            let text = text.replace("$namespace", namespace).replace("$ensemble", "main");
            let text = text.replace("$job", "quorate").replace("$__rate_interval", "20s");
            until(&format!("panel {} has data: {text}", panel["title"]), CHANGE_TIMEOUT, || async {
                Ok((!query(&text).await?.is_empty()).then_some(()))
            })
            .await?;
        }
    }
    Ok(())
}
