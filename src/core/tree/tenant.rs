//! Tenants: their entries, and the one check of their fences.
//!
//! Invariants:
//! * only a sealed entry counts, which no client can have written while tenants were off;
//! * the check depends on the path and the entries, never on the nodes behind a fence;
//! * every tree has the index, whatever the settings are. Whoever asks it knows whether tenants are on.
//!
//! See also: `docs/internals/tenants.md`, writes (`replica::prepare::fence`), reads (`replica::read::fence`).

pub(super) mod index;
mod refusals;
mod refused_clients;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustc_hash::FxHashMap;

use self::refusals::RefusalCounts;
use super::acl::{self, AclCheck, SchemeState, Schemes};
use super::quota;
use crate::proto::{Acl, Id, perms};
use quorate_api::tenant::{TenantMode, TenantSpec};
use quorate_base::LogThrottle;

/// The parent of all entries.
pub const TENANTS_PATH: &str = "/zookeeper/tenants";
const SYSTEM_PATH: &str = "/zookeeper";
/// Enough for a namespace and a name of Kubernetes.
const NAME_BYTES_MAX: usize = 320;
/// Maximum number of components in a tenant's path: the bits of `Tenants::depths`.
const DEPTH_MAX: usize = 64;
/// The sizes of the hashes of all digest algorithms.
const HASH_BYTES: [usize; 6] = [16, 20, 28, 32, 48, 64];

/// What a request does at a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Read,
    Write,
    /// Like `Write`, but a tenant cannot delete its own path, which it could not create again.
    Delete,
}

/// A parsed entry.
#[derive(Clone, Debug)]
pub(crate) struct Tenant {
    pub name: Arc<str>,
    pub path: Arc<str>,
    pub spec: TenantSpec,
    /// The readers and writers. It includes the seal, since an empty ACL would be open.
    acl: Vec<Acl>,
    counts: Arc<RefusalCounts>,
}

/// The fence that a client does not pass.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Refusal<'a> {
    /// That of `/zookeeper`.
    System,
    Tenant(&'a Tenant),
}

/// All tenants.
#[derive(Clone, Debug, Default)]
pub struct Tenants {
    by_name: BTreeMap<Arc<str>, Arc<Tenant>>,
    by_path: FxHashMap<Arc<str>, Arc<Tenant>>,
    /// The tenants sorted by path, to find those below a given path.
    in_path_order: BTreeMap<Arc<str>, Arc<Tenant>>,
    /// Bit `n` is set if a path may have `n + 1` components. Only prefixes of these lengths are looked up.
    depths: u64,
    log: Arc<LogThrottle>,
}

impl Tenant {
    /// Parses an entry. An invalid identity matches nobody, and leaves the fence standing.
    pub fn parse(name: &str, data: Option<&[u8]>) -> Option<Tenant> {
        let spec: TenantSpec = serde_json::from_slice(data?).ok()?;
        validate_path(&spec.path).ok()?;

        let mut acl = Vec::new();
        for (identities, perms) in [(&spec.writers, perms::ALL), (&spec.readers, perms::READ)] {
            acl.extend(identities.iter().flat_map(|text| parse_identity(text)).map(|id| Acl { perms, id }));
        }
        acl.extend(seal());
        Some(Tenant { name: name.into(), path: spec.path.as_str().into(), spec, acl, counts: Arc::default() })
    }

    pub fn is_enforced(&self) -> bool {
        self.spec.mode == TenantMode::Enforce
    }

    pub fn allows(&self, path: &str, access: Access, identities: &[Id]) -> bool {
        let perm = match access {
            Access::Read => perms::READ,
            Access::Delete if *self.path == *path => return is_super(identities),
            Access::Write | Access::Delete => perms::WRITE,
        };
        acl::allows(AclCheck::Enforced, &self.acl, perm, identities)
    }
}

impl Refusal<'_> {
    pub fn is_enforced(self) -> bool {
        match self {
            Refusal::System => true,
            Refusal::Tenant(tenant) => tenant.is_enforced(),
        }
    }
}

