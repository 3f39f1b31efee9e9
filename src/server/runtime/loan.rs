//! Lends a value to another thread while its owner waits.
//!
//! Invariants:
//! * the owner gets the value back even if its task is cancelled, so the borrower never drops it.
//!
//! See also: the owner (`event_loop`), the borrower (`disk_thread`).

use std::sync::{Mutex, MutexGuard, PoisonError};

/// The place of a value while it is lent.
pub struct LoanSlot<T>(Mutex<Option<Box<T>>>);

/// The owner's claim to a lent value.
pub struct Loan<'a, T>(&'a LoanSlot<T>);

impl<T> Default for LoanSlot<T> {
    fn default() -> LoanSlot<T> {
        LoanSlot(Mutex::new(None))
    }
}

impl<T> LoanSlot<T> {
    pub fn lend(&self, value: Box<T>) -> Loan<'_, T> {
        *self.lock() = Some(value);
        Loan(self)
    }

    /// Calls `work` with the value; `None` if it is not lent. The owner may have to wait for `work`.
    pub fn with_value<R>(&self, work: impl FnOnce(&mut T) -> R) -> Option<R> {
        self.lock().as_deref_mut().map(work)
    }

    fn lock(&self) -> MutexGuard<'_, Option<Box<T>>> {
        self.0.lock().expect("the borrower does not panic")
    }
}

impl<T> Loan<'_, T> {
    pub fn end(self) -> Box<T> {
        self.0.lock().take().expect("a slot has one loan at a time")
    }
}

impl<T> Drop for Loan<'_, T> {
    fn drop(&mut self) {
        // The lock is released first, since dropping the value may wait for the borrower's thread.
        let value = self.0.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        drop(value);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn value_is_available_only_while_it_is_lent() {
        let slot = LoanSlot::default();
        let increment = || slot.with_value(|count| *count += 1).is_some();
        assert!(!increment());
        let loan = slot.lend(Box::new(0));
        assert!(increment());
        assert_eq!(*loan.end(), 1);
        assert!(!increment());
    }

    #[test]
    fn cancelled_owner_drops_the_value_outside_the_lock() {
        struct Probe(Arc<LoanSlot<Probe>>);
        impl Drop for Probe {
            fn drop(&mut self) {
                assert!(self.0.0.try_lock().is_ok());
            }
        }

        let slot = Arc::new(LoanSlot::default());
        drop(slot.lend(Box::new(Probe(Arc::clone(&slot)))));
        assert_eq!(Arc::strong_count(&slot), 1);
    }
}
