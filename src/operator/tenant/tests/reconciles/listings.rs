//! When a reconcile lists the tenants, and what it may do with cached ones.

use std::sync::atomic::Ordering;

use kube::runtime::reflector::store::Writer;
use kube::runtime::watcher::Event;

use super::*;
use crate::tenant::listing::{GuardedTenant, TenantStore};

/// Returns a synced store with the tenants at these paths as they are now. No watch updates it.
fn store_of(mock: &Mock, paths: &[&str]) -> Arc<TenantStore> {
    let mut writer = Writer::<GuardedTenant>::default();
    for path in paths {
        let tenant = serde_json::from_value(mock.object(path).unwrap()).unwrap();
        writer.apply_watcher_event(&Event::Apply(tenant));
    }
    Arc::new(TenantStore { namespace: None, tenants: writer.as_reader(), is_synced: true.into() })
}

/// Reconciles these ensembles of `shop` as if they had started together. Returns the number of lists of tenants.
async fn count_lists(cluster: &Cluster, store: &Arc<TenantStore>, names: &[&str]) -> usize {
    let source = TenantSource::new(std::slice::from_ref(store));
    cluster.mock.take_requests();
    for name in names {
        let key = EnsembleKey { namespace: "shop".to_owned(), name: (*name).to_owned() };
        controller::reconcile(&cluster.context, &cluster.clients, &source, &key).await.unwrap();
    }
    let requests = cluster.mock.take_requests();
    requests.iter().filter(|seen| seen.verb == "list" && seen.path.ends_with("coordinationtenants")).count()
}

#[tokio::test]
async fn usage_of_a_cached_tenant_is_written_without_a_list() {
    let cluster = Cluster::with_tenant().await;
    let mock = &cluster.mock;
    cluster.member.lock().unwrap().tenants[0].bytes = 900;
    edit(mock, TENANT, "status: {usage: {lastUpdateTime: null}}");

    assert_eq!(count_lists(&cluster, &store_of(mock, &[TENANT]), &["zk"]).await, 0);
    assert_eq!(mock.object(TENANT).unwrap()["status"]["usage"]["bytes"], 900);
}

#[tokio::test]
async fn tenant_missing_from_the_store_keeps_its_login_and_entry() {
    let cluster = Cluster::with_tenant().await;
    let (mock, users) = (&cluster.mock, cluster.mock.object(USERS));

    assert_eq!(count_lists(&cluster, &store_of(mock, &[]), &["zk"]).await, 1);
    assert_eq!(mock.object(USERS), users);
    assert!(is_open(&cluster.member.lock().unwrap().tenants[0]));
}

#[tokio::test]
async fn stale_store_deletes_no_data() {
    let cluster = Cluster::with_tenant().await;
    let mock = &cluster.mock;
    edit(mock, TENANT, "metadata: {deletionTimestamp: '2026-01-01T00:00:00Z'}");
    let store = store_of(mock, &[TENANT]);
    edit(mock, TENANT, "spec: {whenDeleted: Retain}");

    assert_eq!(count_lists(&cluster, &store, &["zk"]).await, 1);
    assert_eq!(cluster.member.lock().unwrap().tenants.len(), 1);
}

#[tokio::test]
async fn reconciles_share_one_list_while_the_watch_is_down() {
    let cluster = Cluster::with_tenant().await;
    let store = store_of(&cluster.mock, &[TENANT]);
    store.is_synced.store(false, Ordering::Release);

    assert_eq!(count_lists(&cluster, &store, &["zk", "other", "third"]).await, 1);
}
