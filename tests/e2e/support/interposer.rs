//! A proxy between an operator and the API server that delays calls, or kills the operator right after a chosen write.
//!
//! In: a namespace, and the number of the write. Out: an operator process that dies at this write.
//!
//! Invariants:
//! * the operator sees only this namespace, so that several operators can run in parallel, each with its own lease;
//! * the chosen write has reached the API server, but the operator never receives the reply;
//! * renewals of the lease are not counted.
//!
//! See also: the scenarios that use this (`crashes`, `slow_api`).

use std::convert::Infallible;
use std::fs::File;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::support::cluster::tested_program;

/// The line that precedes the log of each operator.
const START_MARK: &str = "--- another operator starts";
/// The number of the fatal write for an operator that is not killed.
pub const NEVER: u32 = u32::MAX;
/// The Service of the cluster's DNS server, which this machine reaches, too.
const CLUSTER_DNS: &str = "10.215.0.10";

/// The proxy for the operators of one namespace. They run outside of the cluster.
pub struct Interposer {
    route: Arc<Route>,
    kubeconfig: PathBuf,
    /// `kubectl proxy`, which authenticates to the API server.
    _proxy: Child,
    _tasks: JoinSet<()>,
}

#[derive(Default)]
struct Writes {
    /// Writes of the current operator.
    done: AtomicU32,
    /// The number of the write at which it dies, from 1.
    fatal: AtomicU32,
    /// Notified when the fatal write is done.
    fatal_done: Notify,
}

impl Interposer {
    /// Starts the proxy, and writes the kubeconfig with which operators connect to it.
    pub async fn start(namespace: &str) -> anyhow::Result<Interposer> {
        let mut proxy = Command::new("kubectl")
            .args(["proxy", "--port=0"])
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("cannot start kubectl proxy")?;
        let mut lines = BufReader::new(proxy.stdout.take().context("stdout is not a pipe")?).lines();
        let line = lines.next_line().await?.context("kubectl proxy printed no address")?;
        let upstream = line.rsplit(' ').next().context("kubectl proxy printed no address")?.to_owned();
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let route = Arc::new(Route { upstream, namespace: namespace.to_owned(), ..Route::default() });
        let mut tasks = JoinSet::new();
        tasks.spawn(serve(listener, route.clone()));
        let kubeconfig =
            PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("{namespace}-{}.yaml", address.port()));
        let text = format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: it\n\
             clusters: [{{name: it, cluster: {{server: 'http://{address}'}}}}]\nusers: [{{name: it, user: {{}}}}]\n\
             contexts: [{{name: it, context: {{cluster: it, user: it, namespace: {namespace}}}}}]\n"
        );
        std::fs::write(&kubeconfig, text).context("cannot write the kubeconfig")?;
        Ok(Interposer { route, kubeconfig, _proxy: proxy, _tasks: tasks })
    }

    /// Delays each further call: half of the time before it reaches the API server, and half before the reply.
    pub fn set_delay(&self, delay: Duration) {
        self.route.delay_ms.store(delay.as_millis() as u64, Ordering::SeqCst);
    }

    /// Returns the operator's name in the lease, which differs between two proxies.
    pub fn identity(&self) -> String {
        self.kubeconfig.file_stem().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// Starts an operator that dies at its `fatal`-th write, from 1.
    pub fn operator(&self, fatal: u32) -> anyhow::Result<Child> {
        self.route.writes.done.store(0, Ordering::SeqCst);
        self.route.writes.fatal.store(fatal, Ordering::SeqCst);
        let log = self.kubeconfig.with_extension("log");
        let log =
            File::options().create(true).append(true).open(log).context("cannot open the operator's log")?;
        writeln!(&log, "{START_MARK}").context("cannot write the operator's log")?;
        // The names of members are known only to the cluster's DNS server.
        let resolver = self.kubeconfig.with_extension("resolv.conf");
        std::fs::write(&resolver, format!("nameserver {CLUSTER_DNS}\n"))
            .context("cannot write a resolv.conf")?;
        Command::new("unshare")
            .args(["--mount", "sh", "-c", "mount --bind \"$0\" /etc/resolv.conf && exec \"$@\""])
            .arg(&resolver)
            .arg(tested_program())
            .args([
                "operator",
                "--image",
                "quorate:dev",
                "--identity",
                &self.identity(),
                "--health-port",
                "0",
            ])
            // Several of these operators run at once on this machine, so they cannot all have the webhook's port.
            .args(["--lease-namespace", &self.route.namespace, "--webhook-port", "0"])
            .env("KUBECONFIG", &self.kubeconfig)
            .stdout(log)
            .kill_on_drop(true)
            .spawn()
            .context("cannot start the operator")
    }

    /// Returns whether the last operator has logged that it exits for the loss of its lease.
    pub fn has_lost_lease(&self) -> anyhow::Result<bool> {
        let log = std::fs::read_to_string(self.kubeconfig.with_extension("log"))
            .context("cannot read the operator's log")?;
        Ok(log.rsplit(START_MARK).next().is_some_and(|last| last.contains("lease lost; exiting")))
    }

    /// Waits for the fatal write, and kills the operator.
    pub async fn kill_at_fatal_write(&self, mut operator: Child) -> anyhow::Result<()> {
        self.route.writes.fatal_done.notified().await;
        operator.kill().await.context("cannot kill the operator")
    }
}

