//! Performs the effects of the replica: writes, packets, and messages to clients.
//!
//! Invariants:
//! * effects of one kind begin in the order given, and an iteration of the event loop ends with `flush`;
//! * nothing here blocks on a peer or a client.
//!
//! See also: decisions (`replica`), sockets (`net`), files (`storage`).

mod files;
mod packets;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio_util::task::TaskTracker;
use tracing::{debug, info, warn};

use crate::clock;
use crate::config::Config;
use crate::monitors::beat;
use crate::monitors::replication_timer::LoggedTxns;
use crate::net::admin::health::Health;
use crate::net::client::audit::log_deleted_ephemerals;
use crate::net::client::port::{ClientPort, Delivery};
use crate::net::quorum::Outbox;
use crate::report::stats::ServerStats;
use crate::runtime::disk_queue::DiskQueue;
use crate::runtime::listeners::Listeners;
use crate::runtime::peer_transports::PeerTransports;
use crate::runtime::write_scheduler::WriteScheduler;
use crate::startup::configured_membership::ConfiguredMembership;
use crate::startup::identity::DiskIdentity;
use quorate_base::{EnsembleConfig, Epoch, LogThrottle, Millis, ServerId, SourceRecord, Write, WriteSeq};
use quorate_core::replica::event::{Admission, Effect, Event, PauseChange};
use quorate_core::tree::ExceededLimit;
use quorate_storage::Snapshots;
use quorate_zab::effects::ServerState;

/// Minimum interval of log lines about exceeded quotas, as in Apache ZooKeeper. Suppressed lines are counted.
const QUOTA_LOG_INTERVAL: Millis = Millis(100);

/// The parts that perform effects, besides the disk.
pub struct ExecutorParts {
    pub clients: Arc<ClientPort>,
    /// The transports between servers; `None` for a standalone server.
    pub peers: Option<PeerTransports>,
    pub ports: Listeners,
    /// Progress of the event loop and of the disk, for the probes.
    pub health: Arc<Health>,
    pub stats: Arc<ServerStats>,
    /// The event loop's inbox, for results of background work.
    pub inbox: mpsc::Sender<Event>,
    /// The tasks that shutdown waits for.
    pub tasks: TaskTracker,
}

/// Packets and messages of one event loop iteration. Delivered together, they cost one lock and one wake-up per
/// receiver.
#[derive(Default)]
struct OutputBatch {
    packets: Outbox,
    client_messages: Vec<Delivery>,
    /// Consecutive proposals of this leader that have the same size, and are not in the statistics yet.
    proposals: u64,
    /// The size of each of them.
    proposal_bytes: usize,
    /// The last write that `health` knows.
    written: WriteSeq,
}

/// Performs the effects of the replica.
pub struct EffectExecutor {
    /// Writes on their way to the log.
    pub writes: WriteScheduler,
    pub clients: Arc<ClientPort>,
    /// The transports between servers; `None` for a standalone server.
    pub peers: Option<PeerTransports>,
    pub ports: Listeners,
    /// Progress of the event loop and of the disk, for the probes.
    pub health: Arc<Health>,
    /// The role of this server, and when it began.
    pub status: (ServerState, Millis),
    /// The last write in the order of effects. It may still be in the batch of `writes`.
    pub written: WriteSeq,
    /// The txns among the writes so far.
    pub logged: LoggedTxns,
    /// Requesters of the pending leadership transfer.
    pub transfers: Vec<oneshot::Sender<Result<ServerId, String>>>,
    pub snapshots: Snapshots,
    batch: OutputBatch,
    stats: Arc<ServerStats>,
    inbox: mpsc::Sender<Event>,
    tasks: TaskTracker,
    /// The identity of the disk; `None` if the configuration names no identity files.
    pub identity: Option<DiskIdentity>,
    /// The membership in the configuration, which has the addresses of this server.
    configured: ConfiguredMembership,
    /// Whether this is a guest or a standby. They connect to one member after the other, so they log their attempts to
    /// join only at `debug`.
    pub is_outsider: bool,
    /// When this server stopped serving; `None` while it serves.
    not_serving_since: Option<Millis>,
    /// The role before `status`, until the change is logged.
    previous_status: Option<ServerState>,
    /// The epoch in which this follower has lost its leader, until it serves again.
    left_epoch: Option<Epoch>,
    /// Limits the log lines about exceeded quotas.
    limits_passed: LogThrottle,
}

