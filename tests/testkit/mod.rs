//! What the Rust tests share: server processes, ensembles, certificates, a raw client, writers, and polling.
//!
//! Each test target includes this module by its path, since Cargo tells only test targets where the program is.
#![allow(dead_code)] // no target uses all of it
#![allow(clippy::unwrap_used)] // the location of a panic shows what went wrong

pub mod client;
pub mod ensemble;
pub mod files;
pub mod keys;
pub mod learners;
pub mod load;
pub mod mistakes;
pub mod needs;
pub mod process;
pub mod proxy;
pub mod script;
pub mod slots;
pub mod tier;
pub mod wait;

/// Whether this is the target `it`, which must pass on a busy machine. The others have the machine to themselves.
const MAY_BE_BUSY: bool = matches!(env!("CARGO_CRATE_NAME").as_bytes(), b"it");
