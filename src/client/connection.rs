//! One connection to a server, with a session of its own.
//!
//! Invariants:
//! * replies are matched with requests in order, since a server replies to a session in order;
//! * buffered requests leave in one write.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use bytes::{Buf as _, Bytes, BytesMut};
use socket2::SockRef;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream, lookup_host};
use tokio::time::{sleep, timeout};

pub use crate::handshake::SessionState;
use crate::handshake::{Handshake, HandshakeStep, LoginError, framed};
use crate::transport::Transport;
use quorate_api::http::AnyStream;
use quorate_base::wire::Writer;
use quorate_proto::frame::next_frame;
use quorate_proto::{ConnectResponse, ErrorCode, Op, Request};

/// The causes of `ThrottledOp`, which the code does not distinguish.
pub const THROTTLE_CAUSES: &str = "disk full, memory limit or request limit";
/// Session timeout, longer than any pause between requests.
pub const SESSION_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for connecting and opening a session.
const OPEN_WAIT: Duration = Duration::from_secs(10);
/// Buffer space for one read of a socket.
const READ_BYTES: usize = 64 * 1_024;
/// Bytes of a reply's header: xid, zxid, error.
const REPLY_HEADER_BYTES: usize = 16;
/// The xid of watch events.
const EVENT_XID: i32 = -1;
/// The xid that ZooKeeper reserves for `auth` requests.
const AUTH_XID: i32 = -4;
/// Maximum size of a reply: enough for a list of more than a million names.
const ANSWER_BYTES_MAX: u32 = 256 << 20;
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

/// A server's reply that a session has expired, or cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("{0} refused the session")]
pub struct SessionRefused(String);

/// A server's refusal of the credentials of SASL.
#[derive(Debug, thiserror::Error)]
#[error("wrong user or password")]
pub struct WrongPassword;

/// A request without a reply so far.
#[derive(Clone, Copy, Debug)]
pub struct SentRequest<Tag> {
    /// The caller's value, which comes back with the reply.
    pub tag: Option<Tag>,
    /// When it was sent.
    pub at: Instant,
}

/// A frame that a server sent.
pub enum ServerFrame<Tag> {
    /// The reply to the oldest request.
    Reply {
        /// The request that was answered.
        sent: SentRequest<Tag>,
        /// 0 for success.
        error: i32,
        /// The bytes after the header.
        body: Bytes,
    },
    /// A watch event.
    Event,
}

/// A session on one server.
pub type Connection = TaggedConnection<()>;

/// A session on one server, whose pipelined requests have tags.
pub struct TaggedConnection<Tag> {
    stream: AnyStream,
    received: BytesMut,
    /// Buffered requests, which leave with the next write.
    out: BytesMut,
    /// The requests in flight, oldest first.
    sent: VecDeque<SentRequest<Tag>>,
    xid: i32,
    reply_bytes_max: u32,
    session: SessionState,
    /// Whether a watch event has arrived since the last [`Self::event`].
    has_event: bool,
}

impl<Tag> TaggedConnection<Tag> {
    fn new(stream: AnyStream, session: SessionState, reply_bytes_max: u32) -> Self {
        let (received, out, sent) = (BytesMut::new(), BytesMut::new(), VecDeque::new());
        Self { stream, received, out, sent, xid: 0, reply_bytes_max, session, has_event: false }
    }

    /// Opens a session on a connected stream, without SASL and without a time limit.
    pub async fn over(
        stream: AnyStream,
        session_timeout: Duration,
        reply_bytes_max: u32,
    ) -> anyhow::Result<Self> {
        let session = SessionState::new(session_timeout);
        let mut connection = Self::new(stream, session, reply_bytes_max);
        connection.write(&session.request(Some(false))).await?;
        let response = connection.frame().await?;
        connection.session = session.after_response(response)?.context("the server refused the session")?;
        Ok(connection)
    }

    /// Opens a session on a server, `host:port`.
    pub async fn open(server: &str, transport: &Transport) -> anyhow::Result<Self> {
        Self::open_with(server, transport, SessionState::new(SESSION_TIMEOUT), SocketBuffers::Default).await
    }

    /// Opens or resumes `session` on a server.
    pub async fn open_with(
        server: &str,
        transport: &Transport,
        session: SessionState,
        buffers: SocketBuffers,
    ) -> anyhow::Result<Self> {
        let opened = timeout(OPEN_WAIT, Self::handshake(server, transport, session, buffers)).await;
        opened.with_context(|| format!("{server} opened no session within {OPEN_WAIT:?}"))?
    }

