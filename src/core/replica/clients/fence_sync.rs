//! The sync that a server puts before a write which it expects a fence to refuse.
//!
//! Invariants:
//! * it is ordered like a client's sync, but gets no reply;
//! * its write follows it directly, and is blocked until it completes.

use std::sync::Arc;

use super::Clients;
use super::request_queue::{RequestState, RunnableRequest};
use crate::proto::Id;
use crate::replica::event::{ClientRequest, RequestKind};
use crate::replica::read::LocalRequest;
use quorate_base::ConnId;

impl Clients {
    /// Queues a write behind a sync of its own, and returns that sync if it can start at once.
    pub fn push_fenced(&mut self, conn: ConnId, write: ClientRequest) -> Option<RunnableRequest> {
        let (kind, identities) = (RequestKind::Sync(Some("/".to_owned())), Arc::clone(&write.identities));
        let start =
            self.push(conn, ClientRequest { xid: write.xid, bytes: 0, pending_bytes: 0, kind, identities });
        self.by_conn.get_mut(&conn)?.pending.back_mut()?.is_fence_sync = true;
        self.push(conn, write);
        start
    }

    /// Completes the oldest sync if it is a fence's, and returns its connection. Its write is replaced by the result of
    /// `refuse`, if there is one.
    pub fn complete_fence_sync(
        &mut self,
        refuse: impl FnOnce(&RequestKind, &[Id]) -> Option<LocalRequest>,
    ) -> Option<ConnId> {
        let client = self.by_conn.get_mut(self.syncs.front()?)?;
        let index =
            client.pending.iter().position(|request| matches!(request.state, RequestState::Syncing(..)))?;
        if !client.pending[index].is_fence_sync {
            return None;
        }
        client.pending.remove(index);
        client.syncing -= 1;

        // The leader's reply closes a connection whose session has moved.
        let write = &mut client.pending[index];
        if !client.is_superseded
            && let RequestState::Blocked(kind, identities) = &write.state
            && let Some(refusal) = refuse(kind, identities)
        {
            write.state = RequestState::Ready(refusal, Arc::clone(identities));
            client.blocked -= 1;
            client.reading += 1;
        }
        self.syncs.pop_front()
    }
}
