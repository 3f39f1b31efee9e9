//! Dropped zxids: no zxid that a client can have seen ever counts as dropped, which would end that client's session.
//!
//! In: the zxid in the replies of each server that accepts clients, and the ranges that it has stored. Out: a panic if a
//! server serves with a range that has such a zxid, whichever of the two comes first.
//!
//! Invariants:
//! * the one exception is a read-only server that has restarted. It shows its whole log, and only to local sessions.
//!
//! See also: runs that lose txns on purpose, in which the writers check their own sessions (`writer`).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::Excluded;

use quorate_base::{DroppedZxids, Write, Zxid};

use super::ServerEvent;
use crate::network::Slot;
use crate::setup::Setup;

/// What is known about one process.
#[derive(Default)]
struct ProcessRanges {
    stored: DroppedZxids,
    /// Whether those ranges are recorded as served.
    are_recorded: bool,
    /// Whether it has served under a leader.
    has_served: bool,
    last_shown: Option<Zxid>,
}

/// The zxids that servers have shown, and the ranges with which they have served.
#[derive(Default)]
pub struct ShownZxids {
    /// The first slot that is checked; `None` in a run that may lose committed txns.
    first_checked: Option<Slot>,
    processes: BTreeMap<Slot, ProcessRanges>,
    shown: BTreeSet<Zxid>,
    /// The bounds of each range.
    served: BTreeSet<(Zxid, Zxid)>,
}

impl ShownZxids {
    pub fn new(setup: &Setup) -> ShownZxids {
        ShownZxids { first_checked: (!setup.has_histories).then_some(Slot(0)), ..ShownZxids::default() }
    }

    /// Checks the servers from this slot on, in a run with several histories of which theirs loses nothing.
    pub fn check_from(&mut self, slot: Slot) {
        self.first_checked = Some(slot);
    }

    fn is_checked(&self, slot: Slot) -> bool {
        self.first_checked.is_some_and(|first| slot >= first)
    }

    /// Records the ranges that a server stores, and checks them once it serves.
    pub fn check(&mut self, slot: Slot, event: &ServerEvent<'_>) {
        let is_checked = self.is_checked(slot);
        let process = self.processes.entry(slot).or_default();
        match event {
            ServerEvent::Started(recovered) => {
                *process =
                    ProcessRanges { stored: recovered.state.dropped.clone(), ..ProcessRanges::default() };
            }
            ServerEvent::Write(Write::State(state)) => {
                (process.stored, process.are_recorded) = (state.dropped.clone(), false);
            }
            ServerEvent::Stepped(summary, _) if summary.status.is_serving() => {
                process.has_served = true;
                if process.are_recorded || !is_checked {
                    return;
                }
                process.are_recorded = true;
                for (after, before) in process.stored.bounds() {
                    let seen = self.shown.range((Excluded(after), Excluded(before))).next();
                    assert!(
                        seen.is_none(),
                        "dropped zxids: {slot:?} serves without {seen:?}, which was shown"
                    );
                    self.served.insert((after, before));
                }
            }
            _ => {}
        }
    }

    /// Checks the zxid that a server which accepts clients would put into a reply now.
    pub fn on_shown(&mut self, slot: Slot, zxid: Zxid) {
        let is_checked = self.is_checked(slot);
        let process = self.processes.entry(slot).or_default();
        if !is_checked || !process.has_served || process.last_shown == Some(zxid) {
            return;
        }
        process.last_shown = Some(zxid);
        self.shown.insert(zxid);
        let range = self.served.iter().find(|(after, before)| *after < zxid && zxid < *before);
        assert!(range.is_none(), "dropped zxids: {slot:?} shows {zxid}, which is in {range:?}");
    }
}
