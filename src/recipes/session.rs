//! A session, and the requests that the recipes repeat after a lost connection.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, try_join_all};
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};
use zookeeper_client::{self as zk, Acl, Acls, Client, CreateMode, CreateOptions, OneshotWatcher, Stat};

use crate::error::{Error, Result, unless};
use crate::session_builder::SessionBuilder;
use quorate_client::transport::watch_data;

/// The longest wait for an unresponsive server. It suits the 40 s that servers grant at most by default.
const CONNECTION_TIMEOUT_MAX: Duration = Duration::from_secs(5);
/// Delay before a request is repeated that was throttled or has failed on its connection.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// How long [`Session::close`] waits for the server.
const CLOSE_WAIT: Duration = Duration::from_secs(2);

type Connect = dyn Fn() -> BoxFuture<'static, Result<Client, zk::Error>> + Send + Sync;

/// A session with an ensemble. Clones share it, and it is closed when the last clone, recipe and guard is dropped.
#[derive(Clone)]
pub struct Session {
    pub(crate) client: Client,
    /// For the tasks that outlive a dropped future or guard.
    pub(crate) runtime: Handle,
    connect: Arc<Connect>,
    /// The ACL of new nodes; `None` opens them to all.
    acl: Option<Arc<[Acl]>>,
    on_throttled: fn(&str),
    on_connection_loss: fn(&str),
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Session").field(&self.client.session_id()).finish()
    }
}

impl Session {
    /// Opens a session with a timeout of 15 s. `servers` is `host:port,…[/chroot]`.
    pub async fn connect(servers: &str) -> Result<Session> {
        Session::builder(servers).connect().await
    }

    /// Like [`Session::connect`], with a choice of the timeout, TLS and credentials.
    pub fn builder(servers: &str) -> SessionBuilder {
        SessionBuilder::new(servers)
    }

    /// Returns a connector for [`Session::connect_with`]. It gives up on an unresponsive server early enough to try it
    /// a second time, and then another one, before [`Guard::lost`](crate::Guard::lost) resolves.
    pub fn connector(session_timeout: Duration) -> zk::Connector {
        Client::connector()
            .with_session_timeout(session_timeout)
            .with_connection_timeout(connection_timeout(session_timeout))
    }

