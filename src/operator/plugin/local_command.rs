//! Runs a command of `quorate` on this machine, connected to an ensemble in the cluster.
//!
//! Invariants:
//! * secrets reach the command in files that only this user can read, and that are deleted when it ends;
//! * a flag that the user has given is not replaced;
//! * a session is that of `super` only with `--super`, or if the ensemble refuses anonymous sessions.
//!
//! See also: the ports (`forward`).

use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{ExitCode, ExitStatus};

use anyhow::Context as _;
use futures_util::future::join_all;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt as _;
use kube::api::Api;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::process::Command;
use tokio::signal::unix::{self, SignalKind};

use super::args::LocalArgs;
use super::cluster::{Cluster, exit_code};
use super::forward::Forward;
use crate::crd::{AuthSpec, ClientSasl, ClientTls};
use crate::render::has_sasl;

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
    let spec = cluster.ensemble(&args.name).await?.spec;
    let has_own_tls = args.has_flag("--tls-ca") || args.has_flag("--client-configuration");
    let needs_issuers = spec.tls.client == Some(ClientTls::Required) || args.has_flag("--tls-cert");
    let has_tls = needs_issuers || args.has_flag("--tls-ca");

    // The members' certificate names localhost, but not its address.
    let ports = &spec.network.ports;
    let (host, client_port) =
        if has_tls { ("localhost", ports.secure_client) } else { ("127.0.0.1", ports.client) };
    let mut forwards = forward_members(cluster, &args.name, [client_port, ports.admin]).await?;
    let addresses = |index: usize| {
        let addresses = forwards.iter().map(|forward| format!("{host}:{}", forward.local_ports[index]));
        addresses.collect::<Vec<_>>().join(",")
    };

    // Under the name of the plugin, the program would take the command for one of the plugin.
    let mut program = Command::new(std::env::current_exe().context("cannot find this program")?);
    program.arg0("quorate").args(command.words());
    if command != LocalCommand::Lock {
        program.args(["--admin", &addresses(1)]);
    }
    if command != LocalCommand::SnapshotSave {
        program.args(["--server", &addresses(0)]);
    }

    let issuers =
        if needs_issuers && !has_own_tls { Some(issuers(cluster, &args.name).await?) } else { None };
    let credentials = credentials(cluster, command, args, &spec.auth).await?;

    // From here on a signal must not end this process, which would leave the files behind.
    let mut signals = Signals::listen().context("cannot listen for signals")?;
    let files = PrivateDir::create().context("cannot create a temporary directory")?;
    if let Some(issuers) = issuers {
        program.args(files.flag("--tls-ca", &issuers)?);
    }
    if let Some(line) = credentials.auth_line {
        program.args(files.flag("--auth-file", &line)?);
    }
    if let Some(password) = credentials.sasl_password {
        program.args(["--sasl-user", "super"]).args(files.flag("--sasl-password-file", &password)?);
    }

    let kept_open = join_all(forwards.iter_mut().map(|forward| forward.keep_open(cluster)));
    tokio::select! {
        status = signals.run(program.args(&args.arguments)) => Ok(exit_code(status?)),
        _ = kept_open => unreachable!("there is a forward, and it is kept open for ever"),
    }
}

/// Forwards these ports of every member that can be reached, at least one.
async fn forward_members(cluster: &Cluster, name: &str, ports: [i32; 2]) -> anyhow::Result<Vec<Forward<2>>> {
    let pods = cluster.running_members(name).await?;
    let targets: Vec<String> = pods.iter().map(|pod| format!("pod/{}", pod.name_any())).collect();
    let opened = join_all(targets.iter().map(|target| Forward::open(cluster, target, ports))).await;

    let (mut forwards, mut errors) = (Vec::new(), Vec::new());
    for result in opened {
        match result {
            Ok(forward) => forwards.push(forward),
            Err(error) => errors.push(error),
        }
    }
    if forwards.is_empty() {
        return Err(errors.swap_remove(0));
    }
    for error in errors {
        eprintln!("quorate: {error:#}; continuing without this member");
    }
    Ok(forwards)
}

/// Returns the CAs of the members' certificate.
async fn issuers(cluster: &Cluster, name: &str) -> anyhow::Result<String> {
    let configs = Api::<ConfigMap>::namespaced(cluster.client.clone(), &cluster.namespace);
    let discovery = configs.get(&format!("{name}-discovery")).await.context("cannot read the addresses")?;
    let issuers = discovery.data.and_then(|mut data| data.remove("caCertificate"));
    issuers.with_context(|| format!("the members of {name} have no certificate yet"))
}

/// The secrets that a command gets from the ensemble's identity.
#[derive(Default)]
struct Credentials {
    /// The content of `--auth-file`.
    auth_line: Option<String>,
    /// The password of the SASL user `super`.
    sasl_password: Option<String>,
}

async fn credentials(
    cluster: &Cluster,
    command: LocalCommand,
    args: &LocalArgs,
    auth: &AuthSpec,
) -> anyhow::Result<Credentials> {
    let has_own_file = args.has_flag("--auth-file");
    let has_own_sasl = args.has_flag("--sasl-user") || args.has_flag("--client-configuration");
    let is_anonymous = !has_own_file && !has_own_sasl && !args.has_flag("--tls-cert");
    let refuses_anonymous =
        auth.client_sasl == Some(ClientSasl::Required) || !auth.enforce_schemes.is_empty();
    let needs_super = is_anonymous && refuses_anonymous;
    let is_super = command.opens_session() && (args.as_super || needs_super);

    // `lock` has no `--auth-file`.
    let needs_file = !has_own_file && command != LocalCommand::Lock;
    anyhow::ensure!(
        command != LocalCommand::Lock || !is_super || has_sasl(auth),
        "lock can authenticate only by SASL or with --tls-cert, and {} has no auth.clientSasl",
        args.name
    );
    if !needs_file && !is_super {
        return Ok(Credentials::default());
    }

    // A user who may not read the Secret can still do what any client can.
    let key = if is_super { "superPassword" } else { "adminToken" };
    let secret = match cluster.identity(&args.name, key).await {
        Ok(secret) => secret,
        Err(error) if args.as_super => return Err(error),
        Err(error) => {
            if command != LocalCommand::Shell {
                eprintln!("quorate: {error}; continuing without an administrator's credential");
            }
            return Ok(Credentials::default());
        }
    };
    if !is_super {
        return Ok(Credentials { auth_line: Some(format!("Bearer {secret}")), sasl_password: None });
    }

    if !args.as_super {
        eprintln!("quorate: {} refuses anonymous sessions; connecting as the user super", args.name);
    }
    Ok(Credentials {
        auth_line: needs_file.then(|| format!("digest super:{secret}")),
        sasl_password: (has_sasl(auth) && !has_own_sasl).then_some(secret),
    })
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
            eprintln!("quorate: cannot delete {}, which has credentials: {error}", self.0.display());
        }
    }
}
