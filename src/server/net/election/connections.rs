//! Decides which connections of the election port are kept, and when a peer is dialed.
//!
//! Invariants:
//! * of two connections between a pair of servers, the one that the larger id opened is kept;
//! * a peer is dialed only while there is no connection to it, and by one attempt at a time;
//! * a member without a connection is dialed repeatedly, even without an election, so that its loss is noticed;
//! * a guest opens no connection;
//! * the number of known servers outside the memberships is limited.
//!
//! See also: the encoding (`zab::vote`), the tasks of one connection (`link`), the outages of members
//! (`peer_monitor`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::ElectionSettings;
use super::link::{self, ConnectionTask, Socket};
use crate::monitors::beat;
use crate::net::dial;
use crate::net::peer_monitor::PeerPort;
use quorate_base::{Address, EnsembleConfig, MemberRole, ServerId};
use quorate_core::replica::event::Event;
use quorate_zab::vote::InitialMessage;

/// Maximum number of known servers outside every membership. Connections of further ones are rejected.
const UNKNOWN_PEERS_MAX: usize = 64;
/// How long a peer with a larger id may take to dial back before it is dialed again.
const DIAL_BACK_TIMEOUT: Duration = Duration::from_millis(700);
/// When the smaller id dials, an existing connection younger than this is kept: both servers dialed at once.
const SIMULTANEOUS_DIAL: Duration = Duration::from_millis(700);
/// Age up to which a notification is sent on a new connection. A server that looks for a leader repeats its vote
/// sooner. On old votes, a restarted Apache ZooKeeper server would lead without followers, and join no other leader for
/// `initLimit`.
pub(super) const NOTIFICATION_AGE_MAX: Duration = Duration::from_millis(2_500);
/// Pause after an attempt to dial has failed. Standbys have a notification to send after every write.
const FAILED_DIAL_PAUSE: Duration = Duration::from_millis(100);
/// First and longest pause between attempts to dial a member, unless there is a notification to send.
const REDIAL_MIN: Duration = Duration::from_secs(1);
const REDIAL_MAX: Duration = Duration::from_secs(10);

/// A message for the task that owns the connections.
pub(super) enum ConnectionEvent {
    /// Send this notification to a server, instead of one that is still queued.
    Send(ServerId, Bytes),
    /// A server has connected and sent its initial message.
    Accepted { hello: InitialMessage, from: SocketAddr, socket: Socket },
    /// An attempt to dial a server has ended, with a connection or an error.
    DialFinished(ServerId, Result<Socket, String>),
    /// A connection with this number has ended, for this reason.
    Closed(ServerId, u64, String),
}

/// Another server, and the connection to it.
struct PeerEntry {
    /// Its addresses; empty if none is known.
    addresses: Vec<Address>,
    /// Whether it is in a membership.
    is_member: bool,
    /// Whether a connection to it is kept permanently.
    is_watched: bool,
    /// The last notification to it.
    newest: watch::Sender<Option<Bytes>>,
    /// When that was queued.
    queued_at: Instant,
    /// The connection in use: its number, the token that ends it, and when it was established.
    link: Option<(u64, CancellationToken, Instant)>,
    is_calling: bool,
    /// The local address of the last connection that this server has opened to it.
    dialed_from: Option<SocketAddr>,
    /// The server is not dialed before this time.
    call_after: Instant,
    /// When it is dialed without a notification to send, and the pause after that.
    next_redial: (Instant, Duration),
}

/// The state of the task that owns the connections.
pub(super) struct PeerConnections {
    settings: ElectionSettings,
    inbox: mpsc::Sender<Event>,
    events: mpsc::Sender<ConnectionEvent>,
    stop: CancellationToken,
    /// The addresses that this server announces.
    own_addresses: Vec<Address>,
    peers: BTreeMap<ServerId, PeerEntry>,
    link_number: u64,
    /// The origin of the last accepted connection that had this server's id.
    accepted_from_own_id: Option<SocketAddr>,
}

impl PeerConnections {
    pub(super) fn new(
        settings: ElectionSettings,
        inbox: mpsc::Sender<Event>,
        events: mpsc::Sender<ConnectionEvent>,
        stop: CancellationToken,
    ) -> PeerConnections {
        PeerConnections {
            settings,
            inbox,
            events,
            stop,
            own_addresses: vec![Address { host: "0.0.0.0".to_owned(), port: 0 }],
            peers: BTreeMap::new(),
            link_number: 0,
            accepted_from_own_id: None,
        }
    }

