//! The scenario of `manifests/ensemble-secure.yaml`, which is applied as it is, by the commands in its first comment.
//!
//! The cluster enforces no NetworkPolicy here, so the scenario compares the policy's selectors with the pods' labels.
//!
//! See also: the first ensemble of a new user (`quick_start`).

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use serde_json::{Value, json};

use crate::scenarios::plugin::plugin;
use crate::scenarios::{CHANGE_TIMEOUT, READY_TIMEOUT, ROLLOUT_TIMEOUT};
use crate::support::cluster::{apply, json, kubectl, never, patch, pods, reports, run, settled, until, wait};
use crate::support::guide::Guide;
use crate::support::report::Report;
use crate::support::transport::{Admission, Transport};

const EXAMPLE: &str = "manifests/ensemble-secure.yaml";
/// The option of a client that has its sidecar's address, but not its tenant's path.
const WITHOUT_PATH: &str = "--server 127.0.0.1:2181";
const NO_AUTH: &str = "Insufficient permission";

/// The example keeps its promises, and its closed root hinders nothing that the operator does later.
pub async fn as_printed(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let Err(error) = play(namespace, report).await else { return Ok(()) };
    let objects = kubectl(namespace, &["get", "ens,cten,pods,jobs", "-o", "wide"]).await?;
    let logs = ["logs", "-l", "app=shop", "--all-containers", "--prefix"];
    bail!("{error:#}\n{objects}{}", kubectl(namespace, &logs).await.unwrap_or_default())
}

async fn play(namespace: &str, report: &Report) -> anyhow::Result<()> {
    kubectl(namespace, &["label", "namespace", namespace, "pod-security.kubernetes.io/enforce=restricted"])
        .await?;
    install(namespace).await?;
    check_application(namespace).await?;
    in_application(namespace, "create /note kept").await?;
    report.log("the application writes, but only below its path");

    check_strangers(namespace).await?;
    check_memory_limit(namespace).await?;
    wait(namespace, "ens/main", "condition=BackupHealthy", CHANGE_TIMEOUT).await?;
    check_policy(namespace).await?;
    report.log("strangers are refused, and the first backup is complete");

    add_and_delete_tenant(namespace).await?;
    for replicas in [1, 3] {
        patch(namespace, &json!({"replicas": replicas}).to_string()).await?;
        settled(namespace, CHANGE_TIMEOUT).await?;
    }
    plugin(namespace, "rollout restart main").await?;
    settled(namespace, ROLLOUT_TIMEOUT).await?;
    check_application(namespace).await?;
    report.log("another tenant, scaling and a rollout work with the closed root");

    back_up_open_root(namespace).await?;
    report.log("an open root is reported and closed, and a closed ACL stays");

    move_to_restored(namespace).await?;
    check_application(namespace).await?;
    let note = in_application(namespace, "get /note").await?;
    ensure!(note == "kept\n", "the restored note is {note:?}");
    Ok(())
}

/// Runs the example's commands.
async fn install(namespace: &str) -> anyhow::Result<()> {
    let guide = Guide::open(EXAMPLE, namespace).await?;
    let lines = guide.text().lines().filter_map(|line| line.strip_prefix("#   "));
    guide.shell(&lines.collect::<Vec<_>>().join("\n")).await?;
    ensure!(root_acl(namespace).await?.contains("super"), "the ensemble is ready with an open root");
    Ok(())
}

async fn root_acl(namespace: &str) -> anyhow::Result<String> {
    plugin(namespace, "shell main --super getAcl /").await
}

