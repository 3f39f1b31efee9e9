//! The client port: one task for each connection, four-letter words, the audit log.
//!
//! In: connections of clients, and replies of the event loop. Out: events for the event loop, bytes for clients.
//!
//! The path of a request: `accept` → `connection`, which splits the input into frames (`frames`), decodes them
//! (`replica::conn`) and throttles them (`request_throttler`) → the event loop's inbox. The path of a reply: `port` →
//! `mailbox` → `connection`.
//!
//! Invariants:
//! * a client that does not read its replies, or sends more than can be served, costs bounded memory and is throttled;
//! * all replies of one wake-up of a connection are sent by one write.
//!
//! See also: executing requests (`replica`).

pub mod accept;
mod barred_sessions;
mod connection;
mod cork;
pub mod ensemble_proxy;
mod frame_writer;
mod frames;
mod logins;
mod mailbox;

pub mod audit;
pub mod connection_lists;
pub mod connection_stats;
pub mod entry;
pub mod four_letter;
pub mod member_rotation;
pub mod port;
pub mod traffic;
