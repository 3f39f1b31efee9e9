//! `quorate snapshot save --server`: a whole tree by the client protocol, from any server that speaks it.
//!
//! Invariants:
//! * the tree is read twice, and is refused unless both passes agree and no session owns a node;
//! * the copy begins in an epoch after the source's, since clients refuse a server that is behind what they have seen;
//! * no sequence number is given out twice.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use quorate_base::path::parent_of;
use quorate_base::wire::Writer;
use quorate_base::{Epoch, Zxid};
use quorate_core::proto::{Acl, Stat, StatPersisted};
use quorate_core::tree::Tree;

use crate::terminal::output::printable;
use quorate_tools::subtree::{Detail, Ensemble, KEEPER_PATH, Node, Walk, is_within, join, probe_counters};

/// The owner of a container in a snapshot, and in the stats of ClickHouse Keeper.
const CONTAINER: i64 = i64::MIN;
/// The id of the ACL that allows everything to everybody.
const OPEN_ACL: i64 = -1;
/// The nodes that every tree has.
const SYSTEM_PATHS: [&str; 3] = ["/zookeeper", "/zookeeper/quota", "/zookeeper/config"];
/// The highest upper bound that is taken for a counter. It leaves half of ClickHouse's block numbers, which end at
/// 999,999,999: beyond that, version 18.16 reports mutations as done too early, and crashes.
const BOUND_MAX: u32 = 500_000_000;
/// Number of parents that one session probes.
const PROBES_AT_ONCE: usize = 2_000;

/// How the sequence counters of ClickHouse Keeper are found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Counters {
    FromStats,
    /// By writing to the source.
    Probed,
}

/// The number that a sequential child got, and the `cversion` of its parent before that.
struct Probe {
    number: u32,
    cversion: i32,
}

/// Reads the tree of an ensemble whose application is stopped.
pub async fn read(ensemble: &Ensemble, method: Counters) -> anyhow::Result<Tree> {
    ensure!(
        ensemble.server_path("/") == "/",
        "a backup has the whole tree: remove the path from --server, or use the shell's export"
    );

    let mut walk = Walk::open(ensemble, "/", Detail::Stat).await?;
    let left_out = walk.detect_keeper().await?.map(|_| KEEPER_PATH);
    walk.close().await;
    left_out
        .iter()
        .for_each(|path| eprintln!("quorate: leaving out {path}, which belongs to ClickHouse Keeper"));

    let is_keeper = left_out.is_some();
    let probes =
        if is_keeper && method == Counters::Probed { probe(ensemble).await? } else { HashMap::new() };

    // A parent precedes its children in a snapshot, but its counter depends on their names.
    let mut counters: HashMap<String, u32> = HashMap::new();
    let first = visit(ensemble, left_out, Detail::Stat, |node| {
        if let Some(number) = sequence_number(node.name()) {
            let counter = counters.entry(parent_of(&node.path).to_owned()).or_default();
            *counter = (number + 1).max(*counter);
        }
        Ok(())
    });
    let first = first.await?;

    let mut body = SnapshotBody { counters, is_keeper, probes, ..SnapshotBody::default() };
    let second = visit(ensemble, left_out, Detail::All, |node| body.add(node)).await?;

    // A walk reads each node at another moment. Two equal passes show that the tree was at rest.
    ensure!(first == second, "the tree has changed while it was read; stop every program that writes to it");

    let epoch = body.newest.max(ensemble.last_zxid().await?).epoch();
    ensure!(epoch < Epoch::MAX, "the source's zxid is too high for a later one");
    Tree::from_body(Zxid::new(Epoch(epoch.0 + 1), 0), body.finish().finish(), None)
        .context("cannot build the tree")
}

/// Probes each node of a Keeper that has had children. The walk refuses a tree that is in use before the first write.
async fn probe(ensemble: &Ensemble) -> anyhow::Result<HashMap<String, Probe>> {
    let mut parents = Vec::new();
    let walk = visit(ensemble, Some(KEEPER_PATH), Detail::Stat, |node| {
        if node.stat.cversion != 0 && !SYSTEM_PATHS.contains(&node.path.as_str()) {
            parents.push((node.path.clone(), node.stat.cversion));
        }
        Ok(())
    });
    walk.await?;

    let mut probes = HashMap::new();
    for chunk in parents.chunks(PROBES_AT_ONCE) {
        let paths: Vec<&str> = chunk.iter().map(|(path, _)| path.as_str()).collect();
        for ((path, cversion), number) in chunk.iter().zip(probe_counters(ensemble, &paths).await?) {
            let Some(number) = number else {
                eprintln!("quorate: cannot probe {}; taking its cversion", printable(&join("/", path)));
                continue;
            };
            let number = u32::try_from(number).unwrap_or(u32::MAX);
            probes.insert(path.clone(), Probe { number, cversion: *cversion });
        }
    }
    Ok(probes)
}

