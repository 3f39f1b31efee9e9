//! Builds and recognizes the Secret of a tenant, and the ensemble's Secret with all tenants' passwords.
//!
//! Invariants:
//! * a Secret is ours only with a mark that names it and its purpose, and without another controller;
//! * a write has the `resourceVersion` of the Secret that was recognized, or creates a new one;
//! * a trust store has a random salt, so it is rewritten only with `ca.crt`.
//!
//! See also: who gets a login (`plan`).

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::{Resource as _, ResourceExt as _};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::logins::{Logins, Passwords};
use super::state::{ClientEndpoints, TenancyState};
use crate::crd::{CoordinationTenant, Retention};
use crate::object::CustomMetadata;
use crate::render::{ENSEMBLE, SERVICE_LABEL};
use crate::security::bundle::{ClientBundle, TRUST_STORE};
use crate::security::hex;
use crate::security::sasl::login_fingerprint;

/// Annotation: name and purpose of a Secret. Unlike an owner's uid, it survives the restore of a namespace.
const PURPOSE: &str = "quorate.dev/purpose";
/// Keys that exist only while the ensemble has TLS for clients.
const TLS_KEYS: [&str; 4] = ["secureConnectString", "ca.crt", "truststore.password", TRUST_STORE];
/// Key that exists only while `password` is the next password of a rotation. With it, a tenant's Secret restores both
/// passwords in an ensemble that lacks them, which would otherwise finish the rotation.
pub const OLD_PASSWORD: &str = "oldPassword";
/// Suffixes of the Secrets that an ensemble has, or may get later.
const ENSEMBLE_SECRETS: [&str; 7] =
    ["-identity", "-ca", "-tls", "-guest", "-backup", "-users", "-tenant-users"];
const PASSWORD_BYTES: usize = 16;
/// How long a kubelet may take to update a mounted Secret, with its default sync period.
pub const MOUNT_DELAY_MS: i64 = 120_000;

/// Texts by their keys in a Secret.
pub type Texts = BTreeMap<String, String>;

/// A change of a Secret.
#[derive(Clone, PartialEq)]
pub struct SecretWrite {
    pub namespace: String,
    pub name: String,
    /// A merge patch; without a `resourceVersion`, a new Secret.
    pub patch: Value,
    /// The CAs of a trust store that is to be added, as PEM text.
    pub trusted: Option<String>,
}

/// Returns the data of the Secret with the logins; `None` if it is foreign.
pub fn users_texts(state: &TenancyState) -> Option<Texts> {
    let Some(secret) = &state.users else { return Some(Texts::new()) };
    let uid = state.ensemble.as_ref().and_then(|ensemble| ensemble.uid());
    is_marked(secret, &users_purpose(state), uid).then(|| texts(secret))
}

/// Returns whether the operator created a Secret for this tenant.
pub fn belongs_to(secret: &Secret, tenant: &CoordinationTenant) -> bool {
    is_marked(secret, &tenant_purpose(tenant), tenant.uid())
}

/// Returns whether the tenant's Secret has the address of this ensemble, and one of the tenant's passwords there.
pub fn is_handed_out(state: &TenancyState, tenant: &CoordinationTenant) -> bool {
    let user = tenant.user();
    let present = state.users.as_ref().and_then(|users| users.data.as_ref()?.get(&user));
    let (Some(own), Some(endpoints), Some(present)) = (own_texts(state, tenant), &state.endpoints, present)
    else {
        return false;
    };
    let wanted = client_texts(tenant, endpoints, &String::from_utf8_lossy(&present.0));
    let has = |key: &str| own.get(key) == wanted.get(key);
    let next = || Logins::of(state)?.passwords(&user)?.next;
    has("connectString") && (has("password") || next().is_some_and(|next| own.get("password") == Some(&next)))
}

/// Returns the password in the tenant's Secret.
pub fn handed_out_password(state: &TenancyState, tenant: &CoordinationTenant) -> Option<String> {
    own_texts(state, tenant)?.remove("password")
}

/// Returns whether a tenant names a Secret that its ensemble needs.
pub fn has_reserved_name(tenant: &CoordinationTenant) -> bool {
    let (key, name) = (tenant.ensemble_key(), tenant.secret_name());
    key.namespace == tenant.own_namespace()
        && name.strip_prefix(&key.name).is_some_and(|suffix| ENSEMBLE_SECRETS.contains(&suffix))
}

