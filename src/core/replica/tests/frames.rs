//! Frames of the client protocol: encodes requests, and decodes replies and watch events.

use super::*;

/// A frame from the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    pub xid: i32,
    pub zxid: i64,
    pub err: i32,
    pub body: Bytes,
}

impl Frame {
    pub fn decode(frame: Bytes) -> Frame {
        let mut reader = Reader::new(frame);
        let xid = reader.i32("xid").expect("a header");
        let zxid = reader.i64("zxid").expect("a header");
        let err = reader.i32("err").expect("a header");
        Frame { xid, zxid, err, body: reader.rest() }
    }

    /// Returns type and path if this is a watch event.
    pub fn event(&self) -> Option<(i32, String)> {
        if self.xid != -1 {
            return None;
        }
        let mut reader = Reader::new(self.body.clone());
        let kind = reader.i32("type").expect("an event");
        assert_eq!(reader.i32("state"), Ok(3));
        Some((kind, reader.string("path").expect("an event").expect("a path")))
    }

    /// Returns the path at the start of the body.
    pub fn path(&self) -> String {
        Reader::new(self.body.clone()).string("path").expect("a path").expect("a path")
    }

    /// Returns the stat at the end of the body.
    pub fn stat(&self) -> Stat {
        let start = self.body.len() - 68;
        Stat::decode(&mut Reader::new(self.body.slice(start..))).expect("a stat")
    }
}

/// Returns the watch events among these frames.
pub(super) fn events(frames: &[Frame]) -> Vec<(i32, String)> {
    frames.iter().filter_map(Frame::event).collect()
}

pub(super) fn hex(text: &str) -> Bytes {
    let digits: Vec<u32> = text.chars().filter_map(|c| c.to_digit(16)).collect();
    digits.chunks(2).map(|pair| u8::try_from(pair[0] * 16 + pair[1]).expect("two digits")).collect()
}

/// Returns a connect request without its length.
pub(super) fn connect(timeout_ms: i32, session: SessionId, password: &[u8]) -> Bytes {
    connect_after(Zxid::ZERO, timeout_ms, session, password)
}

pub(super) fn connect_after(seen: Zxid, timeout_ms: i32, session: SessionId, password: &[u8]) -> Bytes {
    let mut writer = Writer::new();
    writer.i32(0).i64(seen.0).i32(timeout_ms).i64(session.0).buffer(Some(password)).bool(false);
    writer.finish()
}

pub(super) fn reconnect(session: SessionId) -> Bytes {
    connect(10_000, session, &session::password(session))
}

/// Returns a request without its length.
pub(super) fn request(xid: i32, op: Op, fill: impl FnOnce(&mut Writer)) -> Bytes {
    let mut writer = Writer::new();
    writer.i32(xid).i32(op.as_wire());
    fill(&mut writer);
    writer.finish()
}

pub(super) fn open_acl() -> Vec<Acl> {
    Acl::open()
}

pub(super) fn acl(perms: i32, scheme: &str, id: &str) -> Vec<Acl> {
    vec![Acl { perms, id: Id::new(scheme, id) }]
}

pub(super) fn create(xid: i32, path: &str, flags: i32) -> Bytes {
    create_with(xid, Op::Create, path, flags, &open_acl())
}

pub(super) fn create_with(xid: i32, op: Op, path: &str, flags: i32, acl: &[Acl]) -> Bytes {
    request(xid, op, |writer| write_create(writer, path, flags, acl))
}

pub(super) fn write_create(writer: &mut Writer, path: &str, flags: i32, acl: &[Acl]) {
    writer.string(path).buffer(Some(b"d"));
    Acl::encode_list(acl, writer);
    writer.i32(flags);
}

pub(super) fn create_with_data(path: &str, data: &str) -> Bytes {
    request(1, Op::Create, |writer| {
        writer.string(path).buffer(Some(data.as_bytes()));
        Acl::encode_list(&open_acl(), writer);
        writer.i32(0);
    })
}

pub(super) fn delete(xid: i32, path: &str, version: i32) -> Bytes {
    request(xid, Op::Delete, |writer| {
        writer.string(path).i32(version);
    })
}

pub(super) fn set_data(xid: i32, path: &str, data: &[u8], version: i32) -> Bytes {
    request(xid, Op::SetData, |writer| {
        writer.string(path).buffer(Some(data)).i32(version);
    })
}

pub(super) fn set_acl(xid: i32, path: &str, acl: &[Acl], version: i32) -> Bytes {
    request(xid, Op::SetAcl, |writer| {
        writer.string(path);
        Acl::encode_list(acl, writer);
        writer.i32(version);
    })
}

/// Whether a read registers a watch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Watch {
    No,
    Yes,
}

pub(super) fn read(xid: i32, op: Op, path: &str, watch: Watch) -> Bytes {
    request(xid, op, |writer| {
        writer.string(path).bool(watch == Watch::Yes);
    })
}

pub(super) fn auth(credential: &str) -> Bytes {
    request(-4, Op::Auth, |writer| {
        writer.i32(0).string("digest").buffer(Some(credential.as_bytes()));
    })
}

pub(super) fn empty_request(xid: i32, op: Op) -> Bytes {
    request(xid, op, |_| {})
}

/// Returns a multi of these operations.
pub(super) fn multi(xid: i32, ops: &[(Op, Bytes)]) -> Bytes {
    request(xid, Op::Multi, |writer| {
        for (op, body) in ops {
            writer.i32(op.as_wire()).bool(false).i32(-1).raw(body);
        }
        writer.i32(-1).bool(true).i32(-1);
    })
}

/// Returns the body of a request, for a multi.
pub(super) fn body(request: &Bytes) -> Bytes {
    request.slice(8..)
}

/// Returns the error codes in the reply to a failed multi.
pub(super) fn failures(frame: &Frame) -> Vec<i32> {
    let mut reader = Reader::new(frame.body.clone());
    let mut errs = Vec::new();
    loop {
        assert_eq!(reader.i32("type"), Ok(-1));
        let is_done = reader.bool("done").expect("a header");
        let err = reader.i32("err").expect("a header");
        if is_done {
            return errs;
        }
        assert_eq!(reader.i32("err"), Ok(err));
        errs.push(err);
    }
}
