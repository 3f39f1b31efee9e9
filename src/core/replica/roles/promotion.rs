//! The promotion of a standby. Its clients stay connected (`pause`).
//!
//! Invariants:
//! * only the id that an administrator has announced to the standby promotes it, so that no client of the source can.
//!
//! See also: the protocol (`zab::standby`), the command that writes the txn (`tools::promote`).

use super::role::ServingRole;
use crate::replica::close_reason::CloseReason;
use crate::replica::event::Effect;
use crate::replica::machine::{Replica, ReplyTo};
use crate::replica::service::pause::Pause;
use crate::tree::{Txn, TxnBody};
use quorate_base::Now;
use quorate_zab::{PROMOTION_PATH, PromotionError, PromotionStep};

impl Replica {
    /// Takes a step of this standby's promotion. The step survives a crash once the last write of the returned effects
    /// is durable.
    pub fn promote(&mut self, now: Now, step: PromotionStep) -> Result<Vec<Effect>, PromotionError> {
        self.zab.promote(now, step)?;
        self.process_zab_effects(now);
        self.clients.flush_all(&self.service.tree, &mut self.effects);
        Ok(std::mem::take(&mut self.effects))
    }

    /// Promotes a standby that has received the promotion's txn inside a snapshot. Returns whether it did. The standby
    /// must be in sync, since until then that txn may not be committed.
    pub(crate) fn promote_if_in_tree(&mut self, now: Now) -> bool {
        let is_announced = |id: &[u8]| self.zab.is_announced(id);
        let is_promoted = self.committed_tree(|tree| tree.node(PROMOTION_PATH)?.data().map(is_announced));
        is_promoted == Some(true) && self.zab.promote(now, PromotionStep::Force).is_ok()
    }

    /// Closes the connection of a session that writes through another server. The source's leader would refuse its
    /// writes, but the first leader after a promotion does not know where a session is.
    pub(crate) fn drop_client_if_moved(&mut self, origin: ReplyTo, txn: &Txn) {
        let is_standby = matches!(&self.role, ServingRole::Learning(learning) if learning.is_standby())
            || self.serving.pause().is_some_and(Pause::is_promotion);
        if origin == ReplyTo::Nobody
            && is_standby
            && !matches!(txn.body, TxnBody::Error { .. } | TxnBody::CreateSession { .. })
            && let Some(conn) = self.clients.conn_of(txn.header.session)
        {
            self.drop_client(conn, CloseReason::SessionMoved);
        }
    }
}
