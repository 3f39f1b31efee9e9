//! The client port of a guest: serves clients itself while it is in sync, and otherwise proxies them to the ensemble.
//!
//! Invariants:
//! * once this server serves, a proxied connection is closed, but only between two requests: its client reconnects, and
//!   the session continues here.
//!
//! See also: serving a connection (`accept`, `connection`).

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, info};

use super::accept::ClientListener;
use super::port::ClientPort;
use crate::config::GuestSettings;
use crate::net::dial;
use crate::net::incoming;
use crate::net::lock;
use crate::net::stream::AnyStream;
use crate::net::tls::PortTls;

/// Timeout for connecting to the ensemble.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// How long this server must serve before it closes a proxied connection. The time is up to twice as long, depending on
/// the client's port, so that not all clients reconnect at once.
const STEADY: Duration = Duration::from_secs(5);
/// Interval of the check whether a proxied connection can be closed.
const LOOK: Duration = Duration::from_millis(250);
/// Size of the buffer for each direction of a proxied connection.
const PIECE_BYTES: usize = 16 * 1024;
/// The xid of a watch event, which is no reply to a request.
const EVENT: i32 = -1;

/// The client port of a guest.
pub struct EnsembleProxy {
    guest: GuestSettings,
    tls: Arc<PortTls>,
    clients: OnceLock<Arc<ClientPort>>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl EnsembleProxy {
    /// Creates a port that proxies connections to the ensemble until there is a client port to serve them.
    pub fn new(
        guest: &GuestSettings,
        tls: &Arc<PortTls>,
        tasks: &TaskTracker,
        stop: &CancellationToken,
    ) -> Arc<EnsembleProxy> {
        let (guest, tls) = (guest.clone(), Arc::clone(tls));
        Arc::new(EnsembleProxy {
            guest,
            tls,
            clients: OnceLock::new(),
            tasks: tasks.clone(),
            stop: stop.clone(),
        })
    }

    /// Serves new connections with `clients` from now on, while that port serves.
    pub fn serve(&self, clients: &Arc<ClientPort>) {
        drop(self.clients.set(Arc::clone(clients))); // called once
    }

    /// Accepts connections on this listener until shutdown.
    pub fn listen(self: &Arc<Self>, listener: TcpListener, stop: CancellationToken) {
        let proxy = Arc::clone(self);
        self.tasks.spawn(async move {
            let log_error = |error| proxy.tls.log_accept_error("client", &error);
            while let Some((stream, from)) = incoming::accept(&listener, &stop, log_error).await {
                match proxy.client_port() {
                    Some(clients) => clients.accept_connection(stream, from, ClientListener::Standard),
                    None => drop(proxy.tasks.spawn(Arc::clone(&proxy).proxy(stream, from))),
                }
            }
        });
    }

    pub async fn connect(&self) -> Result<AnyStream, String> {
        let addresses = &self.guest.ensemble;
        let stream = dial::connect(addresses, CONNECT_LIMIT).await?;
        if !self.guest.has_tls {
            return Ok(Box::new(stream));
        }
        self.tls.encrypt(stream, addresses).await.map_err(|error| format!("TLS: {error}"))
    }

    /// Returns this server's client port while it serves.
    fn client_port(&self) -> Option<&Arc<ClientPort>> {
        self.clients.get().filter(|clients| clients.is_serving())
    }

    /// Proxies a client's connection to the ensemble until one side closes it, or this server can serve the client.
    async fn proxy(self: Arc<Self>, client: TcpStream, address: SocketAddr) {
        let server = match self.connect().await {
            Ok(server) => server,
            Err(error) => {
                return debug!(from = %address, error, "cannot reach the ensemble; closing client connection");
            }
        };

        debug!(from = %address, "not in sync; proxying a client connection to the ensemble");
        let flow = Mutex::new(ProxyFlow::default());
        let (mut of_client, mut to_client) = client.into_split();
        let (mut of_server, mut to_server) = tokio::io::split(server);

        let requests = async {
            relay(&mut of_client, &mut to_server, |bytes| lock(&flow).on_requests(bytes)).await?;
            to_server.shutdown().await?;

            // The server replies to all requests, and then closes the connection.
            std::future::pending::<io::Result<()>>().await
        };
        let replies = relay(&mut of_server, &mut to_client, |bytes| lock(&flow).on_replies(bytes));

        tokio::select! {
            () = self.stop.cancelled() => {}
            _ = requests => {}
            _ = replies => {}
            () = self.wait_until_in_sync(&flow, address) => info!(from = %address, "in sync; closing a proxied connection, so that its client reconnects to this server"),
        }
    }

    /// Waits until this server has served for a while, and no request of the connection is in flight. Closing the
    /// connection earlier could lose a reply, and the client would not know whether its write was executed.
    async fn wait_until_in_sync(&self, flow: &Mutex<ProxyFlow>, address: SocketAddr) {
        let stable_after = STEADY + STEADY * u32::from(address.port() % 64) / 64;
        let mut serving_since = None;
        loop {
            sleep(LOOK).await;
            serving_since = self.client_port().map(|_| serving_since.unwrap_or_else(Instant::now));
            if serving_since.is_some_and(|serving_since: Instant| serving_since.elapsed() >= stable_after)
                && lock(flow).is_idle()
            {
                return;
            }
        }
    }
}

/// Copies bytes from `reader` to `writer` until the end of the stream.
async fn relay(
    reader: &mut (impl AsyncRead + Unpin),
    writer: &mut (impl AsyncWrite + Unpin),
    mut on_bytes: impl FnMut(&[u8]),
) -> io::Result<()> {
    let mut buffer = vec![0; PIECE_BYTES];
    loop {
        let count = reader.read(&mut buffer).await?;
        if count == 0 {
            return Ok(());
        }
        on_bytes(&buffer[..count]);
        writer.write_all(&buffer[..count]).await?;
        writer.flush().await?;
    }
}

/// The requests and replies of a proxied connection, which show whether a request is in flight.
#[derive(Debug, Default)]
struct ProxyFlow {
    requests: FrameCounter,
    replies: FrameCounter,
    pending: u64,
    answered: u64,
}

impl ProxyFlow {
    fn on_requests(&mut self, bytes: &[u8]) {
        let pending = &mut self.pending;
        self.requests.feed(bytes, |_| *pending += 1);
    }

