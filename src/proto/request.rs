//! `Request`: one variant for each operation.
//!
//! Invariants:
//! * every operation that clients may request is decoded, whether or not this server supports it;
//! * operations reserved for servers are unknown here, even if Apache ZooKeeper accepts them from clients;
//! * a field that is null on the wire is `None`, which differs from an empty value.
//!
//! See also: the client's side (`encode`), validating paths, flags, versions and ACLs (`replica::prepare`).

mod encode;

use bytes::{Buf, Bytes};

use super::multi::{self, MultiOp, ReadOp};
use super::op::Op;
use super::record::Acl;
use super::wire_enum::wire_enum;
use quorate_base::Zxid;
use quorate_base::reconfig::ReconfigChange;
use quorate_base::wire::{DecodeError, Reader};

/// The expected version that every node has.
pub const ANY_VERSION: i32 = -1;

/// A decoded request of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// 1, 15, 19, 21: create a node.
    Create(CreateRequest),
    /// 2: delete a node.
    Delete {
        path: Option<String>,
        /// The expected version; -1 for any.
        version: i32,
    },
    /// 3: stat of a node.
    Exists(ReadRequest),
    /// 4: data and stat.
    GetData(ReadRequest),
    /// 5: replace the data.
    SetData {
        path: Option<String>,
        data: Option<Bytes>,
        /// The expected version; -1 for any.
        version: i32,
    },
    /// 6: ACL and stat.
    GetAcl { path: Option<String> },
    /// 7: replace the ACL.
    SetAcl {
        path: Option<String>,
        acl: Option<Vec<Acl>>,
        /// The expected ACL version; -1 for any.
        version: i32,
    },
    /// 8: names of the children.
    GetChildren(ReadRequest),
    /// 12: names of the children, and stat.
    GetChildren2(ReadRequest),
    /// 9: wait until this server has caught up with the leader.
    Sync {
        /// Returned in the reply.
        path: Option<String>,
    },
    /// 11: keep the session alive.
    Ping,
    /// 14: several writes, all or nothing.
    Multi(Vec<MultiOp>),
    /// 22: several reads of the same state.
    MultiRead(Vec<ReadOp>),
    /// 16: change the membership.
    Reconfig(ReconfigRequest),
    /// 17: check whether a watch exists.
    CheckWatches(WatcherRequest),
    /// 18: remove watches.
    RemoveWatches(WatcherRequest),
    /// 100: add an identity.
    Auth { scheme: Option<String>, auth: Option<Bytes> },
    /// 101: register one-shot watches again.
    SetWatches(Box<SetWatchesRequest>),
    /// 105: register watches of every mode again.
    SetWatches2(Box<SetWatchesRequest>),
    /// 102: one step of a SASL exchange.
    Sasl { token: Bytes },
    /// 103: list the ephemeral nodes of this session.
    GetEphemerals {
        /// Prefix of the paths, compared as strings; `None` is null and means all.
        prefix: Option<String>,
    },
    /// 104: count descendants.
    GetAllChildrenNumber { path: Option<String> },
    /// 106: register a persistent watch.
    AddWatch { path: Option<String>, mode: AddWatchMode },
    /// 107: list the connection's identities.
    WhoAmI,
    /// -11: close the session.
    CloseSession,
}

/// The body of the four create operations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateRequest {
    /// One of the four operations. They differ in the reply, and in the kinds of nodes.
    pub op: Op,
    /// The path, without the sequence number; `None` is null.
    pub path: Option<String>,
    pub data: Option<Bytes>,
    pub acl: Option<Vec<Acl>>,
    /// The flags as sent. [`CreateMode::from_wire`] decodes them.
    pub flags: i32,
    /// The time to live in ms, sent only with op 21; otherwise -1.
    pub ttl: i64,
}

/// The body of reads that may set a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadRequest {
    pub path: Option<String>,
    /// Whether to set a one-shot watch.
    pub watch: bool,
}

