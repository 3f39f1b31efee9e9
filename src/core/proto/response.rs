//! `Response`: one variant for each reply.
//!
//! Invariants:
//! * a reply has a body exactly if its error is 0 and the operation has one, except for multiRead.
//!
//! See also: the zxid of a reply, and the order of replies (`replica`).

use bytes::Bytes;

use super::op::Op;
use super::record::{Acl, ClientInfo, Stat, WatchedEvent};
use quorate_base::Zxid;
use quorate_base::wire::{FixedRecord, Writer};

/// The body of a successful reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// No body: delete, setWatches, ping, auth, closeSession, …
    Empty,
    /// The path of the new node for create; the path of the request for sync (`None` is null).
    Path(Option<String>),
    /// Path and stat of the new node: create2, createContainer, createTTL.
    Created {
        /// The path, including the sequence number.
        path: String,
        stat: Stat,
    },
    /// exists, setData, setACL.
    Stat(Stat),
    /// getData, reconfig.
    Data {
        data: Option<Bytes>,
        stat: Stat,
    },
    /// getACL.
    Acl {
        /// The list, with digests hidden if the client may not see them.
        acl: Vec<Acl>,
        stat: Stat,
    },
    /// getChildren: names in no particular order. getEphemerals: full paths.
    Names(Vec<String>),
    /// getChildren2.
    Children {
        /// Names in no particular order.
        names: Vec<String>,
        stat: Stat,
    },
    /// getAllChildrenNumber.
    Count(i32),
    /// addWatch: a record that contains error 0.
    WatchAdded,
    WhoAmI(Vec<ClientInfo>),
    /// sasl; `None` is the null token that ends an exchange.
    Sasl(Option<Bytes>),
    /// multi: one result for each operation.
    Multi(Vec<MultiResult>),
    /// multiRead: one result for each read.
    MultiRead(Vec<MultiResult>),
}

/// The result of one operation of a multi or multiRead: its type and reply, or an error code. In a failed multi that is 0
/// before the failing operation, and -2 after it. The other results of a multiRead remain valid.
pub type MultiResult = Result<(Op, Response), i32>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyHeader {
    /// The request's xid; -2 for a ping, -1 for a notification.
    pub xid: i32,
    /// The zxid that the client stores as the last one seen; 0 or -1 if it must not store one.
    pub zxid: Zxid,
    /// 0 for success, else an error code.
    pub err: i32,
}

impl ReplyHeader {
    /// The xid in the reply to a ping, whatever the request had.
    pub const PING_XID: i32 = -2;

    fn encode(self, writer: &mut Writer) {
        writer.raw(FixedRecord::<16>::default().i32(self.xid).i64(self.zxid.0).i32(self.err).bytes());
    }
}

/// Appends a reply frame. A failed reply has no body, except that of a multiRead, which has the results before the
/// failure, as in ZooKeeper.
pub fn encode_reply(header: ReplyHeader, response: &Response, writer: &mut Writer) {
    in_frame(writer, |writer| {
        header.encode(writer);
        if header.err == 0 || matches!(response, Response::MultiRead(_) | Response::Sasl(_)) {
            response.encode(writer);
        }
    });
}

/// Appends a reply frame whose body is written by `fill`, so that reads are encoded directly from the tree.
pub fn encode_reply_with(header: ReplyHeader, writer: &mut Writer, fill: impl FnOnce(&mut Writer)) {
    in_frame(writer, |writer| {
        header.encode(writer);
        fill(writer);
    });
}

pub fn encode_notification(event: &WatchedEvent, writer: &mut Writer) {
    in_frame(writer, |writer| {
        ReplyHeader { xid: -1, zxid: event.zxid, err: 0 }.encode(writer);
        event.encode(writer);
    });
}

fn in_frame(writer: &mut Writer, fill: impl FnOnce(&mut Writer)) {
    let start = writer.bytes.len();
    writer.i32(0); // replaced by the length
    fill(writer);
    let size = writer.bytes.len() - start - 4;
    let len = i32::try_from(size).expect("a tree's node or its children's names fit in a frame");
    writer.bytes[start..start + 4].copy_from_slice(&len.to_be_bytes());
}

impl Response {
    /// Returns the size of the node data in the reply, in bytes; 0 without data.
    pub fn data_bytes(&self) -> usize {
        match self {
            Response::Data { data: Some(data), .. } => data.len(),
            _ => 0,
        }
    }

    /// Returns the bytes after the reply header.
    pub fn to_body(&self) -> Bytes {
        let mut writer = Writer::new();
        self.encode(&mut writer);
        writer.finish()
    }

    /// Appends the bytes after the reply header.
    pub fn encode(&self, writer: &mut Writer) {
        match self {
            Response::Empty => {}
            Response::Path(path) => {
                writer.buffer(path.as_ref().map(|path| path.as_bytes()));
            }
            Response::Created { path, stat } => {
                writer.string(path);
                stat.encode(writer);
            }
            Response::Stat(stat) => stat.encode(writer),
            Response::Data { data, stat } => {
                writer.buffer(data.as_deref());
                stat.encode(writer);
            }
            Response::Acl { acl, stat } => {
                Acl::encode_list(acl, writer);
                stat.encode(writer);
            }
            Response::Names(names) => encode_names(names, writer),
            Response::Children { names, stat } => {
                encode_names(names, writer);
                stat.encode(writer);
            }
            Response::Count(count) => {
                writer.i32(*count);
            }
            Response::WatchAdded => {
                writer.i32(0);
            }
            Response::WhoAmI(infos) => {
                writer.count(infos.len());
                for info in infos {
                    writer.string(&info.scheme).string(&info.user);
                }
            }
            Response::Sasl(token) => {
                writer.buffer(token.as_deref());
            }
            Response::Multi(results) | Response::MultiRead(results) => {
                for result in results {
                    match result {
                        Ok((op, response)) => {
                            writer.i32(op.as_wire()).bool(false).i32(0);
                            response.encode(writer);
                        }
                        Err(code) => {
                            writer.i32(Op::Error.as_wire()).bool(false).i32(*code).i32(*code);
                        }
                    }
                }
                writer.i32(-1).bool(true).i32(-1);
            }
        }
    }
}

fn encode_names(names: &[String], writer: &mut Writer) {
    writer.count(names.len());
    for name in names {
        writer.string(name);
    }
}

#[cfg(test)]
pub(super) mod tests;