/// Takes a backup with an open root, which the operator must report, and close once it may. A closed ACL must stay.
async fn back_up_open_root(namespace: &str) -> anyhow::Result<()> {
    kubectl(namespace, &["annotate", "ens/main", "quorate.dev/paused=true"]).await?;
    reports(namespace, "Paused", "True", &[], READY_TIMEOUT).await?;
    plugin(namespace, "shell main --super setAcl / world:anyone:cdrwa").await?;
    reports(namespace, "Isolated", "False", &["OpenRoot"], READY_TIMEOUT).await?;
    plugin(namespace, "backup main").await?;
    kubectl(namespace, &["annotate", "ens/main", "quorate.dev/paused-"]).await?;
    wait(namespace, "ens/main", "condition=Isolated", READY_TIMEOUT).await?;
    check_application(namespace).await?;

    plugin(namespace, "shell main --super setAcl / world:anyone:r").await?;
    // The operator looks at a settled ensemble every 10 s.
    let changed = async || Ok(Some(root_acl(namespace).await?).filter(|acl| !acl.contains("anyone")));
    never(Duration::from_secs(15), changed).await.context("the closed ACL was replaced")
}

/// Waits until both pods of the application have registered through their sidecars.
async fn wait_for_application(namespace: &str) -> anyhow::Result<()> {
    until("both pods are in /pods", CHANGE_TIMEOUT, || async {
        let members = in_application(namespace, "group list /pods").await.unwrap_or_default();
        Ok((members.matches("shop-").count() == 2).then_some(()))
    })
    .await
}

/// Checks that the application can write with its path, and gets an error without it.
async fn check_application(namespace: &str) -> anyhow::Result<()> {
    wait_for_application(namespace).await?;
    in_application(namespace, "create -e -s /probe").await?;
    for path in ["/stray", "/tenants/stray", &format!("/tenants/{namespace}/stray")] {
        let created = in_application(namespace, &format!("create {path} {WITHOUT_PATH}")).await;
        ensure_error(created, NO_AUTH).with_context(|| format!("the tenant creates {path}"))?;
    }
    Ok(())
}

/// Checks that the members serve no client without TLS, and none without a login.
async fn check_strangers(namespace: &str) -> anyhow::Result<()> {
    Transport::Plain.ensure(namespace, Admission::PortClosed).await?;

    // The ACL of this node lets everybody read.
    let read =
        "exec main-0 -- quorate ls /zookeeper --server main-client:2281 --tls-ca /etc/quorate/tls/ca.crt";
    let anonymous = kubectl(namespace, &read.split(' ').collect::<Vec<_>>()).await;
    ensure_error(anonymous, "requires a user").context("a client without a login")
}

/// Checks that each member limits its tree to a share of the memory limit of 1 GiB.
async fn check_memory_limit(namespace: &str) -> anyhow::Result<()> {
    for pod in pods(namespace).await? {
        let address = pod["status"]["podIP"].as_str().context("a member has no address")?;
        let metrics = run("curl", &["-fsS", &format!("http://{address}:7000/metrics")], "").await?;
        let limit = metrics.lines().find_map(|line| line.strip_prefix("memory_tree_limit_bytes "));
        let limit: f64 = limit.context("the metrics lack the limit")?.parse()?;
        ensure!(limit > 0.0 && limit < f64::from(1 << 30), "the tree's limit is {limit} bytes");
    }
    Ok(())
}

/// Checks which pods the NetworkPolicy lets reach the ports for clients and for administration.
async fn check_policy(namespace: &str) -> anyhow::Result<()> {
    let policy = json(namespace, &["networkpolicy/main"]).await?;
    let labels = async |namespace: &str, selector: &str| {
        let labels =
            json(namespace, &["pods", "-l", selector]).await?["items"][0]["metadata"]["labels"].take();
        ensure!(labels.is_object(), "no pod has the label {selector}");
        Ok(labels)
    };
    let operator = labels("quorate-system", "app.kubernetes.io/name=quorate-operator").await?;
    let application = labels(namespace, "app=shop").await?;

    for (who, home, labels, expected) in [
        ("the application", namespace, &application, &[2281][..]),
        ("a backup", namespace, &labels(namespace, "quorate.dev/backup-of=main").await?, &[8080]),
        ("the operator", "quorate-system", &operator, &[2281, 8080]),
        ("Prometheus", "monitoring", &json!({}), &[7000]),
        ("another tenant", namespace, &json!({"quorate.dev/inject-tenant": "other"}), &[]),
        ("a namesake of the application", "elsewhere", &application, &[]),
    ] {
        let ports = [2281, 2888, 3888, 7000, 8080].into_iter();
        let open: Vec<u16> = ports.filter(|port| is_admitted(&policy, home, labels, *port)).collect();
        ensure!(open == expected, "{who} may reach {open:?} instead of {expected:?}: {}", policy["spec"]);
    }
    Ok(())
}

