//! Accepts and closes the links of the quorum port.
//!
//! Invariants:
//! * the number of accepted links is limited;
//! * nothing is reported about a link after the event loop has closed it.
//!
//! See also: opening links (`dialing`), packets and snapshots for links (`sending`), the tasks of one link (`link`).

mod dialing;
mod probing;
mod sending;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use bytes::BytesMut;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;
use tracing::{debug, warn};

use super::link::{LinkContext, LinkFault, LinkWriter, Outgoing, QueuedBytes, read, write};
use super::link_stats::LinkStats;
use crate::config::ObserverMaster;
use crate::limits::backpressure::Backpressure;
use crate::net::incoming::{self, Handshakes};
use crate::net::lock;
use crate::net::peer_monitor::PeerMonitor;
use crate::net::resolver::Resolver;
use crate::net::stream::AnyStream;
use crate::net::tls::{HANDSHAKE_TIMEOUT, PortTls, first_byte};
use quorate_base::{EnsembleConfig, LinkId, ServerId};
use quorate_core::replica::event::Event;
use quorate_security::HandshakeError;
use quorate_security::certificate::is_guest;
use quorate_zab::Input;
use quorate_zab::codec::{Limits, Side};

/// Maximum number of packets that are queued for one link. A further packet closes it.
const PACKETS_MAX: usize = 1 << 17;
/// Maximum number of accepted links. Further ones are refused. Ids end at 255, and a learner that reconnects may have a
/// second link before the loss of the first is noticed.
const ACCEPTED_MAX: usize = 512;
/// Maximum number of connections in their handshake, which are no links yet: idle clients must not keep servers out. A
/// further one cancels the oldest.
const HANDSHAKES_MAX: usize = ACCEPTED_MAX;
/// Time limit for the TLS handshake of an accepted connection.
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub struct QuorumSettings {
    /// Maximum idle time of a link until its learner is in sync: `initLimit` ticks.
    pub init_silence: Duration,
    /// Maximum idle time of a link after that: one tick more than `syncLimit`, so that the leader or learner closes the
    /// link first. They tolerate a pause of this process, and log the member.
    pub sync_silence: Duration,
    /// Total timeout for connecting to a leader.
    pub connect_limit: Duration,
    /// One tick. A healthy link is never idle for this long.
    pub tick: Duration,
    /// Limits of the memory for the packets of a peer.
    pub limits: Limits,
    /// Limits of the bytes that are queued for slow links.
    pub waiting: SendQueueLimits,
    pub backpressure: Arc<Backpressure>,
    /// The ensemble that this server follows until its promotion; `None` if it follows none.
    pub source: Option<SourcePorts>,
    /// The observer master port, and the queue limit of one observer; `None` if followers do not serve observers.
    pub observer_master: Option<ObserverMaster>,
    /// TLS between servers.
    pub tls: Arc<PortTls>,
    pub resolver: Resolver,
    /// Records which members are unreachable.
    pub presence: Arc<PeerMonitor>,
    /// The tasks that the shutdown waits for.
    pub tasks: TaskTracker,
}

/// The quorum ports of a followed ensemble. Only its leader has to listen.
#[derive(Clone, Debug)]
pub struct SourcePorts {
    pub members: EnsembleConfig,
    /// TLS and SASL for connections to them.
    pub tls: Arc<PortTls>,
}

/// Limits of the bytes in send queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SendQueueLimits {
    /// The bytes that one link may queue even if its share of the memory is smaller.
    pub link_bytes_min: usize,
    /// Maximum for all links. More bytes close the link with the longest queue.
    pub all_bytes_max: usize,
}

impl Default for SendQueueLimits {
    /// 1 GiB for all links: enough for two slow learners with the largest share.
    fn default() -> SendQueueLimits {
        SendQueueLimits { link_bytes_min: 0, all_bytes_max: 1 << 30 }
    }
}

/// The quorum port.
pub struct QuorumTransport {
    state: Arc<PortState>,
    members: watch::Sender<Vec<EnsembleConfig>>,
}

