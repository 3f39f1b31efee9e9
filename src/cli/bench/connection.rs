//! One connection to a server, with a session of its own.
//!
//! Invariants:
//! * replies are matched with requests in order, since a server replies to a session in order;
//! * buffered requests leave in one write.
//!
//! See also: the mix of a load, and reconnecting (`worker`).

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use bytes::{Buf as _, Bytes, BytesMut};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use super::load::LoadState;
use super::mix::Operation;
use super::request::{Template, framed};
use quorate_admin::http::AnyStream;
use quorate_admin::transport::Transport;
use quorate_base::wire::{Reader, Writer};
use quorate_core::proto::frame::next_frame;
use quorate_core::proto::{ErrorCode, Op};

/// Session timeout, longer than any pause between requests.
const SESSION_MS: i32 = 30_000;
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
}

impl Connection {
    /// Opens a session on a server, `host:port`.
    pub async fn open(server: &str, transport: &Transport) -> anyhow::Result<Connection> {
        let opened = timeout(OPEN_WAIT, Self::handshake(server, transport)).await;
        opened.with_context(|| format!("{server} opened no session within {OPEN_WAIT:?}"))?
    }

    async fn handshake(server: &str, transport: &Transport) -> anyhow::Result<Connection> {
        let stream = transport.connect(server).await?;
        let (received, out) = (BytesMut::new(), BytesMut::new());
        let mut connection = Connection { stream, received, out, sent: VecDeque::new(), xid: 0 };
        let mut request = Writer::new();

        // A ConnectRequest: protocol version, last zxid, timeout, session id, password.
        request.i32(0).i64(0).i32(SESSION_MS).i64(0).buffer(Some(&[0; 16]));
        connection.write(&framed(&request.finish())).await?;
        let response =
            connection.frame().await.with_context(|| format!("cannot open a session on {server}"))?;
        let mut response = Reader::new(response);
        response.i32("protocolVersion")?;
        ensure!(response.i32("timeOut")? > 0, "{server} refused the session");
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

    /// Sends one request, whose body `write` adds, and waits for its reply. Returns the reply's body, or its error code.
    pub async fn request(
        &mut self,
        op: Op,
        write: impl FnOnce(&mut Writer) -> &mut Writer,
    ) -> anyhow::Result<Result<Bytes, i32>> {
        let mut request = Writer::new();
        let xid = self.next_xid(SentRequest { operation: None, at: Instant::now() });
        write(request.i32(xid).i32(op.as_wire()));
        self.write(&framed(&request.finish())).await?;
        loop {
            let frame = self.frame().await?;
            if let ServerFrame::Reply { error, body, .. } = self.take(frame)? {
                return Ok(if error == 0 { Ok(body) } else { Err(error) });
            }
        }
    }

    /// Sends one request for each number, up to `BULK_PIPELINE` at a time. All of them must succeed, or fail with an accepted
    /// error code.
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
            self.received.reserve(READ_BYTES);
            if self.stream.read_buf(&mut self.received).await? == 0 {
                bail!("the server closed the connection");
            }
        }
    }

    /// Returns a frame that is already in the receive buffer; `None` if there is none.
    pub fn arrived(&mut self) -> anyhow::Result<Option<Bytes>> {
        Ok(next_frame(&mut self.received, ANSWER_BYTES_MAX)?)
    }

    /// Decodes a frame, and matches a reply with its request.
    pub fn take(&mut self, mut frame: Bytes) -> anyhow::Result<ServerFrame> {
        ensure!(frame.len() >= REPLY_HEADER_BYTES, "reply too short: {} bytes", frame.len());
        let (xid, _zxid, error) = (frame.get_i32(), frame.get_i64(), frame.get_i32());
        if xid == EVENT_XID {
            return Ok(ServerFrame::Event);
        }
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

/// Returns ZooKeeper's name of an error, or the number of an unknown one.
pub fn name_of(error: i32) -> String {
    ErrorCode::from_wire(error).map_or_else(|| error.to_string(), |code| format!("{code:?}"))
}

/// Keeps an idle session alive with pings until the load stops.
pub async fn keep(mut connection: Connection, state: Arc<LoadState>) -> anyhow::Result<()> {
    let third = Duration::from_millis(u64::from(SESSION_MS.unsigned_abs()) / 3);
    while timeout(third, state.stopped()).await.is_err() {
        let done = connection.request(Op::Ping, |body| body).await.context("ping failed")?;
        done.map_err(|error| anyhow::anyhow!("ping failed: {}", name_of(error)))?;
    }
    connection.close().await
}
