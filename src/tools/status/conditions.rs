//! The conditions of an ensemble: those of its members, and what only a comparison or this program's probes show.
//!
//! Invariants:
//! * a cause is listed once, at the member that has it, and before its effects;
//! * the sentences of a server are shown or left out, but never parsed or edited;
//! * an ensemble that is not healthy has a next step;
//! * no remedy deletes data, and a recovery comes only after the attempt to start the missing members.
//!
//! See also: the codes (`api::condition`), what a member knows (the server's `report::conditions`).

mod clocks;
pub(super) mod comparison;
pub(super) mod logins;
mod reachability;
#[cfg(test)]
pub(crate) mod tests;
mod unreported;

use std::collections::BTreeSet;
use std::fmt;

use quorate_api::condition::{Condition, ConditionCode, ConditionLevel};
use quorate_api::dns::DnsFailureCode;
use quorate_base::ServerId;
use quorate_base::text::printable;
use serde::Serialize;

use super::overview::{EnsembleOverview, Row};
use super::presence::Presence;
use super::table::address;
use comparison::problems;

/// The time after a member's start in which its peers may still miss it.
const RECONNECT_SECONDS: u64 = 5;

/// The faults of a member for which it and its peers miss each other.
const ISOLATING: [ConditionCode; 6] = [
    ConditionCode::CertificateExpired,
    ConditionCode::CertificateNotYetValid,
    ConditionCode::ServerHangs,
    ConditionCode::DiskStalled,
    ConditionCode::FewDescriptors,
    ConditionCode::WrongListenAddress,
];

/// A condition, with the member that it is about and the servers that report it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct EnsembleCondition {
    #[serde(flatten)]
    pub condition: Condition,
    /// `None` if it is about several members, or the whole ensemble.
    pub member: Option<i64>,
    /// Client addresses; none if only this program concludes it.
    pub reported_by: Vec<String>,
    /// The servers to which the remedy applies; none if it names them itself.
    #[serde(skip)]
    targets: Vec<String>,
    /// Whether the cause has the words of the reporters, in which "this server" is each of them.
    #[serde(skip)]
    is_quoted: bool,
}

impl EnsembleOverview {
    /// Returns whether clients can use the ensemble, and see the right data. A member that is too old cannot show that.
    pub fn is_healthy(&self) -> bool {
        self.has_quorum() && !self.has_problems() && !self.rows.iter().any(|row| row.answer.info.is_too_old())
    }

    /// Returns whether clients may see wrong data, even with a quorum.
    pub(super) fn has_problems(&self) -> bool {
        !problems(self).is_empty()
    }
}

/// Returns the conditions of the ensemble: causes first, and notes last.
pub fn of_ensemble(overview: &EnsembleOverview) -> Vec<EnsembleCondition> {
    let reported = Reported::of(overview);
    let mut list = problems(overview);
    list.extend(reachability::conditions(overview, &reported));
    list.extend(comparison::differences(overview));
    list.extend(clocks::conditions(overview));

    let concluded = list.len();
    for (row, condition) in reported.0.iter().filter(|(row, it)| !reported.is_side_effect(row, it)) {
        let entry = EnsembleCondition::reported(overview, row, in_context(overview, row, condition));
        if let Some(cause) = list[..concluded].iter_mut().find(|known| known.explains(overview, &entry)) {
            cause.add_reporter(row, &entry.condition);
        } else if let Some(same) = list[concluded..].iter_mut().find(|known| known.is_same(&entry)) {
            same.merge(row, entry);
        } else {
            list.push(entry);
        }
    }

    // While too few voters run, nothing that one of them lacks is as urgent as the start of the others.
    let lacks_voters = !overview.missing_voters().is_empty();
    let can_wait = |code: &ConditionCode| {
        lacks_voters && (ConditionCode::CrashLoop..=ConditionCode::MemoryFull).contains(code)
    };

    // A clock that keeps a member out is as much a cause as an expired certificate.
    let rank = |it: &EnsembleCondition| match (&it.condition.code, overview.row(it.member)) {
        (ConditionCode::ClockDiffers, Some(row)) if clocks::keeps_out(overview, row) => {
            ConditionCode::CertificateExpired
        }
        (code, _) => code.clone(),
    };
    list.sort_by_cached_key(|it| (it.is_note(), can_wait(&it.condition.code), rank(it)));
    list
}

