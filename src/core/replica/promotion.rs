//! The clients of a standby during its promotion: their connections stay open, and their writes wait for the new
//! leader.
//!
//! The history of the new ensemble begins with a part of the source's. It has the promotion's txn, and perhaps later
//! ones. So once this server is in sync, each forwarded write is either applied and has its reply, or can no longer
//! appear.
//!
//! Invariants:
//! * a write takes effect at most once, and in the order of its client;
//! * a pause ends within `syncLimit`, at worst by closing the connections, as after the loss of any leader;
//! * only the id that an administrator has announced to the standby promotes it, so that no client of the source can.
//!
//! See also: the protocol (`zab::standby`), the command that writes the txn (`admin::promote`).

use tracing::{info, warn};

use super::event::{CloseMode, Effect};
use super::lead::PendingProposal;
use super::learn::Learning;
use super::machine::{Replica, ReplyTo};
use super::role::ServingRole;
use crate::tree::{Txn, TxnBody};
use quorate_base::{Millis, Now};
use quorate_zab::{PROMOTION_PATH, PromotionError, PromotionStep};

impl Replica {
    /// Takes a step of this standby's promotion. The step survives a crash once the last write of the returned effects
    /// is durable.
    pub fn promote(&mut self, now: Now, step: PromotionStep) -> Result<Vec<Effect>, PromotionError> {
        self.zab.promote(now, step)?;
        self.process_zab_effects(now);
        self.clients.flush_all(&self.service.tree, &mut self.effects);
        Ok(self.effects.drain(..).collect())
    }

    /// Promotes a standby that has received the promotion's txn inside a snapshot. Returns whether it did. The standby
    /// must be in sync, since until then that txn may not be committed.
    pub(super) fn promote_if_in_tree(&mut self, now: Now) -> bool {
        let is_announced = |id: &[u8]| self.zab.is_announced(id);
        let is_promoted = self.committed_tree(|tree| tree.node(PROMOTION_PATH)?.data().map(is_announced));
        is_promoted == Some(true) && self.zab.promote(now, PromotionStep::Force).is_ok()
    }

    /// Closes the connection of a session that writes through another server. The source's leader would refuse its
    /// writes, but the first leader after a promotion does not know where a session is.
    pub(super) fn drop_client_if_moved(&mut self, origin: ReplyTo, txn: &Txn) {
        if origin == ReplyTo::Nobody
            && matches!(&self.role, ServingRole::Learning(learning) if learning.is_standby())
            && !matches!(txn.body, TxnBody::Error { .. } | TxnBody::CreateSession { .. })
            && let Some(conn) = self.clients.conn_of(txn.header.session)
        {
            self.drop_client(conn, CloseMode::Graceful);
        }
    }

    /// Keeps the clients while the new ensemble elects its leader. They can read meanwhile.
    pub(super) fn pause(&mut self, now: Now) {
        if let ServingRole::Learning(learning) = &mut self.role {
            learning.pause(now.mono);
        }
    }

    pub(super) fn is_paused(&self) -> bool {
        matches!(&self.role, ServingRole::Learning(learning) if learning.is_paused())
    }

    /// Closes the connections if the new ensemble has had no leader for too long.
    pub(super) fn expire_pause(&mut self, now: Now) {
        let ServingRole::Learning(learning) = &self.role else { return };
        let timeout = Millis(self.settings.zab.tick.0 * self.settings.zab.sync_limit_ticks);
        if learning.pause_duration(now.mono).is_some_and(|duration| duration > timeout) {
            warn!("no leader after the promotion: closing client connections");
            self.abandon_pause();
        }
    }

    /// Ends a pause by closing the connections.
    pub(super) fn abandon_pause(&mut self) {
        if self.is_paused() {
            self.clients.flush_all(&self.service.tree, &mut self.effects);
            self.stop_serving(CloseMode::Graceful);
            self.effects.push(Effect::Status(self.guests.client_status(self.status.current())));
        }
    }

    /// Submits the writes and syncs of the paused role again, in the new one.
    pub(super) fn resume_clients(&mut self, now: Now, paused: Learning) {
        info!(paused = %paused.pause_duration(now.mono).unwrap_or_default(), "serving the clients of the standby again");
        let (writes, revalidating) = paused.into_pending();

        // These clients have no session here yet, and connect again.
        revalidating.into_iter().for_each(|conn| self.drop_client(conn, CloseMode::Immediate));

        // This server is in sync now, so a write that is still pending is not in the history, and can safely be
        // repeated.
        for (request, origin) in writes {
            // The client of a closed connection may have written through another one since.
            if origin.conn().is_some_and(|conn| self.clients.client(conn).is_none()) {
                self.clients.closes.on_dropped(request.session, request.cxid);
                continue;
            }

            match self.role {
                ServingRole::Learning(_) => self.forward(request, origin),
                ServingRole::Leading(_) | ServingRole::Idle | ServingRole::ReadOnly(_) => {
                    self.submit(now, PendingProposal::Forwarded(self.settings.zab.id, request, origin));
                }
            }
        }

        // A sync changes nothing, so each pending one can simply be requested from the new leader.
        for session in self.clients.syncing_sessions() {
            self.zab.sync(session, 0, "/");
        }
    }
}
