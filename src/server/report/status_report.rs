//! The state of a server at one point in time, for four-letter words, the admin port and the metrics.
//!
//! Invariants:
//! * a report is consistent: it is taken between two events of the event loop;
//! * if the event loop does not reply in time, the server counts as not serving.
//!
//! See also: counters (`stats`), the text forms (`client::four_letter`, `metrics`).

use std::collections::BTreeMap;
use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::explanation::Explanation;
use crate::net::peer_monitor::PeerStatus;
use crate::net::quorum::LinkFault;
use crate::net::quorum::link_stats::LinkStats;
use crate::net::resolver::Resolver;
use quorate_api::dns::DnsFailure;
use quorate_base::{AutoPurge, LinkId, Member, Millis, ServerId, SessionId, Zxid};
use quorate_core::replica::{MemorySettings, ReplicaStatus, RuntimeSettings};
use quorate_core::tree::TreeSnapshot;
use quorate_core::tree::near_limits::NearLimit;
use quorate_storage::Snapshots;
use quorate_zab::effects::ServerState;
use quorate_zab::{LearnerProgress, PromotionStep};

/// Timeout for a reply.
const ANSWER_WAIT: Duration = Duration::from_secs(2);
/// Timeout for writing a snapshot.
const SNAPSHOT_WAIT: Duration = Duration::from_secs(600);
/// Timeout for a leadership transfer.
const TRANSFER_WAIT: Duration = Duration::from_secs(30);
/// Timeout for a step of a promotion, which includes a sync of the disk.
const PROMOTION_WAIT: Duration = Duration::from_secs(10);
/// Maximum number of queued requests to the event loop. Further ones fail, as if the event loop did not reply.
pub const QUESTIONS_MAX: usize = 64;

/// The state of a server at one point in time.
#[derive(Clone, Debug)]
pub struct StatusReport {
    /// The id of this server; 0 for a standalone one.
    pub id: ServerId,
    /// Time since the server took its role.
    pub status_age: Millis,
    /// Whether this is a standalone server on the disk of a member.
    pub has_left_ensemble: bool,
    pub auto_purge: AutoPurge,
    pub replica: ReplicaStatus,
    /// Whether this server has a leader or leads, but answers no client, since it cannot renew its lease.
    pub has_lease_lapsed: bool,
    /// The latest digests of the tree, oldest first.
    pub digests: Vec<(Zxid, u64)>,
    /// The other members; empty for a standalone server. An observer only has those with a vote.
    pub peers: Vec<PeerStatus>,
    /// Why the other members cannot reach this one.
    pub listen_warning: Option<Explanation>,
    /// The unreachable voters whose client port replies.
    pub cut_off_voters: Vec<ServerId>,
    /// The traffic of the links to learners.
    pub links: BTreeMap<LinkId, Arc<LinkStats>>,
    /// Why this server has closed its last link to a leader or an observer master; `None` if that ended otherwise.
    pub link_fault: Option<LinkFault>,
    pub source: SourceFindings,
    /// Without the paths behind a fence.
    pub near_limits: Vec<NearLimit>,
    /// On a standby that does not serve: why its last connection to each member of the source has failed.
    pub source_errors: Vec<String>,
}

/// The last check of the ensemble that this server follows or has followed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceFindings {
    /// Before the promotion: one sentence for each setting that differs.
    pub differences: Vec<String>,
    pub admission: Admission,
    /// Why it can never be followed with these settings.
    pub obstacle: Option<Explanation>,
    /// `None` before the promotion.
    pub old_ensemble: Option<OldEnsemble>,
}

/// Whether a standby may serve clients, by the authentication that its source enforces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Admission {
    #[default]
    Open,
    /// The source has not been checked since the start. New connections wait.
    Pending,
    /// No client port of the source can be reached, so the standby serves by its own settings.
    Unchecked,
    Refused(Explanation),
}

/// What still runs of the source after the promotion.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OldEnsemble {
    /// Number of client connections.
    pub clients: u64,
    /// The servers that lead an ensemble of their own.
    pub leaders: Vec<String>,
    /// The servers that accept connections, but do not reply to `srvr`.
    pub uncounted: Vec<String>,
}

impl SourceFindings {
    /// Returns one sentence for each setting that differs, or may differ.
    pub fn all_differences(&self) -> Vec<String> {
        let unchecked = (self.admission == Admission::Unchecked).then(|| {
            "enforce.auth.* may differ: no port in quorate.follow.clients can be reached".to_owned()
        });
        self.differences.iter().cloned().chain(unchecked).collect()
    }
}

