//! The nodes above a recipe's own: the chroot, and the container of ephemeral nodes.
//!
//! A stat does not show that a node is a container, and the server deletes one with any value in it. So the recipes
//! mark theirs by an empty write in the txn that creates it. Other libraries do not notice that.

use zookeeper_client::{self as zk, CreateMode, Stat};

use crate::error::{Error, Result, unless};
use crate::session::{Session, parent_of};

impl Session {
    /// Fails if the session's chroot does not exist. Below it, every barrier would look open, and every lock free.
    pub async fn check_chroot(&self) -> Result<()> {
        let chroot = self.client.path();
        if chroot == "/" {
            return Ok(());
        }

        // Only a node that exists can deny the permission.
        self.sync("/").await?;
        match unless(zk::Error::NoAuth, self.stat("/").await)? {
            Some(None) => Err(Error::unusable(chroot, "the chroot does not exist")),
            Some(Some(_)) | None => Ok(()),
        }
    }

    /// Creates a marked container and its parents, unless it exists.
    pub(crate) async fn create_container(&self, path: &str) -> Result<()> {
        let send = || async {
            let mut multi = self.client.new_multi_writer();
            multi.add_create(path, &[], &self.options(CreateMode::Container))?;
            multi.add_set_data(path, &[], None)?;
            multi.commit().await.map_err(zk::Error::from)
        };
        loop {
            match unless(zk::Error::NodeExists, self.retry(path, send).await) {
                Err(error) if error.is(zk::Error::NoNode) => {
                    self.create_path(parent_of(path), CreateMode::Persistent).await?;
                }
                // The ACL may forbid the write, which a lock does not need.
                Err(Error::Refused { .. }) => return self.create_path(path, CreateMode::Container).await,
                created => return created.map(drop),
            }
        }
    }
}

/// Returns whether [`Session::create_container`] has created the node.
pub(crate) fn is_marked_container(stat: &Stat) -> bool {
    stat.version == 1 && stat.mzxid == stat.czxid && stat.data_length == 0
}
