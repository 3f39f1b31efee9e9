//! A barrier at which a fixed number of members meet, again and again.
//!
//! Each member has an ephemeral node. The node's version is even while the member waits, and odd while it works. The
//! member that arrives last raises all their versions in one multi, so each waiter has its release in its own node, and
//! cannot miss it or take a finished member for a dead one. The first release also writes the team into the nodes.
//!
//! A waiter watches its own node, and that of the member before it in a ring. A member that finds another one gone
//! deletes its own node, so that the next member notices, too.

use std::num::NonZeroUsize;

use serde::{Deserialize, Serialize};
use zookeeper_client as zk;

use crate::error::{Error, Result, unless};
use crate::owned_node::{Naming, OwnedNode, in_order};
use crate::session::{Session, child_of};

const MEMBER: &str = "member-";

/// A member of a team that enters and leaves each round together.
///
/// The first clients that enter form a team, and later ones the next team. Until a team is complete, the others wait
/// for a member that is gone as for one that has not arrived. From then on they get [`Error::MemberGone`], no later
/// than they would have passed. After that error, `enter` joins a new team.
#[derive(Debug)]
pub struct DoubleBarrier {
    session: Session,
    path: String,
    /// The data in this member's node.
    record: MemberRecord,
    node: Option<OwnedNode>,
    /// The version of the node with which this member waits next.
    waiting_version: i32,
}

/// The data of a member's node, as JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct MemberRecord {
    members: NonZeroUsize,
    place: Option<Place>,
}

/// The place of a member in its team.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Place {
    /// The name of the first member's node.
    team: String,
    rank: usize,
    /// The name of the node that this member watches.
    previous: String,
}

/// The node of a member, as it was read.
struct Peer {
    name: String,
    stat: zk::Stat,
    record: MemberRecord,
}

impl MemberRecord {
    fn team(&self) -> Option<&str> {
        self.place.as_ref().map(|place| place.team.as_str())
    }

    fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("numbers and texts are valid in JSON")
    }
}

impl DoubleBarrier {
    /// Returns a member of a team of this size. It joins when it first enters.
    pub fn new(session: &Session, path: &str, members: NonZeroUsize) -> DoubleBarrier {
        let record = MemberRecord { members, place: None };
        DoubleBarrier {
            session: session.clone(),
            path: path.to_owned(),
            record,
            node: None,
            waiting_version: 0,
        }
    }

    /// Waits until all members have entered this round. Returns this member's rank, from 0, which is the same in each
    /// round. If you drop the future, the member counts as gone.
    pub async fn enter(&mut self) -> Result<usize> {
        self.meet().await
    }

    /// Waits until all members have finished this round. If you drop the future, the member counts as gone.
    pub async fn leave(&mut self) -> Result<()> {
        match self.node {
            Some(_) => self.meet().await.map(drop),
            None => Err(Error::unusable(&self.path, "this member has not entered the barrier")),
        }
    }

    async fn meet(&mut self) -> Result<usize> {
        // The node is taken out of `self`, so that an error or a dropped future deletes it.
        let node = match self.node.take() {
            Some(node) => {
                // Arriving raises the version from odd to even. `BadVersion` means that an attempt whose reply was lost
                // has done so. `wait_for_release` reports a missing node.
                let (data, version) = (self.record.encode(), Some(self.waiting_version - 1));
                let arrived = self
                    .session
                    .retry(&node.path, || self.session.client.set_data(&node.path, &data, version));
                let arrived = unless(zk::Error::BadVersion, arrived.await);
                unless(zk::Error::NoNode, arrived)?;
                node
            }
            None => {
                (self.record.place, self.waiting_version) = (None, 0);
                OwnedNode::create(
                    &self.session,
                    &self.path,
                    Naming::Sequential(MEMBER),
                    &self.record.encode(),
                )
                .await?
            }
        };

        self.record = self.wait_for_release(&node).await?;

        // The release has added one, and the next arrival adds another.
        self.waiting_version += 2;
        self.node = Some(node);
        self.record
            .place
            .as_ref()
            .map(|place| place.rank)
            .ok_or_else(|| Error::unusable(&self.path, "a member's node was changed"))
    }

