//! An ensemble of real processes on this machine.
//!
//! Invariants:
//! * every process ends when the ensemble is dropped;
//! * the ports were free just before the first start, and stay the same after restarts.
//!
//! See also: the load (`testkit::load`), the checks after the faults (`main`).

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::testkit::files::{EnsembleFiles, Peer};
use crate::testkit::process::{Dir, server_command};

/// Interval between two checks of a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Time limit of one check.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);

/// Members by index from 0; member 0 is `server.1`. Each appends to the file `log` in its directory.
pub struct Ensemble {
    /// `None` while a member is down.
    processes: Vec<Option<Child>>,
    files: EnsembleFiles,
}

impl Ensemble {
    /// Writes the files of `size` members below `dir` and starts them.
    pub async fn start(dir: &Path, size: usize) -> anyhow::Result<Ensemble> {
        Ensemble::start_with(dir, size, "").await
    }

    /// Like [`Ensemble::start`], with additional lines in every `zoo.cfg`.
    pub async fn start_with(dir: &Path, size: usize, more: &str) -> anyhow::Result<Ensemble> {
        let ports = free_ports(size * 3)?;
        let members = (1..).zip(ports.as_chunks().0).map(|(id, ports)| {
            let home = Dir::persistent(dir.join(format!("member-{id}")));
            (Peer::on_ports(id, *ports).with_role("participant"), home)
        });
        let settings = "tickTime=2000\ninitLimit=10\nsyncLimit=5\nmaxClientCnxns=0\n\
                        4lw.commands.whitelist=*\nstandaloneEnabled=false\n";
        let files = EnsembleFiles::in_dirs(members, &format!("{settings}{more}"));

        let mut ensemble = Ensemble { processes: (0..size).map(|_| None).collect(), files };
        for at in 0..size {
            ensemble.files.dirs[at].write("zoo.cfg", &ensemble.files.config(at));
            ensemble.restart(at)?;
        }
        ensemble.wait_until_serving(Duration::from_secs(60)).await?;
        Ok(ensemble)
    }

    /// Returns the number of members, running or not.
    pub fn size(&self) -> usize {
        self.processes.len()
    }

    /// Returns the client addresses of all members, separated by commas.
    pub fn hosts(&self) -> String {
        (0..self.size()).map(|at| self.host(at)).collect::<Vec<_>>().join(",")
    }

    /// Returns the client address of one member.
    pub fn host(&self, at: usize) -> String {
        format!("127.0.0.1:{}", self.files.peers[at].client)
    }

    /// Returns the address on which one member accepts learners.
    pub fn quorum_host(&self, at: usize) -> String {
        format!("127.0.0.1:{}", self.files.peers[at].quorum)
    }

    /// Returns the process id of a member, or `None` while it is down.
    pub fn process(&self, at: usize) -> Option<u32> {
        self.processes[at].as_ref().and_then(Child::id)
    }

    /// Starts a member with the data that it has on disk.
    pub fn restart(&mut self, at: usize) -> anyhow::Result<()> {
        let dir = &self.files.dirs[at];
        let log = fs::File::options().create(true).append(true).open(dir.path("log"))?;
        let process = Command::from(server_command(dir))
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .context("cannot start a member")?;
        self.processes[at] = Some(process);
        Ok(())
    }

    /// Adds lines to a member's settings and has the member reload them.
    pub fn reload(&mut self, at: usize, more: &str) -> anyhow::Result<()> {
        self.files.dirs[at].write("zoo.cfg", &(self.files.config(at) + more));
        self.signal(at, Signal::SIGHUP)
    }

    /// Stops a member with SIGTERM, and waits until its process has ended.
    pub async fn stop(&mut self, at: usize) -> anyhow::Result<()> {
        self.signal(at, Signal::SIGTERM)?;
        let mut process = self.processes[at].take().context("the member is down already")?;
        process.wait().await.context("cannot stop a member").map(drop)
    }

    /// Stops a member's process with SIGSTOP. All its connections stay open.
    pub fn freeze(&self, at: usize) -> anyhow::Result<()> {
        self.signal(at, Signal::SIGSTOP)
    }

    /// Continues a frozen member.
    pub fn thaw(&self, at: usize) -> anyhow::Result<()> {
        self.signal(at, Signal::SIGCONT)
    }

    /// Moves the data of a stopped member away, except its `myid`.
    pub fn wipe_disk(&self, at: usize) -> anyhow::Result<()> {
        ensure!(self.processes[at].is_none(), "member {} runs", at + 1);
        let home = &self.files.dirs[at];
        let away = (1..).map(|number| home.path(&format!("emptied-{number}"))).find(|path| !path.exists());
        let away = away.context("a name is free")?;
        fs::rename(home.path("data/version-2"), away).context("move a member's data away")
    }

