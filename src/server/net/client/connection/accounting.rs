//! Statistics of a connection: its client, its replies and their latencies.
//!
//! Invariants:
//! * each request is counted once, whether the connection or the event loop replies.
//!
//! See also: serving the connection (`connection`), the requests in the event loop (`loop_requests`).

use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use quorate_api::inspection::Client;

use super::Connection;
use crate::net::client::connection_stats::Latency;
use crate::net::client::port::ClientPort;
use crate::net::lock;
use quorate_base::Millis;
use quorate_base::metrics::SizeStats;
use quorate_core::replica::event::ConnectionMessage;
use quorate_core::tree::acl;

/// Maximum number of names that are shown for a client, and of characters in each. A client chooses both.
const USERS_MAX: usize = 4;
const USER_CHARS_MAX: usize = 100;

/// Records the sizes of written frames. The smallest, the largest and the last are enough for the statistics.
pub(super) fn note_sizes(frames: impl Iterator<Item = usize>, sizes: &SizeStats) {
    let (mut min, mut max, mut last) = (usize::MAX, 0, None);
    for size in frames {
        (min, max, last) = (min.min(size), max.max(size), Some(size));
    }
    let Some(last) = last else { return };

    // The last size is recorded last, since the statistics keep the latest value.
    for size in [min, max].into_iter().filter(|size| *size != last).chain([last]) {
        sizes.observe(size);
    }
}

impl Connection {
    /// Handles messages of the event loop, and records the latency of each reply. Replies come in the order of the
    /// requests, so that each one belongs to the oldest request in the event loop.
    pub(super) fn on_loop_messages(&mut self, batch: &mut Vec<ConnectionMessage>, clients: &ClientPort) {
        if batch.is_empty() {
            return;
        }

        self.cork.on_loop_message();
        let (now, at) = ((clients.server.clock)(), Instant::now());
        let stats = &clients.server.stats;
        let mut latency = Latency::default();
        let mut replies = 0;

        // Consecutive replies of the same kind and latency, which are counted together.
        let mut alike: Option<(bool, u64, u64)> = None;
        let count = |(is_update, took, times): (bool, u64, u64)| {
            stats.latency.observe_many(took, times);
            let of_kind = if is_update { &stats.update_latency } else { &stats.read_latency };
            of_kind.observe_many(took, times);
            Latency::repeated(times, took)
        };

        for message in batch.drain(..) {
            // Of the other messages, only the reply to the connect request counts as a sent packet here.
            let ConnectionMessage::Replies(sent_replies) = &message else {
                replies += u64::from(matches!(message, ConnectionMessage::Connected(_)));
                self.conn.on_message(now, message);
                continue;
            };

            replies += sent_replies.count() as u64;
            for frame in sent_replies.each() {
                let Some(request) = self.requests.on_reply(at, frame) else { continue };
                let took = Millis::from(at.saturating_duration_since(request.sent_at)).0;
                match &mut alike {
                    Some((is_update, same, times)) if *is_update == request.is_update && *same == took => {
                        *times += 1;
                    }
                    other => {
                        let previous = other.replace((request.is_update, took, 1));
                        latency.add(previous.map(count).unwrap_or_default());
                    }
                }
            }
            self.conn.on_message(now, message);
        }

        self.requests.flush_audit();
        latency.add(alike.map(count).unwrap_or_default());
        stats.packets_sent.add(replies);
        self.admitted.entry.sent.fetch_add(replies, Relaxed);
        self.record_activity(now, latency);
        self.requests.window.adjust(at);
        self.requests.update_limits(&self.admitted);
        self.publish_queue_length();
    }

    /// Publishes the session and the users of the connection, if they have changed.
    #[inline]
    pub(super) fn publish_client(&mut self) {
        // Identities and logins are only ever added, so their number shows a change. A user's second password adds no identity.
        let (identities, logins) = (self.conn.identities(), self.conn.logins());
        let count = identities.len() + logins.len();
        let Some(granted) = self.conn.granted().filter(|_| count != self.published_count) else { return };
        self.published_count = count;
        logins.clone_into(&mut lock(&self.admitted.entry.logins));
        if identities.iter().any(|id| id.scheme == "super" && id.id.is_empty()) {
            // The server's own connection may have a `digest` id, but one without a hash.
            let digests = identities.iter().filter(|id| id.scheme == "digest" && id.id.contains(':'));
            *lock(&self.admitted.entry.super_digests) = digests.map(|id| id.id.to_string()).collect();
        }

        // The users may have changed between the login and now, when nobody else could see it.
        self.admitted.clients.close_if_revoked(&self.admitted.entry);

        let infos = acl::client_infos(identities).into_iter();
        let named = infos.filter(|info| info.scheme != "ip" && !info.user.is_empty()).take(USERS_MAX);
        let users = named.map(|info| format!("{}:{:.USER_CHARS_MAX$}", info.scheme, info.user)).collect();
        let entry = &self.admitted.entry;
        let address = SocketAddr::new(entry.from.ip().to_canonical(), entry.from.port()).to_string();
        self.admitted.clients.publish_client(entry, Client { session: granted.session.0, address, users });
    }

    /// Attaches or removes the tap.
    #[inline]
    pub(super) fn update_tap(&mut self, now: Millis, clients: &ClientPort) {
        let is_wanted = clients.traffic.is_active(now) && self.conn.granted().is_some();
        if is_wanted != self.tap.is_some() {
            self.tap = is_wanted.then(Box::default);
        }
    }

    pub(super) fn publish_queue_length(&self) {
        let count = self.requests.in_flight_count() + self.conn.behind_count();
        self.admitted.entry.queued.store(u32::try_from(count).unwrap_or(u32::MAX), Relaxed);
    }

    /// Counts watch events and replies to reads, which do not pass through the event loop.
    pub(super) fn record_reads(&mut self, now: Millis, clients: &ClientPort) {
        let stats = &clients.server.stats;
        let events = self.conn.take_event_count();
        if events > 0 {
            stats.packets_sent.add(events);
            self.admitted.entry.sent.fetch_add(events, Relaxed);
        }

        let (mut count, mut latency) = (0, Latency::default());
        for (arrived, answered) in self.conn.take_read_counts() {
            let took = now.since(arrived).0;
            stats.latency.observe_many(took, answered);
            stats.read_latency.observe_many(took, answered);
            count += answered;
            latency.add(Latency::repeated(answered, took));
        }

        if count > 0 {
            stats.packets_sent.add(count);
            self.admitted.entry.sent.fetch_add(count, Relaxed);
            self.record_activity(now, latency);
        }
    }

    /// Updates the activity of the connection.
    pub(super) fn record_activity(&self, now: Millis, latency: Latency) {
        self.admitted.entry.connection_stats.on_replies(
            now,
            self.conn.granted(),
            self.conn.last_operation(),
            latency,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reply_in_a_socket_write_is_sized_separately() {
        let sizes = SizeStats::default();
        note_sizes([16].into_iter(), &sizes);
        assert_eq!(sizes.all(), [16, 16, 16]);
        note_sizes([20, 12, 300, 40].into_iter(), &sizes);
        assert_eq!(sizes.all(), [40, 12, 300]);
    }
}
