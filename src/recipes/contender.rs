//! Who holds a lock, judged by the names of its children.
//!
//! Quorate's contenders wait for every sequential node. Those of Curator and kazoo see only the names of their own
//! recipe, so a path that several libraries share can have several holders.

use zookeeper_client::Client;

use crate::lock::{PERMITS_DIR, WAITERS_DIR};
use crate::owned_node::sequence_of;

// The labels of Curator, which Quorate uses, too.
pub(crate) const MUTEX: &str = "lock-";
pub(crate) const READER: &str = "__READ__";
pub(crate) const WRITER: &str = "__WRIT__";
pub(crate) const CANDIDATE: &str = "latch-";
const KAZOO_READER: &str = "__rlock__";
const KAZOO_WRITER: &str = "__lock__";

/// A holder of a lock, or a waiter.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Contender {
    /// The data of its node: see [`Lock::with_name`](crate::Lock::with_name).
    pub name: String,
    /// The id of its session.
    pub session: i64,
    /// The zxid that created its node, which for a holder is the [token](crate::Guard::token).
    pub token: i64,
    /// Whether it is a reader.
    pub is_shared: bool,
    /// Whether it holds the lock.
    pub is_holder: bool,
    /// Whether it may hold the lock although `is_holder` is false: see [`LockState::MayHold`].
    pub is_possible_holder: bool,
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
            is_possible_holder: false,
        }
    }
}

/// Whether a contender holds its lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockState {
    /// It sees no earlier contender that it conflicts with.
    Holds,
    /// It is kazoo's, behind another library's. It waits only with `extra_lock_patterns`, which its node does not show.
    MayHold,
    /// It waits for an earlier contender.
    Waits,
}

impl LockState {
    /// Returns `holds`, `may hold` or `waits`.
    pub fn as_str(self) -> &'static str {
        match self {
            LockState::Holds => "holds",
            LockState::MayHold => "may hold",
            LockState::Waits => "waits",
        }
    }
}

/// A recipe of another library, whose contenders see only its own names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ForeignLock {
    /// `InterProcessMutex`, and `LeaderSelector`.
    CuratorMutex,
    /// `InterProcessReadWriteLock`.
    CuratorReadWrite,
    /// `LeaderLatch`.
    CuratorLatch,
    /// kazoo's locks, and its `Election`.
    Kazoo,
}

impl ForeignLock {
    /// Returns the recipe that sees a node with this name or label.
    pub(crate) fn seeing(name: &str) -> Option<ForeignLock> {
        let labels = [
            (MUTEX, ForeignLock::CuratorMutex),
            (READER, ForeignLock::CuratorReadWrite),
            (WRITER, ForeignLock::CuratorReadWrite),
            (CANDIDATE, ForeignLock::CuratorLatch),
            (KAZOO_READER, ForeignLock::Kazoo),
            (KAZOO_WRITER, ForeignLock::Kazoo),
        ];
        labels.into_iter().find(|(label, _)| name.contains(label)).map(|(_, recipe)| recipe)
    }

    /// Returns the recipe that has created a node of this session; `None` for Quorate and for unknown libraries.
    pub(crate) fn of_node(name: &str, session: i64) -> Option<ForeignLock> {
        // Curator's UUIDs are random, and Quorate's begin with the session.
        let uuid = name.strip_prefix("_c_").and_then(|rest| rest.get(..36));
        let is_curator = uuid.is_some_and(|uuid| {
            uuid.matches('-').count() == 4 && !uuid.replace('-', "").starts_with(&format!("{session:016x}"))
        });
        ForeignLock::seeing(name).filter(|recipe| is_curator || *recipe == ForeignLock::Kazoo)
    }
}

/// Returns the state of each child of a lock or an election; `None` for one that is not a contender. `children` has the
/// name and the ephemeral owner of each child, in any order.
pub fn lock_states(children: &[(&str, i64)]) -> Vec<Option<LockState>> {
    let is_contender = |(name, owner): &(&str, i64)| *owner != 0 && ForeignLock::seeing(name).is_some();
    let states = states_of_sequential(children).into_iter().zip(children);
    states.map(|(state, child)| state.filter(|_| is_contender(child))).collect()
}

/// What kazoo appends to the path of a semaphore for the lock at which its clients queue.
pub const KAZOO_SEMAPHORE_QUEUE: &str = "-__lock__";

/// Like [`lock_states`], for the children of `path`. In the queue of a semaphore, even the first one waits.
pub async fn lock_states_at(client: &Client, path: &str, children: &[(&str, i64)]) -> Vec<Option<LockState>> {
    let mut states = lock_states(children);
    let parent = path.strip_suffix(WAITERS_DIR).filter(|parent| parent.ends_with('/'));
    let is_queue = match parent.filter(|_| states.iter().any(Option::is_some)) {
        Some(parent) => matches!(client.check_stat(&format!("{parent}{PERMITS_DIR}")).await, Ok(Some(_))),
        None => path.ends_with(KAZOO_SEMAPHORE_QUEUE),
    };
    if is_queue {
        states.iter_mut().flatten().for_each(|state| *state = LockState::Waits);
    }
    states
}

/// Like [`lock_states`], for a node that is known to be a lock: every sequential child is a contender.
pub(crate) fn states_of_sequential(children: &[(&str, i64)]) -> Vec<Option<LockState>> {
    let numbers =
        children.iter().enumerate().filter_map(|(index, (name, _))| Some((sequence_of(name)?, index)));
    let mut order = Vec::from_iter(numbers);
    order.sort_unstable();

    let mut states = vec![None; children.len()];
    let mut earlier = std::collections::BTreeSet::<(Option<ForeignLock>, bool)>::new();
    let mut previous = None;
    for (number, index) in order {
        let (name, owner) = children[index];
        let is_shared = is_reader(name);
        let mut conflicts = earlier.iter().filter(|(_, is_reader)| !(is_shared && *is_reader)).peekable();
        let (is_first, recipe) = (conflicts.peek().is_none(), ForeignLock::of_node(name, owner));
        let sees_conflict = conflicts.any(|(seen_by, _)| recipe.is_none() || *seen_by == recipe);

        // Curator gives the read lock of a thread that holds the write lock the same number.
        let twin =
            previous.replace((number, owner, index)).filter(|other| (other.0, other.1) == (number, owner));
        states[index] = Some(match sees_conflict {
            _ if let Some(state) = twin.and_then(|(.., other)| states[other]) => state,
            true => LockState::Waits,
            false if !is_first && recipe == Some(ForeignLock::Kazoo) => LockState::MayHold,
            false => LockState::Holds,
        });
        earlier.insert((ForeignLock::seeing(name), is_shared));
    }
    states
}

pub(crate) fn is_reader(name: &str) -> bool {
    name.contains(READER) || name.contains(KAZOO_READER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writer_that_also_reads_holds_both_nodes() {
        let nodes = [("a-__READ__0000000000", 1), ("b-__WRIT__0000000000", 1), ("c-__WRIT__0000000001", 2)];
        let (holds, waits) = (Some(LockState::Holds), Some(LockState::Waits));
        assert_eq!(states_of_sequential(&nodes), [holds, holds, waits]);
    }
}
