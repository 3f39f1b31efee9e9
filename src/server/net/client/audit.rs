//! The audit log (`audit.enable`): one line for each operation that changes something, with its outcome.
//!
//! In: requests of a connection and their replies, and deleted ephemeral nodes. Out: records in ZooKeeper's format, on
//! the log target `audit`.
//!
//! Invariants:
//! * a record names the client, but never the data;
//! * a line has its fields in ZooKeeper's order, and none without a value;
//! * values from a client cannot add fields or lines: control characters are escaped.
//!
//! See also: whether the log is enabled (`port`), where its lines go (`server::logs`).

use std::borrow::Cow;
use std::fmt::Write as _;
use std::net::IpAddr;

use tracing::{error, info};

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

/// The record of a pending operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AuditRecord {
    /// The fields before those of the operation: session, user and address.
    prefix: String,
    ops: Vec<Operation>,
    is_multi: bool,
}

/// One operation of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Operation {
    name: &'static str,
    path: Option<String>,
    node_type: Option<&'static str>,
    acl: Option<String>,
}

/// The outcome of an operation of the server itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditResult {
    Success,
    Failure,
    /// The operation has started.
    Invoked,
}

/// Logs an operation of the server itself, whose user is that of the process.
pub fn log_server_event(operation: &str, outcome: AuditResult) {
    let user = user_name();
    match outcome {
        AuditResult::Success => info!(target: "audit", "user={user}\toperation={operation}\tresult=success"),
        AuditResult::Invoked => info!(target: "audit", "user={user}\toperation={operation}\tresult=invoked"),
        AuditResult::Failure => error!(target: "audit", "user={user}\toperation={operation}\tresult=failure"),
    }
}

/// Logs the ephemeral nodes that were deleted with their sessions. Every server logs them, under its own user name.
pub fn log_deleted_ephemerals(deleted: &[(SessionId, String)]) {
    let user = user_name();
    for (session, path) in deleted {
        info!(target: "audit", "{}", line_of_ephemeral(&user, *session, path));
    }
}

fn line_of_ephemeral(user: &str, session: SessionId, path: &str) -> String {
    let operation = "ephemeralZNodeDeletionOnSessionCloseOrExpire";
    let (session, path) = (session.0, escape_control(path));
    format!("session=0x{session:x}\tuser={user}\toperation={operation}\tznode={path}\tresult=success")
}

impl AuditRecord {
    /// Creates the record of a request, or returns `None` if the request changes nothing.
    pub(super) fn new(session: SessionId, address: IpAddr, request: &ClientRequest) -> Option<AuditRecord> {
        let RequestKind::Write { request: operation, .. } = &request.kind else { return None };
        let (ops, is_multi) = match operation {
            Request::Multi(ops) => (ops.iter().filter_map(of_multi).collect(), true),
            one => (vec![of_one(one)?], false),
        };
        let users: Vec<&str> = request.identities.iter().filter_map(user).collect();
        let users = escape_control(&users.join(",")).into_owned();
        let prefix = format!("session=0x{:x}\tuser={users}\tip={address}", session.0);
        Some(AuditRecord { prefix, ops, is_multi })
    }

    /// Logs the outcome, given the whole frame of the reply.
    pub(super) fn log_result(&self, reply: &[u8]) {
        for (line, is_success) in self.lines(reply) {
            match is_success {
                true => info!(target: "audit", "{line}"),
                false => error!(target: "audit", "{line}"),
            }
        }
    }

