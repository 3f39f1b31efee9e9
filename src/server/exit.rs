//! The reasons why a server ends, and their exit statuses.
//!
//! Invariants:
//! * exit statuses that ZooKeeper has, too, have the same meaning.
//!
//! See also: the start (`startup`).

use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use tracing::error;

use crate::config::{ConfigError, RawConfig, Setting};
use crate::logs;
use crate::startup::load::absolute;
use quorate_base::settings::keys;
use quorate_base::{Address, ServerId};
use quorate_storage as storage;

/// The reason why a server ends without a stop signal.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error("{}", .0.iter().map(ConfigError::to_string).collect::<Vec<_>>().join("\n"))]
    Config(Vec<ConfigError>),
    /// A file or address of a setting cannot be used.
    #[error("{problem}")]
    InSetting {
        /// The location of the setting, and why it cannot be used.
        problem: ConfigError,
        status: u8,
    },
    /// A file of the configuration cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
    /// A file or directory cannot be written.
    #[error("cannot write {}: {source}", path.display())]
    Write { path: PathBuf, source: io::Error },
    /// A port cannot be listened on.
    #[error("cannot listen on the {kind} port {at}: {source}")]
    Port { kind: PortKind, at: Address, source: io::Error },
    /// The data directory cannot be used.
    #[error(transparent)]
    Storage(#[from] storage::Error),
    /// The disk belongs to another ensemble.
    #[error("{0}")]
    WrongEnsemble(String),
    /// A complete snapshot or file has invalid content.
    #[error("{0}")]
    InvalidData(String),
    /// A failure that no setting explains.
    #[error("{0}")]
    Unexpected(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PortKind {
    Client,
    /// The client port with TLS.
    SecureClient,
    /// The port on which a leader accepts its learners.
    Quorum,
    Election,
    /// The port on which a follower accepts observers.
    ObserverMaster,
    Admin,
    Metrics,
    /// The metrics port with TLS.
    SecureMetrics,
}

impl std::fmt::Display for PortKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            PortKind::Client => "client",
            PortKind::SecureClient => "secure client",
            PortKind::Quorum => "quorum",
            PortKind::Election => "election",
            PortKind::ObserverMaster => "observer master",
            PortKind::Admin => "admin",
            PortKind::Metrics => "metrics",
            PortKind::SecureMetrics => "secure metrics",
        })
    }
}

impl From<ConfigError> for Failure {
    fn from(problem: ConfigError) -> Failure {
        Failure::Config(vec![problem])
    }
}

/// Prints the failure of a command, if it has one, and returns its exit code.
pub(super) fn report(command: &str, outcome: Result<(), Failure>) -> ExitCode {
    // Printed in addition to the log line, because logging starts only after the configuration is read.
    if let Err(failure) = &outcome {
        logs::print_error(&quorate_base::text::shortened(&format!("{command}: {failure}")));
    }
    logs::flush();
    outcome.map_or_else(|failure| ExitCode::from(failure.status()), |()| ExitCode::SUCCESS)
}

/// Ends the process from any thread, after its last log lines.
pub(super) fn exit(status: u8) -> ! {
    logs::flush();
    std::process::exit(i32::from(status));
}

/// Returns the command that runs this program again, with the same arguments.
pub(super) fn this_program() -> Command {
    let program = std::env::current_exe().unwrap_or_else(|_| PathBuf::from("/proc/self/exe"));
    let mut command = Command::new(program);
    command.args(std::env::args_os().skip(1));
    command
}

/// Re-executes this program with the same arguments, which keeps the process id and frees all memory.
pub(super) fn re_exec() -> ! {
    logs::flush();
    let failure = this_program().exec();
    error!(error = %failure, "cannot restart the process; exiting");
    exit(1);
}

/// Returns a function that adds the file to its error.
pub(super) fn in_file(path: &Path) -> impl Fn(io::Error) -> Failure {
    |source| Failure::File { path: path.to_owned(), source }
}

/// Like [`in_file`], for a change of the file.
pub(super) fn in_written_file(path: &Path) -> impl Fn(io::Error) -> Failure {
    |source| Failure::Write { path: path.to_owned(), source }
}

/// Returns the result of an operation on a file, or `None` if the file does not exist.
pub(super) fn if_exists<T>(path: &Path, result: io::Result<T>) -> Result<Option<T>, Failure> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some).map_err(in_file(path)),
    }
}

