//! The state of one server, parsed from its four-letter words or its admin port.
//!
//! Invariants:
//! * an unknown value is `None`, never a guess.
//!
//! See also: querying and comparing servers (`tools`).

use std::net::SocketAddr;
use std::time::Duration;

use quorate_base::{Address, DiskCondition, EnsembleConfig, Epoch, Member, ServerId, Zxid};
use serde_json::Value;

use crate::condition::Condition;
use crate::reason::ReasonCode;
use crate::report::MemberDocument;

/// Timeout for all requests to one server.
pub const WAIT: Duration = Duration::from_secs(2);
/// The oldest major and minor version of Quorate whose reports this one understands, and beside which it runs.
pub const OLDEST_SUPPORTED: (u32, u32) = (0, 6);
/// The reply to every word while a server has no leader.
const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests";
/// The end of the reply to a word that `4lw.commands.whitelist` does not contain.
const NOT_ALLOWED: &str = "is not executed because it is not in the whitelist.";

/// The result of querying one server.
#[derive(Clone, Debug)]
pub struct ServerReply {
    /// The address as written.
    pub address: Address,
    /// The resolved addresses; empty for an unknown host.
    pub sockets: Vec<SocketAddr>,
    /// The server's state, as far as known even if it is not serving.
    pub info: ServerInfo,
    /// Why it is not serving; `None` if it is.
    pub fault: Option<UnavailableReason>,
}

impl ServerReply {
    /// Returns whether a ZooKeeper server runs at this address, with or without a leader.
    pub fn has_replied(&self) -> bool {
        use UnavailableReason::{NoQuorum, ReadsOnly, Suspended};
        matches!(self.fault, None | Some(NoQuorum | ReadsOnly | Suspended)) || self.info.report.is_some()
    }

    /// Returns whether the server has a leader, or needs none.
    pub fn has_leader(&self) -> bool {
        self.fault.is_none() || self.info.report.as_ref().is_some_and(|report| report.serving)
    }
}

/// Why a server is not serving, as seen by a client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnavailableReason {
    /// The host name cannot be resolved.
    #[error("unknown host")]
    UnknownHost,
    /// The host refuses the connection: nothing listens on the port.
    #[error("connection refused")]
    Refused,
    /// There is no route to the server.
    #[error("{0}")]
    Unreachable(String),
    /// No response within the timeout.
    #[error("no answer within {} s", WAIT.as_secs())]
    Silent,
    /// The server closes connections without a reply.
    #[error("closes connections without a reply")]
    Closes,
    /// The server answers neither with TLS nor without.
    #[error("TLS: {0}")]
    Tls(TlsFailure),
    /// The server accepts only TLS, which was not used.
    #[error("accepts only TLS, see --tls-ca")]
    TlsOnly,
    /// The port belongs to another kind of server.
    #[error("not a client port of ZooKeeper")]
    Foreign,
    /// The membership does not contain the server's client port.
    #[error("client port unknown, specify it with --server")]
    PortUnknown,
    /// The server runs without a leader.
    #[error("no quorum")]
    NoQuorum,
    /// The server runs without a leader, in read-only mode.
    #[error("no quorum, reads only")]
    ReadsOnly,
    /// The server has a role in its ensemble, but accepts no clients.
    #[error("accepts no clients")]
    Suspended,
}

/// A failed TLS handshake.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct TlsFailure {
    pub cause: TlsCause,
    pub text: String,
}

/// The causes of a failed handshake that have different remedies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsCause {
    /// The server's certificate has expired.
    Expired,
    /// The server's certificate is not yet valid by this machine's clock.
    NotYetValid,
    /// The server has closed the connection without a word.
    Closed,
    /// One side does not accept the other's certificate or protocol.
    Refused,
}