/// Returns the first remedy above a note, with the servers to which it applies. Without a quorum, that of a note will do.
pub fn next_step(overview: &EnsembleOverview, list: &[EnsembleCondition]) -> Option<String> {
    let with_remedy = || list.iter().filter(|it| !it.condition.remedy.is_empty());
    let is_outage = |it: &&EnsembleCondition| it.condition.code.level() == ConditionLevel::Outage;
    let first = with_remedy().find(|it| !it.is_note());
    let first =
        &first.or_else(|| with_remedy().find(is_outage).filter(|_| !overview.is_healthy()))?.condition;

    let alike =
        list.iter().filter(|it| (&it.condition.code, &it.condition.remedy) == (&first.code, &first.remedy));
    let targets =
        Vec::from_iter(BTreeSet::from_iter(alike.flat_map(|it| it.targets.iter().map(String::as_str))));
    let targets = if targets.is_empty() { String::new() } else { format!(" ({})", targets.join(", ")) };
    Some(printable(&format!("{}{targets}", first.remedy)))
}

/// Returns how conditions and remedies call a server.
pub(super) fn name(row: &Row) -> String {
    match row.id {
        Some(id) => format!("server {id} at {}", address(row)),
        None => format!("the server at {}", address(row)),
    }
}

/// Returns the conditions that a server reports, or that its other fields amount to.
pub(super) fn of_row(overview: &EnsembleOverview, row: &Row) -> Vec<Condition> {
    let info = &row.answer.info;
    match row.report().and_then(|report| report.conditions.as_ref()) {
        _ if info.is_too_old() => vec![unreported::too_old()],
        Some(conditions) => conditions.clone(),
        None if !info.stall_conditions.is_empty() => info.stall_conditions.clone(),
        None => unreported::conditions(overview, row),
    }
}

/// Returns why a server does not serve, if its own advice is wrong because the voters that it misses run.
pub(super) fn corrected_reason(overview: &EnsembleOverview, row: &Row) -> Option<String> {
    let conditions = row.report()?.conditions.as_ref()?;
    conditions.iter().find_map(|it| Some(format!("{}; {}", it.cause, remedy_if_cut_off(overview, row, it)?)))
}

/// Returns the remedy for a server that takes running voters for lost, and might advise a recovery.
fn remedy_if_cut_off(overview: &EnsembleOverview, row: &Row, condition: &Condition) -> Option<String> {
    use ConditionCode::{DisksIncomplete, NoQuorum, TwoLineages};
    let running = overview.cut_off_voters(row);
    (matches!(condition.code, NoQuorum | DisksIncomplete | TwoLineages) && !running.is_empty()).then(|| {
        if clocks::keeps_out(overview, row) {
            return format!("keep all data, and {}", clocks::SET_CLOCK);
        }
        format!(
            "keep all data: the client port of {} replies. Check where the election and quorum ports listen \
             (quorumListenOnAllIPs=true), the firewall, and the logs",
            servers(&running)
        )
    })
}

