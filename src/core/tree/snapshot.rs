//! An immutable view of the tree, and its conversion to and from snapshots.
//!
//! Invariants:
//! * creating an image copies one pointer per 16,384 nodes and the list of sessions; later changes of the tree do not
//!   affect it;
//! * an image needs additional memory only for nodes that are changed while it exists;
//! * parents are written before their children.
//!
//! See also: files, seals and the sections after the end marker (`storage`).

use std::fmt;
use std::io;
use std::sync::Arc;

use bytes::Bytes;

use super::acl_table::{Entry, OPEN, OPEN_ID};
use super::data_tree::{NewChild, ROOT, Tree};
use super::digest::NodeContent;
use super::name_index::NameIndex;
use super::node::Node;
use super::paths::{path_by, split};
use super::slots::Frozen;
use super::txn::Txn;
use crate::proto::{Acl, StatPersisted};
use quorate_base::wire::{DecodeError, Reader, Writer};
use quorate_base::{ByteChunks, RecoveredSnapshot, SessionId, StateDecoder, Zxid};

/// Size of one write, in bytes.
const CHUNK_BYTES: usize = 64 * 1_024;
/// Size of the ACL id after a node's data.
const ACL_ID_BYTES: usize = 8;
const STAT_BYTES: usize = 60;
/// Size of the sample from which the number of nodes in a snapshot is estimated, in bytes.
const SAMPLE_BYTES: usize = 1 << 20;
/// The path that ends the nodes.
const END: &str = "/";

/// An immutable view of the tree.
#[derive(Clone)]
pub struct TreeSnapshot {
    pub(super) view: Arc<View>,
}

pub(super) struct View {
    zxid: Zxid,
    digest: u64,
    sessions: Vec<(SessionId, i32)>,
    pub acls: Frozen<Entry>,
    pub nodes: Frozen<Node>,
}

impl fmt::Debug for TreeSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Image").field("zxid", &self.zxid()).field("digest", &self.digest()).finish()
    }
}

/// Images with equal zxids and digests are considered equal.
impl PartialEq for TreeSnapshot {
    fn eq(&self, other: &TreeSnapshot) -> bool {
        (self.zxid(), self.digest()) == (other.zxid(), other.digest())
    }
}

impl Eq for TreeSnapshot {}

impl TreeSnapshot {
    /// Returns the last txn that the snapshot includes.
    pub fn zxid(&self) -> Zxid {
        self.view.zxid
    }

    pub fn digest(&self) -> u64 {
        self.view.digest
    }

    /// Writes the snapshot's body in chunks, without holding a lock.
    pub fn write_body(&self, out: &mut dyn io::Write) -> io::Result<()> {
        let mut writer = Writer::new();
        self.encode_sessions(&mut writer);
        self.encode_acls(&mut writer, out)?;
        self.encode_nodes(&mut writer, out)?;
        writer.string(END);
        out.write_all(&writer.bytes)
    }

    /// Returns the snapshot's body in memory.
    pub fn to_body(&self) -> Bytes {
        let mut body = Vec::new();
        self.write_body(&mut body).expect("writing to memory cannot fail");
        Bytes::from(body)
    }

    fn encode_sessions(&self, writer: &mut Writer) {
        writer.count(self.view.sessions.len());
        for (session, timeout_ms) in &self.view.sessions {
            writer.i64(session.0).i32(*timeout_ms);
        }
    }

    fn encode_acls(&self, writer: &mut Writer, out: &mut dyn io::Write) -> io::Result<()> {
        // A list that is still missing is omitted from the table, as in the snapshot that the tree was loaded from.
        let known = || {
            let listed = self.view.acls.iter().filter(|(number, _)| *number != OPEN);
            listed.filter_map(|(_, entry)| Some((entry.id, entry.list.as_ref()?)))
        };

        writer.count(known().count());
        for (id, list) in known() {
            writer.i64(id);
            Acl::encode_list(list, writer);
            flush_if_full(writer, out)?;
        }
        Ok(())
    }