/// The role of a server in its ensemble.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Leader,
    /// A follower, which has a vote.
    Follower,
    /// An observer, which has no vote.
    Observer,
    /// A server that follows another ensemble.
    Standby,
    Standalone,
    /// A server without a leader, in read-only mode.
    ReadOnly,
    /// A server that looks for a leader.
    Looking,
}

/// The state of a server; `None` and empty stand for unknown.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ServerInfo {
    pub id: Option<ServerId>,
    pub role: Option<Role>,
    /// The product and its version.
    pub version: Option<String>,
    /// The current epoch, or the last one in which it served.
    pub epoch: Option<Epoch>,
    pub zxid: Option<Zxid>,
    /// Number of client connections, without the one of this program.
    pub connections: Option<u64>,
    /// Free disk space in bytes.
    pub disk_free_bytes: Option<u64>,
    /// Size of its snapshots and logs in bytes.
    pub disk_used_bytes: Option<u64>,
    /// Whether its disk is nearly full.
    pub disk_is_low: bool,
    /// The size of the data that it has set aside, in bytes.
    pub set_aside_bytes: Option<u64>,
    /// The membership that it reports; without members for a standalone server. For a standby, that of the standbys.
    pub ensemble: Option<EnsembleConfig>,
    /// What a Quorate server reports about itself.
    pub report: Option<MemberDocument>,
    /// How far the time in that report was ahead of this machine's when it arrived.
    pub clock_ahead_ms: Option<i64>,
    /// What its admin port says instead of a report, if its event loop does not reply.
    pub stall_conditions: Vec<Condition>,
    /// Words that `4lw.commands.whitelist` does not contain.
    pub not_allowed: Vec<&'static str>,
}

/// Returns the first two numbers of a version such as `0.7.0`.
pub fn minor_version(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split('.').map(|number| number.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}

impl Role {
    /// Returns the name of the role, which is ZooKeeper's if that has the role.
    pub fn name(self) -> &'static str {
        match self {
            Role::Leader => "leader",
            Role::Follower => "follower",
            Role::Observer => "observer",
            Role::Standby => "standby",
            Role::Standalone => "standalone",
            Role::ReadOnly => "read-only",
            Role::Looking => "looking",
        }
    }

    /// Parses ZooKeeper's name of a role.
    pub fn parse(name: &str) -> Option<Role> {
        let all =
            [Role::Leader, Role::Follower, Role::Observer, Role::Standalone, Role::ReadOnly, Role::Looking];
        all.into_iter().find(|role| role.name() == name)
    }
}

impl ServerInfo {
    /// Parses the reply to `srvr`, which is always enabled. The error tells why the server is not serving.
    pub fn of_srvr(text: &str) -> Result<ServerInfo, UnavailableReason> {
        if text.contains(NOT_SERVING) {
            return Err(UnavailableReason::NoQuorum);
        }
        let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        let role = field("Mode").and_then(Role::parse).ok_or(UnavailableReason::Foreign)?;
        let zxid = field("Zxid").and_then(|text| text.parse::<Zxid>().ok());
        Ok(ServerInfo {
            role: Some(role),
            version: field("Zookeeper version").map(version),
            epoch: zxid.map(Zxid::epoch),
            zxid,
            // One of them belongs to this program.
            connections: field("Connections")
                .and_then(|count| count.parse::<u64>().ok())
                .map(|all| all.saturating_sub(1)),
            ..ServerInfo::default()
        })
    }

    /// Returns why a server that replies to `srvr` is not serving; `None` if it is.
    pub fn fault(&self) -> Option<UnavailableReason> {
        match self.role {
            Some(Role::ReadOnly) => Some(UnavailableReason::ReadsOnly),
            _ => self.reason().map(|_| UnavailableReason::Suspended),
        }
    }

    /// Returns why the server accepts no clients, in its own words and with the remedy.
    pub fn reason(&self) -> Option<&str> {
        self.report.as_ref()?.reason.as_deref()
    }

    pub fn reason_code(&self) -> Option<ReasonCode> {
        self.report.as_ref()?.reason_code
    }

