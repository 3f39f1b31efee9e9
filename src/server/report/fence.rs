//! What reports may show of the paths and the sessions of tenants.
//!
//! See also: the check itself (`tree::tenant`), who administers (`admin::commands::authorization`).

use quorate_base::SessionId;
use quorate_core::replica::ServerContext;
use quorate_core::replica::prepare::Switch;
use quorate_core::tree::near_limits::NearLimit;
use quorate_core::tree::tenant::{Access, is_within};

/// The reader of a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    Administrator,
    Everybody,
}

impl Audience {
    /// Returns whether no fence hides `path` from this reader. Locks the tree.
    pub fn can_see(self, path: &str, service: &ServerContext) -> bool {
        self == Audience::Administrator
            || !is_enabled(service)
            || service.tree.read(|tree| tree.tenants().admits(path, Access::Read, &[]))
    }

    /// Returns whether this reader sees the ids of sessions. Locks the tree.
    pub fn session_ids(self, service: &ServerContext) -> SessionIds {
        match self {
            Audience::Everybody if has_tenants(service) => SessionIds::Hidden,
            Audience::Everybody | Audience::Administrator => SessionIds::Shown,
        }
    }
}

/// Whether a report has the ids of sessions. Whoever knows one can end that session, and with it its locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionIds {
    Shown,
    Hidden,
}

impl SessionIds {
    /// Returns the number that stands for `session` in the report.
    pub fn number(self, session: SessionId) -> i64 {
        match self {
            SessionIds::Shown => session.0,
            SessionIds::Hidden => SessionId::NONE.0,
        }
    }
}

/// Returns whether tenants are on, or the tree has some, as that of a standby or a sidecar may without the setting.
pub fn has_tenants(service: &ServerContext) -> bool {
    is_enabled(service) || is_missing(service)
}

/// Returns whether `quorate.tenants` is set.
pub fn is_enabled(service: &ServerContext) -> bool {
    service.settings.tenants == Switch::On
}

/// Returns whether the tree has tenants that this server does not enforce.
pub fn is_missing(service: &ServerContext) -> bool {
    !is_enabled(service) && service.tree.read(|tree| tree.tenants().specs().next().is_some())
}

/// Replaces each path behind a fence by `tenant:NAME`, so that alerts still fire. Keeps a tenant's highest value.
pub fn mask_near_limits(found: Vec<NearLimit>, service: &ServerContext) -> Vec<NearLimit> {
    let mut masked: Vec<NearLimit> = Vec::new();
    for mut near in found {
        if !Audience::Everybody.can_see(&near.path, service) {
            near.path = service.tree.read(|tree| {
                let tenant = tree.tenants().specs().find(|(_, spec)| is_within(&near.path, &spec.path));
                format!("tenant:{}", tenant.map_or("", |(name, _)| name))
            });
        }
        match masked.iter_mut().find(|known| (known.limit, &known.path) == (near.limit, &near.path)) {
            Some(known) => known.percent = known.percent.max(near.percent),
            None => masked.push(near),
        }
    }
    masked
}
