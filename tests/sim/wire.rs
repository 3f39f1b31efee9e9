//! The client protocol and the format of txns, implemented a second time, independently, so that
//! mistakes in the crate's codecs are noticed.
//!
//! In: requests, and bytes of a server or of a log. Out: frames, replies, txns.
//!
//! Invariants:
//! * nothing of `quorate_core::proto` or `quorate_core::tree` is used.
//!
//! See also: sending requests (`client`), applying txns (`model`).

use bytes::Bytes;
use quorate_base::wire::{Reader, Writer};

pub use quorate_base::wire::DecodeError;
use quorate_base::{SessionId, Zxid};

/// Operation codes.
pub mod op {
    pub const CREATE: i32 = 1;
    pub const DELETE: i32 = 2;
    pub const EXISTS: i32 = 3;
    pub const GET_DATA: i32 = 4;
    pub const SET_DATA: i32 = 5;
    pub const GET_ACL: i32 = 6;
    pub const SET_ACL: i32 = 7;
    pub const GET_CHILDREN: i32 = 8;
    pub const SYNC: i32 = 9;
    pub const PING: i32 = 11;
    pub const GET_CHILDREN2: i32 = 12;
    /// Only inside a multi.
    pub const CHECK: i32 = 13;
    pub const MULTI: i32 = 14;
    pub const CREATE2: i32 = 15;
    pub const RECONFIG: i32 = 16;
    pub const CHECK_WATCHES: i32 = 17;
    pub const REMOVE_WATCHES: i32 = 18;
    pub const CREATE_CONTAINER: i32 = 19;
    pub const DELETE_CONTAINER: i32 = 20;
    pub const CREATE_TTL: i32 = 21;
    pub const MULTI_READ: i32 = 22;
    pub const AUTH: i32 = 100;
    pub const SET_WATCHES: i32 = 101;
    pub const SASL: i32 = 102;
    pub const GET_EPHEMERALS: i32 = 103;
    pub const GET_ALL_CHILDREN_NUMBER: i32 = 104;
    pub const SET_WATCHES2: i32 = 105;
    pub const ADD_WATCH: i32 = 106;
    pub const WHO_AM_I: i32 = 107;
    /// Every operation of clients, except pings.
    pub const CLIENT_OPS: [i32; 28] = [
        CREATE,
        DELETE,
        EXISTS,
        GET_DATA,
        SET_DATA,
        GET_ACL,
        SET_ACL,
        GET_CHILDREN,
        SYNC,
        GET_CHILDREN2,
        CHECK,
        MULTI,
        CREATE2,
        RECONFIG,
        CHECK_WATCHES,
        REMOVE_WATCHES,
        CREATE_CONTAINER,
        CREATE_TTL,
        MULTI_READ,
        AUTH,
        SET_WATCHES,
        SASL,
        GET_EPHEMERALS,
        GET_ALL_CHILDREN_NUMBER,
        SET_WATCHES2,
        ADD_WATCH,
        WHO_AM_I,
        CLOSE_SESSION,
    ];
    pub const CREATE_SESSION: i32 = -10;
    pub const CLOSE_SESSION: i32 = -11;
    /// Only as the type of a txn.
    pub const ERROR: i32 = -1;
}

/// The stat of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stat {
    /// zxid of the creation.
    pub czxid: i64,
    /// zxid of the last change of the data.
    pub mzxid: i64,
    /// Time of the creation, in ms since 1970.
    pub ctime: i64,
    /// Time of the last change of the data, in ms since 1970.
    pub mtime: i64,
    /// Number of changes of the data.
    pub version: i32,
    /// Number of children that were created or deleted.
    pub cversion: i32,
    /// Number of changes of the ACL.
    pub aversion: i32,
    /// The session that owns an ephemeral node, else 0.
    pub owner: i64,
    /// Bytes of data.
    pub data_len: i32,
    /// Number of children.
    pub children: i32,
    /// zxid of the last change of the children.
    pub pzxid: i64,
}

/// Returns a frame: the length, then the body.
pub fn frame(body: Writer) -> Bytes {
    let body = body.finish();
    let mut frame = Writer::new();
    frame.i32(body.len() as i32).raw(&body);
    frame.finish()
}

/// Returns the connect request, with a session and its password.
pub fn connect(last_zxid: Zxid, timeout_ms: i32, session: (SessionId, &[u8]), mode: ConnectMode) -> Bytes {
    let (session, password) = session;
    let mut body = Writer::new();
    body.i32(0).i64(last_zxid.0).i32(timeout_ms).i64(session.0).buffer(Some(password));
    body.bool(mode == ConnectMode::AllowReadOnly);
    frame(body)
}

