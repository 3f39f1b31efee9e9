//! A znode: parent, name, data and stat, packed into one shared allocation.
//!
//! Invariants:
//! * fields that still have their initial value are not stored: a node with 100 bytes of data that was never changed
//!   takes 160 bytes;
//! * an allocation shared with an image or a reply is never modified, only replaced.
//!
//! See also: children (`children`, `name_index`), ACLs (`acl_table`).

use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};

use super::digest::NodeChecksums;
use crate::proto::StatPersisted;
use quorate_base::prefetch::{LINE_BYTES, prefetch};
use quorate_base::{SessionId, Zxid};

/// The owner field of a container.
pub const CONTAINER_OWNER: i64 = i64::MIN;
/// The high bits of the owner field of a TTL node. The low 40 bits are its time to live in ms.
pub const TTL_OWNER: i64 = 0xff_u64.cast_signed() << 56;
/// The maximum time to live, in ms.
pub const TTL_MS_MAX: i64 = (1 << 40) - 1;

// Flags for the optional fields, which follow the fixed ones in this order. Those for children come first, so that they
// have a fixed offset and can be updated in place.
const CHILDREN: u8 = 1; // pzxid, cversion
const CHANGED: u8 = 2; // mzxid, mtime, version
const AVERSION: u8 = 4;
const OWNER: u8 = 8;
const SUMS: u8 = 16; // checksums of path and data, and of the whole node
const LONG: u8 = 32; // name length and ACL number take 4 bytes each instead of 1
const NULL: u8 = 64; // data is null

// Fixed: flags, length of the name, ACL (a byte each), parent (4), czxid, ctime (8 each).
const FIXED_BYTES: usize = 23;
/// Nodes with more data than this store their checksums, as parents do, so that a change need not read the old data.
const SUMS_KEPT_FROM_BYTES: usize = 128;

/// Number of cache lines of a node to prefetch.
const LINES_FETCHED: usize = 8;

/// The kind of a node, encoded in its owner field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeKind {
    /// Exists until it is deleted.
    Persistent,
    /// Deleted when this session ends.
    Ephemeral(SessionId),
    /// Deleted after its last child was deleted.
    Container,
    /// Deleted when it has no children and was not modified for this many ms.
    Ttl(i64),
}

impl NodeKind {
    /// Decodes an owner field. Quorate gives no session an id in the range of TTL nodes, and ZooKeeper only on a server
    /// with the id 255, during a few hours in 1970.
    pub fn of_owner(owner: i64) -> NodeKind {
        let ttl_ms = owner & TTL_MS_MAX;
        match owner {
            0 => NodeKind::Persistent,
            CONTAINER_OWNER => NodeKind::Container,
            _ if owner == TTL_OWNER | ttl_ms => NodeKind::Ttl(ttl_ms),
            session => NodeKind::Ephemeral(SessionId(session)),
        }
    }

    /// Encodes the owner field.
    pub fn as_owner(self) -> i64 {
        match self {
            NodeKind::Persistent => 0,
            NodeKind::Ephemeral(session) => session.0,
            NodeKind::Container => CONTAINER_OWNER,
            NodeKind::Ttl(ttl_ms) => TTL_OWNER | (ttl_ms & TTL_MS_MAX),
        }
    }
}

/// A packed node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Node(Arc<[u8]>);

/// The parts of a node besides its stat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NodeFields<'a> {
    /// Number of the parent. The root is its own parent.
    pub parent: u32,
    pub acl: u32,
    /// The last component of the path; empty for the root.
    pub name: &'a [u8],
    pub data: Option<&'a [u8]>,
    /// The checksums. Stored only for large nodes and parents, otherwise `None`.
    pub sums: Option<NodeChecksums>,
}

impl NodeFields<'_> {
    /// Returns the checksums of the node at this path with this stat, computed if they are not stored.
    pub fn checksums(&self, path: &str, stat: &StatPersisted) -> NodeChecksums {
        self.sums.unwrap_or_else(|| NodeChecksums::of(path, self.data, stat))
    }
}

impl Node {
    /// Packs a node. `buffer` is a reusable buffer, so that a node needs a single allocation.
    pub fn pack(parts: &NodeFields<'_>, stat: &StatPersisted, buffer: &mut Vec<u8>) -> Node {
        pack_into(parts, stat, buffer);
        Node(Arc::from(&buffer[..]))
    }

    /// Replaces the content with the result of [`pack_into`], in place if the length is the same and the allocation
    /// is not shared.
    pub fn replace(&mut self, packed: &[u8]) {
        match Arc::get_mut(&mut self.0) {
            Some(bytes) if bytes.len() == packed.len() => bytes.copy_from_slice(packed),
            Some(_) | None => self.0 = Arc::from(packed),
        }
    }