impl Tenants {
    /// Returns the tenants, ordered by name.
    pub fn specs(&self) -> impl Iterator<Item = (&str, &TenantSpec)> {
        self.by_name.values().map(|tenant| (&*tenant.name, &tenant.spec))
    }

    /// Returns whether a client gets to a path, which need not be valid. Counts nothing.
    pub fn admits(&self, path: &str, access: Access, identities: &[Id]) -> bool {
        !self.refusal(path, access, identities).is_some_and(Refusal::is_enforced)
    }

    /// Returns the fence that stops a client, or would in the mode `enforce`. This is the one check.
    pub(crate) fn refusal(&self, path: &str, access: Access, identities: &[Id]) -> Option<Refusal<'_>> {
        if is_within(path, SYSTEM_PATH) {
            return self.system_refusal(path, access, identities);
        }

        let is_closed = |tenant: &&Tenant| !tenant.allows(path, access, identities);
        let closed = match access {
            Access::Read => self.covering(path).find(is_closed),
            // ZooKeeper's quota on `/a` is also charged for `/ /a`.
            Access::Write | Access::Delete => self.covering(&quota::without_blanks(path)).find(is_closed),
        };
        closed.map(Refusal::Tenant)
    }

    fn system_refusal(&self, path: &str, access: Access, identities: &[Id]) -> Option<Refusal<'_>> {
        if access != Access::Read || is_within(path, TENANTS_PATH) {
            return (!is_super(identities)).then_some(Refusal::System);
        }

        // ZooKeeper's quotas mirror a tenant's paths, and the usage of one higher up includes the tenant's.
        let mirrored = path.strip_prefix(quota::TOP)?;
        let summed = mirrored.strip_suffix(quota::STATS).and_then(|owner| owner.strip_suffix('/'));
        let shown = self.covering(mirrored).chain(summed.into_iter().flat_map(|owner| self.below(owner)));
        let closed = shown.filter(|tenant| !tenant.allows(path, access, identities));
        closed.max_by_key(|tenant| tenant.is_enforced()).map(Refusal::Tenant)
    }

    /// Returns the tenants at or above a path. Only a fuzzy snapshot can have more than one.
    pub(crate) fn covering<'a>(&'a self, path: &str) -> impl Iterator<Item = &'a Tenant> {
        let (mut depths, mut end) = (self.depths, 0);
        std::iter::from_fn(move || {
            while depths != 0 {
                let rest = path.as_bytes().get(end + 1..)?;
                end += 1 + rest.iter().position(|byte| *byte == b'/').unwrap_or(rest.len());
                let is_used = depths & 1 != 0;
                depths >>= 1;
                if is_used && let Some(tenant) = self.by_path.get(&path[..end]) {
                    return Some(&**tenant);
                }
            }
            None
        })
    }

    /// Returns the tenants of whose paths `path` is an ancestor.
    pub(crate) fn below<'a>(&'a self, path: &str) -> impl Iterator<Item = &'a Tenant> + use<'a> {
        let prefix = if path == "/" { path.to_owned() } else { format!("{path}/") };
        let from = self.in_path_order.range::<str, _>((Bound::Included(prefix.as_str()), Bound::Unbounded));
        from.map(|(_, tenant)| &**tenant).take_while(move |tenant| tenant.path.starts_with(&prefix))
    }

    pub(crate) fn named(&self, name: &str) -> Option<&Tenant> {
        self.by_name.get(name).map(Arc::as_ref)
    }

    /// Adds, replaces or removes a tenant. A replaced one keeps its counts.
    pub(crate) fn set(&mut self, name: &str, tenant: Option<Tenant>) {
        let old = self.by_name.remove(name);
        if let Some(old) = &old {
            self.by_path.remove(&old.path);
            self.in_path_order.remove(&old.path);

            // A fuzzy snapshot may already have the next tenant of this path.
            if let Some(next) = self.by_name.values().find(|other| other.path == old.path).cloned() {
                self.insert(next);
            }
        }

        if let Some(mut tenant) = tenant {
            tenant.counts = old.map_or(tenant.counts, |old| Arc::clone(&old.counts));
            self.insert(Arc::new(tenant));
        }
    }

    fn insert(&mut self, tenant: Arc<Tenant>) {
        self.depths |= 1 << (tenant.path.matches('/').count() - 1);
        self.by_path.insert(Arc::clone(&tenant.path), Arc::clone(&tenant));
        self.in_path_order.insert(Arc::clone(&tenant.path), Arc::clone(&tenant));
        self.by_name.insert(Arc::clone(&tenant.name), tenant);
    }
}

