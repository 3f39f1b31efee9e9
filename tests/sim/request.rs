//! The requests of clients, and their encoding.
//!
//! In: a request as a value. Out: its frame, and the properties that the check of its reply needs.
//!
//! Invariants:
//! * every operation of the client protocol is there.
//!
//! See also: checking replies (`oracle`), choosing requests (`workload`).

use bytes::Bytes;
use quorate_base::Zxid;
use quorate_base::wire::Writer;

use crate::acl::{AclKind, User};
use crate::keeper::{FLAGS_PATH, KeeperWrite};
use crate::wire::{self, op};

/// The flags of create.
pub mod flags {
    pub const EPHEMERAL: i32 = 1;
    /// A number is appended to the name.
    pub const SEQUENTIAL: i32 = 2;
    pub const CONTAINER: i32 = 4;
    pub const TTL: i32 = 5;
    pub const SEQUENTIAL_TTL: i32 = 6;
}

/// Matches any version.
pub const ANY: i32 = -1;

/// A node to be created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Create {
    /// The operation: one of four.
    pub op: i32,
    /// The server may append a sequence number.
    pub path: String,
    pub data: Bytes,
    pub acl: AclKind,
    /// The flags as on the wire.
    pub flags: i32,
    /// In ms; only createTTL has it.
    pub ttl_ms: i64,
}

impl Create {
    /// Returns a node with an open ACL, created by `create` or the operation that the flags need.
    pub fn open(path: impl Into<String>, data: Bytes, flags: i32) -> Create {
        let op = match flags {
            flags::CONTAINER => op::CREATE_CONTAINER,
            flags::TTL | flags::SEQUENTIAL_TTL => op::CREATE_TTL,
            _ => op::CREATE,
        };
        Create { op, path: path.into(), data, acl: AclKind::Open, flags, ttl_ms: -1 }
    }

    /// Returns whether the node is deleted with its session.
    pub fn is_ephemeral(&self) -> bool {
        matches!(self.flags, flags::EPHEMERAL | 3)
    }

    /// Returns whether a number is appended to the path.
    pub fn is_sequential(&self) -> bool {
        matches!(self.flags, flags::SEQUENTIAL | 3 | flags::SEQUENTIAL_TTL)
    }

    /// Returns whether the reply contains the stat.
    pub fn replies_with_stat(&self) -> bool {
        self.op != op::CREATE
    }
}

/// The mode of addWatch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddMode {
    Persistent,
    /// Also for everything below the path.
    Recursive,
}

/// The kind of watches that checkWatches and removeWatches select.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchKind {
    Children = 1,
    Data = 2,
    Any = 3,
    /// Watches of addWatch.
    Persistent = 4,
    Recursive = 5,
}

/// A request of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Replaces a node's data.
    Set {
        path: String,
        /// A value that is used once.
        data: Bytes,
        /// The expected version; -1 for any.
        expected: i32,
    },
    /// Replaces a node's ACL.
    SetAcl {
        path: String,
        acl: AclKind,
        /// The expected version of the ACL; -1 for any.
        expected: i32,
    },
    /// Creates a node.
    Create(Create),
    /// Removes a node.
    Delete {
        path: String,
        /// The expected version; -1 for any.
        expected: i32,
    },
    /// Checks a node's version. Outside of a multi it is refused, and costs the connection.
    Check {
        path: String,
        /// The expected version; -1 for any.
        expected: i32,
    },
    /// Several of the writes above, or none of them.
    Multi(Vec<Request>),
    /// Reads the feature flags of ClickHouse Keeper.
    KeeperFlags,
    Keeper(KeeperWrite),
    /// Changes the membership.
    Reconfig {
        /// Lines of servers to add or replace.
        joining: String,
        /// Ids of servers to remove.
        leaving: String,
    },
    /// Reads a node.
    Get {
        path: String,
        /// Whether to set a watch.
        watch: bool,
    },
    /// Checks whether a node exists.
    Exists {
        path: String,
        /// Whether to set a watch.
        watch: bool,
    },
    /// Lists the children of a node.
    Children {
        /// The operation: one of two.
        op: i32,
        path: String,
        /// Whether to set a watch.
        watch: bool,
    },
    /// Several reads of data and children at once.
    MultiRead(Vec<Request>),
    /// Reads a node's ACL.
    GetAcl {
        path: String,
    },
    /// Lists the session's ephemeral nodes.
    Ephemerals {
        prefix: String,
    },
    /// Counts everything below a node.
    Count {
        path: String,
    },
    /// Adds a persistent watch.
    AddWatch {
        path: String,
        mode: AddMode,
    },
    /// Checks whether there is a watch of this kind.
    CheckWatches {
        path: String,
        kind: WatchKind,
    },
    /// Removes watches.
    RemoveWatches {
        path: String,
        kind: WatchKind,
    },
    /// Registers watches again, on another connection: the paths of each list.
    SetWatches {
        /// The highest zxid that the client had seen.
        seen: Zxid,
        /// Watches of data, of missing nodes, of children; persistent and recursive ones.
        lists: [Vec<String>; 5],
    },
    /// Lists the identities of the connection.
    WhoAmI,
    /// Begins a SASL authentication, which these servers do not support.
    Sasl,
    /// Waits until this server has applied everything that was committed before.
    Sync,
    /// Adds an identity to the connection.
    Auth(User),
    /// Keeps the session alive.
    Ping,
    /// Ends the session.
    Close,
}

