//! Whether the fences of tenants hold on every server that has the data.
//!
//! Invariants:
//! * a member is a hole only if its own reply shows that. Without a reply it is unknown, unless it is known to be stopped;
//! * isolation is claimed only without holes and unknown members, and without a tenant in the mode `report`;
//! * a warning does not end that claim: a firewall, which no server sees, may close the quorum port.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::condition::{Condition, ConditionCode, ConditionLevel, SHUT_OUT};
use quorate_api::tenant::FenceReport;
use quorate_base::ServerId;
use quorate_base::text::printable;
use serde_json::{Value, json};

use super::overview::{EnsembleOverview, Row};
use super::table::{address, size};

/// The state of all fences of an ensemble.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Isolation {
    pub tenants: usize,
    /// Number of tenants in the mode `report`.
    pub reporting: usize,
    pub holes: Vec<Hole>,
    /// A sentence for each server that has not told whether it enforces.
    pub unknown: Vec<String>,
    /// The servers' warnings of an open quorum port or root.
    pub exposures: Vec<String>,
    /// The size of a tree that has reached all quotas.
    pub quota_bytes: u64,
    /// The largest tree for the member with the least memory.
    pub capacity_bytes: Option<u64>,
}

/// A server at which a client can get around the fences.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hole {
    member: Option<ServerId>,
    text: String,
    remedy: &'static str,
}

impl Isolation {
    /// Returns `None` if no server reports that tenants are on.
    pub fn of(overview: &EnsembleOverview) -> Option<Isolation> {
        fences(overview).next().map(|_| Isolation::from_reports(overview))
    }

    pub(crate) fn from_reports(overview: &EnsembleOverview) -> Isolation {
        let (holes, unknown) = holes_and_unknown(overview);

        // A member that lags may have other numbers. The highest ones claim the least.
        Isolation {
            tenants: fences(overview).map(|fence| fence.tenants).max().unwrap_or(0),
            reporting: fences(overview).map(|fence| fence.reporting).max().unwrap_or(0),
            holes,
            unknown,
            exposures: exposures(overview),
            quota_bytes: fences(overview).map(|fence| fence.quota_bytes).max().unwrap_or(0),
            capacity_bytes: fences(overview).filter_map(|fence| fence.capacity_bytes).min(),
        }
    }

    pub fn is_isolated(&self) -> bool {
        self.tenants > 0 && self.reporting == 0 && self.holes.is_empty() && self.unknown.is_empty()
    }

    pub fn summary(&self) -> String {
        match (self.tenants, self.reporting) {
            (0, _) => "tenants: none".to_owned(),
            (all, _) if self.is_isolated() => format!("tenants: {all}, isolated"),
            (all, 0) if self.holes.is_empty() => format!("tenants: {all}, isolation unknown"),
            (all, 0) => format!("tenants: {all}, not isolated"),
            (all, open) => format!("tenants: {all}, not isolated: the mode report leaves {open} open"),
        }
    }

    /// Returns a line for each hole, each unknown server and each risk.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        let holes = self.holes.iter().map(|hole| format!("hole: {}", printable(&hole.text)));
        let unknown = self.unknown.iter().map(|text| format!("unknown: {}", printable(text)));
        holes.chain(unknown).chain(self.risks().map(|risk| format!("warning: {}", printable(&risk))))
    }

    /// Returns holes and risks as conditions, each with the member that it is about. Without tenants, they are only notes.
    pub(super) fn conditions(&self) -> Vec<(Option<ServerId>, Condition)> {
        let level = if self.tenants == 0 { ConditionLevel::Note } else { ConditionLevel::Warning };
        let exposed =
            |cause, remedy| Condition::new(ConditionCode::NotIsolated, cause, remedy).with_level(level);
        let holes = self
            .holes
            .iter()
            .map(|it| (it.member, exposed(format!("hole: {}", it.text), it.remedy.to_owned())));

        // A server's warning has its remedy in the same sentence.
        let risks = self.risks().map(|risk| (None, exposed("tenants are at risk".to_owned(), risk)));
        holes.chain(risks).collect()
    }

    /// Returns what endangers tenants without being a hole, each with its remedy.
    fn risks(&self) -> impl Iterator<Item = String> {
        let excess = self.capacity_bytes.filter(|bytes| self.quota_bytes > *bytes).map(|bytes| {
            format!(
                "the quotas add up to {}, but a member's memory allows a tree of {}; lower them, or add memory",
                size(self.quota_bytes),
                size(bytes)
            )
        });
        self.exposures.iter().cloned().chain(excess)
    }

    pub fn to_json(&self) -> Value {
        json!({
            "isolated": self.is_isolated(),
            "tenants": self.tenants,
            "reporting": self.reporting,
            "holes": Vec::from_iter(self.holes.iter().map(|hole| &hole.text)),
            "unknown": self.unknown,
            "warnings": Vec::from_iter(self.risks()),
            "summary": self.summary(),
        })
    }
}

