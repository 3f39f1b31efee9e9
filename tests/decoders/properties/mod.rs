//! Properties that hold for every decoder with any input.
//!
//! The fuzzer (`tests/decoders`) searches for inputs that violate them. The tests in `it` check every input of the
//! corpus.

mod config;
mod frames;
mod log;
mod notifications;
mod packets;
mod recovery;
mod requests;
mod snapshot;
mod txns;

/// A decoder and its property.
pub struct Decoder {
    /// The directory of its corpus.
    pub name: &'static str,
    /// Panics if a property does not hold for the input.
    pub check_input: fn(&[u8]),
}

/// The body of the snapshot of an empty disk: no sessions, no ACLs, and the end mark.
const EMPTY_BODY: &[u8] = b"\0\0\0\0\0\0\0\0\0\0\0\x01/";

/// Every decoder.
pub const DECODERS: &[Decoder] = &[
    Decoder { name: "frames", check_input: frames::check_input },
    Decoder { name: "requests", check_input: requests::check_input },
    Decoder { name: "packets", check_input: packets::check_input },
    Decoder { name: "notifications", check_input: notifications::check_input },
    Decoder { name: "txns", check_input: txns::check_input },
    Decoder { name: "log", check_input: log::check_input },
    Decoder { name: "snapshot", check_input: snapshot::check_input },
    Decoder { name: "recovery", check_input: recovery::check_input },
    Decoder { name: "config", check_input: config::check_input },
];