impl EffectExecutor {
    /// Creates the executor of a server without a leader.
    pub fn new(
        writer: DiskQueue,
        snapshots: Snapshots,
        parts: ExecutorParts,
        identity: Option<DiskIdentity>,
        config: &Config,
    ) -> EffectExecutor {
        let ExecutorParts { clients, peers, ports, health, stats, inbox, tasks } = parts;
        let now = clock::mono();
        stats.looking.add(u64::from(peers.is_some())); // a member starts in this state, and a standalone server has none

        EffectExecutor {
            writes: WriteScheduler::new(writer, clients.context.workers.clone()),
            clients,
            ports,
            health,
            status: (ServerState::Looking, now),
            written: WriteSeq(0),
            logged: LoggedTxns::default(),
            transfers: Vec::new(),
            batch: OutputBatch::default(),
            snapshots,
            peers,
            stats,
            inbox,
            tasks,
            identity,
            configured: ConfiguredMembership::new(config),
            is_outsider: config.guest.is_some(),
            not_serving_since: Some(now),
            previous_status: None,
            left_epoch: None,
            limits_passed: LogThrottle::new(QUOTA_LOG_INTERVAL),
        }
    }

    /// Starts an effect at once, or adds it to the batch that the next `flush` performs.
    pub fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::Write(seq, write) => self.write(seq, write),
            Effect::Send(link, packet) => self.send(&[link], &[packet]),
            Effect::SendAll(links, packets) => self.send(&links, &packets),
            Effect::SendSnapshot(link, image) => {
                self.stats.snapshots_sent.add(1);
                self.with_quorum(|quorum| quorum.send_snapshot(link, image));
            }
            Effect::ReadLog(link, position) => self.read_log(link, position),
            Effect::Vote(to, notification) => {
                if let Some(peers) = &self.peers {
                    peers.election.send(to, &notification);
                }
            }
            Effect::Dial(to) => self.with_quorum(|quorum| quorum.dial(to)),
            Effect::DialMaster(to) => self.with_quorum(|quorum| quorum.dial_master(to)),
            Effect::DropLink(link) => self.with_quorum(|quorum| quorum.close(link)),
            Effect::TakeSnapshot(image) => self.take_snapshot(image, None),
            Effect::MarkCommitted(zxid) => self.snapshots.mark_committed(zxid),
            Effect::Release(image) => drop(self.tasks.spawn_blocking(move || drop(image))),
            Effect::SendToClient(conn, message) => {
                self.batch.client_messages.push(Delivery::One(conn, message))
            }
            Effect::Notify(zxid, conns) => self.batch.client_messages.push(Delivery::Notify(zxid, conns)),
            Effect::Status(status) => {
                self.flush();
                self.on_status(status);
            }
            Effect::Admission(Admission::Accept) => self.clients.serve(),
            Effect::Admission(Admission::CloseAll) => {
                self.flush(); // the connections may still have replies in the batch
                self.clients.close_all();
            }
            Effect::Pause(PauseChange::Began) => self.stats.client_pauses.add(1),
            Effect::Pause(PauseChange::Abandoned) => self.stats.client_pauses_abandoned.add(1),
            Effect::Pause(PauseChange::Resumed) => {}
            Effect::Ensemble(ensemble) => self.on_ensemble(&ensemble),
            Effect::QuotaExceeded(limit) => self.on_limit_passed(&limit),
            Effect::EphemeralsDeleted(deleted) => {
                drop(self.tasks.spawn_blocking(move || log_deleted_ephemerals(&deleted)))
            }
            Effect::TransferFinished(outcome) => {
                match &outcome {
                    Ok(leader) => info!(%leader, "leadership transferred"),
                    // Only a stop has no requester, and the other members may be stopping, too.
                    Err(reason) if self.transfers.is_empty() => info!(reason, "stopping without a successor"),
                    Err(reason) => warn!(reason, "leadership transfer failed"),
                }
                for requester in self.transfers.drain(..) {
                    drop(requester.send(outcome.clone())); // the requester may have timed out
                }
            }
        }
    }

    /// Adds a write to the next batch for the disk.
    fn write(&mut self, seq: WriteSeq, write: Write) {
        // Only a server that orders writes makes proposals. The appends of a learner do not count.
        if let (Write::Append { txn, .. }, ServerState::Leading(_) | ServerState::Standalone) =
            (&write, self.status.0)
        {
            if txn.len() != self.batch.proposal_bytes {
                self.count_proposals();
                self.batch.proposal_bytes = txn.len();
            }
            self.batch.proposals += 1;
        }

        // The transports learn a membership when it is written, since a server of a proposed one may lead before the
        // commit.
        if let (Some(memberships), Some(peers)) = (memberships(&write, &self.configured.members), &self.peers)
        {
            peers.set_members(memberships);
        }

        // A standby that joins or leaves its source is no longer an outsider.
        if let Write::Source(record) = &write {
            self.is_outsider = matches!(**record, SourceRecord::Following { .. });
        }

        self.written = seq;
        self.logged.on_write(&write);
        self.writes.push(seq, write);
    }

    /// Counts consecutive proposals of one size together, since each access to the counters waits for other processors.
    fn count_proposals(&mut self) {
        let count = std::mem::take(&mut self.batch.proposals);
        if count > 0 {
            self.stats.proposals.add(count);
            self.stats.proposal_sizes.observe(self.batch.proposal_bytes);
        }
    }

    /// Delivers the batch: packets first, so that other servers work while this one writes, then writes and replies. A
    /// few writes may be deferred to the next flush. Returns how long the event loop has waited for the disk.
    ///
    /// Where the event loop writes inline, the replies go first. They belong to earlier txns, so they need not wait for
    /// this sync.
    pub fn flush(&mut self) -> Duration {
        self.log_status();
        self.count_proposals();
        if self.batch.written != self.written {
            self.batch.written = self.written;
            self.health.on_write(self.written);
            beat::on_activity();
        }

        // Only a standalone server may wait for its disk. A member has pings and commits to handle meanwhile.
        if self.peers.is_none() && self.writes.can_write_inline() {
            self.flush_client_messages();
            return self.writes.write_inline();
        }

        // Packets first, so that the peers write while this server does.
        self.flush_packets();

        // While every worker is busy, a small batch waits for more writes to share its sync.
        if !self.writes.should_wait() {
            self.writes.submit();
        }

        self.flush_client_messages();
        Duration::ZERO
    }

    /// Changes the identity of the disk, if it has one. The event loop waits until the change is durable.
    pub fn update_identity(&mut self, update: fn(&mut DiskIdentity)) {
        if let Some(identity) = &mut self.identity {
            self.health.wait_for_disk(|| update(identity));
        }
    }

    fn flush_client_messages(&mut self) {
        if !self.batch.client_messages.is_empty() {
            self.clients.deliver(self.batch.client_messages.drain(..));
        }
    }

    /// Logs an exceeded quota, at most once per [`QUOTA_LOG_INTERVAL`].
    fn on_limit_passed(&mut self, limit: &ExceededLimit) {
        let Some(suppressed) = self.limits_passed.record(clock::mono()) else { return };
        let ExceededLimit { quota, measure, limit_kind, limit, amount } = limit;
        warn!(quota, ?measure, ?limit_kind, limit, amount, suppressed, "quota exceeded");
    }

    /// Records the new role in the statistics.
    fn on_status(&mut self, status: ServerState) {
        let now = clock::mono();
        let (previous, since) = self.status;
        if previous == status {
            return;
        }

        self.status = (status, now);
        let elapsed = now.since(since).0;

        // The time in the previous role is the duration of the election or of the synchronization.
        match (previous, status) {
            (ServerState::Looking, _) => self.stats.election_time.observe(elapsed),
            (_, ServerState::Looking) => self.stats.looking.add(1),
            (ServerState::Joining(_), ServerState::Following(..)) => {
                self.stats.follower_sync_time.observe(elapsed)
            }
            (ServerState::Joining(_), ServerState::Observing(..)) => {
                self.stats.observer_sync_time.observe(elapsed)
            }
            (_, _) => {}
        }

        self.count_lost_leader(previous, status);
        if let Some(peers) = &self.peers {
            peers.election.presence().on_status(status);
        }

        if status.is_serving() {
            self.on_serving(status, now);
        } else {
            self.not_serving_since.get_or_insert(now);
        }
        self.previous_status = Some(previous);
    }

    /// Counts the elections that replace this follower's leader. In a transfer, a follower does not look for a leader.
    fn count_lost_leader(&mut self, previous: ServerState, status: ServerState) {
        if let (ServerState::Following(_, epoch), ServerState::Looking) = (previous, status) {
            self.left_epoch = Some(epoch);
        } else if let ServerState::Following(_, epoch) | ServerState::Leading(epoch) = status {
            self.stats.leaders_lost.add(u64::from(self.left_epoch.take().is_some_and(|left| left != epoch)));
        }
    }

    /// Logs a change of the role. That follows the effects of its step, so that the role applies when the line appears.
    fn log_status(&mut self) {
        let (Some(previous), (status, _)) = (self.previous_status.take(), self.status) else { return };
        if self.is_outsider && !previous.is_serving() && !status.is_serving() {
            debug!(from = ?previous, to = ?status, "server role changed");
        } else {
            info!(from = ?previous, to = ?status, "server role changed");
        }
    }

    fn on_serving(&mut self, status: ServerState, now: Millis) {
        if let Some(since) = self.not_serving_since.take() {
            self.stats.unavailable_time.observe(now.since(since).0);
            if let ServerState::Leading(_) = status {
                self.stats.leader_unavailable_time.observe(now.since(since).0);
            }
        }

        // A server that serves has the ensemble's data, so no bootstrap token may apply to its disk again.
        self.update_identity(DiskIdentity::mark_in_sync);
    }

    fn on_ensemble(&mut self, ensemble: &EnsembleConfig) {
        info!(version = %ensemble.version, members = %ensemble.lines().join(" "), "effective membership");
        self.ports.reconfigure(ensemble);
        if !self.is_outsider {
            self.configured.warn_if_outgrown(ensemble);
        }
    }
}

