//! The queue of messages from the event loop to one connection.
//!
//! Invariants:
//! * the number and the bytes of queued messages are limited, and a full mailbox is reported;
//! * an empty mailbox costs few bytes, since most connections are idle most of the time.
//!
//! See also: closing a connection whose mailbox is full (`port`).

use std::sync::Mutex;

use tokio::sync::Notify;

use crate::net::lock;
use quorate_core::replica::event::ConnectionMessage;

/// Maximum number of queued messages. One more closes the connection.
const COUNT_MAX: usize = 4096;

/// A queue with one reader.
#[derive(Debug, Default)]
pub(super) struct Mailbox {
    waiting: Mutex<QueuedMessages>,
    filled: Notify,
}

#[derive(Debug, Default)]
struct QueuedMessages {
    messages: Vec<ConnectionMessage>,
    reply_bytes: usize,
}

/// The mailbox is full, since its reader is too slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MailboxFull {
    pub(super) reply_bytes: usize,
}

impl Mailbox {
    /// Appends a message. Returns whether the reader must be woken: not if messages were already queued. To append
    /// several, wake it once, after the last. The mailbox is full with more than `bytes_max` bytes of replies.
    pub(super) fn push(&self, message: ConnectionMessage, bytes_max: usize) -> Result<bool, MailboxFull> {
        let mut waiting = lock(&self.waiting);

        // Consecutive notifications merge, so that many watch events take one place in the mailbox.
        if let (ConnectionMessage::Notify(zxid), Some(ConnectionMessage::Notify(last))) =
            (&message, waiting.messages.last_mut())
        {
            *last = *zxid; // a later zxid includes the events of the earlier one
            return Ok(false);
        }

        let must_wake = waiting.messages.is_empty();
        waiting.reply_bytes += match &message {
            ConnectionMessage::Replies(replies) => replies.frames.len(),
            ConnectionMessage::Schemes(_)
            | ConnectionMessage::Keeper(_)
            | ConnectionMessage::Lease(_)
            | ConnectionMessage::CheckLease
            | ConnectionMessage::Connected(_)
            | ConnectionMessage::Notify(_)
            | ConnectionMessage::Notice
            | ConnectionMessage::LockWriteRefused
            | ConnectionMessage::HoldReads
            | ConnectionMessage::ReleaseReads
            | ConnectionMessage::Disconnect(_)
            | ConnectionMessage::Close(_) => 0,
        };

        // Queued even beyond the limit: the caller closes the connection then.
        waiting.messages.push(message);

        let reply_bytes = waiting.reply_bytes;
        let is_too_full = waiting.messages.len() > COUNT_MAX || reply_bytes > bytes_max;
        if is_too_full { Err(MailboxFull { reply_bytes }) } else { Ok(must_wake) }
    }

    pub(super) fn wake(&self) {
        self.filled.notify_one();
    }

    /// Moves all messages into `batch`, which must be empty. Waits until there is one.
    pub(super) async fn recv_all(&self, batch: &mut Vec<ConnectionMessage>) {
        while !self.try_recv_all(batch) {
            self.filled.notified().await;
        }
    }

    /// Moves all messages into `batch`, which must be empty. Returns whether there was one.
    pub(super) fn try_recv_all(&self, batch: &mut Vec<ConnectionMessage>) -> bool {
        assert!(batch.is_empty(), "the previous messages must be handled first");
        let mut waiting = lock(&self.waiting);
        // Swapped, so that both vectors keep their allocations.
        std::mem::swap(&mut waiting.messages, batch);
        waiting.reply_bytes = 0;
        !batch.is_empty()
    }

    /// Calls `visit` with the large data and lists of the queued replies.
    pub(super) fn visit_shared(&self, mut visit: impl FnMut(&bytes::Bytes)) {
        for message in &lock(&self.waiting).messages {
            if let ConnectionMessage::Replies(replies) = message {
                replies
                    .runs
                    .iter()
                    .flat_map(|run| &run.large)
                    .for_each(|reply| reply.response.visit_shared(&mut visit));
            }
        }
    }

    /// Frees the memory of earlier messages.
    pub(super) fn shrink(&self) {
        lock(&self.waiting).messages.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use quorate_base::Zxid;
    use quorate_core::replica::event::{AfterReply, Replies, ReplyRun};

    const BYTES_MAX: usize = 1 << 20;

    fn reply(len: usize) -> ConnectionMessage {
        let frames = Bytes::from(vec![0; len]);
        let runs = vec![ReplyRun { state: Zxid(1), count: 1, bytes: len, large: None }];
        ConnectionMessage::Replies(Replies { runs, frames, pending_bytes: 0, then: AfterReply::KeepOpen })
    }

    #[tokio::test]
    async fn messages_are_received_in_order_in_one_batch() {
        let mailbox = Mailbox::default();
        let mut batch = Vec::new();
        assert!(!mailbox.try_recv_all(&mut batch));
        let messages = [reply(1), ConnectionMessage::Notify(Zxid(2)), reply(3)];
        let put = async {
            tokio::task::yield_now().await;
            let wakes = messages
                .iter()
                .map(|messages| mailbox.push(messages.clone(), BYTES_MAX).expect("the mailbox is not full"));
            assert_eq!(wakes.collect::<Vec<_>>(), [true, false, false]);
            mailbox.wake();
        };
        tokio::join!(mailbox.recv_all(&mut batch), put);
        assert_eq!(batch, messages);
        batch.clear();
        assert!(!mailbox.try_recv_all(&mut batch));
    }

    #[test]
    fn consecutive_notifications_are_coalesced() {
        let mailbox = Mailbox::default();
        let notice = |zxid| ConnectionMessage::Notify(Zxid(zxid));
        for message in [notice(1), notice(2), reply(0), notice(3), notice(5)] {
            mailbox.push(message, BYTES_MAX).expect("the mailbox is not full");
        }
        let mut batch = Vec::new();
        assert!(mailbox.try_recv_all(&mut batch));
        assert_eq!(batch, [notice(2), reply(0), notice(5)]);
    }

    #[test]
    fn full_mailbox_returns_an_error() {
        let mailbox = Mailbox::default();
        assert_eq!(mailbox.push(reply(BYTES_MAX), BYTES_MAX), Ok(true));
        assert_eq!(mailbox.push(reply(1), BYTES_MAX), Err(MailboxFull { reply_bytes: BYTES_MAX + 1 }));
        assert!(mailbox.try_recv_all(&mut Vec::new()));
        for _ in 0..COUNT_MAX {
            assert!(mailbox.push(reply(1), BYTES_MAX).is_ok());
        }
        assert_eq!(mailbox.push(reply(1), BYTES_MAX), Err(MailboxFull { reply_bytes: COUNT_MAX + 1 }));
    }
}
