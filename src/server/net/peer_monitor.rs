//! The reachability of the other members: since when and why a member is unreachable.
//!
//! Invariants:
//! * an unreachable member is logged once, and again every `LOG_INTERVAL` while this server does not serve;
//! * a member that is reachable again within `GRACE_PERIOD`, or starts shortly after this server, is not logged.
//!
//! See also: connecting (`election`, `quorum`), whether this server serves clients (`status_report`).

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tracing::{info, warn};

use super::dial::human_duration;
use crate::net::lock;
use quorate_base::{MemberRole, Millis, ServerId};
use quorate_zab::effects::ServerState;

/// Time before an unreachable member is logged. A broken connection is replaced sooner.
const GRACE_PERIOD: Millis = Millis(2_000);
/// Like `GRACE_PERIOD`, for a member that has not been reachable since this server started: members often start
/// together.
const STARTUP_GRACE_PERIOD: Millis = Millis(5_000);
/// Interval of log lines about an unreachable member while this server does not serve.
const LOG_INTERVAL: Millis = Millis(30_000);
/// A check this long after the previous one is late, since the interval is one second.
const STALL_MIN: Millis = Millis(3_000);
/// A connected voter counts as unreachable after this time without a vote. Apache ZooKeeper repeats its vote at least
/// every 60 s.
const SILENT_VOTER: Millis = Millis(65_000);

/// A port of a member to which other servers connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PeerPort {
    /// The election port, on which all members are connected.
    Election,
    /// The quorum port, on which only a leader and its learners are connected.
    Quorum,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    pub id: ServerId,
    /// The current outage; `None` while the member is reachable.
    pub outage: Option<Outage>,
}

/// How long and why a member is unreachable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outage {
    pub span: Millis,
    /// The last error.
    pub reason: String,
}

/// Records which members are reachable, and logs outages.
#[derive(Debug)]
pub struct PeerMonitor {
    clock: fn() -> Millis,
    peers: Mutex<PeerTable>,
}

impl PeerMonitor {
    /// Creates a monitor without members. The server has no leader yet.
    pub fn new(clock: fn() -> Millis) -> PeerMonitor {
        let now = clock();
        PeerMonitor { clock, peers: Mutex::new(PeerTable::new(now)) }
    }

    /// Replaces the set of monitored members.
    pub fn watch(&self, members: &BTreeMap<ServerId, MemberRole>) {
        lock(&self.peers).watch((self.clock)(), members);
    }

    /// Records a packet or a new connection of a member.
    pub fn on_reachable(&self, id: ServerId, port: PeerPort) {
        let outage = lock(&self.peers).on_reachable((self.clock)(), id, port);
        if let Some(outage) = outage {
            info!(peer = %id, away = human_duration(outage.as_duration()), "member reachable again");
        }
    }

    /// Records that a member cannot be reached on a port, and why.
    pub fn on_unreachable(&self, id: ServerId, port: PeerPort, reason: String) {
        lock(&self.peers).record_outage(id, port, ((self.clock)(), reason));
    }

    /// Records that nothing has arrived from a connected member for this long.
    pub fn on_silent(&self, id: ServerId, idle_time: Duration) {
        let last_received = Millis((self.clock)().0.saturating_sub(Millis::from(idle_time).0));
        lock(&self.peers).on_silent(id, last_received, idle_time);
    }

    /// Records a new status of this server.
    pub fn on_status(&self, status: ServerState) {
        lock(&self.peers).on_status((self.clock)(), status);
    }

    /// Logs outages when a line about them is due. Must be called every second.
    pub fn log_outages(&self) {
        let now = (self.clock)();
        let due = {
            let mut table = lock(&self.peers);
            table.on_tick(now);
            table.due(now)
        };
        for (id, Outage { span, reason }) in due {
            warn!(peer = %id, reason, away = human_duration(span.as_duration()), "member unreachable");
        }
    }

