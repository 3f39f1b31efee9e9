//! One connection to a server, with a session of its own.
//!
//! Invariants:
//! * replies are matched with requests in order, since a server replies to a session in order;
//! * buffered requests leave in one write.
//!
//! See also: the mix of a load, and reconnecting (`worker`).

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use bytes::{Buf as _, Bytes, BytesMut};
use socket2::SockRef;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream, lookup_host};
use tokio::time::{sleep, timeout};

use super::load::LoadState;
use super::mix::Operation;
use super::request::{Template, framed};
use quorate_admin::http::AnyStream;
use quorate_admin::transport::Transport;
use quorate_base::wire::{Reader, Writer};
use quorate_core::proto::frame::next_frame;
use quorate_core::proto::{ErrorCode, Op};

/// Session timeout, longer than any pause between requests.
const SESSION_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for connecting and opening a session.
const OPEN_WAIT: Duration = Duration::from_secs(10);
/// Buffer space for one read of a socket.
const READ_BYTES: usize = 64 * 1_024;
/// Bytes of a reply's header: xid, zxid, error.
const REPLY_HEADER_BYTES: usize = 16;
/// The xid of watch events.
const EVENT_XID: i32 = -1;
/// Maximum size of a reply: enough for a list of more than a million names.
const ANSWER_BYTES_MAX: u32 = 256 << 20;
/// Requests in flight while many nodes are created or removed.
const BULK_PIPELINE: usize = 256;
/// Receive buffer of a small socket. Linux doubles it, to 128 KiB.
const SMALL_BUFFER_BYTES: u32 = 64 * 1_024;
/// Segment size of a small socket, as on Ethernet. The kernel derives the server's send buffer from it: with the 64 KiB
/// of loopback, that buffer would take a reply of some megabytes at once.
const SMALL_SEGMENT_BYTES: u32 = 1_460;

/// The kernel's buffers for the replies of a connection.
#[derive(Clone, Copy, Debug)]
pub enum SocketBuffers {
    Default,
    /// Too small for a large reply, which stays in the server until the client reads it.
    Small,
}

/// The values with which a client opens a session, or resumes it on another connection.
#[derive(Clone, Copy, Debug)]
pub struct SessionState {
    /// 0 for a session that is not yet open.
    id: i64,
    password: [u8; 16],
    /// The requested timeout; once the session is open, the granted one.
    pub timeout: Duration,
    /// The highest zxid of all replies.
    pub zxid: i64,
}

impl SessionState {
    /// Returns the state that requests a new session.
    pub fn new(timeout: Duration) -> SessionState {
        SessionState { id: 0, password: [0; 16], timeout, zxid: 0 }
    }
}

/// A server's reply that a session has expired, or cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("{0} refused the session")]
pub struct SessionRefused(String);

/// A request without a reply so far.
#[derive(Clone, Copy, Debug)]
pub struct SentRequest {
    /// Its operation; `None` if it is not part of a load.
    pub operation: Option<Operation>,
    /// When it was sent.
    pub at: Instant,
}

/// A frame that a server sent.
pub enum ServerFrame {
    /// The reply to the oldest request.
    Reply {
        /// The request that was answered.
        sent: SentRequest,
        /// 0 for success.
        error: i32,
        /// The bytes after the header.
        body: Bytes,
    },
    /// A watch event.
    Event,
}

/// A session on one server.
pub struct Connection {
    stream: AnyStream,
    received: BytesMut,
    /// Buffered requests, which leave with the next write.
    out: BytesMut,
    /// The requests in flight, oldest first.
    sent: VecDeque<SentRequest>,
    xid: i32,
    session: SessionState,
    /// Whether a watch event has arrived since the last [`Connection::event`].
    has_event: bool,
}

impl Connection {
    /// Opens a session on a server, `host:port`.
    pub async fn open(server: &str, transport: &Transport) -> anyhow::Result<Connection> {
        Self::open_with(server, transport, SessionState::new(SESSION_TIMEOUT), SocketBuffers::Default).await
    }

