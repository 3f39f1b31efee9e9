//! Checks that an operator keeps the status of an ensemble fresh.
//!
//! Invariants:
//! * a status is stale only by evidence: what this user may not read counts as fresh;
//! * a wrong clock on this machine delays the check, but does not make a status stale.
//!
//! See also: the lease (`runtime::lease`), waiting for a status (`wait`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::bail;
use futures_util::{StreamExt as _, stream};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt as _};
use tokio::time::{Instant, sleep};

use super::cluster::{Cluster, server_status};
use crate::crd::{ConditionReason, ConditionType, CoordinationEnsemble};
use crate::observe::local_volume::{self, VolumeNodeState};
use crate::observe::pod_summary;
use crate::render::ENSEMBLE;
use crate::runtime::lease;

/// Age up to which a renewal of the lease is recent, and time for which the check waits for the next one. Together they are
/// the deadline after which a holder stops.
const RENEWAL_WAIT: Duration = Duration::from_secs(lease::TIMES.deadline.as_secs() / 2);
/// Interval at which the lease is read during that wait.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Time that an active operator may take to show that a pod is no longer ready.
const STATUS_LAG: Duration = Duration::from_secs(15);
/// Maximum number of ensembles that are checked at the same time.
const CHECKS_MAX: usize = 8;
/// Selects the pods of the operator.
const OPERATOR_PODS: &str = "app.kubernetes.io/name=quorate-operator";

/// An ensemble, after the check whether its status is current.
pub(super) struct CheckedEnsemble {
    pub(super) resource: CoordinationEnsemble,
    /// Why the status is stale, with the remedy.
    pub(super) staleness: Option<String>,
}

/// What the lease shows about an operator.
enum OperatorActivity {
    /// It renews the lease. The time of the last renewal is the present by the cluster's clocks.
    Active(Timestamp),
    /// The reason, with the remedy.
    Inactive(String),
    /// Users of a single namespace may not read the lease.
    Unknown,
}

impl CheckedEnsemble {
    /// Returns a line about a stale status.
    pub(super) fn warning(&self) -> Option<String> {
        let (namespace, name) = (self.resource.namespace().unwrap_or_default(), self.resource.name_any());
        Some(format!("the status of {namespace}/{name} is stale: {}\n", self.staleness.as_ref()?))
    }
}

impl Cluster {
    /// Reads an ensemble and checks its status.
    pub(super) async fn checked_ensemble(&self, name: &str) -> anyhow::Result<CheckedEnsemble> {
        Ok(check(&self.client, vec![self.ensemble(name).await?]).await.remove(0))
    }

    /// Reads an ensemble for a command that decides by its status. Fails with the remedy if the status is stale.
    pub(super) async fn fresh_ensemble(&self, name: &str) -> anyhow::Result<CoordinationEnsemble> {
        let checked = self.checked_ensemble(name).await?;
        if let Some(warning) = checked.warning() {
            bail!("{}", warning.trim_end());
        }
        Ok(checked.resource)
    }
}

/// Checks the statuses of ensembles, and keeps their order.
pub(super) async fn check(client: &Client, ensembles: Vec<CoordinationEnsemble>) -> Vec<CheckedEnsemble> {
    let mut operators = BTreeMap::new();
    for namespace in ensembles.iter().map(operator_namespace).collect::<BTreeSet<_>>() {
        operators.insert(namespace.to_owned(), activity(client, namespace).await);
    }

    let checks = stream::iter(ensembles).map(async |resource| CheckedEnsemble {
        staleness: staleness(client, &resource, &operators[operator_namespace(&resource)]).await,
        resource,
    });
    checks.buffered(CHECKS_MAX).collect().await
}

fn operator_namespace(ensemble: &CoordinationEnsemble) -> &str {
    ensemble.status.as_ref().map_or("", |status| &status.operator.namespace)
}

