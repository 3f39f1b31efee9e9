//! Clients that write and hold sessions while members are killed, and a record of the results.
//!
//! Invariants:
//! * a write counts as acknowledged only after the client has received the reply;
//! * a write without a reply counts neither as done nor as failed, and its path is never used again.
//!
//! See also: killing the members and checking their data (`tests/processes`).

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use zookeeper_client::{Acls, Client, CreateMode, Error, SessionState};

/// Session timeout of most clients. An ensemble that serves again within this time must keep the session.
pub const SESSION: Duration = Duration::from_secs(10);
/// Interval of the check whether clients are connected.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Children of one directory. A list of them must fit into a frame.
const CHILDREN_PER_DIRECTORY: u64 = 10_000;

/// The results of all clients.
#[derive(Default)]
pub struct Ledger {
    /// Paths of acknowledged creates.
    acknowledged: Mutex<Vec<String>>,
    /// Number of acknowledged writes that set data.
    sets: AtomicU64,
    /// Number of writes without a reply.
    unknown: AtomicU64,
    /// The time of the last acknowledged write, and the longest time between two.
    gap: Mutex<(Option<Instant>, Duration)>,
    /// Descriptions of lost sessions and lost writes.
    lost: Mutex<Vec<String>>,
}

impl Ledger {
    fn acknowledge(&self, path: String) {
        lock(&self.acknowledged).push(path);
        self.record_ack_time();
    }

    fn acknowledge_set(&self) {
        self.sets.fetch_add(1, Ordering::Relaxed);
        self.record_ack_time();
    }

    fn record_ack_time(&self) {
        let now = Instant::now();
        let mut gap = lock(&self.gap);
        let since = gap.0.map_or(Duration::ZERO, |last| now - last);
        *gap = (Some(now), gap.1.max(since));
    }

    fn record_loss(&self, what: String) {
        // Printed at once: the output then shows after which fault.
        println!("lost: {what}");
        lock(&self.lost).push(what);
    }

    /// Returns the number of acknowledged sets. Each setter has checked that its own sets are kept.
    pub fn sets(&self) -> u64 {
        self.sets.load(Ordering::Relaxed)
    }

    /// Returns the paths of acknowledged creates, sorted.
    pub fn acknowledged(&self) -> Vec<String> {
        let mut paths = lock(&self.acknowledged).clone();
        paths.sort();
        paths
    }

    /// Returns the number of writes without a reply, which may or may not have been done.
    pub fn unknown(&self) -> u64 {
        self.unknown.load(Ordering::Relaxed)
    }

    /// Returns the longest time between two acknowledged writes of any clients.
    pub fn longest_gap(&self) -> Duration {
        lock(&self.gap).1
    }

