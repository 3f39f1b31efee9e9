//! Corrects how the client library restores its watches on a new connection, without I/O.
//!
//! * It sends them before it has authenticated. A server that requires SASL then ends the session.
//! * It leaves out persistent watches.
//! * It splits many watches into several requests, but accepts only one reply.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_base::Zxid;
use quorate_base::wire::{DecodeError, Reader};
use quorate_proto::request::SetWatchesRequest;
use quorate_proto::{Op, Request};

/// The xid that ZooKeeper reserves for `setWatches`.
const SET_WATCHES_XID: i32 = -8;
/// The modes of `addWatch`, in the order of `setWatches2`, each with its type in `removeWatches`.
const MODES: [(i32, i32); 2] = [(0, 4), (1, 5)];
/// The type in `removeWatches` that means all watches of a path.
const ANY_TYPE: i32 = 3;
/// Number of persistent watches in one request, so that it stays below a server's limit.
const WATCHES_PER_REQUEST: usize = 128;

/// The path and the mode of a persistent watch.
type PersistentWatch = (String, i32);

/// A filter for the frames of one session.
#[derive(Default)]
pub(super) struct WatchRestorer {
    /// The persistent watches that a server has confirmed.
    persistent: BTreeSet<PersistentWatch>,
    /// The `addWatch` requests in flight, by xid.
    adding: BTreeMap<i32, PersistentWatch>,
    /// The `setWatches` requests that wait for the end of the authentication.
    pending: Vec<Bytes>,
    /// The number of `setWatches` requests in flight.
    in_flight: usize,
}

impl WatchRestorer {
    pub(super) fn on_connect(&mut self) {
        *self =
            WatchRestorer { persistent: std::mem::take(&mut self.persistent), ..WatchRestorer::default() };
    }

    /// Adds the frames to `out` that the server gets for this request.
    pub(super) fn on_request(&mut self, frame: Bytes, out: &mut Vec<Bytes>) {
        match self.record_request(frame.clone()) {
            Ok(Some(Op::SetWatches | Op::SetWatches2)) => self.pending.push(frame),
            // The library ends each handshake with a ping, after SASL and all other credentials.
            Ok(Some(Op::Ping)) if !self.pending.is_empty() => {
                let persistent = Vec::from_iter(&self.persistent);
                self.pending.extend(persistent.chunks(WATCHES_PER_REQUEST).map(restore_request));
                self.in_flight = self.pending.len();
                out.append(&mut self.pending);
                out.push(frame);
            }
            Ok(_) | Err(_) => out.push(frame),
        }
    }

    /// Adds this reply to `out`, unless the library must not get it.
    pub(super) fn on_reply(&mut self, frame: Bytes, out: &mut Vec<Bytes>) {
        let mut header = Reader::new(frame.clone());
        if let (Ok(xid), Ok(_), Ok(error)) = (header.i32("xid"), header.i64("zxid"), header.i32("err")) {
            self.persistent.extend(self.adding.remove(&xid).filter(|_| error == 0));
            if xid == SET_WATCHES_XID && error == 0 && self.in_flight > 1 {
                self.in_flight -= 1;
                return;
            }
        }
        out.push(frame);
    }

    /// Tracks the persistent watches, and returns the request's operation.
    fn record_request(&mut self, frame: Bytes) -> Result<Option<Op>, DecodeError> {
        let mut request = Reader::new(frame);
        let (xid, op) = (request.i32("xid")?, Op::from_wire(request.i32("type")?));
        if op == Some(Op::AddWatch) {
            self.adding.insert(xid, (request.string("path")?.unwrap_or_default(), request.i32("mode")?));
        } else if op == Some(Op::RemoveWatches) {
            let (path, removed) = (request.string("path")?.unwrap_or_default(), request.i32("type")?);
            for (mode, _) in MODES.into_iter().filter(|(_, own)| [*own, ANY_TYPE].contains(&removed)) {
                self.persistent.remove(&(path.clone(), mode));
            }
        }
        Ok(op)
    }
}

/// Returns a `setWatches2` with only these watches. Its zxid matters only to one-shot watches.
fn restore_request(watches: &[&PersistentWatch]) -> Bytes {
    let [persistent, recursive] = MODES.map(|(mode, _)| {
        Some(watches.iter().filter(|watch| watch.1 == mode).map(|watch| watch.0.clone()).collect())
    });
    let lists = SetWatchesRequest { persistent, recursive, ..SetWatchesRequest::empty(Zxid::ZERO) };
    Request::SetWatches2(Box::new(lists)).to_frame(SET_WATCHES_XID)
}
