//! Counts reads and writes by top-level node.
//!
//! Invariants:
//! * memory is bounded, however many top-level nodes there are.

use std::collections::BTreeMap;

use crate::replica::prepare::CONFIG_PATH;
use crate::tree::{TxnBody, namespace};

/// Maximum number of top-level nodes with statistics. Requests for further ones are not counted.
const NAMESPACES_MAX: usize = 1000;
/// Maximum number of names that a connection keeps between two batches of reads.
const NAMES_KEPT_MAX: usize = 8;
/// Size of a stat in a reply.
const STAT_BYTES: usize = 68;

/// The reads or the writes of one top-level node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SizeTally {
    pub count: u64,
    /// Total size of their paths and data.
    pub sum: u64,
    pub min: u64,
    pub max: u64,
}

impl SizeTally {
    const EMPTY: SizeTally = SizeTally { count: 0, sum: 0, min: u64::MAX, max: 0 };

    #[inline]
    fn add(&mut self, other: SizeTally) {
        self.count += other.count;
        self.sum += other.sum;
        (self.min, self.max) = (self.min.min(other.min), self.max.max(other.max));
    }
}

/// Sizes of requests by top-level node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NamespaceTallies {
    tallies: Vec<(String, SizeTally)>,
    indexes: BTreeMap<String, usize>,
    /// The index of the node that was counted last. The next request is often for the same.
    latest: usize,
}

impl NamespaceTallies {
    /// Counts a read that returned `bytes` of data or names. As in ZooKeeper, its path and a stat count, too.
    #[inline]
    pub(crate) fn add_read(&mut self, path: &str, bytes: usize) {
        self.add(path, bytes + STAT_BYTES);
    }

    #[inline]
    fn add(&mut self, path: &str, bytes: usize) {
        let bytes = (path.len() + bytes) as u64;
        let one = SizeTally { count: 1, sum: bytes, min: bytes, max: bytes };

        // Consecutive requests are often for the same top-level node, which then needs no lookup.
        let is_below = |name: &str| {
            let rest = path.as_bytes().get(1..).and_then(|path| path.strip_prefix(name.as_bytes()));
            matches!(rest, Some([] | [b'/', ..]))
        };
        match self.tallies.get_mut(self.latest) {
            Some((name, tally)) if is_below(name) => tally.add(one),
            Some(_) | None => self.add_to(namespace(path), one),
        }
    }

    fn add_to(&mut self, namespace: &str, more: SizeTally) {
        self.latest = match self.indexes.get(namespace) {
            Some(index) => *index,
            None if namespace.is_empty() || self.tallies.len() >= NAMESPACES_MAX => return,
            None => {
                self.indexes.insert(namespace.to_owned(), self.tallies.len());
                self.tallies.push((namespace.to_owned(), SizeTally::EMPTY));
                self.tallies.len() - 1
            }
        };
        self.tallies[self.latest].1.add(more);
    }

    /// Moves the counts to `total`. A few names stay, so that the next counts need no allocation.
    pub fn move_to(&mut self, total: &mut NamespaceTallies) {
        for (name, tally) in self.tallies.iter_mut().filter(|(_, tally)| tally.count > 0) {
            total.add_to(name, std::mem::replace(tally, SizeTally::EMPTY));
        }
        if self.tallies.len() > NAMES_KEPT_MAX {
            *self = NamespaceTallies::default();
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, SizeTally)> {
        self.tallies.iter().map(|(namespace, tally)| (namespace.as_str(), *tally))
    }
}

/// Applied and refused writes by top-level node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Namespaces {
    pub writes: NamespaceTallies,
    quota_refusals: BTreeMap<String, u64>,
}

impl Namespaces {
    /// Counts the writes of an applied txn.
    pub(crate) fn on_applied(&mut self, body: &TxnBody) {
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

    /// Counts the write of a membership's text, which has no txn.
    pub(crate) fn on_config(&mut self, text: &str) {
        self.add(CONFIG_PATH, Some(text.as_bytes()));
    }

    /// Counts a write that was refused for a quota in this top-level node.
    pub(crate) fn on_quota_refusal(&mut self, namespace: &str) {
        *self.quota_refusals.entry(namespace.to_owned()).or_default() += 1;
    }

    /// Returns the number of writes that were refused for a quota, by its top-level node.
    pub fn quota_refusals(&self) -> &BTreeMap<String, u64> {
        &self.quota_refusals
    }

    fn add(&mut self, path: &str, data: Option<&[u8]>) {
        self.writes.add(path, data.map_or(0, <[u8]>::len));
    }
}
