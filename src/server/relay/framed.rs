//! A socket that carries frames in both directions.
//!
//! Invariants:
//! * an idle socket holds no buffer;
//! * the frames that have arrived are taken before the end of the stream is reported.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes, BytesMut};
use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};

use quorate_api::http::AnyStream;
use quorate_core::proto::frame::next_frame;

const READ_BYTES: usize = 16 << 10;
/// Size of the unsent frames from which their source is no longer read.
const UNSENT_BYTES_MAX: usize = 256 << 10;
/// Maximum size of a frame. The members enforce their own limit for requests.
const FRAME_BYTES_MAX: u32 = 1 << 30;

pub struct Framed {
    stream: AnyStream,
    received: BytesMut,
    unsent: BytesMut,
}

impl Framed {
    pub fn new(stream: AnyStream) -> Framed {
        Framed { stream, received: BytesMut::new(), unsent: BytesMut::new() }
    }

    /// Returns the socket, and drops the frames in both directions.
    pub fn into_stream(self) -> AnyStream {
        self.stream
    }

    /// Queues a frame, which comes without its length.
    pub fn push(&mut self, frame: &[u8]) {
        let length = u32::try_from(frame.len()).expect("a frame that was received has a valid length");
        self.unsent.extend_from_slice(&length.to_be_bytes());
        self.unsent.extend_from_slice(frame);
    }

    pub fn has_room(&self) -> bool {
        self.unsent.len() < UNSENT_BYTES_MAX
    }

    /// Takes a frame that has arrived.
    pub fn pop(&mut self) -> io::Result<Option<Bytes>> {
        let frame = next_frame(&mut self.received, FRAME_BYTES_MAX).map_err(io::Error::other)?;
        if self.received.is_empty() {
            self.received = BytesMut::new();
        }
        Ok(frame)
    }

    /// Reads some bytes. The end of the stream is an error.
    pub fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut space = [MaybeUninit::uninit(); READ_BYTES];
        let mut buffer = ReadBuf::uninit(&mut space);
        ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer))?;
        self.received.extend_from_slice(buffer.filled());
        Poll::Ready(if buffer.filled().is_empty() {
            Err(io::ErrorKind::UnexpectedEof.into())
        } else {
            Ok(())
        })
    }

    /// Writes the queued frames. After an error they are dropped, and reading reports the end, after the last replies.
    pub fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<()> {
        while !self.unsent.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.unsent)) {
                Ok(count @ 1..) if count < self.unsent.len() => self.unsent.advance(count),
                Ok(_) | Err(_) => self.unsent = BytesMut::new(),
            }
        }
        Pin::new(&mut self.stream).poll_flush(context).map(drop)
    }

    pub async fn send(&mut self) {
        poll_fn(|context| self.poll_send(context)).await;
    }

    /// Sends the queued frames, and waits for one.
    pub async fn exchange(&mut self) -> io::Result<Bytes> {
        self.send().await;
        loop {
            if let Some(frame) = self.pop()? {
                return Ok(frame);
            }
            poll_fn(|context| self.poll_receive(context)).await?;
        }
    }
}
