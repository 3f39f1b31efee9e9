//! What the Rust tests share: server processes, ensembles, certificates, a raw client, and writers.
//!
//! Each test target includes this module by its path, since Cargo tells only test targets where the program is.
#![allow(dead_code)] // no target uses all of it
#![allow(clippy::unwrap_used)] // the location of a panic shows what went wrong

pub mod client;
pub mod ensemble;
pub mod files;
pub mod keys;
pub mod load;
pub mod needs;
pub mod process;
pub mod slots;
pub mod tier;
