//! Samples the usage of a tenant, and decides whether the tenant is at its quota.
//!
//! Invariants:
//! * traffic changes a status at most once in each interval, since every write of a status causes another reconcile;
//! * the message of `AtQuota` has the limits, but no value that changes with the traffic.
//!
//! See also: the rest of the status (`status`).

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::state::{TenancyState, is_open};
use crate::api::tenant::TenantMode;
use crate::crd::{ConditionStatus, CoordinationTenant, TenantUsage};
use crate::status::now;

/// Interval of the samples, which is that of the regular reconciles. It starts at the same time for all tenants, so that one
/// reconcile samples them all.
const SAMPLE_MS: i64 = 30_000;
/// How long a refused write is reported, as in the alert `QuorateTenantAtQuota`.
const REFUSAL_MS: i64 = 300_000;

/// Returns the usage for a tenant's status: the last one while the members give no reply, and `None` unless it is admitted.
pub fn sample(state: &TenancyState, tenant: &CoordinationTenant, now_ms: i64) -> Option<TenantUsage> {
    let old = tenant.status.as_ref().and_then(|status| status.usage.clone());
    let Ok(members) = &state.members else { return old };
    let entry = state.entry_of(tenant).filter(|entry| is_open(entry))?;
    let mut usage = TenantUsage {
        nodes: entry.nodes,
        bytes: entry.bytes,
        quota_refusals: entry.quota_refusals,
        last_refusal_time: None,
        source: format!("{}/{}", members.leader, entry.version),
        last_update_time: Some(now(now_ms)),
    };

    // Another leader has its own count, and refusals by an earlier quota say nothing about the current one.
    let Some(old) = old.filter(|old| old.source == usage.source) else { return Some(usage) };
    let is_current = |time: &Time| time.0.as_millisecond() / SAMPLE_MS == now_ms / SAMPLE_MS;
    if old.last_update_time.as_ref().is_some_and(is_current) {
        return Some(old);
    }

    if usage.quota_refusals > old.quota_refusals {
        usage.last_refusal_time = Some(now(now_ms));
    } else if usage.nodes >= old.nodes && usage.bytes >= old.bytes {
        usage.last_refusal_time =
            old.last_refusal_time.clone().filter(|time| now_ms - time.0.as_millisecond() < REFUSAL_MS);
    }
    let is_unchanged = old == TenantUsage { last_update_time: old.last_update_time.clone(), ..usage.clone() };
    Some(if is_unchanged { old } else { usage })
}

/// Returns status, reason and message of the condition `AtQuota`.
pub fn at_quota(
    state: &TenancyState,
    tenant: &CoordinationTenant,
    usage: &TenantUsage,
) -> (ConditionStatus, &'static str, String) {
    let Some(entry) = state.entry_of(tenant) else {
        return (ConditionStatus::Unknown, "EnsembleUnavailable", "status.usage may be outdated".to_owned());
    };

    let quota = entry.spec.quota;
    let (mut limits, mut reached) = (Vec::new(), Vec::new());
    for (unit, used, limit) in [("nodes", usage.nodes, quota.nodes), ("bytes", usage.bytes, quota.bytes)] {
        let Some(limit) = limit else { continue };
        limits.push(format!("{limit} {unit}"));
        reached.extend(limits.last().filter(|_| used >= limit).cloned());
    }
    let (limits, reached) = (limits.join(" and "), reached.join(" and "));

    let effect = match entry.spec.mode {
        TenantMode::Enforce => "fail with QuotaExceeded; delete nodes, or raise spec.quota",
        TenantMode::Report => "would fail in the mode Enforce; delete nodes, or raise spec.quota",
    };
    if limits.is_empty() {
        (ConditionStatus::False, "NoQuota", "the tenant has no quota".to_owned())
    } else if !reached.is_empty() {
        (
            ConditionStatus::True,
            "QuotaReached",
            format!("the quota of {reached} is used up: writes that add more {effect}"),
        )
    } else if usage.last_refusal_time.is_some() {
        // The size of the data seldom equals its limit exactly.
        (
            ConditionStatus::True,
            "WritesRefused",
            format!("recent writes do not fit the quota of {limits}, and {effect}"),
        )
    } else {
        (ConditionStatus::False, "BelowQuota", format!("the usage is below the quota of {limits}"))
    }
}
