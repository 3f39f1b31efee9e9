//! Plans TLS of an ensemble: its certificates, and the TLS mode between running members.
//!
//! Invariants:
//! * the TLS mode advances only after every member has reached the previous one, so that any two can connect. The last step
//!   also waits for the sidecars that could not connect after it;
//! * a CA issues certificates only after every member trusts it; an unreachable member delays this, and nothing else;
//! * while clients get time to load a new CA, the current one still renews certificates;
//! * a valid certificate is replaced, never deleted.
//!
//! See also: issuing certificates (`certificates`), the time of the switch to a new CA (`ca_rotation`), restarts (`rollout`).

use super::action::{PlanAction, Reason};
use super::ca_rotation::{CaSwitch, SwitchStage, pending_switch};
use super::changes::plain_port;
use super::identity;
use super::objects::{apply_if_changed, settings_files};
use super::view::EnsembleView;
use crate::api::report::PortCertificate;
use crate::certificates::{CaCertificate, CertificateStep, TlsSecret};
use crate::crd::{ClientTls, IssuerType, QuorumTls};
use crate::desired_state::{EffectiveState, PeerTlsMode, TlsModes};
use crate::identity::Identity;
use crate::object::{ObjectKey, ObjectKind};
use crate::observe::member_report::MemberReport;
use crate::observe::observed_state::{ObservedState, PodSummary, StatefulSetSummary};
use crate::render;
use crate::secret::SecretContent;

/// Remaining validity at which a CA is rotated, of the ten years of a new one.
const AUTHORITY_LEFT_MS: i64 = 365 * 86_400_000;
/// Maximum number of sidecars in a message.
const GUESTS_NAMED_MAX: usize = 10;

/// Returns TLS as the spec sets it, with the defaults of this ensemble and the client ports that are needed on the way there;
/// `None` if no port needs a certificate.
pub(super) fn desired_tls(desired: &EffectiveState, observed: &ObservedState) -> Option<TlsModes> {
    let identity = identity::current(desired, observed);
    let is_on = is_on_by_default(identity.as_ref());
    let members = peer_mode(desired, identity.as_ref());
    let clients =
        desired.spec.tls.client.unwrap_or(if is_on { ClientTls::Both } else { ClientTls::Disabled });
    let clients = plain_port::effective_ports(desired, observed, clients);
    let is_any = members != PeerTlsMode::Disabled || clients != ClientTls::Disabled;
    is_any.then_some(TlsModes { members, clients })
}

/// Returns the mode between members that the spec asks for.
pub fn requested_peer_mode(view: &EnsembleView<'_>) -> PeerTlsMode {
    peer_mode(view.desired, Some(&view.identity))
}

fn is_on_by_default(identity: Option<&Identity>) -> bool {
    identity.is_some_and(|identity| identity.has_tls)
}

fn peer_mode(desired: &EffectiveState, identity: Option<&Identity>) -> PeerTlsMode {
    let by_default = is_on_by_default(identity);
    let is_required = desired.spec.tls.quorum.map_or(by_default, |quorum| quorum == QuorumTls::Required);
    if is_required { PeerTlsMode::Required } else { PeerTlsMode::Disabled }
}

/// Returns whether the existing pods have certificates, and the name of their settings file; `None` if there are no pods.
fn existing_pods(set: Option<&StatefulSetSummary>, observed: &ObservedState) -> Option<(bool, String)> {
    match (set, observed.pods.first()) {
        (Some(set), pod) if set.replicas > 0 || pod.is_some() => {
            let template = set.stable.as_ref().unwrap_or(&set.template);
            Some((render::has_certificates(template), render::settings_of(template)))
        }
        // The StatefulSet was deleted to recreate it, and its pods are still there.
        (None, Some(pod)) => Some((pod.has_certificates, pod.settings.clone())),
        (Some(_) | None, _) => None,
    }
}