    pub(super) async fn run(
        mut self,
        mut queue: mpsc::Receiver<ConnectionEvent>,
        mut members: watch::Receiver<Vec<EnsembleConfig>>,
    ) {
        members.mark_changed(); // they may have been set before this task started
        let mut tick = pin!(beat::next(REDIAL_MIN));

        loop {
            let event = tokio::select! {
                biased;
                // In this order: a new membership applies before the notifications that were queued for its servers.
                () = self.stop.cancelled() => break,
                Ok(()) = members.changed() => {
                    let members = members.borrow_and_update().clone();
                    self.on_members(&members);
                    continue;
                }
                () = tick.as_mut() => {
                    tick.set(beat::next(REDIAL_MIN));
                    self.on_tick();
                    continue;
                }
                event = queue.recv() => event,
            };

            beat::on_activity();
            match event {
                None => break,
                Some(ConnectionEvent::Send(to, payload)) => self.on_send(to, payload),
                Some(ConnectionEvent::Accepted { hello, from, socket }) => {
                    self.on_accepted(hello, from, socket)
                }
                Some(ConnectionEvent::DialFinished(from, outcome)) => self.on_dial_finished(from, outcome),
                Some(ConnectionEvent::Closed(peer, number, reason)) => self.on_ended(peer, number, reason),
            }
        }

        for (_, stop, _) in self.peers.values().filter_map(|peer| peer.link.as_ref()) {
            stop.cancel();
        }
    }

    /// Dials members without a connection, and checks their outages.
    fn on_tick(&mut self) {
        let now = Instant::now();
        for id in self.peers.keys().copied().collect::<Vec<_>>() {
            let Some(peer) = self.peers.get_mut(&id) else { continue };
            let (at, pause) = peer.next_redial;

            // The pause doubles after each attempt, up to `REDIAL_MAX`.
            if peer.is_watched && peer.link.is_none() && now >= at {
                peer.next_redial = (now + pause, (2 * pause).min(REDIAL_MAX));
                self.dial(id);
            }
        }
        self.settings.presence.on_tick();

        let is_link_missing = self.peers.values().any(|peer| peer.is_watched && peer.link.is_none());
        if is_link_missing || self.settings.presence.has_doubts() {
            beat::on_activity();
        }
    }

    fn on_send(&mut self, id: ServerId, payload: Bytes) {
        let Some(peer) = self.peer(id) else { return };

        // Only the newest notification matters, so it replaces one that is not sent yet.
        peer.newest.send_replace(Some(payload));
        peer.queued_at = Instant::now();
        if peer.link.is_none() {
            self.dial(id);
        }
    }

    fn on_members(&mut self, members: &[EnsembleConfig]) {
        let watches = |(id, peer): (&ServerId, &PeerEntry)| peer.is_watched.then_some(*id);
        let watched_before: BTreeSet<ServerId> = self.peers.iter().filter_map(watches).collect();

        // Both flags are set again below, from the new memberships.
        for peer in self.peers.values_mut() {
            (peer.is_member, peer.is_watched) = (false, false);
        }

        // Forgets only servers without a connection that cannot be dialed either.
        self.peers.retain(|_, peer| peer.link.is_some() || peer.is_calling || !peer.addresses.is_empty());

        // The current membership comes last, so that its addresses win.
        for member in members.iter().rev().flat_map(|ensemble| ensemble.members.values()) {
            let addresses = member.election();
            if member.id == self.settings.id {
                self.own_addresses = addresses;
                continue;
            }
            let peer = self.peers.entry(member.id).or_insert_with(PeerEntry::new);
            peer.is_member = true;
            if peer.addresses != addresses {
                // After a change of address the connection may lead to another server. A peer's first known address is
                // no change.
                if let Some((_, stop, _)) = peer.link.take_if(|_| !peer.addresses.is_empty()) {
                    info!(peer = %member.id, to = list(&addresses), "address of the election port changed; closing the connection");
                    stop.cancel();
                }
                peer.addresses = addresses;
                peer.call_after = Instant::now();
            }
        }

        let watched = watched(self.settings.id, members);
        if self.settings.is_guest {
            return self.settings.presence.watch_as_guest(&watched);
        }
        self.settings.presence.watch(&watched);

        for id in watched.keys() {
            self.peers.entry(*id).or_insert_with(PeerEntry::new).is_watched = true;
        }

        // A new member has often connected before it joined the membership.
        for (id, _) in self.peers.iter().filter(|(_, peer)| peer.is_watched && peer.link.is_some()) {
            if !watched_before.contains(id) {
                self.settings.presence.on_reachable(*id, PeerPort::Election);
            }
        }
    }

