//! Caches the objects of all ensembles by watches, so that the reconcile of an idle ensemble costs no request.
//!
//! Invariants:
//! * the cache only shows that no action is needed; actions are planned from live objects;
//! * an object without a watch is read again: a foreign one after 5 s, since an ensemble may wait for its deletion, a Secret or a
//!   missing object after two minutes;
//! * without the right to watch a kind, its objects are read one by one.
//!
//! See also: which objects belong to an ensemble (`observe`).

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::Hash;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _};
use k8s_openapi::api::core::v1::{LimitRange, Node, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, ObjectMeta};
use kube::api::{Api, DynamicObject, ListParams};
use kube::runtime::reflector::store::Writer;
use kube::runtime::reflector::{ObjectRef, Store};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Client, Resource, ResourceExt as _};
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::inject::INJECT;
use crate::object::{ObjectKey, ObjectKind};
use crate::observe::local_volume::{self, LocalVolume};
use crate::render::{BACKUP_OF, DefaultLimits, ENSEMBLE};
use crate::runtime::kube_clients::{self, KubeClients};
use crate::runtime::memo::Memo;

/// Watched kinds. Secrets are missing, since the operator has no right to list them.
const WATCHED: &[ObjectKind] = &[
    ObjectKind::ServiceAccount,
    ObjectKind::ConfigMap,
    ObjectKind::Service,
    ObjectKind::StatefulSet,
    ObjectKind::PodDisruptionBudget,
    ObjectKind::NetworkPolicy,
    ObjectKind::PersistentVolumeClaim,
    ObjectKind::CronJob,
    ObjectKind::Job,
];
/// Time for which the reply to a read is cached if no watch covers the object.
const REMEMBERED_FOR: Duration = Duration::from_secs(120);
/// The same for a foreign object.
const FOREIGN_FOR: Duration = Duration::from_secs(5);
/// The same for the node of a local volume, which costs three reads.
const LOCAL_VOLUME_FOR: Duration = Duration::from_secs(60);

/// A cache of the objects with an ensemble's label in all namespaces.
pub struct Cache {
    client: Client,
    stores: BTreeMap<ObjectKind, Stores<DynamicObject>>,
    /// Pods by their label: [`ENSEMBLE`] for members, [`INJECT`] for pods of applications with a sidecar, [`BACKUP_OF`] for
    /// those of Jobs.
    pods: BTreeMap<&'static str, Stores<Pod>>,
    limit_ranges: Stores<LimitRange>,
    /// Replies about objects that no watch covers, by namespace and key.
    replies: Mutex<BTreeMap<(String, ObjectKey), Reply>>,
    /// Numbers of nodes by selector, and labels by node.
    node_counts: Memo<usize>,
    node_labels: Memo<BTreeMap<String, String>>,
    /// The local volumes of PVCs, by namespace and name.
    local_volumes: Memo<Option<LocalVolume>>,
    /// Tasks that update the stores.
    _watches: JoinSet<()>,
}

/// The objects of a kind: one store for all namespaces, or one for each watched namespace.
struct Stores<K>(BTreeMap<Option<String>, Store<K>>)
where
    K: Resource + Clone + 'static,
    K::DynamicType: Eq + Hash + Clone;

/// The reply to a read, with its time.
type Reply = (Instant, Option<DynamicObject>);

/// A reader of objects, from the cache or from the API server.
#[derive(Clone, Copy)]
pub struct ObjectReader<'a> {
    client: &'a Client,
    cache: Option<&'a Cache>,
    source: Source,
}

/// The preferred source of a reader.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Cache,
    ApiServer,
}

