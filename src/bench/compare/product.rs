//! The two products: starting, stopping and observing their servers.
//!
//! Invariants:
//! * every process is ended when the ensemble is dropped, and its data is removed. After an error, the logs stay;
//! * nothing but loopback addresses is bound.
//!
//! See also: the measurements (`measurements`).

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use nix::sys::signal::{Signal, kill};
#[cfg(target_os = "linux")]
use nix::time::ClockId;
use nix::unistd::Pid;
use tokio::process::{Child, Command};
use tokio::time::{interval, timeout};

use super::delays::{DelayArgs, Delays};
use super::security::{JAAS_FILE, Login, Security};
use crate::Targets;
use crate::memory::Memory;
use quorate_client::words;
use quorate_local::{LocalEnsemble, escape, serves, write_member};

/// Interval between checks whether a server is ready.
const LOOK_EVERY: Duration = Duration::from_millis(5);
/// Timeout for the start of a server with a large tree on disk.
const SERVE_WAIT: Duration = Duration::from_secs(300);
/// Time after which a server that does not stop is killed.
const STOP_WAIT: Duration = Duration::from_secs(30);
/// The settings of every member, of both products. With ZooKeeper's default backlog of 50, a failover would mostly
/// measure how long TCP waits before it repeats a dropped connection attempt.
const SETTINGS: &str = "tickTime=2000\ninitLimit=10\nsyncLimit=5\nmaxClientCnxns=0\nadmin.enableServer=false\n\
                        maxSessionTimeout=600000\nclientPortListenBacklog=4096\n4lw.commands.whitelist=srvr,mntr\n";
/// A logback configuration that disables logging.
const LOGBACK: &str = "<configuration><root level=\"OFF\"/></configuration>\n";

/// A product under measurement.
#[derive(Clone, Debug)]
pub enum Product {
    ZooKeeper {
        /// The Java that runs it.
        java: PathBuf,
        /// The directory of its jars.
        jars: PathBuf,
        /// The file that disables its logging.
        logback: PathBuf,
        /// Its version, from the name of its jar.
        version: String,
        factory: ConnectionFactory,
    },
    /// This program.
    Quorate { program: PathBuf },
    /// Another Quorate program, in ZooKeeper's place.
    Baseline { program: PathBuf, version: String },
}

/// ZooKeeper's implementation of its client port. Which one is faster depends on the load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum ConnectionFactory {
    Nio,
    Netty,
}

impl ConnectionFactory {
    fn class(self) -> &'static str {
        match self {
            ConnectionFactory::Nio => "org.apache.zookeeper.server.NIOServerCnxnFactory",
            ConnectionFactory::Netty => "org.apache.zookeeper.server.NettyServerCnxnFactory",
        }
    }
}

/// The directory, the size and the conditions of an ensemble.
#[derive(Clone, Debug)]
pub struct EnsembleSetup {
    /// Data directory, which is created and removed.
    pub dir: PathBuf,
    pub members: u16,
    pub security: Security,
    pub delays: DelayArgs,
}

impl Product {
    /// Finds ZooKeeper's jars and version, and writes its logging configuration to `dir`.
    pub async fn zookeeper(
        java: &Path,
        jars: &Path,
        factory: ConnectionFactory,
        dir: &Path,
    ) -> anyhow::Result<Product> {
        let names = fs::read_dir(jars).with_context(|| format!("cannot list {}", jars.display()))?;
        let names = names.filter_map(|entry| entry.ok()?.file_name().into_string().ok());

        // The digit tells the server's jar from the others, such as `zookeeper-jute-3.9.5.jar`.
        let version = names.filter_map(|name| {
            let version = name.strip_prefix("zookeeper-")?.strip_suffix(".jar")?.to_owned();
            version.starts_with(|first: char| first.is_ascii_digit()).then_some(version)
        });
        let version = version
            .max()
            .with_context(|| format!("{} has no zookeeper-VERSION.jar; {}", jars.display(), super::JARS))?;

        let runs = Command::new(java).arg("-version").output().await;
        let runs =
            runs.with_context(|| format!("cannot run {}; use --java to choose another", java.display()))?;
        ensure!(runs.status.success(), "{} -version: {}", java.display(), runs.status);

        fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        let logback = dir.join("logback.xml");
        fs::write(&logback, LOGBACK).with_context(|| format!("cannot write {}", logback.display()))?;
        let (java, jars) = (java.to_owned(), jars.to_owned());
        Ok(Product::ZooKeeper { java, jars, logback, version, factory })
    }

