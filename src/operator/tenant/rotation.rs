//! Decides the next step in the rotation of a tenant's password.
//!
//! A rotation gives the members a next password, then hands it out in the tenant's Secret, and at its finish makes it the
//! present one. The two Secrets show how far it has got. `status.rotation` only keeps an annotation from acting twice.
//!
//! Invariants:
//! * the tenant's Secret gets the next password only once every member accepts it;
//! * the status records a request once its password is handed out, and the rotation cannot finish before that;
//! * a finish names the id of the next password, which nobody knows in advance, so no earlier annotation has it;
//! * a finish needs the word of every member that it would close no connection, and waits for the Secret's mounts.
//!
//! See also: where the passwords are stored (`logins`, `secrets`).

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;

use super::logins::Passwords;
use super::secrets::{self, MOUNT_DELAY_MS, fingerprint};
use super::state::{Absence, TenancyState};
use crate::api::rotation::{OldPasswordCount, OldPasswordUse};
use crate::api::tenant::TenantsReport;
use crate::crd::{ConditionStatus, ConditionType, CoordinationTenant, PasswordRotation};

/// Annotation of a tenant: each new value starts a rotation.
pub const START: &str = "quorate.dev/rotate-password";
/// Annotation of a tenant: the id of the rotation to finish.
pub const FINISH: &str = "quorate.dev/finish-rotation";
/// Length of an id, in hex digits. Two rotations of a tenant have the same id once in four billion times.
const ID_DIGITS: usize = 8;
const FINISHED: &str = "Finished";
const NOT_LOADED: &str = "has not loaded the change yet";

/// How far a tenant's rotation has got.
pub enum RotationPhase {
    /// The tenant is not served, so its rotation stays as it is.
    Suspended,
    /// No rotation was requested.
    Idle,
    /// The tenant's Secret keeps the present password, for these reasons.
    Starting(Vec<String>),
    /// The tenant's Secret is about to get the next password.
    HandingOut,
    /// The tenant's Secret has the next password.
    Open { id: String, count: OldPasswordCount },
    /// The next password has replaced the old one, which may still work for these reasons.
    Finishing(Vec<String>),
    /// Every member has confirmed that.
    Finished,
    /// The password of the last rotation was lost or replaced before the finish.
    Cancelled,
}

/// Takes the step that is due: `passwords` become those that the members should accept.
pub fn advance(
    state: &TenancyState,
    tenant: &CoordinationTenant,
    passwords: &mut Passwords,
) -> RotationPhase {
    let (user, record) = (tenant.user(), recorded(tenant));
    if passwords.next.is_none() && has_new_request(tenant) {
        if let Some(problem) = obstacle(state, tenant) {
            return RotationPhase::Starting(vec![problem]);
        }
        passwords.next = Some(secrets::new_password(state, &format!("{user} next")));
    }
    let Some(next) = passwords.next.clone() else { return last_outcome(state, tenant, &passwords.present) };

    let id = id_of(&user, &next);
    let (present_login, next_login) = (fingerprint(&user, &passwords.present), fingerprint(&user, &next));
    let loaded = |report: &TenantsReport| {
        let rotation = report.rotations.get(&user).filter(|rotation| rotation.next_login == next_login);
        rotation.filter(|_| report.logins.get(&user) == Some(&present_login)).cloned().ok_or(NOT_LOADED)
    };
    let gaps = survey(state, tenant, |report| loaded(report).and(Ok(OldPasswordUse::NONE))).gaps;

    let handed_out = secrets::handed_out_password(state, tenant);
    if handed_out.as_ref() != Some(&next) {
        // The repair of a Secret that has had the next password waits for no member.
        let is_repair = record.id == id && handed_out.as_ref() != Some(&passwords.present);
        let is_due = is_repair || gaps.is_empty();
        return if is_due { RotationPhase::HandingOut } else { RotationPhase::Starting(gaps) };
    }

    // A reconcile follows each restart and election at once, which is before the clients are back.
    let count = survey(state, tenant, |report| Ok(OldPasswordUse::from(&loaded(report)?)));
    let is_old_unused = count.total() == Some(0);
    // A sidecar without a connection has the old password until its mount changes, and no member can count it.
    let is_mounted = record
        .secret_change_time
        .is_some_and(|time| state.now_ms - time.0.as_millisecond() >= MOUNT_DELAY_MS);
    if annotation(tenant, FINISH) == Some(&id) && is_recorded(tenant, &id) && is_mounted && is_old_unused {
        *passwords = Passwords { present: next, next: None };
        return last_outcome(state, tenant, &passwords.present);
    }
    RotationPhase::Open { id, count }
}

