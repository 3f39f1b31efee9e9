//! Reads which members the client Service sends connections to.
//!
//! See also: the rollout's wait (`plan::restarts::listing`).

use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use kube::Client;
use kube::api::{Api, ListParams};
use tokio::time::timeout;

use crate::crd::{ConditionType, CoordinationEnsemble};
use crate::desired_state::RequestedState;
use crate::render;

/// Time limit for the list. It is a part of every observation in a rollout, which repairs need, too.
const LIST_LIMIT: Duration = Duration::from_secs(5);

/// Returns the UIDs of the pods that are listed as ready; `None` without the right to read that, or without a Service.
///
/// Only rollouts need the result, so it is also `None` while the status reports the current spec as rolled out. That saves a
/// request in each reconcile of an idle ensemble.
pub async fn listed_pods(
    client: &Client,
    resource: &CoordinationEnsemble,
    requested: &RequestedState,
) -> Option<BTreeSet<String>> {
    let complete =
        resource.status.as_ref().and_then(|status| status.condition(ConditionType::RolloutComplete));
    let is_idle = complete
        .is_none_or(|it| it.status == "True" && it.observed_generation == resource.metadata.generation);
    if is_idle || requested.workload.application().is_some() {
        return None;
    }

    let api = Api::<EndpointSlice>::namespaced(client.clone(), &requested.namespace);
    let service = format!("kubernetes.io/service-name={}", render::client_name(requested));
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
