//! `quorate local`: an ensemble on this machine, one process per member, on 127.0.0.1.
//!
//! Invariants:
//! * no member outlives this process: its standard input is closed then, which stops the member;
//! * nothing is written to a directory that another process uses;
//! * every port is free before the first member starts, or the one in use is named;
//! * an exit of a member is reported; `--restart`, or SIGUSR1 to this process, starts it again.
//!
//! See also: the server itself (`server`).

mod processes;
mod secure;

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::process::parent_id;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, bail};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep_until};

use self::processes::{MemberExit, MemberProcesses};
use self::secure::SecureEnsemble;
use crate::commands::setup::add_basic_settings;
use crate::stop_signals::StopSignals;
use crate::terminal::output::say;
use quorate_base::ServerId;
use quorate_base::settings::{ZooCfg, keys};
use quorate_local::free_port::FreePort;
use quorate_local::temp_dir::TempDir;
use quorate_local::{LocalCertificates, LocalEnsemble, MemberPorts, escape, serves, write_member};
use quorate_storage::disk::DiskLock;
use quorate_storage::{FileSystem, Layout, lock_dirs};

pub const EXAMPLES: &str = "\
Examples:
  quorate local                                      three members, client ports 2181, 2182 and 2183
  quorate local --members 5 --base-port 3000
  quorate local --tls                                with certificates for members and clients
  quorate local --secure                             requires TLS and a login, as after `quorate setup`
  quorate local --data ensemble --restart            restarts members that exit
  quorate local --members 1 --json --stop-with-parent   for a test: free ports and a temporary directory";
/// Exit codes for a port in use and for a directory in use, as in a server.
const PORT_IN_USE: u8 = 20;
const DIRECTORY_IN_USE: u8 = 21;
const BASE_PORT: u16 = 2181;
/// Maximum number of members, limited by [`PORTS_APART`].
const MEMBERS_MAX: u16 = 32;
/// Distance between the port ranges of client, quorum, election, admin and metrics ports.
const PORTS_APART: u16 = 100;
/// The interval between checks whether the members serve.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Arguments of `quorate local`.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct LocalArgs {
    /// Number of members, 1 to 32.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=32))]
    pub members: u16,
    /// Directory for data and logs [default: $XDG_DATA_HOME/quorate/local, else ~/.local/share/quorate/local].
    #[arg(long)]
    pub data: Option<PathBuf>,
    /// Client port of the first member; the others use the next ones. Quorum, election, admin and metrics ports are
    /// 100, 200, 300 and 400 above [default: 2181].
    #[arg(long)]
    pub base_port: Option<u16>,
    /// Restart members that exit.
    #[arg(long)]
    pub restart: bool,
    /// Use TLS between members, and accept it from clients. Creates certificates in the data directory.
    #[arg(long)]
    pub tls: bool,
    /// Require TLS and logins, as `quorate setup` does, and write a bundle for an application. The default directory
    /// then ends in local-secure.
    #[arg(long, conflicts_with = "tls")]
    pub secure: bool,
    /// Print one line of JSON when all members serve. The defaults are then free ports and a temporary directory.
    #[arg(long)]
    pub json: bool,
    /// Stop when the process that has started this one ends.
    #[arg(long)]
    pub stop_with_parent: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Ports {
    client: u16,
    quorum: u16,
    election: u16,
    admin: u16,
    metrics: u16,
}

#[derive(Clone, Debug)]
struct Member {
    id: u16,
    ports: Ports,
    config: PathBuf,
    log: PathBuf,
}

impl Member {
    fn data_dir(&self) -> PathBuf {
        self.config.with_file_name("data")
    }
}

/// The protection of the members' ports.
enum LocalSecurity {
    Plain,
    Tls(LocalCertificates),
    Secure(Box<SecureEnsemble>),
}

