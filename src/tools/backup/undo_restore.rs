//! Brings back the data that a restore has replaced on a stopped server.
//!
//! See also: the files, and why members differ from standalone servers (`storage::undo_restore`).

use std::fmt;
use std::sync::Arc;

use quorate_base::{Branch, DroppedZxids, Epoch, LineageId, Origin};
use quorate_core::tree::{Tree, Txn};
use quorate_storage::restore::{BackupInfo, restore};
use quorate_storage::undo_restore::{UndoJournal, UndoRequest, exchange, read_old};
use quorate_storage::{Error, FileSystem, Layout};

use quorate_api::date::compact;

/// An undo that is checked, and not yet applied. It displays as the data that comes back.
pub struct RestoreUndo {
    /// The N of the files `replaced-N.*` that come back.
    pub copy: u32,
    /// The N that the present files get.
    pub kept_as: u32,
    /// The lineage that a member gets back, if it is known. Unlike `copy`, it is the same on all members.
    pub lineage: Option<LineageId>,
    layout: Layout,
    request: UndoRequest,
    /// `None` if an interrupted run has checked it.
    tree: Option<Tree>,
    /// The zxids that the old history has left out.
    dropped: DroppedZxids,
}

impl RestoreUndo {
    /// Reads the old data. Changes nothing.
    pub fn prepare(layout: &Layout, request: UndoRequest) -> Result<RestoreUndo, Error> {
        let (copy, kept_as, lineage, tree, dropped) = match UndoJournal::find(&FileSystem, layout)? {
            Some(journal) if request.copy.is_none_or(|copy| copy == journal.copy) => {
                (journal.copy, journal.kept_as, None, None, DroppedZxids::default())
            }
            Some(_) | None => {
                let mut old = read_old(&FileSystem, layout, request, &Tree::contents())?;
                let lineage = old.lineage().filter(|_| request.has_peers).map(|lineage| lineage.id);
                let dropped = old.dropped().clone();
                for (_, txn) in old.txns {
                    old.tree.apply(&Txn::decode(txn).expect("txns are validated when they are read"));
                }
                (old.copy, old.kept_as, lineage, Some(old.tree), dropped)
            }
        };
        Ok(RestoreUndo { copy, kept_as, lineage, layout: layout.clone(), request, tree, dropped })
    }

    /// Returns whether this only completes an earlier run.
    pub fn is_interrupted(&self) -> bool {
        self.tree.is_none()
    }

    pub fn apply(self) -> Result<(), Error> {
        let Some(tree) = self.tree.filter(|_| !self.request.has_peers) else {
            return exchange(&FileSystem, &self.layout, self.request.copy, &Tree::contents());
        };

        // With the origin of a restore, a repeated command would undo this one.
        let (image, last) = (tree.image(), tree.zxid());
        let (digest, origin) = (image.digest(), Origin::Recovery(Branch { predecessor: None, zxid: last }));
        let info =
            BackupInfo { digest, saved_digest: digest, last, epoch: None, epoch_min: Epoch(0), origin };
        restore(Arc::new(FileSystem), &self.layout, info, &self.dropped, |out| image.write_body(out))
            .map(drop)
    }
}

impl fmt::Display for RestoreUndo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the data of replaced-{}.*", self.copy)?;
        let Some(tree) = &self.tree else { return Ok(()) };
        write!(f, ": {} nodes, up to {}", tree.node_count(), tree.zxid())?;
        tree.last_txn_ms().map_or(Ok(()), |time| write!(f, " of {}", compact(time)))
    }
}