    /// Handles an accepted connection. If its peer has a lower id, closes it and dials the peer instead.
    fn on_accepted(&mut self, hello: InitialMessage, from: SocketAddr, socket: Socket) {
        let InitialMessage { id, addresses } = hello;
        let (own_id, peer_ip) = (self.settings.id, from.ip());
        if id == own_id {
            debug!(from = %peer_ip, "closing a connection of this server to itself");
            self.accepted_from_own_id = Some(canonical(from));
            self.find_dial_of_itself();
            return;
        }

        let resolver = self.settings.resolver.clone();
        let Some(peer) = self.peer(id) else {
            if let Some(suppressed) = self.settings.tls.record_rejection() {
                warn!(peer = %id, from = %peer_ip, suppressed, "connection rejected: too many unknown servers on the election port");
            }
            return;
        };

        if !peer.is_member {
            // The address of a server outside the memberships is known only from its own message. A wildcard or
            // loopback address would lead back to this server.
            let is_useful = |address: &Address| {
                let ip = address.host.parse::<IpAddr>().ok();
                !dial::is_wildcard(&address.host)
                    && (peer_ip.is_loopback() || !ip.is_some_and(|ip| ip.is_loopback()))
            };
            let reachable: Vec<Address> = addresses.into_iter().filter(is_useful).collect();
            if !reachable.is_empty() {
                peer.addresses = reachable;
            }
        }

        // ZooKeeper's rule, so that both servers keep the same connection: the one that the larger id has opened.
        if id > own_id {
            self.use_connection(id, socket);
            return;
        }
        if peer.link.as_ref().is_some_and(|(_, _, connected_at)| connected_at.elapsed() < SIMULTANEOUS_DIAL) {
            return; // the connection that this server opened at the same time is kept
        }

        // The peer would not dial if it had a connection, so the existing one is dead.
        if let Some((_, stop, _)) = peer.link.take() {
            stop.cancel();
        }
        peer.call_after = Instant::now();
        if peer.is_member {
            resolver.set_connection(&peer.addresses, Some(peer_ip)); // to dial back while DNS is down
        }
        self.dial(id);
    }

    /// Handles an opened connection. If the peer has a higher id, closes it, since the peer dials back.
    fn on_dial_finished(&mut self, id: ServerId, outcome: Result<Socket, String>) {
        let own_id = self.settings.id;
        let Some(peer) = self.peers.get_mut(&id) else { return };
        peer.is_calling = false;
        if outcome.is_err() {
            peer.call_after = Instant::now() + FAILED_DIAL_PAUSE;
            if peer.is_member && peer.link.is_none() {
                self.settings.resolver.set_connection(&peer.addresses, None);
            }
        }

        peer.dialed_from =
            outcome.as_ref().ok().and_then(|it| it.stream.socket().local_addr().ok()).map(canonical);
        self.find_dial_of_itself();
        let Some(peer) = self.peers.get_mut(&id) else { return };

        match outcome {
            Ok(socket) if id < own_id => self.use_connection(id, socket),
            // The peer has the larger id: it closes this connection and opens its own.
            Ok(_) => {
                peer.call_after = Instant::now() + DIAL_BACK_TIMEOUT;
                if peer.link.is_none() {
                    let reason = format!("{} to {}", super::NO_DIAL_BACK, list(&self.own_addresses));
                    self.settings.presence.on_unreachable(id, PeerPort::Election, reason);
                }
            }
            Err(_) if peer.link.is_some() => {} // the peer has connected in the meantime
            Err(reason) if peer.is_member => {
                self.settings.presence.on_unreachable(id, PeerPort::Election, reason)
            }
            Err(_) => drop(self.peers.remove(&id)), // unreachable and no member, so it is forgotten
        }
    }

    /// Reports the peer whose address leads to this server. The id in the initial message is no proof, since another
    /// server may have it, too. So the two ends of the connection are matched, which are reported in either order.
    fn find_dial_of_itself(&mut self) {
        let Some(origin) = self.accepted_from_own_id else { return };
        if let Some((id, _)) = self.peers.iter().find(|(_, peer)| peer.dialed_from == Some(origin)) {
            self.settings.presence.on_dialed_itself(*id);
            self.accepted_from_own_id = None;
        }
    }

    fn on_ended(&mut self, id: ServerId, number: u64, reason: String) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        // The end of a connection that was replaced changes nothing.
        if peer.link.as_ref().is_none_or(|(current, _, _)| *current != number) {
            return;
        }

