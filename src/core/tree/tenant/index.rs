//! Keeps a tree's tenants and their usage equal to its nodes.
//!
//! Invariants:
//! * every basic change of a node is reported here, so a txn, a replay and a snapshot all give the same index.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use rustc_hash::FxHashMap;

use super::{TENANTS_PATH, Tenant, Tenants, entry_name, is_sealed};
use crate::tree::{Tree, UsageDelta};
use quorate_api::tenant::TenantReport;

#[derive(Clone, Debug, Default)]
pub(in crate::tree) struct TenantIndex {
    tenants: Arc<Tenants>,
    /// By the tenant's path.
    usage: FxHashMap<Arc<str>, UsageDelta>,
}

impl Tree {
    pub fn tenants(&self) -> &Tenants {
        &self.tenant_index.tenants
    }

    /// Returns the current tenants, for use while the tree changes.
    pub(crate) fn share_tenants(&self) -> Arc<Tenants> {
        Arc::clone(&self.tenant_index.tenants)
    }

    /// Returns the size of the subtree at a tenant's path.
    pub(crate) fn tenant_usage(&self, path: &str) -> UsageDelta {
        self.tenant_index.usage.get(path).copied().unwrap_or_default()
    }

    /// Returns the tenants with their usage and refusals, ordered by name.
    pub fn tenant_reports(&self) -> Vec<TenantReport> {
        let report = |tenant: &Arc<Tenant>| {
            let entry = self.node(&format!("{TENANTS_PATH}/{}", tenant.name));
            let usage = self.tenant_usage(&tenant.path);
            TenantReport {
                name: tenant.name.to_string(),
                version: entry.map_or(0, |entry| entry.stat_persisted().version),
                spec: tenant.spec.clone(),
                nodes: usage.count.cast_unsigned(),
                bytes: usage.bytes.cast_unsigned(),
                refusals: tenant.counts.fence.load(Relaxed),
                quota_refusals: tenant.counts.quota.load(Relaxed),
                ..TenantReport::default()
            }
        };
        self.tenants().by_name.values().map(report).collect()
    }

    /// Updates the index after a node was inserted, changed or removed.
    #[inline]
    pub(in crate::tree) fn update_tenants(&mut self, path: &str, growth: UsageDelta) {
        let TenantIndex { tenants, usage } = &mut self.tenant_index;
        for tenant in tenants.covering(path) {
            let used = usage.get_mut(&tenant.path).expect("every tenant has a usage");
            *used = used.plus(growth);
        }
        if let Some(name) = entry_name(path) {
            self.load_entry(path, name);
        }
    }

    #[cold]
    fn load_entry(&mut self, path: &str, name: &str) {
        let entry = self.node(path).filter(|entry| is_sealed(entry.acl()));
        let tenant = entry.and_then(|entry| Tenant::parse(name, entry.data()));
        if let Some(new) = tenant.as_ref().filter(|new| !self.tenant_index.usage.contains_key(&new.path)) {
            let used = self.subtree_usage(&new.path);
            self.tenant_index.usage.insert(Arc::clone(&new.path), used);
        }

        let TenantIndex { tenants, usage } = &mut self.tenant_index;
        let old_path = tenants.named(name).map(|old| Arc::clone(&old.path));
        Arc::make_mut(tenants).set(name, tenant);
        if let Some(tenant) = tenants.named(name) {
            tenant.refused_clients().remove_admitted(tenant);
        }
        if let Some(unused) = old_path.filter(|path| !tenants.by_path.contains_key(path)) {
            usage.remove(&unused);
        }
    }
}
