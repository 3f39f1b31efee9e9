//! A list of things that end with a token, such as listeners and links.

use std::sync::{Mutex, MutexGuard};

use tokio_util::sync::CancellationToken;

use super::lock;

/// Values that each stay until their token is cancelled.
#[derive(Debug)]
pub struct ActiveList<T>(Mutex<Vec<(T, CancellationToken)>>);

impl<T> Default for ActiveList<T> {
    fn default() -> ActiveList<T> {
        ActiveList(Mutex::default())
    }
}

impl<T: Clone> ActiveList<T> {
    pub fn push(&self, value: T, until: &CancellationToken) {
        self.active().push((value, until.clone()));
    }

    pub fn values(&self) -> Vec<T> {
        self.active().iter().map(|(value, _)| value.clone()).collect()
    }

    pub fn count(&self) -> usize {
        self.active().len()
    }

    fn active(&self) -> MutexGuard<'_, Vec<(T, CancellationToken)>> {
        let mut entries = lock(&self.0);
        entries.retain(|(_, until)| !until.is_cancelled());
        entries
    }
}
