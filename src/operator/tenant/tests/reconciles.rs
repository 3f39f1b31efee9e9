//! Whole reconciles of tenants, with mocks of the API server and of a member.

mod listings;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::{Request, Response};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::*;
use crate::observe::member_report::tests::SAMPLE;
use crate::runtime::controller::ReconcileContext;
use crate::runtime::kube_clients::KubeClients;
use crate::runtime::{http_server, reconcile};
use crate::tenant::controller::{self, Outcome};
use crate::tenant::listing::TenantSource;
use crate::tenant::rotation::{FINISH, START};
use crate::tests::mock::{ApiStatus, Fault, Mock};
use crate::tests::{ENSEMBLE, ensemble, operator};
use crate::wait::until_async;

const TENANT: &str = "/apis/quorate.dev/v1alpha1/namespaces/shop/coordinationtenants/app";
const SECRET: &str = "/api/v1/namespaces/shop/secrets/app-zookeeper";
const USERS: &str = "/api/v1/namespaces/shop/secrets/zk-tenant-users";
const POD: &str = "/api/v1/namespaces/shop/pods/zk-0";

/// The ensemble `shop/zk` with one member, which has data at the default path of the tenant `old`.
struct Cluster {
    mock: Mock,
    context: ReconcileContext,
    clients: KubeClients,
    member: Arc<Mutex<TenantsReport>>,
    /// The `server.N` lines that the member reports besides its own.
    peers: Arc<Mutex<&'static str>>,
    _server: JoinSet<()>,
}

async fn reply(
    member: &Mutex<TenantsReport>,
    (document, peers): (&str, &str),
    request: Request<Incoming>,
) -> Response<Full<Bytes>> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    let mut member = member.lock().unwrap();
    let (code, reply) = match (head.method.as_str(), head.uri.path().rsplit('/').next().unwrap()) {
        (_, "member") => {
            let mut report: Value = serde_json::from_str(document).unwrap();
            (report["ensembleId"], report["fence"]) = (Value::Null, json!({}));
            report["config"]["content"] = json!(format!("server.1=a:2888:3888:participant;2181\n{peers}"));
            (200, report)
        }
        _ if !head.headers.contains_key("authorization") => (401, json!({})),
        ("GET", "dump") => {
            (200, json!({"session_id_to_ephemeral_paths": {"26": ["/tenants/shop/app/lock"]}}))
        }
        ("GET", _) => (200, json!(*member)),
        ("PUT", name) => match serde_json::from_slice::<TenantChange>(&body).unwrap() {
            change if name == "shop_old" && !change.adopts_data => {
                (409, json!({"error": "/tenants/shop/old exists already"}))
            }
            change => {
                put_entry(&mut member.tenants, name, &change);
                (200, json!({}))
            }
        },
        (_, name) => {
            member.tenants.retain(|entry| entry.name != name);
            (200, json!({}))
        }
    };
    Response::builder().status(code).body(reply.to_string().into()).unwrap()
}

fn manifest() -> Value {
    yaml(
        "{apiVersion: quorate.dev/v1alpha1, kind: CoordinationTenant, spec: {ensemble: {name: zk}, whenDeleted: Delete}}",
    )
}

fn edit(mock: &Mock, path: &str, patch: &str) {
    let mut object = mock.object(path).unwrap();
    merge(&mut object, &yaml(patch));
    mock.put(path, object);
}

fn reason(mock: &Mock, path: &str) -> Value {
    mock.object(path).unwrap()["status"]["conditions"][0]["reason"].clone()
}

fn forbid(mock: &Mock, verb: &str, path: &str) {
    mock.plant(verb, path, Fault::Refuse(ApiStatus::new(403, "Forbidden", "no role allows it")));
}

impl Cluster {
    async fn start() -> Cluster {
        Cluster::with_report(SAMPLE.to_owned()).await
    }

