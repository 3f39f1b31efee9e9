//! What tenants add to the checks of a write: the fence, the quota, and the rules for entries.
//!
//! Invariants:
//! * the fence is checked before any error that depends on a node behind it;
//! * an entry counts from its proposal on, so no write slips in before it is applied.

use std::borrow::Cow;
use std::sync::Arc;

use super::{Checked, KEPT, Switch, TxnPreparer};
use crate::proto::{Acl, CreateMode, ErrorCode};
use crate::tree::tenant::{self, Access, Refusal, TENANTS_PATH, Tenant, entry_name, is_sealed};
use crate::tree::{NodeKind, UsageDelta};
use quorate_base::path::parent_of;

impl TxnPreparer<'_> {
    fn has_tenants(&self) -> bool {
        self.rules.tenants == Switch::On
    }

    pub(super) fn check_fence(&mut self, path: &str, access: Access) -> Checked<()> {
        if !self.has_tenants() {
            return Ok(());
        }
        let identities = self.requester.identities;
        let Some(refusal) = self.view.tenants().refusal(path, access, identities) else { return Ok(()) };

        if let Refusal::Tenant(tenant) = refusal
            && self.refusing_tenant.as_ref() != Some(&tenant.path)
        {
            self.view.tree().tenants().record_refusal(self.now, tenant, path, access, identities);
            self.refusing_tenant = Some(Arc::clone(&tenant.path));
        }
        if refusal.is_enforced() { Err(ErrorCode::NoAuth) } else { Ok(()) }
    }

    /// Checks the fence for the path that a create will have.
    pub(super) fn check_create_fence(&mut self, path: &str, mode: CreateMode) -> Checked<()> {
        if !self.has_tenants() {
            return Ok(());
        }

        // The sequence number may lead into a tenant's path, or out of it.
        let mut path = Cow::Borrowed(path);
        if mode.is_sequential() {
            let number = self.view.node(parent_of(&path)).map_or(0, |parent| parent.stat.cversion);
            path = Cow::Owned(format!("{path}{number:010}"));
        }

        // Clients create their chroot from the top, and tolerate only this error.
        let tenants = self.view.tenants();
        let is_provided = match tenants.covering(&path).next() {
            Some(tenant) => *tenant.path == *path,
            None => KEPT.contains(&&*path) || tenants.below(&path).next().is_some(),
        };
        if is_provided && self.view.node(&path).is_some() {
            return Err(ErrorCode::NodeExists);
        }
        self.check_fence(&path, Access::Write)
    }

    /// Returns whether a node exists, and no fence hides that from the client.
    pub(super) fn is_visible(&self, path: &str) -> bool {
        (!self.has_tenants() || self.view.tenants().admits(path, Access::Read, self.requester.identities))
            && self.view.node(path).is_some()
    }

    /// Returns the ACL to store. The seal is valid only from `super`, for an entry or their parent.
    pub(super) fn fix_up_acl(&self, path: &str, acl: Option<Vec<Acl>>) -> Checked<Vec<Acl>> {
        let identities = self.requester.identities;
        let may_seal = self.has_tenants()
            && (path == TENANTS_PATH || entry_name(path).is_some())
            && tenant::is_super(identities);
        match acl {
            Some(acl) if may_seal && is_sealed(&acl) => Ok(tenant::seal()),
            acl => self.rules.schemes.fix_up(acl, identities),
        }
    }

    /// Refuses to break a seal, and to seal an entry whose data anybody may have written.
    pub(super) fn check_seal_change(&self, path: &str, old: &[Acl], new: &[Acl]) -> Checked<()> {
        let is_valid = !self.has_tenants()
            || is_sealed(old) == is_sealed(new)
            || (is_sealed(new) && path == TENANTS_PATH && self.is_persistent(path));
        if is_valid { Ok(()) } else { Err(ErrorCode::BadArguments) }
    }

    /// Charges a node that was created, changed or removed to its tenant.
    pub(super) fn charge_tenant(&mut self, path: &str, growth: UsageDelta) {
        if self.has_tenants() && growth != UsageDelta::default() {
            self.view.charge_tenant(path, growth);
        }
    }

    /// Checks the quotas after the last operation of a request.
    pub(super) fn check_tenant_quotas(&self) -> Checked<()> {
        let mut is_refused = false;
        for tenant in self.view.tenants_over_quota() {
            self.view.tree().tenants().record_quota_refusal(self.now, tenant);
            is_refused |= tenant.is_enforced();
        }
        if is_refused { Err(ErrorCode::QuotaExceeded) } else { Ok(()) }
    }

    /// Validates a node that has just got this data, if it is sealed, and puts its tenant into effect.
    pub(super) fn update_entry(&mut self, path: &str, data: Option<&[u8]>) -> Checked<()> {
        if !(self.has_tenants() && tenant::is_within(path, TENANTS_PATH) && self.has_seal(path)) {
            return Ok(());
        }

        // Otherwise the entry could vanish: with a session, or by any client while tenants are off.
        if !self.is_persistent(path) || !self.has_seal(TENANTS_PATH) {
            return Err(ErrorCode::BadArguments);
        }

        let Some(name) = entry_name(path) else { return Ok(()) };
        let new = Tenant::parse(name, data).filter(|new| self.is_valid_entry(name, new));
        self.view.set_tenant(name, Some(new.ok_or(ErrorCode::BadArguments)?));
        Ok(())
    }

    /// Ends the tenant of a removed node, if that was an entry.
    pub(super) fn remove_entry(&mut self, path: &str) {
        if self.has_tenants()
            && let Some(name) = entry_name(path)
        {
            self.view.set_tenant(name, None);
        }
    }

    fn is_valid_entry(&self, name: &str, new: &Tenant) -> bool {
        let tenants = self.view.tenants();
        let has_own_path = match tenants.named(name) {
            Some(old) => old.path == new.path,
            None => {
                let mut overlapping = tenants.covering(&new.path).chain(tenants.below(&new.path));
                overlapping.next().is_none() && self.is_persistent(&new.path)
            }
        };
        has_own_path && tenant::validate_name(name).is_ok() && tenant::validate_spec(&new.spec).is_ok()
    }

    fn has_seal(&self, path: &str) -> bool {
        self.view.node(path).is_some_and(|node| is_sealed(&node.acl))
    }

    fn is_persistent(&self, path: &str) -> bool {
        self.view.node(path).is_some_and(|node| node.kind() == NodeKind::Persistent)
    }
}
