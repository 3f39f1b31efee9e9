//! Decides whether an ensemble allows a tenant: its namespace, its path and its quota.
//!
//! Invariants:
//! * an entry keeps its path and its quota against every tenant without one;
//! * a refusal names no tenant of another namespace.
//!
//! See also: the consequences of a refusal (`plan`).

use kube::ResourceExt as _;

use super::state::{DEFAULT_ROOT, EnsembleKey, TenancyState, is_open};
use super::status::{Readiness, ReadyReason};
use crate::api::tenant::{TenantQuota, TenantReport};
use crate::crd::{CoordinationTenant, FenceMode, TenantQuotaSpec};
use crate::quantity;

/// Maximum length of a tenant's name. With the namespace it is a key of a Secret, which has at most 253 characters.
const NAME_MAX: usize = 189;

/// What an ensemble allows the tenants of a namespace.
#[derive(Default)]
pub struct Allowance<'a> {
    /// Bound of the sum of their quotas.
    pub bound: TenantQuota,
    grants: &'a [String],
}

/// The paths and quotas that are taken, including by earlier tenants of the same plan.
pub struct Reservations(Vec<Reservation>);

struct Reservation {
    path: String,
    /// Empty for an entry that the operator does not manage.
    namespace: String,
    /// Nodes and bytes.
    amounts: [u64; 2],
}

impl<'a> Allowance<'a> {
    /// Returns the allowance of a tenant's namespace, if it covers the tenant's path.
    pub fn of(state: &'a TenancyState, tenant: &CoordinationTenant) -> Result<Allowance<'a>, Readiness> {
        let (key, namespace, path) = (&state.key, tenant.own_namespace(), tenant.path());
        let spec = state.ensemble.as_ref().and_then(|ensemble| ensemble.spec.tenants.as_ref());
        let listed = spec.map(|spec| spec.namespaces.as_slice()).unwrap_or_default();
        let allowance = match listed.iter().find(|listed| listed.name == namespace) {
            Some(listed) => Allowance { bound: quota(listed.quota.as_ref()), grants: &listed.paths },
            None if namespace == key.namespace => Allowance::default(),
            None => {
                let remedy = format!("add {namespace} to spec.tenants.namespaces of the ensemble {key}");
                return Err(ReadyReason::NamespaceNotAllowed.because(remedy));
            }
        };

        if tenant.name_any().len() > NAME_MAX {
            return Err(ReadyReason::Invalid.because(format!("the name has more than {NAME_MAX} characters")));
        }
        if path == DEFAULT_ROOT || is_within(&path, "/zookeeper") {
            return Err(ReadyReason::Invalid.because(format!("the path {path} is reserved")));
        }

        // A wide grant must not capture the default paths of others.
        let is_granted = if is_within(&path, DEFAULT_ROOT) {
            path == tenant.default_path() || allowance.names(&path)
        } else {
            allowance.covers(&path)
        };
        if !is_granted {
            return Err(ReadyReason::PathNotGranted.because(grant_advice(tenant)));
        }
        Ok(allowance)
    }

    /// Checks that a tenant does not evade the bound by the mode Report, in which its quota refuses nothing.
    pub fn check_mode(&self, tenant: &CoordinationTenant) -> Result<(), Readiness> {
        let is_bounded = self.bound != TenantQuota::default();
        if is_bounded && tenant.spec.mode == Some(FenceMode::Report) && !self.covers(&tenant.path()) {
            let advice = grant_advice(tenant);
            return Err(ReadyReason::QuotaRequired
                .because(format!("the mode Report enforces no quota; use Enforce, or {advice}")));
        }
        Ok(())
    }

    /// Returns whether a path is at or below a grant.
    pub fn covers(&self, path: &str) -> bool {
        self.grants.iter().any(|grant| is_within(path, grant))
    }

    /// Returns whether exactly this path is granted.
    pub fn names(&self, path: &str) -> bool {
        self.grants.iter().any(|grant| grant == path)
    }
}

impl Reservations {
    /// Returns what the entries take. Retained data counts with its size, or deleting tenants would evade a bound.
    pub fn of(entries: &[TenantReport]) -> Reservations {
        let reservation = |entry: &TenantReport| {
            let quota = if is_open(entry) { entry.spec.quota } else { TenantQuota::default() };
            let owner = entry.spec.owner.as_deref().and_then(|owner| owner.split_once('/'));
            Reservation {
                path: entry.spec.path.clone(),
                namespace: owner.unwrap_or_default().0.to_owned(),
                // The path alone is no data.
                amounts: at_least([entry.nodes.saturating_sub(1), entry.bytes], quota),
            }
        };
        Reservations(entries.iter().map(reservation).collect())
    }

