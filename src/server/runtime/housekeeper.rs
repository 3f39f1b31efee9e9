//! Keeps snapshots and logs within their volumes: asks for snapshots, starts purges, and slows the log meanwhile.
//!
//! Invariants:
//! * the event loop touches no file: one round at a time runs in a background thread;
//! * with purging off, the log is not slowed, no further snapshot is taken, and nothing is deleted but an archive for which
//!   there is no room.
//!
//! See also: the rules (`docs/internals/space.md`).

mod round;

use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio_util::task::TaskTracker;
use tracing::info;

use self::round::{Round, RoundOutcome};
use crate::clock;
use crate::config::{HistorySettings, StorageSettings};
use crate::monitors::beat;
use quorate_base::{AutoPurge, DiskSpace, LogState, Millis, Zxid};
use quorate_core::replica::Replica;
use quorate_storage::{Housekeeping, Snapshots, Volumes};

/// The volumes are checked after this time, and after this many bytes of txns.
const ROUND_INTERVAL: Millis = Millis(1_000);
const ROUND_BYTES: u64 = 1 << 20;

/// The settings of `autopurge` and of the history.
#[derive(Clone, Copy, Debug)]
pub struct PurgePolicy {
    /// `None` if purging is off.
    pub interval: Option<Millis>,
    pub snapshots_kept: u32,
    pub history: HistorySettings,
}

/// Schedules the rounds, and acts on their outcome.
pub struct Housekeeper {
    snapshots: Snapshots,
    tasks: TaskTracker,
    policy: PurgePolicy,
    next_purge: Millis,
    running: Option<oneshot::Receiver<RoundOutcome>>,
    /// When the last round began, and the state then.
    last_round: Option<(Millis, LogState)>,
    outcome: RoundOutcome,
    /// `LogState::log_bytes` at the start of the running snapshot, until the purge after it has ended.
    paced_from: Option<u64>,
}

impl Housekeeper {
    /// The first purge is due at once, as in ZooKeeper: some servers never run for a whole interval.
    pub fn new(snapshots: Snapshots, tasks: TaskTracker, storage: &StorageSettings) -> Housekeeper {
        let policy = PurgePolicy {
            interval: storage.purge_interval,
            snapshots_kept: storage.snapshots_kept,
            history: storage.history,
        };
        let (next_purge, outcome) = (Millis(0), RoundOutcome::default());
        Housekeeper {
            snapshots,
            tasks,
            policy,
            next_purge,
            running: None,
            last_round: None,
            outcome,
            paced_from: None,
        }
    }

    /// Finishes a round if less than the reserve is free. A member calls this before it joins: the leader's first txns
    /// would otherwise overtake the purge, fail, and end the process at each start.
    pub async fn make_room(&mut self, state: LogState) {
        let is_short = |it: Volumes| [it.snapshots, it.log].iter().any(|it| it.free_bytes < it.reserve_bytes);
        if !self.snapshots.volumes().is_ok_and(is_short) {
            return;
        }

        if self.policy.interval.is_some() {
            info!("disk nearly full; purging before the server opens its ports");
        }
        self.start_round_if_due(clock::mono(), self.housekeeping(state, DiskSpace::Low));
        if let Some(running) = self.running.take() {
            self.outcome = running.await.unwrap_or_default();
        }
    }

    pub fn set_policy(&mut self, now: Millis, policy: PurgePolicy) {
        if policy.interval != self.policy.interval {
            self.next_purge = now + policy.interval.unwrap_or_default();
            self.outcome = RoundOutcome::default();
        }
        self.policy = policy;
    }

    pub fn auto_purge(&self) -> AutoPurge {
        self.policy.interval.map_or(AutoPurge::Off, |_| AutoPurge::On)
    }

    pub fn on_tick(
        &mut self,
        now: Millis,
        replica: &mut Replica,
        space: DiskSpace,
        history_needed_until: Millis,
    ) {
        match self.running.as_mut().map(oneshot::Receiver::try_recv) {
            Some(Ok(outcome)) => {
                (self.running, self.outcome) = (None, outcome);
                self.on_round_done(replica, space);
            }
            Some(Err(TryRecvError::Closed)) => self.running = None,
            Some(Err(TryRecvError::Empty)) | None => {}
        }

        let mut state = replica.log_state();
        if now < history_needed_until {
            state.needed_after = Some(Zxid::NONE);
        }
        let slowdown = self.log_slowdown(&state);
        self.snapshots.slow_log(slowdown);
        replica.on_log_paused(self.snapshots.take_log_pause());

        let server = self.housekeeping(state, space);
        self.snapshots.set_housekeeping(server);
        if self.running.is_none() {
            self.start_round_if_due(now, server);
        }
    }

