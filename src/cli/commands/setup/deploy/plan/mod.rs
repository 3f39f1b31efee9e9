//! Decides what a deployment does next: a pure function of the goal and the facts.
//!
//! The caller takes the first step once it has no [`obstacle`], and then plans again with new facts. So a run that was
//! interrupted needs no log.
//!
//! Invariants:
//! * while a chosen machine cannot be used, or has failed a check, only revocations proceed;
//! * a member that serves is restarted only while all voters serve, and while this run has the lock of every machine;
//! * the change of one running member is proved before the next one is made;
//! * a stopped member is started only on request, on the first day, or by the restore that has stopped it;
//! * an empty plan without `unfinished` work means that the machines are as wanted.

mod gate;
mod members;
mod planner;
mod programs;
mod restore;
mod settings;
#[cfg(test)]
mod tests;

pub use gate::{interrupts_service, obstacle, undo_obstacle};
pub use planner::{Plan, plan};
pub use restore::common_epoch;
pub use settings::is_first_day;

use planner::Planner;