/// Runs an ensemble until Ctrl-C or SIGTERM.
pub fn run(args: &LocalArgs) -> anyhow::Result<ExitCode> {
    // Read the parent's id early: once it has ended, this process gets another parent.
    let parent = args.stop_with_parent.then(parent_id);
    let temporary = (args.json && args.data.is_none()).then(TempDir::create).transpose()?;
    let data = temporary.as_ref().map_or_else(|| data_dir(args), |dir| Ok(dir.path().to_owned()))?;
    let mut reserved = Vec::new();
    let members = members(args, &data, &mut reserved)?;
    check_data(args, &members, &data)?;

    // The locks are held while the files are written, so that the files of a running ensemble stay untouched.
    let locks = match lock(&members) {
        Ok(locks) => locks,
        Err(error) => {
            eprintln!("quorate local: {error}; stop it, or choose another --data");
            return Ok(ExitCode::from(DIRECTORY_IN_USE));
        }
    };

    // Check every port first: one clear error is better than a partly started ensemble.
    for member in &members {
        let Ports { client, quorum, election, admin, metrics } = member.ports;
        for port in [client, quorum, election, admin, metrics] {
            if let Err(error) = check_port(port) {
                eprintln!(
                    "quorate local: port {port} of member {} cannot be used: {error}; choose another --base-port",
                    member.id
                );
                return Ok(ExitCode::from(PORT_IN_USE));
            }
        }
    }

    let security = if args.secure {
        LocalSecurity::Secure(Box::new(SecureEnsemble::write(&data, &members)?))
    } else {
        let keys = if args.tls { Some(LocalCertificates::in_dir(&data)?) } else { None };
        write_files(&members, keys.as_ref())?;
        keys.map_or(LocalSecurity::Plain, LocalSecurity::Tls)
    };

    quorate_local::write_ensemble_id(members.iter().map(Member::data_dir))?;

    // Each member locks its own directories when it starts.
    drop(locks);

    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start tokio")?;
    runtime.block_on(supervise(args, &members, &security, parent))
}

/// Fails if a port on loopback is in use.
fn check_port(port: u16) -> std::io::Result<()> {
    let address = SocketAddr::from(([127, 0, 0, 1], port));

    // macOS would bind it beside a server that listens on all addresses, whose clients the member would then get.
    if !cfg!(target_os = "linux") && TcpStream::connect_timeout(&address, LOOK_EVERY).is_ok() {
        return Err(std::io::ErrorKind::AddrInUse.into());
    }
    TcpListener::bind(address).map(drop)
}

/// Returns the absolute data directory, since the members' configuration files contain it and may be used from any
/// directory.
fn data_dir(args: &LocalArgs) -> anyhow::Result<PathBuf> {
    let name = if args.secure { "local-secure" } else { "local" };
    let data = super::data_dirs::given_or_default(args.data.as_deref(), name)?;
    std::path::absolute(&data).with_context(|| format!("cannot find {}", data.display()))
}

/// Returns the members. Ports that the kernel has chosen stay theirs as long as `reserved` lives.
fn members(args: &LocalArgs, data: &Path, reserved: &mut Vec<FreePort>) -> anyhow::Result<Vec<Member>> {
    // With `--json` the kernel chooses the ports by default, so that tests can run in parallel.
    let base_port = args.base_port.or((!args.json).then_some(BASE_PORT));
    if let Some(base_port) = base_port
        && (base_port == 0 || base_port.checked_add(4 * PORTS_APART + MEMBERS_MAX).is_none())
    {
        bail!("--base-port {base_port} leaves no room for the other ports; choose one from 1 to 65103");
    }

    let member = |id: u16| {
        let mut port = |kind: u16| match base_port {
            Some(base_port) => Ok(base_port + kind * PORTS_APART + id - 1),
            None => FreePort::reserve()
                .map(|port| reserved.push_mut(port).number)
                .context("cannot find a free port"),
        };
        let ports = Ports {
            client: port(0)?,
            quorum: port(1)?,
            election: port(2)?,
            admin: port(3)?,
            metrics: port(4)?,
        };
        let dir = data.join(format!("member-{id}"));
        Ok(Member { id, ports, config: dir.join("zoo.cfg"), log: dir.join("log") })
    };
    (1..=args.members).map(member).collect()
}

/// Refuses data of an ensemble with another number of members, or other security: only a new ensemble closes `/`.
fn check_data(args: &LocalArgs, members: &[Member], data: &Path) -> anyhow::Result<()> {
    let found = (1..=MEMBERS_MAX).filter(|id| data.join(format!("member-{id}")).exists()).count();
    if found != 0 && found != members.len() {
        let data = data.display();
        bail!("{data} holds an ensemble of {found} members; use --members {found}, or another --data");
    }
    if found != 0 && SecureEnsemble::is_in(data) != args.secure {
        let how = if args.secure { "without" } else { "with" };
        bail!("{} was created {how} --secure; start it that way, or choose another --data", data.display());
    }
    // The folder of `quorate setup new` has the same name, and the only copy of a real ensemble's keys.
    if found == 0 && args.secure && data.join("admin").exists() {
        bail!("{} already has a folder `admin`; choose another --data", data.display());
    }
    Ok(())
}

/// Locks the members' directories. An error names the one that another process uses.
fn lock(members: &[Member]) -> Result<Vec<Box<dyn DiskLock>>, quorate_storage::Error> {
    let mut locks = Vec::new();
    for dir in members.iter().map(Member::data_dir).filter(|dir| dir.exists()) {
        locks.extend(lock_dirs(&FileSystem, &Layout::in_dir(&dir, ServerId(0)))?);
    }
    Ok(locks)
}