pub(super) struct PortState {
    pub(super) settings: QuorumSettings,
    pub(super) inbox: mpsc::Sender<Event>,
    stop: CancellationToken,
    next_link: AtomicU64,
    links: Mutex<BTreeMap<LinkId, Handle>>,
    /// Queued bytes of all links.
    waiting_bytes: Arc<AtomicUsize>,
    /// One permit for each accepted link that is still allowed.
    accepted: Arc<Semaphore>,
    handshakes: Handshakes,
    /// The number of links that may still have packets to write.
    writing: AtomicUsize,
    /// Whether all links are closed, and no new one is opened.
    is_closing: AtomicBool,
    /// Why the last connection to each member of a followed ensemble has failed.
    source_errors: Mutex<BTreeMap<ServerId, String>>,
    /// Why this server has closed the last link that it has dialed; `None` if that ended otherwise.
    link_fault: Mutex<Option<LinkFault>>,
    /// How often each server has been dialed.
    dial_counts: Mutex<BTreeMap<ServerId, u64>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LinkOrigin {
    Dialed(ServerId),
    /// Accepted on the quorum port.
    Learner,
    /// Accepted on the quorum port, from a server with a guest's certificate.
    Guest,
    /// Accepted on the observer master port.
    Observer,
}

/// The event loop's access to a link.
struct Handle {
    writer: Arc<LinkWriter>,
    queue: mpsc::Sender<Outgoing>,
    origin: LinkOrigin,
    traffic: Arc<LinkStats>,
    stop: CancellationToken,
    /// Cancels the link's `closing` token when the event loop drops the link.
    _closing: DropGuard,
}

impl QuorumTransport {
    /// Creates a port without a listener.
    pub fn new(
        settings: QuorumSettings,
        inbox: mpsc::Sender<Event>,
        stop: CancellationToken,
    ) -> QuorumTransport {
        let state = PortState {
            settings,
            inbox,
            stop,
            next_link: AtomicU64::new(1),
            links: Mutex::new(BTreeMap::new()),
            waiting_bytes: Arc::default(),
            accepted: Arc::new(Semaphore::new(ACCEPTED_MAX)),
            handshakes: Handshakes::new(HANDSHAKES_MAX),
            writing: AtomicUsize::new(0),
            is_closing: AtomicBool::new(false),
            source_errors: Mutex::default(),
            link_fault: Mutex::default(),
            dial_counts: Mutex::default(),
        };
        QuorumTransport { state: Arc::new(state), members: watch::Sender::new(Vec::new()) }
    }

    /// Sets the memberships, with the current one first. Addresses may have changed.
    pub fn set_members(&self, members: Vec<EnsembleConfig>) {
        self.state.settings.tls.set_members(&members);
        self.members.send_replace(members);
    }

    /// Accepts on this listener until the token is cancelled.
    pub fn listen(&self, listener: TcpListener, stop: CancellationToken) {
        let state = Arc::clone(&self.state);
        self.state.settings.tasks.spawn(accept(listener, LinkOrigin::Learner, state, stop));
    }

    /// Accepts observers of a follower on this listener until the token is cancelled.
    pub fn listen_for_observers(&self, listener: TcpListener, stop: CancellationToken) {
        let state = Arc::clone(&self.state);
        self.state.settings.tasks.spawn(accept(listener, LinkOrigin::Observer, state, stop));
    }

    /// Closes a link after everything that is queued for it is written. Nothing more is reported about it.
    pub fn close(&self, link: LinkId) {
        let closed = lock(&self.state.links).remove(&link);
        if let Some(handle) = closed {
            self.state.report_silence(&handle.traffic);
        }
    }

    /// Closes every link after everything that is queued for it is written, and opens no new one.
    pub fn close_all(&self) {
        self.state.is_closing.store(true, Ordering::Relaxed);
        lock(&self.state.links).clear();
    }

    /// Returns the traffic of a link, or `None` if it is closed.
    pub fn traffic(&self, link: LinkId) -> Option<Arc<LinkStats>> {
        lock(&self.state.links).get(&link).map(|handle| Arc::clone(&handle.traffic))
    }

    /// Returns why the last connection to each member of the followed ensemble has failed.
    pub fn source_errors(&self) -> Vec<String> {
        lock(&self.state.source_errors).values().rev().cloned().collect()
    }

    pub fn link_fault(&self) -> Option<LinkFault> {
        lock(&self.state.link_fault).clone()
    }

