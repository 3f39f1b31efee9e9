//! Reads the Secrets of an ensemble's tenants, and the members' entries and logins.
//!
//! Invariants:
//! * grants and logins never come from a cache;
//! * unreachable members are part of the result, so that they delay no revocation;
//! * the admin token goes only to pods that report this ensemble's id and are in sync with its leader.
//!
//! See also: the tenants themselves (`listing`), the result (`state`).

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use kube::api::Api;

use super::state::{Absence, ClientEndpoints, EnsembleKey, MemberReplies, TenancyState, TenantListing};
use super::{rotation, secrets};
use crate::base::ServerId;
use crate::crd::{CoordinationEnsemble, CoordinationTenant};
use crate::identity::GeneratedSecrets;
use crate::object::{ObjectKey, ObjectKind};
use crate::observe::admin_client::{self, AdminClient};
use crate::observe::member_report::ServingState;
use crate::observe::observed_state::{NodeReadiness, ObservedState, PlanState, PodState, PodSummary};
use crate::plan::changes::plain_port;
use crate::plan::floor;
use crate::plan::unknown_features::{self, IGNORE_UNKNOWN, is_ignored};
use crate::plan::{EnsembleView, effective_state};
use crate::render;
use crate::runtime::controller::{ReconcileContext, ReconcileError};
use crate::runtime::kube_clients::KubeClients;
use crate::status::restarts::is_absence_planned;
use crate::status::tenants::holes;
use crate::validate::validate;

/// The ways to an ensemble's members.
#[derive(Default)]
pub struct MemberAccess {
    pub leader: Option<AdminClient>,
    /// Names of all their pods.
    pub pods: Vec<String>,
    /// Those that are known to serve no client.
    pub idle_pods: BTreeSet<String>,
}

/// Returns the state of an ensemble's tenants; `None` if the operator of another installation manages the ensemble.
pub async fn observe(
    context: &ReconcileContext,
    clients: &KubeClients,
    key: &EnsembleKey,
    listing: TenantListing,
) -> Result<Option<(TenancyState, MemberAccess)>, ReconcileError> {
    let mut access = MemberAccess::default();
    let mut state = TenancyState {
        key: key.clone(),
        ensemble: None,
        has_unknown_features: false,
        listing,
        users: None,
        ordinary_users: BTreeSet::new(),
        secrets: BTreeMap::new(),
        endpoints: None,
        members: Err("tenants are off".to_owned()),
        old_ensembles: BTreeMap::new(),
        seed: crate::security::random_bytes(),
        now_ms: k8s_openapi::jiff::Timestamp::now().as_millisecond(),
    };

    // An operator that watches both namespaces may serve these tenants, so only those without a status get one, and
    // those that are moving from an ensemble of this operator, until another operator records the move.
    if !clients.namespaces.is_empty() && !clients.namespaces.contains(&key.namespace) {
        state.listing.tenants.retain(|tenant| {
            let is_new = !tenant.has_finalizer()
                && tenant.status.as_ref().is_none_or(|status| status.conditions.is_empty());
            let pending = tenant.status.as_ref().and_then(|status| status.pending_move.as_ref());
            let is_taken_over = pending.is_some_and(|pending| pending.to == key.to_string());
            let is_leaving =
                tenant.old_ensemble().is_some_and(|old| clients.namespaces.contains(&old.namespace));
            is_new || (is_leaving && !is_taken_over)
        });
        return Ok(Some((state, access)));
    }

    let ensembles = Api::<CoordinationEnsemble>::namespaced(context.client.clone(), &key.namespace);
    let ensemble = ensembles.get_opt(&key.name).await.map_err(ReconcileError::new)?;
    let operator = ensemble.as_ref().and_then(|ensemble| Some(&ensemble.status.as_ref()?.operator.namespace));
    if operator.is_some_and(|operator| !operator.is_empty() && *operator != context.defaults.namespace) {
        return Ok(None);
    }
    state.ensemble = ensemble.filter(|ensemble| ensemble.metadata.deletion_timestamp.is_none());
    let secrets = Api::<Secret>::namespaced(context.client.clone(), &key.namespace);
    state.users = secrets.get_opt(&key.users_name()).await.map_err(ReconcileError::new)?;

    if let Some(ensemble) = state.ensemble.clone().filter(|ensemble| ensemble.spec.has_tenants()) {
        for tenant in &state.listing.tenants {
            let secret = read_secret(context, tenant).await.transpose();
            state.secrets.extend(secret.map(|secret| (tenant.user(), secret)));
        }
        state.members = Box::pin(read_ensemble(context, &ensemble, &mut state, &mut access)).await;
    }
    Ok(Some((state, access)))
}

