//! One client of a load: it sends requests without a pause, and reconnects to another server when its own dies.
//!
//! Invariants:
//! * a request without a reply is counted as lost, never sent again: the server may have executed it;
//! * a client disconnects from an unresponsive server after the same time as ZooKeeper's clients.
//!
//! See also: starting and stopping clients (`load`), one connection (`connection`).

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::Bytes;
use tokio::time::{sleep, timeout};

use super::connection::{Connection, bulk};
use super::load::{LoadPhase, LoadState};
use super::measured::Counts;
use super::mix::{Mix, Operation};
use super::request::Template;
use crate::Targets;
use quorate_base::rng::Rng;
use quorate_client::connection::{SentRequest, ServerFrame, SessionState, SocketBuffers};

/// Silence, with requests in flight, after which the client disconnects: a third of the session timeout.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// Pause before the next server is tried. It grows by this with each failed attempt, up to the maximum.
const NEXT_PAUSE: Duration = Duration::from_millis(10);
const NEXT_PAUSE_MAX: Duration = Duration::from_millis(200);

/// Servers, in the order in which one client tries them.
#[derive(Clone, Debug)]
pub struct HostProvider {
    servers: Arc<Targets>,
    at: usize,
}

impl HostProvider {
    /// Creates the route of the client with this number. Clients are distributed over the servers.
    pub fn new(servers: &Arc<Targets>, number: u64) -> HostProvider {
        let count = u64::try_from(servers.hosts.len()).expect("a length fits");
        HostProvider {
            servers: Arc::clone(servers),
            at: usize::try_from(number % count).expect("an index fits"),
        }
    }

    pub fn server(&self) -> &str {
        &self.servers.hosts[self.at]
    }

    /// Opens or resumes `session` on the current server.
    pub async fn open_with(
        &self,
        session: SessionState,
        buffers: SocketBuffers,
    ) -> anyhow::Result<Connection> {
        self.servers.open(self.server(), session, buffers).await
    }

    async fn open_current(&self) -> anyhow::Result<Connection> {
        self.servers.connect(self.server()).await
    }

    /// Moves on to the next server.
    pub fn advance(&mut self) {
        self.at = (self.at + 1) % self.servers.hosts.len();
    }

    /// Opens a session on the first server that accepts one, starting with the current one. If that one failed, its
    /// error is returned, too.
    pub async fn open(&mut self) -> anyhow::Result<(Connection, Option<anyhow::Error>)> {
        let mut first = None;
        for _ in 0..self.servers.hosts.len() {
            match self.open_current().await {
                Ok(connection) => return Ok((connection, first)),
                Err(error) => drop(first.get_or_insert(error)),
            }
            self.advance();
        }
        Err(first.context("no server given")?)
    }

    /// Opens a session on any server, starting with the next one; `None` if the load stops meanwhile.
    async fn reopen(&mut self, state: &LoadState) -> Option<Connection> {
        let mut pause = Duration::ZERO;
        loop {
            self.advance();
            tokio::select! {
                () = state.stopped() => return None,
                opened = self.open_current() => if let Ok(connection) = opened { return Some(connection) },
            }
            pause = (pause + NEXT_PAUSE).min(NEXT_PAUSE_MAX);
            tokio::select! {
                () = state.stopped() => return None,
                () = sleep(pause) => {}
            }
        }
    }
}

/// The requests of one client.
#[derive(Debug)]
pub struct ClientWorkload {
    /// Operations and their shares.
    pub mix: Mix,
    /// The request template of each operation, indexed by operation.
    pub templates: Arc<[Template]>,
    /// The number of keys.
    pub keys: u64,
    /// Requests in flight.
    pub pipeline: usize,
    /// Chooses operations and keys.
    rng: Rng,
    /// The oldest created node that was not deleted.
    oldest: u64,
    /// The next node to create.
    next: u64,
}

impl ClientWorkload {
    /// Creates the work of a client that has no nodes yet.
    pub fn new(
        mix: Mix,
        templates: Arc<[Template]>,
        keys: u64,
        pipeline: usize,
        seed: u64,
    ) -> ClientWorkload {
        ClientWorkload { mix, templates, keys, pipeline, rng: Rng::new(seed), oldest: 0, next: 0 }
    }

    /// Chooses the next operation, and the numbers of its nodes.
    fn choose(&mut self) -> (Operation, [u64; 2]) {
        let drawn = self.mix.draw(&mut self.rng);
        let operation = match drawn {
            // This client has no node left to delete.
            Operation::Delete if self.oldest == self.next => Operation::Create,
            other => other,
        };

        let numbers = match operation {
            Operation::Create => {
                self.next += 1;
                [self.next - 1, 0]
            }
            Operation::Delete => {
                self.oldest += 1;
                [self.oldest - 1, 0]
            }
            Operation::Multi => [self.rng.below(self.keys), self.rng.below(self.keys)],
            Operation::Read | Operation::Set | Operation::List | Operation::Watch => {
                [self.rng.below(self.keys), 0]
            }
        };
        (operation, numbers)
    }