impl Cache {
    /// Starts the watches. They end when the cache is dropped.
    pub fn start(clients: &KubeClients) -> Cache {
        let mut watches = JoinSet::new();
        let stores = WATCHED.iter().map(|kind| {
            let resource = kind.resource();
            let objects = clients.watched(
                |client| Api::all_with(client, &resource),
                |client, namespace| Api::namespaced_with(client, namespace, &resource),
            );
            (*kind, Stores::fill(objects, &resource, label_of(*kind), &mut watches))
        });

        let stores = stores.collect();
        let pods = [ENSEMBLE, INJECT, BACKUP_OF].map(|label| {
            (label, Stores::fill(clients.watched(Api::all, Api::namespaced), &(), label, &mut watches))
        });
        let client = clients.calls.clone();
        Cache {
            client,
            stores,
            pods: pods.into(),
            limit_ranges: Stores::fill(clients.watched(Api::all, Api::namespaced), &(), "", &mut watches),
            replies: Mutex::default(),
            node_counts: Memo::new(REMEMBERED_FOR),
            node_labels: Memo::new(REMEMBERED_FOR),
            local_volumes: Memo::new(LOCAL_VOLUME_FOR),
            _watches: watches,
        }
    }

    /// Returns a reader that uses the cache, and the API server for objects missing there.
    pub fn reader(&self) -> ObjectReader<'_> {
        ObjectReader { client: &self.client, cache: Some(self), source: Source::Cache }
    }

    /// Returns a reader that always uses the API server.
    pub fn live_reader(&self) -> ObjectReader<'_> {
        ObjectReader { client: &self.client, cache: Some(self), source: Source::ApiServer }
    }

    /// Returns the cached object, or `Some(None)` if it is known to be missing. `None` if the API server has to be queried.
    fn get(&self, namespace: &str, key: &ObjectKey) -> Option<Option<DynamicObject>> {
        let store = self.stores.get(&key.kind).and_then(|stores| stores.of(namespace));
        let store = store.filter(|store| has_synced(store));
        let place = ObjectRef::new_with(&key.name, key.kind.resource()).within(namespace);
        if let Some(object) = store.and_then(|store| store.get(&place)) {
            return Some(Some(DynamicObject::clone(&object)));
        }

        // An object that is not in the store may still exist without the label, as a foreign one. Only a read proves its absence.
        let replies = self.replies.lock().expect("no read panics while it holds the lock");
        let (at, reply) = replies.get(&(namespace.to_owned(), key.clone()))?;
        // Of a watched kind only foreign objects have a reply, since `remember` skips the others.
        let is_foreign = self.stores.contains_key(&key.kind) && reply.is_some();
        (at.elapsed() < if is_foreign { FOREIGN_FOR } else { REMEMBERED_FOR }).then(|| reply.clone())
    }

    /// Caches a reply, unless a watch covers the object: then a cached reply would outlive the object's deletion in the store.
    fn remember(&self, namespace: &str, key: &ObjectKey, reply: &Option<DynamicObject>) {
        let is_watched = self.stores.contains_key(&key.kind)
            && reply.as_ref().is_some_and(|object| object.labels().contains_key(ENSEMBLE));
        let place = (namespace.to_owned(), key.clone());
        let mut replies = self.replies.lock().expect("no read panics while it holds the lock");
        // Replies about deleted ensembles are removed only here.
        replies.retain(|_, (at, _)| at.elapsed() < REMEMBERED_FOR);
        if is_watched {
            replies.remove(&place);
        } else {
            replies.insert(place, (Instant::now(), reply.clone()));
        }
    }
}

impl<K> Stores<K>
where
    K: Resource + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
    K::DynamicType: Eq + Hash + Clone + Send + Sync,
{
    /// Starts watches that keep the objects with the label in stores.
    fn fill(
        objects: Vec<(Option<String>, Api<K>)>,
        kind: &K::DynamicType,
        label: &str,
        watches: &mut JoinSet<()>,
    ) -> Stores<K> {
        let fill = |(namespace, objects)| {
            let writer = Writer::new(kind.clone());
            let store = writer.as_reader();
            watch(objects, label, writer, watches);
            (namespace, store)
        };
        Stores(objects.into_iter().map(fill).collect())
    }

    /// Returns the store with the objects of a namespace; `None` if the namespace is not watched.
    fn of(&self, namespace: &str) -> Option<&Store<K>> {
        self.0.get(&None).or_else(|| self.0.get(&Some(namespace.to_owned())))
    }
}

