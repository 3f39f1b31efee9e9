//! The queued events of one connection: the event loop adds them, and the connection's task takes them.
//!
//! Invariants:
//! * a connection that has lost an event or a watch to a limit is closed, so its client never misses one unawares.

use std::sync::atomic::Ordering;

use bytes::{Bytes, BytesMut};

use super::{Overflow, QueueState, Watcher, WatcherState, encode};
use crate::proto::EventKind;
use quorate_base::Zxid;

impl Watcher {
    /// Queues an event for a change that a client missed while it was disconnected. The event has no zxid. It is
    /// ordered after the events of txns up to `zxid`, and no ACL hides it.
    pub fn queue_missed_event(&self, zxid: Zxid, kind: EventKind, path: &str) {
        self.deliver(zxid, &encode(kind, path, Zxid::NONE));
    }

    /// Moves the events of txns up to `zxid` from the mailbox to the end of `output`, and returns their number. Returns
    /// an error if events or a watch were dropped because of a limit: then the connection must be closed.
    #[inline]
    pub fn drain(&self, zxid: Zxid, output: &mut BytesMut) -> Result<u64, Overflow> {
        // This precedes every reply, and the mailbox is mostly empty.
        if self.waiting.load(Ordering::Acquire) == 0 { Ok(0) } else { self.drain_under_lock(zxid, output) }
    }

    fn drain_under_lock(&self, zxid: Zxid, output: &mut BytesMut) -> Result<u64, Overflow> {
        // Later events stay queued: they must follow the replies that do not show their changes yet.
        let (mut state, mut count) = (self.lock(), 0);
        while let Some((_, frame)) = state.mailbox.pop_front_if(|(of_event, _)| *of_event <= zxid) {
            state.mailbox_bytes -= frame.len();
            self.waiting.fetch_sub(1, Ordering::Relaxed);
            output.extend_from_slice(&frame);
            count += 1;
        }
        if let QueueState::Overflowed(cause) = state.phase { Err(cause) } else { Ok(count) }
    }

    /// Records that a limit was exceeded.
    pub(super) fn overflow(&self, state: &mut WatcherState, cause: Overflow) {
        if state.phase == QueueState::Open {
            state.phase = QueueState::Overflowed(cause);
            // Without this `drain` would return early, and not report the overflow.
            self.waiting.fetch_add(1, Ordering::Release);
        }
    }

    /// Queues an event. Returns whether the connection must be notified, which also applies to an overflow: its task
    /// then closes it.
    pub(super) fn deliver(&self, zxid: Zxid, frame: &Bytes) -> bool {
        let mut state = self.lock();
        if state.phase != QueueState::Open {
            return false;
        }

        // The event loop cannot wait for a slow client, and a client that misses an event must not stay connected.
        if state.mailbox_bytes + frame.len() > self.mailbox_bytes_max {
            self.overflow(&mut state, Overflow::Budget);
            return true;
        }

        state.mailbox_bytes += frame.len();
        state.mailbox.push_back((zxid, frame.clone()));
        self.waiting.fetch_add(1, Ordering::Release);
        true
    }
}
