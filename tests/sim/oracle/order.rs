//! The order of a session's writes, syncs and reads, over any number of connections.
//!
//! Invariants:
//! * no write takes effect after a write or sync that its client has sent later. Xids go on across connections, so that
//!   includes a write that was still on its way when the client left its connection;
//! * a read misses no earlier write of its session that takes effect.

use std::collections::BTreeMap;

use quorate_base::{SessionId, Zxid};

#[derive(Clone, Default)]
pub struct SessionOrder {
    /// The zxid of each successful write and sync, by session and xid.
    zxids: BTreeMap<(SessionId, i32), Zxid>,
    /// The highest xid of each session's answered reads.
    last_reads: BTreeMap<SessionId, i32>,
}

impl SessionOrder {
    /// Checks a write that has just taken effect, at the end of the history.
    pub fn on_write(&mut self, session: SessionId, xid: i32, zxid: Zxid) {
        if let Some(((_, later), _)) = self.zxids.range((session, xid)..=(session, i32::MAX)).next() {
            panic!("order: xid {xid} of {session} takes effect at {zxid}, after its xid {later}");
        }
        let last_read = self.last_reads.get(&session).copied().unwrap_or(0);
        assert!(
            last_read < xid,
            "own writes: xid {xid} of {session} takes effect at {zxid}, after its read {last_read}"
        );
        self.zxids.insert((session, xid), zxid);
    }

    /// Checks the reply to a read, which shows the state at `zxid`.
    pub fn on_read(&mut self, session: SessionId, xid: i32, zxid: Zxid) {
        if let Some(((_, earlier), at)) = self.zxids.range((session, 0)..(session, xid)).next_back() {
            let is_seen = *at <= zxid || at.counter() == 0;
            assert!(
                is_seen,
                "own writes: xid {earlier} of {session} takes effect at {at}, after its read at {zxid}"
            );
        }
        self.last_reads.entry(session).and_modify(|last| *last = xid.max(*last)).or_insert(xid);
    }

    /// Checks the reply to a sync, which shows the state at `zxid`. More may have been committed since.
    pub fn on_sync(&mut self, session: SessionId, xid: i32, zxid: Zxid) {
        if let Some(((_, earlier), at)) = self.zxids.range((session, 0)..(session, xid)).next_back() {
            assert!(
                *at <= zxid,
                "order: xid {earlier} of {session} takes effect at {at}, after its sync at {zxid}"
            );
        }
        self.zxids.insert((session, xid), zxid);
    }
}