impl ObjectReader<'_> {
    /// Returns the client of the API server.
    pub fn client(&self) -> &Client {
        self.client
    }

    /// Reads an object; `None` if it does not exist.
    pub async fn get(&self, namespace: &str, key: &ObjectKey) -> Result<Option<DynamicObject>, kube::Error> {
        let cached = self.cache.filter(|_| self.source == Source::Cache);
        if let Some(known) = cached.and_then(|cache| cache.get(namespace, key)) {
            return Ok(known);
        }

        let api = Api::<DynamicObject>::namespaced_with(self.client.clone(), namespace, &key.kind.resource());
        let reply = api.get_opt(&key.name).await?;
        if let Some(cache) = self.cache {
            cache.remember(namespace, key, &reply);
        }
        Ok(reply)
    }

    /// Removes a cached reply, so that the next read of the object queries the API server.
    pub fn forget(&self, namespace: &str, key: &ObjectKey) {
        let Some(cache) = self.cache else { return };
        let mut replies = cache.replies.lock().expect("no read panics while it holds the lock");
        replies.remove(&(namespace.to_owned(), key.clone()));
    }

    /// Lists the pods with an ensemble's name in the label [`ENSEMBLE`], [`INJECT`] or [`BACKUP_OF`].
    pub async fn pods(
        &self,
        namespace: &str,
        label: &str,
        ensemble: &str,
    ) -> Result<Vec<Arc<Pod>>, kube::Error> {
        let store = self.cache.and_then(|cache| cache.pods.get(label)?.of(namespace));
        self.list(store, Api::namespaced(self.client.clone(), namespace), namespace, (label, ensemble)).await
    }

    /// Lists the objects of a watched kind with an ensemble's label.
    pub async fn labelled(
        &self,
        kind: ObjectKind,
        namespace: &str,
        ensemble: &str,
    ) -> Result<Vec<Arc<DynamicObject>>, kube::Error> {
        let store = self.cache.and_then(|cache| cache.stores.get(&kind)?.of(namespace));
        let api = Api::namespaced_with(self.client.clone(), namespace, &kind.resource());
        self.list(store, api, namespace, (label_of(kind), ensemble)).await
    }

    /// Counts the nodes that a label selector selects, up to two; 0 if nodes cannot be listed. Even a live reader may take
    /// the result from the cache, as for the next two.
    pub async fn count_nodes(&self, selector: &str) -> usize {
        let read = async {
            let params = ListParams::default().labels(selector).limit(2);
            let nodes = Api::<Node>::all(self.client.clone()).list_metadata(&params).await;
            let nodes = nodes.inspect_err(|error| tracing::debug!(%error, "cannot list the nodes"));
            nodes.map_or(0, |nodes| nodes.items.len())
        };
        Memo::recall_or_read(self.cache.map(|cache| &cache.node_counts), selector.to_owned(), read).await
    }

    /// Returns the labels of a node; none if it cannot be read.
    pub async fn node_labels(&self, name: &str) -> BTreeMap<String, String> {
        let read = async {
            let node = Api::<Node>::all(self.client.clone()).get_metadata(name).await;
            let node = node.inspect_err(|error| tracing::debug!(%error, "cannot read a node"));
            node.ok().and_then(|node| node.metadata.labels).unwrap_or_default()
        };
        Memo::recall_or_read(self.cache.map(|cache| &cache.node_labels), name.to_owned(), read).await
    }

    /// Returns the volume of a PVC if it is known to be tied to one node.
    pub async fn local_volume(&self, namespace: &str, claim: &str) -> Option<LocalVolume> {
        let read = async {
            let volume = local_volume::of_claim_name(self.client, namespace, claim).await;
            volume.inspect_err(|error| tracing::debug!(%error, claim, "cannot read a volume")).ok().flatten()
        };
        let memo = self.cache.map(|cache| &cache.local_volumes);
        Memo::recall_or_read(memo, format!("{namespace}/{claim}"), read).await
    }

    /// Returns the default limits of containers in a namespace; none without the right to list LimitRanges.
    pub async fn default_limits(&self, namespace: &str) -> Result<DefaultLimits, kube::Error> {
        let store = self.cache.and_then(|cache| cache.limit_ranges.of(namespace));
        if let Some(store) = store.filter(|store| self.source == Source::Cache && has_synced(store)) {
            let ranges = store.state_filter(|range| range.metadata.namespace.as_deref() == Some(namespace));
            return Ok(DefaultLimits::of(ranges.iter().map(|range| &**range)));
        }

        let api = Api::<LimitRange>::namespaced(self.client.clone(), namespace);
        match api.list(&ListParams::default()).await {
            Err(kube::Error::Api(status)) if status.is_forbidden() => Ok(DefaultLimits::default()),
            ranges => Ok(DefaultLimits::of(&ranges?.items)),
        }
    }

    async fn list<K>(
        &self,
        store: Option<&Store<K>>,
        api: Api<K>,
        namespace: &str,
        (label, value): (&str, &str),
    ) -> Result<Vec<Arc<K>>, kube::Error>
    where
        K: Resource + Clone + Debug + DeserializeOwned + 'static,
        K::DynamicType: Eq + Hash + Clone,
    {
        if let Some(store) = store.filter(|store| self.source == Source::Cache && has_synced(store)) {
            let is_meant = |object: &K| {
                object.meta().namespace.as_deref() == Some(namespace)
                    && object.labels().get(label).is_some_and(|found| found == value)
            };
            let mut objects = store.state_filter(is_meant);
            // The API server lists objects by name, while a store has no order. A plan must not depend on the source.
            objects.sort_by_key(|object| object.name_any());
            return Ok(objects);
        }

        let selected = ListParams::default().labels(&format!("{label}={value}"));
        Ok(api.list(&selected).await?.items.into_iter().map(Arc::new).collect())
    }
}