/// Returns the memberships whose servers are peers after a write, with the current one first, or `None` if they do not
/// change.
fn memberships(write: &Write, configured: &EnsembleConfig) -> Option<Vec<EnsembleConfig>> {
    match write {
        Write::Ensemble { current, proposed } => {
            let texts = [Some(current), proposed.as_ref()].into_iter().flatten();
            Some(texts.filter_map(|text| EnsembleConfig::parse(text).ok()).collect())
        }
        Write::Source(record) => match &**record {
            SourceRecord::Joined { current, proposed } => {
                Some(memberships_when_joined(current, proposed.as_ref(), configured))
            }
            SourceRecord::Following { .. } => Some(vec![configured.clone()]),
            SourceRecord::Left(_) => None,
        },
        Write::Append { .. }
        | Write::Epochs(_)
        | Write::Truncate(_)
        | Write::Replace { .. }
        | Write::State(_) => None,
    }
}

/// Returns the memberships of a joined standby. Its own gets the source's version, since older ones are not watched.
pub fn memberships_when_joined(
    current: &EnsembleConfig,
    proposed: Option<&EnsembleConfig>,
    own: &EnsembleConfig,
) -> Vec<EnsembleConfig> {
    let own = EnsembleConfig { version: current.version, ..own.clone() };
    [Some(current), proposed, Some(&own)].into_iter().flatten().cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::Epochs;

    #[test]
    fn addresses_of_a_proposed_membership_are_known_before_it_is_effective() {
        let (one, two) = ("server.1=one:2888:3888:participant", "server.2=two:2888:3888:participant");
        let current = format!("{one}\nversion=1");
        let proposed = Some(format!("{one}\n{two}\nversion=2"));
        let found = memberships(&Write::Ensemble { current, proposed }, &EnsembleConfig::default())
            .expect("memberships");
        let ids = |ensemble: &EnsembleConfig| ensemble.members.keys().map(|id| id.0).collect::<Vec<_>>();
        assert_eq!(found.iter().map(ids).collect::<Vec<_>>(), [vec![1], vec![1, 2]], "the current one first");
        assert_eq!(memberships(&Write::Epochs(Epochs::default()), &found[0]), None);
    }
}
