//! The tenants and their usage after the outstanding changes.
//!
//! Invariants:
//! * like the digest, a value that this leader has changed once stays ahead of the tree's. The others are the tree's.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::PendingView;
use crate::tree::tenant::{Tenant, Tenants, is_within};
use crate::tree::{Tree, UsageDelta};

#[derive(Debug, Default)]
pub(super) struct PendingTenants {
    /// The tenants after the proposals; `None` for those of the tree.
    proposed: Option<Tenants>,
    /// The tenants after the current request, if it changes an entry.
    requested: Option<Tenants>,
    /// The usage after the proposals, by the tenant's path.
    proposed_usage: BTreeMap<Arc<str>, UsageDelta>,
    /// The usage that the current request has changed.
    requested_usage: BTreeMap<Arc<str>, UsageDelta>,
}

impl PendingTenants {
    #[inline]
    pub fn commit(&mut self) {
        while let Some((path, used)) = self.requested_usage.pop_first() {
            self.proposed_usage.insert(path, used);
        }
        if let Some(tenants) = self.requested.take() {
            self.proposed_usage.retain(|path, _| tenants.covering(path).next().is_some());
            self.proposed = Some(tenants);
        }
    }

    pub fn rollback(&mut self) {
        self.requested = None;
        self.requested_usage.clear();
    }

    fn usage_before_request(&self, tree: &Tree, path: &str) -> UsageDelta {
        self.proposed_usage.get(path).copied().unwrap_or_else(|| tree.tenant_usage(path))
    }
}

impl PendingView<'_> {
    pub(crate) fn tenants(&self) -> &Tenants {
        let pending = &self.in_flight.tenants;
        pending.requested.as_ref().or(pending.proposed.as_ref()).unwrap_or(self.tree.tenants())
    }

    /// Adds, replaces or removes a tenant.
    pub(crate) fn set_tenant(&mut self, name: &str, tenant: Option<Tenant>) {
        if let Some(new) = tenant.as_ref().filter(|_| self.tenants().named(name).is_none()) {
            let used = self.subtree_usage(&new.path);
            self.in_flight.tenants.requested_usage.insert(Arc::clone(&new.path), used);
        }

        let mut tenants = self.in_flight.tenants.requested.take().unwrap_or_else(|| self.tenants().clone());
        tenants.set(name, tenant);
        self.in_flight.tenants.requested = Some(tenants);
    }

    /// Adds the change of a node to the usage of its tenant.
    pub(crate) fn charge_tenant(&mut self, path: &str, growth: UsageDelta) {
        let Some(root) = self.tenants().covering(path).next().map(|tenant| Arc::clone(&tenant.path)) else {
            return;
        };
        let before = self.in_flight.tenants.usage_before_request(self.tree, &root);
        let used = self.in_flight.tenants.requested_usage.entry(root).or_insert(before);
        *used = used.plus(growth);
    }

    /// Returns the tenants that the current request as a whole enlarges beyond their quota. A request that changes an
    /// entry has none, since a new tenant may have too much already.
    pub(crate) fn tenants_over_quota(&self) -> impl Iterator<Item = &Tenant> {
        let pending = &self.in_flight.tenants;
        pending.requested_usage.iter().filter_map(move |(path, after)| {
            let tenant = self.tenants().covering(path).next().filter(|_| pending.requested.is_none())?;
            let (quota, before) = (tenant.spec.quota, pending.usage_before_request(self.tree, path));
            let exceeds = |limit: Option<u64>, before: i64, after: i64| {
                after > before && limit.is_some_and(|limit| after.cast_unsigned() > limit)
            };
            let is_over = exceeds(quota.nodes, before.count, after.count)
                || exceeds(quota.bytes, before.bytes, after.bytes);
            is_over.then_some(tenant)
        })
    }

    /// Returns the size of a subtree, in which each outstanding change replaces the tree's node.
    fn subtree_usage(&self, root: &str) -> UsageDelta {
        let mut used = self.tree.subtree_usage(root);
        for record in self.in_flight.records.iter().filter(|record| is_within(&record.path, root)) {
            if let Some(old) = self.tree.node(&record.path) {
                used = used.plus(UsageDelta { count: -1, bytes: -i64::from(old.stat().data_length) });
            }
            if let Some(new) = self.node(&record.path) {
                used = used.plus(UsageDelta { count: 1, bytes: i64::from(new.data_bytes) });
            }
        }
        used
    }
}
