//! Finds the tenants of an ensemble: in the stores of the watches, or by a list from the API server.
//!
//! A list has the tenants of all ensembles, so one for each reconcile would cost ensembles × tenants.
//!
//! Invariants:
//! * a store is used only while its watch runs, and has had its first complete list;
//! * a list is requested after all reconciles that share it have begun, so it has every write of their predecessors.
//!
//! See also: which plans may rest on the stores (`controller`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kube::ResourceExt as _;
use kube::api::{Api, ListParams};
use kube::core::DeserializeGuard;
use kube::runtime::reflector::Store;
use tokio::sync::OnceCell;

use super::state::{EnsembleKey, TenantListing};
use crate::crd::CoordinationTenant;
use crate::runtime::kube_clients::KubeClients;

/// A tenant, or the error that occurred when it was parsed.
pub type GuardedTenant = DeserializeGuard<CoordinationTenant>;

/// The tenants that one watch has delivered.
pub struct TenantStore {
    /// `None` for all namespaces.
    pub namespace: Option<String>,
    pub tenants: Store<GuardedTenant>,
    /// Whether the watch keeps `tenants` up to date.
    pub is_synced: AtomicBool,
}

/// The source of tenants for the reconciles that start together.
#[derive(Default)]
pub struct TenantSource {
    stores: Vec<Arc<TenantStore>>,
    list: OnceCell<AllTenants>,
}

/// The tenants of all ensembles.
#[derive(Default)]
struct AllTenants {
    /// The namespaces that `tenants` covers; `None` stands for all.
    namespaces: BTreeSet<Option<String>>,
    tenants: Vec<Arc<GuardedTenant>>,
}

impl TenantSource {
    pub fn new(stores: &[Arc<TenantStore>]) -> TenantSource {
        TenantSource { stores: stores.to_vec(), list: OnceCell::new() }
    }

    /// Returns the tenants of an ensemble from the stores; `None` unless all of them are synced.
    pub fn cached(&self, key: &EnsembleKey) -> Option<TenantListing> {
        let is_synced = |store: &Arc<TenantStore>| store.is_synced.load(Ordering::Acquire);
        if self.stores.is_empty() || !self.stores.iter().all(is_synced) {
            return None;
        }
        let all = AllTenants {
            namespaces: self.stores.iter().map(|store| store.namespace.clone()).collect(),
            tenants: self.stores.iter().flat_map(|store| store.tenants.state()).collect(),
        };
        Some(all.select(key))
    }

    /// Returns the tenants of an ensemble from the API server. Only the first call requests the list.
    pub async fn live(&self, clients: &KubeClients, key: &EnsembleKey) -> TenantListing {
        self.list.get_or_init(|| AllTenants::list(clients)).await.select(key)
    }
}

impl AllTenants {
    /// Lists the tenants in all watched namespaces that allow it.
    async fn list(clients: &KubeClients) -> AllTenants {
        let calls = KubeClients { watches: clients.calls.clone(), ..clients.clone() };
        let apis = calls.watched(Api::<GuardedTenant>::all, Api::namespaced);
        let mut all = AllTenants::default();
        for (namespace, api) in apis {
            match api.list(&ListParams::default()).await {
                Ok(tenants) => {
                    all.namespaces.insert(namespace);
                    all.tenants.extend(tenants.into_iter().map(Arc::new));
                }
                Err(error) => {
                    tracing::debug!(?namespace, %error, "cannot list the tenants; leaving them as they are");
                }
            }
        }
        all
    }

    fn select(&self, key: &EnsembleKey) -> TenantListing {
        let mut listing = TenantListing { namespaces: self.namespaces.clone(), ..TenantListing::default() };
        for guarded in &self.tenants {
            match &guarded.0 {
                Ok(tenant) => listing.add(key, tenant),
                Err(_) => {
                    let namespace = guarded.namespace().unwrap_or_default();
                    listing.unreadable.insert(format!("{namespace}/{}", guarded.name_any()));
                }
            }
        }
        listing
    }
}
