//! A program's own `quorate bench lock` with one waiter, since the speed of a lock also depends on its client.
//!
//! Released programs cannot pause, and report only at their end. So signals pause the process, and the hand-overs are
//! counted on the server.
//!
//! See also: taking turns (`slices`).

use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::process::{Child, Command};

use super::product::{Product, Running};
use crate::connection::Connection;
use crate::nodes::children;
use quorate_base::wire::Reader;
use quorate_client::connection::name_of;
use quorate_proto::{Request, Stat};

/// Timeout for the first request for the lock, and the interval between checks for it.
const START_WAIT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A paused process with two sessions that compete for a lock. Dropping it kills the process.
pub struct LockClient {
    process: Child,
    control: Connection,
    path: String,
}

impl LockClient {
    /// Starts the client of `product` on the first member of `running`, and waits until it has created its lock.
    pub async fn start(product: &Product, running: &Running) -> anyhow::Result<LockClient> {
        let mut command = match product {
            Product::Quorate { program } | Product::Baseline { program, .. } => Command::new(program),
            Product::ZooKeeper { .. } => bail!("ZooKeeper has no command that measures a lock"),
        };
        let targets = running.targets().await?;
        let (host, chroot) = (&targets.hosts[0], targets.chroot.as_str());
        command.args([
            "bench",
            "lock",
            "--waiters",
            "1",
            "--duration",
            "3600",
            "--server",
            &format!("{host}{chroot}"),
        ]);
        if let Some(login) = &running.login {
            command.args(login.flags()?);
        }

        // The user's context and credentials are for other servers.
        let inherited =
            std::env::vars_os().filter(|(name, _)| !name.as_encoded_bytes().starts_with(b"QUORATE_"));
        command.env_clear().envs(inherited).env("QUORATE_CONTEXTS_FILE", "/dev/null");
        command.stdin(Stdio::null()).stdout(Stdio::null()).kill_on_drop(true);

        let control = targets.connect(host).await?;
        let process = command.spawn().context("cannot start bench lock")?;
        let (mut client, begun) = (LockClient { process, control, path: String::new() }, Instant::now());
        loop {
            client.run_for(POLL_INTERVAL).await?;
            let names = children(&mut client.control, if chroot.is_empty() { "/" } else { chroot }).await?;
            if let Some(name) = names.iter().find(|name| name.starts_with("quorate-bench-lock-")) {
                return Ok(LockClient { path: format!("{chroot}/{name}"), ..client });
            }
            ensure!(begun.elapsed() < START_WAIT, "bench lock created no lock within {START_WAIT:?}");
        }
    }

    pub async fn run_for(&mut self, time: Duration) -> anyhow::Result<()> {
        let pid = Pid::from_raw(self.process.id().context("bench lock has exited")?.cast_signed());
        kill(pid, Signal::SIGCONT).context("cannot resume bench lock")?;
        if let Ok(status) = tokio::time::timeout(time, self.process.wait()).await {
            bail!("bench lock ended early: {}", status.context("cannot check bench lock")?);
        }
        kill(pid, Signal::SIGSTOP).context("cannot pause bench lock")?;

        // The slices may outlast the timeout of the session that counts.
        self.control.call(&Request::Ping).await.map(drop)
    }

    /// Returns how often the lock has changed hands. Each time, one child is deleted and one is created.
    pub async fn hand_overs(&mut self) -> anyhow::Result<u64> {
        let reply = self.control.call(&Request::exists(&self.path)).await?;
        let reply = reply.map_err(|error| anyhow!("cannot read {}: {}", self.path, name_of(error)))?;
        Ok(u64::from(Stat::decode(&mut Reader::new(reply))?.cversion.cast_unsigned()) / 2)
    }
}