/// Returns TLS of the next pod template; `None` without certificates. `set` is the voters' StatefulSet, if the operator
/// manages it.
pub fn effective_tls(
    desired: &EffectiveState,
    observed: &ObservedState,
    set: Option<&StatefulSetSummary>,
) -> Option<TlsModes> {
    // Without pods there are no connections to keep, and new members start in the desired mode.
    let wanted = desired_tls(desired, observed);
    let Some((has_certificates, settings)) = existing_pods(set, observed) else { return wanted };
    // Members keep running without TLS until there is a certificate.
    if !has_certificates && observed.certificates.pair().is_none() {
        return None;
    }

    // The current mode is read from the settings that the pods use, so that a restarted operator resumes at the same step.
    let mut current = TlsModes { members: PeerTlsMode::Disabled, clients: ClientTls::Disabled };
    if has_certificates {
        let text = settings_files(desired, observed).remove(&settings).unwrap_or_default();
        // Without the settings file the mode is unknown. `Connecting` works with every other mode that has certificates.
        current.members = render::peer_tls_mode(&text).unwrap_or(PeerTlsMode::Connecting);
        if text.lines().any(|line| line.starts_with("secureClientPort=")) {
            current.clients = ClientTls::Both;
        }
    }

    let goal = wanted.map_or(PeerTlsMode::Disabled, |wanted| wanted.members);
    let is_everywhere = |link: PeerTlsMode| every_report(observed, |report| report.peer_tls_mode() == link);
    let members = Some(next(current.members, goal, is_everywhere))
        .filter(|mode| locked_out_guests(observed, *mode).next().is_none())
        .unwrap_or(current.members);

    // Certificates are removed only after no member uses them.
    let modes = wanted.or_else(|| (members != PeerTlsMode::Disabled).then_some(current));
    modes.map(|modes| TlsModes { members, ..modes })
}

/// Returns the next mode between members on the way to `goal`.
///
/// `Disabled` and `Connecting` cannot connect in both directions, nor can `Accepting` and `Required`, so every member must have
/// the current mode first. Leaving `Disabled` or `Required` needs no such check: a member that is not there yet already has the
/// next mode.
fn next(current: PeerTlsMode, goal: PeerTlsMode, is_everywhere: impl Fn(PeerTlsMode) -> bool) -> PeerTlsMode {
    if matches!(current, PeerTlsMode::Accepting | PeerTlsMode::Connecting) && !is_everywhere(current) {
        return current;
    }
    match (current, goal) {
        (PeerTlsMode::Disabled, PeerTlsMode::Required) => PeerTlsMode::Accepting,
        (PeerTlsMode::Accepting, PeerTlsMode::Required) => PeerTlsMode::Connecting,
        (PeerTlsMode::Connecting, PeerTlsMode::Required) => PeerTlsMode::Required,
        (PeerTlsMode::Required, PeerTlsMode::Disabled) => PeerTlsMode::Connecting,
        (PeerTlsMode::Connecting, PeerTlsMode::Disabled) => PeerTlsMode::Accepting,
        (PeerTlsMode::Accepting, PeerTlsMode::Disabled) => PeerTlsMode::Disabled,
        (stay, _) => stay,
    }
}

/// Returns the pods whose sidecars could not connect to members in this mode.
fn locked_out_guests(observed: &ObservedState, mode: PeerTlsMode) -> impl Iterator<Item = &str> {
    observed.guests.iter().filter(move |guest| !guest.can_connect(mode)).map(|guest| guest.pod.as_str())
}

/// Returns whether every expected pod exists and its server's report fulfils `is_so`.
pub(super) fn every_report(observed: &ObservedState, is_so: impl Fn(&MemberReport) -> bool) -> bool {
    let replicas: u32 = observed.sets.values().map(|set| set.replicas).sum();
    observed.pods.len() == replicas as usize
        && observed.pods.iter().all(|pod| observed.reports.get(&pod.name).is_some_and(&is_so))
}

/// Returns the progress of a change of the TLS mode between members; `None` if the desired mode is in use.
pub fn transition(view: &EnsembleView<'_>) -> Option<String> {
    let (desired, observed) = (view.desired, view.observed);
    if desired.size == 0 || observed.pods.is_empty() {
        return None;
    }

    let goal = requested_peer_mode(view);
    let link = desired.tls.map_or(PeerTlsMode::Disabled, |tls| tls.members);
    let has_other = |pod: &&PodSummary| {
        observed.reports.get(&pod.name).is_some_and(|report| report.peer_tls_mode() != link)
    };
    let others: Vec<&str> = observed.pods.iter().filter(has_other).map(|pod| pod.name.as_str()).collect();

    if link == goal && others.is_empty() {
        return None;
    }

    // Only pods that are created in the last step but one get the right sidecar.
    let guests: Vec<&str> = locked_out_guests(observed, goal).take(GUESTS_NAMED_MAX).collect();
    let waiting = if !others.is_empty() {
        format!("; waiting for {}", others.join(", "))
    } else if !guests.is_empty() && next(link, goal, |_| true) == goal {
        format!("; replace the pods whose sidecars could not connect then: {}", guests.join(", "))
    } else {
        String::new()
    };
    Some(format!("changing TLS between members (tls.quorum) to {goal:?}, now {link:?}{waiting}"))
}

