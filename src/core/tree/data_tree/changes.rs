//! The basic changes of a tree, from which txns are applied. Only this module changes the content of nodes.
//!
//! Invariants:
//! * `digest` is always the sum of all nodes' digests;
//! * the indexes contain exactly the ephemeral, container and TTL nodes in the tree.
//!
//! See also: applying txns (`apply`).

use super::{ROOT, Tree};
use crate::proto::{Acl, StatPersisted};
use crate::tree::digest::{NodeChecksums, NodeContent};
use crate::tree::listed_bytes;
use crate::tree::node::{Node, NodeFields, NodeKind, pack_into};
use crate::tree::paths::split;
use crate::tree::quota::{UsageDelta, data_bytes};
use crate::tree::tables::name_index::ChildKey;
use quorate_base::{SessionId, Zxid};

const CONFIG_PATH: &str = "/zookeeper/config";

/// The result of replacing a node's data.
#[derive(Clone, Copy, Debug)]
pub(in crate::tree) struct ReplacedData {
    /// Size of the old data in bytes; 0 for null.
    pub data_bytes: usize,
    /// Number of the node's ACL.
    pub acl: u32,
    pub stat: StatPersisted,
}

/// The path of a new node, and its parent.
#[derive(Clone, Copy, Debug)]
pub(in crate::tree) struct NewChild<'a> {
    pub path: &'a str,
    pub parent: u32,
    /// The last component.
    pub name: &'a str,
}

impl Tree {
    /// Writes the membership's text to `/zookeeper/config` without a txn. `version` is that of the membership, `time`
    /// the start of this server in ms since 1970.
    pub fn set_config(&mut self, text: &str, version: Zxid, time: i64) {
        if self.find(CONFIG_PATH).is_none() {
            self.insert_config();
        }
        let Some(number) = self.find(CONFIG_PATH) else {
            return; // a snapshot without even /zookeeper
        };
        self.replace_data(CONFIG_PATH, number, NodeContent::of(Some(text.as_bytes())), |stat| {
            StatPersisted { mzxid: version, mtime: time, version: -1, ..stat }
        });
    }

    /// Inserts the root into an empty tree.
    pub(in crate::tree) fn insert_root(&mut self, acl: u32, data: Option<&[u8]>, stat: &StatPersisted) {
        let sums = NodeChecksums::of("", data, stat);
        let parts = NodeFields { parent: ROOT, acl, name: b"", data, sums: Some(sums) };
        let number =
            self.nodes.replace_or_insert(Some(ROOT), Node::pack(&parts, stat, &mut self.node_buffer));
        assert!(number == ROOT, "the root comes first");
        self.digest = self.digest.wrapping_add(u64::from(sums.part));
        self.size_bytes += byte_count("", data);
    }

    /// Inserts a node. The use of the ACL's number must be counted already. Does not change the parent's stat.
    pub(in crate::tree) fn insert(
        &mut self,
        child: NewChild<'_>,
        acl: u32,
        content: NodeContent<'_>,
        stat: &StatPersisted,
    ) -> u32 {
        self.insert_as(None, child, acl, content, stat)
    }

    /// Like `insert`. `number` is that of a node which only an older tree uses, and whose place the new one takes.
    pub(in crate::tree) fn insert_as(
        &mut self,
        number: Option<u32>,
        child: NewChild<'_>,
        acl: u32,
        content: NodeContent<'_>,
        stat: &StatPersisted,
    ) -> u32 {
        let NewChild { path, parent, name } = child;
        let (data, sums) = (content.data, content.sums(path, stat));
        let parts = NodeFields { parent, acl, name: name.as_bytes(), data, sums: Some(sums) };
        let node = Node::pack(&parts, stat, &mut self.node_buffer);

        let number = self.nodes.replace_or_insert(number, node);
        self.names.insert(number, ChildKey { parent, name: parts.name });
        self.links.add(parent, number);
        self.name_cache.on_created(parent, number);

        // These indexes let a closing session and the reaper find their nodes without a scan of the tree.
        match NodeKind::of_owner(stat.ephemeral_owner) {
            NodeKind::Persistent => {}
            NodeKind::Ephemeral(session) => {
                let owned = self.ephemerals.entry(session).or_default();
                owned.nodes.insert(number);
                owned.list_bytes += listed_bytes(path);
            }
            NodeKind::Container => {
                self.containers.insert(number);
            }
            NodeKind::Ttl(_) => {
                self.ttls.insert(number);
            }
        }

        // The digest is a sum over all nodes, so it is updated without visiting any other.
        self.digest = self.digest.wrapping_add(u64::from(sums.part));
        self.size_bytes += byte_count(path, data);
        self.update_tenants(path, UsageDelta { count: 1, bytes: data_bytes(data) });
        number
    }

    /// Removes a node and its descendants: a fuzzy snapshot of Apache ZooKeeper may contain children that were created
    /// after their parent was deleted and created again. Does not change the parent's stat.
    pub(in crate::tree) fn remove(&mut self, path: &str, number: u32) {
        let children: Vec<u32> = self.links.children(number).collect();
        for child in children {
            let child_path = format!("{path}/{}", self.at(child).name());
            self.remove(&child_path, child);
        }

        // The clone is only a pointer. It keeps the node's fields readable while the tree is changed.
        let node = self.at(number).clone();
        let (parts, stat) = node.unpack();
        self.digest = self.digest.wrapping_sub(u64::from(parts.checksums(path, &stat).part));
        let parent = parts.parent;
        self.names.remove(number, ChildKey { parent, name: parts.name });
        self.links.remove(parent, number);
        self.name_cache.on_deleted(parent, number);

        match NodeKind::of_owner(stat.ephemeral_owner) {
            NodeKind::Persistent => {}
            NodeKind::Ephemeral(session) => self.disown(session, number, listed_bytes(path)),
            NodeKind::Container => {
                self.containers.remove(&number);
            }
            NodeKind::Ttl(_) => {
                self.ttls.remove(&number);
            }
        }

        self.acls.release(parts.acl);
        self.size_bytes -= byte_count(path, parts.data);
        self.freed_bytes += node.allocated_bytes() as u64;
        self.nodes.remove(number);
        self.update_tenants(path, UsageDelta { count: -1, bytes: -data_bytes(parts.data) });
    }

