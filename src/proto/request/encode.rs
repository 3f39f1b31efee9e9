//! Builds and encodes the requests of a client.
//!
//! Invariants:
//! * decoding an encoded request gives the same request, if decoding can give that request at all.

use bytes::Bytes;

use super::{ANY_VERSION, CreateMode, CreateRequest, ReadRequest, Request, SetWatchesRequest};
use crate::keeper::{KeeperAction, KeeperOp};
use crate::multi::{MultiOp, ReadOp};
use crate::op::Op;
use crate::record::Acl;
use quorate_base::Zxid;
use quorate_base::wire::Writer;

impl Request {
    /// Returns an `exists` without a watch.
    pub fn exists(path: impl Into<String>) -> Request {
        Request::Exists(ReadRequest::new(path))
    }

    /// Returns a `getData` without a watch.
    pub fn read_data(path: impl Into<String>) -> Request {
        Request::GetData(ReadRequest::new(path))
    }

    /// Returns a `getChildren` without a watch.
    pub fn list_children(path: impl Into<String>) -> Request {
        Request::GetChildren(ReadRequest::new(path))
    }

    pub fn sync(path: impl Into<String>) -> Request {
        Request::Sync { path: Some(path.into()) }
    }

    /// Returns a `setData` of any version.
    pub fn set_data(path: impl Into<String>, data: impl Into<Bytes>) -> Request {
        Request::SetData { path: Some(path.into()), data: Some(data.into()), version: ANY_VERSION }
    }

    /// Returns a `delete` of any version.
    pub fn delete(path: impl Into<String>) -> Request {
        Request::Delete { path: Some(path.into()), version: ANY_VERSION }
    }

    pub fn auth(scheme: &str, credential: &[u8]) -> Request {
        Request::Auth { scheme: Some(scheme.to_owned()), auth: Some(Bytes::copy_from_slice(credential)) }
    }

    /// Returns the frame without its length.
    pub fn to_frame(&self, xid: i32) -> Bytes {
        let mut writer = Writer::new();
        self.encode(xid, &mut writer);
        writer.finish().slice(4..)
    }

    /// Appends the frame, including its length.
    pub fn encode(&self, xid: i32, writer: &mut Writer) {
        let start = writer.bytes.len();
        self.encode_body(writer.i32(0).i32(xid).i32(self.op().as_wire()));

        // A server refuses a length that has overflowed.
        let length = u32::try_from(writer.bytes.len() - start - 4).unwrap_or(u32::MAX);
        writer.bytes[start..start + 4].copy_from_slice(&length.to_be_bytes());
    }

    fn encode_body<'a>(&self, writer: &'a mut Writer) -> &'a mut Writer {
        match self {
            Request::Create(request) => create(request, writer),
            Request::Delete { path, version } => text(path, writer).i32(*version),
            Request::SetData { path, data, version } => {
                text(path, writer).buffer(data.as_deref()).i32(*version)
            }
            Request::SetAcl { path, acl, version } => acl_list(acl, text(path, writer)).i32(*version),
            Request::Exists(read)
            | Request::GetData(read)
            | Request::GetChildren(read)
            | Request::GetChildren2(read) => text(&read.path, writer).bool(read.watch),
            Request::GetAcl { path }
            | Request::Sync { path }
            | Request::GetEphemerals { prefix: path }
            | Request::GetAllChildrenNumber { path } => text(path, writer),
            Request::Ping | Request::WhoAmI | Request::CloseSession => writer,
            Request::Multi(ops) => end_multi(ops.iter().fold(writer, |writer, op| multi_write(op, writer))),
            Request::MultiRead(ops) => {
                end_multi(ops.iter().fold(writer, |writer, op| multi_read(op, writer)))
            }
            Request::Reconfig(request) => {
                let lists = [&request.change.joining, &request.change.leaving, &request.change.members];
                lists.into_iter().fold(writer, |writer, list| text(list, writer)).i64(request.config_id)
            }
            Request::CheckWatches(request) | Request::RemoveWatches(request) => {
                text(&request.path, writer).i32(request.kind.as_wire())
            }
            Request::SetWatches(request) => one_shot_watches(request, writer),
            Request::SetWatches2(request) => {
                paths(&request.recursive, paths(&request.persistent, one_shot_watches(request, writer)))
            }
            Request::AddWatch { path, mode } => text(path, writer).i32(mode.as_wire()),
            // Servers ignore the first field, the type.
            Request::Auth { scheme, auth } => text(scheme, writer.i32(0)).buffer(auth.as_deref()),
            Request::Sasl { token } => writer.buffer(Some(token)),
        }
    }
}