impl Failure {
    /// Returns the same failure with the setting that caused it, if there is one.
    pub fn with_setting(self, raw: &RawConfig, id: ServerId) -> Failure {
        // Find the setting behind the port or the path, and what is expected of it.
        let found = match &self {
            Failure::Port { kind, at, source } => {
                let setting = port_setting(raw, *kind, at, id);
                let expected = if source.kind() == io::ErrorKind::AddrNotAvailable
                    && setting.key.starts_with("server.")
                {
                    "an address of this machine, since myid selects this line (for a virtual address, set \
                     quorumListenOnAllIPs=true)"
                } else {
                    "a port that can be listened on"
                };
                Some((setting, expected, self.status()))
            }
            Failure::File { path, .. } => {
                match raw.settings().find(|setting| Path::new(&setting.value) == path) {
                    Some(setting) => Some((setting.clone(), "a readable file", self.status())),
                    None => directory_setting(raw, path).map(|setting| (setting, DIRECTORY, UNUSABLE)),
                }
            }
            Failure::Write { path, .. } => {
                directory_setting(raw, path).map(|setting| (setting, DIRECTORY, UNUSABLE))
            }
            Failure::Storage(
                storage::Error::Io { path, .. }
                | storage::Error::MissingDirectory { path }
                | storage::Error::Misplaced { path, .. }
                | storage::Error::Locked { path },
            ) => directory_setting(raw, path).map(|setting| (setting, DIRECTORY, self.status())),
            Failure::Storage(_)
            | Failure::Config(_)
            | Failure::InSetting { .. }
            | Failure::WrongEnsemble(_)
            | Failure::InvalidData(_)
            | Failure::Unexpected(_) => None,
        };

        let Some((setting, expected, status)) = found else { return self };
        Failure::InSetting { problem: setting.problem(&format!("{expected}; {self}")), status }
    }

    /// Returns the exit status. Values below 20 are ZooKeeper's.
    pub fn status(&self) -> u8 {
        match self {
            Failure::Config(_) | Failure::File { .. } | Failure::Write { .. } => 2,
            Failure::InSetting { status, .. } => *status,
            Failure::Port { kind, .. } => match kind {
                PortKind::Admin => 4,
                PortKind::Quorum | PortKind::Election | PortKind::ObserverMaster => 14,
                PortKind::Client | PortKind::SecureClient | PortKind::Metrics | PortKind::SecureMetrics => 20,
            },
            Failure::Storage(error) => status_of_storage(error),
            Failure::InvalidData(_) => 22,
            Failure::WrongEnsemble(_) => 78,
            Failure::Unexpected(_) => 1,
        }
    }
}

/// The expected value of `dataDir` and `dataLogDir` in error messages.
const DIRECTORY: &str = "a directory that this server can use";
/// The exit status for a data directory that cannot be used.
const UNUSABLE: u8 = 3;

/// Returns the setting that determines a port. For a default it has no line.
fn port_setting(raw: &RawConfig, kind: PortKind, at: &Address, id: ServerId) -> Setting {
    let server_key = format!("server.{id}");
    let key = match kind {
        PortKind::Client if raw.setting(keys::CLIENT_PORT).is_some() => keys::CLIENT_PORT.name,
        PortKind::SecureClient if raw.setting(keys::SECURE_CLIENT_PORT).is_some() => {
            keys::SECURE_CLIENT_PORT.name
        }
        PortKind::Client | PortKind::SecureClient | PortKind::Quorum | PortKind::Election => &server_key,
        PortKind::ObserverMaster => keys::OBSERVER_MASTER_PORT.name,
        PortKind::Admin => keys::ADMIN_SERVER_PORT.name,
        PortKind::Metrics => keys::METRICS_HTTP_PORT.name,
        PortKind::SecureMetrics => keys::METRICS_HTTPS_PORT.name,
    };

    if let Some(setting) = raw.setting(key) {
        return setting.clone();
    }

    // The key is not in the static file: a `server.N` line may be in the dynamic one, and anything else is a default.
    let (file, value) = match raw.setting(keys::DYNAMIC_CONFIG_FILE) {
        Some(dynamic) if key == server_key => (dynamic.value.clone(), at.to_string()),
        _ => ("default".to_owned(), at.port.to_string()),
    };
    Setting { key: key.to_owned(), value, file, line: 0 }
}

