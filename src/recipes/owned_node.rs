//! Ephemeral nodes that are created exactly once, and deleted when they are dropped.
//!
//! Invariants:
//! * a create runs to its end in a task of its own, so every node gets a handle, even if the caller has gone;
//! * after a lost reply, the create is repeated only if a search does not find the node.

use std::hash::{BuildHasher as _, RandomState};

use futures_util::FutureExt as _;
use zookeeper_client::{self as zk, CreateMode};

use crate::error::{Error, Result};
use crate::session::{Session, child_of, parent_of};

/// Number of digits that the server appends to the name of a sequential node.
const SEQUENCE_DIGITS: usize = 10;
/// A server closes the connection if a request is too large. A create with more data than this is taken to be too large
/// after `LARGE_ATTEMPTS` lost connections, between which other requests have succeeded.
const LARGE_BYTES: usize = 64 << 10;
const LARGE_ATTEMPTS: usize = 5;

/// An operation that succeeds or fails together with the create of a node. The node is then the receipt for it.
pub(crate) enum Operation {
    Check { path: String },
    Create { path: String, data: Vec<u8>, mode: CreateMode },
    SetData { path: String, data: Vec<u8>, version: Option<i32> },
}

/// How a node gets its name.
pub(crate) enum Naming {
    /// A unique prefix, this label, and a sequence number.
    Sequential(&'static str),
    /// A unique prefix and this label. The node is created together with the operation.
    Receipt(String, Operation),
    /// Exactly this name, which another session may use later.
    Fixed(String),
}

/// An ephemeral node of this session.
#[derive(Debug)]
pub(crate) struct OwnedNode {
    pub(crate) session: Session,
    pub(crate) path: String,
    pub(crate) czxid: i64,
    deletion: Deletion,
}

/// How a node is deleted when it is dropped.
#[derive(Clone, Copy, Debug)]
enum Deletion {
    ByName,
    /// A node with this name may belong to another session by now.
    IfSameCzxid,
    Done,
}

impl OwnedNode {
    /// Creates a node. The first poll sends the request, so the caller can pipeline others behind it.
    pub(crate) async fn create(
        session: &Session,
        parent: &str,
        naming: Naming,
        data: &[u8],
    ) -> Result<OwnedNode> {
        let (name, deletion) = match &naming {
            Naming::Sequential(label) => (unique_prefix(session) + label, Deletion::ByName),
            Naming::Receipt(label, _) => (unique_prefix(session) + label, Deletion::ByName),
            Naming::Fixed(name) => (name.clone(), Deletion::IfSameCzxid),
        };
        let create =
            Create { session: session.clone(), path: child_of(parent, &name), naming, data: data.to_vec() };

        let mut creating = Box::pin(async move {
            let (path, czxid) = create.run().await?;
            Ok(OwnedNode { session: create.session, path, czxid, deletion })
        });

        // This poll sends the request.
        let polled = {
            let _timers = session.runtime.enter();
            creating.as_mut().now_or_never()
        };
        if let Some(created) = polled {
            return created;
        }

        // In a task, so that dropping this future cannot leave a node without a handle: the task's result is then
        // dropped, which deletes the node. The task ends early only with the runtime, which takes the session with it.
        session.runtime.spawn(creating).await.unwrap_or(Err(Error::SessionExpired))
    }

    pub(crate) fn name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or_default()
    }

    /// Deletes the node, and waits for the reply.
    pub(crate) async fn delete(mut self) -> Result<()> {
        let deleted = delete(&self.session, &self.path, self.czxid, self.deletion).await;
        self.deletion = Deletion::Done;
        deleted
    }

    /// Records that the caller has deleted the node.
    pub(crate) fn forget(mut self) {
        self.deletion = Deletion::Done;
    }
}

