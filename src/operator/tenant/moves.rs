//! Decides the next step of a tenant that moves to another ensemble.
//!
//! Both ensembles have the tenant's locks, so its clients must have lost those in the old one before any of them learns
//! the new address. The plan for the new ensemble records each step in `status.pendingMove`, and the plan for the old one
//! revokes the login once that record exists.
//!
//! Invariants:
//! * the old login works until the new one does;
//! * the wait begins anew after any doubt about the revocation, and after any change of the spec;
//! * the Secret changes only after the status says so, so a later move knows which ensemble may have the clients;
//! * the user's confirmation replaces only the word of members that cannot be asked.
//!
//! See also: reading the old ensemble (`old_ensemble`), the revocation (`plan`).

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;

use super::admission::is_within;
use super::old_ensemble::{OldEnsemble, OldMembers};
use super::secrets::{self, MOUNT_DELAY_MS};
use super::state::{EnsembleKey, MemberReplies, TenancyState, is_open};
use super::status::{Readiness, ReadyReason};
use crate::crd::{CoordinationTenant, TenantMove};
use crate::render::max_session_timeout;
use crate::status::{messages, now};

/// Annotation of a tenant: the user's word that the old ensemble serves no client.
pub const OLD_ENSEMBLE_DOWN: &str = "quorate.dev/old-ensemble-down";

/// A tenant whose login the old ensemble must revoke.
struct Move<'a> {
    state: &'a TenancyState,
    tenant: &'a CoordinationTenant,
    old_key: EnsembleKey,
}

/// Returns the tenant's next `status.pendingMove`, and its readiness. `login` is that in the new ensemble.
pub fn advance(
    state: &TenancyState,
    tenant: &CoordinationTenant,
    login: Readiness,
) -> (Option<TenantMove>, Readiness) {
    let Some(old_key) = tenant.old_ensemble() else { return (None, login) };
    let login_works = login.reason == ReadyReason::LoginWorks;
    if secrets::is_handed_out(state, tenant) || !(login_works || tenant.is_old_login_revoked()) {
        return (None, login);
    }

    let mut record = TenantMove { to: state.key.to_string(), ..TenantMove::default() };
    let outcome = Move { state, tenant, old_key }.wait(&mut record);
    if !login_works {
        return (Some(record), login);
    }
    record.switching = outcome.is_ok();
    let switching =
        || ReadyReason::Moving.because("the old sessions have ended; the Secret is about to change");
    (Some(record), outcome.err().unwrap_or_else(switching))
}