    /// Checks that the path of a new entry is free.
    pub fn check_path(&self, key: &EnsembleKey, path: &str) -> Result<(), Readiness> {
        if self.0.iter().any(|other| is_within(path, &other.path) || is_within(&other.path, path)) {
            return Err(ReadyReason::PathOverlaps.because(format!(
                "{path} overlaps the path of another tenant, or its retained data; \
                 `kubectl quorate tenant list {} -n {}` shows it",
                key.name, key.namespace
            )));
        }
        Ok(())
    }

    /// Checks a tenant's quota against the bound of its namespace. It may always keep or lower the quota `held`.
    pub fn check_quota(
        &self,
        tenant: &CoordinationTenant,
        held: TenantQuota,
        bound: TenantQuota,
    ) -> Result<(), Readiness> {
        let (namespace, path, wanted) =
            (tenant.own_namespace(), tenant.path(), quota(tenant.spec.quota.as_ref()));
        let limits = [
            ("nodes", wanted.nodes, held.nodes, bound.nodes),
            ("bytes", wanted.bytes, held.bytes, bound.bytes),
        ];
        for (index, (unit, wanted, held, bound)) in limits.into_iter().enumerate() {
            let Some(bound) = bound else { continue };
            let limit = format!("the ensemble allows the namespace {namespace} {bound} {unit}");
            let Some(wanted) = wanted else {
                return Err(ReadyReason::QuotaRequired.because(format!("{limit}; set spec.quota.{unit}")));
            };

            let others = self.0.iter().filter(|other| other.namespace == namespace && other.path != path);
            let sum = others.map(|other| other.amounts[index]).fold(wanted, u64::saturating_add);
            if sum > bound && held.is_none_or(|held| wanted > held) {
                return Err(ReadyReason::QuotaExceeded.because(format!(
                    "{limit} for all its tenants and their retained data; lower spec.quota.{unit}"
                )));
            }
        }
        Ok(())
    }

    /// Reserves a tenant's path and quota. A lowered quota frees nothing yet, since its write may fail.
    pub fn reserve(&mut self, tenant: &CoordinationTenant, quota: TenantQuota) {
        let (path, namespace) = (tenant.path(), tenant.own_namespace().to_owned());
        let old = self.0.iter().position(|old| old.path == path);
        let amounts = old.map_or([0; 2], |index| self.0.swap_remove(index).amounts);
        self.0.push(Reservation { path, namespace, amounts: at_least(amounts, quota) });
    }
}

/// Returns how to grant a tenant its path.
pub fn grant_advice(tenant: &CoordinationTenant) -> String {
    let (path, namespace, key) = (tenant.path(), tenant.own_namespace(), tenant.ensemble_key());
    format!("add {path} to the paths of {namespace} in spec.tenants.namespaces of the ensemble {key}")
}

/// Converts a quota of a manifest. The schema refuses invalid quantities; here they allow nothing.
pub fn quota(spec: Option<&TenantQuotaSpec>) -> TenantQuota {
    let bytes = spec.and_then(|spec| spec.bytes.as_ref()).map(|bytes| {
        u64::try_from(quantity::parse(&bytes.0).unwrap_or(0) / quantity::ONE).unwrap_or(u64::MAX)
    });
    TenantQuota { nodes: spec.and_then(|spec| spec.nodes), bytes }
}

fn at_least([nodes, bytes]: [u64; 2], quota: TenantQuota) -> [u64; 2] {
    [nodes.max(quota.nodes.unwrap_or(0)), bytes.max(quota.bytes.unwrap_or(0))]
}

/// Returns whether a path is at or below `root`.
pub fn is_within(path: &str, root: &str) -> bool {
    path.strip_prefix(root).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
