//! Closes an open root, for `auth.closeRoot`.
//!
//! Invariants:
//! * the tree of a standby stays as it is, since it belongs to the followed ensemble.
//!
//! See also: the write (`apply::super_session`), a new tree (`render::config`).

use crate::plan::action::{PlanAction, Reason};
use crate::plan::view::EnsembleView;

/// Returns whether the root is open, although the spec asks for a closed one.
pub fn is_due(view: &EnsembleView<'_>) -> bool {
    view.desired.spec.auth.closes_root()
        && view.leader.is_some_and(|leader| leader.has_open_root() && !leader.is_standby)
}

pub(in crate::plan) fn decide(view: &EnsembleView<'_>) -> Option<PlanAction> {
    let reason = Reason::new("ClosingRoot", "the root / is open: giving it to the user super");
    is_due(view).then_some(PlanAction::CloseRoot { reason })
}
