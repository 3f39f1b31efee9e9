//! Scheduled backups on machines: the schedule in the folders, its timer, and the job that the timer starts.
//!
//! Invariants:
//! * every member has the timer, and saves only if the destination lacks a good backup of the current period;
//! * only `quorate snapshot save --keep` deletes backups;
//! * the job's variables are secret: they are in no argument, label, unit or report.
//!
//! See also: what the server reads (`quorate_api::backup_schedule`).

pub mod installation;
pub mod job;
pub mod schedule;
pub mod timer;
pub mod variables;
