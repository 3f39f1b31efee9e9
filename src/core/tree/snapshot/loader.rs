//! `TreeLoader`: builds a tree from a snapshot of Quorate or Apache ZooKeeper, whose bytes arrive in pieces.
//!
//! Invariants:
//! * the tree does not depend on where the pieces end, nor on the tree with which it shares nodes;
//! * a piece is dropped once its records are decoded.
//!
//! See also: writing snapshots (`snapshot`).

use bytes::Bytes;

use super::END;
use super::subtree::is_kept;
use crate::proto::{Acl, StatPersisted};
use crate::tree::data_tree::{NewChild, ROOT, Tree};
use crate::tree::digest::NodeContent;
use crate::tree::paths::split;
use crate::tree::tables::acl_table::OPEN_ID;
use crate::tree::tables::name_index::{ChildKey, NameIndex};
use quorate_base::wire::{DecodeError, Reader};
use quorate_base::{ByteChunks, SessionId, Zxid};

/// Size of the ACL id after a node's data.
const ACL_ID_BYTES: usize = 8;
const STAT_BYTES: usize = 60;
/// Size of the sample from which the number of nodes in a snapshot is estimated, in bytes.
const SAMPLE_BYTES: usize = 1 << 20;

/// Ids in a snapshot's ACL table and their numbers in `AclTable`, sorted by id.
type AclNumbers = Vec<(i64, u32)>;

/// A tree whose snapshot is partly decoded.
#[derive(Debug)]
pub struct TreeLoader {
    /// Bytes that are not decoded yet.
    pending: ByteChunks,
    /// Decoding continues once this many bytes are pending.
    wanted_bytes: usize,
    /// Size of the pieces that are still to come; 0 if it is unknown.
    remaining_bytes: u64,
    next: Record,
    tree: Tree,
    acls: AclNumbers,
    /// Path and number of the last node's parent.
    last_parent: Option<(String, u32)>,
    /// For each node number that was taken over from an older tree, whether a node of the snapshot has it now.
    is_loaded: Vec<bool>,
    /// If set, only this subtree and its ancestors are loaded, and no sessions.
    top: Option<String>,
}

/// The next record of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Record {
    SessionCount,
    Session {
        left: i32,
    },
    AclList {
        left: i32,
    },
    /// No record: the tables are sized for the nodes.
    NodeEstimate,
    Root,
    Node,
    /// The end marker was read.
    End,
}

impl TreeLoader {
    /// Creates a loader for a body of this size.
    pub(super) fn with_size(byte_count: u64) -> TreeLoader {
        TreeLoader {
            pending: ByteChunks::default(),
            wanted_bytes: 0,
            remaining_bytes: byte_count,
            next: Record::SessionCount,
            tree: Tree::empty(),
            acls: Vec::new(),
            last_parent: None,
            is_loaded: Vec::new(),
            top: None,
        }
    }

    /// Creates a loader that has the whole body.
    pub(super) fn with_body(body: ByteChunks) -> TreeLoader {
        TreeLoader { pending: body, ..TreeLoader::with_size(0) }
    }

    pub(super) fn of_subtree(top: &str) -> TreeLoader {
        TreeLoader { top: Some(top.to_owned()), ..TreeLoader::with_size(0) }
    }

    /// Estimates the size of the nodes so far.
    pub(super) fn image_bytes(&self) -> u64 {
        self.tree.image_bytes()
    }

    /// Creates a loader for a tree that will replace `old`. That must stay usable until the snapshot is complete, so
    /// the two share the nodes that are equal. For this, each call should be passed `old` again.
    pub fn replacing(old: &Tree) -> TreeLoader {
        let mut loader = TreeLoader::with_size(0);
        loader.tree.nodes = old.nodes.clone();
        loader.is_loaded = vec![false; old.nodes.end() as usize];
        loader
    }

    /// Decodes the records that are complete with this piece.
    pub fn feed(&mut self, piece: Bytes, old: Option<&Tree>) -> Result<(), DecodeError> {
        self.remaining_bytes = self.remaining_bytes.saturating_sub(piece.len() as u64);
        self.pending.push(piece);
        if self.pending.byte_count() < self.wanted_bytes {
            return Ok(());
        }

        match self.decode_pending(old) {
            // Each attempt copies a record that spans pieces. Doubling keeps that linear in its size.
            Err(error) if error.may_be_cut_off() => {
                self.wanted_bytes = 2 * self.pending.byte_count();
                Ok(())
            }
            decoded => decoded,
        }
    }