    /// Replaces the data, stat and checksums in place. Returns `false` without a change if that is impossible: the data
    /// has another length, the node was never changed before, or the allocation is shared.
    pub fn set_data(&mut self, data: Option<&[u8]>, stat: &StatPersisted, sums: NodeChecksums) -> bool {
        let (flags, start) = (self.0[0], self.name_range().end);
        let old_len = (flags & NULL == 0).then_some(self.0.len() - start);

        // Without `CHANGED` there is no space for the fields that change.
        let can_replace = flags & CHANGED != 0 && old_len == data.map(<[u8]>::len);
        let (true, Some(bytes)) = (can_replace, Arc::get_mut(&mut self.0)) else { return false };

        // The fields of `CHANGED` follow the 12 bytes of `CHILDREN`, if the node has those.
        let mut changed = &mut bytes[FIXED_BYTES + if flags & CHILDREN != 0 { 12 } else { 0 }..];
        changed.put_i64_le(stat.mzxid.0);
        changed.put_i64_le(stat.mtime);
        changed.put_i32_le(stat.version);
        if flags & SUMS != 0 {
            let mut stored = &mut bytes[sums_at(flags)..];
            stored.put_u32_le(sums.prefix);
            stored.put_u32_le(sums.part);
        }

        bytes[start..].copy_from_slice(data.unwrap_or_default());
        true
    }

    /// Returns an equal node in a new allocation.
    pub fn to_copy(&self) -> Node {
        Node(Arc::from(&self.0[..]))
    }

    /// Returns where the node is in memory, without accessing it.
    pub fn address(&self) -> usize {
        self.0.as_ptr().addr()
    }

    /// Returns the size of the allocation, with its two reference counts.
    pub fn allocated_bytes(&self) -> usize {
        self.0.len() + 2 * size_of::<usize>()
    }

    /// Prefetches the start of the node. The processor then fetches the rest by itself.
    pub fn fetch(&self) {
        self.0.chunks(LINE_BYTES).take(LINES_FETCHED).for_each(prefetch);
    }

    /// Prefetches the fields for parent and name.
    pub fn fetch_head(&self) {
        prefetch::<[u8]>(&self.0); // the content, not the pointer
    }

    /// Returns the number of the parent.
    pub fn parent(&self) -> u32 {
        u32::from_le_bytes(self.field(3))
    }

    /// Returns the txn that created the node.
    pub fn czxid(&self) -> Zxid {
        Zxid(i64::from_le_bytes(self.field(7)))
    }

    /// Returns the last component of the path.
    pub fn name(&self) -> &str {
        std::str::from_utf8(self.name_bytes()).expect("names are packed from strings")
    }

    /// Returns the name as bytes, for comparisons.
    pub fn name_bytes(&self) -> &[u8] {
        &self.0[self.name_range()]
    }

    /// Returns the range of the name. Everything after it is the data.
    fn name_range(&self) -> Range<usize> {
        let flags = self.0[0];
        let at = sums_at(flags) + if flags & SUMS != 0 { 8 } else { 0 };
        let (at, len) = match flags & LONG {
            0 => (at, usize::from(self.0[1])),
            _ => (at + 8, u32::from_le_bytes(self.field(at)) as usize),
        };
        at..at + len
    }

    /// Returns the data without a copy. It keeps the whole node in memory.
    pub fn share_data(&self) -> Bytes {
        Bytes::from_owner(Arc::clone(&self.0)).slice(self.name_range().end..)
    }

    pub fn stat(&self) -> StatPersisted {
        self.unpack().1
    }

    /// Returns all parts and the stat.
    pub fn unpack(&self) -> (NodeFields<'_>, StatPersisted) {
        let flags = self.0[0];
        let mut stat = StatPersisted {
            czxid: self.czxid(),
            ctime: i64::from_le_bytes(self.field(15)),
            ..StatPersisted::default()
        };

        // The initial values of a new node, for the fields that are not stored.
        (stat.mzxid, stat.pzxid, stat.mtime) = (stat.czxid, stat.czxid, stat.ctime);

        let mut rest = &self.0[FIXED_BYTES..];
        if flags & CHILDREN != 0 {
            stat.pzxid = Zxid(rest.get_i64_le());
            stat.cversion = rest.get_i32_le();
        }
        if flags & CHANGED != 0 {
            stat.mzxid = Zxid(rest.get_i64_le());
            stat.mtime = rest.get_i64_le();
            stat.version = rest.get_i32_le();
        }
        if flags & AVERSION != 0 {
            stat.aversion = rest.get_i32_le();
        }
        if flags & OWNER != 0 {
            stat.ephemeral_owner = rest.get_i64_le();
        }

        let has_sums = flags & SUMS != 0;
        let sums = has_sums.then(|| NodeChecksums { prefix: rest.get_u32_le(), part: rest.get_u32_le() });

        let (name_len, acl) = match flags & LONG {
            0 => (u32::from(self.0[1]), u32::from(self.0[2])),
            _ => (rest.get_u32_le(), rest.get_u32_le()),
        };
        let (name, data) = rest.split_at(name_len as usize);
        let data = (flags & NULL == 0).then_some(data);
        (NodeFields { parent: self.parent(), acl, name, data, sums }, stat)
    }

