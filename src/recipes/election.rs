//! Leader election: a lock whose holder others can observe.

use futures_util::StreamExt as _;
use futures_util::stream::try_unfold;
use zookeeper_client::OneshotWatcher;

use crate::Changes;
use crate::contender::{CANDIDATE, Contender};
use crate::error::Result;
use crate::guard::Guard;
use crate::lock::Lock;
use crate::owned_node::in_order;
use crate::session::{Session, child_of};

/// An election, compatible with Curator's `LeaderLatch`. The candidate that has waited longest leads.
#[derive(Clone, Debug)]
pub struct Election {
    session: Session,
    path: String,
}

impl Election {
    /// Returns the election at this path.
    pub fn new(session: &Session, path: &str) -> Election {
        Election { session: session.clone(), path: path.to_owned() }
    }

    /// Waits until this candidate leads. Others see it under `name`, such as its address. To resign, release the guard.
    pub async fn lead(&self, name: &str) -> Result<Guard> {
        self.lock().with_name(name).acquire().await
    }

    /// Leads if there is no other candidate.
    pub async fn try_lead(&self, name: &str) -> Result<Option<Guard>> {
        self.lock().with_name(name).try_acquire().await
    }

    /// Returns the leader, and then the other candidates in their order.
    pub async fn candidates(&self) -> Result<Vec<Contender>> {
        self.lock().contenders().await
    }

    /// Returns a stream of the current leader and its successors; `None` while there is no candidate. It may skip a
    /// leader with a short term.
    pub fn observe(&self) -> Changes<Option<Contender>> {
        let next = |(election, mut last): (Election, Option<(Option<Contender>, OneshotWatcher)>)| async move {
            loop {
                let known = match last {
                    Some((leader, watcher)) => {
                        watcher.changed().await;
                        Some(leader)
                    }
                    None => None,
                };
                let (leader, watcher) = election.watch_leader().await?;
                last = Some((leader.clone(), watcher));

                // A watch may fire although the leader is the same.
                if known.as_ref() != Some(&leader) {
                    return Ok(Some((leader, (election, last))));
                }
            }
        };
        try_unfold((self.clone(), None), next).boxed()
    }

    /// Returns the lock whose holder leads.
    pub fn lock(&self) -> Lock {
        Lock::labelled(&self.session, &self.path, CANDIDATE)
    }

    /// Returns the leader with a watch on its node, so that other candidates wake no observer.
    async fn watch_leader(&self) -> Result<(Option<Contender>, OneshotWatcher)> {
        loop {
            let (names, watcher) = self.session.watch_children(&self.path).await?;
            let names = in_order(&self.path, names)?;
            let Some(first) = names.first() else { return Ok((None, watcher)) };

            // If the first candidate has gone since the list was read, the list is read again.
            if let Some((data, stat, watcher)) =
                self.session.watch_existing(&child_of(&self.path, first)).await?
            {
                return Ok((
                    Some(Contender { is_holder: true, ..Contender::new(first, &data, &stat) }),
                    watcher,
                ));
            }
        }
    }
}
