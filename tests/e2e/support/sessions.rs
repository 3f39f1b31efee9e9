//! Clients that behave like ZooKeeper's Java client when their only address, the client Service, does not reply.
//!
//! In: the address of the Service. Out: lost sessions, and the longest time without an acknowledged write.
//!
//! Invariants:
//! * a connection attempt may take the whole session timeout: the Java client divides the timeout by the number of addresses,
//!   and a Service is one address;
//! * a session counts as lost only when a server reports that it has expired.
//!
//! See also: clients that check consistency (`checker`), the scenarios of power cuts (`losses`).

use std::fmt;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{Error, ErrorKind};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::support::cluster::until;

/// The number of clients, each with a session.
pub const CLIENTS: usize = 8;
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// The Java client closes a connection without a reply after two thirds of the session timeout.
pub const READ_TIMEOUT: Duration = SESSION_TIMEOUT.saturating_mul(2).checked_div(3).expect("3 is not 0");
/// The longest delay before a client connects again.
const RECONNECT_DELAY_MS_MAX: u64 = 1000;
/// The shortest time between two writes of a client.
const WRITE_INTERVAL: Duration = Duration::from_millis(20);
/// Request types of ZooKeeper's protocol.
const CREATE: i32 = 1;
const SET_DATA: i32 = 5;

/// The running clients.
pub struct Sessions {
    stats: Arc<Mutex<SessionStats>>,
    stop: CancellationToken,
    tasks: JoinSet<()>,
}

/// What the clients measured.
#[derive(Clone, Debug, Default)]
pub struct SessionStats {
    /// The number of acknowledged writes.
    pub writes: u64,
    /// The longest time in which no client had a write acknowledged.
    pub gap: Duration,
    /// The longest time in which one of the clients had no write acknowledged.
    pub client_gap: Duration,
    /// For each lost session, the time from the start of the clients to the loss.
    pub lost: Vec<Duration>,
    /// The last acknowledged write of each client; `None` before its first, and after the loss of its session.
    last: [Option<Instant>; CLIENTS],
}

impl SessionStats {
    fn on_write(&mut self, client: usize, now: Instant) {
        self.writes += 1;
        self.update(now);
        self.last[client] = Some(now);
    }

    /// Includes the time since the last writes, which may be a gap that has not ended.
    fn update(&mut self, now: Instant) {
        let newest = self.last.iter().flatten().max();
        self.gap = self.gap.max(newest.map_or(Duration::ZERO, |last| now - *last));
        let longest = self.last.iter().flatten().map(|last| now - *last).max();
        self.client_gap = self.client_gap.max(longest.unwrap_or_default());
    }
}

impl fmt::Display for SessionStats {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SessionStats { writes, gap, client_gap, lost, .. } = self;
        let (gap, client) = (gap.as_millis(), client_gap.as_millis());
        write!(
            out,
            "{writes} writes, longest gap {gap} ms (of one client {client} ms), {} of {CLIENTS} sessions lost",
            lost.len()
        )
    }
}

impl Sessions {
    /// Starts the clients, and waits until each has written.
    pub async fn start(address: &str) -> anyhow::Result<Sessions> {
        let stats = Arc::<Mutex<SessionStats>>::default();
        let (stop, mut tasks) = (CancellationToken::new(), JoinSet::new());
        let started = Instant::now();
        for number in 0..CLIENTS {
            let client = Client { address: address.to_owned(), number, session: Session::default() };
            let (stats, stop) = (stats.clone(), stop.clone());
            tasks.spawn(async move {
                tokio::select! {
                    () = stop.cancelled() => {}
                    () = client.run(&stats) => lock(&stats).lost.push(started.elapsed()),
                }
            });
        }
        let sessions = Sessions { stats, stop, tasks };
        until("every client writes", SESSION_TIMEOUT * 2, || async {
            Ok(sessions.all_wrote_since(started).then_some(()))
        })
        .await?;
        Ok(sessions)
    }

    /// Reports whether every client either had a write acknowledged after `moment`, or has lost its session.
    pub fn all_wrote_since(&self, moment: Instant) -> bool {
        let stats = lock(&self.stats);
        let wrote = stats.last.iter().flatten().filter(|last| **last > moment).count();
        wrote + stats.lost.len() == CLIENTS
    }

    /// Stops the clients.
    pub async fn end(mut self) -> SessionStats {
        lock(&self.stats).update(Instant::now());
        self.stop.cancel();
        while self.tasks.join_next().await.is_some() {}
        lock(&self.stats).clone()
    }
}