/// The body of checkWatches and removeWatches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatcherRequest {
    /// The path of the registration; `None` is null.
    pub path: Option<String>,
    pub kind: WatcherKind,
}

/// The body of setWatches and setWatches2.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetWatchesRequest {
    /// The last zxid that the client has seen. Watches on nodes changed after it fire at once.
    pub relative_zxid: Zxid,
    /// Watches set by getData, and by exists on an existing node; `None` is null.
    pub data: Option<Vec<String>>,
    /// Watches set by exists on a missing node; `None` is null.
    pub exist: Option<Vec<String>>,
    /// Watches set by getChildren; `None` is null.
    pub child: Option<Vec<String>>,
    /// Persistent watches; empty for setWatches, `None` is null.
    pub persistent: Option<Vec<String>>,
    /// Persistent recursive watches; empty for setWatches, `None` is null.
    pub recursive: Option<Vec<String>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReconfigRequest {
    pub change: ReconfigChange,
    /// The expected version of the membership; -1 for any.
    pub config_id: i64,
}

wire_enum! {
    /// The kind of watches in checkWatches and removeWatches.
    WatcherKind {
        /// One-shot watches on children.
        Children = 1,
        /// One-shot watches on data.
        Data = 2,
        Any = 3,
        Persistent = 4,
        PersistentRecursive = 5,
    }
}

wire_enum! {
    /// The mode of a watch in addWatch.
    AddWatchMode {
        /// The watch stays registered when it fires.
        Persistent = 0,
        /// The watch stays registered, and covers all descendants of its path.
        PersistentRecursive = 1,
    }
}

wire_enum! {
    /// The kind of a new node, encoded in the flags of a create.
    CreateMode {
        Persistent = 0,
        Ephemeral = 1,
        PersistentSequential = 2,
        EphemeralSequential = 3,
        Container = 4,
        Ttl = 5,
        TtlSequential = 6,
    }
}

/// Why a request could not be decoded. The variant determines the server's reaction.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub enum RequestError {
    /// The reply has error -6 and zxid -1, and the connection is closed after it.
    #[error("unknown operation {0}")]
    UnknownOp(i32),
    /// The reply has error -5, and the connection stays open.
    #[error("invalid {op:?} request: {source}")]
    Body {
        op: Op,
        /// What is wrong with its body.
        source: DecodeError,
    },
    /// The connection is closed without a reply: the header is missing, or an auth or SASL packet is invalid.
    #[error("invalid frame: {0}")]
    Frame(#[from] DecodeError),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestHeader {
    /// The client's number for the request, returned in the reply.
    pub xid: i32,
    /// The operation code as sent.
    pub op: i32,
}

impl RequestHeader {
    /// Removes the header from a frame, which leaves the body.
    #[inline]
    pub fn decode(frame: &mut Bytes) -> Result<RequestHeader, DecodeError> {
        let mut reader = Reader::new(&frame[..]);
        let header = RequestHeader { xid: reader.i32("xid")?, op: reader.i32("type")? };
        frame.advance(frame.len() - reader.remaining());
        Ok(header)
    }
}

impl CreateMode {
    /// Returns whether the node is deleted with its session.
    #[inline]
    pub fn is_ephemeral(self) -> bool {
        matches!(self, CreateMode::Ephemeral | CreateMode::EphemeralSequential)
    }

    /// Returns whether a sequence number is appended to the path.
    #[inline]
    pub fn is_sequential(self) -> bool {
        matches!(
            self,
            CreateMode::PersistentSequential | CreateMode::EphemeralSequential | CreateMode::TtlSequential
        )
    }

    /// Returns whether the node has a time to live.
    #[inline]
    pub fn is_ttl(self) -> bool {
        matches!(self, CreateMode::Ttl | CreateMode::TtlSequential)
    }
}

