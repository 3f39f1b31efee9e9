//! Plans the next writes for the tenants of one ensemble, as a pure function.
//!
//! Invariants:
//! * a tenant gets its finalizer, then its entry, then its login, and its Secret once the members confirm the login;
//! * a tenant that moves keeps its login in the old ensemble until the new one works, and its Secret until the move ends;
//! * data is deleted only by a tenant that is being deleted, asks for it, owns the entry and still has its grant;
//! * while a tenant or its ensemble uses unknown features, the tenant keeps its entry, and its Secret gets only new CAs;
//! * logins and entries that no tenant claims are closed, but only if a listing would have shown their tenant.
//!
//! See also: the ensemble's rules (`admission`), new passwords (`rotation`), moves (`moves`), the writes (`apply`).

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Secret;
use serde_json::json;

use super::admission::{self, Allowance, Reservations};
use super::logins::{Logins, Passwords, is_accepted};
use super::moves;
use super::rotation::{self, RotationPhase};
use super::secrets::{self, OLD_PASSWORD, SecretWrite};
use super::state::{DEFAULT_ROOT, MemberReplies, TenancyState, is_open};
use super::status::{Readiness, ReadyReason};
use crate::api::tenant::{TenantChange, TenantMode, TenantRemoval, TenantReport, TenantSpec, TenantsReport};
use crate::crd::{CoordinationTenant, DataRetention, FenceMode, TenantMove};
use crate::object;

/// The writes of one reconcile, in their order.
pub struct TenancyPlan<'a> {
    /// The change of the logins.
    pub users: Option<SecretWrite>,
    /// Pods whose members have other logins than they should.
    pub stale_pods: Vec<String>,
    /// Entries that lose their identities, by name. Their data stays fenced.
    pub closures: Vec<(String, TenantChange)>,
    pub tenants: Vec<TenantPlan<'a>>,
}

/// The writes for one tenant, each of which depends on those before it.
pub struct TenantPlan<'a> {
    pub tenant: &'a CoordinationTenant,
    pub actions: Vec<TenantAction>,
    /// The condition `Ready` if all actions succeed.
    pub readiness: Readiness,
    pub rotation: RotationPhase,
    pub pending_move: Option<TenantMove>,
}

#[derive(PartialEq)]
pub enum TenantAction {
    AddFinalizer,
    PutEntry(String, TenantChange),
    WriteSecret(SecretWrite),
    DeleteData(String, TenantRemoval),
    RemoveFinalizer,
}

struct Planner<'a> {
    state: &'a TenancyState,
    reservations: Reservations,
    /// `None` if their Secret is foreign.
    logins: Option<Logins>,
    /// Users whose logins stay.
    claimed_users: BTreeSet<String>,
    /// Names of the entries that are not closed.
    claimed_entries: BTreeSet<String>,
    /// Actions for the current tenant.
    actions: Vec<TenantAction>,
    /// The rotation of the current tenant.
    rotation: RotationPhase,
}

impl TenancyPlan<'_> {
    /// Returns whether nothing is to be written or waited for.
    pub fn is_settled(&self) -> bool {
        !self.has_actions()
            && self.stale_pods.is_empty()
            && self.tenants.iter().all(|plan| plan.readiness.reason == ReadyReason::LoginWorks)
    }

    /// Returns whether the plan changes a login, an entry, a Secret, a finalizer or data.
    pub fn has_actions(&self) -> bool {
        self.users.is_some()
            || !self.closures.is_empty()
            || self.tenants.iter().any(|plan| !plan.actions.is_empty())
    }
}

