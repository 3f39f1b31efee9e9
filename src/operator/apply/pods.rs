//! Restarts pods: drains their clients, and evicts or deletes them.
//!
//! Invariants:
//! * a pod is removed only if a new plan confirms it and its state has not changed since;
//! * clients are not drained for an eviction that the PodDisruptionBudget rejects.
//!
//! See also: which pods, and whether to evict or to delete them (`plan::restarts::disruption`).

use std::fmt::Debug;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::{Api, DeleteParams, PostParams, Preconditions};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{ActionExecutor, Error, POLL_INTERVAL, api_error};
use crate::apply::revalidate;
use crate::base::ServerId;
use crate::observe::observed_state::{ObservedState, PodSummary};
use crate::observe::{admin_client, pod_summary};
use crate::plan::endpoints::EndpointChange;
use crate::plan::{PlanAction, PodRemoval};
use crate::runtime::endpoint_guard::{WRITE_LIMIT, update_service};

/// Time for clients to move to other members before a restart.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after which a drained member accepts clients again, in case its restart was cancelled by a change of the spec.
const UNDRAIN_AFTER: Duration = Duration::from_secs(30);
/// Timeout of a deletion or eviction: the time between the end of this operator's lease and a takeover.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Part of the API server's error for a pod that it never evicts, since several budgets select the pod.
const SEVERAL_BUDGETS: &str = "more than one PodDisruptionBudget";

