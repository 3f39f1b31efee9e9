//! A barrier that one client closes and opens for others.

use std::net::IpAddr;

use zookeeper_client::CreateMode;

use crate::error::{Error, Result};
use crate::session::Session;

/// A barrier, compatible with Curator's `DistributedBarrier`: it is closed while its node exists. It belongs to no
/// session, and stays closed until any client opens it.
#[derive(Clone, Debug)]
pub struct Barrier {
    session: Session,
    path: String,
}

impl Barrier {
    /// Returns the barrier at this path.
    pub fn new(session: &Session, path: &str) -> Barrier {
        Barrier { session: session.clone(), path: path.to_owned() }
    }

    /// Closes the barrier, unless it is closed.
    pub async fn close(&self) -> Result<()> {
        match self.round().await? {
            Some(_) => Ok(()),
            None => self.session.create_path(&self.path, CreateMode::Persistent).await,
        }
    }

    /// Opens the barrier, unless it is open.
    pub async fn open(&self) -> Result<()> {
        let (session, path) = (&self.session, &self.path);
        let Some(round) = self.round().await? else { return Ok(()) };

        // After a lost reply, another client may have closed the barrier for the next round.
        loop {
            let deleted = session.client.delete(path, None).await;
            let is_done = deleted == Err(zookeeper_client::Error::NoNode)
                || session.settle(path, deleted).await?.is_some();
            if is_done || self.round().await? != Some(round) {
                return Ok(());
            }
        }
    }

    /// Returns whether the barrier is closed.
    pub async fn is_closed(&self) -> Result<bool> {
        Ok(self.round().await?.is_some())
    }

    /// Waits until the barrier is open, or has been open since this call.
    pub async fn wait(&self) -> Result<()> {
        let Some(round) = self.round().await? else { return Ok(()) };

        // Another czxid means that the barrier was opened and closed again in between.
        while let Some((_, stat, watcher)) = self.session.watch_existing(&self.path).await?
            && stat.czxid == round
        {
            watcher.changed().await;
        }
        Ok(())
    }

    /// Returns the zxid that closed the barrier; `None` if it is open.
    async fn round(&self) -> Result<Option<i64>> {
        // Without the sync, a server that lags could show the previous round.
        self.session.sync(&self.path).await?;
        let Some((data, stat)) = self.session.data(&self.path).await? else {
            return self.session.check_chroot().await.map(|()| None);
        };

        // Curator writes its client's address into each new node.
        let is_address = str::from_utf8(&data).is_ok_and(|text| text.parse::<IpAddr>().is_ok());
        if stat.cversion != 0 || !(data.is_empty() || is_address) {
            return Err(Error::unusable(&self.path, "not a barrier: the node has data or has had children"));
        }
        Ok(Some(stat.czxid))
    }
}