/// Returns whether `policy` lets a pod in `namespace` with `labels` reach `port`. It knows only `matchLabels`.
fn is_admitted(policy: &Value, namespace: &str, labels: &Value, port: u16) -> bool {
    let selects = |selector: &Value, labels: &Value| {
        selector["matchLabels"].as_object().into_iter().flatten().all(|(key, value)| labels[key] == *value)
    };
    let is_peer = |peer: &Value| {
        let is_in_namespace = match peer.get("namespaceSelector") {
            Some(selector) => selects(selector, &json!({"kubernetes.io/metadata.name": namespace})),
            None => policy["metadata"]["namespace"] == namespace,
        };
        is_in_namespace && selects(&peer["podSelector"], labels)
    };

    // A rule without peers admits everybody.
    policy["spec"]["ingress"].as_array().into_iter().flatten().any(|rule| {
        rule["ports"].as_array().into_iter().flatten().any(|entry| entry["port"] == port)
            && rule["from"].as_array().is_none_or(|peers| peers.iter().any(is_peer))
    })
}

/// Adds a tenant, and deletes it with its path.
async fn add_and_delete_tenant(namespace: &str) -> anyhow::Result<()> {
    let tenant = json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "CoordinationTenant", "metadata": {"name": "second"},
        "spec": {"ensemble": {"name": "main"}, "whenDeleted": "Delete"},
    });
    let list = format!("shell main ls /tenants/{namespace}");
    apply(namespace, &tenant.to_string()).await?;
    wait(namespace, "cten/second", "condition=Ready", CHANGE_TIMEOUT).await?;
    ensure!(plugin(namespace, &list).await?.contains("second"), "the new tenant has no path");

    kubectl(namespace, &["delete", "cten/second", "--timeout=90s"]).await?;
    ensure!(!plugin(namespace, &list).await?.contains("second"), "the deleted tenant's path is left");
    Ok(())
}

/// Restores a backup from the volume into another ensemble, and moves the running application there.
async fn move_to_restored(namespace: &str) -> anyhow::Result<()> {
    apply(namespace, &plugin(namespace, "restore main --to other").await?).await?;
    for condition in ["condition=Ready", "condition=RolloutComplete", "condition=Ready"] {
        wait(namespace, "ens/other", condition, ROLLOUT_TIMEOUT).await?;
    }

    let moved = r#"{"spec": {"ensemble": {"name": "other"}}}"#;
    kubectl(namespace, &["patch", "cten/shop", "--type=merge", "-p", moved]).await?;
    wait(namespace, "cten/shop", &format!("jsonpath={{.status.ensemble}}={namespace}/other"), CHANGE_TIMEOUT)
        .await?;
    wait(namespace, "cten/shop", "condition=Isolated", READY_TIMEOUT).await.map(drop)
}

/// Runs a command of `quorate` in the application's container, and returns its output.
async fn in_application(namespace: &str, command: &str) -> anyhow::Result<String> {
    let line = format!("exec deployment/shop -c shop -- quorate {command}");
    kubectl(namespace, &line.split(' ').collect::<Vec<_>>()).await
}

fn ensure_error(result: anyhow::Result<String>, expected: &str) -> anyhow::Result<()> {
    let is_expected = result.as_ref().is_err_and(|error| error.to_string().contains(expected));
    ensure!(is_expected, "{result:?} instead of an error with {expected:?}");
    Ok(())
}
