//! The body of an HTTP reply: bytes in memory, or a file that is streamed.
//!
//! Invariants:
//! * at most two chunks of a file are queued in memory;
//! * the length is known before the first byte.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use hyper::body::{Body, Bytes, Frame, SizeHint};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Response, StatusCode};
use tokio::sync::mpsc;

pub type HttpResponse = Response<HttpBody>;

/// Maximum number of queued chunks of a file. The task that reads the file waits while the queue is full.
const PIECES_MAX: usize = 2;

/// Creates a reply with a text.
pub fn text_response(status: StatusCode, content_type: &'static str, text: String) -> HttpResponse {
    let mut response = Response::new(HttpBody::from(text));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

#[derive(Debug)]
pub struct HttpBody {
    source: BodySource,
    bytes_left: u64,
}

#[derive(Debug)]
enum BodySource {
    Full(Bytes),
    Stream(mpsc::Receiver<Bytes>),
}

impl HttpBody {
    /// Returns whether the body is streamed.
    pub fn is_streamed(&self) -> bool {
        matches!(self.source, BodySource::Stream(_))
    }

    /// Creates a body of `bytes` bytes, whose chunks come through the channel. If they end too early, the connection is
    /// closed, which shows the client that the file is incomplete.
    pub fn streamed(bytes: u64) -> (mpsc::Sender<Bytes>, HttpBody) {
        let (sender, chunks) = mpsc::channel(PIECES_MAX);
        (sender, HttpBody { source: BodySource::Stream(chunks), bytes_left: bytes })
    }
}

impl From<String> for HttpBody {
    fn from(text: String) -> HttpBody {
        HttpBody { bytes_left: text.len() as u64, source: BodySource::Full(Bytes::from(text)) }
    }
}

impl Body for HttpBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let next = match &mut self.source {
            BodySource::Full(bytes) if bytes.is_empty() => None,
            BodySource::Full(bytes) => Some(std::mem::take(bytes)),
            BodySource::Stream(pieces) => match pieces.poll_recv(context) {
                Poll::Ready(piece) => piece,
                Poll::Pending => return Poll::Pending,
            },
        };
        let Some(bytes) = next else { return Poll::Ready(None) };
        self.bytes_left = self.bytes_left.saturating_sub(bytes.len() as u64);
        Poll::Ready(Some(Ok(Frame::data(bytes))))
    }

    fn is_end_stream(&self) -> bool {
        self.bytes_left == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.bytes_left)
    }
}
