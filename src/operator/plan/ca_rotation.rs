//! Decides when members switch to a new CA of the operator.
//!
//! Invariants:
//! * the overlap counts from the time at which clients could read the new CA, not from its creation;
//! * the time of the switch follows the present `caOverlap`, so an administrator can shorten or extend a wait.
//!
//! See also: the other steps of a rotation (`tls`), the time in the status (`status::certificates`).

use super::action::PlanAction;
use super::tls::is_in_use;
use super::view::EnsembleView;
use crate::certificates::CaCertificate;
use crate::object::{ObjectKey, ObjectKind};
use crate::render;

/// A pending switch of the members' certificate to a new CA.
pub struct CaSwitch<'a> {
    pub ca: &'a CaCertificate,
    pub stage: SwitchStage,
}

/// The progress of a [`CaSwitch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SwitchStage {
    /// Clients cannot read the new CA yet.
    Unpublished,
    /// The overlap can start, but its start is not recorded yet.
    Published,
    /// Clients have until this time to load the new CA, in milliseconds since 1970.
    Overlap(i64),
    /// Members switch as soon as all of them trust the new CA.
    Due,
}

/// Returns the pending switch; `None` if the members' certificate is from the newest CA, or from another issuer.
pub fn pending_switch<'a>(view: &EnsembleView<'a>) -> Option<CaSwitch<'a>> {
    let certificates = &view.observed.certificates;
    let authorities = certificates.authorities.present().filter(|_| is_in_use(view))?;
    let pair = certificates.pair()?;

    if pair.issuer == authorities.current.fingerprint {
        let ca = authorities.next.as_ref()?;
        let stage = stage(view, ca, authorities.published_ms, authorities.current.until_ms);
        return Some(CaSwitch { ca, stage });
    }

    // The key of the certificate's issuer is gone, as after the loss of the CA's Secret. Nothing can renew that certificate, so
    // the wait lasts only while members can use it as it is.
    let ca = &authorities.current;
    // A certificate that is adopted from cert-manager does not name its issuer.
    let is_trusted = pair.issuer.is_empty() || pair.trusted_fingerprints.contains(&pair.issuer);
    let is_usable = is_trusted && pair.names == render::certificate_spec(view.desired, view.observed).names;
    let stage =
        if is_usable { stage(view, ca, authorities.published_ms, pair.until_ms) } else { SwitchStage::Due };
    Some(CaSwitch { ca, stage })
}

/// Plans a write of only the CAs in the discovery ConfigMap, for an ensemble whose objects otherwise stay as they are.
pub(super) fn publish(view: &EnsembleView<'_>) -> Option<PlanAction> {
    let trusted = &view.observed.certificates.pair()?.trusted;
    let mut data = view.observed.objects.get(&discovery_key(view))?["data"].clone();
    *data.get_mut("caCertificate").filter(|published| **published != *trusted)? = trusted.as_str().into();
    Some(PlanAction::Apply(Box::new(render::discovery_with(view.desired, &data))))
}

/// Returns the stage of a switch to `ca` that must be complete before `expiry_ms`.
fn stage(
    view: &EnsembleView<'_>,
    ca: &CaCertificate,
    published_ms: Option<i64>,
    expiry_ms: i64,
) -> SwitchStage {
    let times = &view.desired.certificates;
    let (overlap_ms, renew_before_ms) = (times.overlap.0.cast_signed(), times.renew_before.0.cast_signed());

    if overlap_ms == 0 {
        return SwitchStage::Due;
    }
    let Some(published_ms) = published_ms else {
        // A ConfigMap that cannot be written must not let the CA expire.
        let is_urgent = view.now_ms >= expiry_ms - renew_before_ms;
        return if is_urgent || is_published(view, ca) {
            SwitchStage::Published
        } else {
            SwitchStage::Unpublished
        };
    };

    // If the rotation began late, clients and members each get half of the remaining time.
    let latest_ms = expiry_ms - renew_before_ms.min((expiry_ms - published_ms) / 2).max(0);
    let switch_ms = published_ms.saturating_add(overlap_ms).min(latest_ms);
    if view.now_ms < switch_ms { SwitchStage::Overlap(switch_ms) } else { SwitchStage::Due }
}

/// Returns whether the discovery ConfigMap has `ca`, or never will: it is foreign, or clients have no port with TLS.
fn is_published(view: &EnsembleView<'_>, ca: &CaCertificate) -> bool {
    let key = discovery_key(view);
    let Some(map) = view.observed.objects.get(&key) else { return view.observed.foreign.contains_key(&key) };
    map["data"]["caCertificate"].as_str().is_none_or(|trusted| trusted.contains(&ca.issued.certificate))
}

fn discovery_key(view: &EnsembleView<'_>) -> ObjectKey {
    ObjectKey { kind: ObjectKind::ConfigMap, name: render::discovery_name(view.desired) }
}
