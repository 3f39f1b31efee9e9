//! Limits the pending writes of a connection that floods, while other clients write too.
//!
//! All writes share one queue, from the leader through the disks, so each write waits for those that a flood has put
//! there. But beyond some length, that queue no longer makes the flood faster. The length depends on disks, links and
//! the size of the writes, so the connection measures it: it alternates between a window and its double, and keeps the
//! smallest window whose double gains little. The rest of the flood waits in its socket.
//!
//! Invariants:
//! * a connection that is the only writer has no window, and neither has one with few and small pending writes;
//! * the window allows at least one write, and ends when the replies stall, so that pings are read again.
//!
//! See also: the fixed limits of a connection (`replica::conn`), and those of all connections (`request_throttler`).

use std::time::{Duration, Instant};

/// A connection floods if it has more pending writes than this, or several that exceed this size together.
const FLOOD_WRITES: usize = 16;
const FLOOD_BYTES: usize = 128 << 10;
/// The rate that the double of a window must gain. If a batch of writes takes a fixed time plus a time for each write,
/// the two windows then give 54 and 70 % of the highest rate, and make a write about two and three times as slow.
const GAIN: f64 = 1.3;
/// Minimum duration of a measurement. A longer pause between two writes ends a flood.
const SAMPLE_TIME: Duration = Duration::from_millis(25);
/// Minimum number of windows in a measurement, so that a slow disk syncs several times in it.
const SAMPLE_WINDOWS: usize = 4;
/// How long the window stays after a write of another client.
const SHARING_TIME: Duration = Duration::from_secs(3);
/// Time without a reply after which the window ends. It is a quarter of the shortest default session timeout.
const STALL_TIME: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct WriteWindow {
    pending_writes: usize,
    pending_bytes: usize,
    /// Boxed, so that the task of an ordinary connection stays small.
    flood: Option<Box<Flood>>,
}

#[derive(Debug)]
struct Flood {
    phase: FloodPhase,
    sample: RateSample,
    /// The zxid of the last reply, if it is known.
    last_zxid: Option<i64>,
    last_reply: Instant,
    /// When the zxids of two replies last had another client's txn between them.
    shared_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
enum FloodPhase {
    Unlimited,
    /// The rate with `window` is measured.
    Single {
        window: f64,
    },
    /// The rate with twice the `window` is measured.
    Double {
        window: f64,
        single_rate: f64,
    },
}

#[derive(Debug)]
struct RateSample {
    started: Instant,
    replies: usize,
    /// The highest number of pending writes.
    peak_writes: usize,
}

impl WriteWindow {
    /// Returns how many more writes the connection may send to the event loop now.
    pub(crate) fn room(&self) -> usize {
        let limit = self.flood.as_ref().and_then(|flood| flood.phase.limit());
        limit.map_or(usize::MAX, |limit| limit.saturating_sub(self.pending_writes))
    }

    /// Returns when [`WriteWindow::on_tick`] must be called; `None` if the window has room.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.flood.as_ref().filter(|_| self.room() == 0).map(|flood| flood.last_reply + STALL_TIME)
    }

    /// Ends the window if the replies stall.
    pub(crate) fn on_tick(&mut self, now: Instant) {
        if self.deadline().is_some_and(|deadline| now >= deadline) {
            self.flood = None;
        }
    }

    /// Records a write that is sent to the event loop.
    pub(crate) fn on_write(&mut self, now: Instant, bytes: usize) {
        self.flood.take_if(|flood| self.pending_writes == 0 && now - flood.last_reply > SAMPLE_TIME);
        self.pending_writes += 1;
        self.pending_bytes += bytes;

        if let Some(flood) = &mut self.flood {
            flood.sample.peak_writes = flood.sample.peak_writes.max(self.pending_writes);
        } else if self.pending_writes > FLOOD_WRITES
            || self.pending_writes > 1 && self.pending_bytes > FLOOD_BYTES
        {
            self.flood = Some(Box::new(Flood {
                phase: FloodPhase::Unlimited,
                sample: RateSample { started: now, replies: 0, peak_writes: self.pending_writes },
                last_zxid: None,
                last_reply: now,
                shared_at: None,
            }));
        }
    }

    /// Records the reply to a write of this size, with the zxid of the reply if that is known.
    pub(crate) fn on_reply(&mut self, now: Instant, bytes: usize, zxid: Option<i64>) {
        self.pending_writes -= 1;
        self.pending_bytes -= bytes;
        let Some(flood) = &mut self.flood else { return };

        // Each write takes one zxid, so a gap shows another writer, whichever server that is connected to.
        if zxid.zip(flood.last_zxid).is_some_and(|(zxid, last)| zxid.saturating_sub(last) > 1) {
            flood.shared_at = Some(now);
        }
        (flood.last_zxid, flood.last_reply) = (zxid, now);
        flood.sample.replies += 1;
    }

    /// Adjusts the window after a batch of replies, if a measurement is complete.
    pub(crate) fn adjust(&mut self, now: Instant) {
        let Some(flood) = &mut self.flood else { return };
        let RateSample { started, replies, peak_writes } = flood.sample;
        if now - started < SAMPLE_TIME || replies < SAMPLE_WINDOWS * flood.phase.limit().unwrap_or(0) {
            return;
        }

        let is_shared = flood.shared_at.is_some_and(|at| now - at < SHARING_TIME);
        let rate = replies as f64 / (now - started).as_secs_f64();
        flood.sample = RateSample { started: now, replies: 0, peak_writes: self.pending_writes };
        match flood.phase.next(rate, peak_writes) {
            Some(next) if is_shared => flood.phase = next,
            Some(_) => flood.phase = FloodPhase::Unlimited,
            None => self.flood = None,
        }
    }
}

