//! One whole server without its I/O.
//!
//! In: [`Event`]s and the time. Out: [`Effect`]s. For each client there is a [`ConnectionCore`]: frames in, bytes out.
//!
//! Invariants:
//! * no clock, file, socket or task: one seed and one list of events give one run;
//! * replies and watch events of one client show one history that only moves forward.
//!
//! See also: sockets (`net`), files (`storage`), performing effects (`server`).

mod claims;
mod client_requests;
mod client_sessions;
mod clients;
pub mod conn;
mod deliver;
pub mod event;
mod fenced_writes;
mod forwarding;
mod guests;
pub mod inspect;
mod install;
mod invariants;
pub mod keeper;
mod lead;
mod learn;
mod lease;
mod lock_writes;
mod machine;
pub mod membership;
mod memory;
pub mod meters;
pub mod namespace_stats;
mod op_counts;
mod outstanding_changes;
mod pause;
pub mod prepare;
mod promotion;
pub mod read;
mod reap;
mod restore;
mod role;
mod session_closes;
pub mod settings;
mod snapshot_scheduler;
mod source_check;
mod space;
mod tenant_reports;
mod transfer;

pub use conn::ConnectionCore;
pub use conn::context::{ClientSettings, MultiReadLimits, ServerContext};
pub use conn::sasl::Sasl;
pub use event::{CloseMode, ConnectionMessage, Effect, Event, PauseChange};
pub use inspect::{ReplicaStatus, ReplicaSummary};
pub use lease::{ServerLease, SessionLease};
pub use machine::Replica;
pub use memory::{MemoryPolicy, MemoryStatus};
pub use quorate_base::memory::tree_limit_bytes;
pub use restore::RestoreError;
pub use settings::{Reaping, RecoverError, RuntimeSettings, Settings};
pub use snapshot_scheduler::{LogState, SnapshotPolicy};

#[cfg(test)]
mod tests;
