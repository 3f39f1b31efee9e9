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

pub mod arguments;
pub mod commands;
pub mod connection;
mod program;
mod runtime;
mod stop_signals;
pub mod terminal;

pub use program::{main, program};

/// The exit status after Ctrl-C.
const INTERRUPTED: u8 = 130;