    /// Returns descriptions of the lost sessions and sets.
    pub fn lost(&self) -> Vec<String> {
        lock(&self.lost).clone()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Connects a client to one of the hosts.
pub async fn connect(hosts: &str) -> anyhow::Result<Client> {
    connect_for(hosts, SESSION).await
}

async fn connect_for(hosts: &str, session: Duration) -> anyhow::Result<Client> {
    let connector = Client::connector().with_session_timeout(session);
    connector.connect(hosts).await.with_context(|| format!("cannot connect to {hosts}"))
}

/// Clients that run until [`Load::stop`].
pub struct Load {
    clients: JoinSet<anyhow::Result<()>>,
    sessions: Vec<Client>,
    stop: CancellationToken,
}

impl Load {
    /// Starts writers that create nodes one after another, setters that set one node each over and over, and holders
    /// that only keep a session and its ephemeral node.
    pub async fn start(
        hosts: &str,
        Clients { writers, setters, holders, session }: Clients,
        ledger: &Arc<Ledger>,
    ) -> anyhow::Result<Load> {
        let options = CreateMode::Persistent.with_acls(Acls::anyone_all());
        let first = connect(hosts).await?;
        for top in ["/written", "/set", "/held"] {
            first.create(top, b"", &options).await.with_context(|| format!("cannot create {top}"))?;
        }

        let (mut clients, mut sessions, stop) = (JoinSet::new(), Vec::new(), CancellationToken::new());
        for number in 0..writers {
            let (client, ledger, stop) =
                (connect_for(hosts, session).await?, Arc::clone(ledger), stop.clone());
            sessions.push(client.clone());
            clients.spawn(write(client, format!("/written/{number}"), ledger, stop));
        }

        for number in 0..setters {
            let (client, ledger, stop) =
                (connect_for(hosts, session).await?, Arc::clone(ledger), stop.clone());
            sessions.push(client.clone());
            clients.spawn(set(client, format!("/set/{number}"), ledger, stop));
        }

        for number in 0..holders {
            let (client, ledger, stop) =
                (connect_for(hosts, session).await?, Arc::clone(ledger), stop.clone());
            let path = format!("/held/{number}");
            let ephemeral = CreateMode::Ephemeral.with_acls(Acls::anyone_all());
            client.create(&path, b"", &ephemeral).await.with_context(|| format!("cannot create {path}"))?;
            sessions.push(client.clone());
            clients.spawn(hold(client, path, ledger, stop));
        }

        Ok(Load { clients, sessions, stop })
    }

    /// Waits until every live session has a connection. After an outage a client pauses for seconds between attempts,
    /// and counts that time when it decides by itself that its session has expired.
    pub async fn wait_until_connected(&self, within: Duration) -> anyhow::Result<()> {
        let has_settled = |client: &Client| {
            let state = client.state();
            state == SessionState::SyncConnected || state.is_terminated()
        };
        let settled = async {
            while !self.sessions.iter().all(has_settled) {
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(within, settled).await.with_context(|| format!("a client has no connection after {within:?}"))
    }

    /// Stops each client after its current request, and waits for all of them.
    pub async fn stop(mut self) -> anyhow::Result<()> {
        self.stop.cancel();
        while let Some(ended) = self.clients.join_next().await {
            ended.context("a client task failed")??;
        }
        Ok(())
    }
}

/// The number of clients of each kind, and their session timeout.
#[derive(Clone, Copy)]
pub struct Clients {
    /// Clients that create nodes all the time.
    pub writers: usize,
    /// Clients that set the data of one node each all the time.
    pub setters: usize,
    /// Clients that only keep their session and its ephemeral node.
    pub holders: usize,
    /// Session timeout of all clients. A client gives up its session by itself after 7/5 of it without a connection.
    pub session: Duration,
}

async fn write(
    client: Client,
    top: String,
    ledger: Arc<Ledger>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let options = CreateMode::Persistent.with_acls(Acls::anyone_all());
    create_directory(&client, &top).await?;
    for number in 0.. {
        if stop.is_cancelled() {
            break;
        }

        let directory = format!("{top}/{}", number / CHILDREN_PER_DIRECTORY);
        if number % CHILDREN_PER_DIRECTORY == 0 {
            create_directory(&client, &directory).await?;
        }
        let path = format!("{directory}/{number}");
        match client.create(&path, path.as_bytes(), &options).await {
            Ok(_) => ledger.acknowledge(path),
            Err(error) if is_connection_error(&error) => {
                ledger.unknown.fetch_add(1, Ordering::Relaxed);
            }
            Err(error) => {
                ledger.record_loss(format!("the writer of {path}: {error}"));
                break;
            }
        }
    }
    Ok(())
}

/// Sets one node to 1, 2, … An acknowledged set that was lost shows in the node's version after the next set, and in
/// its data at the end.
async fn set(
    client: Client,
    path: String,
    ledger: Arc<Ledger>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    create_directory(&client, &path).await?;

    let (mut last, mut count) = (0, 0);
    for number in 1u64.. {
        if stop.is_cancelled() {
            break;
        }
        match client.set_data(&path, number.to_string().as_bytes(), None).await {
            Ok(stat) => {
                (last, count) = (number, count + 1);
                ledger.acknowledge_set();
                if i64::from(stat.version) < count {
                    ledger.record_loss(format!(
                        "{path} was set {count} times and has version {}",
                        stat.version
                    ));
                    return Ok(());
                }
            }
            Err(error) if is_connection_error(&error) => {
                ledger.unknown.fetch_add(1, Ordering::Relaxed);
            }
            Err(error) => {
                ledger.record_loss(format!("the setter of {path}: {error}"));
                return Ok(());
            }
        }
    }

    // The load has stopped. The node must hold the last acknowledged value, or a later one without a reply.
    loop {
        match client.get_data(&path).await {
            Ok((data, _)) => {
                let found = String::from_utf8_lossy(&data).parse::<u64>().unwrap_or(0);
                if found < last {
                    ledger.record_loss(format!("{path} was set to {last} and holds {found}"));
                }
                return Ok(());
            }
            Err(error) if is_connection_error(&error) => {}
            Err(error) => return Err(error).with_context(|| format!("cannot read {path}")),
        }
    }
}

/// Returns whether only the connection broke: the session may still be alive, and the request may have been executed.
fn is_connection_error(error: &Error) -> bool {
    // `Custom` carries an error of the socket.
    matches!(error, Error::ConnectionLoss | Error::Timeout | Error::Custom(_))
}

/// Creates a directory, and retries when the connection breaks.
async fn create_directory(client: &Client, path: &str) -> anyhow::Result<()> {
    let options = CreateMode::Persistent.with_acls(Acls::anyone_all());
    loop {
        match client.create(path, b"", &options).await {
            Ok(_) | Err(Error::NodeExists) => return Ok(()),
            Err(error) if is_connection_error(&error) => {}
            Err(error) => return Err(error).with_context(|| format!("cannot create {path}")),
        }
    }
}

/// Keeps a session until the end, then checks that its ephemeral node still exists and still belongs to it.
async fn hold(
    client: Client,
    path: String,
    ledger: Arc<Ledger>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let mut states = client.state_watcher();
    loop {
        let state = tokio::select! {
            () = stop.cancelled() => break,
            state = states.changed() => state,
        };
        if state.is_terminated() {
            ledger.record_loss(format!("session 0x{:x} of {path} is {state:?}", client.session_id().0));
            return Ok(());
        }
    }

    let session = client.session_id().0;
    loop {
        match client.check_stat(&path).await {
            Ok(Some(stat)) if stat.ephemeral_owner == session => return Ok(()),
            Ok(stat) => {
                ledger.record_loss(format!("{path} of session 0x{session:x} is {stat:?}"));
                return Ok(());
            }
            Err(error) if is_connection_error(&error) => {}
            Err(error) => {
                ledger.record_loss(format!("the session of {path}: {error}"));
                return Ok(());
            }
        }
    }
}
