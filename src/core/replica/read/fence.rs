//! The fences of tenants, as reads meet them.
//!
//! Invariants:
//! * the fence is checked before the node is looked at, so a missing node gives the same error.

use super::ReadContext;
use crate::proto::ErrorCode;
use crate::replica::prepare::Switch;
use crate::tree::tenant::{TENANTS_PATH, is_within};
use crate::tree::{Tree, quota};

impl ReadContext<'_> {
    /// Returns `NoAuth` if a fence hides the path from the client.
    #[inline]
    pub(in crate::replica) fn check_fence(&self, tree: &Tree, path: &str) -> Result<(), ErrorCode> {
        let is_admitted = self.service.settings.tenants == Switch::Off
            || tree.tenants().admit_read(self.now, path, self.identities);
        if is_admitted { Ok(()) } else { Err(ErrorCode::NoAuth) }
    }

    /// Returns how many descendants of a readable node are behind fences. The node at a fence is not among them, since
    /// its parent lists it.
    pub(super) fn hidden_count(&self, tree: &Tree, path: &str) -> u64 {
        if self.service.settings.tenants == Switch::Off {
            return 0;
        }
        let is_hidden = |path: &str| self.check_fence(tree, path).is_err();
        let closed = tree.tenants().below(path).filter(|tenant| is_hidden(&tenant.path));
        let of_tenants: i64 = closed.map(|tenant| (tree.tenant_usage(&tenant.path).count - 1).max(0)).sum();

        // The fences below `/zookeeper` are around the entries, and around each tenant's part of ZooKeeper's quotas.
        let mirrored = if is_within(quota::TOP, path) { Some("/") } else { path.strip_prefix(quota::TOP) };
        let tenants = mirrored.into_iter().flat_map(|path| tree.tenants().below(path));
        let fences = tenants.map(|tenant| [quota::TOP, &tenant.path].concat());
        let fences = fences.chain(is_within(TENANTS_PATH, path).then(|| TENANTS_PATH.to_owned()));
        let closed = fences.filter_map(|fence| tree.node(&fence).filter(|_| is_hidden(&fence)));
        of_tenants.cast_unsigned() + closed.map(|node| node.descendant_count()).sum::<u64>()
    }
}