/// Returns whether the tenant's last status shows a rotation in progress.
pub fn is_in_progress(tenant: &CoordinationTenant) -> bool {
    tenant.condition(ConditionType::Rotating).is_some_and(|old| old.status != ConditionStatus::False)
}

impl RotationPhase {
    /// Returns the password for the tenant's Secret, and the old one if that still works.
    pub fn to_hand_out<'a>(&self, passwords: &'a Passwords) -> (&'a str, Option<&'a str>) {
        match (&passwords.next, matches!(self, RotationPhase::HandingOut | RotationPhase::Open { .. })) {
            (Some(next), true) => (next, Some(&passwords.present)),
            _ => (&passwords.present, None),
        }
    }

    /// Returns `status.rotation`.
    pub fn record(&self, tenant: &CoordinationTenant, now_ms: i64) -> Option<PasswordRotation> {
        let mut record = PasswordRotation { old_password_connections: None, ..recorded(tenant) };
        let mut is_answered = tenant.serving_ensemble().is_none();
        // The Secret may have got the old password back since the last time.
        if matches!(self, RotationPhase::Starting(_) | RotationPhase::HandingOut) {
            record.secret_change_time = None;
        }
        if let RotationPhase::Open { id, count } = self {
            let known = record.secret_change_time.filter(|_| record.id == *id);
            record.secret_change_time =
                known.or_else(|| Timestamp::from_second(now_ms / 1000).ok().map(Time));
            record.id.clone_from(id);
            record.old_password_connections = count.total();
            is_answered = true;
        }

        // Neither the manifest of a new or restored tenant nor a second request in mid-rotation starts a rotation.
        if let Some(request) = annotation(tenant, START).filter(|_| is_answered) {
            record.request.clone_from(request);
        }
        (record != PasswordRotation::default()).then_some(record)
    }

    /// Returns status, reason and message of the condition `Rotating`; `None` if there is no rotation to report.
    pub fn condition(&self, tenant: &CoordinationTenant) -> Option<(ConditionStatus, &'static str, String)> {
        let ongoing = |reason, message| Some((ConditionStatus::True, reason, message));
        match self {
            RotationPhase::Suspended if is_in_progress(tenant) || has_new_request(tenant) => {
                let message = "the rotation waits for the tenant; see the condition Ready";
                Some((ConditionStatus::Unknown, "Suspended", message.to_owned()))
            }
            RotationPhase::Suspended => match tenant.condition(ConditionType::Rotating)? {
                old if old.reason == FINISHED => RotationPhase::Finished.condition(tenant),
                _ => RotationPhase::Cancelled.condition(tenant),
            },
            RotationPhase::Idle => None,
            RotationPhase::Starting(gaps) => ongoing(
                "Starting",
                format!(
                    "the Secret gets the next password once every member accepts it: {}",
                    gaps.join("; ")
                ),
            ),
            RotationPhase::HandingOut => {
                ongoing("Starting", "the Secret is about to get the next password".to_owned())
            }
            RotationPhase::Open { id, count } => {
                let is_held = annotation(tenant, FINISH) == Some(id);
                let reason = if is_held { "FinishHeldBack" } else { "WaitingForFinish" };
                ongoing(reason, advice(count, tenant, id))
            }
            RotationPhase::Finishing(gaps) => {
                ongoing("Finishing", format!("the old password may still work: {}", gaps.join("; ")))
            }
            RotationPhase::Finished => {
                Some((ConditionStatus::False, FINISHED, "no member accepts the old password".to_owned()))
            }
            RotationPhase::Cancelled => Some((
                ConditionStatus::False,
                "Cancelled",
                format!(
                    "the next password was lost or replaced before the finish; restart the applications that have read it, \
                     and give {START} a new value"
                ),
            )),
        }
    }
}

