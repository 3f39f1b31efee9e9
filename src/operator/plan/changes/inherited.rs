//! Tells the fields that have not changed since an operator before 0.6 managed the ensemble.
//!
//! Those operators left some changes unapplied, and clients may have come to depend on that, for example on an open port. So a
//! difference in such a field stays until the field changes, and sets `Degraded` instead of clearing `Ready`.

use std::collections::BTreeMap;

use serde_json::json;

use crate::crd::{ClientTls, ConditionStatus, ConditionType};
use crate::desired_state::{EffectiveState, SpecField};
use crate::object;
use crate::observe::observed_state::ObservedState;
use crate::plan::identity;

/// Returns the hashes of the inherited fields by their paths.
pub(in crate::plan) fn fields(
    desired: &EffectiveState,
    observed: &ObservedState,
) -> BTreeMap<String, String> {
    let record = match observed.identity.present() {
        Some(identity) => identity.changes.clone(),
        None => identity::current(desired, observed).and_then(|identity| identity.changes),
    };

    let hashes = SpecField::ALL.into_iter().filter_map(|field| {
        let hash = match &record {
            Some(record) => {
                let recorded = record.inherited.get(field.path())?;
                hash(desired, field).filter(|hash| hash == recorded)
            }
            None => hash(desired, field).filter(|_| was_accepted(desired, observed, field)),
        };
        Some((field.path().to_owned(), hash?))
    });
    hashes.collect()
}

/// Returns the hash of what a user changes to end the inheritance; `None` for a field whose differences always cleared `Ready`.
fn hash(desired: &EffectiveState, field: SpecField) -> Option<String> {
    let spec = &desired.spec;
    let value = match field {
        SpecField::ClientTls => json!([spec.tls.client, spec.rollout.restart_at]),
        SpecField::QuorumTls => json!(spec.tls.quorum),
        // The settings file depends on all of these.
        SpecField::Config => json!([spec.config, spec.auth, spec.tls.client, spec.bootstrap.follow]),
        SpecField::ClusterDomain => json!(spec.network.domain()),
        SpecField::Storage => json!(["data", "datalog"].map(|volume| desired.requested_class(volume))),
        SpecField::Issuer => return None,
    };
    Some(object::hash(&value))
}

/// Returns whether the earlier operator has accepted the present value of a field, as far as its last status shows.
fn was_accepted(desired: &EffectiveState, observed: &ObservedState, field: SpecField) -> bool {
    let status = &observed.status;
    let is_edited = status.observed_generation.is_some_and(|generation| generation != desired.generation);
    match field {
        // In doubt the port stays as it is.
        SpecField::ClientTls => {
            let was_required =
                status.endpoints.client.is_empty() && !status.endpoints.secure_client.is_empty();
            !is_edited || was_required == (desired.spec.tls.client == Some(ClientTls::Required))
        }
        SpecField::QuorumTls
        | SpecField::Config
        | SpecField::ClusterDomain
        | SpecField::Storage
        | SpecField::Issuer => {
            status.condition(ConditionType::Stalled).is_none_or(|it| it.status != ConditionStatus::True)
        }
    }
}
