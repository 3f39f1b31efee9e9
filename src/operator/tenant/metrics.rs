//! Exports the tenants that are locked out as a metric.
//!
//! Invariants:
//! * a tenant that was never admitted has no value, so that whoever may create one cannot raise an alert.
//!
//! See also: the metrics of ensembles (`runtime::ensemble_metrics`).

use kube::ResourceExt as _;
use prometheus::proto::MetricFamily;
use prometheus::{Registry, register_int_gauge_vec_with_registry};

use super::status::ReadyReason;
use crate::crd::CoordinationTenant;

/// The reasons with which an admitted tenant has no working login. With the others it keeps its login.
const LOCKOUTS: [ReadyReason; 6] = [
    ReadyReason::EnsembleNotFound,
    ReadyReason::MoveBlocked,
    ReadyReason::NamespaceNotAllowed,
    ReadyReason::PathNotGranted,
    ReadyReason::TenantsDisabled,
    ReadyReason::UserExists,
];

/// Returns the metrics of these tenants.
pub fn gather<'a>(tenants: impl Iterator<Item = &'a CoordinationTenant>) -> Vec<MetricFamily> {
    let registry = Registry::new();
    let locked_out = register_int_gauge_vec_with_registry!(
        "quorate_tenant_locked_out",
        "1 for a tenant that was admitted and has lost its login, with the reason of its condition Ready.",
        &["namespace", "tenant", "reason"],
        registry
    )
    .expect("metric names are unique");

    for tenant in tenants {
        if let Some(reason) = lockout(tenant) {
            let labels = [tenant.own_namespace().to_owned(), tenant.name_any(), format!("{reason:?}")];
            locked_out.with_label_values(&labels).set(1);
        }
    }
    registry.gather()
}

fn lockout(tenant: &CoordinationTenant) -> Option<ReadyReason> {
    // A tenant that is refused by a new ensemble still has the login of its old one, unless the move has revoked that.
    let was_admitted = tenant.status.as_ref().is_some_and(|status| !status.path.is_empty());
    let has_old_login = tenant.old_ensemble().is_some() && !tenant.is_old_login_revoked();
    let needs_login = was_admitted && !has_old_login && !tenant.is_deleted();
    LOCKOUTS.into_iter().find(|reason| needs_login && reason.is_reported_by(tenant))
}
