//! The report of a member, as the operator needs it: the document of `GET /v1/member` with its values validated.
//!
//! See also: the document (`api::report`), fetching it (`observe`), the decisions that use it (`plan`).

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::api::condition::Condition;
use crate::api::dns::DnsFailure;
use crate::api::report::ports::PlainConnections;
use crate::api::report::standby::{SourceReport, StandbyPhase};
use crate::api::report::{MemberDocument, MemoryReport, PortCertificate, parse_zxid};
use crate::api::tenant::FenceReport;
use crate::base::{DiskCondition, DiskSpace, EnsembleConfig, Epoch, LineageId, ServerId, Zxid};
use crate::crd::ClientTls;
use crate::desired_state::PeerTlsMode;

/// Report of a member about itself.
#[derive(Clone, Debug, PartialEq)]
pub struct MemberReport {
    /// Ensemble id on its disk; `None` if the disk has none yet.
    pub ensemble_id: Option<String>,
    /// Identity of its disk; `None` if the disk has none yet.
    pub incarnation: Option<String>,
    pub id: ServerId,
    pub role: Role,
    pub start: StartMode,
    /// Whether the server serves clients.
    pub service: ServingState,
    /// The leader that the server follows, or the server itself if it leads.
    pub leader: Option<ServerId>,
    /// Current epoch; 0 if unknown.
    pub epoch: u32,
    /// Time since the server has known this leader, in seconds.
    pub leader_since_seconds: Option<u64>,
    /// The last transaction in its log.
    pub last_zxid: Zxid,
    /// Time of the last transaction; `None` if it is unknown.
    pub last_txn_time: Option<String>,
    /// The backup that the server has restored at its start, and what it holds.
    pub restored: Option<String>,
    /// The committed config.
    pub members: EnsembleConfig,
    /// Version of a proposed config that is not committed yet.
    pub pending: Option<Zxid>,
    /// That config.
    pub proposed: Option<EnsembleConfig>,
    /// Lag of each server in sync, in transactions. Only the leader reports it.
    pub synced: BTreeMap<ServerId, u64>,
    /// The peers whose names it cannot resolve.
    pub dns_failures: BTreeMap<ServerId, DnsFailure>,
    /// Number of client connections.
    pub connections: u64,
    /// Version of the server.
    pub version: String,
    /// Whether the server is older than 0.6.0, so that its report may lack any value.
    pub is_too_old: bool,
    /// The certificates of each kind of port with TLS.
    pub certificates: Vec<PortCertificate>,
    pub disk: DiskState,
    /// Free space on the fullest of its volumes.
    pub space: DiskSpace,
    pub memory: MemoryReport,
    /// Whether all voters have reported, and only a recovery lets them continue.
    pub needs_recovery: bool,
    /// `None` unless the server follows another ensemble, or has followed one.
    pub source: Option<SourceReport>,
    /// Whether the server has not been promoted yet.
    pub is_standby: bool,
    /// `None` if the history on its disk has no id.
    pub history: Option<LineageId>,
    /// Id and epoch of its history, if that began without a quorum of complete disks.
    pub recovered_history: Option<(String, Epoch)>,
    /// `None` unless the server enforces tenants.
    pub fence: Option<FenceReport>,
    /// `None` while the server starts.
    pub plain_port: Option<PlainPort>,
    pub plain_connections: PlainConnections,
    /// Why the server has rejected the last change of its settings.
    pub rejected_reload: Option<String>,
    /// What the server finds wrong. Only for the status: no plan may depend on these.
    pub conditions: Vec<Condition>,
    /// `None` unless a standby was asked for it, since the document lacks it.
    pub standby_phase: Option<StandbyPhase>,
}

/// Whether other pods can reach a server's port for clients without TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlainPort {
    Open,
    /// It listens on loopback only.
    Closed,
}

impl PlainPort {
    pub fn of(clients: ClientTls) -> PlainPort {
        match clients {
            ClientTls::Disabled | ClientTls::Both => PlainPort::Open,
            ClientTls::Required => PlainPort::Closed,
        }
    }
}

/// Whether the disk of a server has all transactions that the server has acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskState {
    /// The disk has them. This includes all disks of observers, and empty disks in a new ensemble.
    Complete,
    /// The disk of a voter is empty or incomplete, so the server has no vote until a leader has filled the disk.
    Incomplete {
        condition: DiskCondition,
        /// Voters that do not answer, but whose disks may have the data. Empty if there is a leader.
        missing_voters: Vec<ServerId>,
    },
}

/// Role of a server in its ensemble.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum Role {
    Leader,
    /// Follows the leader, with a vote.
    Follower,
    /// Follows the leader, without a vote.
    Observer,
    /// Looks for a leader.
    Looking,
}

