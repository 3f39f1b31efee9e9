//! The conditions that need no reply of the event loop: stalls, crashes, open files, and recent counts of events.

use std::collections::VecDeque;
use std::net::IpAddr;

use quorate_api::condition::{Condition, ConditionCode};
use quorate_base::Millis;

use crate::net::admin::health::Health;
use crate::net::client::port::{ClientPort, ConnectionLimit, LimitReached};
use crate::net::lock;
use crate::startup::limits;

/// How long an event counts. A condition ends at most this long after its cause.
const WINDOW: Millis = Millis(60_000);
/// The same for crashes and elections, which repeat more slowly.
const LONG_WINDOW: Millis = Millis(120_000);
/// The number of crashes, lost leaders or slow syncs that is no longer an accident.
const REPEATS_MIN: u64 = 3;
/// A write that is pending for this long is stalled, not slow.
const DISK_STALL_MIN: Millis = Millis(10_000);

/// What earlier samples have seen.
pub(crate) struct MachineSampler {
    /// The crashes shortly before this start.
    crash_count: u64,
    slow_syncs: RecentCount,
    lost_leaders: RecentCount,
    failed_logins: RecentCount,
    failed_handshakes: RecentCount,
    memory_refusals: RecentCount,
    /// The last limit that has refused a client, and when.
    rejection: Option<(LimitReached, Millis)>,
}

/// The increase of a counter within a window.
struct RecentCount {
    window: Millis,
    total: u64,
    increases: VecDeque<(Millis, u64)>,
}

impl RecentCount {
    fn new(window: Millis) -> RecentCount {
        RecentCount { window, total: 0, increases: VecDeque::new() }
    }

    /// Records the counter's `total`, and returns its recent increase.
    fn record(&mut self, now: Millis, total: u64) -> u64 {
        // The word `srst` resets counters, which is no increase.
        let increase = total.saturating_sub(std::mem::replace(&mut self.total, total));
        self.increases.extend((increase > 0).then_some((now, increase)));
        self.increases.retain(|(at, _)| now.since(*at) < self.window);
        self.increases.iter().map(|(_, increase)| increase).sum()
    }
}

impl MachineSampler {
    pub(crate) fn new(crash_count: u64) -> MachineSampler {
        MachineSampler {
            crash_count,
            slow_syncs: RecentCount::new(WINDOW),
            lost_leaders: RecentCount::new(LONG_WINDOW),
            failed_logins: RecentCount::new(WINDOW),
            failed_handshakes: RecentCount::new(WINDOW),
            memory_refusals: RecentCount::new(WINDOW),
            rejection: None,
        }
    }

    pub(crate) fn sample(&mut self, now: Millis, health: &Health, clients: &ClientPort) -> Vec<Condition> {
        let single =
            [stall(health), self.start(health), few_descriptors(clients), self.rejection(now, clients)];
        single.into_iter().chain(self.counts(now, clients)).flatten().collect()
    }

    fn start(&self, health: &Health) -> Option<Condition> {
        let uptime = health.uptime();
        if self.crash_count >= REPEATS_MIN && uptime < LONG_WINDOW {
            let cause = format!(
                "the process has ended {} times within minutes without a stop signal",
                self.crash_count
            );
            let remedy = "find what ends it with `journalctl -u quorate`, such as a lack of memory, and remove that cause";
            return Some(Condition::new(ConditionCode::CrashLoop, cause, remedy));
        }
        (uptime < WINDOW)
            .then(|| Condition::new(ConditionCode::JustStarted, "started less than a minute ago", ""))
    }

