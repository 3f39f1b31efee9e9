//! The tree as it was at a moment, from a snapshot and the txns after it.
//!
//! Invariants:
//! * a tree is returned only if no txn is missing, and its digests agree with those in the txns;
//! * a running server only names and sends files: the tree is built by whoever asks for it.

use std::ops::ControlFlow;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use quorate_base::Zxid;
use quorate_core::tree::{Tree, Txn};
use quorate_storage::past::PastFiles;
use serde::{Deserialize, Serialize};

use super::{LocalHistory, Moment, Reach};
use crate::snapshot::load;

pub struct PastTree {
    pub tree: Tree,
    /// The last txn in it.
    pub zxid: Zxid,
    pub reach: Reach,
}

/// The files of a server from which a past tree is built.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeRecipe {
    /// The last txn in the tree.
    #[serde(with = "super::hex")]
    pub zxid: i64,
    /// A snapshot and then logs, each with the number of bytes that are needed of it.
    pub files: Vec<(String, u64)>,
    pub reach: Reach,
}

impl LocalHistory {
    /// Builds the tree of a moment.
    pub fn tree_at(&self, moment: Moment) -> anyhow::Result<PastTree> {
        self.build(&self.recipe(moment, Zxid(i64::MAX))?)
    }

    /// Returns the oldest moment whose tree can be built.
    pub fn reach(&self) -> anyhow::Result<Reach> {
        let files = self.files()?;
        let oldest =
            files.oldest_snapshot().with_context(|| format!("no snapshot in {}", self.data_dir.display()))?;
        Ok(Reach { zxid: oldest.0, time_ms: files.first_from(oldest)?.map(|txn| txn.time_ms) })
    }

    /// Finds the files for the tree of a moment. Txns after `committed` do not count.
    pub fn recipe(&self, moment: Moment, committed: Zxid) -> anyhow::Result<TreeRecipe> {
        let (files, reach) = (self.files()?, self.reach()?);
        let too_old = || format!("cannot go back to {moment}: {reach}");
        let zxid = match moment {
            Moment::Time(time) => last_txn_until(&files, time, committed)?.with_context(too_old)?,
            Moment::Zxid(zxid) => {
                ensure!(zxid.0 >= reach.zxid, too_old());
                let is_logged = files.first_from(zxid)?.is_some_and(|txn| txn.zxid == zxid);
                ensure!(
                    zxid <= committed && (is_logged || zxid.0 == reach.zxid),
                    "no txn {moment} in the log; {reach}"
                );
                zxid
            }
        };

        let name = |path: &Path| path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let needed = files.files_for(zxid)?.with_context(too_old)?;
        let files = needed.iter().map(|(path, bytes)| (name(path), *bytes)).collect();
        Ok(TreeRecipe { zxid: zxid.0, files, reach })
    }

    /// Builds a tree from the files in these directories.
    pub(super) fn build(&self, recipe: &TreeRecipe) -> anyhow::Result<PastTree> {
        let (files, zxid) = (self.files()?, Zxid(recipe.zxid));
        let snapshot = recipe.files.first().and_then(|(name, _)| files.find(name));
        let mut tree = load(snapshot.context("the snapshot was purged meanwhile")?)?.tree;

        let mut is_exact = true;
        files.visit_from(tree.zxid().next(), |logged| {
            let is_next = logged.zxid <= zxid && tree.zxid().may_precede(logged.zxid);
            let Some(txn) = Txn::decode(logged.bytes).ok().filter(|_| is_next) else {
                return ControlFlow::Break(());
            };
            is_exact = tree.apply(&txn).mismatch.is_none();
            if is_exact { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;

        if !is_exact || tree.zxid() != zxid {
            bail!(
                "cannot build the tree of {zxid}: txns near {} are missing or damaged; try another member",
                tree.zxid()
            );
        }
        Ok(PastTree { tree, zxid, reach: recipe.reach })
    }
}

/// Returns the last txn before the first one that is later than `time_ms`.
fn last_txn_until(files: &PastFiles<'_>, time_ms: i64, committed: Zxid) -> anyhow::Result<Option<Zxid>> {
    let Some(start) = files.log_start_before(time_ms)? else { return Ok(None) };
    let (mut last, mut next) = (start, None);
    files.visit_from(start, |txn| {
        if txn.time_ms > time_ms {
            next = Some(txn.zxid);
            return ControlFlow::Break(());
        }
        last = txn.zxid;
        ControlFlow::Continue(())
    })?;

    // The missing txns may be older than that time.
    ensure!(
        next.is_none_or(|next| last.may_precede(next)),
        "txns after {last} are missing; try another member"
    );
    Ok(Some(last.min(committed)))
}
