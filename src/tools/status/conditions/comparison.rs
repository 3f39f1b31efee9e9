//! The conditions that only a comparison of the members shows.

use std::collections::BTreeSet;

use quorate_api::condition::{CORRECT_ID, Condition, ConditionCode, ConditionLevel};
use quorate_api::server_info::Role;
use quorate_base::{DiskCondition, ServerId, settings};

use super::{EnsembleCondition, logins, name};
use crate::status::isolation::Isolation;
use crate::status::overview::{AddressSource, EnsembleOverview, Row};

const KEEP_ONE_LEADER: &str = "stop the servers whose data you do not want to keep, before any other one restarts. Keep their \
                               directories: each side may have writes that the other lacks";
const STOP_OLD: &str = "stop the old ensemble for good, as `quorate promote` prints it. If it is meant to run, remove \
                        quorate.follow from the promoted servers";
const COMPARE_LINEAGES: &str = "see the logs of the servers with the other lineage. After a restore or a recovery on only \
                                 some of them, decide which data to keep. Give the others an empty dataDir, and keep the old one";
const CONFIRM_DIGEST: &str = "ZooKeeper miscalculates some digests, and then the next write ends this. If it lasts, give that \
                              member an empty dataDir before it can lead, and keep the old one";
const REPLACE_TREE: &str =
    "keep that server running: a leader replaces its tree. Without one, see its other conditions";
const UNITE_STANDBYS: &str = "to promote all members, run `quorate promote`, with --force if the followed ensemble is lost. To \
                              follow it with all, give those that are no standbys quorate.follow and an empty dataDir, and keep \
                              the old one";
const REJOIN: &str = "stop that server, and give it the server.N lines and an empty dataDir. Keep the old one: only it has \
                      what its clients have written";

/// Returns the states in which clients can see wrong data, although there may be a quorum. The most urgent is first.
pub fn problems(overview: &EnsembleOverview) -> Vec<EnsembleCondition> {
    use ConditionCode::*;
    let outage =
        |code, cause: String, remedy| Condition::new(code, cause, remedy).with_level(ConditionLevel::Outage);
    let problem = |code, cause: &str, rows: Vec<&Row>, remedy| {
        let condition = outage(code, format!("{cause} {}", addresses(&rows)), remedy);
        (!rows.is_empty()).then(|| EnsembleCondition::targeting(&rows, condition))
    };

    let old = Vec::from_iter(overview.old_leaders.iter().map(ToString::to_string)).join(", ");
    let old = (!old.is_empty()).then(|| format!("two leaders: the old ensemble is led by {old}"));
    let leaders = Some(overview.leaders()).filter(|leaders| leaders.len() > 1).unwrap_or_default();

    let has_others = overview.ensemble.as_ref().is_some_and(|ensemble| ensemble.members.len() > 1);
    let alone = overview.members().filter(|row| has_others && row.answer.info.role == Some(Role::Standalone));

    // Without its report, a standby looks like an observer, or has no role.
    let has_standbys = overview.members().any(Row::is_standby);
    let has_left = |row: &&Row| match row.report() {
        Some(_) => !row.is_standby(),
        None => matches!(row.answer.info.role, Some(Role::Leader | Role::Follower)),
    };
    let left = overview.members().filter(has_left).filter(|row| has_standbys && row.id.is_some());

    let rows = || overview.rows.iter();
    let mistaken = rows().filter(|row| has_wrong_id(row));
    let wrong = rows().filter(|row| row.answer.info.condition() == Some(DiskCondition::WrongTree));
    let doubtful =
        rows().filter(|row| row.report().is_some_and(|report| report.disk.digest_mismatch.is_some()));

    let lineages = overview.different_lineages().map(|cause| outage(TwoLineages, cause, COMPARE_LINEAGES));
    let problems = [
        old.map(|cause| EnsembleCondition::concluded(&[], outage(TwoLeaders, cause, STOP_OLD))),
        problem(TwoLeaders, "two leaders:", leaders, KEEP_ONE_LEADER)
            .map(|it| EnsembleCondition::concluded(&[], it.condition)),
        problem(StandaloneMember, "a member runs standalone:", alone.collect(), REJOIN),
        problem(PartlyPromoted, "some members are standbys, but not", left.collect(), UNITE_STANDBYS),
        lineages.map(|condition| EnsembleCondition::concluded(&[], condition)),
        problem(
            WrongServerId,
            "a member's address has a server with another id:",
            mistaken.collect(),
            CORRECT_ID,
        ),
        problem(WrongTree, "wrong tree:", wrong.collect(), REPLACE_TREE),
        problem(DigestMismatch, "digest mismatch:", doubtful.collect(), CONFIRM_DIGEST)
            .filter(|_| overview.has_quorum()),
    ];
    problems.into_iter().flatten().collect()
}