    async fn handshake(
        server: &str,
        transport: &Transport,
        session: SessionState,
        buffers: SocketBuffers,
    ) -> anyhow::Result<Self> {
        let stream = match buffers {
            SocketBuffers::Default => transport.connect(server).await?,
            SocketBuffers::Small => connect_with_small_buffers(server, transport).await?,
        };
        let mut connection = Self::new(stream, session, ANSWER_BYTES_MAX);
        connection.write(&session.request(None)).await?;
        let response =
            connection.frame().await.with_context(|| format!("cannot open a session on {server}"))?;
        let mut handshake = Handshake::new(transport.exchange());
        let step = handshake.on_frame(&response)?;

        let granted = connection.authenticate(handshake, step).await;
        let granted = granted.with_context(|| format!("cannot authenticate on {server}"))?;
        connection.session =
            connection.session.granted(&granted.ok_or_else(|| SessionRefused(server.to_owned()))?);

        // Frees the buffer of the handshake, which an idle session does not need.
        connection.received = BytesMut::new();
        Ok(connection)
    }

    /// Performs the steps of a handshake after the connect response. Returns that, unless the session is refused.
    async fn authenticate(
        &mut self,
        mut handshake: Handshake,
        mut step: HandshakeStep,
    ) -> anyhow::Result<Option<ConnectResponse>> {
        loop {
            match step {
                HandshakeStep::Send(request) => self.send(&request).await?,
                HandshakeStep::Open(response) => return Ok(Some(response)),
                HandshakeStep::Refused(_) => return Ok(None),
                HandshakeStep::LoginFailed(_, LoginError::WrongPassword) => bail!(WrongPassword),
                HandshakeStep::LoginFailed(_, error) => bail!(error),
            }

            // The connection has no watch yet, so the next frame is the reply.
            let reply = self.frame().await?;
            self.take(reply.clone())?;
            step = handshake.on_frame(&reply)?;
        }
    }

    async fn write(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        self.stream.write_all(bytes).await?;
        self.stream.flush().await
    }

    /// Sends one request, and waits for its reply. Returns the reply's body, or its error code.
    pub async fn call(&mut self, request: &Request) -> anyhow::Result<Result<Bytes, i32>> {
        self.send(request).await?;
        self.reply().await
    }

    /// Like [`Self::call`], for a request whose body `write` adds.
    pub async fn request(
        &mut self,
        op: Op,
        write: impl FnOnce(&mut Writer) -> &mut Writer,
    ) -> anyhow::Result<Result<Bytes, i32>> {
        let mut request = Writer::new();
        let xid = self.next_xid(SentRequest { tag: None, at: Instant::now() });
        write(request.i32(xid).i32(op.as_wire()));
        self.write(&framed(&request.finish())).await?;
        self.reply().await
    }

    /// Adds a credential to the session. Returns the error code if the server refuses it.
    pub async fn add_auth(&mut self, scheme: &str, credential: &[u8]) -> anyhow::Result<Option<i32>> {
        self.sent.push_back(SentRequest { tag: None, at: Instant::now() });
        self.write_request(AUTH_XID, &Request::auth(scheme, credential)).await?;
        Ok(self.reply().await?.err())
    }

    async fn reply(&mut self) -> anyhow::Result<Result<Bytes, i32>> {
        loop {
            let frame = self.frame().await?;
            if let ServerFrame::Reply { error, body, .. } = self.take(frame)? {
                return Ok(if error == 0 { Ok(body) } else { Err(error) });
            }
        }
    }

    /// Sends one request.
    pub async fn send(&mut self, request: &Request) -> anyhow::Result<()> {
        let xid = self.next_xid(SentRequest { tag: None, at: Instant::now() });
        Ok(self.write_request(xid, request).await?)
    }

    async fn write_request(&mut self, xid: i32, request: &Request) -> std::io::Result<()> {
        let mut frame = Writer::new();
        request.encode(xid, &mut frame);
        self.write(&frame.bytes).await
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

    /// Appends the frame that `write` makes for an xid. It leaves with the next [`Self::flush`].
    pub fn append(&mut self, sent: SentRequest<Tag>, write: impl FnOnce(&mut BytesMut, i32)) {
        let xid = self.next_xid(sent);
        write(&mut self.out, xid);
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
        Ok(next_frame(&mut self.received, self.reply_bytes_max)?)
    }

    /// Decodes a frame, and matches a reply with its request.
    pub fn take(&mut self, mut frame: Bytes) -> anyhow::Result<ServerFrame<Tag>> {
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
        let closed = self.call(&Request::CloseSession).await.context("cannot close the session")?;
        closed.map(drop).map_err(|error| anyhow::anyhow!("cannot close the session: {}", name_of(error)))
    }

    /// Registers a request as in flight, and returns its xid.
    fn next_xid(&mut self, sent: SentRequest<Tag>) -> i32 {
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
        // Before the handshake, macOS refuses any size above 512 bytes.
        if cfg!(target_os = "linux") {
            SockRef::from(&socket).set_tcp_mss(SMALL_SEGMENT_BYTES)?;
        }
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
        Some(ErrorCode::ThrottledOp) => format!("ThrottledOp ({})", THROTTLE_CAUSES),
        Some(code) => format!("{code:?}"),
        None => error.to_string(),
    }
}