    /// Returns why the other members cannot reach the server, with the remedy.
    pub fn listen_warning(&self) -> Option<&str> {
        self.report.as_ref()?.listen_warning.as_deref()
    }

    /// Returns the id of the history on its disk.
    pub fn lineage(&self) -> Option<&str> {
        Some(&self.report.as_ref()?.history.as_ref()?.id)
    }

    pub fn condition(&self) -> Option<DiskCondition> {
        DiskCondition::parse(self.report.as_ref()?.disk.condition.as_deref()?)
    }

    /// Returns the client ports of the ensemble that a standby follows; none for other servers.
    pub fn source(&self) -> Vec<Address> {
        let standby = self.report.iter().flat_map(|report| &report.standby);
        standby
            .flat_map(|standby| &standby.source_clients)
            .filter_map(|text| Address::parse(text).ok())
            .collect()
    }

    /// Returns the server's entry in the membership that it reports.
    pub fn own_member(&self) -> Option<&Member> {
        self.ensemble.as_ref()?.members.get(&self.id?)
    }

    /// Returns whether the server runs Quorate.
    pub fn is_quorate(&self) -> bool {
        self.version.as_ref().is_some_and(|version| version.starts_with("quorate"))
    }

    /// Returns whether the server runs a Quorate before [`OLDEST_SUPPORTED`].
    pub fn is_too_old(&self) -> bool {
        let version = self.version.as_deref().and_then(|text| minor_version(text.strip_prefix("quorate ")?));
        version.is_some_and(|version| version < OLDEST_SUPPORTED)
    }

    /// Adds the values from the reply to another word.
    pub fn add(&mut self, word: &'static str, text: &str) {
        if text.trim_end().ends_with(NOT_ALLOWED) {
            self.not_allowed.push(word);
            return;
        }

        let number = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok());
        if word == "mntr" {
            self.disk_free_bytes = number("zk_disk_free_bytes\t");
            self.set_aside_bytes = number("zk_disk_set_aside_bytes\t").filter(|bytes| *bytes > 0);
            self.disk_is_low = number("zk_disk_room\t").is_some_and(|room| room > 0);
            return;
        }

        // The reply to `conf`. If snapshots and logs share a directory, both sizes count the same files.
        let path = |name: &str| text.lines().find_map(|line| line.strip_prefix(name));
        let (data, log) = (number("dataDirSize="), number("dataLogSize="));
        let is_one_dir = path("dataDir=") == path("dataLogDir=");
        self.disk_used_bytes = if is_one_dir { data } else { data.zip(log).map(|(data, log)| data + log) };