impl Request {
    /// Decodes the body of the operation with this code. Bytes after it are ignored.
    pub fn decode(code: i32, body: Bytes) -> Result<Request, RequestError> {
        let op = Op::from_wire(code).ok_or(RequestError::UnknownOp(code))?;
        match decode_body(op, &mut Reader::new(body)) {
            Ok(request) => request.ok_or(RequestError::UnknownOp(code)),
            // ZooKeeper closes the connection for these, and replies with an error for all others.
            Err(source) if matches!(op, Op::Auth | Op::Sasl) => Err(RequestError::Frame(source)),
            Err(source) => Err(RequestError::Body { op, source }),
        }
    }

    /// Returns the path of a read that may set a watch; `None` for other requests, and for null.
    #[inline]
    pub fn read_path(&self) -> Option<&str> {
        let (Request::GetData(read)
        | Request::Exists(read)
        | Request::GetChildren(read)
        | Request::GetChildren2(read)) = self
        else {
            return None;
        };
        read.path.as_deref()
    }

    #[inline]
    pub fn op(&self) -> Op {
        match self {
            Request::Create(create) => create.op,
            Request::Delete { .. } => Op::Delete,
            Request::Exists(_) => Op::Exists,
            Request::GetData(_) => Op::GetData,
            Request::SetData { .. } => Op::SetData,
            Request::GetAcl { .. } => Op::GetAcl,
            Request::SetAcl { .. } => Op::SetAcl,
            Request::GetChildren(_) => Op::GetChildren,
            Request::GetChildren2(_) => Op::GetChildren2,
            Request::Sync { .. } => Op::Sync,
            Request::Ping => Op::Ping,
            Request::Multi(_) => Op::Multi,
            Request::MultiRead(_) => Op::MultiRead,
            Request::Reconfig(_) => Op::Reconfig,
            Request::CheckWatches(_) => Op::CheckWatches,
            Request::RemoveWatches(_) => Op::RemoveWatches,
            Request::Auth { .. } => Op::Auth,
            Request::SetWatches(_) => Op::SetWatches,
            Request::SetWatches2(_) => Op::SetWatches2,
            Request::Sasl { .. } => Op::Sasl,
            Request::GetEphemerals { .. } => Op::GetEphemerals,
            Request::GetAllChildrenNumber { .. } => Op::GetAllChildrenNumber,
            Request::AddWatch { .. } => Op::AddWatch,
            Request::WhoAmI => Op::WhoAmI,
            Request::CloseSession => Op::CloseSession,
        }
    }
}

/// Decodes the body of a request; `None` if clients may not request the operation.
fn decode_body(op: Op, reader: &mut Reader) -> Result<Option<Request>, DecodeError> {
    Ok(Some(match op {
        // These belong to servers or inside a multi. ZooKeeper accepts `deleteContainer` from any client, without
        // checking an ACL.
        Op::CreateSession | Op::Error | Op::Check | Op::DeleteContainer => return Ok(None),
        Op::Create | Op::Create2 | Op::CreateContainer | Op::CreateTtl => {
            Request::Create(create(op, reader)?)
        }
        Op::Delete => Request::Delete { path: reader.string("path")?, version: reader.i32("version")? },
        Op::SetData => {
            let (path, data, version) = set_data(reader)?;
            Request::SetData { path, data, version }
        }
        Op::SetAcl => {
            let (path, acl) = (reader.string("path")?, Acl::decode_list(reader)?);
            Request::SetAcl { path, acl, version: reader.i32("version")? }
        }
        Op::Exists => Request::Exists(read(reader)?),
        Op::GetData => Request::GetData(read(reader)?),
        Op::GetChildren => Request::GetChildren(read(reader)?),
        Op::GetChildren2 => Request::GetChildren2(read(reader)?),
        Op::GetAcl => Request::GetAcl { path: reader.string("path")? },
        Op::Sync => Request::Sync { path: reader.string("path")? },
        Op::GetEphemerals => Request::GetEphemerals { prefix: reader.string("prefixPath")? },
        Op::GetAllChildrenNumber => Request::GetAllChildrenNumber { path: reader.string("path")? },
        Op::Ping => Request::Ping,
        Op::WhoAmI => Request::WhoAmI,
        Op::CloseSession => Request::CloseSession,
        Op::Multi => Request::Multi(multi::decode(reader)?),
        Op::MultiRead => Request::MultiRead(multi::decode_reads(reader)?),
        Op::Reconfig => Request::Reconfig(reconfig(reader)?),
        Op::CheckWatches => Request::CheckWatches(watcher(reader)?),
        Op::RemoveWatches => Request::RemoveWatches(watcher(reader)?),
        Op::SetWatches => Request::SetWatches(Box::new(set_watches(reader)?)),
        Op::SetWatches2 => Request::SetWatches2(Box::new(set_watches_2(reader)?)),
        Op::AddWatch => {
            let path = reader.string("path")?;
            Request::AddWatch { path, mode: reader.known("watch mode", AddWatchMode::from_wire)? }
        }
        Op::Auth => {
            reader.i32("auth type")?; // ignored
            Request::Auth { scheme: reader.string("scheme")?, auth: reader.buffer("auth")? }
        }
        Op::Sasl => {
            Request::Sasl { token: reader.buffer("token")?.ok_or(DecodeError::Null { field: "token" })? }
        }
    }))
}

