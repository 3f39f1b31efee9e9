//! Clients that load an ensemble during a scenario and check its consistency: writers that read their writes back, ephemeral
//! nodes, watchers, a queue.
//!
//! In: the ensemble's address. Out: the longest time without an acknowledged write, lost sessions, and every inconsistency.
//!
//! Invariants:
//! * a write counts as acknowledged only after its reply; a write without a reply may have succeeded or not;
//! * a client reads the value that it wrote last, whichever member replies.
//!
//! See also: the scenarios that run under this load (`scenarios`).

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use tokio::task::JoinSet;
use tokio::time::{Interval, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use zookeeper_client::{Acls, Client, CreateMode, Error, TlsOptions};

use crate::support::cluster::until;

const WRITERS: usize = 8;
const EPHEMERALS: usize = 2;
const WATCHERS: usize = 2;
/// Long enough for a member to be replaced, because its sessions continue on other members.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// Short, because the Service may still route to a pod that was just deleted.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The shortest time between two writes of a client. Members and clients share the machine's cores, and this rate is enough to
/// measure gaps.
const WRITE_INTERVAL: Duration = Duration::from_millis(20);
/// If one of three members is lost, all attempts are routed to it once in 59,000 times.
const CONNECT_ATTEMPTS: u32 = 10;

/// What the clients have observed so far.
#[derive(Default)]
struct Observations {
    writes: u64,
    /// The gap between writes of any client.
    all: WriteGap,
    /// The gap between writes of each writer.
    each: [WriteGap; WRITERS],
    /// The last number that each writer's key was acknowledged to hold.
    acknowledged: [u64; WRITERS],
    lost: Vec<String>,
    inconsistencies: Vec<String>,
    /// The numbers of voters and observers of each committed configuration.
    memberships: BTreeSet<(usize, usize)>,
}

/// The longest time between two acknowledged writes.
#[derive(Clone, Copy, Default)]
struct WriteGap {
    last: Option<Instant>,
    longest: Duration,
}

impl WriteGap {
    fn on_write(&mut self, now: Instant) {
        self.update(now);
        self.last = Some(now);
    }

    /// Includes the time since the last write, which may be a gap that has not ended.
    fn update(&mut self, now: Instant) {
        self.longest = self.longest.max(self.last.map_or(Duration::ZERO, |last| now - last));
    }
}

impl Observations {
    fn stats(&self) -> anyhow::Result<ClientStats> {
        ensure!(self.inconsistencies.is_empty(), "inconsistencies: {}", self.inconsistencies.join("; "));
        ensure!(self.writes > 0, "nothing was written");
        if !self.lost.is_empty() {
            println!("    lost sessions: {}", self.lost.join("; "));
        }
        Ok(ClientStats {
            writes: self.writes,
            gap: self.all.longest,
            client_gap: self.each.iter().map(|gap| gap.longest).max().unwrap_or_default(),
            lost: self.lost.len(),
            memberships: self.memberships.clone(),
            acknowledged: self.acknowledged,
        })
    }
}

/// The address of an ensemble, and the options for TLS if its port needs them.
pub struct Endpoint {
    pub address: String,
    pub tls: Option<TlsOptions>,
}

impl Endpoint {
    fn plain(address: &str) -> Endpoint {
        Endpoint { address: address.to_owned(), tls: None }
    }

    /// Connects with several attempts, because the Service may still route to a member that was just lost.
    pub async fn connect(&self) -> anyhow::Result<Client> {
        let mut attempts = 1;
        loop {
            let connector = Client::connector()
                .with_session_timeout(SESSION_TIMEOUT)
                .with_connection_timeout(CONNECT_TIMEOUT);
            let connected = match &self.tls {
                Some(tls) => connector.with_tls(tls.clone()).secure_connect(&self.address).await,
                None => connector.connect(&self.address).await,
            };
            match connected {
                Ok(client) => return Ok(client),
                Err(error) if attempts == CONNECT_ATTEMPTS => {
                    return Err(error).with_context(|| format!("cannot connect to {}", self.address));
                }
                Err(_) => attempts += 1,
            }
        }
    }
}

/// The running clients.
pub struct Checker {
    endpoint: Endpoint,
    observations: Arc<Mutex<Observations>>,
    stop: CancellationToken,
    tasks: JoinSet<anyhow::Result<()>>,
}

/// The result of the clients of one [`Checker`].
#[derive(Debug)]
pub struct ClientStats {
    /// The number of acknowledged writes.
    pub writes: u64,
    /// The longest time in which no client had a write acknowledged.
    pub gap: Duration,
    /// The longest time in which one of the clients had no write acknowledged.
    pub client_gap: Duration,
    /// The number of lost sessions.
    pub lost: usize,
    /// The numbers of voters and observers of each committed configuration.
    pub memberships: BTreeSet<(usize, usize)>,
    /// The last number that each writer's key was acknowledged to hold.
    acknowledged: [u64; WRITERS],
}

impl ClientStats {
    /// Reads every key again, and fails if an acknowledged write is missing.
    pub async fn verify(&self, address: &str) -> anyhow::Result<()> {
        self.verify_with(&connect(address).await?).await
    }

    async fn verify_with(&self, client: &Client) -> anyhow::Result<()> {
        client.sync("/e2e/keys").await.context("cannot sync before reading")?;
        for (number, acknowledged) in self.acknowledged.iter().enumerate() {
            let path = format!("/e2e/keys/{number}");
            let (data, _) = client.get_data(&path).await.with_context(|| format!("cannot read {path}"))?;
            let found: u64 =
                String::from_utf8_lossy(&data).parse().with_context(|| format!("cannot parse {path}"))?;
            ensure!(found >= *acknowledged, "{path} is {found}, but {acknowledged} was acknowledged");
        }
        Ok(())
    }
}

impl fmt::Display for ClientStats {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ClientStats { writes, gap, client_gap, lost, .. } = self;
        let (gap, client) = (gap.as_millis(), client_gap.as_millis());
        write!(out, "{writes} writes, longest gap {gap} ms (of one client {client} ms), {lost} sessions lost")
    }
}

