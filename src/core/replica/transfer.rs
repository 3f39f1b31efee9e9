//! Transfers leadership to another voter.
//!
//! Invariants:
//! * each requested transfer gets one result.
//!
//! See also: the transfer itself (`zab`).

use super::event::Effect;
use super::machine::Replica;
use quorate_base::{Now, ServerId};
use quorate_zab::effects::ServerState;

impl Replica {
    /// Starts a transfer to `target`, or to the best voter.
    pub(super) fn on_transfer(&mut self, now: Now, target: Option<ServerId>) {
        let started = match target.or_else(|| self.zab.best_successor()) {
            Some(target) => {
                self.zab.transfer(now, target).map(|()| target).map_err(|error| error.to_string())
            }
            None => Err("no voter to transfer leadership to".to_owned()),
        };
        match started {
            Ok(target) => self.transfer_target = Some(target),
            Err(reason) => self.effects.push(Effect::TransferFinished(Err(reason))),
        }
    }

    /// Reports the result of a transfer once it has ended.
    pub(super) fn report_transfer(&mut self) {
        let Some(target) = self.transfer_target.filter(|_| self.zab.transferring().is_none()) else { return };
        self.transfer_target = None;
        let outcome = match self.status {
            ServerState::Leading(_) => Err(format!("server {target} did not catch up in time")),
            ServerState::Looking
            | ServerState::Discovering
            | ServerState::Joining(_)
            | ServerState::Following(..)
            | ServerState::Observing(..)
            | ServerState::Standalone => Ok(target),
        };
        self.effects.push(Effect::TransferFinished(outcome));
    }
}
