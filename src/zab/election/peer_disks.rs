//! What the peers have reported about their disks, and what follows from it: who is a stranger (`strangers`), and whether the
//! ensemble must recover (`recovery`).

mod recovery;
mod strangers;

use std::collections::BTreeSet;

use self::recovery::Recovery;
use self::strangers::PeerLineages;
use quorate_base::{Millis, ServerId};

/// How long a report counts. Every Quorate server that looks for a leader notifies the voters at least every two
/// seconds, and Apache ZooKeeper replies to each notification of a server without a vote.
const REPORT_MS: Millis = Millis(5_000);

#[derive(Debug, Default)]
pub(crate) struct PeerDisks {
    lineages: PeerLineages,
    recovery: Recovery,
    /// Peers that have connected before a round began, and have no report of this server yet.
    unreported: BTreeSet<ServerId>,
}

impl PeerDisks {
    pub(crate) fn defer_report(&mut self, peer: ServerId) {
        self.unreported.insert(peer);
    }

    pub(crate) fn take_unreported(&mut self) -> BTreeSet<ServerId> {
        std::mem::take(&mut self.unreported)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::ZabContext;
    use crate::election::vote::{Notification, PeerRole, PeerState, Vote};
    use crate::tests::at;
    use quorate_base::{Ancestors, DiskCondition, Epoch, Lineage, LineageId, Origin};

    fn server_with_lineage(id: u64) -> ZabContext {
        let mut ctx = ZabContext::with_voters(3);
        ctx.set_lineage(
            Some(Lineage { id: LineageId(id), epoch: Epoch(0), origin: Origin::Empty }),
            Ancestors::default(),
        );
        ctx
    }

    fn notification_of(sender: &ZabContext, state: PeerState) -> Notification {
        let (vote, report) =
            (Vote { leader: ServerId(2), ..sender.own_vote() }, Some(sender.own_report(PeerRole::Member)));
        Notification { state, vote, version: 2, config: None, history: None, report }
    }

    #[test]
    fn other_lineage_is_a_stranger_until_a_quorum_follows_it() {
        let (mut ctx, other) = (server_with_lineage(1), server_with_lineage(2));
        let leading = notification_of(&other, PeerState::Leading);
        assert!(PeerDisks::admit_notification(&mut ctx, ServerId(2), &leading));
        assert!(ctx.peers.is_stranger(&ctx, ServerId(2)));

        PeerDisks::admit_notification(&mut ctx, ServerId(3), &notification_of(&other, PeerState::Following));
        assert!(!ctx.peers.is_from_stranger(&ctx, &leading));

        ctx.clock.set(at(ctx.now().0 + 5_001));
        assert!(ctx.peers.is_from_stranger(&ctx, &leading), "the reports are too old");
    }

    #[test]
    fn mandate_needs_the_report_of_every_voter() {
        let (mut ctx, complete) = (server_with_lineage(1), server_with_lineage(1));
        ctx.give_up_vote(DiskCondition::Incomplete);
        ctx.peers.on_report(ctx.now(), ServerId(2), &notification_of(&complete, PeerState::Looking));
        assert_eq!(PeerDisks::assess_recovery(&mut ctx), None);
        assert_eq!(ctx.peers.missing_voters(), [ServerId(3)]);

        let incomplete = notification_of(&ctx, PeerState::Looking);
        ctx.peers.on_report(ctx.now(), ServerId(3), &incomplete);
        assert_eq!(PeerDisks::assess_recovery(&mut ctx).map(|vote| vote.leader), Some(ServerId(2)));
    }
}
