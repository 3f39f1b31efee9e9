//! `Txn`: a transaction, which can be applied without further decisions.
//!
//! Invariants:
//! * the encoded bytes are identical to those of Apache ZooKeeper 3.8 and 3.9, including the digest;
//! * a txn contains every time, version and path that it needs, so that all servers get the same tree.
//!
//! See also: creating txns (`replica::prepare`), applying them (`apply`).

use bytes::{Buf, Bytes};

use super::node::NodeKind;
use crate::proto::{Acl, Op};
use quorate_base::wire::{DecodeError, FixedRecord, Reader, Writer};
use quorate_base::{SessionId, Zxid};

/// Size of a header including the txn's type, in bytes.
const HEADER_BYTES: usize = 32;
/// Offset of the time in the header, after session, cxid and zxid.
const TIME_AT: usize = 20;
const LENGTH_BYTES: usize = 4;
/// Size of a txn without paths and data, in bytes: header, lengths, one ACL entry, digest.
const FIXED_BYTES: usize = 112;
/// Version of the digest's algorithm; other versions are not compared.
const DIGEST_VERSION: i32 = 2;
/// An unknown counter of the parent: in txns of old versions, and in creates without this field.
pub const PARENT_CVERSION_UNKNOWN: i32 = -1;

/// A transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Txn {
    /// Session, time and zxid.
    pub header: TxnHeader,
    pub body: TxnBody,
    /// Digest of the tree after it; `None` if the leader did not add one.
    pub digest: Option<u64>,
}