    fn encode_nodes(&self, writer: &mut Writer, out: &mut dyn io::Write) -> io::Result<()> {
        let nodes = &self.view.nodes;
        let mut done = vec![false; nodes.end() as usize];
        let mut waiting = Vec::new();
        let mut parent_path = ParentPath::default();
        for (number, _) in nodes.iter() {
            // A child may have a lower number than its parent, so its ancestors are written first.
            let mut number = number;
            while !done[number as usize] {
                done[number as usize] = true;
                waiting.push(number);
                number = self.node(number).parent();
            }
            while let Some(number) = waiting.pop() {
                self.encode_node(number, &mut parent_path, writer);
                flush_if_full(writer, out)?;
            }
        }
        Ok(())
    }

    fn encode_node(&self, number: u32, parent_path: &mut ParentPath, writer: &mut Writer) {
        let (parts, stat) = self.node(number).unpack();
        if number == ROOT {
            writer.string("");
        } else {
            parent_path.go_to(parts.parent, |number| self.node(number));
            let base = &parent_path.path;
            writer.count(base.len() + 1 + parts.name.len());
            writer.raw(base.as_bytes()).u8(b'/').raw(parts.name);
        }
        let acl = self.view.acls.at(parts.acl).expect("a node's list is in the same view");
        writer.buffer(parts.data).i64(acl.id);
        stat.encode(writer);
    }

    fn node(&self, number: u32) -> &Node {
        self.view.nodes.at(number).expect("a node's parent is in the same view")
    }
}

/// Caches the path of the last parent, since most nodes are written next to their siblings. Empty for the root.
#[derive(Default)]
struct ParentPath {
    number: u32,
    path: String,
}

impl ParentPath {
    fn go_to<'a>(&mut self, number: u32, node_at: impl Fn(u32) -> &'a Node) {
        if number != self.number {
            self.number = number;
            self.path = if number == ROOT { String::new() } else { path_by(number, node_at) };
        }
    }
}

fn flush_if_full(writer: &mut Writer, out: &mut dyn io::Write) -> io::Result<()> {
    if writer.bytes.len() >= CHUNK_BYTES {
        out.write_all(&writer.bytes)?;
        writer.bytes.clear();
    }
    Ok(())
}

impl Tree {
    /// Creates an image of the current tree.
    pub fn image(&self) -> TreeSnapshot {
        TreeSnapshot {
            view: Arc::new(View {
                zxid: self.zxid,
                digest: self.digest,
                sessions: self.sessions.iter().map(|(session, timeout_ms)| (*session, *timeout_ms)).collect(),
                acls: self.acls.freeze(),
                nodes: self.nodes.freeze(),
            }),
        }
    }

    /// Returns the functions that decode snapshots and txns when a server starts.
    pub fn contents() -> StateDecoder<Tree> {
        let read = |RecoveredSnapshot { zxid, body, digest }| {
            Tree::from_body(zxid, body, digest).map_err(|error: DecodeError| error.to_string())
        };
        StateDecoder { empty: Tree::new().image().to_body(), read, check: Txn::check, verify: Tree::verify }
    }

