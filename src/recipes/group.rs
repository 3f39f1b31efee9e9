//! A group of live members.

use std::collections::{BTreeMap, VecDeque};

use futures_util::future::{BoxFuture, try_join_all};
use futures_util::stream::{FuturesUnordered, try_unfold};
use futures_util::{FutureExt as _, StreamExt as _};
use zookeeper_client as zk;

use crate::Changes;
use crate::error::{Error, Result, unless};
use crate::guard::Guard;
use crate::owned_node::{Naming, OwnedNode};
use crate::session::{Session, child_of};

/// A group with an ephemeral node for each member, compatible with Curator's `GroupMember`.
#[derive(Clone, Debug)]
pub struct Group {
    session: Session,
    path: String,
}

/// A change of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupChange {
    /// A member has joined, or has other data than before.
    Joined {
        /// The member's name.
        name: String,
        /// Its data, such as its address.
        data: Vec<u8>,
    },
    /// A member has left, or its session has ended.
    Left {
        /// The member's name.
        name: String,
    },
}

impl Group {
    /// Returns the group at this path.
    pub fn new(session: &Session, path: &str) -> Group {
        Group { session: session.clone(), path: path.to_owned() }
    }

    /// Joins the group, until the guard is released. Fails while another session has this name, even that of a process
    /// that has died. Waits while this session has it.
    pub async fn join(&self, name: &str, data: &[u8]) -> Result<Guard> {
        let path = child_of(&self.path, name);
        if name.is_empty() || name.contains('/') {
            return Err(Error::unusable(&self.path, "a member name must not be empty or contain a slash"));
        }

        loop {
            let node =
                OwnedNode::create(&self.session, &self.path, Naming::Fixed(name.to_owned()), data).await;
            if let Some(node) = unless(zk::Error::NodeExists, node)? {
                return Ok(Guard::new(node));
            }

            // If the node is this session's own, wait for its deletion: a dropped guard deletes it in the background.
            match self.session.watch_existing(&path).await? {
                Some((_, stat, _)) if stat.ephemeral_owner != self.session.id() => {
                    return Err(Error::MemberExists(path));
                }
                Some((.., watcher)) => drop(watcher.changed().await),
                None => {}
            }
        }
    }

    /// Like [`join`](Group::join), but waits while another session has this name, as after a crash of the member.
    pub async fn join_when_free(&self, name: &str, data: &[u8]) -> Result<Guard> {
        loop {
            match self.join(name, data).await {
                Err(Error::MemberExists(path)) => {
                    if let Some((.., watcher)) = self.session.watch_existing(&path).await? {
                        watcher.changed().await;
                    }
                }
                joined => return joined,
            }
        }
    }

    /// Returns the name and the data of each member.
    pub async fn members(&self) -> Result<BTreeMap<String, Vec<u8>>> {
        Ok(self.read().await?.into_iter().map(|(name, data, _)| (name, data)).collect())
    }

    /// Returns a stream that begins with the current members. It may skip a member that stays only briefly.
    pub fn changes(&self) -> Changes<GroupChange> {
        let watch = GroupWatch {
            group: self.clone(),
            known: BTreeMap::new(),
            due: FuturesUnordered::new(),
            pending: VecDeque::new(),
        };

        // A future that is ready at once makes the stream begin by listing the members.
        watch.due.push(async { None }.boxed());
        try_unfold(watch, |mut watch| async { Ok(Some((watch.next().await?, watch))) }).boxed()
    }

    /// Deletes the group with its members, whose guards are then lost. Refuses a node that has data, or a child that is
    /// not ephemeral.
    pub async fn delete(&self) -> Result<()> {
        if self.session.stat(&self.path).await?.is_some_and(|stat| stat.data_length > 0) {
            return Err(Error::unusable(&self.path, "not a group: the node has data"));
        }

        loop {
            let members = self.read().await?;
            if let Some((name, ..)) = members.iter().find(|(.., stat)| stat.ephemeral_owner == 0) {
                return Err(Error::unusable(
                    &self.path,
                    format_args!("its child {name:?} is not a group member"),
                ));
            }

            try_join_all(
                members
                    .iter()
                    .map(|(name, ..)| async { self.session.delete(&child_of(&self.path, name)).await }),
            )
            .await?;

            // Another member may have joined meanwhile.
            if unless(zk::Error::NotEmpty, self.session.delete(&self.path).await)?.is_some() {
                return Ok(());
            }
        }
    }

    async fn read(&self) -> Result<Vec<(String, Vec<u8>, zk::Stat)>> {
        self.session.check_chroot().await?;
        self.session.sync(&self.path).await?;
        let names = self.session.children(&self.path).await?;
        self.session.read_children(&self.path, &names).await
    }
}

/// The state of a stream of changes.
struct GroupWatch {
    group: Group,
    /// The mzxid of each member that the stream has reported.
    known: BTreeMap<String, i64>,
    /// The watches. Each resolves to the member that must be read again, or to `None` for the list.
    due: FuturesUnordered<BoxFuture<'static, Option<String>>>,
    pending: VecDeque<GroupChange>,
}

impl GroupWatch {
    async fn next(&mut self) -> Result<GroupChange> {
        loop {
            if let Some(change) = self.pending.pop_front() {
                return Ok(change);
            }
            match self.due.next().await.flatten() {
                Some(name) => self.read_members(vec![name]).await?,
                None => {
                    let (mut names, watcher) = self.group.session.watch_children(&self.group.path).await?;
                    self.due.push(watcher.changed().map(|_| None).boxed());

                    // Known members have watches of their own, which also report that they have left.
                    names.retain(|name| !self.known.contains_key(name));
                    names.sort();
                    self.read_members(names).await?;
                }
            }
        }
    }

    async fn read_members(&mut self, names: Vec<String>) -> Result<()> {
        let Group { session, path } = &self.group;
        let nodes = try_join_all(
            names.iter().map(|name| async { session.watch_existing(&child_of(path, name)).await }),
        )
        .await?;

        for (name, node) in names.into_iter().zip(nodes) {
            let Some((data, stat, watcher)) = node else {
                self.pending
                    .extend(self.known.remove_entry(&name).map(|(name, _)| GroupChange::Left { name }));
                continue;
            };

            // A watch may fire although the node is unchanged.
            if self.known.insert(name.clone(), stat.mzxid) != Some(stat.mzxid) {
                self.pending.push_back(GroupChange::Joined { name: name.clone(), data });
            }
            self.due.push(watcher.changed().map(|_| Some(name)).boxed());
        }
        Ok(())
    }
}
