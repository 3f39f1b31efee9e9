//! What the ports and the monitors of a running server share.
//!
//! See also: its connections (`net::client::port`), the tasks that fill the findings (`monitors`, `source`).

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicI64, AtomicU64};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_api::condition::Condition;
use quorate_base::{Address, Millis, Now};
use quorate_core::replica::ServerContext;
use quorate_core::tree::LostAclWarning;
use quorate_core::tree::near_limits::NearLimit;
use quorate_datadir::past::Reach;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::exit::PortKind;
use crate::net::active::ActiveList;
use crate::net::client::four_letter::config::FourLetterConfig;
use crate::net::client::port::LimitReached;
use crate::net::resolver::Resolver;
use crate::net::tls::ServerTls;
use crate::report::conditions::tracker::ConditionTracker;
use crate::report::stats::ServerStats;
use crate::report::status_report::{Admission, LoopHandle, SourceFindings, StatusReport};

/// ZooKeeper's mask at the start: client requests, server packets, sessions, warnings.
pub const TRACE_MASK: i64 = 306;
/// How long a connection waits for the first check of a standby's source.
const ADMISSION_WAIT: Duration = Duration::from_secs(5);

/// A running server, as the tasks outside its event loop see it.
pub struct ServerHandle {
    /// The tree, the watches and the settings of connections.
    pub service: Arc<ServerContext>,
    /// Sends requests to the event loop, for four-letter words and the admin port.
    pub loop_handle: LoopHandle,
    pub stats: Arc<ServerStats>,
    pub findings: Findings,
    pub tls: ServerTls,
    pub resolver: Resolver,
    /// The allowed four-letter words, and the texts of the configuration.
    pub four_letter: FourLetterConfig,
    /// `fsync.warningthresholdms`, in ms, which can change at runtime.
    pub slow_sync: Arc<AtomicU64>,
    /// The mask of ZooKeeper's trace log. There is no such log here, but clients can read back the mask that they set.
    pub trace_mask: AtomicI64,
    /// Until when a purge spares the files for a backup of the past, in ms of the monotonic clock.
    pub history_needed_until: AtomicU64,
    /// The monotonic clock.
    pub clock: fn() -> Millis,
    /// The monotonic and the wall clock, for times in replies.
    pub now: fn() -> Now,
    /// The tasks that the shutdown waits for.
    pub tasks: TaskTracker,
    /// Cancelled at shutdown.
    pub stop: CancellationToken,
}

/// The addresses on which the ports for clients and peers listen.
pub type ListenAddresses = ActiveList<(PortKind, SocketAddr)>;

/// The ports that the server keeps trying to open.
pub type PendingPorts = ActiveList<PendingPort>;

#[derive(Clone, Debug)]
pub struct PendingPort {
    pub kind: PortKind,
    pub at: Address,
    /// Why the first attempt has failed.
    pub error: String,
}

/// The last results of the monitors.
#[derive(Default)]
pub struct Findings {
    /// The checks of the ensemble that this server follows or has followed.
    pub source: watch::Sender<SourceFindings>,
    /// The nodes that approach a limit.
    pub near_limits: watch::Sender<Vec<NearLimit>>,
    /// The nodes whose ACL is lost.
    pub lost_acls: watch::Sender<Option<LostAclWarning>>,
    /// The oldest moment whose tree can be built; `None` if it is unknown.
    pub history_reach: Mutex<Option<Reach>>,
    /// What is wrong with the scheduled backups of this machine.
    pub backup: Mutex<Option<Condition>>,
    pub listeners: Arc<ListenAddresses>,
    pub pending_ports: Arc<PendingPorts>,
    /// Why the last reload of the configuration was rejected, without the values of settings.
    pub rejected_reload: Mutex<Option<String>>,
    /// The last connection that a limit has refused since the last sample of the conditions.
    pub rejected_client: Mutex<Option<(LimitReached, IpAddr)>>,
    pub conditions: Mutex<ConditionTracker>,
}

impl ServerHandle {
    /// Returns whether the source of a standby allows clients here. Waits for its first check.
    pub async fn admits_clients(&self) -> bool {
        if self.findings.source.borrow().admission == Admission::Pending {
            let mut source = self.findings.source.subscribe();
            let checked = source.wait_for(|findings| findings.admission != Admission::Pending);

            // Boxed, since the task of a connection is as large as the largest future that it awaits.
            drop(Box::pin(timeout(ADMISSION_WAIT, checked)).await);
        }
        matches!(self.findings.source.borrow().admission, Admission::Open | Admission::Unchecked)
    }

    /// Resets the statistics of the whole server.
    pub fn reset_stats(&self, report: &StatusReport) {
        for (_, traffic) in report.learners() {
            traffic.queue_sizes.reset();
            traffic.queue_times.reset();
        }
        self.stats.reset();
        self.service.meters.reset();
        self.service.watches.meters().reset();
    }
}
