//! Runs a command of `quorate` on this machine, connected to an ensemble in the cluster.
//!
//! Invariants:
//! * secrets reach the command in files that only this user can read, and that are deleted when it ends;
//! * the command ignores the user's contexts and variables of `quorate`, but a program that it starts inherits them.
//!
//! See also: the ports and credentials (`access`).

use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{ExitCode, ExitStatus};

use anyhow::Context as _;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::process::Command;
use tokio::signal::unix::{self, SignalKind};

use super::access::{self, GivenCredentials, SessionUser};
use super::args::LocalArgs;
use super::cluster::{Cluster, exit_code};
use super::output::print_stderr;

/// The commands that the plugin can run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LocalCommand {
    Shell,
    Lock,
    Top,
    Sessions,
    History,
    Undo,
    Console,
    SnapshotSave,
    TenantList,
    TenantAdd,
    TenantSet,
    TenantRemove,
}

impl LocalCommand {
    fn words(self) -> &'static [&'static str] {
        match self {
            LocalCommand::Shell => &["shell"],
            LocalCommand::Lock => &["lock"],
            LocalCommand::Top => &["top"],
            LocalCommand::Sessions => &["sessions"],
            LocalCommand::History => &["history"],
            LocalCommand::Undo => &["undo"],
            LocalCommand::Console => &["console"],
            LocalCommand::SnapshotSave => &["snapshot", "save"],
            LocalCommand::TenantList => &["tenant", "list"],
            LocalCommand::TenantAdd => &["tenant", "add"],
            LocalCommand::TenantSet => &["tenant", "set"],
            LocalCommand::TenantRemove => &["tenant", "remove"],
        }
    }

    fn opens_session(self) -> bool {
        matches!(self, LocalCommand::Shell | LocalCommand::Lock | LocalCommand::Undo | LocalCommand::Console)
    }
}

/// Returns the exit code of the command.
pub(super) async fn run(
    cluster: &Cluster,
    command: LocalCommand,
    args: &LocalArgs,
) -> anyhow::Result<ExitCode> {
    let given = GivenCredentials {
        tls_ca: args.has_flag("--tls-ca"),
        tls_cert: args.has_flag("--tls-cert"),
        sasl_user: args.has_flag("--sasl-user"),
        auth_file: args.has_flag("--auth-file"),
        client_configuration: args.has_flag("--client-configuration"),
    };
    let user = match (command.opens_session(), args.as_super) {
        (false, _) => SessionUser::None,
        (true, false) => SessionUser::Anonymous,
        (true, true) => SessionUser::Super,
    };
    let (access, mut forwards) = access::open(cluster, &args.name, user, given).await?;
    let credentials = access.credentials;
    if !matches!(command, LocalCommand::Shell | LocalCommand::Lock) {
        credentials.warn_of_refusal();
    }

    // Under the name of the plugin, the program would take the command for one of the plugin.
    let mut program = Command::new(std::env::current_exe().context("cannot find this program")?);
    program.arg0("quorate").args(command.words());

    // A subcommand must precede the options.
    let mut arguments = args.arguments.iter().peekable();
    program.args(arguments.next_if(|first| command == LocalCommand::Sessions && *first == "close"));
    program.args(["--forwarded", &cluster.describe(&args.name), "--admin", &access.admin]);
    if command != LocalCommand::SnapshotSave {
        program.args(["--server", &access.servers]);
    }

    // From here on a signal must not end this process, which would leave the files behind.
    let mut signals = Signals::listen().context("cannot listen for signals")?;
    let files = PrivateDir::create().context("cannot create a temporary directory")?;
    if let Some(issuers) = access.issuers {
        program.args(files.flag("--tls-ca", &issuers)?);
    }
    if let Some(line) = credentials.auth_line {
        program.args(files.flag("--auth-file", &line)?);
    }
    if let Some(password) = credentials.sasl_password {
        program.args(["--sasl-user", "super"]).args(files.flag("--sasl-password-file", &password)?);
    }

    tokio::select! {
        status = signals.run(program.args(arguments)) => Ok(exit_code(status?)),
        never = forwards.keep_open(cluster) => match never {},
    }
}

/// The signals that end a command.
struct Signals {
    /// Only caught: the terminal sends Ctrl-C to the command, too, and the shell survives it.
    _interrupt: unix::Signal,
    terminate: unix::Signal,
    hangup: unix::Signal,
}

impl Signals {
    fn listen() -> std::io::Result<Signals> {
        Ok(Signals {
            _interrupt: unix::signal(SignalKind::interrupt())?,
            terminate: unix::signal(SignalKind::terminate())?,
            hangup: unix::signal(SignalKind::hangup())?,
        })
    }

    /// Runs a program to its end, and passes the signals on to it.
    async fn run(&mut self, program: &mut Command) -> anyhow::Result<ExitStatus> {
        let mut child = program.spawn().context("cannot start the command")?;
        loop {
            let signal = tokio::select! {
                status = child.wait() => return status.context("cannot wait for the command"),
                _ = self.terminate.recv() => Signal::SIGTERM,
                _ = self.hangup.recv() => Signal::SIGHUP,
            };
            if let Some(id) = child.id() {
                // The command may have ended just now.
                let _ = kill(Pid::from_raw(id.cast_signed()), signal);
            }
        }
    }
}

/// A directory that only this user can enter. Dropping it deletes it.
struct PrivateDir(PathBuf);

impl PrivateDir {
    fn create() -> std::io::Result<PrivateDir> {
        let dir = tempfile::Builder::new()
            .prefix("quorate-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir()?;
        // `tempfile` would not report a failure to delete it.
        Ok(PrivateDir(dir.keep()))
    }

    /// Writes a file for a flag. Returns the flag and its value.
    fn flag(&self, flag: &str, content: &str) -> anyhow::Result<[OsString; 2]> {
        let path = self.0.join(flag.trim_start_matches('-'));
        fs::write(&path, content).with_context(|| format!("cannot write {}", path.display()))?;
        Ok([flag.into(), path.into()])
    }
}

impl Drop for PrivateDir {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            print_stderr(&format!(
                "quorate: cannot delete {}, which has credentials: {error}\n",
                self.0.display()
            ));
        }
    }
}
