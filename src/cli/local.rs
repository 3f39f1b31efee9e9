//! `quorate local`: an ensemble on this machine, one process per member, on 127.0.0.1.
//!
//! Invariants:
//! * no member outlives this process: its standard input is closed then, which stops the member;
//! * nothing is written to a directory that another process uses;
//! * every port is free before the first member starts, or the one in use is named;
//! * an exit of a member is reported; `--restart`, or SIGUSR1 to this process, starts it again.
//!
//! See also: the server itself (`server`).

mod certificates;

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use self::certificates::LocalCertificates;
use super::output::say;
use quorate_base::ServerId;
use quorate_storage::disk::DiskLock;
use quorate_storage::{FileSystem, Layout, lock_dirs};

pub const EXAMPLES: &str = "\
Examples:
  quorate local                                      three members, client ports 2181, 2182 and 2183
  quorate local --members 5 --base-port 3000
  quorate local --tls                                with certificates for members and clients
  quorate local --data ensemble --restart            restarts members that exit";
/// Exit codes for a port in use and for a directory in use, as in a server.
const PORT_IN_USE: u8 = 20;
const DIRECTORY_IN_USE: u8 = 21;
/// Maximum number of members, limited by [`PORTS_APART`].
const MEMBERS_MAX: u16 = 32;
/// Distance between the port ranges of client, quorum, election, admin and metrics ports.
const PORTS_APART: u16 = 100;
/// Time after which a member that does not stop is killed. A server stops within 2 s.
const STOP_WAIT: Duration = Duration::from_secs(5);
/// The interval between checks whether the members serve, and the time limit of a check.
const LOOK_EVERY: Duration = Duration::from_millis(50);
const LOOK_WAIT: Duration = Duration::from_secs(1);
/// How much of a member's log is printed when it fails, in lines and in bytes.
const LAST_LINES: usize = 3;
const LAST_BYTES: u64 = 4096;
/// Pause before a member is restarted. It doubles with each exit, up to the maximum.
const RESTART_PAUSE: Duration = Duration::from_millis(200);
const RESTART_PAUSE_MAX: Duration = Duration::from_secs(10);
/// After this running time an exit does not count as a failed start, and the pause is reset.
const STEADY_AFTER: Duration = Duration::from_secs(10);

/// Arguments of `quorate local`.
#[derive(Clone, Debug, clap::Args)]
pub struct LocalArgs {
    /// Number of members, 1 to 32.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=32))]
    pub members: u16,
    /// Directory for data and logs [default: $XDG_DATA_HOME/quorate/local, else ~/.local/share/quorate/local].
    #[arg(long)]
    pub data: Option<PathBuf>,
    /// Client port of the first member; the others use the next ones. Quorum, election, admin and metrics ports are
    /// 100, 200, 300 and 400 above.
    #[arg(long, default_value_t = 2181)]
    pub base_port: u16,
    /// Restart members that exit.
    #[arg(long)]
    pub restart: bool,
    /// Use TLS between members, and accept it from clients. Creates certificates in the data directory.
    #[arg(long)]
    pub tls: bool,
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

/// The exit of a member's process.
struct MemberExit {
    id: u16,
    status: std::io::Result<ExitStatus>,
    /// How long it had been running.
    ran: Duration,
}

/// The pause before the next restart of a member.
#[derive(Clone, Copy, Debug)]
struct Backoff(Duration);

impl Default for Backoff {
    fn default() -> Backoff {
        Backoff(RESTART_PAUSE)
    }
}

impl Backoff {
    /// Returns the pause after an exit of a member that had been running for `ran`.
    fn after(&mut self, ran: Duration) -> Duration {
        if ran >= STEADY_AFTER {
            *self = Backoff::default();
        }
        let pause = self.0;
        self.0 = (pause * 2).min(RESTART_PAUSE_MAX);
        pause
    }
}

/// Runs an ensemble until Ctrl-C or SIGTERM.
pub fn run(args: &LocalArgs) -> anyhow::Result<ExitCode> {
    let data = data_dir(args)?;
    let members = members(args, &data)?;
    check_data(&members, &data)?;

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
            if let Err(error) = TcpListener::bind(("127.0.0.1", port)) {
                eprintln!(
                    "quorate local: port {port} of member {} cannot be used: {error}; choose another --base-port",
                    member.id
                );
                return Ok(ExitCode::from(PORT_IN_USE));
            }
        }
    }

    let keys = if args.tls { Some(LocalCertificates::in_dir(&data)?) } else { None };
    write_files(&members, keys.as_ref())?;

    // Each member locks its own directories when it starts.
    drop(locks);

    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start tokio")?;
    runtime.block_on(supervise(args, &members, keys.as_ref()))
}

