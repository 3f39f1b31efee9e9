//! The client's side of the handshake that opens or resumes a session and logs in, without I/O.

use std::time::Duration;

use bytes::Bytes;
use quorate_base::wire::{DecodeError, Reader, Writer};
use quorate_base::{SessionId, Zxid};
use quorate_proto::{ConnectRequest, ConnectResponse, ErrorCode, Request};
use quorate_security::sasl::Client as SaslClient;

use crate::connection::name_of;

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

    /// Returns the connect request. `None` omits the read-only byte.
    pub fn to_request(&self, read_only: Option<bool>) -> ConnectRequest {
        ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: Zxid(self.zxid),
            timeout_ms: i32::try_from(self.timeout.as_millis()).unwrap_or(i32::MAX),
            session: SessionId(self.id),
            password: Bytes::copy_from_slice(&self.password),
            read_only,
        }
    }

    /// Returns the bytes of [`Self::to_request`], with their length.
    pub fn request(&self, read_only: Option<bool>) -> Bytes {
        framed(&self.to_request(read_only).encode())
    }

    /// Returns the state after a connect response; `None` if the server has refused the session.
    pub fn after_response(self, response: Bytes) -> Result<Option<SessionState>, DecodeError> {
        let response = ConnectResponse::decode(&response)?;
        Ok(is_granted(&response).then(|| self.granted(&response)))
    }

    /// Returns the state after a response that grants the session.
    pub fn granted(self, response: &ConnectResponse) -> SessionState {
        let timeout = Duration::from_millis(response.timeout_ms.unsigned_abs().into());
        SessionState { id: response.session.0, password: response.password, timeout, ..self }
    }
}

/// The exchange that follows a connect request: the server's response, and then SASL if there is a user.
#[derive(Debug)]
pub struct Handshake {
    sasl: Option<SaslClient>,
    /// The response that has granted the session, during the login.
    response: Option<ConnectResponse>,
}

/// What the caller of a [`Handshake`] does next.
#[derive(Debug, PartialEq, Eq)]
pub enum HandshakeStep {
    /// Send this request with any xid, and pass its reply to the handshake.
    Send(Request),
    /// The session is open, and the user has logged in.
    Open(ConnectResponse),
    /// The session has expired, or cannot be opened.
    Refused(ConnectResponse),
    /// The server has granted the session, which extends it, but the user has not logged in.
    LoginFailed(ConnectResponse, LoginError),
}

/// Why a SASL login has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    #[error("wrong user or password")]
    WrongPassword,
    /// ZooKeeper also replies so to a wrong password, if it lets such clients stay.
    #[error("the server does not support SASL")]
    NoToken,
    #[error("the server replied with {}", name_of(*.0))]
    ErrorReply(i32),
    /// The server's token is invalid, or does not prove that it knows the password.
    #[error("{0}")]
    InvalidToken(&'static str),
}

impl Handshake {
    /// Begins after the caller has sent its connect request. Without `sasl`, the response ends the handshake.
    pub fn new(sasl: Option<SaslClient>) -> Handshake {
        Handshake { sasl, response: None }
    }

    /// Returns whether the server has granted the session, and the login has not ended.
    pub fn is_logging_in(&self) -> bool {
        self.response.is_some()
    }

    /// Handles the server's next frame, which comes without its length.
    pub fn on_frame(&mut self, frame: &[u8]) -> Result<HandshakeStep, DecodeError> {
        let (response, token) = match (self.response.take(), &mut self.sasl) {
            (Some(response), Some(sasl)) => {
                let own =
                    read_token(frame)?.and_then(|token| sasl.step(&token).map_err(LoginError::InvalidToken));
                (response, own)
            }
            (_, sasl) => {
                let response = ConnectResponse::decode(frame)?;
                if !is_granted(&response) {
                    return Ok(HandshakeStep::Refused(response));
                }
                // The client begins with an empty token, and each reply has the server's next one.
                (response, Ok(sasl.is_some().then(Vec::new)))
            }
        };

        Ok(match token {
            Ok(Some(token)) => {
                self.response = Some(response);
                HandshakeStep::Send(Request::Sasl { token: token.into() })
            }
            Ok(None) => HandshakeStep::Open(response),
            Err(error) => HandshakeStep::LoginFailed(response, error),
        })
    }
}

