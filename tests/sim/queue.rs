//! The queue of the world's events, ordered by time and then by number.
//!
//! In: events with the time at which they are due. Out: the earliest; of two at one time, the one that was added first.
//!
//! Invariants:
//! * time never goes back;
//! * two runs that add the same events get them in the same order.
//!
//! See also: handling the events (`world`).

use std::cmp::Ordering;
use std::collections::BinaryHeap;

/// A point or a span of the world's own time, in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Micros(pub u64);

impl Micros {
    pub const fn of_ms(ms: u64) -> Micros {
        Micros(ms * 1_000)
    }

    pub const fn of_s(s: u64) -> Micros {
        Micros(s * 1_000_000)
    }
}

impl std::ops::Add for Micros {
    type Output = Micros;

    fn add(self, span: Micros) -> Micros {
        Micros(self.0 + span.0)
    }
}

impl std::fmt::Display for Micros {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{:06}", self.0 / 1_000_000, self.0 % 1_000_000)
    }
}

/// An event in the queue.
struct QueuedEvent<T> {
    at: Micros,
    number: u64,
    event: T,
}

impl<T> PartialEq for QueuedEvent<T> {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}

impl<T> Eq for QueuedEvent<T> {}

impl<T> PartialOrd for QueuedEvent<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T> Ord for QueuedEvent<T> {
    /// Reversed, since the heap returns its largest element.
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.number).cmp(&(self.at, self.number))
    }
}

/// A queue of events.
pub struct Queue<T> {
    heap: BinaryHeap<QueuedEvent<T>>,
    now: Micros,
    number: u64,
}

impl<T> Queue<T> {
    /// Creates an empty queue at time 0.
    pub fn new() -> Queue<T> {
        Queue { heap: BinaryHeap::new(), now: Micros(0), number: 0 }
    }

    /// Returns the time of the last event that was taken.
    pub fn now(&self) -> Micros {
        self.now
    }

    /// Adds an event. If its time is past, it is due now.
    pub fn at(&mut self, at: Micros, event: T) {
        self.number += 1;
        self.heap.push(QueuedEvent { at: at.max(self.now), number: self.number, event });
    }

    /// Adds an event that is due after a time.
    pub fn after(&mut self, span: Micros, event: T) {
        self.at(self.now + span, event);
    }

    /// Takes the next event, and advances the time to it.
    pub fn next(&mut self) -> Option<T> {
        let next = self.heap.pop()?;
        self.now = next.at;
        Some(next.event)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_ordered_by_time_then_by_insertion() {
        let mut queue = Queue::new();
        for (at, event) in [(5, 'c'), (1, 'a'), (5, 'd'), (1, 'b')] {
            queue.at(Micros(at), event);
        }
        let order: String = std::iter::from_fn(|| queue.next()).collect();
        assert_eq!((order.as_str(), queue.now()), ("abcd", Micros(5)));
        queue.at(Micros(2), 'e');
        assert_eq!((queue.next(), queue.now()), (Some('e'), Micros(5)));
    }
}
