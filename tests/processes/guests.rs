//! The cost of guests for the members, while many guests start at once and afterwards.
//!
//! Invariants:
//! * the guests here only receive: they cause no load of their own, and use little of the machine;
//! * one client writes all the time, one write after the other.
//!
//! See also: guests that serve clients (`tests/it`, `tests/e2e`).

use anyhow::{Context as _, ensure};
use bytes::BytesMut;
use quorate_base::{Epoch, ServerId, SessionId, Zxid};
use quorate_zab::codec::encoder::encode;
use quorate_zab::codec::{Decoder, Limits, Side};
use quorate_zab::packet::{Packet, QuorateExtension};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::task::JoinSet;
use tokio::time::{Duration, Instant, interval, timeout};
use zookeeper_client::{Acls, Client, CreateMode};

use crate::ensemble::Ensemble;
use crate::testkit::process::PROGRAM;
use crate::{RECOVERY_TIMEOUT, fresh_directory};

/// A number of guests that start at once, and the size of the tree that each receives.
#[derive(Clone, Copy, Debug)]
pub struct GuestScenario {
    guests: usize,
    tree_mb: usize,
}

/// Used in each build.
pub const DEFAULT_SCENARIO: GuestScenario = GuestScenario { guests: 100, tree_mb: 2 };
/// Used for the figures in the docs.
pub const LARGE_SCENARIO: GuestScenario = GuestScenario { guests: 200, tree_mb: 20 };

/// With guests, a write may cost a follower up to this many times the processor time that it costs without. The factor
/// was 7 when each guest received each txn in a packet of its own.
const COST_MAX: f64 = 2.5;
/// Duration of the load in each part, in seconds.
const LOAD_S: u32 = 6;
/// The id of the first guest.
const FIRST_ID: i64 = 1 << 40;
/// Time limit until the next guest gets its turn and is in sync.
const GUEST_SYNC_TIMEOUT: Duration = Duration::from_secs(120);
/// Clock ticks of `/proc/PID/stat` in a second.
const TICKS_PER_S: f64 = 100.0;

/// The writes of one client per second, and the processor time of a follower for each write, in microseconds.
struct Cost {
    writes_per_s: f64,
    write_us: f64,
}

/// Measures the cost of guests. Fails if a write costs the followers more than [`COST_MAX`] allows.
pub async fn measure(scenario: GuestScenario) -> anyhow::Result<String> {
    let dir = fresh_directory("guests")?;
    let mut ensemble = Ensemble::start(&dir, 3).await?;
    let leader = ensemble.leader(RECOVERY_TIMEOUT).await?;

    let client = Client::connect(&ensemble.hosts()).await?;
    let options = CreateMode::Persistent.with_acls(Acls::anyone_all());
    for number in 0..scenario.tree_mb * 10 {
        client.create(&format!("/{number}"), &[7; 100_000], &options).await?;
    }
    drop(client);

    let followers: Vec<usize> = (0..3).filter(|at| *at != leader).collect();
    load(&ensemble, &followers).await?; // makes the nodes that it writes
    let without = load(&ensemble, &followers).await?;

    let (started, mut joining, mut guests) = (Instant::now(), JoinSet::new(), JoinSet::new());
    for number in 0..scenario.guests {
        joining.spawn(join(ensemble.quorum_host(followers[number % 2]), FIRST_ID + number as i64));
    }
    let starting = load(&ensemble, &followers).await?;
    while let Some(joined) =
        timeout(GUEST_SYNC_TIMEOUT, joining.join_next()).await.context("a guest waits too long")?
    {
        guests.spawn(receive(joined??));
    }
    let took = started.elapsed();

    let with = load(&ensemble, &followers).await?;
    ensure!(guests.try_join_next().is_none(), "a member closed the link of a guest");

    let output = format!(
        "{} guests that got {} MB each were in sync after {:.0} s; a write cost a follower {:.0} µs of processor time before, \
         {:.0} µs meanwhile and {:.0} µs after that, at {:.0}, {:.0} and {:.0} writes a second",
        scenario.guests,
        scenario.tree_mb,
        took.as_secs_f64(),
        without.write_us,
        starting.write_us,
        with.write_us,
        without.writes_per_s,
        starting.writes_per_s,
        with.writes_per_s
    );
    ensure!(
        starting.write_us.max(with.write_us) < COST_MAX * without.write_us,
        "guests cost too much: {output}"
    );
    Ok(output)
}

