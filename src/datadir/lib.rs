//! What the data directory of a server holds: its tree, the past of that tree, its sessions and its membership. Servers and
//! tools read it with the same code.
//!
//! Invariants:
//! * only `member_disk` changes the snapshots, logs and state of a server, and only of one that does not run.
//!
//! See also: the formats of the files (`storage`), the procedures that use them (`tools`).

#![deny(clippy::print_stdout, clippy::print_stderr)]

pub mod member_disk;
pub mod past;
pub mod session_log;
pub mod snapshot;
