//! Locks, read-write locks and semaphores.
//!
//! Each contender creates a sequential node, and watches only the nearest earlier node that it conflicts with. The
//! waiters of a semaphore queue for an inner lock, and only its holder watches the permits.

use std::num::NonZeroUsize;

use crate::error::{Error, Result};
use crate::guard::Guard;
use crate::owned_node::{Naming, OwnedNode, in_order, numbered, sequence_of};
use crate::session::{Session, child_of};

// The names that Curator uses.
const MUTEX: &str = "lock-";
const READER: &str = "__READ__";
const WRITER: &str = "__WRIT__";
const PERMIT: &str = "lease-";
const WAITERS_DIR: &str = "locks";
const PERMITS_DIR: &str = "leases";

/// A fair lock: contenders get it in the order of their requests. It is not reentrant.
#[derive(Clone, Debug)]
pub struct Lock {
    session: Session,
    path: String,
    kind: LockKind,
    name: String,
}

#[derive(Clone, Copy, Debug)]
enum LockKind {
    /// The nodes have this label. Readers share the lock, and every other label is exclusive.
    Labelled(&'static str),
    Semaphore(NonZeroUsize),
}

/// A holder of a lock, or a waiter.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Contender {
    /// The data of its node: see [`Lock::with_name`].
    pub name: String,
    /// The id of its session.
    pub session: i64,
    /// The zxid that created its node, which for a holder is the [token](Guard::token).
    pub token: i64,
    /// Whether it is a reader.
    pub is_shared: bool,
    /// Whether it holds the lock.
    pub is_holder: bool,
}

impl Lock {
    /// Returns an exclusive lock, compatible with Curator's `InterProcessMutex`.
    pub fn new(session: &Session, path: &str) -> Lock {
        Lock::labelled(session, path, MUTEX)
    }

    /// Returns the shared side of a read-write lock, compatible with Curator's `InterProcessReadWriteLock`.
    pub fn read(session: &Session, path: &str) -> Lock {
        Lock::labelled(session, path, READER)
    }

    /// Returns the exclusive side of a read-write lock.
    pub fn write(session: &Session, path: &str) -> Lock {
        Lock::labelled(session, path, WRITER)
    }

    /// Returns a lock for several holders, compatible with Curator's `InterProcessSemaphoreV2`. All contenders must
    /// give the same number of permits.
    pub fn semaphore(session: &Session, path: &str, permits: NonZeroUsize) -> Lock {
        Lock { kind: LockKind::Semaphore(permits), ..Lock::new(session, path) }
    }

    pub(crate) fn labelled(session: &Session, path: &str, label: &'static str) -> Lock {
        Lock {
            session: session.clone(),
            path: path.to_owned(),
            kind: LockKind::Labelled(label),
            name: String::new(),
        }
    }

    /// Sets the name under which others see this contender.
    pub fn with_name(self, name: &str) -> Lock {
        Lock { name: name.to_owned(), ..self }
    }

    /// Waits for the lock.
    pub async fn acquire(&self) -> Result<Guard> {
        let turn = match self.kind {
            LockKind::Labelled(label) => return self.wait_in_line(&self.path, label).await.map(Guard::new),
            LockKind::Semaphore(_) => self.wait_in_line(&child_of(&self.path, WAITERS_DIR), MUTEX).await?,
        };

        // Only the holder of the inner lock watches the permits, so that a release wakes one waiter and not all of
        // them.
        let permit = self.enqueue().await?;
        let dir = self.dir();
        loop {
            let (names, watcher) = self.session.watch_children(&dir).await?;
            if self.is_turn_of(&permit, names)? {
                break;
            }
            watcher.changed().await;
        }

        drop(turn);
        Ok(Guard::new(permit))
    }

    /// Acquires the lock if that is possible without waiting.
    pub async fn try_acquire(&self) -> Result<Option<Guard>> {
        let node = self.enqueue().await?;
        if self.is_turn_of(&node, self.session.children(&self.dir()).await?)? {
            return Ok(Some(Guard::new(node)));
        }
        node.delete().await.map(|()| None)
    }