    async fn with_report(document: String) -> Cluster {
        let mock = Mock::start().await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let ports = json!({"admin": listener.local_addr().unwrap().port()});
        let spec = json!({"replicas": 1, "tenants": {"enabled": true}, "network": {"ports": ports}});
        let (context, resource) = (operator(&mock).await, ensemble(&mock, spec));
        for _ in 0..3 {
            reconcile::run(&context, &resource, reconcile::ReconcileState::default()).await.1.unwrap();
        }

        let labels = "{quorate.dev/ensemble: zk, quorate.dev/pool: voters}";
        let port = json!({"name": crate::render::SECURE_CLIENT, "containerPort": 2281});
        let pod = json!({"containers": [{"name": "server", "ports": [port]}]});
        let set = mock.object("/apis/apps/v1/namespaces/shop/statefulsets/zk").unwrap();
        let annotations = &set["spec"]["template"]["metadata"]["annotations"];
        mock.put(
            POD,
            yaml(&format!(
                "{{apiVersion: v1, kind: Pod, metadata: {{labels: {labels}, annotations: {annotations}}}, \
                 spec: {pod}, status: {{podIP: 127.0.0.1}}}}"
            )),
        );
        until_async("the cache has the pod", async || {
            !context.cache.reader().pods("shop", crate::render::ENSEMBLE, "zk").await.unwrap().is_empty()
        })
        .await;

        let (member, mut server) = (Arc::new(Mutex::default()), JoinSet::new());
        let peers = Arc::new(Mutex::new(""));
        let shared = (member.clone(), peers.clone());
        server.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let peers = *shared.1.lock().unwrap();
                let _ =
                    http_server::serve(stream, |request| reply(&shared.0, (&document, peers), request)).await;
            }
        });
        let clients = KubeClients::new(&mock.config()).unwrap();
        Cluster { mock, context, clients, member, peers, _server: server }
    }

    async fn with_tenant() -> Cluster {
        let cluster = Cluster::start().await;
        cluster.mock.put(TENANT, manifest());
        for _ in 0..3 {
            cluster.reconcile().await;
        }
        cluster
    }

    /// Reconciles once. The member gets the current logins only if its pod was annotated.
    async fn reconcile(&self) -> Outcome {
        let key = EnsembleKey { namespace: "shop".to_owned(), name: "zk".to_owned() };
        let (pod, source) = (self.mock.object(POD), TenantSource::default());
        let outcome = controller::reconcile(&self.context, &self.clients, &source, &key).await.unwrap();
        if self.mock.object(POD) != pod {
            let users = self.mock.object(USERS).map(|users| serde_json::from_value(users).unwrap());
            let mut member = self.member.lock().unwrap();
            *member = member_report(&member.tenants, users.as_ref());
        }
        outcome
    }
}

#[tokio::test]
async fn tenant_gets_ready_then_causes_no_write_until_its_deletion() {
    let cluster = Cluster::start().await;
    let mock = &cluster.mock;
    mock.put(TENANT, manifest());
    for expected in ["LoginPending", "LoginPending", "LoginWorks"] {
        cluster.reconcile().await;
        assert_eq!(reason(mock, TENANT), expected, "{:?}", mock.object(TENANT));
        assert_eq!(mock.object(SECRET).is_some(), expected == "LoginWorks");
    }
    let data = &mock.object(SECRET).unwrap()["data"];
    assert_eq!(data["password"], mock.object(USERS).unwrap()["data"]["shop_app"]);
    assert!(data[TRUST_STORE].is_string(), "{data}");

    mock.take_requests();
    assert_eq!(cluster.reconcile().await, Outcome::Settled);
    forbid(mock, "list", "coordinationtenants");
    assert_eq!(cluster.reconcile().await, Outcome::Pending);
    for request in mock.take_requests() {
        assert!(["get", "list", "watch"].contains(&request.verb.as_str()), "{request:?}");
    }
    mock.heal();

    let finalizers = || mock.object(TENANT).unwrap()["metadata"]["finalizers"].clone();
    edit(mock, TENANT, "metadata: {deletionTimestamp: '2026-01-01T00:00:00Z'}");
    forbid(mock, "patch", USERS);
    cluster.reconcile().await;
    assert_eq!((reason(mock, TENANT), finalizers()), (json!("WriteFailed"), json!([FINALIZER])));
    mock.heal();
    cluster.reconcile().await;
    assert_eq!(finalizers(), json!([]));
    assert_eq!(*cluster.member.lock().unwrap(), member_report(&[], None));
    mock.remove(TENANT);
    assert_eq!(cluster.reconcile().await, Outcome::Unused);
}

