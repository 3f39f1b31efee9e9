//! Connect request and response: the first frame in each direction.
//!
//! Invariants:
//! * the response has the read-only byte exactly if the request had it: old clients read a fixed size;
//! * a refusal has timeout 0, session 0 and a password of 16 zero bytes, since clients test different fields.
//!
//! See also: assigning sessions (`session`).

use bytes::Bytes;

use quorate_base::wire::{DecodeError, Reader, Writer};
use quorate_base::{SessionId, Zxid};

/// The first frame of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectRequest {
    /// 0 from clients of ZooKeeper. The reply has 0 for any value.
    pub protocol_version: i32,
    /// The highest zxid that the client has seen: a server that is behind closes the connection.
    pub last_zxid_seen: Zxid,
    /// The requested session timeout in ms. Any value is valid.
    pub timeout_ms: i32,
    /// The session to resume; `SessionId::NONE` for a new one.
    pub session: SessionId,
    /// Its password; empty for null.
    pub password: Bytes,
    /// Whether the client accepts a read-only server; `None` if the byte was not sent.
    pub read_only: Option<bool>,
}

/// The reply to a [`ConnectRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectResponse {
    /// The negotiated timeout in ms; 0 for a refusal.
    pub timeout_ms: i32,
    /// The session; `SessionId::NONE` for a refusal.
    pub session: SessionId,
    /// Its password; zeros for a refusal.
    pub password: [u8; 16],
    /// Whether this server is read-only; `None` omits the byte, as in the request.
    pub read_only: Option<bool>,
}

impl ConnectRequest {
    /// Returns the frame without its length.
    pub fn encode(&self) -> Bytes {
        let mut writer = Writer::new();
        writer.i32(self.protocol_version).i64(self.last_zxid_seen.0).i32(self.timeout_ms);
        writer.i64(self.session.0).buffer(Some(&self.password));
        if let Some(read_only) = self.read_only {
            writer.bool(read_only);
        }
        writer.finish()
    }

    pub fn decode(frame: Bytes) -> Result<ConnectRequest, DecodeError> {
        let mut reader = Reader::new(frame);
        Ok(ConnectRequest {
            protocol_version: reader.i32("protocolVersion")?,
            last_zxid_seen: Zxid(reader.i64("lastZxidSeen")?),
            timeout_ms: reader.i32("timeOut")?,
            session: SessionId(reader.i64("sessionId")?),
            password: reader.buffer("passwd")?.unwrap_or_default(),
            read_only: if reader.remaining() == 0 { None } else { Some(reader.bool("readOnly")?) },
        })
    }
}

impl ConnectResponse {
    /// Decodes the frame without its length.
    pub fn decode(frame: &[u8]) -> Result<ConnectResponse, DecodeError> {
        let mut reader = Reader::new(frame);
        reader.i32("protocolVersion")?;
        let (timeout_ms, session) = (reader.i32("timeOut")?, SessionId(reader.i64("sessionId")?));
        let password = reader.slice("passwd")?.unwrap_or_default();
        let len = i64::try_from(password.len()).unwrap_or(i64::MAX);
        let password =
            password.try_into().map_err(|_| DecodeError::Length { field: "passwd", len, max: 16 })?;
        let read_only = if reader.remaining() == 0 { None } else { Some(reader.bool("readOnly")?) };
        Ok(ConnectResponse { timeout_ms, session, password, read_only })
    }

    /// Creates a refusal. Clients cannot tell whether the session is unknown, expired or closing, or the password
    /// wrong.
    pub fn refused(read_only: Option<bool>) -> ConnectResponse {
        ConnectResponse { timeout_ms: 0, session: SessionId::NONE, password: [0; 16], read_only }
    }

    /// Returns whether the session is refused. The connection is closed after a refusal.
    pub fn is_refusal(&self) -> bool {
        self.session == SessionId::NONE
    }

    /// Appends the frame, including its length.
    pub fn encode(&self, writer: &mut Writer) {
        // The length is fixed: version, timeout, session and a password of 16 bytes, and the optional byte.
        writer.i32(if self.read_only.is_some() { 37 } else { 36 });
        writer.i32(0).i32(self.timeout_ms).i64(self.session.0).buffer(Some(&self.password));
        if let Some(read_only) = self.read_only {
            writer.bool(read_only);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hex(text: &str) -> Bytes {
        crate::response::tests::hex(text)
    }

    #[test]
    fn handshake_matches_captured_bytes() {
        let frame = hex("00000000 0000000000000000 00002710 0000000000000000 00000010
            00000000000000000000000000000000 00");
        assert_eq!(frame.len(), 0x2d);
        let request = ConnectRequest::decode(frame.clone()).expect("whole");
        assert_eq!(request.encode(), frame);
        assert_eq!(
            request,
            ConnectRequest {
                protocol_version: 0,
                last_zxid_seen: Zxid::ZERO,
                timeout_ms: 10_000,
                session: SessionId::NONE,
                password: Bytes::from_static(&[0; 16]),
                read_only: Some(false),
            }
        );
        let password = hex("4f2646af307bb246455fec4cf9d67a5d");
        let response = ConnectResponse {
            timeout_ms: 10_000,
            session: SessionId(0x0100_0022_edf3_0000),
            password: password[..].try_into().expect("16 bytes"),
            read_only: Some(false),
        };
        let mut writer = Writer::new();
        response.encode(&mut writer);
        assert_eq!(ConnectResponse::decode(&writer.bytes[4..]), Ok(response));
        assert_eq!(
            writer.finish(),
            hex("00000025 00000000 00002710 01000022edf30000 00000010 4f2646af307bb246455fec4cf9d67a5d 00")
        );
    }

    #[test]
    fn response_omits_the_read_only_byte_if_the_request_does() {
        let frame = hex("00000000 0000000000000000 00002710 0000000000000000 ffffffff");
        let request = ConnectRequest::decode(frame).expect("whole");
        assert_eq!((request.read_only, request.password.len()), (None, 0));
        let mut writer = Writer::new();
        ConnectResponse::refused(request.read_only).encode(&mut writer);
        assert_eq!(writer.bytes.len(), 40);
        assert!(writer.bytes[4..].iter().all(|byte| *byte == 0 || *byte == 16));
    }

    #[test]
    fn short_request_is_refused() {
        assert!(ConnectRequest::decode(Bytes::from_static(&[0; 20])).is_err());
    }
}
