//! Follows the requests and replies on the current link, to know the state that another member would need.
//!
//! Invariants:
//! * `watches` changes in the order of the member's replies and events, so it equals the member's once no request is pending.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::frames::{CONFIG_PATH, OWN_XID};
use crate::messages::CloseReason;
use crate::watches::{WatchKind, Watches};
use quorate_base::Zxid;
use quorate_proto::request::{AddWatchMode, ReadRequest, RequestHeader, SetWatchesRequest, WatcherKind};
use quorate_proto::{ErrorCode, Op, ReplyHeader, Request};

/// Limits of what is kept for one connection. Beyond them it is closed instead of moved.
pub const WATCHES_MAX: usize = 100_000;
const CREDENTIALS_MAX: usize = 64;
/// The read by which ClickHouse changes the dialect of its connection.
const KEEPER_FLAGS_PATH: &str = "/keeper/feature_flags";

/// What becomes of a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyUse {
    Forward,
    /// The application tracks the members, and must not find them.
    Mask,
    /// The application restores watches, and has seen this zxid. A higher one would hide the changes of its other watches
    /// after a further disconnect. The member may not know that, or what the application has seen before a move.
    Restore(Zxid),
    /// The application begins a SASL login. A server without SASL replies with an empty token.
    Challenge,
    /// The relay has read the membership.
    Membership,
}

/// What a successful reply changes.
#[derive(Debug)]
enum WatchChange {
    Add(WatchKind, String),
    /// The kind depends on whether the node exists.
    AddExists(String),
    Remove(WatcherKind, String),
    /// A `setWatches`. Its watches count from the request, since the missed events come before the reply.
    Restore,
}

#[derive(Debug)]
struct PendingRequest {
    xid: i32,
    reply_use: ReplyUse,
    change: Option<WatchChange>,
}

/// The state of a connection on its member.
#[derive(Debug, Default)]
pub struct Tracker {
    pub watches: Watches,
    /// The application's `auth` requests.
    pub credentials: Vec<Bytes>,
    has_chroot: bool,
    /// Whether the application watches the masked membership, which is outside of its chroot.
    pub has_masked: bool,
    /// Whether it has sent `closeSession`.
    pub is_closing: bool,
    /// Whether it has begun a SASL login of its own, which only the same member can complete.
    pub is_logging_in: bool,
    /// Why the state can never be set up on another member.
    obstacle: Option<CloseReason>,
    /// The highest zxid that the application has stored from a reply.
    seen: Zxid,
    /// The highest zxid in a reply.
    pub zxid: Zxid,
    /// The requests without a reply, oldest first.
    pending: VecDeque<PendingRequest>,
}

impl Tracker {
    pub fn new(chroot: &str) -> Tracker {
        Tracker { has_chroot: !chroot.is_empty(), ..Tracker::default() }
    }

    pub fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    /// Returns why the connection cannot move now.
    pub fn obstacle(&self) -> Option<CloseReason> {
        self.obstacle.or(self.is_logging_in.then_some(CloseReason::OtherLogin))
    }

    pub fn on_membership_read(&mut self) {
        self.pending.push_back(PendingRequest {
            xid: OWN_XID,
            reply_use: ReplyUse::Membership,
            change: None,
        });
    }