    /// Returns the tree, after the last piece. According to its name the snapshot includes every txn up to `zxid`, and
    /// it may partly include later ones. `digest` is its digest section: the tree's digest after the txn with that
    /// zxid. It is compared once that txn is applied, see [`Tree::fuzzy_until`].
    pub fn finish(
        mut self,
        zxid: Zxid,
        digest: Option<(Zxid, u64)>,
        old: Option<&Tree>,
    ) -> Result<Tree, DecodeError> {
        self.remaining_bytes = 0;
        self.decode_pending(old)?;
        let TreeLoader { mut tree, acls, is_loaded, .. } = self;
        tree.zxid = zxid;

        // The other nodes of the old tree are not in the snapshot.
        for (number, _) in (0..).zip(is_loaded).filter(|(_, is_loaded)| !is_loaded) {
            tree.nodes.remove(number);
        }

        // The old tree will leave holes between the shared nodes.
        tree.freed_bytes = old.map_or(0, Tree::image_bytes);

        // In a fuzzy snapshot the table is older than the nodes, which may no longer use all of its ACLs.
        tree.acls.forget_unused(acls.iter().map(|(_, number)| *number));
        tree.load_quotas();

        match digest {
            Some((Zxid::ZERO, 0)) | None => {} // unknown
            Some((at, expected)) if at == zxid => tree.compare_stated(expected),
            // The snapshot is fuzzy: the tree is correct only once the txn `at` is applied.
            Some((at, expected)) if at > zxid => tree.digest_due = Some((at, expected)),
            Some(_) => {}
        }
        Ok(tree)
    }

    /// Gives up loading. Returns an image of the nodes so far, so that the caller can free them elsewhere.
    pub fn abandon(self) -> super::TreeSnapshot {
        self.tree.image()
    }

    /// Decodes records up to the end marker, or up to the first one that is invalid or incomplete.
    fn decode_pending(&mut self, old: Option<&Tree>) -> Result<(), DecodeError> {
        let mut pending = std::mem::take(&mut self.pending);
        let decoded = loop {
            match self.decode_record(&mut pending, old) {
                Ok(Some(next)) => self.next = next,
                Ok(None) => break Ok(()),
                Err(error) => break Err(error),
            }
        };
        self.pending = pending;
        decoded
    }

    /// Decodes one record, and returns the next one; `None` at the end, or while the sample is too small. An error
    /// changes nothing.
    fn decode_record(
        &mut self,
        body: &mut ByteChunks,
        old: Option<&Tree>,
    ) -> Result<Option<Record>, DecodeError> {
        Ok(Some(match self.next {
            Record::SessionCount => Record::Session { left: body.record(|reader| reader.i32("sessions"))? },
            Record::Session { left: ..=0 } => {
                Record::AclList { left: body.record(|reader| reader.i32("acl table"))? }
            }
            Record::Session { left } => {
                let (session, timeout_ms) =
                    body.record(|reader| Ok((reader.i64("session")?, reader.i32("session timeout")?)))?;
                if self.top.is_none() {
                    self.tree.sessions.insert(SessionId(session), timeout_ms);
                }
                Record::Session { left: left - 1 }
            }
            Record::AclList { left: ..=0 } => {
                // The table is complete. `acquire` finds the id of each node's ACL by binary search.
                self.acls.sort_unstable();
                Record::NodeEstimate
            }
            Record::AclList { left } => {
                let (id, list) =
                    body.record(|reader| Ok((reader.i64("acl id")?, Acl::decode_list(reader)?)))?;
                let id = check_acl_id(id)?;
                self.acls.push((id, self.tree.acls.load(id, &list.unwrap_or_default())));
                Record::AclList { left: left - 1 }
            }
            // The index is sized once, from a sample of the nodes, so that it need not grow while it is filled.
            Record::NodeEstimate if self.remaining_bytes > 0 && body.byte_count() < SAMPLE_BYTES => {
                return Ok(None);
            }
            Record::NodeEstimate => {
                let count = estimate_nodes(body, self.remaining_bytes).max(old.map_or(0, Tree::node_count));
                self.tree.names = NameIndex::with_capacity(count);
                Record::Root
            }
            Record::Root | Record::Node => body.record(|reader| self.load_node(reader, old))?,
            Record::End if body.is_empty() => return Ok(None),
            Record::End => return Err(invalid("the end marker is misplaced")),
        }))
    }

