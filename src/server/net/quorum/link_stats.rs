//! Counts the traffic of one link, for `observers` and the metrics.
//!
//! Invariants:
//! * a batch costs a few additions, however many packets it has.
//!
//! See also: the limit of a link's queue (`link`).

use std::net::SocketAddr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use tokio::sync::mpsc::WeakSender;
use tokio::time::Instant;

use super::link::{Outgoing, QueuedBytes};
use quorate_base::metrics::{Counter, Summary};
use quorate_base::{Millis, ServerId, SessionId, Zxid};
use quorate_zab::packet::Packet;

pub struct LinkStats {
    /// The peer, once it is known.
    peer: OnceLock<ServerId>,
    is_dialed: bool,
    /// The address of the peer; `None` if the socket was already closed.
    pub from: Option<SocketAddr>,
    created: Instant,
    queue: WeakSender<Outgoing>,
    pub(super) waiting: QueuedBytes,
    pub received: Counter,
    /// Received requests of clients.
    pub requests: Counter,
    /// Packets that are written, or being written.
    pub sent: Counter,
    /// The last zxid sent; -1 before the first.
    last_zxid: AtomicI64,
    /// Length of the queue at each write.
    pub queue_sizes: Summary,
    /// How long the first packet of each write waited, in ms.
    pub queue_times: Summary,
    /// When the oldest queued packet was queued, in microseconds since the link was opened; 0 for none.
    oldest_queued: AtomicU64,
    /// When bytes last arrived, in microseconds since the link was opened.
    last_received: AtomicU64,
    /// Whether the learner of this link is in sync, so that `syncLimit` limits the idle time.
    pub(super) is_in_sync: AtomicBool,
}

impl std::fmt::Debug for LinkStats {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Traffic").field("from", &self.from).finish_non_exhaustive()
    }
}

impl LinkStats {
    /// Creates the statistics of a new link. Its peer is known if this server dialed it.
    pub(super) fn new(
        dialed: Option<ServerId>,
        from: Option<SocketAddr>,
        queue: WeakSender<Outgoing>,
        waiting: QueuedBytes,
    ) -> LinkStats {
        LinkStats {
            peer: dialed.map(OnceLock::from).unwrap_or_default(),
            is_dialed: dialed.is_some(),
            from,
            created: Instant::now(),
            queue,
            waiting,
            received: Counter::default(),
            requests: Counter::default(),
            sent: Counter::default(),
            last_zxid: AtomicI64::new(Zxid::NONE.0),
            queue_sizes: Summary::default(),
            queue_times: Summary::default(),
            oldest_queued: AtomicU64::new(0),
            last_received: AtomicU64::new(0),
            is_in_sync: AtomicBool::new(false),
        }
    }

    /// Returns the peer, or `None` before it has sent its id.
    pub fn peer(&self) -> Option<ServerId> {
        self.peer.get().copied()
    }

    /// Returns the peer's name for the log: its id, or else its address.
    pub(super) fn peer_name(&self) -> String {
        let address = || self.from.map_or("unknown".to_owned(), |address| address.to_string());
        self.peer().map_or_else(address, |peer| peer.to_string())
    }

    /// Returns the time since bytes last arrived.
    pub(super) fn silence(&self) -> Duration {
        self.age().saturating_sub(Duration::from_micros(self.last_received.load(Relaxed)))
    }

    /// Returns whether this server is a learner that has heard from its leader, but is not in sync yet.
    pub(super) fn is_awaited_by_leader(&self) -> bool {
        self.is_dialed && self.last_received.load(Relaxed) > 0 && !self.is_in_sync.load(Relaxed)
    }

    /// Returns the age of the link.
    pub fn age(&self) -> Duration {
        self.created.elapsed()
    }

    /// Returns the number of queued packets.
    pub fn queued(&self) -> usize {
        self.queue.upgrade().map_or(0, |queue| queue.max_capacity() - queue.capacity())
    }

    /// Returns the number of queued bytes.
    pub fn queued_bytes(&self) -> usize {
        self.waiting.link_bytes()
    }

    /// Returns the last zxid sent, or -1 before the first.
    pub fn last_zxid(&self) -> Zxid {
        Zxid(self.last_zxid.load(Relaxed))
    }

    /// Resets the packet counters.
    pub fn reset(&self) {
        [&self.received, &self.requests, &self.sent].into_iter().for_each(Counter::reset);
        self.last_zxid.store(Zxid::NONE.0, Relaxed);
    }

    pub(super) fn on_bytes(&self) {
        self.last_received.store(self.micros(), Relaxed);
    }

    pub(super) fn on_received(&self, packet: &Packet) {
        self.received.add(1);
        match packet {
            // A request without a session renews the learner's lease, and is no client's.
            Packet::Request(request) if request.session != SessionId::NONE => self.requests.add(1),
            Packet::LearnerInfo { id: Some(id), .. } => drop(self.peer.set(*id)), // only the first id counts
            Packet::UpToDate => self.is_in_sync.store(true, Relaxed),
            _ => {}
        }
    }

    /// Records the time at which a packet is queued, if the queue was empty.
    pub(super) fn on_queue(&self) {
        if self.oldest_queued.load(Relaxed) == 0 {
            self.oldest_queued.store(self.micros(), Relaxed);
        }
    }

    /// Records that packets are taken from the queue to be written, and that `remaining` stay in it.
    pub(super) fn on_dequeued(&self, batch: &[Outgoing], remaining: usize) {
        self.queue_sizes.observe((batch.len() + remaining) as u64);
        let waited = self.micros().saturating_sub(self.oldest_queued.swap(0, Relaxed));
        self.queue_times.observe(Millis::from(Duration::from_micros(waited)).0);
        self.on_sent(batch.iter().map(packet_count).sum(), batch.iter().rev().find_map(zxid_of));
    }

    /// Records written packets, the last of which with a zxid has this one.
    pub(super) fn on_sent(&self, count: u64, last: Option<Zxid>) {
        self.sent.add(count);
        if let Some(zxid) = last {
            self.last_zxid.store(zxid.0, Relaxed);
        }
    }

    fn micros(&self) -> u64 {
        u64::try_from(self.age().as_micros()).unwrap_or(u64::MAX).max(1)
    }
}

fn packet_count(outgoing: &Outgoing) -> u64 {
    match outgoing {
        Outgoing::Encoded(encoded) => encoded.packets.count,
        Outgoing::Snapshot(_) => 1,
    }
}

/// Returns the last zxid in an entry of the queue, if it has one.
fn zxid_of(outgoing: &Outgoing) -> Option<Zxid> {
    match outgoing {
        Outgoing::Snapshot(image) => Some(image.zxid()),
        Outgoing::Encoded(encoded) => encoded.packets.last_zxid,
    }
}
