//! A load: connections that send requests without a pause, and their results.
//!
//! Invariants:
//! * each connection keeps a fixed number of requests in flight, so that the servers determine the rate;
//! * nodes created by a load are removed at its end, unless the caller keeps them.
//!
//! See also: one client (`worker`), starting servers (`compare`).

use std::collections::BTreeMap;
use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use tokio::sync::{OwnedRwLockWriteGuard, RwLock, RwLockReadGuard};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::connection::bulk;
use super::gaps::Gaps;
use super::measured::{Counts, LoadResult};
use super::mix::{Mix, OPERATIONS};
use super::nodes::Nodes;
use super::request::{ParentPaths, Template};
use super::worker::{self, ClientWorkload, HostProvider};
use crate::Targets;

/// Default number of connections: a server accepts 60 from one address (`maxClientCnxns`), and other clients on this
/// machine need some of them.
const CONNECTIONS: u32 = 50;

/// The operations and size of a load.
#[derive(Clone, Debug, clap::Args)]
pub struct LoadArgs {
    /// Operations and their shares: read, set, create, delete, list, multi, watch.
    #[arg(long, default_value = "read", value_name = "OPERATION=SHARE,…")]
    pub mix: Mix,
    /// Connections, each with a session of its own.
    #[arg(long, default_value_t = CONNECTIONS, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub connections: u32,
    /// Requests in flight on each connection.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub pipeline: u32,
    /// Size of the data in each node, in bytes.
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(0..=1_000_000))]
    pub size: u32,
    /// Number of nodes to read and set.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    pub keys: u32,
    /// Additional sessions, each with a persistent watch on one of the keys.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=100_000))]
    pub watchers: u32,
}

impl LoadArgs {
    /// Adds the probable reason to the error of a refused connection: servers that accepted others have reached a
    /// limit.
    fn explain_refusal(&self, error: anyhow::Error, connected: u64) -> anyhow::Error {
        if connected == 0 {
            return error;
        }
        let wanted = u64::from(self.connections) + u64::from(self.watchers);
        error.context(format!(
            "connected {connected} of {wanted} clients; raise maxClientCnxns on the servers, or use fewer --connections or --watchers"
        ))
    }
}

/// The phase of a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum LoadPhase {
    /// Requests are sent and not counted.
    WarmingUp,
    /// Requests are sent and counted.
    Measured,
    /// No more requests are sent.
    Stopped,
}

/// State that the connections of a load share.
#[derive(Debug)]
pub struct LoadState {
    phase: AtomicU8,
    /// Replies so far, also outside of the measurement.
    answers: AtomicU64,
    /// Maximum latency since the last [`Load::take_longest`], in µs.
    longest_us: AtomicU64,
    /// Times without a successful request.
    pub gaps: Gaps,
    stop: CancellationToken,
    is_paused: AtomicBool,
    /// Shared by the clients that have requests in flight, and held exclusively during a pause.
    turn: Arc<RwLock<()>>,
    keeps_nodes: AtomicBool,
}

impl LoadState {
    /// Creates the state of a load that begins to warm up.
    pub fn new() -> Arc<LoadState> {
        let phase = AtomicU8::new(LoadPhase::WarmingUp as u8);
        let (answers, longest_us) = (AtomicU64::new(0), AtomicU64::new(0));
        let (gaps, stop) = (Gaps::new(Instant::now()), CancellationToken::new());
        let (is_paused, turn, keeps_nodes) = Default::default();
        Arc::new(LoadState { phase, answers, longest_us, gaps, stop, is_paused, turn, keeps_nodes })
    }

    pub fn is_paused(&self) -> bool {
        self.is_paused.load(Ordering::Relaxed)
    }

    /// Waits for the end of a pause. The next pause begins only after the guard is dropped.
    pub async fn take_turn(&self) -> RwLockReadGuard<'_, ()> {
        self.turn.read().await
    }

    pub fn keeps_nodes(&self) -> bool {
        self.keeps_nodes.load(Ordering::Relaxed)
    }

    pub fn phase(&self) -> LoadPhase {
        match self.phase.load(Ordering::Relaxed) {
            0 => LoadPhase::WarmingUp,
            1 => LoadPhase::Measured,
            _ => LoadPhase::Stopped,
        }
    }

    /// Waits until the load stops.
    pub async fn stopped(&self) {
        self.stop.cancelled().await;
    }

    /// Counts replies that arrived together, and their maximum latency.
    pub fn count(&self, answers: u64, longest: Duration) {
        self.answers.fetch_add(answers, Ordering::Relaxed);
        let longest_us = u64::try_from(longest.as_micros()).unwrap_or(u64::MAX);
        self.longest_us.fetch_max(longest_us, Ordering::Relaxed);
    }

    pub fn answers(&self) -> u64 {
        self.answers.load(Ordering::Relaxed)
    }

    pub fn enter(&self, phase: LoadPhase) {
        self.phase.store(phase as u8, Ordering::Relaxed);
        if phase == LoadPhase::Stopped {
            self.stop.cancel();
        }
    }
}

/// A running load.
pub struct Load {
    state: Arc<LoadState>,
    running: JoinSet<anyhow::Result<Counts>>,
    /// When the measurement began; `None` while warming up.
    begun: Option<Instant>,
    nodes: Nodes,
    pause: Option<OwnedRwLockWriteGuard<()>>,
}