async fn staleness(
    client: &Client,
    ensemble: &CoordinationEnsemble,
    operator: &OperatorActivity,
) -> Option<String> {
    let status = ensemble.status.as_ref()?;
    let now = match operator {
        OperatorActivity::Inactive(reason) => return Some(format!("no operator is active: {reason}")),
        OperatorActivity::Active(now) => Some(*now),
        OperatorActivity::Unknown => None,
    };

    // The operator does not look at the members of an invalid spec, and leaves their last status in place.
    let accepted = status.condition(ConditionType::SpecAccepted);
    if let Some(invalid) = accepted.filter(|accepted| accepted.reason == ConditionReason::Invalid) {
        return Some(format!(
            "the operator does not update it until you correct the spec: {}",
            invalid.message
        ));
    }

    // The pods can contradict the status, also if the operator is active but no longer watches the namespace.
    let own = ListParams::default().labels(&format!("{ENSEMBLE}={}", ensemble.name_any()));
    let pods = Api::<Pod>::namespaced(client.clone(), &ensemble.namespace()?).list(&own).await.ok()?;
    let is_down = |name: &str| {
        let Some(pod) = pods.iter().find(|pod| pod.name_any() == name) else { return now.is_none() };
        // On a lost node the containers keep their last status, and only the pod's condition changes. But that
        // condition also depends on the containers of an application.
        let unready = pod_summary::condition(pod, "Ready", "False");
        let is_ready = server_status(pod).is_some_and(|server| server.ready)
            && (unready.is_none() || ensemble.spec.deployment.is_some());
        let since = unready.and_then(|unready| unready.last_transition_time.as_ref());
        !is_ready && now.is_none_or(|now| since.is_some_and(|since| since.0 + STATUS_LAG < now))
    };
    let member = status.members.iter().find(|member| member.ready && is_down(&member.pod))?;
    Some(format!(
        "pod {} has no ready member; if this lasts, check that the operator runs and watches this namespace",
        member.pod
    ))
}

/// Returns whether the operator in this namespace renews its lease.
async fn activity(client: &Client, namespace: &str) -> OperatorActivity {
    if namespace.is_empty() {
        return OperatorActivity::Unknown;
    }

    let (deadline, mut first) = (Instant::now() + RENEWAL_WAIT, None);
    let reason = loop {
        let Ok(lease) = lease::read(client, namespace).await else { return OperatorActivity::Unknown };
        let Some((holder, renewed)) = lease.and_then(last_renewal) else {
            break "its lease has no holder".to_owned();
        };

        // An old time may be due to a wrong clock. Only a time that stays the same shows that the holder has stopped.
        let has_changed = *first.get_or_insert(renewed) != renewed;
        if has_changed || Timestamp::now().duration_since(renewed).unsigned_abs() <= RENEWAL_WAIT {
            return OperatorActivity::Active(renewed);
        }
        if Instant::now() >= deadline {
            break format!("{holder} has not renewed its lease since {renewed:.0}");
        }
        sleep(POLL_INTERVAL).await;
    };
    OperatorActivity::Inactive(format!("{reason}; {}", remedy(client, namespace).await))
}

fn last_renewal(lease: Lease) -> Option<(String, Timestamp)> {
    let spec = lease.spec?;
    Some((spec.holder_identity.filter(|holder| !holder.is_empty())?, spec.renew_time?.0))
}

/// Returns how to get an operator back.
async fn remedy(client: &Client, namespace: &str) -> String {
    let pods = Api::<Pod>::namespaced(client.clone(), namespace);
    let pods = pods.list(&ListParams::default().labels(OPERATOR_PODS)).await.map(|list| list.items);
    let nodes: BTreeSet<String> = pods.into_iter().flatten().filter_map(|pod| pod.spec?.node_name).collect();

    let mut unreachable = Vec::new();
    for name in &nodes {
        let node = Api::<Node>::all(client.clone()).get(name).await;
        if node.is_ok_and(|node| local_volume::node_state(&node) == VolumeNodeState::Unreachable) {
            unreachable.push(name.as_str());
        }
    }

    let pods = format!("`kubectl get pods -n {namespace} -o wide`");
    if unreachable.is_empty() {
        return format!("see {pods}. If its node has just failed, try again in a minute");
    }
    format!(
        "its node is unreachable. Try again when {pods} shows a ready pod, or, if the node is shut down for good: {}",
        local_volume::taint_command(unreachable)
    )
}

#[cfg(test)]
mod tests {
    use k8s_openapi::jiff::SignedDuration;
    use serde_json::{Value, json};

    use super::*;
    use crate::tests::ensemble;
    use crate::tests::mock::{ApiStatus, Fault, Mock};

    const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/system/leases/quorate-operator";