    /// Updates a node after a child was created or deleted. `change` gets the old stat, and returns the new pzxid and
    /// cversion, or `None` for no change. Returns the number of the node's ACL.
    pub(in crate::tree) fn change_children(
        &mut self,
        path: &str,
        number: u32,
        change: impl FnOnce(&StatPersisted) -> Option<(Zxid, i32)>,
    ) -> u32 {
        let (parts, stat) = self.at(number).unpack();
        let acl = parts.acl;
        let Some((pzxid, cversion)) = change(&stat) else { return acl };

        // Both fields count for the digest.
        let old_sums = parts.checksums(path, &stat);
        let new = old_sums.with(path, &StatPersisted { pzxid, cversion, ..stat });
        self.recount(old_sums, new);
        let node = self.nodes.at_mut(number).expect("the node was read above");
        let address = node.address();
        node.set_children(pzxid, cversion, new);
        if node.address() != address {
            self.freed_bytes += node.allocated_bytes() as u64;
        }
        acl
    }

    /// Replaces a node's data, and updates its stat.
    pub(in crate::tree) fn replace_data(
        &mut self,
        path: &str,
        number: u32,
        content: NodeContent<'_>,
        change: impl FnOnce(StatPersisted) -> StatPersisted,
    ) -> ReplacedData {
        let node = self.nodes.at_mut(number).expect("numbers in the indexes are in use");
        let (parts, before) = node.unpack();
        let old_sums = parts.checksums(path, &before);
        let (data, stat) = (content.data, change(before));
        let new = content.sums(path, &stat);

        let replaced = ReplacedData { data_bytes: parts.data.map_or(0, <[u8]>::len), acl: parts.acl, stat };
        self.size_bytes = self.size_bytes - replaced.data_bytes as u64 + data.map_or(0, <[u8]>::len) as u64;

        // In place if the length stays the same and no snapshot shares the node. Otherwise the node is packed again.
        if !node.set_data(data, &stat, new) {
            let (parts, _) = node.unpack();
            pack_into(&NodeFields { data, sums: Some(new), ..parts }, &stat, &mut self.node_buffer);
            self.freed_bytes += node.allocated_bytes() as u64;
            node.replace(&self.node_buffer);
        }

        self.recount(old_sums, new);
        self.update_tenants(
            path,
            UsageDelta { count: 0, bytes: data_bytes(data) - replaced.data_bytes as i64 },
        );
        replaced
    }

    /// Replaces a node's ACL, and sets the ACL version.
    pub(in crate::tree) fn replace_acl(&mut self, path: &str, number: u32, acl: &[Acl], aversion: i32) {
        // Before the old ACL is released, since the new one may be equal.
        let acl = self.acls.acquire(acl);

        // The ACL itself does not count for the digest, but its version does.
        let (parts, stat) = self.at(number).unpack();
        let old_sums = parts.checksums(path, &stat);
        let new_stat = StatPersisted { aversion, ..stat };
        let new = old_sums.with(path, &new_stat);
        let old_acl = parts.acl;
        let node = Node::pack(&NodeFields { acl, sums: Some(new), ..parts }, &new_stat, &mut Vec::new());

        self.recount(old_sums, new);
        self.freed_bytes += node.allocated_bytes() as u64;
        *self.nodes.at_mut(number).expect("the node was read above") = node;
        self.acls.release(old_acl);
        self.update_tenants(path, UsageDelta::default());
    }

    pub(in crate::tree) fn insert_at(
        &mut self,
        path: &str,
        acl: u32,
        data: Option<&[u8]>,
        stat: &StatPersisted,
    ) {
        let (parent_path, name) = split(path).expect("a fixed path");
        let parent = self.find(parent_path).expect("the parent was inserted before");
        self.insert(NewChild { path, parent, name }, acl, NodeContent::of(data), stat);
    }

    pub(super) fn insert_config(&mut self) {
        if self.find("/zookeeper").is_none() {
            return;
        }
        let read_only = self.acls.acquire(&Acl::read_only());
        // Apache ZooKeeper creates this node and sets its ACL without a version check, which leaves the ACL version at
        // -1.
        let stat = StatPersisted { aversion: -1, ..StatPersisted::default() };
        self.insert_at(CONFIG_PATH, read_only, Some(b""), &stat);
    }

    fn disown(&mut self, session: SessionId, number: u32, list_bytes: usize) {
        let owned = self.ephemerals.get_mut(&session).expect("an ephemeral node is in its session's index");
        owned.nodes.remove(&number);
        owned.list_bytes -= list_bytes;
        if owned.nodes.is_empty() {
            self.ephemerals.remove(&session);
        }
    }

    /// Updates the digest after a change of a node's checksums.
    fn recount(&mut self, old: NodeChecksums, new: NodeChecksums) {
        self.digest = self.digest.wrapping_sub(u64::from(old.part)).wrapping_add(u64::from(new.part));
    }
}

fn byte_count(path: &str, data: Option<&[u8]>) -> u64 {
    (path.len() + data.map_or(0, <[u8]>::len)) as u64
}
