//! Finds a server for each connection of the client library.
//!
//! The library doubles its pause after each round of its endpoints, without a limit, and so sleeps through the end of an
//! outage. Therefore it gets the tunnel's port many times, and each of its connections waits while the servers are tried
//! here. Its first round, which has no pauses, then lasts longer than a session.
//!
//! Invariants:
//! * one server is tried at a time, since a second connect request would move the session;
//! * the library's connection timeout ends the wait for a hung server, which is then tried last.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use quorate_api::http::AnyStream;
use quorate_proto::ConnectRequest;
use tokio::io::AsyncReadExt as _;
use tokio::time::{Instant, sleep, timeout};

use super::{read_handshake, send};
use crate::handshake::framed;
use crate::transport::Transport;
use crate::words;

/// Number of connections per session timeout while no server accepts the session. Only between two of them does the
/// library notice that its time is up.
const CONNECTIONS_PER_TIMEOUT: u32 = 16;
/// Enough connections for the 7/5 of the session timeout after which the library gives up.
const SPARE_ENDPOINTS: usize = 24;
/// Pause after each server has failed once.
const ROUND_PAUSE: Duration = Duration::from_millis(150);
/// Timeout for `isro`, for which the library has none.
const WORD_WAIT: Duration = Duration::from_secs(2);

/// The servers of a session, and whose turn it is.
pub(super) struct Dialer {
    servers: Vec<String>,
    transport: Transport,
    /// The index of the next server, modulo their number.
    next: AtomicUsize,
    /// The number of the library's connections so far.
    connections: AtomicUsize,
}

impl Dialer {
    pub(super) fn new(mut servers: Vec<String>, transport: Transport) -> Dialer {
        let random = RandomState::new();
        servers.sort_by_key(|server| random.hash_one(server));
        Dialer { servers, transport, next: AtomicUsize::new(0), connections: AtomicUsize::new(0) }
    }

    /// Returns how many times the library must be given the port.
    pub(super) fn endpoint_count(&self) -> usize {
        self.servers.len() + SPARE_ENDPOINTS
    }

    /// Returns whether a new connection must be closed at once. Until a server has responded, the library's first round
    /// tries each one once, and skips the spare endpoints. A connector that fails eagerly gives up then.
    pub(super) fn skip_endpoint(&self) -> bool {
        let spare = self.servers.len()..self.endpoint_count();
        self.connections
            .try_update(SeqCst, SeqCst, |count| spare.contains(&count).then_some(count + 1))
            .is_ok()
    }

    /// Returns a connection to a server, and its response to this connect request.
    pub(super) async fn dial(&self, request: &Bytes) -> anyhow::Result<(AnyStream, Bytes)> {
        let timeout_ms = ConnectRequest::decode(request.clone())?.timeout_ms;
        let session_timeout = Duration::from_millis(timeout_ms.unsigned_abs().into());

        if self.connections.fetch_add(1, SeqCst) < self.servers.len() {
            let connected = self.try_next(request).await?;
            self.connections.store(self.endpoint_count(), SeqCst);
            return Ok(connected);
        }

        let deadline = Instant::now() + session_timeout / CONNECTIONS_PER_TIMEOUT;
        loop {
            for _ in &self.servers {
                if let Ok(connected) = self.try_next(request).await {
                    return Ok(connected);
                }
            }
            sleep(ROUND_PAUSE).await;
            ensure!(Instant::now() < deadline, "no server accepts the session");
        }
    }

    async fn try_next(&self, request: &[u8]) -> anyhow::Result<(AnyStream, Bytes)> {
        let mut server = self.transport.connect(&self.servers[self.take_turn()]).await?;
        send(&mut server, &framed(request)).await?;
        let length = server.read_u32().await?;
        let response = read_handshake(&mut server, length).await?;
        Ok((server, response))
    }

    /// Returns the next server's reply to `isro`. A writable server keeps its turn, since the session moves now.
    pub(super) async fn ask_if_read_only(&self) -> anyhow::Result<Vec<u8>> {
        sleep(ROUND_PAUSE).await;
        let (index, mut reply) = (self.take_turn(), Vec::new());
        let ask = async {
            let server = self.transport.connect(&self.servers[index]).await?;
            anyhow::Ok(words::send(server, b"isro", "rw".len(), &mut reply).await?)
        };
        timeout(WORD_WAIT, ask).await??;

        if reply == b"rw" {
            self.next.store(index, SeqCst);
        }
        Ok(reply)
    }

    fn take_turn(&self) -> usize {
        self.next.fetch_add(1, SeqCst) % self.servers.len()
    }
}
