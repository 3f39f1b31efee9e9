//! The JSON documents that a server writes, and that the operator and the tools read.
//!
//! Invariants:
//! * a key keeps its name and meaning; new keys may be added;
//! * readers accept servers of other versions: they ignore unknown keys, use a default for missing ones, and get names such as
//!   roles as strings, so that each decides whether it can do without one that it does not know.

pub mod ports;
pub mod standby;

use std::collections::BTreeMap;

use quorate_base::{EnsembleConfig, ServerId, Zxid};
use serde::{Deserialize, Serialize};

use crate::condition::Condition;
use crate::dns::DnsFailure;
use crate::reason::ReasonCode;
use ports::{ListenersReport, PlainConnections};
use standby::{SourceReport, StandbyMembership, serialize_source};

/// The header of a snapshot that has the `Lineage` of its history.
pub const LINEAGE_HEADER: &str = "quorate-history";

/// The four-letter word with which a Quorate server sends its [`MemberDocument`] on the client port.
pub const MEMBER_WORD: &str = "memb";
/// The error of the command `restore` if only the body of the request is missing.
pub const EMPTY_RESTORE: &str = "the request body must be a snapshot file";
/// The error of a command for a user whose entry in the ACL of `/` proves nothing.
pub const OPEN_ROOT: &str = "users in the ACL of / do not count while any client may change that ACL: remove the permission `a` \
                             from world:anyone and from addresses, and skipACL from zoo.cfg. Or use super, or the admin token";
/// Why a standalone server cannot be followed, with the remedy.
pub const STANDALONE_SOURCE: &str = "cannot follow a standalone server: it has no quorum port. Restart it as an ensemble of one: \
                                     add standaloneEnabled=false and server.1=HOST:2888:3888 to its zoo.cfg, and write 1 into \
                                     `myid` in its dataDir";
/// The warning about a standalone server on the disk of a member, with the remedy.
pub const STANDALONE_MEMBER: &str = "standalone on the disk of an ensemble's member: the other members do not get its writes, and \
                                     if it joins them again, the writes of one side can be lost. If the ensemble still exists, \
                                     stop this server, and check its server.N lines";
/// The warning about `quorate.refuseGrowth` without a memory limit, with the remedy.
pub const UNLIMITED_GROWTH: &str = "quorate.refuseGrowth has no effect, since the server has no memory limit; give it one, as \
                                    with systemd's MemoryMax or `quorate setup set --memory`";
/// Why a standby is not restored, with the remedies.
pub const STANDBY_RESTORE: &str = "a standby has the data of the ensemble that it follows: restore that one. Or promote the \
                                   standbys first, with `quorate promote --force` if it is lost";