    /// Records a request of the application. `user` is the relay's login.
    pub fn on_request(&mut self, frame: &Bytes, user: &str) {
        let mut body = frame.clone();
        let Ok(header) = RequestHeader::decode(&mut body) else {
            return self.block(CloseReason::UnexpectedFrame);
        };
        let mut pending = PendingRequest { xid: header.xid, reply_use: ReplyUse::Forward, change: None };
        let watched = |read: ReadRequest| read.path.filter(|_| read.watch);

        // A request that cannot be decoded gets an error, and changes nothing.
        match Op::from_wire(header.op).map(|_| Request::decode(header.op, body)) {
            None => self.block(CloseReason::UnknownOp),
            Some(Ok(Request::Ping)) => pending.xid = ReplyHeader::PING_XID,
            Some(Ok(Request::GetData(read))) => {
                match read.path.as_deref() {
                    Some(CONFIG_PATH) if read.watch => {
                        (pending.reply_use, self.has_masked) = (ReplyUse::Mask, self.has_chroot)
                    }
                    Some(KEEPER_FLAGS_PATH) => self.block(CloseReason::KeeperDialect),
                    Some(_) | None => {}
                }
                pending.change = watched(read).map(|path| WatchChange::Add(WatchKind::Data, path));
            }
            Some(Ok(Request::Exists(read))) => pending.change = watched(read).map(WatchChange::AddExists),
            Some(Ok(Request::GetChildren(read) | Request::GetChildren2(read))) => {
                pending.change = watched(read).map(|path| WatchChange::Add(WatchKind::Child, path));
            }
            Some(Ok(Request::AddWatch { path, mode })) => {
                let kind = match mode {
                    AddWatchMode::Persistent => WatchKind::Persistent,
                    AddWatchMode::PersistentRecursive => WatchKind::Recursive,
                };
                pending.change = path.map(|path| WatchChange::Add(kind, path));
            }
            Some(Ok(Request::RemoveWatches(remove))) => {
                pending.change = remove.path.map(|path| WatchChange::Remove(remove.kind, path));
            }
            Some(Ok(Request::SetWatches(set) | Request::SetWatches2(set))) => {
                if header.xid != OWN_XID {
                    pending.reply_use = ReplyUse::Restore(set.relative_zxid);
                }
                self.on_set_watches(*set);
                pending.change = Some(WatchChange::Restore);
            }
            Some(Ok(Request::CloseSession)) => self.is_closing = true,
            Some(Ok(Request::Auth { .. })) => self.on_auth(frame),
            // The first token of DIGEST-MD5 is empty, and the second names the user.
            Some(Ok(Request::Sasl { token })) if token.is_empty() => pending.reply_use = ReplyUse::Challenge,
            Some(Ok(Request::Sasl { token })) => {
                let is_own =
                    String::from_utf8_lossy(&token).split(',').any(|it| it == format!("username=\"{user}\""));
                self.is_logging_in = false;
                if !is_own {
                    self.block(CloseReason::OtherLogin);
                }
            }
            Some(Ok(_) | Err(_)) => {}
        }
        self.pending.push_back(pending);
    }

    /// Records a reply, and returns what becomes of it.
    pub fn on_reply(&mut self, header: ReplyHeader) -> ReplyUse {
        self.zxid = self.zxid.max(header.zxid);

        // Usually the oldest, but ZooKeeper replies to `auth` and SASL out of order.
        let index = self.pending.iter().position(|pending| pending.xid == header.xid);
        let Some(request) = index.and_then(|index| self.pending.remove(index)) else {
            self.block(CloseReason::UnexpectedFrame);
            return ReplyUse::Forward;
        };

        match (request.change, header.err) {
            (Some(WatchChange::Add(kind, path)), 0) => self.add_watch(kind, path),
            (Some(WatchChange::AddExists(path)), 0) => self.add_watch(WatchKind::Data, path),
            (Some(WatchChange::AddExists(path)), err) if err == ErrorCode::NoNode.as_wire() => {
                self.add_watch(WatchKind::Exist, path);
            }
            (Some(WatchChange::Remove(kind, path)), 0) => self.watches.remove(kind, &path),
            (Some(WatchChange::Restore), err) if err != 0 => self.block(CloseReason::UnknownWatches),
            (Some(_) | None, _) => {}
        }

        if let ReplyUse::Restore(relative) = request.reply_use {
            self.seen = self.seen.max(relative).min(self.zxid);
            return ReplyUse::Restore(self.seen);
        }
        if ![OWN_XID, ReplyHeader::PING_XID].contains(&header.xid) {
            self.seen = self.seen.max(header.zxid);
        }
        request.reply_use
    }

    fn on_set_watches(&mut self, set: SetWatchesRequest) {
        let lists = [set.data, set.exist, set.child, set.persistent, set.recursive];
        for (kind, paths) in WatchKind::ALL.into_iter().zip(lists) {
            paths.into_iter().flatten().for_each(|path| self.add_watch(kind, path));
        }
    }

    fn on_auth(&mut self, frame: &Bytes) {
        if self.credentials.contains(frame) {
            return;
        }
        if self.credentials.len() == CREDENTIALS_MAX {
            return self.block(CloseReason::TooMuchState);
        }
        self.credentials.push(Bytes::copy_from_slice(frame)); // a slice would keep the whole buffer alive
    }

    fn add_watch(&mut self, kind: WatchKind, path: String) {
        if self.obstacle.is_none() {
            self.watches.add(kind, path);
        }
        if self.watches.count() > WATCHES_MAX {
            self.block(CloseReason::TooMuchState);
        }
    }

    /// Gives up moving this connection.
    fn block(&mut self, reason: CloseReason) {
        self.obstacle.get_or_insert(reason);
        self.watches = Watches::default();
    }
}
