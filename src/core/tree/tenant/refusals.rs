//! Counts and logs what fences and quotas refuse. No decision depends on it.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tracing::warn;

use super::refused_clients::RefusedClients;
use super::{Access, Refusal, Tenant, Tenants};
use crate::proto::Id;
use crate::tree::acl;
use quorate_base::{LogThrottle, Millis};

/// Maximum number of a client's identities in a log line.
const LOGGED_IDS_MAX: usize = 8;

/// The refusals of one tenant on this server.
#[derive(Debug)]
pub(super) struct RefusalCounts {
    pub fence: AtomicU64,
    pub quota: AtomicU64,
    clients: Mutex<RefusedClients>,
    /// Slower than the throttle of all tenants, so that one tenant does not hide the others.
    log: LogThrottle,
}

impl Default for RefusalCounts {
    fn default() -> RefusalCounts {
        RefusalCounts {
            fence: 0.into(),
            quota: 0.into(),
            clients: Mutex::default(),
            log: LogThrottle::new(Millis(10_000)),
        }
    }
}

impl Tenant {
    pub fn refused_clients(&self) -> MutexGuard<'_, RefusedClients> {
        self.counts.clients.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Tenants {
    /// Like [`Tenants::admits`] for a read or an event, but records a refusal.
    pub(crate) fn admit_read(&self, now: Millis, path: &str, identities: &[Id]) -> bool {
        let Some(refusal) = self.refusal(path, Access::Read, identities) else { return true };
        if let Refusal::Tenant(tenant) = refusal {
            self.record_refusal(now, tenant, path, Access::Read, identities);
        }
        !refusal.is_enforced()
    }

    pub(crate) fn record_refusal(
        &self,
        now: Millis,
        tenant: &Tenant,
        path: &str,
        access: Access,
        identities: &[Id],
    ) {
        if !tenant.is_enforced() {
            self.named(&tenant.name)
                .unwrap_or(tenant)
                .refused_clients()
                .record_request(now, identities, access);
        }
        let Some(total) = self.count(now, tenant, |counts| &counts.fence) else { return };

        // The client chooses these texts, so they are cut. A digest's hash is left out.
        let infos = acl::client_infos(&identities[..identities.len().min(LOGGED_IDS_MAX)]);
        let client: Vec<String> = infos.iter().map(|id| format!("{}:{:.128}", id.scheme, id.user)).collect();
        let path = format!("{path:.256}");
        let verb = verb(tenant);
        warn!(tenant = %tenant.name, ?path, ?access, ?client, total, "tenant's fence {verb} a client");
    }

    pub(crate) fn record_quota_refusal(&self, now: Millis, tenant: &Tenant) {
        if let Some(total) = self.count(now, tenant, |counts| &counts.quota) {
            let (quota, verb) = (tenant.spec.quota, verb(tenant));
            warn!(tenant = %tenant.name, nodes = quota.nodes, bytes = quota.bytes, total, "tenant's quota {verb} a write");
        }
    }

    /// Increments a counter, and returns its value if a log line is due. `tenant` may be the leader's copy.
    fn count(&self, now: Millis, tenant: &Tenant, counter: fn(&RefusalCounts) -> &AtomicU64) -> Option<u64> {
        let counts = &self.named(&tenant.name).unwrap_or(tenant).counts;
        let total = counter(counts).fetch_add(1, Relaxed) + 1;
        let is_due =
            counts.log.is_due(now) && self.log.record(now).is_some() && counts.log.record(now).is_some();
        is_due.then_some(total)
    }

    /// Continues the counts of the tree that this one replaces.
    pub(crate) fn inherit_counts(&self, old: &Tenants) {
        for (new, old) in self.by_name.values().filter_map(|new| Some((new, old.named(&new.name)?))) {
            new.counts.fence.store(old.counts.fence.load(Relaxed), Relaxed);
            new.counts.quota.store(old.counts.quota.load(Relaxed), Relaxed);

            // The two may share their counts, so only one is locked at a time.
            let mut clients = old.refused_clients().clone();
            clients.remove_admitted(new);
            *new.refused_clients() = clients;
        }
    }
}

fn verb(tenant: &Tenant) -> &'static str {
    if tenant.is_enforced() { "refuses" } else { "would refuse" }
}
