//! The commands for scripts: `quorate lock`, `elect`, `barrier`, `queue`, `group` and `config`.
//!
//! Invariants:
//! * a command that runs under a guard never outlives the guard's session, nor this process;
//! * the statuses of this program's own failures are those that `timeout` and shells use, which commands rarely have.
//!
//! See also: the recipes themselves (`quorate_recipes`).

pub mod barrier;
mod child;
pub mod config;
mod context;
mod descendants;
pub mod group;
mod job;
pub mod lock;
pub mod queue;
pub mod reaper;
mod session;
mod terminal;

pub use context::ServerArgs;