/// Returns the next writes.
pub fn plan(state: &TenancyState) -> TenancyPlan<'_> {
    let mut planner = Planner {
        state,
        reservations: Reservations::of(state.entries()),
        logins: Logins::of(state),
        claimed_users: BTreeSet::new(),
        claimed_entries: BTreeSet::new(),
        actions: Vec::new(),
        rotation: RotationPhase::Suspended,
    };

    for tenant in state.listing.leaving.iter().filter(|tenant| !tenant.is_old_login_revoked()) {
        // The plan for the new ensemble writes the tenant's status.
        let _ = planner.claim(tenant);
    }

    // Tenants that were admitted once come first, also if the ensemble has lost their entries. Those that the members
    // refuse come last, so that they reserve nothing against others.
    let listed = state.listing.tenants.iter();
    let mut tenants: Vec<_> =
        listed.filter(|tenant| !tenant.is_deleted() || tenant.has_finalizer()).collect();
    tenants.sort_by_cached_key(|tenant| {
        let is_new = tenant.status.as_ref().is_none_or(|status| status.path.is_empty())
            || tenant.old_ensemble().is_some();
        let is_stuck = [ReadyReason::PathHasData, ReadyReason::Invalid]
            .iter()
            .any(|reason| reason.is_reported_by(tenant));
        (is_new, is_stuck, tenant.metadata.creation_timestamp.as_ref().map(|time| time.0), tenant.owner())
    });
    let tenants = tenants.into_iter().map(|tenant| planner.plan_tenant(tenant)).collect();

    let Planner { mut logins, claimed_users, claimed_entries, .. } = planner;
    if let Some(logins) = &mut logins {
        logins.retain(|user| {
            claimed_users.contains(user) || !state.listing.covers(&user.replacen('_', "/", 1))
        });
    }
    let unclaimed = state.entries().iter().filter(|entry| {
        let is_listed = entry.spec.owner.as_ref().is_some_and(|owner| state.listing.covers(owner));
        is_listed && is_open(entry) && !claimed_entries.contains(&entry.name)
    });
    TenancyPlan {
        users: logins.as_ref().and_then(|logins| secrets::users_write(state, &logins.to_texts())),
        stale_pods: logins.map(|logins| stale_pods(state, &logins)).unwrap_or_default(),
        closures: unclaimed.map(closure).collect(),
        tenants,
    }
}