/// The document of `GET /v1/member`: the state of one member, and its view of the others.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MemberDocument {
    pub api_version: u32,
    /// Ensemble id on its disk; `None` if the disk has none yet.
    pub ensemble_id: Option<String>,
    /// Identity of its disk; `None` if the disk has none yet.
    pub incarnation: Option<String>,
    /// `Bootstrap`, `Join`, `Resume` or `Plain`.
    pub start_mode: String,
    pub id: i64,
    /// `Leader`, `Follower`, `Observer` or `Looking`.
    pub role: String,
    pub serving: bool,
    /// Why it does not serve, with the remedy; `None` if it only waits for an election or a synchronization.
    pub waiting: Option<String>,
    /// Why it accepts no clients, as `/readyz` says it; `None` if it does.
    pub reason: Option<String>,
    /// The kind of that reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<ReasonCode>,
    /// What is wrong, causes first. Only a server that is too old to be supported leaves it out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub conditions: Option<Vec<Condition>>,
    /// The values of the settings that must be equal on all members, by key.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub shared_settings: BTreeMap<String, u64>,
    /// `None` if the history on its disk has no id.
    pub history: Option<LineageReport>,
    pub draining: bool,
    /// Whether it has a stop signal, and runs on while the quorum needs it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stopping: bool,
    pub leader_id: Option<i64>,
    pub epoch: u32,
    pub accepted_epoch: u32,
    pub leader_since_seconds: Option<u64>,
    pub last_zxid: String,
    /// Empty if it is unknown.
    pub last_txn_time: Option<String>,
    /// The backup that the server has restored at its start, and what it holds.
    pub restored: Option<String>,
    pub applied_zxid: String,
    pub config: ConfigReport,
    /// Version of a proposed membership that is not committed yet.
    pub pending_config_version: Option<String>,
    /// The `server.N` lines of that membership.
    pub pending_config_content: Option<String>,
    /// On a leader: itself, and the learners that are in sync with it.
    pub synced: Vec<SyncedServer>,
    pub refused_by: Option<RefusingLeader>,
    pub refused: Vec<RefusedServer>,
    pub peers: Vec<PeerReport>,
    pub disk: DiskReport,
    pub memory: MemoryReport,
    pub certificates: Vec<PortCertificate>,
    /// `None` unless the server follows another ensemble, or has followed one.
    #[serde(serialize_with = "serialize_source")]
    pub source: Option<SourceReport>,
    /// `None` unless the server still follows that ensemble.
    pub standby: Option<StandbyMembership>,
    /// `None` if it has no admin port.
    pub admin_port: Option<u16>,
    /// `None` if it has no such port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secure_client_port: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listeners: Option<ListenersReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plain_connections: Option<PlainConnections>,
    /// Why it has rejected the last change of its configuration; `None` after a later reload succeeds. It has no values of
    /// settings, since the report needs no token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rejected_reload: Option<String>,
    /// A sentence for each node that approaches the end of its sequence counter, or `jute.maxbuffer`.
    pub near_limits: Vec<String>,
    /// Keys below `ssl.` that the server does not know, without their values.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unknown_tls_keys: Vec<String>,
    /// Why the other members cannot reach the address at which this one listens, with the remedy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listen_warning: Option<String>,
    /// The nodes whose ACL is lost, with the remedy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acl_warning: Option<String>,
    /// Why `quorate.refuseGrowth` has no effect, with the remedy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub growth_warning: Option<String>,
    /// `None` without users for DIGEST-MD5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub logins: Option<LoginsReport>,
    /// `None` without users for DIGEST-MD5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rotations: Option<RotationsReport>,
    /// `None` unless the server enforces tenants.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence: Option<crate::tenant::FenceReport>,
    pub pending_syncs: usize,
    pub connections: u64,
    pub version: String,
    pub uptime_seconds: u64,
    /// The server's time of day, in ms since 1970; `None` from Quorate 0.6.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_ms: Option<i64>,
}

/// The SASL users of a server, as far as everybody may know them.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LoginsReport {
    pub count: usize,
    /// Equal on servers whose users have the same names.
    pub names_hash: String,
}

/// The rotations of passwords that a server knows of, as far as everybody may know them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RotationsReport {
    /// Number of users that have a next password.
    pub count: usize,
    /// Equal on servers that accept the same next passwords; empty without any.
    pub hash: String,
    /// Number of connections to this server that the end of those rotations would close.
    pub old_password_connections: u64,
    /// Whether a client with an old password may be about to reconnect. `None` without a rotation, and from Quorate 0.6.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub awaits_clients: Option<bool>,
}

/// The committed membership.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ConfigReport {
    pub version: String,
    /// The `server.N` lines.
    pub content: String,
    /// `Alone`, `Configuration` or `Stored`.
    pub source: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SyncedServer {
    pub id: i64,
    pub role: String,
    /// Number of the leader's txns that it lacks.
    pub lag: u64,
}

/// The identity of the history on a disk.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LineageReport {
    pub id: String,
    /// After a recovery or a promotion: the id of the earlier history, and the last txn that both have.
    pub predecessor: Option<String>,
    pub branch_zxid: Option<String>,
    /// After a recovery: the last epoch before the first leader of this history.
    pub recovery_epoch: Option<u32>,
}

