//! Read access to one node: stat, data, ACL, children.
//!
//! See also: finding a node, and changing it (`data_tree`).

use std::sync::Arc;

use bytes::Bytes;

use super::data_tree::{NodeIndex, ROOT, Tree};
use super::digest::NodeChecksums;
use super::node::{NodeFields, NodeKind};
use crate::proto::reply_bytes::SHARED_BYTES_MIN;
use crate::proto::response::Names;
use crate::proto::{Acl, Stat, StatPersisted};

/// A node, unpacked.
#[derive(Clone, Copy, Debug)]
pub struct NodeRef<'a> {
    tree: &'a Tree,
    number: u32,
    parts: NodeFields<'a>,
    stat: StatPersisted,
}

impl<'a> NodeRef<'a> {
    /// Unpacks the node with this number, which must be in use.
    pub(super) fn new(tree: &'a Tree, number: u32) -> NodeRef<'a> {
        let (parts, stat) = tree.at(number).unpack();
        NodeRef { tree, number, parts, stat }
    }

    /// Returns the stat that clients see.
    pub fn stat(&self) -> Stat {
        self.tree.stat_of(self.number, &self.stat, self.parts.data)
    }

    /// Returns the stored stat, with the counter of created children and the raw owner field.
    pub fn stat_persisted(&self) -> &StatPersisted {
        &self.stat
    }

    pub fn kind(&self) -> NodeKind {
        NodeKind::of_owner(self.stat.ephemeral_owner)
    }

    /// Returns the data; null and empty differ.
    pub fn data(&self) -> Option<&'a [u8]> {
        self.parts.data
    }

    /// Returns the data for a reply. Large data is shared with the tree, and with all other replies.
    pub fn data_for_reply(&self) -> Option<Bytes> {
        self.data_shared_from(SHARED_BYTES_MIN)
    }

    /// Returns the data: a copy if it has less than `bytes_min`, and otherwise shared with the tree.
    pub fn data_shared_from(&self, bytes_min: usize) -> Option<Bytes> {
        self.parts.data.map(|data| {
            if data.len() < bytes_min {
                Bytes::copy_from_slice(data)
            } else {
                self.tree.at(self.number).share_data()
            }
        })
    }

    pub fn acl(&self) -> &'a Arc<[Acl]> {
        self.tree.acls.list(self.parts.acl)
    }

    pub fn child_count(&self) -> u32 {
        self.tree.links.child_count(self.number)
    }

    /// Returns the names of the children, in no particular order.
    pub fn children(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let tree = self.tree;
        tree.links.children(self.number).map(|child| tree.at(child).name())
    }

    /// Returns the same names for a reply.
    pub fn children_for_reply(&self) -> Names {
        self.tree.names_of(self.number)
    }

    pub fn descendant_count(&self) -> u64 {
        if self.number == ROOT {
            return self.tree.node_count() as u64 - 1;
        }

        // No count is stored, so the subtree is walked.
        let links = &self.tree.links;
        let mut waiting: Vec<u32> = links.children(self.number).collect();
        let mut count = 0;
        while let Some(number) = waiting.pop() {
            count += 1;
            waiting.extend(links.children(number));
        }
        count
    }

    pub fn place(&self) -> NodeIndex {
        NodeIndex(self.number)
    }

    pub fn path(&self) -> String {
        self.tree.path_of(self.number)
    }

    /// Returns the node's checksums. `path` must be the node's path.
    pub fn sums(&self, path: &str) -> NodeChecksums {
        self.parts.checksums(path, &self.stat)
    }
}