/// Sessions by their expiry time on the monotonic clock.
pub type Expiries = Vec<(Millis, Vec<SessionId>)>;

#[derive(Debug)]
pub struct SavedSnapshot {
    /// The last txn in it.
    pub zxid: Zxid,
    pub content: SnapshotContent,
}

#[derive(Debug)]
pub enum SnapshotContent {
    /// The open file, which stays readable if a purge removes it.
    File(File),
    /// The tree for which the disk had no space, and the error.
    Unwritten(TreeSnapshot, String),
}

/// A request to the event loop.
#[derive(Debug)]
pub enum LoopRequest {
    Status(oneshot::Sender<StatusReport>),
    /// Writes a snapshot in addition to the scheduled ones.
    Snapshot(oneshot::Sender<Result<SavedSnapshot, String>>),
    /// Returns when sessions expire; `None` if another server's clock decides.
    Expiries(oneshot::Sender<Option<Expiries>>),
    /// Restores the tree of a snapshot, given the last txn in it, and its body. The reply is the new zxid.
    Restore(Zxid, Bytes, oneshot::Sender<Result<Zxid, String>>),
    UpdateSettings(SettingsUpdate, oneshot::Sender<()>),
    SetMemory(MemorySettings),
    /// Returns the snapshots and logs, for a purge.
    Files(oneshot::Sender<Snapshots>),
    /// Takes a step in the promotion of this standby. The reply is its last zxid.
    Promote(PromotionStep, oneshot::Sender<Result<Zxid, String>>),
    /// Transfers leadership to this voter, or with `None` to the one with the most txns.
    Transfer(Option<ServerId>, oneshot::Sender<Result<ServerId, String>>),
}

/// The settings of the event loop that can change at runtime.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SettingsUpdate {
    pub replica: RuntimeSettings,
    /// `autopurge.purgeInterval`; `None` for never.
    pub purge_every: Option<Millis>,
    /// `autopurge.snapRetainCount`.
    pub snapshots_kept: u32,
    pub history: crate::config::HistorySettings,
}

/// Sends requests to the event loop.
#[derive(Clone, Debug)]
pub struct LoopHandle {
    requests: mpsc::Sender<LoopRequest>,
}

impl LoopHandle {
    /// Creates a handle that sends requests through this queue.
    pub fn new(requests: mpsc::Sender<LoopRequest>) -> LoopHandle {
        LoopHandle { requests }
    }

    /// Sends a request, and returns the reply, or `None` if the event loop does not reply in time.
    async fn request<T>(
        &self,
        limit: Duration,
        request: impl FnOnce(oneshot::Sender<T>) -> LoopRequest,
    ) -> Option<T> {
        let (reply, received) = oneshot::channel();
        self.requests.try_send(request(reply)).ok()?;
        timeout(limit, received).await.ok()?.ok()
    }

    /// Returns the current state, or `None` if the event loop does not reply.
    pub async fn status(&self) -> Option<StatusReport> {
        self.request(ANSWER_WAIT, LoopRequest::Status).await
    }

    /// Writes a snapshot. Returns `None` if the event loop does not reply.
    pub async fn snapshot(&self) -> Option<Result<SavedSnapshot, String>> {
        self.request(SNAPSHOT_WAIT, LoopRequest::Snapshot).await
    }

    /// Returns when sessions expire, or `None` if another server's clock decides, or if the event loop does not reply.
    pub async fn expiries(&self) -> Option<Expiries> {
        self.request(ANSWER_WAIT, LoopRequest::Expiries).await?
    }

    /// Returns the snapshots and logs, or `None` if the event loop does not reply.
    pub async fn files(&self) -> Option<Snapshots> {
        self.request(ANSWER_WAIT, LoopRequest::Files).await
    }

    /// Restores the tree of a snapshot, and returns once it is durable. Returns `None` if the event loop does not
    /// reply.
    pub async fn restore(&self, last: Zxid, body: Bytes) -> Option<Result<Zxid, String>> {
        self.request(SNAPSHOT_WAIT, |reply| LoopRequest::Restore(last, body, reply)).await
    }

    /// Changes settings. Returns `None` if the queue of the event loop is full, and then nothing changes. Otherwise the
    /// settings apply when the future ends, or, if the event loop is busy for long, before it handles anything else.
    pub fn change(&self, change: SettingsUpdate) -> Option<impl Future<Output = ()> + use<>> {
        let (answer, answered) = oneshot::channel();
        self.requests.try_send(LoopRequest::UpdateSettings(change, answer)).ok()?;
        Some(async move { drop(timeout(ANSWER_WAIT, answered).await) })
    }

