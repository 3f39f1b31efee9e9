//! Measures how long the steps of a txn's replication take, from its creation by the leader.
//!
//! In: the events, logged txns and committed zxid of each event loop iteration. Out: times in the statistics, in ms. As
//! in Apache ZooKeeper they are differences between the wall clocks of two servers.
//!
//! Invariants:
//! * txns that a learner gets during its synchronization are not timed, since they are old;
//! * all txns that one iteration logs are recorded together.
//!
//! See also: times of requests on this server (`stage_timer`), applying txns (`replica::reports::meters`).

use std::collections::VecDeque;
use std::sync::Arc;

use crate::report::stats::ServerStats;
use quorate_base::{Write, WriteSeq, Zxid};
use quorate_core::replica::event::Event;
use quorate_core::tree::Txn;
use quorate_zab::effects::ServerState;
use quorate_zab::packet::{Packet, Proposal};

/// Maximum number of pending txns of a leader, and of pending batches, that are timed. Further ones are not timed.
const TIMED_MAX: usize = 4096;

/// The txns that were submitted to the disk so far.
#[derive(Clone, Copy, Debug, Default)]
pub struct LoggedTxns {
    count: u64,
    last: Zxid,
    /// When the leader created the last one, in ms since 1970.
    made_at: i64,
}

impl LoggedTxns {
    /// Counts a write that is submitted to the disk.
    pub fn on_write(&mut self, write: &Write) {
        if let Write::Append { zxid, txn } = write {
            *self = LoggedTxns { count: self.count + 1, last: *zxid, made_at: Txn::time_of(txn) };
        }
    }
}

/// The writes of one event loop iteration.
#[derive(Clone, Copy, Debug)]
struct LoopBatch {
    /// The last write of the iteration.
    seq: WriteSeq,
    /// The txns of the iteration.
    logged: LoggedTxns,
}

/// Measures the steps of replication.
pub struct ReplicationTimer {
    stats: Arc<ServerStats>,
    /// On a follower: proposals without a commit, with the time when the leader created them.
    proposed: VecDeque<(Zxid, i64)>,
    /// Batches whose txns are not durable on this server.
    unsynced: VecDeque<LoopBatch>,
    /// On a leader: batches whose txns are not committed.
    uncommitted: VecDeque<LoopBatch>,
    logged: LoggedTxns,
    durable: WriteSeq,
}

impl ReplicationTimer {
    /// Creates a timer without pending txns.
    pub fn new(stats: Arc<ServerStats>) -> ReplicationTimer {
        ReplicationTimer {
            stats,
            proposed: VecDeque::new(),
            unsynced: VecDeque::new(),
            uncommitted: VecDeque::new(),
            logged: LoggedTxns::default(),
            durable: WriteSeq(0),
        }
    }

    /// Counts the proposals and commits among `events`, and times them if this server is a learner in sync.
    pub fn on_events(&mut self, now_ms: i64, status: ServerState, events: &[Event]) {
        let packets = || {
            events.iter().flat_map(|event| match event {
                Event::Packets(_, packets) => packets.as_slice(),
                _ => &[],
            })
        };

        // A range counts like the single commits that it replaces.
        let commits = || packets().filter_map(committed_range);
        self.stats.commits_received.add(commits().map(|(first, last)| last.0.abs_diff(first.0) + 1).sum());
        let proposal_count = packets().filter(|packet| matches!(packet, Packet::Proposal(_))).count();
        self.stats.proposals_received.add(proposal_count as u64);

        // Txns that arrive during the synchronization are old, and would distort the latencies.
        let (ServerState::Following(..) | ServerState::Observing(..)) = status else { return };

        // Keep the creation time of each proposal, since a COMMIT has only the zxid.
        let creation = |proposal: &Proposal| (proposal.zxid, Txn::time_of(&proposal.txn));
        let proposals = || {
            packets().filter_map(|packet| match packet {
                Packet::Proposal(proposal) => Some(creation(proposal)),
                _ => None,
            })
        };
        self.stats.proposal_latency.observe_all(proposals().filter_map(|(_, made_at)| age(now_ms, made_at)));
        let capacity = TIMED_MAX.saturating_sub(self.proposed.len());
        self.proposed.extend(proposals().take(capacity));

        let mut commits = commits().peekable();
        let committed = std::iter::from_fn(|| {
            loop {
                let (first, last) = *commits.peek()?;
                match self.proposed.pop_front_if(|(zxid, _)| *zxid <= last) {
                    Some((zxid, made_at)) if zxid >= first => return Some(made_at),
                    Some(_) => {} // such as a proposal that an earlier leader never committed
                    None => drop(commits.next()),
                }
            }
        });
        self.stats.commit_latency.observe_all(committed.filter_map(|made_at| age(now_ms, made_at)));

        // An observer gets no proposals: its INFORM is the txn and the commit in one.
        self.stats.commit_latency.observe_all(packets().filter_map(|packet| match packet {
            Packet::Inform(proposal) => age(now_ms, Txn::time_of(&proposal.txn)),
            _ => None,
        }));
    }

