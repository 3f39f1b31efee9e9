//! The queues of the event loop: one for peers and background work, and one for clients.
//!
//! Invariants:
//! * a ping, a vote or an acknowledgement waits for at most one batch of clients' events, however many are queued;
//! * neither queue starves the other.
//!
//! See also: handling the events (`event_loop`), the threads of their senders (`net::workers`).

use std::future::poll_fn;
use std::task::Poll;

use tokio::sync::mpsc::Receiver;

use quorate_core::replica::event::Event;

/// Maximum number of events from each queue in a batch. Each may bring many requests, so small batches let the disk
/// work while the next requests are prepared.
const BATCH_MAX: usize = 32;

pub struct Inbox {
    peers: Receiver<Event>,
    clients: Receiver<Event>,
}

impl Inbox {
    pub fn new(peers: Receiver<Event>, clients: Receiver<Event>) -> Inbox {
        Inbox { peers, clients }
    }

    /// Returns the number of queued events.
    pub fn count(&self) -> usize {
        self.peers.len() + self.clients.len()
    }

    /// Waits for events, and appends a batch of them. Loses none if it is cancelled.
    pub async fn receive(&mut self, batch: &mut Vec<Event>) {
        poll_fn(|context| {
            // Both queues are polled every time, so that neither starves the other. `Ready(0)` is a closed queue.
            let polls = [&mut self.peers, &mut self.clients]
                .map(|queue| queue.poll_recv_many(context, batch, BATCH_MAX));
            if polls.iter().any(|poll| matches!(poll, Poll::Ready(1..))) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }

    /// Takes the events that are queued now. Later ones can wait: with them this might never end.
    pub fn take_queued(&mut self) -> Vec<Event> {
        let mut events = Vec::with_capacity(self.count());
        for queue in [&mut self.peers, &mut self.clients] {
            let count = queue.len();
            events.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(count));
        }
        events
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc::channel;

    use super::*;
    use quorate_base::{ConnId, LinkId};

    #[tokio::test]
    async fn packet_overtakes_the_queued_events_of_clients() {
        let ((links, peers), (connections, clients)) = (channel(1_000), channel(1_000));
        let mut inbox = Inbox::new(peers, clients);
        (0..1_000).for_each(|conn| connections.try_send(Event::ClientDisconnected(ConnId(conn))).unwrap());
        (0..100).for_each(|link| links.try_send(Event::Packets(LinkId(link), Vec::new())).unwrap());

        let mut batch = Vec::new();
        inbox.receive(&mut batch).await;
        assert_eq!(batch[0], Event::Packets(LinkId(0), Vec::new()));
        assert_eq!(batch[BATCH_MAX], Event::ClientDisconnected(ConnId(0)), "clients get their share");
        assert_eq!(inbox.take_queued().len(), 1_100 - batch.len());
    }
}
