//! Quotas: limits on the number and size of the nodes in a subtree, and its usage.
//!
//! In: created, deleted and changed nodes. For a quota on `/a`, clients write the limits to
//! `/zookeeper/quota/a/zookeeper_limits`, and create `zookeeper_stats` beside it. Out: the content of
//! `zookeeper_stats`, and the limits that a write would exceed.
//!
//! Invariants:
//! * a change counts only for the deepest quota at or above its path;
//! * accounting changes only the data of `zookeeper_stats`, not its stat or the digest, and fires no watches;
//! * every server keeps its own accounts, and recomputes them when it loads a snapshot. With nested quotas, the outer
//!   one then also includes the nodes below the inner one, as in Apache ZooKeeper.
//!
//! See also: refusing a write (`replica::prepare`).

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::NodeRef;
use super::data_tree::Tree;
use super::digest::NodeContent;
use crate::proto::ErrorCode;

/// The parent node of all quotas.
pub const TOP: &str = "/zookeeper/quota";
/// The name of the node that holds the limits of a path.
pub const LIMITS: &str = "zookeeper_limits";
/// The name of the node that holds the usage of a path.
pub const STATS: &str = "zookeeper_stats";

/// The names of the numbers that have a meaning.
const NAMES: [&str; 4] = ["count", "bytes", "countHardLimit", "byteHardLimit"];

/// The paths that have a quota.
#[derive(Clone, Debug, Default)]
pub(super) struct Quotas {
    paths: BTreeSet<String>,
}

/// The content of a quota's nodes: named numbers, such as `count=3,bytes=20=;countHardLimit=5`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatsTrack {
    pub numbers: BTreeMap<String, i64>,
}

/// The change of a subtree's size; negative if it shrinks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UsageDelta {
    /// Number of nodes.
    pub count: i64,
    /// Size of the data in bytes.
    pub bytes: i64,
}

/// A limit that a write would exceed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExceededLimit {
    /// The path that has the quota.
    pub quota: String,
    pub measure: Measure,
    /// Whether the write is refused.
    pub limit_kind: LimitKind,
    pub limit: i64,
    /// The amount after the write.
    pub amount: i64,
}

/// The quantity that a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Measure {
    /// Nodes.
    Count,
    /// Bytes of data.
    Bytes,
}

/// Whether a limit is enforced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LimitKind {
    /// Exceeding it only causes a warning.
    Soft,
    /// A write that exceeds it is refused.
    Hard,
}

/// The sum of all quotas below one top-level node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NamespaceQuotas {
    /// The limits, hard ones if set. -1 means no limit, and is added like any other number, as in Apache ZooKeeper.
    /// `None` if no node with limits exists.
    pub limits: Option<UsageDelta>,
    /// The usage. `None` if no node for it exists.
    pub used: Option<UsageDelta>,
}

impl Quotas {
    /// Returns the deepest quota at or above a path.
    fn covering(&self, path: &str) -> Option<&str> {
        if self.paths.is_empty() {
            return None;
        }
        let path = without_blanks(path);
        let mut end = path.len();
        loop {
            if let Some(quota) = self.paths.get(&path[..end]) {
                return Some(quota);
            }
            end = path[..end].rfind('/')?;
        }
    }

    /// Adds a quota. One on the root is ignored, since Apache ZooKeeper would fail on it.
    fn add(&mut self, path: &str) {
        let path = without_blanks(path);
        if !path.is_empty() {
            self.paths.insert(path.into_owned());
        }
    }

    fn remove(&mut self, path: &str) {
        self.paths.remove(without_blanks(path).as_ref());
    }
}

