//! The reachability of the other members: since when and why a member is unreachable.
//!
//! Invariants:
//! * an outage is not lasting if it ends within `GRACE_PERIOD`, or if the member starts shortly after this server;
//! * a quorum port counts as closed only while the member's election port is reachable.
//!
//! See also: connecting (`election`, `quorum`), what is reported and logged (`report::conditions`).

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use super::dial::human_duration;
use crate::monitors::beat;
use crate::net::lock;
use quorate_base::{MemberRole, Millis, ServerId};
use quorate_zab::Notification;
use quorate_zab::effects::ServerState;

/// Time before an outage is lasting. A broken connection is replaced sooner.
const GRACE_PERIOD: Millis = Millis(2_000);
/// Like `GRACE_PERIOD`, for a member that has not been reachable since this server started: members often start
/// together.
const STARTUP_GRACE_PERIOD: Millis = Millis(5_000);
/// How long a failed dial shows that a quorum port is closed. A dial whose packets are dropped takes `initLimit`.
const DIAL_RECENT: Millis = Millis(30_000);
/// Number of failed probes in a row from which a quorum port is closed. One may meet a member that starts or stops.
const PROBES_MIN: u32 = 2;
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
    /// Why its quorum port cannot be reached although its election port can.
    pub closed_quorum_port: Option<String>,
    /// Whether a recent dial of its election port has reached this server itself.
    pub leads_here: bool,
}

/// How long and why a member is unreachable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outage {
    pub port: PeerPort,
    pub span: Millis,
    /// The last error.
    pub reason: String,
    /// Whether its grace period is over.
    pub is_lasting: bool,
}

/// Records which members are reachable.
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

    /// Like `watch`, for a guest. It has no election port, and knows only the members that it has tried since it last served.
    pub fn watch_as_guest(&self, members: &BTreeMap<ServerId, MemberRole>) {
        let mut table = lock(&self.peers);
        table.is_guest = true;
        table.watch((self.clock)(), members);
        members.keys().for_each(|id| table.on_reachable((self.clock)(), *id, PeerPort::Election));
    }

    /// Records a packet or a new connection of a member.
    pub fn on_reachable(&self, id: ServerId, port: PeerPort) {
        lock(&self.peers).on_reachable((self.clock)(), id, port);
    }

    /// Records which product a member runs.
    pub fn on_notification(&self, id: ServerId, notification: &Notification) {
        if let Some(record) = lock(&self.peers).records.get_mut(&id) {
            record.is_quorate = notification.history.is_some() || notification.report.is_some();
            record.led_here_at = None;
        }
    }

    /// Records that a dial of a member's election port has reached this server itself.
    pub fn on_dialed_itself(&self, id: ServerId) {
        if let Some(record) = lock(&self.peers).records.get_mut(&id) {
            record.led_here_at = Some((self.clock)());
        }
    }

    /// Records that a member's quorum port is dialed. It is probed until a connection succeeds.
    pub fn on_dialing(&self, id: ServerId) {
        lock(&self.peers).on_dialing(id);
    }

    /// Returns the members whose quorum ports need a probe.
    pub fn ports_to_probe(&self) -> Vec<ServerId> {
        let table = lock(&self.peers);
        table.records.iter().filter(|(_, record)| record.needs_probe()).map(|(id, _)| *id).collect()
    }

    pub fn on_probe(&self, id: ServerId, outcome: Result<(), String>) {
        lock(&self.peers).on_probe(id, outcome);
    }

    /// Records that a member cannot be reached on a port, and why.
    pub fn on_unreachable(&self, id: ServerId, port: PeerPort, reason: String) {
        lock(&self.peers).record_outage(id, port, ((self.clock)(), reason));
        beat::on_activity();
    }

    /// Records that nothing has arrived from a connected member for this long.
    pub fn on_silent(&self, id: ServerId, idle_time: Duration) {
        let last_received = Millis((self.clock)().0.saturating_sub(Millis::from(idle_time).0));
        lock(&self.peers).on_silent(id, last_received, idle_time);
        beat::on_activity();
    }

    /// Records a new status of this server.
    pub fn on_status(&self, status: ServerState) {
        lock(&self.peers).on_status((self.clock)(), status);
    }

    /// Returns whether a port of a member is unreachable, or has yet to be probed.
    pub fn has_doubts(&self) -> bool {
        lock(&self.peers).records.values().any(|record| !record.outages.is_empty() || record.needs_probe())
    }

    /// Ends the grace periods that are over. Must be called at least every second.
    pub fn on_tick(&self) {
        lock(&self.peers).on_tick((self.clock)());
    }

    /// Returns the status of every monitored member.
    pub fn peers(&self) -> Vec<PeerStatus> {
        lock(&self.peers).peers((self.clock)())
    }
}

