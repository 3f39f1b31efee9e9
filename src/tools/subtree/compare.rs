//! Compares two sources as streams, for `diff`, `cp`, `import` and `undo`.
//!
//! Invariants:
//! * below a node that is unreadable on one side, the nodes of the other side are skipped, too.

use std::cmp::Ordering;

use quorate_core::proto::{Acl, perms};
use quorate_core::tree::NodeKind;

use super::OnProgress;
use super::node::{Node, acl_text, is_masked, is_within, join, order};
use super::source::{Omissions, Source};
use quorate_base::text::printable;

/// Characters of data that a description shows before the first difference, and in total.
const CONTEXT_CHARS: usize = 16;
const EXCERPT_CHARS: usize = 48;

/// Two subtrees that are being compared.
pub struct Comparison {
    old: Source,
    new: Source,
    omissions: Omissions,
    /// The nodes that were skipped with their descendants, for lack of permission.
    pub unreadable: Vec<String>,
    /// The last of them, below the top.
    skipped: Option<String>,
    /// Number of paths so far.
    pub count: usize,
}

/// The nodes with one path; at least one of them exists.
pub(super) struct NodePair {
    /// The path below the tops.
    pub path: String,
    pub old: Option<Node>,
    pub new: Option<Node>,
}

/// A path at which two subtrees differ.
#[derive(Clone, Debug)]
pub enum Difference {
    /// The path in the old subtree.
    Removed(String),
    /// The path in the new subtree.
    Added(String),
    /// The path in the new subtree, and a printable description.
    Changed(String, String),
}

impl Comparison {
    pub fn new(old: Source, new: Source, omissions: Omissions) -> Comparison {
        Comparison { old, new, omissions, unreadable: Vec::new(), skipped: None, count: 0 }
    }

    /// Returns the next difference. Ephemeral nodes, stats and counters are ignored.
    pub async fn next_difference(&mut self, progress: OnProgress<'_>) -> anyhow::Result<Option<Difference>> {
        while let Some(pair) = self.next_pair().await? {
            progress(self.count);
            if pair.is_unreadable() {
                continue;
            }

            let NodePair { path, old, new } = pair;
            let [old, new] = [old, new].map(|node| node.filter(|node| !node.is_ephemeral()));
            return Ok(Some(match (old, new) {
                (None, None) => continue,
                (Some(_), None) => Difference::Removed(join(&self.old.top, &path)),
                (None, Some(_)) => Difference::Added(join(&self.new.top, &path)),
                (Some(old), Some(new)) => match describe(&old, &new) {
                    Some(detail) => Difference::Changed(join(&self.new.top, &path), detail),
                    None => continue,
                },
            }));
        }
        Ok(None)
    }

    /// Returns the nodes with the next path of either side.
    pub(super) async fn next_pair(&mut self) -> anyhow::Result<Option<NodePair>> {
        loop {
            // Both sources have the same order, so this is a merge: the side with the lower path advances, or both do
            // if the paths are equal.
            let (path, ordering) = match (self.old.peek().await?, self.new.peek().await?) {
                (None, None) => return Ok(None),
                (Some(old), None) => (old.path.clone(), Ordering::Less),
                (None, Some(new)) => (new.path.clone(), Ordering::Greater),
                (Some(old), Some(new)) => match order(&old.path, &new.path) {
                    Ordering::Greater => (new.path.clone(), Ordering::Greater),
                    ordering => (old.path.clone(), ordering),
                },
            };
            let mut old = if ordering.is_le() { self.old.next().await? } else { None };
            let mut new = if ordering.is_ge() { self.new.next().await? } else { None };

            // Below an unreadable node one side is unknown, so the nodes of the other side are no differences.
            if self.skipped.as_ref().is_some_and(|skipped| is_within(&path, skipped)) {
                continue;
            }

            for (node, top) in [(&mut old, &self.old.top), (&mut new, &self.new.top)] {
                let Some(node) = node else { continue };
                if self.omissions.acls {
                    node.acl = None;
                }
                if node.is_unreadable && !node.is_ephemeral() {
                    self.omissions.check_unreadable(&join(top, &path))?;
                    self.unreadable.push(join(top, &path));
                    self.skipped = Some(path.clone());
                }
            }
            self.count += 1;
            return Ok(Some(NodePair { path, old, new }));
        }
    }
}

impl NodePair {
    pub fn is_unreadable(&self) -> bool {
        self.old.iter().chain(&self.new).any(|node| node.is_unreadable && !node.is_ephemeral())
    }
}

/// Returns whether both ACLs are known, and differ. Of a masked digest only the user is compared.
pub(super) fn has_other_acl(old: &Node, new: &Node) -> bool {
    let (Some(old), Some(new)) = (&old.acl, &new.acl) else { return false };
    let is_same = |(old, new): (&Acl, &Acl)| {
        let is_same_id = match is_masked(old) || is_masked(new) {
            true => {
                old.id.scheme == new.id.scheme && old.id.id.split(':').next() == new.id.id.split(':').next()
            }
            false => old.id == new.id,
        };
        is_same_id && old.perms & perms::ALL == new.perms & perms::ALL
    };
    old.len() != new.len() || !old.iter().zip(new.iter()).all(is_same)
}

/// Describes how two nodes differ, in one printable line; `None` if they do not.
pub(super) fn describe(old: &Node, new: &Node) -> Option<String> {
    let mut parts = Vec::new();
    if old.data != new.data {
        let [old, new] = [old, new].map(|node| node.data.as_deref());
        let common =
            old.unwrap_or_default().iter().zip(new.unwrap_or_default()).take_while(|(a, b)| a == b).count();
        parts.push(format!("data {} -> {}", excerpt(old, common), excerpt(new, common)));
    }
    if has_other_acl(old, new) {
        let text = |node: &Node| {
            node.acl.iter().flat_map(|acl| acl.iter().map(acl_text)).collect::<Vec<_>>().join(",")
        };
        parts.push(printable(&format!("ACL {} -> {}", text(old), text(new))));
    }
    if let (Some(old), Some(new)) = (old.kind, new.kind)
        && old != new
    {
        parts.push(format!("kind {} -> {}", kind_name(old), kind_name(new)));
    }
    (!parts.is_empty()).then(|| parts.join("; "))
}

/// Returns the text around the byte at `offset`, or the size of binary data.
fn excerpt(data: Option<&[u8]>, offset: usize) -> String {
    let Some(data) = data else { return "null".to_owned() };
    let Ok(text) = str::from_utf8(data) else { return format!("{} bytes", data.len()) };

    let start = match text.len() > EXCERPT_CHARS {
        true => text.floor_char_boundary(offset.saturating_sub(CONTEXT_CHARS)),
        false => 0,
    };
    let shown: String = text[start..].chars().take(EXCERPT_CHARS).collect();
    let before = if start > 0 { "…" } else { "" };
    let after = if start + shown.len() < text.len() { "…" } else { "" };
    format!("{before}'{}'{after}", printable(&shown))
}

pub(super) fn kind_name(kind: NodeKind) -> String {
    match kind {
        NodeKind::Persistent => "persistent".to_owned(),
        NodeKind::Ephemeral(_) => "ephemeral".to_owned(),
        NodeKind::Container => "container".to_owned(),
        NodeKind::Ttl(ttl_ms) => format!("TTL of {ttl_ms} ms"),
    }
}