impl StatsTrack {
    /// Parses the content of a node; `None` if it is malformed.
    fn parse(data: &[u8]) -> Option<StatsTrack> {
        let text = String::from_utf8_lossy(data);
        let is_separator = |c| c == ',' || c == ';';
        let mut amounts = StatsTrack::default();
        for pair in text.split(is_separator).filter(|pair| !pair.is_empty()) {
            // Java's `split` keeps an empty first pair, on which ZooKeeper fails.
            if text.starts_with(is_separator) {
                return None;
            }

            // The additional `=` after the bytes makes the parsers of old servers ignore the rest.
            let (name, rest) = pair.trim_end_matches('=').split_once('=')?;
            let number = match rest.split('=').next() {
                None | Some("") => -1,
                Some(number) => number.parse().ok()?,
            };
            amounts.numbers.insert(name.to_owned(), number);
        }
        Some(amounts)
    }

    /// Parses the content of a node as zkCli does, which ignores invalid pairs and unknown names.
    pub fn parse_leniently(data: &[u8]) -> StatsTrack {
        let text = String::from_utf8_lossy(data);
        let number = |pair: &str| {
            let mut parts = pair.split('=');
            let name = parts.next().filter(|name| NAMES.contains(name))?;
            Some((name.to_owned(), parts.next()?.parse().ok()?))
        };
        StatsTrack { numbers: text.split([',', ';']).filter_map(number).collect() }
    }

    pub(super) fn has_hard_limit(&self) -> bool {
        self.number("countHardLimit") >= 0 || self.number("byteHardLimit") >= 0
    }

    /// Returns a number by name; -1, which means no limit, if it is missing.
    pub fn number(&self, name: &str) -> i64 {
        self.numbers.get(name).copied().unwrap_or(-1)
    }

    /// Creates the content of `zookeeper_stats`.
    pub fn of_usage(used: UsageDelta) -> StatsTrack {
        let mut amounts = StatsTrack::default();
        amounts.set(used);
        amounts
    }

    fn set(&mut self, used: UsageDelta) {
        self.numbers.insert("count".to_owned(), used.count);
        self.numbers.insert("bytes".to_owned(), used.bytes);
    }

    fn total(&self) -> UsageDelta {
        UsageDelta { count: self.number("count"), bytes: self.number("bytes") }
    }

    /// Returns the effective limit of a measure. A negative one means no limit.
    fn limit(&self, measure: Measure) -> (LimitKind, i64) {
        let (soft, hard) = match measure {
            Measure::Count => ("count", "countHardLimit"),
            Measure::Bytes => ("bytes", "byteHardLimit"),
        };
        match self.number(hard) {
            hard if hard > -1 => (LimitKind::Hard, hard),
            _ => (LimitKind::Soft, self.number(soft)),
        }
    }
}

/// Count and bytes come first, for old parsers, then everything else sorted by name.
impl fmt::Display for StatsTrack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "count={},bytes={}", self.number("count"), self.number("bytes"))?;
        let others = self.numbers.iter().filter(|(name, _)| !["count", "bytes"].contains(&name.as_str()));
        for (index, (name, number)) in others.enumerate() {
            let mark = if index == 0 { "=;" } else { ";" };
            write!(f, "{mark}{name}={number}")?;
        }
        Ok(())
    }
}

impl UsageDelta {
    fn of(self, measure: Measure) -> i64 {
        match measure {
            Measure::Count => self.count,
            Measure::Bytes => self.bytes,
        }
    }

    pub(crate) fn plus(self, other: UsageDelta) -> UsageDelta {
        UsageDelta {
            count: self.count.wrapping_add(other.count),
            bytes: self.bytes.wrapping_add(other.bytes),
        }
    }
}

impl ExceededLimit {
    /// Returns the top-level node that contains the quota.
    pub fn namespace(&self) -> &str {
        namespace(&self.quota)
    }
}

