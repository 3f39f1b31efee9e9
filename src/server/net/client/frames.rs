//! Splits the bytes of a client into frames.
//!
//! Invariants:
//! * a frame that is too long, or exceeds the budget, closes the connection before the whole frame is read.
//!
//! See also: decoding requests (`replica::conn`).

use bytes::{Bytes, BytesMut};

use super::port::ClientPort;
use crate::limits::request_throttler::{ThrottlerShare, TooLarge};
use quorate_base::wire::DecodeError;
use quorate_core::proto::frame;

/// Maximum number of frames that are handled before their replies are written.
const FRAMES_AT_ONCE: usize = 64;

/// Splits a read buffer into complete frames, up to [`FRAMES_AT_ONCE`].
pub(super) struct FrameIter<'a> {
    bytes: &'a mut BytesMut,
    clients: &'a ClientPort,
    frame_bytes_max: u32,
    /// This connection's share of the budget for large requests.
    share: &'a mut ThrottlerShare,
    /// The number of frames returned so far.
    pub(super) count: usize,
    /// Why there are no more frames: `Ok` if the rest is incomplete, or the error. `None` while there may be more.
    pub(super) end: Option<Result<(), FrameError>>,
}

/// An error that closes the client's connection.
#[derive(Debug, thiserror::Error)]
pub(super) enum FrameError {
    #[error(transparent)]
    Frame(#[from] DecodeError),
    #[error(transparent)]
    TooLarge(#[from] TooLarge),
}

impl<'a> FrameIter<'a> {
    /// Creates an iterator that removes complete frames from the start of `bytes`.
    pub(super) fn new(
        bytes: &'a mut BytesMut,
        clients: &'a ClientPort,
        frame_bytes_max: u32,
        share: &'a mut ThrottlerShare,
    ) -> FrameIter<'a> {
        FrameIter { bytes, clients, frame_bytes_max, share, count: 0, end: None }
    }

    /// Removes the next frame, and takes its length from the budget. Returns `None` if it is incomplete.
    fn take(&mut self) -> Result<Option<Bytes>, FrameError> {
        let ClientPort { server, gate, .. } = self.clients;
        let frame = frame::next_frame(self.bytes, self.frame_bytes_max)?;
        match &frame {
            Some(frame) => gate.acquire_large(self.share, frame.len(), &server.stats)?,
            None => {
                // A frame over the budget is refused as soon as its length has arrived.
                let length = self.bytes.first_chunk().map_or(0, |length| i32::from_be_bytes(*length));
                gate.check_large(usize::try_from(length).unwrap_or(0), &server.stats)?;
            }
        }
        Ok(frame)
    }
}

impl Iterator for FrameIter<'_> {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        if self.count == FRAMES_AT_ONCE || self.end.is_some() {
            return None;
        }
        match self.take() {
            Ok(Some(frame)) => {
                self.count += 1;
                return Some(frame);
            }
            Ok(None) => self.end = Some(Ok(())),
            Err(error) => self.end = Some(Err(error)),
        }
        None
    }
}
