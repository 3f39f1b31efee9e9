//! The health of the server: whether it is alive, has started, and makes progress.
//!
//! Invariants:
//! * no result depends on another server, on a quorum or on clients;
//! * a check never waits.
//!
//! See also: whether the server serves clients (`status_report`).

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};

use tokio::sync::watch;

use crate::config::Pods;
use crate::net::client::port::ClientPort;
use crate::net::lock;
use crate::report::environment::word_after;
use quorate_base::{EnsembleConfig, Millis, ServerId, WriteSeq};

/// The event loop counts as stalled after this time without a tick.
const LOOP_STALL_MAX: Millis = Millis(10_000);
/// The disk counts as stalled if a write is pending for this long without progress.
const DISK_STALL_MAX: Millis = Millis(60_000);
/// Loading the data counts as stalled after this time without progress.
const LOAD_WAIT: Millis = Millis(30_000);
/// The processor time is sampled at this interval while the event loop is in a long step.
const CPU_SAMPLE_INTERVAL: Millis = Millis(2_000);
/// Processor time between two samples that shows work: more than an idle server and its probes cause.
const REFILL_CPU_TICKS_MIN: u64 = 10;

/// The progress of the event loop, of the disk and of loading the data.
pub struct Health {
    clock: fn() -> Millis,
    started: Millis,
    clients: OnceLock<Arc<ClientPort>>,
    /// The time of the event loop's last tick.
    last_loop_tick: AtomicU64,
    /// How long the event loop sleeps after that tick because the server is idle; 0 otherwise.
    loop_sleep: watch::Sender<Millis>,
    written: AtomicU64,
    durable: AtomicU64,
    /// Whether the event loop itself writes a file.
    is_loop_writing: AtomicBool,
    /// The last progress of the disk: when a sync ended, or when a write was submitted while none was pending.
    progress: AtomicU64,
    refill: Mutex<RefillProgress>,
    /// Bytes read or written and CPU time used while loading, and when that last changed.
    load: Mutex<(u64, Millis)>,
    /// How long a guest may delay the start of its application; not set for other servers.
    guest_wait: Mutex<Option<Millis>>,
    /// How long a member may delay the start of the application in its pod.
    member_wait: OnceLock<Millis>,
    /// Set if the membership follows these pods.
    pods: OnceLock<Pods>,
    is_stopping: AtomicBool,
}

/// The progress within the long steps and the single write in which a server installs a leader's tree.
#[derive(Default)]
struct RefillProgress {
    /// The store's counter, and its value at the last poll.
    written_bytes: Arc<AtomicU64>,
    seen_bytes: u64,
    /// The time and the processor time of the last sample during the current step.
    cpu_sample: Option<(Millis, u64)>,
    /// When a long step was last seen computing.
    computed_at: Millis,
}

impl Health {
    /// Creates the health of a server that starts to load its data.
    pub fn new(clock: fn() -> Millis) -> Health {
        let started = clock();
        Health {
            clock,
            started,
            clients: OnceLock::new(),
            last_loop_tick: AtomicU64::new(0),
            loop_sleep: watch::Sender::new(Millis(0)),
            written: AtomicU64::new(0),
            durable: AtomicU64::new(0),
            is_loop_writing: AtomicBool::new(false),
            progress: AtomicU64::new(0),
            refill: Mutex::default(),
            load: Mutex::new((0, started)),
            guest_wait: Mutex::new(None),
            member_wait: OnceLock::new(),
            pods: OnceLock::new(),
            is_stopping: AtomicBool::new(false),
        }
    }

    pub fn is_guest(&self) -> bool {
        lock(&self.guest_wait).is_some()
    }

    /// Makes the server, a guest, count as started once it serves clients, or after this time.
    pub fn wait_as_guest(&self, wait: Millis) {
        *lock(&self.guest_wait) = Some(wait);
    }

    /// Makes the server, a member, count as started once it serves clients, or after this time.
    pub fn wait_as_member(&self, wait: Millis) {
        let _ = self.member_wait.set(wait); // set once, before the first probe
    }

    /// Makes the server, one of `pods`, ready only while it has a vote.
    pub fn require_vote(&self, pods: Pods) {
        drop(self.pods.set(pods)); // set once, before the server has started
    }

    /// Returns whether the server `id` should have a vote in `ensemble`, but has none.
    pub fn lacks_vote(&self, id: ServerId, ensemble: &EnsembleConfig) -> bool {
        self.pods.get().is_some_and(|pods| pods.includes(ensemble)) && !ensemble.is_voter(id)
    }

