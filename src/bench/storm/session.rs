//! A session that outlasts its connection, as that of ZooKeeper's client does.
//!
//! Invariants:
//! * a request without a reply is repeated, so it must be one that may be executed twice;
//! * the watches of [`Session::watch`] are restored before any other request on a new connection.
//!
//! See also: one connection (`connection`).

use std::ops::Range;
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use bytes::Bytes;
use tokio::time::{sleep, timeout};

use crate::connection::Connection;
use crate::nodes::Nodes;
use crate::worker::HostProvider;
use quorate_base::Zxid;
use quorate_base::rng::Rng;
use quorate_client::connection::{SessionRefused, SessionState, SocketBuffers, name_of};
use quorate_proto::Request;
use quorate_proto::request::SetWatchesRequest;

/// Upper limit of the random pause before each attempt to reconnect, in ms.
const RECONNECT_PAUSE_MS: u64 = 200;
/// Watches in one setWatches request. ZooKeeper's client splits the request at 128 KiB, too.
const WATCHES_PER_REQUEST: u64 = 2_000;

/// The timeout and the sockets of a session.
#[derive(Clone, Copy, Debug)]
pub struct SessionOptions {
    pub timeout: Duration,
    pub buffers: SocketBuffers,
    pub on_expiry: OnExpiry,
}

/// The reaction to an expired session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnExpiry {
    Fail,
    /// Opens a new session with the same watches, as an application would.
    Replace,
}

impl Default for SessionOptions {
    /// Requests a timeout that outlasts a storm. A server may grant less.
    fn default() -> SessionOptions {
        SessionOptions {
            timeout: Duration::from_secs(300),
            buffers: SocketBuffers::Default,
            on_expiry: OnExpiry::Fail,
        }
    }
}

impl SessionOptions {
    /// Requests this timeout, and replaces a session that expires.
    pub fn replaced_after(timeout: Duration) -> SessionOptions {
        SessionOptions { timeout, on_expiry: OnExpiry::Replace, ..SessionOptions::default() }
    }
}

/// The sessions that have moved to a new connection, and those that have expired.
pub struct SessionCounts {
    pub resumed: u64,
    pub lost: u64,
}

impl SessionCounts {
    /// Closes a session, and counts it.
    pub async fn at_close(session: Session) -> anyhow::Result<SessionCounts> {
        let lost = session.expirations;
        let resumed = u64::from(session.reconnections > 0 && lost == 0);
        session.close().await?;
        Ok(SessionCounts { resumed, lost })
    }

    pub fn sum(parts: &[SessionCounts]) -> SessionCounts {
        SessionCounts {
            resumed: parts.iter().map(|part| part.resumed).sum(),
            lost: parts.iter().map(|part| part.lost).sum(),
        }
    }
}

/// A session, and its current connection.
pub struct Session {
    pub connection: Connection,
    /// How often the session has moved to a new connection.
    pub reconnections: u64,
    /// How often the session has expired and was replaced.
    pub expirations: u64,
    nodes: Nodes,
    route: HostProvider,
    options: SessionOptions,
    /// The keys with a data watch.
    watched: Range<u64>,
    rng: Rng,
}

impl Session {
    /// Opens the session with this number. Sessions are distributed over the servers.
    pub async fn open(nodes: &Nodes, number: u64, options: SessionOptions) -> anyhow::Result<Session> {
        let route = HostProvider::new(&nodes.servers, number);
        let state = SessionState::new(options.timeout);
        let connection = route.open_with(state, options.buffers).await?;
        let (nodes, rng) = (nodes.clone(), Rng::new(number));
        Ok(Session {
            connection,
            reconnections: 0,
            expirations: 0,
            nodes,
            route,
            options,
            watched: 0..0,
            rng,
        })
    }

    /// Repeats a request until a server replies. Returns the reply's body, or its error code.
    pub async fn try_request(&mut self, request: &Request) -> anyhow::Result<Result<Bytes, i32>> {
        loop {
            match self.connection.call(request).await {
                Ok(reply) => return Ok(reply),
                Err(_) => self.reconnect().await?,
            }
        }
    }

