//! Refuses writes at a tenant's fence without a txn, on the client's own server.
//!
//! Invariants:
//! * the refusal follows a sync, so a server that lags refuses nobody who was admitted before the write;
//! * a write whose reply depends on any node goes to the leader, which checks every fence again.
//!
//! See also: the write's place in the queue (`clients::fence_sync`), the leader's check (`prepare::fence`).

use crate::proto::{ErrorCode, Id, MultiOp, Request};
use crate::replica::ServerContext;
use crate::replica::event::RequestKind;
use crate::replica::prepare::Switch;
use crate::replica::read::LocalRequest;
use crate::tree::tenant::{Access, Refusal, Tenant, Tenants};
use quorate_base::Millis;

/// Returns whether this server's tree has a fence that refuses a write.
#[inline]
pub(crate) fn is_fenced(service: &ServerContext, kind: &RequestKind, identities: &[Id]) -> bool {
    let (Switch::On, RequestKind::Write { request, .. }) = (service.settings.tenants, kind) else {
        return false;
    };
    service.tree.read(|tree| find_fence(tree.tenants(), request, identities).is_some())
}

/// Records the refusal of a write, and returns its replacement; `None` if no fence refuses it.
pub(crate) fn refuse(
    service: &ServerContext,
    now: Millis,
    kind: &RequestKind,
    identities: &[Id],
) -> Option<LocalRequest> {
    let RequestKind::Write { request, .. } = kind else { return None };
    service.tree.read(|tree| {
        let (tenant, path, access) = find_fence(tree.tenants(), request, identities)?;
        tree.tenants().record_refusal(now, tenant, path, access, identities);
        Some(match request {
            Request::Multi(ops) => LocalRequest::FencedMulti(ops.len()),
            _ => LocalRequest::Error(ErrorCode::NoAuth),
        })
    })
}

/// Returns the tenant that refuses a write, with the path and the access that it refuses.
fn find_fence<'a>(
    tenants: &'a Tenants,
    request: &'a Request,
    identities: &[Id],
) -> Option<(&'a Tenant, &'a str, Access)> {
    // A create counts at its parent: that of the tenant's own path may have to return `NodeExists`.
    let parent = |path: &'a Option<String>| Some(path.as_deref()?.rsplit_once('/')?.0);
    let (path, access) = match request {
        Request::Create(create) => (parent(&create.path)?, Access::Write),
        Request::Delete { path, .. } => (path.as_deref()?, Access::Delete),
        Request::SetData { path, .. } | Request::SetAcl { path, .. } => (path.as_deref()?, Access::Write),
        // A later operation is refused only if those before it succeed.
        Request::Multi(ops) => match ops.first()? {
            MultiOp::Create(create) => (parent(&create.path)?, Access::Write),
            MultiOp::Delete { path, .. } => (path.as_deref()?, Access::Delete),
            MultiOp::SetData { path, .. } => (path.as_deref()?, Access::Write),
            MultiOp::Check { path, .. } => (path.as_deref()?, Access::Read),
            MultiOp::Keeper(_) => return None,
        },
        _ => return None,
    };

    match tenants.refusal(path, access, identities)? {
        Refusal::Tenant(tenant) => tenant.is_enforced().then_some((tenant, path, access)),
        Refusal::System => None,
    }
}