impl Drop for OwnedNode {
    fn drop(&mut self) {
        // Sent at once, so that this session's next request finds the node gone.
        let reply = match self.deletion {
            Deletion::ByName => Some(self.session.client.delete(&self.path, None)),
            Deletion::IfSameCzxid => None,
            Deletion::Done => return,
        };

        let (session, path, czxid, deletion) =
            (self.session.clone(), self.path.clone(), self.czxid, self.deletion);
        self.session.runtime.spawn(async move {
            if let Some(reply) = reply
                && let Ok(()) | Err(zk::Error::NoNode) = reply.await
            {
                return;
            }

            // That request may be lost with the connection. If the session has expired, its nodes are gone.
            if let Ok(Some(_)) = session.stat(&path).await {
                let _ = delete(&session, &path, czxid, deletion).await;
            }
        });
    }
}

async fn delete(session: &Session, path: &str, czxid: i64, deletion: Deletion) -> Result<()> {
    if let Deletion::ByName = deletion {
        return session.delete(path).await;
    }
    loop {
        // A delete cannot be made conditional on the czxid, so that is checked before each attempt. After a lost reply,
        // the name may belong to another session's node.
        session.sync(path).await?;
        if session.stat(path).await?.is_none_or(|stat| stat.czxid != czxid) {
            return Ok(());
        }
        match session.client.delete(path, None).await {
            Ok(()) | Err(zk::Error::NoNode) => return Ok(()),
            failed => session.settle(path, failed).await?,
        };
    }
}

/// A create in progress.
struct Create {
    session: Session,
    /// The path without a sequence number.
    path: String,
    naming: Naming,
    data: Vec<u8>,
}

/// The reply to a create.
enum Outcome {
    Created {
        path: String,
        czxid: i64,
    },
    /// ZooKeeper 3.8 and earlier return no stat from a multi.
    WithoutStat,
    NoParent,
}

impl Create {
    /// Returns the path and the czxid of the node.
    async fn run(&self) -> Result<(String, i64)> {
        let mut losses = 0;
        loop {
            match self.session.settle(parent_of(&self.path), self.send().await).await? {
                Some(Outcome::Created { path, czxid }) => return Ok((path, czxid)),
                Some(Outcome::NoParent) => self.session.create_container(parent_of(&self.path)).await?,
                Some(Outcome::WithoutStat) => {
                    return self.find().await?.ok_or_else(|| Error::NodeDeleted(self.path.clone()));
                }
                None => {
                    // The reply was lost. Repeating a create that has succeeded could leave a second node, which would
                    // block a lock for as long as the session lives.
                    if let Some(found) = self.find().await? {
                        return Ok(found);
                    }

                    // A request that is too large looks like a lost connection, and would be repeated forever.
                    losses += 1;
                    if losses == LARGE_ATTEMPTS && self.data_bytes() > LARGE_BYTES {
                        let reason = format!(
                            "servers close the connection for {} bytes of data; check jute.maxbuffer",
                            self.data_bytes()
                        );
                        return Err(Error::unusable(parent_of(&self.path), reason));
                    }
                }
            }
        }
    }

    fn data_bytes(&self) -> usize {
        match &self.naming {
            Naming::Receipt(_, Operation::Create { data, .. } | Operation::SetData { data, .. }) => {
                data.len()
            }
            Naming::Receipt(_, Operation::Check { .. }) | Naming::Sequential(_) | Naming::Fixed(_) => {
                self.data.len()
            }
        }
    }

    async fn send(&self) -> Result<Outcome, zk::Error> {
        let (session, path) = (&self.session, &self.path);
        let mode = match &self.naming {
            Naming::Sequential(_) => CreateMode::EphemeralSequential,
            Naming::Fixed(_) => CreateMode::Ephemeral,
            Naming::Receipt(_, operation) => return self.send_with(operation).await,
        };

        match session.client.create(path, &self.data, &session.options(mode)).await {
            Ok((stat, _)) if mode == CreateMode::Ephemeral => {
                Ok(Outcome::Created { path: path.clone(), czxid: stat.czxid })
            }
            Ok((stat, sequence)) => {
                Ok(Outcome::Created { path: format!("{path}{sequence}"), czxid: stat.czxid })
            }
            Err(zk::Error::NoNode) => Ok(Outcome::NoParent),
            Err(error) => Err(error),
        }
    }