    /// Like [`Session::try_request`], but an error code is an error.
    pub async fn request(&mut self, request: &Request) -> anyhow::Result<Bytes> {
        let reply = self.try_request(request).await?;
        reply.map_err(|error| anyhow!("the server replied to {:?} with {}", request.op(), name_of(error)))
    }

    /// Waits until the session's server has applied all committed writes.
    pub async fn sync(&mut self) -> anyhow::Result<()> {
        self.request(&Request::sync("/")).await.map(drop)
    }

    /// Keeps the session alive with pings until `until` is ready.
    pub async fn idle<T>(&mut self, until: impl Future<Output = T>) -> anyhow::Result<T> {
        let mut until = pin!(until);
        loop {
            match timeout(self.ping_interval(), &mut until).await {
                Ok(output) => return Ok(output),
                Err(_) => self.ping().await?,
            }
        }
    }

    pub fn ping_interval(&self) -> Duration {
        self.connection.session().timeout / 3
    }

    pub async fn ping(&mut self) -> anyhow::Result<()> {
        self.request(&Request::Ping).await.map(drop)
    }

    /// Sets a data watch on each of these keys, none of which may change afterwards.
    pub async fn watch(&mut self, keys: Range<u64>) -> anyhow::Result<()> {
        // A watch on a node that is newer than the session's zxid would fire at once.
        self.sync().await?;
        self.watched = keys;
        match self.set_watches().await {
            Ok(()) => Ok(()),
            Err(_) => self.reconnect().await,
        }
    }

    /// Sends the watches. Error codes are ignored here: the storms check afterwards that a watch exists.
    async fn set_watches(&mut self) -> anyhow::Result<()> {
        let zxid = self.connection.session().zxid;
        for first in self.watched.clone().step_by(WATCHES_PER_REQUEST as usize) {
            let keys = first..self.watched.end.min(first + WATCHES_PER_REQUEST);
            let data = Some(keys.map(|key| self.nodes.key(key)).collect());
            let lists = SetWatchesRequest { data, ..SetWatchesRequest::empty(Zxid(zxid)) };
            drop(self.connection.call(&Request::SetWatches(Box::new(lists))).await?);
        }
        Ok(())
    }

    /// Resumes the session on a server that accepts it, and restores its watches.
    pub async fn reconnect(&mut self) -> anyhow::Result<()> {
        self.reconnections += 1;
        let mut state = self.connection.session();
        loop {
            // The random pause keeps thousands of sessions from reconnecting at the same moment.
            sleep(Duration::from_millis(self.rng.below(RECONNECT_PAUSE_MS))).await;

            // ZooKeeper's client shuffles its servers, so the sessions of a dead one spread over all others.
            let others = self.nodes.servers.hosts.len() as u64 - 1;
            for _ in 0..=self.rng.below(others.max(1)) {
                self.route.advance();
            }

            match self.route.open_with(state, self.options.buffers).await {
                Ok(connection) => (state, self.connection) = (connection.session(), connection),
                Err(error) if error.is::<SessionRefused>() && self.options.on_expiry == OnExpiry::Replace => {
                    self.expirations += 1;
                    state = SessionState::new(self.options.timeout);
                    state.zxid = self.connection.session().zxid;
                    continue;
                }
                Err(error) if error.is::<SessionRefused>() => {
                    return Err(error)
                        .context("a session has expired; raise maxSessionTimeout on the servers");
                }
                Err(_) => continue,
            }
            if self.set_watches().await.is_ok() {
                return Ok(());
            }
        }
    }

    /// Closes the session.
    pub async fn close(mut self) -> anyhow::Result<()> {
        // If the close needs a new connection, the watches need not be restored there.
        self.watched = 0..0;
        match self.try_request(&Request::CloseSession).await {
            // A refusal means that the session has ended, and only the reply was lost.
            Err(error) if !error.is::<SessionRefused>() => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }
}