fn lock(stats: &Mutex<SessionStats>) -> std::sync::MutexGuard<'_, SessionStats> {
    stats.lock().unwrap_or_else(PoisonError::into_inner)
}

/// What a client needs to reconnect with the same session. All fields are zero before the first connection.
#[derive(Default)]
struct Session {
    id: i64,
    password: Vec<u8>,
}

struct Client {
    address: String,
    number: usize,
    session: Session,
}

impl Client {
    /// Writes until its session is lost.
    async fn run(mut self, stats: &Mutex<SessionStats>) {
        loop {
            // The single address gets the whole session timeout.
            let connected = timeout(SESSION_TIMEOUT, self.connect()).await;
            match connected.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into())) {
                Ok(Some(connection)) => drop(self.write(connection, stats).await),
                Ok(None) => {
                    lock(stats).last[self.number] = None;
                    return;
                }
                Err(_) => {}
            }
            // A random delay: `RandomState` has new keys each time.
            let delay = RandomState::new().hash_one(self.number) % RECONNECT_DELAY_MS_MAX;
            sleep(Duration::from_millis(delay)).await;
        }
    }

    /// Connects with the current session, or creates the first. Returns `None` if the session has expired.
    async fn connect(&mut self) -> std::io::Result<Option<TcpStream>> {
        let mut stream = TcpStream::connect(&self.address).await?;
        stream.set_nodelay(true)?;
        let requested = i32::try_from(SESSION_TIMEOUT.as_millis()).expect("10 s fit into an i32");
        // A ConnectRequest: protocol version, last zxid, timeout, session id, password, read-only.
        let head = [&0i32.to_be_bytes()[..], &0i64.to_be_bytes(), &requested.to_be_bytes()].concat();
        let session = [&self.session.id.to_be_bytes()[..], &buffer(&self.session.password), &[0]].concat();
        send(&mut stream, &[head, session].concat()).await?;
        let reply = receive(&mut stream).await?;
        let (granted, id, password) = (reply.get(4..8), reply.get(8..16), reply.get(20..36));
        let (Some(granted), Some(id), Some(password)) = (granted, id, password) else {
            return Err(ErrorKind::InvalidData.into());
        };
        // Servers grant a timeout of 0 to an expired session.
        if granted == [0; 4] {
            return Ok(None);
        }
        let id = i64::from_be_bytes(id.try_into().expect("8 bytes"));
        self.session = Session { id, password: password.to_vec() };
        Ok(Some(stream))
    }

    /// Writes until the connection is lost.
    async fn write(&self, mut stream: TcpStream, stats: &Mutex<SessionStats>) -> std::io::Result<()> {
        let path = buffer(format!("/session-{}", self.number).as_bytes());
        // All permissions for `world:anyone`; a persistent node.
        let acl = [&1i32.to_be_bytes()[..], &31i32.to_be_bytes(), &buffer(b"world"), &buffer(b"anyone")];
        let body = [&path[..], &buffer(b""), &acl.concat(), &0i32.to_be_bytes()].concat();
        // The error code is ignored, since the node exists after the first connection.
        request(&mut stream, CREATE, &body).await?;
        let mut ticks = interval(WRITE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let body = [&path[..], &buffer(b"x"), &(-1i32).to_be_bytes()].concat();
            if request(&mut stream, SET_DATA, &body).await? == 0 {
                lock(stats).on_write(self.number, Instant::now());
            }
        }
    }
}

/// Sends a request, and returns the error code of the reply.
async fn request(stream: &mut TcpStream, code: i32, body: &[u8]) -> std::io::Result<i32> {
    send(stream, &[&1i32.to_be_bytes()[..], &code.to_be_bytes(), body].concat()).await?;
    let reply =
        timeout(READ_TIMEOUT, receive(stream)).await.map_err(|_| Error::from(ErrorKind::TimedOut))??;
    let code = reply.get(12..16).ok_or(ErrorKind::InvalidData)?;
    Ok(i32::from_be_bytes(code.try_into().expect("4 bytes")))
}

async fn send(stream: &mut TcpStream, frame: &[u8]) -> std::io::Result<()> {
    stream.write_all(&buffer(frame)).await
}

async fn receive(stream: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let size = stream.read_u32().await?;
    let mut frame = vec![0; usize::try_from(size).expect("32 bits fit")];
    stream.read_exact(&mut frame).await?;
    Ok(frame)
}

/// Returns the length of `bytes` followed by `bytes`, as ZooKeeper's protocol encodes buffers and frames.
fn buffer(bytes: &[u8]) -> Vec<u8> {
    let size = u32::try_from(bytes.len()).expect("requests are short");
    [&size.to_be_bytes()[..], bytes].concat()
}
