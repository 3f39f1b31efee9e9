//! Reads the ensembles that moving tenants leave.
//!
//! Invariants:
//! * a failed read is part of the result, so that it stops no other tenant;
//! * pods are found by their label, since they can outlive their ensemble.
//!
//! See also: the decisions (`moves`).

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;

use super::observe::observe;
use super::state::{EnsembleKey, MemberReplies, TenantListing};
use super::{moves, secrets};
use crate::crd::CoordinationTenant;
use crate::observe::admin_client::{self, Ephemerals};
use crate::render::{ENSEMBLE, POOL, max_session_timeout};
use crate::runtime::controller::ReconcileContext;
use crate::runtime::kube_clients::KubeClients;
use crate::status::messages;

/// An ensemble that tenants leave.
#[derive(Clone)]
pub struct OldEnsemble {
    /// The users in its Secret with the tenants' logins.
    pub users: BTreeSet<String>,
    /// In ms; `None` without the resource.
    pub max_session_timeout: Option<i32>,
    pub members: OldMembers,
    /// A time after the members' replies, in ms since 1970.
    pub now_ms: i64,
}

/// Whether the members of an old ensemble serve clients.
#[derive(Clone)]
pub enum OldMembers {
    NoPods,
    /// Each pod reports that it has no leader, or its server does not run.
    NotServing,
    Serving {
        replies: MemberReplies,
        /// Empty until a tenant's wait is over.
        ephemerals: Result<Ephemerals, String>,
    },
    /// Members may serve, but cannot be asked for this reason.
    Unknown(String),
}

/// Returns the ensembles in which any of these tenants loses its login.
pub async fn read_all(
    context: &ReconcileContext,
    clients: &KubeClients,
    tenants: &[CoordinationTenant],
) -> BTreeMap<EnsembleKey, OldEnsemble> {
    let mut leaving = BTreeMap::<EnsembleKey, Vec<&CoordinationTenant>>::new();
    for tenant in tenants.iter().filter(|tenant| tenant.is_old_login_revoked() && !tenant.is_deleted()) {
        if let Some(key) = tenant.old_ensemble() {
            leaving.entry(key).or_default().push(tenant);
        }
    }

    let mut ensembles = BTreeMap::new();
    for (key, tenants) in leaving {
        let old =
            Box::pin(read(context, clients, &key, &tenants)).await.unwrap_or_else(|problem| OldEnsemble {
                users: BTreeSet::new(),
                max_session_timeout: None,
                members: OldMembers::Unknown(problem),
                now_ms: Timestamp::now().as_millisecond(),
            });
        ensembles.insert(key, old);
    }
    ensembles
}

async fn read(
    context: &ReconcileContext,
    clients: &KubeClients,
    key: &EnsembleKey,
    tenants: &[&CoordinationTenant],
) -> Result<OldEnsemble, String> {
    if !clients.namespaces.is_empty() && !clients.namespaces.contains(&key.namespace) {
        return Err("the operator does not watch its namespace".to_owned());
    }
    let observed = observe(context, clients, key, TenantListing::default()).await;
    let observed = observed.map_err(|error| format!("cannot read it: {error}"))?;
    let (state, access) = observed.ok_or("another operator manages it")?;
    let pods = context.cache.reader().pods(&key.namespace, ENSEMBLE, &key.name).await;
    let pods = pods.map_err(|error| format!("cannot list its pods: {error}"))?;
    let pods: Vec<String> =
        pods.iter().filter(|pod| pod.labels().contains_key(POOL)).map(|pod| pod.name_any()).collect();
    let now_ms = Timestamp::now().as_millisecond();

    let members = match (state.members.clone(), access.leader) {
        // The list has the ephemeral nodes of all tenants, so it is requested only when a decision needs it.
        (Ok(replies), Some(leader)) if tenants.iter().any(|tenant| moves::has_waited(tenant, now_ms)) => {
            let ephemerals = match admin_client::ephemerals(leader).await {
                // There are too many for a list, and no retry changes that. The wait alone must do.
                Err(admin_client::Error::Report(_)) => Ok(Ephemerals::new()),
                reply => reply.map_err(|error| format!("cannot list its ephemeral nodes: {error}")),
            };
            OldMembers::Serving { replies, ephemerals }
        }
        (Ok(replies), _) => OldMembers::Serving { replies, ephemerals: Ok(Ephemerals::new()) },
        (Err(_), _) if pods.is_empty() => OldMembers::NoPods,
        (Err(problem), _) => {
            let problem = if state.ensemble.is_some() { &problem } else { "the ensemble is deleted" };
            match messages::list(pods.into_iter().filter(|pod| !access.idle_pods.contains(pod))) {
                Some(pods) => OldMembers::Unknown(format!("{problem}, but {pods} may still serve")),
                None => OldMembers::NotServing,
            }
        }
    };
    Ok(OldEnsemble {
        users: secrets::users_texts(&state).unwrap_or_default().into_keys().collect(),
        max_session_timeout: state.ensemble.map(|ensemble| max_session_timeout(&ensemble.spec.config)),
        members,
        now_ms,
    })
}
