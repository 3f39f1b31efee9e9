//! Histories: what holds in runs with two ensembles, recoveries and restores, where no single history is committed.
//!
//! In: proposals, and the summary and the tree of each server. Out: a panic if one of the invariants is violated.
//!
//! Invariants:
//! * a zxid names one txn, in all ensembles;
//! * a served tree is the right one: it has as many nodes as the txns that lead to its zxid have created, and the digest of
//!   every other tree there;
//! * an ensemble never has two leaders that acknowledge: nothing commits that was proposed after a later leader's commit.
//!
//! See also: acknowledged writes (`writer`), runs with one history (the other invariants).

use std::collections::BTreeMap;

use quorate_base::{Epoch, Zxid};
use quorate_core::tree::Tree;

use super::ServerEvent;
use crate::network::Slot;
use crate::observations::{LoggedTxn, Observations};
use crate::wire::{self, Change};

/// A proposed txn.
#[derive(Clone, Copy, Debug)]
struct Proposal {
    hash: u64,
    /// The ensemble of its leader: 0 for the source, 1 for the standbys.
    ensemble: usize,
    /// The number of its leader's term, and the highest one of its ensemble that had committed before it was proposed.
    term: usize,
    committed_term: usize,
}

/// The tree at a zxid.
#[derive(Clone, Copy, Debug)]
struct RightTree {
    node_count: usize,
    /// `None` until a server has served it.
    digest: Option<u64>,
}

/// The txns of all histories.
#[derive(Clone, Default)]
pub struct Histories {
    /// The first slot of the standbys.
    first_standby: usize,
    /// The first slot that is checked.
    first_checked: usize,
    proposals: BTreeMap<Zxid, Proposal>,
    trees: BTreeMap<Zxid, RightTree>,
    /// The leaders, in the order of their first proposals.
    terms: Vec<(Slot, Epoch)>,
    /// The highest term that has committed, by ensemble.
    committed_terms: [usize; 2],
}

impl Histories {
    pub fn new(first_standby: usize) -> Histories {
        Histories { first_standby, ..Histories::default() }
    }

    /// Stops checking the source, since an ensemble that has lost its disks uses their zxids again.
    pub fn ignore_source(&mut self) {
        self.first_checked = self.first_standby;
    }

    /// Checks a proposal, or a delivered txn.
    pub fn check(&mut self, observed: &Observations, slot: Slot, event: &ServerEvent<'_>) {
        if slot.0 < self.first_checked {
            return;
        }
        if let ServerEvent::Proposed(logged) = event {
            self.on_proposed(slot, observed.server(slot).written.last(), logged);
        }
        if let ServerEvent::Stepped(summary, _) = event
            && summary.leads() == Some(summary.delivered.epoch())
            && let Some(proposal) = self.proposals.get(&summary.delivered)
        {
            assert!(
                proposal.term >= proposal.committed_term,
                "leadership: {slot:?} commits {}, which it proposed after a commit of {:?}",
                summary.delivered,
                self.terms[proposal.committed_term]
            );
            let committed = &mut self.committed_terms[proposal.ensemble];
            *committed = proposal.term.max(*committed);
        }
    }

    fn on_proposed(&mut self, slot: Slot, previous: Zxid, logged: &LoggedTxn) {
        let leader = (slot, logged.zxid.epoch());
        let term = self.terms.iter().rposition(|known| *known == leader).unwrap_or_else(|| {
            self.terms.push(leader);
            self.terms.len() - 1
        });
        let ensemble = usize::from(slot.0 >= self.first_standby);
        let committed_term = self.committed_terms[ensemble];
        let proposal = Proposal { hash: logged.hash, ensemble, term, committed_term };
        let known = self.proposals.entry(logged.zxid).or_insert(proposal);
        assert!(known.hash == logged.hash, "epochs: two txns are {}", logged.zxid);

        // Writers only create nodes.
        let is_create = |change: &Change| matches!(change, Change::Create { .. });
        let created = match wire::txn(logged.txn.clone()).expect("a proposal can be read").change {
            Change::Multi(parts) => parts.iter().filter(|part| is_create(part)).count(),
            change => usize::from(is_create(&change)),
        };
        if let Some(before) = self.trees.get(&previous) {
            self.trees
                .insert(logged.zxid, RightTree { node_count: before.node_count + created, digest: None });
        }
    }

    /// Checks the tree of a server that serves. A history begins with the first tree that is served at an unknown zxid.
    pub fn on_served(&mut self, slot: Slot, tree: &Tree) {
        if slot.0 < self.first_checked {
            return;
        }
        let (zxid, node_count, digest) = (tree.zxid(), tree.node_count(), tree.digest());
        let right = self.trees.entry(zxid).or_insert(RightTree { node_count, digest: None });
        assert!(
            right.node_count == node_count && *right.digest.get_or_insert(digest) == digest,
            "digests: at {zxid} {slot:?} serves {node_count} nodes with digest {digest}, and the right tree is {right:?}"
        );
    }
}
