//! The audit log (`audit.enable`): one line for each operation that changes something, with its outcome.
//!
//! In: requests of a connection and their replies, and deleted ephemeral nodes. Out: records in ZooKeeper's format.
//!
//! Invariants:
//! * every submitted write gets its record. If its connection ends before the reply, the result is `invoked`;
//! * a record names the client, but never the data;
//! * a line has its fields in ZooKeeper's order, and none without a value;
//! * values from a client cannot add fields or lines: control characters are escaped.
//!
//! See also: whether the log is enabled (`port`), where its lines go (`logs::audit`).

use std::borrow::Cow;
use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;

use tracing::Level;

use crate::logs::audit::{enqueue_event, enqueue_requests};
use crate::report::environment::user_name;
use quorate_base::SessionId;
use quorate_core::proto::keeper::KeeperAction;
use quorate_core::proto::multi::MultiOp;
use quorate_core::proto::{Acl, CreateMode, CreateRequest, Id, Request, perms};
use quorate_core::replica::event::{ClientRequest, RequestKind};

/// Offset of the error code in the frame of a reply: after its length, xid and zxid.
const ERR_AT: usize = 16;
/// Offset of the body in the frame of a reply.
const BODY_AT: usize = 20;
/// The first bytes of the results of a failed multi: type -1 for an error, and 0, since the list does not end here.
const UNDONE: [u8; 5] = [0xff, 0xff, 0xff, 0xff, 0];
/// The usual size of a line without its author.
const LINE_BYTES: usize = 96;

/// The records of one connection, from the submission of its writes to their replies.
#[derive(Default)]
pub(super) struct AuditTrail {
    /// The records of the requests without a reply, oldest first.
    pending: VecDeque<AuditRecord>,
    /// The number of the client's identities, which are only ever added, and the fields that name it with these.
    author: Option<(usize, Arc<str>)>,
    /// The author and the lines of the records that have their results, but are not queued yet.
    complete: Option<(Arc<str>, String)>,
}

/// The record of a pending request.
struct AuditRecord {
    /// The fields before those of the operation: session, user and address.
    author: Arc<str>,
    ops: Operations,
}

enum Operations {
    One(Operation),
    Multi(Vec<Operation>),
}

/// One operation of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Operation {
    name: &'static str,
    path: Option<String>,
    node_type: Option<&'static str>,
    acl: Option<String>,
}

/// The outcome of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditResult {
    Success,
    Failure,
    /// The operation has started, and its outcome is unknown.
    Invoked,
}

impl AuditResult {
    fn name(self) -> &'static str {
        match self {
            AuditResult::Success => "success",
            AuditResult::Failure => "failure",
            AuditResult::Invoked => "invoked",
        }
    }
}

/// Logs an operation of the server itself, whose user is that of the process.
pub fn log_server_event(operation: &str, outcome: AuditResult) {
    let level = if outcome == AuditResult::Failure { Level::ERROR } else { Level::INFO };
    enqueue_event(level, format!("user={}\toperation={operation}\tresult={}", user_name(), outcome.name()));
}

/// Logs the ephemeral nodes that were deleted with their sessions. Every server logs them, under its own user name.
pub fn log_deleted_ephemerals(deleted: &[(SessionId, String)]) {
    let user = user_name();
    for (session, path) in deleted {
        enqueue_event(Level::INFO, line_of_ephemeral(&user, *session, path));
    }
}

fn line_of_ephemeral(user: &str, session: SessionId, path: &str) -> String {
    let operation = "ephemeralZNodeDeletionOnSessionCloseOrExpire";
    let (session, path) = (session.0, escape_control(path));
    format!("session=0x{session:x}\tuser={user}\toperation={operation}\tznode={path}\tresult=success")
}

/// Returns whether a request gets a record.
pub(super) fn is_audited(request: &ClientRequest) -> bool {
    operations(request).is_some()
}

