//! The connections of relays, which get a notice before this member closes them.
//!
//! Invariants:
//! * a notice waits for the end of a leadership transfer or a pause, in which a moved session would cost its old connection;
//! * nothing here closes a connection, or delays anything: whoever waits for relays does so for [`RELAY_WAIT`] at most.
//!
//! See also: the relay's side (`relay`), the rules (`docs/internals/relay.md`).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tracing::info;

use crate::replica::event::ConnectionMessage;
use crate::replica::machine::Replica;
use quorate_base::{ConnId, Millis};

/// How long a member waits for relays to leave. With the rest of a stop, it fits into the 10 s of Docker, and the 30 s of Kubernetes.
pub const RELAY_WAIT: Millis = Millis(5_000);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NoticeState {
    Unneeded,
    Due,
    Given,
}

/// The connections that have asked for a notice. They register themselves, and the event loop gives the notice.
#[derive(Debug, Default)]
pub struct Relays {
    states: Mutex<BTreeMap<ConnId, NoticeState>>,
    /// Whether this server records registrations. A guest never gives notice. Neither does a server that has been removed:
    /// relays would move between such servers without end.
    is_open: AtomicBool,
    /// Whether it may give notice only after a promotion, since relays must not go to the members of its source.
    is_standby: AtomicBool,
}

impl Relays {
    /// Returns whether the connection is sure to get a notice.
    pub(crate) fn register(&self, conn: ConnId) -> bool {
        let is_open = self.is_open.load(Relaxed);
        if is_open {
            self.lock().entry(conn).or_insert(NoticeState::Unneeded);
        }
        is_open && !self.is_standby.load(Relaxed)
    }

    pub(crate) fn remove(&self, conn: ConnId) {
        self.lock().remove(&conn);
    }

    pub fn count(&self) -> usize {
        self.lock().len()
    }

    /// Schedules the notice for a connection. Returns whether it is a relay's.
    pub fn dismiss(&self, conn: ConnId) -> bool {
        self.lock().get_mut(&conn).map(NoticeState::dismiss).is_some()
    }

    /// Schedules the notice for all relays.
    pub fn dismiss_all(&self) {
        self.lock().values_mut().for_each(NoticeState::dismiss);
    }

    pub(crate) fn has_notice(&self, conn: ConnId) -> bool {
        self.lock().get(&conn) == Some(&NoticeState::Given)
    }

    /// Returns the connections whose notice is due, and records it as given.
    fn take_due(&self) -> Vec<ConnId> {
        let mut states = self.lock();
        let due = states.iter_mut().filter(|(_, state)| **state == NoticeState::Due);
        let give = |(conn, state): (&ConnId, &mut NoticeState)| {
            *state = NoticeState::Given;
            *conn
        };
        due.map(give).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ConnId, NoticeState>> {
        self.states.lock().unwrap_or_else(PoisonError::into_inner) // a panic aborts the process
    }
}

impl NoticeState {
    fn dismiss(&mut self) {
        if *self == NoticeState::Unneeded {
            *self = NoticeState::Due;
        }
    }
}

impl Replica {
    /// Gives the notices that are due. A server that is no longer a member dismisses all its relays.
    pub(crate) fn give_notices(&mut self) {
        let (members, own) = (&self.zab.ensemble().members, self.settings.zab.id);
        let is_standby = self.zab.standby_status().is_some();
        let is_removed = !is_standby && !members.is_empty() && !members.contains_key(&own);
        self.service.relays.is_open.store(!self.service.is_guest && !is_removed, Relaxed);
        self.service.relays.is_standby.store(is_standby, Relaxed);
        if self.is_paused() || self.zab.transferring().is_some() || self.service.relays.count() == 0 {
            return;
        }

        if is_removed {
            self.service.relays.dismiss_all();
        }

        let due = self.service.relays.take_due();
        if is_standby || members.keys().all(|id| *id == own) {
            // There is nowhere to go, so they are ordinary clients.
            return due.into_iter().for_each(|conn| self.service.relays.remove(conn));
        }
        if !due.is_empty() {
            info!(connections = due.len(), "asking sidecars to move to another member");
        }
        due.into_iter().for_each(|conn| self.send_to_client(conn, ConnectionMessage::Notice));
    }
}
