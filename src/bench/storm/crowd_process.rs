//! A crowd of the storm `failover` in a child process, which runs the hidden command `quorate bench crowd`.
//!
//! The parent writes a line to begin a step. The child writes a line whenever all its sessions wait for the next step,
//! and after the last one a line with its counts.
//!
//! Invariants:
//! * the child ends when its input closes, so it does not outlive a killed parent.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;

use anyhow::Context as _;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::crowd::Crowd;
use super::failover::{STEPS, run_client};
use super::session::{SessionCounts, SessionOptions};
use super::{SizeArgs, Storm, StormRun};
use crate::Targets;
use crate::compare::Login;
use crate::nodes::Nodes;

/// The error for a child that has failed. It prints the reason itself.
const ENDED: &str = "a process with sessions of the storm has ended";

/// The parent's handle of a child. Dropping it kills the child.
pub(super) struct CrowdProcess {
    child: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl CrowdProcess {
    /// Starts the process for the sessions that begin on the member with this index.
    pub fn spawn(run: &StormRun, member: usize, login: Option<&Login>) -> anyhow::Result<CrowdProcess> {
        let StormRun { plan, nodes, .. } = run;
        let mut child = Command::new(std::env::current_exe().context("cannot locate this executable")?)
            .args(["bench", "crowd", &nodes.servers.hosts.join(","), &member.to_string(), nodes.root()])
            .args(login.map(|login| &login.dir))
            .arg(format!("--sessions={}", plan.sessions))
            .arg(format!("--nodes={}", plan.nodes))
            .arg(format!("--watches={}", plan.watches))
            .arg(format!("--session-timeout={}", plan.session_timeout.as_secs()))
            // With RUST_BACKTRACE, each lost connection would cost a backtrace.
            .env("RUST_LIB_BACKTRACE", "0")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("cannot start a process for the sessions of the storm")?;

        let input = child.stdin.take().expect("the input is piped");
        let output = BufReader::new(child.stdout.take().expect("the output is piped")).lines();
        Ok(CrowdProcess { child, input, output })
    }

    pub async fn begin_step(&mut self) -> anyhow::Result<()> {
        self.input.write_all(b"\n").await.context(ENDED)
    }

    /// Waits until all sessions wait for the next step.
    pub async fn gather(&mut self) -> anyhow::Result<()> {
        self.output.next_line().await?.context(ENDED).map(drop)
    }

    /// Waits for the end of the last step.
    pub async fn finish(mut self) -> anyhow::Result<SessionCounts> {
        let (resumed, lost) = serde_json::from_str(&self.output.next_line().await?.context(ENDED)?)?;
        self.child.wait().await?;
        Ok(SessionCounts { resumed, lost })
    }
}

/// Arguments of the child.
#[derive(Clone, Debug, clap::Args)]
pub struct CrowdArgs {
    /// The addresses of all members.
    hosts: String,
    /// The index of the member on which the sessions begin.
    member: u64,
    /// The root node of the storm.
    root: String,
    /// The directory of a secure ensemble.
    secure_dir: Option<PathBuf>,
    #[command(flatten)]
    sizes: SizeArgs,
}

impl CrowdArgs {
    /// Runs the child.
    pub async fn run(&self) -> anyhow::Result<()> {
        let (steps, closed) = (Arc::new(Notify::new()), CancellationToken::new());
        let (sender, guard) = (Arc::clone(&steps), closed.clone().drop_guard());

        // Not a blocking task, for which the runtime would wait at its end.
        std::thread::spawn(move || {
            std::io::stdin().lines().map_while(Result::ok).for_each(|_| sender.notify_one());
            drop(guard);
        });
        closed.run_until_cancelled(self.take_steps(&steps)).await.context("the storm has ended")?
    }

    async fn take_steps(&self, steps: &Notify) -> anyhow::Result<()> {
        let plan = self.sizes.plan(&[Storm::Failover])?[0];
        let hosts = self.hosts.split(',').map(str::to_owned).collect();
        let login = self.secure_dir.clone().map(|dir| Login { dir });
        let nodes = Nodes::existing(Targets::of_members(hosts, login.as_ref())?, &self.root);
        let numbers = (self.member..plan.sessions).step_by(nodes.servers.hosts.len());
        let run = StormRun { plan, nodes: nodes.clone(), pids: Vec::new() };
        let options = SessionOptions::replaced_after(plan.session_timeout);
        let script = move |client| run_client(client, plan, nodes.clone());
        let mut crowd = Crowd::open_part(&run, numbers, options, script).await?;

        let wait_for_parent = async || {
            writeln!(std::io::stdout())?;
            steps.notified().await;
            anyhow::Ok(())
        };
        for _ in 0..STEPS {
            wait_for_parent().await?;
            crowd.step().await?;
        }
        wait_for_parent().await?;

        let SessionCounts { resumed, lost } = SessionCounts::sum(&crowd.finish().await?);
        Ok(writeln!(std::io::stdout(), "[{resumed}, {lost}]")?)
    }
}
