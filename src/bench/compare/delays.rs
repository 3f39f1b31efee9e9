//! Slower disks and links for the servers of a comparison, without root or support by the kernel.
//!
//! A preloaded library (`delays.c`) prolongs syncs, and diverts connections to quorum ports through proxies in this
//! process. So all members keep the same `server.N` lines. Clients and votes are not delayed.
//!
//! Invariants:
//! * a server that has not loaded the library is not measured.

use std::ffi::OsString;
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context as _, ensure};
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::task::JoinSet;

const LIBRARY: &str = "quorate-delays.so";
/// Size of a proxy's reads.
const CHUNK_BYTES: usize = 64 << 10;
/// Maximum number of delayed reads in one direction of a link. With more, the proxy stops reading.
const CHUNKS_MAX: usize = 4096;
/// Attempts to reach a quorum port, and the pause between them. ZooKeeper opens the port only once it leads.
const CONNECT_ATTEMPTS: usize = 200;
const CONNECT_PAUSE: Duration = Duration::from_millis(10);

/// The delays of disks and links.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct DelayArgs {
    /// Make each sync of a file take at least this long. Needs cc, and dynamically linked servers.
    #[arg(long, value_name = "MS", default_value_t = 0, value_parser = clap::value_parser!(u64).range(..=1_000))]
    pub sync_ms: u64,
    /// Add this to the round trip between leader and followers. Needs the same as --sync-ms.
    #[arg(long, value_name = "MS", default_value_t = 0, value_parser = clap::value_parser!(u64).range(..=1_000))]
    pub round_trip_ms: u64,
}

/// The delays of one ensemble.
#[derive(Default)]
pub struct Delays {
    /// The variables for each server; none without delays.
    pub environment: Vec<(String, OsString)>,
    proxies: JoinSet<io::Result<()>>,
}

impl Delays {
    /// Builds the library in `dir`, and starts a proxy for each quorum port, as far as `args` need them.
    pub async fn start(args: DelayArgs, dir: &Path, quorum_ports: &[u16]) -> anyhow::Result<Delays> {
        let mut delays = Delays::default();
        if args.sync_ms > 0 || args.round_trip_ms > 0 {
            let library = build_library(dir, args.sync_ms).await?;
            delays.environment.push(("LD_PRELOAD".to_owned(), library.into()));
        }

        if args.round_trip_ms > 0 {
            for port in quorum_ports {
                let listener =
                    TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.context("cannot start a proxy")?;
                let proxy_port = listener.local_addr()?.port();
                delays.environment.push((format!("BENCH_PROXY_{port}"), proxy_port.to_string().into()));
                delays.proxies.spawn(accept(listener, *port, Duration::from_millis(args.round_trip_ms) / 2));
            }
        }
        Ok(delays)
    }

    /// Returns an error if the delays do not apply to a server's process.
    pub fn check(&self, pid: u32) -> anyhow::Result<()> {
        if self.environment.is_empty() {
            return Ok(());
        }
        let maps =
            fs::read_to_string(format!("/proc/{pid}/maps")).context("cannot list a server's libraries")?;
        ensure!(
            maps.contains(LIBRARY),
            "the server has not loaded the library for --sync-ms and --round-trip-ms; give --quorate a dynamically \
             linked program, as from cargo build --release, and --data a path without spaces, colons or noexec"
        );
        Ok(())
    }
}

async fn build_library(dir: &Path, sync_ms: u64) -> anyhow::Result<PathBuf> {
    let (source, library) = (dir.join("delays.c"), dir.join(LIBRARY));
    fs::write(&source, include_str!("delays.c"))
        .with_context(|| format!("cannot write {}", source.display()))?;

    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", &format!("-DSYNC_MS={sync_ms}"), "-o"]).args([&library, &source]);
    let status =
        compiler.status().await.context("cannot run cc; --sync-ms and --round-trip-ms need a C compiler")?;
    ensure!(status.success(), "cannot compile {}: {status}", source.display());
    Ok(library)
}

/// Relays each connection to `port`. That takes threads, since tokio's timers count whole milliseconds.
async fn accept(listener: TcpListener, port: u16, delay: Duration) -> io::Result<()> {
    let mut links = JoinSet::new();
    loop {
        let learner = listener.accept().await?.0.into_std()?;
        links.spawn_blocking(move || relay(&learner, port, delay));
    }
}

/// Forwards both directions of a link until one of its servers closes it.
fn relay(learner: &TcpStream, port: u16, delay: Duration) -> io::Result<()> {
    let connect = |_| {
        TcpStream::connect((Ipv4Addr::LOCALHOST, port)).inspect_err(|_| thread::sleep(CONNECT_PAUSE)).ok()
    };
    let leader = (0..CONNECT_ATTEMPTS).find_map(connect).ok_or(io::ErrorKind::ConnectionRefused)?;
    learner.set_nonblocking(false)?;
    learner.set_nodelay(true)?;
    leader.set_nodelay(true)?;

    thread::scope(|scope| {
        scope.spawn(|| forward(learner, &leader, delay));
        forward(&leader, learner, delay);
    });
    Ok(())
}

/// Writes bytes `delay` after they were read. Reading continues meanwhile, so that the delay does not limit the rate.
fn forward(mut from: &TcpStream, mut to: &TcpStream, delay: Duration) {
    let (sender, chunks) = sync_channel(CHUNKS_MAX);
    thread::scope(|scope| {
        scope.spawn(move || {
            let mut buffer = vec![0; CHUNK_BYTES];
            while let Ok(count @ 1..) = from.read(&mut buffer)
                && sender.send((Instant::now(), buffer[..count].to_vec())).is_ok()
            {}
        });

        for (arrived, chunk) in chunks {
            thread::sleep(delay.saturating_sub(arrived.elapsed()));
            if to.write_all(&chunk).is_err() {
                break;
            }
        }
        drop(to.shutdown(Shutdown::Both)); // also ends the other direction
    });
}
