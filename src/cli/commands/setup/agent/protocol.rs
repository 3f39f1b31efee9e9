//! The messages between `quorate deploy` and its agent on a machine. Each is a line of JSON.
//!
//! Invariants:
//! * both ends have the same [`VERSION`], so no message needs to stay readable for another release;
//! * the records that an agent leaves on its machine are read by later ones, and keep their keys.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_base::Millis;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// What `quorate setup service protocol` prints.
pub const VERSION: &str = concat!("deploy-1-", env!("CARGO_PKG_VERSION"));
/// Begins each line of the agent. A login shell may print others.
pub const MARK: &str = "@quorate:";
/// The error of an agent that finds another one.
pub const BUSY: &str = "another `quorate deploy` is at work on this machine";
/// Interval of the empty lines with which the administrator's machine shows that it is still there.
pub const HEARTBEAT: Duration = Duration::from_secs(5);

/// An order for the agent. A `size` announces that so many bytes follow the line.
#[derive(Debug, Deserialize, Serialize)]
pub enum Request {
    /// Receives the machine's folder, in Base64. The `finishing` applications keep their old passwords until `Revoke`.
    Stage {
        files: BTreeMap<String, String>,
        finishing: BTreeSet<String>,
    },
    /// Receives the program to install, or without a `size` takes the agent's own. Fails if it does not run here.
    Offer {
        size: Option<u64>,
    },
    /// Replies with the size of the installed program, and then sends it.
    SendProgram,
    /// Replies with a [`MachineReport`].
    Report,
    /// Fails unless the running server could restart with the staged folder, and with the offered program.
    Check,
    /// Listens on these ports until the next `Listen`.
    Listen {
        ports: Vec<u16>,
    },
    /// Replies with the addresses that accept no connection from here, as [`ClosedPort`]s.
    Dial {
        addresses: Vec<String>,
    },
    /// Installs logins, and adds trust.
    InstallLogins,
    /// Installs the program and the settings of a server that does not run.
    Install,
    /// Installs them for a running server, and reloads it. Its previous files stay until `Keep` or `Undo`.
    Reload(Baseline),
    /// The same, with a restart.
    Restart(Baseline),
    Keep,
    Undo,
    /// Removes old passwords and authorities.
    Revoke,
    Start,
    /// Stops and disables the server, if it is this member of this ensemble.
    Retire {
        ensemble: String,
        id: u8,
    },
    Restore(RestoreRequest),
}

/// The steps of a restore, in their order.
#[derive(Debug, Deserialize, Serialize)]
pub enum RestoreRequest {
    /// Receives the backup. Fails unless the data directory has room for a snapshot of `tree_bytes`.
    Receive {
        tree_bytes: u64,
        name: String,
        size: u64,
    },
    /// Stops the server, and keeps it from starting.
    Halt {
        backup: String,
        directory: Option<String>,
    },
    /// Finds the first epoch that this disk accepts.
    Preview {
        epoch_min: u32,
    },
    Replace {
        epoch: u32,
    },
    /// Lets the server start again.
    Release,
    Forget,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct Reply {
    /// What the agent and its commands have written to standard error.
    pub warnings: String,
    pub result: Result<Value, String>,
}

/// The state of a machine.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct MachineReport {
    /// Seconds since 1970.
    pub time: u64,
    pub service: ServiceState,
    /// Whether the machine has a folder of this member.
    pub is_installed: bool,
    pub has_data: bool,
    pub program: ProgramReport,
    pub pending: PendingChanges,
    pub trial: Option<TrialReport>,
    pub restore: Option<RestoreRecord>,
    /// Whether the agent has received the backup of a restore.
    pub has_backup: bool,
    pub own_word: OwnWord,
    /// The installed `initLimit`, as a time.
    pub init_limit_ms: u64,
    /// The ports on which the server may have its admin port.
    pub admin_ports: BTreeSet<u16>,
}

/// The state of the service, as systemd reports it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub enum ServiceState {
    Running,
    /// systemd is starting the server, or is about to start it again after an exit.
    Starting,
    /// The server has exited with an error, and nobody has disabled it since.
    Failed,
    #[default]
    Stopped,
}

/// What the server says about itself to the agent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub enum OwnWord {
    /// It does not reply, so it may well be part of a quorum.
    #[default]
    Silent,
    Replies,
    /// It has been outside any quorum for `initLimit`.
    OutsideQuorum,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct ProgramReport {
    /// The versions of the installed program, and of the one that the agent was offered.
    pub installed: Option<String>,
    pub offered: Option<String>,
    /// The package that owns the installed program.
    pub package: Option<String>,
}

/// The differences between a machine and its staged folder, by the step that ends them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct PendingChanges {
    /// The files for `InstallLogins`.
    pub logins: BTreeSet<String>,
    /// Whether one of those files ends a password.
    pub ends_password: bool,
    /// The keys and files for `Install`, `Reload` or `Restart`.
    pub settings: BTreeSet<String>,
    pub replaces_program: bool,
    pub needs_restart: bool,
    /// The applications whose old passwords `Revoke` ends.
    pub old_passwords: BTreeSet<String>,
    pub has_old_trust: bool,
}

/// What worked through a member before its change, and must therefore work afterwards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Baseline {
    pub served: bool,
    /// Whether a client could log in and write.
    pub wrote: bool,
    /// The codes of the member's warnings.
    pub warnings: BTreeSet<String>,
}

/// A change that has been neither kept nor undone.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct TrialReport {
    pub baseline: Baseline,
    /// Whether the server that ran before has ended, so that undoing the change takes a restart.
    pub has_restarted: bool,
}

/// The progress of a restore on one machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RestoreRecord {
    /// Identifies the backup by its contents.
    pub backup: String,
    /// The directory or bucket in which it was found.
    pub directory: Option<String>,
    /// Whether the restore has stopped the server, and has not started it again.
    pub owes_start: bool,
    /// The longest session timeout of the server that was stopped.
    pub session_timeout_ms: u64,
    /// The first epoch that this disk accepts.
    pub epoch_min: Option<u32>,
    /// The epoch and the lineage of the restored data.
    pub result: Option<(u32, String)>,
    /// Whether all members have the restored data, so that the server may start.
    pub is_released: bool,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct ClosedPort {
    pub address: String,
    pub error: String,
    /// Whether the host has replied, which it also does if nothing listens.
    pub is_refused: bool,
}

impl MachineReport {
    pub fn init_limit(&self) -> Duration {
        Millis(self.init_limit_ms).as_duration()
    }
}

impl ServiceState {
    /// Returns whether the server has a process, or gets one without a command.
    pub fn is_active(self) -> bool {
        matches!(self, ServiceState::Running | ServiceState::Starting)
    }
}

impl PendingChanges {
    /// Returns whether the program or a setting has yet to take effect.
    pub fn has_settings(&self) -> bool {
        !self.settings.is_empty() || self.replaces_program || self.needs_restart
    }

    pub fn has_revocation(&self) -> bool {
        !self.old_passwords.is_empty() || self.has_old_trust
    }
}