    /// Records the end of an event loop iteration: the last submitted write, all txns logged so far, and the last
    /// committed zxid.
    pub fn on_batch_done(
        &mut self,
        now_ms: i64,
        status: ServerState,
        (seq, logged): (WriteSeq, LoggedTxns),
        committed: Zxid,
    ) {
        let leads = matches!(status, ServerState::Leading(_));
        let votes = leads || matches!(status, ServerState::Following(..));

        // Only voters acknowledge txns, and only a leader waits for a quorum.
        let count = logged.count - self.logged.count;
        self.logged = logged;
        if count > 0 && votes {
            let batch = LoopBatch { seq, logged: LoggedTxns { count, ..logged } };
            if seq > self.durable && self.unsynced.len() < TIMED_MAX {
                self.unsynced.push_back(batch);
            }
            if leads && self.uncommitted.len() < TIMED_MAX {
                self.uncommitted.push_back(batch);
            }
        }

        // A former leader never commits its pending batches.
        if !leads {
            self.uncommitted.clear();
        }

        while let Some(batch) = self.uncommitted.pop_front_if(|batch| batch.logged.last <= committed) {
            if let Some(age) = age(now_ms, batch.logged.made_at) {
                self.stats.quorum_latency.observe_many(age, batch.logged.count);
            }
        }
    }

    /// Records how long the txns up to the write `seq` took to become durable.
    pub fn on_durable(&mut self, now_ms: i64, seq: WriteSeq) {
        self.durable = seq;
        while let Some(batch) = self.unsynced.pop_front_if(|batch| batch.seq <= seq) {
            if let Some(age) = age(now_ms, batch.logged.made_at) {
                self.stats.ack_creation_latency.observe_many(age, batch.logged.count);
            }
        }
    }
}

/// Returns the first and the last txn that a follower's packet commits.
fn committed_range(packet: &Packet) -> Option<(Zxid, Zxid)> {
    match *packet {
        Packet::Commit(zxid) => Some((zxid, zxid)),
        Packet::CommitRange { first, last } => Some((first, last)),
        _ => None,
    }
}

/// Returns the age of a txn, or `None` if the leader's clock is ahead.
fn age(now_ms: i64, made_at: i64) -> Option<u64> {
    u64::try_from(now_ms - made_at).ok()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use quorate_base::{Epoch, LinkId, ServerId};

    /// The head of a txn that was made at this time.
    fn txn(made_at: i64) -> Bytes {
        [&[0; 20], &made_at.to_be_bytes()[..], &[0; 4]].concat().into()
    }

    #[test]
    fn leader_times_its_own_disk_and_the_quorum() {
        let stats = Arc::new(ServerStats::default());
        let (mut agreement, mut logged) = (ReplicationTimer::new(Arc::clone(&stats)), LoggedTxns::default());
        let leading = ServerState::Leading(Epoch(1));
        for zxid in [1, 2] {
            logged.on_write(&Write::Append { zxid: Zxid(zxid), txn: txn(1000) });
        }
        agreement.on_batch_done(1001, leading, (WriteSeq(2), logged), Zxid(0));
        agreement.on_durable(1004, WriteSeq(2));
        agreement.on_batch_done(1004, leading, (WriteSeq(2), logged), Zxid(1));
        assert_eq!((stats.ack_creation_latency.count(), stats.ack_creation_latency.sum()), (2, 8));
        assert_eq!(stats.quorum_latency.count(), 0, "the batch's last txn is not committed");
        agreement.on_batch_done(1009, leading, (WriteSeq(2), logged), Zxid(2));
        assert_eq!((stats.quorum_latency.count(), stats.quorum_latency.sum()), (2, 18));
    }

    #[test]
    fn follower_times_proposals_and_commits_but_not_synchronization() {
        let stats = Arc::new(ServerStats::default());
        let mut agreement = ReplicationTimer::new(Arc::clone(&stats));
        let packet = |packet| Event::Packets(LinkId(1), vec![packet]);
        let proposal = |zxid| Packet::Proposal(Proposal { zxid: Zxid(zxid), txn: txn(1000) });
        agreement.on_events(9000, ServerState::Joining(ServerId(3)), &[packet(proposal(1))]);
        assert_eq!(stats.proposal_latency.count(), 0);
        let following = ServerState::Following(ServerId(3), Epoch(1));
        agreement.on_events(1002, following, &[packet(proposal(2)), packet(proposal(3))]);
        agreement.on_events(1005, following, &[packet(Packet::Commit(Zxid(2)))]);
        assert_eq!((stats.proposal_latency.count(), stats.proposal_latency.sum()), (2, 4));
        assert_eq!((stats.commit_latency.count(), stats.commit_latency.sum()), (1, 5));

        let range = Packet::CommitRange { first: Zxid(4), last: Zxid(5) };
        agreement.on_events(1007, following, &[proposal(4), proposal(5), proposal(6), range].map(packet));
        assert_eq!((stats.commit_latency.count(), stats.commit_latency.sum()), (3, 19));
        assert_eq!(stats.commits_received.count(), 3, "a range counts each of its txns");
    }
}
