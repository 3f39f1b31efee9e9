//! What goes on inside an ensemble: its traffic, its sessions, and the past of its tree.
//!
//! A server reports only on itself, on its admin port. `Members` queries all servers, and combines their replies.

mod close_sessions;
mod members;
mod traffic;

pub use members::{TrafficMeter, is_unknown_command};
pub use traffic::{Grouping, SortKey, Traffic, TrafficRow, View};
