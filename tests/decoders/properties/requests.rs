//! Requests: a header and a body.

use bytes::Bytes;
use quorate_base::reconfig::ReconfigChange;
use quorate_base::wire::Writer;
use quorate_proto::keeper::{KeeperRequest, as_multi_body, decode_multi};
use quorate_proto::request::{
    CreateRequest, ReadRequest, ReconfigRequest, RequestHeader, SetWatchesRequest, WatcherRequest,
};
use quorate_proto::{Acl, MultiOp, Op, ReadOp, Request, RequestError};

pub fn check_input(input: &[u8]) {
    let mut body = Bytes::copy_from_slice(input);
    let Ok(header) = RequestHeader::decode(&mut body) else { return };
    check_keeper(header.op, &body);
    let request = match Request::decode(header.op, body) {
        Ok(request) => request,
        Err(RequestError::UnknownOp(op)) => return assert_eq!(op, header.op),
        Err(RequestError::Body { op, .. }) => return assert_eq!(op.as_wire(), header.op),
        Err(RequestError::Frame(_)) => {
            let of_connection = [Op::Auth, Op::Sasl].map(Op::as_wire);
            return assert!(of_connection.contains(&header.op), "only these break the connection");
        }
    };
    assert_eq!(request.op().as_wire(), header.op);
    let mut again = Writer::new();
    encode(&request, &mut again);
    assert_eq!(Request::decode(header.op, again.finish()), Ok(request));
}

/// Checks that a leader decodes a forwarded write of ClickHouse as its learner did, and any other multi as without Keeper.
fn check_keeper(code: i32, body: &Bytes) {
    let decoded = KeeperRequest::decode(code, body.clone());
    if let Ok(Request::Multi(ops)) = Request::decode(code, body.clone()) {
        assert_eq!(decoded, Ok(Some(KeeperRequest::Write(ops))));
    }

    let Ok(Some(KeeperRequest::Write(mut ops))) = decoded else { return };
    if let [MultiOp::Keeper(write)] = &mut ops[..] {
        write.is_alone = false;
    }
    assert_eq!(decode_multi(as_multi_body(code, body.clone())), Ok(ops));
}

fn encode(request: &Request, out: &mut Writer) {
    match request {
        Request::Create(create) => {
            put_create(create, out);
            if create.op == Op::CreateTtl {
                out.i64(create.ttl);
            }
        }
        Request::Delete { path, version } => {
            put(path, out).i32(*version);
        }
        Request::SetData { path, data, version } => {
            put(path, out).buffer(data.as_deref()).i32(*version);
        }
        Request::SetAcl { path, acl, version } => {
            put_acl(acl, put(path, out));
            out.i32(*version);
        }
        Request::Exists(read)
        | Request::GetData(read)
        | Request::GetChildren(read)
        | Request::GetChildren2(read) => put_read(read, out),
        Request::GetAcl { path } | Request::Sync { path } | Request::GetAllChildrenNumber { path } => {
            put(path, out);
        }
        Request::GetEphemerals { prefix } => {
            put(prefix, out);
        }
        Request::Ping | Request::WhoAmI | Request::CloseSession => {}
        Request::Multi(ops) => put_multi(ops, out),
        Request::MultiRead(ops) => put_multi_read(ops, out),
        Request::Reconfig(ReconfigRequest { change, config_id }) => {
            let ReconfigChange { joining, leaving, members } = change;
            put(members, put(leaving, put(joining, out))).i64(*config_id);
        }
        Request::CheckWatches(WatcherRequest { path, kind })
        | Request::RemoveWatches(WatcherRequest { path, kind }) => {
            put(path, out).i32(*kind as i32);
        }
        Request::Auth { scheme, auth } => {
            put(scheme, out.i32(0)).buffer(auth.as_deref());
        }
        Request::SetWatches(watches) => {
            put_watches(watches, out);
            let none = Some(Vec::new());
            assert!(watches.persistent == none && watches.recursive == none, "they are of setWatches2");
        }
        Request::SetWatches2(watches) => {
            put_watches(watches, out);
            put_paths(&watches.persistent, out);
            put_paths(&watches.recursive, out);
        }
        Request::Sasl { token } => {
            out.buffer(Some(token));
        }
        Request::AddWatch { path, mode } => {
            put(path, out).i32(*mode as i32);
        }
    }
}

fn put<'a>(text: &Option<String>, out: &'a mut Writer) -> &'a mut Writer {
    out.buffer(text.as_deref().map(str::as_bytes))
}

fn put_acl(list: &Option<Vec<Acl>>, out: &mut Writer) {
    match list {
        None => {
            out.i32(-1);
        }
        Some(list) => Acl::encode_list(list, out),
    }
}

/// Writes a create request without the time to live.
fn put_create(create: &CreateRequest, out: &mut Writer) {
    put(&create.path, out).buffer(create.data.as_deref());
    put_acl(&create.acl, out);
    out.i32(create.flags);
}

fn put_read(read: &ReadRequest, out: &mut Writer) {
    put(&read.path, out).bool(read.watch);
}

fn put_paths(paths: &Option<Vec<String>>, out: &mut Writer) {
    let Some(paths) = paths else {
        out.i32(-1);
        return;
    };
    out.count(paths.len());
    for path in paths {
        out.string(path);
    }
}

fn put_watches(watches: &SetWatchesRequest, out: &mut Writer) {
    out.i64(watches.relative_zxid.0);
    for paths in [&watches.data, &watches.exist, &watches.child] {
        put_paths(paths, out);
    }
}

/// Writes the header before each operation of a multi, or with `None` the one after the last.
fn put_header(op: Option<Op>, out: &mut Writer) {
    out.i32(op.map_or(-1, Op::as_wire)).bool(op.is_none()).i32(-1);
}

fn put_multi(ops: &[MultiOp], out: &mut Writer) {
    for op in ops {
        let (code, create) = match op {
            MultiOp::Create(create) => (create.op, Some(create)),
            MultiOp::Delete { .. } => (Op::Delete, None),
            MultiOp::SetData { .. } => (Op::SetData, None),
            MultiOp::Check { .. } => (Op::Check, None),
            MultiOp::Keeper(_) => panic!("ZooKeeper has no {op:?}"),
        };

        // The flags decide the kind of node: any create may have been sent as `createTTL`, and one without an ACL list
        // must have been.
        let code = if create.is_some_and(|create| create.acl.is_none()) { Op::CreateTtl } else { code };
        put_header(Some(code), out);

        if let Some(create) = create {
            put_create(create, out);
            if code == Op::CreateTtl {
                out.i64(create.ttl);
            }
        }

        match op {
            MultiOp::Create(_) | MultiOp::Keeper(_) => {}
            MultiOp::SetData { path, data, version } => {
                put(path, out).buffer(data.as_deref()).i32(*version);
            }
            MultiOp::Delete { path, version } | MultiOp::Check { path, version } => {
                put(path, out).i32(*version);
            }
        }
    }
    put_header(None, out);
}

fn put_multi_read(ops: &[ReadOp], out: &mut Writer) {
    for op in ops {
        let (code, path) = match op {
            ReadOp::GetData(path) => (Op::GetData, path),
            ReadOp::GetChildren(path) => (Op::GetChildren, path),
        };
        put_header(Some(code), out);
        put(path, out).bool(false);
    }
    put_header(None, out);
}
