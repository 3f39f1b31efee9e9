//! The parts of the spec for the servers' settings and logs.
//!
//! Invariants:
//! * a setting of ZooKeeper has the unit from ZooKeeper's documentation.
//!
//! See also: the text of the `zoo.cfg` (`render::config`).

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Settings of the servers, named as in ZooKeeper's documentation where ZooKeeper has them.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ConfigSpec {
    /// Length of a tick in milliseconds.
    #[schemars(range(min = 100, max = 60_000))]
    pub tick_time: i32,
    /// Ticks within which a member must connect to the leader and sync with it.
    #[schemars(range(min = 1, max = 1000))]
    pub init_limit: i32,
    /// Ticks without a message after which a member counts as lost.
    #[schemars(range(min = 1, max = 1000))]
    pub sync_limit: i32,
    /// Minimum session timeout, in milliseconds. Default: two ticks.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub min_session_timeout: Option<i32>,
    /// Maximum session timeout, in milliseconds. Default: twenty ticks.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub max_session_timeout: Option<i32>,
    /// Maximum number of connections from one client address to one member; 0 for no limit. Default: 60.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub max_client_connections: Option<i32>,
    /// Maximum number of client connections to one member; 0 for no limit. Default: 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub max_total_connections: Option<i32>,
    /// Minimum number of transactions between two snapshots. Default: 100000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 2))]
    pub snapshot_every_transactions: Option<i32>,
    /// Number of snapshots that a purge keeps. Default: 3.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 3, max = 1000))]
    pub snapshot_retain_count: Option<i32>,
    /// Interval between purges of old snapshots and logs, in whole hours; 0h disables them. Default: 1h.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^[0-9]{1,4}h$"))]
    pub purge_interval: Option<String>,
    /// History that a purge keeps for `quorate history` and `quorate undo`. Default: a day, while the volume has room.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history: Option<HistorySpec>,
    /// Give ClickHouse the extensions of ClickHouse Keeper. Default: false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clickhouse: Option<bool>,
    /// Refuse writes that enlarge the tree once it fills its share of the memory limit.
    /// Default: true, but false for ensembles that an operator before 0.3 created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refuse_growth: Option<bool>,
    /// Enabled four-letter words; * for all. Default: srvr, mntr, ruok.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), inner(regex(pattern = r"^([a-z]{4}|\*)$")))]
    pub four_letter_words: Option<Vec<String>>,
    /// Additional settings for zoo.cfg. Keys managed by the operator are rejected, and all keys that start
    /// with quorate. or admin.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(
        extend("maxProperties" = 64),
        extend("additionalProperties" = {"type": "string", "maxLength": 1024, "pattern": "^[^\\r\\n]*$"})
    )]
    pub additional: BTreeMap<String, String>,
}

/// The history that a purge keeps.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HistorySpec {
    /// How far back the history reaches, in minutes, hours or days: 90m, 24h, 7d.
    #[schemars(regex(pattern = "^[0-9]{1,4}[mhd]$"))]
    pub time: String,
    /// Maximum space on each member for the files that are kept only for this, in MiB. Default: 1024.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub max_size_mebibytes: Option<i32>,
}

/// Format and level of the servers' logs.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LoggingSpec {
    /// Minimum severity of log lines. Default: info.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub level: Option<LogLevel>,
    /// Format of log lines. Default: json.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub format: Option<LogFormat>,
}

/// The minimum severity of log lines. Default: info.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum LogLevel {
    /// Every message.
    Trace,
    /// Every decision.
    Debug,
    /// Changes of role and membership, start and stop.
    Info,
    /// Unexpected events that do not interrupt the service.
    Warn,
    /// Problems that require an administrator.
    Error,
}

/// The format of log lines. Default: json.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// One JSON object per line.
    Json,
    /// Plain text for human readers.
    Text,
}

impl Default for ConfigSpec {
    fn default() -> Self {
        ConfigSpec {
            tick_time: 2000,
            init_limit: 10,
            sync_limit: 5,
            min_session_timeout: None,
            max_session_timeout: None,
            max_client_connections: None,
            max_total_connections: None,
            snapshot_every_transactions: None,
            snapshot_retain_count: None,
            purge_interval: None,
            history: None,
            clickhouse: None,
            refuse_growth: None,
            four_letter_words: None,
            additional: BTreeMap::new(),
        }
    }
}
