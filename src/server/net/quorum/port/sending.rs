//! Queues packets for their links, or writes them directly.
//!
//! Invariants:
//! * packets keep their order on a link, whether they are queued or written directly;
//! * the bytes that are queued for one link, and for all links, are limited: a link over the limit is closed.
//!
//! See also: opening and closing links (`port`), the tasks that write queues (`link`).

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use tracing::{debug, warn};

use super::{Handle, QuorumTransport, queue_bytes_max};
use crate::net::lock;
use crate::net::quorum::link::Outgoing;
use crate::net::quorum::outbox::{EncodedPackets, Outbox};
use quorate_base::LinkId;
use quorate_core::tree::TreeSnapshot;

/// More bytes than this are queued, since copying them to the socket would block the event loop.
const BYTES_NOW_MAX: usize = 64 << 10;

impl QuorumTransport {
    /// Sends packets in order. They are written directly to a link whose queue is empty, as far as its socket takes
    /// them at once: that saves waking the link's task, which costs more than the packets. A full queue closes its
    /// link.
    pub fn send(&self, outbox: &mut Outbox) {
        let links = lock(&self.state.links);
        for (targets, encoded) in outbox.drain() {
            for link in targets {
                // A direct write must not overtake queued packets, so it needs an idle link.
                let is_free = |handle: &&Handle| !handle.stop.is_cancelled() && handle.writer.is_idle();
                let free = links.get(&link).filter(is_free);
                let Some(handle) = free.filter(|_| encoded.bytes.len() <= BYTES_NOW_MAX) else {
                    self.enqueue(&links, link, encoded.bytes.len(), Outgoing::Encoded(encoded.clone()));
                    continue;
                };

                // What the socket does not take at once is left to the link's task.
                let EncodedPackets { bytes: mut remaining, packets } = encoded.clone();
                handle.traffic.on_sent(packets.count, packets.last_zxid);
                handle.traffic.is_in_sync.fetch_or(packets.has_up_to_date, Ordering::Relaxed);
                match handle.writer.try_write(&mut remaining) {
                    Ok(true) => {}
                    Ok(false) => self.enqueue(&links, link, remaining.len(), Outgoing::rest(remaining)),
                    Err(error) => {
                        debug!(peer = %handle.traffic.peer_name(), %error, "link failed");
                        handle.stop.cancel();
                    }
                }
            }
        }
    }

    /// Queues a snapshot for a link. It does not count against the limits, since it is encoded in small chunks while it
    /// is written.
    pub fn send_snapshot(&self, link: LinkId, image: TreeSnapshot) {
        self.enqueue(&lock(&self.state.links), link, 0, Outgoing::Snapshot(image));
    }

    fn enqueue(&self, links: &BTreeMap<LinkId, Handle>, link: LinkId, weight: usize, outgoing: Outgoing) {
        let Some(handle) = links.get(&link).filter(|handle| !handle.stop.is_cancelled()) else { return };
        let limits = self.state.settings.waiting;

        // Counted before it is queued, since the link's task subtracts it when it writes.
        handle.traffic.waiting.add(weight);
        handle.writer.on_queue();
        handle.traffic.on_queue();

        // The event loop cannot wait, and a link must have no gaps. So a full queue closes the link.
        let is_full = handle.queue.try_send(outgoing).is_err();
        if is_full || handle.traffic.queued_bytes() > queue_bytes_max(handle.origin, &self.state.settings) {
            handle.close_overloaded();
        }

        // Over the limit for all links, the slowest one is closed.
        if self.state.waiting_bytes.load(Ordering::Relaxed) > limits.all_bytes_max
            && let Some(handle) = links.values().max_by_key(|handle| handle.traffic.queued_bytes())
            // Closed links that still flush their queue count in the total, so only a link with more than its share is
            // closed.
            && handle.traffic.queued_bytes() >= limits.all_bytes_max / links.len()
        {
            handle.close_overloaded();
        }
    }
}

impl Handle {
    /// Closes a link whose send queue exceeds a limit.
    fn close_overloaded(&self) {
        if !self.stop.is_cancelled() {
            let (peer, waiting_bytes) = (self.traffic.peer_name(), self.traffic.queued_bytes());
            warn!(%peer, waiting_bytes, "closing link: send queue full");
        }
        self.stop.cancel();
    }
}
