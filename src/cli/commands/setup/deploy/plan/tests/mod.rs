//! The plans for each job, also with an interruption at every step, and with hosts that are unreachable.

mod jobs;
mod world;
