//! The conditions about an ensemble that the members follow or have followed, their source.
//!
//! Invariants:
//! * an ensemble without `bootstrap.follow` has none of them;
//! * the message of members that are in sync has no figure that changes, so that the status is not written again and again.
//!
//! See also: the same as metrics (`report::metrics`).

use std::collections::BTreeSet;

use super::FOLLOWING;
use super::conditions::NewCondition;
use crate::api::reason::ReasonCode;
use crate::api::report::standby::SourceReport;
use crate::base::Zxid;
use crate::crd::ConditionType;
use crate::observe::member_report::{MemberReport, ServingState};
use crate::plan::{AGE_SECONDS_MAX, EnsembleView, Servers};

pub(super) fn conditions(view: &EnsembleView<'_>) -> Vec<NewCondition> {
    let sources: Vec<&SourceReport> =
        view.reports.values().filter_map(|report| report.source.as_ref()).collect();
    if view.follows() {
        [Some(connected(view, &sources)), settings(&sources)].into_iter().flatten().collect()
    } else {
        Vec::from_iter(view.desired.bootstrap.follow.as_ref().and_then(|_| in_use(&sources)))
    }
}

/// Returns whether every member is connected to the source. The transition time shows for how long.
fn connected(view: &EnsembleView<'_>, sources: &[&SourceReport]) -> NewCondition {
    if view.reports.is_empty() {
        return NewCondition::no(
            ConditionType::SourceConnected,
            "Starting",
            "no member has connected to the followed ensemble yet",
        );
    }

    // A member that serves no clients has either lost the source, or follows it and waits for something else.
    let closed = view.reports.values().filter(|report| report.service == ServingState::Closed);
    let (waiting, lost): (Vec<&MemberReport>, Vec<&MemberReport>) =
        closed.partition(|report| report.source.as_ref().is_some_and(|source| source.is_connected));
    let ids = |reports: &[&MemberReport]| Vec::from_iter(reports.iter().map(|report| report.id));
    let lag = sources.iter().map(|source| source.lag).max().unwrap_or(0);
    let age = sources.iter().filter_map(|source| source.age_seconds).max();

    if !lost.is_empty() {
        let mut text = format!(
            "{} no clients, for lack of a connection to the followed ensemble",
            Servers(&ids(&lost)).with_verb("serves", "serve")
        );
        if let Some(source) = sources.iter().find(|source| !source.errors.is_empty()) {
            text += &format!(" ({})", source.errors.join("; "));
        }
        if let Some(age) = age {
            // In whole minutes, so that an outage does not cause a write of the status in every reconcile.
            text += &format!(". The data is up to {} min old", age.div_ceil(60));
        }

        // A forced promotion needs data. If the members never got any, their settings are probably wrong.
        let name = &view.desired.name;
        text += &match view.reports.values().any(|report| report.last_zxid > Zxid::ZERO) {
            true => format!(
                ". If that ensemble is lost for good, promote the members with `kubectl quorate \
                 promote {name} --force`"
            ),
            false => ". The members have no data yet: check bootstrap.follow, and that membership.myidOffset gives them other ids than \
                      the followed servers have"
                .to_owned(),
        };
        return NewCondition::no(ConditionType::SourceConnected, "SourceLost", text);
    }

    if !waiting.is_empty() {
        let closed = Servers(&ids(&waiting)).with_verb("follows, but serves", "follow, but serve");
        let first_error = waiting
            .iter()
            .filter_map(|report| report.source.as_ref())
            .find_map(|source| Some((source.errors.first()?, source.reason_code?)));
        if let Some((reason, ReasonCode::WeakerAuth)) = first_error {
            let text = format!(
                "{closed} no clients: {reason}. In the spec, set auth as in that ensemble, or \
                 bootstrap.follow.allowWeakerAuth"
            );
            return NewCondition::no(ConditionType::SourceConnected, "WeakerAuthentication", text);
        }
        let text = format!("{closed} no clients until a majority of the members follows and is reachable");
        return NewCondition::no(ConditionType::SourceConnected, "TooFewMembers", text);
    }

    match age.filter(|age| *age > AGE_SECONDS_MAX) {
        Some(age) => {
            let text =
                format!("a member is {lag} txns behind the followed ensemble, and its data is {age} s old");
            NewCondition::yes(ConditionType::SourceConnected, "Lagging", text)
        }
        None => {
            let text = format!(
                "every member is in sync with the followed ensemble: no data is older than {AGE_SECONDS_MAX} s"
            );
            NewCondition::yes(ConditionType::SourceConnected, FOLLOWING, text)
        }
    }
}

/// Returns whether the members have found settings that differ; `None` before one of them has had the source's data.
fn settings(sources: &[&SourceReport]) -> Option<NewCondition> {
    sources.iter().find(|source| source.age_seconds.is_some())?;
    let differences: BTreeSet<&str> =
        sources.iter().flat_map(|source| &source.differences).map(String::as_str).collect();
    Some(if differences.is_empty() {
        NewCondition::yes(
            ConditionType::SourceSettingsAgree,
            "NoDifference",
            "no setting is known to differ from the followed ensemble's",
        )
    } else {
        NewCondition::no(
            ConditionType::SourceSettingsAgree,
            "SettingsDiffer",
            Vec::from_iter(differences).join("; "),
        )
    })
}

/// Returns whether the source can still take writes after the promotion; `None` before a member has checked.
fn in_use(sources: &[&SourceReport]) -> Option<NewCondition> {
    // The lowest count, since a member may count the check of another one.
    let clients = sources.iter().filter_map(|source| source.clients).min()?;
    let leader = sources.iter().find_map(|source| source.leaders.first());
    let uncounted = sources.iter().find_map(|source| source.uncounted.first());

    Some(match (clients, leader, uncounted) {
        (1.., _, _) => NewCondition::yes(
            ConditionType::SourceInUse,
            "ClientsConnected",
            "clients are connected to the old ensemble: give them the address of this one, and stop it",
        ),
        (0, Some(leader), _) => {
            let text = format!(
                "{leader} leads the old ensemble, so a client can still write there: stop it for good"
            );
            NewCondition::yes(ConditionType::SourceInUse, "OldLeader", text)
        }
        (0, None, Some(server)) => {
            let text = format!(
                "{server} still runs, but its clients cannot be counted, perhaps since it needs TLS: stop it"
            );
            NewCondition::yes(ConditionType::SourceInUse, "ClientsUnknown", text)
        }
        (0, None, None) => NewCondition::no(
            ConditionType::SourceInUse,
            "NoClients",
            "no client is known to use the old ensemble",
        ),
    })
}