        if let Some((_, membership)) = text.split_once("membership: \n") {
            self.id = number("serverId=").and_then(|id| i64::try_from(id).ok()).map(ServerId);
            self.ensemble = read_membership(membership);
        }
    }

    /// Returns the values in the document of `/v1/member`; `None` if it has no membership, or an unknown role.
    pub fn of_report(report: &MemberDocument) -> Option<ServerInfo> {
        let ensemble = report.own_members().ok()?;

        // A standalone server reports itself as the leader of an empty membership.
        let is_alone = ensemble.members.is_empty();
        let role = match &*report.role {
            _ if report.is_standby() => Role::Standby,
            "Leader" if is_alone => Role::Standalone,
            role => Role::parse(&role.to_lowercase())?,
        };

        Some(ServerInfo {
            id: (role != Role::Standalone).then_some(ServerId(report.id)),
            role: Some(role),
            version: Some(format!("quorate {}", report.version)),
            epoch: Some(Epoch(report.epoch)),
            zxid: report.last_zxid.parse().ok(),
            connections: Some(report.connections),
            disk_free_bytes: report.disk.free_bytes,
            disk_is_low: report.disk.room.as_ref().is_some_and(|room| room != "Enough"),
            report: Some(report.clone()),
            set_aside_bytes: Some(report.disk.set_aside_bytes).filter(|bytes| *bytes > 0),
            ensemble: Some(ensemble),
            ..ServerInfo::default()
        })
    }

    /// Returns the values in the replies of ZooKeeper's admin port to `configuration` and `voting_view`, which lacks observers.
    /// `None` unless they are those of the server with this client port.
    pub fn of_commands(client_port: u16, configuration: &Value, view: &Value) -> Option<ServerInfo> {
        let line = |(id, voter): (&String, &Value)| {
            let (quorum, election) =
                (voter["server_addresses"][0].as_str()?, voter["election_addresses"][0].as_str()?);
            let client =
                voter["client_address"].as_str().map(|client| format!(";{client}")).unwrap_or_default();
            Some(format!("server.{id}={quorum}:{}{client}\n", election.rsplit(':').next()?))
        };
        let lines: Option<String> = view["current_config"].as_object()?.iter().map(line).collect();
        (configuration["client_port"] == client_port).then_some(ServerInfo {
            id: configuration["server_id"].as_i64().map(ServerId),
            ensemble: read_membership(&lines?),
            ..ServerInfo::default()
        })
    }

    /// Returns whether a report from an admin port belongs to the server at this client address, since several servers
    /// may run on one host.
    pub fn is_of(&self, address: &Address, answer: &ServerInfo) -> bool {
        if answer.id.is_some() {
            return self.id == answer.id;
        }
        let Some(ensemble) = &self.ensemble else { return false };
        let secure_port = self.report.as_ref().and_then(|report| report.secure_client_port);
        match self.own_member() {
            Some(own) => {
                let secure_port = own.secure_client.as_ref().map(|client| client.port).or(secure_port);
                let ports = [own.client.as_ref().map(|client| client.port), secure_port];
                let is_alone =
                    ensemble.members.values().filter(|member| member.hosts() == own.hosts()).count() == 1;
                ports.contains(&Some(address.port)) || is_alone && own.client.is_none()
            }
            None => {
                // A server whose id is not in the membership can still observe.
                match (self.role, answer.role) {
                    (Some(Role::Standalone), Some(Role::Standalone)) => self.zxid >= answer.zxid,
                    (Some(Role::Observer), Some(Role::Observer)) => secure_port == Some(address.port),
                    _ => false,
                }
            }
        }
    }

    /// Merges in the values of a report. Role, last txn and connections keep the values from the client port, except
    /// that only the report shows a standby.
    pub fn fill(&mut self, report: ServerInfo) {
        let own = std::mem::take(self);
        *self = ServerInfo {
            id: report.id.or(own.id),
            role: report.role.filter(|role| *role == Role::Standby).or(own.role).or(report.role),
            version: report.version.or(own.version),
            epoch: report.epoch.or(own.epoch),
            zxid: own.zxid.or(report.zxid),
            connections: own.connections.or(report.connections),
            disk_free_bytes: report.disk_free_bytes.or(own.disk_free_bytes),
            disk_is_low: own.disk_is_low || report.disk_is_low,
            set_aside_bytes: report.set_aside_bytes.or(own.set_aside_bytes),
            ensemble: report.ensemble.or(own.ensemble),
            report: report.report.or(own.report),
            clock_ahead_ms: report.clock_ahead_ms.or(own.clock_ahead_ms),
            ..own
        };
    }
}

/// Returns product and version from `3.9.5-quorate-0.1.0, built on …` or `3.9.5-<commit>, built on …`.
fn version(text: &str) -> String {
    let text = text.split(',').next().unwrap_or_default();
    match text.split_once("-quorate-") {
        Some((_, version)) => format!("quorate {version}"),
        None => format!("zookeeper {}", text.split('-').next().unwrap_or_default()),
    }
}

