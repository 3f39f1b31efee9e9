//! The incremental digest of the tree, equal on every server at the same zxid.
//!
//! Invariants:
//! * it is identical to Apache ZooKeeper's digest of version 2;
//! * nodes below `/zookeeper` are excluded, since their content differs between servers.
//!
//! A txn contains the digest of the tree after it, but the leader creates it while earlier txns are not applied yet. So
//! the leader keeps the [`prefix`] and the stat of each node changed by a txn in flight, and computes the digest as
//! that of the previous txn (or of the tree), minus the old part of every changed node, plus the new one.
//!
//! See also: maintaining the sum (`data_tree::changes`).

use std::collections::VecDeque;

use crc32fast::Hasher;

use crate::proto::StatPersisted;
use quorate_base::Zxid;
use quorate_base::wire::FixedRecord;

/// The digest of every 128th txn is stored, as in Apache ZooKeeper, so that servers can be compared.
const HISTORY_STEP: i64 = 128;
const HISTORY_COUNT_MAX: usize = 1_024;

/// Returns the checksum of path and data, which stays the same when only the stat changes.
pub fn prefix(path: &str, data: Option<&[u8]>) -> u32 {
    let mut hasher = Hasher::new();
    // ZooKeeper stores the root under the empty path.
    hasher.update(if path == "/" { b"" } else { path.as_bytes() });
    hasher.update(data.unwrap_or_default());
    hasher.finalize()
}

/// Returns a node's part of the tree's digest. `prefix` is the [`prefix`] of the same path and data.
fn part(path: &str, prefix: u32, stat: &StatPersisted) -> u32 {
    if path.starts_with("/zookeeper/") {
        return 0;
    }

    // The CRC continues from `prefix`.
    let mut record = FixedRecord::default();
    encode_stat(stat, &mut record);
    let mut hasher = Hasher::new_with_initial(prefix);
    hasher.update(record.bytes());
    hasher.finalize()
}

/// Encodes a stat in the order of ZooKeeper's digest, which is not that of a stored stat.
#[inline(always)]
fn encode_stat(stat: &StatPersisted, record: &mut FixedRecord<60>) {
    record.i64(stat.czxid.0).i64(stat.mzxid.0).i64(stat.pzxid.0).i64(stat.ctime).i64(stat.mtime);
    record.i32(stat.version).i32(stat.cversion).i32(stat.aversion).i64(stat.ephemeral_owner);
}

/// The digest of the nodes that are copied, computed from their bytes instead of their stored checksums.
#[derive(Default)]
pub(super) struct ContentDigest {
    pub sum: u64,
    /// Never updated. Cloning it saves the detection of the processor's features.
    hasher: Hasher,
    buffer: Vec<u8>,
}

impl ContentDigest {
    /// Adds a node. The root has the empty path.
    pub fn add(&mut self, path: &[u8], data: Option<&[u8]>, stat: &StatPersisted) {
        if path.starts_with(b"/zookeeper/") {
            return;
        }
        let mut record = FixedRecord::default();
        encode_stat(stat, &mut record);

        // The CRC is much faster for one long input than for three short ones.
        self.buffer.clear();
        self.buffer.extend_from_slice(path);
        self.buffer.extend_from_slice(data.unwrap_or_default());
        self.buffer.extend_from_slice(record.bytes());
        let mut hasher = self.hasher.clone();
        hasher.update(&self.buffer);
        self.sum = self.sum.wrapping_add(u64::from(hasher.finalize()));
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeChecksums {
    /// [`prefix`] of its path and data.
    pub prefix: u32,
    /// Its part of the tree's digest.
    pub part: u32,
}

impl NodeChecksums {
    /// Computes the checksums of a node.
    pub fn of(path: &str, data: Option<&[u8]>, stat: &StatPersisted) -> NodeChecksums {
        NodeContent::of(data).sums(path, stat)
    }

    /// Computes the checksums for the same path and data with another stat.
    pub fn with(self, path: &str, stat: &StatPersisted) -> NodeChecksums {
        NodeChecksums { part: part(path, self.prefix, stat), ..self }
    }
}

/// A node's data, with its checksum if known.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodeContent<'a> {
    pub data: Option<&'a [u8]>,
    /// [`prefix`] of the node's path and the data; `None` if it was not computed.
    pub prefix: Option<u32>,
}

impl<'a> NodeContent<'a> {
    /// Creates the content for data with an unknown checksum.
    pub fn of(data: Option<&'a [u8]>) -> NodeContent<'a> {
        NodeContent { data, prefix: None }
    }

    /// Returns the checksums of a node with this content.
    pub fn sums(&self, path: &str, stat: &StatPersisted) -> NodeChecksums {
        let prefix = self.prefix.unwrap_or_else(|| prefix(path, self.data));
        NodeChecksums { prefix, part: part(path, prefix, stat) }
    }
}

/// Digests of earlier txns, for the four-letter word and admin command `hash`.
#[derive(Clone, Debug, Default)]
pub(super) struct History {
    digests: VecDeque<(Zxid, u64)>,
}

impl History {
    /// Records the digest after a txn.
    pub fn note(&mut self, zxid: Zxid, digest: u64) {
        if zxid.0 % HISTORY_STEP != 0 {
            return;
        }
        if self.digests.len() == HISTORY_COUNT_MAX {
            self.digests.pop_front();
        }
        self.digests.push_back((zxid, digest));
    }

    /// Returns the stored digests, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = (Zxid, u64)> + '_ {
        self.digests.iter().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_match_zookeeper() {
        let fresh = StatPersisted::default();
        let of = |path: &str, data: &[u8], stat| NodeChecksums::of(path, Some(data), stat).part;
        assert_eq!(of("/", b"", &fresh), 68_323_592);
        assert_eq!(of("", b"", &fresh), 68_323_592);
        assert_eq!(of("/zookeeper", b"", &fresh), 1_303_661_912);
        assert_eq!(of("/zookeeper/quota", b"", &fresh), 0);
        let zxid = Zxid(0x1_0000_0002);
        let root = StatPersisted { cversion: 1, pzxid: zxid, ..fresh };
        assert_eq!(of("", b"", &root), 3_942_836_307);
        let a = StatPersisted::created(zxid, 0x1a2_04d1_361c, 0);
        assert_eq!(of("/a", b"d", &a), 501_349_349);
    }

    #[test]
    fn history_keeps_the_last_1024_of_every_128th_txn() {
        let mut history = History::default();
        for zxid in 1..=128 * 1_030 {
            history.note(Zxid(zxid), 5);
        }
        let kept: Vec<_> = history.iter().collect();
        assert_eq!(kept.len(), 1_024);
        assert_eq!(kept.first(), Some(&(Zxid(128 * 7), 5)));
        assert_eq!(kept.last(), Some(&(Zxid(128 * 1_030), 5)));
    }
}
