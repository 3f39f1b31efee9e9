//! The scenario of the guides for production: a secure ensemble, a tenant for an application, a backup and a restore.
//!
//! See also: what the example promises (`secure_example`), the upgrade of the operator (`helm`).

use anyhow::{Context as _, ensure};

use crate::scenarios::READY_TIMEOUT;
use crate::scenarios::plugin::plugin;
use crate::support::cluster::{patch, until, wait};
use crate::support::guide::Guide;
use crate::support::report::Report;

/// The node that the application of the guide creates.
const NODE: &str = "solr/hello";

/// Follows the three guides in order.
pub async fn as_printed(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let access = Guide::open("docs/kubernetes/access.md", namespace).await?;
    access.follow("The secure example").await?;
    let check = async || Ok(access.follow_as_shown("Check the ensemble", 0..2).await.ok());
    until("the ensemble and its application are as shown", READY_TIMEOUT, check).await?;
    report.log("the secure example runs");

    connect(namespace).await?;
    report.log("the application has written through its sidecar");
    back_up_and_restore(namespace).await
}

async fn connect(namespace: &str) -> anyhow::Result<()> {
    let guide = Guide::open("docs/kubernetes/tenants.md", namespace).await?;
    guide.write("tenant.yaml", guide.block("Add a tenant", "yaml", 0)?)?;
    guide.follow_as_shown("Add a tenant", 0..1).await?;

    let policy: serde_json::Value = serde_yaml::from_str(guide.block("Admit the pods", "yaml", 0)?)?;
    patch(namespace, &policy["spec"].to_string()).await?;

    // The cluster has its images without a registry.
    guide.shell(&guide.block("Check the connection", "sh", 0)?.replace("$REGISTRY/", "")).await?;
    wait(namespace, "pod/probe", "jsonpath={.status.phase}=Succeeded", READY_TIMEOUT).await?;
    guide.follow_as_shown("Check the connection", 0..1).await?;

    let usage = guide.follow("Watch the quota").await?;
    ensure!(usage.contains(&format!("/tenants/{namespace}/solr")), "{usage}");
    Ok(())
}

async fn back_up_and_restore(namespace: &str) -> anyhow::Result<()> {
    let mut guide = Guide::open("docs/kubernetes/disasters.md", namespace).await?;
    let node = async |command: &str, data: &str| {
        plugin(namespace, format!("shell main {command} /tenants/{namespace}/{NODE} {data}").trim_end()).await
    };
    guide.follow_as_shown("Schedule backups", 0..1).await?;
    guide.follow("Schedule backups").await?;
    node("set", "later").await?;

    let list = guide.follow_as_shown("Restore a backup", 0..1).await?;
    let newest = list.lines().filter_map(|line| line.split_once("Z  0x")).next_back();
    let example = guide.block("Restore a backup", "console", 1)?.split_once("--file ");
    let example = example.and_then(|(_, rest)| rest.lines().next()).map(str::to_owned);
    guide.replace(
        &example.context("the page names no backup")?,
        &format!("{}Z", newest.context("the list is empty")?.0),
    );

    for (block, expected) in [(1, "world\n"), (2, "later\n")] {
        guide.follow_as_shown("Restore a backup", block..block + 1).await?;
        let found = node("get", "").await?;
        ensure!(found == expected, "the node has {found:?} instead of {expected:?}");
    }
    Ok(())
}