/// Parses a membership. Of a member with several addresses, only the first one is kept.
pub fn read_membership(text: &str) -> Option<EnsembleConfig> {
    let line = |line: &str| {
        let Some((first, others)) = line.split_once('|') else { return format!("{line}\n") };
        let (others, client) = others.split_once(';').unwrap_or((others, ""));
        let role = others.rsplit(':').next().unwrap_or_default();
        format!("{first}:{role};{client}\n")
    };
    EnsembleConfig::parse(&text.lines().map(line).collect::<String>()).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const APACHE: &str = "Zookeeper version: 3.9.5-293c895a8d966a3ecb92872be4a1daf87d725da2, built on 2026-02-11 20:18 UTC\n\
        Latency min/avg/max: 0/0.0/0\nReceived: 5\nSent: 6\nConnections: 3\nOutstanding: 0\nZxid: 0x100000005\n\
        Mode: leader\nNode count: 5\nProposal sizes last/min/max: 48/48/48\n";

    #[test]
    fn srvr_of_both_products_is_read() {
        let info = ServerInfo::of_srvr(APACHE).expect("it serves");
        assert_eq!((info.role, info.fault()), (Some(Role::Leader), None));
        assert_eq!(info.version.as_deref(), Some("zookeeper 3.9.5"));
        assert_eq!((info.epoch, info.zxid), (Some(Epoch(1)), Some(Zxid(0x1_0000_0005))));
        assert_eq!((info.connections, info.is_quorate()), (Some(2), false));
        let quorate = APACHE.replace("3.9.5-293c895a8d966a3ecb92872be4a1daf87d725da2", "3.9.5-quorate-0.1.0");
        let info = ServerInfo::of_srvr(&quorate).expect("it serves");
        assert_eq!(info.version.as_deref(), Some("quorate 0.1.0"));
        assert!(info.is_quorate());
    }

    #[test]
    fn srvr_reply_gives_the_unavailable_reason() {
        assert_eq!(ServerInfo::of_srvr(&format!("{NOT_SERVING}\n")), Err(UnavailableReason::NoQuorum));
        assert_eq!(ServerInfo::of_srvr("HTTP/1.1 400 Bad Request\r\n"), Err(UnavailableReason::Foreign));
        let alone = ServerInfo::of_srvr(&APACHE.replace("leader", "read-only")).expect("it answers");
        assert_eq!(alone.fault(), Some(UnavailableReason::ReadsOnly));
    }

    #[test]
    fn conf_reply_gives_membership_and_disk_usage() {
        let mut info = ServerInfo::default();
        let conf = "clientPort=24100\ndataDir=/d/version-2\ndataDirSize=618\ndataLogDir=/d/version-2\ndataLogSize=618\n\
                    serverId=1\npeerType=0\nmembership: \nserver.1=a:1:2:participant\nserver.2=b:1:2:observer\nversion=0";
        info.add("conf", conf);
        assert_eq!((info.id, info.disk_used_bytes), (Some(ServerId(1)), Some(618)));
        assert_eq!(info.ensemble.expect("conf has the membership").members.len(), 2);
        let mut info = ServerInfo::default();
        info.add("conf", &conf.replace("dataLogDir=/d", "dataLogDir=/l"));
        assert_eq!(info.disk_used_bytes, Some(1_236));

        let mut info = ServerInfo::default();
        info.add("conf", "dataDir=/d\ndataDirSize=5\ndataLogDir=/d\ndataLogSize=5\nserverId=0\n");
        assert_eq!((info.id, &info.ensemble, info.disk_used_bytes), (None, &None, Some(5)), "it is alone");
        info.add("mntr", "mntr is not executed because it is not in the whitelist.\n");
        assert_eq!(info.not_allowed, ["mntr"]);
    }

    #[test]
    fn mntr_tells_whether_the_disk_is_nearly_full() {
        let mut info = ServerInfo::default();
        info.add("mntr", "zk_version\t3.9.5\nzk_disk_free_bytes\t1024\nzk_disk_room\t1\n");
        assert_eq!((info.disk_free_bytes, info.disk_is_low), (Some(1_024), true));
    }

    #[test]
    fn multi_address_member_is_read_with_its_first_address() {
        let text =
            "server.1=a:1:2|b:3:4:observer;0.0.0.0:2181\nserver.2=c:1:2:participant;2181\nversion=100000000";
        let ensemble = read_membership(text).expect("it is a membership");
        let lines = ["server.1=a:1:2:observer;0.0.0.0:2181", "server.2=c:1:2:participant;0.0.0.0:2181"];
        assert_eq!(
            (ensemble.lines(), ensemble.version),
            (lines.map(str::to_owned).to_vec(), Zxid(0x1_0000_0000))
        );
    }

    fn report(id: i64, content: &str) -> ServerInfo {
        let report = json!({
            "id": id, "role": "Follower", "version": "0.1.0", "epoch": 2, "lastZxid": "0x100000005",
            "connections": 4, "disk": {"freeBytes": 10, "room": "Low"}, "config": {"content": content, "version": "0x0"},
        });
        ServerInfo::of_report(&serde_json::from_value(report).unwrap()).expect("it is a report")
    }

    #[test]
    fn membership_is_read_from_zookeepers_admin_commands() {
        let voter = |host: &str| {
            json!({"server_addresses": [format!("{host}:2888")], "election_addresses": [format!("{host}:3888")],
                   "client_address": null})
        };
        let view = json!({"current_config": {"1": voter("a"), "2": voter("[::1]")}});
        let configuration = json!({"server_id": 2, "client_port": 2181});

        let info = ServerInfo::of_commands(2181, &configuration, &view).expect("it is this server");
        let lines = ["server.1=a:2888:3888:participant", "server.2=[::1]:2888:3888:participant"];
        assert_eq!(
            (info.id, info.ensemble.unwrap().lines()),
            (Some(ServerId(2)), lines.map(str::to_owned).to_vec())
        );
        assert_eq!(ServerInfo::of_commands(2182, &configuration, &view), None, "another server on the host");
    }

    #[test]
    fn report_is_matched_by_the_secure_client_port() {
        let follower = ServerInfo { role: Some(Role::Follower), ..ServerInfo::default() };
        let is_of = |info: &ServerInfo, at| info.is_of(&Address::parse(at).unwrap(), &follower);
        assert!(is_of(&report(1, "server.1=a:1:2;2181;2281"), "a:2281"));

        let mut info = report(1, "server.1=a:1:2;2181\nserver.2=b:1:2;2181");
        assert!(!is_of(&info, "a:2281"), "it has no TLS");
        info.report.as_mut().unwrap().secure_client_port = Some(2282);
        assert!(is_of(&info, "a:2282") && is_of(&info, "a:2181") && !is_of(&info, "a:2281"));
    }

    #[test]
    fn report_is_matched_by_id_or_address() {
        let info = report(2, "server.1=h:1:2;2181\nserver.2=h:3:4;2182");
        assert_eq!((info.id, info.epoch, info.disk_is_low), (Some(ServerId(2)), Some(Epoch(2)), true));
        let address = |port| Address { host: "h".to_owned(), port };
        assert!(info.is_of(&address(2182), &ServerInfo::default()));
        assert!(!info.is_of(&address(2181), &ServerInfo::default()), "of another on the same host");
        let server = |id| ServerInfo { id: Some(ServerId(id)), ..ServerInfo::default() };
        assert!(info.is_of(&address(1), &server(2)) && !info.is_of(&address(2182), &server(1)));
        // Without client ports in the membership, a report is assigned only if no other member has the same host.
        assert!(report(1, "server.1=a:1:2\nserver.2=b:1:2").is_of(&address(2181), &ServerInfo::default()));
        assert!(!report(1, "server.1=a:1:2\nserver.2=a:3:4").is_of(&address(2181), &ServerInfo::default()));
    }
}
