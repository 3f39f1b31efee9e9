//! Remembers the results of reads that no watch covers, and on which no disruption depends.
//!
//! See also: the objects of ensembles (`cache`).

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::Instant;

/// Results by key, each of which is read again after `lifetime`.
pub(super) struct Memo<V> {
    lifetime: Duration,
    results: Mutex<BTreeMap<String, (Instant, V)>>,
}

impl<V: Clone> Memo<V> {
    pub(super) fn new(lifetime: Duration) -> Memo<V> {
        Memo { lifetime, results: Mutex::default() }
    }

    /// Returns the result that `memo` has for `key`, or else that of `read`.
    pub(super) async fn recall_or_read(
        memo: Option<&Memo<V>>,
        key: String,
        read: impl Future<Output = V>,
    ) -> V {
        let Some(memo) = memo else { return read.await };
        let is_recent = |at: &Instant| at.elapsed() < memo.lifetime;
        if let Some((_, known)) = memo.results().get(&key).filter(|(at, _)| is_recent(at)) {
            return known.clone();
        }

        let result = read.await;
        let mut results = memo.results();
        results.retain(|_, (at, _)| is_recent(at));
        results.insert(key, (Instant::now(), result.clone()));
        result
    }

    fn results(&self) -> MutexGuard<'_, BTreeMap<String, (Instant, V)>> {
        self.results.lock().expect("no read panics while it holds the lock")
    }
}
