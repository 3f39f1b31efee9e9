//! The requests of one connection that wait for room in the audit queue.
//!
//! Invariants:
//! * a write waits before the event loop has seen it, so it has no effect if its client disconnects meanwhile;
//! * requests keep their order, and only those from the first audited one on wait.
//!
//! See also: the queue (`logs::audit`), the session of a waiting client (`connection`).

use std::time::{Duration, Instant};

use crate::net::client::audit::is_audited;
use quorate_base::ConnId;
use quorate_core::replica::event::{ClientRequest, Event};

/// Interval at which waiting requests check the queue.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(super) struct AuditGate {
    waiting: Vec<ClientRequest>,
    /// Since when the connection is not read, because too much waits.
    unread_since: Option<Instant>,
}

impl AuditGate {
    /// Takes the requests out of `events` that must wait while the queue is full.
    pub(super) fn hold(&mut self, events: &mut Vec<Event>) {
        events.retain_mut(|event| {
            let Event::Requests(_, requests) = event else { return true };
            let first = if self.is_empty() { requests.iter().position(is_audited) } else { Some(0) };
            self.waiting.extend(requests.drain(first.unwrap_or(requests.len())..));
            !requests.is_empty()
        });
    }

    /// Puts the waiting requests before those in `events`.
    pub(super) fn release(self, conn: ConnId, events: &mut Vec<Event>) {
        events.insert(0, Event::Requests(conn, self.waiting));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Records that the connection is not read, and returns how long that has lasted.
    pub(super) fn on_unread(&mut self) -> Duration {
        self.unread_since.get_or_insert_with(Instant::now).elapsed()
    }

    pub(super) fn on_read(&mut self) {
        self.unread_since = None;
    }
}
