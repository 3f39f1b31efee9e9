//! Clients of the client port, for tools and for servers: sessions, four-letter words, TLS and SASL.
//!
//! Invariants:
//! * it works with every server that speaks ZooKeeper's client protocol.

#![deny(clippy::print_stdout, clippy::print_stderr)]

pub mod connect_string;
pub mod connection;
pub mod diagnosis;
pub mod handshake;
pub mod session_tunnel;
pub mod transport;
pub mod words;
