//! Statistics of fired watches.
//!
//! Invariants:
//! * a change of an unwatched path costs nothing here.
//!
//! See also: the names of the metrics (`quorate-server`).

use crate::proto::EventKind;
use quorate_base::metrics::{Counter, Summary};

/// Number of watches fired per event, and size of all events.
#[derive(Debug, Default)]
pub struct Meters {
    /// Watches fired when a node was created.
    pub created: Summary,
    /// Watches fired when a node was deleted.
    pub deleted: Summary,
    /// Watches fired when a node's data changed.
    pub changed: Summary,
    /// Watches fired when a node's children changed.
    pub children: Summary,
    /// Size of delivered events, in bytes.
    pub bytes: Counter,
}

impl Meters {
    pub fn reset(&self) {
        for summary in [&self.created, &self.deleted, &self.changed, &self.children] {
            summary.reset();
        }
        self.bytes.reset();
    }

    /// Returns the statistics of a kind of event.
    pub(super) fn of(&self, kind: EventKind) -> &Summary {
        match kind {
            EventKind::Created => &self.created,
            EventKind::DataChanged => &self.changed,
            EventKind::ChildrenChanged => &self.children,
            _ => &self.deleted,
        }
    }
}