impl FloodPhase {
    fn limit(self) -> Option<usize> {
        match self {
            FloodPhase::Unlimited => None,
            FloodPhase::Single { window } => Some(writes(window)),
            FloodPhase::Double { window, .. } => Some(2 * writes(window)),
        }
    }

    /// Returns the phase after a measurement; `None` if the client no longer floods.
    fn next(self, rate: f64, peak_writes: usize) -> Option<FloodPhase> {
        match self {
            FloodPhase::Unlimited => {
                (peak_writes > 1).then_some(FloodPhase::Single { window: peak_writes as f64 / 2.0 })
            }
            FloodPhase::Single { window } => Some(FloodPhase::Double { window, single_rate: rate }),
            FloodPhase::Double { window, single_rate } => {
                // Far from the goal the steps are large, and near it they are too small for noise to matter.
                let step = (rate / single_rate / GAIN).powi(2).clamp(0.5, 1.5);
                let has_used_double = peak_writes > writes(window);
                has_used_double.then_some(FloodPhase::Single { window: (window * step).max(1.0) })
            }
        }
    }
}

/// Returns the number of writes that a window allows.
fn writes(window: f64) -> usize {
    window.round() as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A flood through servers for which a batch takes `fixed`, and `each` for each of its writes.
    struct Load {
        fixed: Duration,
        each: Duration,
        bytes: usize,
        /// The client's own limit of pending writes.
        pipeline: usize,
        window: WriteWindow,
        now: Instant,
        zxid: i64,
    }

    impl Load {
        fn new(fixed_us: u64, each_us: u64, bytes: usize, pipeline: usize) -> Load {
            let (fixed, each) = (Duration::from_micros(fixed_us), Duration::from_micros(each_us));
            let (window, now) = (WriteWindow::default(), Instant::now());
            Load { fixed, each, bytes, pipeline, window, now, zxid: 0 }
        }

        /// Runs for some seconds, with this many txns of others before each batch. Returns the rate, and the median
        /// duration of a batch.
        fn run(&mut self, seconds: u64, other_txns: i64) -> (f64, Duration) {
            let (started, mut replies, mut durations) = (self.now, 0, Vec::new());
            while self.now < started + Duration::from_secs(seconds) {
                let count = self.pipeline.min(self.window.room());
                (0..count).for_each(|_| self.window.on_write(self.now, self.bytes));

                let duration = self.fixed + self.each * u32::try_from(count).unwrap();
                self.now += duration;
                self.zxid += other_txns;
                for _ in 0..count {
                    self.zxid += 1;
                    self.window.on_reply(self.now, self.bytes, Some(self.zxid));
                }
                self.window.adjust(self.now);
                replies += count;
                durations.push(duration);
            }
            durations.sort();
            (replies as f64 / (self.now - started).as_secs_f64(), durations[durations.len() / 2])
        }
    }

    #[test]
    fn flood_keeps_half_of_its_rate_and_a_short_queue_on_any_disk() {
        for (fixed_us, each_us, bytes, pipeline) in [
            (200, 10, 100, 1_000),
            (2_000, 10, 100, 1_000),
            (2_000, 1_000, 500_000, 16),
            (20_000, 2_000, 500_000, 64),
        ] {
            let mut load = Load::new(fixed_us, each_us, bytes, pipeline);
            let (rate_alone, batch_alone) = load.run(5, 0);
            assert_eq!(load.window.room(), usize::MAX, "the only writer has no window");

            load.run(20, 1);
            let (rate, batch) = load.run(20, 1);
            assert!(rate > rate_alone / 2.0, "{rate} of {rate_alone} with {fixed_us} µs");
            assert!(batch < 3 * load.fixed && batch_alone > 5 * load.fixed, "{batch:?} with {fixed_us} µs");

            load.run(SHARING_TIME.as_secs() + 1, 0);
            assert_eq!(load.window.room(), usize::MAX, "the others no longer write");
        }
    }

    #[test]
    fn short_pipeline_and_lone_large_write_have_no_window() {
        for (bytes, pipeline) in [(100, FLOOD_WRITES), (1 << 20, 1)] {
            let mut load = Load::new(10, 100, bytes, pipeline);
            load.run(1, 1_000);
            assert!(load.window.flood.is_none());
        }
    }

    #[test]
    fn window_ends_after_a_pause_and_when_the_client_slows_down() {
        let mut load = Load::new(200, 10, 100, 1_000);
        load.run(2, 1);
        assert!(load.window.room() < 100);
        load.window.on_write(load.now + 2 * SAMPLE_TIME, 100);
        assert_eq!(load.window.room(), usize::MAX);

        let mut load = Load::new(200, 10, 100, 1_000);
        load.run(2, 1);
        load.pipeline = 1;
        load.run(1, 1);
        assert!(load.window.flood.is_none());
    }

    #[test]
    fn full_window_opens_when_replies_stall() {
        let mut load = Load::new(200, 10, 100, 1_000);
        load.run(2, 1);
        assert_eq!(load.window.deadline(), None);
        while load.window.room() > 0 {
            load.window.on_write(load.now, 100);
        }
        load.window.on_tick(load.now + STALL_TIME / 2);
        assert_eq!(load.window.deadline(), Some(load.now + STALL_TIME));
        load.window.on_tick(load.now + STALL_TIME);
        assert_eq!(load.window.room(), usize::MAX);
    }
}
