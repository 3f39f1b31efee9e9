//! Quorate: a coordination service that is ZooKeeper to every client and to every server.
//!
//! This library has no stable API. Its hidden modules are the crates in `src`, re-exported for the program and its tests;
//! `docs/internals/architecture.md` describes them.

#[doc(hidden)]
pub use quorate_base as base;
#[doc(hidden)]
pub use quorate_cli as cli;
#[doc(hidden)]
pub use quorate_core::{proto, replica, session, tree, watch};
#[cfg(feature = "operator")]
#[doc(hidden)]
pub use quorate_operator as operator;
#[doc(hidden)]
pub use quorate_security as security;
#[doc(hidden)]
pub use quorate_server::{self as server, config, net};
#[doc(hidden)]
pub use quorate_storage as storage;
#[doc(hidden)]
pub use quorate_zab as zab;