impl AuditTrail {
    /// Records a request that is submitted now. Returns whether it is audited: its reply then goes to `on_reply`.
    pub(super) fn on_submit(&mut self, session: SessionId, address: IpAddr, request: &ClientRequest) -> bool {
        let Some(ops) = operations(request) else { return false };

        let identities = &request.identities;
        self.author.take_if(|(count, _)| *count != identities.len());
        let (_, author) = self.author.get_or_insert_with(|| {
            let users = Vec::from_iter(identities.iter().filter_map(user)).join(",");
            let author = format!("session=0x{:x}\tuser={}\tip={address}", session.0, escape_control(&users));
            (identities.len(), author.into())
        });

        self.pending.push_back(AuditRecord { author: Arc::clone(author), ops });
        true
    }

    /// Completes the oldest record, given the whole frame of its reply, or `None` if that is unknown.
    pub(super) fn on_reply(&mut self, reply: Option<&[u8]>) {
        let Some(record) = self.pending.pop_front() else { return };
        if self.complete.as_ref().is_some_and(|(author, _)| !Arc::ptr_eq(author, &record.author)) {
            self.flush();
        }
        let (_, lines) =
            self.complete.get_or_insert_with(|| (record.author, String::with_capacity(LINE_BYTES)));
        record.ops.write_lines(reply, lines);
    }

    /// Queues the complete records, all in one step.
    pub(super) fn flush(&mut self) {
        if let Some((author, lines)) = self.complete.take() {
            enqueue_requests(&author, lines);
        }
    }

    /// Frees memory that an idle connection does not need.
    pub(super) fn shrink(&mut self) {
        self.pending.shrink_to_fit();
    }
}

impl Drop for AuditTrail {
    /// Logs the requests whose replies the connection will not see. They may still take effect.
    fn drop(&mut self) {
        while !self.pending.is_empty() {
            self.on_reply(None);
        }
        self.flush();
    }
}

impl Operations {
    /// Appends the lines for this reply, each without its author.
    fn write_lines(&self, reply: Option<&[u8]>, lines: &mut String) {
        // The reply to a failed multi has no error in its header, but only in its results.
        let is_undone = |reply: &[u8]| reply.get(BODY_AT..BODY_AT + UNDONE.len()) == Some(&UNDONE);
        let result = match (self, reply) {
            (_, None) => AuditResult::Invoked,
            (_, Some(reply)) if reply.get(ERR_AT..ERR_AT + 4) != Some(&[0; 4]) => AuditResult::Failure,
            (Operations::Multi(_), Some(reply)) if is_undone(reply) => AuditResult::Failure,
            (_, Some(_)) => AuditResult::Success,
        };

        match self {
            Operations::One(op) => {
                // The reply has the final path of a sequential node.
                let created = reply.filter(|_| result == AuditResult::Success && op.name == "create");
                op.write_line(created.and_then(text), result, lines);
            }
            // Nothing of a failed multi has happened, so it gets one line instead of one for each operation.
            Operations::Multi(_) if result == AuditResult::Failure => {
                plain("multiOperation", &None).write_line(None, result, lines);
            }
            Operations::Multi(ops) => ops.iter().for_each(|op| op.write_line(None, result, lines)),
        }
    }
}

impl Operation {
    fn write_line(&self, created: Option<&str>, result: AuditResult, lines: &mut String) {
        lines.extend(["\toperation=", self.name]);
        let fields = [
            ("\tznode=", created.or(self.path.as_deref())),
            ("\tznode_type=", self.node_type),
            ("\tacl=", self.acl.as_deref()),
        ];
        for (key, value) in fields {
            if let Some(value) = value {
                lines.extend([key, &escape_control(value)]);
            }
        }
        lines.extend(["\tresult=", result.name(), "\n"]);
    }
}

/// Returns the operations of a request, or `None` if it changes no node.
fn operations(request: &ClientRequest) -> Option<Operations> {
    let RequestKind::Write { request, .. } = &request.kind else { return None };
    match request {
        Request::Multi(ops) => Some(Operations::Multi(ops.iter().filter_map(of_multi).collect())),
        one => of_one(one).map(Operations::One),
    }
}