impl CreateRequest {
    /// Returns a plain `create`, for a node that is no container and has no time to live.
    pub fn new(
        path: impl Into<String>,
        data: impl Into<Bytes>,
        acl: Vec<Acl>,
        mode: CreateMode,
    ) -> CreateRequest {
        let (path, data) = (Some(path.into()), Some(data.into()));
        CreateRequest { op: Op::Create, path, data, acl: Some(acl), flags: mode.as_wire(), ttl: -1 }
    }
}

impl ReadRequest {
    /// Returns a read without a watch.
    pub fn new(path: impl Into<String>) -> ReadRequest {
        ReadRequest { path: Some(path.into()), watch: false }
    }

    /// Returns a read that sets a one-shot watch.
    pub fn watching(path: impl Into<String>) -> ReadRequest {
        ReadRequest { path: Some(path.into()), watch: true }
    }
}

impl SetWatchesRequest {
    /// Returns a request whose lists are empty. Servers refuse null in their place.
    pub fn empty(relative_zxid: Zxid) -> SetWatchesRequest {
        let [data, exist, child, persistent, recursive] = [const { Some(Vec::new()) }; 5];
        SetWatchesRequest { relative_zxid, data, exist, child, persistent, recursive }
    }
}

fn text<'a>(text: &Option<String>, writer: &'a mut Writer) -> &'a mut Writer {
    writer.buffer(text.as_deref().map(str::as_bytes))
}

fn acl_list<'a>(acl: &Option<Vec<Acl>>, writer: &'a mut Writer) -> &'a mut Writer {
    let Some(acl) = acl else { return writer.buffer(None) };
    Acl::encode_list(acl, writer);
    writer
}

fn paths<'a>(paths: &Option<Vec<String>>, writer: &'a mut Writer) -> &'a mut Writer {
    let Some(paths) = paths else { return writer.buffer(None) };
    paths.iter().fold(writer.count(paths.len()), |writer, path| writer.string(path))
}

fn one_shot_watches<'a>(request: &SetWatchesRequest, writer: &'a mut Writer) -> &'a mut Writer {
    let lists = [&request.data, &request.exist, &request.child];
    lists.into_iter().fold(writer.i64(request.relative_zxid.0), |writer, list| paths(list, writer))
}

fn create<'a>(request: &CreateRequest, writer: &'a mut Writer) -> &'a mut Writer {
    text(&request.path, writer).buffer(request.data.as_deref());
    acl_list(&request.acl, writer).i32(request.flags);
    if request.op == Op::CreateTtl { writer.i64(request.ttl) } else { writer }
}

/// Writes the header of an operation in a multi: type, done, error.
fn begin_op(code: i32, writer: &mut Writer) -> &mut Writer {
    writer.i32(code).bool(false).i32(-1)
}

fn end_multi(writer: &mut Writer) -> &mut Writer {
    writer.i32(-1).bool(true).i32(-1)
}

fn multi_read<'a>(op: &ReadOp, writer: &'a mut Writer) -> &'a mut Writer {
    let (op, path) = match op {
        ReadOp::GetData(path) => (Op::GetData, path),
        ReadOp::GetChildren(path) => (Op::GetChildren, path),
    };
    text(path, begin_op(op.as_wire(), writer)).bool(false)
}

fn multi_write<'a>(op: &MultiOp, writer: &'a mut Writer) -> &'a mut Writer {
    match op {
        MultiOp::Create(request) => create(request, begin_op(request.op.as_wire(), writer)),
        MultiOp::Delete { path, version } => text(path, begin_op(Op::Delete.as_wire(), writer)).i32(*version),
        MultiOp::Check { path, version } => text(path, begin_op(Op::Check.as_wire(), writer)).i32(*version),
        MultiOp::SetData { path, data, version } => {
            text(path, begin_op(Op::SetData.as_wire(), writer)).buffer(data.as_deref()).i32(*version)
        }
        MultiOp::Keeper(write) => keeper_write(&write.action, writer),
    }
}

fn keeper_write<'a>(action: &KeeperAction, writer: &'a mut Writer) -> &'a mut Writer {
    match action {
        KeeperAction::Check(check) => {
            let op = if check.stat.is_some() { KeeperOp::CheckStat } else { KeeperOp::CheckNotExists };
            begin_op(op.as_wire(), writer).string(&check.path).i32(check.version);
            check.stat.iter().for_each(|stat| stat.encode(writer));
            writer
        }
        KeeperAction::CreateIfNotExists(request) => {
            create(request, begin_op(KeeperOp::CreateIfNotExists.as_wire(), writer))
        }
        KeeperAction::RemoveRecursive { path, limit } => {
            begin_op(KeeperOp::RemoveRecursive.as_wire(), writer).string(path).i32(limit.cast_signed())
        }
        KeeperAction::TryRemove { path, version } => {
            begin_op(KeeperOp::TryRemove.as_wire(), writer).string(path).i32(*version)
        }
    }
}

#[cfg(test)]
mod tests;
