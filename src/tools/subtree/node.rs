//! A node of a subtree, the order of nodes, and their names and ACLs as text.

use std::cmp::Ordering;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use quorate_core::proto::{Acl, Id, Stat, perms};
use quorate_core::tree::NodeKind;

/// The letters of permissions, in zkCli's order.
const PERMISSIONS: [(char, i32); 5] = [
    ('c', perms::CREATE),
    ('d', perms::DELETE),
    ('r', perms::READ),
    ('w', perms::WRITE),
    ('a', perms::ADMIN),
];
/// Number of digits that a server appends to the name of a sequential node.
const SEQUENCE_DIGITS: usize = 10;
/// Hash lengths, in bytes, of the algorithms allowed for `DigestAuthenticationProvider.digestAlg`: SHA-1, SHA-2 and
/// SHA-3.
const HASH_BYTES: [usize; 5] = [20, 28, 32, 48, 64];

/// A node, with the parts that its source has read.
#[derive(Clone, Debug, Default)]
pub struct Node {
    /// The path below the top of the subtree, such as `/a/b`; empty for the top.
    pub path: String,
    /// `None` is null.
    pub data: Option<Bytes>,
    /// `None` if ACLs are left out.
    pub acl: Option<Arc<[Acl]>>,
    /// `None` if the node is not ephemeral and was read by the client protocol, which shows containers and TTL nodes as
    /// persistent ones.
    pub kind: Option<NodeKind>,
    /// The number that the next sequential child gets. From ClickHouse Keeper, an upper bound of it.
    pub counter: u32,
    /// All zero unless the node was read from a server.
    pub stat: Stat,
    /// Whether permission to read it was denied, so that its data and its children are unknown.
    pub is_unreadable: bool,
    /// Whether no sibling follows; known only for nodes from a server.
    pub is_last_child: bool,
}

impl Node {
    pub fn is_ephemeral(&self) -> bool {
        matches!(self.kind, Some(NodeKind::Ephemeral(_)))
    }

    /// Returns the number of levels below the top.
    pub fn depth(&self) -> usize {
        self.path.bytes().filter(|byte| *byte == b'/').count()
    }

    /// Returns the last part of the path; empty for the top.
    pub fn name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or_default()
    }
}

/// Returns the sequence counter of a node in ZooKeeper, whose `cversion` counts creates and deletes.
pub(super) fn counter_of(stat: &Stat) -> u32 {
    stat.cversion.wrapping_add(stat.num_children).cast_unsigned() / 2
}

/// Returns the path of a node, given the top of its subtree. An empty `top` is the root.
pub fn join(top: &str, below: &str) -> String {
    match (top, below) {
        ("" | "/", "" | "/") => "/".to_owned(),
        ("" | "/", path) | (path, "" | "/") => path.to_owned(),
        _ => [top, below].concat(),
    }
}

/// Returns the part of `path` below `top`; `None` if the node is outside of that subtree.
pub(super) fn below<'a>(path: &'a str, top: &str) -> Option<&'a str> {
    let rest = path.trim_end_matches('/').strip_prefix(top.trim_end_matches('/'))?;
    (rest.is_empty() || rest.starts_with('/')).then_some(rest)
}

/// Returns whether `path` is `top` or one of its descendants.
pub fn is_within(path: &str, top: &str) -> bool {
    below(path, top).is_some()
}

/// Returns whether a path without a chroot belongs to the servers' own nodes.
pub(super) fn is_system(path: &str) -> bool {
    is_within(path, "/zookeeper")
}

/// Compares paths in the order of all sources. It differs from that of strings: `/a/b` comes before `/a-b`.
pub(super) fn order(left: &str, right: &str) -> Ordering {
    left.split('/').cmp(right.split('/'))
}

/// Returns the number at the end of a name that looks sequential.
pub fn sequence_number(name: &str) -> Option<u64> {
    let digits = name.get(name.len().checked_sub(SEQUENCE_DIGITS)?..)?;
    digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().ok())?
}

/// Returns whether the server has replaced the hash of a digest entry, as it does for clients without the admin
/// permission.
pub fn is_masked(entry: &Acl) -> bool {
    entry.id.scheme == "digest" && entry.id.id.ends_with(":x")
}

/// Returns whether the id of a digest entry has a password in place of its hash, so that it matches no client.
pub fn has_plain_password(id: &str) -> bool {
    let is_hash = |secret| BASE64.decode(secret).is_ok_and(|hash| HASH_BYTES.contains(&hash.len()));
    id.split_once(':').is_some_and(|(_, secret)| !is_hash(secret))
}

/// Formats an entry as `scheme:id:permissions`.
pub(super) fn acl_text(entry: &Acl) -> String {
    let letters = PERMISSIONS.iter().filter(|(_, bit)| entry.perms & bit != 0).map(|(letter, _)| letter);
    format!("{}:{}:{}", entry.id.scheme, entry.id.id, letters.collect::<String>())
}

/// Parses the result of [`acl_text`].
pub(super) fn parse_acl(text: &str) -> Option<Acl> {
    let (scheme, rest) = text.split_once(':')?;
    let (id, letters) = rest.rsplit_once(':')?;
    let bit = |letter| PERMISSIONS.iter().find(|(known, _)| *known == letter).map(|(_, bit)| bit);
    let perms = letters.chars().try_fold(0, |all, letter| Some(all | bit(letter)?))?;
    Some(Acl { perms, id: Id::new(scheme, id) })
}
