//! Formats results and errors like ZooKeeper's zkCli.
//!
//! Invariants:
//! * output that scripts read has the format of zkCli 3.9.
//!
//! See also: the choice between standard output and standard error (`execute`).

use serde_json::{Value, json};
use zookeeper_client::{Acl, Error, EventType, Permission, SessionState, Stat, WatchedEvent};

use super::output::{CommandError, FailureCode, hex as hex_id};
use quorate_api::date::text as date;
use quorate_core::proto::{ErrorCode, perms};

/// Letters of an ACL's permissions, in the order in which they are printed, and their bits in the protocol.
const PERMISSIONS: [(char, Permission, i32); 5] = [
    ('c', Permission::CREATE, perms::CREATE),
    ('d', Permission::DELETE, perms::DELETE),
    ('r', Permission::READ, perms::READ),
    ('w', Permission::WRITE, perms::WRITE),
    ('a', Permission::ADMIN, perms::ADMIN),
];

/// Formats the stat block of `stat`, `get -s`, `ls -s` and others.
pub fn stat(stat: &Stat) -> String {
    let lines = [
        format!("cZxid = 0x{:x}", stat.czxid),
        format!("ctime = {}", date(stat.ctime)),
        format!("mZxid = 0x{:x}", stat.mzxid),
        format!("mtime = {}", date(stat.mtime)),
        format!("pZxid = 0x{:x}", stat.pzxid),
        format!("cversion = {}", stat.cversion),
        format!("dataVersion = {}", stat.version),
        format!("aclVersion = {}", stat.aversion),
        format!("ephemeralOwner = 0x{:x}", stat.ephemeral_owner),
        format!("dataLength = {}", stat.data_length),
        format!("numChildren = {}", stat.num_children),
    ];
    lines.join("\n")
}

/// Formats names as `[a, b]`.
pub fn names(names: &[String]) -> String {
    format!("[{}]", names.join(", "))
}

/// Formats an ACL with two lines for each entry.
pub fn acl(acl: &[Acl]) -> String {
    let entry = |acl: &Acl| format!("'{},'{}\n: {}", acl.scheme(), acl.id(), letters(acl.permission()));
    acl.iter().map(entry).collect::<Vec<_>>().join("\n")
}

pub fn letters(permission: Permission) -> String {
    PERMISSIONS.iter().filter(|(_, one, _)| permission.has(*one)).map(|(letter, ..)| *letter).collect()
}

/// Returns the bits of permissions in the protocol.
pub fn bits(permission: Permission) -> i32 {
    PERMISSIONS.iter().filter(|(_, one, _)| permission.has(*one)).map(|(.., bit)| bit).sum()
}

/// Parses permission letters, or returns the first invalid one.
pub fn permission(letters: &str) -> Result<Permission, char> {
    letters.chars().try_fold(Permission::NONE, |sum, letter| {
        let (_, one, _) = PERMISSIONS.iter().find(|(other, ..)| *other == letter).ok_or(letter)?;
        Ok(sum | *one)
    })
}

/// Formats a membership as a connect string: `<version> host:port,…`.
pub fn client_config(config: &str) -> String {
    let client = |line: &str| {
        let address = line.strip_prefix("server.")?.split_once('=')?.1;
        let (servers, client) = address.split_once(';')?;
        let end = servers.find(']').unwrap_or(0);
        let host = &servers[..end + servers[end..].find(':')?];
        Some(if client.contains(':') { client.to_owned() } else { format!("{host}:{client}") })
    };
    let clients: Vec<String> = config.lines().filter_map(client).collect();
    let version = config.lines().find_map(|line| line.strip_prefix("version=")).unwrap_or("");
    format!("{version} {}", clients.join(","))
}

/// Formats a hex dump: offset, 16 bytes in hexadecimal, the same bytes as text. Empty data has no table.
pub fn hex(data: &[u8]) -> String {
    if data.is_empty() {
        return String::new();
    }

    let rule = format!("+--------+{}+----------------+", "-".repeat(49));
    let digits: String = (0..16).map(|digit| format!("  {digit:x}")).collect();
    let mut lines =
        vec![format!("         +{}+", "-".repeat(49)), format!("         |{digits} |"), rule.clone()];
    for (row, bytes) in data.chunks(16).enumerate() {
        let codes: String = bytes.iter().map(|byte| format!(" {byte:02x}")).collect();
        let shown = |byte: &u8| if (0x20..0x7f).contains(byte) { char::from(*byte) } else { '.' };
        let text: String = bytes.iter().map(shown).collect();
        lines.push(format!("|{:08x}|{codes:<48} |{text:<16}|", row * 16));
    }
    lines.push(rule);
    lines.join("\n")
}

/// A watch event or a change of the session, as zkCli shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The session's state.
    pub state: SessionState,
    /// ZooKeeper's name of the event type; `None` for a change of the session.
    pub kind: Option<&'static str>,
    /// The node; empty for a change of the session.
    pub path: String,
    /// The txn that caused it; -1 without one, and from servers before 3.9.
    pub zxid: i64,
}

