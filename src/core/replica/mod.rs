//! One whole server without its I/O.
//!
//! In: [`Event`]s and the time. Out: [`Effect`]s. For each client there is a [`ConnectionCore`]: frames in, bytes out.
//!
//! Invariants:
//! * no clock, file, socket or task: one seed and one list of events give one run;
//! * replies and watch events of one client show one history that only moves forward.
//!
//! See also: sockets (`net`), files (`storage`), performing effects (`server`).

mod clients;
mod close_reason;
pub mod conn;
mod deliver;
pub mod event;
mod install;
mod invariants;
pub mod keeper;
mod limits;
mod machine;
pub mod membership;
mod outstanding_changes;
pub mod prepare;
pub mod read;
pub mod reports;
mod restore;
mod resume;
mod roles;
mod service;
mod sessions;
pub mod settings;
mod snapshot_scheduler;

pub use close_reason::CloseReason;
pub use conn::ConnectionCore;
pub use conn::context::{ClientSettings, MultiReadLimits, ServerContext};
pub use conn::sasl::Sasl;
pub use event::{Admission, CloseMode, ConnectionMessage, Effect, Event, PauseChange};
pub use limits::memory::{MemoryPolicy, MemoryStatus};
pub use machine::Replica;
pub use quorate_base::LogState;
pub use quorate_base::memory::tree_limit_bytes;
pub use reports::inspect::{ReplicaStatus, ReplicaSummary};
pub use restore::RestoreError;
pub use sessions::lease::{ServerLease, SessionLease};
pub use sessions::relays::{RELAY_WAIT, Relays};
pub use settings::{MemorySettings, Reaping, RecoverError, RuntimeSettings, Settings};
pub use snapshot_scheduler::SnapshotPolicy;

#[cfg(test)]
mod tests;