    /// Updates the fields that change when a child is created or deleted, in place if the allocation is not shared.
    pub fn set_children(&mut self, zxid: Zxid, cversion: i32, sums: NodeChecksums) {
        let (flags, sums_at) = (self.0[0], sums_at(self.0[0]));
        if flags & CHILDREN != 0
            && flags & SUMS != 0
            && let Some(bytes) = Arc::get_mut(&mut self.0)
        {
            let mut children = &mut bytes[FIXED_BYTES..];
            children.put_i64_le(zxid.0);
            children.put_i32_le(cversion);
            // Only the second checksum depends on the stat.
            (&mut bytes[sums_at + 4..]).put_u32_le(sums.part);
            return;
        }

        // The node has no space for these fields yet, or is shared.
        let (parts, stat) = self.unpack();
        let parts = NodeFields { sums: Some(sums), ..parts };
        *self = Node::pack(&parts, &StatPersisted { pzxid: zxid, cversion, ..stat }, &mut Vec::new());
    }

    fn field<const N: usize>(&self, at: usize) -> [u8; N] {
        self.0[at..at + N].try_into().expect("the slice has this length")
    }
}

/// Returns the offset of the checksums, or of the field after them if there are none.
fn sums_at(flags: u8) -> usize {
    let optional = [(CHILDREN, 12), (CHANGED, 20), (AVERSION, 4), (OWNER, 8)];
    let there = optional.iter().map(|(flag, bytes)| if flags & flag != 0 { *bytes } else { 0 });
    FIXED_BYTES + there.sum::<usize>()
}

