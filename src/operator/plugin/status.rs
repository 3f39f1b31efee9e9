//! Prints the status of ensembles, once or after each change.
//!
//! Invariants:
//! * a status that is known to be stale is never shown as the present state.
//!
//! See also: the layout (`tables`).

use std::time::Duration;

use anyhow::Context as _;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Client, ResourceExt as _};
use serde_json::Value;

use super::Print;
use super::args::PrintFlags;
use super::cluster::{Cluster, server_status};
use super::output::print_stderr;
use super::tables::{self, CheckedEnsemble};
use crate::crd::CoordinationEnsemble;
use crate::render::ENSEMBLE;
use crate::runtime::lease;

/// Interval of the checks while no ensemble changes, which is also the case after the operator has stopped.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of ensembles that are checked at the same time.
const CHECKS_MAX: usize = 8;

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
        let checks = stream::iter(read().await?).map(async |resource| CheckedEnsemble {
            staleness: staleness(&client, &resource).await,
            resource,
        });
        let all: Vec<CheckedEnsemble> = checks.buffered(CHECKS_MAX).collect().await;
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

/// Returns why a status is stale; `None` if nothing that this user may read shows that.
async fn staleness(client: &Client, ensemble: &CoordinationEnsemble) -> Option<String> {
    let status = ensemble.status.as_ref()?;
    let namespace = &status.operator.namespace;
    if !namespace.is_empty()
        && let Ok(lease) = lease::read(client, namespace).await
    {
        return lease::holder_of(lease, namespace)
            .err()
            .map(|reason| format!("no operator is active: {reason}"));
    }

    // Users of a single namespace may not read the lease, but the pods can contradict the status.
    let own = ListParams::default().labels(&format!("{ENSEMBLE}={}", ensemble.name_any()));
    let pods = Api::<Pod>::namespaced(client.clone(), &ensemble.namespace()?).list(&own).await.ok()?;
    let is_ready = |name: &str| {
        pods.iter().any(|pod| pod.name_any() == name && server_status(pod).is_some_and(|server| server.ready))
    };
    let member = status.members.iter().find(|member| member.ready && !is_ready(&member.pod))?;
    Some(format!("pod {} has no ready member; if this lasts, check that the operator runs", member.pod))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::tests::mock::{ApiStatus, Fault, Mock};
    use crate::tests::{ensemble, operator};

    #[tokio::test]
    async fn status_is_stale_without_an_operator_or_if_pods_contradict_it() {
        let mock = Mock::start().await;
        let operator = operator(&mock).await;
        let mut resource = ensemble(&mock, json!({}));
        let status =
            json!({"operator": {"namespace": "quorate-system"}, "members": [{"pod": "zk-0", "ready": true}]});
        resource.status = serde_json::from_value(status).unwrap();
        let check = async || staleness(&operator.client, &resource).await;
        assert_eq!(check().await, None);

        operator.lease.release(&operator.client).await;
        assert!(check().await.unwrap().starts_with("no operator is active: "));

        mock.plant("get", "leases", Fault::Refuse(ApiStatus::new(403, "Forbidden", "no right")));
        assert!(check().await.unwrap().starts_with("pod zk-0 has no ready member"));
        let pod = json!({
            "metadata": {"labels": {ENSEMBLE: "zk"}},
            "status": {"containerStatuses": [{"name": "server", "ready": true}]},
        });
        mock.put("/api/v1/namespaces/shop/pods/zk-0", pod);
        assert_eq!(check().await, None);
    }
}