/// Returns the passwords that the application has. `own` is the tenant's Secret. If that has no owner, a deleted tenant
/// may have left it, whose passwords must stay revoked.
pub fn known_passwords(own: &Secret) -> Option<Passwords> {
    let mut texts = has_controller(own).then(|| texts(own))?;
    let is_generated =
        |text: &String| text.len() == 2 * PASSWORD_BYTES && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let password = texts.remove("password").filter(is_generated)?;
    Some(match texts.remove(OLD_PASSWORD).filter(|old| is_generated(old) && *old != password) {
        Some(old) => Passwords { present: old, next: Some(password) },
        None => Passwords { present: password, next: None },
    })
}

/// Returns a random password, which differs for each `purpose` and reconcile.
pub fn new_password(state: &TenancyState, purpose: &str) -> String {
    hex(&Sha256::digest([&state.seed[..], purpose.as_bytes()].concat())[..PASSWORD_BYTES])
}

/// Returns the fingerprint by which members report a login.
pub fn fingerprint(user: &str, password: &str) -> String {
    hex(&login_fingerprint(user, password))
}

/// Returns the write after which exactly these logins exist, in a Secret that lives as long as the ensemble's volumes;
/// `None` if they do, or if the Secret is foreign.
pub fn users_write(state: &TenancyState, wanted: &Texts) -> Option<SecretWrite> {
    let old = users_texts(state)?;
    let mut is_current = old == *wanted;
    let mut metadata = metadata(state.users.as_ref(), &users_purpose(state));
    if let Some(ensemble) = &state.ensemble {
        let is_owned = ensemble.spec.storage.retention.when_deleted == Some(Retention::Delete);
        is_current &= state.users.as_ref().is_none_or(|secret| {
            has_controller(secret) == is_owned && secret.labels().contains_key(ENSEMBLE)
        });
        // Users select the remains of a deleted ensemble by this label.
        metadata["labels"][ENSEMBLE] = json!(state.key.name);
        let custom = CustomMetadata::for_secrets(&ensemble.spec);
        metadata = custom.add_to(metadata);
        if let Some(secret) = &state.users {
            let existing = json!({"metadata": secret.metadata});
            is_current &= custom.is_met_by(&existing);
            let removals = CustomMetadata::removal_patch(&existing, &json!({"metadata": metadata}));
            for (field, keys) in removals.iter().filter_map(Value::as_object).flatten() {
                keys.as_object()
                    .into_iter()
                    .flatten()
                    .for_each(|(key, _)| metadata[field][key] = Value::Null);
            }
        }
        metadata["ownerReferences"] = if is_owned { owners(ensemble) } else { Value::Null };
    }
    if is_current {
        return None;
    }

    let patch = json!({"metadata": metadata, "data": data(wanted, old.keys().map(String::as_str))});
    Some(SecretWrite {
        namespace: state.key.namespace.clone(),
        name: state.key.users_name(),
        patch,
        trusted: None,
    })
}

/// Returns the write that gives a tenant's Secret `own` these texts; `None` if it has them. Keys of others stay.
pub fn tenant_write(
    tenant: &CoordinationTenant,
    own: Option<&Secret>,
    wanted: &Texts,
) -> Option<SecretWrite> {
    let old = own.map(texts).unwrap_or_default();
    let authorities = wanted.get("ca.crt");
    let trusted = authorities.filter(|_| old.get("ca.crt") != authorities || !old.contains_key(TRUST_STORE));
    let unwanted = TLS_KEYS.into_iter().filter(|_| authorities.is_none());
    let has_one_password = wanted.contains_key("password") && !wanted.contains_key(OLD_PASSWORD);
    let unwanted = unwanted.chain(has_one_password.then_some(OLD_PASSWORD));
    let outdated: Vec<&str> = unwanted.filter(|key| old.contains_key(*key)).collect();
    let has_texts = wanted.iter().all(|(key, text)| old.get(key) == Some(text));
    if has_texts && trusted.is_none() && outdated.is_empty() && own.is_some_and(has_controller) {
        return None;
    }

    let mut metadata = metadata(own, &tenant_purpose(tenant));
    metadata["ownerReferences"] = owners(tenant);
    Some(SecretWrite {
        namespace: tenant.own_namespace().to_owned(),
        name: tenant.secret_name(),
        patch: json!({"metadata": metadata, "data": data(wanted, outdated.into_iter())}),
        trusted: trusted.cloned(),
    })
}