#[tokio::test]
async fn existing_data_needs_a_grant() {
    let cluster = Cluster::start().await;
    let (mock, tenant) = (&cluster.mock, TENANT.replace("/app", "/old"));
    mock.put(&tenant, manifest());
    for _ in 0..2 {
        cluster.reconcile().await;
        assert_eq!((reason(mock, &tenant), mock.object(USERS)), (json!("PathHasData"), None));
    }
    edit(mock, ENSEMBLE, "spec: {tenants: {namespaces: [{name: shop, paths: [/tenants/shop/old]}]}}");
    cluster.reconcile().await;
    assert_eq!(reason(mock, &tenant), "LoginPending");
}

#[tokio::test]
async fn controller_starts_once_it_has_its_rights() {
    let mock = Mock::start().await;
    let context = Arc::new(operator(&mock).await);
    let clients =
        KubeClients { namespaces: vec!["shop".to_owned()], ..KubeClients::new(&mock.config()).unwrap() };
    let unwatched = TENANT.replace("/shop/", "/bank/");
    mock.put(TENANT, manifest());
    mock.put(&unwatched, manifest());
    forbid(&mock, "*", "coordinationtenants");

    let mut tasks = JoinSet::new();
    tasks.spawn(controller::run(context, clients));
    until_async("the tenants are requested", async || {
        mock.take_requests().iter().any(|request| request.path.contains("coordinationtenants"))
    })
    .await;
    mock.heal();
    let served = until_async("the tenant is served", async || reason(&mock, TENANT) == "EnsembleNotFound");
    tokio::time::timeout(Duration::from_secs(25), served).await.expect("it is served before the next resync");
    assert_eq!(reason(&mock, &unwatched), Value::Null);
}

#[tokio::test]
async fn metric_follows_the_watched_tenants() {
    let mock = Mock::start().await;
    let context = Arc::new(operator(&mock).await);
    mock.put(TENANT, manifest());
    edit(&mock, TENANT, "status: {path: /shop}");

    let mut tasks = JoinSet::new();
    tasks.spawn(controller::run(context.clone(), KubeClients::new(&mock.config()).unwrap()));
    let is_locked_out = || context.health.metrics().iter().any(|it| it.name() == "quorate_tenant_locked_out");
    until_async("the tenant without its ensemble is locked out", async || is_locked_out()).await;
    mock.remove(TENANT);
    until_async("the deleted tenant has no metric", async || !is_locked_out()).await;
}

#[tokio::test]
async fn refused_writes_cause_one_event_and_leave_the_status_again() {
    let cluster = Cluster::start().await;
    let mock = &cluster.mock;
    mock.put(TENANT, manifest());
    edit(mock, TENANT, "spec: {quota: {bytes: 1Ki}}");
    for _ in 0..3 {
        cluster.reconcile().await;
    }

    for (bytes, refusals, is_refused) in [(900, 1, true), (910, 2, true), (10, 2, false)] {
        if let Some(entry) = cluster.member.lock().unwrap().tenants.first_mut() {
            (entry.bytes, entry.quota_refusals) = (bytes, refusals);
        }
        edit(mock, TENANT, "status: {usage: {lastUpdateTime: null}}");
        cluster.reconcile().await;
        let usage = &mock.object(TENANT).unwrap()["status"]["usage"];
        assert_eq!((&usage["bytes"], usage["lastRefusalTime"].is_string()), (&json!(bytes), is_refused));
    }
    let objects = mock.paths().into_iter().filter_map(|path| mock.object(&path));
    let events: Vec<_> = objects.filter(|event| event["reason"] == "WritesRefused").collect();
    assert!(matches!(&events[..], [event] if event["series"].is_null()), "{events:?}");
}

