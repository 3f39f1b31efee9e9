//! What reports may show of the paths of tenants.
//!
//! See also: the check itself (`tree::tenant`), who administers (`admin::commands::authorization`).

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