/// Returns the settings and users in which members differ, and the ways around the fences of tenants.
pub(super) fn differences(overview: &EnsembleOverview) -> Vec<EnsembleCondition> {
    let reports = overview.members().filter_map(Row::report);
    let keys = BTreeSet::from_iter(reports.flat_map(|report| report.shared_settings.keys()));
    let mut list = Vec::new();
    for key in keys {
        let is_plausible = |value: u64| settings::find(key).is_none_or(|key| key.is_plausible(value.into()));
        let value = |row: &Row| row.report()?.shared_settings.get(key).copied();
        for (row, own, usual) in plausible_deviations(overview, value, is_plausible) {
            let cause = format!("{key} is {own} on {}, but {usual} on other members", name(row));
            let change = match settings::implausibility(key, &usual.to_string()) {
                Some(expected) => format!("correct {key} on all members ({expected})"),
                None if is_plausible(own) => {
                    format!("set {key}={usual} on {}, or its value on all others", name(row))
                }
                None => format!("set {key}={usual} on {}", name(row)),
            };
            let remedy = format!("{change}, and restart each member that you change");
            let condition = Condition::new(ConditionCode::SettingsDiffer, cause, remedy);
            list.push(EnsembleCondition::concluded(&[row], condition));
        }
    }

    list.extend(logins::differences(overview));

    let flaws = Isolation::of(overview).into_iter().flat_map(|isolation| isolation.conditions());
    list.extend(flaws.map(|(member, condition)| {
        EnsembleCondition::targeting(overview.row(member.map(|id| id.0)).as_slice(), condition)
    }));
    list
}

/// Returns each member whose value is not the most common one, with both values.
pub(super) fn deviations<'a, T: Copy + Ord>(
    overview: &'a EnsembleOverview,
    value: impl Fn(&'a Row) -> Option<T>,
) -> Vec<(&'a Row, T, T)> {
    plausible_deviations(overview, value, |_| true)
}

/// Like [`deviations`], but a plausible value goes before a more common one, since a rollout spreads a mistake.
fn plausible_deviations<'a, T: Copy + Ord>(
    overview: &'a EnsembleOverview,
    value: impl Fn(&'a Row) -> Option<T>,
    is_plausible: impl Fn(T) -> bool,
) -> Vec<(&'a Row, T, T)> {
    let members = overview.rows.iter().filter(|row| row.id.is_some());
    let values = Vec::from_iter(members.filter_map(|row| Some((row, value(row)?))));
    let count = |wanted: T| values.iter().filter(|(_, own)| *own == wanted).count();
    let usual = values.iter().map(|(_, own)| *own).max_by_key(|own| (is_plausible(*own), count(*own), *own));
    values.iter().filter_map(|(row, own)| Some((*row, *own, usual.filter(|usual| usual != own)?))).collect()
}

impl EnsembleOverview {
    /// Returns the servers that lead. A server that was named twice counts once.
    fn leaders(&self) -> Vec<&Row> {
        let mut leaders: Vec<&Row> = Vec::new();
        for row in self.rows.iter().filter(|row| row.claims_to_lead()) {
            if !leaders.iter().any(|known| may_be_same_server(known, row)) {
                leaders.push(row);
            }
        }
        leaders
    }

    /// Returns a line about servers with different lineages; `None` if all have the same.
    fn different_lineages(&self) -> Option<String> {
        let has_lineage = |row: &&Row| {
            let info = &row.answer.info;
            info.lineage().is_some()
                && info.role != Some(Role::Standalone)
                && info.zxid.is_some_and(|zxid| zxid.0 > 0)
        };
        let rows: Vec<&Row> = self.rows.iter().filter(has_lineage).collect();

        // An Apache leader has no id to give, so its followers may keep different ones for the same data.
        let leader_of = |row: &Row| -> Option<(ServerId, u32)> {
            let report = row.answer.info.report.as_ref()?;
            Some((ServerId(report.leader_id?), report.epoch))
        };
        let has_apache_leader =
            !self.rows.iter().any(|row| row.claims_to_lead() && row.answer.info.is_quorate());
        let is_different = |one: &Row, other: &Row| {
            let has_same_leader = leader_of(one).is_some() && leader_of(one) == leader_of(other);
            one.answer.info.lineage() != other.answer.info.lineage()
                && !(has_apache_leader && has_same_leader)
        };
        rows.iter().find(|one| rows.iter().any(|other| is_different(one, other)))?;

        let ids: BTreeSet<&str> = rows.iter().filter_map(|row| row.answer.info.lineage()).collect();
        let holders = |id: &str| {
            let holders: Vec<&Row> =
                rows.iter().copied().filter(|row| row.answer.info.lineage() == Some(id)).collect();
            format!("{id} on {}", addresses(&holders))
        };
        Some(format!("two lineages: {}", ids.into_iter().map(holders).collect::<Vec<_>>().join("; ")))
    }
}

/// Returns whether a server runs at the address of another member. Behind a forwarded port, only the server itself knows.
fn has_wrong_id(row: &Row) -> bool {
    let mut reported = row.report().and_then(|report| report.conditions.as_ref()).into_iter().flatten();
    row.other_id().is_some() && row.address_is == AddressSource::Known
        || reported.any(|condition| condition.code == ConditionCode::WrongServerId)
}

/// Returns whether two leaders may be one server under two addresses. Without its membership, only its epoch shows that.
fn may_be_same_server(one: &Row, other: &Row) -> bool {
    let (one, other) = (&one.answer, &other.answer);
    let is_unidentified = one.info.ensemble.is_none() || other.info.ensemble.is_none();
    let is_loopback = one.sockets.iter().chain(&other.sockets).any(|socket| socket.ip().is_loopback());
    let has_same_port = one.address.port == other.address.port;
    let is_same_socket = one.sockets.iter().any(|socket| other.sockets.contains(socket));
    is_same_socket || is_unidentified && is_loopback && has_same_port && one.info.epoch == other.info.epoch
}

fn addresses(rows: &[&Row]) -> String {
    rows.iter().map(|row| row.answer.address.to_string()).collect::<Vec<_>>().join(", ")
}
