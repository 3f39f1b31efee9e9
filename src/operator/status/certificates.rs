//! The status of certificates: the condition `CertificatesReady`, and `status.tls`.
//!
//! Invariants:
//! * a message about a missing, invalid or expiring certificate names who has to replace it.
//!
//! See also: replacing certificates (`plan::tls`).

use super::conditions::NewCondition;
use super::now;
use crate::crd::{ConditionType, IssuerType, TlsStatus};
use crate::desired_state::PeerTlsMode;
use crate::plan::ca_rotation::{SwitchStage, pending_switch};
use crate::plan::{EnsembleView, Reason, tls};
use crate::render;
use crate::secret::SecretContent;

/// Returns why certificates are invalid, or not in use yet; `None` if there is no problem, or if none are needed.
pub(super) fn problem(view: &EnsembleView<'_>) -> Option<Reason> {
    if !tls::is_in_use(view) || view.desired.size == 0 {
        return None;
    }

    let certificates = &view.observed.certificates;
    let issuer_not_ready = |text: String| Some(Reason::new("IssuerNotReady", text));
    if let SecretContent::Invalid(problem) = &certificates.authorities {
        let secret = render::ca_secret_name(view.desired);
        let remedy = "restore it from a backup, or delete it: members get a new certificate authority without a restart";
        return issuer_not_ready(format!("Secret {secret}: {problem}; {remedy}"));
    }

    let (secret, remedy) = (render::tls_secret_name(view.desired), remedy(view));
    let pair = match &certificates.pair {
        SecretContent::Valid(pair) => pair,
        SecretContent::Missing => {
            return issuer_not_ready(format!("Secret {secret} does not exist yet: {remedy}"));
        }
        SecretContent::Invalid(problem) => {
            return issuer_not_ready(format!("Secret {secret}: {problem}; {remedy}"));
        }
    };

    if pair.until_ms <= view.now_ms {
        let end = now(pair.until_ms).0;
        let text = format!("the certificate in Secret {secret} expired at {end}: {remedy}");
        return Some(Reason::new("Expired", text));
    }

    // The Secret is valid, but a server may still have refused the files.
    let refusal = view.reports.iter().find_map(|(id, report)| {
        let refused = report.certificates.iter().find_map(|one| one.refused_files.as_ref())?;
        let text =
            format!("server {id} keeps its old certificate, since it cannot use the new one: {refused}");
        Some(Reason::new("ReloadFailed", text))
    });
    refusal.or_else(|| tls::transition(view).map(|text| Reason::new("TransitionInProgress", text)))
}

/// Returns who has to replace the members' certificate, and how.
pub(super) fn remedy(view: &EnsembleView<'_>) -> String {
    let secret = render::tls_secret_name(view.desired);
    match render::issuer(view.desired) {
        IssuerType::Operator => "the operator will issue it shortly".to_owned(),
        IssuerType::CertManager => {
            format!("cert-manager has to issue it, see `kubectl describe certificate {secret}`")
        }
        IssuerType::Secret => {
            format!("store a certificate with tls.crt, tls.key and ca.crt in Secret {secret}")
        }
    }
}

/// Returns a message if the certificate should have been renewed: less than a tenth of its validity is left.
pub(super) fn expiring(view: &EnsembleView<'_>) -> Option<String> {
    let pair = view.observed.certificates.pair().filter(|_| tls::is_in_use(view))?;
    let is_late = (pair.until_ms - view.now_ms) * 10 < pair.until_ms - pair.from_ms;
    is_late.then(|| format!("the members' certificate expires at {}: {}", now(pair.until_ms).0, remedy(view)))
}

pub(super) fn condition(view: &EnsembleView<'_>) -> NewCondition {
    let rotation = rotation(view);
    let (code, text) = if !tls::is_in_use(view) {
        ("NotInUse", "TLS is not in use")
    } else if let Some(text) = &rotation {
        ("CARotation", text.as_str())
    } else {
        ("Valid", "the members' certificate is valid")
    };
    NewCondition::unless(ConditionType::CertificatesReady, problem(view), code, text)
}

/// Returns what a CA rotation waits for; `None` if there is no rotation.
fn rotation(view: &EnsembleView<'_>) -> Option<String> {
    let Some(switch) = pending_switch(view) else {
        let text = "the new certificate authority is in use, and the previous one is still trusted";
        return view.observed.certificates.authorities.present()?.old.as_ref().map(|_| text.to_owned());
    };
    let map = render::discovery_name(view.desired);
    Some(match switch.stage {
        SwitchStage::Unpublished | SwitchStage::Published => {
            format!("publishing a new certificate authority in ConfigMap {map}")
        }
        SwitchStage::Overlap(until_ms) => format!(
            "a new certificate authority is published, and members switch to it at {}: before then, let clients with TLS \
             load it from ConfigMap {map} or their tenant's Secret",
            now(until_ms).0
        ),
        SwitchStage::Due => {
            let text = "members switch to the new certificate authority as soon as every member trusts it";
            match &pods_without_trust(view, &switch.ca.fingerprint)[..] {
                [] => text.to_owned(),
                pods => format!("{text}; waiting for pod {}", pods.join(", ")),
            }
        }
    })
}

/// Returns the pods, including missing ones, that have not reported that they trust the CA with this fingerprint.
fn pods_without_trust(view: &EnsembleView<'_>, fingerprint: &str) -> Vec<String> {
    let has_trust = |pod: &str| {
        view.observed.reports.get(pod).is_some_and(|report| {
            let ports = &report.certificates;
            !ports.is_empty() && ports.iter().all(|port| port.trusted.iter().any(|ca| ca == fingerprint))
        })
    };
    let sets = view.observed.sets.iter();
    let pods = sets.flat_map(|(&pool, set)| (0..set.replicas).map(move |at| view.desired.pod_name(pool, at)));
    pods.filter(|pod| !has_trust(pod)).collect()
}

pub(super) fn status(view: &EnsembleView<'_>) -> TlsStatus {
    let phase = view.desired.tls.map_or(PeerTlsMode::Disabled, |tls| tls.members).into();
    let Some(pair) = view.observed.certificates.pair().filter(|_| tls::is_in_use(view)) else {
        return TlsStatus { phase, ..TlsStatus::default() };
    };
    let renewal_ms = pair.until_ms - view.desired.certificates.renew_before.0.cast_signed();
    let is_own = render::issuer(view.desired) == IssuerType::Operator;
    TlsStatus {
        phase,
        ca_fingerprints: pair.trusted_fingerprints.clone(),
        not_after: Some(now(pair.until_ms)),
        next_renewal: is_own.then(|| now(renewal_ms)),
        ca_switch_at: pending_switch(view).and_then(|switch| match switch.stage {
            SwitchStage::Overlap(until_ms) => Some(now(until_ms)),
            SwitchStage::Unpublished | SwitchStage::Published | SwitchStage::Due => None,
        }),
    }
}
