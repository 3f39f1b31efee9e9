//! The last zxid that a client has seen on its connection, which the replies to its `setWatches` repeat.
//!
//! A client restores many watches in several requests, and stores the zxid of each reply. If its connection breaks between
//! them, it restores the other watches relative to that zxid. The zxid of the tree would hide their changes.
//!
//! Invariants:
//! * the reply to a `setWatches` has the zxid of the request, or that of an earlier reply if it is higher, since clients
//!   store it without comparing;
//! * a relay's own requests get the zxid of the tree, and their replies do not count: its application never sees them.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::ops::Range;

use crate::proto::{Request, notice};
use crate::replica::event::ReplyRun;
use crate::replica::read::LocalRequest;
use quorate_base::Zxid;

/// Position of the zxid in a frame, after its length and xid.
const ZXID_BYTES: Range<usize> = 8..16;

/// What the zxid of a reply means to the client.
#[derive(Clone, Copy, Debug)]
pub(super) enum ZxidUse {
    Stored,
    Ignored,
    /// The client restores watches relative to this zxid.
    Restore(Zxid),
}

impl ZxidUse {
    #[inline]
    pub fn of(xid: i32, local: &LocalRequest) -> ZxidUse {
        match local {
            _ if xid == notice::RELAY_XID => ZxidUse::Ignored,
            LocalRequest::Read(Request::SetWatches(set) | Request::SetWatches2(set)) => {
                ZxidUse::Restore(set.relative_zxid)
            }
            LocalRequest::Read(Request::Ping)
            | LocalRequest::HeaderOnly { .. }
            | LocalRequest::Sasl { .. } => ZxidUse::Ignored,
            LocalRequest::Read(_)
            | LocalRequest::Keeper(_)
            | LocalRequest::MaskedMembership(_)
            | LocalRequest::Error(_)
            | LocalRequest::RefusedLockWrite
            | LocalRequest::FencedMulti(_)
            | LocalRequest::CloseSession => ZxidUse::Stored,
        }
    }
}

#[derive(Debug)]
pub(super) struct SeenZxid {
    last: Zxid,
    /// The use of each reply that the event loop owes, oldest first. It ends before those that are all stored.
    in_loop: VecDeque<ZxidUse>,
}

impl SeenZxid {
    pub fn new() -> SeenZxid {
        SeenZxid { last: Zxid::ZERO, in_loop: VecDeque::new() }
    }

    /// Records a read that goes to the event loop, behind `earlier_count` other requests.
    pub fn on_submitted(&mut self, earlier_count: usize, zxid_use: ZxidUse) {
        if !matches!(zxid_use, ZxidUse::Stored) {
            self.in_loop.resize(earlier_count, ZxidUse::Stored);
            self.in_loop.push_back(zxid_use);
        }
    }

    /// Records a reply that was made with `zxid`, and returns the zxid that the client gets.
    #[inline]
    pub fn on_reply(&mut self, zxid_use: ZxidUse, zxid: Zxid) -> Zxid {
        self.last = match zxid_use {
            ZxidUse::Stored => zxid,
            ZxidUse::Ignored => return zxid,
            ZxidUse::Restore(relative) => self.last.max(relative).min(zxid),
        };
        self.last
    }

    /// Records replies of the event loop, and returns their frames as the client gets them.
    #[inline]
    pub fn on_run<'a>(&mut self, run: &ReplyRun, frames: &'a [u8]) -> Cow<'a, [u8]> {
        if self.in_loop.is_empty() {
            self.last = run.state;
            return Cow::Borrowed(frames);
        }
        Cow::Owned(self.rewrite(run, frames))
    }

    #[cold]
    fn rewrite(&mut self, run: &ReplyRun, frames: &[u8]) -> Vec<u8> {
        let (mut frames, mut start) = (frames.to_vec(), 0);
        for _ in 0..run.count {
            let zxid_use = self.in_loop.pop_front().unwrap_or(ZxidUse::Stored);
            let zxid = self.on_reply(zxid_use, run.state);
            if let ZxidUse::Restore(_) = zxid_use {
                frames[start..][ZXID_BYTES].copy_from_slice(&zxid.0.to_be_bytes());
            }

            // A large reply has no frame, and is the last of its run.
            if let Some(length) = frames[start..].first_chunk() {
                start += size_of::<u32>() + u32::from_be_bytes(*length) as usize;
            }
        }
        frames
    }
}