/// The leader that refuses the history of this server.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RefusingLeader {
    pub leader_id: i64,
    pub epoch: u32,
}

/// A member whose history this leader refuses. Epoch and zxid are `None` if the member has not voted for itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RefusedServer {
    pub id: i64,
    pub accepted_epoch: u32,
    pub epoch: Option<u32>,
    pub last_zxid: Option<String>,
}

/// Whether another member is reachable, and if not, for how long and why.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PeerReport {
    pub id: i64,
    pub reachable: bool,
    pub away_seconds: Option<u64>,
    pub reason: Option<String>,
    /// `None` if its name resolves. It may still be reachable at its last address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dns_failure: Option<DnsFailure>,
}

/// The state of the disk.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DiskReport {
    /// `Enough`, `Low` or `Scarce`.
    pub room: Option<String>,
    /// Whether it has every txn that the server has acknowledged.
    pub complete: Option<bool>,
    /// `Whole`, or why it is not complete, such as `Damaged`.
    pub condition: Option<String>,
    /// Voters that do not reply, but whose disks may have the txns that this one lacks.
    pub missing_voters: Option<Vec<i64>>,
    /// Whether all voters have reported, and only `quorate recover` lets them continue.
    pub needs_recovery: bool,
    /// Whether the server is standalone, although this disk has been a member's.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub left_ensemble: bool,
    /// The first txn since which no digest has agreed with the tree, while that may still be an error of ZooKeeper.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub digest_mismatch: Option<String>,
    /// Copies of replaced or damaged data that it keeps, and their size.
    pub set_aside_copies: u64,
    pub set_aside_bytes: u64,
    pub free_bytes: Option<u64>,
    pub reserve_bytes: Option<u64>,
    /// Also left out while the server has no snapshot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reach: Option<ReachReport>,
}

/// The oldest moment to which a server's files let `quorate undo` go back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ReachReport {
    pub zxid: String,
    /// In ms since 1970; `None` if the server has logged no txn since then.
    pub time_ms: Option<i64>,
}

/// The size of a server's tree in relation to its memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MemoryReport {
    pub tree_bytes: u64,
    /// The largest tree that its memory limit allows; `None` without a limit.
    pub tree_limit_bytes: Option<u64>,
    /// Whether it leads, and refuses writes that enlarge the tree.
    pub growth_refused: bool,
}

impl MemoryReport {
    /// The share of its limit from which a tree is reported, as in the alert `QuorateMemoryNearlyFull`.
    const WARNING_PERCENT: u64 = 80;

    /// Returns a sentence without a remedy if the tree is near its limit.
    pub fn warning(&self) -> Option<String> {
        if self.growth_refused {
            return Some("memory limit reached: writes that enlarge the tree are refused".to_owned());
        }
        let limit = self.tree_limit_bytes?;
        let percent = self.tree_bytes.saturating_mul(100).checked_div(limit)?;
        (percent >= Self::WARNING_PERCENT).then(|| {
            format!("the tree takes {percent} % of the {} MiB that the memory limit allows", limit >> 20)
        })
    }
}

/// The certificates on one kind of port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PortCertificate {
    /// Kind of port: `members`, `clients`, `admin` or `metrics`.
    pub ports: String,
    /// Accepted connections: `Plain`, `Both` or `Tls`.
    pub accepts: String,
    /// Whether the server uses TLS for its own connections to members.
    pub connects_with_tls: bool,
    /// Fingerprint of the server's certificate.
    pub fingerprint: Option<String>,
    /// Fingerprints of the trusted certificates.
    pub trusted: Vec<String>,
    pub days_left: i64,
    /// Why newer files are not used; `None` if they are.
    pub refused_files: Option<String>,
}