fn fences(overview: &EnsembleOverview) -> impl Iterator<Item = &FenceReport> {
    overview
        .members()
        .chain(&overview.source)
        .filter_map(|row| row.answer.info.report.as_ref()?.fence.as_ref())
}

/// Returns the servers that hold all data outside the membership, as the members describe them.
pub(super) fn outsiders(overview: &EnsembleOverview) -> BTreeSet<&String> {
    fences(overview).flat_map(|fence| &fence.outsiders).collect()
}

/// Returns each warning of the servers once, and names the servers unless all have it.
fn exposures(overview: &EnsembleOverview) -> Vec<String> {
    let mut servers: BTreeMap<&String, Vec<String>> = BTreeMap::new();
    for row in overview.members().chain(&overview.source) {
        let fence = row.answer.info.report.iter().flat_map(|report| &report.fence);
        for warning in fence.flat_map(|fence| &fence.warnings) {
            servers.entry(warning).or_default().push(address(row));
        }
    }

    let all = fences(overview).count();
    let describe = |(warning, at): (&String, Vec<String>)| {
        if at.len() == all { warning.clone() } else { format!("at {}: {warning}", at.join(", ")) }
    };
    servers.into_iter().map(describe).collect()
}

/// Returns the servers that do not enforce or hold all data outside the membership, and those that have not told.
fn holes_and_unknown(overview: &EnsembleOverview) -> (Vec<Hole>, Vec<String>) {
    let (mut holes, mut unknown) = (Vec::new(), Vec::new());
    for row in overview.members().chain(&overview.source).filter(|row| !is_stopped(overview, row)) {
        let name = row.id.map_or("server".to_owned(), |id| format!("member {id}"));
        let name = format!("{name} at {}", address(row));
        let reach = if row.claims_to_lead() {
            "; as the leader, it decides on the writes of all members"
        } else {
            ""
        };
        if let Some((flaw, remedy)) = flaw(row) {
            holes.push(Hole { member: row.id, text: format!("{name} {flaw}{reach}"), remedy });
        } else if row.report().is_none() {
            let why = row.answer.fault.as_ref().map(ToString::to_string);
            let why = why.as_deref().unwrap_or("name its admin port with --admin");
            unknown.push(format!("{name} is not known to enforce: {why}"));
        }
    }

    holes.extend(outsiders(overview).into_iter().map(|outsider| {
        let is_meant =
            [FenceReport::STANDBY, FenceReport::SIDECAR].iter().any(|kind| outsider.starts_with(kind));
        let remedy = if is_meant { "let no tenant use that server, or stop it" } else { SHUT_OUT };
        Hole { member: None, text: format!("{outsider} holds all data"), remedy }
    }));

    if overview.may_have_other_members() {
        unknown.push("the membership is unknown, so there may be servers that do not enforce".to_owned());
    }
    (holes, unknown)
}

/// Returns whether nothing listens at a member's client port, and the leader has no connection to it.
fn is_stopped(overview: &EnsembleOverview, row: &Row) -> bool {
    let leader = overview.reported_leader().and_then(Row::report);
    let is_away = leader.zip(row.id).is_some_and(|(leader, id)| leader.synced.iter().all(|it| it.id != id.0));
    is_away && row.is_refused() && row.report().is_none()
}

