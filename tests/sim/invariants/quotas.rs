//! Quotas: the usage is right on every server, and no write exceeds an enforced limit, given what its leader had
//! applied.
//!
//! In: the tree of a server after steps that changed it, the model, and each write that a limit may refuse. Out: a
//! panic if a usage is wrong; whether a write must, may or must not be refused.
//!
//! Invariants:
//! * the usage of a quota is the number of nodes at and below its path, and of their bytes, at every zxid;
//! * as in Apache ZooKeeper, txns in flight do not count: where it is unknown whether the leader had applied a txn,
//!   both results are accepted.
//!
//! See also: the checks before this one (`oracle::expect`).

use std::fmt;

use quorate_base::Zxid;
use quorate_core::tree::Tree;

use crate::model::{Model, QUOTA, covers};
use crate::network::Slot;

/// A quota with hard limits, and one with soft limits.
pub const PATHS: [&str; 2] = [HARD, SOFT];
/// Its limits are enforced.
pub const HARD: &str = "/u";
/// Its limits may be exceeded.
pub const SOFT: &str = "/v";

/// An amount of nodes and data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Amount {
    pub count: i64,
    /// Bytes of data.
    pub bytes: i64,
}

/// The format of servers.
impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "count={},bytes={}", self.count, self.bytes)
    }
}

/// Returns the text of hard limits.
pub fn hard_limits(limits: Amount) -> String {
    format!("count=-1,bytes=-1=;byteHardLimit={};countHardLimit={}", limits.bytes, limits.count)
}

/// Returns the node with the limits of a quota.
pub fn limits_path(quota: &str) -> String {
    format!("{QUOTA}{quota}/zookeeper_limits")
}

/// Returns the node with the usage of a quota.
pub fn stats_path(quota: &str) -> String {
    format!("{QUOTA}{quota}/zookeeper_stats")
}

/// Returns the usage at and below a path.
pub fn amount(model: &Model, path: &str, zxid: Zxid) -> Amount {
    let add = |sum: Amount, (_, node): (&str, &crate::model::Node)| Amount {
        count: sum.count + 1,
        bytes: sum.bytes + node.data.len() as i64,
    };
    model.below(path, zxid).fold(Amount { count: 0, bytes: 0 }, add)
}

/// The growth that a write causes at a path.
#[derive(Clone, Copy, Debug)]
pub struct QuotaGrowth<'a> {
    pub path: &'a str,
    pub amount: Amount,
}

/// Whether a write exceeds a hard limit in the states that its leader may have applied: in all, in some, or in none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LimitExceeded {
    /// In all: the write must be refused.
    Always,
    /// In some: the write may be refused.
    Perhaps,
    /// In none: the write must not be refused.
    Never,
}

/// Checks a write whose leader had applied everything up to a zxid between these two.
pub fn exceeds_limit(model: &Model, growth: QuotaGrowth<'_>, applied: (Zxid, Zxid)) -> LimitExceeded {
    if !covers(HARD, growth.path) {
        return LimitExceeded::Never;
    }
    let (first, last) = applied;
    let between = model.changes.iter().rev().take_while(|change| change.zxid > first);
    let mut states: Vec<Zxid> =
        between.map(|change| change.zxid).filter(|zxid| *zxid <= last).chain([first]).collect();
    states.dedup();
    let exceeded = states.iter().filter(|zxid| exceeds_limit_at(model, growth, **zxid)).count();
    match exceeded {
        0 => LimitExceeded::Never,
        all if all == states.len() => LimitExceeded::Always,
        _ => LimitExceeded::Perhaps,
    }
}

fn exceeds_limit_at(model: &Model, growth: QuotaGrowth<'_>, applied: Zxid) -> bool {
    let text =
        |path: String| model.at(&path, applied).map(|node| String::from_utf8_lossy(&node.data).into_owned());
    let (Some(limits), Some(used)) = (text(limits_path(HARD)), text(stats_path(HARD))) else { return false };
    let over = |name: &str, used: i64, more: i64| {
        let limit = number(&limits, name).unwrap_or(-1);
        more != 0 && limit > -1 && used + more > limit
    };
    let used = |name: &str| number(&used, name).unwrap_or(-1);
    over("countHardLimit", used("count"), growth.amount.count)
        || over("byteHardLimit", used("bytes"), growth.amount.bytes)
}

/// Returns a number of a text like `count=3,bytes=20=;countHardLimit=5`.
fn number(text: &str, name: &str) -> Option<i64> {
    let parts = text.split([',', ';']);
    parts
        .filter_map(|part| part.split_once('='))
        .find(|(key, _)| *key == name)?
        .1
        .trim_end_matches('=')
        .parse()
        .ok()
}

/// Computes the usage on a server, and compares it with the stored one.
pub fn check(slot: Slot, tree: &Tree) {
    for quota in PATHS {
        let has_limits = tree.node(&limits_path(quota)).is_some();
        let Some(stats) = tree.node(&stats_path(quota)).filter(|_| has_limits) else { continue };
        let mut counted = Amount { count: 0, bytes: 0 };
        let mut stack = vec![quota.to_owned()];
        while let Some(path) = stack.pop() {
            let Some(node) = tree.node(&path) else { continue };
            counted.count += 1;
            counted.bytes += node.data().map_or(0, |data| data.len() as i64);
            stack.extend(node.children().map(|name| format!("{path}/{name}")));
        }
        let stored = String::from_utf8_lossy(stats.data().unwrap_or_default()).into_owned();
        assert!(
            stored == counted.to_string(),
            "quotas: at {} {slot:?} stores {stored} for {quota}, and has {counted}",
            tree.zxid()
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::SessionId;
    use quorate_core::proto::Acl;
    use quorate_core::tree::{CreateKind, CreateTxn, Txn, TxnBody, TxnHeader};

    #[test]
    fn hard_limits_round_trip() {
        let text = hard_limits(Amount { count: 6, bytes: 90 });
        assert_eq!((number(&text, "countHardLimit"), number(&text, "byteHardLimit")), (Some(6), Some(90)));
        assert_eq!(
            (number(&text, "count"), number(&text, "bytes"), number(&text, "other")),
            (Some(-1), Some(-1), None)
        );
    }

    #[test]
    #[should_panic(expected = "stores count=1,bytes=0 for /u, and has count=2,bytes=0")]
    fn wrong_usage_is_detected() {
        let mut tree = Tree::new();
        // The usage is stored before there are limits, so that the node created in between is missing.
        let paths =
            ["/u".to_owned(), format!("{QUOTA}{HARD}"), stats_path(HARD), "/u/a".into(), limits_path(HARD)];
        for (zxid, path) in (1..).zip(paths) {
            let header = TxnHeader { session: SessionId(1), cxid: 1, zxid: Zxid(zxid), time: 1 };
            let kind = CreateKind::Create { ephemeral: false };
            let create = CreateTxn { path, data: None, acl: Acl::open(), kind, parent_cversion: zxid as i32 };
            tree.apply(&Txn { header, body: TxnBody::Create(create), digest: None });
        }
        check(Slot(0), &tree);
    }
}