pub(super) fn create(op: Op, reader: &mut Reader) -> Result<CreateRequest, DecodeError> {
    let path = reader.string("path")?;
    let (data, (acl, flags)) =
        reader.buffer_before("data", |reader| Ok((Acl::decode_list(reader)?, reader.i32("flags")?)))?;
    let ttl = if op == Op::CreateTtl { reader.i64("ttl")? } else { -1 };
    Ok(CreateRequest { op, path, data, acl, flags, ttl })
}

pub(super) type SetDataFields = (Option<String>, Option<Bytes>, i32);

pub(super) fn set_data(reader: &mut Reader) -> Result<SetDataFields, DecodeError> {
    let path = reader.string("path")?;
    let (data, version) = reader.buffer_before("data", |reader| reader.i32("version"))?;
    Ok((path, data, version))
}

pub(super) fn read(reader: &mut Reader) -> Result<ReadRequest, DecodeError> {
    Ok(ReadRequest { path: reader.string("path")?, watch: reader.bool("watch")? })
}

fn reconfig(reader: &mut Reader) -> Result<ReconfigRequest, DecodeError> {
    let change = ReconfigChange {
        joining: reader.string("joiningServers")?,
        leaving: reader.string("leavingServers")?,
        members: reader.string("newMembers")?,
    };
    Ok(ReconfigRequest { change, config_id: reader.i64("curConfigId")? })
}

fn watcher(reader: &mut Reader) -> Result<WatcherRequest, DecodeError> {
    let path = reader.string("path")?;
    Ok(WatcherRequest { path, kind: reader.known("watcher type", WatcherKind::from_wire)? })
}

fn set_watches(reader: &mut Reader) -> Result<SetWatchesRequest, DecodeError> {
    Ok(SetWatchesRequest {
        relative_zxid: Zxid(reader.i64("relativeZxid")?),
        data: paths(reader, "dataWatches")?,
        exist: paths(reader, "existWatches")?,
        child: paths(reader, "childWatches")?,
        persistent: Some(Vec::new()),
        recursive: Some(Vec::new()),
    })
}

fn set_watches_2(reader: &mut Reader) -> Result<SetWatchesRequest, DecodeError> {
    let request = set_watches(reader)?;
    Ok(SetWatchesRequest {
        persistent: paths(reader, "persistentWatches")?,
        recursive: paths(reader, "persistentRecursiveWatches")?,
        ..request
    })
}

fn paths(reader: &mut Reader, field: &'static str) -> Result<Option<Vec<String>>, DecodeError> {
    let Some(count) = reader.count(field, 4)? else { return Ok(None) };
    (0..count)
        .map(|_| reader.string(field)?.ok_or(DecodeError::Null { field }))
        .collect::<Result<_, _>>()
        .map(Some)
}

#[cfg(test)]
mod tests;
