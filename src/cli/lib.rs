//! The subcommands of the one binary.
//!
//! In: arguments. Out: an exit code.
//!
//! Invariants:
//! * each subcommand has one place for its flags.
//!
//! See also: the settings of a server (`server::config`).

// `println!` panics if it cannot write; `output` does not.
#![deny(clippy::print_stdout)]

/// Replaces the standard macro in this crate, since that panics if standard error is a closed pipe.
macro_rules! eprint {
    ($($text:tt)*) => {{
        let _ = std::io::Write::write_fmt(&mut std::io::stderr(), format_args!($($text)*));
    }};
}

/// The same with a line break.
macro_rules! eprintln {
    () => { eprint!("\n") };
    ($($line:tt)*) => { eprint!("{}\n", format_args!($($line)*)) };
}

mod activity;
mod admin_target;
pub mod bench;
mod command_groups;
pub mod command_line;
mod completion;
pub mod confirm;
pub mod connection;
mod console;
mod context;
pub mod data_dirs;
mod help_layout;
mod history;
#[cfg(feature = "operator")]
pub mod kubernetes;
pub mod local;
pub mod log;
pub mod log_repair;
pub mod manual;
pub mod members;
pub mod output;
pub mod password;
mod program;
pub mod promote;
mod recipes;
pub mod recover;
mod result_output;
mod runtime;
mod sessions;
mod setup;
pub mod shell;
pub mod sidecar;
pub mod snapshot;
pub mod snapshot_diff;
pub mod status;
mod stop_signals;
mod stopped_server;
mod tenant;
pub mod time;
mod top;
mod transcript;
mod undo;

pub use program::{main, program};
pub use quorate_admin::subtree;
pub use quorate_client::connect_string;

/// The exit status after Ctrl-C.
const INTERRUPTED: u8 = 130;