    /// Records a stop signal after which the server may keep running for a while.
    pub fn on_stop_signal(&self) {
        self.is_stopping.store(true, Relaxed);
    }

    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Relaxed)
    }

    /// Records that the data is loaded, and the event loop runs.
    pub fn on_started(&self, clients: Arc<ClientPort>) {
        self.on_loop_tick();
        drop(self.clients.set(clients));
    }

    /// Records a tick of the event loop.
    pub fn on_loop_tick(&self) {
        self.last_loop_tick.store((self.clock)().0, Relaxed);
    }

    /// Records how long the event loop sleeps because the server is idle; 0 if it is not.
    pub fn plan_loop_sleep(&self, sleep: Millis) {
        self.loop_sleep
            .send_if_modified(|known| std::mem::replace(known, sleep) > Millis(0) && sleep == Millis(0));
    }

    /// Returns how long the event loop means to sleep after its last tick; 0 unless the server is idle.
    pub fn loop_sleep(&self) -> Millis {
        if self.is_loop_writing.load(Relaxed) { Millis(0) } else { *self.loop_sleep.borrow() }
    }

    /// Waits until the server is not idle.
    pub async fn until_busy(&self) {
        drop(self.loop_sleep.subscribe().wait_for(|sleep| *sleep == Millis(0)).await);
    }

    /// Returns the time since the last tick of the event loop.
    pub fn loop_idle_time(&self) -> Millis {
        (self.clock)().since(Millis(self.last_loop_tick.load(Relaxed)))
    }

    /// Records that a write was submitted to the disk.
    pub fn on_write(&self, seq: WriteSeq) {
        // The time of an idle disk does not count as a stall.
        if self.durable.load(Relaxed) >= self.written.swap(seq.0, Relaxed) {
            self.progress.store((self.clock)().0, Relaxed);
        }
    }

    /// Records that every write up to `seq` is durable.
    pub fn on_durable(&self, seq: WriteSeq) {
        self.durable.store(seq.0, Relaxed);
        self.on_disk_progress();
    }

    /// Records a completed sync. A refill is one batch with dozens of them.
    pub fn on_disk_progress(&self) {
        self.progress.store((self.clock)().0, Relaxed);
    }

    /// Runs a write of the event loop, which gets the time limit of the disk.
    pub fn wait_for_disk(&self, write: impl FnOnce()) {
        self.is_loop_writing.store(true, Relaxed);
        write();
        self.on_loop_tick();
        self.is_loop_writing.store(false, Relaxed);
    }

    /// Returns the client port, or `None` until the server has started.
    pub fn clients(&self) -> Option<Arc<ClientPort>> {
        self.clients.get().cloned()
    }

    /// Returns the time since the process started.
    pub fn uptime(&self) -> Millis {
        (self.clock)().since(self.started)
    }

    /// Checks that the event loop and the disk make progress. Until the data is loaded, this is the same as
    /// `has_started`.
    pub fn is_alive(&self) -> Result<(), String> {
        let guest_wait = *lock(&self.guest_wait);
        match (self.clients.get(), guest_wait.as_ref()) {
            (Some(_), _) => self.check_progress(),
            // A guest may wait for its ensemble without a limit.
            (None, Some(_)) => Ok(()),
            (None, None) => self.has_started(),
        }
    }

    /// Makes each change of this counter of the store count as progress of the disk.
    pub fn watch_refills(&self, written_bytes: Arc<AtomicU64>) {
        lock(&self.refill).written_bytes = written_bytes;
    }

    /// Records the progress of a refill, which a restart would only begin again. Must be called regularly.
    pub fn poll_refill(&self) {
        self.record_refill(|| WorkDone::read().cpu_ticks);
    }

    fn record_refill(&self, cpu_ticks: impl FnOnce() -> u64) {
        let (now, mut refill) = ((self.clock)(), lock(&self.refill));
        let written_bytes = refill.written_bytes.load(Relaxed);
        if std::mem::replace(&mut refill.seen_bytes, written_bytes) != written_bytes {
            self.progress.store(now.0, Relaxed);
        }

        // While clients are served, their reads use the processor even if the event loop hangs.
        let is_serving = || self.clients.get().is_some_and(|clients| clients.is_serving());
        if self.loop_idle_time() < CPU_SAMPLE_INTERVAL || is_serving() {
            refill.cpu_sample = None;
        } else if refill.cpu_sample.is_none_or(|(at, _)| now.since(at) >= CPU_SAMPLE_INTERVAL) {
            let ticks = cpu_ticks();
            let before = refill.cpu_sample.replace((now, ticks));
            if before.is_some_and(|(_, before)| ticks >= before + REFILL_CPU_TICKS_MIN) {
                refill.computed_at = now;
            }
        }
    }

    fn is_written(&self) -> bool {
        self.durable.load(Relaxed) >= self.written.load(Relaxed)
    }

    /// Returns how long a write has been pending without progress of the disk.
    pub fn disk_stall(&self) -> Millis {
        if self.is_written() { Millis(0) } else { (self.clock)().since(Millis(self.progress.load(Relaxed))) }
    }

    fn check_progress(&self) -> Result<(), String> {
        let (now, is_written, stall) = ((self.clock)(), self.is_written(), self.disk_stall());
        if stall > DISK_STALL_MAX {
            return Err(format!("no disk write finished for {stall}"));
        }
        // The event loop may be waiting for the disk, so the longer limit applies while a write is pending.
        let loop_stall = self.loop_idle_time().min(now.since(lock(&self.refill).computed_at));
        let loop_stall_max = if self.is_loop_writing.load(Relaxed) { DISK_STALL_MAX } else { LOOP_STALL_MAX };
        if is_written && loop_stall > loop_stall_max + self.loop_sleep() {
            return Err(format!("event loop stalled for {loop_stall}"));
        }
        Ok(())
    }

    /// Checks that the data is loaded, or that loading makes progress. For a server in an application's pod, checks
    /// whether the application may start.
    pub fn has_started(&self) -> Result<(), String> {
        // In an application's pod, the probe delays the application until this server is in sync, or the wait is over.
        let is_loaded = self.clients.get().is_some();
        let guest_wait = *lock(&self.guest_wait);
        if let Some(wait) = guest_wait.as_ref().or(self.member_wait.get().filter(|_| is_loaded)) {
            let is_serving = self.clients.get().is_some_and(|clients| clients.is_serving());
            let is_over = is_serving || self.uptime() >= *wait;
            return if is_over { Ok(()) } else { Err("not in sync with the ensemble".to_owned()) };
        }
        if is_loaded {
            return Ok(());
        }

        // Loading may take any time, as long as the process reads, writes or computes.
        let work = WorkDone::read();
        let (now, progress) = ((self.clock)(), work.read_bytes + work.written_bytes + work.cpu_ticks);
        let mut load = lock(&self.load);
        if load.0 != progress {
            *load = (progress, now);
        }
        let stall = now.since(load.1);
        if stall > LOAD_WAIT { Err(format!("no progress loading data for {stall}")) } else { Ok(()) }
    }
}

