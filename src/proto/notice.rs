//! The notice by which a member tells a relay that it is about to close the connection.
//!
//! A relay registers by a `getData` of [`PATH`] with a watch. No node can have that path, so other servers reply `NoNode`, and
//! never send the event.
//!
//! See also: the rules (`docs/internals/relay.md`).

use super::{ErrorCode, EventKind, WatchedEvent};
use quorate_base::Zxid;

pub const PATH: &str = "/zookeeper/notice/.";
/// The xid of a relay's own requests. A member replies to such a `setWatches` with the zxid of its tree.
pub const RELAY_XID: i32 = -16;
/// The reply of a member that will give notice.
pub const REGISTERED: ErrorCode = ErrorCode::NodeExists;

pub fn event() -> WatchedEvent {
    WatchedEvent { kind: EventKind::Created, path: PATH.to_owned(), zxid: Zxid::NONE }
}

pub fn is_notice(event: &WatchedEvent) -> bool {
    event.kind == EventKind::Created && event.path == PATH
}
