//! What is known about a member, also if this machine cannot reach its client port, and whether there is a quorum.
//!
//! Invariants:
//! * a failed probe alone proves neither a stopped member nor a lost quorum;
//! * these conclusions only describe. The checks before a change use `Row::serves` and `EnsembleOverview::leader`, which
//!   need a reply of the client port.

use std::collections::BTreeSet;

use quorate_api::report::MemberDocument;
use quorate_api::server_info::{Role, TlsCause, UnavailableReason};
use quorate_base::ServerId;

use super::overview::{AddressSource, EnsembleOverview, Row};

/// What this program can conclude about a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Presence {
    /// Its client port says that it serves.
    Serves,
    /// Its client port does not reply, but its admin port, its leader or its followers say that it serves.
    InSync,
    /// It replies on one of its ports, and does not serve.
    Runs,
    Down,
    Unknown,
}

impl Row {
    pub(super) fn report(&self) -> Option<&MemberDocument> {
        self.answer.info.report.as_ref()
    }

    /// Returns why the client port has given no reply of a server; `None` if it has.
    pub(super) fn probe_failure(&self) -> Option<&UnavailableReason> {
        use UnavailableReason::{NoQuorum, ReadsOnly, Suspended};
        self.answer.fault.as_ref().filter(|fault| !matches!(fault, NoQuorum | ReadsOnly | Suspended))
    }

    /// Returns whether the server itself says that it serves, on either port.
    pub(super) fn claims_to_serve(&self) -> bool {
        let is_serving =
            self.report().is_some_and(|report| report.serving) && self.answer.info.reason().is_none();
        let hangs = !self.answer.info.stall_conditions.is_empty();
        self.serves() && !hangs || self.probe_failure().is_some() && is_serving
    }

    pub(super) fn claims_to_lead(&self) -> bool {
        self.claims_to_serve() && self.answer.info.role == Some(Role::Leader)
    }

    /// Returns whether the client port accepts connections and closes them at once, as it does at `maxClientCnxns`.
    pub(super) fn closes_connections(&self) -> bool {
        self.answer.fault == Some(UnavailableReason::Closes) || self.tls_cause() == Some(TlsCause::Closed)
    }

    /// Returns whether a server of Quorate serves, but has sent no report. With required logins, only its admin port does.
    pub(super) fn lacks_report(&self) -> bool {
        self.claims_to_serve() && self.answer.info.is_quorate() && self.report().is_none()
    }

    pub(super) fn tls_cause(&self) -> Option<TlsCause> {
        match &self.answer.fault {
            Some(UnavailableReason::Tls(failure)) => Some(failure.cause),
            Some(UnavailableReason::TlsOnly) => Some(TlsCause::Refused),
            _ => None,
        }
    }

    /// Returns whether a server runs here, but it and this program do not accept each other's TLS.
    fn fails_tls(&self) -> bool {
        self.tls_cause().is_some_and(|cause| cause != TlsCause::Closed)
    }
}

impl EnsembleOverview {
    /// Returns whether there is a serving quorum. A server that lost its quorum continues to serve for some seconds, so
    /// enough other voters must possibly be alive, too.
    pub fn has_quorum(&self) -> bool {
        // At an assumed port, another server says nothing about the member.
        let may_vote = |row: &&Row| {
            (row.may_serve() || self.is_in_sync(row))
                && (row.address_is == AddressSource::Assumed || self.misfit(row).is_none())
        };
        let alive: BTreeSet<ServerId> = self.rows.iter().filter(may_vote).filter_map(|row| row.id).collect();
        self.members().any(Row::claims_to_serve)
            && self.ensemble.as_ref().is_none_or(|ensemble| ensemble.is_quorum(&alive))
    }

    /// Returns whether no quorum was found, but the servers that could not be asked may have one.
    pub fn is_quorum_unknown(&self) -> bool {
        let unknown = || self.members().filter(|row| self.presence(row) == Presence::Unknown);
        if self.has_quorum() {
            return false;
        }
        if !self.members().any(|row| self.presence(row) == Presence::Runs || row.claims_to_serve()) {
            return unknown().next().is_some();
        }

        // A member without a leader is evidence against silent ones, but not against those that evidently run.
        let running = unknown().filter(|row| row.fails_tls() || row.closes_connections());
        self.ensemble.as_ref().is_some_and(|all| all.is_quorum(&running.filter_map(|row| row.id).collect()))
    }

