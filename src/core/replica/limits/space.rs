//! Which writes a server accepts while disks are nearly full, and when a full server sends its clients away.
//!
//! Invariants:
//! * the space of a quorum decides about writes. A server logs every txn, so refusing its own clients saves it nothing;
//! * the leader announces its decision, so that learners refuse without a txn;
//! * locks take a bounded part of the reserve, and leave the rest for their release and for sessions;
//! * a server sends its clients away only while it knows that a quorum without it has space.
//!
//! See also: the writes of locks (`lock_writes`), the space of a quorum (`zab`), the levels of a disk (`storage`).

use tracing::{info, warn};

use super::lock_writes::{needed_room, room_in_reserve};
use crate::proto::Request;
use crate::replica::close_reason::CloseReason;
use crate::replica::machine::Replica;
use crate::replica::roles::lead::Leading;
use crate::replica::roles::role::{RoleContext, ServingRole};
use crate::tree::SharedTree;
use quorate_base::{DiskSpace, Millis, Now};
use quorate_zab::WriteRoom;

/// The reserve of a server that has none itself: the default, which the other voters probably have.
const DEFAULT_RESERVE_BYTES: u64 = 64 << 20;
/// Locks may take one part in this many of the reserve. Sessions end when a quarter is left.
const LOCK_RESERVE_DIVISOR: u64 = 4;
/// How long a server must be the only full one before it sends its clients away. Servers check their disks every second,
/// so disks that fill up or are freed together seem to differ for a moment.
const SEND_AWAY_DELAY: Millis = Millis(3_000);

/// A leader's view of the space of its quorum.
#[derive(Debug, Default)]
pub(crate) struct QuorumSpace {
    level: DiskSpace,
    /// The size of the txns that this leader has proposed since the level was last `Enough`.
    logged_bytes: u64,
}

/// The state of this server's own disk, besides its level.
#[derive(Debug, Default)]
pub(crate) struct OwnSpace {
    /// 0 if there is no reserve, or if it is not known yet.
    reserve_bytes: u64,
    admission: ClientAdmission,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ClientAdmission {
    #[default]
    Open,
    /// Since this time the disk is full while a quorum has space. Clients are still served.
    Closing(Millis),
    Closed,
}

impl QuorumSpace {
    /// Returns the writes for which a quorum has room.
    #[inline]
    pub fn room(&self, own: &OwnSpace) -> WriteRoom {
        own.room_at(self.level, self.logged_bytes)
    }

    #[inline]
    pub fn on_proposed(&mut self, txn_bytes: usize) {
        if self.level != DiskSpace::Enough {
            self.logged_bytes += txn_bytes as u64;
        }
    }
}

impl Replica {
    /// Sets the reserve of this server's disk, which bounds the txns of locks when it leads.
    pub fn set_disk_reserve(&mut self, bytes: u64) {
        self.own_space.reserve_bytes = bytes;
    }

    /// Returns the writes for which the disks have room.
    #[inline]
    pub(crate) fn disk_room(&self) -> WriteRoom {
        match &self.role {
            ServingRole::Leading(leading) => leading.space.room(&self.own_space),
            ServingRole::Learning(learning) => match self.zab.announced_room() {
                Some(room) => room,
                // No announcement has arrived yet, and each of the leader's refusals is a txn on this disk.
                None if learning.is_refused_recently() => self.own_space.room_at(self.disk_space(), 0),
                None => WriteRoom::All,
            },
            // The next leader decides about the writes that wait for it.
            ServingRole::Idle if self.is_paused() => WriteRoom::All,
            ServingRole::Idle => self.own_space.room_at(self.disk_space(), 0),
        }
    }

    /// Returns whether this server refuses all clients, since its disk is full and other members can serve them.
    pub(crate) fn is_sending_clients_away(&self) -> bool {
        self.own_space.admission == ClientAdmission::Closed
    }

    /// Applies the current free space of this server and of its quorum.
    pub(crate) fn check_space(&mut self, now: Now) {
        let has_quorum_space = match &mut self.split_role(now) {
            (ServingRole::Leading(leading), ctx) => {
                leading.update_quorum_space(ctx);
                leading.space.level == DiskSpace::Enough
            }
            (ServingRole::Learning(learning), ctx) => {
                learning.expire_refusal(now.mono);
                // The quorum of a standby's source does not serve the standby's clients.
                !learning.is_standby() && ctx.zab.announced_room() == Some(WriteRoom::All)
            }
            (ServingRole::Idle, _) => false,
        };

        let is_alone_full = has_quorum_space && self.disk_space() == DiskSpace::Scarce;
        self.own_space.admission = match self.own_space.admission {
            _ if !is_alone_full => ClientAdmission::Open,
            ClientAdmission::Open => ClientAdmission::Closing(now.mono),
            ClientAdmission::Closing(since) if now.mono.since(since) >= SEND_AWAY_DELAY => {
                warn!("disk full while a quorum has space: closing client connections until space is freed");
                for conn in self.clients.conns() {
                    self.drop_client(conn, CloseReason::OwnDiskFull);
                }
                ClientAdmission::Closed
            }
            unchanged @ (ClientAdmission::Closing(_) | ClientAdmission::Closed) => unchanged,
        };
    }
}

impl Leading {
    /// Updates a leader's level from the followers' reports, and announces the result.
    pub fn update_quorum_space(&mut self, ctx: &mut RoleContext<'_>) {
        let previous = std::mem::replace(&mut self.space.level, ctx.zab.quorum_space());
        if self.space.level == DiskSpace::Enough {
            self.space.logged_bytes = 0;
        }

        match self.space.level {
            // The level of a standalone server is that of its disk, which is logged already.
            level if level == previous || ctx.status.is_standalone() => {}
            DiskSpace::Enough => info!("a quorum has disk space again: accepting writes"),
            DiskSpace::Low => {
                warn!("disks of a quorum nearly full: refusing writes, serving reads and locks")
            }
            DiskSpace::Scarce => {
                warn!("disks of a quorum full: refusing writes and session changes, serving reads");
            }
        }
        ctx.zab.announce_room(self.space.room(ctx.own_space));
    }
}

impl OwnSpace {
    #[inline]
    fn room_at(&self, level: DiskSpace, logged_bytes: u64) -> WriteRoom {
        match level {
            DiskSpace::Enough => WriteRoom::All,
            DiskSpace::Low => {
                let own = Some(self.reserve_bytes).filter(|bytes| *bytes > 0);
                let reserve_bytes = own.unwrap_or(DEFAULT_RESERVE_BYTES);
                room_in_reserve(logged_bytes, reserve_bytes / LOCK_RESERVE_DIVISOR)
            }
            DiskSpace::Scarce => WriteRoom::Nothing,
        }
    }
}

/// Returns the room that a write needs if that is more than `room`; `None` if the write is accepted.
#[inline]
pub(crate) fn missing_room(room: WriteRoom, request: &Request, tree: &SharedTree) -> Option<WriteRoom> {
    if room == WriteRoom::All {
        return None;
    }
    Some(tree.read(|tree| needed_room(request, tree))).filter(|needed| *needed > room)
}
