//! What a server reports about its clients: their sessions and their traffic.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Maximum number of sessions that one request closes. Each takes three of the server's file descriptors.
pub const CLOSED_PER_REQUEST: usize = 16;
/// Number of slowest requests that a server reports.
pub const SLOWEST_MAX: usize = 10;

/// The client of a connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Client {
    #[serde(with = "hex")]
    pub session: i64,
    /// `host:port`.
    pub address: String,
    /// The names under which it has authenticated, such as `digest:alice`.
    pub users: Vec<String>,
}

/// An open session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    #[serde(with = "hex")]
    pub id: i64,
    /// `host:port` of its connection, or else of its last known one; empty if none is known.
    pub address: String,
    pub users: Vec<String>,
    /// The id of the server to which it is connected; [`Session::NO_MEMBER`] if that is none of those that were asked.
    pub member: String,
    pub timeout_ms: u64,
    /// When it connected to that server, in ms since 1970.
    pub connected_ms: Option<i64>,
    /// Number of requests on this connection.
    pub requests: u64,
    pub ephemerals: u64,
    /// Number of watches on this connection; `None` without a connection.
    pub watches: Option<u64>,
    /// Whether the end of a rotation of its password would close its connection.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub old_password: bool,
}

impl Session {
    pub const NO_MEMBER: &str = "none";
}

/// A client that has connected or authenticated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionRecord {
    /// In ms since 1970.
    pub time_ms: i64,
    #[serde(flatten)]
    pub client: Client,
}

/// Numbers of requests and events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    pub reads: u64,
    pub writes: u64,
    /// Size of the requests, their replies and the events.
    pub bytes: u64,
    pub events: u64,
    pub errors: u64,
    /// The longest time from a request to its reply.
    pub slowest_micros: u64,
}

impl Counts {
    #[inline]
    pub fn add(&mut self, other: &Counts) {
        self.reads += other.reads;
        self.writes += other.writes;
        self.bytes += other.bytes;
        self.events += other.events;
        self.errors += other.errors;
        self.slowest_micros = self.slowest_micros.max(other.slowest_micros);
    }
}

/// The traffic of one connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientTraffic {
    #[serde(flatten)]
    pub client: Client,
    /// By the node that was asked for, or its child. The empty path has the rest: further children, and requests without a path.
    pub paths: BTreeMap<String, Counts>,
    /// Number of its watches on any path at the end of the sample.
    pub watches: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlowRequest {
    pub micros: u64,
    pub operation: String,
    pub path: String,
    #[serde(flatten)]
    pub client: Client,
}

/// The traffic of one server at and below a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficSample {
    pub interval_ms: u64,
    pub clients: Vec<ClientTraffic>,
    /// Slowest first.
    pub slowest: Vec<SlowRequest>,
}

/// Returns the part of `path` after `ancestor`, which is empty or begins with a slash; `None` if `path` is elsewhere.
pub fn path_below<'a>(path: &'a [u8], ancestor: &str) -> Option<&'a [u8]> {
    let rest = path.strip_prefix(ancestor.trim_end_matches('/').as_bytes())?;
    matches!(rest, [] | [b'/', ..]).then_some(rest)
}

/// Parses an id or a zxid with `0x`.
pub fn parse_id(text: &str) -> Option<i64> {
    u64::from_str_radix(text.strip_prefix("0x")?, 16).ok().map(u64::cast_signed)
}

/// Ids and zxids as hexadecimal strings, since JavaScript and jq round numbers of 64 bits.
pub mod hex {
    use serde::{Deserialize as _, Deserializer, Serializer, de::Error as _};

    pub fn serialize<S: Serializer>(number: &i64, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{number:#x}"))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i64, D::Error> {
        super::parse_id(&String::deserialize(deserializer)?)
            .ok_or_else(|| D::Error::custom("expected 0x and hex digits"))
    }
}