    /// Loads a snapshot of Quorate or Apache ZooKeeper. According to its name it includes every txn up to `zxid`, and
    /// it may partly include later ones. `digest` is its digest section: the tree's digest after the txn with that
    /// zxid. It is compared once that txn is applied, see [`Tree::fuzzy_until`].
    pub fn from_body(
        zxid: Zxid,
        body: impl Into<ByteChunks>,
        digest: Option<(Zxid, u64)>,
    ) -> Result<Tree, DecodeError> {
        let mut body = body.into();
        let mut tree = Tree::empty();
        tree.zxid = zxid;

        for _ in 0..body.record(|reader| reader.i32("sessions"))? {
            let (session, timeout_ms) =
                body.record(|reader| Ok((reader.i64("session")?, reader.i32("session timeout")?)))?;
            tree.sessions.insert(SessionId(session), timeout_ms);
        }

        let acls = load_acls(&mut tree, &mut body)?;
        load_nodes(&mut tree, body, &acls)?;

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
}

/// Ids in a snapshot's ACL table and their numbers in `AclTable`, sorted by id.
type AclNumbers = Vec<(i64, u32)>;

fn load_acls(tree: &mut Tree, body: &mut ByteChunks) -> Result<AclNumbers, DecodeError> {
    let mut numbers = Vec::new();
    for _ in 0..body.record(|reader| reader.i32("acl table"))? {
        let (id, list) = body.record(|reader| Ok((reader.i64("acl id")?, Acl::decode_list(reader)?)))?;
        let id = check_acl_id(id)?;
        numbers.push((id, tree.acls.load(id, &list.unwrap_or_default())));
    }
    numbers.sort_unstable();
    Ok(numbers)
}

/// Estimates the number of nodes from the size of the first ones.
fn estimate_nodes(body: &ByteChunks) -> usize {
    let (bytes, sample_bytes) = (body.byte_count(), body.byte_count().min(SAMPLE_BYTES));
    let mut sample = body.clone().slice(0..sample_bytes);
    let count = std::iter::from_fn(|| sample.record(skip_node).ok()).count();
    count * bytes / sample_bytes.max(1)
}

fn skip_node(reader: &mut Reader<&[u8]>) -> Result<(), DecodeError> {
    reader.slice("node path")?;
    reader.slice("node data")?;
    reader.skip("node stat", ACL_ID_BYTES + STAT_BYTES)
}

fn load_nodes(tree: &mut Tree, mut body: ByteChunks, acls: &AclNumbers) -> Result<(), DecodeError> {
    let count = estimate_nodes(&body);
    tree.names = NameIndex::with_capacity(count);
    tree.links.reserve(count);
    let mut last_parent = None;
    while body.record(|reader| load_node(tree, acls, &mut last_parent, reader))? {}
    let is_whole = body.is_empty() && tree.node_count() > 0;
    is_whole.then_some(()).ok_or(invalid("the end marker is misplaced"))
}

/// Loads one node; `false` at the end marker.
fn load_node(
    tree: &mut Tree,
    acls: &AclNumbers,
    last_parent: &mut Option<(String, u32)>,
    reader: &mut Reader<&[u8]>,
) -> Result<bool, DecodeError> {
    let path = reader.slice("node path")?.ok_or(DecodeError::Null { field: "node path" })?;
    let path = String::from_utf8_lossy(path);
    if path == END {
        return Ok(false);
    }

    let data = reader.slice("node data")?;
    let acl_id = reader.i64("node acl")?;
    let stat = StatPersisted::decode(reader)?;

    let is_first = tree.node_count() == 0;
    if is_first != path.is_empty() {
        return Err(invalid("the root must be the first node, and occur once"));
    }
    if is_first {
        let acl = acquire(tree, acls, acl_id)?;
        tree.insert_root(acl, data, &stat);
        return Ok(true);
    }

    let (parent_path, name) = split(&path).ok_or(invalid("its name is missing"))?;

    // Siblings often follow each other, which saves a lookup of the parent.
    let parent = match last_parent {
        Some((path, number)) if path == parent_path => *number,
        Some(_) | None => {
            let number = tree.find(parent_path).ok_or(invalid("its parent is missing"))?;
            *last_parent = Some((parent_path.to_owned(), number));
            number
        }
    };

    if tree.find_child(parent, name).is_some() {
        return Err(invalid("it occurs twice"));
    }
    let acl = acquire(tree, acls, acl_id)?;
    tree.insert(NewChild { path: &path, parent, name }, acl, NodeContent::of(data), &stat);
    Ok(true)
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

#[cfg(test)]
mod tests;
