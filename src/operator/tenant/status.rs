//! Computes the status of a tenant.
//!
//! Invariants:
//! * only the usage and `AtQuota` change with the tenant's traffic, so an idle tenant causes no write;
//! * `Isolated` is true only for an entry that enforces, in an ensemble without holes or an open root.
//!
//! See also: who gets which reason (`plan`, `admission`).

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use super::plan::TenantPlan;
use super::state::{TenancyState, is_open};
use super::{policy_warning, secrets, usage};
use crate::api::tenant::TenantMode;
use crate::crd::{
    AuthScheme, ClientAuth, ClientTls, ConditionStatus, ConditionType, CoordinationEnsemble,
    CoordinationTenant, TenantStatus,
};
use crate::render::max_session_timeout;
use crate::status::now;
use crate::status::tenants::open_root;

/// The reason of the condition `Ready`, which is true only for the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadyReason {
    LoginWorks,
    LoginPending,
    Moving,
    MoveBlocked,
    EnsembleNotFound,
    TenantsDisabled,
    EnsembleUnavailable,
    UnknownFeatures,
    NamespaceNotAllowed,
    PathNotGranted,
    PathOverlaps,
    PathHasData,
    UserExists,
    QuotaRequired,
    QuotaExceeded,
    ForeignSecret,
    Invalid,
    WriteFailed,
    Deleting,
}

/// Reason and message of the condition `Ready`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Readiness {
    pub reason: ReadyReason,
    pub message: String,
}

impl ReadyReason {
    pub fn because(self, message: impl Into<String>) -> Readiness {
        Readiness { reason: self, message: message.into() }
    }

    /// Returns whether the tenant's last status has this reason.
    pub fn is_reported_by(self, tenant: &CoordinationTenant) -> bool {
        tenant.condition(ConditionType::Ready).is_some_and(|ready| ready.reason == format!("{self:?}"))
    }
}

/// Returns the status of a tenant. `ready` differs from the readiness in `plan` if an action has failed.
pub fn status(state: &TenancyState, plan: &TenantPlan<'_>, ready: &Readiness, now_ms: i64) -> TenantStatus {
    let TenantPlan { tenant, rotation, pending_move, .. } = plan;
    let old = tenant.status.clone().unwrap_or_default();
    let condition = |kind: ConditionType, (status, reason, message): (ConditionStatus, &str, String)| {
        let same = old.conditions.iter().find(|old| old.type_ == kind && old.status == status);
        Condition {
            type_: kind.name().to_owned(),
            status: status.name().to_owned(),
            reason: reason.to_owned(),
            message,
            observed_generation: tenant.metadata.generation,
            last_transition_time: same.map_or_else(|| now(now_ms), |old| old.last_transition_time.clone()),
        }
    };

    let is_served = ready.reason == ReadyReason::LoginWorks || secrets::is_handed_out(state, tenant);
    let serving = if is_served { Some(state.key.clone()) } else { tenant.serving_ensemble() };
    let is_switching = pending_move.as_ref().is_some_and(|pending| pending.switching);
    let max_session_timeout = match &state.ensemble {
        Some(ensemble) if is_served || is_switching => Some(max_session_timeout(&ensemble.spec.config)),
        Some(_) | None => old.max_session_timeout,
    };
    let message = match tenant.old_ensemble().filter(|_| !is_served) {
        Some(old) if tenant.is_old_login_revoked() => {
            format!("{}; the Secret still leads to the ensemble {old}, which ends the login", ready.message)
        }
        Some(old) => format!("{}; the Secret still leads to the ensemble {old}", ready.message),
        None => ready.message.clone(),
    };
    let is_ready =
        if ready.reason == ReadyReason::LoginWorks { ConditionStatus::True } else { ConditionStatus::False };
    let mut conditions = vec![
        condition(ConditionType::Ready, (is_ready, &format!("{:?}", ready.reason), message)),
        condition(ConditionType::Isolated, isolation(state, tenant)),
    ];
    let usage = usage::sample(state, tenant, now_ms);
    if let Some(usage) = &usage {
        conditions.push(condition(ConditionType::AtQuota, usage::at_quota(state, tenant, usage)));
    }
    conditions.extend(rotation.condition(tenant).map(|parts| condition(ConditionType::Rotating, parts)));

    TenantStatus {
        observed_generation: tenant.metadata.generation,
        path: if state.entry_of(tenant).is_some_and(is_open) { tenant.path() } else { old.path.clone() },
        user: tenant.user(),
        secret_name: tenant.secret_name(),
        ensemble: serving.map(|key| key.to_string()).unwrap_or_default(),
        max_session_timeout,
        pending_move: pending_move.clone(),
        usage,
        rotation: rotation.record(tenant, now_ms),
        warnings: match &state.ensemble {
            Some(ensemble) if ready.reason != ReadyReason::NamespaceNotAllowed => {
                warnings(ensemble, tenant).into_iter().chain(former_secret(&old, tenant)).collect()
            }
            Some(_) | None => Vec::new(),
        },
        conditions,
    }
}

