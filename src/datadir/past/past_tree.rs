//! The tree as it was at a moment, from a snapshot and the txns after it.
//!
//! Invariants:
//! * a tree is returned only if no txn is missing. Its digest must agree with the last one in the txns, or, for a subtree
//!   alone, the zxids must have no gap;
//! * a running server builds only a small subtree. For more, it names and sends files, and the caller builds the tree.

use std::ops::ControlFlow;

use anyhow::{Context as _, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use quorate_base::{BodyStream, Zxid};
use quorate_core::tree::snapshot::subtree::Subtree;
use quorate_core::tree::{Tree, Txn};
use serde::{Deserialize, Serialize};

use super::time_search::txns_around;
use super::{LocalHistory, Moment, Reach};
use crate::snapshot::load;

/// Maximum size of a subtree that a running server builds.
const SUBTREE_BYTES_MAX: u64 = 8 << 20;

pub struct PastTree {
    /// It may have only the subtree that was asked for, and its ancestors.
    pub tree: Tree,
    /// The last txn in it.
    pub zxid: Zxid,
    pub reach: Reach,
}

/// The files of a server from which a past tree is built.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeRecipe {
    /// The last txn in the tree.
    #[serde(with = "quorate_api::inspection::hex")]
    pub zxid: i64,
    /// A snapshot and then logs, each with the number of bytes that are needed of it.
    pub files: Vec<(String, u64)>,
    /// Whether the digest of the next txn must show that none is missing before it. Its zxid cannot, if it begins an epoch.
    pub checks_next: bool,
    pub reach: Reach,
    /// The body of a snapshot with the subtree that was asked for, in Base64. With it, no file is needed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subtree: Option<String>,
}

impl TreeRecipe {
    /// Returns the subtree, if the server has sent it.
    pub fn decode_subtree(&self) -> anyhow::Result<Option<PastTree>> {
        let Some(text) = &self.subtree else { return Ok(None) };
        let (zxid, body) = (Zxid(self.zxid), bytes::Bytes::from(BASE64_STANDARD.decode(text)?));
        Ok(Some(PastTree { tree: Tree::from_body(zxid, body, None)?, zxid, reach: self.reach }))
    }
}

impl LocalHistory {
    /// Builds the tree of a moment.
    pub fn tree_at(&self, moment: Moment) -> anyhow::Result<PastTree> {
        self.subtree_at(moment, "/")
    }

    /// Like [`tree_at`](Self::tree_at), but accepts a time that is ambiguous only for nodes outside the subtree `top`.
    pub fn subtree_at(&self, moment: Moment, top: &str) -> anyhow::Result<PastTree> {
        self.build(&self.subtree_recipe(moment, top, None, None)?)
    }

    /// Returns the oldest moment whose tree can be built.
    pub fn reach(&self) -> anyhow::Result<Reach> {
        let files = self.files()?;
        let oldest =
            files.oldest_snapshot().with_context(|| format!("no snapshot in {}", self.data_dir.display()))?;
        Ok(Reach { zxid: oldest.0, time_ms: files.first_from(oldest)?.map(|txn| txn.time_ms) })
    }

    /// Finds the files for [`subtree_at`](Self::subtree_at). A running server names the last txn that it has `applied`,
    /// and the time by its caller's clock.
    pub fn subtree_recipe(
        &self,
        moment: Moment,
        top: &str,
        applied: Option<Zxid>,
        caller_ms: Option<i64>,
    ) -> anyhow::Result<TreeRecipe> {
        let (files, reach) = (self.files()?, self.reach()?);
        let too_old = || format!("cannot go back to {moment}: {reach}");
        let (zxid, next) = match moment {
            Moment::Time(time) => {
                txns_around(&files, &self.log_times, time, top, applied, caller_ms)?.with_context(too_old)?
            }
            Moment::Zxid(zxid) => {
                ensure!(zxid.0 >= reach.zxid, too_old());
                let is_logged = files.first_from(zxid)?.is_some_and(|txn| txn.zxid == zxid);
                let is_applied = applied.is_none_or(|applied| zxid <= applied);
                ensure!(
                    is_applied && (is_logged || files.has_snapshot(zxid)),
                    "no txn {moment} in the log; {reach}"
                );
                (zxid, None)
            }
        };

        let files = files.files_for(zxid, next.unwrap_or(zxid))?.with_context(too_old)?;
        Ok(TreeRecipe { zxid: zxid.0, files, checks_next: next.is_some(), reach, subtree: None })
    }