/// Returns a reconfig that replaces all members, if the membership has this version.
pub fn replace_members(xid: i32, members: &str, version: i64) -> Bytes {
    let mut body = header(xid, op::RECONFIG);
    body.buffer(None).buffer(None).string(members).i64(version);
    frame(body)
}

/// The servers that a client accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectMode {
    /// Those that accept writes.
    ReadWrite,
    /// Servers in read-only mode, too.
    AllowReadOnly,
}

/// Returns a request's header.
pub fn header(xid: i32, op: i32) -> Writer {
    let mut body = Writer::new();
    body.i32(xid).i32(op);
    body
}

/// Returns whether a frame with its length is an auth or SASL request. As in ZooKeeper, those keep no session alive.
pub fn is_authentication(frame: &[u8]) -> bool {
    [op::AUTH, op::SASL].iter().any(|op| frame.get(8..12) == Some(&op.to_be_bytes()))
}

/// Appends an ACL.
pub fn put_acl(body: &mut Writer, acl: &[AclEntry]) {
    body.count(acl.len());
    for entry in acl {
        body.i32(entry.perms).string(&entry.scheme).string(&entry.id);
    }
}

/// An entry of an ACL.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AclEntry {
    /// The permissions, as bits.
    pub perms: i32,
    /// The authentication scheme.
    pub scheme: String,
    /// The identity in this scheme.
    pub id: String,
}

/// Reads an ACL.
pub fn acl(reader: &mut Reader) -> Result<Vec<AclEntry>, DecodeError> {
    let count = reader.i32("acl")?;
    (0..count)
        .map(|_| {
            let perms = reader.i32("perms")?;
            Ok(AclEntry { perms, scheme: string(reader)?, id: string(reader)? })
        })
        .collect()
}

/// The response to a connect request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectResponse {
    /// Negotiated, in ms; 0 means refused.
    pub timeout_ms: i32,
    /// The session; 0 means refused.
    pub session: SessionId,
    /// Its password.
    pub password: Bytes,
    /// Whether the server is in read-only mode.
    pub is_read_only: bool,
}

/// Reads a connect response.
pub fn connect_response(frame: Bytes) -> Result<ConnectResponse, DecodeError> {
    let mut reader = Reader::new(frame);
    reader.i32("protocolVersion")?;
    let timeout_ms = reader.i32("timeOut")?;
    let session = SessionId(reader.i64("sessionId")?);
    let password = reader.buffer("passwd")?.unwrap_or_default();
    let is_read_only = reader.bool("readOnly")?;
    Ok(ConnectResponse { timeout_ms, session, password, is_read_only })
}

/// A reply or a watch event.
#[derive(Clone, Debug)]
pub struct Reply {
    /// The request's number; -1 for an event.
    pub xid: i32,
    pub zxid: Zxid,
    /// The error; 0 for none.
    pub err: i32,
    /// The body after the header.
    pub body: Reader,
}

/// Reads a reply's header.
pub fn reply(frame: Bytes) -> Result<Reply, DecodeError> {
    let mut body = Reader::new(frame);
    let (xid, zxid, err) = (body.i32("xid")?, Zxid(body.i64("zxid")?), body.i32("err")?);
    Ok(Reply { xid, zxid, err, body })
}

/// Reads a stat.
pub fn stat(reader: &mut Reader) -> Result<Stat, DecodeError> {
    Ok(Stat {
        czxid: reader.i64("czxid")?,
        mzxid: reader.i64("mzxid")?,
        ctime: reader.i64("ctime")?,
        mtime: reader.i64("mtime")?,
        version: reader.i32("version")?,
        cversion: reader.i32("cversion")?,
        aversion: reader.i32("aversion")?,
        owner: reader.i64("ephemeralOwner")?,
        data_len: reader.i32("dataLength")?,
        children: reader.i32("numChildren")?,
        pzxid: reader.i64("pzxid")?,
    })
}

/// Reads a string that must not be null.
pub fn string(reader: &mut Reader) -> Result<String, DecodeError> {
    Ok(reader.string("string")?.unwrap_or_default())
}

/// A txn of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Txn {
    /// The session of the request.
    pub session: SessionId,
    /// The xid of the request.
    pub cxid: i32,
    pub zxid: Zxid,
    /// Its leader's wall clock, in ms since 1970.
    pub time: i64,
    pub change: Change,
}

/// The kind of a created node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeKind {
    Persistent,
    /// Deleted with its session.
    Ephemeral,
    /// Deleted after its last child.
    Container,
    /// Deleted after this time without children and without new data, in ms.
    Ttl(i64),
}