    /// Applies changed memory limits. Returns `None` if the queue of the event loop is full, and then nothing changes.
    pub fn set_memory(&self, memory: MemorySettings) -> Option<()> {
        self.requests.try_send(LoopRequest::SetMemory(memory)).ok()
    }

    /// Takes a step in the promotion of this standby, and returns once it is durable. Returns `None` if the event loop
    /// does not reply.
    pub async fn promote(&self, step: PromotionStep) -> Option<Result<Zxid, String>> {
        self.request(PROMOTION_WAIT, |reply| LoopRequest::Promote(step, reply)).await
    }

    /// Transfers leadership and returns the new leader, or `None` if the event loop does not reply.
    pub async fn transfer(&self, target: Option<ServerId>) -> Option<Result<ServerId, String>> {
        self.request(TRANSFER_WAIT, |reply| LoopRequest::Transfer(target, reply)).await
    }
}

impl StatusReport {
    pub fn status(&self) -> ServerState {
        self.replica.zab.status
    }

    /// Returns the learners of a leader or an observer master, each with the traffic of its link.
    pub fn learners(&self) -> impl Iterator<Item = (&LearnerProgress, &LinkStats)> {
        let learners = self.replica.zab.peers.iter();
        learners.filter_map(|learner| Some((learner, &**self.links.get(&learner.link)?)))
    }

    /// Returns a server of this one's own, current or proposed membership.
    pub fn member(&self, id: ServerId) -> Option<&Member> {
        let standbys = self.replica.zab.standby.as_ref().map(|standby| &standby.members);
        let memberships = [standbys, Some(&self.replica.ensemble), self.replica.ensemble_proposed.as_ref()];
        memberships.into_iter().flatten().find_map(|ensemble| ensemble.members.get(&id))
    }

    /// Returns why a name of a member does not resolve.
    pub fn dns_failure(&self, id: ServerId, resolver: &Resolver) -> Option<DnsFailure> {
        self.member(id)?.quorum().iter().find_map(|address| resolver.failure(&address.host))
    }

    /// Returns the number of nodes. ZooKeeper counts the root twice, as `/` and as the empty path.
    pub fn node_count(&self) -> u64 {
        self.replica.node_count as u64 + 1
    }

    /// Returns whether the server is a follower that serves observers.
    pub fn is_observer_master(&self) -> bool {
        self.replica.zab.has_observer_port && matches!(self.status(), ServerState::Following(..))
    }

    /// Returns the leader, which may be this server, or `None` without one.
    pub fn leader(&self) -> Option<ServerId> {
        match self.status() {
            ServerState::Looking | ServerState::Standalone => None,
            ServerState::Discovering | ServerState::Leading(_) => Some(self.id),
            ServerState::Joining(leader)
            | ServerState::Following(leader, _)
            | ServerState::Observing(leader, _) => Some(leader),
        }
    }

    /// Returns the server that an observer learns from, or `None` for any other server.
    pub fn observer_master(&self) -> Option<ServerId> {
        self.replica.zab.source.filter(|_| matches!(self.status(), ServerState::Observing(..)))
    }

    /// Returns the phase of the server as ZooKeeper names it, or `None` for a standalone server.
    pub fn phase(&self) -> Option<&'static str> {
        match self.status() {
            ServerState::Standalone => None,
            ServerState::Leading(_) => Some("leading - broadcast"),
            ServerState::Following(..) => Some("following - broadcast"),
            ServerState::Observing(..) => Some("observing - broadcast"),
            ServerState::Discovering => Some("leading - discovery"),
            ServerState::Joining(_) => Some("following - synchronization"),
            ServerState::Looking => Some("looking - election"),
        }
    }

    /// Returns `standalone`, `leader`, `follower`, `observer` or `read-only`, ZooKeeper's names.
    pub fn mode(&self) -> &'static str {
        let is_observer = self
            .replica
            .ensemble
            .members
            .get(&self.id)
            .is_some_and(|member| member.role == quorate_base::MemberRole::Observer);
        match self.status() {
            _ if self.replica.is_read_only => "read-only",
            ServerState::Standalone => "standalone",
            ServerState::Discovering | ServerState::Leading(_) => "leader",
            ServerState::Joining(_) if is_observer => "observer",
            ServerState::Joining(_) | ServerState::Following(..) => "follower",
            ServerState::Observing(..) => "observer",
            ServerState::Looking => "leaderelection",
        }
    }
}
