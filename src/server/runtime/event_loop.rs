//! The event loop: events in, effects out.
//!
//! Invariants:
//! * the event loop waits only for its inbox, the disk's reports, requests and the next tick; while a few writes are
//!   deferred, it yields once to the tasks that are ready;
//! * a tick comes at least every 50 ms, whatever the load. Only while the replica is quiet does the event loop sleep longer, and
//!   then every event is followed by a tick.
//!
//! See also: handling the events (`driver`), the reports that need no wake-up (`disk_thread`).

use std::future::ready;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::clock;
use crate::monitors::beat;
use crate::report::status_report::LoopRequest;
use crate::runtime::driver::Driver;
use crate::runtime::effect_executor::EffectExecutor;
use crate::runtime::inbox::Inbox;
use crate::runtime::loan::LoanSlot;
use quorate_base::{DiskSpace, Millis, WriteSeq};
use quorate_core::replica::RELAY_WAIT;
use quorate_core::replica::event::Event;
use quorate_core::tree::TreeSnapshot;

const TICK: Duration = Duration::from_millis(25);
/// The interval of ticks while containers or TTL nodes are due.
const TICK_MIN: Duration = Duration::from_millis(1);
/// The interval of ticks while a standalone server without sessions rests. It has no timeout that a stall could affect.
/// The checks of a rest come earlier, and each brings a tick, so the runtime does not wake up for this timer.
const UNUSED_TICK: Millis = Millis(25_000);
/// Delay from which a tick counts as late. The event loop drains its inbox before a late tick.
const LATE_TICK: Duration = Duration::from_millis(250);
/// Timeout for pending requests and the leadership transfer once the relays have left.
const STOP_WAIT: Millis = Millis(1200);

/// The driver, and the sources of its events.
pub struct EventLoop {
    pub driver: Box<Driver>,
    /// Where the disk thread finds the driver while the event loop waits.
    pub idle_driver: Arc<LoanSlot<Driver>>,
    /// Events of connections, links and background work.
    pub inbox: Inbox,
    /// The last write that is durable.
    pub durable: watch::Receiver<WriteSeq>,
    pub disk_space: watch::Receiver<DiskSpace>,
    /// Requests of the admin port and of four-letter words.
    pub requests: mpsc::Receiver<LoopRequest>,
    /// Cancelled when the server should stop.
    pub stop: CancellationToken,
}

/// The parts that remain when the event loop ends.
pub struct EndedLoop {
    pub executor: EffectExecutor,
    pub inbox: Inbox,
    pub durable: watch::Receiver<WriteSeq>,
    /// The tree with every write that this server has acknowledged to a client, if a snapshot of it could be of use.
    pub tree: Option<TreeSnapshot>,
}

impl EndedLoop {
    fn of(driver: Box<Driver>, inbox: Inbox, durable: watch::Receiver<WriteSeq>) -> EndedLoop {
        let tree = driver.replica.final_snapshot();
        EndedLoop { executor: driver.executor, inbox, durable, tree }
    }
}

/// The progress of a stop. Each step has a deadline.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StopPhase {
    Running,
    /// Clients are served while relays move to other members.
    AwaitingRelays(Millis),
    /// No more requests are read, and the pending ones get their replies.
    Draining(Millis),
}

impl StopPhase {
    /// Takes the next step if it is due. Returns whether the event loop ends.
    fn advance(&mut self, driver: &mut Driver) -> bool {
        if let StopPhase::AwaitingRelays(deadline) = *self
            && (clock::mono() >= deadline || !driver.dismiss_relays())
        {
            *self = StopPhase::Draining(clock::mono() + STOP_WAIT);
            driver.stop_serving();
        }
        matches!(*self, StopPhase::Draining(deadline) if clock::mono() >= deadline || driver.is_drained())
    }
}

/// Returns the time from a tick to the next one.
fn plan_next_tick(driver: &mut Driver, stop: StopPhase) -> Duration {
    let is_idle = stop == StopPhase::Running && !driver.has_work();
    let is_standalone = driver.executor.peers.is_none();
    let (now, replica) = (clock::mono(), &mut driver.replica);
    match replica.quiet_until(now).filter(|_| is_idle) {
        Some(mut until) => {
            // Of the deadlines in `quiet_until`, only the reaper's matters here: this server's lease never lapses.
            if is_standalone && replica.has_no_expiry() && beat::is_resting() {
                until = replica.next_reap().unwrap_or(until).min(now + UNUSED_TICK);
            }
            replica.plan_sleep(until);
            until.since(now).as_duration()
        }
        None => {
            beat::on_activity();
            replica.next_reap().map_or(TICK, |due| due.since(now).as_duration().clamp(TICK_MIN, TICK))
        }
    }
}