    fn on_replies(&mut self, bytes: &[u8]) {
        let answered = &mut self.answered;
        self.replies.feed(bytes, |xid| *answered += u64::from(xid != EVENT));
    }

    fn is_idle(&self) -> bool {
        self.pending == self.answered && self.requests.is_frame_boundary() && self.replies.is_frame_boundary()
    }
}

/// Finds the frames in a stream of bytes: each has a length, an xid, and a body that is skipped.
#[derive(Debug, Default)]
struct FrameCounter {
    head: Vec<u8>,
    /// Bytes of the current frame that have not arrived.
    remaining: usize,
}

impl FrameCounter {
    const HEAD_BYTES: usize = 8;

    /// Calls `on_frame` with the xid of each frame whose head is complete with these bytes.
    fn feed(&mut self, mut bytes: &[u8], mut on_frame: impl FnMut(i32)) {
        while !bytes.is_empty() {
            // Skip the body of the current frame.
            if self.remaining > 0 {
                let count = self.remaining.min(bytes.len());
                (self.remaining, bytes) = (self.remaining - count, &bytes[count..]);
                continue;
            }

            // Collect the next head, which may arrive in parts. Its length includes the four bytes of the xid.
            let count = (FrameCounter::HEAD_BYTES - self.head.len()).min(bytes.len());
            self.head.extend_from_slice(&bytes[..count]);
            bytes = &bytes[count..];
            if let [a, b, c, d, number @ ..] = &self.head[..]
                && let Ok(number) = number.try_into()
            {
                let length = u32::from_be_bytes([*a, *b, *c, *d]) as usize;
                self.remaining = length.saturating_sub(4);
                on_frame(i32::from_be_bytes(number));
                self.head.clear();
            }
        }
    }

    fn is_frame_boundary(&self) -> bool {
        self.remaining == 0 && self.head.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(number: i32, rest: usize) -> Vec<u8> {
        let length = u32::try_from(4 + rest).expect("the length fits");
        [&length.to_be_bytes()[..], &number.to_be_bytes(), &vec![9; rest]].concat()
    }

    #[test]
    fn connection_is_idle_between_reply_and_next_request_for_any_chunking() {
        let requests = [frame(0, 41), frame(1, 0), frame(2, 300)].concat();
        let replies = [frame(0, 33), frame(EVENT, 20), frame(1, 12), frame(2, 16)].concat();
        for piece in [1, 3, 7, 1000] {
            let mut flow = ProxyFlow::default();
            requests.chunks(piece).for_each(|bytes| flow.on_requests(bytes));
            assert!(!flow.is_idle());
            let (last, first) = replies.split_last().expect("there are some");
            first.chunks(piece).for_each(|bytes| flow.on_replies(bytes));
            assert!(!flow.is_idle(), "the last byte is missing");
            flow.on_replies(&[*last]);
            assert!(flow.is_idle());
            flow.on_requests(&frame(3, 5)[..2]);
            assert!(!flow.is_idle(), "a request has begun");
        }
    }
}