/// Escapes control characters, which could end the field or the line.
fn escape_control(value: &str) -> Cow<'_, str> {
    if !value.contains(char::is_control) {
        return Cow::Borrowed(value);
    }
    let escaped =
        |char: char| if char.is_control() { char.escape_default().to_string() } else { char.into() };
    Cow::Owned(value.chars().map(escaped).collect())
}

/// Returns the path in the reply to a create, which has the suffix of a sequential node.
fn text(reply: &[u8]) -> Option<&str> {
    let size = reply.get(BODY_AT..BODY_AT + 4)?.first_chunk::<4>()?;
    let size = usize::try_from(i32::from_be_bytes(*size)).ok()?;
    std::str::from_utf8(reply.get(BODY_AT + 4..)?.get(..size)?).ok()
}

fn user(id: &Id) -> Option<&str> {
    match id.scheme.as_ref() {
        "digest" => id.id.split(':').next(),
        "super" => None,
        _ => Some(&id.id),
    }
}

/// Returns an operation without a node type and an ACL.
fn plain(name: &'static str, path: &Option<String>) -> Operation {
    Operation { name, path: path.clone(), node_type: None, acl: None }
}

fn of_one(request: &Request) -> Option<Operation> {
    match request {
        Request::Create(create) => Some(of_create(create)),
        Request::Delete { path, .. } => Some(plain("delete", path)),
        Request::SetData { path, .. } => Some(plain("setData", path)),
        Request::SetAcl { path, acl, .. } => {
            Some(Operation { acl: acl.as_deref().map(acl_text), ..plain("setAcl", path) })
        }
        Request::Reconfig(_) => Some(plain("reconfig", &None)),
        _ => None,
    }
}

fn of_multi(op: &MultiOp) -> Option<Operation> {
    match op {
        MultiOp::Create(create) => Some(of_create(create)),
        MultiOp::Delete { path, .. } => Some(plain("delete", path)),
        MultiOp::SetData { path, .. } => Some(plain("setData", path)),
        MultiOp::Check { .. } => None,
        MultiOp::Keeper(write) => match &write.action {
            KeeperAction::CreateIfNotExists(create) => {
                Some(Operation { name: "createIfNotExists", ..of_create(create) })
            }
            KeeperAction::RemoveRecursive { path, .. } => Some(plain("removeRecursive", &Some(path.clone()))),
            KeeperAction::TryRemove { path, .. } => Some(plain("tryRemove", &Some(path.clone()))),
            KeeperAction::Check(_) => None,
        },
    }
}

fn of_create(create: &CreateRequest) -> Operation {
    let node_type = CreateMode::from_wire(create.flags).map(|mode| match mode {
        CreateMode::Persistent => "persistent",
        CreateMode::Ephemeral => "ephemeral",
        CreateMode::PersistentSequential => "persistent_sequential",
        CreateMode::EphemeralSequential => "ephemeral_sequential",
        CreateMode::Container => "container",
        CreateMode::Ttl => "persistent_with_ttl",
        CreateMode::TtlSequential => "persistent_sequential_with_ttl",
    });
    Operation { node_type, ..plain("create", &create.path) }
}