#[tokio::test]
async fn tenant_is_not_admitted_to_members_that_are_too_old() {
    let cluster = Cluster::with_report(SAMPLE.replace(r#""conditions": [],"#, "")).await;
    cluster.mock.put(TENANT, manifest());
    cluster.reconcile().await;
    let status = cluster.mock.object(TENANT).unwrap()["status"].to_string();
    assert!(status.contains("the ensemble is older than 0.6.0"), "{status}");
}

#[tokio::test]
async fn unknown_field_of_the_ensemble_holds_tenants_until_the_annotation_names_it() {
    let cluster = Cluster::with_tenant().await;
    for (patch, expected) in [
        ("spec: {audit: true}", "UnknownFeatures"),
        ("spec: {replicas: -1}", "UnknownFeatures"),
        (
            "{spec: {replicas: 1}, metadata: {annotations: {quorate.dev/ignore-unknown: spec.audit}}}",
            "LoginWorks",
        ),
    ] {
        edit(&cluster.mock, ENSEMBLE, patch);
        cluster.reconcile().await;
        assert_eq!(reason(&cluster.mock, TENANT), expected, "{patch}");
    }
}

#[tokio::test]
async fn existing_logins_get_the_label_of_the_ensemble() {
    let cluster = Cluster::with_tenant().await;
    edit(&cluster.mock, USERS, "metadata: {labels: null}");
    cluster.reconcile().await;
    assert_eq!(cluster.mock.object(USERS).unwrap()["metadata"]["labels"]["quorate.dev/ensemble"], "zk");
}

#[tokio::test]
async fn secret_with_the_logins_follows_the_labels_of_the_spec() {
    let cluster = Cluster::with_tenant().await;
    for (labels, expected) in [("{team: a}", json!("a")), ("null", Value::Null)] {
        edit(&cluster.mock, ENSEMBLE, &format!("spec: {{secrets: {{labels: {labels}}}}}"));
        cluster.reconcile().await;
        assert_eq!(cluster.mock.object(USERS).unwrap()["metadata"]["labels"]["team"], expected);
    }
}

#[tokio::test]
async fn move_causes_one_event() {
    let cluster = Cluster::with_tenant().await;
    let mock = &cluster.mock;
    edit(mock, TENANT, "status: {ensemble: shop/old}");
    cluster.reconcile().await;
    let objects = mock.paths().into_iter().filter_map(|path| mock.object(&path));
    let events: Vec<_> = objects.filter(|event| event["reason"] == "Moved").collect();
    assert!(matches!(&events[..], [event] if event.to_string().contains("shop/old")), "{events:?}");
}

#[tokio::test]
async fn move_waits_for_the_pods_of_a_deleted_ensemble_and_clears_its_record() {
    let cluster = Cluster::with_tenant().await;
    let (mock, orphan) = (&cluster.mock, POD.replace("zk-0", "old-0"));
    let status = || mock.object(TENANT).unwrap()["status"].clone();
    let wait_for_pods = async |count: usize| {
        let pods = async || cluster.context.cache.reader().pods("shop", crate::render::ENSEMBLE, "old").await;
        until_async("the cache has the pods", async || pods().await.unwrap().len() == count).await;
    };
    let labels = "{quorate.dev/ensemble: old, quorate.dev/pool: voters}";
    mock.put(&orphan, yaml(&format!("{{apiVersion: v1, kind: Pod, metadata: {{labels: {labels}}}}}")));
    wait_for_pods(1).await;
    edit(mock, TENANT, "status: {ensemble: shop/old}");
    mock.remove(SECRET);

    for expected in ["Moving", "MoveBlocked"] {
        assert_eq!((cluster.reconcile().await, reason(mock, TENANT)), (Outcome::Moving, json!(expected)));
    }
    assert!(status().to_string().contains("is deleted, but old-0 may still serve"), "{}", status());

    mock.remove(&orphan);
    wait_for_pods(0).await;
    cluster.reconcile().await;
    assert!(status()["pendingMove"]["waitUntil"].is_string(), "{}", status());
    edit(mock, TENANT, "status: {pendingMove: {waitUntil: '2020-01-01T00:00:00Z'}}");
    cluster.reconcile().await;
    assert_eq!((&status()["pendingMove"]["switching"], mock.object(SECRET)), (&json!(true), None));

    cluster.reconcile().await;
    assert_eq!((&status()["ensemble"], &status()["pendingMove"]), (&json!("shop/zk"), &Value::Null));
    assert!(mock.object(SECRET).is_some());
}

#[tokio::test]
async fn old_ensemble_revokes_the_login_and_lists_its_ephemeral_nodes_after_the_wait() {
    let cluster = Cluster::with_tenant().await;
    let mock = &cluster.mock;
    edit(mock, TENANT, "spec: {ensemble: {name: new}}");
    cluster.reconcile().await;
    assert!(cluster.member.lock().unwrap().logins.contains_key("shop_app"));

    let generation = mock.object(TENANT).unwrap()["metadata"]["generation"].clone();
    let record = "{to: shop/new, waitUntil: '2020-01-01T00:00:00Z'}";
    edit(mock, TENANT, &format!("status: {{observedGeneration: {generation}, pendingMove: {record}}}"));
    cluster.reconcile().await;

    let tenants = [serde_json::from_value(mock.object(TENANT).unwrap()).unwrap()];
    let read = crate::tenant::old_ensemble::read_all(&cluster.context, &cluster.clients, &tenants).await;
    let old = read.into_values().next().unwrap();
    let OldMembers::Serving { replies, ephemerals } = old.members else { panic!("the member replies") };
    assert!(old.users.is_empty() && !replies.entries.iter().any(is_open));
    assert_eq!(ephemerals, Ok([(26, vec!["/tenants/shop/app/lock".to_owned()])].into()));
}

#[tokio::test]
async fn served_tenant_adopts_its_default_path_after_the_loss_of_its_entry() {
    let cluster = Cluster::start().await;
    let (mock, tenant) = (&cluster.mock, TENANT.replace("/app", "/old"));
    mock.put(&tenant, manifest());
    for (served_by, expected) in [("shop/other", "PathHasData"), ("shop/zk", "LoginPending")] {
        edit(mock, &tenant, &format!("status: {{ensemble: {served_by}}}"));
        cluster.reconcile().await;
        assert_eq!(reason(mock, &tenant), expected);
    }
}

impl Cluster {
    /// Reconciles until a step of a rotation has had its effect. Returns the reason and message of `Rotating`.
    async fn rotate(&self) -> String {
        for _ in 0..4 {
            self.reconcile().await;
        }
        let condition = &self.mock.object(TENANT).unwrap()["status"]["conditions"][3];
        ["reason", "message"].map(|field| condition[field].as_str().unwrap()).join(": ")
    }

    /// Annotates the tenant as the message of `Rotating` says.
    fn finish(&self, message: &str) {
        let (_, id) = message.split_once(&format!("{FINISH}=")).unwrap();
        edit(&self.mock, TENANT, &format!("metadata: {{annotations: {{{FINISH}: '{id}'}}}}"));
    }

    /// Lets the time pass in which the kubelets update their mounts.
    fn backdate_secret_change(&self) {
        edit(&self.mock, TENANT, "status: {rotation: {secretChangeTime: '2020-01-01T00:00:00Z'}}");
    }

    fn count_old_connections(&self, count: u64) {
        let mut member = self.member.lock().unwrap();
        member.rotations.get_mut("shop_app").unwrap().old_password_connections = count;
    }
}

#[tokio::test]
async fn rotation_waits_for_every_pod_and_member_and_clears_its_count() {
    let cluster = Cluster::with_tenant().await;
    let (mock, down) = (&cluster.mock, POD.replace("zk-0", "zk-1"));
    let data = |path: &str| mock.object(path).unwrap()["data"].clone();
    let count = || mock.object(TENANT).unwrap()["status"]["rotation"]["oldPasswordConnections"].clone();
    let wait_for_pods = async |count: usize| {
        let pods = async || cluster.context.cache.reader().pods("shop", crate::render::ENSEMBLE, "zk").await;
        until_async("the cache has the pods", async || pods().await.unwrap().len() == count).await;
    };
    let (before, pod) = (data(SECRET), mock.object(POD).unwrap());
    let metadata = json!({"labels": pod["metadata"]["labels"]});
    mock.put(&down, json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": pod["spec"]}));
    wait_for_pods(2).await;

    edit(mock, TENANT, &format!("metadata: {{annotations: {{{START}: first}}}}"));
    let status = cluster.rotate().await;
    assert!(status.starts_with("Starting") && status.contains("zk-1 is being restarted, added"), "{status}");
    assert_eq!(data(SECRET), before);

    mock.remove(&down);
    wait_for_pods(1).await;
    *cluster.peers.lock().unwrap() =
        "server.3=c:2888:3888:observer;2181\nserver.200=d:2888:3888:observer;2181";
    let status = cluster.rotate().await;
    assert!(status.contains("zk-2 is being") && status.contains("server 200 is down"), "{status}");
    assert_eq!(data(SECRET), before);

    *cluster.peers.lock().unwrap() = "";
    cluster.finish(&cluster.rotate().await);
    cluster.backdate_secret_change();
    cluster.count_old_connections(2);
    assert!(cluster.rotate().await.starts_with("FinishHeldBack"));
    assert_eq!((count(), &data(USERS)["shop_app"]), (json!(2), &before["password"]));

    cluster.count_old_connections(0);
    assert!(cluster.rotate().await.starts_with("Finished"));
    assert_eq!((count(), data(USERS)), (Value::Null, json!({"shop_app": data(SECRET)["password"]})));
    assert_ne!(data(SECRET)["password"], before["password"]);
    assert_eq!(cluster.reconcile().await, Outcome::Settled);
}

#[tokio::test]
async fn finish_does_not_trust_a_cached_secret() {
    let cluster = Cluster::with_tenant().await;
    let mock = &cluster.mock;
    let old = mock.object(SECRET).unwrap()["data"]["password"].clone();
    edit(mock, TENANT, &format!("metadata: {{annotations: {{{START}: first}}}}"));
    cluster.finish(&cluster.rotate().await);
    cluster.backdate_secret_change();

    edit(mock, SECRET, &format!("data: {{password: {old}}}"));
    cluster.reconcile().await;
    assert_eq!(mock.object(USERS).unwrap()["data"]["shop_app"], old);
}

#[tokio::test]
async fn crd_that_drops_the_record_holds_the_finish_back() {
    let cluster = Cluster::with_tenant().await;
    let mock = &cluster.mock;
    mock.plant("patch", "coordinationtenants", Fault::Drop(vec!["/status/rotation".to_owned()]));
    edit(mock, TENANT, &format!("metadata: {{annotations: {{{START}: first}}}}"));
    cluster.finish(&cluster.rotate().await);
    let status = cluster.rotate().await;
    assert!(status.starts_with("FinishHeldBack") && status.contains("update the CRDs"), "{status}");

    mock.heal();
    cluster.rotate().await;
    cluster.backdate_secret_change();
    assert!(cluster.rotate().await.starts_with("Finished"));
}
