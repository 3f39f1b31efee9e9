//! The protocol's invariants, checked at each promise, each election and each delivery.
//!
//! In: the packets, states and deliveries of a server. Out: nothing, or a failed test.
//!
//! See also: the simulated ensemble (`tests`).

use super::*;

impl World {
    /// Checks that a packet promises only what is durable on the sender's disk.
    pub(super) fn check_promise(&self, node: ServerId, packet: &Packet) {
        let disk = &self.nodes[&node].disk;
        match packet {
            Packet::AckEpoch { current, last } => {
                assert!(current.is_none_or(|current| current == disk.epochs.current), "s{node}: {packet:?}");
                let may_vote = disk.state.condition.is_complete() && disk.last() > Zxid::ZERO;
                assert!(*last == disk.last() || *last == Zxid::NONE && !may_vote, "s{node}: {packet:?}");
            }
            Packet::LeaderInfo { epoch, .. } => {
                assert_eq!(disk.epochs.accepted, *epoch, "s{node} promised its own epoch");
            }
            Packet::Ack(zxid) if zxid.counter() == 0 => {
                assert_eq!(disk.epochs.current, zxid.epoch(), "s{node} adopted the epoch");
            }
            Packet::Ack(zxid) => assert!(disk.holds(*zxid), "s{node} holds {zxid}"),
            _ => {}
        }
    }

    pub(super) fn on_status(&mut self, node: ServerId, status: ServerState) {
        if let ServerState::Leading(epoch) = status {
            self.elections += 1;
            let before = self.leaders.insert(epoch, node);
            assert!(before.is_none(), "epoch {epoch} is led by s{before:?} and s{node}");
            let tree = &self.nodes[&node].tree;
            let earlier = self.canon.iter().filter(|(zxid, _)| zxid.epoch() < epoch).count();
            assert!(
                tree.len() >= earlier,
                "s{node} leads epoch {epoch} without all that was committed before"
            );
        }
        let n = self.nodes.get_mut(&node).expect("a node");
        n.status = status;
        self.trace.push(format!("s{node} {}", shown(status)));
    }

    /// Checks a txn that a server delivers before its own disk has it. Each other server is compared with the first one.
    fn check_ahead_of_disk(&self, node: ServerId, proposal: &Proposal) {
        let (n, zxid) = (&self.nodes[&node], proposal.zxid);
        assert!(
            !crate::membership::is_reconfig(proposal),
            "s{node} delivers reconfig {zxid} before it is durable"
        );
        if n.tree.len() == self.canon.len() {
            let holders =
                self.nodes.iter().filter(|(_, it)| it.disk.holds(zxid)).map(|(id, _)| *id).collect();
            let ensemble = n.zab.as_ref().expect("it runs").ensemble();
            assert!(ensemble.is_quorum(&holders), "s{node} delivers {zxid}, which only {holders:?} have");
        }
    }

    pub(super) fn deliver(&mut self, node: ServerId, proposal: Proposal) {
        if !self.nodes[&node].disk.holds(proposal.zxid) {
            self.check_ahead_of_disk(node, &proposal);
        }
        let n = self.nodes.get_mut(&node).expect("a node");
        if matches!(n.status, ServerState::Leading(_)) {
            self.answered.insert(proposal.txn.clone());
        }
        n.tree.push((proposal.zxid, proposal.txn.clone()));
        if n.tree.len() > self.canon.len() {
            self.canon.push((proposal.zxid, proposal.txn));
        }
        self.check_prefix(node);
    }

    /// Agreement and total order: every tree is a prefix of the committed txns.
    pub(super) fn check_prefix(&self, node: ServerId) {
        let tree = &self.nodes[&node].tree;
        let at = tree.len();
        assert!(at <= self.canon.len(), "s{node} installed what nobody delivered");
        assert!(
            at == 0 || tree[at - 1] == self.canon[at - 1],
            "s{node} delivers another txn at {at}: {:?} instead of {:?}\n{}",
            tree[at - 1],
            self.canon[at - 1],
            self.trace.join("\n")
        );
    }
}