/// Returns a member's condition in the light of the other replies, which that member does not know.
fn in_context(overview: &EnsembleOverview, row: &Row, condition: &Condition) -> Condition {
    use ConditionCode::{CannotFollow, DisksIncomplete, DnsFails, NoLeader, NoQuorum, QuorumPortClosed};
    let mut condition = condition.clone();
    if let Some(remedy) = remedy_if_cut_off(overview, row, &condition) {
        condition.remedy = remedy;
    }

    if overview.has_quorum() && matches!(condition.code, NoQuorum | NoLeader | DisksIncomplete) {
        condition.level = condition.level.min(ConditionLevel::Warning);
        if condition.code == NoQuorum {
            "this server is cut off from the quorum of the other voters".clone_into(&mut condition.cause);
        }
    }

    let is_new = |it: &Condition| it.code == ConditionCode::JustStarted && it.seconds < RECONNECT_SECONDS;
    let is_returning =
        overview.row(condition.peer).is_some_and(|peer| of_row(overview, peer).iter().any(is_new));
    if condition.code == ConditionCode::PeerUnreachable && is_returning {
        condition.level = ConditionLevel::Note;
    }

    // The port of a leader that has a quorum is open to others.
    let leader = overview.reported_leader().and_then(|leader| leader.id).filter(|_| overview.has_quorum());
    if let Some(id) = leader.filter(|id| condition.code == QuorumPortClosed && condition.peer == Some(id.0)) {
        let cause =
            format!("cannot connect to the quorum port of leader {id}, although other members follow it");
        let remedy = format!(
            "check the way from this server to server {id}: firewalls, the MTU, lost packets, and the address of its name"
        );
        return Condition { seconds: condition.seconds, ..Condition::new(CannotFollow, cause, remedy) };
    }

    // A stopped server may have no name.
    let peer = overview.row(condition.peer).filter(|peer| overview.presence(peer) == Presence::Down);
    let mut failures = row.report().into_iter().flat_map(|report| report.dns_failures());
    let is_nameless = failures
        .any(|(id, why)| why.code == DnsFailureCode::NoSuchName && peer.is_some_and(|it| it.id == Some(id)));
    if condition.code == DnsFails && is_nameless {
        condition.level = ConditionLevel::Note;
    }
    condition
}

fn servers(ids: &[ServerId]) -> String {
    Vec::from_iter(ids.iter().map(|id| format!("server {id}"))).join(", ")
}

/// The conditions of all servers, each with the server that has it.
struct Reported<'a>(Vec<(&'a Row, Condition)>);

impl<'a> Reported<'a> {
    fn of(overview: &'a EnsembleOverview) -> Reported<'a> {
        let of_row = |row| of_row(overview, row).into_iter().map(move |condition| (row, condition));
        Reported(overview.rows.iter().flat_map(of_row).collect())
    }

    /// Returns whether the server in `row` says that it has one of these faults itself.
    fn has(&self, row: &Row, codes: &[ConditionCode]) -> bool {
        self.0.iter().any(|(reporter, it)| std::ptr::eq(*reporter, row) && is_own_fault(it, codes))
    }

    /// Returns whether `condition` blames a peer for what is a fault of its reporter, or is listed at that peer anyway.
    fn is_side_effect(&self, row: &Row, condition: &Condition) -> bool {
        let is_complaint = |it: &Condition| {
            matches!(it.code, ConditionCode::PeerUnreachable | ConditionCode::QuorumPortClosed)
        };
        let Some(peer) = condition.peer.filter(|_| is_complaint(condition)) else { return false };
        let own = row.id.map(|id| id.0);
        let is_isolated = |id: Option<i64>| {
            self.0
                .iter()
                .any(|(reporter, it)| reporter.id.map(|id| id.0) == id && is_own_fault(it, &ISOLATING))
        };

        // A member whose ports are closed misses all others, and each of those misses only that member.
        let complaints =
            |id: Option<i64>| self.0.iter().filter(|(_, it)| is_complaint(it) && it.peer == id).count();
        let mutual = self.0.iter().find(|(reporter, it)| {
            reporter.id == Some(ServerId(peer)) && is_complaint(it) && own.is_some() && it.peer == own
        });

        // Of two that miss only each other, the one that serves has working links to the rest.
        let suspicion = |row: &Row| (complaints(row.id.map(|id| id.0)), !row.claims_to_serve());
        let is_suspect = mutual.is_some_and(|(other, _)| suspicion(row) > suspicion(other));
        is_isolated(own) || is_isolated(Some(peer)) || is_suspect
    }
}

fn is_own_fault(condition: &Condition, codes: &[ConditionCode]) -> bool {
    condition.peer.is_none() && codes.contains(&condition.code)
}

impl EnsembleCondition {
    pub fn is_note(&self) -> bool {
        self.condition.level == ConditionLevel::Note
    }

    /// Creates a conclusion of this program about the servers in `rows`. Its cause names them.
    fn concluded(rows: &[&Row], condition: Condition) -> EnsembleCondition {
        let member = if let [row] = rows { row.id.map(|id| id.0) } else { None };
        EnsembleCondition {
            condition,
            member,
            reported_by: Vec::new(),
            targets: Vec::new(),
            is_quoted: false,
        }
    }