/// The monitored members, and the status of this server.
#[derive(Debug)]
struct PeerTable {
    /// The status of this server, and the time of its last change.
    status: (ServerState, Millis),
    /// The time of the last check for lost members.
    checked_at: Millis,
    is_guest: bool,
    records: BTreeMap<ServerId, PeerRecord>,
}

/// The reachability of a member.
#[derive(Debug)]
struct PeerRecord {
    role: MemberRole,
    /// When something last arrived from the member; `None` before the first time.
    last_received: Option<Millis>,
    /// The outages by port. Only the first one is reported: if a machine fails, both ports are unreachable.
    outages: BTreeMap<PeerPort, PortOutage>,
    /// Whether it is known to run Quorate, which listens on its quorum port in every role. Apache ZooKeeper does so only while
    /// it leads, and logs an error for a probe.
    is_quorate: bool,
    /// Whether this server has connected to its quorum port, and has not given it up as its leader since.
    is_joined: bool,
    /// `None` unless its quorum port was dialed or left, and has accepted no connection since.
    probes: Option<FailedProbes>,
    /// When a dial of its election port last reached this server; `None` if the member has sent a vote since.
    led_here_at: Option<Millis>,
}

/// The probes of a quorum port that have failed in a row.
#[derive(Debug, Default)]
struct FailedProbes {
    count: u32,
    last_error: String,
}

#[derive(Debug)]
struct PortOutage {
    since: Millis,
    reason: String,
    /// When `reason` was recorded.
    failed_at: Millis,
    is_lasting: bool,
}

impl PortOutage {
    fn new(since: Millis, reason: &str) -> PortOutage {
        PortOutage { since, reason: reason.to_owned(), failed_at: since, is_lasting: false }
    }
}

impl PeerRecord {
    fn is_connected(&self) -> bool {
        !self.outages.contains_key(&PeerPort::Election)
    }

    fn needs_probe(&self) -> bool {
        self.is_quorate && self.is_connected() && self.probes.is_some()
    }

    fn closed_quorum_port(&self, now: Millis) -> Option<&String> {
        let of_probes = self.probes.as_ref().filter(|probes| probes.count >= PROBES_MIN);
        let is_current = |dial: &&PortOutage| dial.is_lasting && now.since(dial.failed_at) <= DIAL_RECENT;
        let of_dial = self.outages.get(&PeerPort::Quorum).filter(is_current).map(|dial| &dial.reason);
        of_probes.map(|probes| &probes.last_error).or(of_dial).filter(|_| self.is_connected())
    }
}

impl PeerTable {
    fn new(now: Millis) -> PeerTable {
        PeerTable {
            status: (ServerState::Looking, now),
            checked_at: now,
            is_guest: false,
            records: BTreeMap::new(),
        }
    }

    fn watch(&mut self, now: Millis, members: &BTreeMap<ServerId, MemberRole>) {
        self.records.retain(|id, _| members.contains_key(id));
        for (id, role) in members {
            let new_record = || PeerRecord {
                role: *role,
                last_received: None,
                outages: BTreeMap::from([(PeerPort::Election, PortOutage::new(now, "no reply yet"))]),
                is_quorate: false,
                is_joined: false,
                probes: None,
                led_here_at: None,
            };
            self.records.entry(*id).or_insert_with(new_record).role = *role;
        }
    }

    fn peers(&self, now: Millis) -> Vec<PeerStatus> {
        let outage = |(port, outage): (&PeerPort, &PortOutage)| Outage {
            port: *port,
            span: now.since(outage.since),
            reason: outage.reason.clone(),
            is_lasting: outage.is_lasting,
        };
        let peer = |(id, record): (&ServerId, &PeerRecord)| PeerStatus {
            id: *id,
            outage: record.outages.first_key_value().map(outage),
            closed_quorum_port: record.closed_quorum_port(now).cloned(),
            leads_here: record.led_here_at.is_some_and(|at| now.since(at) <= DIAL_RECENT),
        };
        self.records.iter().map(peer).collect()
    }