    /// Returns a value for [`TreeRecipe::subtree`]; `None` if the subtree is large, or only the whole tree's digest can show
    /// that it is right. That is so after a change of the epoch, which may hide missing txns.
    pub fn encode_subtree(&self, recipe: &TreeRecipe, top: &str) -> anyhow::Result<Option<String>> {
        let (files, zxid) = (self.files()?, Zxid(recipe.zxid));
        if recipe.checks_next && files.first_from(zxid.next())?.is_none_or(|next| next.zxid != zxid.next()) {
            return Ok(None);
        }

        // A snapshot of ZooKeeper may have a part of the next txn without saying so, so that one must be applied.
        let load = |base: Zxid, body: BodyStream<'_>| {
            let is_usable = base < zxid && base.epoch() == zxid.epoch();
            is_usable.then(|| Subtree::load(base, body, top, SUBTREE_BYTES_MAX))?
        };
        let Some((name, _)) = recipe.files.first() else { return Ok(None) };
        let mut subtree = files.stream_exact_snapshot(name, load)?.flatten();
        let Some(base) = subtree.as_ref().map(|subtree| subtree.tree().zxid()) else { return Ok(None) };

        files.visit_from(base.next(), |logged| {
            subtree = subtree.take().and_then(|subtree| subtree.apply(Txn::decode(logged.bytes).ok()?));
            if subtree.is_some() && logged.zxid < zxid {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        let subtree = subtree.filter(|subtree| subtree.tree().zxid() == zxid);
        Ok(subtree.map(|subtree| BASE64_STANDARD.encode(subtree.tree().image().to_body())))
    }

    /// Builds a tree from the files in these directories.
    pub fn build(&self, recipe: &TreeRecipe) -> anyhow::Result<PastTree> {
        let (files, zxid) = (self.files()?, Zxid(recipe.zxid));
        let snapshot = recipe.files.first().and_then(|(name, _)| files.find(name));
        let mut tree = load(snapshot.context("the snapshot was purged meanwhile")?)?.tree;

        // The txns carry digests of the tree, so a txn that is missing in between shows as a mismatch. Unlike an
        // error of ZooKeeper, that lasts.
        let mut is_exact = true;
        files.visit_from(tree.zxid().next(), |logged| {
            let follows = logged.zxid <= zxid && tree.zxid().may_precede(logged.zxid);
            let Some(txn) = Txn::decode(logged.bytes).ok().filter(|_| follows) else {
                return ControlFlow::Break(());
            };
            is_exact = tree.apply(&txn).mismatch.is_none() && (is_exact || tree.mismatch_since().is_none());
            ControlFlow::Continue(())
        })?;

        // If txns are missing right after `zxid`, the tree may be older than the moment. The digest of the next txn
        // shows that.
        if recipe.checks_next && is_exact {
            let next = files.first_from(zxid.next())?.and_then(|next| Txn::decode(next.bytes).ok());
            is_exact = next.is_some_and(|next| tree.clone().apply(&next).mismatch.is_none());
        }

        if !is_exact || tree.zxid() != zxid {
            bail!(
                "cannot build the tree of {zxid}: txns near {} are missing or damaged; try another member",
                tree.zxid()
            );
        }
        Ok(PastTree { tree, zxid, reach: recipe.reach })
    }
}