/// Returns the ACL of the entries and their parent. Servers without tenants refuse it in every request.
pub fn seal() -> Vec<Acl> {
    vec![Acl { perms: perms::ALL, id: Id::new("super", "") }]
}

pub fn is_sealed(acl: &[Acl]) -> bool {
    matches!(acl, [Acl { perms: perms::ALL, id }] if id.scheme == "super" && id.id.is_empty())
}

pub(crate) fn is_super(identities: &[Id]) -> bool {
    identities.iter().any(|id| id.scheme == "super")
}

/// Returns whether `path` is at or below `root`.
#[inline]
pub fn is_within(path: &str, root: &str) -> bool {
    path.strip_prefix(root).is_some_and(|rest| rest.is_empty() || rest.starts_with('/') || root == "/")
}

/// Returns the name of the tenant whose entry would have this path.
#[inline]
pub(crate) fn entry_name(path: &str) -> Option<&str> {
    path.strip_prefix(TENANTS_PATH)?.strip_prefix('/').filter(|name| !name.contains('/'))
}

pub fn validate_name(name: &str) -> Result<(), String> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if is_plain && name.len() <= NAME_BYTES_MAX && !["", ".", ".."].contains(&name) {
        return Ok(());
    }
    Err(format!(
        "{name:?} is not a tenant's name: use 1 to {NAME_BYTES_MAX} letters, digits, '.', '_' or '-'"
    ))
}

pub fn validate_path(path: &str) -> Result<(), String> {
    quorate_base::path::validate(path).map_err(|error| error.to_string())?;

    // Every ClickHouse reads its feature flags below `/keeper`.
    let reason = if path == "/" || is_within(path, SYSTEM_PATH) || is_within(path, "/keeper") {
        "all clients share it".to_owned()
    } else if path.matches('/').count() > DEPTH_MAX {
        format!("it has more than {DEPTH_MAX} components")
    } else if quota::without_blanks(path) != path {
        "it has a blank component".to_owned()
    } else {
        return Ok(());
    };
    Err(format!("{path:?} cannot be a tenant's path: {reason}"))
}

/// Validates the path and the identities.
pub fn validate_spec(spec: &TenantSpec) -> Result<(), String> {
    validate_path(&spec.path)?;
    spec.writers.iter().chain(&spec.readers).try_for_each(|text| parse_identity(text).map(drop))
}

/// Parses `SCHEME:ID`. The error does not repeat a text that may be a password.
pub fn parse_identity(text: &str) -> Result<Id, String> {
    let Some((scheme @ ("sasl" | "digest" | "x509" | "ip"), id)) = text.split_once(':') else {
        return Err(
            "an identity is sasl:USER, digest:USER:HASH, x509:SUBJECT or ip:ADDRESS[/BITS]".to_owned()
        );
    };

    let hash = id.split_once(':').and_then(|(_, hash)| STANDARD.decode(hash).ok());
    if scheme == "digest" && !hash.is_some_and(|hash| HASH_BYTES.contains(&hash.len())) {
        return Err(
            "a digest identity is digest:USER:HASH, with the hash in base64 and not the password".to_owned()
        );
    }

    let all = Schemes { sasl: SchemeState::Enabled, x509: SchemeState::Enabled, ..Schemes::default() };
    let identity = Id::new(scheme, id);
    match !id.is_empty() && all.is_valid(&identity) {
        true => Ok(identity),
        false => Err(format!("{id:?} is not an identity of the scheme {scheme}")),
    }
}
