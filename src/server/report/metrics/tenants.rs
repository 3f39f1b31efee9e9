//! The usage, the quota and the refusals of each tenant.

use super::{Metric, MetricKind, Value, signed};
use crate::report::fence;
use quorate_api::tenant::{TenantMode, TenantReport};
use quorate_core::replica::ServerContext;

/// Returns the metrics with the tenants' names as keys; none while tenants are off.
pub(super) fn metrics(service: &ServerContext) -> Vec<Metric> {
    if !fence::is_enabled(service) {
        return Vec::new();
    }

    let tenants = service.tree.read(|tree| tree.tenant_reports());
    let metric = |name, kind, of: fn(&TenantReport) -> Option<u64>| {
        let value = |tenant: &TenantReport| Some((tenant.name.clone(), Value::Whole(signed(of(tenant)?))));
        Metric::of_keys(name, kind, tenants.iter().filter_map(value))
    };
    vec![
        metric("quorate_tenant_nodes", MetricKind::Gauge, |tenant| Some(tenant.nodes)),
        metric("quorate_tenant_bytes", MetricKind::Gauge, |tenant| Some(tenant.bytes)),
        metric("quorate_tenant_nodes_limit", MetricKind::Gauge, |tenant| tenant.spec.quota.nodes),
        metric("quorate_tenant_bytes_limit", MetricKind::Gauge, |tenant| tenant.spec.quota.bytes),
        metric("quorate_tenant_enforced", MetricKind::Gauge, |tenant| {
            Some(u64::from(tenant.spec.mode == TenantMode::Enforce))
        }),
        metric("quorate_tenant_refusals", MetricKind::Counter, |tenant| Some(tenant.refusals)),
        metric("quorate_tenant_quota_refusals", MetricKind::Counter, |tenant| Some(tenant.quota_refusals)),
    ]
}
