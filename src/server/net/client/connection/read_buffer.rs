//! The bytes of a client that are read, but not decoded.
//!
//! Invariants:
//! * the buffer grows only as long as reads fill it;
//! * a connection without traffic has no buffer.
//!
//! See also: splitting the bytes into frames (`frames`).

use std::io;

use bytes::BytesMut;
use tokio::io::AsyncReadExt as _;

use crate::net::stream::{AnyStream, read_small, try_read};

/// Size of a read: small at first, and larger as long as reads fill it.
const READ_BYTES_MIN: usize = 512;
const READ_BYTES_MAX: usize = 16 << 10;

pub(super) struct ReadBuffer {
    pub(super) bytes: BytesMut,
    /// Whether there may be a complete frame in `bytes`.
    pub(super) may_have_frames: bool,
    /// Capacity that is reserved for each read.
    read_size: usize,
    idle_state: IdleState,
}

/// Whether a connection had traffic since the last idle check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum IdleState {
    /// Something arrived since the last check.
    Active,
    /// Nothing arrived since the last check.
    Idle,
    /// Its buffers are freed.
    Shrunk,
}

impl ReadBuffer {
    /// Creates a buffer with the first bytes of a connection.
    pub(super) fn new(bytes: BytesMut) -> ReadBuffer {
        ReadBuffer { bytes, may_have_frames: true, read_size: READ_BYTES_MIN, idle_state: IdleState::Active }
    }

    /// Reads from the socket. Returns 0 at the end of the stream. While the buffer is freed, this needs none until
    /// bytes arrive.
    pub(super) async fn read(&mut self, stream: &mut AnyStream) -> io::Result<usize> {
        let count = if self.is_shrunk() {
            read_small(stream, &mut self.bytes).await?
        } else {
            self.bytes.reserve(self.read_size); // a longer frame takes several reads
            stream.read_buf(&mut self.bytes).await?
        };
        self.on_read(count);
        Ok(count)
    }

    /// Reads bytes that have already arrived, and returns their number. An error or the end of the stream is left to
    /// the next awaited read.
    pub(super) async fn try_read(&mut self, stream: &mut AnyStream) -> usize {
        self.bytes.reserve(self.read_size);
        let Some(Ok(count @ 1..)) = try_read(stream, &mut self.bytes).await else { return 0 };
        self.on_read(count);
        count
    }

    /// Records bytes that were added to the buffer.
    pub(super) fn on_read(&mut self, count: usize) {
        self.may_have_frames |= count > 0;
        self.idle_state = IdleState::Active;
        if count >= self.read_size {
            self.read_size = (4 * self.read_size).min(READ_BYTES_MAX);
        }
    }

    /// Records a message of the event loop, which is traffic, too.
    pub(super) fn on_loop_message(&mut self) {
        self.idle_state = IdleState::Active;
    }

    /// Returns whether the buffer has the size of the largest read, so that a slow client must read before it sends
    /// more.
    pub(super) fn is_full(&self) -> bool {
        self.bytes.len() >= READ_BYTES_MAX
    }

    /// Returns whether the connection was idle for so long that its buffers are freed.
    pub(super) fn is_shrunk(&self) -> bool {
        self.idle_state == IdleState::Shrunk
    }

    /// Frees the buffer if there was no traffic since the last call. Returns whether it did.
    pub(super) fn release_if_idle(&mut self) -> bool {
        if self.idle_state == IdleState::Active {
            self.idle_state = IdleState::Idle;
            return false;
        }

        // A partial frame must stay in the buffer.
        self.idle_state = IdleState::Shrunk;
        self.read_size = READ_BYTES_MIN;
        if self.bytes.is_empty() {
            self.bytes = BytesMut::new();
        }
        true
    }
}