/// The header of a txn, without its type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TxnHeader {
    /// The session of the request; `SessionId::NONE` for the server itself.
    pub session: SessionId,
    /// The client's xid; 0 for the opening of a session, and for the server's own txns.
    pub cxid: i32,
    pub zxid: Zxid,
    /// The leader's wall clock in ms since 1970, which determines the times of nodes.
    pub time: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnBody {
    /// -10: opens a session.
    CreateSession {
        /// Its timeout in ms.
        timeout_ms: i32,
    },
    /// -11: closes a session, and deletes the listed nodes and all other ephemeral nodes of the session.
    CloseSession {
        /// Paths of ephemeral nodes known to the leader, including creates in flight.
        paths: Vec<String>,
    },
    /// -1: a failed write, which only uses a zxid.
    Error {
        /// The error code, negative.
        err: i32,
    },
    /// 1, 15, 19, 21: creates a node.
    Create(CreateTxn),
    /// 2, 20: deletes a node.
    Delete { path: String, reason: DeleteReason },
    /// 5, 16: replaces a node's data.
    SetData(SetDataTxn),
    /// 7: replaces a node's ACL.
    SetAcl {
        path: String,
        /// The new ACL, with `auth` entries expanded.
        acl: Vec<Acl>,
        /// The new ACL version.
        version: i32,
    },
    /// 13: a checked version. Only inside a multi.
    Check {
        path: String,
        /// The expected version; -1 for any.
        version: i32,
    },
    /// 14: several of the above. If one of them is an `Error`, nothing is changed.
    Multi(Vec<TxnBody>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateTxn {
    /// The path, including the sequence number.
    pub path: String,
    pub data: Option<Bytes>,
    /// The new ACL, with `auth` entries expanded.
    pub acl: Vec<Acl>,
    /// The requested operation and the kind of the node.
    pub kind: CreateKind,
    /// The parent's counter of created children after this txn; -1 for the current one plus one.
    pub parent_cversion: i32,
}

/// The requested operation of a create, and the kind of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CreateKind {
    /// 1: create.
    Create { ephemeral: bool },
    /// 15: create2.
    Create2 { ephemeral: bool },
    /// 19: a container.
    Container,
    /// 21: a node with a time to live.
    Ttl {
        /// The time to live in ms.
        ttl_ms: i64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeleteReason {
    /// 2: requested by a client.
    Client,
    /// 20: an empty container or an expired TTL node, deleted by the server.
    Reaped,
}

/// The replacement of a node's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetDataTxn {
    pub path: String,
    pub data: Option<Bytes>,
    pub version: i32,
    pub reason: SetDataReason,
}

/// The origin of a change of data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetDataReason {
    /// 5: setData.
    Client,
    /// 16: a reconfig, which writes the new membership to `/zookeeper/config`.
    Reconfig,
}

impl CreateKind {
    /// Returns the kind of the node. `session` is that of the request.
    pub fn node_kind(self, session: SessionId) -> NodeKind {
        match self {
            CreateKind::Create { ephemeral: true } | CreateKind::Create2 { ephemeral: true } => {
                NodeKind::Ephemeral(session)
            }
            CreateKind::Create { .. } | CreateKind::Create2 { .. } => NodeKind::Persistent,
            CreateKind::Container => NodeKind::Container,
            CreateKind::Ttl { ttl_ms } => NodeKind::Ttl(ttl_ms),
        }
    }
}

impl Txn {
    /// Decodes a txn from a proposal or a log entry.
    pub fn decode(bytes: Bytes) -> Result<Txn, DecodeError> {
        let mut reader = Reader::new(bytes);
        let session = SessionId(reader.i64("clientId")?);
        let cxid = reader.i32("cxid")?;
        let zxid = Zxid(reader.i64("zxid")?);
        let time = reader.i64("time")?;
        let body = decode_top(&mut reader)?;

        // Java expects a digest if at least 12 more bytes follow. Other digest versions are ignored.
        let digest = if reader.remaining() >= 12 {
            let version = reader.i32("digest version")?;
            let digest = reader.i64("tree digest")?.cast_unsigned();
            (version == DIGEST_VERSION).then_some(digest)
        } else {
            None
        };
        Ok(Txn { header: TxnHeader { session, cxid, zxid, time }, body, digest })
    }

    /// Reads only the time of a txn, in ms since 1970; 0 if the bytes are too short.
    pub fn time_of(bytes: &[u8]) -> i64 {
        let time = bytes.get(TIME_AT..).and_then(|bytes| bytes.first_chunk());
        time.map_or(0, |time| i64::from_be_bytes(*time))
    }

    /// Decodes a txn that must have this zxid. The error has the reason.
    pub fn decode_as(zxid: Zxid, bytes: Bytes) -> Result<Txn, String> {
        let txn = Txn::decode(bytes).map_err(|error| error.to_string())?;
        match txn.header.zxid == zxid {
            true => Ok(txn),
            false => Err(format!("its header has the zxid {}", txn.header.zxid)),
        }
    }

    /// Checks that these bytes are a valid txn with this zxid. The error has the reason.
    pub fn check(zxid: Zxid, bytes: &Bytes) -> Result<(), String> {
        Txn::decode_as(zxid, bytes.clone()).map(drop)
    }

    /// Encodes the txn into a new buffer.
    pub fn to_bytes(&self) -> Bytes {
        let mut writer = Writer::new();
        self.write(&mut writer);
        writer.finish()
    }

    /// Encodes header, body and the digest, if there is one.
    pub fn write(&self, writer: &mut Writer) {
        writer.reserve(FIXED_BYTES + self.body.rough_bytes());
        let header = &self.header;
        let mut record = FixedRecord::<HEADER_BYTES>::default();
        record.i64(header.session.0).i32(header.cxid).i64(header.zxid.0).i64(header.time);
        writer.raw(record.i32(self.body.op().as_wire()).bytes());
        self.body.encode(writer);
        if let Some(digest) = self.digest {
            writer.i32(DIGEST_VERSION).i64(digest.cast_signed());
        }
    }

    /// Drops the data of a create or set, which is also in the encoded txn. This releases the receive buffer of the
    /// request, which may contain many others, before the txn is durable. Returns the length of the data; `None` for
    /// null.
    pub fn detach_data(&mut self) -> Option<usize> {
        let (_, data) = self.body.data_mut()?;
        data.take().map(|data| data.len())
    }

    /// Restores data of this length from the encoded txn.
    pub fn reattach_data(&mut self, mut bytes: Bytes, data_bytes: Option<usize>) {
        if let (Some((path, data)), Some(data_bytes)) = (self.body.data_mut(), data_bytes) {
            // Both a create and a set begin with the path and the data.
            bytes.advance(HEADER_BYTES + LENGTH_BYTES + path.len() + LENGTH_BYTES);
            bytes.truncate(data_bytes);
            *data = Some(bytes);
        }
    }
}

impl TxnBody {
    /// Returns the path, for txns that change a single node.
    pub fn path(&self) -> Option<&str> {
        match self {
            TxnBody::Create(CreateTxn { path, .. })
            | TxnBody::SetData(SetDataTxn { path, .. })
            | TxnBody::Delete { path, .. }
            | TxnBody::SetAcl { path, .. }
            | TxnBody::Check { path, .. } => Some(path),
            TxnBody::CreateSession { .. }
            | TxnBody::CloseSession { .. }
            | TxnBody::Error { .. }
            | TxnBody::Multi(_) => None,
        }
    }

    /// Returns the path and the data of a create or set; `None` for other txns.
    fn data_mut(&mut self) -> Option<(&str, &mut Option<Bytes>)> {
        let (TxnBody::Create(CreateTxn { path, data, .. }) | TxnBody::SetData(SetDataTxn { path, data, .. })) =
            self
        else {
            return None;
        };
        Some((path, data))
    }

    /// Returns an estimate of the encoded size, which is an upper bound for the common txns.
    fn rough_bytes(&self) -> usize {
        match self {
            TxnBody::Create(CreateTxn { path, data, .. })
            | TxnBody::SetData(SetDataTxn { path, data, .. }) => {
                path.len() + data.as_ref().map_or(0, Bytes::len)
            }
            TxnBody::Delete { path, .. } | TxnBody::Check { path, .. } | TxnBody::SetAcl { path, .. } => {
                path.len()
            }
            TxnBody::Multi(ops) => ops.iter().map(|op| FIXED_BYTES + op.rough_bytes()).sum(),
            TxnBody::CreateSession { .. } | TxnBody::CloseSession { .. } | TxnBody::Error { .. } => 0,
        }
    }

    /// Returns the type in the header.
    pub fn op(&self) -> Op {
        match self {
            TxnBody::CreateSession { .. } => Op::CreateSession,
            TxnBody::CloseSession { .. } => Op::CloseSession,
            TxnBody::Error { .. } => Op::Error,
            TxnBody::Create(create) => match create.kind {
                CreateKind::Create { .. } => Op::Create,
                CreateKind::Create2 { .. } => Op::Create2,
                CreateKind::Container => Op::CreateContainer,
                CreateKind::Ttl { .. } => Op::CreateTtl,
            },
            TxnBody::Delete { reason: DeleteReason::Client, .. } => Op::Delete,
            TxnBody::Delete { reason: DeleteReason::Reaped, .. } => Op::DeleteContainer,
            TxnBody::SetData(set) => match set.reason {
                SetDataReason::Client => Op::SetData,
                SetDataReason::Reconfig => Op::Reconfig,
            },
            TxnBody::SetAcl { .. } => Op::SetAcl,
            TxnBody::Check { .. } => Op::Check,
            TxnBody::Multi(_) => Op::Multi,
        }
    }

    /// Returns whether Apache ZooKeeper adds a digest: to every txn except a single failed write.
    pub fn has_digest(&self) -> bool {
        !matches!(self, TxnBody::Error { .. })
    }

    fn encode(&self, writer: &mut Writer) {
        match self {
            TxnBody::CreateSession { timeout_ms } => {
                writer.i32(*timeout_ms);
            }
            TxnBody::CloseSession { paths } => {
                writer.count(paths.len());
                for path in paths {
                    writer.string(path);
                }
            }
            TxnBody::Error { err } => {
                writer.i32(*err);
            }
            TxnBody::Create(create) => encode_create(create, writer),
            TxnBody::Delete { path, .. } => {
                writer.string(path);
            }
            TxnBody::SetData(set) => {
                writer.string(&set.path).buffer(set.data.as_deref()).i32(set.version);
            }
            TxnBody::SetAcl { path, acl, version } => {
                writer.string(path);
                Acl::encode_list(acl, writer);
                writer.i32(*version);
            }
            TxnBody::Check { path, version } => {
                writer.string(path).i32(*version);
            }
            TxnBody::Multi(ops) => {
                writer.count(ops.len());

                // Unlike in a request, each operation is its type and a buffer with its body.
                for op in ops {
                    writer.i32(op.op().as_wire());
                    let mut body = Writer::new();
                    op.encode(&mut body);
                    writer.buffer(Some(&body.bytes));
                }
            }
        }
    }
}

fn encode_create(create: &CreateTxn, writer: &mut Writer) {
    writer.string(&create.path).buffer(create.data.as_deref());
    Acl::encode_list(&create.acl, writer);
    match create.kind {
        CreateKind::Create { ephemeral } | CreateKind::Create2 { ephemeral } => {
            writer.bool(ephemeral).i32(create.parent_cversion);
        }
        CreateKind::Container => {
            writer.i32(create.parent_cversion);
        }
        CreateKind::Ttl { ttl_ms } => {
            writer.i32(create.parent_cversion).i64(ttl_ms);
        }
    }
}

fn decode_top(reader: &mut Reader) -> Result<TxnBody, DecodeError> {
    match reader.known("txn type", Op::from_wire)? {
        Op::CreateSession => Ok(TxnBody::CreateSession { timeout_ms: reader.i32("timeOut")? }),
        Op::CloseSession => decode_close(reader),
        Op::Reconfig => set_data(reader, SetDataReason::Reconfig),
        Op::Multi => {
            let count = reader.count("multi", 8)?.unwrap_or(0);
            let ops = (0..count).map(|_| decode_element(reader)).collect::<Result<_, _>>()?;
            Ok(TxnBody::Multi(ops))
        }
        op => decode_shared("txn type", op, reader),
    }
}

fn decode_element(reader: &mut Reader) -> Result<TxnBody, DecodeError> {
    let op = reader.known("multi type", Op::from_wire)?;
    let body = reader.buffer("multi body")?.ok_or(DecodeError::Null { field: "multi body" })?;
    let reader = &mut Reader::new(body);
    match op {
        Op::Check => Ok(TxnBody::Check { path: path(reader)?, version: reader.i32("version")? }),
        op => decode_shared("multi type", op, reader),
    }
}

/// Decodes the operations that are allowed both alone and in a multi. `field` names the operation in errors.
fn decode_shared(field: &'static str, op: Op, reader: &mut Reader) -> Result<TxnBody, DecodeError> {
    Ok(match op {
        Op::Error => TxnBody::Error { err: reader.i32("err")? },
        Op::Create | Op::Create2 | Op::CreateContainer | Op::CreateTtl => {
            TxnBody::Create(decode_create(op, reader)?)
        }
        Op::Delete => TxnBody::Delete { path: path(reader)?, reason: DeleteReason::Client },
        Op::DeleteContainer => TxnBody::Delete { path: path(reader)?, reason: DeleteReason::Reaped },
        Op::SetData => set_data(reader, SetDataReason::Client)?,
        Op::SetAcl => {
            let path = path(reader)?;
            let acl = Acl::decode_list(reader)?.unwrap_or_default();
            TxnBody::SetAcl { path, acl, version: reader.i32("version")? }
        }
        _ => return Err(DecodeError::Unknown { field, value: i64::from(op.as_wire()) }),
    })
}

fn decode_create(op: Op, reader: &mut Reader) -> Result<CreateTxn, DecodeError> {
    let path = path(reader)?;
    let data = reader.buffer("data")?;
    let acl = Acl::decode_list(reader)?.unwrap_or_default();

    let parent = "parentCVersion";
    let (kind, parent_cversion) = match op {
        Op::CreateContainer => (CreateKind::Container, reader.i32(parent)?),
        Op::CreateTtl => {
            let parent_cversion = reader.i32(parent)?;
            (CreateKind::Ttl { ttl_ms: reader.i64("ttl")? }, parent_cversion)
        }
        _ => {
            let ephemeral = reader.bool("ephemeral")?;

            // In version 3.3 the record ends here.
            let has_parent = reader.remaining() >= 4;
            let parent_cversion = if has_parent { reader.i32(parent)? } else { PARENT_CVERSION_UNKNOWN };
            let is_create = op == Op::Create;
            let kind =
                if is_create { CreateKind::Create { ephemeral } } else { CreateKind::Create2 { ephemeral } };
            (kind, parent_cversion)
        }
    };

    Ok(CreateTxn { path, data, acl, kind, parent_cversion })
}

fn decode_close(reader: &mut Reader) -> Result<TxnBody, DecodeError> {
    // With `zookeeper.closeSessionTxn.enabled=false` a leader writes no body, so that a digest or the end follows. The
    // version of a digest would be decoded as a count of 2 paths, but the 8 bytes after it cannot contain those.
    let rest = Reader::new(reader.rest());
    let paths = match paths(reader) {
        Ok(paths) => paths,
        Err(_) if rest.remaining() == 0 || rest.remaining() == 12 => {
            *reader = rest;
            Vec::new()
        }
        Err(error) => return Err(error),
    };
    Ok(TxnBody::CloseSession { paths })
}

fn paths(reader: &mut Reader) -> Result<Vec<String>, DecodeError> {
    let count = reader.count("paths2Delete", 4)?.unwrap_or(0);
    (0..count).map(|_| path(reader)).collect()
}

fn path(reader: &mut Reader) -> Result<String, DecodeError> {
    reader.string("path")?.ok_or(DecodeError::Null { field: "path" })
}

fn set_data(reader: &mut Reader, reason: SetDataReason) -> Result<TxnBody, DecodeError> {
    let path = path(reader)?;
    let data = reader.buffer("data")?;
    let version = reader.i32("version")?;
    Ok(TxnBody::SetData(SetDataTxn { path, data, version, reason }))
}

/// Returns the size of a path or a name in a list of a txn or a reply.
pub(crate) fn listed_bytes(text: &str) -> usize {
    size_of::<i32>() + text.len()
}

#[cfg(test)]
mod tests;
