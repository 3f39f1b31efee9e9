//! A value in a node.
//!
//! Each write also creates an ephemeral child for a moment: the receipt that shows whether a lost reply was a success.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::try_unfold;
use serde::Serialize;
use serde::de::DeserializeOwned;
use zookeeper_client::{self as zk, CreateMode, OneshotWatcher, Stat};

use crate::Changes;
use crate::error::{Error, Result, unless};
use crate::owned_node::{Naming, Operation, OwnedNode, sequence_of};
use crate::parents::is_marked_container;
use crate::session::{Session, parent_of};

/// Pause between two attempts of a stream to open a new session.
const RENEW_PAUSE: Duration = Duration::from_millis(200);

/// A value that clients read, change and watch. Writers need the permissions to read, write, create and delete on its
/// node.
#[derive(Debug)]
pub struct Config<T> {
    session: Session,
    path: String,
    encode: fn(&T) -> serde_json::Result<Vec<u8>>,
    decode: fn(Vec<u8>) -> serde_json::Result<T>,
}

/// A value with the version of its node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Versioned<T> {
    /// The value.
    pub value: T,
    /// The number of writes since the node was created.
    pub version: i32,
}

impl<T: Serialize + DeserializeOwned> Config<T> {
    /// Returns the value at this path, which is stored as JSON.
    pub fn json(session: &Session, path: &str) -> Config<T> {
        let decode = |data: Vec<u8>| serde_json::from_slice(&data);
        Config { session: session.clone(), path: path.to_owned(), encode: serde_json::to_vec, decode }
    }
}

impl Config<Vec<u8>> {
    /// Returns the value at this path, which is stored as it is.
    pub fn bytes(session: &Session, path: &str) -> Config<Vec<u8>> {
        Config {
            session: session.clone(),
            path: path.to_owned(),
            encode: |data| Ok(data.clone()),
            decode: Ok,
        }
    }
}

impl<T: Send + 'static> Config<T> {
    /// Returns the latest value; `None` if there is no node.
    pub async fn get(&self) -> Result<Option<Versioned<T>>> {
        self.session.sync(&self.path).await?;
        let node = self.session.data(&self.path).await?;
        if node.is_none() {
            self.session.check_chroot().await?;
        }
        self.decoded(node)
    }

    /// Writes a value.
    pub async fn set(&self, value: &T) -> Result<()> {
        let data = self.encoded(value)?;

        // Another client may create or delete the node between the two attempts.
        while !self.update(&data, None).await? && !self.create(&data).await? {}
        Ok(())
    }

    /// Writes a value if the node has this version, or for `None` if there is no node. Returns whether it did.
    pub async fn compare_and_set(&self, version: Option<i32>, value: &T) -> Result<bool> {
        let data = self.encoded(value)?;
        match version {
            // To the server, -1 means any version.
            Some(-1) => Ok(false),
            Some(_) => self.update(&data, version).await,
            None => self.create(&data).await,
        }
    }

    /// Returns a stream that begins with the current value, and always reaches the latest one. It may skip values. If
    /// the session expires, the stream opens one of its own. A value that cannot be decoded is an error, which does not
    /// end the stream.
    pub fn changes(&self) -> Changes<Option<Versioned<T>>> {
        let config = Config { session: self.session.clone(), path: self.path.clone(), ..*self };
        let next = |mut watch: ConfigWatch<T>| async {
            let node = watch.next().await?;
            Ok(Some((watch.config.decoded(node), watch)))
        };
        try_unfold(ConfigWatch { config, watcher: None, reported: None }, next).map(Result::flatten).boxed()
    }

    async fn update(&self, data: &[u8], version: Option<i32>) -> Result<bool> {
        // A server that lags may not have the node yet.
        self.session.sync(&self.path).await?;
        let Some(stat) = self.session.stat(&self.path).await? else { return Ok(false) };
        self.refuse_container(&stat).await?;

        let operation = Operation::SetData { path: self.path.clone(), data: data.to_vec(), version };
        let written = unless(zk::Error::NoNode, self.write(operation).await);
        Ok(unless(zk::Error::BadVersion, written)?.flatten().is_some())
    }

    async fn create(&self, data: &[u8]) -> Result<bool> {
        loop {
            let operation = Operation::Create {
                path: self.path.clone(),
                data: data.to_vec(),
                mode: CreateMode::Persistent,
            };
            match unless(zk::Error::NodeExists, self.write(operation).await) {
                Err(error) if error.is(zk::Error::NoNode) => {
                    self.session.create_path(parent_of(&self.path), CreateMode::Persistent).await?;
                }
                created => return Ok(created?.is_some()),
            }
        }
    }

    /// Refuses a container, since the server would delete the value with it. That of another library's lock has no
    /// mark, and shows only as an unwritten node with sequential children.
    async fn refuse_container(&self, stat: &Stat) -> Result<()> {
        let is_unwritten_parent = stat.mzxid == stat.czxid && stat.data_length == 0 && stat.num_children > 0;
        if is_marked_container(stat)
            || (is_unwritten_parent
                && self.session.children(&self.path).await?.iter().any(|name| sequence_of(name).is_some()))
        {
            return Err(Error::unusable(
                &self.path,
                "it is the node of a lock or a group, which the server deletes once it is unused",
            ));
        }
        Ok(())
    }

    async fn write(&self, operation: Operation) -> Result<()> {
        OwnedNode::create(&self.session, &self.path, Naming::Receipt("write".to_owned(), operation), &[])
            .await
            .map(drop)
    }

    fn encoded(&self, value: &T) -> Result<Vec<u8>> {
        (self.encode)(value).map_err(|error| Error::unusable(&self.path, error))
    }

    fn decoded(&self, node: Option<(Vec<u8>, Stat)>) -> Result<Option<Versioned<T>>> {
        let Some((data, stat)) = node else { return Ok(None) };
        let value = (self.decode)(data).map_err(|error| Error::unusable(&self.path, error))?;
        Ok(Some(Versioned { value, version: stat.version }))
    }
}

