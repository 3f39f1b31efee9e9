//! A session that sends requests in batches, with many of them in flight.
//!
//! The client library is not used: it cannot tell null from empty data, and needs a channel for each request.
//!
//! Invariants:
//! * reads are repeated on a new session if the connection is lost. Only the caller can tell which writes to repeat.

use std::time::{Duration, Instant};

use crate::admin_port::Login;
use crate::discovery::Members;
use anyhow::{Context as _, anyhow, ensure};
use bytes::{Buf as _, Bytes, BytesMut};
use quorate_api::http::AnyStream;
use quorate_base::Zxid;
use quorate_base::wire::Writer;
use quorate_client::transport::Transport;
use quorate_core::proto::frame::next_frame;
use quorate_core::proto::{ErrorCode, Request};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::time::{sleep, timeout};

use super::node::join;
use quorate_base::text::printable;
use quorate_client::connect_string::ConnectString;
use quorate_client::connection::{Connection, SESSION_TIMEOUT, SessionState, SocketBuffers, name_of};
use quorate_client::diagnosis::open_or_diagnose;

/// Requests in one write. Two of these are in flight, which is below the 1,000 requests of all clients after which
/// ZooKeeper's servers stop reading (`globalOutstandingLimit`).
const CHUNK_REQUESTS: usize = 400;
/// How long a server may send nothing while requests are in flight.
const REPLY_WAIT: Duration = Duration::from_secs(30);
/// How long reads are repeated after a connection was lost: longer than an election takes.
const RECONNECT_WAIT: Duration = Duration::from_secs(15);
const RECONNECT_PAUSE: Duration = Duration::from_millis(250);
/// Size of a receive buffer.
const READ_BYTES: usize = 128 << 10;
/// Maximum size of a reply: enough for the names of millions of children, whatever `jute.maxbuffer` is.
const REPLY_BYTES_MAX: u32 = 1 << 30;
/// Bytes of a reply's header: xid, zxid, error.
const REPLY_HEADER_BYTES: usize = 16;

/// The body of a reply, or its error code.
pub(super) type Reply = Result<Bytes, i32>;

/// Returns whether the server does not know the request. ZooKeeper then closes the connection: see [`Session::resume`].
pub(super) fn is_unimplemented(reply: &Reply) -> bool {
    *reply == Err(ErrorCode::Unimplemented.as_wire())
}

/// An ensemble, and the credentials for it.
#[derive(Clone)]
pub struct Ensemble {
    pub servers: ConnectString,
    pub transport: Transport,
    /// Schemes and credentials, as in `addauth`.
    pub auths: Vec<(String, Vec<u8>)>,
}

/// A server's refusal of a request, or a node that is missing in a file.
#[derive(Debug, thiserror::Error)]
#[error("{}: {}", printable(.path), name_of(*.code))]
pub struct NodeError {
    pub path: String,
    /// The error code of the protocol.
    pub code: i32,
}

impl NodeError {
    pub(super) fn new(code: ErrorCode, path: &str) -> NodeError {
        NodeError { path: path.to_owned(), code: code.as_wire() }
    }
}

/// Encoded requests, in order.
#[derive(Default)]
pub(super) struct Batch {
    frames: Writer,
    /// The offset behind each frame.
    ends: Vec<usize>,
}

impl Batch {
    pub fn push(&mut self, request: &Request) {
        // The xid is the position in the batch, which `receive` checks.
        let xid = i32::try_from(self.ends.len() + 1).expect("a batch has some thousand requests");
        request.encode(xid, &mut self.frames);
        self.ends.push(self.bytes());
    }

    pub fn bytes(&self) -> usize {
        self.frames.bytes.len()
    }
}

/// A session on one server of an ensemble.
pub(super) struct Session {
    ensemble: Ensemble,
    server: String,
    state: SessionState,
    reader: ReadHalf<AnyStream>,
    writer: WriteHalf<AnyStream>,
    received: BytesMut,
}

impl Ensemble {
    /// Returns the ensemble with the transport of its members, and with their credential if it is that of a user.
    pub fn of(servers: &ConnectString, members: &Members) -> Ensemble {
        let user = match &members.login {
            Login::Given(credential) => credential.of_client(),
            Login::ByAddress | Login::Prompt(_) => None,
        };
        let auths = user.into_iter().map(|(scheme, secret)| (scheme.to_owned(), secret.into())).collect();
        Ensemble { servers: servers.clone(), transport: members.transport.clone(), auths }
    }

    /// Returns the path of a node without the chroot.
    pub fn server_path(&self, path: &str) -> String {
        join(&self.servers.chroot, path)
    }

    /// Opens a session on the first server that accepts one. The error has a reason for each server.
    pub(super) async fn open(&self) -> anyhow::Result<Session> {
        let opened =
            open_or_diagnose(&self.transport, &self.servers.hosts(), self.open_on_any(), |_| {}).await;
        opened.with_context(|| format!("cannot open a session with {}", self.servers))
    }

    async fn open_on_any(&self) -> anyhow::Result<Session> {
        let mut last = anyhow!("no server given");
        for server in self.servers.hosts() {
            match timeout(REPLY_WAIT, self.open_on(&server, SessionState::new(SESSION_TIMEOUT))).await {
                Ok(Ok(session)) => return Ok(session),
                Ok(Err(error)) => last = error,
                Err(_) => last = anyhow!("{server} does not respond"),
            }
        }
        Err(last)
    }