/// Returns the write that updates only the CAs in a tenant's Secret; `None` if they are current or another ensemble's.
pub fn ca_write(state: &TenancyState, tenant: &CoordinationTenant) -> Option<SecretWrite> {
    let own = state.secrets.get(&tenant.user())?.as_ref().ok()?;
    let trusted = &state.endpoints.as_ref()?.trusted;
    let has_our_cas =
        belongs_to(own, tenant) && tenant.old_ensemble().is_none() && texts(own).contains_key("ca.crt");
    if !has_our_cas || trusted.is_empty() {
        return None;
    }
    tenant_write(tenant, Some(own), &[("ca.crt".to_owned(), trusted.clone())].into())
}

/// Returns all that a client needs, except the trust store.
pub fn client_texts(tenant: &CoordinationTenant, endpoints: &ClientEndpoints, password: &str) -> Texts {
    let (user, path) = (tenant.user(), tenant.path());
    let ClientEndpoints { plain, secure, trusted } = endpoints;
    let texts = ClientBundle { user: &user, password, path: &path, plain, secure, trusted }.texts();
    texts.into_iter().map(|(key, text)| (key.to_owned(), text)).collect()
}

/// Returns the data of a Secret as texts.
pub fn texts(secret: &Secret) -> Texts {
    let data = secret.data.iter().flatten();
    data.map(|(key, bytes)| (key.clone(), String::from_utf8_lossy(&bytes.0).into_owned())).collect()
}

/// Returns the data of the tenant's Secret; `None` if it is missing, unreadable or foreign.
fn own_texts(state: &TenancyState, tenant: &CoordinationTenant) -> Option<Texts> {
    let own = state.secrets.get(&tenant.user())?.as_ref().ok()?;
    belongs_to(own, tenant).then(|| texts(own))
}

fn users_purpose(state: &TenancyState) -> String {
    format!("{} has the logins of tenants", state.key.users_name())
}

fn tenant_purpose(tenant: &CoordinationTenant) -> String {
    format!("{} is for the tenant {}", tenant.secret_name(), tenant.name_any())
}

/// Returns whether a Secret has this purpose, and no other controller than `uid`. That of a predecessor with the same name
/// is foreign, since the garbage collector is about to delete it.
fn is_marked(secret: &Secret, purpose: &str, uid: Option<String>) -> bool {
    let mut controllers = secret.owner_references().iter().filter(|owner| owner.controller == Some(true));
    secret.annotations().get(PURPOSE).is_some_and(|mark| mark == purpose)
        && controllers.all(|owner| Some(&owner.uid) == uid.as_ref())
}

fn has_controller(secret: &Secret) -> bool {
    secret.owner_references().iter().any(|owner| owner.controller == Some(true))
}

/// Returns metadata without the label of the ensemble, by which an ensemble would adopt a tenant's Secret.
fn metadata(old: Option<&Secret>, purpose: &str) -> Value {
    json!({
        "resourceVersion": old.and_then(|old| old.meta().resource_version.as_ref()),
        "labels": {(SERVICE_LABEL.0): SERVICE_LABEL.1},
        "annotations": {PURPOSE: purpose},
    })
}

/// Returns owner references without `blockOwnerDeletion`, which needs a further right on some clusters.
fn owners<K: kube::Resource<DynamicType = ()>>(owner: &K) -> Value {
    json!([{
        "apiVersion": K::api_version(&()),
        "kind": K::kind(&()),
        "name": owner.name_any(),
        "uid": owner.uid(),
        "controller": true,
    }])
}

/// Returns a merge patch of a Secret's data that sets `wanted`, and removes the other keys of `old`.
fn data<'a>(wanted: &Texts, old: impl Iterator<Item = &'a str>) -> Value {
    let set = wanted.iter().map(|(key, text)| (key.clone(), json!(ByteString(text.clone().into_bytes()))));
    Value::Object(old.map(|key| (key.to_owned(), Value::Null)).chain(set).collect())
}