/// Returns status, reason and message of the condition `Isolated`.
fn isolation(state: &TenancyState, tenant: &CoordinationTenant) -> (ConditionStatus, &'static str, String) {
    let has_tenants = state.ensemble.as_ref().is_some_and(|ensemble| ensemble.spec.has_tenants());
    match (&state.members, state.entry_of(tenant)) {
        (Err(problem), _) if has_tenants => {
            (ConditionStatus::Unknown, "EnsembleUnavailable", problem.clone())
        }
        (Err(_), _) if state.ensemble.is_none() => {
            (ConditionStatus::Unknown, "EnsembleUnavailable", format!("there is no ensemble {}", state.key))
        }
        (Err(_), _) | (_, None) => {
            (ConditionStatus::False, "NoFence", "the ensemble has no fence for this tenant".to_owned())
        }
        (Ok(_), Some(entry)) if entry.spec.mode == TenantMode::Report => {
            (ConditionStatus::False, "ReportOnly", "other clients are only counted and logged".to_owned())
        }
        (Ok(members), _) if !members.holes.is_empty() => {
            (ConditionStatus::False, "Holes", members.holes.join("; "))
        }
        (Ok(members), _) if members.has_open_root => {
            let reason = open_root(state.ensemble.as_ref().map(|ensemble| &ensemble.spec.auth));
            (ConditionStatus::False, reason.code, reason.text)
        }
        (Ok(_), Some(_)) => {
            (ConditionStatus::True, "Enforced", "the members refuse other clients at the path".to_owned())
        }
    }
}

/// Returns a warning from a change of `secretName` until the next change of the spec.
fn former_secret(old: &TenantStatus, tenant: &CoordinationTenant) -> Option<String> {
    const ADVICE: &str = "gets no more updates; delete it once no pod uses it";
    if !old.secret_name.is_empty() && old.secret_name != tenant.secret_name() {
        return Some(format!("the former Secret {} {ADVICE}", old.secret_name));
    }
    let is_same_spec = old.observed_generation == tenant.metadata.generation;
    old.warnings.iter().find(|warning| is_same_spec && warning.ends_with(ADVICE)).cloned()
}

/// Returns the settings that may keep out a client that has nothing but its Secret.
fn warnings(ensemble: &CoordinationEnsemble, tenant: &CoordinationTenant) -> Vec<String> {
    let (spec, schemes) = (&ensemble.spec, &ensemble.spec.auth.enforce_schemes);
    let mut warnings = Vec::from_iter(policy_warning::warning(ensemble, tenant));
    if spec.tls.client_auth == Some(ClientAuth::Need) && spec.tls.client != Some(ClientTls::Disabled) {
        warnings.push(
            "the ensemble has tls.clientAuth: Need, but the Secret has no client certificate".to_owned(),
        );
    }
    if !schemes.is_empty() && !schemes.contains(&AuthScheme::Sasl) {
        warnings.push("the ensemble's auth.enforceSchemes lacks sasl".to_owned());
    }
    warnings
}
