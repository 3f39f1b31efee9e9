//! The HTTP client of the tools, the servers and the operator: one request on one connection.
//!
//! The caller connects and sets the timeouts, since TLS and the time that a reply may take differ for each of them.

use std::time::Duration;

use anyhow::Context as _;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Body, Bytes, Incoming};
use hyper::header::HOST;
use hyper::http::response::Parts;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// A connection, with or without TLS.
pub type AnyStream = Box<dyn Stream>;

/// Bytes in both directions.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// A reply whose body is not read yet. Dropping it closes the connection.
pub struct Reply {
    pub head: Parts,
    body: Incoming,
    /// The task that does the I/O: hyper reads and writes only while its connection is polled.
    _connection: JoinSet<hyper::Result<()>>,
}

/// Fetches a path of an admin port. Returns the status, and a body of at most `bytes_max` bytes.
pub async fn get(
    stream: AnyStream,
    path: &str,
    bytes_max: usize,
) -> Result<(StatusCode, Bytes), Box<dyn std::error::Error + Send + Sync>> {
    let request = Request::get(path).header(HOST, "quorate").body(Bytes::new())?;
    let reply = send(stream, request).await?;
    Ok((reply.head.status, reply.bytes(bytes_max).await?))
}

/// Sends a request, and waits for the head of the reply.
pub async fn send(stream: AnyStream, request: Request<Bytes>) -> hyper::Result<Reply> {
    send_body(stream, request.map(Full::new)).await
}

/// Like [`send`], for any kind of body.
pub async fn send_body<B>(stream: AnyStream, request: Request<B>) -> hyper::Result<Reply>
where
    B: Body<Data = Bytes, Error: std::error::Error + Send + Sync> + Send + 'static,
{
    let (mut sender, io) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let mut connection = JoinSet::new();
    connection.spawn(io);

    let (head, body) = sender.send_request(request).await?.into_parts();
    Ok(Reply { head, body, _connection: connection })
}

impl Reply {
    /// Reads the whole body. Returns an error if it has more than `bytes_max` bytes.
    pub async fn bytes(
        mut self,
        bytes_max: usize,
    ) -> Result<Bytes, Box<dyn std::error::Error + Send + Sync>> {
        Ok(Limited::new(&mut self.body, bytes_max).collect().await?.to_bytes())
    }

    /// Returns the next chunk of the body, which must arrive within `pause_max`; `None` at its end.
    pub async fn next_chunk(&mut self, pause_max: Duration) -> anyhow::Result<Option<Bytes>> {
        while let Some(frame) =
            timeout(pause_max, self.body.frame()).await.context("no more data within the timeout")?
        {
            if let Ok(chunk) = frame?.into_data() {
                return Ok(Some(chunk));
            }
        }
        Ok(None)
    }
}

/// Encodes a value for the query of a URL.
pub fn encode_parameter(value: &str) -> String {
    utf8_percent_encode(value, NON_ALPHANUMERIC).to_string()
}

pub fn decode_parameter(value: &str) -> String {
    percent_decode_str(value).decode_utf8_lossy().into_owned()
}