/// Returns whether a response grants the session. Clients test either field, so servers refuse with 0 in both.
fn is_granted(response: &ConnectResponse) -> bool {
    response.timeout_ms > 0 && !response.is_refusal()
}

/// Returns the token in the reply to a SASL request.
fn read_token(reply: &[u8]) -> Result<Result<Vec<u8>, LoginError>, DecodeError> {
    let mut reader = Reader::new(reply);
    reader.skip("xid and zxid", 12)?;
    let error = reader.i32("err")?;
    Ok(match ErrorCode::from_wire(error) {
        _ if error == 0 => reader.slice("token")?.map(<[u8]>::to_vec).ok_or(LoginError::NoToken),
        Some(ErrorCode::AuthFailed | ErrorCode::SessionClosedRequireSaslAuth) => {
            Err(LoginError::WrongPassword)
        }
        _ => Err(LoginError::ErrorReply(error)),
    })
}

/// Prepends the length to a payload.
pub fn framed(payload: &[u8]) -> Bytes {
    let mut frame = Writer::new();
    frame.i32(i32::try_from(payload.len()).expect("a request is far below 2 GiB")).raw(payload);
    frame.finish()
}

#[cfg(test)]
mod tests {
    use quorate_security::Secret;
    use quorate_security::sasl::SaslService;

    use super::*;

    const GRANTED: ConnectResponse =
        ConnectResponse { timeout_ms: 8_000, session: SessionId(7), password: [1; 16], read_only: None };

    fn with_login() -> Handshake {
        Handshake::new(Some(SaslClient::new(SaslService::Clients, "shop", Secret::new("secret"))))
    }

    fn respond(handshake: &mut Handshake, response: &ConnectResponse) -> HandshakeStep {
        let mut writer = Writer::new();
        response.encode(&mut writer);
        handshake.on_frame(&writer.bytes[4..]).unwrap()
    }

    fn reply(handshake: &mut Handshake, error: i32, token: Option<&str>) -> HandshakeStep {
        handshake
            .on_frame(&Writer::new().i32(1).i64(0).i32(error).buffer(token.map(str::as_bytes)).take())
            .unwrap()
    }

    #[test]
    fn sasl_begins_only_with_a_user_and_a_granted_session() {
        assert_eq!(respond(&mut Handshake::new(None), &GRANTED), HandshakeStep::Open(GRANTED));
        let refusal = ConnectResponse::refused(None);
        assert_eq!(respond(&mut with_login(), &refusal), HandshakeStep::Refused(refusal));
        assert_eq!(
            respond(&mut with_login(), &GRANTED),
            HandshakeStep::Send(Request::Sasl { token: Bytes::new() })
        );
    }

    #[test]
    fn failed_logins_have_distinct_errors() {
        let throttled = ErrorCode::ThrottledOp.as_wire();
        for (error, token, expected) in [
            (ErrorCode::AuthFailed.as_wire(), None, LoginError::WrongPassword),
            (ErrorCode::SessionClosedRequireSaslAuth.as_wire(), None, LoginError::WrongPassword),
            (throttled, None, LoginError::ErrorReply(throttled)),
            (0, None, LoginError::NoToken),
            (0, Some("rspauth=0"), LoginError::InvalidToken("the server does not know the password")),
        ] {
            let mut handshake = with_login();
            respond(&mut handshake, &GRANTED);
            assert!(matches!(reply(&mut handshake, 0, Some("nonce=\"a\"")), HandshakeStep::Send(_)));
            assert_eq!(reply(&mut handshake, error, token), HandshakeStep::LoginFailed(GRANTED, expected));
        }
    }
}
