//! Prints the status of ensembles, once or after each change.
//!
//! Invariants:
//! * a status that is known to be stale is never shown as the present state.
//!
//! See also: when a status is stale (`freshness`), the layout (`tables`).

use std::time::Duration;

use anyhow::Context as _;
use futures_util::TryStreamExt as _;
use kube::api::{Api, ListParams};
use kube::runtime::{WatchStreamExt as _, watcher};
use serde_json::Value;

use super::args::PrintFlags;
use super::cluster::Cluster;
use super::freshness::{self, CheckedEnsemble};
use super::output::print_stderr;
use super::{Print, tables};
use crate::crd::CoordinationEnsemble;

/// Interval of the checks while no ensemble changes, which is also the case after the operator has stopped.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Prints the ensembles of a namespace; those of all namespaces for `None`.
pub(super) async fn list(
    cluster: &Cluster,
    namespace: Option<&str>,
    form: &PrintFlags,
    print: &Print,
) -> anyhow::Result<()> {
    let api = match namespace {
        Some(namespace) => Api::namespaced(cluster.client.clone(), namespace),
        None => Api::all(cluster.client.clone()),
    };
    let read = async || Ok(api.list(&ListParams::default()).await.context("cannot list ensembles")?.items);
    let format = |all: &[CheckedEnsemble]| match form.output {
        None => Ok(tables::ensembles(all, namespace)),
        Some(_) => tables::as_json(&all.iter().map(|one| &one.resource).collect::<Vec<_>>()),
    };
    follow(&api, watcher::Config::default(), form, print, read, format).await
}

/// Prints one ensemble as the text of `view`, or the part of its status that `part` selects as JSON.
pub(super) async fn show(
    cluster: &Cluster,
    name: &str,
    form: &PrintFlags,
    print: &Print,
    view: fn(&CheckedEnsemble) -> String,
    part: fn(Value) -> Value,
) -> anyhow::Result<()> {
    let read = async || Ok(vec![cluster.ensemble(name).await?]);
    let format = |all: &[CheckedEnsemble]| match form.output {
        None => Ok(view(&all[0])),
        Some(_) => tables::as_json(&part(serde_json::to_value(&all[0].resource.status)?)),
    };
    let one = watcher::Config::default().fields(&format!("metadata.name={name}"));
    follow(&cluster.ensembles(), one, form, print, read, format).await
}

/// Prints ensembles, and with `--watch` each new text after that.
async fn follow(
    api: &Api<CoordinationEnsemble>,
    watched: watcher::Config,
    form: &PrintFlags,
    print: &Print,
    read: impl AsyncFn() -> anyhow::Result<Vec<CoordinationEnsemble>>,
    format: impl Fn(&[CheckedEnsemble]) -> serde_json::Result<String>,
) -> anyhow::Result<()> {
    let client = api.clone().into_client();
    // A watch begins with an event for each ensemble, and one read is enough for all of them.
    let changes = watcher(api.clone(), watched).default_backoff();
    let changes =
        changes.try_filter(|event| std::future::ready(!matches!(event, watcher::Event::InitApply(_))));
    let mut changes = std::pin::pin!(changes);

    let (mut last_text, mut last_warnings) = (String::new(), String::new());
    loop {
        let all = freshness::check(&client, read().await?).await;
        let text = format(&all)?;
        let warnings: String = all.iter().filter_map(CheckedEnsemble::warning).collect();

        // JSON is the status as it is stored, so that its warnings go to standard error.
        if form.output.is_some() && warnings != last_warnings {
            print_stderr(&warnings);
        }
        if text != last_text {
            print(&format!("{}{text}", if last_text.is_empty() { "" } else { "\n" }))?;
        }
        (last_text, last_warnings) = (text, warnings);

        if !form.watch {
            return Ok(());
        }
        if let Ok(change) = tokio::time::timeout(RECHECK_INTERVAL, changes.try_next()).await {
            change.context("cannot watch ensembles")?;
        }
    }
}