/// Plans the Certificate of cert-manager, or a step of the operator's own certificates.
pub fn decide(view: &EnsembleView<'_>) -> Option<PlanAction> {
    if !is_in_use(view) {
        return None;
    }
    match render::issuer(view.desired) {
        IssuerType::Secret => None,
        IssuerType::CertManager => {
            let issuer = view.desired.issuer.cert_manager.as_ref()?;
            apply_if_changed(view, render::certificate(view.desired, view.observed, issuer))
        }
        IssuerType::Operator => {
            let (step, text) = next_ca_step(view).or_else(|| guest_certificate_step(view))?;
            Some(PlanAction::UpdateCertificates { step, reason: Reason::new("Certificates", text) })
        }
    }
}

/// Returns the next step of the operator's own certificates, with its reason.
///
/// A CA rotation adds the next CA, and activates it once the overlap is over and every member trusts it. It drops the previous CA
/// once every member uses the new certificate and a second overlap is over.
fn next_ca_step(view: &EnsembleView<'_>) -> Option<(CertificateStep, &'static str)> {
    let certificates = &view.observed.certificates;
    let authorities = match &certificates.authorities {
        SecretContent::Missing => {
            return Some((CertificateStep::CreateCa, "creating a certificate authority for the ensemble"));
        }
        // Its certificates are in use, so only an administrator can replace it.
        SecretContent::Invalid(_) => return None,
        SecretContent::Valid(authorities) => authorities,
    };

    let Some(pair) = certificates.pair() else {
        let text = "issuing the members' certificate: it is missing or damaged";
        return Some((CertificateStep::RenewCertificate, text));
    };

    let order = render::certificate_spec(view.desired, view.observed);
    let is_asked = authorities.renew_ca_at != order.made_for && !order.made_for.is_empty();

    // A step that members are not ready for postpones those below it.
    // Members get the trusted CAs before a certificate that needs them, and one rotation ends before the next begins.
    let (is_due, step, text) = if pair.trusted != authorities.trusted() {
        let text = "updating the certificate authorities that members trust";
        (true, CertificateStep::UpdateTrust, text)
    } else if pair.issuer != authorities.current.fingerprint {
        return switch_step(view, CertificateStep::RenewCertificate);
    } else if pair.names != order.names {
        (true, CertificateStep::RenewCertificate, "issuing the members' certificate for other names")
    } else if is_renewal_due(view, pair, &authorities.current) {
        (true, CertificateStep::RenewCertificate, "renewing the members' certificate before it expires")
    } else if !pair.has_lifetime(order.lifetime, view.now_ms) {
        (true, CertificateStep::RenewCertificate, "issuing the members' certificate with another lifetime")
    } else if authorities.next.is_some() && is_asked {
        // The next CA has issued nothing yet, and its key may have leaked with the current one.
        (
            true,
            CertificateStep::AddNextCa,
            "replacing the new certificate authority, since renewCAAt changed again",
        )
    } else if authorities.next.is_some() {
        return switch_step(view, CertificateStep::ActivateNextCa);
    } else if let Some((_, until_ms)) = &authorities.old {
        let is_used = every_certificate(view, |one| one.fingerprint.as_ref() == Some(&pair.fingerprint));
        let is_over = (view.now_ms >= *until_ms || order.overlap.0 == 0) && is_used;
        (is_over, CertificateStep::DropPreviousCa, "ending trust in the previous certificate authority")
    } else {
        let is_old = authorities.current.until_ms - view.now_ms < AUTHORITY_LEFT_MS;
        let text = "adding a new certificate authority, which members start to trust";
        (is_asked || is_old, CertificateStep::AddNextCa, text)
    };
    is_due.then_some((step, text))
}

