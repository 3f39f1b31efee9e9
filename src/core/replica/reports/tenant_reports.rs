//! The list of tenants for an administrator, with the clients that the mode `enforce` would refuse.

use std::collections::BTreeMap;

use crate::replica::ServerContext;
use crate::tree::tenant::Access;
use crate::watch::WatchKind;
use quorate_api::tenant::{TenantMode, TenantReport};
use quorate_base::Now;

impl ServerContext {
    /// Returns the tenants, ordered by name. While one has the mode `report`, this visits every watch: a client that
    /// only waits for an event sends no request that the fence could count.
    pub fn tenant_reports(&self, now: Now) -> Vec<TenantReport> {
        let (mut reports, tenants) = self.tree.read(|tree| (tree.tenant_reports(), tree.share_tenants()));
        if reports.iter().all(|report| report.spec.mode == TenantMode::Enforce) {
            return reports;
        }

        // The number of watches by tenant and connection.
        let mut watched: BTreeMap<&str, BTreeMap<_, u64>> = BTreeMap::new();
        self.watches.for_each(|conn, path, kind| {
            let below = (kind == WatchKind::Recursive).then(|| tenants.below(path)).into_iter().flatten();
            for tenant in tenants.covering(path).chain(below).filter(|tenant| !tenant.is_enforced()) {
                *watched.entry(&tenant.name).or_default().entry(conn).or_default() += 1;
            }
        });

        for report in &mut reports {
            let Some(tenant) = tenants.named(&report.name).filter(|tenant| !tenant.is_enforced()) else {
                continue;
            };
            let mut clients = tenant.refused_clients().clone();
            for (conn, count) in watched.remove(&*tenant.name).unwrap_or_default() {
                if let Some(identities) = self.watches.identities(conn)
                    && !tenant.allows(&tenant.path, Access::Read, &identities)
                {
                    clients.record_watches(now.mono, &identities, count);
                }
            }
            report.refused_clients_truncated = clients.is_truncated;
            report.refused_clients = clients.into_reports(now);
        }
        reports
    }
}
