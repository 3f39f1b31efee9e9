//! The extensions of ClickHouse Keeper: which connections get them, and their feature flags.
//!
//! Invariants:
//! * they are offered only while this server and every server between it and the leader can serve them. ClickHouse reads
//!   the flags once, and its connection ends with that leader;
//! * a standby offers none: its connections survive the promotion, which changes their leader;
//! * the leader turns each write into a multi of ZooKeeper's own operations, so logs and other members see nothing new.
//!
//! See also: the requests (`proto::keeper`), a connection's dialect (`conn::keeper`), preparing writes (`prepare::keeper`).

pub(super) mod read;
pub(super) mod reply;

use bytes::Bytes;

use super::machine::Replica;
use super::prepare::Switch;
use crate::proto::keeper::KeeperCheck;
use crate::proto::{ErrorCode, Stat};
use quorate_zab::effects::ServerState;

/// The node whose data tells ClickHouse which extensions it may use.
pub const FLAGS_PATH: &str = "/keeper/feature_flags";
/// The flags 0 to 14, from the highest bit on. The form of the request behind flag 15 is not known.
const FLAGS: u16 = 0xfffe;
/// Flag 12.
const CREATE_TTL: u16 = 0x8000 >> 12;

/// `quorate.clickhouse`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeeperSettings {
    /// `jute.maxbuffer`: the limit of a request, and of the txn that it becomes.
    pub request_bytes_max: u32,
}

/// What a connection tells a client that asks for the extensions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeeperOffer {
    flags: u16,
    request_bytes_max: u32,
}

impl KeeperOffer {
    /// Returns the data of a node in which Keeper describes itself; `None` for other paths.
    pub(super) fn setting(self, path: &str) -> Option<Bytes> {
        match path {
            FLAGS_PATH => Some(Bytes::copy_from_slice(&self.flags.to_be_bytes())),
            "/keeper/max_request_size" => Some(self.request_bytes_max.to_string().into()),
            _ => None,
        }
    }
}

impl Replica {
    /// Returns what this server can offer its clients and its learners now.
    pub(super) fn keeper_offer(&self) -> Option<KeeperOffer> {
        let KeeperSettings { request_bytes_max } = self.settings.keeper?;
        let is_possible = match self.zab.status() {
            ServerState::Discovering | ServerState::Leading(_) | ServerState::Standalone => true,
            ServerState::Following(_, epoch) | ServerState::Observing(_, epoch) => {
                self.keeper_epoch == Some(epoch)
            }
            ServerState::Looking | ServerState::Joining(_) => false,
        };
        let flags = if self.settings.ttl_nodes == Switch::On { FLAGS } else { FLAGS & !CREATE_TTL };
        (is_possible && !self.zab.is_following()).then_some(KeeperOffer { flags, request_bytes_max })
    }
}

impl KeeperCheck {
    /// Checks the stat of the node, which is `None` if there is no node.
    pub(super) fn verify(&self, found: Option<Stat>) -> Result<(), ErrorCode> {
        let has_version = found.is_some_and(|found| self.version == -1 || self.version == found.version);
        let Some(expected) = &self.stat else {
            return if has_version { Err(ErrorCode::NodeExists) } else { Ok(()) };
        };

        let mut pairs = fields(expected).into_iter().zip(fields(&found.ok_or(ErrorCode::NoNode)?));
        match has_version && pairs.all(|(expected, found)| expected == -1 || expected == found) {
            true => Ok(()),
            false => Err(ErrorCode::BadVersion),
        }
    }
}

fn fields(stat: &Stat) -> [i64; 11] {
    [
        stat.czxid.0,
        stat.mzxid.0,
        stat.ctime,
        stat.mtime,
        stat.version.into(),
        stat.cversion.into(),
        stat.aversion.into(),
        stat.ephemeral_owner,
        stat.data_length.into(),
        stat.num_children.into(),
        stat.pzxid.0,
    ]
}