/// How a server started, according to its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum StartMode {
    /// With an empty disk and the bootstrap token: the server may take part in the first election.
    Bootstrap,
    /// With an empty disk: the server has no vote until a leader has synchronized it.
    Join,
    /// With its own data.
    Resume,
    /// Without an identity.
    Plain,
}

/// Whether a server serves clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServingState {
    Serving,
    /// Sends its clients to other members and accepts no new ones.
    Draining,
    Closed,
}

impl MemberReport {
    /// Parses the document. Errors name the field.
    pub fn parse(json: &[u8]) -> Result<MemberReport, String> {
        let document: MemberDocument = serde_json::from_slice(json).map_err(|error| error.to_string())?;
        let members = document.members()?;
        let proposed = document.proposed_members()?;
        let pending = document.pending_config_version.as_deref();
        let start = choice("startMode", &document.start_mode)?;

        Ok(MemberReport {
            disk: disk_state(&document, start),
            space: match document.disk.room.as_deref() {
                Some("Low") => DiskSpace::Low,
                Some("Scarce") => DiskSpace::Scarce,
                Some(_) | None => DiskSpace::Enough,
            },
            memory: document.memory,
            dns_failures: document.dns_failures().map(|(id, failure)| (id, failure.clone())).collect(),
            needs_recovery: document.disk.needs_recovery,
            is_standby: document.is_standby(),
            history: document.history.as_ref().and_then(|history| LineageId::parse(&history.id)),
            recovered_history: document
                .history
                .and_then(|history| Some((history.id, Epoch(history.recovery_epoch?)))),
            ensemble_id: document.ensemble_id,
            incarnation: document.incarnation,
            id: ServerId(document.id),
            role: choice("role", &document.role)?,
            start,
            service: match (document.draining, document.serving) {
                (true, _) => ServingState::Draining,
                (false, true) => ServingState::Serving,
                (false, false) => ServingState::Closed,
            },
            leader: document.leader_id.map(ServerId),
            epoch: document.epoch,
            leader_since_seconds: document.leader_since_seconds,
            last_zxid: parse_zxid("lastZxid", &document.last_zxid)?,
            last_txn_time: document.last_txn_time.filter(|time| !time.is_empty()),
            restored: document.restored,
            members,
            proposed,
            pending: pending.map(|text| parse_zxid("pendingConfigVersion", text)).transpose()?,
            synced: document.synced.iter().map(|server| (ServerId(server.id), server.lag)).collect(),
            connections: document.connections,
            version: document.version,
            is_too_old: document.conditions.is_none(),
            certificates: document.certificates,
            source: document.source,
            fence: document.fence,
            plain_port: document
                .listeners
                .and_then(|listeners| listeners.client)
                .map(|address| if address.ip().is_loopback() { PlainPort::Closed } else { PlainPort::Open }),
            plain_connections: document.plain_connections.unwrap_or_default(),
            rejected_reload: document.rejected_reload,
            conditions: document.conditions.unwrap_or_default(),
            standby_phase: None,
        })
    }

    /// Returns whether every client may write to `/`. Only a server with tenants and a leader reports that.
    pub fn has_open_root(&self) -> bool {
        let mut warnings = self.fence.iter().flat_map(|fence| &fence.warnings);
        warnings.any(|warning| warning.starts_with(FenceReport::OPEN_ROOT))
    }

    /// Returns the TLS mode of the server's connections to members.
    pub fn peer_tls_mode(&self) -> PeerTlsMode {
        let members = self.certificates.iter().find(|one| one.ports == "members");
        members.map_or(PeerTlsMode::Disabled, |one| {
            PeerTlsMode::from_ssl_flags((one.connects_with_tls, one.accepts == "Both"))
        })
    }
}

/// Returns the state of the disk.
fn disk_state(document: &MemberDocument, start: StartMode) -> DiskState {
    if document.disk.complete != Some(false) || start == StartMode::Bootstrap {
        return DiskState::Complete;
    }

    let missing_voters = document.disk.missing_voters.iter().flatten().copied().map(ServerId).collect();
    let condition = document.disk.condition.as_deref().and_then(DiskCondition::parse);
    let condition =
        condition.filter(|condition| !condition.is_complete()).unwrap_or(DiskCondition::Incomplete);
    DiskState::Incomplete { condition, missing_voters }
}

/// Parses the name of a variant.
fn choice<T: DeserializeOwned>(field: &str, name: &str) -> Result<T, String> {
    serde_json::from_value(name.into()).map_err(|_| format!("{field}: {name:?} is not known"))
}

#[cfg(test)]
pub mod tests {
    use super::*;