/// Reads the Secret that a tenant names. Only its own stays cached, since it may wait for the deletion of another.
async fn read_secret(
    context: &ReconcileContext,
    tenant: &CoordinationTenant,
) -> Result<Option<Secret>, String> {
    let (reader, key) =
        (context.cache.reader(), ObjectKey { kind: ObjectKind::Secret, name: tenant.secret_name() });
    // A finish must not rest on a cached password, nor a move on a cached address.
    if rotation::is_in_progress(tenant) || tenant.old_ensemble().is_some() {
        reader.forget(tenant.own_namespace(), &key);
    }
    let object = reader.get(tenant.own_namespace(), &key).await.map_err(|error| error.to_string())?;
    let secret =
        object.map(|object| object.try_parse::<Secret>()).transpose().map_err(|error| error.to_string())?;
    if secret.as_ref().is_some_and(|secret| !secrets::belongs_to(secret, tenant)) {
        reader.forget(tenant.own_namespace(), &key);
    }
    Ok(secret)
}

/// Adds the ensemble's users and endpoints to `state`, and queries its members.
async fn read_ensemble(
    context: &ReconcileContext,
    ensemble: &CoordinationEnsemble,
    state: &mut TenancyState,
    access: &mut MemberAccess,
) -> Result<MemberReplies, String> {
    // This comes first, since the spec may be invalid without its unknown fields.
    let ignored = ensemble.annotations().get(IGNORE_UNKNOWN).map(String::as_str);
    state.has_unknown_features = ensemble.spec.unknown_fields.iter().any(|field| !is_ignored(field, ignored));

    let unreadable = |error: kube::Error| format!("cannot read the objects of the ensemble: {error}");
    let requested = validate(ensemble, &context.defaults).map_err(|_| "the ensemble's spec is invalid")?;
    let (memory, generated) = (PlanState::default(), GeneratedSecrets::default());
    let observed =
        crate::observe::observe(context.cache.reader(), ensemble, &requested, memory, generated).await;
    let observed = observed.map_err(unreadable)?;
    let desired = effective_state(&requested, &observed);
    state.has_unknown_features |= unknown_features::blocker(&desired, &observed).is_some();
    access.pods = observed.pods.iter().map(|pod| pod.name.clone()).collect();
    let idle = observed.pods.iter().filter(|pod| is_idle(&observed, pod));
    access.idle_pods = idle.map(|pod| pod.name.clone()).collect();

    let secrets = Api::<Secret>::namespaced(context.client.clone(), &desired.namespace);
    let users = secrets.get_opt(&render::users_name(&desired)).await.map_err(unreadable)?;
    state.ordinary_users = users.and_then(|users| users.data).unwrap_or_default().into_keys().collect();

    let view = observed
        .identity
        .present()
        .and_then(|_| EnsembleView::new(&desired, &observed, Timestamp::now().as_millisecond()));
    let view = view.ok_or("the ensemble has no identity yet")?;

    // A certificate that is missing for a moment must not take the CA out of the tenants' Secrets.
    let endpoints = render::endpoints(&plain_port::published(&view), &view.members);
    let trusted = observed.certificates.pair().map(|pair| pair.trusted.clone());
    let has_tls = !endpoints.secure_client.is_empty() || observed.pods.iter().any(|pod| pod.has_certificates);
    if has_tls && trusted.is_none() {
        return Err("the members' certificate is missing".to_owned());
    }
    let trusted = trusted.unwrap_or_default();
    state.endpoints =
        Some(ClientEndpoints { plain: endpoints.client, secure: endpoints.secure_client, trusted });
    query_members(&view, access).await
}