    /// Asks another Quorate program for its version.
    pub async fn baseline(program: &Path) -> anyhow::Result<Product> {
        let output = Command::new(program).arg("--version").stdin(Stdio::null()).output().await;
        let output = output.with_context(|| format!("cannot run --baseline {}", program.display()))?;
        let text = String::from_utf8_lossy(&output.stdout);
        let version = text.strip_prefix("quorate ").and_then(|rest| rest.split_whitespace().next());
        let version =
            version.with_context(|| format!("--baseline {} is not a Quorate program", program.display()))?;
        Ok(Product::Baseline { program: program.to_owned(), version: version.to_owned() })
    }

    /// Returns the product's name in tables.
    pub fn name(&self) -> String {
        match self {
            Product::ZooKeeper { version, .. } => format!("ZooKeeper {version}"),
            Product::Quorate { .. } => "Quorate".to_owned(),
            Product::Baseline { version, .. } => format!("baseline {version}"),
        }
    }

    fn command(&self, config: &Path) -> Command {
        match self {
            Product::ZooKeeper { java, jars, logback, factory, .. } => {
                let mut command = Command::new(java);
                let users = config.with_file_name(JAAS_FILE);
                if users.exists() {
                    // ZooKeeper does not take this property from `zoo.cfg`.
                    command.arg(format!("-Djava.security.auth.login.config={}", users.display()));
                }
                command
                    .arg("-cp")
                    .arg(jars.join("*"))
                    .arg(format!("-Dlogback.configurationFile={}", logback.display()))
                    .arg(format!("-Dzookeeper.serverCnxnFactory={}", factory.class()))
                    .arg("org.apache.zookeeper.server.quorum.QuorumPeerMain")
                    .arg(config);
                command
            }
            Product::Quorate { program } | Product::Baseline { program, .. } => {
                let mut command = Command::new(program);
                command.args(["server", "--config"]).arg(config);
                command
            }
        }
    }
}

pub struct Member {
    config: PathBuf,
    data: PathBuf,
    log: PathBuf,
    client_port: u16,
    environment: Vec<(String, OsString)>,
    process: Child,
}

pub struct Running {
    product: Product,
    dir: PathBuf,
    members: Vec<Member>,
    delays: Delays,
    /// `None` if clients connect without TLS and SASL.
    pub login: Option<Login>,
}

impl Drop for Running {
    fn drop(&mut self) {
        // Both fail after `stop`, which has done the same.
        for member in &mut self.members {
            let _ = member.process.start_kill();
            let _ = fs::remove_dir_all(&member.data);
        }
    }
}

impl Running {
    /// Starts an ensemble on an empty directory, and waits until every member serves.
    pub async fn start(product: &Product, place: &EnsembleSetup) -> anyhow::Result<Running> {
        if place.dir.exists() {
            fs::remove_dir_all(&place.dir)
                .with_context(|| format!("cannot remove {}", place.dir.display()))?;
        }
        fs::create_dir_all(&place.dir).with_context(|| format!("cannot create {}", place.dir.display()))?;

        // The ports stay reserved during the start, so that the kernel gives none of them to a proxy.
        let ensemble =
            LocalEnsemble::on_free_ports(place.members.into()).context("cannot find a free port")?;
        let quorum_ports = Vec::from_iter(ensemble.members.iter().map(|ports| ports.quorum));
        let delays = Delays::start(place.delays, &place.dir, &quorum_ports).await?;
        let security = place.security.prepare(&place.dir)?;

        let (product, dir) = (product.clone(), place.dir.clone());
        let login = (place.security == Security::Full).then(|| Login { dir: dir.clone() });
        let mut running = Running { product, dir, members: Vec::new(), delays, login };
        for (id, ports) in (1..).zip(&ensemble.members) {
            let data = place.dir.join(format!("member-{id}"));
            let config = place.dir.join(format!("zoo-{id}.cfg"));
            let settings = format!("{SETTINGS}dataDir={}\n{}{security}", escape(&data), ensemble.settings());
            write_member(id, &data, &config, &settings)?;
            let log = place.dir.join(format!("log-{id}"));
            let environment = running.delays.environment.clone();
            let process = spawn(&running.product, &config, &log, &environment)?;
            running.members.push(Member {
                config,
                data,
                log,
                client_port: ports.client,
                environment,
                process,
            });
        }

        running.serve().await?;
        running.pids().into_iter().try_for_each(|pid| running.delays.check(pid))?;
        if let Some(login) = &running.login {
            login.add_tenant(&running.product, &running.members[0].host()).await?;
        }
        Ok(running)
    }

