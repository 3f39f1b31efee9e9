//! Holds back a `tls.issuer` with another Secret until members could restart into it one at a time.
//!
//! Invariants:
//! * until then the mounted Secret stays in force: for the operator's connections, for renewals, and for the CAs of clients;
//! * nothing is held back without pods, without a usable mounted certificate, or if cert-manager is one of the issuers.

use crate::certificates::{Certificates, TlsSecret};
use crate::crd::{IssuerSpec, IssuerType};
use crate::desired_state::{EffectiveState, Pool, RequestedState, SpecField, UnappliedChange};
use crate::observe::observed_state::{ObservedState, PodSummary, StatefulSetSummary};
use crate::render;
use crate::secret::SecretContent;
use crate::security::TlsContext;

/// The issuer whose Secret the members mount, with its certificates.
pub struct MountedIssuer {
    pub spec: IssuerSpec,
    pub certificates: Certificates,
}

/// An issuer that stays in force although the spec names another one.
#[derive(Clone, Debug, PartialEq)]
pub struct KeptIssuer {
    pub spec: IssuerSpec,
    pub change: UnappliedChange,
}

/// Returns the name of the Secret in the stable template, if pods rely on it and the spec replaces it.
pub fn replaced_secret<'a>(
    requested: &RequestedState,
    voters: Option<&'a StatefulSetSummary>,
    pods: &[PodSummary],
) -> Option<&'a String> {
    // Once most voters have the new Secret, only that one is sure to reach a quorum, even if it loses the old CA too early.
    let of_spec = render::secret_of(&requested.name, &requested.spec.tls.issuer);
    let members = || pods.iter().filter(|pod| pod.pool == Pool::Voters);
    let moved = members().filter(|pod| pod.certificate_secret.as_ref() == Some(&of_spec)).count();
    let is_in_use =
        |set: &&StatefulSetSummary| (set.replicas > 0 || !pods.is_empty()) && moved * 2 <= members().count();
    render::certificate_secret(voters.filter(is_in_use)?.stable.as_ref()?).filter(|name| **name != of_spec)
}

/// Returns the certificates that are in force, and the kept issuer if they are not the `of_spec` ones.
pub fn select(
    requested: &RequestedState,
    of_spec: Certificates,
    mounted: Option<MountedIssuer>,
    now_ms: i64,
) -> (Certificates, Option<KeptIssuer>) {
    // The operator replaces a certificate of its own that is lost or expired.
    let is_usable = |mounted: &MountedIssuer| {
        mounted.certificates.authorities.present().is_some()
            || mounted.certificates.pair().is_some_and(|pair| pair.until_ms > now_ms)
    };
    let mounted = mounted.filter(is_usable).filter(|_| issuer_type(requested) != IssuerType::CertManager);
    let Some(mounted) = mounted else { return (of_spec, None) };

    match objection(requested, &of_spec, &mounted, now_ms) {
        Some(change) => (mounted.certificates, Some(KeptIssuer { spec: mounted.spec, change })),
        None => (of_spec, None),
    }
}

/// Returns the desired state with the issuer that is in force.
pub(in crate::plan) fn effective_issuer(
    mut desired: EffectiveState,
    observed: &ObservedState,
) -> EffectiveState {
    if let Some(KeptIssuer { spec, change }) = observed.kept_issuer.clone() {
        desired.issuer = spec;
        desired.held_changes.push(change);
    }
    desired
}

fn issuer_type(requested: &RequestedState) -> IssuerType {
    requested.spec.tls.issuer.kind.unwrap_or(IssuerType::Operator)
}

fn objection(
    requested: &RequestedState,
    of_spec: &Certificates,
    mounted: &MountedIssuer,
    now_ms: i64,
) -> Option<UnappliedChange> {
    let (new_name, old_name) = (
        render::secret_of(&requested.name, &requested.spec.tls.issuer),
        render::secret_of(&requested.name, &mounted.spec),
    );
    let text = |why: String| format!("tls.issuer: the members keep Secret {old_name}, since {why}");
    let refuse = |why: String| Some(UnappliedChange::refused(SpecField::Issuer, text(why)));
    let wait = |why: String| Some(UnappliedChange::pending(SpecField::Issuer, text(why)));
    const OUTAGE: &str =
        "revert the change, or accept an outage: scale to 0, and back once the pods are gone";

    let new = match (&of_spec.pair, issuer_type(requested)) {
        (SecretContent::Valid(pair), _) => &**pair,
        (_, IssuerType::Operator) => return refuse(format!("they would not trust a new CA; {OUTAGE}")),
        // It may be created after the resource.
        (SecretContent::Missing, _) => return wait(format!("Secret {new_name} does not exist yet")),
        (SecretContent::Invalid(problem), _) => {
            return refuse(format!("Secret {new_name} is invalid: {problem}"));
        }
    };
    let Some(old) = mounted.certificates.pair() else { return wait("it is being issued again".to_owned()) };

    // The spec may have a domain that is refused, so the old certificate shows which names are needed.
    let mut members = (0..requested.size).map(|ordinal| old.hosts_of(requested, Pool::Voters, ordinal));
    let lacking = members.find(|hosts| !hosts.is_empty() && !hosts.iter().any(|host| new.is_valid_for(host)));
    if let Some([host, ..]) = lacking.as_deref() {
        return refuse(format!(
            "the certificate in Secret {new_name} is not valid for {host}; issue it for that name, too"
        ));
    }

    let distrust = |(name, own): (&String, &TlsSecret), (other_name, other): (&String, &TlsSecret)| {
        let context = TlsContext::of_pem(&own.own, &own.trusted).map_err(|error| error.to_string());
        let error = context.and_then(|context| context.verify_peer(&other.own.certificate, now_ms)).err()?;
        Some(format!("Secret {name} does not accept the certificate in Secret {other_name} ({error})"))
    };
    let (old, new) = ((&old_name, old), (&new_name, new));
    let why = distrust(old, new).or_else(|| distrust(new, old))?;
    // The operator would undo an edit of its own Secret.
    refuse(format!(
        "{why}; first move to a copy of Secret {old_name} that trusts both CAs, as in \
         docs/reference/access-rules.md#move-to-another-ca. Or {OUTAGE}"
    ))
}
