//! Keeps an ensemble unchanged while it uses features of a newer operator, which this one would remove from the members.
//!
//! Invariants:
//! * only features in use count, not the version of an operator;
//! * the annotation [`IGNORE_UNKNOWN`] names each feature, so that a forgotten one does not cover later features.
//!
//! See also: finding them in the spec (`crd::unknown_fields`).

use k8s_openapi::api::core::v1::Secret;
use serde::Deserialize as _;

use super::action::PlanAction;
use super::tls;
use super::view::EnsembleView;
use crate::desired_state::EffectiveState;
use crate::identity::Identity;
use crate::object::{ObjectKey, ObjectKind};
use crate::observe::observed_state::ObservedState;
use crate::render;

/// Annotation of the resource: the unknown features that the operator may remove, separated by commas.
pub const IGNORE_UNKNOWN: &str = "quorate.dev/ignore-unknown";

/// Returns the cause and the remedies if unknown features forbid changes; `None` if none does.
pub fn blocker(desired: &EffectiveState, observed: &ObservedState) -> Option<String> {
    let mut unknown = Vec::from_iter(desired.spec.unknown_fields.iter().cloned());
    unknown.extend(unknown_defaults(desired, observed).into_iter().flatten());

    if unknown.iter().all(|feature| is_ignored(feature, observed.orders.ignored_unknown.as_deref())) {
        return None;
    }
    Some(format!(
        "the ensemble uses features of a newer operator ({}), so this one only renews its certificates. Upgrade the operator, \
         or run the members without these features: kubectl annotate -n {} ens/{} --overwrite {IGNORE_UNKNOWN}={}",
        unknown.join(", "),
        desired.namespace,
        desired.name,
        unknown.join(",")
    ))
}

/// Returns whether the value of the annotation [`IGNORE_UNKNOWN`] names a feature.
pub fn is_ignored(feature: &str, annotation: Option<&str>) -> bool {
    annotation.unwrap_or_default().split(',').any(|name| name.trim() == feature)
}

/// Plans the next step of certificates that the operator already issues. cert-manager renews its own without a write.
pub(super) fn renew_certificates(view: &EnsembleView<'_>) -> Option<PlanAction> {
    // An unknown issuer is parsed as the default, which is the operator.
    let is_issuer = view.observed.certificates.authorities.present().is_some()
        && !view.desired.spec.unknown_fields.contains("spec.tls.issuer.type");
    tls::decide(view).filter(|_| is_issuer)
}

/// Returns the unknown features that are in use without a field in the spec. The operator that creates an ensemble records
/// its defaults in the identity Secret, as "on by default" or "off by default".
fn unknown_defaults(desired: &EffectiveState, observed: &ObservedState) -> Option<Vec<String>> {
    let key = ObjectKey { kind: ObjectKind::Secret, name: render::identity_name(desired) };
    let mut data = Secret::deserialize(observed.objects.get(&key)?).ok()?.data?;
    let known = Identity::parse(&data).ok()?.to_data();
    data.retain(|key, value| value.0.ends_with(b" by default") && !known.contains_key(key));
    Some(data.keys().map(|key| format!("default.{key}")).collect())
}
