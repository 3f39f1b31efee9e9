//! The admin port and the metrics port: probes, reports, ZooKeeper's commands, settings that change.
//!
//! Invariants:
//! * a probe has no side effect and needs no other server;
//! * a request that changes something, or shows what ACLs may hide, needs a credential.
//!
//! See also: the numbers (`metrics`), how the event loop replies (`status_report`).

mod access;
pub mod commands;
pub mod health;
mod http;
mod http_body;
mod probes;
pub mod runtime_config;
mod tenants;
mod token;

pub use access::AdminScope;
pub use http::{AdminContext, DiskInfo, HttpPort, HttpTimeouts, listen};
pub use token::AdminToken;