    /// Loads a node or the end marker, and returns the next record.
    fn load_node(&mut self, reader: &mut Reader<&[u8]>, old: Option<&Tree>) -> Result<Record, DecodeError> {
        let is_first = self.next == Record::Root;
        let path = reader.slice("node path")?.ok_or(DecodeError::Null { field: "node path" })?;
        let path = String::from_utf8_lossy(path);
        if path == END {
            return if is_first { Err(invalid("the end marker is misplaced")) } else { Ok(Record::End) };
        }

        // The whole record is read before the tree changes: an incomplete one is decoded again with the next piece.
        let data = reader.slice("node data")?;
        let acl_id = reader.i64("node acl")?;
        let stat = StatPersisted::decode(reader)?;

        if is_first != path.is_empty() {
            return Err(invalid("the root must be the first node, and occur once"));
        }
        if is_first {
            let acl = acquire(&mut self.tree, &self.acls, acl_id)?;
            self.tree.insert_root(acl, data, &stat);
            self.mark_loaded(ROOT);
            return Ok(Record::Node);
        }

        if self.top.as_ref().is_some_and(|top| !is_kept(&path, top)) {
            return Ok(Record::Node);
        }

        // Parents come before their children, also in snapshots of Apache ZooKeeper.
        let (parent_path, name) = split(&path).ok_or(invalid("its name is missing"))?;
        let parent = self.find_parent(parent_path)?;
        self.prefetch_sibling(reader.clone(), parent_path, parent, old);
        if self.tree.find_child(parent, name).is_some() {
            return Err(invalid("it occurs twice"));
        }

        // A node contains the number of its parent, so it can be shared only if the numbers stay the same.
        let is_unused = |number: &u32| {
            self.is_loaded.get(*number as usize) == Some(&false) && self.tree.nodes.at(*number).is_some()
        };
        let number = old.and_then(|old| old.find_child(parent, name)).filter(is_unused);

        let acl = acquire(&mut self.tree, &self.acls, acl_id)?;
        let child = NewChild { path: &path, parent, name };
        let number = self.tree.insert_as(number, child, acl, NodeContent::of(data), &stat);
        self.mark_loaded(number);
        Ok(Record::Node)
    }

    fn find_parent(&mut self, parent_path: &str) -> Result<u32, DecodeError> {
        // Siblings often follow each other, which saves a lookup of the parent.
        match &mut self.last_parent {
            Some((path, number)) if path == parent_path => Ok(*number),
            Some(_) | None => {
                let number = self.tree.find(parent_path).ok_or(invalid("its parent is missing"))?;
                self.last_parent = Some((parent_path.to_owned(), number));
                Ok(number)
            }
        }
    }

    /// Prefetches the index entry of the next node if it has the same parent. In a large tree that is a cache miss.
    fn prefetch_sibling(&self, mut next: Reader<&[u8]>, parent_path: &str, parent: u32, old: Option<&Tree>) {
        let path = next.slice("node path").ok().flatten();
        if let Some([b'/', name @ ..]) = path.and_then(|path| path.strip_prefix(parent_path.as_bytes())) {
            for tree in old.into_iter().chain([&self.tree]) {
                tree.names.fetch(ChildKey { parent, name });
            }
        }
    }

    fn mark_loaded(&mut self, number: u32) {
        if let Some(is_loaded) = self.is_loaded.get_mut(number as usize) {
            *is_loaded = true;
        }
    }
}

/// Estimates the number of nodes in `body` and `further_bytes` after it, from the size of the first ones.
pub(super) fn estimate_nodes(body: &ByteChunks, further_bytes: u64) -> usize {
    let sample_bytes = body.byte_count().min(SAMPLE_BYTES);
    let bytes = body.byte_count() + usize::try_from(further_bytes).unwrap_or(0);
    let mut sample = body.clone().slice(0..sample_bytes);
    let count = std::iter::from_fn(|| sample.record(skip_node).ok()).count();
    count * bytes / sample_bytes.max(1)
}

fn skip_node(reader: &mut Reader<&[u8]>) -> Result<(), DecodeError> {
    reader.slice("node path")?;
    reader.slice("node data")?;
    reader.skip("node stat", ACL_ID_BYTES + STAT_BYTES)
}

fn invalid(reason: &'static str) -> DecodeError {
    DecodeError::Invalid { field: "snapshot node", reason }
}

fn acquire(tree: &mut Tree, acls: &AclNumbers, id: i64) -> Result<u32, DecodeError> {
    if id == OPEN_ID {
        return Ok(tree.acls.acquire(&[]));
    }
    match acls.binary_search_by_key(&id, |(id, _)| *id) {
        Ok(index) => Ok(tree.acls.acquire_number(acls[index].1)),
        Err(_) => Ok(tree.acls.acquire_pending(check_acl_id(id)?)),
    }
}

/// Checks an ACL id. Ids count up from 1; the upper half of the range is reserved, so that there are always new ones.
fn check_acl_id(id: i64) -> Result<i64, DecodeError> {
    let is_valid = (1..i64::MAX / 2).contains(&id);
    is_valid.then_some(id).ok_or(DecodeError::Unknown { field: "acl id", value: id })
}