    /// Returns the zxid that a server reports in its replies now.
    pub async fn last_zxid(&self) -> anyhow::Result<Zxid> {
        let (mut session, mut batch) = (self.open().await?, Batch::default());
        batch.push(&Request::exists("/"));
        let exchange = async {
            session.writer.write_all(&batch.frames.bytes).await?;
            session.writer.flush().await?;
            let (length, _xid, zxid) = (
                session.reader.read_u32().await?,
                session.reader.read_i32().await?,
                session.reader.read_i64().await?,
            );
            let mut rest = (&mut session.reader).take(u64::from(length).saturating_sub(12));
            tokio::io::copy(&mut rest, &mut tokio::io::sink()).await.map(|_| Zxid(zxid))
        };
        let zxid = timeout(REPLY_WAIT, exchange).await.context("the server does not respond")??;
        session.close().await;
        Ok(zxid)
    }

    async fn open_on(&self, server: &str, state: SessionState) -> anyhow::Result<Session> {
        let mut connection =
            Connection::open_with(server, &self.transport, state, SocketBuffers::Default).await?;
        for (scheme, auth) in &self.auths {
            let reply = connection.call(&Request::auth(scheme, auth)).await?;
            reply.map_err(|code| anyhow!("cannot authenticate on {server}: {}", name_of(code)))?;
        }

        // This server may be behind the one on which the user has just written.
        let reply = connection.call(&Request::sync("/")).await?;
        reply.map_err(|code| anyhow!("cannot sync with {server}: {}", name_of(code)))?;

        let (server, state) = (server.to_owned(), connection.session());
        let (reader, writer) = tokio::io::split(connection.into_stream());
        Ok(Session { ensemble: self.clone(), server, state, reader, writer, received: BytesMut::new() })
    }
}

impl Session {
    /// Like [`Session::send`], but repeats the batch on a new session after a failure. That includes a session which
    /// has expired while its command was blocked, for example by a pager.
    pub async fn read(&mut self, batch: &Batch) -> anyhow::Result<Vec<Reply>> {
        match self.send(batch).await {
            Err(lost) => self.read_on_new_session(batch).await.ok_or(lost),
            replies => replies,
        }
    }

    /// Replaces the session, and sends reads on the new one. Returns `None` if no server replies in time.
    pub async fn read_on_new_session(&mut self, batch: &Batch) -> Option<Vec<Reply>> {
        let deadline = Instant::now() + RECONNECT_WAIT;
        while Instant::now() < deadline {
            sleep(RECONNECT_PAUSE).await;
            let Ok(session) = self.ensemble.open_on_any().await else { continue };
            *self = session;
            if let Ok(replies) = self.send(batch).await {
                return Some(replies);
            }
        }
        None
    }

    /// Sends requests, and returns their replies.
    pub async fn send(&mut self, batch: &Batch) -> anyhow::Result<Vec<Reply>> {
        let Session { reader, writer, received, ensemble, .. } = self;
        let mut replies = Vec::with_capacity(batch.ends.len());
        let exchange = async {
            let (mut start, mut sent) = (0, 0);
            for chunk in batch.ends.chunks(CHUNK_REQUESTS) {
                let end = chunk[chunk.len() - 1];
                let write = async {
                    let write = async {
                        writer.write_all(&batch.frames.bytes[start..end]).await?;
                        writer.flush().await
                    };
                    anyhow::Ok(timeout(REPLY_WAIT, write).await.context("the server does not read")??)
                };

                // Receive the previous chunk's replies meanwhile: a server stops reading while its replies pile up.
                tokio::try_join!(write, receive(reader, received, &mut replies, sent))?;
                (start, sent) = (end, sent + chunk.len());
            }
            receive(reader, received, &mut replies, sent).await
        };
        exchange.await.with_context(|| format!("lost the connection to {}", ensemble.servers))?;
        Ok(replies)
    }

    /// Continues the session on a new connection, or else opens another one. An abandoned session would delay a
    /// promotion until it has expired.
    pub async fn resume(&mut self) -> anyhow::Result<()> {
        *self = match timeout(REPLY_WAIT, self.ensemble.open_on(&self.server, self.state)).await {
            Ok(Ok(session)) => session,
            Ok(Err(_)) | Err(_) => self.ensemble.open().await?,
        };
        Ok(())
    }

    /// Closes the session. If that fails, it expires.
    pub async fn close(&mut self) {
        let mut batch = Batch::default();
        batch.push(&Request::CloseSession);
        let _ = self.send(&batch).await;
    }
}

/// Receives replies until there are `count` of them. The session has no watches, so every frame is a reply.
async fn receive(
    reader: &mut ReadHalf<AnyStream>,
    received: &mut BytesMut,
    replies: &mut Vec<Reply>,
    count: usize,
) -> anyhow::Result<()> {
    while replies.len() < count {
        if let Some(mut frame) = next_frame(received, REPLY_BYTES_MAX)? {
            ensure!(frame.len() >= REPLY_HEADER_BYTES, "reply too short: {} bytes", frame.len());
            let (xid, _zxid, code) = (frame.get_i32(), frame.get_i64(), frame.get_i32());
            ensure!(usize::try_from(xid) == Ok(replies.len() + 1), "reply out of order");
            replies.push(if code == 0 { Ok(frame) } else { Err(code) });
            continue;
        }

        // Replies keep their buffer alive, so fill it before allocating the next one.
        if received.capacity() == received.len() {
            received.reserve(READ_BYTES);
        }
        let read =
            timeout(REPLY_WAIT, reader.read_buf(received)).await.context("the server does not reply")?;
        ensure!(read? > 0, "the server closed it");
    }
    Ok(())
}