/// Writes each member's `zoo.cfg` and `myid`.
fn write_files(members: &[Member], keys: Option<&LocalCertificates>) -> anyhow::Result<()> {
    for member in members {
        let dir = member.data_dir();
        write_member(member.id, &dir, &member.config, &zoo_cfg(member, members, &dir, keys))?;
    }
    Ok(())
}

fn ensemble_of(members: &[Member]) -> LocalEnsemble {
    let ports = |Ports { client, quorum, election, .. }| MemberPorts { client, quorum, election };
    LocalEnsemble::on_ports(members.iter().map(|member| ports(member.ports)).collect())
}

/// Returns the settings that a member has with and without `--secure`, except for the metrics port.
fn local_settings(member: &Member, data: &Path) -> ZooCfg {
    let mut file = ZooCfg::default();
    file.comment("Written by quorate local at each start.")
        .add(keys::DATA_DIR, escape(data))
        .add(keys::MAX_CLIENT_CNXNS, 0)
        .add(keys::ADMIN_SERVER_ADDRESS, "127.0.0.1")
        .add(keys::ADMIN_SERVER_PORT, member.ports.admin)
        .add(keys::ADMIN_RATE_LIMITER_INTERVAL_IN_MS, 0)
        .add(keys::METRICS_HTTP_HOST, "127.0.0.1");
    file
}

fn zoo_cfg(member: &Member, members: &[Member], data: &Path, tls: Option<&LocalCertificates>) -> String {
    let mut file = local_settings(member, data);
    add_basic_settings(&mut file)
        .add(keys::FOUR_LETTER_WORDS, "*")
        .add(keys::METRICS_CLASS_NAME, keys::PROMETHEUS_PROVIDER)
        .add(keys::METRICS_HTTP_PORT, member.ports.metrics);
    let mut text = file.to_string();
    text += &ensemble_of(members).settings();
    for setting in tls.into_iter().flat_map(LocalCertificates::settings) {
        text += &format!("{setting}\n");
    }
    text
}

/// An event for the supervisor.
enum SupervisorEvent {
    /// A signal to stop.
    Stop,
    /// A signal to restart the members that are down.
    StartAll,
    /// The pause before a restart is over.
    StartDue,
    /// A member exited.
    Ended(MemberExit),
    /// Every member serves for the first time.
    AllServe,
}

async fn supervise(
    args: &LocalArgs,
    members: &[Member],
    security: &LocalSecurity,
    parent: Option<u32>,
) -> anyhow::Result<ExitCode> {
    let mut stop = StopSignals::listen().context("cannot listen for signals")?;
    let mut start_all = signal(SignalKind::user_defined1()).context("cannot listen for SIGUSR1")?;

    let mut ensemble = MemberProcesses::new(members);
    ensemble.is_json = args.json;
    for member in members {
        ensemble.start(member)?;
    }

    let mut is_announced = false;
    let code = loop {
        let soonest = ensemble.due.values().min().copied();
        let happened = tokio::select! {
            _ = stop.next() => SupervisorEvent::Stop,
            Some(()) = orphaned(parent) => SupervisorEvent::Stop,
            _ = start_all.recv() => SupervisorEvent::StartAll,
            Some(ended) = ensemble.running.join_next() => SupervisorEvent::Ended(ended.context("cannot wait for a member")?),
            () = sleep_until(soonest.unwrap_or_else(Instant::now)), if soonest.is_some() => SupervisorEvent::StartDue,
            ready = all_serve(members, security), if !is_announced => ready.map(|()| SupervisorEvent::AllServe)?,
        };

        match happened {
            SupervisorEvent::Stop => break ExitCode::SUCCESS,
            SupervisorEvent::StartAll => ensemble.start_again(|_| true)?,
            SupervisorEvent::StartDue => {
                ensemble.start_again(|due| due.is_some_and(|due| due <= Instant::now()))?
            }
            SupervisorEvent::AllServe => {
                is_announced = true;
                if args.json {
                    print_json(members, security)
                } else {
                    print_connect_string(members, security)
                }
            }
            SupervisorEvent::Ended(ended) => {
                ensemble.report_exit(&ended);
                if args.restart {
                    ensemble.schedule_restart(&ended);
                } else if is_announced && !ensemble.running.is_empty() {
                    ensemble.report(format_args!("restart it with: kill -USR1 {}", std::process::id()));
                } else {
                    // An exit before the ensemble is ready, or of the last member, ends the command.
                    break ExitCode::FAILURE;
                }
            }
        }
    };

    ensemble.stop().await;
    Ok(code)
}