/// Why a node is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeleteCause {
    /// A client requested it.
    Client,
    /// The server reaped a container, or a node with a time to live.
    Reaped,
}

/// The change that a txn makes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A session begins.
    CreateSession {
        /// In ms.
        timeout_ms: i32,
    },
    /// A session ends, and its ephemeral nodes are deleted.
    CloseSession { paths: Vec<String> },
    /// Nothing: the request failed.
    Error(i32),
    /// A node is created.
    Create {
        /// With the sequence number.
        path: String,
        data: Bytes,
        acl: Vec<AclEntry>,
        kind: NodeKind,
    },
    /// A node is deleted.
    Delete { path: String, cause: DeleteCause },
    /// A node's ACL is replaced.
    SetAcl {
        path: String,
        acl: Vec<AclEntry>,
        /// The new version of the ACL.
        version: i32,
    },
    /// A node's data is replaced.
    SetData {
        path: String,
        data: Bytes,
        /// The new version.
        version: i32,
    },
    /// A node's version was checked, in a multi.
    Check,
    /// The membership is replaced.
    Reconfig { text: String },
    /// Several changes at once, or none if one of them is an error.
    Multi(Vec<Change>),
}

/// Reads a txn.
pub fn txn(bytes: Bytes) -> Result<Txn, DecodeError> {
    let mut reader = Reader::new(bytes);
    let session = SessionId(reader.i64("clientId")?);
    let cxid = reader.i32("cxid")?;
    let zxid = Zxid(reader.i64("zxid")?);
    let time = reader.i64("time")?;
    let kind = reader.i32("type")?;
    Ok(Txn { session, cxid, zxid, time, change: change(kind, &mut reader)? })
}

/// Returns the session, the xid and the type of a txn; `None` if the header is incomplete.
pub fn txn_head(txn: &Bytes) -> Option<(SessionId, i32, i32)> {
    let number = |at: usize| Some(i32::from_be_bytes(txn.get(at..at + 4)?.try_into().ok()?));
    let session = i64::from_be_bytes(txn.get(..8)?.try_into().ok()?);
    Some((SessionId(session), number(8)?, number(28)?))
}

fn change(kind: i32, reader: &mut Reader) -> Result<Change, DecodeError> {
    Ok(match kind {
        op::CREATE_SESSION => Change::CreateSession { timeout_ms: reader.i32("timeOut")? },
        op::CLOSE_SESSION => {
            let count = reader.i32("count")?;
            let paths = (0..count).map(|_| string(reader)).collect::<Result<_, _>>()?;
            Change::CloseSession { paths }
        }
        op::ERROR => Change::Error(reader.i32("err")?),
        op::CREATE | op::CREATE2 | op::CREATE_CONTAINER | op::CREATE_TTL => create(kind, reader)?,
        op::DELETE => Change::Delete { path: string(reader)?, cause: DeleteCause::Client },
        op::DELETE_CONTAINER => Change::Delete { path: string(reader)?, cause: DeleteCause::Reaped },
        op::SET_ACL => {
            let path = string(reader)?;
            let acl = acl(reader)?;
            Change::SetAcl { path, acl, version: reader.i32("version")? }
        }
        op::SET_DATA => {
            let path = string(reader)?;
            let data = reader.buffer("data")?.unwrap_or_default();
            Change::SetData { path, data, version: reader.i32("version")? }
        }
        op::RECONFIG => {
            string(reader)?;
            let text = reader.buffer("data")?.unwrap_or_default();
            Change::Reconfig { text: String::from_utf8_lossy(&text).into_owned() }
        }
        op::CHECK => Change::Check,
        op::MULTI => {
            let count = reader.i32("count")?;
            let mut parts = Vec::new();
            for _ in 0..count {
                let kind = reader.i32("type")?;
                let mut part = Reader::new(reader.buffer("txn")?.unwrap_or_default());
                parts.push(change(kind, &mut part)?);
            }
            Change::Multi(parts)
        }
        _ => panic!("the simulated clients cause no txn of type {kind}"),
    })
}

fn create(kind: i32, reader: &mut Reader) -> Result<Change, DecodeError> {
    let path = string(reader)?;
    let data = reader.buffer("data")?.unwrap_or_default();
    let acl = acl(reader)?;
    let kind = match kind {
        op::CREATE_CONTAINER => NodeKind::Container,
        op::CREATE_TTL => {
            reader.i32("parentCVersion")?;
            NodeKind::Ttl(reader.i64("ttl")?)
        }
        _ if reader.bool("ephemeral")? => NodeKind::Ephemeral,
        _ => NodeKind::Persistent,
    };
    Ok(Change::Create { path, data, acl, kind })
}