/// Returns the absolute data directory, since the members' configuration files contain it and may be used from any
/// directory.
fn data_dir(args: &LocalArgs) -> anyhow::Result<PathBuf> {
    let data = super::data_dirs::given_or_default(args.data.as_deref(), "local")?;
    std::path::absolute(&data).with_context(|| format!("cannot find {}", data.display()))
}

fn members(args: &LocalArgs, data: &Path) -> anyhow::Result<Vec<Member>> {
    let highest = u32::from(args.base_port) + 4 * u32::from(PORTS_APART) + u32::from(MEMBERS_MAX);
    if args.base_port == 0 || highest > u32::from(u16::MAX) {
        bail!(
            "--base-port {} leaves no room for the other ports; choose one from 1 to 65103",
            args.base_port
        );
    }
    let member = |id: u16| {
        let port = |kind: u16| args.base_port + kind * PORTS_APART + id - 1;
        let ports =
            Ports { client: port(0), quorum: port(1), election: port(2), admin: port(3), metrics: port(4) };
        let dir = data.join(format!("member-{id}"));
        Member { id, ports, config: dir.join("zoo.cfg"), log: dir.join("log") }
    };
    Ok((1..=args.members).map(member).collect())
}

/// Refuses data of an ensemble with another number of members.
fn check_data(members: &[Member], data: &Path) -> anyhow::Result<()> {
    let found = (1..=MEMBERS_MAX).filter(|id| data.join(format!("member-{id}")).exists()).count();
    if found != 0 && found != members.len() {
        let data = data.display();
        bail!("{data} holds an ensemble of {found} members; use --members {found}, or another --data");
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
        fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        write_file(&dir.join("myid"), &format!("{}\n", member.id))?;
        write_file(&member.config, &zoo_cfg(member, members, &dir, keys))?;
    }
    Ok(())
}