/// The result of the process that restores a backup for a starting server. Both are the same program.
#[derive(Debug, Serialize, Deserialize)]
pub enum RestoreReport {
    /// Where the backup was found, and what it holds.
    Restored(String),
    Failed {
        reason: String,
        is_disk_full: bool,
    },
}

/// What `quorate snapshot save --report` leaves for the operator after a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SaveReport {
    /// URL or path of the new backup.
    pub file: String,
    /// Number of backups of other ensembles in its folder, and the newest of them.
    pub foreign: usize,
    pub newest_foreign: Option<String>,
}

impl MemberDocument {
    /// Returns the peers whose names the server cannot resolve.
    pub fn dns_failures(&self) -> impl Iterator<Item = (ServerId, &DnsFailure)> {
        self.peers.iter().filter_map(|peer| Some((ServerId(peer.id), peer.dns_failure.as_ref()?)))
    }

    /// Returns whether the server follows another ensemble.
    pub fn is_standby(&self) -> bool {
        self.source.as_ref().is_some_and(|source| source.clients.is_none())
    }

    /// Returns the membership of the server's own ensemble, which for a standby is not that of its source. An error names
    /// the key.
    pub fn own_members(&self) -> Result<EnsembleConfig, String> {
        if !self.is_standby() {
            return self.members();
        }
        let content = self.standby.as_ref().map_or("", |standby| &standby.content);
        EnsembleConfig::parse(content).map_err(|error| format!("standby.content: {error}"))
    }

    /// Returns the committed membership with its version. An error names the key.
    pub fn members(&self) -> Result<EnsembleConfig, String> {
        let members = EnsembleConfig::parse(&self.config.content)
            .map_err(|error| format!("config.content: {error}"))?;
        Ok(EnsembleConfig { version: parse_zxid("config.version", &self.config.version)?, ..members })
    }

    /// Returns the proposed membership with its version, if the server reports one. An error names the key.
    pub fn proposed_members(&self) -> Result<Option<EnsembleConfig>, String> {
        let (Some(content), Some(version)) = (&self.pending_config_content, &self.pending_config_version)
        else {
            return Ok(None);
        };
        let members =
            EnsembleConfig::parse(content).map_err(|error| format!("pendingConfigContent: {error}"))?;
        Ok(Some(EnsembleConfig { version: parse_zxid("pendingConfigVersion", version)?, ..members }))
    }
}