impl Tree {
    /// Returns the limits that a write would exceed, based on applied txns. The write is refused if the last one is
    /// hard. Malformed parts of limits or usage, which ZooKeeper accepts and stored trees may have, are ignored.
    pub fn exceeded_limits(&self, path: &str, growth: UsageDelta) -> Vec<ExceededLimit> {
        let mut exceeded = Vec::new();
        let Some(quota) = self.quotas.covering(path) else { return exceeded };
        let amounts = |name| self.node_of_quota(quota, name)?.data().map(StatsTrack::parse_leniently);
        let Some(limits) = amounts(LIMITS) else { return exceeded };

        // A write that does not change a measure is never refused for it, even if the limit is exceeded already.
        let concerned = [Measure::Count, Measure::Bytes]
            .into_iter()
            .filter(|measure| growth.of(*measure) != 0 && limits.limit(*measure).1 > -1);
        let concerned: Vec<Measure> = concerned.collect();
        if concerned.is_empty() {
            return exceeded;
        }

        // The first hard limit refuses the write, so nothing after it is checked.
        let Some(used) = amounts(STATS) else { return exceeded };
        for measure in concerned {
            let (limit_kind, limit) = limits.limit(measure);
            let amount = used.total().of(measure).wrapping_add(growth.of(measure));
            if amount > limit {
                exceeded.push(ExceededLimit { quota: quota.to_owned(), measure, limit_kind, limit, amount });
                if limit_kind == LimitKind::Hard {
                    break;
                }
            }
        }

        exceeded
    }

    /// Returns the limits and the usage of all quotas, by top-level node.
    pub fn quotas(&self) -> BTreeMap<String, NamespaceQuotas> {
        let mut all: BTreeMap<String, NamespaceQuotas> = BTreeMap::new();
        for (owner, name, data) in self.quota_nodes() {
            let Some(amounts) = data.map(StatsTrack::parse_leniently).filter(|_| !owner.is_empty()) else {
                continue;
            };

            let namespace = all.entry(namespace(&owner).to_owned()).or_default();
            let (sum, more) = match name {
                LIMITS => {
                    let limit = |measure| amounts.limit(measure).1;
                    let limits = UsageDelta { count: limit(Measure::Count), bytes: limit(Measure::Bytes) };
                    (&mut namespace.limits, limits)
                }
                _ => (&mut namespace.used, amounts.total()),
            };
            *sum = Some(sum.map_or(more, |sum| sum.plus(more)));
        }
        all
    }

    /// Adds a created node to the usage, and registers a new quota.
    pub(super) fn count_created(&mut self, path: &str, data_bytes: i64) {
        match quota_node(path) {
            Some((owner, LIMITS)) => self.quotas.add(owner),
            // Replaces the usage that the client has written.
            Some((owner, STATS)) => self.recount_usage(owner),
            Some(_) | None => {}
        }
        self.count(path, UsageDelta { count: 1, bytes: data_bytes });
    }

    /// Subtracts a deleted node from the usage, and removes a deleted quota.
    pub(super) fn count_deleted(&mut self, path: &str, data_bytes: i64) {
        if let Some((owner, LIMITS)) = quota_node(path) {
            self.quotas.remove(owner);
        }
        self.count(path, UsageDelta { count: -1, bytes: -data_bytes });
    }

    /// Adds a change to the usage of the quota that covers its path.
    pub(super) fn count(&mut self, path: &str, growth: UsageDelta) {
        let Some(quota) = self.quotas.covering(path).map(str::to_owned) else { return };
        match self.node_of_quota(&quota, STATS).map(|node| node.data().and_then(StatsTrack::parse)) {
            None => {} // there is no node for the usage
            Some(Some(mut amounts)) => {
                amounts.set(amounts.total().plus(growth));
                self.put_amounts(&quota, &amounts);
            }
            // A client overwrote the usage with something else.
            Some(None) => self.recount_usage(&quota),
        }
    }

    /// Finds all quotas and computes their usage, after a snapshot was loaded.
    pub(super) fn load_quotas(&mut self) {
        let owners: Vec<String> = self
            .quota_nodes()
            .filter(|(owner, name, _)| *name == LIMITS && !owner.is_empty())
            .map(|(owner, _, _)| owner)
            .collect();
        for owner in owners {
            self.recount_usage(&owner);
            self.quotas.add(&owner);
        }
    }