/// Where requests are forwarded to, and what is counted and changed on the way.
#[derive(Default)]
struct Route {
    /// The address of `kubectl proxy`.
    upstream: String,
    namespace: String,
    writes: Writes,
    delay_ms: AtomicU64,
}

async fn serve(listener: TcpListener, route: Arc<Route>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        let route = route.clone();
        connections.spawn(async move {
            let service = service_fn(|request| {
                let route = route.clone();
                async move { Ok::<_, Infallible>(handle(request, &route).await) }
            });
            let server = hyper::server::conn::http1::Builder::new();
            // The result is ignored, because killing the operator breaks its connections.
            drop(server.serve_connection(TokioIo::new(stream), service).await);
        });
    }
}

type Body = BoxBody<Bytes, hyper::Error>;

/// Forwards a request and counts writes. From the fatal write on, the operator gets no more replies to writes.
async fn handle(request: Request<Incoming>, route: &Route) -> Response<Body> {
    let writes = &route.writes;
    let is_write = request.method() != Method::GET && !request.uri().path().contains("/leases");
    let half = Duration::from_millis(route.delay_ms.load(Ordering::SeqCst)) / 2;
    sleep(half).await;
    let reply = forward(request, route).await;
    sleep(half).await;
    if is_write {
        let number = writes.done.fetch_add(1, Ordering::SeqCst) + 1;
        let fatal = writes.fatal.load(Ordering::SeqCst);
        if number >= fatal {
            if number == fatal {
                writes.fatal_done.notify_one();
            }
            // With a reply, the operator could continue before it is killed.
            return std::future::pending().await;
        }
    }
    reply.unwrap_or_else(|error| {
        let message: Full<Bytes> = Full::new(format!("{error:#}").into());
        let mut response = Response::new(message.map_err(|never| match never {}).boxed());
        *response.status_mut() = StatusCode::BAD_GATEWAY;
        response
    })
}

/// Returns the path with which a list or watch of all namespaces is limited to one. Other paths are not changed.
fn limit_to_namespace(uri: &Uri, namespace: &str) -> anyhow::Result<Uri> {
    let all = [
        "/apis/quorate.dev/v1alpha1/coordinationensembles",
        "/apis/quorate.dev/v1alpha1/coordinationtenants",
        "/apis/apps/v1/statefulsets",
        "/api/v1/pods",
    ];
    let Some((group, kind)) =
        all.iter().find(|path| **path == uri.path()).and_then(|path| path.rsplit_once('/'))
    else {
        return Ok(uri.clone());
    };
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    format!("{group}/namespaces/{namespace}/{kind}{query}")
        .parse()
        .context("cannot limit a path to one namespace")
}

async fn forward(request: Request<Incoming>, route: &Route) -> anyhow::Result<Response<Body>> {
    let stream = TcpStream::connect(&route.upstream).await.context("cannot connect to kubectl proxy")?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let (mut head, body) = request.into_parts();
    head.uri = limit_to_namespace(&head.uri, &route.namespace)?;
    let body = body.collect().await?.to_bytes();
    let mut forwarded = Request::from_parts(head, Full::new(body));
    forwarded.headers_mut().insert("host", route.upstream.parse()?);
    // The connection must outlive this function, since the reply may be a watch. It ends when the reply has been read.
    tokio::spawn(connection);
    Ok(sender.send_request(forwarded).await?.map(|body| body.boxed()))
}
