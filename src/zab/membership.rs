//! The committed and the proposed membership, which determine whose votes and acknowledgements count.
//!
//! Invariants:
//! * a proposed membership is newer than the committed one;
//! * with `reconfigEnabled=false` only the configuration file counts, and memberships from other servers are ignored.
//!
//! See also: when a membership is proposed or committed (`leader`, `follower`).

use std::collections::BTreeSet;

use crate::codec::packet::Proposal;
use quorate_base::wire::Reader;
use quorate_base::{EnsembleConfig, ServerId, Write, Zxid};

/// The type of a reconfig's txn, which follows the header.
const RECONFIG: i32 = 16;
const HEADER_BYTES: usize = 28;

/// Whether memberships may change while the ensemble runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reconfig {
    /// `reconfigEnabled=true`.
    Enabled,
    /// `reconfigEnabled=false`: a change requires new configuration files.
    Disabled,
}

/// The committed membership, and a proposed one.
#[derive(Clone, Debug)]
pub(super) struct Membership {
    current: EnsembleConfig,
    proposed: Option<EnsembleConfig>,
    reconfig: Reconfig,
    /// Whether a committed membership is known to have shared no server with an earlier one.
    was_exchanged: bool,
}

impl Membership {
    pub(super) fn new(
        current: EnsembleConfig,
        proposed: Option<EnsembleConfig>,
        reconfig: Reconfig,
    ) -> Membership {
        let mut membership = Membership { current, proposed: None, reconfig, was_exchanged: false };
        if let Some(proposed) = proposed {
            membership.propose(proposed);
        }
        membership
    }

    /// The committed membership.
    pub(super) fn current(&self) -> &EnsembleConfig {
        &self.current
    }

    /// The proposed membership that is not committed yet; `None` if there is none.
    pub(super) fn proposed(&self) -> Option<&EnsembleConfig> {
        self.proposed.as_ref()
    }

    /// The newest known membership, committed or proposed.
    pub(super) fn last_seen(&self) -> &EnsembleConfig {
        self.proposed.as_ref().unwrap_or(&self.current)
    }

    /// All servers with a vote in either membership.
    pub(super) fn voters(&self) -> BTreeSet<ServerId> {
        let proposed = self.proposed.iter().flat_map(EnsembleConfig::voters);
        self.current.voters().chain(proposed).map(|member| member.id).collect()
    }

    /// Whether a server has a vote in either membership.
    pub(super) fn is_voter(&self, id: ServerId) -> bool {
        self.current.is_voter(id) || self.proposed.as_ref().is_some_and(|proposed| proposed.is_voter(id))
    }

    /// Whether an exchange of all members, committed or proposed, leaves this server out.
    pub(super) fn is_replaced_in_exchange(&self, id: ServerId) -> bool {
        let is_proposed =
            self.proposed.as_ref().is_some_and(|proposed| are_disjoint(&self.current, proposed));
        (self.was_exchanged || is_proposed) && !self.last_seen().members.contains_key(&id)
    }

    /// Compares the committed membership with an earlier one.
    pub(super) fn record_predecessor(&mut self, earlier: &EnsembleConfig) {
        self.was_exchanged |= are_disjoint(earlier, &self.current);
    }

    /// Whether these servers are a quorum of the committed membership, and also of a proposed one: it may be committed
    /// without this server's knowledge, and then the others count by it.
    pub(super) fn is_quorum(&self, present: &BTreeSet<ServerId>) -> bool {
        self.current.is_quorum(present)
            && self.proposed.as_ref().is_none_or(|proposed| proposed.is_quorum(present))
    }

    /// Whether these servers are a quorum of the committed or of the proposed membership.
    pub(super) fn is_quorum_of_either(&self, present: &BTreeSet<ServerId>) -> bool {
        self.current.is_quorum(present)
            || self.proposed.as_ref().is_some_and(|proposed| proposed.is_quorum(present))
    }

    /// Whether these acknowledgements commit the txn. From a reconfig on, a quorum of the proposed membership is
    /// needed, too.
    pub(super) fn may_commit(&self, zxid: Zxid, acks: &BTreeSet<ServerId>) -> bool {
        let proposed = self.proposed.as_ref().filter(|proposed| proposed.version <= zxid);
        self.current.is_quorum(acks) && proposed.is_none_or(|proposed| proposed.is_quorum(acks))
    }

    /// Records a proposed membership; `false` if it is not newer than the committed one.
    pub(super) fn propose(&mut self, ensemble: EnsembleConfig) -> bool {
        let is_newer = self.reconfig == Reconfig::Enabled && ensemble.version > self.current.version;
        if is_newer {
            self.proposed = Some(ensemble);
        }
        is_newer
    }

    /// Removes the proposed membership. Returns whether there was one.
    pub(super) fn withdraw(&mut self) -> bool {
        self.proposed.take().is_some()
    }