    /// Stops every member, starts them again, and waits until all serve. Returns how long the start took.
    pub async fn restart(&mut self) -> anyhow::Result<Duration> {
        self.end().await?;
        let begun = Instant::now();
        for member in &mut self.members {
            member.respawn(&self.product)?;
        }
        self.serve().await?;
        Ok(begun.elapsed())
    }

    /// Stops every member and removes the data.
    pub async fn stop(mut self) -> anyhow::Result<()> {
        self.end().await?;
        fs::remove_dir_all(&self.dir).with_context(|| format!("cannot remove {}", self.dir.display()))
    }

    async fn end(&mut self) -> anyhow::Result<()> {
        // A storm may have killed a member.
        for member in self.members.iter().filter(|member| member.process.id().is_some()) {
            kill(member.pid()?, Signal::SIGTERM).context("cannot stop a member")?;
        }

        // Every member has its signal before the first wait, so they stop in parallel.
        for member in &mut self.members {
            if timeout(STOP_WAIT, member.process.wait()).await.is_err() {
                member.process.kill().await.context("cannot kill a member")?;
            }
        }
        Ok(())
    }

    /// Returns the members, for clients. The leader is last, which puts a lone client on a follower, whoever won the election.
    pub async fn targets(&self) -> anyhow::Result<Targets> {
        let mut hosts = Vec::new();
        for member in &self.members {
            hosts.push((words::mode_in(&member.query("srvr").await?) == Some("leader"), member.host()));
        }
        hosts.sort_by_key(|(is_leader, _)| *is_leader);
        Targets::of_members(hosts.into_iter().map(|(_, host)| host).collect(), self.login.as_ref())
    }

    pub fn is_jvm(&self) -> bool {
        matches!(self.product, Product::ZooKeeper { .. })
    }

    /// Returns the CPU time of all members so far.
    #[cfg(target_os = "linux")]
    pub fn cpu(&self) -> anyhow::Result<Duration> {
        let mut sum = Duration::ZERO;
        for member in &self.members {
            let clock =
                ClockId::pid_cpu_clock_id(member.pid()?).context("cannot find a member's CPU clock")?;
            sum += Duration::from(clock.now().context("cannot read a member's CPU clock")?);
        }
        Ok(sum)
    }

    #[cfg(not(target_os = "linux"))]
    pub fn cpu(&self) -> anyhow::Result<Duration> {
        anyhow::bail!("measuring a member's CPU time needs Linux")
    }

    /// Returns the resident memory of the largest member, in bytes.
    pub fn rss_bytes(&self) -> anyhow::Result<u64> {
        let mut largest = 0;
        for member in &self.members {
            largest = largest.max(member.memory()?.resident);
        }
        Ok(largest)
    }

    /// Returns the process ids of the members that run.
    pub fn pids(&self) -> Vec<u32> {
        self.members.iter().filter_map(|member| member.process.id()).collect()
    }

    /// Kills the member with this address for clients.
    pub async fn kill(&mut self, host: &str) -> anyhow::Result<()> {
        let member = self.members.iter_mut().find(|member| member.host() == host);
        member.with_context(|| format!("{host} is not a member"))?.kill().await
    }

    /// Returns the first member with one of these modes, such as `leader`.
    pub async fn member_in(&mut self, modes: &[&str]) -> anyhow::Result<&mut Member> {
        // An election may be under way.
        self.serve().await?;
        for member in &mut self.members {
            let report = member.query("srvr").await?;
            if words::mode_in(&report).is_some_and(|mode| modes.contains(&mode)) {
                return Ok(member);
            }
        }
        bail!("no member has the mode {}", modes.join(" or "))
    }

