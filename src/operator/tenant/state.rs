//! The observed state of an ensemble's tenants, and the names that follow from a tenant's manifest.
//!
//! Invariants:
//! * users are unique, since neither a namespace nor a name has an underscore.
//!
//! See also: reading the state (`observe`), decisions (`plan`).

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt as _;

use super::old_ensemble::OldEnsemble;
use crate::api::tenant::{TenantReport, TenantsReport};
use crate::crd::{ConditionType, CoordinationEnsemble, CoordinationTenant};

/// Finalizer of a tenant that may have an entry or a login.
pub const FINALIZER: &str = "quorate.dev/tenant";
/// The node above all default paths.
pub const DEFAULT_ROOT: &str = "/tenants";

/// Namespace and name of an ensemble, which need not exist.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EnsembleKey {
    pub namespace: String,
    pub name: String,
}

/// All that a plan depends on.
#[derive(Clone)]
pub struct TenancyState {
    pub key: EnsembleKey,
    /// `None` if the ensemble is missing or being deleted.
    pub ensemble: Option<CoordinationEnsemble>,
    /// Whether the ensemble uses features of a newer operator, so that its parsed spec is incomplete.
    pub has_unknown_features: bool,
    pub listing: TenantListing,
    /// The Secret with the name `ENSEMBLE-tenant-users`, which may be foreign.
    pub users: Option<Secret>,
    /// The ensemble's SASL users that are no tenants.
    pub ordinary_users: BTreeSet<String>,
    /// The existing Secrets that tenants name, or the errors of their reads, by the tenant's user.
    pub secrets: BTreeMap<String, Result<Secret, String>>,
    /// `None` while the ensemble's identity or certificate is missing.
    pub endpoints: Option<ClientEndpoints>,
    /// The members' replies, or the reason why entries cannot be read.
    pub members: Result<MemberReplies, String>,
    /// The ensembles in which moving tenants lose their logins.
    pub old_ensembles: BTreeMap<EnsembleKey, OldEnsemble>,
    /// Random bytes from which new passwords are derived.
    pub seed: [u8; 32],
    /// The time of the observation, in ms since 1970.
    pub now_ms: i64,
}

/// The result of listing the tenants of an ensemble.
#[derive(Clone, Default)]
pub struct TenantListing {
    pub tenants: Vec<CoordinationTenant>,
    /// The tenants that name another ensemble, but whose Secrets still lead to this one.
    pub leaving: Vec<CoordinationTenant>,
    /// The namespaces whose listing succeeded; `None` stands for all.
    pub namespaces: BTreeSet<Option<String>>,
    /// `NAMESPACE/NAME` of the resources that cannot be parsed.
    pub unreadable: BTreeSet<String>,
}

/// How clients reach an ensemble. Fields that do not apply are empty.
#[derive(Clone)]
pub struct ClientEndpoints {
    pub plain: String,
    pub secure: String,
    /// The CAs of the members' certificate, as PEM text.
    pub trusted: String,
}

/// What the members know about tenants.
#[derive(Clone, Default)]
pub struct MemberReplies {
    /// Name of the leader's pod.
    pub leader: String,
    /// The leader's entries.
    pub entries: Vec<TenantReport>,
    /// The members in sync by pod name; `None` for one that gave no list.
    pub in_sync: BTreeMap<String, Option<TenantsReport>>,
    /// All other members, and the pods that are joining or leaving: by pod name, or else by id.
    pub absent: BTreeMap<String, Absence>,
    /// The servers that have the data but no fence.
    pub holes: Vec<String>,
    /// Whether every client may write to `/`.
    pub has_open_root: bool,
}

/// Why a member is not in sync.
#[derive(Clone, Copy)]
pub enum Absence {
    /// The operator restarts, adds or removes it.
    Planned,
    Fault,
}

impl EnsembleKey {
    /// Returns the name of the Secret with the tenants' passwords.
    pub fn users_name(&self) -> String {
        crate::render::tenant_users_of(&self.name)
    }
}

impl std::fmt::Display for EnsembleKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