    /// Returns the status of every monitored member.
    pub fn peers(&self) -> Vec<PeerStatus> {
        let now = (self.clock)();
        let table = lock(&self.peers);
        let peer = |(id, record): (&ServerId, &PeerRecord)| {
            let outage = record.outages.values().next().map(|outage| outage.as_outage(now));
            PeerStatus { id: *id, outage }
        };
        table.records.iter().map(peer).collect()
    }
}

/// The monitored members, and the status of this server.
#[derive(Debug)]
struct PeerTable {
    /// The status of this server, and the time of its last change.
    status: (ServerState, Millis),
    /// The time of the last check for lost members.
    checked_at: Millis,
    records: BTreeMap<ServerId, PeerRecord>,
}

/// The reachability of a member.
#[derive(Debug)]
struct PeerRecord {
    role: MemberRole,
    /// When something last arrived from the member; `None` before the first time.
    last_received: Option<Millis>,
    /// The outages by port. Only the first one is logged: if a machine fails, both ports are unreachable.
    outages: BTreeMap<PeerPort, PortOutage>,
}

#[derive(Debug)]
struct PortOutage {
    since: Millis,
    reason: String,
    /// When the outage was last logged; `None` before the first time.
    logged_at: Option<Millis>,
}

impl PortOutage {
    fn as_outage(&self, now: Millis) -> Outage {
        Outage { span: now.since(self.since), reason: self.reason.clone() }
    }
}

impl PeerTable {
    fn new(now: Millis) -> PeerTable {
        PeerTable { status: (ServerState::Looking, now), checked_at: now, records: BTreeMap::new() }
    }

    fn watch(&mut self, now: Millis, members: &BTreeMap<ServerId, MemberRole>) {
        self.records.retain(|id, _| members.contains_key(id));
        for (id, role) in members {
            let new_record = || {
                let outage = PortOutage { since: now, reason: "no reply yet".to_owned(), logged_at: None };
                PeerRecord {
                    role: *role,
                    last_received: None,
                    outages: BTreeMap::from([(PeerPort::Election, outage)]),
                }
            };
            self.records.entry(*id).or_insert_with(new_record).role = *role;
        }
    }

    /// Ends the outage of a port. Returns its duration if the member is reachable again and the outage was logged.
    fn on_reachable(&mut self, now: Millis, id: ServerId, port: PeerPort) -> Option<Millis> {
        let record = self.records.get_mut(&id)?;
        if port == PeerPort::Election {
            record.last_received = Some(now);
        }
        let outage = record.outages.remove(&port)?;
        (outage.logged_at.is_some() && record.outages.is_empty()).then(|| now.since(outage.since))
    }

    /// Records an outage, or the latest reason of a known one.
    fn record_outage(&mut self, id: ServerId, port: PeerPort, (since, reason): (Millis, String)) {
        // A dial may fail long after this server has given it up, and joined another leader.
        if port == PeerPort::Quorum && self.status.0.is_serving() {
            return;
        }
        let Some(record) = self.records.get_mut(&id) else { return };
        let outage = record.outages.entry(port);
        outage.or_insert_with(|| PortOutage { since, reason: String::new(), logged_at: None }).reason =
            reason;
    }

    /// Records an outage because of an idle connection, unless the member has sent something on another one since.
    fn on_silent(&mut self, id: ServerId, last_received: Millis, idle_time: Duration) {
        let has_sent = |record: &PeerRecord| record.last_received.is_some_and(|last| last > last_received);
        if !self.records.get(&id).is_some_and(has_sent) {
            self.record_outage(
                id,
                PeerPort::Election,
                (last_received, format!("no reply for {}", human_duration(idle_time))),
            );
        }
    }

    fn on_status(&mut self, now: Millis, status: ServerState) {
        self.status = (status, now);
        if status.is_serving() {
            // Outages of the quorum port end with the role: the unreachable leader has lost its role, or has a
            // connection again.
            self.records.values_mut().for_each(|record| drop(record.outages.remove(&PeerPort::Quorum)));
        }
    }