impl Load {
    /// Creates nodes, connects, and begins to send requests.
    pub async fn start(args: &LoadArgs, servers: Targets) -> anyhow::Result<Load> {
        let nodes = Load::nodes(args, servers).await?;
        Load::begin(args, nodes).await
    }

    /// Creates the parent node of a load.
    pub async fn nodes(args: &LoadArgs, servers: Targets) -> anyhow::Result<Nodes> {
        let servers = Arc::new(servers);
        Nodes::new(&servers, &servers.chroot, u64::from(args.keys), u64::from(args.connections)).await
    }

    /// Creates the other nodes, connects, and begins to send requests.
    pub async fn begin(args: &LoadArgs, nodes: Nodes) -> anyhow::Result<Load> {
        let (servers, keys) = (Arc::clone(&nodes.servers), u64::from(args.keys));
        let data = vec![b'x'; args.size as usize];
        nodes.fill(&data).await?;

        // Open every session before any of them sends, so that the load begins on all connections together.
        let state = LoadState::new();
        let (mut open, mut silent) = (Vec::new(), BTreeMap::new());
        for number in 0..u64::from(args.connections) {
            let mut route = HostProvider::new(&servers, number);
            let wanted = route.server().to_owned();
            let opened = route.open().await;
            let (connection, refusal) = opened.map_err(|error| args.explain_refusal(error, number))?;
            if let Some(error) = refusal {
                silent.entry(wanted).or_insert(error);
            }
            let places = ParentPaths { keys: nodes.keys(), created: nodes.created_by(number) };
            let templates = OPERATIONS.map(|operation| Template::of(operation, &places, &data));
            let pipeline = args.pipeline as usize;
            let work = ClientWorkload::new(args.mix.clone(), Arc::new(templates), keys, pipeline, number);
            open.push((connection, route, work));
        }

        for (server, error) in silent {
            let reason = error.root_cause();
            let _ = writeln!(
                std::io::stderr(),
                "quorate bench: {server} opened no session ({reason}); using the next server for its share of the load"
            );
        }

        // The watches are in place before the first write.
        let (mut running, watch) = (JoinSet::new(), Template::watch(&nodes.keys()));
        for number in 0..u64::from(args.watchers) {
            let (mut route, key) = (HostProvider::new(&servers, number), number % keys);
            let opened = route.open().await;
            let connected = u64::from(args.connections) + number;
            let (mut watcher, _) = opened.map_err(|error| args.explain_refusal(error, connected))?;
            bulk(&mut watcher, &watch, std::iter::once(key), &[]).await.context("cannot set a watch")?;
            running.spawn(worker::watch(watcher, route, (watch.clone(), key), Arc::clone(&state)));
        }

        for (connection, route, work) in open {
            running.spawn(worker::load(connection, route, work, Arc::clone(&state)));
        }
        Ok(Load { state, running, begun: None, nodes, pause: None })
    }

    /// Lets the load run for a time.
    pub async fn pass(&mut self, time: Duration) -> anyhow::Result<()> {
        let ended = tokio::select! {
            () = tokio::time::sleep(time) => return Ok(()),
            ended = self.running.join_next() => ended,
        };

        // Until the load stops, only a failure ends the task of a client.
        ended.context("the load has no clients")?.context("a client task failed")??;
        anyhow::bail!("a client stopped before the end of the load")
    }

    /// Returns the number of replies so far, also outside of the measurement.
    pub fn answers(&self) -> u64 {
        self.state.answers()
    }

    /// Returns the maximum latency since the last call, also outside of the measurement.
    pub fn take_longest(&self) -> Duration {
        Duration::from_micros(self.state.longest_us.swap(0, Ordering::Relaxed))
    }

    /// Returns whether the measurement has begun.
    pub fn has_begun(&self) -> bool {
        self.begun.is_some()
    }

    /// Begins the measurement.
    pub fn measure(&mut self) {
        let now = Instant::now();
        self.state.gaps.restart(now);
        self.state.enter(LoadPhase::Measured);
        self.begun = Some(now);
    }

    /// Stops sending, and waits for the replies in flight. Clients send no pings during the pause.
    pub(crate) async fn pause(&mut self) {
        if !self.state.is_paused.swap(true, Ordering::Relaxed) {
            self.pause = Some(Arc::clone(&self.state.turn).write_owned().await);
        }
    }

    pub(crate) fn resume(&mut self) {
        self.state.is_paused.store(false, Ordering::Relaxed);
        self.pause = None;
    }

    /// Like [`stop`](Self::stop), for servers whose data is removed next.
    pub(crate) async fn stop_keeping_nodes(self) -> anyhow::Result<LoadResult> {
        self.state.keeps_nodes.store(true, Ordering::Relaxed);
        self.stop().await
    }

    /// Stops the load and removes its nodes. Returns the results.
    pub async fn stop(mut self) -> anyhow::Result<LoadResult> {
        // Read the time and the gaps first, so that they include neither the wait for the clients nor the cleanup.
        let now = Instant::now();
        let time = self.begun.map_or(Duration::ZERO, |begun| now - begun);
        let longest = self.state.gaps.longest(now);
        self.state.enter(LoadPhase::Stopped);
        self.resume();

        let mut counts = Counts::default();
        while let Some(ended) = self.running.join_next().await {
            counts.add(&ended.context("a client task failed")??);
        }
        if !self.state.keeps_nodes() {
            self.nodes.remove().await?;
        }
        Ok(LoadResult { counts, time, longest })
    }
}