impl Move<'_> {
    /// Sets the end of the wait in `record`. The error is the reason why a client may still have a lock in the old ensemble.
    fn wait(&self, record: &mut TenantMove) -> Result<(), Readiness> {
        let old = self.state.old_ensembles.get(&self.old_key).filter(|_| self.tenant.is_old_login_revoked());
        let Some(old) = old else {
            return Err(ReadyReason::Moving.because(
                "the new login works, and the old one is revoked next (if status.pendingMove stays empty, update the CRDs)",
            ));
        };
        if old.users.contains(&self.tenant.user()) {
            return Err(ReadyReason::Moving.because("the old login is being revoked"));
        }

        let timeout_ms = self.session_timeout_ms(old);
        let wait_ms = match &old.members {
            OldMembers::NoPods => timeout_ms,
            // These members cannot say which logins they have, and may get a leader at any time.
            OldMembers::NotServing => timeout_ms.max(MOUNT_DELAY_MS),
            OldMembers::Serving { replies, .. } => self.check_revocation(replies).map(|()| timeout_ms)?,
            OldMembers::Unknown(problem) => self.check_confirmation(problem).map(|()| timeout_ms)?,
        };

        // The status has whole seconds, so round up.
        let end = wait_end(self.tenant).cloned().unwrap_or_else(|| now(old.now_ms + wait_ms + 999));
        record.wait_until = Some(end.clone());
        if !has_waited(self.tenant, old.now_ms) {
            return Err(ReadyReason::Moving
                .because(format!("waiting until {} for the old sessions to expire", end.0)));
        }
        self.check_sessions(old)
    }

    /// Returns the longest session timeout of the old ensemble. The status has that of a deleted one.
    fn session_timeout_ms(&self, old: &OldEnsemble) -> i64 {
        let recorded = self.tenant.status.as_ref().and_then(|status| status.max_session_timeout);
        let of_new = self.state.ensemble.as_ref().map(|ensemble| ensemble.spec.config.clone());
        let known = recorded.max(old.max_session_timeout);
        known.unwrap_or_else(|| max_session_timeout(&of_new.unwrap_or_default())).into()
    }

    /// Checks that the members in sync refuse the tenant. Any other member must get the closed entry before it serves.
    fn check_revocation(&self, replies: &MemberReplies) -> Result<(), Readiness> {
        let (user, owner) = (self.tenant.user(), Some(self.tenant.owner()));
        let pending = replies.in_sync.iter().filter(|(_, report)| {
            let Some(report) = report else { return true };
            report.logins.contains_key(&user)
                || report.tenants.iter().any(|entry| entry.spec.owner == owner && is_open(entry))
        });
        match messages::list(pending.map(|(pod, _)| pod.clone())) {
            Some(pods) => {
                Err(ReadyReason::Moving.because(format!("the revocation is not confirmed yet by {pods}")))
            }
            None => Ok(()),
        }
    }

    /// Checks that no session has outlived the wait with a lock. A resume extends a session before any login, and a
    /// fence in the mode Report also admits clients without one.
    fn check_sessions(&self, old: &OldEnsemble) -> Result<(), Readiness> {
        let OldMembers::Serving { ephemerals, .. } = &old.members else { return Ok(()) };
        let ephemerals = match ephemerals {
            Ok(ephemerals) => ephemerals,
            Err(problem) => return self.check_confirmation(problem),
        };

        let path = self.tenant.path();
        let owners = ephemerals.iter().filter(|(_, nodes)| nodes.iter().any(|node| is_within(node, &path)));
        let Some(sessions) = messages::list(owners.map(|(session, _)| format!("{session:#x}"))) else {
            return Ok(());
        };
        let EnsembleKey { namespace, name } = &self.old_key;
        Err(ReadyReason::MoveBlocked.because(format!(
            "these sessions still have ephemeral nodes at the path in the old ensemble: {sessions}; stop their clients, \
             which `kubectl quorate sessions {name} -n {namespace}` names"
        )))
    }

    /// Checks that the user has confirmed that the old ensemble is down. The value fits no later move.
    fn check_confirmation(&self, problem: &str) -> Result<(), Readiness> {
        let value = format!("{}@{}", self.old_key, self.tenant.metadata.generation.unwrap_or(0));
        if self.tenant.annotations().get(OLD_ENSEMBLE_DOWN) == Some(&value) {
            return Ok(());
        }
        Err(ReadyReason::MoveBlocked.because(format!(
            "clients may still hold locks in the old ensemble: {problem}; repair that ensemble, or make sure that none of \
             its members runs, and confirm that with `kubectl annotate -n {} cten/{} --overwrite {OLD_ENSEMBLE_DOWN}={value}`",
            self.tenant.own_namespace(),
            self.tenant.name_any()
        )))
    }
}

/// Returns whether the tenant's wait for its old sessions is over.
pub fn has_waited(tenant: &CoordinationTenant, now_ms: i64) -> bool {
    wait_end(tenant).is_some_and(|end| now_ms >= end.0.as_millisecond())
}

/// Returns the recorded end of the wait. Under another generation, the tenant may have been back in the old ensemble.
fn wait_end(tenant: &CoordinationTenant) -> Option<&Time> {
    let status = tenant.status.as_ref()?;
    if status.observed_generation != tenant.metadata.generation {
        return None;
    }
    status.pending_move.as_ref()?.wait_until.as_ref()
}