/// Returns whether a pod is known to serve no client. The state of a pod on a lost node proves nothing.
fn is_idle(observed: &ObservedState, pod: &PodSummary) -> bool {
    if let Some(report) = observed.reports.get(&pod.name) {
        return report.service == ServingState::Closed;
    }
    match pod.condition {
        PodState::Running | PodState::Terminating => false,
        PodState::Unschedulable(_) => true,
        PodState::Starting | PodState::Stuck(..) => {
            observed.nodes.get(&pod.node) == Some(&NodeReadiness::Ready)
        }
    }
}

/// Reads the entries and logins of all members in sync, in parallel.
async fn query_members(view: &EnsembleView<'_>, access: &mut MemberAccess) -> Result<MemberReplies, String> {
    let (desired, observed) = (view.desired, view.observed);
    if observed.orders.pause.is_some() {
        return Err("the ensemble is paused".to_owned());
    }
    if unknown_features::blocker(desired, observed).is_some() {
        return Err("the ensemble uses features of a newer operator".to_owned());
    }
    if floor::blocker(desired, observed).is_some() {
        return Err(format!("the ensemble is older than {}", floor::OLDEST_VERSION));
    }
    if view.follows() {
        return Err("the ensemble is a standby".to_owned());
    }
    let leader = view.leader.ok_or("the ensemble has no leader")?;

    let mut requests = Vec::new();
    for pod in &observed.pods {
        let id = view.id_of(pod);
        if id != leader.id && !view.is_in_sync(id) {
            continue;
        }
        let client = view.reports.get(&id).filter(|report| report.fence.is_some()).and_then(|_| {
            AdminClient::to_pod(desired, pod, &view.identity.admin_token, &observed.certificates).ok()
        });
        if id == leader.id {
            access.leader = client.clone();
        }
        requests.push(async move {
            let reply = match client {
                Some(client) => admin_client::tenants(client).await.map_err(|error| error.to_string()),
                None => Err("the rollout that enables them has not reached it".to_owned()),
            };
            (id, pod.name.clone(), reply)
        });
    }

    let mut replies = MemberReplies {
        holes: holes(desired, observed),
        has_open_root: leader.has_open_root(),
        ..MemberReplies::default()
    };
    for (id, pod, reply) in join_all(requests).await {
        if id == leader.id {
            let report =
                reply.as_ref().map_err(|error| format!("cannot read the leader's tenants: {error}"))?;
            (replies.leader, replies.entries) = (pod.clone(), report.tenants.clone());
        }
        replies.in_sync.insert(pod, reply.ok());
    }
    for (id, name) in servers(view).filter(|(_, name)| !replies.in_sync.contains_key(name)) {
        let absence = if is_absence_planned(view, id) { Absence::Planned } else { Absence::Fault };
        replies.absent.insert(name, absence);
    }
    Ok(replies)
}

/// Returns the ids and names of all servers that clients may reach now or after a restart, with repetitions.
fn servers(view: &EnsembleView<'_>) -> impl Iterator<Item = (ServerId, String)> {
    let members = view.members.members.keys().map(|id| match view.desired.locate(*id) {
        Some((pool, ordinal)) => (*id, view.desired.pod_name(pool, ordinal)),
        None => (*id, format!("server {id}")),
    });
    members.chain(view.observed.pods.iter().map(|pod| (view.id_of(pod), pod.name.clone())))
}