/// A reader without a cache.
impl<'a> From<&'a Client> for ObjectReader<'a> {
    fn from(client: &'a Client) -> ObjectReader<'a> {
        ObjectReader { client, cache: None, source: Source::ApiServer }
    }
}

/// Returns the label in which objects of this kind have the name of their ensemble.
fn label_of(kind: ObjectKind) -> &'static str {
    if kind == ObjectKind::Job { BACKUP_OF } else { ENSEMBLE }
}

/// Starts a task that updates a store by a watch.
fn watch<K>(objects: Api<K>, label: &str, writer: Writer<K>, tasks: &mut JoinSet<()>)
where
    K: Resource + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
    K::DynamicType: Eq + Hash + Clone + Send + Sync,
{
    let config = kube_clients::watches().labels(label);
    let url = objects.resource_url().to_owned();
    let events = watcher(objects, config)
        .default_backoff()
        .modify(|object| shorten_managed_fields(object.meta_mut()))
        .reflect(writer);
    tasks.spawn(events.for_each(move |event| {
        if let Err(error) = event {
            tracing::warn!(%url, %error, "watch failed; reading objects one by one until it works");
        }
        std::future::ready(())
    }));
}

/// Drops the managed fields except the times at which the status was written, or a pod resized. They are as large as the
/// object itself, and the operator does not use them.
fn shorten_managed_fields(meta: &mut ObjectMeta) {
    let writes = meta.managed_fields.iter().flatten();
    let writes = writes.filter(|write| matches!(write.subresource.as_deref(), Some("status" | "resize")));
    let writes = writes.map(|write| ManagedFieldsEntry {
        subresource: write.subresource.clone(),
        time: write.time.clone(),
        ..ManagedFieldsEntry::default()
    });
    meta.managed_fields = Some(writes.collect()).filter(|writes: &Vec<_>| !writes.is_empty());
}