/// Waits until the parent with this process id has ended. Returns `None` at once without an id.
async fn orphaned(parent: Option<u32>) -> Option<()> {
    while parent_id() == parent? {
        tokio::time::sleep(LOOK_EVERY).await;
    }
    Some(())
}

/// Waits until every member serves.
async fn all_serve(members: &[Member], security: &LocalSecurity) -> anyhow::Result<()> {
    if let LocalSecurity::Secure(secure) = security {
        return secure.wait_until_ready().await;
    }

    let mut look = tokio::time::interval(LOOK_EVERY);
    for member in members {
        loop {
            look.tick().await;
            if serves(member.ports.client).await {
                break;
            }
        }
    }
    Ok(())
}

fn print_json(members: &[Member], security: &LocalSecurity) {
    let member = |Member { id, ports, log, .. }: &Member| {
        let (client, admin, metrics, log) = (ports.client, ports.admin, ports.metrics, log.to_string_lossy());
        serde_json::json!({"id": id, "clientPort": client, "adminPort": admin, "metricsPort": metrics, "log": log})
    };
    let (servers, members) =
        (ensemble_of(members).connect_string(), Vec::from_iter(members.iter().map(member)));
    let mut line = serde_json::json!({"connectString": servers, "members": members, "tlsDir": null});
    match security {
        LocalSecurity::Plain => {}
        LocalSecurity::Tls(keys) => line["tlsDir"] = keys.dir().to_string_lossy().into(),
        LocalSecurity::Secure(secure) => {
            line["adminDir"] = secure.admin_dir().to_string_lossy().into();
            line["appDir"] = secure.app_dir().to_string_lossy().into();
        }
    }
    drop(say!("{line}"));
}

/// Prints the connect string. Errors of standard output are ignored: the members run without a reader, too.
fn print_connect_string(members: &[Member], security: &LocalSecurity) {
    let hosts = ensemble_of(members).connect_string();
    drop(say!("members ready: {}; connect to\n\n    {hosts}\n", members.len()));
    let scheme = if let LocalSecurity::Secure(secure) = security {
        secure.print_examples();
        "https"
    } else {
        drop(say!("for example: quorate shell --server {hosts}"));
        "http"
    };
    if let LocalSecurity::Tls(keys) = security {
        drop(say!("with TLS:    quorate shell --server {hosts} {}", keys.flags()));
    }
    for member in members {
        let (admin, metrics) = (member.ports.admin, member.ports.metrics);
        drop(say!(
            "member {}: admin {scheme}://127.0.0.1:{admin}/livez, metrics {scheme}://127.0.0.1:{metrics}/metrics, log {}",
            member.id,
            member.log.display()
        ));
    }
    drop(say!("Ctrl-C stops all members."));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_members_get_consecutive_ports() {
        let args = LocalArgs { members: 3, ..LocalArgs::default() };
        let members = members(&args, Path::new("/d"), &mut Vec::new()).unwrap();
        let want = Ports { client: 2183, quorum: 2283, election: 2383, admin: 2483, metrics: 2583 };
        assert_eq!(members[2].ports, want);
        let text = zoo_cfg(&members[0], &members, Path::new("/d"), None);
        assert!(text.contains("server.2=127.0.0.1:2282:2382:participant;127.0.0.1:2182\n"), "{text}");
        let here = LocalArgs { data: Some("d".into()), ..args.clone() };
        assert_eq!(data_dir(&here).unwrap(), std::env::current_dir().unwrap().join("d"));
        for base_port in [Some(0), Some(65_200)] {
            assert!(
                super::members(&LocalArgs { base_port, ..args.clone() }, Path::new("/d"), &mut Vec::new())
                    .is_err()
            );
        }
    }

    #[test]
    fn generated_zoo_cfg_is_valid_without_warnings() {
        let args = LocalArgs { members: 1, ..LocalArgs::default() };
        let members = members(&args, Path::new("/d"), &mut Vec::new()).unwrap();
        let text = zoo_cfg(&members[0], &members, Path::new("/d"), None);
        let raw = quorate_server::config::RawConfig::parse("zoo.cfg", &text).unwrap();
        let my_id = Some(("myid".to_owned(), "1\n".to_owned()));
        let found = quorate_server::config::HostInputs { my_id, ..Default::default() };
        let (config, warnings) = quorate_server::config::check(&raw, &found).unwrap();
        assert_eq!(warnings, Vec::<String>::new());
        assert_eq!(config.client.map(|client| client.port), Some(2181));
        assert_eq!(config.metrics.map(|metrics| metrics.port), Some(2581));
        assert!(matches!(config.mode, quorate_server::config::ServerMode::Ensemble(_)));
    }
}
