//! The memory of an idle server: for each idle session, and after a restart.
//!
//! Invariants:
//! * every session has had traffic, so that buffers that stay allocated after traffic are counted.
//!
//! See also: sessions under load (`load`, `quorate bench`).

use std::time::Duration;

use anyhow::{Context as _, ensure};
use quorate_base::wire::Writer;
use quorate_proto::Op;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};
use zookeeper_client::{Acls, Client, CreateMode};

use crate::ensemble::Ensemble;
use crate::{RECOVERY_TIMEOUT, fresh_directory};

/// Maximum number of sessions over which the growth is measured. The process's limit of open files may lower it.
const SESSIONS_MAX: usize = 10_000;
/// File descriptors reserved for other purposes, here and in the server.
const DESCRIPTORS_SPARE: usize = 200;
/// Sessions before the first measurement, so that one-time allocations do not count.
const SESSIONS_FIRST: usize = 50;
/// Limit of the memory for each session.
const SESSION_BYTES_MAX: usize = 8 << 10;
/// Number and size of the nodes that the server reads at the start. These are far more txns than the server keeps in
/// memory for learners.
const NODES: usize = 5_000;
const NODE_BYTES: usize = 20_000;
/// Limit of the growth over a restart, in percent.
const GROWTH_MAX: usize = 25;
/// Time limit for the server to return memory to the system.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(20);
/// Session timeout. It is longer than the test, which sends no pings to keep sessions alive.
const SESSION_MS: i32 = 40_000;
/// Size of the responses to a connect request and to a ping.
const CONNECT_RESPONSE_BYTES: usize = 41;
const PONG_BYTES: usize = 20;

/// Returns the number of opened sessions, and the bytes by which the server grew for each. Fails if a session takes
/// more than [`SESSION_BYTES_MAX`].
pub async fn measure() -> anyhow::Result<(usize, usize)> {
    let dir = fresh_directory("idle")?;
    let ensemble = Ensemble::start(&dir, 1).await?;
    let process = ensemble.process(0).context("the member runs")?;

    let _first = open(&ensemble.host(0), SESSIONS_FIRST).await?;
    let before = resident_bytes(process)?;

    let count = SESSIONS_MAX.min(descriptors()?.saturating_sub(DESCRIPTORS_SPARE));
    let mut sessions = open(&ensemble.host(0), count).await?;
    for session in &mut sessions {
        ping(session).await?;
    }

    // The server frees the buffers of idle connections with a delay, so wait until its memory stops falling.
    let end = Instant::now() + RELEASE_TIMEOUT;
    let mut least = usize::MAX;
    loop {
        let each = resident_bytes(process)?.saturating_sub(before) / count;
        if each < least {
            least = each;
        } else if each <= SESSION_BYTES_MAX {
            return Ok((count, each));
        }
        ensure!(Instant::now() < end, "an idle session costs {each} bytes, over {SESSION_BYTES_MAX}");
        sleep(Duration::from_millis(100)).await;
    }
}

/// Returns the memory of a server before and after a restart. Fails if it grew by more than [`GROWTH_MAX`].
pub async fn measure_start() -> anyhow::Result<(usize, usize)> {
    let dir = fresh_directory("start")?;
    let mut ensemble = Ensemble::start(&dir, 1).await?;

    let client = Client::connect(&ensemble.host(0)).await?;
    let options = CreateMode::Persistent.with_acls(Acls::anyone_all());
    for number in 0..NODES {
        client.create(&format!("/{number}"), &[7; NODE_BYTES], &options).await?;
    }
    let before = resident_bytes(ensemble.process(0).context("the member runs")?)?;

    ensemble.kill(0).await?;
    ensemble.restart(0)?;
    ensemble.wait_until_serving(RECOVERY_TIMEOUT).await?;
    let (_, stat) = client.get_data(&format!("/{}", NODES - 1)).await?;
    ensure!(usize::try_from(stat.data_length)? == NODE_BYTES, "the last node is not whole: {stat:?}");
    drop(client); // its pings would be traffic

    let process = ensemble.process(0).context("the member runs")?;
    let end = Instant::now() + RELEASE_TIMEOUT;
    loop {
        let after = resident_bytes(process)?;
        if after <= before / 100 * (100 + GROWTH_MAX) {
            return Ok((before, after));
        }
        ensure!(Instant::now() < end, "{after} bytes after a start, {before} before");
        sleep(Duration::from_millis(100)).await;
    }
}

async fn open(host: &str, count: usize) -> anyhow::Result<Vec<TcpStream>> {
    let mut hello = Writer::new();
    hello.i32(45).i32(0).i64(0).i32(SESSION_MS).i64(0).buffer(Some(&[0; 16])).bool(false);
    let hello = hello.finish();
    let mut sessions = Vec::with_capacity(count);
    for _ in 0..count {
        let mut session = TcpStream::connect(host).await.context("connect")?;
        session.write_all(&hello).await?;
        session.read_exact(&mut [0; CONNECT_RESPONSE_BYTES]).await.context("a session is granted")?;
        sessions.push(session);
    }
    Ok(sessions)
}

async fn ping(session: &mut TcpStream) -> anyhow::Result<()> {
    let mut ping = Writer::new();
    ping.i32(8).i32(-2).i32(Op::Ping.as_wire());
    session.write_all(&ping.finish()).await?;
    session.read_exact(&mut [0; PONG_BYTES]).await.context("a ping is answered")?;
    Ok(())
}

fn resident_bytes(process: u32) -> anyhow::Result<usize> {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).context("the member runs")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("its memory")?;
    Ok(line.trim().trim_end_matches(" kB").parse::<usize>()? << 10)
}

/// Returns the number of file descriptors that this process may open.
fn descriptors() -> anyhow::Result<usize> {
    let limits = std::fs::read_to_string("/proc/self/limits")?;
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files")).context("the limit")?;
    let soft = line.split_whitespace().next().context("the limit")?;
    Ok(soft.parse().unwrap_or(usize::MAX)) // it may be `unlimited`
}
