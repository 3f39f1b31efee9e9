//! The transports between servers: the quorum port and the election port.
//!
//! See also: the transports themselves (`net`), their listeners (`listeners`).

use std::sync::Arc;

use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::clock;
use crate::config::{Config, MemberSettings};
use crate::limits::backpressure::Backpressure;
use crate::monitors::reachability::Reachability;
use crate::net::election::{ElectionSettings, ElectionTransport};
use crate::net::peer_monitor::PeerMonitor;
use crate::net::quorum::{QuorumSettings, QuorumTransport, SendQueueLimits, SourcePorts};
use crate::net::resolver::Resolver;
use crate::net::tls::ServerTls;
use quorate_base::EnsembleConfig;
use quorate_core::replica::event::Event;
use quorate_zab::codec::Limits;

/// Size up to which the servers of a standby's ensemble accept a txn or a node, whatever their `jute.maxbuffer` is.
/// With a lower limit than that of its source, a standby could never get the data.
const SOURCE_BUFFER_BYTES_MAX: usize = 64 << 20;

#[derive(Clone)]
pub struct PeerTransports {
    pub quorum: Arc<QuorumTransport>,
    pub election: Arc<ElectionTransport>,
    pub reachability: Arc<Reachability>,
}

impl PeerTransports {
    /// Starts the transports, with every membership that may be effective. They end with `stop`.
    pub fn start(
        (config, mode): (&Config, &MemberSettings),
        memberships: Vec<EnsembleConfig>,
        (tls, resolver): (&ServerTls, &Resolver),
        (inbox, backpressure): (&mpsc::Sender<Event>, Arc<Backpressure>),
        (tasks, stop): (&TaskTracker, &CancellationToken),
    ) -> PeerTransports {
        let ticks = |count: u32| config.tick.as_duration().saturating_mul(count);
        let source_tls = if config.security.source.is_some() { &tls.source } else { &tls.members };
        let source =
            config.source.clone().map(|members| SourcePorts { members, tls: Arc::clone(source_tls) });
        if let Some(source) = &config.source {
            tls.members.set_source(source);
        }

        // A standby must accept whatever its source has accepted.
        let buffer_bytes_min = if source.is_some() { SOURCE_BUFFER_BYTES_MAX } else { 0 };
        let buffer_bytes_max = buffer_bytes_min.max(config.storage.txn_bytes_max as usize);
        let presence = Arc::new(PeerMonitor::new(clock::mono));

        let settings = QuorumSettings {
            init_silence: ticks(mode.init_limit_ticks),
            sync_silence: ticks(mode.sync_limit_ticks.saturating_add(1)),
            connect_limit: ticks(mode.connect_limit_ticks),
            tick: config.tick.as_duration(),
            limits: Limits { buffer_bytes_max },
            waiting: SendQueueLimits { link_bytes_min: 2 * buffer_bytes_min, ..SendQueueLimits::default() },
            backpressure,
            source,
            observer_master: config.observer_master(),
            tls: Arc::clone(&tls.members),
            resolver: resolver.for_peers(),
            presence: Arc::clone(&presence),
            tasks: tasks.clone(),
        };
        let quorum = QuorumTransport::new(settings, inbox.clone(), stop.clone());

        let settings = ElectionSettings {
            id: mode.id,
            is_guest: config.guest.is_some(),
            connect_timeout: mode.election.connect_timeout.as_duration(),
            handshake_timeout: mode.election.handshake_timeout.as_duration(),
            tls: Arc::clone(&tls.members),
            resolver: resolver.for_peers(),
            presence,
            tasks: tasks.clone(),
        };
        let election = ElectionTransport::start(settings, inbox.clone(), stop.clone());

        let peers = PeerTransports {
            quorum: Arc::new(quorum),
            election: Arc::new(election),
            reachability: Arc::default(),
        };
        peers.set_members(memberships);
        tasks.spawn(stop.clone().run_until_cancelled_owned(Arc::clone(&peers.quorum).probe_ports()));
        peers
    }

    /// Sets the peers: the members of the current and of the proposed membership, since a server of the proposed one
    /// may already lead.
    pub fn set_members(&self, memberships: Vec<EnsembleConfig>) {
        self.quorum.set_members(memberships.clone());
        self.election.set_members(memberships);
    }
}
