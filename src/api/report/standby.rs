//! What a standby reports about itself, and about the ensemble that it follows.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize, Serializer};
use serde_json::json;

use crate::reason::ReasonCode;

/// The two ensembles of a standby.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StandbyMembership {
    /// The `server.N` lines of the standbys.
    pub content: String,
    /// The client ports of their source.
    pub source_clients: Vec<String>,
}

/// What a server knows about the ensemble that it follows or has followed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SourceReport {
    /// Whether the server is in sync with that ensemble. It serves only if a majority of the members is.
    pub is_connected: bool,
    /// Number of txns that the server lacks.
    pub lag: u64,
    /// Time since it last had all of them; `None` if it has not had them since its start.
    pub age_seconds: Option<u64>,
    /// Why it cannot connect to each member, or why it has stopped following.
    pub errors: Vec<String>,
    /// The kind of those errors; `None` without any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<ReasonCode>,
    /// One sentence for each setting that differs.
    pub differences: Vec<String>,
    /// After the promotion: the number of client connections there.
    #[serde(skip_serializing)]
    pub clients: Option<u64>,
    /// After the promotion: its servers that lead an ensemble of their own.
    #[serde(skip_serializing)]
    pub leaders: Vec<String>,
    /// After the promotion: its servers that run, but do not report their connections.
    #[serde(skip_serializing)]
    pub uncounted: Vec<String>,
}

/// The reply to the command `standby`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct StandbyReport {
    pub id: i64,
    pub phase: StandbyPhase,
    /// Whether it has left its source without an exchange of members.
    pub has_left: bool,
    /// Whether it is in sync with its source.
    pub is_connected: bool,
    pub is_serving: bool,
    /// Whether its disk has every txn that it has stored.
    #[serde(rename = "is_whole")]
    pub is_complete: bool,
    pub last_zxid: i64,
    /// The last proposal that the source has announced to it.
    pub last_proposed: i64,
    /// Time since it last had every txn of the source; `None` if it has not had them since its start.
    pub age_ms: Option<u64>,
    /// The `server.N` lines of the new ensemble; none for a standalone server.
    pub future_members: Vec<String>,
    /// The ids of those with a vote.
    pub future_voters: BTreeSet<i64>,
    pub client_port: Option<u16>,
    pub secure_client_port: Option<u16>,
    /// The client ports of the source.
    pub source_clients: Vec<String>,
    /// Whether it has `skipACL=yes`.
    pub skips_acls: bool,
    /// Whether it refuses anonymous clients, and accepts those with any user of the scheme `digest`.
    pub requires_digest: bool,
    /// Why it does not serve, with the remedy; `None` if it does.
    pub reason: Option<String>,
    /// Why its settings allow no exchange of members; `None` if they do.
    pub no_exchange: Option<String>,
    /// Its settings that differ from those of the source.
    pub differences: Vec<String>,
    /// Sessions whose clients are connected to this standby.
    pub sessions_here: BTreeSet<i64>,
    /// All other sessions of the source.
    pub sessions_elsewhere: BTreeSet<i64>,
}

impl StandbyReport {
    pub fn has_data(&self) -> bool {
        self.last_zxid > 0
    }

    pub fn has_complete_disk(&self) -> bool {
        self.has_data() && self.is_complete
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StandbyPhase {
    #[default]
    Following,
    /// It has joined the source for an exchange of members.
    Joined,
    Promoted,
}

/// Writes only the fields that have a meaning: some do only after the promotion, and the others only before it.
pub(super) fn serialize_source<S: Serializer>(
    source: &Option<SourceReport>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    match source {
        Some(SourceReport { clients: Some(clients), leaders, uncounted, .. }) => {
            json!({"clients": clients, "leaders": leaders, "uncounted": uncounted}).serialize(serializer)
        }
        Some(_) | None => source.serialize(serializer),
    }
}