    fn lines(&self, reply: &[u8]) -> Vec<(String, bool)> {
        // The reply to a failed multi has no error in its header, but only in its results.
        let is_undone = self.is_multi && reply.get(BODY_AT..BODY_AT + UNDONE.len()) == Some(&UNDONE);
        let is_success = reply.get(ERR_AT..ERR_AT + 4) == Some(&[0; 4]) && !is_undone;
        let result = if is_success { "success" } else { "failure" };

        // Nothing of a failed multi has happened, so it gets one line instead of one for each operation.
        if self.is_multi && !is_success {
            return vec![(format!("{}\toperation=multiOperation\tresult={result}", self.prefix), false)];
        }

        let line = |op: &Operation| {
            let mut line = format!("{}\toperation={}", self.prefix, op.name);
            // The reply has the final path of a sequential node.
            let created =
                if self.is_multi || !is_success || op.name != "create" { None } else { text(reply) };
            let fields = [
                ("znode", created.or(op.path.as_deref())),
                ("znode_type", op.node_type),
                ("acl", op.acl.as_deref()),
            ];
            for (key, value) in fields {
                if let Some(value) = value {
                    write!(line, "\t{key}={}", escape_control(value))
                        .expect("writing to a string cannot fail");
                }
            }
            (line + "\tresult=" + result, is_success)
        };
        self.ops.iter().map(line).collect()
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
    use std::sync::Arc;

    use bytes::Bytes;

    use super::*;
    use quorate_base::Zxid;
    use quorate_core::proto::reply_bytes::ReplyBytes;
    use quorate_core::proto::response::encode_reply;
    use quorate_core::proto::{MultiResult, Op, ReplyHeader, Response};

    fn record(request: Request) -> AuditRecord {
        let ids = [("digest", "bob:hash"), ("ip", "127.0.0.1"), ("super", "")];
        let identities = Arc::new(ids.map(|(scheme, id)| Id::new(scheme, id)).to_vec());
        let ask = RequestKind::Write { op: Op::Create, request, body: Bytes::new(), seen: None };
        let request = ClientRequest { xid: 1, bytes: 0, pending_bytes: 0, kind: ask, identities };
        AuditRecord::new(SessionId(7), IpAddr::from([127, 0, 0, 1]), &request)
            .expect("the request is audited")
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
        let record = record(Request::Create(create("/a-", 2)));
        let prefix = "session=0x7\tuser=bob,127.0.0.1\tip=127.0.0.1\toperation=create\tznode=";
        let success = format!("{prefix}/a-0000000003\tznode_type=persistent_sequential\tresult=success");
        assert_eq!(record.lines(&reply(0, "/a-0000000003")), [(success, true)]);
        let failure = format!("{prefix}/a-\tznode_type=persistent_sequential\tresult=failure");
        assert_eq!(record.lines(&reply(-110, "")), [(failure, false)]);
    }

    #[test]
    fn multi_is_audited_per_operation_or_as_one_failure() {
        let check = MultiOp::Check { path: Some("/c".to_owned()), version: 1 };
        let record = record(Request::Multi(vec![MultiOp::Create(create("/a", 0)), check]));
        let lines_of = |results: &[MultiResult]| {
            let mut writer = ReplyBytes::default();
            let header = ReplyHeader { xid: 1, zxid: Zxid(1), err: 0 };
            encode_reply(header, &Response::Multi(results.to_vec()), &mut writer);
            record.lines(&writer.finish())
        };
        let lines = lines_of(&[
            Ok((Op::Create, Response::Path(Some("/a".to_owned())))),
            Ok((Op::Check, Response::Empty)),
        ]);
        assert_eq!(lines.len(), 1, "checks are not logged: {lines:?}");
        assert!(lines[0].0.ends_with("operation=create\tznode=/a\tznode_type=persistent\tresult=success"));
        let lines = lines_of(&[Err(0), Err(-101)]);
        assert_eq!(lines.len(), 1, "{lines:?}");
        assert!(lines[0].0.ends_with("\toperation=multiOperation\tresult=failure"), "{lines:?}");
    }

    #[test]
    fn client_cannot_inject_an_audit_line() {
        let path = "/é\n\toperation=serverStop\u{1b}";
        let lines =
            record(Request::Delete { path: Some(path.to_owned()), version: -1 }).lines(&reply(-8, ""));
        let expected = r"\toperation=serverStop\u{1b}";
        assert!(lines[0].0.ends_with(&format!("\tznode=/é\\n{expected}\tresult=failure")), "{lines:?}");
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
