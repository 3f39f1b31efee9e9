//! The election port: one connection for each pair of servers, opened by the larger id.
//!
//! Invariants:
//! * a newer notification to a server replaces a queued one; the last one is sent again on a new connection;
//! * connecting never delays anything else, and a connection without an initial message is closed after a timeout;
//! * a server with a configured address is dialed there, whatever address it sent.
//!
//! See also: the election (`zab::election`), the layout of notifications (`zab::vote`).

mod connections;
mod link;
#[cfg(test)]
mod tests;
mod transport;

pub use transport::{ElectionSettings, ElectionTransport};

/// The start of the error about a peer with a larger id that accepts connections, but opens none.
pub const NO_DIAL_BACK: &str = "does not connect back";
