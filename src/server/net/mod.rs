//! The ports of a server, one folder each: clients, quorum, election, admin.
//!
//! In: bytes, and packets and replies of the event loop. Out: events into the event loop's inbox, and bytes.
//!
//! Invariants:
//! * invalid bytes close only their own connection, after one log line and in bounded memory;
//! * nothing here makes the event loop wait: a full queue closes its connection;
//! * a module uses only those above it in the list below.
//!
//! See also: handling events (`replica`), performing effects (`server`).

pub mod active;
pub mod incoming;
pub mod stream;

pub mod quorum_auth;
pub mod tls;

pub mod resolver;

pub mod dial;
pub mod workers;

pub mod peer_monitor;

pub mod election;
pub mod quorum;

pub mod client;

pub mod admin;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex, even if a thread has panicked while it held the lock: none of them leaves a value half changed.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
