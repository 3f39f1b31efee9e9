//! The clients that a fence in the mode `report` would refuse.
//!
//! Invariants:
//! * a client takes one row however many requests it sends, so it hides no other;
//! * the table is bounded, and reports that it has dropped a row.

use std::collections::BTreeMap;

use super::{Access, Tenant};
use crate::proto::Id;
use crate::tree::acl;
use quorate_api::tenant::RefusedClient;
use quorate_base::{Millis, Now};

/// Maximum number of rows for one tenant: more than somebody admits one by one.
const CLIENTS_MAX: usize = 100;
/// Limits for the logins of one row, which the client chooses.
const LOGINS_MAX: usize = 8;
const LOGIN_CHARS_MAX: usize = 256;

#[derive(Clone, Debug, Default)]
pub(crate) struct RefusedClients {
    /// By the client's logins, or its address if it has none.
    rows: BTreeMap<Vec<Id>, ClientCounts>,
    pub is_truncated: bool,
}

#[derive(Clone, Debug, Default)]
struct ClientCounts {
    reads: u64,
    writes: u64,
    watches: u64,
    last_seen: Millis,
    last_address: String,
}

impl RefusedClients {
    pub fn record_request(&mut self, now: Millis, identities: &[Id], access: Access) {
        let counts = self.touch(now, identities);
        match access {
            Access::Read => counts.reads += 1,
            Access::Write | Access::Delete => counts.writes += 1,
        }
    }

    pub fn record_watches(&mut self, now: Millis, identities: &[Id], count: u64) {
        self.touch(now, identities).watches += count;
    }

    /// Removes the clients that `tenant` admits to all that they have tried.
    pub fn remove_admitted(&mut self, tenant: &Tenant) {
        self.rows.retain(|identities, counts| {
            let access = if counts.writes > 0 { Access::Write } else { Access::Read };
            !tenant.allows(&tenant.path, access, identities)
        });
    }

    pub fn into_reports(self, now: Now) -> Vec<RefusedClient> {
        let report = |(identities, counts): (Vec<Id>, ClientCounts)| RefusedClient {
            identities: acl::client_infos(&identities)
                .iter()
                .map(|id| format!("{}:{}", id.scheme, id.user))
                .collect(),
            reads: counts.reads,
            writes: counts.writes,
            watches: counts.watches,
            last_seen_ms: now.wall_ms - now.mono.since(counts.last_seen).0.cast_signed(),
            last_address: counts.last_address,
        };
        self.rows.into_iter().map(report).collect()
    }

    /// Returns the row of a client. In a full table a new row replaces the least recent one.
    fn touch(&mut self, now: Millis, identities: &[Id]) -> &mut ClientCounts {
        let address = identities.iter().find(|id| id.scheme == "ip");
        let cut = |id: &Id| Id::new(id.scheme.to_string(), format!("{:.LOGIN_CHARS_MAX$}", id.id));
        let mut key =
            Vec::from_iter(identities.iter().filter(|id| id.scheme != "ip").take(LOGINS_MAX).map(cut));
        if key.is_empty() {
            key.extend(address.cloned());
        }

        if self.rows.len() >= CLIENTS_MAX
            && !self.rows.contains_key(&key)
            && let Some(oldest) =
                self.rows.iter().min_by_key(|(_, row)| row.last_seen).map(|(key, _)| key.clone())
        {
            self.rows.remove(&oldest);
            self.is_truncated = true;
        }

        let counts = self.rows.entry(key).or_default();
        counts.last_seen = now;
        address.map_or("", |address| &*address.id).clone_into(&mut counts.last_address);
        counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_table_drops_the_least_recent_client() {
        let mut table = RefusedClients::default();
        for (time, host) in (0..).zip((0..CLIENTS_MAX).chain([0, CLIENTS_MAX])) {
            assert!(!table.is_truncated);
            table.record_request(Millis(time), &[Id::new("ip", format!("10.0.0.{host}"))], Access::Read);
        }
        assert!(table.is_truncated);

        let clients = table.into_reports(Now { mono: Millis(200), wall_ms: 5_200 });
        assert_eq!((clients.len(), clients[0].reads, clients[0].last_seen_ms), (CLIENTS_MAX, 2, 5_100));
        assert!(clients.iter().all(|client| client.identities != ["ip:10.0.0.1"]));
    }
}