/// Asks every member. `ask` returns what a member knows of the old password, or why it cannot say.
fn survey(
    state: &TenancyState,
    tenant: &CoordinationTenant,
    ask: impl Fn(&TenantsReport) -> Result<OldPasswordUse, &'static str>,
) -> OldPasswordCount {
    let mut count = OldPasswordCount { at_least: 0, gaps: Vec::from_iter(obstacle(state, tenant)) };
    let Ok(members) = &state.members else { return count };

    for (pod, report) in &members.in_sync {
        count.add(pod, report.as_ref().ok_or("does not reply (check its log)").and_then(&ask));
    }
    for (member, absence) in &members.absent {
        let gap = match absence {
            Absence::Planned => "is being restarted, added or removed by the operator (wait for it)",
            Absence::Fault => "is down or not in sync (bring it back)",
        };
        count.add(member, Err(gap));
    }
    count
}

/// Returns what stands between an open rotation and its finish, and what to do.
fn advice(count: &OldPasswordCount, tenant: &CoordinationTenant, id: &str) -> String {
    let bound = if count.gaps.is_empty() { "" } else { "at least " };
    let mut clauses = vec![format!("connections with the old password: {bound}{}", count.at_least)];
    clauses.extend(count.gaps.iter().cloned());
    if count.at_least > 0 {
        clauses.push(format!(
                "restart the applications that read the Secret only once, or wait for their sidecars (`kubectl quorate \
             sessions {} -n {}` names them)",
                tenant.spec.ensemble.name,
                tenant.ensemble_key().namespace
            ));
    }

    if annotation(tenant, FINISH).is_none_or(|named| named != id) {
        clauses.push(format!(
            "to finish, run: kubectl annotate -n {} cten/{} --overwrite {FINISH}={id}",
            tenant.own_namespace(),
            tenant.name_any()
        ));
    } else if is_recorded(tenant, id) {
        clauses.push("the finish follows once every member counts none, and the Secret has had the next password for two minutes".to_owned());
    } else {
        clauses
            .push("the finish waits for status.rotation (if that stays empty, update the CRDs)".to_owned());
    }
    clauses.join("; ")
}

/// Returns the phase of a tenant without a next password.
fn last_outcome(state: &TenancyState, tenant: &CoordinationTenant, present: &str) -> RotationPhase {
    let (user, id) = (tenant.user(), recorded(tenant).id);
    if id.is_empty() {
        return RotationPhase::Idle;
    }
    // A member that goes down later does not bring the old password back.
    if tenant.condition(ConditionType::Rotating).is_some_and(|old| old.reason == FINISHED) {
        return RotationPhase::Finished;
    }
    if id != id_of(&user, present) {
        return RotationPhase::Cancelled;
    }

    let login = fingerprint(&user, present);
    let has_login = |report: &TenantsReport| report.logins.get(&user) == Some(&login);
    let gaps =
        survey(state, tenant, |report| has_login(report).then_some(OldPasswordUse::NONE).ok_or(NOT_LOADED))
            .gaps;
    if gaps.is_empty() { RotationPhase::Finished } else { RotationPhase::Finishing(gaps) }
}

/// Returns why this ensemble's members cannot speak for the tenant's connections.
fn obstacle(state: &TenancyState, tenant: &CoordinationTenant) -> Option<String> {
    let moving = || tenant.old_ensemble().map(|old| format!("the tenant is still moving from {old}"));
    state.members.as_ref().err().cloned().or_else(moving)
}

/// Returns whether the annotation asks for a rotation that the status has not recorded.
fn has_new_request(tenant: &CoordinationTenant) -> bool {
    tenant.serving_ensemble().is_some()
        && annotation(tenant, START).is_some_and(|request| *request != recorded(tenant).request)
}

/// Returns whether the rotation `id` can finish without the annotation starting another.
fn is_recorded(tenant: &CoordinationTenant, id: &str) -> bool {
    recorded(tenant).id == id && !has_new_request(tenant)
}

fn recorded(tenant: &CoordinationTenant) -> PasswordRotation {
    tenant.status.as_ref().and_then(|status| status.rotation.clone()).unwrap_or_default()
}

fn annotation<'a>(tenant: &'a CoordinationTenant, name: &str) -> Option<&'a String> {
    tenant.annotations().get(name).filter(|value| !value.is_empty())
}

/// Returns the id of the rotation to `next`. It is too short to tell anything about a random password.
fn id_of(user: &str, next: &str) -> String {
    fingerprint(user, next)[..ID_DIGITS].to_owned()
}
