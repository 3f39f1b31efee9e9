//! The quorum port: links between a leader and its learners, packets in order.
//!
//! In: packets and snapshots to send, links to open and close. Out: links and packets as events.
//!
//! Invariants:
//! * packets of a link leave and arrive in order and without a gap, or the link is reported down;
//! * a link that is idle for too long, sends garbage, or reads too slowly is closed, with one log line.
//!
//! See also: handling packets (`zab`), their bytes (`zab::codec`).

mod link;
pub mod link_stats;
mod outbox;
mod port;

pub use link::LinkFault;
pub use outbox::Outbox;
pub use port::{QuorumSettings, QuorumTransport, SendQueueLimits, SourcePorts};
