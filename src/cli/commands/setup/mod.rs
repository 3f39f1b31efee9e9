//! `quorate setup`: writes and installs the files of an ensemble on plain machines.
//!
//! Invariants:
//! * no command uses the network, starts or stops a server, or changes data;
//! * the authorities' keys stay in the administrator's folder, and a member's keys in that of its machine.
//!
//! See also: the same ensemble on one machine (`local`).

mod args;
mod commands;
mod context;
mod credentials;
mod files;
mod folders;
mod install;
mod installed_files;
mod roster;
mod settings;

pub use args::SetupArgs;
pub use commands::{run, shell_word};
pub use context::{CONTEXTS, read_context};
pub use credentials::Credentials;
pub use settings::{production_settings, security_settings};