impl TenantListing {
    /// Adds a tenant if it concerns the ensemble `key`.
    pub fn add(&mut self, key: &EnsembleKey, tenant: &CoordinationTenant) {
        if tenant.ensemble_key() == *key {
            self.tenants.push(tenant.clone());
        } else if tenant.old_ensemble().as_ref() == Some(key) && !tenant.is_deleted() {
            self.leaving.push(tenant.clone());
        }
    }

    /// Returns whether the listing would have the tenant `NAMESPACE/NAME` if it existed.
    pub fn covers(&self, owner: &str) -> bool {
        let namespace = owner.split_once('/').map(|(namespace, _)| namespace.to_owned());
        (self.namespaces.contains(&None) || self.namespaces.contains(&namespace))
            && !self.unreadable.contains(owner)
    }
}

impl TenancyState {
    /// Returns the leader's entries; none if they cannot be read.
    pub fn entries(&self) -> &[TenantReport] {
        self.members.as_ref().map_or(&[], |members| &members.entries)
    }

    /// Returns a tenant's own entry. Its name proves nothing: an administrator may have chosen the same.
    pub fn entry_of(&self, tenant: &CoordinationTenant) -> Option<&TenantReport> {
        let (owner, path) = (Some(tenant.owner()), tenant.path());
        self.entries().iter().find(|entry| entry.spec.owner == owner && entry.spec.path == path)
    }
}

/// Returns whether an entry admits anybody. Otherwise it only fences retained data.
pub fn is_open(entry: &TenantReport) -> bool {
    !entry.spec.writers.is_empty() || !entry.spec.readers.is_empty()
}

impl CoordinationTenant {
    pub(super) fn own_namespace(&self) -> &str {
        self.metadata.namespace.as_deref().unwrap_or_default()
    }

    pub(super) fn ensemble_key(&self) -> EnsembleKey {
        let namespace = self.spec.ensemble.namespace.as_deref().unwrap_or(self.own_namespace());
        EnsembleKey { namespace: namespace.to_owned(), name: self.spec.ensemble.name.clone() }
    }

    /// Returns the ensemble to which the tenant's Secret leads, or is about to lead, according to its status.
    pub(super) fn serving_ensemble(&self) -> Option<EnsembleKey> {
        let status = self.status.as_ref()?;
        let switching = status.pending_move.as_ref().filter(|pending| pending.switching);
        let (namespace, name) = switching.map_or(&status.ensemble, |pending| &pending.to).split_once('/')?;
        Some(EnsembleKey { namespace: namespace.to_owned(), name: name.to_owned() })
    }

    /// Returns the ensemble from which the tenant is moving; `None` once its Secret leads to the one in its spec.
    pub(super) fn old_ensemble(&self) -> Option<EnsembleKey> {
        self.serving_ensemble().filter(|key| *key != self.ensemble_key())
    }

    /// Returns whether the move has got so far that the old ensemble must refuse the tenant.
    pub(super) fn is_old_login_revoked(&self) -> bool {
        let pending = self.status.as_ref().and_then(|status| status.pending_move.as_ref());
        self.old_ensemble().is_some() && pending.is_some_and(|pending| !pending.switching)
    }

    /// Returns the owner in the tenant's entry. It has no uid, so that the same manifest gets its data back.
    pub(super) fn owner(&self) -> String {
        format!("{}/{}", self.own_namespace(), self.name_any())
    }

    pub(super) fn user(&self) -> String {
        format!("{}_{}", self.own_namespace(), self.name_any())
    }

    pub(super) fn default_path(&self) -> String {
        format!("{DEFAULT_ROOT}/{}", self.owner())
    }

    pub(crate) fn path(&self) -> String {
        self.spec.path.clone().unwrap_or_else(|| self.default_path())
    }

    pub(crate) fn secret_name(&self) -> String {
        self.spec.secret_name.clone().unwrap_or_else(|| format!("{}-zookeeper", self.name_any()))
    }

    /// Returns a condition of the tenant's last status.
    pub(super) fn condition(&self, kind: ConditionType) -> Option<&Condition> {
        self.status.as_ref()?.conditions.iter().find(|condition| condition.type_ == kind)
    }

    pub(super) fn has_finalizer(&self) -> bool {
        self.finalizers().iter().any(|finalizer| finalizer == FINALIZER)
    }

    pub(super) fn is_deleted(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }
}
