//! Reads which members the client Service sends connections to.
//!
//! See also: the rollout's wait (`plan::restarts::listing`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use kube::Client;
use kube::api::{Api, ListParams};
use tokio::time::timeout;

use crate::desired_state::{DesiredState, Pool};
use crate::observe::observed_state::{PodSummary, StatefulSetSummary};
use crate::render::{self, TEMPLATE_HASH};

/// Time limit for the list. It is a part of every observation in a rollout, which repairs need, too.
const LIST_LIMIT: Duration = Duration::from_secs(2);

/// Returns the UIDs of the pods that are listed as ready; `None` without the right to read that, or without a Service.
///
/// Only rollouts need the result, so it is also `None` while all pods have their StatefulSet's template. That saves a request.
pub async fn listed_pods(
    client: &Client,
    desired: &DesiredState,
    sets: &BTreeMap<Pool, StatefulSetSummary>,
    pods: &[PodSummary],
) -> Option<BTreeSet<String>> {
    let current_hash =
        |pool| sets.get(&pool)?.template.metadata.as_ref()?.annotations.as_ref()?.get(TEMPLATE_HASH);
    let is_outdated =
        |pod: &PodSummary| current_hash(pod.pool).is_some_and(|hash| *hash != pod.template_hash);
    if desired.workload.application().is_some() || !pods.iter().any(is_outdated) {
        return None;
    }

    let api = Api::<EndpointSlice>::namespaced(client.clone(), &desired.namespace);
    let service = format!("kubernetes.io/service-name={}", render::client_name(desired));
    let error = match timeout(LIST_LIMIT, api.list(&ListParams::default().labels(&service))).await {
        Ok(Ok(slices)) if slices.items.is_empty() => return None,
        Ok(Ok(slices)) => {
            return Some(
                slices.into_iter().flat_map(|slice| slice.endpoints).filter_map(ready_pod).collect(),
            );
        }
        Ok(Err(kube::Error::Api(status))) if status.is_forbidden() => return None,
        Ok(Err(error)) => error.to_string(),
        Err(elapsed) => elapsed.to_string(),
    };

    // An API server that is in trouble is the very reason to wait. But repairs must go on, so this is no error.
    tracing::info!(error, "cannot list the EndpointSlices; the rollout waits");
    Some(BTreeSet::new())
}

fn ready_pod(endpoint: Endpoint) -> Option<String> {
    // Kubernetes takes a missing condition for ready.
    let is_ready = endpoint.conditions.and_then(|conditions| conditions.ready) != Some(false);
    endpoint.target_ref?.uid.filter(|_| is_ready)
}
