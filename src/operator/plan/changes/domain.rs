//! Decides which `network.clusterDomain` is in force. It is part of the members' addresses, which their disks store from the
//! first election on.
//!
//! Invariants:
//! * before that election, a correction replaces the addresses and restarts the members; afterwards it is refused;
//! * the members' certificate is valid for every address in the config.

use std::collections::BTreeSet;

use crate::base::{EnsembleConfig, Member};
use crate::desired_state::{EffectiveState, SpecField, UnappliedChange};
use crate::identity::Identity;
use crate::observe::observed_state::ObservedState;
use crate::plan::identity;

/// Returns the desired state with the domain of the members' addresses.
pub(in crate::plan) fn effective_domain(
    mut desired: EffectiveState,
    observed: &ObservedState,
) -> EffectiveState {
    let members = identity::current(&desired, observed).map(|identity| identity.members);
    let Some(domain) = members.and_then(|members| other_domain(&desired, &members)) else { return desired };

    let text = format!(
        "network.clusterDomain is {}, but the members have had a leader with addresses in {domain}, which stays in force; set \
         it to {domain}, or restore a backup into a new ensemble",
        desired.cluster_domain
    );
    desired.held_changes.push(UnappliedChange::refused(SpecField::ClusterDomain, text));
    EffectiveState { cluster_domain: domain, ..desired }
}

/// Returns the identity with addresses in the domain of the spec; `None` if it has them, or if it is too late for that.
pub(in crate::plan) fn corrected(
    desired: &EffectiveState,
    observed: &ObservedState,
    identity: &Identity,
) -> Option<Identity> {
    other_domain(desired, &identity.members).filter(|_| identity::awaits_first_leader(observed, identity))?;

    let mut corrected = identity.clone();
    for member in corrected.members.members.values_mut() {
        if let Some(own) = desired.member_of(member.id, member.role) {
            member.addresses = own.addresses;
        }
    }
    corrected.restart_members(&observed.generated);
    Some(corrected)
}

/// Returns the domains for which the members' certificate is issued. A stored config may have members in two domains, since
/// operators before 0.6 applied a changed one to new members.
pub fn of_certificate(desired: &EffectiveState, observed: &ObservedState) -> BTreeSet<String> {
    let identity = observed.identity.present().filter(|identity| identity.bootstrap.is_none());
    let members = identity.into_iter().flat_map(|identity| identity.members.members.values());
    let inherited = desired.is_inherited(SpecField::ClusterDomain).then(|| desired.spec.network.domain());

    let domains = members.filter_map(|member| domain_of(desired, member)).chain(inherited);
    domains.chain([desired.cluster_domain.as_str()]).map(str::to_owned).collect()
}

/// Returns the domain of the first member, if it is not the desired one.
fn other_domain(desired: &EffectiveState, members: &EnsembleConfig) -> Option<String> {
    let domain = members.members.values().find_map(|member| domain_of(desired, member))?;
    (!domain.eq_ignore_ascii_case(&desired.cluster_domain)).then(|| domain.to_owned())
}

/// Returns the domain of a member's address; `None` unless that is the address of a pod of this ensemble.
fn domain_of<'a>(desired: &EffectiveState, member: &'a Member) -> Option<&'a str> {
    let (pool, ordinal) = desired.locate(member.id)?;
    member.addresses.first()?.host.strip_prefix(&desired.host_in(pool, ordinal, ""))
}