impl<'a> Planner<'a> {
    fn plan_tenant(&mut self, tenant: &'a CoordinationTenant) -> TenantPlan<'a> {
        let (pending_move, readiness) = if tenant.is_deleted() {
            (None, self.delete(tenant))
        } else {
            let ready = || ReadyReason::LoginWorks.because("the login works on all members in sync");
            moves::advance(self.state, tenant, self.serve(tenant).err().unwrap_or_else(ready))
        };
        let rotation = std::mem::replace(&mut self.rotation, RotationPhase::Suspended);
        TenantPlan { tenant, actions: std::mem::take(&mut self.actions), readiness, rotation, pending_move }
    }

    /// Plans a deletion. The tenant claims no login, which is therefore revoked whatever else has to wait.
    fn delete(&mut self, tenant: &CoordinationTenant) -> Readiness {
        let state = self.state;
        // An unknown field may say what happens to the data.
        if let Err(unknown) = check_fields(tenant) {
            return unknown;
        }

        let deletes_data = tenant.spec.when_deleted == Some(DataRetention::Delete)
            && tenant.old_ensemble().is_none()
            && check_ensemble(state).is_ok()
            && (state.has_unknown_features || Allowance::of(state, tenant).is_ok());
        if deletes_data {
            if let Err(problem) = &state.members {
                return ReadyReason::Deleting.because(format!(
                    "cannot delete the data yet: {problem}; set spec.whenDeleted to Retain to keep it instead"
                ));
            }
            if let Some(entry) = state.entry_of(tenant) {
                let removal = TenantRemoval { version: entry.version, deletes_data, opens_data: false };
                self.claimed_entries.insert(entry.name.clone());
                self.actions.push(TenantAction::DeleteData(entry.name.clone(), removal));
            }
        }
        self.actions.push(TenantAction::RemoveFinalizer);
        ReadyReason::Deleting.because("the login is revoked")
    }

    /// Plans for a tenant that is not being deleted. The error is the reason why it is not ready.
    fn serve(&mut self, tenant: &CoordinationTenant) -> Result<(), Readiness> {
        let (state, user) = (self.state, tenant.user());
        let allowance = self.claim(tenant).and_then(|allowance| check_fields(tenant).map(|()| allowance));
        if allowance.as_ref().is_err_and(|refusal| refusal.reason == ReadyReason::UnknownFeatures) {
            self.actions.extend(secrets::ca_write(state, tenant).map(TenantAction::WriteSecret));
        }
        let allowance = allowance?;
        let admitted = state.entry_of(tenant).filter(|entry| is_open(entry));

        let secret = own_secret(state, tenant)?;
        let Some(logins) = &mut self.logins else {
            return Err(foreign_secret(&state.key.namespace, &state.key.users_name(), "rename that Secret"));
        };
        // A pod from before the tenant moved away still has this address. With its password, it could take a lock here
        // while the other pods hold that lock in the other ensemble.
        let is_returning =
            tenant.old_ensemble().is_some() && admitted.is_none() && state.entry_of(tenant).is_some();
        let stored = logins.passwords(&user).or_else(|| is_returning.then(|| new_passwords(state, tenant)));
        let may_log_in = stored.is_some() || admitted.is_some();
        let mut passwords = may_log_in.then(|| current_passwords(state, tenant, stored, secret));
        if let Some(passwords) = &mut passwords {
            self.rotation = rotation::advance(state, tenant, passwords);
            logins.insert(&user, passwords);
        }

        let handout = passwords.as_ref().map(|passwords| self.rotation.to_hand_out(passwords));
        let login = match (&state.members, admitted.zip(handout)) {
            (Ok(members), Some((entry, (password, _)))) => check_login(members, entry, &user, password),
            (Ok(_), None) => {
                Err(ReadyReason::LoginPending.because("the tenant is admitted; its login is next"))
            }
            (Err(problem), _) => Err(ReadyReason::EnsembleUnavailable.because(problem)),
        };

        // A pod starts as soon as its Secret exists, and a Java client never recovers from a refused login. With a login
        // that has worked, neither a new CA nor the repair of the Secret waits for the members.
        let has_worked = secrets::is_handed_out(state, tenant)
            || (state.members.is_err() && tenant.serving_ensemble().as_ref() == Some(&state.key));
        let may_hand_out = has_worked || (login.is_ok() && tenant.old_ensemble().is_none());
        if let (Some((password, old)), Some(endpoints)) = (handout, &state.endpoints) {
            self.add_finalizer(tenant);
            let mut texts = secrets::client_texts(tenant, endpoints, password);
            texts.extend(old.map(|old| (OLD_PASSWORD.to_owned(), old.to_owned())));
            let write = secrets::tenant_write(tenant, secret, &texts);
            self.actions.extend(write.filter(|_| may_hand_out).map(TenantAction::WriteSecret));
        }

        if state.members.is_ok() {
            self.admit(tenant, &allowance)?;
        }
        login
    }

    /// Keeps the tenant's login and entry, unless the ensemble shuts the tenant out.
    fn claim(&mut self, tenant: &CoordinationTenant) -> Result<Allowance<'a>, Readiness> {
        let (state, user) = (self.state, tenant.user());
        if let Err(problem) = check_ensemble(state) {
            self.claimed_users.insert(user);
            return Err(problem);
        }

        // An unknown feature may be what admits the tenant.
        if state.has_unknown_features {
            self.claimed_users.insert(user);
            return Err(ReadyReason::UnknownFeatures.because(format!(
                "the ensemble {} uses features of a newer operator, so the tenant stays as it is",
                state.key
            )));
        }

        // Only these refusals shut out a tenant that was admitted.
        let allowance = Allowance::of(state, tenant)?;
        if state.ordinary_users.contains(&user) {
            return Err(ReadyReason::UserExists
                .because(format!("the ensemble has a user {user}; give the tenant another name")));
        }
        let admitted = state.entry_of(tenant).filter(|entry| is_open(entry));
        self.claimed_users.insert(user);
        self.claimed_entries.extend(admitted.map(|entry| entry.name.clone()));
        Ok(allowance)
    }