fn write_file(path: &Path, text: &str) -> anyhow::Result<()> {
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

fn zoo_cfg(member: &Member, members: &[Member], data: &Path, keys: Option<&LocalCertificates>) -> String {
    let Ports { admin, metrics, .. } = member.ports;
    let mut text = format!(
        "# Written by quorate local at each start.\n\
         tickTime=2000\ninitLimit=10\nsyncLimit=5\ndataDir={}\nstandaloneEnabled=false\nmaxClientCnxns=0\n\
         autopurge.purgeInterval=1\n4lw.commands.whitelist=*\n\
         admin.serverAddress=127.0.0.1\nadmin.serverPort={admin}\nadmin.rateLimiterIntervalInMS=0\n\
         metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider\n\
         metricsProvider.httpHost=127.0.0.1\nmetricsProvider.httpPort={metrics}\n",
        escape(data)
    );
    for Member { id, ports: Ports { client, quorum, election, .. }, .. } in members {
        text += &format!("server.{id}=127.0.0.1:{quorum}:{election}:participant;127.0.0.1:{client}\n");
    }
    for setting in keys.into_iter().flat_map(LocalCertificates::settings) {
        text += &format!("{setting}\n");
    }
    text
}

/// Escapes a path for a properties file.
pub(super) fn escape(path: &Path) -> String {
    path.to_string_lossy().replace('\\', "\\\\")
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
    keys: Option<&LocalCertificates>,
) -> anyhow::Result<ExitCode> {
    let listen = |kind, name: &str| signal(kind).with_context(|| format!("cannot listen for {name}"));
    let mut interrupt = listen(SignalKind::interrupt(), "SIGINT")?;
    let mut terminate = listen(SignalKind::terminate(), "SIGTERM")?;
    let mut start_all = listen(SignalKind::user_defined1(), "SIGUSR1")?;

    let mut ensemble = MemberProcesses { members, ..MemberProcesses::default() };
    for member in members {
        ensemble.start(member)?;
    }

    let mut is_told = false;
    let code = loop {
        let soonest = ensemble.due.values().min().copied();
        let happened = tokio::select! {
            _ = interrupt.recv() => SupervisorEvent::Stop,
            _ = terminate.recv() => SupervisorEvent::Stop,
            _ = start_all.recv() => SupervisorEvent::StartAll,
            Some(ended) = ensemble.running.join_next() => SupervisorEvent::Ended(ended.context("cannot wait for a member")?),
            () = sleep_until(soonest.unwrap_or_else(Instant::now)), if soonest.is_some() => SupervisorEvent::StartDue,
            () = all_serve(members), if !is_told => SupervisorEvent::AllServe,
        };

        match happened {
            SupervisorEvent::Stop => break ExitCode::SUCCESS,
            SupervisorEvent::StartAll => ensemble.start_again(|_| true)?,
            SupervisorEvent::StartDue => {
                ensemble.start_again(|due| due.is_some_and(|due| due <= Instant::now()))?
            }
            SupervisorEvent::AllServe => {
                is_told = true;
                print_connect_string(members, keys);
            }
            SupervisorEvent::Ended(ended) => {
                ensemble.report_exit(&ended);
                if args.restart {
                    ensemble.schedule_restart(&ended);
                } else if is_told && !ensemble.running.is_empty() {
                    drop(say!("restart it with: kill -USR1 {}", std::process::id()));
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

/// Waits until every member serves.
async fn all_serve(members: &[Member]) {
    let mut look = tokio::time::interval(LOOK_EVERY);
    for member in members {
        loop {
            look.tick().await;
            if serves(member.ports.client).await {
                break;
            }
        }
    }
}

/// Returns whether the server with this client port on this machine serves.
pub(super) async fn serves(port: u16) -> bool {
    let request = async {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
        let mut reply = String::new();
        stream.write_all(b"srvr").await?;
        stream.read_to_string(&mut reply).await.map(|_| reply)
    };
    matches!(timeout(LOOK_WAIT, request).await, Ok(Ok(reply)) if reply.contains("Mode: "))
}

/// Prints the connect string. Errors of standard output are ignored here and below: the members run without a reader,
/// too.
fn print_connect_string(members: &[Member], keys: Option<&LocalCertificates>) {
    let hosts: Vec<String> =
        members.iter().map(|member| format!("127.0.0.1:{}", member.ports.client)).collect();
    let hosts = hosts.join(",");
    drop(say!("members ready: {}; connect to\n\n    {hosts}\n", members.len()));
    drop(say!("for example: quorate shell --server {hosts}"));
    if let Some(keys) = keys {
        drop(say!("with TLS:    quorate shell --server {hosts} {}", keys.flags()));
    }
    for member in members {
        let (admin, metrics) = (member.ports.admin, member.ports.metrics);
        drop(say!(
            "member {}: admin http://127.0.0.1:{admin}/livez, metrics http://127.0.0.1:{metrics}/metrics, log {}",
            member.id,
            member.log.display()
        ));
    }
    drop(say!("Ctrl-C stops all members."));
    drop(std::io::stdout().flush());
}

/// The members' processes.
#[derive(Default)]
struct MemberProcesses<'a> {
    members: &'a [Member],
    /// One task for each running member, which ends when the member exits.
    running: JoinSet<MemberExit>,
    /// Standard input of each running member. The member stops when it is dropped, or when this process exits.
    inputs: BTreeMap<u16, tokio::process::ChildStdin>,
    /// When each member that is down will be restarted.
    due: BTreeMap<u16, Instant>,
    /// The pause before the next restart of each member.
    pauses: BTreeMap<u16, Backoff>,
}

impl MemberProcesses<'_> {
    fn start(&mut self, member: &Member) -> anyhow::Result<()> {
        let log = fs::File::options().create(true).append(true).open(&member.log);
        let log = log.with_context(|| format!("cannot open {}", member.log.display()))?;
        let program = std::env::current_exe().context("cannot find this program")?;

        let mut child = Command::new(program)
            .args(["server", "--stop-with-stdin", "--config"])
            .arg(&member.config)
            .stdin(Stdio::piped())
            .stdout(log.try_clone().context("cannot share the log")?)
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("cannot start member {}", member.id))?;

        // The member stops when its standard input closes, so it cannot outlive this process, even after SIGKILL.
        let id = member.id;
        let input = child.stdin.take().context("a member's input is piped")?;
        self.inputs.insert(id, input);
        self.due.remove(&id);
        let begun = Instant::now();
        self.running
            .spawn(async move { MemberExit { id, status: child.wait().await, ran: begun.elapsed() } });
        Ok(())
    }

    /// Restarts the members that are down and selected by when their restart is due.
    fn start_again(&mut self, is_wanted: impl Fn(Option<Instant>) -> bool) -> anyhow::Result<()> {
        let members = self.members;
        for member in members {
            if !self.inputs.contains_key(&member.id) && is_wanted(self.due.get(&member.id).copied()) {
                self.start(member)?;
                drop(say!("member {} restarted", member.id));
            }
        }
        drop(std::io::stdout().flush());
        Ok(())
    }

    /// Reports an exit, with the end of the member's log after a failure.
    fn report_exit(&mut self, ended: &MemberExit) {
        self.inputs.remove(&ended.id);
        let member = &self.members[usize::from(ended.id) - 1];
        let how = match &ended.status {
            Ok(status) => status.to_string(),
            Err(error) => error.to_string(),
        };
        drop(say!("member {} exited ({how}); its log is {}", ended.id, member.log.display()));
        if !matches!(&ended.status, Ok(status) if status.success()) {
            for line in last_lines(&member.log) {
                drop(say!("    {line}"));
            }
        }
        drop(std::io::stdout().flush());
    }

    fn schedule_restart(&mut self, ended: &MemberExit) {
        let pause = self.pauses.entry(ended.id).or_default().after(ended.ran);
        self.due.insert(ended.id, Instant::now() + pause);
    }

    async fn stop(mut self) {
        self.inputs.clear();
        let all_ended = async { while self.running.join_next().await.is_some() {} };
        if timeout(STOP_WAIT, all_ended).await.is_err() {
            eprintln!("quorate local: {} members did not stop in time; killing them", self.running.len());
        }
        self.running.shutdown().await;
    }
}

/// Returns the last lines of a log, which tell why a server exited.
fn last_lines(log: &Path) -> Vec<String> {
    let Ok(mut file) = fs::File::open(log) else { return Vec::new() };
    let length = file.metadata().map_or(0, |metadata| metadata.len());
    let mut text = Vec::new();
    let start = SeekFrom::Start(length.saturating_sub(LAST_BYTES));
    if file.seek(start).and_then(|_| file.read_to_end(&mut text)).is_err() {
        return Vec::new();
    }
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(LAST_LINES)..].iter().map(|line| (*line).to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_of_members_lie_side_by_side() {
        let args = LocalArgs { members: 3, data: None, base_port: 2181, restart: false, tls: false };
        let members = members(&args, Path::new("/d")).unwrap();
        let want = Ports { client: 2183, quorum: 2283, election: 2383, admin: 2483, metrics: 2583 };
        assert_eq!(members[2].ports, want);
        let text = zoo_cfg(&members[0], &members, Path::new("/d"), None);
        assert!(text.contains("server.2=127.0.0.1:2282:2382:participant;127.0.0.1:2182\n"), "{text}");
        let here = LocalArgs { data: Some("d".into()), ..args.clone() };
        assert_eq!(data_dir(&here).unwrap(), std::env::current_dir().unwrap().join("d"));
        for base_port in [0, 65_200] {
            assert!(super::members(&LocalArgs { base_port, ..args.clone() }, Path::new("/d")).is_err());
        }
    }

    #[test]
    fn a_pause_grows_only_while_a_member_fails_at_its_start() {
        let mut pause = Backoff::default();
        let mut after = |ran_ms| pause.after(Duration::from_millis(ran_ms)).as_millis();
        assert_eq!([0, 300, 9_999].map(&mut after), [200, 400, 800]);
        assert_eq!([10_000, 0].map(&mut after), [200, 400], "it ran for a while");
        assert_eq!((0..9).map(|_| after(0)).max(), Some(10_000));
    }

    #[test]
    fn a_member_reads_what_is_written_for_it() {
        let args = LocalArgs { members: 1, data: None, base_port: 2181, restart: false, tls: false };
        let members = members(&args, Path::new("/d")).unwrap();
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
