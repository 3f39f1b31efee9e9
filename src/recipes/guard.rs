//! The guard of a lock, a leadership or a membership.

use std::pin::pin;

use tokio::time::{Instant, sleep, timeout_at};
use zookeeper_client::SessionState;

use crate::error::{Error, Result};
use crate::owned_node::OwnedNode;

/// Number of syncs per session timeout by which [`Guard::lost`] confirms the session.
const CHECKS_PER_TIMEOUT: u32 = 20;

/// Holds a lock, a permit, a leadership or a membership, until it is released or dropped.
///
/// No client can know that it still holds a lock, since it may have been paused after its last check. So stop when
/// [`in_doubt`](Guard::in_doubt) or [`lost`](Guard::lost) resolves, and let the protected resource check the
/// [`token`](Guard::token).
#[derive(Debug)]
#[must_use = "dropping the guard releases it"]
pub struct Guard {
    node: OwnedNode,
}

/// Why a holder must stop, and by when.
#[derive(Debug)]
#[non_exhaustive]
pub struct Loss {
    /// [`Error::NoContact`], [`Error::NodeDeleted`] or [`Error::SessionExpired`], unless a request was refused.
    pub reason: Error,
    /// A time before which the session does not expire, if it still exists. It may have passed.
    pub deadline: Instant,
}

impl Guard {
    pub(crate) fn new(node: OwnedNode) -> Guard {
        Guard { node }
    }

    pub(crate) fn into_node(self) -> OwnedNode {
        self.node
    }

    /// Returns the fencing token: the zxid that created the node. Each holder of an exclusive lock has a higher one
    /// than all holders before it, so a resource is safe if it refuses a token below the highest that it has seen.
    pub fn token(&self) -> i64 {
        self.node.czxid
    }

    /// Returns the path of the node.
    pub fn path(&self) -> &str {
        &self.node.path
    }

    /// Resolves as soon as the connection is lost, or the node is gone. The guard may turn out to be valid, as after an
    /// election in the ensemble.
    pub async fn in_doubt(&self) {
        let mut states = self.node.session.client.state_watcher();
        if states.state() == SessionState::SyncConnected {
            tokio::select! {
                _ = states.changed() => {}
                _ = self.gone() => {}
            }
        }
    }

    /// Resolves when the node is gone, or the session has not been confirmed for half of its timeout. So it outlasts an
    /// election in the ensemble. The time counts from this call: make it right after you get the guard, and keep the
    /// future.
    pub async fn lost(&self) -> Loss {
        self.lost_with_deadlines(|_| {}).await
    }

    /// Like [`lost`](Guard::lost), but also reports a time before which the session does not expire, whenever that
    /// moves. So another process can stop the work if this one hangs.
    pub async fn lost_with_deadlines(&self, mut on_deadline: impl FnMut(Instant)) -> Loss {
        let session = &self.node.session;
        let timeout = session.client.session_timeout();
        let (mut confirmed, mut gone) = (Instant::now(), pin!(self.gone()));

        // The last quarter is the margin: a follower reports the activity of its sessions to the leader with a delay.
        let safe_time = timeout * 3 / 4;

        let reason = loop {
            on_deadline(confirmed + safe_time);

            // A follower that is cut off from its leader still serves reads and pings, but no sync.
            let check = async {
                sleep(timeout / CHECKS_PER_TIMEOUT).await;
                let sent = Instant::now();
                session.sync(self.path()).await.map(|()| sent)
            };

            // A reply shows that the session was alive when the sync was sent, not when the reply arrived.
            tokio::select! {
                reason = &mut gone => break reason,
                checked = timeout_at(confirmed + timeout / 2, check) => match checked {
                    Ok(Ok(sent)) => confirmed = sent,
                    Ok(Err(reason)) => break reason,
                    Err(_) => break Error::NoContact,
                },
            }
        };
        Loss { reason, deadline: (confirmed + safe_time).min(Instant::now() + timeout / 4) }
    }

    /// Releases the guard, and waits for the server's reply. An error means that the guard may have been lost before.
    pub async fn release(self) -> Result<()> {
        self.node.delete().await
    }

    /// Waits until the node or the session is gone.
    async fn gone(&self) -> Error {
        loop {
            // A node with another czxid has the same name, but belongs to a later guard.
            match self.node.session.watch_existing(self.path()).await {
                Ok(Some((_, stat, watcher))) if stat.czxid == self.token() => watcher.changed().await,
                Ok(_) => return Error::NodeDeleted(self.node.path.clone()),
                Err(error) => return error,
            };
        }
    }
}