impl Event {
    /// Creates the event of a change of the session.
    pub fn session(state: SessionState) -> Event {
        Event { state, kind: None, path: String::new(), zxid: WatchedEvent::NO_ZXID }
    }

    /// Creates the event of watches that were removed from a node.
    pub fn removed(kind: &'static str, path: &str) -> Event {
        let state = SessionState::SyncConnected;
        Event { state, kind: Some(kind), path: path.to_owned(), zxid: WatchedEvent::NO_ZXID }
    }

    /// Returns the event of a watch; `None` for session events, which every watch receives.
    pub fn of(event: &WatchedEvent) -> Option<Event> {
        let kind = match event.event_type {
            EventType::Session => return None,
            EventType::NodeCreated => "NodeCreated",
            EventType::NodeDeleted => "NodeDeleted",
            EventType::NodeDataChanged => "NodeDataChanged",
            EventType::NodeChildrenChanged => "NodeChildrenChanged",
        };
        let (state, path, zxid) = (event.session_state, event.path.clone(), event.zxid);
        Some(Event { state, kind: Some(kind), path, zxid })
    }

    /// Returns the event as zkCli prints it.
    pub fn line(&self) -> String {
        let (state, kind) = (self.state, self.kind.unwrap_or("None"));
        let path = if self.kind.is_some() { self.path.as_str() } else { "null" };
        format!("WatchedEvent state:{state} type:{kind} path:{path} zxid: {}", self.zxid)
    }

    /// Returns the event as JSON.
    pub fn json(&self) -> Value {
        let zxid = if self.zxid < 0 { Value::Null } else { hex_id(self.zxid).into() };
        let path = if self.kind.is_some() { self.path.as_str().into() } else { Value::Null };
        let (state, kind) = (self.state.to_string(), self.kind.unwrap_or("None"));
        json!({"event": {"state": state, "type": kind, "path": path, "zxid": zxid}})
    }
}

/// Returns a function that converts errors of operations on a path, for `map_err`.
pub fn error_on(path: &str) -> impl Fn(Error) -> CommandError {
    move |error| self::error(&error, path)
}

/// Returns zkCli's message for an error of an operation on a path, which is empty for `reconfig`.
pub fn error(error: &Error, path: &str) -> CommandError {
    let code = match error {
        Error::NoNode => ErrorCode::NoNode,
        Error::NodeExists => ErrorCode::NodeExists,
        Error::NotEmpty => ErrorCode::NotEmpty,
        Error::NoChildrenForEphemerals => ErrorCode::NoChildrenForEphemerals,
        Error::NotReadOnly => ErrorCode::NotReadOnly,
        Error::InvalidAcl => ErrorCode::InvalidAcl,
        Error::NoAuth => ErrorCode::NoAuth,
        Error::BadVersion => ErrorCode::BadVersion,
        Error::QuotaExceeded => ErrorCode::QuotaExceeded,
        Error::BadArguments(_) => ErrorCode::BadArguments,
        Error::ReconfigDisabled => ErrorCode::ReconfigDisabled,
        Error::SessionExpired => ErrorCode::SessionExpired,
        Error::SessionMoved => ErrorCode::SessionMoved,
        Error::AuthFailed => ErrorCode::AuthFailed,
        Error::NoWatcher => ErrorCode::NoWatcher,
        Error::Throttled => ErrorCode::ThrottledOp,
        Error::MarshallingError => ErrorCode::MarshallingError,
        Error::Unimplemented => ErrorCode::Unimplemented,
        Error::UnexpectedErrorCode(code) => match ErrorCode::from_wire(*code) {
            Some(code) => code,
            None => return format!("KeeperErrorCode = Unknown error {code} for {path}").into(),
        },
        Error::ConnectionLoss | Error::NoHosts | Error::Timeout | Error::ClientClosed => {
            let message = format!("KeeperErrorCode = ConnectionLoss for {path}");
            return CommandError { message, code: Some(FailureCode::ConnectionLoss) };
        }
        // The client's error type is non-exhaustive. Other errors are shown with the client's own message.
        other => return format!("{other}: {path}").into(),
    };

    failure(code, path)
}