/// Parses the zxid under this key of a document. An error names the key.
pub fn parse_zxid(key: &str, text: &str) -> Result<Zxid, String> {
    text.parse().map_err(|_| format!("{key}: {text:?} is not a hexadecimal number"))
}

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    use super::standby::StandbyReport;
    use super::*;

    const MEMBER: &str = r#"{
        "apiVersion": 1, "ensembleId": "blue", "incarnation": "9c1d", "startMode": "Resume", "id": 1, "role": "Leader",
        "serving": true, "draining": false, "leaderId": 1, "epoch": 14, "acceptedEpoch": 15, "leaderSinceSeconds": 12,
        "lastZxid": "0xe00000a21", "lastTxnTime": "20261122T193942Z", "restored": null, "appliedZxid": "0xe00000a20",
        "config": {"version": "0x100000003", "content": "server.1=a:2888:3888:participant", "source": "Stored"},
        "pendingConfigVersion": null, "pendingConfigContent": null,
        "synced": [{"id": 1, "role": "Leader", "lag": 0}],
        "refusedBy": {"leaderId": 2, "epoch": 3},
        "refused": [{"id": 3, "acceptedEpoch": 1000, "epoch": null, "lastZxid": null}],
        "peers": [{"id": 2, "reachable": false, "awaySeconds": 4, "reason": "connection refused",
            "dnsFailure": {"code": "NoSuchName", "message": "Name does not resolve", "seconds": 3}}],
        "disk": {"room": "Low", "complete": true, "condition": "Whole", "missingVoters": [],
            "freeBytes": 10, "reserveBytes": 20, "setAsideCopies": 1, "setAsideBytes": 9, "needsRecovery": false},
        "certificates": [{"ports": "members", "accepts": "Both", "connectsWithTls": true, "fingerprint": "ab",
            "trusted": ["cd"], "daysLeft": -3, "refusedFiles": null}],
        "source": {"isConnected": true, "lag": 2, "ageSeconds": null, "differences": [], "errors": ["no route"]},
        "waiting": null, "reason": null, "history": null, "adminPort": 8080,
        "listeners": {"client": "127.0.0.1:2181", "secureClient": "[::]:2281", "quorum": "[::]:2888", "election": null},
        "plainConnections": {"clients": 2, "peers": 4}, "rejectedReload": "zoo.cfg:3: tickTime: expected a number",
        "standby": {"content": "server.100=b:2888:3888", "sourceClients": ["a:2181"]},
        "memory": {"treeBytes": 4096, "treeLimitBytes": 84934656, "growthRefused": false},
        "nearLimits": [], "pendingSyncs": 0, "connections": 118, "version": "0.2.0", "uptimeSeconds": 77}"#;

    fn assert_round_trip<T: Serialize + DeserializeOwned>(json: &Value) {
        assert_eq!(json!(T::deserialize(json).unwrap()), *json);
    }

    #[test]
    fn member_document_keeps_its_keys_and_nulls() {
        let mut json: Value = serde_json::from_str(MEMBER).unwrap();
        assert_round_trip::<MemberDocument>(&json);

        for source in [json!({"clients": 0, "leaders": ["a:2181"], "uncounted": []}), Value::Null] {
            json["source"] = source;
            assert_round_trip::<MemberDocument>(&json);
        }
    }

    #[test]
    fn standby_report_keeps_its_keys_and_nulls() {
        assert_round_trip::<StandbyReport>(&json!({
            "id": 100, "phase": "joined", "is_connected": true, "is_serving": false, "last_zxid": 5, "last_proposed": 6,
            "age_ms": null, "future_members": ["server.100=a:2888:3888"], "future_voters": [100], "client_port": 2181,
            "secure_client_port": null, "source_clients": ["b:2181"], "skips_acls": false, "no_exchange": null,
            "requires_digest": false, "reason": null, "has_left": false,
            "differences": [], "is_whole": true, "sessions_here": [-1, 7], "sessions_elsewhere": [],
        }));
    }

    /// A server that is too old must still be recognized, so that it can be named.
    #[test]
    fn documents_of_older_and_newer_servers_are_read() {
        let older = r#"{"apiVersion": 1, "ensembleId": null, "incarnation": null, "startMode": "Plain", "id": 2,
            "role": "Looking", "serving": false, "draining": false, "leaderId": null, "epoch": 0, "acceptedEpoch": 0,
            "leaderSinceSeconds": null, "lastZxid": "0xffffffffffffffff", "appliedZxid": "0x0",
            "config": {"version": "0x0", "content": ""}, "pendingConfigVersion": null, "synced": [],
            "disk": {"room": "Enough", "freeBytes": 1, "reserveBytes": 2}, "pendingSyncs": 0, "connections": 0,
            "version": "0.1.0", "uptimeSeconds": 1}"#;
        let older: MemberDocument = serde_json::from_str(older).unwrap();
        assert_eq!((older.id, older.disk.complete, older.last_txn_time), (2, None, None));
        assert_eq!(parse_zxid("lastZxid", &older.last_zxid), Ok(Zxid::NONE));

        let newer = MEMBER.replace("Leader", "Witness").replace("\"lag\"", "\"zone\": {}, \"lag\"");
        let newer: MemberDocument = serde_json::from_str(&newer).unwrap();
        assert_eq!((&*newer.role, newer.members().unwrap().version), ("Witness", Zxid(0x1_0000_0003)));
    }
}
