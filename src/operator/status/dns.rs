//! The names of their peers that members cannot resolve.
//!
//! Invariants:
//! * the missing name of a pod that is being recreated is no problem.

use super::messages;
use crate::api::dns::{DnsFailure, DnsFailureCode};
use crate::base::ServerId;
use crate::observe::member_report::MemberReport;
use crate::observe::observed_state::{PodState, PodSummary};
use crate::plan::{EnsembleView, Reason};

/// Duration from which a failure counts. A lookup is late by 5 s if a packet is lost.
const FAILURE_SECONDS_MIN: u64 = 10;
/// Age of a pod until which DNS may lack its name. CoreDNS caches "no such name" for up to 30 s.
const NAMING_MS: u64 = 60_000;

/// Returns the members that cannot resolve a peer, with the remedy.
pub(super) fn problem(view: &EnsembleView<'_>) -> Option<Reason> {
    let is_named =
        |pod: &PodSummary| matches!(pod.condition, PodState::Running) && pod.age_ms(view.now_ms) >= NAMING_MS;
    let counts = |(peer, failure): &(&ServerId, &DnsFailure)| {
        failure.seconds >= FAILURE_SECONDS_MIN
            && match failure.code {
                DnsFailureCode::ResolverFailed => true,
                DnsFailureCode::NoSuchName => view.pod_of(**peer).is_some_and(is_named),
            }
    };
    let describe = |report: &MemberReport| {
        let (peer, failure) = report.dns_failures.iter().find(counts)?;
        Some(format!("server {} cannot resolve the name of server {peer} ({})", report.id, failure.message))
    };

    let failures: Vec<String> = view.reports.values().filter_map(|report| describe(report)).collect();
    let failures = messages::list(failures.into_iter())?;
    let remedy = "check the cluster's DNS, the headless Service, and network policies for port 53";
    Some(Reason::new("DnsFailing", format!("{failures}; {remedy}")))
}
