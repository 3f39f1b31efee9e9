//! Which of the application's connections has a session, and which sessions must be left to expire.
//!
//! A client presents its session again only after it has given up the older connection, and with it the requests that had no
//! reply. If the older one finished its move, it would take the session back, and send those requests after newer ones.

use std::collections::BTreeMap;

use bytes::Bytes;

use quorate_base::{ConnId, Millis, SessionId};

#[derive(Debug, Default)]
pub struct Sessions {
    /// The session and the password of each connection.
    holders: BTreeMap<ConnId, (SessionId, Bytes)>,
    /// Until when each session is presented to no member.
    barred: BTreeMap<SessionId, Millis>,
}

impl Sessions {
    /// Records that a connection presents a session, or was granted one. Returns the connection that must end first. A wrong
    /// password ends none.
    pub fn assign(&mut self, conn: ConnId, session: SessionId, password: &[u8]) -> Option<ConnId> {
        self.remove(conn);
        if session == SessionId::NONE {
            return None;
        }

        let key = (session, Bytes::copy_from_slice(password));
        let older = self.holders.iter().find(|(_, other)| **other == key).map(|(older, _)| *older);
        older.inspect(|older| self.remove(*older));
        self.holders.insert(conn, key);
        older
    }

    pub fn remove(&mut self, conn: ConnId) {
        self.holders.remove(&conn);
    }

    /// Leaves a session alone until it has expired, after the members have refused the relay's login. A resume extends a
    /// session before any login, and the application never gives up, so it would keep the locks of a removed user for ever.
    pub fn bar(&mut self, now: Millis, session: SessionId, timeout: Millis) {
        self.barred.retain(|_, until| now < *until);
        self.barred.insert(session, now + timeout + timeout);
    }

    pub fn is_barred(&self, now: Millis, session: SessionId) -> bool {
        self.barred.get(&session).is_some_and(|until| now < *until)
    }

    /// Handles a login that has succeeded, or a renewed bundle.
    pub fn lift_bars(&mut self) {
        self.barred.clear();
    }
}