    /// Appends requests until the pipeline is full.
    fn fill(&mut self, connection: &mut Connection) {
        let at = Instant::now();
        for _ in connection.in_flight()..self.pipeline {
            let (operation, numbers) = self.choose();
            let template = &self.templates[operation as usize];
            connection.append(SentRequest { tag: Some(operation), at }, |out, xid| {
                template.append(out, xid, numbers)
            });
        }
    }
}

/// Sends requests until the load stops, then removes the created nodes and closes the session.
pub async fn load(
    mut connection: Connection,
    mut route: HostProvider,
    mut work: ClientWorkload,
    state: Arc<LoadState>,
) -> anyhow::Result<Counts> {
    let mut counts = Counts::default();
    loop {
        let Err(_) = send_requests(&mut connection, &mut work, &mut counts, &state).await else { break };
        if state.phase() == LoadPhase::Measured {
            counts.lose(connection.in_flight());
        }

        let Some(next) = route.reopen(&state).await else { return Ok(counts) };
        connection = next;

        // After a lost connection it is unknown which nodes exist. `Nodes::remove` finds them.
        work.oldest = work.next;
    }

    // Errors are ignored: `Nodes::remove` removes the remaining nodes.
    let delete = &work.templates[Operation::Delete as usize];
    if state.keeps_nodes() || bulk(&mut connection, delete, work.oldest..work.next, &[]).await.is_ok() {
        drop(connection.close().await);
    }
    Ok(counts)
}

/// Keeps the pipeline full until the load stops and all replies have arrived. An error means that the connection is
/// lost.
async fn send_requests(
    connection: &mut Connection,
    work: &mut ClientWorkload,
    counts: &mut Counts,
    state: &LoadState,
) -> anyhow::Result<()> {
    while state.phase() != LoadPhase::Stopped {
        let _turn = state.take_turn().await;
        loop {
            if state.phase() != LoadPhase::Stopped && !state.is_paused() {
                work.fill(connection);
            } else if connection.in_flight() == 0 {
                break;
            }
            connection.flush().await?;
            let frame =
                timeout(SILENCE_MAX, connection.frame()).await.context("the server does not respond")??;
            count(connection, frame, counts, state)?;
        }
    }
    Ok(())
}

/// Counts a frame and all that arrived with it.
fn count(
    connection: &mut Connection,
    frame: Bytes,
    counts: &mut Counts,
    state: &LoadState,
) -> anyhow::Result<()> {
    let (now, is_measured) = (Instant::now(), state.phase() == LoadPhase::Measured);
    let (mut answers, mut longest) = (0, Duration::ZERO);

    // The operations that have succeeded, as a bit set.
    let mut done = 0_u32;
    let mut frame = Some(frame);

    while let Some(arrived) = frame {
        match connection.take(arrived)? {
            ServerFrame::Reply { sent: SentRequest { tag: Some(operation), at }, error, .. } => {
                answers += 1;
                let latency = now.saturating_duration_since(at);
                longest = longest.max(latency);
                if error == 0 {
                    done |= 1 << operation as u32;
                }
                if is_measured {
                    counts.answer(operation, error, latency);
                }
            }
            ServerFrame::Reply { .. } => {}
            ServerFrame::Event => counts.events += u64::from(is_measured),
        }
        frame = connection.arrived()?;
    }

    // All clients share these atomics, so they are updated once for the whole batch.
    state.count(answers, longest);
    state.gaps.on_done(done, now);
    Ok(())
}

/// Counts watch events until the load stops, then closes the session.
pub async fn watch(
    mut connection: Connection,
    mut route: HostProvider,
    (template, key): (Template, u64),
    state: Arc<LoadState>,
) -> anyhow::Result<Counts> {
    let mut counts = Counts::default();
    loop {
        let frame = tokio::select! {
            () = state.stopped() => break,
            frame = connection.frame() => frame,
        };
        let mut is_lost = frame.and_then(|frame| count(&mut connection, frame, &mut counts, &state)).is_err();

        // A new session has no watches, so the watch is set again.
        while is_lost {
            let Some(next) = route.reopen(&state).await else { return Ok(counts) };
            connection = next;
            is_lost = bulk(&mut connection, &template, std::iter::once(key), &[]).await.is_err();
        }
    }

    drop(connection.close().await);
    Ok(counts)
}
