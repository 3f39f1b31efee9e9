//! Clients that have seen later txns than this server.
//!
//! A member closes such a connection and logs both zxids, as in ZooKeeper, and the client tries another server. The
//! client of a guest has no other server. It may come from the ensemble, which is a little ahead of the guest, so it
//! waits.
//!
//! Invariants:
//! * no client waits longer than [`WAIT`].
//!
//! See also: opening and resuming sessions (`client_requests`).

use tracing::info;

use super::event::{CloseMode, ConnectionMessage};
use super::machine::Replica;
use crate::proto::ConnectRequest;
use crate::tree::Tree;
use quorate_base::{ConnId, Millis, Now};
use quorate_zab::Standing;

/// How long a client waits for its txns. A guest that is in sync lags by a fraction of this.
const WAIT: Millis = Millis(1_000);

/// A client that waits for the txns that it has seen.
#[derive(Debug)]
pub(super) struct ClientAhead {
    pub(super) conn: ConnId,
    request: ConnectRequest,
    deadline: Millis,
}

impl Replica {
    /// Handles a connect request. On a guest, a client that is ahead waits.
    pub(super) fn on_client_up(&mut self, now: Now, conn: ConnId, request: &ConnectRequest) {
        if self.settings.zab.standing == Standing::Guest
            && self.is_behind_client(request)
            && self.may_serve(request)
        {
            self.clients_ahead.push(ClientAhead {
                conn,
                request: request.clone(),
                deadline: now.mono + WAIT,
            });
        } else {
            self.admit(now, conn, request);
        }
    }

    /// Returns whether a client has seen txns that this server lacks.
    pub(super) fn is_behind_client(&self, request: &ConnectRequest) -> bool {
        request.last_zxid_seen > self.service.tree.read(Tree::last_processed)
    }

    /// Closes the connection of a client that has seen txns that this server lacks. Another server may have them. If
    /// none has, every server refuses the client, and the log line is the only sign that the ensemble has lost data.
    pub(super) fn refuse_client_ahead(&mut self, now: Now, conn: ConnId, request: &ConnectRequest) {
        if let Some(suppressed) = self.service.rejections.record(now.mono) {
            let (last_seen, last) = (request.last_zxid_seen, self.service.tree.read(Tree::last_processed));
            info!(%conn, seen = %last_seen, %last, suppressed, "closing client connection: the client has seen a newer zxid than this server");
        }
        self.send_to_client(conn, ConnectionMessage::Close(CloseMode::Immediate));
    }

    /// Admits the clients whose txns have arrived, and closes the connections of those that waited too long.
    pub(super) fn admit_waiting_clients(&mut self, now: Now) {
        let waiting = std::mem::take(&mut self.clients_ahead);
        for client in waiting {
            if self.is_behind_client(&client.request) && now.mono < client.deadline {
                self.clients_ahead.push(client);
            } else {
                self.admit(now, client.conn, &client.request);
            }
        }
    }
}