impl Request {
    /// Returns whether the request gets its own zxid.
    pub fn is_write(&self) -> bool {
        match self {
            Request::Set { .. }
            | Request::SetAcl { .. }
            | Request::Create(_)
            | Request::Delete { .. }
            | Request::Multi(_)
            | Request::Keeper(_)
            | Request::Reconfig { .. }
            | Request::Close => true,
            Request::Get { .. }
            | Request::Check { .. }
            | Request::Exists { .. }
            | Request::Children { .. }
            | Request::MultiRead(_)
            | Request::KeeperFlags
            | Request::GetAcl { .. }
            | Request::Ephemerals { .. }
            | Request::Count { .. }
            | Request::AddWatch { .. }
            | Request::CheckWatches { .. }
            | Request::RemoveWatches { .. }
            | Request::SetWatches { .. }
            | Request::WhoAmI
            | Request::Sasl
            | Request::Sync
            | Request::Auth(_)
            | Request::Ping => false,
        }
    }

    /// Returns whether the zxid of the reply belongs to a state of the tree.
    pub fn reflects_state(&self) -> bool {
        match self {
            // With watches, it has the xid of a relay's own requests: see `client`.
            Request::SetWatches { lists, .. } => lists.iter().any(|list| !list.is_empty()),
            _ => !matches!(self, Request::Auth(_) | Request::Sasl | Request::Check { .. }),
        }
    }

    /// Returns whether the request creates an ephemeral node, also in a multi.
    pub fn wants_ephemeral(&self) -> bool {
        match self {
            Request::Create(create) | Request::Keeper(KeeperWrite::CreateIfNotExists(create)) => {
                create.is_ephemeral()
            }
            Request::Multi(parts) => parts.iter().any(Request::wants_ephemeral),
            _ => false,
        }
    }

    /// Returns the operation code.
    pub fn op(&self) -> i32 {
        match self {
            Request::Set { .. } => op::SET_DATA,
            Request::SetAcl { .. } => op::SET_ACL,
            Request::Create(create) => create.op,
            Request::Delete { .. } => op::DELETE,
            Request::Check { .. } => op::CHECK,
            Request::Multi(_) => op::MULTI,
            Request::Reconfig { .. } => op::RECONFIG,
            Request::Get { .. } | Request::KeeperFlags => op::GET_DATA,
            Request::Keeper(write) => write.op(),
            Request::Exists { .. } => op::EXISTS,
            Request::Children { op, .. } => *op,
            Request::MultiRead(_) => op::MULTI_READ,
            Request::GetAcl { .. } => op::GET_ACL,
            Request::Ephemerals { .. } => op::GET_EPHEMERALS,
            Request::Count { .. } => op::GET_ALL_CHILDREN_NUMBER,
            Request::AddWatch { .. } => op::ADD_WATCH,
            Request::CheckWatches { .. } => op::CHECK_WATCHES,
            Request::RemoveWatches { .. } => op::REMOVE_WATCHES,
            // The older operation has three lists only.
            Request::SetWatches { lists, .. } if lists[3..].iter().all(Vec::is_empty) => op::SET_WATCHES,
            Request::SetWatches { .. } => op::SET_WATCHES2,
            Request::WhoAmI => op::WHO_AM_I,
            Request::Sasl => op::SASL,
            Request::Sync => op::SYNC,
            Request::Auth(_) => op::AUTH,
            Request::Ping => op::PING,
            Request::Close => op::CLOSE_SESSION,
        }
    }

    pub fn encode(&self, xid: i32) -> Bytes {
        let mut body = wire::header(xid, self.op());
        self.put(&mut body);
        wire::frame(body)
    }

    pub fn put(&self, body: &mut Writer) {
        match self {
            Request::KeeperFlags => Request::Get { path: FLAGS_PATH.to_owned(), watch: false }.put(body),
            Request::Keeper(write) => write.put(body),
            Request::Set { path, data, expected } => {
                body.string(path).buffer(Some(data)).i32(*expected);
            }
            Request::SetAcl { path, acl, expected } => {
                body.string(path);
                wire::put_acl(body, &acl.entries());
                body.i32(*expected);
            }
            Request::Create(create) => {
                body.string(&create.path).buffer(Some(&create.data));
                wire::put_acl(body, &create.acl.entries());
                body.i32(create.flags);
                if create.op == op::CREATE_TTL {
                    body.i64(create.ttl_ms);
                }
            }
            Request::Delete { path, expected } | Request::Check { path, expected } => {
                body.string(path).i32(*expected);
            }
            Request::Multi(parts) | Request::MultiRead(parts) => {
                for part in parts {
                    body.i32(part.op()).bool(false).i32(-1);
                    part.put(body);
                }
                body.i32(-1).bool(true).i32(-1);
            }
            Request::Reconfig { joining, leaving } => {
                body.string(joining).string(leaving).i32(-1).i64(-1);
            }
            Request::Get { path, watch }
            | Request::Exists { path, watch }
            | Request::Children { path, watch, .. } => {
                body.string(path).bool(*watch);
            }
            Request::GetAcl { path } | Request::Ephemerals { prefix: path } | Request::Count { path } => {
                body.string(path);
            }
            Request::AddWatch { path, mode } => {
                body.string(path).i32(*mode as i32);
            }
            Request::CheckWatches { path, kind } | Request::RemoveWatches { path, kind } => {
                body.string(path).i32(*kind as i32);
            }
            Request::SetWatches { seen, lists } => {
                body.i64(seen.0);
                let count = if self.op() == op::SET_WATCHES { 3 } else { 5 };
                for list in &lists[..count] {
                    body.count(list.len());
                    for path in list {
                        body.string(path);
                    }
                }
            }
            Request::Sasl => {
                body.buffer(Some(&[]));
            }
            Request::Sync => {
                body.string("/");
            }
            Request::Auth(user) => {
                body.i32(0).string("digest").buffer(Some(user.credential().as_bytes()));
            }
            Request::WhoAmI | Request::Ping | Request::Close => {}
        }
    }
}
