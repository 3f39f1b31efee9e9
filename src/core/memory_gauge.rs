//! How much memory is left, and what clients may still take of it.
//!
//! Invariants:
//! * while a fifth of the limit is free, no client counts as a leak, whatever it holds;
//! * without a limit, none ever does.
//!
//! See also: the measurement, and what happens to a leak (`quorate-server`), the limit of the tree (`replica::limits::memory`).

use std::fmt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

/// Memory is short if less than one part in this many is free. A hash table that doubles needs most of that at once.
const SHORT_DIVISOR: u64 = 5;
/// A client that holds less than one part in this many of the limit is not the cause of a shortage.
const SHARE_DIVISOR: u64 = 16;
/// A long reply leaves one part in this many free, for the requests of other clients.
const REPLY_RESERVE_DIVISOR: u64 = 10;
/// It is also enough if this many times its own size stays free: a tenth of a large machine is gigabytes.
const REPLY_RESERVE_FACTOR: u64 = 4;

/// The memory that the process may use, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Capacity {
    /// The limit of the process.
    Limit(u64),
    /// The memory of the machine, which other processes use, too.
    Machine(u64),
}

/// The free memory of the server. Until [`MemoryGauge::attach`] is called, there is always enough.
#[derive(Default)]
pub struct MemoryGauge {
    free_bytes: OnceLock<FreeBytes>,
    /// The bytes of the [`Capacity`], negated for that of the machine. One number changes in one step.
    capacity: AtomicI64,
}

type FreeBytes = Box<dyn Fn(Capacity) -> u64 + Send + Sync>;

/// A measurement in which little of the limit was free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortage {
    pub limit_bytes: u64,
    pub free_bytes: u64,
}

impl MemoryGauge {
    /// Sets the capacity, and the source of measurements unless there is one. `free_bytes` may take microseconds, and must not block.
    pub fn attach(&self, capacity: Capacity, free_bytes: impl Fn(Capacity) -> u64 + Send + Sync + 'static) {
        let signed = |bytes| i64::try_from(bytes).unwrap_or(i64::MAX);
        let number = match capacity {
            Capacity::Limit(bytes) => signed(bytes),
            Capacity::Machine(bytes) => -signed(bytes),
        };
        self.capacity.store(number, Relaxed);
        self.free_bytes.get_or_init(|| Box::new(free_bytes));
    }

    fn source(&self) -> Option<(Capacity, &FreeBytes)> {
        let (free_bytes, number) = (self.free_bytes.get()?, self.capacity.load(Relaxed));
        let kind = if number > 0 { Capacity::Limit } else { Capacity::Machine };
        Some((kind(number.unsigned_abs()), free_bytes))
    }

    pub fn limit_bytes(&self) -> Option<u64> {
        match self.source()?.0 {
            Capacity::Limit(bytes) => Some(bytes),
            Capacity::Machine(_) => None,
        }
    }

    /// Measures the memory. Returns `None` if it is not short, or has no limit.
    pub fn shortage(&self) -> Option<Shortage> {
        let (capacity @ Capacity::Limit(limit_bytes), free_bytes) = self.source()? else { return None };
        let free_bytes = free_bytes(capacity);
        (free_bytes < limit_bytes / SHORT_DIVISOR).then_some(Shortage { limit_bytes, free_bytes })
    }

    /// Measures the memory, and returns whether a reply of this size may grow further.
    pub fn has_room_for_reply(&self, reply_bytes: u64) -> bool {
        self.source().is_none_or(|(capacity, free_bytes)| {
            let (Capacity::Limit(bytes) | Capacity::Machine(bytes)) = capacity;
            free_bytes(capacity) >= (bytes / REPLY_RESERVE_DIVISOR).min(REPLY_RESERVE_FACTOR * reply_bytes)
        })
    }
}

impl fmt::Debug for MemoryGauge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MemoryGauge").field(&self.source().map(|(capacity, _)| capacity)).finish()
    }
}

impl Shortage {
    /// Returns whether a client that holds `bytes` counts as a leak: it has a large share, and more than is left.
    pub fn is_caused_by(self, bytes: u64) -> bool {
        bytes > self.free_bytes.max(self.limit_bytes / SHARE_DIVISOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_leak(capacity: Capacity, free_bytes: u64, bytes: u64) -> bool {
        let gauge = MemoryGauge::default();
        gauge.attach(capacity, move |_| free_bytes);
        gauge.shortage().is_some_and(|shortage| shortage.is_caused_by(bytes))
    }

    #[test]
    fn reply_needs_a_tenth_of_the_memory_only_if_it_is_large() {
        let gauge = MemoryGauge::default();
        gauge.attach(Capacity::Machine(64 << 30), |_| 5 << 30);
        assert!(gauge.has_room_for_reply(1 << 30));
        assert!(!gauge.has_room_for_reply(2 << 30));
    }

    #[test]
    fn leak_needs_a_limit_a_shortage_and_a_large_share() {
        let limit = Capacity::Limit(100);
        assert!(is_leak(limit, 19, 20) && is_leak(limit, 5, 7));
        assert!(!is_leak(limit, 20, 75), "there is room to spare");
        assert!(!is_leak(limit, 19, 15), "the client could take as much again");
        assert!(!is_leak(limit, 0, 6), "something else has filled the memory");
        assert!(!is_leak(Capacity::Machine(100), 0, 90));
    }
}
