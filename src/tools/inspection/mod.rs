//! What goes on inside an ensemble: its traffic, its sessions, and the past of its tree.
//!
//! A server reports only on itself, on its admin port. `Members` queries all servers, and combines their replies.
//! The past is read from a server's files by the same code, whether it runs or not.

#[cfg(feature = "network")]
mod close_sessions;
mod gap;
mod history;
#[cfg(feature = "network")]
mod members;
mod moment;
mod past_tree;
mod session;
mod time_search;
mod traffic;

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

pub use gap::Gap;
pub use history::{Change, History, HistoryQuery, LocalHistory, Reach};
#[cfg(feature = "network")]
pub use members::{Members, Replies, TrafficMeter, is_unknown_command};
pub use moment::Moment;
pub use past_tree::{PastTree, TreeRecipe};
pub use session::{Client, Session, SessionLog, SessionRecord};
pub use traffic::{
    ClientTraffic, Counts, Grouping, SLOWEST_MAX, SlowRequest, SortKey, Traffic, TrafficRow, TrafficSample,
    View,
};

/// Maximum number of sessions that one request closes. Each takes three of the server's file descriptors.
pub const CLOSED_PER_REQUEST: usize = 16;

/// Encodes a value for the query of a URL.
pub fn encode_parameter(value: &str) -> String {
    utf8_percent_encode(value, NON_ALPHANUMERIC).to_string()
}

pub fn decode_parameter(value: &str) -> String {
    percent_decode_str(value).decode_utf8_lossy().into_owned()
}

/// Returns the part of `path` after `ancestor`, which is empty or begins with a slash; `None` if `path` is elsewhere.
pub fn path_below<'a>(path: &'a [u8], ancestor: &str) -> Option<&'a [u8]> {
    let rest = path.strip_prefix(ancestor.trim_end_matches('/').as_bytes())?;
    matches!(rest, [] | [b'/', ..]).then_some(rest)
}

/// Ids and zxids as hexadecimal strings, since JavaScript and jq round numbers of 64 bits.
mod hex {
    use serde::{Deserialize as _, Deserializer, Serializer, de::Error as _};

    pub fn serialize<S: Serializer>(number: &i64, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{number:#x}"))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i64, D::Error> {
        parse(&String::deserialize(deserializer)?)
            .ok_or_else(|| D::Error::custom("expected 0x and hex digits"))
    }

    pub fn parse(text: &str) -> Option<i64> {
        u64::from_str_radix(text.strip_prefix("0x")?, 16).ok().map(u64::cast_signed)
    }
}

pub use hex::parse as parse_id;