    /// Plans the tenant's entry.
    fn admit(&mut self, tenant: &CoordinationTenant, allowance: &Allowance<'_>) -> Result<(), Readiness> {
        allowance.check_mode(tenant)?;
        if admission::quota(tenant.spec.quota.as_ref()).bytes == Some(0) {
            return Err(
                ReadyReason::Invalid.because("spec.quota.bytes is below one byte; use a unit such as Mi")
            );
        }

        let path = tenant.path();
        let entry = self
            .state
            .entry_of(tenant)
            .or_else(|| self.abandoned_entry(&path).filter(|_| allowance.names(&path)));
        if entry.is_none() {
            self.reservations.check_path(&self.state.key, &path)?;
        }

        let held = entry.filter(|entry| is_open(entry)).map(|entry| entry.spec.quota);
        let verdict = self.reservations.check_quota(tenant, held.unwrap_or_default(), allowance.bound);
        let quota = match (&verdict, held) {
            (Ok(()), _) => admission::quota(tenant.spec.quota.as_ref()),
            (Err(_), Some(held)) => held,
            (Err(_), None) => return verdict,
        };
        self.reservations.reserve(tenant, quota);
        self.add_finalizer(tenant);

        // In an ensemble that began again empty, the tenant's login works before its entry exists, and may create the path.
        let was_served = tenant.serving_ensemble().as_ref() == Some(&self.state.key);
        let adopts_data = allowance.covers(&path) || (was_served && path == tenant.default_path());
        let mode = match tenant.spec.mode {
            Some(FenceMode::Enforce) | None => TenantMode::Enforce,
            Some(FenceMode::Report) => TenantMode::Report,
        };
        let writers = vec![format!("sasl:{}", tenant.user())];
        let spec =
            TenantSpec { path, mode, writers, readers: Vec::new(), quota, owner: Some(tenant.owner()) };
        if entry.is_none_or(|entry| entry.spec != spec) {
            let name = entry.map_or_else(|| free_name(self.state, tenant), |entry| entry.name.clone());
            let change = TenantChange { spec, version: entry.map(|entry| entry.version), adopts_data };
            self.claimed_entries.insert(name.clone());
            self.actions.push(TenantAction::PutEntry(name, change));
        }
        verdict
    }

    /// Returns the entry that a deleted tenant left at a path. A successor takes it over, so that the fence has no gap.
    fn abandoned_entry(&self, path: &str) -> Option<&'a TenantReport> {
        let listing = &self.state.listing;
        let entry = self.state.entries().iter().find(|entry| entry.spec.path == path)?;
        let owner = entry.spec.owner.as_ref()?;
        let exists = listing.tenants.iter().any(|tenant| tenant.owner() == *owner && tenant.path() == path);
        (listing.covers(owner) && !exists && !is_open(entry) && !self.claimed_entries.contains(&entry.name))
            .then_some(entry)
    }

    fn add_finalizer(&mut self, tenant: &CoordinationTenant) {
        if !tenant.has_finalizer() && !self.actions.contains(&TenantAction::AddFinalizer) {
            self.actions.push(TenantAction::AddFinalizer);
        }
    }
}

/// Checks that the ensemble exists and has tenants.
fn check_ensemble(state: &TenancyState) -> Result<(), Readiness> {
    let key = &state.key;
    match &state.ensemble {
        Some(ensemble) if ensemble.spec.has_tenants() => Ok(()),
        Some(_) => {
            Err(ReadyReason::TenantsDisabled
                .because(format!("set spec.tenants.enabled in the ensemble {key}")))
        }
        None => Err(ReadyReason::EnsembleNotFound
            .because(format!("there is no ensemble {key} in the namespaces that the operator watches"))),
    }
}

/// Checks that the operator knows all fields that the tenant uses.
fn check_fields(tenant: &CoordinationTenant) -> Result<(), Readiness> {
    let unknown: Vec<&str> = tenant.spec.unknown_fields.iter().map(String::as_str).collect();
    if unknown.is_empty() {
        return Ok(());
    }
    Err(ReadyReason::UnknownFeatures.because(format!(
        "the tenant uses fields of a newer operator ({}); upgrade the operator, or remove them",
        unknown.join(", ")
    )))
}