    /// Returns the record in this member's node after its release.
    async fn wait_for_release(&self, node: &OwnedNode) -> Result<MemberRecord> {
        loop {
            // The watch comes before the reads, so that a member that disappears after them still wakes this one.
            let previous = match &self.record.place {
                Some(place) => self.watch_deletion(&child_of(&self.path, &place.previous)).await?,
                None => None,
            };

            // The member that finds its team complete releases it.
            let names = in_order(&self.path, self.session.children(&self.path).await?)?;
            let position = names.iter().position(|name| name == node.name());
            let position = position.ok_or_else(|| Error::NodeDeleted(node.path.clone()))?;
            let team = match self.record.place {
                Some(_) => self.arrived_before(names, position).await?,
                None => self.new_team(&names[..=position]).await?,
            };
            let is_due = team.len() == self.record.members.get();
            if is_due {
                self.release(&team).await?;
            }

            // This member's node is read after the others: if one of them has passed and left, the release is already
            // in this node, and must not be taken for `MemberGone`.
            let own = self.session.watch_existing(&node.path).await?;
            let (data, stat, own) = own.ok_or_else(|| Error::NodeDeleted(node.path.clone()))?;
            if stat.version > self.waiting_version {
                return self.decode(&data);
            }
            if previous.is_none() && self.record.place.is_some() {
                return Err(Error::MemberGone(self.path.clone()));
            }
            if is_due {
                continue;
            }

            tokio::select! {
                _ = own.changed() => {}
                Some(_) = async { Some(previous?.changed().await) } => {}
            }

            // Usually the release has fired the watch, and the other members need not be read again.
            if let Some((data, stat)) = self.session.data(&node.path).await?
                && stat.version > self.waiting_version
            {
                return self.decode(&data);
            }
        }
    }

    /// Watches a node by its children, which ignores changes of its data. Returns `None` if it is gone.
    async fn watch_deletion(&self, path: &str) -> Result<Option<zk::OneshotWatcher>> {
        let listed = self.session.retry(path, || self.session.client.list_and_watch_children(path)).await;
        Ok(unless(zk::Error::NoNode, listed)?.map(|(_, watcher)| watcher))
    }

    /// Returns the first members without a team. `names` ends with this member's own node.
    async fn new_team(&self, names: &[String]) -> Result<Vec<Peer>> {
        // With too few nodes no team is complete. Then only the previous member is read, to check that it expects the
        // same size.
        let members = self.record.members;
        let skipped = if names.len() < members.get() { names.len().saturating_sub(2) } else { 0 };
        let mut team = self.read_peers(&names[skipped..]).await?;

        if let Some(other) = team.iter().find(|peer| peer.record.members != members) {
            return Err(Error::unusable(
                &self.path,
                format_args!("a team of {} members is waiting there", other.record.members),
            ));
        }
        team.truncate(members.get());
        Ok(team)
    }

    /// Returns this member's team if this member was the last to arrive; otherwise an empty list. Its own name is at
    /// `position`.
    async fn arrived_before(&self, mut names: Vec<String>, position: usize) -> Result<Vec<Peer>> {
        // The nodes are read in growing portions, starting with this member's own, since most members soon find one
        // that is still working or has arrived later.
        names.rotate_left(position);
        let (mut team, mut read) = (Vec::new(), 0);
        while read < names.len() {
            let end = names.len().min(2 * read + 2);
            team.extend(self.read_peers(&names[read..end]).await?);
            if team
                .iter()
                .any(|peer| peer.stat.version != self.waiting_version || peer.stat.mzxid > team[0].stat.mzxid)
            {
                return Ok(Vec::new());
            }
            read = end;
        }

        // The order of creation gives each member the same rank in every round.
        team.sort_by_key(|peer| peer.stat.czxid);
        Ok(team)
    }

    /// Reads these members, and returns those of this member's team, or those without a team if it has none.
    async fn read_peers(&self, names: &[String]) -> Result<Vec<Peer>> {
        let mut peers = Vec::new();
        for (name, data, stat) in self.session.read_children(&self.path, names).await? {
            let record = self.decode(&data)?;
            if record.team() == self.record.team() {
                peers.push(Peer { name, stat, record });
            }
        }
        Ok(peers)
    }

    /// Tries to release a team. The versions show whether that has succeeded.
    async fn release(&self, team: &[Peer]) -> Result<()> {
        let mut multi = self.session.client.new_multi_writer();

        // Each write expects the version that was read, so a team is released only once, and only if it is still
        // complete.
        for (rank, peer) in team.iter().enumerate() {
            let previous = team[(rank + team.len() - 1) % team.len()].name.clone();
            let place = Some(Place { team: team[0].name.clone(), rank, previous });
            let data = MemberRecord { place, ..peer.record }.encode();
            let added = multi.add_set_data(&child_of(&self.path, &peer.name), &data, Some(peer.stat.version));
            added.map_err(|reason| Error::of(&self.path, reason))?;
        }

        match multi.commit().await.map_err(zk::Error::from) {
            // Another member was faster, or one has gone.
            Err(zk::Error::BadVersion | zk::Error::NoNode) => Ok(()),
            outcome => self.session.settle(&self.path, outcome).await.map(drop),
        }
    }

    fn decode(&self, data: &[u8]) -> Result<MemberRecord> {
        serde_json::from_slice(data)
            .map_err(|_| Error::unusable(&self.path, "it has a child that is not a barrier member"))
    }
}
