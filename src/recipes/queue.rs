//! A queue whose elements are delivered until a consumer confirms them.
//!
//! The elements are persistent nodes, as in Curator's `SimpleDistributedQueue`. A consumer claims one by an ephemeral
//! node, and confirms it by deleting both. Consumers queue for a lock, whose holder alone watches and claims.

use std::collections::BTreeSet;

use zookeeper_client::{self as zk, CreateMode};

use crate::error::{Error, Result, unless};
use crate::guard::Guard;
use crate::lock::Lock;
use crate::owned_node::{Naming, Operation, OwnedNode, in_order};
use crate::session::{Session, child_of};

const ELEMENT: &str = "qn-";
// The other children of a queue.
const CLAIMS_DIR: &str = "claims";
const CONSUMERS_DIR: &str = "consumers";
const RECEIPTS_DIR: &str = "receipts";

/// A queue for any number of producers and consumers. It suits up to some thousand elements: each `take` lists them
/// all.
#[derive(Clone, Debug)]
pub struct Queue {
    session: Session,
    path: String,
}

/// An element that a consumer has taken. Unless it is confirmed, it is delivered again, before later elements.
#[derive(Debug)]
#[must_use = "dropping a delivery returns its element to the queue"]
pub struct Delivery {
    data: Vec<u8>,
    element: String,
    claim: Guard,
}

impl Queue {
    /// Returns the queue at this path.
    pub fn new(session: &Session, path: &str) -> Queue {
        Queue { session: session.clone(), path: path.to_owned() }
    }

    /// Appends an element. If you drop the future, the element may be in the queue.
    pub async fn push(&self, data: &[u8]) -> Result<()> {
        // The element cannot show whether a lost reply was a success, since it may be consumed at once. A receipt can.
        let receipts = child_of(&self.path, RECEIPTS_DIR);
        loop {
            let (path, mode) = (child_of(&self.path, ELEMENT), CreateMode::PersistentSequential);
            let naming =
                Naming::Receipt("push".to_owned(), Operation::Create { path, data: data.to_vec(), mode });
            if unless(zk::Error::NoNode, OwnedNode::create(&self.session, &receipts, naming, &[]).await)?
                .is_some()
            {
                return Ok(());
            }

            // The queue's own node is missing. It is created as a parent of the receipts, and so is persistent.
            self.session.create_container(&receipts).await?;
        }
    }

    /// Waits for the first element that no other consumer has.
    pub async fn take(&self) -> Result<Delivery> {
        let turn = self.consumers().acquire().await?;
        loop {
            let (free, changed) = self.watch_free().await?;
            if let Some(delivery) = self.claim_first(&turn, free).await? {
                return Ok(delivery);
            }
            changed.await;
        }
    }

    /// Like [`take`](Queue::take), but returns `None` as soon as every element is taken.
    pub async fn try_take(&self) -> Result<Option<Delivery>> {
        // The consumer that has the turn may wait in `take` for as long as the queue is empty. So this one stops
        // waiting for its turn as soon as no element is free.
        let emptied = async {
            self.session.check_chroot().await?;
            self.session.sync(&self.path).await?;
            loop {
                match self.watch_free().await? {
                    (free, _) if free.is_empty() => return Ok(None),
                    (_, changed) => changed.await,
                }
            }
        };

        let consumers = self.consumers();
        let turn = tokio::select! {
            turn = consumers.acquire() => turn?,
            emptied = emptied => return emptied,
        };
        self.claim_first(&turn, self.watch_free().await?.0).await
    }

    /// Returns the number of elements, including those that are taken and not yet confirmed.
    pub async fn count(&self) -> Result<usize> {
        self.session.check_chroot().await?;
        self.session.sync(&self.path).await?;
        Ok(self.session.children(&self.path).await?.iter().filter(|name| name.starts_with(ELEMENT)).count())
    }

    fn consumers(&self) -> Lock {
        Lock::new(&self.session, &child_of(&self.path, CONSUMERS_DIR))
    }

    /// Returns the elements that no consumer has, in their order, and a future that resolves when they may have
    /// changed.
    async fn watch_free(&self) -> Result<(Vec<String>, impl Future<Output = ()> + use<>)> {
        let (claims, claims_watcher) = self.session.watch_children(&child_of(&self.path, CLAIMS_DIR)).await?;
        let (mut names, names_watcher) = self.session.watch_children(&self.path).await?;

        // The name of a claim ends with that of its element.
        let claimed: BTreeSet<&str> =
            claims.iter().filter_map(|claim| claim.get(claim.rfind(ELEMENT)?..)).collect();
        names.retain(|name| name.starts_with(ELEMENT) && !claimed.contains(name.as_str()));
        let changed = async {
            tokio::select! {
                _ = claims_watcher.changed() => {}
                _ = names_watcher.changed() => {}
            }
        };
        Ok((in_order(&self.path, names)?, changed))
    }

    async fn claim_first(&self, turn: &Guard, free: Vec<String>) -> Result<Option<Delivery>> {
        for name in free {
            // The check keeps a consumer that has lost its turn from claiming an element a second time.
            let element = child_of(&self.path, &name);
            let naming = Naming::Receipt(name, Operation::Check { path: turn.path().to_owned() });
            let claim =
                OwnedNode::create(&self.session, &child_of(&self.path, CLAIMS_DIR), naming, &[]).await;
            let claim = unless(zk::Error::NoNode, claim)?
                .ok_or_else(|| Error::NodeDeleted(turn.path().to_owned()))?;

            // The element may have been confirmed since it was listed. Then the claim is dropped, and the next one is
            // tried.
            if let Some((data, _)) = self.session.data(&element).await? {
                return Ok(Some(Delivery { data, element, claim: Guard::new(claim) }));
            }
        }
        Ok(None)
    }
}

impl Delivery {
    /// Returns the data of the element.
    pub fn data(&self) -> &[u8] {
        &self.data
    }

    /// Returns the guard of this consumer's claim. When it is lost, another consumer may get the element.
    pub fn guard(&self) -> &Guard {
        &self.claim
    }

    /// Removes the element from the queue. Of all its deliveries, at most one confirms it.
    pub async fn confirm(self) -> Result<()> {
        self.remove(None).await
    }

    /// Moves the element to the end of the queue at `path`, in one step. That may be its own queue.
    pub async fn move_to(self, path: &str) -> Result<()> {
        self.remove(Some(path)).await
    }

    async fn remove(self, next_queue: Option<&str>) -> Result<()> {
        let claim = self.claim.into_node();
        let (session, element) = (&claim.session, &self.element);
        if let Some(path) = next_queue
            && session.stat(path).await?.is_none()
        {
            session.create_path(path, CreateMode::Persistent).await?;
        }

        // One multi, so that the element is deleted only while this consumer still has its claim.
        let send = || async {
            let mut multi = session.client.new_multi_writer();
            multi.add_delete(&claim.path, None)?;
            multi.add_delete(element, None)?;
            if let Some(path) = next_queue {
                let options = session.options(CreateMode::PersistentSequential);
                multi.add_create(&child_of(path, ELEMENT), &self.data, &options)?;
            }
            multi.commit().await.map_err(zk::Error::from)
        };

        match send().await {
            Err(zk::Error::NoNode) => return Err(Error::NodeDeleted(claim.path.clone())),
            outcome => {
                if session.settle(element, outcome).await?.is_none() {
                    // While the session lives, only its own earlier attempt deletes the claim.
                    unless(zk::Error::NoNode, session.retry(element, send).await)?;
                }
            }
        }
        claim.forget();
        Ok(())
    }
}