    /// Opens a session with a function that chooses its timeout, TLS and credentials. [`Session::renew`] calls it
    /// again.
    ///
    /// Prefer [`Session::builder`]. A client that you connect yourself pauses ever longer during an outage, and where SASL
    /// is required, it fails when it reconnects with a watch.
    pub async fn connect_with<F>(connect: impl Fn() -> F + Send + Sync + 'static) -> Result<Session>
    where
        F: Future<Output = Result<Client, zk::Error>> + Send + 'static,
    {
        let client = connect().await.map_err(Error::Connect)?;
        let connect = Arc::new(move || connect().boxed());
        Ok(Session {
            client,
            runtime: Handle::current(),
            connect,
            acl: None,
            on_throttled: |_| {},
            on_connection_loss: |_| {},
        })
    }

    /// Sets the ACL of the nodes that recipes create. Without it, they are open to all.
    pub fn with_acl(self, acl: &[Acl]) -> Session {
        Session { acl: Some(acl.into()), ..self }
    }

    /// Sets a function that gets the path of each throttled request: a disk is full, or the tree is at its memory limit.
    /// Recipes repeat such a request until it succeeds.
    pub fn with_throttle_listener(self, on_throttled: fn(&str)) -> Session {
        Session { on_throttled, ..self }
    }

    /// Sets a function that gets the path of each request whose connection is lost. Recipes repeat such a request. If that
    /// keeps happening, the server may have no room even for the writes of locks, which it refuses in this way.
    pub fn with_connection_loss_listener(self, on_connection_loss: fn(&str)) -> Session {
        Session { on_connection_loss, ..self }
    }

    /// Opens another session with the same settings.
    pub async fn renew(&self) -> Result<Session> {
        Ok(Session { client: (self.connect)().await.map_err(Error::Connect)?, ..self.clone() })
    }

    /// Returns the client, for requests of your own.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the id of the session.
    pub fn id(&self) -> i64 {
        self.client.session_id().0
    }

    /// Drops this clone, and waits up to 2 s until the session is closed. A program that ends without this may keep its
    /// locks until the session expires.
    pub async fn close(self) {
        let mut states = self.client.state_watcher();
        drop(self);
        let closed = async {
            while !states.state().is_terminated() {
                states.changed().await;
            }
        };
        let _ = timeout(CLOSE_WAIT, closed).await;
    }

    /// Converts the outcome of a request. Returns `None` if the request should be repeated, although it may have taken
    /// effect.
    pub(crate) async fn settle<T>(&self, path: &str, outcome: Result<T, zk::Error>) -> Result<Option<T>> {
        match outcome {
            Err(zk::Error::Throttled) => (self.on_throttled)(path),
            Err(zk::Error::ConnectionLoss | zk::Error::Custom(_)) => (self.on_connection_loss)(path),
            _ => {}
        }

        match outcome {
            // No pause: the client holds the next request back until it is connected.
            Err(zk::Error::ConnectionLoss) => Ok(None),
            // `Custom` is a connection that was reset or has timed out.
            Err(zk::Error::Custom(_) | zk::Error::SessionMoved | zk::Error::Throttled) => {
                sleep(RETRY_PAUSE).await;
                Ok(None)
            }
            outcome => outcome.map(Some).map_err(|reason| Error::of(path, reason)),
        }
    }

    /// Sends an idempotent request until it has a reply.
    pub(crate) async fn retry<T, F>(&self, path: &str, send: impl Fn() -> F) -> Result<T>
    where
        F: Future<Output = Result<T, zk::Error>>,
    {
        loop {
            if let Some(reply) = self.settle(path, send().await).await? {
                return Ok(reply);
            }
        }
    }

    /// Waits until this session's server has every write that the leader has ordered so far.
    pub(crate) async fn sync(&self, path: &str) -> Result<()> {
        self.retry(path, || self.client.sync(path)).await
    }

    pub(crate) async fn stat(&self, path: &str) -> Result<Option<Stat>> {
        self.retry(path, || self.client.check_stat(path)).await
    }

    pub(crate) async fn data(&self, path: &str) -> Result<Option<(Vec<u8>, Stat)>> {
        unless(zk::Error::NoNode, self.retry(path, || self.client.get_data(path)).await)
    }

    /// Returns the children of a node, or none if it does not exist.
    pub(crate) async fn children(&self, path: &str) -> Result<Vec<String>> {
        let listed = self.retry(path, || self.client.list_children(path)).await;
        Ok(unless(zk::Error::NoNode, listed)?.unwrap_or_default())
    }

    /// Reads these children, without those that are gone.
    pub(crate) async fn read_children(
        &self,
        path: &str,
        names: &[String],
    ) -> Result<Vec<(String, Vec<u8>, Stat)>> {
        let nodes =
            try_join_all(names.iter().map(|name| async { self.data(&child_of(path, name)).await })).await?;
        Ok(names
            .iter()
            .zip(nodes)
            .filter_map(|(name, node)| node.map(|(data, stat)| (name.clone(), data, stat)))
            .collect())
    }

    /// Reads a node and watches it. A missing node gets no watch, which would stay for good if its name is unique.
    pub(crate) async fn watch_existing(&self, path: &str) -> Result<Option<(Vec<u8>, Stat, OneshotWatcher)>> {
        unless(zk::Error::NoNode, self.retry(path, || watch_data(&self.client, path)).await)
    }

    /// Watches the creation of a node. Returns `None` if it exists.
    pub(crate) async fn watch_missing(&self, path: &str) -> Result<Option<OneshotWatcher>> {
        let (stat, watcher) = self.retry(path, || self.client.check_and_watch_stat(path)).await?;
        Ok(stat.is_none().then_some(watcher))
    }

    /// Returns the children of a node, and watches them, or the creation of the node.
    pub(crate) async fn watch_children(&self, path: &str) -> Result<(Vec<String>, OneshotWatcher)> {
        loop {
            let listed = self.retry(path, || self.client.list_and_watch_children(path)).await;
            if let Some(listed) = unless(zk::Error::NoNode, listed)? {
                return Ok(listed);
            }

            // A missing node cannot get a child watch. If it was created meanwhile, it is listed again.
            if let Some(watcher) = self.watch_missing(path).await? {
                return Ok((Vec::new(), watcher));
            }
        }
    }

    /// Deletes a node, unless it is gone.
    pub(crate) async fn delete(&self, path: &str) -> Result<()> {
        unless(zk::Error::NoNode, self.retry(path, || self.client.delete(path, None)).await).map(drop)
    }

    /// Creates a node without data, unless it exists. Missing parents are persistent: another recipe may put a value
    /// there.
    pub(crate) async fn create_path(&self, path: &str, mode: CreateMode) -> Result<()> {
        // From the node upwards, since the parents usually exist. `NodeExists` counts as success, also after a lost
        // reply.
        let mut missing = vec![(path, mode)];
        while let Some(&(path, mode)) = missing.last() {
            if path == "/" {
                return Err(Error::unusable(self.client.path(), "the chroot does not exist"));
            }

            let options = self.options(mode);
            match self.retry(path, || self.client.create(path, &[], &options)).await {
                Err(error) if error.is(zk::Error::NoNode) => {
                    missing.push((parent_of(path), CreateMode::Persistent))
                }
                Err(error) if !error.is(zk::Error::NodeExists) => return Err(error),
                Ok(_) | Err(_) => drop(missing.pop()),
            }
        }
        Ok(())
    }

    pub(crate) fn options(&self, mode: CreateMode) -> CreateOptions<'_> {
        mode.with_acls(self.acl.as_deref().map_or(Acls::anyone_all(), Acls::new))
    }
}

/// Returns the time after which a session with this timeout leaves an unresponsive server.
pub(crate) fn connection_timeout(session_timeout: Duration) -> Duration {
    (session_timeout / 8).min(CONNECTION_TIMEOUT_MAX)
}

pub(crate) fn child_of(parent: &str, name: &str) -> String {
    format!("{}/{name}", parent.strip_suffix('/').unwrap_or(parent))
}

pub(crate) fn parent_of(path: &str) -> &str {
    path.rfind('/').map_or("/", |slash| &path[..slash.max(1)])
}
