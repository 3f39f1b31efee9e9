//! A connection on which a reply can still be read after the server has closed it during an upload.
//!
//! A store may refuse a request after its headers. hyper would report the failed write, and drop the reason.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncWrite, WriteHalf};

use quorate_api::http::AnyStream;

/// Discards writes once the server has closed the connection. Reads then return its reply, or fail.
pub(super) fn allow(stream: AnyStream) -> AnyStream {
    let (reader, writer) = tokio::io::split(stream);
    Box::new(tokio::io::join(reader, DiscardingWriter(writer)))
}

struct DiscardingWriter(WriteHalf<AnyStream>);

impl AsyncWrite for DiscardingWriter {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes).map(|written| or_if_closed(written, bytes.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx).map(|flushed| or_if_closed(flushed, ()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

fn or_if_closed<T>(result: io::Result<T>, value: T) -> io::Result<T> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) => Ok(value),
        other => other,
    }
}