/// Reports whether a store has received its first complete list.
fn has_synced<K>(store: &Store<K>) -> bool
where
    K: Resource + Clone + 'static,
    K::DynamicType: Eq + Hash + Clone,
{
    matches!(store.wait_until_ready().now_or_never(), Some(Ok(())))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::crd::CoordinationEnsemble;
    use crate::identity::GeneratedSecrets;
    use crate::observe::observe;
    use crate::observe::observed_state::{ObservedState, PlanState};
    use crate::runtime::reconcile::{self, ReconcileState};
    use crate::tests::mock::{ApiStatus, Fault, Mock};
    use crate::tests::{ensemble, operator};
    use crate::validate::validate;

    #[tokio::test]
    async fn deletion_of_a_foreign_object_is_noticed_within_seconds() {
        let mock = Mock::start().await;
        let cache = operator(&mock).await.cache;
        let key = |name: &str| ObjectKey { kind: ObjectKind::Service, name: name.to_owned() };
        let foreign = DynamicObject::new("taken", &ObjectKind::Service.resource());
        cache.remember("shop", &key("taken"), &Some(foreign.clone()));
        cache.remember("shop", &key("absent"), &None);
        assert_eq!(cache.get("shop", &key("taken")), Some(Some(foreign)));
        for (at, _) in cache.replies.lock().expect("nobody panicked").values_mut() {
            *at = at.checked_sub(FOREIGN_FOR * 2).expect("this machine runs for longer");
        }
        assert_eq!(cache.get("shop", &key("taken")), None);
        assert_eq!(cache.get("shop", &key("absent")), Some(None));
    }

    #[tokio::test]
    async fn node_list_is_cached_and_may_be_forbidden() {
        let mock = Mock::start().await;
        let client = mock.client();
        let uncached = ObjectReader::from(&client);
        let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {}});
        mock.put("/api/v1/nodes/a", node.clone());
        assert_eq!(uncached.count_nodes("").await, 1);

        mock.put("/api/v1/nodes/b", node);
        let cache = operator(&mock).await.cache;
        assert_eq!(cache.reader().count_nodes("").await, 2);

        mock.plant(
            "list",
            "/api/v1/nodes",
            Fault::Refuse(ApiStatus::new(403, "Forbidden", "no right on nodes")),
        );
        assert_eq!(uncached.count_nodes("").await, 0);
        assert_eq!(cache.reader().count_nodes("").await, 2);
    }

    #[tokio::test]
    async fn reconciling_an_idle_ensemble_makes_no_request() {
        let mock = Mock::start().await;
        let operator = operator(&mock).await;
        let resource = ensemble(&mock, json!({"replicas": 3}));
        reconcile::run(&operator, &resource, ReconcileState::default())
            .await
            .1
            .expect("the API server takes every object");

        let mut set =
            mock.object("/apis/apps/v1/namespaces/shop/statefulsets/zk").expect("the reconcile created it");
        mock.put(
            "/api/v1/namespaces/shop/pods/zk-0",
            json!({
                "apiVersion": "v1", "kind": "Pod", "spec": {"nodeName": "a", "containers": []},
                "metadata": set["spec"]["template"]["metadata"],
                "status": {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}]},
            }),
        );
        set["spec"]["replicas"] = json!(1);
        mock.put("/apis/apps/v1/namespaces/shop/statefulsets/zk", set);

        // The operator's own cache holds replies from before the identity was created.
        let clients = KubeClients::new(&mock.config()).expect("the configuration is complete");
        let cache = Cache::start(&clients);
        let desired = validate(&resource, &operator.defaults).expect("the spec is valid");
        let look = async |resource: &CoordinationEnsemble| -> ObservedState {
            let fresh = GeneratedSecrets::default();
            let observed = observe(cache.reader(), resource, &desired, PlanState::default(), fresh).await;
            observed.expect("the API server replies")
        };

        let mut cached = None;
        crate::wait::until_async("the stores fill", async || {
            mock.take_requests();
            cached = Some(look(&resource).await);
            mock.take_requests().is_empty()
        })
        .await;
        let live =
            observe(&operator.client, &resource, &desired, PlanState::default(), GeneratedSecrets::default())
                .await;
        assert_eq!(cached, Some(live.expect("the API server replies")));

        // A watch reports a change.
        mock.remove("/api/v1/namespaces/shop/pods/zk-0");
        let gone =
            crate::wait::until_async("the pod is gone", async || look(&resource).await.pods.is_empty());
        tokio::time::timeout(Duration::from_secs(50), gone).await.expect("the first watch reports it");
    }
}
