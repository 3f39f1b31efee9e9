//! Checks the invariants that the modules state about one server's state.
//!
//! The simulator calls these checks after each step. A real server never does: some cost more than the step, and no peer or
//! disk may be able to end the process. Invariants about the order of effects, or about several servers, are in
//! `tests/sim/invariants`.

use crate::effects::ServerState;
use crate::machine::{Zab, ZabRole};
use crate::standby::Standby;

/// The error is the invariant that does not hold.
pub type Check = Result<(), &'static str>;

pub fn ensure(holds: bool, invariant: &'static str) -> Check {
    if holds { Ok(()) } else { Err(invariant) }
}

impl Zab {
    /// Checks the state after [`Zab::finish_step`].
    pub fn check_invariants(&self) -> Check {
        let (ctx, status, epochs) = (&self.ctx, self.status(), self.epochs());
        ctx.log_tail.check_invariants()?;
        ctx.effects.check_invariants()?;
        Standby::check_invariants(ctx)?;

        ensure(epochs.current <= epochs.accepted, "the current epoch was accepted")?;
        let is_newer = self.ensemble_proposed().is_none_or(|it| it.version > self.ensemble().version);
        ensure(is_newer, "a proposed membership is newer than the committed one")?;
        ensure(
            ctx.is_following() == matches!(self.role, ZabRole::Standby(_)),
            "a standby takes part in no election",
        )?;

        if let ServerState::Leading(epoch)
        | ServerState::Following(_, epoch)
        | ServerState::Observing(_, epoch) = status
        {
            ensure(epoch == epochs.current, "a server serves only in its current epoch")?;
            ensure(ctx.disk.is_complete(), "a server serves only with a complete disk")?;
            ensure(ctx.peers.mandate().is_none(), "a mandate ends with the election")?;
        }

        match (&self.role, self.role.follower()) {
            (_, Some(follower)) => follower.check_invariants(ctx),
            (ZabRole::Leading(leader), None) => leader.check_invariants(ctx),
            (ZabRole::Looking(looking), None) => looking.check_invariants(ctx),
            (ZabRole::Standalone(_), None) => {
                ensure(ctx.log_tail.ahead_bytes() == 0, "a standalone server delivers only durable txns")
            }
            (ZabRole::Following(_) | ZabRole::Standby(_), None) => {
                ensure(!status.is_serving(), "a standby serves only with a source")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::ZabContext;
    use crate::election::Looking;
    use quorate_base::Epoch;

    #[test]
    fn violation_names_its_invariant() {
        let mut ctx = ZabContext::with_voters(3);
        let mut zab = Zab { role: ZabRole::Looking(Looking::start(&mut ctx)), ctx };
        assert_eq!(zab.check_invariants(), Ok(()));
        zab.ctx.set_status(ServerState::Leading(Epoch(7)));
        assert_eq!(zab.check_invariants(), Err("a server serves only in its current epoch"));
    }
}
