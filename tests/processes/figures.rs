//! The figures of this machine that need no cluster, as rows of the table in docs/benchmarks.md.
//!
//! Invariants:
//! * each row was measured in this run;
//! * no other process of this project runs meanwhile.
//!
//! See also: the checks of these figures (`main`), the figures of a Kubernetes cluster (`tests/e2e`).

use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use crate::ensemble::{free_ports, leader_of, mode};
use crate::fresh_directory;
use crate::testkit::process::PROGRAM;

/// Number of elections that are measured.
const ELECTIONS: usize = 20;
/// Time limit until all members serve again.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Measures and prints all rows.
pub async fn run() -> anyhow::Result<()> {
    let elections = elections().await?;
    println!(
        "| Election after `kill -9` of the leader in `quorate local`, median of {ELECTIONS} | {} ms ({} to {} ms) |",
        elections[ELECTIONS / 2].as_millis(),
        elections[0].as_millis(),
        elections[ELECTIONS - 1].as_millis()
    );
    Ok(())
}

/// Returns the times from `kill -9` of the leader of `quorate local` to the next leader, ascending.
async fn elections() -> anyhow::Result<Vec<Duration>> {
    let dir = fresh_directory("elections")?;
    let base = free_ports(1)?[0].min(60_000);
    let mut local = Command::new(PROGRAM)
        .args(["local", "--members", "3", "--restart", "--base-port", &base.to_string(), "--data"])
        .arg(&dir)
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .context("cannot start quorate local")?;
    let mut lines = BufReader::new(local.stdout.take().context("its output is piped")?).lines();
    let hosts: Vec<String> = (0..3).map(|at| format!("127.0.0.1:{}", base + at)).collect();

    let mut times = Vec::new();
    while times.len() < ELECTIONS {
        timeout(RECOVERY_TIMEOUT, wait_until_serving(&hosts))
            .await
            .context("timed out waiting for all members")?;
        let leader =
            timeout(RECOVERY_TIMEOUT, leader_of(&hosts)).await.context("timed out waiting for a leader")?;
        kill_member(&local, leader + 1).await?;
        let killed = Instant::now();

        // The killed member may also become the leader again, if it restarts early enough to be elected.
        timeout(RECOVERY_TIMEOUT, leader_of(&hosts)).await.context("timed out waiting for a leader")?;
        times.push(killed.elapsed());

        // `quorate local` prints that the member ended, and that it was restarted.
        let again = async {
            while let Ok(Some(line)) = lines.next_line().await {
                if line.contains(" restarted") {
                    return;
                }
            }
        };
        timeout(RECOVERY_TIMEOUT, again).await.context("timed out waiting for the restart of a member")?;
    }

    local.kill().await.context("cannot stop quorate local")?;
    times.sort();
    Ok(times)
}

/// Waits until every host serves.
async fn wait_until_serving(hosts: &[String]) {
    for host in hosts {
        while mode(host).await.is_none() {
            sleep(Duration::from_millis(20)).await;
        }
    }
}

/// Kills the process of one member of `quorate local`: the child process with the member's directory in its arguments.
async fn kill_member(local: &Child, number: usize) -> anyhow::Result<()> {
    let parent = local.id().context("quorate local has ended")?;
    let place = format!("member-{number}/");
    let is_member = |process: &str| {
        let read =
            |file: &str| std::fs::read_to_string(format!("/proc/{process}/{file}")).unwrap_or_default();
        let is_child = read("status").lines().any(|line| line == format!("PPid:\t{parent}"));
        is_child && read("cmdline").contains(&place)
    };
    let processes = std::fs::read_dir("/proc").context("cannot list processes")?;
    let mut names = processes.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let process = names.find(|name| is_member(name));
    let process = process.with_context(|| format!("member {number} does not run"))?;
    let kill = Command::new("sh").args(["-c", &format!("kill -9 {process}")]).status();
    let killed = kill.await.context("cannot run kill")?;
    ensure!(killed.success(), "kill -9 {process}: {killed}");
    Ok(())
}
