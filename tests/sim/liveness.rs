//! The judge of liveness: a connected, healthy quorum commits a write within a bound, and is then left alone.
//!
//! In: the healthy voters, and the world after each event. Out: a panic if their clients wait too long, or too often.
//!
//! Invariants:
//! * it sees only what clients see: acknowledged writes, and their zxids;
//! * each healthy voter has a writer, so a wait counts only if none of them can commit.
//!
//! See also: the faults that it judges (`scenarios::bad_machines`), recovery among other faults (`outages`).

use quorate_base::Epoch;

use crate::network::Slot;
use crate::queue::Micros;
use crate::world::World;

const WRITE_INTERVAL_MS: u64 = 300;
/// A longer wait for a write is an interruption. So is a change of the epoch, however fast.
const WAIT_MAX: Micros = Micros::of_s(1);
/// Minimum time between two interruptions after the first.
const INTERRUPTION_INTERVAL_MIN: Micros = Micros::of_s(60);

/// The writes of a run since a fault began.
pub struct Liveness {
    /// The longest time without a write that is allowed.
    bound: Micros,
    write_count: usize,
    epoch: Epoch,
    /// When the last write was acknowledged, or the fault began.
    waiting_since: Micros,
    /// When each interruption began.
    interruptions: Vec<Micros>,
    /// When the last one ended.
    resumed_at: Option<Micros>,
    pub longest_wait: Micros,
}

impl Liveness {
    /// Begins to judge a world whose fault begins now.
    pub fn new(world: &World, bound: Micros) -> Liveness {
        Liveness {
            bound,
            write_count: world.write_count(),
            epoch: world.last_written_epoch(),
            waiting_since: world.queue.now(),
            interruptions: Vec::new(),
            resumed_at: None,
            longest_wait: Micros(0),
        }
    }

    /// Checks the world after an event.
    pub fn check(&mut self, world: &World) {
        let (now, since) = (world.queue.now(), self.waiting_since);
        let wait = Micros(now.0 - since.0);
        assert!(wait <= self.bound, "liveness: no write for {} s: {}", self.bound, world.statuses());
        if world.write_count() == self.write_count {
            return;
        }

        let epoch = world.last_written_epoch();
        if wait > WAIT_MAX || epoch != self.epoch {
            self.record_interruption(since, now);
        }
        if let [_, .., previous, last] = self.interruptions[..] {
            let times: Vec<String> = self.interruptions.iter().map(Micros::to_string).collect();
            assert!(
                last >= previous + INTERRUPTION_INTERVAL_MIN,
                "liveness: two further interruptions within a minute, at {times:?}"
            );
        }
        (self.write_count, self.epoch, self.waiting_since) = (world.write_count(), epoch, now);
        self.longest_wait = self.longest_wait.max(wait);
    }

    /// A late reply to an earlier write does not end an interruption. So one that follows at once continues it, and both
    /// share the bound.
    fn record_interruption(&mut self, since: Micros, now: Micros) {
        let is_continued = matches!(self.resumed_at, Some(at) if since <= at + WAIT_MAX);
        if !is_continued {
            self.interruptions.push(since);
        }
        self.resumed_at = Some(now);

        let length = Micros(now.0 - self.interruptions.last().expect("one has begun").0);
        assert!(length <= self.bound, "liveness: writes were interrupted for {length} s");
        self.longest_wait = self.longest_wait.max(length);
    }
}

impl World {
    /// Gives each server a writer of its own, whose index is the server's slot.
    pub fn add_writer_per_server(&mut self) {
        for slot in (0..self.setup.servers).map(Slot) {
            let index = self.add_writer(&[slot], WRITE_INTERVAL_MS);
            // Its server may be without a leader for longer than a session lasts, while the others have one.
            self.writers[index].resumes_session = false;
        }
    }

    /// Returns the number of acknowledged writes.
    pub fn write_count(&self) -> usize {
        self.writers.iter().map(|writer| writer.acknowledged.len()).sum()
    }

    /// Returns the latest epoch in which a write was acknowledged.
    pub fn last_written_epoch(&self) -> Epoch {
        let last_writes = self.writers.iter().filter_map(|writer| writer.acknowledged.values().next_back());
        last_writes.max().map_or(Epoch(0), |zxid| zxid.epoch())
    }

    /// Ends the faults of the network and the disks, and checks that every server gets every acknowledged write.
    pub fn heal_and_assert_no_loss(&mut self) {
        let all: Vec<Slot> = (0..self.setup.servers).map(Slot).collect();
        self.open_all();
        self.repair_all(&[]);
        self.end_writers();

        // A server that was frozen still seems to serve, and a slow sync has yet to end.
        self.run_for_ms(10_000);
        let serves =
            self.run_within(Micros::of_s(30), |world| all.iter().all(|slot| world.is_serving(*slot)));
        assert!(serves, "liveness: a server does not serve after the fault: {}", self.statuses());
        self.assert_no_loss(&all);
    }
}