/// Formats each entry as `scheme:id:perms`.
fn acl_text(acl: &[Acl]) -> String {
    let letters = [
        (perms::CREATE, 'c'),
        (perms::DELETE, 'd'),
        (perms::READ, 'r'),
        (perms::WRITE, 'w'),
        (perms::ADMIN, 'a'),
    ];
    let entry = |entry: &Acl| {
        let letters_of = letters.iter().filter(|(bit, _)| entry.perms & bit != 0).map(|(_, letter)| letter);
        format!("{}:{}:{}", entry.id.scheme, entry.id.id, letters_of.collect::<String>())
    };
    acl.iter().map(entry).collect()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use quorate_base::Zxid;
    use quorate_core::proto::reply_bytes::ReplyBytes;
    use quorate_core::proto::response::encode_reply;
    use quorate_core::proto::{MultiResult, Op, ReplyHeader, Response};

    /// Returns the lines for a request with this reply.
    fn lines(request: Request, reply: Option<&[u8]>) -> Vec<String> {
        let ids = [("digest", "bob:hash"), ("ip", "127.0.0.1"), ("super", "")];
        let identities = Arc::new(ids.map(|(scheme, id)| Id::new(scheme, id)).to_vec());
        let ask = RequestKind::Write { op: Op::Create, request, body: Bytes::new(), seen: None };
        let request = ClientRequest { xid: 1, bytes: 0, pending_bytes: 0, kind: ask, identities };

        let mut trail = AuditTrail::default();
        assert!(trail.on_submit(SessionId(7), IpAddr::from([127, 0, 0, 1]), &request));
        trail.on_reply(reply);
        let (author, lines) = trail.complete.take().expect("the record is complete");
        lines.lines().map(|line| format!("{author}{line}")).collect()
    }

    fn reply(err: i32, path: &str) -> Vec<u8> {
        let mut reply = vec![0; ERR_AT];
        reply.extend(err.to_be_bytes());
        reply.extend(i32::try_from(path.len()).expect("the length fits").to_be_bytes());
        reply.extend(path.as_bytes());
        reply
    }

    fn create(path: &str, flags: i32) -> CreateRequest {
        CreateRequest { op: Op::Create, path: Some(path.to_owned()), data: None, acl: None, flags, ttl: -1 }
    }

    #[test]
    fn create_is_audited_with_the_resulting_path() {
        let lines_of = |reply: Option<&[u8]>| lines(Request::Create(create("/a-", 2)), reply);
        let prefix = "session=0x7\tuser=bob,127.0.0.1\tip=127.0.0.1\toperation=create\tznode=";
        let success = format!("{prefix}/a-0000000003\tznode_type=persistent_sequential\tresult=success");
        assert_eq!(lines_of(Some(&reply(0, "/a-0000000003"))), [success]);
        let failure = format!("{prefix}/a-\tznode_type=persistent_sequential\tresult=failure");
        assert_eq!(lines_of(None), [failure.replace("failure", "invoked")]);
        assert_eq!(lines_of(Some(&reply(-110, ""))), [failure]);
    }

    #[test]
    fn multi_is_audited_per_operation_or_as_one_failure() {
        let check = MultiOp::Check { path: Some("/c".to_owned()), version: 1 };
        let multi = Request::Multi(vec![MultiOp::Create(create("/a", 0)), check]);
        let lines_of = |results: &[MultiResult]| {
            let mut writer = ReplyBytes::default();
            let header = ReplyHeader { xid: 1, zxid: Zxid(1), err: 0 };
            encode_reply(header, &Response::Multi(results.to_vec()), &mut writer);
            lines(multi.clone(), Some(&writer.finish()))
        };
        let lines = lines_of(&[
            Ok((Op::Create, Response::Path(Some("/a".to_owned())))),
            Ok((Op::Check, Response::Empty)),
        ]);
        assert_eq!(lines.len(), 1, "checks are not logged: {lines:?}");
        assert!(lines[0].ends_with("operation=create\tznode=/a\tznode_type=persistent\tresult=success"));
        let lines = lines_of(&[Err(0), Err(-101)]);
        assert_eq!(lines.len(), 1, "{lines:?}");
        assert!(lines[0].ends_with("\toperation=multiOperation\tresult=failure"), "{lines:?}");
    }

    #[test]
    fn client_cannot_inject_an_audit_line() {
        let path = "/é\n\toperation=serverStop\u{1b}";
        let lines = lines(Request::Delete { path: Some(path.to_owned()), version: -1 }, Some(&reply(-8, "")));
        let expected = r"\toperation=serverStop\u{1b}";
        assert!(lines[0].ends_with(&format!("\tznode=/é\\n{expected}\tresult=failure")), "{lines:?}");
    }

    #[test]
    fn acl_is_audited_entry_by_entry() {
        let acl = vec![
            Acl { perms: 31, id: Id::new("world", "anyone") },
            Acl { perms: 1, id: Id::new("ip", "::1") },
        ];
        assert_eq!(acl_text(&acl), "world:anyone:cdrwaip:::1:r");
    }
}
