//! The client's side of the handshake that opens or resumes a session, without I/O.

use std::time::Duration;

use bytes::Bytes;
use quorate_base::wire::{DecodeError, Reader, Writer};

/// The values with which a client opens a session, or resumes it on another connection.
#[derive(Clone, Copy, Debug)]
pub struct SessionState {
    /// 0 for a session that is not yet open.
    id: i64,
    password: [u8; 16],
    /// The requested timeout; once the session is open, the granted one.
    pub timeout: Duration,
    /// The highest zxid of all replies.
    pub zxid: i64,
}

impl SessionState {
    /// Returns the state that requests a new session.
    pub fn new(timeout: Duration) -> SessionState {
        SessionState { id: 0, password: [0; 16], timeout, zxid: 0 }
    }

    /// Returns the state that resumes the session of another client.
    pub fn existing(id: i64, password: [u8; 16], timeout: Duration) -> SessionState {
        SessionState { id, password, timeout, zxid: 0 }
    }

    /// Returns the connect request, with its length. `None` omits the read-only byte.
    pub fn request(&self, read_only: Option<bool>) -> Bytes {
        // Protocol version, last zxid, timeout, session id, password.
        let timeout_ms = i32::try_from(self.timeout.as_millis()).unwrap_or(i32::MAX);
        let mut request = Writer::new();
        request.i32(0).i64(self.zxid).i32(timeout_ms).i64(self.id).buffer(Some(&self.password));
        if let Some(read_only) = read_only {
            request.bool(read_only);
        }
        framed(&request.finish())
    }

    /// Returns the state after a connect response; `None` if the server has refused the session.
    pub fn after_response(self, response: Bytes) -> Result<Option<SessionState>, DecodeError> {
        let mut response = Reader::new(response);
        response.i32("protocolVersion")?;

        // A server reports an expired session by a timeout of 0.
        let granted_ms = response.i32("timeOut")?;
        if granted_ms <= 0 {
            return Ok(None);
        }
        let timeout = Duration::from_millis(granted_ms.unsigned_abs().into());
        let id = response.i64("sessionId")?;
        let password = response.buffer("passwd")?.unwrap_or_default()[..].try_into().unwrap_or_default();
        Ok(Some(SessionState { id, password, timeout, ..self }))
    }
}

/// Prepends the length to a payload.
pub fn framed(payload: &[u8]) -> Bytes {
    let mut frame = Writer::new();
    frame.i32(i32::try_from(payload.len()).expect("a request is far below 2 GiB")).raw(payload);
    frame.finish()
}
