//! The nodes of a subtree from a server, a tree in memory or an export, in one order.
//!
//! Invariants:
//! * the servers' own nodes, below `/zookeeper` and in ClickHouse Keeper below `/keeper`, are left out.

use anyhow::{bail, ensure};
use bytes::Bytes;
use quorate_core::proto::ErrorCode;
use quorate_core::tree::Tree;

use super::export_reader::ExportReader;
use super::keeper::KEEPER_PATH;
use super::node::{Node, is_masked, is_system, is_within, join};
use super::session::{Ensemble, NodeError};
use super::walk::{Detail, Walk};
use quorate_base::text::printable;

/// What the user allows to be left out.
#[derive(Clone, Copy, Debug, Default)]
pub struct Omissions {
    /// ACLs: new nodes are open to all, and existing ones keep their ACL.
    pub acls: bool,
    /// Nodes that may not be read, with their descendants.
    pub unreadable: bool,
}

/// A subtree that is being read.
pub struct Source {
    reader: SourceReader,
    /// The path of the top, as the user knows it.
    pub top: String,
    /// The chroot to which `top` is relative; empty for none.
    pub chroot: String,
    /// The servers' own subtrees below the top.
    system: Vec<&'static str>,
    peeked: Option<Node>,
    /// Whether this is a whole tree, whose tenants are left out with `/zookeeper`.
    pub omits_tenants: bool,
}

enum SourceReader {
    Empty,
    Server(Box<Walk>),
    /// A tree, the path of the top in it, and the paths below the top that come next, the next one last.
    Tree(Box<Tree>, String, Vec<String>),
    Export(Box<ExportReader>),
}

impl Source {
    fn new(reader: SourceReader, chroot: &str, top: &str) -> anyhow::Result<Source> {
        let server_top = &join(chroot, top);
        ensure!(!is_system(server_top), "{} belongs to the servers, and is always left out", printable(top));
        let system = Vec::from_iter((server_top == "/").then_some("/zookeeper"));
        Ok(Source {
            reader,
            top: top.to_owned(),
            chroot: chroot.to_owned(),
            system,
            peeked: None,
            omits_tenants: false,
        })
    }

    /// Returns a source without nodes.
    pub(super) fn empty() -> Source {
        Source {
            reader: SourceReader::Empty,
            top: String::new(),
            chroot: String::new(),
            system: Vec::new(),
            peeked: None,
            omits_tenants: false,
        }
    }

    /// Reads the subtree at `top` from an ensemble.
    pub async fn server(ensemble: &Ensemble, top: &str, detail: Detail) -> anyhow::Result<Source> {
        let mut source = Source::new(SourceReader::Empty, &ensemble.servers.chroot, top)?;
        let mut walk = Walk::open(ensemble, top, detail).await?;

        // A copy of Keeper's feature flags would mislead ClickHouse. Unlike a user's nodes, no txn has created them.
        let is_built_in = walk.detect_keeper().await?.is_some_and(|marker| marker.czxid.0 == 0);
        if is_built_in && ensemble.server_path(top) == "/" {
            source.system.push(KEEPER_PATH);
        }
        source.omits_tenants = ensemble.server_path(top) == "/" && walk.has_tenants().await?;
        source.reader = SourceReader::Server(Box::new(walk));
        Ok(source)
    }

    /// Reads the subtree at `top` below a chroot, which may be empty, from a backup or a tree of the past.
    pub fn tree(tree: Tree, chroot: &str, top: &str) -> anyhow::Result<Source> {
        let omits_tenants = join(chroot, top) == "/" && tree.tenants().specs().next().is_some();
        let reader = SourceReader::Tree(Box::new(tree), join(chroot, top), vec![String::new()]);
        Ok(Source { omits_tenants, ..Source::new(reader, chroot, top)? })
    }

    pub fn export(reader: ExportReader) -> Source {
        let (top, chroot) = (reader.top().to_owned(), reader.chroot().to_owned());
        Source {
            reader: SourceReader::Export(Box::new(reader)),
            top,
            chroot,
            system: Vec::new(),
            peeked: None,
            omits_tenants: false,
        }
    }

    pub(super) fn is_export(&self) -> bool {
        matches!(self.reader, SourceReader::Export(_))
    }

    /// Fails unless the top exists and can be copied.
    pub async fn require_top(&mut self) -> anyhow::Result<()> {
        let top = self.top.clone();
        match self.peek().await? {
            None => Err(NodeError::new(ErrorCode::NoNode, &top).into()),
            Some(node) if node.is_unreadable => Err(NodeError::new(ErrorCode::NoAuth, &top).into()),
            Some(node) if node.is_ephemeral() => {
                bail!("{} is ephemeral, and so is left out", printable(&top))
            }
            Some(_) => Ok(()),
        }
    }

    /// Returns the next node without consuming it.
    pub async fn peek(&mut self) -> anyhow::Result<Option<&Node>> {
        while self.peeked.is_none() {
            let node = match &mut self.reader {
                SourceReader::Empty => None,
                SourceReader::Server(walk) => walk.next().await?,
                SourceReader::Tree(tree, top, stack) => next_in_tree(tree, top, stack),
                SourceReader::Export(reader) => reader.next_node()?,
            };
            let Some(node) = node else { break };
            if !self.system.iter().any(|system| is_within(&node.path, system)) {
                self.peeked = Some(node);
            }
        }
        Ok(self.peeked.as_ref())
    }

    pub(super) async fn next(&mut self) -> anyhow::Result<Option<Node>> {
        self.peek().await?;
        Ok(self.peeked.take())
    }
}

fn next_in_tree(tree: &Tree, top: &str, stack: &mut Vec<String>) -> Option<Node> {
    let path = stack.pop()?;
    let node = tree.node(&join(top, &path))?;
    let mut names: Vec<&str> = node.children().collect();
    names.sort_unstable();
    stack.extend(names.into_iter().rev().map(|name| format!("{path}/{name}")));

    Some(Node {
        path,
        data: node.data().map(Bytes::copy_from_slice),
        acl: Some(node.acl().clone()),
        kind: Some(node.kind()),
        counter: node.stat_persisted().cversion.cast_unsigned(),
        ..Node::default()
    })
}

impl Omissions {
    /// Fails for an unreadable node, unless it may be left out.
    pub(super) fn check_unreadable(self, path: &str) -> anyhow::Result<()> {
        ensure!(
            self.unreadable,
            "no permission to read {}; add credentials, or leave out such nodes with --skip-unreadable",
            printable(path)
        );
        Ok(())
    }

    /// Fails for a node whose ACL would match no user in a copy.
    pub(super) fn check_acl(self, node: &Node, top: &str) -> anyhow::Result<()> {
        ensure!(
            self.acls || !node.acl.as_deref().unwrap_or_default().iter().any(is_masked),
            "the digests in the ACL of {} are hidden without the admin permission; add credentials, or leave out all ACLs \
             with --no-acl",
            printable(&join(top, &node.path))
        );
        Ok(())
    }
}
