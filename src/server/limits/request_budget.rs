//! The memory for the large requests of all clients. Without a part of it, such a request stays in its socket.
//!
//! Invariants:
//! * requests get memory in the order of their arrival, and one that exceeds the budget gets all of it;
//! * a client that sends or reads slowly keeps no other client waiting for long: its memory is then not counted here.
//!
//! See also: the number of requests, which limits the small ones (`request_throttler`).

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::net::lock;

/// Time after which a frame that is still incomplete returns its part. A MiB takes that long at 16 Mbit/s.
const ARRIVAL_TIMEOUT: Duration = Duration::from_millis(500);

/// The free bytes, and the size of the whole budget.
pub(crate) struct RequestBudget(Mutex<(Arc<Semaphore>, usize)>);

/// One connection's part of the budget.
#[derive(Default)]
pub(crate) struct Reservation {
    next: NextFrame,
    /// The part for the requests that wait for their replies.
    pending: Option<OwnedSemaphorePermit>,
}

/// The state of the incomplete frame in a connection's read buffer.
#[derive(Default)]
enum NextFrame {
    /// It is small, or its length is unknown.
    #[default]
    Unreserved,
    Queued(Pin<Box<dyn Future<Output = Result<OwnedSemaphorePermit, AcquireError>> + Send + Sync>>),
    Arriving(OwnedSemaphorePermit, Instant),
    /// It is read without a part of the budget.
    Overdue,
}

impl RequestBudget {
    pub(crate) fn new(bytes: usize) -> RequestBudget {
        RequestBudget(Mutex::new((Arc::new(Semaphore::new(bytes)), bytes)))
    }

    /// Gives later requests a new budget. Earlier ones stay in the old one: a request that waits for more than a
    /// reduced budget has would block all others.
    pub(crate) fn resize(&self, bytes: usize) {
        let mut budget = lock(&self.0);
        if budget.1 != bytes {
            *budget = (Arc::new(Semaphore::new(bytes)), bytes);
        }
    }
}

impl Reservation {
    /// Queues for the memory of the next frame, unless that is done.
    pub(crate) fn request(&mut self, budget: &RequestBudget, bytes: usize) {
        if matches!(self.next, NextFrame::Unreserved) {
            let (free, total_bytes) = lock(&budget.0).clone();
            let bytes = u32::try_from(bytes.min(total_bytes)).expect("a budget is below 4 GiB");
            self.next = NextFrame::Queued(Box::pin(free.acquire_many_owned(bytes)));
        }
    }

    pub(crate) fn is_queued(&self) -> bool {
        matches!(self.next, NextFrame::Queued(_))
    }

    /// Waits for the requested memory. Keeps its place in the queue if it is cancelled.
    pub(crate) async fn acquire(&mut self) {
        if let NextFrame::Queued(acquire) = &mut self.next {
            let permit = acquire.await.expect("the semaphore is never closed");
            self.next = NextFrame::Arriving(permit, Instant::now());
        }
    }

    /// Returns the time until the next frame is overdue.
    pub(crate) fn remaining(&self) -> Option<Duration> {
        let NextFrame::Arriving(_, since) = &self.next else { return None };
        Some(ARRIVAL_TIMEOUT.saturating_sub(since.elapsed()))
    }

    /// Records that the next frame is complete.
    pub(crate) fn on_frame(&mut self) {
        if let NextFrame::Arriving(mut permit, _) = std::mem::take(&mut self.next) {
            // A part of the budget before a resize cannot be merged, and is returned.
            if let Some(earlier) = self.pending.take()
                && Arc::ptr_eq(earlier.semaphore(), permit.semaphore())
            {
                permit.merge(earlier);
            }
            self.pending = Some(permit);
        }
    }

    /// Returns the part of an overdue frame, and all that exceeds the size of the connection's pending requests.
    pub(crate) fn shrink_to(&mut self, pending_bytes: usize) {
        if self.remaining() == Some(Duration::ZERO) {
            self.next = NextFrame::Overdue;
        }
        if let Some(permit) = self.pending.as_mut().filter(|permit| permit.num_permits() > pending_bytes) {
            drop(permit.split(permit.num_permits() - pending_bytes));
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    async fn is_granted(reservation: &mut Reservation, budget: &RequestBudget, bytes: usize) -> bool {
        reservation.request(budget, bytes);
        timeout(Duration::ZERO, reservation.acquire()).await.is_ok()
    }

    #[tokio::test]
    async fn request_waits_for_earlier_replies_but_not_for_a_stalled_client() {
        let budget = RequestBudget::new(100);
        let [mut first, mut stalled, mut last] = <[Reservation; 3]>::default();
        assert!(is_granted(&mut first, &budget, 500).await, "it gets the whole budget");
        first.on_frame();
        first.shrink_to(500);
        assert!(!is_granted(&mut stalled, &budget, 60).await);
        first.shrink_to(0);
        assert!(is_granted(&mut stalled, &budget, 60).await);

        assert!(!is_granted(&mut last, &budget, 60).await);
        if let NextFrame::Arriving(_, since) = &mut stalled.next {
            *since -= ARRIVAL_TIMEOUT;
        }
        stalled.shrink_to(0);
        assert!(is_granted(&mut last, &budget, 60).await && !stalled.is_queued());
    }

    #[tokio::test]
    async fn resize_limits_later_requests_and_strands_no_queued_one() {
        let budget = RequestBudget::new(100);
        let [mut first, mut queued, mut later] = <[Reservation; 3]>::default();
        assert!(is_granted(&mut first, &budget, 60).await);
        first.on_frame();
        assert!(!is_granted(&mut queued, &budget, 90).await);

        budget.resize(10);
        assert!(is_granted(&mut first, &budget, 8).await);
        first.on_frame();
        assert!(is_granted(&mut queued, &budget, 90).await);
        assert!(!is_granted(&mut later, &budget, 8).await);
    }
}