/// Returns the next step towards a certificate from a new CA. `last` is the step that issues the certificate.
fn switch_step(view: &EnsembleView<'_>, last: CertificateStep) -> Option<(CertificateStep, &'static str)> {
    let CaSwitch { ca, stage } = pending_switch(view)?;
    match stage {
        SwitchStage::Unpublished | SwitchStage::Overlap(_) => None,
        SwitchStage::Published => {
            Some((CertificateStep::StartOverlap, "giving clients time to load the new certificate authority"))
        }
        SwitchStage::Due => {
            let is_trusted = every_certificate(view, |one| one.trusted.contains(&ca.fingerprint));
            let text = "switching to the new certificate authority, which every member trusts";
            is_trusted.then_some((last, text))
        }
    }
}

/// Returns whether `pair` expires soon, and `ca` lasts long enough to issue a certificate that expires later.
fn is_renewal_due(view: &EnsembleView<'_>, pair: &TlsSecret, ca: &CaCertificate) -> bool {
    let renewal_ms = pair.until_ms - view.desired.certificates.renew_before.0.cast_signed();
    view.now_ms >= renewal_ms && pair.until_ms < ca.until_ms
}

/// Returns the next step of the guests' certificate, which sidecars need where members accept only connections with one.
fn guest_certificate_step(view: &EnsembleView<'_>) -> Option<(CertificateStep, &'static str)> {
    let (certificates, desired) = (&view.observed.certificates, view.desired);
    let authorities = certificates.authorities.present()?;

    let key = ObjectKey { kind: ObjectKind::Secret, name: render::guests_name(desired) };
    let is_needed = desired.tls.is_some_and(|tls| tls.members != PeerTlsMode::Disabled);
    if !is_needed || view.observed.foreign.contains_key(&key) {
        return None;
    }

    let is_good = certificates.guests.present().is_some_and(|pair| {
        let is_trusted =
            pair.issuer == authorities.current.fingerprint && pair.trusted == authorities.trusted();
        let has_lifetime = pair.has_lifetime(desired.certificates.lifetime, view.now_ms);
        is_trusted && has_lifetime && !is_renewal_due(view, pair, &authorities.current)
    });
    (!is_good).then_some((CertificateStep::RenewGuestCertificate, "issuing a certificate for sidecars"))
}

/// Returns whether the certificates on all ports of all members fulfil `is_so`.
fn every_certificate(view: &EnsembleView<'_>, is_so: impl Fn(&PortCertificate) -> bool) -> bool {
    view.observed.pods.is_empty() && view.desired.size == 0
        || every_report(view.observed, |report| {
            !report.certificates.is_empty() && report.certificates.iter().all(&is_so)
        })
}

/// Returns whether a new CA only waits until every member trusts it.
pub fn is_ca_switch_due(view: &EnsembleView<'_>) -> bool {
    pending_switch(view).is_some_and(|switch| switch.stage == SwitchStage::Due)
}

/// Returns whether members have certificates, or wait for them.
pub fn is_in_use(view: &EnsembleView<'_>) -> bool {
    view.desired.tls.is_some() || desired_tls(view.desired, view.observed).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether a member with the mode `from` can connect to one with the mode `to`.
    fn reaches(from: PeerTlsMode, to: PeerTlsMode) -> bool {
        let ((connects, _), (is_tls, accepts_both)) = (from.ssl_flags(), to.ssl_flags());
        accepts_both || connects == is_tls
    }

    #[test]
    fn members_can_connect_in_every_tls_migration_step() {
        for (start, goal) in
            [(PeerTlsMode::Disabled, PeerTlsMode::Required), (PeerTlsMode::Required, PeerTlsMode::Disabled)]
        {
            let (mut current, mut steps) = (start, 0);
            while current != goal {
                let then = next(current, goal, |link| link == current);
                assert!(reaches(current, then) && reaches(then, current), "{current:?} and {then:?}");
                (current, steps) = (then, steps + 1);
            }
            assert_eq!(steps, 3);
        }
        for other in [PeerTlsMode::Accepting, PeerTlsMode::Connecting, PeerTlsMode::Required] {
            assert!(reaches(other, PeerTlsMode::Connecting), "{other:?}");
        }
    }
}
