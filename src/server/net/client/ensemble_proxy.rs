//! The client port of a guest: serves clients itself while it is in sync, and otherwise proxies them to the ensemble.
//!
//! Invariants:
//! * once this server serves, a proxied connection is closed, but only between two requests: its client reconnects, and
//!   the session continues here;
//! * shortly after this server has stopped serving, a client first waits for it, and so reconnects only once;
//! * bytes pass unchanged, except that the members are hidden from the same reads as when this server serves.
//!
//! See also: the choice of the member (`member_rotation`), serving a connection (`accept`, `connection`).

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, info};

use super::accept::ClientListener;
use super::member_rotation::{Handshake, MemberRotation};
use super::port::ClientPort;
use crate::config::GuestSettings;
use crate::net::dial;
use crate::net::incoming;
use crate::net::lock;
use crate::net::resolver::Resolver;
use crate::net::stream::AnyStream;
use crate::net::tls::{HANDSHAKE, PortTls};
use quorate_core::replica::read::membership_mask::MembershipMask;

/// The position of the session id in a connect request with its length.
const SESSION_ID_BYTES: std::ops::Range<usize> = 20..28;
/// Timeout for the first request of a client.
const OPENING_LIMIT: Duration = Duration::from_secs(10);
/// Maximum length of a connect request, which has 45 bytes with the usual password. As a length, the bytes of a
/// four-letter word or of TLS are far greater.
const CONNECT_BYTES_MAX: usize = 1_024;
/// For how long after this server has stopped serving its clients wait for it. After that it is probably cut off.
const RETURN_WINDOW: Duration = Duration::from_secs(10);
/// The longest wait of a client, and the share of its session timeout that it may take. The session may already have
/// been without contact for half of that timeout, and must still reach a member.
const RETURN_WAIT_MAX: Duration = Duration::from_secs(3);
const RETURN_WAIT_DIVISOR: u32 = 6;
/// Interval of the check whether this server serves again.
const RETURN_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// How long this server must serve before it closes a proxied connection. The time is up to twice as long, depending on
/// the client's port, so that not all clients reconnect at once.
const STEADY: Duration = Duration::from_secs(5);
/// Interval of the check whether a proxied connection can be closed.
const LOOK: Duration = Duration::from_millis(250);
/// Size of the buffer for each direction of a proxied connection.
const PIECE_BYTES: usize = 16 * 1024;
/// The xid of a watch event, which is no reply to a request.
const EVENT: i32 = -1;
/// What follows the xid in a `getData` of the membership with a watch: the opcode, the path with its length, and the flag.
const MASKED_READ: &[u8] = b"\0\0\0\x04\0\0\0\x11/zookeeper/config\x01";
/// Bytes between the xid and the data in the reply to a `getData`: the zxid, the error code, and the data's length.
const DATA_OFFSET_BYTES: usize = 16;
/// Size of the stat, which follows the data.
const STAT_BYTES: usize = 68;