    /// Ends the outage of a port.
    fn on_reachable(&mut self, now: Millis, id: ServerId, port: PeerPort) {
        let Some(record) = self.records.get_mut(&id) else { return };
        match port {
            PeerPort::Election => record.last_received = Some(now),
            PeerPort::Quorum => (record.is_joined, record.probes) = (!self.is_guest, None),
        }

        // What has failed while a member was away says nothing about its quorum port.
        if record.outages.remove(&port).is_some() && port == PeerPort::Election {
            record.probes.iter_mut().for_each(|probes| probes.count = 0);
            record.outages.clear();
        }
    }

    fn on_dialing(&mut self, id: ServerId) {
        if let Some(record) = self.records.get_mut(&id).filter(|_| !self.is_guest) {
            record.probes.get_or_insert_default();
        }
    }

    fn on_probe(&mut self, id: ServerId, outcome: Result<(), String>) {
        let Some(record) = self.records.get_mut(&id) else { return };
        match (&mut record.probes, outcome) {
            (Some(probes), Err(last_error)) => {
                *probes = FailedProbes { count: probes.count.saturating_add(1), last_error }
            }
            // A dial has succeeded meanwhile.
            (None, Err(_)) => {}
            (_, Ok(())) => record.probes = None,
        }
    }

    /// Records an outage, or the latest reason of a known one.
    fn record_outage(&mut self, id: ServerId, port: PeerPort, (since, reason): (Millis, String)) {
        // A dial may fail long after this server has given it up, and joined another leader.
        if port == PeerPort::Quorum && self.status.0.is_serving() {
            return;
        }
        let Some(record) = self.records.get_mut(&id) else { return };
        let outage = record.outages.entry(port).or_insert_with(|| PortOutage::new(since, ""));
        (outage.reason, outage.failed_at) = (reason, since);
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

        // A leader whose port closes may lose the next election at once, and is then never dialed.
        let is_leader = |id: ServerId| matches!(status, ServerState::Joining(leader) | ServerState::Following(leader, _) | ServerState::Observing(leader, _) if leader == id);
        for (_, record) in self.records.iter_mut().filter(|(id, record)| record.is_joined && !is_leader(**id))
        {
            (record.is_joined, record.probes) = (false, Some(FailedProbes::default()));
        }

        if status.is_serving() {
            // Outages of the quorum port end with the role: the unreachable leader has lost its role, or has a
            // connection again.
            let stays = |port: &PeerPort| *port == PeerPort::Election && !self.is_guest;
            self.records.values_mut().for_each(|record| record.outages.retain(|port, _| stays(port)));
        }
    }

    fn on_tick(&mut self, now: Millis) {
        // After a late tick this process was probably paused, so the grace period of all outages starts over.
        if now.since(self.checked_at) >= STALL_MIN {
            let outages = self.records.values_mut().flat_map(|record| record.outages.values_mut());
            outages.filter(|outage| !outage.is_lasting).for_each(|outage| outage.since = now);
        }
        self.checked_at = now;
        self.end_grace_periods(now);
    }