    /// Handles a tick. After a late tick this process was probably paused, so the grace period of all outages starts
    /// over.
    fn on_tick(&mut self, now: Millis) {
        if now.since(self.checked_at) >= STALL_MIN {
            let outages = self.records.values_mut().flat_map(|record| record.outages.values_mut());
            outages.filter(|outages| outages.logged_at.is_none()).for_each(|outages| outages.since = now);
        }
        self.checked_at = now;
    }

    /// Returns the outages that must be logged now, and records that they are.
    fn due(&mut self, now: Millis) -> Vec<(ServerId, Outage)> {
        self.find_silent(now);
        let mut due = Vec::new();
        for (id, record) in &mut self.records {
            let Some(outage) = record.outages.values_mut().next() else { continue };
            let is_due = match (outage.logged_at, record.last_received) {
                (Some(logged_at), _) => !self.status.0.is_serving() && now >= logged_at + LOG_INTERVAL,
                (None, Some(_)) => now >= outage.since + GRACE_PERIOD,
                (None, None) => now >= outage.since + STARTUP_GRACE_PERIOD,
            };
            if is_due {
                outage.logged_at = Some(now);
                due.push((*id, outage.as_outage(now)));
            }
        }
        due
    }

    /// Records an outage of voters that are connected but do not send votes: such a process hangs.
    fn find_silent(&mut self, now: Millis) {
        // Votes are expected only during an election, so silence counts from its start.
        let (ServerState::Looking, looking_since) = self.status else { return };
        let voters = self.records.iter().filter(|(_, record)| record.role == MemberRole::Participant);
        let linked = voters.filter(|(_, record)| record.outages.is_empty());
        let last_received = linked
            .map(|(id, record)| (*id, record.last_received.unwrap_or(looking_since).max(looking_since)));
        let silent: Vec<_> =
            last_received.filter(|(_, last_received)| now.since(*last_received) >= SILENT_VOTER).collect();
        for (id, last_received) in silent {
            self.on_silent(id, last_received, now.since(last_received).as_duration());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::Epoch;

    const ONE: ServerId = ServerId(1);
    const TWO: ServerId = ServerId(2);

    fn table(now: u64) -> PeerTable {
        let mut table = PeerTable::new(Millis(now));
        let members = [(ONE, MemberRole::Participant), (TWO, MemberRole::Observer)];
        table.watch(Millis(now), &BTreeMap::from(members));
        table
    }

    fn follow(table: &mut PeerTable) {
        table.on_status(Millis(0), ServerState::Following(TWO, Epoch(1)));
    }

    #[test]
    fn late_failure_of_an_abandoned_dial_is_no_outage() {
        let mut table = table(0);
        table.on_reachable(Millis(0), ONE, PeerPort::Election);
        follow(&mut table);
        table.record_outage(ONE, PeerPort::Quorum, (Millis(20_000), "no reply for 20 s".to_owned()));
        assert!(table.records[&ONE].outages.is_empty());
    }

    fn hear(table: &mut PeerTable, now: u64, id: ServerId) -> Option<Millis> {
        table.on_reachable(Millis(now), id, PeerPort::Election)
    }

    fn lose(table: &mut PeerTable, now: u64, reason: &str) {
        table.record_outage(ONE, PeerPort::Election, (Millis(now), reason.to_owned()));
    }

    fn away(table: &mut PeerTable, now: u64) -> Vec<(i64, u64, String)> {
        let due = table.due(Millis(now)).into_iter();
        due.map(|(id, absence)| (id.0, absence.span.0, absence.reason)).collect()
    }

    #[test]
    fn members_starting_together_are_not_logged_as_unreachable() {
        let mut table = table(0);
        lose(&mut table, 10, "connection refused");
        assert_eq!(away(&mut table, 4_999), []);
        assert_eq!(hear(&mut table, 4_999, ONE), None, "the outage was not logged");
        assert_eq!(away(&mut table, 5_000), [(2, 5_000, "no reply yet".to_owned())]);
    }

    #[test]
    fn lost_member_is_logged_once_and_again_only_without_a_leader() {
        let mut table = table(0);
        [ONE, TWO].into_iter().for_each(|id| assert_eq!(hear(&mut table, 0, id), None));
        follow(&mut table);
        lose(&mut table, 10_000, "connection closed");
        lose(&mut table, 10_500, "connection refused");
        assert_eq!(away(&mut table, 11_999), []);
        let lost = |span| (1, span, "connection refused".to_owned());
        assert_eq!(away(&mut table, 12_000), [lost(2_000)]);
        assert_eq!(away(&mut table, 100_000), []);
        table.on_status(Millis(100_000), ServerState::Looking);
        assert_eq!(away(&mut table, 100_001), [lost(90_001)], "the quorum is lost later");
        assert_eq!(away(&mut table, 130_000), []);
        assert_eq!(away(&mut table, 130_001), [lost(120_001)]);
        assert_eq!(hear(&mut table, 140_000, ONE), Some(Millis(130_000)));
        assert_eq!(hear(&mut table, 140_001, ONE), None, "it is logged once");
    }

    #[test]
    fn idle_connection_counts_unless_the_member_has_another() {
        let mut table = table(0);
        follow(&mut table);
        [ONE, TWO].into_iter().for_each(|id| assert_eq!(hear(&mut table, 1_000, id), None));
        table.on_silent(ONE, Millis(999), Duration::from_secs(4));
        assert_eq!(away(&mut table, 5_000), []);
        table.on_silent(ONE, Millis(1_000), Duration::from_secs(4));
        assert_eq!(away(&mut table, 5_000), [(1, 4_000, "no reply for 4 s".to_owned())]);
    }

    #[test]
    fn connected_voter_that_never_replies_to_votes_is_unreachable() {
        let mut table = table(0);
        [ONE, TWO].into_iter().for_each(|id| assert_eq!(hear(&mut table, 0, id), None));
        assert_eq!(away(&mut table, 64_999), []);
        assert_eq!(away(&mut table, 65_000), [(1, 65_000, "no reply for 65 s".to_owned())]);
    }

    #[test]
    fn voting_leader_with_a_closed_quorum_port_is_unreachable() {
        let mut table = table(0);
        [ONE, TWO].into_iter().for_each(|id| assert_eq!(hear(&mut table, 0, id), None));
        table.record_outage(ONE, PeerPort::Quorum, (Millis(1_000), "a:2888: connection refused".to_owned()));
        assert_eq!(hear(&mut table, 2_000, ONE), None);
        assert_eq!(away(&mut table, 3_000), [(1, 2_000, "a:2888: connection refused".to_owned())]);
        assert_eq!(table.on_reachable(Millis(4_000), ONE, PeerPort::Quorum), Some(Millis(3_000)));
        table.record_outage(ONE, PeerPort::Quorum, (Millis(5_000), "a:2888: connection refused".to_owned()));
        follow(&mut table);
        assert_eq!(away(&mut table, 100_000), [], "this server follows another leader");
    }

    #[test]
    fn own_pause_does_not_mark_peers_unreachable() {
        let mut table = table(0);
        [ONE, TWO].into_iter().for_each(|id| assert_eq!(hear(&mut table, 0, id), None));
        table.on_silent(ONE, Millis(0), Duration::from_secs(9));
        table.on_tick(Millis(9_000));
        assert_eq!(away(&mut table, 9_000), []);
        table.on_tick(Millis(11_000));
        assert_eq!(away(&mut table, 11_000), [(1, 2_000, "no reply for 9 s".to_owned())]);
    }

    #[test]
    fn removed_member_is_forgotten() {
        let mut table = table(0);
        table.watch(Millis(0), &BTreeMap::from([(TWO, MemberRole::Participant)]));
        lose(&mut table, 0, "connection refused");
        assert_eq!(away(&mut table, 9_000), [(2, 9_000, "no reply yet".to_owned())]);
    }
}