    /// Like [`EnsembleCondition::concluded`], for a remedy that does not name the servers.
    fn targeting(rows: &[&Row], condition: Condition) -> EnsembleCondition {
        let targets = rows.iter().map(|row| name(row)).collect();
        EnsembleCondition { targets, ..EnsembleCondition::concluded(rows, condition) }
    }

    fn reported(overview: &EnsembleOverview, row: &Row, condition: Condition) -> EnsembleCondition {
        use ConditionCode::{DnsFails, LeaderChanges, NonMemberFollows, PeerUnreachable, QuorumPortClosed};
        let target = match condition.code {
            // The first two are no fault of their reporter. The others name their server, with another port than that of clients.
            LeaderChanges | NonMemberFollows | PeerUnreachable | QuorumPortClosed => None,
            // The resolver that fails is the reporter's.
            DnsFails => Some(row),
            _ => overview.row(condition.peer).or(Some(row)),
        };
        EnsembleCondition {
            member: condition.peer.or(row.id.map(|id| id.0)),
            reported_by: vec![address(row)],
            targets: Vec::from_iter(target.map(name)),
            is_quoted: true,
            condition,
        }
    }

    /// Returns whether this conclusion says all that a member's report does.
    fn explains(&self, overview: &EnsembleOverview, report: &EnsembleCondition) -> bool {
        use ConditionCode::*;
        let is_same_member = self.member.is_some() && self.member == report.member;
        match (&self.condition.code, &report.condition.code) {
            (
                MemberDown | CertificateExpired | CertificateNotYetValid,
                PeerUnreachable | QuorumPortClosed,
            )
            | (CertificateExpired, CertificateExpired)
            | (CertificateNotYetValid, CertificateNotYetValid)
            | (ClientsRejected, ClientsRejected)
            | (NotIsolated, NotIsolated) => is_same_member,
            // With tenants, that server is a hole from the first moment.
            (NotIsolated, NonMemberFollows) => {
                !self.is_note() && self.condition.remedy == report.condition.remedy
            }
            // Without a leader, only the member knows how to replace its tree.
            (WrongTree, WrongTree) => overview.has_quorum(),
            (TwoLeaders, TwoLeaders)
            | (StandaloneMember, StandaloneMember)
            | (WrongServerId, WrongServerId)
            | (DigestMismatch, DigestMismatch)
            | (NoQuorum, NoQuorum) => true,
            _ => false,
        }
    }

    /// Returns whether two members report the same. They may get different errors from one port.
    fn is_same(&self, other: &EnsembleCondition) -> bool {
        let (own, theirs) = (&self.condition, &other.condition);
        let is_about_port =
            matches!(own.code, ConditionCode::PeerUnreachable | ConditionCode::QuorumPortClosed);
        own.code == theirs.code
            && match is_about_port {
                true => self.member == other.member,
                false => {
                    (own.peer, own.level, &own.cause, &own.remedy)
                        == (theirs.peer, theirs.level, &theirs.cause, &theirs.remedy)
                }
            }
    }

    fn add_reporter(&mut self, row: &Row, condition: &Condition) {
        if !self.reported_by.contains(&address(row)) {
            self.reported_by.push(address(row));
        }
        self.condition.seconds = self.condition.seconds.max(condition.seconds);
    }

    fn merge(&mut self, row: &Row, other: EnsembleCondition) {
        self.add_reporter(row, &other.condition);
        self.condition.level = self.condition.level.max(other.condition.level);
        self.member = self.member.filter(|_| self.member == other.member);
        self.targets.extend(other.targets);
    }
}

impl fmt::Display for EnsembleCondition {
    /// Writes the level, the code, the servers whose words follow, the cause and the remedy on one line.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Condition { level, code, .. } = &self.condition;
        let reporters =
            if self.is_quoted { format!("{}: ", self.reported_by.join(", ")) } else { String::new() };
        let line = format!("{} {code}: {reporters}{}", level.name().to_lowercase(), self.condition);
        formatter.write_str(&printable(&line))
    }
}