    /// Like [`EnsembleOverview::leader`], but the word of an admin port is enough.
    pub(super) fn reported_leader(&self) -> Option<&Row> {
        let mut leaders = self.members().filter(|row| row.claims_to_lead());
        leaders.next().filter(|first| leaders.all(|other| other.id == first.id))
    }

    pub(super) fn presence(&self, row: &Row) -> Presence {
        match row.probe_failure() {
            _ if row.serves() && row.claims_to_serve() => Presence::Serves,
            _ if self.is_in_sync(row) => Presence::InSync,
            Some(fault) if row.report().is_none() && row.answer.info.stall_conditions.is_empty() => {
                if self.is_down(row, fault) { Presence::Down } else { Presence::Unknown }
            }
            Some(_) | None => Presence::Runs,
        }
    }

    /// Returns whether a server of Quorate has replied only to four-letter words, while others have sent their reports.
    pub(super) fn is_only_report_missing(&self, row: &Row) -> bool {
        row.lacks_report() && self.members().any(|other| other.report().is_some())
    }

    /// Returns whether a member serves whose conditions are unknown.
    pub fn lacks_reports(&self) -> bool {
        self.members().any(Row::lacks_report)
    }

    /// Returns the voters that are not known to run, if the others are too few for a quorum.
    pub(super) fn missing_voters(&self) -> Vec<ServerId> {
        let runs = |row: &&Row| {
            !matches!(self.presence(row), Presence::Down | Presence::Unknown) && self.misfit(row).is_none()
        };
        let running: BTreeSet<ServerId> = self.members().filter(runs).filter_map(|row| row.id).collect();
        let lacking = self.ensemble.iter().filter(|all| !self.has_quorum() && !all.is_quorum(&running));
        lacking
            .flat_map(|all| all.voters())
            .map(|voter| voter.id)
            .filter(|id| !running.contains(id))
            .collect()
    }

    /// Returns the voters that have replied to this program, but that the server in `row` cannot reach.
    pub(super) fn cut_off_voters(&self, row: &Row) -> Vec<ServerId> {
        let Some(ensemble) = &self.ensemble else { return Vec::new() };
        self.members()
            .filter(|other| other.answer.has_replied() && other.answer.info.role != Some(Role::Standalone))
            .filter_map(|other| other.id)
            .filter(|id| ensemble.is_voter(*id) && misses(row, *id))
            .collect()
    }

    /// Returns whether a server serves although its client port does not reply.
    fn is_in_sync(&self, row: &Row) -> bool {
        if row.probe_failure().is_none() || !row.answer.info.stall_conditions.is_empty() {
            return false;
        }
        if row.report().is_some() {
            return row.claims_to_serve();
        }
        let vouches = |report: &MemberDocument, id: ServerId| {
            report.synced.iter().any(|synced| synced.id == id.0) || report.leader_id == Some(id.0)
        };
        let serving = self.members().filter(|other| other.claims_to_serve() && !other.is_standby());
        serving.filter_map(Row::report).any(|report| row.id.is_some_and(|id| vouches(report, id)))
    }

    /// Returns whether a server that has not replied, and is not in sync, is known not to take part.
    fn is_down(&self, row: &Row, fault: &UnavailableReason) -> bool {
        if row.fails_tls() {
            return false;
        }

        // A leader with a report knows all voters that are in sync, and has not listed this one.
        let is_voter = row.id.zip(self.ensemble.as_ref()).is_some_and(|(id, all)| all.is_voter(id));
        let is_unlisted = is_voter && self.reported_leader().is_some_and(|leader| leader.report().is_some());
        let is_missed = row.id.is_some_and(|id| self.members().any(|other| misses(other, id)));
        let is_port_closed = *fault == UnavailableReason::Refused
            && (row.address_is == AddressSource::Known || !self.has_quorum());
        is_unlisted || is_missed || is_port_closed
    }
}

/// Returns whether the server in `row` reports that it cannot reach the member `id`.
fn misses(row: &Row, id: ServerId) -> bool {
    row.report().is_some_and(|report| report.peers.iter().any(|peer| peer.id == id.0 && !peer.reachable))
}