/// Returns why a server is a hole, and the remedy; `None` if it is not, or if that is unknown.
fn flaw(row: &Row) -> Option<(String, &'static str)> {
    let info = &row.answer.info;
    match (&info.report, &info.version) {
        _ if row.is_standby() => Some((
            "is a standby, which holds all data".to_owned(),
            "let no tenant use the standbys, or stop them",
        )),
        (Some(report), _) if report.fence.is_some() => None,
        (_, Some(version)) if !info.is_quorate() => {
            Some((format!("runs {version}, which cannot enforce"), "replace it with Quorate"))
        }
        (Some(_), _) => Some((
            "does not enforce: it lacks quorate.tenants=true".to_owned(),
            "add quorate.tenants=true to its zoo.cfg, and restart it",
        )),
        (None, _) => None,
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::report::MemberDocument;
    use quorate_api::server_info::UnavailableReason;

    use super::*;
    use crate::status::overview::tests::survey;

    fn with_fence(fence: &FenceReport) -> EnsembleOverview {
        let mut overview = survey([Ok(1), Ok(1), Ok(1)]);
        for row in &mut overview.rows {
            row.answer.info.report =
                Some(MemberDocument { fence: Some(fence.clone()), ..Default::default() });
        }
        overview
    }

    #[test]
    fn member_without_a_report_is_unknown_and_no_hole() {
        let mut overview = with_fence(&FenceReport { tenants: 1, ..Default::default() });
        overview.rows[0].answer.info.report = None;
        for fault in [None, Some(UnavailableReason::Silent)] {
            overview.rows[0].answer.fault = fault;
            let isolation = Isolation::of(&overview).unwrap();
            assert!(!isolation.is_isolated() && isolation.holes.is_empty());
            assert_eq!(isolation.summary(), "tenants: 1, isolation unknown");
            assert_eq!(isolation.conditions(), []);
        }
    }

    #[test]
    fn member_without_a_fence_report_is_a_hole() {
        let mut overview = with_fence(&FenceReport { tenants: 1, ..Default::default() });
        assert!(Isolation::of(&overview).unwrap().is_isolated());
        for (version, report, flaw) in [
            ("zookeeper 3.9.5", None, "runs zookeeper 3.9.5, which cannot enforce"),
            ("quorate 0.6.0", Some(MemberDocument::default()), "does not enforce"),
        ] {
            let info = &mut overview.rows[0].answer.info;
            (info.version, info.report) = (Some(version.to_owned()), report);
            let isolation = Isolation::of(&overview).unwrap();
            assert!(!isolation.is_isolated());
            assert!(
                isolation.holes[0].text.starts_with(&format!("member 1 at a:2181 {flaw}")),
                "{isolation:?}"
            );
        }
    }

    #[test]
    fn warnings_are_merged_and_leave_tenants_isolated() {
        let warnings = vec!["root".to_owned()];
        let mut overview = with_fence(&FenceReport {
            tenants: 1,
            warnings,
            quota_bytes: 9,
            capacity_bytes: Some(9),
            ..Default::default()
        });
        assert_eq!(Vec::from_iter(Isolation::from_reports(&overview).warnings()), ["warning: root"]);

        let fence = overview.rows[0].answer.info.report.as_mut().unwrap().fence.as_mut().unwrap();
        fence.warnings.push("port".to_owned());
        fence.capacity_bytes = Some(8);
        let json = Isolation::from_reports(&overview).to_json();
        assert_eq!((&json["isolated"], &json["warnings"][0]), (&json!(true), &json!("at a:2181: port")));
        assert!(json["warnings"][2].to_string().contains("a tree of 8 B"), "{json}");
    }

    #[test]
    fn only_a_server_that_is_no_standby_or_sidecar_is_to_be_shut_out() {
        let outsiders =
            ["observer at d", "server 4 at d", "sidecar at d", "standby 4 at d"].map(str::to_owned);
        let overview = with_fence(&FenceReport { outsiders: outsiders.into(), ..Default::default() });
        let holes = Isolation::from_reports(&overview).holes;
        assert_eq!(
            Vec::from_iter(holes.iter().map(|hole| hole.remedy == SHUT_OUT)),
            [true, true, false, false]
        );
    }

    #[test]
    fn sidecar_is_named_once() {
        let fence = FenceReport { outsiders: vec!["sidecar at d".to_owned()], ..Default::default() };
        let holes = Isolation::from_reports(&with_fence(&fence)).to_json()["holes"].take();
        assert_eq!(holes, json!(["sidecar at d holds all data"]));
        assert_eq!(Isolation::of(&survey([Ok(1), Ok(1), Ok(1)])), None);
    }
}