    async fn send_with(&self, operation: &Operation) -> Result<Outcome, zk::Error> {
        let session = &self.session;
        let mut multi = session.client.new_multi_writer();
        match operation {
            Operation::Check { path } => multi.add_check_version(path, -1)?,
            Operation::Create { path, data, mode } => {
                multi.add_create(path, data, &session.options(*mode))?
            }
            Operation::SetData { path, data, version } => multi.add_set_data(path, data, *version)?,
        }
        multi.add_create(&self.path, &self.data, &session.options(CreateMode::Ephemeral))?;

        // Only `NoNode` for the receipt, at index 1, means that its parent is missing. That of the operation goes to
        // the caller.
        match multi.commit().await {
            Ok(results) => match results.last() {
                Some(zk::MultiWriteResult::Create { path, stat }) if !stat.is_invalid() => {
                    Ok(Outcome::Created { path: path.clone(), czxid: stat.czxid })
                }
                _ => Ok(Outcome::WithoutStat),
            },
            Err(zk::MultiWriteError::OperationFailed { index: 1, source: zk::Error::NoNode }) => {
                Ok(Outcome::NoParent)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Searches for the node of a create whose reply was lost.
    async fn find(&self) -> Result<Option<(String, i64)>> {
        // The new server may lag behind the one that took the create.
        let parent = parent_of(&self.path);
        self.session.sync(parent).await?;

        // The sequence number is unknown, but the unique prefix identifies the node.
        let path = match self.naming {
            Naming::Sequential(_) => {
                let children = self.session.children(parent).await?;
                children.iter().map(|name| child_of(parent, name)).find(|path| path.starts_with(&self.path))
            }
            Naming::Receipt(..) | Naming::Fixed(_) => Some(self.path.clone()),
        };
        let Some(path) = path else { return Ok(None) };

        // A node with a fixed name may be that of another session.
        let stat = self.session.stat(&path).await?;
        Ok(stat.filter(|stat| stat.ephemeral_owner == self.session.id()).map(|stat| (path, stat.czxid)))
    }
}

/// Returns a prefix that no other node has, in the form of Curator's protected nodes: `_c_UUID-`.
fn unique_prefix(session: &Session) -> String {
    let digits = format!("{:016x}{:016x}", session.id(), RandomState::new().hash_one(()));
    format!(
        "_c_{}-{}-{}-{}-{}-",
        &digits[..8],
        &digits[8..12],
        &digits[12..16],
        &digits[16..20],
        &digits[20..]
    )
}

/// Returns the sequence number in the name of a node; `None` if it is not sequential.
pub(crate) fn sequence_of(name: &str) -> Option<u32> {
    name.get(name.len().checked_sub(SEQUENCE_DIGITS)?..)?.parse().ok()
}

/// Returns the sequential ones among children of `parent`, with their numbers. Others may be the paths of further
/// recipes.
pub(crate) fn numbered(parent: &str, names: Vec<String>) -> Result<Vec<(u32, String)>> {
    let numbered = Vec::from_iter(names.into_iter().filter_map(|name| Some((sequence_of(&name)?, name))));
    // The counter stops at its maximum, so all further children get the same number and have no order.
    if numbered.iter().any(|(number, _)| *number >= i32::MAX.unsigned_abs()) {
        return Err(Error::unusable(
            parent,
            "its sequence counter is exhausted; delete the node once it is empty",
        ));
    }
    Ok(numbered)
}

/// Returns the sequential ones among children of `parent`, in their order.
pub(crate) fn in_order(parent: &str, names: Vec<String>) -> Result<Vec<String>> {
    let mut numbered = numbered(parent, names)?;
    numbered.sort_unstable();
    Ok(numbered.into_iter().map(|(_, name)| name).collect())
}