impl Checker {
    /// Connects without TLS, and starts all clients.
    pub async fn start(address: &str) -> anyhow::Result<Checker> {
        Checker::start_at(Endpoint::plain(address)).await
    }

    /// Connects and starts all clients.
    pub async fn start_at(endpoint: Endpoint) -> anyhow::Result<Checker> {
        let first = endpoint.connect().await?;
        let persistent = CreateMode::Persistent.with_acls(Acls::anyone_all());
        for path in ["/e2e", "/e2e/keys", "/e2e/ephemerals", "/e2e/queue"] {
            match first.create(path, b"", &persistent).await {
                Ok(_) | Err(Error::NodeExists) => {}
                // A closed root refuses even the create of a node that exists.
                Err(Error::NoAuth) if first.check_stat(path).await?.is_some() => {}
                Err(error) => return Err(error).with_context(|| format!("cannot create {path}")),
            }
        }
        // The keys of a previous checker start again at 0, because an old, higher number could hide that writes were lost.
        for number in 0..WRITERS {
            let path = format!("/e2e/keys/{number}");
            match first.create(&path, b"0", &persistent).await {
                Err(Error::NodeExists) => first.set_data(&path, b"0", None).await.map(drop),
                created => created.map(drop),
            }
            .with_context(|| format!("cannot reset {path}"))?;
        }
        let observations = Arc::<Mutex<Observations>>::default();
        let (stop, mut tasks) = (CancellationToken::new(), JoinSet::new());
        for number in 0..WRITERS {
            let client = endpoint.connect().await?;
            tasks.spawn(write(client, number, observations.clone(), stop.clone()));
        }
        for number in 0..EPHEMERALS {
            let client = endpoint.connect().await?;
            tasks.spawn(keep_ephemeral_node(
                client,
                format!("/e2e/ephemerals/{number}"),
                observations.clone(),
                stop.clone(),
            ));
        }
        for _ in 0..WATCHERS {
            let client = endpoint.connect().await?;
            // Its member may not have applied the reset yet, and a watcher would see the number of the previous checker.
            client.sync("/e2e/keys").await.context("cannot sync before watching")?;
            tasks.spawn(watch(client, observations.clone(), stop.clone()));
        }
        tasks.spawn(queue(endpoint.connect().await?, observations.clone(), stop.clone()));
        tasks.spawn(configurations(endpoint.connect().await?, observations.clone(), stop.clone()));
        Ok(Checker { endpoint, observations, stop, tasks })
    }

