//! Requests of a test to a cluster, and the conditions that it waits for.
//!
//! In: writes, reconfigs, transfers of leadership. Out: whether all servers are in sync.
//!
//! See also: faults (`scenarios`, `random`).

use super::*;
use crate::{ReconfigError, TransferError};

impl World {
    pub(super) fn zab(&mut self, node: ServerId) -> &mut Zab {
        self.nodes.get_mut(&node).and_then(|n| n.zab.as_mut()).expect("it is up")
    }

    pub(super) fn is_up(&self, node: ServerId) -> bool {
        self.nodes[&node].zab.is_some()
    }

    /// The leader of the newest epoch; `None` if it is down or has stepped down.
    pub(super) fn leader(&self) -> Option<ServerId> {
        let (epoch, node) = self.leaders.iter().next_back()?;
        (self.is_up(*node) && self.nodes[node].status == ServerState::Leading(*epoch)).then_some(*node)
    }

    pub(super) fn propose_at(&mut self, node: ServerId, kind: i32, body: &[u8]) -> Option<Zxid> {
        let now = self.clock();
        let zxid = self.zab(node).next_zxid()?;
        self.zab(node).propose(now, Proposal { zxid, txn: txn(zxid, kind, body) });
        Some(zxid)
    }

    /// Proposes a write on the leader. Returns its zxid, or `None` without a leader.
    pub(super) fn propose(&mut self) -> Option<Zxid> {
        let leader = self.leader()?;
        self.proposed += 1;
        let body = self.proposed.to_be_bytes();
        let zxid = self.propose_at(leader, 5, &body);
        self.perform(leader);
        zxid
    }

    /// Proposes a reconfig on the leader. Returns its zxid, or why it was refused.
    pub(super) fn reconfigure(&mut self, change: &ReconfigChange) -> Result<Zxid, ReconfigError> {
        let Some(leader) = self.leader() else { return Err(ReconfigError::NotLeading) };
        let ensemble = self.zab(leader).check_reconfig(change, Zxid::NONE)?;
        let mut body = Writer::new();
        body.string("/zookeeper/config").string(&ensemble.to_string()).i32(-1);
        let zxid = self.propose_at(leader, 16, &body.finish()).expect("the check found a next zxid");
        self.perform(leader);
        Ok(zxid)
    }

    pub(super) fn transfer(&mut self, to: ServerId) -> Result<(), TransferError> {
        let Some(leader) = self.leader() else { return Err(TransferError::NotLeading) };
        let now = self.clock();
        let result = self.zab(leader).transfer(now, to);
        self.perform(leader);
        result
    }

    /// Writes the durable part of a server's tree as a snapshot, and removes the log up to it.
    pub(super) fn snapshot(&mut self, node: ServerId) {
        let n = self.nodes.get_mut(&node).expect("a node");
        let tree = n.tree.iter().take_while(|(zxid, _)| n.disk.holds(*zxid)).cloned().collect();
        n.disk.take_snapshot(tree);
    }

    /// Whether these servers have delivered every committed txn, and serve clients.
    pub(super) fn are_level(&self, nodes: &[i64]) -> bool {
        nodes.iter().all(|n| {
            let node = &self.nodes[&id(*n)];
            let serves = !matches!(
                node.status,
                ServerState::Looking | ServerState::Discovering | ServerState::Joining(_)
            );
            node.zab.is_some() && serves && node.tree.len() == self.canon.len()
        })
    }

    pub(super) fn may_propose(&self) -> bool {
        let leader = self.leader().and_then(|leader| self.nodes[&leader].zab.as_ref());
        leader.is_some_and(|zab| zab.next_zxid().is_some())
    }

    /// Waits until there is a leader, and a new write has reached all of `nodes`. Returns how long that took, in ms.
    pub(super) fn settle(&mut self, nodes: &[i64], limit: u64) -> u64 {
        let start = self.now;
        let before = self.canon.len();
        let mut asked = None;
        while self.canon.len() == before || !self.may_propose() || !self.are_level(nodes) {
            assert!(self.now < start + limit, "not within {limit} ms:\n{}", self.trace.join("\n"));
            // A write may be lost with its leader, so every new leader gets another one.
            if asked != self.leader() && self.propose().is_some() {
                asked = self.leader();
            }
            self.run(STEP);
        }
        self.now - start
    }

    pub(super) fn payload_is_committed(&self, payload: &Bytes) -> bool {
        self.canon.iter().any(|(_, txn)| txn == payload)
    }
}