    /// Opens or resumes `session` on a server.
    pub async fn open_with(
        server: &str,
        transport: &Transport,
        session: SessionState,
        buffers: SocketBuffers,
    ) -> anyhow::Result<Connection> {
        let opened = timeout(OPEN_WAIT, Self::handshake(server, transport, session, buffers)).await;
        opened.with_context(|| format!("{server} opened no session within {OPEN_WAIT:?}"))?
    }

    async fn handshake(
        server: &str,
        transport: &Transport,
        session: SessionState,
        buffers: SocketBuffers,
    ) -> anyhow::Result<Connection> {
        let stream = match buffers {
            SocketBuffers::Default => transport.connect(server).await?,
            SocketBuffers::Small => connect_with_small_buffers(server, transport).await?,
        };
        let (received, out, sent) = (BytesMut::new(), BytesMut::new(), VecDeque::new());
        let mut connection = Connection { stream, received, out, sent, xid: 0, session, has_event: false };
        let mut request = Writer::new();

        // A ConnectRequest: protocol version, last zxid, timeout, session id, password.
        let timeout_ms = i32::try_from(session.timeout.as_millis()).unwrap_or(i32::MAX);
        request.i32(0).i64(session.zxid).i32(timeout_ms).i64(session.id).buffer(Some(&session.password));
        connection.write(&framed(&request.finish())).await?;
        let response =
            connection.frame().await.with_context(|| format!("cannot open a session on {server}"))?;

        let mut response = Reader::new(response);
        response.i32("protocolVersion")?;
        let granted_ms = response.i32("timeOut")?;

        // A server reports an expired session by a timeout of 0.
        ensure!(granted_ms > 0, SessionRefused(server.to_owned()));
        connection.session.timeout = Duration::from_millis(granted_ms.unsigned_abs().into());
        connection.session.id = response.i64("sessionId")?;
        let password = response.buffer("passwd")?.unwrap_or_default();
        connection.session.password = password[..].try_into().unwrap_or_default();

        connection
            .authenticate(transport)
            .await
            .with_context(|| format!("cannot authenticate on {server}"))?;

        // Frees the buffer of the handshake, which an idle session does not need.
        connection.received = BytesMut::new();
        Ok(connection)
    }

    /// Authenticates with SASL, if there is a user.
    async fn authenticate(&mut self, transport: &Transport) -> anyhow::Result<()> {
        let Some(mut exchange) = transport.exchange() else { return Ok(()) };

        // The client begins with an empty token, and each reply has the server's next one.
        let mut token = Some(Vec::new());
        while let Some(own) = token {
            let answer = self.request(Op::Sasl, |body| body.buffer(Some(&own))).await?;
            let answer = answer.map_err(|error| match ErrorCode::from_wire(error) {
                Some(ErrorCode::AuthFailed) => anyhow::anyhow!("wrong user or password"),
                _ => anyhow::anyhow!("the server replied with {}", name_of(error)),
            })?;
            let answer = Reader::new(answer).buffer("token")?.context("the server does not support SASL")?;
            token = exchange.step(&answer).map_err(anyhow::Error::msg)?;
        }
        Ok(())
    }

    async fn write(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        self.stream.write_all(bytes).await?;
        self.stream.flush().await
    }

    /// Sends one request, whose body `write` adds, and waits for its reply. Returns the reply's body, or its error
    /// code.
    pub async fn request(
        &mut self,
        op: Op,
        write: impl FnOnce(&mut Writer) -> &mut Writer,
    ) -> anyhow::Result<Result<Bytes, i32>> {
        self.send(op, write).await?;
        loop {
            let frame = self.frame().await?;
            if let ServerFrame::Reply { error, body, .. } = self.take(frame)? {
                return Ok(if error == 0 { Ok(body) } else { Err(error) });
            }
        }
    }

