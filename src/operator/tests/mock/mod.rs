//! An API server for unit tests: real HTTP on the loopback device, objects in memory.
//!
//! In: the requests of a [`kube::Client`], and faults injected by a test. Out: replies like those of Kubernetes, and a
//! record of every request.
//!
//! Invariants:
//! * a write without a change keeps the `resourceVersion`, and only a change outside metadata and status
//!   increases the generation;
//! * no controller runs: the test itself stores pods, PVCs and statuses.
//!
//! See also: objects and the rules for writing them (`store`), merging (`merge`).

pub mod merge;
mod store;
mod target;

use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard};

use futures_util::stream::{self, StreamExt as _};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use kube::{Client, Config};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::watch;

pub use store::ApiStatus;
use store::{Store, Write};
pub use target::Target;

type Body = UnsyncBoxBody<Bytes, Infallible>;

/// The mocked API server. Clones share their state.
#[derive(Clone)]
pub struct Mock {
    state: Arc<Mutex<State>>,
    /// The newest `resourceVersion`, which wakes up watches.
    version: watch::Sender<u64>,
    address: std::net::SocketAddr,
}

struct State {
    store: Store,
    requests: Vec<RecordedRequest>,
    faults: Vec<(String, String, Fault)>,
    groups: Vec<String>,
    /// Minor version of Kubernetes.
    minor: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedRequest {
    /// Verb as in the rules of a role: get, list, watch, create, update, patch or delete.
    pub verb: String,
    /// Path without the query.
    pub path: String,
}

/// An injected fault of a request.
#[derive(Clone, Debug)]
pub enum Fault {
    /// Rejects the request with this Status.
    Refuse(ApiStatus),
    /// Never replies, and changes nothing.
    Hang,
    /// Handles the request only after this time.
    Delay(std::time::Duration),
    /// Drops the fields at these JSON pointers from a write, as an older CRD does.
    Drop(Vec<String>),
    /// Adds these fields to a write, as admission does.
    Add(Value),
}

impl Mock {
    /// Starts a server that lives as long as the test's runtime.
    pub async fn start() -> Mock {
        let listener =
            TcpListener::bind(("127.0.0.1", 0)).await.expect("the loopback device has a free port");
        let minor = "30+".to_owned();
        let state =
            State { store: Store::default(), requests: vec![], faults: vec![], groups: vec![], minor };
        let mock = Mock {
            state: Arc::new(Mutex::new(state)),
            version: watch::Sender::new(0),
            address: listener.local_addr().expect("a bound socket has an address"),
        };

        let server = mock.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let server = server.clone();
                tokio::spawn(async move {
                    let service = service_fn(|request| server.clone().reply(request));
                    let connection = hyper::server::conn::http1::Builder::new();
                    // A client may disconnect, for example after a timeout.
                    drop(connection.serve_connection(TokioIo::new(stream), service).await);
                });
            }
        });
        mock
    }

    /// Returns the configuration of a client with the default namespace `quorate-system`.
    pub fn config(&self) -> Config {
        let mut config =
            Config::new(format!("http://{}", self.address).parse().expect("an address is a URL"));
        config.default_namespace = "quorate-system".to_owned();
        // The test gets an error at once, not after kube's silent retries.
        config.default_retry = false;
        config
    }

    /// Returns a client of this server.
    pub fn client(&self) -> Client {
        Client::try_from(self.config()).expect("the configuration is complete")
    }

    /// Stores an object with its status, as another client would. Returns the stored object. `path` is for example
    /// `/api/v1/namespaces/n/pods/p`.
    pub fn put(&self, path: &str, object: Value) -> Value {
        let target = Target::parse(path);
        let stored = self.lock().store.put(&target, object);
        self.announce();
        stored
    }

    /// Returns the object at this path.
    pub fn object(&self, path: &str) -> Option<Value> {
        self.lock().store.get(&Target::parse(path)).cloned()
    }

    /// Returns the paths of all objects.
    pub fn paths(&self) -> Vec<String> {
        self.lock().store.paths()
    }

    /// Removes an object, as another client would.
    pub fn remove(&self, path: &str) {
        self.lock().store.remove(&Target::parse(path));
        self.announce();
    }

    /// Returns all requests since the last call.
    pub fn take_requests(&self) -> Vec<RecordedRequest> {
        std::mem::take(&mut self.lock().requests)
    }

    /// Injects a fault for a verb (`*` for all) and every path, with its query, that contains this text. It lasts until [`Mock::heal`].
    pub fn plant(&self, verb: &str, path: &str, fault: Fault) {
        self.lock().faults.push((verb.to_owned(), path.to_owned(), fault));
    }

    /// Removes all faults. Requests that hang already continue to hang.
    pub fn heal(&self) {
        self.lock().faults.clear();
    }

    /// Sets the API groups, such as `security.openshift.io`.
    pub fn set_groups(&self, groups: &[&str]) {
        self.lock().groups = groups.iter().map(|group| (*group).to_owned()).collect();
    }

    /// Sets the version to Kubernetes 1.`minor`.
    pub fn set_minor(&self, minor: &str) {
        minor.clone_into(&mut self.lock().minor);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no test panics while it holds the lock")
    }

    fn announce(&self) {
        let version = self.lock().store.version();
        self.version.send_replace(version);
    }

    async fn reply(self, request: Request<Incoming>) -> Result<Response<Body>, Infallible> {
        let (head, body) = request.into_parts();
        let target = Target::parse(head.uri.path());
        let query = target::query(head.uri.query().unwrap_or_default());
        let verb = target.verb(&head.method, &query);
        let seen = RecordedRequest { verb: verb.to_owned(), path: head.uri.path().to_owned() };
        self.lock().requests.push(seen.clone());

        let url = head.uri.to_string();
        let is_meant = |(verb, path, _): &&(String, String, Fault)| {
            (verb == "*" || *verb == seen.verb) && url.contains(path.as_str())
        };
        let faults: Vec<Fault> =
            self.lock().faults.iter().filter(is_meant).map(|(_, _, fault)| fault.clone()).collect();
        let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
        let mut body: Value = serde_json::from_slice(&body).unwrap_or_default();
        for fault in faults {
            match fault {
                Fault::Refuse(refusal) => return Ok(refuse(&refusal)),
                Fault::Hang => std::future::pending().await,
                Fault::Delay(time) => tokio::time::sleep(time).await,
                Fault::Drop(pointers) => {
                    pointers.iter().for_each(|pointer| merge::remove(&mut body, pointer))
                }
                Fault::Add(fields) => merge::merge(&mut body, &fields),
            }
        }

        let accept = head.headers.get("accept").and_then(|accept| accept.to_str().ok()).unwrap_or_default();
        let shape = if accept.contains("as=PartialObjectMetadata") { Shape::Metadata } else { Shape::Whole };
        let selector = query.get("labelSelector").cloned().unwrap_or_default();
        if verb == "watch" {
            return Ok(self.watch(target, selector, query.get("resourceVersion"), shape));
        }
        if let Some(reply) = self.discovery(&target) {
            return Ok(answer(StatusCode::OK, &reply));
        }

        let write = match head.headers.get("content-type").and_then(|kind| kind.to_str().ok()) {
            Some("application/apply-patch+yaml") => {
                Write::Apply { manager: query.get("fieldManager").cloned().unwrap_or_default() }
            }
            _ => Write::Merge,
        };
        let outcome = {
            let store = &mut self.lock().store;
            match head.method {
                Method::GET if target.name.is_none() => Ok(store.list(&target, &selector, |o| shape.of(o))),
                Method::GET => store.read(&target).map(|object| shape.of(object)),
                Method::POST if target.subresource.as_deref() == Some("eviction") => {
                    store.evict(&target, &body, query.get("dryRun").map(String::as_str))
                }
                Method::POST => store.create(&target, body),
                Method::PUT => store.replace(&target, body),
                Method::PATCH => store.patch(&target, &body, &write),
                Method::DELETE => store.delete(&target, &body),
                _ => Err(ApiStatus::new(405, "MethodNotAllowed", "the server does not allow this method")),
            }
        };

        self.announce();
        let created = if head.method == Method::POST { StatusCode::CREATED } else { StatusCode::OK };
        Ok(outcome.map_or_else(|refusal| refuse(&refusal), |object| answer(created, &object)))
    }

    fn discovery(&self, target: &Target) -> Option<Value> {
        match target.path.as_str() {
            "/apis" => {
                let groups = self.lock().groups.clone();
                let group = |name: &String| {
                    let version = json!({"groupVersion": format!("{name}/v1"), "version": "v1"});
                    json!({"name": name, "versions": [version], "preferredVersion": version})
                };
                let groups: Vec<Value> = groups.iter().map(group).collect();
                Some(json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups}))
            }
            "/version" => Some(json!({
                "major": "1", "minor": self.lock().minor.clone(), "gitVersion": "v1.30.2", "gitCommit": "", "gitTreeState": "clean",
                "buildDate": "", "goVersion": "", "compiler": "", "platform": "",
            })),
            _ => None,
        }
    }

    /// Streams the events after a version until the client disconnects.
    fn watch(&self, target: Target, selector: String, from: Option<&String>, shape: Shape) -> Response<Body> {
        let from: u64 = from.and_then(|version| version.parse().ok()).unwrap_or(0);
        let state = (self.clone(), self.version.subscribe(), from);
        let events = stream::unfold(state, move |(mock, mut versions, from)| {
            let (target, selector) = (target.clone(), selector.clone());
            async move {
                loop {
                    let newest = *versions.borrow_and_update();
                    let events = mock.lock().store.events(&target, &selector, from, |o| shape.of(o));
                    if !events.is_empty() {
                        let lines: String = events.iter().map(|event| format!("{event}\n")).collect();
                        return Some((lines, (mock, versions, newest)));
                    }
                    versions.changed().await.ok()?;
                }
            }
        });
        let frames = events.map(|lines| Ok::<_, Infallible>(Frame::data(Bytes::from(lines))));
        Response::new(StreamBody::new(frames).boxed_unsync())
    }
}

/// The part of an object that a client requests.
#[derive(Clone, Copy)]
enum Shape {
    Whole,
    Metadata,
}

impl Shape {
    fn of(self, object: &Value) -> Value {
        match self {
            Shape::Whole => object.clone(),
            Shape::Metadata => json!({
                "apiVersion": "meta.k8s.io/v1",
                "kind": "PartialObjectMetadata",
                "metadata": object["metadata"],
            }),
        }
    }
}

fn answer(status: StatusCode, body: &Value) -> Response<Body> {
    let body = Full::new(Bytes::from(body.to_string())).boxed_unsync();
    let reply = Response::builder().status(status).header("content-type", "application/json");
    reply.body(body).expect("status and headers are valid")
}

fn refuse(refusal: &ApiStatus) -> Response<Body> {
    let status = StatusCode::from_u16(refusal.code).expect("a test plants a valid status code");
    answer(status, &refusal.to_json())
}

#[cfg(test)]
mod tests;
