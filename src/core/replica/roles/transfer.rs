//! Transfers leadership to another voter.
//!
//! Invariants:
//! * each requested transfer gets one result.
//!
//! See also: the transfer itself (`zab`).

use crate::replica::event::Effect;
use quorate_base::{Now, ServerId};
use quorate_zab::Zab;
use quorate_zab::effects::ServerState;

/// The leadership transfer whose result is not reported yet, if there is one.
#[derive(Debug, Default)]
pub(crate) struct Transfer {
    target: Option<ServerId>,
}

impl Transfer {
    /// Starts a transfer to `target`, or to the best voter.
    pub fn start(&mut self, now: Now, target: Option<ServerId>, zab: &mut Zab, effects: &mut Vec<Effect>) {
        let started = match target.or_else(|| zab.best_successor()) {
            Some(target) => zab.transfer(now, target).map(|()| target).map_err(|error| error.to_string()),
            None => Err("no voter to transfer leadership to".to_owned()),
        };
        match started {
            Ok(target) => self.target = Some(target),
            Err(reason) => effects.push(Effect::TransferFinished(Err(reason))),
        }
    }

    /// Returns the result of the transfer once it has ended, given this server's status after it.
    pub fn take_result(&mut self, zab: &Zab, status: ServerState) -> Option<Result<ServerId, String>> {
        let target = self.target.take_if(|_| zab.transferring().is_none())?;

        // A server that still leads after the transfer has given up waiting for the target.
        Some(match status {
            ServerState::Leading(_) => Err(format!("server {target} disconnected or did not sync in time")),
            ServerState::Looking
            | ServerState::Discovering
            | ServerState::Joining(_)
            | ServerState::Following(..)
            | ServerState::Observing(..)
            | ServerState::Standalone => Ok(target),
        })
    }
}
