//! Counts a connection's requests, and the reads and events that it sends by itself. The server's statistics get them in
//! batches, since all threads share those.

use super::ConnectionCore;
use crate::replica::reports::namespace_stats::NamespaceTallies;
use quorate_base::Millis;

#[derive(Debug, Default)]
pub(super) struct SentCounts {
    /// Number of reads, by arrival time.
    reads: Vec<(Millis, u64)>,
    pub(super) namespaces: NamespaceTallies,
    /// Number of watch events.
    pub(super) events: u64,
    /// Number of requests, by operation code.
    ops: Vec<(i32, u32)>,
}

impl SentCounts {
    #[inline]
    pub(super) fn on_request(&mut self, op: i32) {
        match self.ops.iter_mut().find(|(known, _)| *known == op) {
            Some((_, count)) => *count += 1,
            None => self.ops.push((op, 1)),
        }
    }

    #[inline]
    pub(super) fn on_read(&mut self, arrived: Millis) {
        match self.reads.last_mut() {
            Some((same, count)) if *same == arrived => *count += 1,
            Some(_) | None => self.reads.push((arrived, 1)),
        }
    }
}

impl ConnectionCore {
    pub(super) fn flush_op_counts(&mut self) {
        self.counts.ops.drain(..).for_each(|(op, count)| self.service.meters.ops.add(op, count.into()));
    }

    /// Takes the number of reads answered here since the last call, by arrival time, and adds them to the server's
    /// meters.
    pub fn take_read_counts(&mut self) -> impl Iterator<Item = (Millis, u64)> + '_ {
        if !self.counts.reads.is_empty() {
            self.counts.namespaces.move_to(&mut self.service.meters.reads());
        }
        self.counts.reads.drain(..)
    }

    /// Takes the number of watch events sent since the last call.
    #[inline]
    pub fn take_event_count(&mut self) -> u64 {
        std::mem::take(&mut self.counts.events)
    }

    /// Frees memory that an idle connection does not need.
    pub fn shrink_buffers(&mut self) {
        self.waiting_reads.shrink_to_fit();
        if self.counts.reads.is_empty() {
            self.counts = SentCounts { events: self.counts.events, ..SentCounts::default() };
        }
    }
}
