//! Looks up the nodes of writes in the connection's task, which saves work in the event loop.
//!
//! Invariants:
//! * a location is only a hint: the event loop sees every later change.
//!
//! See also: preparing txns (`replica::prepare`).

use std::sync::atomic::Ordering::Relaxed;

use super::ConnectionCore;
use crate::proto::Request;
use crate::replica::event::{Event, RequestKind};
use crate::tree::{HINTS_MAX, Hints, PrefetchDepth, digest};

impl ConnectionCore {
    /// Looks up the nodes of queued `setData` requests, if this server prepares their txns.
    pub(super) fn prefetch_nodes(&mut self) {
        if !self.service.is_leading.load(Relaxed) {
            return;
        }

        let requests = self.events.iter_mut().filter_map(|event| match event {
            Event::Requests(_, requests) => Some(requests),
            _ => None,
        });

        // Only `setData`: the event loop finds the parents of creates in the outstanding changes as fast.
        let mut sets: Vec<_> = requests
            .flatten()
            .filter_map(|request| match &mut request.kind {
                RequestKind::Write {
                    request: Request::SetData { path, data, .. },
                    seen: lookup @ None,
                    ..
                } => Some((path.as_deref()?, data.as_deref(), lookup)),
                RequestKind::Write { .. }
                | RequestKind::MalformedMulti { .. }
                | RequestKind::Sync(_)
                | RequestKind::Local(_) => None,
            })
            .collect();

        // The read lock is released between batches, so that the event loop can apply txns.
        for batch in sets.chunks_mut(HINTS_MAX) {
            self.service.tree.read(|tree| {
                let hints =
                    Hints::new(tree, PrefetchDepth::Position, batch.iter().map(|(path, _, _)| Some(*path)));
                for (at, (path, data, lookup)) in batch.iter_mut().enumerate() {
                    **lookup = hints.at(at).and_then(|hint| hint.locate(path, digest::prefix(path, *data)));
                }
            });
        }
    }
}
