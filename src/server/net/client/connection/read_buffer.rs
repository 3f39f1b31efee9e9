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
/// Longer frames need a part of the budget for requests. A thousand shorter ones take little memory.
const LARGE_FRAME_BYTES: usize = 4 << 10;

pub(super) struct ReadBuffer {
    pub(super) bytes: BytesMut,
    /// Whether there may be a complete frame in `bytes`.
    pub(super) may_have_frames: bool,
    /// Capacity that is reserved for each read.
    read_size: usize,
    idle_state: IdleState,
    /// Whether `bytes` was allocated for one large frame.
    is_enlarged: bool,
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
        ReadBuffer {
            bytes,
            may_have_frames: true,
            read_size: READ_BYTES_MIN,
            idle_state: IdleState::Active,
            is_enlarged: false,
        }
    }

    /// Returns the memory that reading the next frame takes, if that is large, incomplete, and has a valid length.
    pub(super) fn large_frame_bytes(&self) -> Option<usize> {
        let length = u32::from_be_bytes(*self.bytes.first_chunk()?) as usize;
        (!self.may_have_frames && length > LARGE_FRAME_BYTES).then(|| 4 + length + READ_BYTES_MAX)
    }

    /// Allocates the memory for a large frame at once. Growing in steps would take up to twice as much.
    pub(super) fn enlarge(&mut self) {
        if let Some(capacity) = self.large_frame_bytes().filter(|_| !self.is_enlarged) {
            let start = std::mem::replace(&mut self.bytes, BytesMut::with_capacity(capacity));
            self.bytes.extend_from_slice(&start);
            self.is_enlarged = true;
        }
    }

    /// Leaves the memory of a large frame to its request, so that it is freed with the reply.
    pub(super) fn on_frame(&mut self) {
        if std::mem::take(&mut self.is_enlarged) {
            self.bytes = BytesMut::from(&self.bytes[..]);
        }
    }

    /// Frees the space that the decoder has reserved for a frame, until the budget allows it.
    pub(super) fn shrink(&mut self) {
        if !self.is_enlarged && self.bytes.capacity() > 2 * READ_BYTES_MAX {
            self.bytes = BytesMut::from(&self.bytes[..]);
        }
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