/// Writes for [`LOAD_S`] seconds.
async fn load(ensemble: &Ensemble, followers: &[usize]) -> anyhow::Result<Cost> {
    let before = cpu_seconds(ensemble, followers)?;
    let duration = LOAD_S.to_string();
    let shape = ["--mix", "set", "--connections", "1", "--pipeline", "1", "--size", "100", "--keys", "100"];
    let output = Command::new(PROGRAM)
        .args(["bench", "--json", "--warm-up", "0", "--duration", &duration, "--server", &ensemble.hosts()])
        .args(shape)
        .output()
        .await
        .context("cannot run bench")?;
    ensure!(output.status.success(), "bench: {}", String::from_utf8_lossy(&output.stderr));
    let measured: serde_json::Value = serde_json::from_slice(&output.stdout).context("bench prints JSON")?;
    let writes = measured["operations"].as_f64().context("the number of writes")?;
    let took = cpu_seconds(ensemble, followers)? - before;
    Ok(Cost {
        writes_per_s: writes / f64::from(LOAD_S),
        write_us: took * 1e6 / writes / followers.len() as f64,
    })
}

/// Returns the processor time that these members have taken, in seconds.
fn cpu_seconds(ensemble: &Ensemble, members: &[usize]) -> anyhow::Result<f64> {
    let mut ticks = 0;
    for at in members {
        let process = ensemble.process(*at).context("the member runs")?;
        let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).context("the member runs")?;
        let (_, fields) = stat.rsplit_once(") ").context("its name")?;
        let times = fields.split(' ').skip(11).take(2);
        ticks += times.map(str::parse::<u64>).sum::<Result<u64, _>>()?;
    }
    Ok(ticks as f64 / TICKS_PER_S)
}

/// Connects as a guest, and answers the leader until UPTODATE arrives.
async fn join(host: String, id: i64) -> anyhow::Result<TcpStream> {
    let mut stream = TcpStream::connect(&host).await.context("cannot connect to a follower")?;
    let mark = Box::new(QuorateExtension { sessions: Some(SessionId::NONE), ..QuorateExtension::default() });
    let greeting = Packet::LearnerInfo {
        observer: true,
        accepted: Epoch(0),
        id: Some(ServerId(id)),
        config_version: Some(Zxid::ZERO),
        mark: Some(mark),
    };
    send_packet(&mut stream, &greeting).await?;

    let (mut decoder, mut bytes) = (Decoder::new(Side::Learner, Limits::default()), BytesMut::new());
    loop {
        let reply = match decoder.feed(&mut bytes)? {
            Some(Packet::LeaderInfo { .. }) => Packet::AckEpoch { current: None, last: Zxid::ZERO },
            Some(Packet::NewLeader { zxid, .. }) => Packet::Ack(zxid),
            Some(Packet::Ping(zxid)) => Packet::Pong { zxid, touched: Vec::new() },
            Some(Packet::UpToDate) => return Ok(stream),
            Some(_) => continue,
            None => {
                ensure!(
                    stream.read_buf(&mut bytes).await? > 0,
                    "{host} closed the link of a guest that waited"
                );
                continue;
            }
        };
        send_packet(&mut stream, &reply).await?;
    }
}

/// Discards all packets and sends a pong every second, until the connection ends.
async fn receive(mut stream: TcpStream) -> anyhow::Result<()> {
    let (mut bytes, mut alive) = (vec![0; 64 << 10], interval(Duration::from_secs(1)));
    loop {
        tokio::select! {
            count = stream.read(&mut bytes) => if count? == 0 { return Ok(()) },
            _ = alive.tick() => send_packet(&mut stream, &Packet::Pong { zxid: Zxid::NONE, touched: Vec::new() }).await?,
        }
    }
}

async fn send_packet(stream: &mut TcpStream, packet: &Packet) -> anyhow::Result<()> {
    let mut bytes = BytesMut::new();
    encode(packet, &mut bytes);
    stream.write_all(&bytes).await.context("cannot send to a member")
}
