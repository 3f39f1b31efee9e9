//! Changes the role towards clients when the status of the protocol changes.
//!
//! Invariants:
//! * clients lose their connections with their leader, except during a promotion.
//!
//! See also: the roles (`lead`, `learn`, `read_only`), clients during a promotion (`promotion`).

use std::sync::atomic::Ordering::Relaxed;

use super::event::{CloseMode, Effect};
use super::learn::Learning;
use super::machine::{Replica, ServingRole};
use quorate_base::{DiskSpace, Now};
use quorate_zab::effects::ServerState;

impl Replica {
    pub(super) fn on_status(&mut self, now: Now, status: ServerState) {
        // A standby that has received its promotion inside a snapshot is promoted before it serves. That leads to a new
        // status.
        if status.is_serving() && self.promote_if_in_tree(now) {
            return;
        }

        self.status = status;
        let is_deciding = matches!(status, ServerState::Leading(_) | ServerState::Standalone);
        self.service.is_leading.store(is_deciding, Relaxed);
        self.leaderless_since = status.is_leaderless().then(|| self.leaderless_since.unwrap_or(now.mono));

        // During a promotion the clients stay connected through the election, and see no status.
        let is_paused = self.is_paused();
        if is_paused && !status.is_serving() {
            return;
        }

        let goes_on = self.is_role_of(status);
        if !goes_on && !is_paused {
            // A leader replies only to committed writes, which every later leader has. So its clients get these replies
            // before their connections close.
            let closing = match self.role {
                ServingRole::Leading(_) => {
                    self.flush_clients();
                    CloseMode::Graceful
                }
                ServingRole::Idle | ServingRole::Learning(_) | ServingRole::ReadOnly(_) => {
                    CloseMode::Immediate
                }
            };
            self.stop_serving(closing);
        }

        self.effects.push(Effect::Status(self.client_status(status)));

        // A new leader assumes enough space until it gets a report.
        if self.disk_space != DiskSpace::Enough {
            self.zab.report_free_space(self.disk_space);
        }

        if goes_on {
            return;
        }

        self.has_served |= status.is_serving();

        // The tree may have sessions that this server opened before its last start.
        let ids = &mut self.ids;
        self.service.tree.read(|tree| ids.skip_past(tree.sessions().keys().copied()));

        let previous = std::mem::replace(&mut self.role, ServingRole::Idle);
        match status {
            ServerState::Looking | ServerState::Discovering | ServerState::Joining(_) => {}
            ServerState::Leading(_) | ServerState::Standalone => self.start_leading(now),
            ServerState::Following(leader, epoch) | ServerState::Observing(leader, epoch) => {
                let mut learning = Learning::new(leader, epoch);
                learning.is_standby = self.zab.is_following();
                self.role = ServingRole::Learning(learning);
            }
        }

        // Only a paused standby still has its role here. Any other has stopped serving above.
        if let ServingRole::Learning(paused) = previous {
            self.resume_clients(now, paused);
        }
    }

    /// Returns whether the current role continues with this status.
    fn is_role_of(&self, status: ServerState) -> bool {
        match (&self.role, status) {
            (ServingRole::Leading(_), ServerState::Leading(_) | ServerState::Standalone) => true,
            (
                ServingRole::Learning(learning),
                ServerState::Following(leader, epoch) | ServerState::Observing(leader, epoch),
            ) => learning.is_of(leader, epoch),
            (ServingRole::ReadOnly(_), status) => status.is_leaderless(),
            (ServingRole::Idle | ServingRole::Leading(_) | ServingRole::Learning(_), _) => false,
        }
    }
}
