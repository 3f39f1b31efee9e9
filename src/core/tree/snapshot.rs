//! An immutable view of the tree, and its conversion to and from snapshots.
//!
//! Invariants:
//! * creating an image copies one pointer per 16,384 nodes and the list of sessions; later changes of the tree do not
//!   affect it;
//! * an image needs additional memory only for nodes that are changed while it exists;
//! * parents are written before their children;
//! * a body whose nodes contradict the digest gets no end marker, so no reader accepts it.
//!
//! See also: files, seals and the sections after the end marker (`storage`).

pub(super) mod loader;
pub mod subtree;

use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;

use self::loader::TreeLoader;
use super::data_tree::{ROOT, Tree};
use super::digest::ContentDigest;
use super::node::Node;
use super::paths::path_by;
use super::tables::acl_table::{Entry, OPEN};
use super::tables::slots::Frozen;
use super::txn::Txn;
use crate::proto::Acl;
use quorate_base::wire::{DecodeError, Writer};
use quorate_base::{BodyStream, ByteChunks, RecoveredSnapshot, SessionId, StateDecoder, Zxid};

/// Size of one write, in bytes.
const CHUNK_BYTES: usize = 64 * 1_024;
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
    is_corrupt: Arc<AtomicBool>,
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

    /// Returns whether a copy of this image's tree has failed its verification.
    pub fn is_corrupt(&self) -> bool {
        self.view.is_corrupt.load(Ordering::Relaxed)
    }

    /// Writes the snapshot's body in chunks, without holding a lock. If the nodes contradict the digest, it fails and marks
    /// the tree as [corrupt](Tree::is_corrupt).
    pub fn write_body(&self, out: &mut dyn io::Write) -> io::Result<()> {
        let mut writer = Writer::new();
        self.encode_sessions(&mut writer);
        self.encode_acls(&mut writer, out)?;
        let (found, expected) = (self.encode_nodes(&mut writer, out)?, self.digest());
        if found != expected {
            self.view.is_corrupt.store(true, Ordering::Relaxed);
            return Err(io::Error::other(format!(
                "the tree is corrupt in memory: its nodes have the digest {found:#x} instead of {expected:#x}"
            )));
        }

        writer.string(END);
        out.write_all(&writer.bytes)
    }

    /// Returns the snapshot's body in memory, for a tree that was just built. Panics if it is corrupt.
    pub fn to_body(&self) -> Bytes {
        let mut body = Vec::new();
        self.write_body(&mut body).expect("a new tree matches its digest");
        Bytes::from(body)
    }

    fn encode_sessions(&self, writer: &mut Writer) {
        writer.count(self.view.sessions.len());
        for (session, timeout_ms) in &self.view.sessions {
            writer.i64(session.0).i32(*timeout_ms);
        }
    }

    fn encode_acls(&self, writer: &mut Writer, out: &mut dyn io::Write) -> io::Result<()> {
        // A missing list is written as a closed one. Apache ZooKeeper would give its id to the next new ACL, which
        // would then apply to these nodes, too.
        let listed = || self.view.acls.iter().filter(|(number, _)| *number != OPEN);

        writer.count(listed().count());
        for (_, entry) in listed() {
            writer.i64(entry.id);
            Acl::encode_list(entry.effective_list(), writer);
            flush_if_full(writer, out)?;
        }
        Ok(())
    }

    /// Returns the digest of the nodes as they were written.
    fn encode_nodes(&self, writer: &mut Writer, out: &mut dyn io::Write) -> io::Result<u64> {
        let mut digest = ContentDigest::default();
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
                self.encode_node(number, &mut parent_path, writer, &mut digest);
                flush_if_full(writer, out)?;
            }
        }
        Ok(digest.sum)
    }

    fn encode_node(
        &self,
        number: u32,
        parent_path: &mut ParentPath,
        writer: &mut Writer,
        digest: &mut ContentDigest,
    ) {
        let (parts, stat) = self.node(number).unpack();
        let path_start = writer.bytes.len() + size_of::<i32>();

        // The root has the empty path, since `/` is the end marker.
        if number == ROOT {
            writer.string("");
        } else {
            parent_path.go_to(parts.parent, |number| self.node(number));
            let base = &parent_path.path;
            writer.count(base.len() + 1 + parts.name.len());
            writer.raw(base.as_bytes()).u8(b'/').raw(parts.name);
        }
        digest.add(&writer.bytes[path_start..], parts.data, &stat);

        let acl = self.view.acls.at(parts.acl).expect("a node's list is in the same view");
        writer.buffer(parts.data).i64(acl.id);
        stat.encode(writer);
    }

    pub(super) fn node(&self, number: u32) -> &Node {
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
                is_corrupt: Arc::clone(&self.is_corrupt),
                sessions: self.sessions.iter().map(|(session, timeout_ms)| (*session, *timeout_ms)).collect(),
                acls: self.acls.freeze(),
                nodes: self.nodes.freeze(),
            }),
        }
    }

    /// Returns whether a copy has shown that the nodes contradict the digest, as after a flipped bit.
    pub fn is_corrupt(&self) -> bool {
        self.is_corrupt.load(Ordering::Relaxed)
    }

    /// Adds `delta` to the digest, which then contradicts the nodes. For simulations of corrupt memory.
    #[doc(hidden)]
    pub fn shift_digest(&mut self, delta: u64) {
        self.digest = self.digest.wrapping_add(delta);
    }

    /// Returns the functions that decode snapshots and txns when a server starts.
    pub fn contents() -> StateDecoder<Tree> {
        let read = |RecoveredSnapshot { zxid, body, digest }: RecoveredSnapshot<BodyStream<'_>>| {
            let load = || {
                let mut loader = TreeLoader::with_size(body.byte_count);
                for piece in body.pieces {
                    loader.feed(piece, None)?;
                }
                loader.finish(zxid, digest, None)
            };
            load().map_err(|error| error.to_string())
        };
        StateDecoder {
            empty: Tree::new().image().to_body(),
            read,
            check: Txn::check,
            apply: Tree::apply_logged,
            verify: Tree::verify,
            contradicts_digest: Tree::is_digest_unverified,
        }
    }

    /// Loads a snapshot that is in memory, see [`TreeLoader::finish`].
    pub fn from_body(
        zxid: Zxid,
        body: impl Into<ByteChunks>,
        digest: Option<(Zxid, u64)>,
    ) -> Result<Tree, DecodeError> {
        TreeLoader::with_body(body.into()).finish(zxid, digest, None)
    }
}

#[cfg(test)]
mod tests;