/// The work of this process since its start.
struct WorkDone {
    read_bytes: u64,
    written_bytes: u64,
    /// Processor time in user mode, in hundredths of a second.
    cpu_ticks: u64,
}

impl WorkDone {
    /// Reads the counters of the system; 0 where it has none.
    fn read() -> WorkDone {
        let number = |text: Option<&str>| text.and_then(|text| text.parse().ok()).unwrap_or(0);
        let io = std::fs::read_to_string("/proc/self/io").unwrap_or_default();
        let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();

        // The program's name comes first, and may contain blanks. The twelfth field after it is `utime`.
        let fields = stat.rsplit_once(") ").map_or("", |(_, fields)| fields);
        WorkDone {
            read_bytes: number(word_after(&io, "read_bytes:")),
            written_bytes: number(word_after(&io, "write_bytes:")),
            cpu_ticks: number(fields.split(' ').nth(11)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    static NOW: AtomicU64 = AtomicU64::new(1_000);

    fn clock() -> Millis {
        Millis(NOW.load(Relaxed))
    }

    #[test]
    fn event_loop_stall_gets_the_disk_timeout_during_a_pending_write() {
        let health = Health::new(clock);
        let after = |ms| {
            NOW.fetch_add(ms, Relaxed);
            health.check_progress().err()
        };
        health.on_loop_tick();
        health.on_write(WriteSeq(1));
        assert_eq!(after(11_000), None);
        assert_eq!(after(49_001).as_deref(), Some("no disk write finished for 60001ms"));
        health.on_durable(WriteSeq(1));
        assert_eq!(after(0).as_deref(), Some("event loop stalled for 60001ms"));
        health.on_loop_tick();
        assert_eq!(after(10_000), None);
        assert!(after(1).is_some_and(|reason| reason.starts_with("event loop ")));
    }

    #[test]
    fn slow_syncs_keep_the_server_alive_until_one_hangs() {
        static TIME: AtomicU64 = AtomicU64::new(0);
        let health = Health::new(|| Millis(TIME.load(Relaxed)));
        let is_alive_after = |ms| {
            TIME.fetch_add(ms, Relaxed);
            health.check_progress().is_ok()
        };

        health.wait_for_disk(|| assert!(is_alive_after(60_000) && !is_alive_after(1)));
        assert!(is_alive_after(10_000) && !is_alive_after(1));

        health.on_write(WriteSeq(1));
        for _ in 0..35 {
            assert!(is_alive_after(6_000));
            health.on_disk_progress();
        }
        assert!(!is_alive_after(60_001));
    }

    #[test]
    fn refill_needs_progress_of_the_part_that_seems_stalled() {
        static TIME: AtomicU64 = AtomicU64::new(0);
        let (health, written) = (Health::new(|| Millis(TIME.load(Relaxed))), Arc::<AtomicU64>::default());
        health.watch_refills(Arc::clone(&written));

        // Returns whether the server is alive after 100 s with this work in each second.
        let mut cpu_ticks = 0;
        let mut is_alive_with = |(ticks, bytes)| {
            for _ in 0..100 {
                TIME.fetch_add(1_000, Relaxed);
                written.fetch_add(bytes, Relaxed);
                cpu_ticks += ticks;
                health.record_refill(|| cpu_ticks);
            }
            health.check_progress().is_ok()
        };
        let (decoding, writing, idle) = ((50, 0), (1, 4_096), (1, 0));
        assert_eq!([decoding, writing, idle].map(&mut is_alive_with), [true, false, false]);
        health.on_write(WriteSeq(1));
        assert_eq!([decoding, writing, idle].map(&mut is_alive_with), [false, true, false]);
    }
}