    fn counts(&mut self, now: Millis, clients: &ClientPort) -> [Option<Condition>; 5] {
        let (stats, meters) = (&clients.server.stats, &clients.server.service.meters);
        let slow_syncs = self.slow_syncs.record(now, stats.syncs_slow.count());
        let lost_leaders = self.lost_leaders.record(now, stats.leaders_lost.count());
        let logins = self.failed_logins.record(now, meters.auth_failures.count());
        let handshakes = self.failed_handshakes.record(now, stats.handshakes_failed.count());
        let refusals = self.memory_refusals.record(now, stats.sessions_refused_for_memory.count());

        [
            (slow_syncs >= REPEATS_MIN).then(|| {
                let cause = "slow log syncs: several within a minute took longer than fsync.warningthresholdms";
                let remedy = "move other load off this disk, or give dataLogDir a faster one";
                Condition::new(ConditionCode::DiskSlow, cause, remedy)
            }),
            (lost_leaders >= REPEATS_MIN).then(|| {
                let cause = format!("{lost_leaders} leaders were lost within two minutes");
                let remedy = "find what pauses, kills or cuts off the leaders: check their CPU, swap, network and logs";
                Condition::new(ConditionCode::LeaderChanges, cause, remedy)
            }),
            (logins > 0).then(|| {
                let remedy = "the log names the client; if it is yours, give it the current password";
                Condition::new(ConditionCode::LoginsFail, "a login failed within the last minute", remedy)
            }),
            (handshakes > 0).then(|| {
                let remedy = "the log names the address and the error; a client needs TLS and the current ca.crt";
                Condition::new(ConditionCode::HandshakesFail, "a TLS handshake failed within the last minute", remedy)
            }),
            (refusals > 0).then(|| {
                let cause = "sessions refused: memory is short, and those of one address take much of it";
                let remedy = "find that client with `quorate sessions`, and restart it; or raise the memory limit";
                Condition::new(ConditionCode::ClientsRejected, cause, remedy)
            }),
        ]
    }

    fn rejection(&mut self, now: Millis, clients: &ClientPort) -> Option<Condition> {
        // A stranger who fills the limit of its own address harms nobody else.
        let rejected = lock(&clients.server.findings.rejected_client).take();
        let rejected = rejected.filter(|(reached, address)| {
            reached.limit != ConnectionLimit::PerAddress || has_admitted_client(clients, *address)
        });
        self.rejection = rejected.map(|(reached, _)| (reached, now)).or(self.rejection);

        let (LimitReached { limit, max }, _) = self.rejection.filter(|(_, at)| now.since(*at) < WINDOW)?;
        let key = limit.name();
        let remedy = match limit {
            ConnectionLimit::PerAddress | ConnectionLimit::Total => {
                format!("raise {key}, or find a client that leaks connections with `quorate sessions`")
            }
            ConnectionLimit::OpenFiles => RAISE_OPEN_FILES.to_owned(),
        };
        let cause = format!("connections rejected: limit {key}={max} reached");
        Some(Condition::new(ConditionCode::ClientsRejected, cause, remedy))
    }
}

const RAISE_OPEN_FILES: &str =
    "raise the limit of open files, as with systemd's LimitNOFILE, and restart the server";

/// Returns whether a client at this address has a session, and a login if the server requires one.
fn has_admitted_client(clients: &ClientPort, address: IpAddr) -> bool {
    let is_open = clients.server.service.settings.schemes.required.is_empty();
    let entries = clients.entries();
    let mut sessions = entries
        .iter()
        .filter(|(_, entry)| entry.from.ip() == address)
        .filter_map(|(_, entry)| entry.client());
    sessions.any(|client| is_open || !client.users.is_empty())
}

fn stall(health: &Health) -> Option<Condition> {
    if health.disk_stall() >= DISK_STALL_MIN {
        let cause = "the disk hangs: no write has finished for more than 10 s";
        let remedy = "check this machine's disk, as with `dmesg`; the server continues once the disk does";
        return Some(Condition::new(ConditionCode::DiskStalled, cause, remedy));
    }
    health.is_alive().err().map(|reason| {
        Condition::new(
            ConditionCode::ServerHangs,
            reason,
            "keep its log for a bug report, and restart the server",
        )
    })
}

fn few_descriptors(clients: &ClientPort) -> Option<Condition> {
    let is_crowded = clients.count() as u64 * 10 >= u64::from(limits::clients_max()) * 9;
    (is_crowded || limits::is_nearly_out_of_files()).then(|| {
        let cause = format!("the process is near its limit of {} open files", limits::open_files_max());
        Condition::new(ConditionCode::FewDescriptors, cause, RAISE_OPEN_FILES)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn increase_counts_until_its_window_ends_even_across_a_reset() {
        let mut count = RecentCount::new(WINDOW);
        let samples = [(0, 2), (30_000, 3), (40_000, 0), (50_000, 1), (60_000, 1), (110_000, 1)];
        assert_eq!(samples.map(|(at, total)| count.record(Millis(at), total)), [2, 3, 3, 4, 2, 0]);
    }
}