/// The client port of a guest.
pub struct EnsembleProxy {
    pub members: MemberRotation,
    tls: Arc<PortTls>,
    clients: OnceLock<Arc<ClientPort>>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl EnsembleProxy {
    /// Creates a port that proxies connections to the ensemble until there is a client port to serve them.
    pub fn new(
        guest: &GuestSettings,
        (tls, resolver): (&Arc<PortTls>, &Resolver),
        tasks: &TaskTracker,
        stop: &CancellationToken,
    ) -> Arc<EnsembleProxy> {
        Arc::new(EnsembleProxy {
            members: MemberRotation::new(guest, tls, resolver),
            tls: Arc::clone(tls),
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
                    None => {
                        let admit = Arc::clone(&proxy).admit(stream, from);
                        proxy.tasks.spawn(proxy.stop.clone().run_until_cancelled_owned(admit));
                    }
                }
            }
        });
    }

    /// Returns this server's client port while it serves.
    fn client_port(&self) -> Option<&Arc<ClientPort>> {
        self.clients.get().filter(|clients| clients.is_serving())
    }

    /// Serves a client here if this server is back in time, and proxies it otherwise.
    async fn admit(self: Arc<Self>, client: TcpStream, address: SocketAddr) {
        let since_close = self.clients.get().and_then(|clients| clients.time_since_close());
        if let Some(window) = since_close.and_then(|elapsed| RETURN_WINDOW.checked_sub(elapsed))
            && let Some(wait) = return_wait(&client).await
        {
            let deadline = Instant::now() + wait.min(window);
            while self.client_port().is_none() && Instant::now() < deadline {
                sleep(RETURN_CHECK_INTERVAL).await;
            }
        }

        match self.client_port() {
            Some(clients) => clients.accept_connection(client, address, ClientListener::Standard),
            None => self.proxy(client, address).await,
        }
    }

    /// Proxies a client's connection to the ensemble until one side closes it, or this server can serve the client.
    async fn proxy(&self, mut client: TcpStream, address: SocketAddr) {
        let Ok(Ok(mut opening)) = timeout(OPENING_LIMIT, read_opening(&mut client)).await else { return };
        let is_new = opening.get(SESSION_ID_BYTES).is_some_and(|id| id.iter().all(|byte| *byte == 0));
        let kind = if is_new { Handshake::NewSession } else { Handshake::Other };
        let found = tokio::select! {
            found = self.members.find(kind, |server| send_opening(server, &opening)) => found,
            () = wait_until_abandoned(&client, &opening) => return,
        };
        let (server, mut reply) = match found {
            Ok(found) => found,
            Err(error) => {
                return debug!(from = %address, error, "cannot reach the ensemble; closing client connection");
            }
        };

        debug!(from = %address, "not in sync; proxying a client connection to the ensemble");
        let mut flow = ProxyFlow::default();
        flow.on_requests(&mut opening);
        flow.on_replies(&mut reply);
        if client.write_all(&reply).await.is_err() {
            return;
        }

        let flow = Mutex::new(flow);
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

/// Returns how long a client may wait for this server, by the session timeout in its connect request. Reads nothing.
async fn return_wait(client: &TcpStream) -> Option<Duration> {
    // The length, the protocol version, the last zxid, and the timeout in ms.
    let mut head = [0; 20];
    let count = timeout(OPENING_LIMIT, client.peek(&mut head)).await.ok()?.ok()?;
    connect_request_bytes(&head).filter(|_| count == head.len())?;
    let timeout_ms = u64::try_from(i32::from_be_bytes(*head.last_chunk()?)).ok()?;
    Some((Duration::from_millis(timeout_ms) / RETURN_WAIT_DIVISOR).min(RETURN_WAIT_MAX))
}

/// Returns the size of the connect request that begins with these bytes; `None` if they begin something else.
fn connect_request_bytes(opening: &[u8]) -> Option<usize> {
    let length = u32::from_be_bytes(*opening.first_chunk()?) as usize;
    (length <= CONNECT_BYTES_MAX).then_some(4 + length)
}

/// Reads what a client sends before it expects a reply: a connect request, or a four-letter word.
async fn read_opening(client: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut opening = vec![0; 4];
    client.read_exact(&mut opening).await?;

    // Only `stmk` has an argument, the trace mask.
    let word_bytes = if opening == b"stmk" { 12 } else { 4 };
    opening.resize(connect_request_bytes(&opening).unwrap_or(word_bytes), 0);
    client.read_exact(&mut opening[4..]).await?;
    Ok(opening)
}

/// Sends a client's opening to a member, and returns the connection with the first bytes of the reply.
async fn send_opening(mut server: AnyStream, opening: &[u8]) -> Result<(AnyStream, Vec<u8>), String> {
    let mut reply = Vec::with_capacity(CONNECT_BYTES_MAX);
    let exchange = async {
        server.write_all(opening).await?;
        server.flush().await?;

        // A client's own TLS cannot be repeated on another member, so the first one that accepts gets it.
        if !opening.starts_with(&[HANDSHAKE]) && server.read_buf(&mut reply).await? == 0 {
            return Err(io::Error::other(
                "connection closed: the server does not serve, or maxClientCnxns is reached",
            ));
        }
        Ok(())
    };
    exchange.await.map_err(|error| dial::reason(&error))?;
    Ok((server, reply))
}

/// Waits until a client has given up its connect request, which must then not take its session from a newer connection.
async fn wait_until_abandoned(client: &TcpStream, opening: &[u8]) {
    // The sender of a four-letter word may close its half of the connection, and still read the reply.
    if connect_request_bytes(opening).is_none() || matches!(client.peek(&mut [0]).await, Ok(1..)) {
        std::future::pending::<()>().await;
    }
}

/// Copies bytes from `reader` to `writer` until the end of the stream.
async fn relay(
    reader: &mut (impl AsyncRead + Unpin),
    writer: &mut (impl AsyncWrite + Unpin),
    mut on_bytes: impl FnMut(&mut [u8]),
) -> io::Result<()> {
    let mut buffer = vec![0; PIECE_BYTES];
    loop {
        let count = reader.read(&mut buffer).await?;
        if count == 0 {
            return Ok(());
        }
        on_bytes(&mut buffer[..count]);
        writer.write_all(&buffer[..count]).await?;
        writer.flush().await?;
    }
}

/// The requests and replies of a proxied connection, which show whether a request is in flight.
#[derive(Debug, Default)]
struct ProxyFlow {
    requests: FrameScanner,
    replies: FrameScanner,
    pending: u64,
    answered: u64,
    /// Whether the current request equals [`MASKED_READ`] so far.
    is_masked_read: bool,
    /// The xids of such requests in flight, oldest first. The member's backpressure limits their number.
    masked_xids: VecDeque<i32>,
    /// The mask of the current reply, if it needs one.
    mask: Option<MembershipMask>,
}

impl ProxyFlow {
    fn on_requests(&mut self, bytes: &mut [u8]) {
        self.requests.feed(bytes, |xid, part| match part {
            FramePart::Head { body_bytes } => {
                self.pending += 1;
                self.is_masked_read = body_bytes == MASKED_READ.len();
            }
            FramePart::Body { piece, before, after } => {
                self.is_masked_read = self.is_masked_read && MASKED_READ[before..].starts_with(piece);
                if self.is_masked_read && after == 0 {
                    self.masked_xids.push_back(xid);
                }
            }
        });
    }

    fn on_replies(&mut self, bytes: &mut [u8]) {
        self.replies.feed(bytes, |xid, part| match part {
            FramePart::Head { .. } => {
                self.answered += u64::from(xid != EVENT);
                self.mask = None;
                if self.masked_xids.front() == Some(&xid) {
                    self.masked_xids.pop_front();
                    self.mask = Some(MembershipMask::default());
                }
            }
            FramePart::Body { piece, before, after } => {
                // A reply with an error ends before the data would begin.
                let start = DATA_OFFSET_BYTES.saturating_sub(before);
                let end = piece.len().saturating_sub(STAT_BYTES.saturating_sub(after));
                if let (Some(mask), Some(data)) = (&mut self.mask, piece.get_mut(start..end)) {
                    mask.apply(data);
                }
            }
        });
    }

    fn is_idle(&self) -> bool {
        self.pending == self.answered && self.requests.is_frame_boundary() && self.replies.is_frame_boundary()
    }
}

enum FramePart<'a> {
    /// The length and the xid.
    Head { body_bytes: usize },
    /// A piece of the rest, with the number of the body's bytes before and after it.
    Body { piece: &'a mut [u8], before: usize, after: usize },
}

/// Finds the frames in a stream of bytes: each has a length, an xid, and a body.
#[derive(Debug, Default)]
struct FrameScanner {
    head: Vec<u8>,
    xid: i32,
    body_bytes: usize,
    /// Bytes of the current frame that have not arrived.
    remaining: usize,
}

impl FrameScanner {
    const HEAD_BYTES: usize = 8;

    /// Calls `on_part` with each part of a frame in these bytes, and with that frame's xid.
    fn feed(&mut self, mut bytes: &mut [u8], mut on_part: impl FnMut(i32, FramePart<'_>)) {
        while !bytes.is_empty() {
            if self.remaining > 0 {
                let (piece, rest) = bytes.split_at_mut(self.remaining.min(bytes.len()));
                let before = self.body_bytes - self.remaining;
                self.remaining -= piece.len();
                on_part(self.xid, FramePart::Body { piece, before, after: self.remaining });
                bytes = rest;
                continue;
            }

            // Collect the next head, which may arrive in parts. Its length includes the four bytes of the xid.
            let count = (FrameScanner::HEAD_BYTES - self.head.len()).min(bytes.len());
            self.head.extend_from_slice(&bytes[..count]);
            bytes = &mut bytes[count..];
            if let [a, b, c, d, number @ ..] = &self.head[..]
                && let Ok(number) = number.try_into()
            {
                let length = u32::from_be_bytes([*a, *b, *c, *d]) as usize;
                self.remaining = length.saturating_sub(4);
                (self.xid, self.body_bytes) = (i32::from_be_bytes(number), self.remaining);
                on_part(self.xid, FramePart::Head { body_bytes: self.body_bytes });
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
        frame_of(number, &vec![9; rest])
    }

    fn frame_of(xid: i32, body: &[u8]) -> Vec<u8> {
        let length = u32::try_from(4 + body.len()).expect("the length fits");
        [&length.to_be_bytes()[..], &xid.to_be_bytes(), body].concat()
    }

    #[test]
    fn only_the_data_of_a_watched_membership_is_masked_for_any_chunking() {
        let unwatched = [&MASKED_READ[..MASKED_READ.len() - 1], &[0]].concat();
        let mut requests =
            [frame_of(1, MASKED_READ), frame_of(2, MASKED_READ), frame_of(3, &unwatched)].concat();
        let data = |xid, text: &[u8]| frame_of(xid, &[&[9; 16], text, &[9; 68]].concat());
        // An error and an event come first.
        let replies = |text: &[u8]| [frame(1, 12), frame(EVENT, 99), data(2, text), data(3, b"a=1")].concat();

        for piece in [1, 3, 7, 1000] {
            let (mut flow, mut relayed) = (ProxyFlow::default(), replies(b"a=1\nb=2\n"));
            requests.chunks_mut(piece).for_each(|bytes| flow.on_requests(bytes));
            relayed.chunks_mut(piece).for_each(|bytes| flow.on_replies(bytes));
            assert_eq!(relayed, replies(b"#=1\n#=2\n"));
        }
    }

    #[test]
    fn connection_is_idle_between_reply_and_next_request_for_any_chunking() {
        let mut requests = [frame(0, 41), frame(1, 0), frame(2, 300)].concat();
        let mut replies = [frame(0, 33), frame(EVENT, 20), frame(1, 12), frame(2, 16)].concat();
        for piece in [1, 3, 7, 1000] {
            let mut flow = ProxyFlow::default();
            requests.chunks_mut(piece).for_each(|bytes| flow.on_requests(bytes));
            assert!(!flow.is_idle());
            let (last, first) = replies.split_last_mut().expect("there are some");
            first.chunks_mut(piece).for_each(|bytes| flow.on_replies(bytes));
            assert!(!flow.is_idle(), "the last byte is missing");
            flow.on_replies(&mut [*last]);
            assert!(flow.is_idle());
            flow.on_requests(&mut frame(3, 5)[..2]);
            assert!(!flow.is_idle(), "a request has begun");
        }
    }
}
