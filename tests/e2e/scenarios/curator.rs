//! The scenarios of a Java application with Curator's defaults behind either form of sidecar.
//!
//! See also: the application (`curator/LatchHolder.java`), other scenarios of sidecars (`sidecars`).

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use crate::scenarios::outages::{NETWORK_STORAGE, drain};
use crate::scenarios::tenant_curator::add_tenant;
use crate::scenarios::{CHANGE_TIMEOUT, READY_TIMEOUT, ROLLOUT_TIMEOUT};
use crate::support::cluster::{
    apply, create_namespace, delete_namespace, ensemble, json, kubectl, patch, pods, settled, until, wait,
};
use crate::support::report::Report;

const SIDECAR: &str = "127.0.0.1:2181";
/// How many samples, of a second each, still count for a phase after its end: more than the longest pause.
const TRAILING_SAMPLES: usize = 4;

/// The application holds a latch and writes through a rolling upgrade, scaling and drained nodes, and notices none of them.
pub async fn latch(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, {NETWORK_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let application = Application { namespace, connect_string: SIDECAR };
    play(namespace, application, json!({"quorate.dev/inject": "main"}), report).await
}

/// The same for a tenant in another namespace, of an ensemble that requires TLS and SASL.
pub async fn tenant_latch(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let team = format!("{namespace}-team");
    create_namespace(&team).await?;
    let secured = "tls: {client: Required}, auth: {clientSasl: Required}";
    let tenants = format!("tenants: {{enabled: true, namespaces: [{{name: {team}}}]}}");
    ensemble(namespace, &format!("{{replicas: 3, {NETWORK_STORAGE}, {secured}, {tenants}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;

    let direct = add_tenant(&team, namespace).await?;
    let connect_string =
        &format!("{SIDECAR}{}", &direct[direct.find('/').context("the tenant has no path")?..]);
    let application = Application { namespace: &team, connect_string };
    play(namespace, application, json!({"quorate.dev/inject-tenant": "app"}), report).await?;
    delete_namespace(&team, CHANGE_TIMEOUT).await.map(drop)
}

#[derive(Clone, Copy)]
struct Application<'a> {
    namespace: &'a str,
    /// What its sidecar gives it in `ZOOKEEPER_CONNECT`.
    connect_string: &'a str,
}

async fn play(
    namespace: &str,
    application: Application<'_>,
    labels: Value,
    report: &Report,
) -> anyhow::Result<()> {
    let container = json!({
        "name": "holder", "image": "curator:e2e", "imagePullPolicy": "Never", "resources": {"requests": {"cpu": "100m"}},
    });
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "holder", "labels": labels},
        "spec": {"restartPolicy": "Never", "terminationGracePeriodSeconds": 5, "containers": [container]},
    });
    apply(application.namespace, &pod.to_string()).await?;

    let outcome = run_phases(namespace, application, report).await;
    if outcome.is_err() {
        for container in ["holder", "quorate-sidecar"] {
            let log = kubectl(application.namespace, &["logs", "holder", "-c", container]).await;
            let log = log.unwrap_or_else(|error| error.to_string());
            let lines: Vec<&str> = log.lines().filter(|line| parse_sample(line).is_none()).collect();
            report.log(format!("log of {container}:\n{}", lines.join("\n")));
        }
    }
    outcome
}

async fn run_phases(namespace: &str, application: Application<'_>, report: &Report) -> anyhow::Result<()> {
    wait(application.namespace, "pod/holder", "condition=Ready", CHANGE_TIMEOUT).await?;
    let mut phases = Phases { namespace, application, report, samples_checked: 0, failed: Vec::new() };
    phases.end("start", 3).await?;

    patch(namespace, r#"{"image": {"tag": "next"}}"#).await?;
    phases.end("rolling upgrade", 3).await?;
    let is_upgraded = |pod: &Value| {
        pod["spec"]["containers"][0]["image"].as_str().is_some_and(|image| image.ends_with(":next"))
    };
    ensure!(pods(namespace).await?.iter().all(is_upgraded), "a member was not upgraded");

    for replicas in [5, 3] {
        patch(namespace, &json!({"replicas": replicas}).to_string()).await?;
        phases.end(&format!("scaling to {replicas}"), replicas).await?;
    }

    let own_node = json(application.namespace, &["pod/holder"]).await?["spec"]["nodeName"].take();
    let members = pods(namespace).await?;
    let nodes = members.iter().filter_map(|pod| pod["spec"]["nodeName"].as_str());
    let others: Vec<&str> = nodes.filter(|node| own_node != *node).collect();
    ensure!(!others.is_empty(), "all members run on the application's node");
    for node in others {
        drain(node).await?;
        phases.end(&format!("drain of {node}"), 3).await?;
    }

    ensure!(phases.failed.is_empty(), "the application was disturbed in: {}", phases.failed.join(", "));
    Ok(())
}

/// The results of the phases. A failed phase does not end the scenario, so that one run shows the figures of all.
struct Phases<'a> {
    namespace: &'a str,
    application: Application<'a>,
    report: &'a Report,
    samples_checked: usize,
    failed: Vec<String>,
}

impl Phases<'_> {
    /// Waits until the ensemble has settled with `replicas` pods, and checks the samples since the previous phase.
    async fn end(&mut self, name: &str, replicas: usize) -> anyhow::Result<()> {
        let (namespace, application) = (self.namespace, self.application);
        settled(namespace, ROLLOUT_TIMEOUT).await.with_context(|| name.to_owned())?;
        until(&format!("exactly {replicas} members run after the {name}"), CHANGE_TIMEOUT, || async {
            let pods = pods(namespace).await?;
            let is_ready = |pod: &Value| pod["status"]["containerStatuses"][0]["ready"] == true;
            Ok((pods.len() == replicas && pods.iter().all(is_ready)).then_some(()))
        })
        .await?;

        let count = read_samples(application.namespace).await?.len() + TRAILING_SAMPLES;
        let all = until(&format!("the application reports after the {name}"), READY_TIMEOUT, || async {
            Ok(Some(read_samples(application.namespace).await?).filter(|all| all.len() >= count))
        })
        .await?;
        let samples = &all[self.samples_checked..];
        self.samples_checked = all.len();

        let numbers =
            |field: &'static str| samples.iter().map(move |it| it[field].as_u64().expect("a number"));
        let [writes, errors, suspensions] =
            ["writes", "errors", "suspensions"].map(|it| numbers(it).sum::<u64>());
        let longest_ms = numbers("longestMs").max().unwrap_or(0);
        self.report.log(format!(
            "{name}: {writes} writes, the longest in {longest_ms} ms, {errors} errors, {suspensions} suspensions"
        ));

        let displaced = samples.iter().find(|it| {
            it["hasLatch"] != true
                || it["server"] != SIDECAR
                || it["connectString"] != application.connect_string
        });
        if let Some(sample) = displaced {
            self.report
                .log(format!("{name}: the application has lost its latch or left its sidecar: {sample}"));
        }
        if errors + suspensions > 0 || displaced.is_some() {
            self.failed.push(name.to_owned());
        }
        Ok(())
    }
}

/// Returns the figures that the pod `holder` has printed, one sample for each second.
pub async fn read_samples(namespace: &str) -> anyhow::Result<Vec<Value>> {
    Ok(kubectl(namespace, &["logs", "holder", "-c", "holder"])
        .await?
        .lines()
        .filter_map(parse_sample)
        .collect())
}

fn parse_sample(line: &str) -> Option<Value> {
    serde_json::from_str(line).ok().filter(|sample: &Value| sample["hasLatch"].is_boolean())
}