/// Returns the setting of the data directory that contains `path`. If the directories are nested, the inner one.
fn directory_setting(raw: &RawConfig, path: &Path) -> Option<Setting> {
    let settings =
        [keys::DATA_DIR.name, keys::DATA_LOG_DIR.name].into_iter().filter_map(|key| raw.setting(key));
    let path = absolute(path);
    let matching =
        settings.filter(|setting| !setting.value.is_empty() && path.starts_with(absolute(&setting.value)));
    matching.max_by_key(|setting| Path::new(&setting.value).components().count()).cloned()
}

/// Returns the exit status for an error during recovery.
fn status_of_storage(error: &storage::Error) -> u8 {
    match error {
        storage::Error::Io { .. }
        | storage::Error::NoRoom { .. }
        | storage::Error::MissingDirectory { .. }
        | storage::Error::Misplaced { .. } => UNUSABLE,
        storage::Error::WithRemedy { damage, .. } => status_of_storage(damage),
        storage::Error::Refused { .. } => 2,
        storage::Error::Locked { .. } => 21,
        storage::Error::Damaged { .. }
        | storage::Error::Gap { .. }
        | storage::Error::Lost { .. }
        | storage::Error::WrongTree { .. }
        | storage::Error::NoSnapshot { .. }
        | storage::Error::LogWithoutSnapshot { .. }
        | storage::Error::InvalidContent { .. }
        | storage::Error::Conflict { .. }
        | storage::Error::HistoryReplaced { .. } => 22,
    }
}

/// The exit status for a write or fsync that failed while the server ran.
pub const WRITE_FAILED: u8 = 23;
/// The exit status for a snapshot that could not be written.
pub const SNAPSHOT_FAILED: u8 = 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn startup_error_names_its_setting() {
        let text = "clientPort=1\ndataDir=/d\ndataLogDir=/d/log\ndynamicConfigFile=/c/dynamic\n";
        let raw = RawConfig::parse("zoo.cfg", text).expect("it is a properties file");
        let listen = |kind, error: io::ErrorKind| Failure::Port {
            kind,
            at: Address { host: "h".to_owned(), port: 7 },
            source: error.into(),
        };
        let port = |kind| listen(kind, io::ErrorKind::AddrInUse);
        let file = |path: &str| Failure::File { path: path.into(), source: io::ErrorKind::NotFound.into() };
        let locked = |path: &str| Failure::Storage(storage::Error::Locked { path: path.into() });
        for (failure, start, status) in [
            (port(PortKind::Client), "zoo.cfg:1: clientPort=1: expected a port", 20),
            (port(PortKind::Election), "/c/dynamic: server.3=h:7: expected a port", 14),
            (
                listen(PortKind::Election, io::ErrorKind::AddrNotAvailable),
                "/c/dynamic: server.3=h:7: expected an address of this machine, since myid",
                14,
            ),
            (port(PortKind::Admin), "default: admin.serverPort=7: expected a port", 4),
            (file("/c/dynamic"), "zoo.cfg:4: dynamicConfigFile=/c/dynamic: expected a readable file", 2),
            (file("/d/myid"), "zoo.cfg:2: dataDir=/d: expected a directory", 3),
            (file("/elsewhere"), "cannot read /elsewhere: ", 2),
            (locked("/d/log/x"), "zoo.cfg:3: dataLogDir=/d/log: expected a directory", 21),
        ] {
            let named = failure.with_setting(&raw, ServerId(3));
            assert!(named.to_string().starts_with(start), "{named}");
            assert_eq!(named.status(), status, "{named}");
        }
    }

    #[test]
    fn port_in_use_has_its_own_exit_status() {
        for (kind, status) in [
            (PortKind::Client, 20),
            (PortKind::Metrics, 20),
            (PortKind::Quorum, 14),
            (PortKind::Election, 14),
            (PortKind::ObserverMaster, 14),
            (PortKind::Admin, 4),
        ] {
            let at = Address { host: "h".to_owned(), port: 1 };
            let failure = Failure::Port { kind, at, source: io::ErrorKind::AddrInUse.into() };
            assert_eq!(failure.status(), status, "{failure}");
        }
    }
}
