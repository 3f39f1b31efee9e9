//! A thread that acts when the event loop cannot: it keeps sockets and timers served, closes connections whose lease
//! has lapsed, and tells systemd that the server is alive.
//!
//! Invariants:
//! * the thread never waits for the runtime, the disk or systemd;
//! * no safety depends on it: a connection checks the lease itself before every answer.
//!
//! See also: the lease (`replica::sessions::lease`), what counts as alive (`health`).

use std::io;
#[cfg(target_os = "linux")]
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::clock;
use crate::exit::Failure;
use crate::monitors::beat;
use crate::net::admin::health::Health;
use quorate_base::Millis;

const INTERVAL: Millis = Millis(150);
/// The interval while the server is idle, unless the lease lapses earlier.
const IDLE_INTERVAL: Millis = Millis(500);
/// The same while the process rests.
const REST_INTERVAL: Millis = Millis(5_000);

/// Starts the thread, which ends with `shutdown`. Must be called within the runtime.
pub fn start(health: Arc<Health>, shutdown: CancellationToken) -> Result<(), Failure> {
    let systemd = SystemdWatchdog::from_env().unwrap_or_else(|error| {
        warn!(%error, "cannot use NOTIFY_SOCKET; systemd's watchdog will restart this server");
        None
    });
    let mut watchdog = Watchdog { health, runtime: Handle::current(), systemd, lapsed_at: None };
    let thread = std::thread::Builder::new().name("watchdog".to_owned()).spawn(move || {
        while !shutdown.is_cancelled() {
            watchdog.on_tick(clock::mono());
            let (slack, ticked) = (watchdog.slack(), Instant::now());
            beat::block_while_resting(slack.min(REST_INTERVAL).as_duration());
            let interval = slack.clamp(INTERVAL, IDLE_INTERVAL).as_duration();
            std::thread::sleep(interval.saturating_sub(ticked.elapsed()));
        }
    });
    thread
        .map(drop)
        .map_err(|error| Failure::Unexpected(format!("cannot start the watchdog thread: {error}")))
}

struct Watchdog {
    health: Arc<Health>,
    runtime: Handle,
    systemd: Option<SystemdWatchdog>,
    /// The lapse of the lease that the last tick has seen. A flag would miss a lease that began and lapsed between two
    /// ticks of a frozen process.
    lapsed_at: Option<Millis>,
}

impl Watchdog {
    /// Returns the time until the lease lapses or systemd must be fed; 0 unless the server is idle.
    fn slack(&self) -> Millis {
        let idle = self.health.clients().filter(|_| self.health.loop_sleep() > Millis(0));
        let Some(clients) = idle else { return Millis(0) };
        let lapse = clients.server.service.lease.expires();
        self.systemd.as_ref().map_or(lapse, |systemd| systemd.due.min(lapse)).since(clock::mono())
    }

    fn on_tick(&mut self, now: Millis) {
        self.health.poll_refill();
        if let Some(systemd) = &mut self.systemd {
            systemd.feed_if_due(now, &self.health);
        }
        let Some(clients) = self.health.clients() else { return };

        // The worker that is stuck in the event loop may be the one that polled sockets and timers. A parked worker
        // takes that over only after it has run a task.
        if self.health.loop_idle_time() >= self.health.loop_sleep() + INTERVAL {
            drop(self.runtime.spawn(async {}));
        }

        // Idle connections have no timer for the lease, and their clients would wait for watch events in vain.
        let before = std::mem::replace(&mut self.lapsed_at, clients.server.service.lease.lapsed_at(now));
        if self.lapsed_at.is_some() && self.lapsed_at != before {
            clients.check_leases();
        }
    }
}

/// The watchdog of a systemd unit with `WatchdogSec`, as `sd_watchdog_enabled(3)` describes it.
struct SystemdWatchdog {
    socket: UnixDatagram,
    address: SocketAddr,
    /// A quarter of the timeout, so that one lost message does no harm.
    interval: Millis,
    due: Millis,
}

impl SystemdWatchdog {
    /// Returns `None` unless systemd watches this process.
    fn from_env() -> io::Result<Option<SystemdWatchdog>> {
        let var = |name| std::env::var(name).ok();
        let timeout =
            var("WATCHDOG_USEC").and_then(|micros| micros.parse::<u64>().ok()).filter(|micros| *micros > 0);
        let is_watched = var("WATCHDOG_PID").is_none_or(|pid| pid.parse() == Ok(std::process::id()));
        let (Some(name), Some(micros), true) = (var("NOTIFY_SOCKET"), timeout, is_watched) else {
            return Ok(None);
        };

        // A leading `@` stands for a socket in Linux's abstract namespace.
        let address = match name.strip_prefix('@') {
            #[cfg(target_os = "linux")]
            Some(name) => SocketAddr::from_abstract_name(name)?,
            _ => SocketAddr::from_pathname(&name)?,
        };

        // Non-blocking, so that this thread never waits for systemd.
        let socket = UnixDatagram::unbound()?;
        socket.set_nonblocking(true)?;
        let interval = Millis::from(Duration::from_micros(micros / 4));
        Ok(Some(SystemdWatchdog { socket, address, interval, due: Millis(0) }))
    }

    fn feed_if_due(&mut self, now: Millis, health: &Health) {
        if now < self.due {
            return;
        }
        self.due = now + self.interval;

        match health.is_alive() {
            Err(reason) => {
                warn!(reason, "not feeding systemd's watchdog; it restarts this server unless that changes");
            }
            Ok(()) => {
                if let Err(error) = self.socket.send_to_addr(b"WATCHDOG=1", &self.address) {
                    warn!(%error, "cannot feed systemd's watchdog");
                }
            }
        }
    }
}
