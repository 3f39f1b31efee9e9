//! Counts writes by top-level node.
//!
//! Invariants:
//! * memory is bounded, however many top-level nodes there are.
//!
//! Reads are not counted: the connections answer them in parallel, and shared counters would make them wait for each
//! other.

use std::collections::BTreeMap;

use super::prepare::CONFIG_PATH;
use crate::tree::{TxnBody, namespace};

/// Maximum number of top-level nodes with statistics. Writes to further ones are not counted.
const NAMESPACES_MAX: usize = 1000;

/// Writes of one top-level node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteStats {
    pub count: u64,
    /// Total size of their paths and data.
    pub sum: u64,
    /// Size of the smallest write.
    pub min: u64,
    /// Size of the largest write.
    pub max: u64,
}

/// Applied and refused writes by top-level node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Namespaces {
    stats: Vec<(String, WriteStats)>,
    indexes: BTreeMap<String, usize>,
    /// The index of the node that was written last. The next write is often to the same.
    latest: usize,
    quota_refusals: BTreeMap<String, u64>,
}

impl Namespaces {
    /// Counts the writes of an applied txn.
    pub(super) fn on_applied(&mut self, body: &TxnBody) {
        match body {
            TxnBody::Create(create) => self.add(&create.path, create.data.as_deref()),
            TxnBody::SetData(set) => self.add(&set.path, set.data.as_deref()),
            TxnBody::Delete { path, .. } => self.add(path, None),
            TxnBody::CloseSession { paths } => paths.iter().for_each(|path| self.add(path, None)),
            TxnBody::Multi(ops) => ops.iter().for_each(|op| self.on_applied(op)),
            TxnBody::CreateSession { .. }
            | TxnBody::SetAcl { .. }
            | TxnBody::Check { .. }
            | TxnBody::Error { .. } => {}
        }
    }

    /// Counts the write of a membership's text, which is no txn.
    pub(super) fn on_config(&mut self, text: &str) {
        self.add(CONFIG_PATH, Some(text.as_bytes()));
    }

    /// Counts a write that was refused for a quota in this top-level node.
    pub(super) fn on_quota_refusal(&mut self, namespace: &str) {
        *self.quota_refusals.entry(namespace.to_owned()).or_default() += 1;
    }

    /// Returns the number of writes that were refused for a quota, by its top-level node.
    pub fn quota_refusals(&self) -> &BTreeMap<String, u64> {
        &self.quota_refusals
    }

    fn add(&mut self, path: &str, data: Option<&[u8]>) {
        let namespace = namespace(path);
        if namespace.is_empty() {
            return;
        }

        // Consecutive writes mostly have the same namespace, which then needs no lookup.
        if self.stats.get(self.latest).is_none_or(|(latest, _)| latest != namespace) {
            match self.indexes.get(namespace) {
                Some(index) => self.latest = *index,
                None if self.stats.len() >= NAMESPACES_MAX => return,
                None => {
                    self.latest = self.stats.len();
                    self.indexes.insert(namespace.to_owned(), self.latest);
                    self.stats
                        .push((namespace.to_owned(), WriteStats { min: u64::MAX, ..WriteStats::default() }));
                }
            }
        }

        let (_, stats) = &mut self.stats[self.latest];
        let bytes = (path.len() + data.map_or(0, <[u8]>::len)) as u64;
        stats.count += 1;
        stats.sum += bytes;
        (stats.min, stats.max) = (stats.min.min(bytes), stats.max.max(bytes));
    }

    /// Returns each top-level node with its writes.
    pub fn tallies(&self) -> impl Iterator<Item = (&str, WriteStats)> {
        self.stats.iter().map(|(namespace, stats)| (namespace.as_str(), *stats))
    }
}
