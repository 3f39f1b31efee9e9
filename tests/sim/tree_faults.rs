//! Faults that change a tree in memory.
//!
//! Invariants:
//! * no two servers get the same change, since a quorum with one wrong tree overrules the right one;
//! * no client can read the change.
//!
//! See also: when they happen (`outages`), how they show (`invariants::digests`).

use bytes::Bytes;
use quorate_core::tree::Tree;

use crate::nemesis::Crash;
use crate::network::Slot;
use crate::queue::Micros;
use crate::world::{Repair, SimEvent, World};

/// The node that differs in a wrong tree. No client reads it, and no txn changes it.
const WRONG_NODE: &[u8] = b"\0\0\0\x0a/zookeeper";
/// Offset of the lowest byte of the node's `ctime` in a snapshot, from the end of its path: after empty data,
/// the ACL and two zxids.
const CTIME_END: usize = 4 + 8 + 2 * 8 + 7;
/// Duration of a restart that a process does by itself.
const RESTART_SPAN: Micros = Micros::of_ms(20);

/// How a tree is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TreeFault {
    /// A node differs, and the digest with it, as after a bug. Only the peers can show that.
    Diverged,
    /// A bit of a node has flipped, and the digest is still the right one. Only a copy shows that.
    Flipped,
    /// A txn has overwritten a node with a flipped bit: the nodes are right again, and the digest is wrong.
    Overwritten,
}

pub const TREE_FAULTS: [TreeFault; 3] = [TreeFault::Diverged, TreeFault::Flipped, TreeFault::Overwritten];

impl World {
    /// Returns whether a server has applied its whole log. A leader's other txns refer to positions in its tree.
    pub fn can_corrupt_tree(&self, slot: Slot) -> bool {
        let server = self.observed.server(slot);
        server.written.last() == server.delivered() && server.delivered().counter() > 0
    }

    /// Changes a tree in memory. A leader's next txns have the digests of the changed tree.
    pub fn corrupt_tree(&mut self, slot: Slot, fault: TreeFault) {
        let Some(running) = &mut self.servers[slot.0].running else { return };
        let delta = running.replica.service().tree.write(|tree| {
            let (right, changed) = (tree.digest(), with_other_time(tree, slot));
            let delta = changed.digest().wrapping_sub(right);
            assert!(delta != 0, "the digest does not notice the change");
            match fault {
                TreeFault::Diverged => *tree = changed,
                TreeFault::Flipped => {
                    *tree = changed;
                    tree.shift_digest(delta.wrapping_neg());
                }
                TreeFault::Overwritten => tree.shift_digest(delta),
            }
            tree.digest().wrapping_sub(right)
        });
        running.replica.shift_proposed_digest(delta);
        self.invariants.digests.on_wrong_tree(slot, delta);
    }

    /// Restarts a process that has found its tree corrupt, as a real server does.
    pub fn restart_if_corrupt(&mut self, slot: Slot) {
        if self.replica(slot).is_some_and(|replica| replica.needs_restart()) {
            assert!(
                self.invariants.digests.was_changed(slot),
                "digests: {slot:?} finds its tree corrupt, and no fault has changed it"
            );
            self.crash(slot, Crash::Kill);
            self.queue.after(RESTART_SPAN, SimEvent::Repair(Repair::Start(slot)));
        }
    }
}

/// Returns a copy of a tree in which one time differs, in another way for each slot.
fn with_other_time(tree: &Tree, slot: Slot) -> Tree {
    let mut body = tree.image().to_body().to_vec();
    let at = body.windows(WRONG_NODE.len()).position(|bytes| bytes == WRONG_NODE);
    body[at.expect("every tree has this node") + WRONG_NODE.len() + CTIME_END] ^= slot.0 as u8 + 1;
    let mut changed = Tree::from_body(tree.zxid(), Bytes::from(body), None).expect("only a time was changed");
    changed.begin_epoch(tree.last_processed().epoch());
    changed
}