/// Returns zkCli's message for an error code from a server.
pub fn failure(code: ErrorCode, path: &str) -> CommandError {
    let keeper = |phrase: &str| format!("KeeperErrorCode = {phrase} for {path}");
    let message = match code {
        ErrorCode::NoNode => format!("Node does not exist: {path}"),
        ErrorCode::NodeExists => format!("Node already exists: {path}"),
        ErrorCode::NotEmpty => format!("Node not empty: {path}"),
        ErrorCode::NoChildrenForEphemerals => format!("Ephemerals cannot have children: {path}"),
        ErrorCode::NotReadOnly => format!("Not a read-only call: {path}"),
        ErrorCode::InvalidAcl => format!("Acl is not valid : {path}"),
        ErrorCode::NoAuth => format!("Insufficient permission : {path}"),
        ErrorCode::BadVersion => format!("version No is not valid : {path}"),
        ErrorCode::QuotaExceeded => format!("Quota has exceeded : {path}"),
        ErrorCode::BadArguments => format!("Arguments are not valid : {path}"),
        ErrorCode::ReconfigInProgress => {
            "Another reconfiguration is in progress -- concurrent reconfigs not supported (yet)".to_owned()
        }
        ErrorCode::NewConfigNoQuorum => {
            "No quorum of new config is connected and up-to-date with the leader of last committed config - \
             try invoking reconfiguration after new servers are connected and synced"
                .to_owned()
        }
        ErrorCode::ReconfigDisabled => "KeeperErrorCode = Reconfig is disabled".to_owned(),
        ErrorCode::SessionExpired => keeper("Session expired"),
        ErrorCode::SessionMoved => keeper("Session moved"),
        ErrorCode::EphemeralOnLocalSession => keeper("Ephemeral node on local session"),
        ErrorCode::NoWatcher => keeper("No such watcher"),
        ErrorCode::SessionClosedRequireSaslAuth => {
            keeper("Session closed because client failed to authenticate")
        }
        ErrorCode::ThrottledOp => {
            keeper(&format!("Op throttled ({})", crate::terminal::output::THROTTLE_CAUSES))
        }
        ErrorCode::SystemError
        | ErrorCode::RuntimeInconsistency
        | ErrorCode::MarshallingError
        | ErrorCode::Unimplemented
        | ErrorCode::UnknownSession
        | ErrorCode::ApiError
        | ErrorCode::AuthFailed => keeper(&format!("{code:?}")),
    };
    CommandError { message, code: Some(FailureCode::Server(code)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permissions_print_as_letters_in_zkcli_order() {
        assert_eq!(permission("awrdc"), Ok(Permission::ALL));
        assert_eq!(letters(Permission::ALL), "cdrwa");
        assert_eq!(letters(Permission::READ | Permission::ADMIN), "ra");
        assert_eq!(permission("rx"), Err('x'));
    }

    #[test]
    fn acl_entry_takes_two_lines() {
        let entry = Acl::new(Permission::READ, zookeeper_client::AuthId::new("digest", "bob:x"));
        assert_eq!(acl(&[entry]), "'digest,'bob:x\n: r");
    }

    #[test]
    fn connect_string_lists_the_client_ports() {
        let config = "server.1=a:2888:3888:participant;0.0.0.0:2181\nserver.2=b:1:2;2182\nversion=100000000";
        assert_eq!(client_config(config), "100000000 0.0.0.0:2181,b:2182");
    }

    #[test]
    fn hex_dump_shows_bytes_beside_text() {
        let table = hex(b"hello\n");
        let row = format!("|00000000| 68 65 6c 6c 6f 0a{} |hello.          |", " ".repeat(30));
        assert_eq!(table.lines().nth(3), Some(row.as_str()));
        assert!(table.lines().skip(2).all(|line| line.len() == row.len()), "{table}");
    }

    #[test]
    fn event_without_a_node_has_no_path() {
        let connected = Event::session(SessionState::SyncConnected);
        assert_eq!(connected.line(), "WatchedEvent state:SyncConnected type:None path:null zxid: -1");
        assert_eq!(
            connected.json(),
            json!({"event": {"state": "SyncConnected", "type": "None", "path": null, "zxid": null}})
        );
    }

    #[test]
    fn node_event_shows_its_zxid() {
        let changed = WatchedEvent::new(EventType::NodeDataChanged, "/a").with_zxid(0x1_0000_0002);
        let changed = Event::of(&changed).expect("it is of a node");
        let line = "WatchedEvent state:SyncConnected type:NodeDataChanged path:/a zxid: 4294967298";
        assert_eq!(changed.line(), line);
        assert_eq!(changed.json()["event"]["zxid"], json!("0x100000002"));
    }

    #[test]
    fn errors_use_zkcli_messages() {
        assert_eq!(error(&Error::NoNode, "/a").message, "Node does not exist: /a");
        assert_eq!(error(&Error::BadArguments(&"server error"), "").message, "Arguments are not valid : ");
        assert_eq!(error(&Error::NoWatcher, "/a").message, "KeeperErrorCode = No such watcher for /a");
        let local = error(&Error::UnexpectedErrorCode(-120), "/a");
        assert_eq!(local.message, "KeeperErrorCode = Ephemeral node on local session for /a");
        assert_eq!(local.code, Some(FailureCode::Server(ErrorCode::EphemeralOnLocalSession)));
        assert_eq!(error(&Error::NoHosts, "/").message, "KeeperErrorCode = ConnectionLoss for /");
        assert_eq!(error(&Error::UnexpectedErrorCode(-999), "/a").code, None);
    }
}
