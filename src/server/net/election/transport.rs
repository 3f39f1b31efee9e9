//! The election port as the rest of the server uses it: a handle of the task that owns the connections.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::warn;

use super::connections::{ConnectionEvent, PeerConnections};
use super::link;
use crate::net::peer_monitor::PeerMonitor;
use crate::net::resolver::Resolver;
use crate::net::tls::PortTls;
use quorate_base::{EnsembleConfig, ServerId};
use quorate_core::replica::event::Event;
use quorate_zab::vote::Notification;

/// Capacity of the event queue. When it is full, a notification is dropped: the election sends it again.
const QUEUE_CAPACITY: usize = 1024;

#[derive(Clone, Debug)]
pub struct ElectionSettings {
    pub id: ServerId,
    /// Whether the server is a guest, which neither votes nor dials.
    pub is_guest: bool,
    pub connect_timeout: Duration,
    /// Timeout for an initial message.
    pub handshake_timeout: Duration,
    /// TLS between servers.
    pub tls: Arc<PortTls>,
    pub resolver: Resolver,
    /// Records which members are reachable.
    pub presence: Arc<PeerMonitor>,
    /// The tasks that the shutdown waits for.
    pub tasks: TaskTracker,
}

/// The election port.
pub struct ElectionTransport {
    settings: ElectionSettings,
    events: mpsc::Sender<ConnectionEvent>,
    members: watch::Sender<Vec<EnsembleConfig>>,
}

impl ElectionTransport {
    /// Starts the task that owns the connections. It ends with `stop`.
    pub fn start(
        settings: ElectionSettings,
        inbox: mpsc::Sender<Event>,
        stop: CancellationToken,
    ) -> ElectionTransport {
        let (events, queue) = mpsc::channel(QUEUE_CAPACITY);
        let (members, newest_members) = watch::channel(Vec::new());
        let connections = PeerConnections::new(settings.clone(), inbox, events.clone(), stop);
        settings.tasks.spawn(connections.run(queue, newest_members));
        ElectionTransport { settings, events, members }
    }

    /// Queues a notification to a server, or drops it if the queue is full.
    pub fn send(&self, peer: ServerId, notification: &Notification) {
        let mut frame = BytesMut::new();
        notification.encode(&mut frame);
        if self.events.try_send(ConnectionEvent::Send(peer, frame.freeze())).is_err() {
            warn!(peer = %peer, "queue of the election port full; dropping a vote");
        }
    }

    /// Sets the memberships, with the current one first. Addresses may have changed.
    pub fn set_members(&self, members: Vec<EnsembleConfig>) {
        self.members.send_replace(members);
    }

    /// Accepts on this listener until the token is cancelled.
    pub fn listen(&self, listener: TcpListener, stop: CancellationToken) {
        let (settings, events) = (self.settings.clone(), self.events.clone());
        self.settings.tasks.spawn(link::accept(listener, settings, events, stop));
    }

    /// Returns the monitor that records which members are reachable.
    pub fn presence(&self) -> &PeerMonitor {
        &self.settings.presence
    }
}
