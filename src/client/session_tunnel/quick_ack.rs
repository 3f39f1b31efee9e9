//! Acknowledges the client library's bytes at once.
//!
//! The library uses Nagle's algorithm: it keeps a request back until the one before is acknowledged. The kernel delays
//! that until the reply, or for 40 ms. So two writes in a row would need two commits instead of one.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use quorate_security::TlsStream;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A connection of the library. Only Linux has the option that this needs.
pub(super) struct QuickAckStream(TlsStream);

impl QuickAckStream {
    /// Acknowledges the end of the handshake, behind which the first request waits.
    pub(super) fn new(stream: TlsStream) -> QuickAckStream {
        let stream = QuickAckStream(stream);
        stream.acknowledge();
        stream
    }

    /// Sends a delayed acknowledgement now. The kernel clears the option by itself, so each read must set it.
    fn acknowledge(&self) {
        #[cfg(target_os = "linux")]
        let _ = self.0.get_ref().0.set_quickack(true);
    }
}

impl AsyncRead for QuickAckStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.0).poll_read(cx, into))?;
        self.acknowledge();

        // On loopback, the requests that were kept back have arrived by now, but tokio does not know that yet. Forwarded
        // with the first one, they share its sync. The next read finds the end of the connection again.
        if let TlsStream::Server(stream) = &mut self.0 {
            let (socket, tls) = stream.get_mut();
            if tls.read_tls(&mut &*SockRef::from(&*socket)).is_ok() {
                tls.process_new_packets().map_err(io::Error::other)?;
                let _ = Pin::new(stream).poll_read(cx, into);
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for QuickAckStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