/// Returns the tenant's Secret; `None` if it can be created.
fn own_secret<'a>(
    state: &'a TenancyState,
    tenant: &CoordinationTenant,
) -> Result<Option<&'a Secret>, Readiness> {
    match state.secrets.get(&tenant.user()) {
        None if !secrets::has_reserved_name(tenant) => Ok(None),
        Some(Ok(secret)) if secrets::belongs_to(secret, tenant) => Ok(Some(secret)),
        Some(Err(error)) => Err(ReadyReason::WriteFailed.because(format!("cannot read the Secret: {error}"))),
        Some(Ok(_)) | None => {
            Err(foreign_secret(tenant.own_namespace(), &tenant.secret_name(), "set another spec.secretName"))
        }
    }
}

/// Returns a tenant's passwords: those `stored` in the ensemble. Its Secret `own` restores what the ensemble has lost.
fn current_passwords(
    state: &TenancyState,
    tenant: &CoordinationTenant,
    stored: Option<Passwords>,
    own: Option<&Secret>,
) -> Passwords {
    let known = own.and_then(secrets::known_passwords);
    let Some(stored) = stored else {
        return known.unwrap_or_else(|| new_passwords(state, tenant));
    };

    // Outside of a rotation, an edit of the tenant's Secret must not add a password.
    let has_lost_next = stored.next.is_none() && rotation::is_in_progress(tenant);
    known.filter(|known| has_lost_next && known.present == stored.present).unwrap_or(stored)
}

fn new_passwords(state: &TenancyState, tenant: &CoordinationTenant) -> Passwords {
    Passwords { present: secrets::new_password(state, &tenant.user()), next: None }
}

fn foreign_secret(namespace: &str, name: &str, remedy: &str) -> Readiness {
    ReadyReason::ForeignSecret.because(format!("the Secret {namespace}/{name} has another purpose; {remedy}"))
}

/// Returns the name for a new entry: the user's, unless an entry for another path has it.
fn free_name(state: &TenancyState, tenant: &CoordinationTenant) -> String {
    let user = tenant.user();
    let is_taken = state.entries().iter().any(|entry| entry.name == user);
    if is_taken { format!("{user}_{}", object::hash(&json!(tenant.path()))) } else { user }
}

/// Checks that all members in sync have a tenant's entry and password.
fn check_login(
    members: &MemberReplies,
    entry: &TenantReport,
    user: &str,
    password: &str,
) -> Result<(), Readiness> {
    let works = |report: &TenantsReport| {
        is_accepted(report, user, password)
            && report.tenants.iter().any(|known| known.name == entry.name && is_open(known))
    };
    let pending = members.in_sync.iter().filter(|(_, report)| !report.as_ref().is_some_and(works));
    let pending: Vec<&str> = pending.map(|(pod, _)| pod.as_str()).collect();
    if pending.is_empty() {
        return Ok(());
    }
    Err(ReadyReason::LoginPending
        .because(format!("the login is not confirmed yet by {}", pending.join(", "))))
}

/// Returns the change that removes an entry's identities. At a granted path the mode `report` stays, since other
/// applications may still use it.
fn closure(entry: &TenantReport) -> (String, TenantChange) {
    let default_path = entry.spec.owner.as_ref().map(|owner| format!("{DEFAULT_ROOT}/{owner}"));
    let mode =
        if default_path.as_ref() == Some(&entry.spec.path) { TenantMode::Enforce } else { entry.spec.mode };
    let spec = TenantSpec { mode, writers: Vec::new(), readers: Vec::new(), ..entry.spec.clone() };
    (entry.name.clone(), TenantChange { spec, version: Some(entry.version), adopts_data: false })
}

fn stale_pods(state: &TenancyState, logins: &Logins) -> Vec<String> {
    let members = state.members.iter().flat_map(|members| &members.in_sync);
    let stale =
        members.filter(|(_, report)| report.as_ref().is_some_and(|report| !logins.is_loaded_by(report)));
    stale.map(|(pod, _)| pod.clone()).collect()
}