    fn put_lease(mock: &Mock, renewed: Timestamp) {
        let spec = json!({"holderIdentity": "operator-1", "renewTime": format!("{renewed:.6}")});
        mock.put(LEASE, json!({"metadata": {}, "spec": spec}));
    }

    /// Stores the pod of a member whose container looks ready, as it does on a lost node.
    fn put_pod(mock: &Mock, ready: &str, since: Timestamp) {
        let status = json!({
            "containerStatuses": [{"name": "server", "ready": true}],
            "conditions": [{"type": "Ready", "status": ready, "lastTransitionTime": format!("{since:.0}")}],
        });
        mock.put(
            "/api/v1/namespaces/shop/pods/zk-0",
            json!({"metadata": {"labels": {ENSEMBLE: "zk"}}, "status": status}),
        );
    }

    fn resource(mock: &Mock, conditions: &Value) -> CoordinationEnsemble {
        let status = json!({
            "operator": {"namespace": "system"}, "members": [{"pod": "zk-0", "ready": true}], "conditions": conditions,
        });
        CoordinationEnsemble { status: serde_json::from_value(status).unwrap(), ..ensemble(mock, json!({})) }
    }

    async fn checked(mock: &Mock) -> Option<String> {
        check(&mock.client(), vec![resource(mock, &json!([]))]).await.remove(0).staleness
    }

    fn ago(seconds: i64) -> Timestamp {
        Timestamp::now() - SignedDuration::from_secs(seconds)
    }

    #[tokio::test]
    async fn status_is_stale_soon_after_the_last_renewal_and_names_the_lost_node() {
        let mock = Mock::start().await;
        assert!(checked(&mock).await.unwrap().starts_with("no operator is active: its lease has no holder"));

        put_lease(&mock, ago(8));
        let labels = json!({"app.kubernetes.io/name": "quorate-operator"});
        let pod = json!({"metadata": {"labels": labels}, "spec": {"nodeName": "a", "containers": []}});
        mock.put("/api/v1/namespaces/system/pods/operator-1", pod);
        mock.put("/api/v1/nodes/a", json!({"metadata": {}}));
        let reason = checked(&mock).await.unwrap();
        assert!(reason.contains("operator-1 has not renewed its lease"), "{reason}");
        assert!(reason.contains("kubectl taint node a node.kubernetes.io/out-of-service="), "{reason}");
    }

    #[tokio::test]
    async fn renewed_lease_counts_although_the_clocks_differ() {
        let mock = Mock::start().await;
        let renewals = async {
            loop {
                put_lease(&mock, ago(3_600));
                sleep(POLL_INTERVAL / 5).await;
            }
        };
        tokio::select! {
            biased;
            () = renewals => unreachable!(),
            staleness = checked(&mock) => assert_eq!(staleness, None),
        }
    }

    #[tokio::test]
    async fn pods_contradict_the_status_without_the_right_to_read_the_lease() {
        let mock = Mock::start().await;
        mock.plant("get", "leases", Fault::Refuse(ApiStatus::new(403, "Forbidden", "no right")));
        assert!(checked(&mock).await.unwrap().starts_with("pod zk-0 has no ready member"));
        put_pod(&mock, "True", ago(0));
        assert_eq!(checked(&mock).await, None);
        put_pod(&mock, "False", ago(0));
        assert!(checked(&mock).await.unwrap().starts_with("pod zk-0 has no ready member"));
    }

    #[tokio::test]
    async fn active_operator_does_not_vouch_for_an_ensemble_that_it_leaves_alone() {
        let mock = Mock::start().await;
        let (client, active) = (mock.client(), OperatorActivity::Active(ago(0)));
        let check = async |conditions| staleness(&client, &resource(&mock, &conditions), &active).await;
        put_pod(&mock, "False", ago(2));
        assert_eq!(check(json!([])).await, None);

        let invalid = json!([{"type": "SpecAccepted", "status": "False", "reason": "Invalid", "message": "no such size",
                              "lastTransitionTime": "2026-01-01T00:00:00Z"}]);
        assert!(check(invalid).await.unwrap().ends_with("correct the spec: no such size"));

        put_pod(&mock, "False", ago(60));
        assert!(check(json!([])).await.unwrap().starts_with("pod zk-0 has no ready member"));
    }
}