/// The reason why the event loop has stopped waiting.
enum Wakeup {
    Stop,
    Durable,
    Request(LoopRequest),
    /// A batch of events, which may be empty.
    Events,
}

impl EventLoop {
    /// Runs until the server should stop and every reply is queued. The caller keeps the returned inbox until the
    /// queues are written, since links close without it.
    ///
    /// The sources of each iteration are polled in order. Reports of the disk come before new events, because replies
    /// and acknowledgements wait for them. Deferred writes are flushed when no other source is ready.
    pub async fn run(mut self) -> EndedLoop {
        let mut batch = Vec::new();
        let (mut next_tick, mut is_quiet) = (Instant::now(), false);
        let mut tick = pin!(sleep_until(next_tick)); // reused: a new timer in each iteration would wake the runtime
        let mut stopped = pin!(self.stop.cancelled());
        let mut stop = StopPhase::Running;
        let mut driver = self.driver;

        loop {
            // The tick is checked here and not only in `select!`, where a steady stream of events would starve it.
            let delay = Instant::now().checked_duration_since(next_tick);
            if let Some(delay) = delay.or(is_quiet.then_some(Duration::ZERO)) {
                driver.stats.pauses.observe(Millis::from(delay).0);

                // Otherwise a session could expire although its client has sent something during the pause.
                if delay >= LATE_TICK {
                    driver.step_all(self.inbox.take_queued().into_iter());
                }

                let (started, space) = (Instant::now(), *self.disk_space.borrow());
                driver.tick(space);
                let wait = plan_next_tick(&mut driver, stop);
                (next_tick, is_quiet) = (started + wait, wait > TICK);
                driver.executor.health.plan_loop_sleep(if is_quiet { Millis::from(wait) } else { Millis(0) });
                tick.set(sleep_until(next_tick)); // after a `reset`, the runtime would still wake up at the former time
            }

            if stop.advance(&mut driver) {
                return EndedLoop::of(driver, self.inbox, self.durable);
            }

            // Let the connections that are ready queue their writes, so that these share a sync with the deferred ones.
            if driver.executor.writes.should_wait() {
                yield_now().await;
            }

            let (has_writes, has_backlog) =
                (driver.executor.writes.has_pending(), driver.replica.has_backlog());
            let loan = self.idle_driver.lend(driver);
            let wakeup = tokio::select! {
                biased;
                () = stopped.as_mut(), if stop == StopPhase::Running => Wakeup::Stop,
                Ok(()) = self.durable.changed() => Wakeup::Durable,
                Ok(()) = self.disk_space.changed() => {
                    batch.push(Event::DiskSpace(*self.disk_space.borrow_and_update()));
                    Wakeup::Events
                }
                Some(request) = self.requests.recv() => Wakeup::Request(request),
                () = self.inbox.receive(&mut batch) => Wakeup::Events,
                // No other source is ready, so waiting would bring no further writes.
                () = ready(()), if has_writes => Wakeup::Events,
                // The yield lets the links on this thread read and write between two portions.
                () = yield_now(), if has_backlog => {
                    batch.push(Event::Tick);
                    Wakeup::Events
                }
                () = tick.as_mut() => Wakeup::Events,
            };
            driver = loan.end();

            match wakeup {
                Wakeup::Stop => {
                    stop = StopPhase::AwaitingRelays(clock::mono() + RELAY_WAIT);
                    driver.on_stop_signal();
                }
                Wakeup::Durable => {
                    // Copied first: an inline write reports to this channel, which a borrowed value locks.
                    let durable = *self.durable.borrow_and_update();
                    driver.on_durable(durable);
                }
                Wakeup::Request(request) => {
                    driver.executor.flush(); // a series of requests must not hold back deferred writes
                    driver.on_request(request);
                }
                Wakeup::Events => driver.on_events(&mut batch, self.inbox.count()),
            }
        }
    }
}
