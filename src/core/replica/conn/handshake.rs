//! The connect request of a connection, and the event loop's decision about its session.
//!
//! See also: that decision (`replica::sessions::client_sessions`).

use bytes::Bytes;

use super::{ConnectionCore, ConnectionPhase};
use crate::proto::{ConnectRequest, ConnectResponse, Op};
use crate::replica::event::{CloseMode, Event, NegotiatedSession};
use quorate_base::{Millis, SessionId};

impl ConnectionCore {
    pub(super) fn on_connect(&mut self, now: Millis, frame: Bytes) {
        match ConnectRequest::decode(frame) {
            Ok(request) => {
                self.warn_of_keeper_handshake(now, &request);
                if request.session == SessionId::NONE {
                    self.counts.on_request(Op::CreateSession.as_wire());
                }
                self.login.is_resumed = request.session != SessionId::NONE;
                self.state = ConnectionPhase::AwaitingSession(Vec::new());
                self.events.push(Event::ClientConnected(self.id, request));
            }
            Err(_) => self.state = ConnectionPhase::Closed(CloseMode::Immediate),
        }
    }

    pub(super) fn on_connected(&mut self, now: Millis, response: &ConnectResponse) {
        response.encode(&mut self.output.own);
        if response.is_refusal() {
            self.state = ConnectionPhase::Closed(CloseMode::Graceful);
            return;
        }

        let timeout = Millis(u64::try_from(response.timeout_ms).unwrap_or(0));
        let open = ConnectionPhase::Open(NegotiatedSession { session: response.session, timeout });
        let ConnectionPhase::AwaitingSession(frames) = std::mem::replace(&mut self.state, open) else {
            panic!("a session is granted only to a connection that has requested one");
        };

        self.login.granted = self.granted();
        self.touch_reported_at = now; // opening or resuming the session has counted as activity
        self.last_operation.op = Op::CreateSession.as_wire();
        self.last_operation.xid = 0;

        // These frames were already read from the socket, so all are handled, whatever `can_read` returns.
        let mut frames = frames.into_iter();
        while frames.len() > 0 {
            self.on_frames(now, &mut frames);
        }
    }
}