    fn end_grace_periods(&mut self, now: Millis) {
        self.find_silent(now);
        for record in self.records.values_mut() {
            let grace = if record.last_received.is_some() { GRACE_PERIOD } else { STARTUP_GRACE_PERIOD };
            record.outages.values_mut().for_each(|outage| outage.is_lasting |= now >= outage.since + grace);
        }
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

    fn hear(table: &mut PeerTable, now: u64, id: ServerId) {
        table.on_reachable(Millis(now), id, PeerPort::Election);
    }

    /// Returns a table whose members were reachable at this time.
    fn connected(now: u64) -> PeerTable {
        let mut table = table(0);
        [ONE, TWO].into_iter().for_each(|id| hear(&mut table, now, id));
        table
    }

    fn lose(table: &mut PeerTable, now: u64, reason: &str) {
        table.record_outage(ONE, PeerPort::Election, (Millis(now), reason.to_owned()));
    }

    /// Returns the lasting outages.
    fn away(table: &mut PeerTable, now: u64) -> Vec<(i64, u64, String)> {
        table.end_grace_periods(Millis(now));
        let outages = table.peers(Millis(now)).into_iter().filter_map(|peer| Some((peer.id, peer.outage?)));
        outages.filter(|(_, it)| it.is_lasting).map(|(id, it)| (id.0, it.span.0, it.reason)).collect()
    }

    fn is_closed(table: &mut PeerTable, now: u64) -> bool {
        table.end_grace_periods(Millis(now));
        table.peers(Millis(now))[0].closed_quorum_port.is_some()
    }

    fn fail_probe(table: &mut PeerTable) {
        table.on_probe(ONE, Err("a:2888: connection refused".to_owned()));
    }

    #[test]
    fn members_starting_together_have_no_lasting_outage() {
        let mut table = table(0);
        lose(&mut table, 10, "connection refused");
        assert_eq!(away(&mut table, 4_999), []);
        hear(&mut table, 4_999, ONE);
        assert_eq!(away(&mut table, 5_000), [(2, 5_000, "no reply yet".to_owned())]);
    }

    #[test]
    fn outage_counts_from_its_first_error_and_has_the_last() {
        let mut table = connected(0);
        follow(&mut table);
        lose(&mut table, 10_000, "connection closed");
        lose(&mut table, 10_500, "connection refused");
        assert_eq!(away(&mut table, 11_999), []);
        assert_eq!(away(&mut table, 12_000), [(1, 2_000, "connection refused".to_owned())]);
        hear(&mut table, 14_000, ONE);
        assert_eq!(away(&mut table, 14_000), []);
    }

    #[test]
    fn idle_connection_counts_unless_the_member_has_another() {
        let mut table = connected(1_000);
        follow(&mut table);
        table.on_silent(ONE, Millis(999), Duration::from_secs(4));
        assert_eq!(away(&mut table, 5_000), []);
        table.on_silent(ONE, Millis(1_000), Duration::from_secs(4));
        assert_eq!(away(&mut table, 5_000), [(1, 4_000, "no reply for 4 s".to_owned())]);
    }

    #[test]
    fn guest_forgets_a_silent_member_once_it_serves() {
        let mut table = PeerTable { is_guest: true, ..connected(0) };
        table.on_silent(ONE, Millis(0), Duration::from_secs(4));
        follow(&mut table);
        assert_eq!(away(&mut table, 5_000), []);
    }

    #[test]
    fn connected_voter_that_never_replies_to_votes_is_unreachable() {
        let mut table = connected(0);
        assert_eq!(away(&mut table, 64_999), []);
        assert_eq!(away(&mut table, 65_000), [(1, 65_000, "no reply for 65 s".to_owned())]);
    }

    #[test]
    fn quorum_port_of_zookeeper_is_closed_only_while_dials_fail() {
        let mut table = connected(0);
        table.on_dialing(ONE);
        table.record_outage(ONE, PeerPort::Quorum, (Millis(1_000), "a:2888: connection refused".to_owned()));
        hear(&mut table, 2_000, ONE);
        assert_eq!([2_999, 3_000, 31_001].map(|now| is_closed(&mut table, now)), [false, true, false]);
        assert!(!table.records[&ONE].needs_probe());

        table.record_outage(ONE, PeerPort::Quorum, (Millis(40_000), "a:2888: connection refused".to_owned()));
        follow(&mut table);
        assert!(!is_closed(&mut table, 40_000) && away(&mut table, 40_000).is_empty());
    }

    #[test]
    fn quorum_port_stays_closed_under_another_leader_until_a_probe_connects() {
        let mut table = connected(0);
        table.records.get_mut(&ONE).expect("a member").is_quorate = true;
        assert!(!table.records[&ONE].needs_probe());
        table.on_dialing(ONE);
        follow(&mut table);
        for is_proven in [false, true, true] {
            assert!(table.records[&ONE].needs_probe());
            fail_probe(&mut table);
            assert_eq!(is_closed(&mut table, 0), is_proven);
        }
        table.on_probe(ONE, Ok(()));
        assert!(!is_closed(&mut table, 0) && !table.records[&ONE].needs_probe());
    }

    #[test]
    fn quorum_port_of_a_former_leader_is_probed() {
        let mut table = connected(0);
        table.records.get_mut(&TWO).expect("a member").is_quorate = true;
        table.on_reachable(Millis(0), TWO, PeerPort::Quorum);
        follow(&mut table);
        assert!(!table.records[&TWO].needs_probe());
        table.on_status(Millis(0), ServerState::Joining(ONE));
        assert!(table.records[&TWO].needs_probe());
    }

    #[test]
    fn quorum_port_of_a_dead_member_is_not_closed() {
        let mut table = connected(0);
        table.on_dialing(ONE);
        (0..2).for_each(|_| fail_probe(&mut table));
        table.record_outage(ONE, PeerPort::Quorum, (Millis(0), "a:2888: connection refused".to_owned()));
        lose(&mut table, 0, "connection refused");
        assert!(!is_closed(&mut table, 9_000));
        hear(&mut table, 9_000, ONE);
        assert!(!is_closed(&mut table, 9_000), "the failures were those of its absence");
    }

    #[test]
    fn own_pause_does_not_mark_peers_unreachable() {
        let mut table = connected(0);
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