/// Passes each node to `add`. Returns a hash of their paths and stats.
async fn visit(
    ensemble: &Ensemble,
    left_out: Option<&str>,
    detail: Detail,
    mut add: impl FnMut(&Node) -> anyhow::Result<()>,
) -> anyhow::Result<u64> {
    let (mut walk, mut hasher) = (Walk::open(ensemble, "/", detail).await?, DefaultHasher::new());
    let all = async {
        walk.detect_keeper().await?;
        while let Some(node) = walk.next().await? {
            // The membership is that of the source.
            if left_out.is_some_and(|top| is_within(&node.path, top)) || node.path == SYSTEM_PATHS[2] {
                continue;
            }

            let (Stat { czxid, mzxid, pzxid, cversion, aversion, .. }, path) =
                (node.stat, || printable(&join("/", &node.path)));
            ensure!(
                !node.is_unreadable,
                "no permission to read {}; pass the application's credential with --auth-file. With tenants, pass \
                 that of super, or use --admin",
                path()
            );
            ensure!(
                [0, CONTAINER].contains(&node.stat.ephemeral_owner),
                "{} is ephemeral; stop the application, and wait until its sessions have expired",
                path()
            );
            (&node.path, czxid.0, mzxid.0, pzxid.0, cversion, aversion).hash(&mut hasher);
            add(&node)?;
        }
        Ok(())
    };
    let result = all.await;
    walk.close().await;
    result.map(|()| hasher.finish())
}

/// Returns the number at the end of a name, if a sequential create may have appended it. One without a leading zero is
/// more likely a hash or a time.
fn sequence_number(name: &str) -> Option<u32> {
    let digits = &name[name.trim_end_matches(|char: char| char.is_ascii_digit()).len()..];
    digits.parse().ok().filter(|_| digits.len() == 10 && digits.starts_with('0'))
}

/// The ACLs and the nodes of a snapshot.
#[derive(Default)]
struct SnapshotBody {
    /// The lowest counter that the children of each parent allow.
    counters: HashMap<String, u32>,
    is_keeper: bool,
    probes: HashMap<String, Probe>,
    acls: HashMap<Arc<[Acl]>, i64>,
    nodes: Writer,
    system_paths: Vec<String>,
    newest: Zxid,
}

impl SnapshotBody {
    fn add(&mut self, node: &Node) -> anyhow::Result<()> {
        let path = || printable(&join("/", &node.path));
        let acl = match node.acl.as_ref().filter(|acl| !acl.is_empty()) {
            Some(acl) if acl.iter().any(quorate_tools::subtree::is_masked) => {
                bail!(
                    "the ACL of {} is hidden; pass the credential of its administrator with --auth-file",
                    path()
                )
            }
            Some(acl) => {
                let next = self.acls.len() as i64 + 1;
                *self.acls.entry(Arc::clone(acl)).or_insert(next)
            }
            None => OPEN_ACL,
        };

        // The servers' own nodes have children that no create has counted.
        let is_system = SYSTEM_PATHS.contains(&node.path.as_str());
        let counter = if is_system {
            0
        } else {
            self.counter(node)?.max(self.counters.remove(&node.path).unwrap_or(0))
        };
        self.system_paths.extend(is_system.then(|| node.path.clone()));

        let Stat { czxid, mzxid, ctime, mtime, version, aversion, ephemeral_owner, pzxid, .. } = node.stat;
        let cversion = i32::try_from(counter)
            .with_context(|| format!("the sequence counter of {} is too high", path()))?;
        self.newest = self.newest.max(mzxid).max(pzxid);
        self.nodes.string(&node.path).buffer(node.data.as_deref()).i64(acl);
        StatPersisted { czxid, mzxid, ctime, mtime, version, cversion, aversion, ephemeral_owner, pzxid }
            .encode(&mut self.nodes);
        Ok(())
    }

    /// Returns a number above all that the node has given out.
    fn counter(&self, node: &Node) -> anyhow::Result<u32> {
        if let Some(Probe { number, cversion }) = self.probes.get(&node.path) {
            // Each change since then may have been a create.
            return Ok(number.saturating_add(node.stat.cversion.wrapping_sub(*cversion).cast_unsigned()));
        }
        ensure!(
            !self.is_keeper || node.counter <= BOUND_MAX,
            "the sequence counter of {} may be as high as {}, which is too high for ClickHouse to continue from; pass \
             --probe-counters, which needs the permission to create a child there",
            printable(&join("/", &node.path)),
            node.counter
        );
        Ok(node.counter)
    }

    fn finish(mut self) -> Writer {
        let initial = Tree::new();
        for path in SYSTEM_PATHS.into_iter().filter(|path| !self.system_paths.iter().any(|seen| seen == path))
        {
            let node = initial.node(path).expect("a new tree has these nodes");
            let next = self.acls.len() as i64 + 1;
            let acl = *self.acls.entry(Arc::clone(node.acl())).or_insert(next);
            node.stat_persisted().encode(self.nodes.string(path).buffer(node.data()).i64(acl));
        }

        // No sessions, the ACLs, the nodes, and the path that marks the end.
        let mut body = Writer::new();
        body.count(0).count(self.acls.len());
        for (acl, id) in &self.acls {
            Acl::encode_list(acl, body.i64(*id));
        }
        body.raw(&self.nodes.bytes).string("/");
        body
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ten_digits_are_a_sequence_number() {
        assert_eq!(["log-0000000041", "0000000007"].map(sequence_number), [Some(41), Some(7)]);
        assert_eq!(["all_1_20000000041", "part-41", "t-1798370000", ""].map(sequence_number), [None; 4]);
    }
}