/// The state of a stream of values.
struct ConfigWatch<T> {
    config: Config<T>,
    watcher: Option<OneshotWatcher>,
    /// The mzxid of the last value, or `Some(None)` for a missing node.
    reported: Option<Option<i64>>,
}

impl<T> ConfigWatch<T> {
    /// Waits until the node differs from the last one that was returned.
    async fn next(&mut self) -> Result<Option<(Vec<u8>, Stat)>> {
        loop {
            match self.read().await {
                Ok(node) => {
                    // A watch also fires without a change, as when the session ends, and that must not repeat a value.
                    let mzxid = node.as_ref().map(|(_, stat)| stat.mzxid);
                    if self.reported.replace(mzxid) != Some(mzxid) {
                        return Ok(node);
                    }
                }
                Err(Error::SessionExpired) => self.renew().await?,
                Err(error) => return Err(error),
            }
        }
    }

    async fn read(&mut self) -> Result<Option<(Vec<u8>, Stat)>> {
        let Config { session, path, .. } = &self.config;
        match self.watcher.take() {
            Some(watcher) => drop(watcher.changed().await),
            // A new session may be on a server that lags, and the stream must not go back.
            None => session.sync(path).await?,
        }

        // If the node is created between the two requests, it is read again.
        loop {
            if let Some((data, stat, watcher)) = session.watch_existing(path).await? {
                self.watcher = Some(watcher);
                return Ok(Some((data, stat)));
            }
            self.watcher = session.watch_missing(path).await?;
            if self.watcher.is_some() {
                return Ok(None);
            }
        }
    }

    async fn renew(&mut self) -> Result<()> {
        self.config.session = loop {
            match self.config.session.renew().await {
                Ok(session) => break session,
                Err(error @ Error::Connect(zk::Error::AuthFailed)) => return Err(error),
                Err(_) => tokio::time::sleep(RENEW_PAUSE).await,
            }
        };
        Ok(())
    }
}