    /// Reports whether every writer had a write acknowledged after `moment`.
    pub fn all_wrote_since(&self, moment: Instant) -> bool {
        lock(&self.observations).each.iter().all(|gap| gap.last.is_some_and(|last| last > moment))
    }

    /// Stops all clients, and reads their keys again. Fails if they have observed an inconsistency.
    pub async fn end(mut self) -> anyhow::Result<ClientStats> {
        {
            // Before the clients stop, since the time that they need to stop is no gap.
            let (mut observations, now) = (lock(&self.observations), Instant::now());
            observations.all.update(now);
            observations.each.iter_mut().for_each(|gap| gap.update(now));
        }
        self.stop.cancel();
        while let Some(ended) = self.tasks.join_next().await {
            ended.context("a client panicked")??;
        }
        let stats = lock(&self.observations).stats()?;
        stats.verify_with(&self.endpoint.connect().await?).await?;
        Ok(stats)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Connects to `address` without TLS.
pub async fn connect(address: &str) -> anyhow::Result<Client> {
    Endpoint::plain(address).connect().await
}

/// Creates the ephemeral node `/lock` as soon as no other session has it, which must be within `limit`.
pub async fn take_lock(client: &Client, limit: Duration) -> anyhow::Result<()> {
    let ephemeral = CreateMode::Ephemeral.with_acls(Acls::anyone_all());
    until("the lock is free", limit, || async {
        // The owner decides, since a create whose reply was lost may have succeeded.
        drop(client.create("/lock", b"", &ephemeral).await);
        let stat = client.check_stat("/lock").await.ok().flatten();
        Ok(stat.filter(|stat| stat.ephemeral_owner == client.session_id().0).map(drop))
    })
    .await
}

fn write_ticks() -> Interval {
    let mut ticks = interval(WRITE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// Reports whether an error means that only the connection was lost. The client then reconnects with the same session.
fn is_transient(error: &Error) -> bool {
    let is_terminal =
        matches!(error, Error::NoHosts | Error::SessionExpired | Error::AuthFailed | Error::ClientClosed);
    let is_reply = matches!(
        error,
        Error::NoNode
            | Error::NoAuth
            | Error::BadVersion
            | Error::NodeExists
            | Error::NotEmpty
            | Error::Unimplemented
    );
    !is_terminal && !is_reply
}

/// Increments a number in its own key, and reads it back after each acknowledged write.
async fn write(
    client: Client,
    number: usize,
    observations: Arc<Mutex<Observations>>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let path = format!("/e2e/keys/{number}");
    let mut next = 0u64;
    let mut ticks = write_ticks();
    while !stop.is_cancelled() {
        ticks.tick().await;
        next += 1;
        match client.set_data(&path, next.to_string().as_bytes(), None).await {
            Ok(_) => {
                let (mut observations, now) = (lock(&observations), Instant::now());
                observations.writes += 1;
                observations.all.on_write(now);
                observations.each[number].on_write(now);
                observations.acknowledged[number] = next;
            }
            Err(error) if is_transient(&error) => continue,
            Err(error) => {
                lock(&observations).lost.push(format!("the writer of {path}: {error}"));
                return Ok(());
            }
        }
        match client.get_data(&path).await {
            Ok((data, _)) => {
                let found: u64 = String::from_utf8_lossy(&data).parse().unwrap_or(0);
                if found != next {
                    lock(&observations)
                        .inconsistencies
                        .push(format!("{path} is {found}, but {next} was acknowledged"));
                }
            }
            Err(error) if is_transient(&error) => {}
            Err(error) => {
                lock(&observations).lost.push(format!("the reader of {path}: {error}"));
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Keeps a session with an ephemeral node, and checks at the end that the node still exists and belongs to the session.
async fn keep_ephemeral_node(
    client: Client,
    path: String,
    observations: Arc<Mutex<Observations>>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let ephemeral = CreateMode::Ephemeral.with_acls(Acls::anyone_all());
    client.create(&path, b"", &ephemeral).await.with_context(|| format!("cannot create {path}"))?;
    let mut states = client.state_watcher();
    loop {
        let state = tokio::select! {
            () = stop.cancelled() => break,
            state = states.changed() => state,
        };
        if state.is_terminated() {
            lock(&observations).lost.push(format!("the session of {path} is {state:?}"));
            return Ok(());
        }
    }
    loop {
        match client.check_stat(&path).await {
            Ok(Some(stat)) if stat.ephemeral_owner == client.session_id().0 => return Ok(()),
            Ok(stat) => {
                lock(&observations)
                    .inconsistencies
                    .push(format!("{path} is {stat:?} while its session lives"));
                return Ok(());
            }
            Err(error) if is_transient(&error) => {}
            Err(error) => {
                lock(&observations).lost.push(format!("the session of {path}: {error}"));
                return Ok(());
            }
        }
    }
}

/// Follows a writer's key with one-shot watches, and checks that its number never decreases.
async fn watch(
    client: Client,
    observations: Arc<Mutex<Observations>>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let mut newest = 0u64;
    while !stop.is_cancelled() {
        let (data, watcher) = match client.get_and_watch_data("/e2e/keys/0").await {
            Ok((data, _, watcher)) => (data, watcher),
            Err(Error::NoNode) => continue,
            Err(error) if is_transient(&error) => continue,
            Err(error) => {
                lock(&observations).lost.push(format!("a watcher: {error}"));
                return Ok(());
            }
        };
        let found: u64 = String::from_utf8_lossy(&data).parse().unwrap_or(0);
        if found < newest {
            lock(&observations).inconsistencies.push(format!("a watcher saw {newest} and then {found}"));
        }
        newest = found;
        tokio::select! {
            () = stop.cancelled() => return Ok(()),
            _ = watcher.changed() => {}
        }
    }
    Ok(())
}

/// Creates and deletes sequential nodes, and checks that their numbers increase.
async fn queue(
    client: Client,
    observations: Arc<Mutex<Observations>>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let sequential = CreateMode::PersistentSequential.with_acls(Acls::anyone_all());
    let mut newest = -1i64;
    let mut ticks = write_ticks();
    while !stop.is_cancelled() {
        ticks.tick().await;
        match client.create("/e2e/queue/item-", b"", &sequential).await {
            Ok((_, number)) => {
                let number = number.into_i64();
                if number <= newest {
                    lock(&observations)
                        .inconsistencies
                        .push(format!("the queue gave {number} after {newest}"));
                }
                newest = number;
                let path = format!("/e2e/queue/item-{number:010}");
                match client.delete(&path, None).await {
                    Ok(()) | Err(Error::NoNode) => {}
                    Err(error) if is_transient(&error) => {}
                    Err(error) => {
                        lock(&observations).lost.push(format!("the queue: {error}"));
                        return Ok(());
                    }
                }
            }
            Err(error) if is_transient(&error) => {}
            Err(error) => {
                lock(&observations).lost.push(format!("the queue: {error}"));
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Records the numbers of voters and observers of each committed configuration.
async fn configurations(
    client: Client,
    observations: Arc<Mutex<Observations>>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    while !stop.is_cancelled() {
        let (data, watcher) = match client.get_and_watch_config().await {
            Ok((data, _, watcher)) => (data, watcher),
            Err(error) if is_transient(&error) => continue,
            Err(error) => {
                lock(&observations).lost.push(format!("the reader of the configuration: {error}"));
                return Ok(());
            }
        };
        let text = String::from_utf8_lossy(&data).into_owned();
        let count =
            |role| text.lines().filter(|line| line.starts_with("server.") && line.contains(role)).count();
        lock(&observations).memberships.insert((count(":participant"), count(":observer")));
        tokio::select! {
            () = stop.cancelled() => return Ok(()),
            _ = watcher.changed() => {}
        }
    }
    Ok(())
}
