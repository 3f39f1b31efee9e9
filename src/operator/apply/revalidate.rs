//! Confirms a deletion by a new plan from the live state, immediately before it.
//!
//! Invariants:
//! * an action is confirmed only if the new plan contains it too, so that every rule of the planner is checked again;
//! * a confirmation that rests on old reports or objects is invalid.
//!
//! See also: the deletion itself (`apply`).

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use kube::api::Api;
use tokio::time::Instant;

use crate::apply::{ActionExecutor, Error};
use crate::crd::CoordinationEnsemble;
use crate::observe::observed_state::ObservedState;
use crate::observe::{control_annotations, observe, refresh_reports};
use crate::plan::{self, PlanAction};

/// Maximum age of the members' reports and of the lease for a deletion. Unreachable members take 2 s of it.
const REPORTS_VALID_FOR: Duration = Duration::from_secs(5);
/// Maximum age of the objects. Their reads take at least three rounds of calls, and the lease a fourth.
const OBJECTS_VALID_FOR: Duration = Duration::from_secs(30);

/// Confirms an action by reading the resource, its objects, the lease and the members' reports again.
///
/// `last_read` runs after the objects are read, and its result is returned. The caller must call the API server for nothing else
/// before the deletion.
pub async fn revalidate<T>(
    performer: &ActionExecutor<'_>,
    action: &PlanAction,
    last_read: impl Future<Output = T>,
) -> Result<(ObservedState, T), Error> {
    let started = Instant::now();
    let (client, desired, earlier) = (performer.client, performer.desired, performer.observed);
    let resource = read_resource(performer).await?;
    let observed = observe(client, &resource, desired, earlier.memory.clone(), earlier.generated.clone());
    let mut observed = Box::pin(observed).await.map_err(cannot_read)?;

    // Those reads may have taken long, and the user may have paused the ensemble or edited its spec meanwhile.
    let (lease, latest, read) =
        tokio::join!(performer.lease.verify(client), read_resource(performer), last_read);
    lease.map_err(|_| Error::LeaseNotHeld)?;
    if control_annotations(&latest?) != observed.orders {
        return Err(resource_changed());
    }

    // The quorum depends on the reports, so they come after all calls of the API server, however slow those are.
    let verified = Instant::now();
    refresh_reports(desired, &mut observed).await;

    // Planning again checks every rule against the live state, without a second copy of the rules here.
    let plan = plan::plan(desired, &observed, Timestamp::now().as_millisecond());
    if !plan.actions.iter().any(|other| deletes_the_same(action, other)) {
        return Err(Error::StaleState("the ensemble has changed since the plan was made".to_owned()));
    }

    if started.elapsed() > OBJECTS_VALID_FOR || verified.elapsed() > REPORTS_VALID_FOR {
        let seconds = started.elapsed().as_secs();
        return Err(Error::StaleState(format!("revalidating the action took {seconds} s")));
    }
    performer.check_lease()?;
    Ok((observed, read))
}

/// Reads the resource. The plan's desired state is used again, so it must still belong to the same resource and the same spec.
async fn read_resource(performer: &ActionExecutor<'_>) -> Result<CoordinationEnsemble, Error> {
    let desired = performer.desired;
    let api = Api::<CoordinationEnsemble>::namespaced(performer.client.clone(), &desired.namespace);
    let resource = api.get(&desired.name).await.map_err(cannot_read)?;

    let meta = &resource.metadata;
    let is_same =
        meta.uid.as_ref() == Some(&desired.uid) && meta.generation.unwrap_or(0) == desired.generation;
    if is_same && meta.deletion_timestamp.is_none() { Ok(resource) } else { Err(resource_changed()) }
}

fn resource_changed() -> Error {
    Error::StaleState("the resource has changed since the plan was made".to_owned())
}

fn cannot_read(error: kube::Error) -> Error {
    Error::Api { what: "read the ensemble before a deletion".to_owned(), error: Box::new(error) }
}

/// Reports whether two actions delete the same pod or object. Their reasons may differ.
pub fn deletes_the_same(action: &PlanAction, other: &PlanAction) -> bool {
    match (action, other) {
        (PlanAction::RestartPod { uid, .. }, PlanAction::RestartPod { uid: other, .. })
        | (PlanAction::Delete { uid, .. }, PlanAction::Delete { uid: other, .. })
        | (PlanAction::Recreate { uid, .. }, PlanAction::Recreate { uid: other, .. }) => uid == other,
        (
            PlanAction::Create(_)
            | PlanAction::Apply(_)
            | PlanAction::Delete { .. }
            | PlanAction::UpdateCertificates { .. }
            | PlanAction::Recreate { .. }
            | PlanAction::Reconfigure { .. }
            | PlanAction::TransferLeadership { .. }
            | PlanAction::Drain { .. }
            | PlanAction::CloseRoot { .. }
            | PlanAction::ShedConnections { .. }
            | PlanAction::RestartPod { .. },
            _,
        ) => false,
    }
}