impl ActionExecutor<'_> {
    /// Drains the clients of a pod and removes it, if a new plan confirms the restart.
    pub(super) async fn restart_pod(
        &self,
        action: &PlanAction,
        server: ServerId,
        pod: &str,
        uid: &str,
        removal: PodRemoval,
    ) -> Result<(), Error> {
        match removal {
            PodRemoval::Evict => {
                // A dry run asks the disruption budget first, so that no client moves in vain.
                let dry_run = PostParams { dry_run: true, ..PostParams::default() };
                let preconditions = Preconditions { uid: Some(uid.to_owned()), resource_version: None };
                self.evict(pod, preconditions, &dry_run).await?;
                self.drain_and_wait(server).await;
            }
            PodRemoval::Delete => self.drain_and_wait(server).await,
            PodRemoval::DeleteNow => {}
        }

        // The drain takes seconds, in which another member may fail. So the plan is confirmed after it, just before the
        // removal.
        let api = Api::<Pod>::namespaced(self.client.clone(), &self.desired.namespace);
        let (observed, live) = revalidate::revalidate(self, action, api.get_opt(pod)).await?;
        match live.map_err(api_error(&format!("read pod {pod}")))? {
            Some(live) if live.metadata.uid.as_deref() == Some(uid) => {
                self.remove_pod(&api, live, removal, &observed).await
            }
            // The pod is gone already. A pod with another uid is its replacement, and must stay.
            Some(_) | None => Ok(()),
        }
    }

    /// Removes a pod whose state is still the observed one.
    ///
    /// The `resourceVersion` is a precondition, since it changes with the status on which the decision is based: a pod that
    /// becomes ready at this moment stays. `pod` is read last, because irrelevant changes may have made the observed version
    /// obsolete.
    async fn remove_pod(
        &self,
        api: &Api<Pod>,
        pod: Pod,
        removal: PodRemoval,
        observed: &ObservedState,
    ) -> Result<(), Error> {
        let (name, uid) = (&pod.name_any(), pod.uid());
        let state = |pod: &PodSummary| (pod.condition.clone(), pod.ready_since_ms);
        let planned_on = observed.pods.iter().find(|pod| Some(&pod.uid) == uid.as_ref()).map(state);
        if pod_summary::summary(self.desired, &pod).as_ref().map(state) != planned_on {
            return Err(Error::StaleState(format!("the state of pod {name} has changed")));
        }

        let preconditions = Preconditions { uid, resource_version: pod.metadata.resource_version };
        match removal {
            PodRemoval::Evict => self.evict(name, preconditions, &PostParams::default()).await,
            PodRemoval::Delete | PodRemoval::DeleteNow => delete(api, name, preconditions).await,
        }
    }

    /// Evicts a pod, so that its PodDisruptionBudget applies and counts the pod when nodes are drained.
    pub(super) async fn evict(
        &self,
        name: &str,
        preconditions: Preconditions,
        params: &PostParams,
    ) -> Result<(), Error> {
        let api = Api::<Pod>::namespaced(self.client.clone(), &self.desired.namespace);
        let eviction = json!({
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": name, "namespace": self.desired.namespace},
            "deleteOptions": {"preconditions": &preconditions},
        });
        let call = api.create_subresource::<_, Value>("eviction", name, params, &eviction);
        match tokio::time::timeout(REMOVAL_TIMEOUT, call).await {
            // No retry would help: the eviction API rejects such a pod for ever.
            Ok(Err(kube::Error::Api(status))) if status.message.contains(SEVERAL_BUDGETS) => {
                if params.dry_run {
                    return Ok(());
                }
                self.check_lease()?;
                delete(&api, name, preconditions).await
            }
            reply => removed("evict", name, reply),
        }
    }

    /// Starts to disconnect the clients of a server, and excludes it from the client Service.
    ///
    /// Kubernetes excludes it only after two failed readiness probes. If two of three members are drained, a client that
    /// reconnects meanwhile is refused several times, and waits longer after each attempt.
    pub(super) async fn drain(&self, server: ServerId) -> Result<(), admin_client::Error> {
        let order =
            json!({"seconds": DRAIN_TIMEOUT.as_secs(), "returnAfterSeconds": UNDRAIN_AFTER.as_secs()});
        // The label is removed only from a server that drains. The endpoint guard restores it once the drain is over.
        self.command(server, "/v1/drain", order).await?;
        let Ok(PodSummary { name, uid, .. }) = self.pod(server) else { return Ok(()) };
        let api = Api::<Pod>::namespaced(self.client.clone(), &self.desired.namespace);
        if let Ok(Some(pod)) = api.get_opt(name).await
            && pod.metadata.uid.as_ref() == Some(uid)
        {
            update_service(self.client, &pod, EndpointChange::Exclude, WRITE_LIMIT).await;
        }
        Ok(())
    }

    /// Drains the clients and waits up to [`DRAIN_TIMEOUT`] for them to disconnect. An error does not prevent the restart.
    async fn drain_and_wait(&self, server: ServerId) {
        // The clients of the only server have nowhere to go, so a drain would only make their outage longer.
        if self.observed.reports.values().all(|report| report.id == server) {
            return;
        }

        if let Err(error) = self.drain(server).await {
            tracing::info!(%server, %error, "cannot drain clients; restarting the server anyway");
            return;
        }

        let Ok(access) = self.access(server) else { return };
        let end = tokio::time::Instant::now() + DRAIN_TIMEOUT;
        while tokio::time::Instant::now() < end {
            match admin_client::report(access.clone()).await {
                Ok(report) if report.connections > 0 => tokio::time::sleep(POLL_INTERVAL).await,
                Ok(_) | Err(_) => return,
            }
        }
    }
}

/// Deletes an object that meets the preconditions. A missing object is no error.
pub(super) async fn delete<K>(api: &Api<K>, name: &str, preconditions: Preconditions) -> Result<(), Error>
where
    K: Clone + Debug + DeserializeOwned,
{
    // By default, a Job would leave its pods behind.
    let params = DeleteParams { preconditions: Some(preconditions), ..DeleteParams::background() };
    removed("delete", name, tokio::time::timeout(REMOVAL_TIMEOUT, api.delete(name, &params)).await)
}

/// Converts the reply to a deletion or eviction to its outcome.
fn removed<T>(
    verb: &str,
    name: &str,
    reply: Result<Result<T, kube::Error>, tokio::time::error::Elapsed>,
) -> Result<(), Error> {
    match reply {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(kube::Error::Api(status))) if status.is_not_found() => Ok(()),
        Ok(Err(kube::Error::Api(status))) if status.is_conflict() => {
            Err(Error::StaleState(status.message.clone()))
        }
        Ok(Err(error)) => Err(api_error(&format!("{verb} {name}"))(error)),
        Err(_) => Err(Error::StaleState(format!("cannot {verb} {name}: no reply from the API server"))),
    }
}
