//! Transfers leadership to another voter.
//!
//! Invariants:
//! * each requested transfer gets one result.
//!
//! See also: the transfer itself (`zab`).

use crate::replica::event::Effect;
use quorate_base::{Now, ServerId};
use quorate_zab::Zab;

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
            Ok(chosen) => {
                self.target = Some(chosen);
                if target.is_none() {
                    zab.allow_other_successor();
                }
            }
            Err(reason) => effects.push(Effect::TransferFinished(Err(reason))),
        }
    }

    /// Returns the result of the transfer once it has ended.
    pub fn take_result(&mut self, zab: &Zab) -> Option<Result<ServerId, String>> {
        if let Some(current) = zab.transferring() {
            // Another voter may have replaced the first one.
            self.target = self.target.and(Some(current));
            return None;
        }
        let target = self.target.take()?;
        Some(zab.successor().ok_or_else(|| format!("server {target} disconnected or did not sync in time")))
    }
}
