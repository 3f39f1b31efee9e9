//! Writes frames to a client. Over TLS, each frame ends its record.
//!
//! kazoo and the C client read one frame, and then poll their socket. A second frame of the same record would stay in
//! OpenSSL's buffer until more bytes arrive, which may be the reply to the next ping.
//!
//! Invariants:
//! * no record has bytes of two frames, although a frame may span several records;
//! * records are queued only after the earlier ones are written, so a slow client costs bounded memory.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::AsyncWrite as _;

use crate::net::stream::{self, AnyStream};
use quorate_security::{TlsStream, queue_record};

/// The number of records that rustls writes with one system call. It also walks its queue for each new record.
const RECORDS_PER_WRITE: usize = 64;
/// Size after which a call returns, so that large replies are encrypted in turns.
const TURN_BYTES: usize = 256 << 10;

/// The position in a connection's stream of frames.
#[derive(Debug, Default)]
pub(super) struct FrameWriter {
    /// Bytes of the current frame that TLS has not accepted; 0 between frames.
    remaining: usize,
}

impl FrameWriter {
    /// Writes without waiting, and leaves the rest. Returns whether everything is written and flushed. The length of a
    /// frame must not span two `parts`.
    pub(super) async fn try_write(
        &mut self,
        stream: &mut AnyStream,
        parts: &mut &mut [IoSlice<'_>],
    ) -> io::Result<bool> {
        let Some(tls) = stream.as_tls() else { return stream::try_write(stream, parts).await };
        let written = poll_fn(|context| Poll::Ready(self.poll_write(tls, context, parts))).await?;
        Ok(written.is_ready() && parts.is_empty())
    }

    fn poll_write(
        &mut self,
        tls: &mut TlsStream,
        context: &mut Context<'_>,
        parts: &mut &mut [IoSlice<'_>],
    ) -> Poll<io::Result<()>> {
        let mut queued = 0;
        loop {
            ready!(Pin::new(&mut *tls).poll_flush(context))?;
            if parts.is_empty() || queued >= TURN_BYTES {
                return Poll::Ready(Ok(()));
            }
            match self.queue_records(tls, parts)? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => queued += count,
            }
        }
    }

    /// Encrypts as much as one system call can write. Returns the number of bytes taken from `parts`.
    fn queue_records(&mut self, tls: &mut TlsStream, parts: &mut &mut [IoSlice<'_>]) -> io::Result<usize> {
        let mut queued = 0;
        for _ in 0..RECORDS_PER_WRITE {
            let Some(part) = parts.first() else { break };
            if self.remaining == 0 {
                let length = part.first_chunk().expect("a frame begins with its whole length");
                self.remaining = length.len() + u32::from_be_bytes(*length) as usize;
            }

            let offered = self.remaining.min(part.len());
            let count = queue_record(tls, &part[..offered])?;
            IoSlice::advance_slices(parts, count);
            self.remaining -= count;
            queued += count;

            // The queue of rustls is full.
            if count < offered {
                break;
            }
        }
        Ok(queued)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::time::{Duration, SystemTime};

    use tokio::io::AsyncBufReadExt as _;

    use super::*;
    use crate::net::stream::tests::pair;
    use crate::net::stream::writable_or_read;
    use quorate_security::TlsContext;
    use quorate_security::authority::{CertificateAuthority, CertificateRequest};

    /// Returns the server's and the client's end of a connection.
    async fn tls_pair() -> (AnyStream, TlsStream) {
        let until = SystemTime::now() + Duration::from_secs(3600);
        let authority = CertificateAuthority::new("authority", until).expect("an authority");
        let request = CertificateRequest { name: "server", hosts: &["127.0.0.1"], serial: 1, until };
        let issued = authority.issue(&request).expect("a certificate");
        let tls = TlsContext::of_pem(&issued, &authority.certificate()).expect("a valid key pair");

        let (client, server) = pair().await;
        let (server, client) = tokio::join!(tls.accept(server, &[]), tls.connect(client, &[]));
        (Box::new(server.expect("a handshake")), client.expect("a handshake"))
    }

    #[tokio::test]
    async fn each_frame_ends_a_record_even_if_the_socket_fills_up() {
        let sizes = (0..2_000).map(|index| if index % 100 == 7 { 1 << 20 } else { index % 90 });
        let (mut sent, mut frame_ends) = (Vec::new(), Vec::new());
        for size in sizes {
            sent.extend(u32::to_be_bytes(size));
            sent.resize(sent.len() + size as usize, size as u8);
            frame_ends.push(sent.len());
        }

        // The first large frame has a part of its own, as shared data does.
        let (first, rest) = sent.split_at(frame_ends[6] + 20);
        let (shared, rest) = rest.split_at(100_000);
        let mut parts = &mut [first, shared, rest].map(IoSlice::new)[..];

        let (mut server, mut client) = tls_pair().await;
        let mut writer = FrameWriter::default();
        let writing = async {
            while !writer.try_write(&mut server, &mut parts).await.expect("the connection is open") {
                writable_or_read(&mut server, pin!(async {}), None).await.expect("the connection is open");
            }
        };

        // rustls returns the plain text of one record at a time.
        let (mut received, mut record_ends) = (Vec::new(), Vec::new());
        let reading = async {
            while received.len() < sent.len() {
                let record = client.fill_buf().await.expect("the connection is open");
                let count = record.len();
                received.extend_from_slice(record);
                record_ends.push(received.len());
                client.consume(count);
            }
        };
        tokio::join!(writing, reading);

        assert!(received == sent, "the bytes differ");
        assert!(frame_ends.iter().all(|end| record_ends.binary_search(end).is_ok()));
    }
}