    /// Returns the holders, and then the waiters in their order.
    pub async fn contenders(&self) -> Result<Vec<Contender>> {
        self.session.sync(&self.path).await?;
        let mut contenders = self.read_dir(&self.dir()).await?;
        let holders = match self.kind {
            LockKind::Labelled(_) => {
                // The holders are the readers at the front, or else the first contender alone.
                contenders.iter().take_while(|contender| contender.is_shared).count().max(1)
            }
            LockKind::Semaphore(permits) => {
                // The first waiter has a node among the permits and one among the waiters, and is listed once.
                let (holders, listed) =
                    (permits.get().min(contenders.len()), usize::from(contenders.len() > permits.get()));
                let waiters = self.read_dir(&child_of(&self.path, WAITERS_DIR)).await?;
                contenders.extend(waiters.into_iter().skip(listed));
                holders
            }
        };
        contenders.iter_mut().take(holders).for_each(|contender| contender.is_holder = true);
        Ok(contenders)
    }

    /// Returns the parent of the holders' nodes.
    fn dir(&self) -> String {
        match self.kind {
            LockKind::Labelled(_) => self.path.clone(),
            LockKind::Semaphore(_) => child_of(&self.path, PERMITS_DIR),
        }
    }

    /// Creates the node that makes this contender a holder when it is its turn.
    async fn enqueue(&self) -> Result<OwnedNode> {
        let label = match self.kind {
            LockKind::Labelled(label) => label,
            LockKind::Semaphore(_) => {
                // The holder of a plain lock would not exclude this one.
                if self.session.children(&self.path).await?.iter().any(|name| sequence_of(name).is_some()) {
                    return Err(Error::unusable(&self.path, "it is a lock, not a semaphore"));
                }
                PERMIT
            }
        };
        OwnedNode::create(&self.session, &self.dir(), Naming::Sequential(label), self.name.as_bytes()).await
    }

    fn is_turn_of(&self, node: &OwnedNode, names: Vec<String>) -> Result<bool> {
        match self.kind {
            LockKind::Labelled(_) => Ok(blocker_of(node, &self.path, names)?.is_none()),
            LockKind::Semaphore(permits) => {
                let position = in_order(&self.dir(), names)?.iter().position(|name| name == node.name());
                Ok(position.ok_or_else(|| Error::NodeDeleted(node.path.clone()))? < permits.get())
            }
        }
    }

    /// Creates a node in `dir`, and waits until no earlier one conflicts with it.
    async fn wait_in_line(&self, dir: &str, label: &'static str) -> Result<OwnedNode> {
        let node =
            OwnedNode::create(&self.session, dir, Naming::Sequential(label), self.name.as_bytes()).await?;
        // The node that is watched may be a waiter that gives up, so each wake-up needs a new list.
        while let Some(blocker) = blocker_of(&node, dir, self.session.children(dir).await?)? {
            if let Some((.., watcher)) = self.session.watch_existing(&child_of(dir, &blocker)).await? {
                watcher.changed().await;
            }
        }
        Ok(node)
    }

    async fn read_dir(&self, dir: &str) -> Result<Vec<Contender>> {
        let names = in_order(dir, self.session.children(dir).await?)?;
        let nodes = self.session.read_children(dir, &names).await?;
        Ok(nodes.iter().map(|(name, data, stat)| Contender::new(name, data, stat)).collect())
    }
}

impl Contender {
    /// Returns the waiter that a node stands for.
    pub(crate) fn new(node_name: &str, data: &[u8], stat: &zookeeper_client::Stat) -> Contender {
        Contender {
            name: String::from_utf8_lossy(data).into_owned(),
            session: stat.ephemeral_owner,
            token: stat.czxid,
            is_shared: is_reader(node_name),
            is_holder: false,
        }
    }
}

fn is_reader(name: &str) -> bool {
    name.contains(READER)
}

/// Returns the nearest node before `node` that conflicts with it.
fn blocker_of(node: &OwnedNode, dir: &str, names: Vec<String>) -> Result<Option<String>> {
    if names.iter().any(|name| name == PERMITS_DIR) {
        return Err(Error::unusable(dir, "it is a semaphore, not a lock"));
    }

    let numbered = numbered(dir, names)?;
    let own = numbered.iter().find(|(_, name)| name == node.name());
    let (own, is_shared) =
        (own.ok_or_else(|| Error::NodeDeleted(node.path.clone()))?.0, is_reader(node.name()));

    // Readers do not block each other. Watching only the nearest conflict keeps a release from waking every waiter.
    let conflicting =
        numbered.into_iter().filter(|(number, name)| *number < own && !(is_shared && is_reader(name)));
    Ok(conflicting.max().map(|(_, name)| name))
}