    pub const SAMPLE: &str = r#"{"apiVersion": 1, "ensembleId": "e", "incarnation": "9c1d", "startMode": "Resume",
        "id": 1, "role": "Leader", "serving": true, "draining": false, "leaderId": 1, "epoch": 14,
        "leaderSinceSeconds": 12, "lastZxid": "0xe00000a21",
        "config": {"version": "0x100000003", "content": "server.1=a:2888:3888:participant;2181"},
        "pendingConfigVersion": null, "synced": [{"id": 1, "role": "Leader", "lag": 0}], "pendingSyncs": 0,
        "connections": 118, "dataUsedPercent": 31, "version": "0.6.0", "conditions": [], "uptimeSeconds": 77}"#;

    #[test]
    fn member_report_parses_from_json() {
        let report = MemberReport::parse(SAMPLE.as_bytes()).expect("well formed");
        assert_eq!((report.id, report.role, report.leader), (ServerId(1), Role::Leader, Some(ServerId(1))));
        assert_eq!((report.epoch, report.last_zxid), (14, Zxid(0xe_0000_0a21)));
        assert_eq!(report.members.version, Zxid(0x1_0000_0003));
        assert_eq!(report.synced, BTreeMap::from([(ServerId(1), 0)]));
        assert_eq!(report.service, ServingState::Serving);
        assert_eq!(report.peer_tls_mode(), PeerTlsMode::Disabled, "a server without TLS");
        let secured = SAMPLE.replace(
            "\"connections\"",
            r#""certificates": [{"ports": "members", "accepts": "Both", "connectsWithTls": true,
                "fingerprint": "ab", "trusted": ["cd"], "daysLeft": 3, "refusedFiles": null}], "connections""#,
        );
        assert_eq!(
            MemberReport::parse(secured.as_bytes()).expect("well formed").peer_tls_mode(),
            PeerTlsMode::Connecting
        );
    }

    #[test]
    fn non_voting_disk_state_is_parsed() {
        let disk = |start: &str, more: &str| {
            let text = SAMPLE.replace("Resume", start).replace("\"leaderId\": 1", "\"leaderId\": null");
            let members = "server.1=a:2888:3888\\nserver.2=b:2888:3888\\nserver.3=c:2888:3888";
            let text = text.replace("server.1=a:2888:3888:participant;2181", members);
            let text = text.replace("\"connections\"", &format!("{more} \"connections\""));
            MemberReport::parse(text.as_bytes()).expect("well formed").disk
        };
        let waiting_for = |ids: &[i64]| DiskState::Incomplete {
            condition: DiskCondition::Incomplete,
            missing_voters: ids.iter().copied().map(ServerId).collect(),
        };
        let incomplete = r#""disk": {"room": "Enough", "complete": false, "missingVoters": [3]},"#;
        assert_eq!(disk("Resume", incomplete), waiting_for(&[3]));
        assert_eq!(disk("Bootstrap", incomplete), DiskState::Complete, "a new ensemble lacks nothing");
        assert_eq!(disk("Resume", ""), DiskState::Complete);

        let wrong_tree = r#""disk": {"complete": false, "condition": "WrongTree", "missingVoters": []},"#;
        let expected =
            DiskState::Incomplete { condition: DiskCondition::WrongTree, missing_voters: Vec::new() };
        assert_eq!(disk("Resume", wrong_tree), expected);
    }

    #[test]
    fn server_without_conditions_is_too_old() {
        let with = |field: &str| {
            MemberReport::parse(SAMPLE.replace(r#""conditions": [],"#, field).as_bytes())
                .expect("well formed")
        };
        assert!(with("").is_too_old && !with(r#""conditions": [],"#).is_too_old);
        let newer = with(r#""conditions": [{"code": "ZoneLost", "level": "Warning", "cause": "why"}],"#);
        assert_eq!(newer.conditions[0].code.name(), "ZoneLost");
    }

    #[test]
    fn free_space_is_parsed_as_the_server_writes_it() {
        for space in [DiskSpace::Enough, DiskSpace::Low, DiskSpace::Scarce] {
            let text = SAMPLE.replacen('{', &format!(r#"{{"disk": {{"room": "{space:?}"}},"#), 1);
            assert_eq!(MemberReport::parse(text.as_bytes()).expect("well formed").space, space);
        }
    }

    #[test]
    fn report_parse_error_names_the_invalid_field() {
        let wrong = SAMPLE.replace("0xe00000a21", "main");
        assert_eq!(
            MemberReport::parse(wrong.as_bytes()),
            Err("lastZxid: \"main\" is not a hexadecimal number".to_owned())
        );
        assert!(MemberReport::parse(b"[]").is_err());
    }

    proptest::proptest! {
        #[test]
        fn parse_never_panics_on_arbitrary_bytes(bytes in proptest::collection::vec(proptest::num::u8::ANY, 0..200)) {
            drop(MemberReport::parse(&bytes));
        }
    }
}