    /// Returns the complete snapshots of all members, with their sizes.
    pub fn snapshots(&self) -> anyhow::Result<BTreeSet<(PathBuf, u64)>> {
        let is_whole = |path: &Path| {
            let zxid = path.file_name()?.to_str()?.strip_prefix("snapshot.")?;
            u64::from_str_radix(zxid, 16).ok()
        };
        Ok(self.snapshot_files()?.into_iter().filter(|(path, _)| is_whole(path).is_some()).collect())
    }

    /// Like [`snapshots`](Self::snapshots), including unfinished ones under any name.
    pub fn snapshot_files(&self) -> anyhow::Result<BTreeSet<(PathBuf, u64)>> {
        let mut found = BTreeSet::new();
        for member in &self.members {
            let dir = member.data.join("version-2");
            for entry in fs::read_dir(&dir).with_context(|| format!("cannot list {}", dir.display()))? {
                let entry = entry.context("cannot list a directory")?;
                let is_snapshot = entry.file_name().to_str().is_some_and(|name| name.contains("snapshot."));
                if let (true, Ok(metadata)) = (is_snapshot, entry.metadata()) {
                    found.insert((entry.path(), metadata.len()));
                }
            }
        }
        Ok(found)
    }

    async fn serve(&mut self) -> anyhow::Result<()> {
        let mut look = interval(LOOK_EVERY);
        let end = Instant::now() + SERVE_WAIT;
        for (id, member) in (1..).zip(&mut self.members) {
            while !serves(member.client_port).await {
                if let Some(exit) = member.describe_exit()? {
                    bail!("member {id} of {} {exit}", self.product.name());
                }
                ensure!(Instant::now() < end, "member {id} was not ready within {SERVE_WAIT:?}");
                look.tick().await;
            }
        }
        Ok(())
    }
}

impl Member {
    /// Returns the address for clients.
    pub fn host(&self) -> String {
        format!("127.0.0.1:{}", self.client_port)
    }

    pub fn memory(&self) -> anyhow::Result<Memory> {
        Memory::of(self.process.id().context("a member has exited")?)
    }

    /// Returns the reply to a four-letter word.
    pub async fn query(&self, word: &str) -> anyhow::Result<String> {
        words::ask(self.host(), word).await.with_context(|| format!("cannot send {word} to {}", self.host()))
    }

    /// Ends the process with SIGKILL.
    pub async fn kill(&mut self) -> anyhow::Result<()> {
        self.process.kill().await.context("cannot kill a member")
    }

    /// Removes the logs, snapshots and epochs of a killed member.
    pub fn remove_data(&self) -> anyhow::Result<()> {
        let dir = self.data.join("version-2");
        fs::remove_dir_all(&dir).with_context(|| format!("cannot remove {}", dir.display()))
    }

    /// Starts a killed member, without waiting until it serves.
    pub fn respawn(&mut self, product: &Product) -> anyhow::Result<()> {
        self.process = spawn(product, &self.config, &self.log, &self.environment)?;
        Ok(())
    }

    /// Returns the exit status and the path of the log; `None` while the process runs.
    pub fn describe_exit(&mut self) -> anyhow::Result<Option<String>> {
        let status = self.process.try_wait().context("cannot check a member")?;
        Ok(status.map(|status| format!("exited: {status}; see {}", self.log.display())))
    }

    fn pid(&self) -> anyhow::Result<Pid> {
        let id = self.process.id().context("a member has exited")?;
        Ok(Pid::from_raw(i32::try_from(id).context("the process id is out of range")?))
    }
}

fn spawn(
    product: &Product,
    config: &Path,
    log: &Path,
    environment: &[(String, OsString)],
) -> anyhow::Result<Child> {
    let log = fs::File::options().create(true).append(true).open(log).context("cannot open a log")?;
    let mut command = product.command(config);
    command
        .envs(environment.iter().cloned())
        .stdin(Stdio::null())
        .stdout(log.try_clone().context("cannot duplicate the log file handle")?)
        .stderr(log);
    command.kill_on_drop(true).spawn().with_context(|| format!("cannot start {}", product.name()))
}
