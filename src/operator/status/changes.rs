//! The fields in which an ensemble differs from its spec, although its objects and templates may match it.
//!
//! Invariants:
//! * each message names the field, and what ends the difference;
//! * a difference in an inherited field sets `Degraded`, and any other clears `Ready`.
//!
//! See also: applying and refusing changes (`plan::changes`).

use super::messages;
use crate::crd::ClientTls;
use crate::desired_state::{PeerTlsMode, SpecField, UnappliedChange};
use crate::identity::FollowUp;
use crate::observe::member_report::{MemberReport, PlainPort};
use crate::observe::observed_state::{GuestSummary, PvcPhase, PvcSummary, PvcUsage};
use crate::plan::changes::plain_port;
use crate::plan::{EnsembleView, Reason, tls, volume_migration};

/// Returns the changes that only a correction can end.
pub(super) fn refused(view: &EnsembleView<'_>) -> Option<String> {
    texts(view, |change| change.is_refused && !view.desired.is_inherited(change.field))
}

/// Returns the changes that are on their way.
pub(super) fn pending(view: &EnsembleView<'_>) -> Option<String> {
    texts(view, |change| !change.is_refused && !view.desired.is_inherited(change.field))
}

/// Returns the fields whose changes wait until the members have a leader of their own.
pub(super) fn awaiting_first_leader(view: &EnsembleView<'_>) -> Option<String> {
    let has_other_voters = !view.members.voters().map(|voter| voter.id).eq(view.desired.voter_ids());
    let fields = [
        ("replicas and membership.evenReplicas", has_other_voters),
        ("storageClassName", !volume_migration::progress(view.observed).is_empty()),
    ];
    let fields: Vec<&str> = fields.into_iter().filter_map(|(field, waits)| waits.then_some(field)).collect();
    let text = format!("changes of {} wait for the first leader", fields.join(", and of "));
    (view.is_bootstrapping() && !fields.is_empty()).then_some(text)
}

/// Returns the differences that do not clear `Ready`.
pub(super) fn tolerated(view: &EnsembleView<'_>) -> Option<Reason> {
    // A PVC of another class may have been created by hand, or by a tool for backups.
    let by_hand = || other_classes(view).filter(|_| view.desired.workload.application().is_none());
    let text = texts(view, |change| view.desired.is_inherited(change.field)).or_else(by_hand)?;
    Some(Reason::new("SpecNotApplied", text))
}

fn texts(view: &EnsembleView<'_>, is_chosen: impl Fn(&UnappliedChange) -> bool) -> Option<String> {
    let of_application = other_classes(view).filter(|_| view.desired.workload.application().is_some());
    let observed = [
        plain_ports(view).map(|text| UnappliedChange::pending(SpecField::ClientTls, text)),
        plain_links(view).map(|text| UnappliedChange::pending(SpecField::QuorumTls, text)),
        // A member may take a minute to read a corrected file.
        rejected_reload(view).map(|text| UnappliedChange::pending(SpecField::Config, text)),
        of_application.map(|text| UnappliedChange::refused(SpecField::Storage, text)),
    ];
    let all = view.desired.held_changes.iter().cloned().chain(observed.into_iter().flatten());
    let texts: Vec<String> = all.filter(is_chosen).map(|change| change.text).collect();
    (!texts.is_empty()).then(|| texts.join("; "))
}

/// Returns a message unless every member's port without TLS is as the spec says, or unknown.
fn plain_ports(view: &EnsembleView<'_>) -> Option<String> {
    let (has_wrong_line, pods) = (plain_port::has_wrong_line(view), plain_port::wrong_pods(view));
    let pods: Vec<&str> = pods.map(|pod| pod.name.as_str()).collect();
    let is_restart_ahead = view.identity.has_follow_up(FollowUp::PlainPort);
    if !has_wrong_line && !is_restart_ahead && pods.is_empty() {
        return None;
    }

    let port = view.desired.spec.network.ports.client;
    let (mut text, verb) = match plain_port::requested(view) {
        PlainPort::Closed => (format!("tls.client is Required, but port {port} is still open"), "close"),
        PlainPort::Open => {
            (format!("tls.client allows clients without TLS, but port {port} is still closed"), "open")
        }
    };
    if !pods.is_empty() {
        text += &format!(" on {}", pods.join(", "));
    }
    let is_used = |report: &&MemberReport| report.plain_connections.clients > 0;
    if verb == "close" && view.reports.values().any(is_used) {
        text += ", and clients use it";
    }

    let is_restarting = is_restart_ahead || view.outdated().next().is_some();
    Some(if view.desired.is_inherited(SpecField::ClientTls) || !has_wrong_line && !is_restarting {
        format!("{text}; to {verb} it, run {}", restart_command(view))
    } else if let Some(wait) = plain_port::reconfig_blocker(view).filter(|_| has_wrong_line) {
        format!("{text}; the operator changes that once {wait}")
    } else {
        format!("{text}, until the members have restarted")
    })
}

