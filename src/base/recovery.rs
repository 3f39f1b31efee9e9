//! The jump of the epoch after a recovery, by which servers recognize a history that may lack their txns.
//!
//! See also: the choice of the disk (`admin::recovery`).

use crate::Epoch;

/// Distance from the highest known epoch to that of a recovered disk. Lost members may have had further elections.
const EPOCHS_APART: u32 = 1_000;

/// Returns the epoch in which a disk continues, if `highest` is the highest one that any member is known to have had.
pub fn next_epoch(highest: Epoch) -> Epoch {
    Epoch(highest.0.saturating_add(EPOCHS_APART))
}

/// Returns whether a history in the epoch `new` may have begun without the txns of one that ends in `old`.
pub fn is_new_beginning(old: Epoch, new: Epoch) -> bool {
    new.0.saturating_sub(old.0) >= EPOCHS_APART / 2
}