    /// Returns how many links may still have something to write.
    pub fn writing_count(&self) -> usize {
        self.state.writing.load(Ordering::Relaxed)
    }
}

impl PortState {
    /// Returns whether a peer is a member of the followed ensemble.
    fn is_of_source(&self, peer: ServerId) -> bool {
        self.settings.source.as_ref().is_some_and(|source| source.members.members.contains_key(&peer))
    }

    /// Records why a link has ended, if its peer is a member of the followed ensemble.
    pub(super) fn on_link_error(&self, link: &LinkStats, error: &dyn std::fmt::Display) {
        let source = self.settings.source.as_ref().zip(link.peer());
        if let Some(member) = source.and_then(|(source, peer)| source.members.members.get(&peer)) {
            lock(&self.source_errors).insert(member.id, format!("{}: {error}", member.quorum()[0]));
        }
    }

    /// Reports an outage of a closed link's peer if nothing has arrived from it for a while, on any link.
    pub(super) fn report_silence(&self, closed: &LinkStats) {
        let idle_time = closed.silence();
        let Some(peer) = closed.peer().filter(|_| idle_time >= self.settings.tick) else { return };

        // A leader that has replied, and is silent before the link is in sync, may be waiting for this server's disk.
        if closed.is_awaited_by_leader() {
            return;
        }
        let is_other = |other: &LinkStats| other.peer() == Some(peer) && other.silence() < idle_time;
        if !lock(&self.links).values().any(|handle| is_other(&handle.traffic)) {
            self.settings.presence.on_silent(peer, idle_time);
        }
    }
}

async fn accept(listener: TcpListener, origin: LinkOrigin, state: Arc<PortState>, stop: CancellationToken) {
    let tls = &state.settings.tls;
    let log_error = |error| tls.log_accept_error("quorum", &error);
    while let Some((stream, from)) = incoming::accept(&listener, &stop, log_error).await {
        debug!(%from, "connection accepted on the quorum port");
        state.settings.tasks.spawn(admit(stream, from, origin, Arc::clone(&state)));
    }
}

/// Opens a link after its TLS handshake and SASL authentication, as far as they are configured.
async fn admit(stream: TcpStream, from: SocketAddr, origin: LinkOrigin, state: Arc<PortState>) {
    let tls = Arc::clone(&state.settings.tls);

    // A guest's certificate marks the link, so that its reader can refuse a member's LEARNERINFO.
    let handshake = async {
        let security = tls.security();
        if security.sasl.is_some() {
            first_byte(&stream).await?; // a port check is no failed login
        }
        let (accepted, mut bytes) = (tls.accept(stream, security.accepts).await?, BytesMut::new());
        let is_guest = accepted.certificate.as_ref().is_some_and(|certificate| is_guest(certificate));
        let (origin, mut stream) = (if is_guest { LinkOrigin::Guest } else { origin }, accepted.stream);
        if let Some(sasl) = &security.sasl {
            sasl.admit(&mut stream, &mut bytes).await?;
        }
        Ok::<_, HandshakeError>((stream, bytes, origin))
    };

    let admitted = tokio::select! {
        () = state.stop.cancelled() => return,
        admitted = state.handshakes.run(timeout(HANDSHAKE_LIMIT, handshake)) => admitted,
    };

    // Only an authenticated peer takes one of the limited places for links.
    match admitted {
        Ok(Ok(Ok((stream, bytes, origin)))) => match Arc::clone(&state.accepted).try_acquire_owned() {
            Ok(permit) => open(stream, bytes, origin, Some(permit), state).await,
            Err(_) => {
                if let Some(suppressed) = tls.record_rejection() {
                    warn!(%from, suppressed, "connection rejected on the quorum port: a server accepts at most {ACCEPTED_MAX} links");
                }
            }
        },
        Ok(Ok(Err(error))) => tls.log_rejection("quorum", from, &error),
        Ok(Err(_)) => tls.log_rejection("quorum", from, &HANDSHAKE_TIMEOUT),
        Err(error) => tls.log_rejection("quorum", from, &error),
    }
}

/// Returns how many bytes a link may queue, for instance while its learner receives a snapshot. More close the link.
fn queue_bytes_max(origin: LinkOrigin, settings: &QuorumSettings) -> usize {
    let share = settings.backpressure.shares.send_queue.load(Ordering::Relaxed);
    let limit = share.max(settings.waiting.link_bytes_min);
    match origin {
        // Forwarded requests are limited by their senders. A burst from guests must not cost a follower its leader.
        LinkOrigin::Dialed(_) => settings.waiting.all_bytes_max / 2,
        LinkOrigin::Learner | LinkOrigin::Guest => limit,
        LinkOrigin::Observer => {
            settings.observer_master.map_or(limit, |master| limit.min(master.bytes_max as usize))
        }
    }
}

/// Registers a link, reports it to the event loop, and then starts its tasks. So the event loop can send packets at
/// once, and receives `LinkUp` before the first packet. `bytes` was already read from the link. The end of the link is
/// reported only if the event loop has not closed it. An accepted link has a permit, which it returns at its end.
async fn open(
    mut stream: AnyStream,
    bytes: BytesMut,
    origin: LinkOrigin,
    permit: Option<OwnedSemaphorePermit>,
    state: Arc<PortState>,
) {
    if state.is_closing.load(Ordering::Relaxed) {
        return;
    }

    if let Err(error) = stream.socket().set_nodelay(true) {
        debug!(%error, "cannot set TCP_NODELAY"); // a closed socket: the next read fails
    }

    // The learner always dials, so the direction decides which packets the link accepts.
    let id = LinkId(state.next_link.fetch_add(1, Ordering::Relaxed));
    let dialed = if let LinkOrigin::Dialed(peer) = origin { Some(peer) } else { None };
    let side = if dialed.is_some() { Side::Learner } else { Side::Leader };
    let event = if origin == LinkOrigin::Observer {
        Input::ObserverUp(id)
    } else {
        Input::LinkUp { link: id, dialed }
    };

    let (queue, outgoing) = mpsc::channel(PACKETS_MAX);
    let queued = QueuedBytes::new(Arc::clone(&state.waiting_bytes));
    if dialed.is_some() {
        queued.report_to(&state.settings.backpressure);
    }
    let address = stream.socket().peer_addr().ok();
    let (stop, closing) = (state.stop.child_token(), CancellationToken::new());
    if !dialed.is_some_and(|peer| state.is_of_source(peer)) {
        state.settings.tls.record_link(&mut stream, &stop);
    }
    let link = Arc::new(LinkContext {
        id,
        stop: stop.clone(),
        closing: closing.clone(),
        is_guest: origin == LinkOrigin::Guest,
        fault: OnceLock::new(),
        traffic: Arc::new(LinkStats::new(dialed, address, queue.downgrade(), queued)),
        state,
    });

    let (read_half, write_half) = stream.into_halves();
    let writer = Arc::new(LinkWriter::new(write_half));
    let handle = Handle {
        writer: Arc::clone(&writer),
        queue,
        origin,
        traffic: Arc::clone(&link.traffic),
        stop,
        _closing: closing.drop_guard(),
    };

    // Registered before the event loop gets `LinkUp`, since it may send at once.
    lock(&link.state.links).insert(id, handle);
    if link.state.inbox.send(Event::Zab(event)).await.is_err() {
        return;
    }

    // The shutdown waits for this count, so that the last packets are written.
    link.state.writing.fetch_add(1, Ordering::Relaxed);
    let writing = Arc::clone(&link);
    let tasks = link.state.settings.tasks.clone();
    tasks.spawn(async move {
        write(writer, &writing, outgoing).await;
        writing.state.writing.fetch_sub(1, Ordering::Relaxed);
    });

    tasks.spawn(async move {
        read((read_half, bytes), &link, side).await;
        link.stop.cancel();
        drop(permit);
        report_end(&link, side).await;
    });
}

/// Reports a link whose reader has ended. If its handle is gone, the event loop has closed it, and expects no report.
async fn report_end(link: &LinkContext, side: Side) {
    if matches!(side, Side::Learner) {
        *lock(&link.state.link_fault) = link.fault.get().cloned();
    }
    if lock(&link.state.links).remove(&link.id).is_some() {
        drop(link.state.inbox.send(Event::Zab(Input::LinkDown(link.id))).await);
    }
}

#[cfg(test)]
mod tests;