/// Returns a message while members may have links of the kind that `tls.quorum` no longer asks for.
fn plain_links(view: &EnsembleView<'_>) -> Option<String> {
    if view.desired.size == 0 || tls::transition(view).is_some() {
        return None;
    }

    let has_plain_link = |report: &&MemberReport| report.plain_connections.peers > 0;
    let is_wrong =
        tls::requested_peer_mode(view) == PeerTlsMode::Required && view.reports.values().any(has_plain_link);
    let text = "tls.quorum: members keep their earlier connections to each other until they restart";
    if view.identity.has_follow_up(FollowUp::PeerLinks) || is_wrong && view.outdated().next().is_some() {
        return Some(text.to_owned());
    }
    is_wrong.then(|| format!("{text}, and some have no TLS; run {}", restart_command(view)))
}

fn rejected_reload(view: &EnsembleView<'_>) -> Option<String> {
    let (id, why) =
        view.reports.iter().find_map(|(id, report)| Some((id, report.rejected_reload.as_ref()?)))?;
    Some(format!(
        "server {id} has rejected its settings, and may not be able to restart; correct config: {}",
        messages::head(why)
    ))
}

/// Returns a message about the PVCs that keep another storage class than the spec names.
pub(super) fn other_classes(view: &EnsembleView<'_>) -> Option<String> {
    let (desired, observed) = (view.desired, view.observed);
    let is_other = |claim: &&PvcSummary| {
        let requested = desired.requested_class(claim.volume());
        // A class that the StatefulSet lacks is not applied yet, or `StorageHealthy` says why it cannot be.
        let mut volumes = desired.volumes().filter(|(name, _)| *name == claim.volume());
        claim.binding == PvcPhase::Bound
            && claim.attachment == PvcUsage::InUse
            && requested.is_some_and(|class| claim.class.as_ref() != Some(class))
            && volumes.any(|(_, volume)| volume.storage_class_name.as_ref() == requested)
    };
    let claims: Vec<&PvcSummary> = observed.claims.iter().filter(is_other).collect();
    let first = claims.first().filter(|_| volume_migration::progress(observed).is_empty())?;

    let field = if first.volume() == "data" { "storage.data" } else { "storage.dataLog" };
    let names: Vec<&str> = claims.iter().map(|claim| claim.name.as_str()).collect();
    Some(format!(
        "PVCs {} keep another storage class than {field}.storageClassName; set that field to their class, or replace them as in \
         docs/kubernetes/ensembles.md#volumes",
        names.join(", ")
    ))
}

/// Returns the sidecars with a copy whose arguments no longer fit the members.
pub(super) fn outdated_sidecars(view: &EnsembleView<'_>) -> Option<Reason> {
    let (desired, ports) = (view.desired, &view.desired.spec.network.ports);
    let open = match desired.client_tls() {
        ClientTls::Disabled => vec![ports.client],
        ClientTls::Both => vec![ports.client, ports.secure_client],
        ClientTls::Required => vec![ports.secure_client],
    };
    let mode = desired.tls.map_or(PeerTlsMode::Disabled, |tls| tls.members);

    let is_outdated = |guest: &&GuestSummary| !open.contains(&guest.client_port) || !guest.can_connect(mode);
    let pods: Vec<String> =
        view.observed.guests.iter().filter(is_outdated).map(|guest| guest.pod.clone()).collect();
    let pods = messages::list(pods.into_iter())?;
    let text =
        format!("replace these pods, whose sidecars do not fit the members' present ports and TLS: {pods}");
    Some(Reason::new("SidecarsOutdated", text))
}

fn restart_command(view: &EnsembleView<'_>) -> String {
    format!("`kubectl quorate rollout restart -n {} {}`", view.desired.namespace, view.desired.name)
}