    fn housekeeping(&self, state: LogState, space: DiskSpace) -> Housekeeping {
        let PurgePolicy { interval, snapshots_kept, history } = self.policy;
        Housekeeping {
            is_purging: interval.is_some(),
            snapshots_kept: snapshots_kept as usize,
            history: history.retention(clock::now().wall_ms),
            is_purge_due: false,
            is_refusing: space != DiskSpace::Enough,
            state,
        }
    }

    fn on_round_done(&mut self, replica: &mut Replica, space: DiskSpace) {
        // The outcome says nothing about the space after a snapshot that the round has not seen.
        let state = replica.log_state();
        if state.is_snapshot_running || self.has_new_snapshot(&state) {
            return;
        }
        self.paced_from = None;

        let Some(volumes) = self.outcome.volumes.filter(|_| self.policy.interval.is_some()) else { return };
        let needs_reserve = self.outcome.needs_reserve && state.is_log_applied;
        // A hopeless snapshot would only slow the log.
        let is_due = needs_reserve
            || self.housekeeping(state, space).is_snapshot_due(volumes)
                && self.snapshots.may_fit(state.tree_bytes, volumes);
        let has_begun = is_due && replica.begin_snapshot();
        if has_begun && needs_reserve {
            self.snapshots.lend_reserve();
        }
    }

    fn has_new_snapshot(&self, state: &LogState) -> bool {
        self.last_round.is_none_or(|(_, last)| last.snapshot_count != state.snapshot_count)
    }

    /// Each sixteenth of the usable space that the log takes during a snapshot slows it sixteen times, the first
    /// one four times. Four such logs and three snapshots must fit, however long a snapshot takes.
    fn log_slowdown(&mut self, state: &LogState) -> u32 {
        if self.policy.interval.is_none() {
            return 0;
        }

        if state.is_snapshot_running {
            self.paced_from = Some(self.paced_from.unwrap_or(u64::MAX).min(state.log_bytes));
        }
        let sixteenths = self.paced_from.zip(self.outcome.volumes).map_or(0.0, |(from, volumes)| {
            16.0 * state.log_bytes.saturating_sub(from) as f64
                / volumes.log.usable_bytes().max(ROUND_BYTES) as f64
        });

        // Between snapshots, the log still must not fill the volume before a round notices that one is due.
        (16_f64.powf(sixteenths.min(3.0) - 0.5) as u32).max(1)
    }

    fn start_round_if_due(&mut self, now: Millis, server: Housekeeping) {
        let state = server.state;
        let due_interval = self.policy.interval.filter(|_| now >= self.next_purge);
        let has_new_snapshot = self.has_new_snapshot(&state);
        let interval = if beat::is_resting() { Millis::from(beat::REST_INTERVAL) } else { ROUND_INTERVAL };
        let is_recent = self.last_round.is_some_and(|(at, last)| {
            now.since(at) < interval && state.log_bytes.abs_diff(last.log_bytes) < ROUND_BYTES
        });
        if is_recent && !has_new_snapshot && due_interval.is_none() {
            return;
        }

        self.next_purge = due_interval.map_or(self.next_purge, |interval| now + interval);
        let is_unchanged =
            self.last_round.replace((now, state)).is_some_and(|(_, last)| last.log_bytes == state.log_bytes);
        let round = Round {
            snapshots: self.snapshots.clone(),
            server: Housekeeping { is_purge_due: due_interval.is_some(), ..server },
            has_new_snapshot,
            outcome: self.outcome,
        };
        let (sender, outcome) = oneshot::channel();
        self.running = Some(outcome);
        let run = move || sender.send(round.run()).is_ok();

        // Most rounds of an idle server only read the free space.
        if is_unchanged {
            self.tasks.spawn(beat::check(run));
        } else {
            self.tasks.spawn_blocking(run);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use super::*;
    use crate::config::{HostInputs, RawConfig, check};
    use quorate_base::{ServerId, StateDecoder};
    use quorate_storage::{Layout, Options, SimDisk, Store};

    #[test]
    fn log_is_paced_only_with_purging() {
        let (disk, layout) = (Arc::new(SimDisk::new(1)), Layout::in_dir(Path::new("/d"), ServerId(1)));
        let (store, _) = Store::open(disk, layout, Options::default(), &StateDecoder::unread(&[])).unwrap();
        let slowdowns = [0, 1].map(|hours| {
            let text = format!("dataDir=/d\nclientPort=2181\nautopurge.purgeInterval={hours}\n");
            let (config, _) =
                check(&RawConfig::parse("zoo.cfg", &text).unwrap(), &HostInputs::default()).unwrap();
            Housekeeper::new(store.snapshots(), TaskTracker::new(), &config.storage)
                .log_slowdown(&LogState::default())
        });
        assert_eq!(slowdowns, [0, 1]);
    }
}