    /// Sends one request, whose body `write` adds.
    pub async fn send(
        &mut self,
        op: Op,
        write: impl FnOnce(&mut Writer) -> &mut Writer,
    ) -> anyhow::Result<()> {
        let mut request = Writer::new();
        let xid = self.next_xid(SentRequest { operation: None, at: Instant::now() });
        write(request.i32(xid).i32(op.as_wire()));
        Ok(self.write(&framed(&request.finish())).await?)
    }

    /// Reads the next reply at no more than `bytes_per_second`, and keeps none of it: thousands of large replies would
    /// fill the memory. Returns the size of the reply's body, or its error code.
    pub async fn discard_reply(&mut self, bytes_per_second: Option<u32>) -> anyhow::Result<Result<u64, i32>> {
        loop {
            // Read the length and the header first: a watch event may arrive before the reply.
            while self.received.len() < 4 + REPLY_HEADER_BYTES {
                self.receive().await?;
            }
            let size = (self.received.get_u32() as usize).saturating_sub(REPLY_HEADER_BYTES);
            let header = self.received.copy_to_bytes(REPLY_HEADER_BYTES);
            let frame = self.take(header)?;

            // Drop the body one read at a time. A slow reader pauses for as long as these bytes take at its rate.
            let mut left = size;
            while left > self.received.len() {
                if let Some(rate) = bytes_per_second {
                    sleep(Duration::from_secs_f64(self.received.len() as f64 / f64::from(rate))).await;
                }
                left -= self.received.len();
                self.received.clear();
                self.receive().await?;
            }
            self.received.advance(left);

            if let ServerFrame::Reply { error, .. } = frame {
                return Ok(if error == 0 { Ok(size as u64) } else { Err(error) });
            }
        }
    }

    /// Waits for a watch event, unless one has arrived since the last call. No request may be in flight.
    pub async fn event(&mut self) -> anyhow::Result<()> {
        while !std::mem::take(&mut self.has_event) {
            let frame = self.frame().await?;
            self.take(frame)?;
        }
        Ok(())
    }

    /// Returns the stream, for a caller that continues the session by itself. No request may be in flight.
    pub fn into_stream(self) -> AnyStream {
        self.stream
    }

    pub fn session(&self) -> SessionState {
        self.session
    }

    /// Sends one request for each number, up to `BULK_PIPELINE` at a time. All of them must succeed, or fail with an
    /// accepted error code.
    pub async fn bulk(
        &mut self,
        template: &Template,
        numbers: impl Iterator<Item = u64>,
        accepted: &[i32],
    ) -> anyhow::Result<()> {
        let mut numbers = numbers.peekable();
        while numbers.peek().is_some() || !self.sent.is_empty() {
            let sent = SentRequest { operation: None, at: Instant::now() };
            for number in numbers.by_ref().take(BULK_PIPELINE - self.sent.len()) {
                self.append(sent, template, [number, 0]);
            }
            self.flush().await?;

            // Wait for one reply, and take all others that have arrived with it.
            let mut frame = Some(self.frame().await?);
            while let Some(arrived) = frame {
                if let ServerFrame::Reply { error, .. } = self.take(arrived)? {
                    ensure!(
                        error == 0 || accepted.contains(&error),
                        "the server replied with {}",
                        name_of(error)
                    );
                }
                frame = self.arrived()?;
            }
        }
        Ok(())
    }

    /// Appends a request with these numbers in its paths, which leaves with the next [`Connection::flush`].
    pub fn append(&mut self, sent: SentRequest, template: &Template, numbers: [u64; 2]) {
        let xid = self.next_xid(sent);
        template.append(&mut self.out, xid, numbers);
    }

    /// Returns the number of requests in flight.
    pub fn in_flight(&self) -> usize {
        self.sent.len()
    }

    /// Sends the appended requests.
    pub async fn flush(&mut self) -> anyhow::Result<()> {
        if !self.out.is_empty() {
            self.stream.write_all(&self.out).await?;
            self.stream.flush().await?;
            self.out.clear();
        }
        Ok(())
    }

    /// Receives the next frame. Cancel safe.
    pub async fn frame(&mut self) -> anyhow::Result<Bytes> {
        loop {
            if let Some(frame) = self.arrived()? {
                return Ok(frame);
            }
            self.receive().await?;
        }
    }