        debug!(peer = %id, reason, "connection closed on the election port");
        peer.link = None;
        if peer.is_member {
            self.settings.resolver.set_connection(&peer.addresses, None);
            self.settings.presence.on_unreachable(id, PeerPort::Election, reason);
        } else {
            self.peers.remove(&id);
        }
    }

    fn dial(&mut self, id: ServerId) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        if peer.addresses.is_empty() || peer.is_calling || Instant::now() < peer.call_after {
            return;
        }
        peer.is_calling = true;

        // Dial in a task, so that an unreachable peer delays no other.
        let (addresses, own_addresses) = (peer.addresses.clone(), self.own_addresses.clone());
        let (events, settings, stop) = (self.events.clone(), self.settings.clone(), self.stop.clone());
        self.settings.tasks.spawn(async move {
            let outcome = tokio::select! {
                () = stop.cancelled() => return,
                outcome = link::dial(&addresses, own_addresses, &settings) => outcome,
            };
            drop(events.send(ConnectionEvent::DialFinished(id, outcome)).await);
        });
    }

    /// Replaces the connection to a peer, if there is one, and starts the tasks of the new one.
    fn use_connection(&mut self, id: ServerId, socket: Socket) {
        self.link_number += 1;
        let (number, stop) = (self.link_number, self.stop.child_token());
        let Some(peer) = self.peers.get_mut(&id) else { return };

        // An old vote could mislead a peer that has just restarted (see `NOTIFICATION_AGE_MAX`).
        if peer.queued_at.elapsed() > NOTIFICATION_AGE_MAX {
            peer.newest.send_replace(None);
        }

        let newest = peer.newest.subscribe();
        if let Some((_, previous, _)) = peer.link.replace((number, stop.clone(), Instant::now())) {
            previous.cancel();
        }
        peer.next_redial = (Instant::now(), REDIAL_MIN); // ends the backoff: the next loss is followed by a quick redial

        // A server outside the memberships could announce the name of a member.
        if peer.is_member {
            let ip = socket.stream.socket().peer_addr().ok().map(|address| address.ip());
            self.settings.resolver.set_connection(&peer.addresses, ip);
        }

        debug!(peer = %id, "connection established on the election port");
        self.settings.presence.on_reachable(id, PeerPort::Election);
        if let Err(error) = socket.probe() {
            debug!(peer = %id, %error, "cannot enable keep-alive probes"); // a closed socket: the next read fails
        }

        let Socket { mut stream, bytes } = socket;
        self.settings.tls.record_link(&mut stream, &stop);
        let (read, write) = stream.into_halves();
        let link = ConnectionTask {
            peer: id,
            number,
            stop,
            events: self.events.clone(),
            tls: Arc::clone(&self.settings.tls),
        };

        let (presence, inbox) = (Arc::clone(&self.settings.presence), self.inbox.clone());
        self.settings.tasks.spawn(link::write(write, link.clone(), newest));
        self.settings.tasks.spawn(link::read(read, bytes, link, (presence, inbox)));
    }

    /// Returns the entry of a server, or `None` if the server is unknown and there are too many others outside the
    /// memberships.
    fn peer(&mut self, id: ServerId) -> Option<&mut PeerEntry> {
        let guests = self.peers.values().filter(|peer| !peer.is_member).count();
        if !self.peers.contains_key(&id) && guests >= UNKNOWN_PEERS_MAX {
            return None;
        }
        Some(self.peers.entry(id).or_insert_with(PeerEntry::new))
    }
}

impl PeerEntry {
    fn new() -> PeerEntry {
        PeerEntry {
            addresses: Vec::new(),
            is_member: false,
            is_watched: false,
            newest: watch::Sender::new(None),
            queued_at: Instant::now(),
            link: None,
            is_calling: false,
            dialed_from: None,
            call_after: Instant::now(),
            next_redial: (Instant::now(), REDIAL_MIN),
        }
    }
}

/// Returns the members to which this server keeps a connection: all members, except that observers do not connect to
/// each other. Memberships older than the current one are ignored.
fn watched(own_id: ServerId, members: &[EnsembleConfig]) -> BTreeMap<ServerId, MemberRole> {
    let current = members.first().map(|ensemble| ensemble.version);
    let newest = members.iter().filter(|ensemble| Some(ensemble.version) >= current);
    let votes = newest.clone().any(|ensemble| ensemble.is_voter(own_id));
    let others = newest.flat_map(|ensemble| ensemble.members.values()).filter(|member| member.id != own_id);
    let watched = others.filter(|member| votes || member.role == MemberRole::Participant);
    watched.map(|member| (member.id, member.role)).collect()
}

/// Returns an address without the IPv6 form in which a listener for both families sees one of IPv4.
fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Formats addresses for a log line.
fn list(addresses: &[Address]) -> String {
    addresses.iter().map(Address::to_string).collect::<Vec<_>>().join(", ")
}