    /// Recomputes the usage of the quota on a path.
    fn recount_usage(&mut self, path: &str) {
        self.put_amounts(path, &StatsTrack::of_usage(self.subtree_usage(path)));
    }

    /// Returns the size of the subtree at a path, by walking it.
    pub(crate) fn subtree_usage(&self, path: &str) -> UsageDelta {
        let mut waiting: Vec<u32> = self.find(path).into_iter().collect();
        let mut used = UsageDelta { count: 0, bytes: 0 };
        while let Some(number) = waiting.pop() {
            used.count += 1;
            used.bytes += data_bytes(self.node_at(number).data());
            waiting.extend(self.links.children(number));
        }
        used
    }

    fn node_of_quota(&self, quota: &str, name: &str) -> Option<NodeRef<'_>> {
        self.node(&format!("{TOP}{quota}/{name}"))
    }

    fn put_amounts(&mut self, quota: &str, amounts: &StatsTrack) {
        let path = format!("{TOP}{quota}/{STATS}");
        let Some(number) = self.find(&path) else { return };
        let amounts = amounts.to_string();
        self.replace_data(&path, number, NodeContent::of(Some(amounts.as_bytes())), |stat| stat);
    }

    /// Returns all nodes below `/zookeeper/quota` with limits or usage, except those with children: the path that has
    /// the quota, and the node's name and data.
    fn quota_nodes(&self) -> impl Iterator<Item = (String, &'static str, Option<&[u8]>)> {
        let mut waiting: Vec<u32> = self.find(TOP).into_iter().collect();
        std::iter::from_fn(move || {
            loop {
                let number = waiting.pop()?;
                waiting.extend(self.links.children(number));
                let node = self.node_at(number);
                let name = [LIMITS, STATS].into_iter().find(|name| *name == self.at(number).name());
                let path = node.path();
                if let (0, Some(name), Some((owner, _))) = (node.child_count(), name, quota_node(&path)) {
                    return Some((owner.to_owned(), name, node.data()));
                }
            }
        })
    }
}

/// Refuses a write of malformed limits or usage, and of those for the root. Txns and snapshots are not checked.
pub(crate) fn validate_write(path: &str, data: Option<&[u8]>) -> Result<(), ErrorCode> {
    let Some((owner, LIMITS | STATS)) = quota_node(path) else { return Ok(()) };
    let is_valid = data.and_then(StatsTrack::parse).is_some_and(|track| !track.numbers.contains_key(""));
    if is_valid && !owner.is_empty() { Ok(()) } else { Err(ErrorCode::BadArguments) }
}

/// Returns the path whose quota a node below `/zookeeper/quota` belongs to, and the node's name.
fn quota_node(path: &str) -> Option<(&str, &str)> {
    let (owner, name) = path.strip_prefix(TOP)?.rsplit_once('/')?;
    (owner.is_empty() || owner.starts_with('/')).then_some((owner, name))
}

/// Removes path components that consist only of spaces, which Apache ZooKeeper ignores when it looks up a path's quota.
pub(super) fn without_blanks(path: &str) -> Cow<'_, str> {
    if !path.contains("/ ") {
        return Cow::Borrowed(path);
    }
    let parts = path.split('/').filter(|part| !part.trim_matches(' ').is_empty());
    Cow::Owned(parts.flat_map(|part| ["/", part]).collect())
}

/// Returns the first component of a path, without the slash; empty for the root.
pub fn namespace(path: &str) -> &str {
    path.split('/').nth(1).unwrap_or_default()
}

/// Returns the size of a node's data in bytes; 0 for null.
pub(super) fn data_bytes(data: Option<&[u8]>) -> i64 {
    data.map_or(0, |data| data.len() as i64)
}

#[cfg(test)]
mod tests;