    /// Reads from the socket once. Cancel safe.
    async fn receive(&mut self) -> anyhow::Result<()> {
        self.received.reserve(READ_BYTES);
        if self.stream.read_buf(&mut self.received).await? == 0 {
            bail!("the server closed the connection");
        }
        Ok(())
    }

    /// Returns a frame that is already in the receive buffer; `None` if there is none.
    pub fn arrived(&mut self) -> anyhow::Result<Option<Bytes>> {
        Ok(next_frame(&mut self.received, ANSWER_BYTES_MAX)?)
    }

    /// Decodes a frame, and matches a reply with its request.
    pub fn take(&mut self, mut frame: Bytes) -> anyhow::Result<ServerFrame> {
        ensure!(frame.len() >= REPLY_HEADER_BYTES, "reply too short: {} bytes", frame.len());
        let (xid, zxid, error) = (frame.get_i32(), frame.get_i64(), frame.get_i32());
        if xid == EVENT_XID {
            self.has_event = true;
            return Ok(ServerFrame::Event);
        }
        self.session.zxid = self.session.zxid.max(zxid);
        let sent = self.sent.pop_front().context("reply without a request")?;
        Ok(ServerFrame::Reply { sent, error, body: frame })
    }

    pub async fn close(mut self) -> anyhow::Result<()> {
        let closed = self.request(Op::CloseSession, |body| body).await.context("cannot close the session")?;
        closed.map(drop).map_err(|error| anyhow::anyhow!("cannot close the session: {}", name_of(error)))
    }

    /// Registers a request as in flight, and returns its xid.
    fn next_xid(&mut self, sent: SentRequest) -> i32 {
        // Stays positive, since xids below 0 have special meanings, such as -1 for events.
        self.xid = self.xid.wrapping_add(1).max(1);
        self.sent.push_back(sent);
        self.xid
    }
}

/// Connects to the first address of `server` that accepts, with [`SocketBuffers::Small`].
async fn connect_with_small_buffers(server: &str, transport: &Transport) -> anyhow::Result<AnyStream> {
    // Both options take part in TCP's handshake, so they cannot be set on a connected socket.
    let connect = async |address: SocketAddr| -> std::io::Result<TcpStream> {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_recv_buffer_size(SMALL_BUFFER_BYTES)?;
        SockRef::from(&socket).set_tcp_mss(SMALL_SEGMENT_BYTES)?;
        socket.set_nodelay(true)?;
        socket.connect(address).await
    };

    let mut connected = Err(std::io::ErrorKind::AddrNotAvailable.into());
    for address in lookup_host(server).await.with_context(|| format!("cannot resolve {server}"))? {
        connected = connect(address).await;
        if connected.is_ok() {
            break;
        }
    }
    let stream = connected.with_context(|| format!("cannot connect to {server}"))?;

    let host = server.rsplit_once(':').map_or(server, |(host, _)| host).trim_matches(['[', ']']);
    transport.encrypt(stream, host).await.with_context(|| format!("cannot connect to {server} with TLS"))
}

/// Returns ZooKeeper's name of an error, or the number of an unknown one.
pub fn name_of(error: i32) -> String {
    match ErrorCode::from_wire(error) {
        Some(ErrorCode::ThrottledOp) => format!("ThrottledOp ({})", crate::output::THROTTLE_CAUSES),
        Some(code) => format!("{code:?}"),
        None => error.to_string(),
    }
}

/// Keeps an idle session alive with pings until the load stops.
pub async fn keep(mut connection: Connection, state: Arc<LoadState>) -> anyhow::Result<()> {
    while timeout(SESSION_TIMEOUT / 3, state.stopped()).await.is_err() {
        let done = connection.request(Op::Ping, |body| body).await.context("ping failed")?;
        done.map_err(|error| anyhow::anyhow!("ping failed: {}", name_of(error)))?;
    }
    connection.close().await
}
