//! `quorate setup`: writes and installs the files of an ensemble on plain machines.
//!
//! Invariants:
//! * only `deploy` and its `agent` reach other machines, change data, or start or stop a server;
//! * the authorities' keys stay in the administrator's folder, and a member's keys in that of its machine.
//!
//! See also: the same ensemble on one machine (`local`).

mod agent;
mod args;
mod backups;
mod certificates;
mod changes;
mod commands;
mod context;
mod credentials;
mod deploy;
mod deploy_script;
mod files;
mod folders;
mod history;
mod install;
mod installed_files;
mod member_dirs;
mod merge;
mod next_steps;
mod removed_machine;
mod roster;
mod rotations;
mod settings;
mod standbys;

pub use args::{SetupArgs, parse_host};
pub use commands::run;
pub use context::{CONTEXTS, hosts_behind, installed_ensemble, read_context};
pub use credentials::Credentials;
pub use deploy::{DeployArgs, run as deploy};
pub use settings::CONFIG_DIR;
pub use settings::{AuditLog, add_basic_settings, add_production_settings, add_security_settings};