/// Builds a packed node in `bytes`, replacing its content.
pub(super) fn pack_into(parts: &NodeFields<'_>, stat: &StatPersisted, bytes: &mut Vec<u8>) {
    let data = parts.data.unwrap_or_default();
    bytes.clear();

    // One byte each for the length of the name and the ACL's number. If either is larger, both follow as `LONG` fields.
    let name_len = u32::try_from(parts.name.len()).expect("a path is shorter than a frame");
    let short = u8::try_from(name_len).ok().zip(u8::try_from(parts.acl).ok());
    let (short_name_len, short_acl) = short.unwrap_or_default();
    bytes.extend_from_slice(&[0, short_name_len, short_acl]);
    bytes.put_u32_le(parts.parent);
    bytes.put_i64_le(stat.czxid.0);
    bytes.put_i64_le(stat.ctime);

    // Optional fields follow only where they differ from those of a new node. `unpack` reads them in the same order.
    let mut flags = 0;
    if stat.pzxid != stat.czxid || stat.cversion != 0 {
        flags |= CHILDREN;
        bytes.put_i64_le(stat.pzxid.0);
        bytes.put_i32_le(stat.cversion);
    }
    if stat.mzxid != stat.czxid || stat.mtime != stat.ctime || stat.version != 0 {
        flags |= CHANGED;
        bytes.put_i64_le(stat.mzxid.0);
        bytes.put_i64_le(stat.mtime);
        bytes.put_i32_le(stat.version);
    }
    if stat.aversion != 0 {
        flags |= AVERSION;
        bytes.put_i32_le(stat.aversion);
    }
    if stat.ephemeral_owner != 0 {
        flags |= OWNER;
        bytes.put_i64_le(stat.ephemeral_owner);
    }
    if let Some(sums) = parts.sums.filter(|_| data.len() > SUMS_KEPT_FROM_BYTES || flags & CHILDREN != 0) {
        flags |= SUMS;
        bytes.put_u32_le(sums.prefix);
        bytes.put_u32_le(sums.part);
    }
    if short.is_none() {
        flags |= LONG;
        bytes.put_u32_le(name_len);
        bytes.put_u32_le(parts.acl);
    }
    if parts.data.is_none() {
        flags |= NULL;
    }

    bytes[0] = flags;
    bytes.extend_from_slice(parts.name);
    bytes.extend_from_slice(data);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn ephemeral_owner_encodes_the_node_kind() {
        let ttl = 0xff00_0000_0000_0005_u64.cast_signed();
        let session = 0xff10_0000_0000_0005_u64.cast_signed();
        for (owner, kind) in [
            (0, NodeKind::Persistent),
            (i64::MIN, NodeKind::Container),
            (ttl, NodeKind::Ttl(5)),
            (session, NodeKind::Ephemeral(SessionId(session))),
            (0x0100_001e_19a9_0000, NodeKind::Ephemeral(SessionId(0x0100_001e_19a9_0000))),
        ] {
            assert_eq!((NodeKind::of_owner(owner), kind.as_owner()), (kind, owner));
        }
    }

    #[test]
    fn node_with_100_data_bytes_fits_in_160_bytes() {
        let parts = NodeFields {
            parent: 7,
            acl: 1,
            name: b"0123456789",
            data: Some(&[7; 100]),
            sums: Some(NodeChecksums { prefix: 9, part: 8 }),
        };
        let node = Node::pack(&parts, &StatPersisted::created(Zxid(9), 8, 0), &mut Vec::new());
        // Two counters before it and the allocator's header.
        assert!(node.0.len() + 16 + 8 <= 160, "{}", node.0.len());
        assert_eq!(size_of::<Option<Node>>(), 16);
    }

    fn any_stat() -> impl Strategy<Value = StatPersisted> {
        let zxid = || (1_i64..3).prop_map(Zxid);
        let count = || prop_oneof![Just(0), any::<i32>()];
        let owner = prop_oneof![Just(0), any::<i64>()];
        (zxid(), zxid(), zxid(), 0..2_i64, 0..2_i64, count(), count(), count(), owner).prop_map(
            |(czxid, mzxid, pzxid, ctime, mtime, version, cversion, aversion, ephemeral_owner)| {
                StatPersisted {
                    czxid,
                    mzxid,
                    ctime,
                    mtime,
                    version,
                    cversion,
                    aversion,
                    ephemeral_owner,
                    pzxid,
                }
            },
        )
    }

    proptest! {
        #[test]
        fn packed_node_round_trips(
            stat in any_stat(),
            name in prop_oneof!["[a-zé]{0,9}", "[a-z]{250,300}"],
            data in prop::option::of(prop::collection::vec(any::<u8>(), 0..600)),
            acl in prop_oneof![0..3_u32, any::<u32>()],
            (prefix, part) in any::<(u32, u32)>(),
            parent in any::<u32>(),
        ) {
            let is_large = data.as_ref().is_some_and(|data| data.len() > SUMS_KEPT_FROM_BYTES);
            let is_parent = stat.pzxid != stat.czxid || stat.cversion != 0;
            let sums = NodeChecksums { prefix, part };
            let parts = NodeFields { parent, acl, name: name.as_bytes(), data: data.as_deref(), sums: Some(sums) };
            let mut buffer = Vec::new();
            let mut node = Node::pack(&parts, &stat, &mut buffer);
            let kept = NodeFields { sums: (is_large || is_parent).then_some(sums), ..parts };
            prop_assert_eq!(node.unpack(), (kept, stat));
            prop_assert_eq!(node.name(), name.as_str());
            let view = node.clone();
            for cversion in 1..3_i32 {
                let sums = NodeChecksums { part: cversion.cast_unsigned(), ..sums };
                node.set_children(Zxid(77), cversion, sums);
                let changed = StatPersisted { pzxid: Zxid(77), cversion, ..stat };
                prop_assert_eq!(node.unpack(), (NodeFields { sums: Some(sums), ..parts }, changed));
            }
            prop_assert_eq!(view.unpack(), (kept, stat));
            pack_into(&parts, &stat, &mut buffer);
            node.replace(&buffer);
            prop_assert_eq!(node.unpack(), (kept, stat));
            node.replace(&buffer);
            prop_assert_eq!(node.unpack(), (kept, stat), "in place");
            let others: Option<Vec<u8>> = data.as_ref().map(|data| data.iter().map(|byte| !byte).collect());
            let changed = StatPersisted { mzxid: Zxid(5), mtime: 6, version: 7, ..stat };
            let sums = NodeChecksums { prefix: 8, part: 9 };
            let mut set = node.clone();
            prop_assert!(!set.set_data(others.as_deref(), &changed, sums), "the allocation is shared");
            pack_into(&parts, &StatPersisted { version: 1, ..stat }, &mut buffer);
            let mut set = Node(Arc::from(&buffer[..]));
            prop_assert!(!set.set_data(Some(&[0; 601]), &changed, sums), "the data is longer");
            prop_assert!(set.set_data(others.as_deref(), &changed, sums));
            let kept_sums = kept.sums.map(|_| sums);
            let expected = NodeFields { data: others.as_deref(), sums: kept_sums, ..kept };
            prop_assert_eq!(set.unpack(), (expected, changed));
        }
    }
}