    fn signal(&self, at: usize, signal: Signal) -> anyhow::Result<()> {
        let process = self.process(at).context("the member is down")?;
        kill(Pid::from_raw(i32::try_from(process)?), signal).context("signal a member")
    }

    /// Ends a member with SIGKILL.
    pub async fn kill(&mut self, at: usize) -> anyhow::Result<()> {
        let mut process = self.processes[at].take().context("the member is down already")?;
        process.kill().await.context("cannot kill a member")
    }

    /// Waits for a leader and returns its index.
    pub async fn leader(&mut self, within: Duration) -> anyhow::Result<usize> {
        let hosts: Vec<String> = (0..self.size()).map(|at| self.host(at)).collect();
        let found = timeout(within, leader_of(&hosts)).await;
        match found {
            Ok(at) => Ok(at),
            Err(_) => bail!("nobody leads within {within:?}; {}", self.state().await),
        }
    }

    /// Waits until every member serves.
    pub async fn wait_until_serving(&mut self, within: Duration) -> anyhow::Result<()> {
        let end = Instant::now() + within;
        for at in 0..self.size() {
            let host = self.host(at);
            let serves = async {
                while mode(&host).await.is_none() {
                    sleep(POLL_INTERVAL).await;
                }
            };

            if timeout_at(end, serves).await.is_err() {
                bail!("member {} does not serve within {within:?}; {}", at + 1, self.state().await);
            }

            let process = self.processes[at].as_mut().context("a member is down")?;
            if let Some(status) = process.try_wait()? {
                bail!("member {} has ended: {status}; {}", at + 1, self.state().await);
            }
        }
        Ok(())
    }

    /// Waits until every member serves and has applied all txns that any member had applied when all served.
    pub async fn wait_until_in_sync(&mut self, within: Duration) -> anyhow::Result<()> {
        let end = Instant::now() + within;
        self.wait_until_serving(within).await?;

        let mut newest = 0;
        for at in 0..self.size() {
            // A new leader reports the start of its epoch, which the others report only after its first txn.
            let txn = zxid(&self.host(at)).await.filter(|zxid| zxid & 0xffff_ffff != 0);
            newest = newest.max(txn.unwrap_or(0));
        }

        for at in 0..self.size() {
            let host = self.host(at);
            let catches_up = async {
                while zxid(&host).await.is_none_or(|zxid| zxid < newest) {
                    sleep(POLL_INTERVAL).await;
                }
            };
            if timeout_at(end, catches_up).await.is_err() {
                bail!(
                    "member {} lacks txns up to 0x{newest:x} after {within:?}; {}",
                    at + 1,
                    self.state().await
                );
            }
        }
        Ok(())
    }

    /// Returns each member's mode and the path of its log, for error messages.
    async fn state(&self) -> String {
        let mut text = Vec::new();
        for (at, dir) in self.files.dirs.iter().enumerate() {
            let mode = mode(&self.host(at)).await;
            text.push(format!(
                "member {}: {} ({})",
                at + 1,
                mode.unwrap_or("does not serve".into()),
                dir.path("log").display()
            ));
        }
        text.join(", ")
    }
}

/// Waits until one of the hosts leads, and returns its index.
pub async fn leader_of(hosts: &[String]) -> usize {
    loop {
        for (at, host) in hosts.iter().enumerate() {
            if mode(host).await.as_deref() == Some("leader") {
                return at;
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the mode that `srvr` reports, or `None` while the member does not serve.
pub async fn mode(host: &str) -> Option<String> {
    srvr(host, "Mode: ").await
}

/// Returns the last zxid that a member has applied, or `None` while it does not serve.
async fn zxid(host: &str) -> Option<u64> {
    let text = srvr(host, "Zxid: 0x").await?;
    u64::from_str_radix(&text, 16).ok()
}

/// Returns the rest of the line that starts with `field` in the reply to `srvr`.
async fn srvr(host: &str, field: &str) -> Option<String> {
    let query = async {
        let mut stream = TcpStream::connect(host).await.ok()?;
        stream.write_all(b"srvr").await.ok()?;
        let mut reply = String::new();
        stream.read_to_string(&mut reply).await.ok()?;
        reply.lines().find_map(|line| line.strip_prefix(field)).map(str::to_owned)
    };
    timeout(POLL_TIMEOUT, query).await.ok().flatten()
}

/// Returns ports that nothing listens on. They lie below the range from which Linux takes the local ports of outgoing
/// connections: a restarted member needs its ports again.
pub fn free_ports(count: usize) -> anyhow::Result<Vec<u16>> {
    let first = 28_000 + u16::try_from(std::process::id() % 4_000)?;
    let is_free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
    let ports: Vec<u16> = (first..32_768).filter(is_free).take(count).collect();
    ensure!(ports.len() == count, "{} of {count} ports are free from {first} on", ports.len());
    Ok(ports)
}
