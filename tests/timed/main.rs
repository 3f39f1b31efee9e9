//! Tests that depend on speed: benchmarks, floods, and limits on time.
//!
//! `cargo test --release --test timed` runs them. They need an otherwise idle machine.
//!
//! Invariants:
//! * the servers have the program's default for a silent leader;
//! * at most one test per core runs at a time (`testkit::slots`).
//!
//! See also: the results and the order of the same features (`tests/it`).
#![allow(clippy::unwrap_used)] // the location of a panic shows what went wrong

mod bench;
mod recipes;
mod servers;
mod storms;
#[path = "../testkit/mod.rs"]
mod testkit;
mod tls;
mod tools;