    /// Replaces the committed membership; `false` if the new one is not newer.
    pub(super) fn activate(&mut self, ensemble: EnsembleConfig) -> bool {
        let is_newer = self.reconfig == Reconfig::Enabled && ensemble.version > self.current.version;
        if is_newer {
            self.proposed = self.proposed.take().filter(|proposed| proposed.version > ensemble.version);
            let earlier = std::mem::replace(&mut self.current, ensemble);
            self.record_predecessor(&earlier);
        }
        is_newer
    }

    /// Whether memberships may change while the ensemble runs.
    pub(super) fn reconfig(&self) -> Reconfig {
        self.reconfig
    }

    /// The write that stores both memberships.
    pub(super) fn write(&self) -> Write {
        let proposed = self.proposed.as_ref().map(EnsembleConfig::to_string);
        Write::Ensemble { current: self.current.to_string(), proposed }
    }
}

fn are_disjoint(one: &EnsembleConfig, other: &EnsembleConfig) -> bool {
    one.members.keys().all(|id| !other.members.contains_key(id))
}

/// Whether a txn changes the membership.
pub(super) fn is_reconfig(proposal: &Proposal) -> bool {
    proposal.txn.get(HEADER_BYTES..HEADER_BYTES + 4) == Some(&RECONFIG.to_be_bytes())
}

/// The membership in a reconfig txn; `None` for other txns.
pub(super) fn membership_of(proposal: &Proposal) -> Option<EnsembleConfig> {
    let (_, mut body) = is_reconfig(proposal).then(|| txn_body(proposal))??;
    body.string("path").ok()?;
    let text = body.string("data").ok()??;
    EnsembleConfig::parse(&text).ok()
}

/// The type of a txn, and a reader of its body. The protocol decodes only reconfigs and the txn that promotes standbys.
pub(super) fn txn_body(proposal: &Proposal) -> Option<(i32, Reader)> {
    let mut reader = Reader::new(proposal.txn.slice(HEADER_BYTES.min(proposal.txn.len())..));
    Some((reader.i32("type").ok()?, reader))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::wire::Writer;

    fn ensemble(voters: &[i64], version: i64) -> EnsembleConfig {
        let lines: String = voters.iter().map(|id| format!("server.{id}=h{id}:1:2\n")).collect();
        EnsembleConfig::parse(&format!("{lines}version={version:x}")).expect("good")
    }

    fn set(ids: &[i64]) -> BTreeSet<ServerId> {
        ids.iter().map(|id| ServerId(*id)).collect()
    }

    #[test]
    fn pending_reconfig_needs_a_quorum_of_both_memberships() {
        let mut membership = Membership::new(ensemble(&[1], 0), None, Reconfig::Enabled);
        assert!(membership.propose(ensemble(&[1, 2, 3], 7)));
        assert_eq!(membership.voters(), set(&[1, 2, 3]));
        assert!(membership.may_commit(Zxid(6), &set(&[1])));
        assert!(
            !membership.may_commit(Zxid(7), &set(&[1])) && !membership.may_commit(Zxid(7), &set(&[2, 3]))
        );
        assert!(membership.may_commit(Zxid(8), &set(&[1, 3])));
        assert!(membership.activate(ensemble(&[1, 2, 3], 7)) && membership.proposed().is_none());
        assert!(!membership.activate(ensemble(&[1], 5)) && !membership.propose(ensemble(&[1], 7)));
    }

    #[test]
    fn only_an_exchange_of_all_members_counts_as_one() {
        for (next, is_exchange) in [([2, 3, 4], false), ([4, 5, 6], true)] {
            let mut membership = Membership::new(ensemble(&[1, 2, 3], 0), None, Reconfig::Enabled);
            membership.propose(ensemble(&next, 7));
            assert_eq!(membership.is_replaced_in_exchange(ServerId(1)), is_exchange);
            membership.activate(ensemble(&next, 7));
            membership.activate(ensemble(&[4, 5], 8));
            assert_eq!(membership.is_replaced_in_exchange(ServerId(1)), is_exchange);
            assert!(!membership.is_replaced_in_exchange(ServerId(4)));
        }
    }

    #[test]
    fn foreign_membership_is_ignored_without_reconfig() {
        let mut membership = Membership::new(ensemble(&[1], 0), Some(ensemble(&[2], 5)), Reconfig::Disabled);
        assert!(!membership.propose(ensemble(&[2], 7)) && !membership.activate(ensemble(&[2], 7)));
        assert_eq!(membership.last_seen(), &ensemble(&[1], 0));
    }

    #[test]
    fn reconfig_txn_is_recognized_by_type() {
        let mut txn = Writer::new();
        txn.i64(1).i32(2).i64(7).i64(0).i32(16).string("/zookeeper/config");
        txn.string(&ensemble(&[4], 7).to_string()).i32(-1);
        let mut proposal = Proposal { zxid: Zxid(7), txn: txn.finish() };
        assert_eq!(membership_of(&proposal), Some(ensemble(&[4], 7)));
        let mut other = Writer::new();
        other.i64(1).i32(2).i64(7).i64(0).i32(5).string("/a").string("version=1").i32(-1);
        proposal.txn = other.finish();
        assert_eq!(membership_of(&proposal), None);
    }
}
