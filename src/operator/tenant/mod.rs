//! The controller of `CoordinationTenant`s: gives each one an entry in its ensemble, a login and a Secret.
//!
//! In: tenants, their ensemble, its members' lists of entries and logins. Out: entries, Secrets, finalizers, statuses.
//!
//! Invariants:
//! * all tenants of an ensemble are reconciled together, since their paths and quotas depend on each other;
//! * observe → plan → apply; the plan is a pure function, and empty if nothing changed.
//!
//! See also: `docs/internals/tenants.md`.

mod admission;
mod apply;
mod controller;
mod listing;
mod logins;
pub(crate) mod metrics;
mod moves;
mod observe;
mod old_ensemble;
mod plan;
mod policy_warning;
mod rotation;
mod secrets;
mod state;
mod status;
mod usage;

#[cfg(test)]
mod tests;

pub use controller::run;
