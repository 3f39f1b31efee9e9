//! Measures the stages of a request in the event loop: queue, step and log.
//!
//! Invariants:
//! * the memory for a batch does not depend on its number of events.
//!
//! See also: the time until the reply, which each connection measures (`net::client`), and replication
//! (`replication_timer`).

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::clock;
use crate::monitors::replication_timer::{LoggedTxns, ReplicationTimer};
use crate::report::stats::ServerStats;
use quorate_base::{Millis, WriteSeq, Zxid};
use quorate_core::replica::event::Event;
use quorate_zab::effects::ServerState;

/// Maximum number of pending batches that are timed. Further ones are not timed.
const TIMED_MAX: usize = 1024;

/// Measures the stages of requests.
pub struct StageTimer {
    stats: Arc<ServerStats>,
    /// The last write of each batch that is not durable yet, with the time when it was submitted.
    submitted: VecDeque<(WriteSeq, Instant)>,
    last_submitted: WriteSeq,
    durable: WriteSeq,
    replication: ReplicationTimer,
}

impl StageTimer {
    /// Creates a timer without pending requests.
    pub fn new(stats: Arc<ServerStats>) -> StageTimer {
        let replication = ReplicationTimer::new(Arc::clone(&stats));
        StageTimer {
            stats,
            submitted: VecDeque::new(),
            last_submitted: WriteSeq(0),
            durable: WriteSeq(0),
            replication,
        }
    }

    /// Records the events of an iteration. `waiting` more are queued, and the first client event has waited for
    /// `waited`.
    pub fn on_events(
        &mut self,
        events: &[Event],
        waiting: usize,
        waited: Option<Duration>,
        status: ServerState,
    ) {
        let requests: u64 = events
            .iter()
            .map(|event| match event {
                Event::Requests(_, requests) => requests.len() as u64,
                Event::ClientConnected(..) => 1,
                _ => 0,
            })
            .sum();

        if requests > 0 {
            self.stats.requests_queued.add(requests);
            self.stats.queue_size.observe((events.len() + waiting) as u64);
        }

        if events.iter().any(|event| matches!(event, Event::Packets(..))) {
            self.replication.on_events(clock::now().wall_ms, status, events);
        }

        if let Some(waited) = waited {
            self.stats.queue_time.observe(Millis::from(waited).0);
            self.stats.stage_queue.observe(waited);
        }
    }

    /// Records the end of an iteration that began at `started`. `last` is the last write that was submitted to the
    /// disk, and `waited` is how long the event loop has waited for the disk itself.
    pub fn on_batch_done(&mut self, started: Instant, waited: Duration, last: WriteSeq) {
        let took = started.elapsed().saturating_sub(waited);
        let now = started + took;
        self.stats.step_time.observe(Millis::from(took).0);
        self.stats.stage_apply.observe(took);

        if last > self.last_submitted {
            self.stats.writes_queued.add(last.0 - self.last_submitted.0);
            self.last_submitted = last;
            // Inline writes, such as those of a tick, may already be durable.
            if last > self.durable && self.submitted.len() < TIMED_MAX {
                self.submitted.push_back((last, now));
            }
        }
    }

    /// Passes the logged txns and the last committed zxid to the timer of replication.
    pub fn on_committed(&mut self, status: ServerState, logged: LoggedTxns, committed: Zxid) {
        if status != ServerState::Standalone {
            let logged = (self.last_submitted, logged);
            self.replication.on_batch_done(clock::now().wall_ms, status, logged, committed);
        }
    }

    /// Times the writes up to `seq`, which are durable.
    pub fn on_durable(&mut self, seq: WriteSeq) {
        if seq <= self.durable {
            return;
        }
        self.stats.writes_waiting.observe(self.last_submitted.0.saturating_sub(seq.0));
        self.durable = seq;
        self.replication.on_durable(clock::now().wall_ms, seq);
        while let Some((_, submitted_at)) = self.submitted.pop_front_if(|(last, _)| *last <= seq) {
            let took = submitted_at.elapsed();
            self.stats.write_total.observe(Millis::from(took).0);
            self.stats.stage_log.observe(took);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_is_timed_until_durable() {
        let stats = Arc::new(ServerStats::default());
        let mut stages = StageTimer::new(Arc::clone(&stats));
        let step = |stages: &mut StageTimer, last| {
            stages.on_batch_done(Instant::now(), Duration::ZERO, WriteSeq(last))
        };
        step(&mut stages, 1);
        stages.on_durable(WriteSeq(1));
        assert_eq!(stats.write_total.count(), 1);
        stages.on_durable(WriteSeq(2)); // written in a tick
        step(&mut stages, 2);
        step(&mut stages, 3);
        stages.on_durable(WriteSeq(3));
        assert_eq!(stats.write_total.count(), 2, "the second was durable before its batch ended");
    }
}
