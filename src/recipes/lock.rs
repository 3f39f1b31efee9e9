//! Locks, read-write locks and semaphores.
//!
//! Each contender creates a sequential node, and watches only the nearest earlier node that it conflicts with. The
//! waiters of a semaphore queue for an inner lock, and only its holder watches the permits.

use std::num::NonZeroUsize;
use std::time::Duration;

use futures_util::future::join;

use crate::contender::{
    Contender, ForeignLock, LockState, MUTEX, READER, WRITER, is_reader, states_of_sequential,
};
use crate::error::{Error, Result};
use crate::guard::Guard;
use crate::owned_node::{Naming, OwnedNode, in_order, numbered, sequence_of};
use crate::session::{Session, child_of};

// The names that Curator uses.
const PERMIT: &str = "lease-";
pub(crate) const WAITERS_DIR: &str = "locks";
pub(crate) const PERMITS_DIR: &str = "leases";

/// Pause between two searches for unaware contenders, which limits their cost on a busy lock.
const SEARCH_PAUSE: Duration = Duration::from_millis(500);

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

    /// Returns the holders, and then the waiters in their order, whichever kind of lock they use.
    pub async fn contenders(&self) -> Result<Vec<Contender>> {
        self.session.check_chroot().await?;
        self.session.sync(&self.path).await?;
        let mut contenders = self.read_dir(&self.path).await?;
        if contenders.is_empty() {
            return self.semaphore_contenders().await;
        }
        contenders.sort_by_key(|contender| !contender.is_holder);
        Ok(contenders)
    }

    /// Returns the recipe of a contender that does not see this lock's nodes, and so may hold at the same time.
    pub async fn unaware_contender(&self) -> Result<Option<ForeignLock>> {
        self.find_unaware(self.session.children(&self.path).await?).await
    }

    /// Waits until there is an [unaware contender](Lock::unaware_contender). It may miss one that stays only briefly.
    pub async fn wait_for_unaware_contender(&self) -> Result<ForeignLock> {
        loop {
            let (names, watcher) = self.session.watch_children(&self.path).await?;
            if let Some(recipe) = self.find_unaware(names).await? {
                return Ok(recipe);
            }
            tokio::join!(watcher.changed(), tokio::time::sleep(SEARCH_PAUSE));
        }
    }

    async fn find_unaware(&self, mut names: Vec<String>) -> Result<Option<ForeignLock>> {
        let label = self.label();
        names.retain(|name| {
            sequence_of(name).is_some()
                && ForeignLock::seeing(name) != ForeignLock::seeing(label)
                && !(is_reader(name) && is_reader(label))
        });
        let nodes = self.session.read_children(&self.path, &names).await?;
        Ok(nodes.iter().find_map(|(name, _, stat)| ForeignLock::of_node(name, stat.ephemeral_owner)))
    }

    async fn semaphore_contenders(&self) -> Result<Vec<Contender>> {
        let mut contenders = self.read_dir(&child_of(&self.path, PERMITS_DIR)).await?;
        let waiters = self.read_dir(&child_of(&self.path, WAITERS_DIR)).await?;

        // The first waiter has a node among the waiters and a later one among the permits, and is listed once. That also
        // shows the holders if the number of permits is unknown.
        let listed = usize::from(waiters.first().is_some_and(|first| {
            contenders.iter().any(|permit| permit.session == first.session && permit.token > first.token)
        }));
        let holders = match self.kind {
            LockKind::Semaphore(permits) => permits.get(),
            LockKind::Labelled(_) => (contenders.len() - listed).max(1),
        };
        let holders = holders.min(contenders.len());

        contenders.extend(waiters.into_iter().skip(listed));
        for (position, contender) in contenders.iter_mut().enumerate() {
            contender.is_holder = position < holders;
        }
        Ok(contenders)
    }

    /// Returns the label of the holders' nodes.
    fn label(&self) -> &'static str {
        match self.kind {
            LockKind::Labelled(label) => label,
            LockKind::Semaphore(_) => PERMIT,
        }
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
        // The holder of a plain lock would not exclude that of a permit.
        if matches!(self.kind, LockKind::Semaphore(_))
            && self.session.children(&self.path).await?.iter().any(|name| sequence_of(name).is_some())
        {
            return Err(Error::unusable(&self.path, "it is a lock, not a semaphore"));
        }
        OwnedNode::create(&self.session, &self.dir(), Naming::Sequential(self.label()), self.name.as_bytes())
            .await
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
        // The list is requested right behind the create, which saves a round trip. It lacks the node if the create had
        // to be repeated.
        let create = OwnedNode::create(&self.session, dir, Naming::Sequential(label), self.name.as_bytes());
        let list = async { self.session.client.list_children(dir).await.unwrap_or_default() };
        let (node, mut names) = join(create, list).await;
        let node = node?;
        if !names.iter().any(|name| name == node.name()) {
            names = self.session.children(dir).await?;
        }

        while let Some(blocker) = blocker_of(&node, dir, names)? {
            if let Some((.., watcher)) = self.session.watch_existing(&child_of(dir, &blocker)).await? {
                watcher.changed().await;
            }

            // The blocker may have been a waiter that gave up, and someone may have deleted this contender's node.
            names = self.session.children(dir).await?;
        }
        Ok(node)
    }

    async fn read_dir(&self, dir: &str) -> Result<Vec<Contender>> {
        let names = in_order(dir, self.session.children(dir).await?)?;
        let nodes = self.session.read_children(dir, &names).await?;
        let owners =
            Vec::from_iter(nodes.iter().map(|(name, _, stat)| (name.as_str(), stat.ephemeral_owner)));
        let contenders =
            nodes.iter().zip(states_of_sequential(&owners)).map(|((name, data, stat), state)| Contender {
                is_holder: state == Some(LockState::Holds),
                is_possible_holder: state == Some(LockState::MayHold),
                ..Contender::new(name, data, stat)
            });
        Ok(contenders.collect())
    }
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
