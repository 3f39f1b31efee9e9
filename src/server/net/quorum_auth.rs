//! SASL between servers: authentication by password.
//!
//! Invariants:
//! * a server that requires SASL reads no packet of a peer that has not authenticated;
//! * the bytes of a peer that does not authenticate stay in the buffer, to be read as packets.
//!
//! See also: the tokens (`security::sasl`), TLS (`net::tls`).

use std::io;
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use super::stream::{AnyStream, read_up_to};
use crate::config::MemberSasl;
use quorate_base::wire::Writer;
use quorate_security::Secret;
use quorate_security::sasl::{Client, DigestMd5, Mechanism as _, SaslService, SaslStep};

/// The first field of each packet.
const MAGIC: i64 = 0xa0db_cafe_cafe_1234_u64.wrapping_neg().cast_signed();
/// Bytes of a packet before its token.
const HEAD_BYTES: usize = 16;
/// Maximum length of a token. Those of DIGEST-MD5 have a few hundred bytes.
const TOKEN_BYTES_MAX: usize = 64 << 10;
/// Timeout for the first bytes of a peer that need not authenticate: it may have nothing to send on the election port.
/// Where it must, the caller's timeout for the whole handshake applies.
const FIRST_BYTES_WAIT: Duration = Duration::from_secs(1);
/// ZooKeeper's limit for the rounds of an exchange.
const ROUNDS_MAX: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AuthStatus {
    InProgress = 0,
    Success = 1,
    Error = -1,
}

/// The settings for authentication between servers.
#[derive(Debug)]
pub struct QuorumAuth {
    /// The users that may connect.
    pub users: DigestMd5,
    /// User and password with which this server authenticates when it connects; `None` if it does not.
    pub login: Option<(String, Secret)>,
    pub is_required: bool,
    /// The JAAS file and its sections, for a reload; `None` if the passwords are from elsewhere.
    pub settings: Option<MemberSasl>,
}

impl QuorumAuth {
    /// Authenticates this server on an outgoing connection.
    pub async fn authenticate(&self, stream: &mut AnyStream) -> io::Result<()> {
        let Some((user, password)) = &self.login else { return Ok(()) };
        let (mut client, mut bytes) =
            (Client::new(SaslService::Quorum, user, password.clone()), BytesMut::new());

        // An empty token asks the peer for its challenge.
        send(stream, AuthStatus::InProgress, &[]).await?;

        for _ in 0..=ROUNDS_MAX {
            let (status, token) = receive(stream, &mut bytes).await?;
            let answer = match status {
                AuthStatus::Error => return Err(failed("the peer refused the password")),
                AuthStatus::InProgress | AuthStatus::Success => client.step(&token).map_err(failed)?,
            };

            // Success counts only if the peer has proved that it knows the password, too.
            match answer {
                None if status == AuthStatus::Success && bytes.is_empty() => return Ok(()),
                Some(token) if status == AuthStatus::InProgress => send(stream, status, &token).await?,
                Some(_) | None => return Err(failed("the peer sent an unexpected status")),
            }
        }
        Err(failed("the exchange has too many rounds"))
    }

    /// Authenticates the peer of an accepted connection. `bytes` is the read buffer; bytes after the last token stay in
    /// it.
    pub async fn admit(&self, stream: &mut AnyStream, bytes: &mut BytesMut) -> io::Result<()> {
        // A peer that authenticates begins with the magic number. Any other bytes stay in the buffer, as its first
        // packet.
        let limit = if self.is_required { Duration::MAX } else { FIRST_BYTES_WAIT };
        let authenticates = match timeout(limit, read_up_to(stream, bytes, 8)).await {
            Ok(read) => read.map(|()| (&bytes[..8]).get_i64() == MAGIC)?,
            Err(_) => false,
        };
        if !authenticates {
            return if self.is_required { Err(failed("the peer does not authenticate")) } else { Ok(()) };
        }

        let mut exchange = self.users.begin();
        for _ in 0..=ROUNDS_MAX {
            let (_, token) = receive(stream, bytes).await?;
            match exchange.step(&token) {
                SaslStep::Challenge(token) => send(stream, AuthStatus::InProgress, &token).await?,
                SaslStep::Done { token, .. } => {
                    return send(stream, AuthStatus::Success, &token.unwrap_or_default()).await;
                }
                SaslStep::Failed(reason) => {
                    send(stream, AuthStatus::Error, &[]).await?;
                    return Err(failed(reason));
                }
            }
        }
        Err(failed("the exchange has too many rounds"))
    }
}

fn failed(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, format!("SASL: {reason}"))
}

async fn send(stream: &mut AnyStream, status: AuthStatus, token: &[u8]) -> io::Result<()> {
    let mut packet = Writer::new();
    packet.i64(MAGIC).i32(status as i32).buffer(Some(token));
    stream.write_all(&packet.finish()).await?;
    stream.flush().await
}

async fn receive(stream: &mut AnyStream, bytes: &mut BytesMut) -> io::Result<(AuthStatus, Vec<u8>)> {
    read_exactly(stream, bytes, HEAD_BYTES).await?;
    let mut head = bytes.split_to(HEAD_BYTES);
    let (magic, status, length) = (head.get_i64(), head.get_i32(), head.get_i32());
    let length = usize::try_from(length).unwrap_or(0); // -1 for none

    let status = match status {
        0 => AuthStatus::InProgress,
        1 => AuthStatus::Success,
        -1 => AuthStatus::Error,
        _ => return Err(failed("invalid packet")),
    };
    if magic != MAGIC || length > TOKEN_BYTES_MAX {
        return Err(failed("invalid packet"));
    }

    read_exactly(stream, bytes, length).await?;
    Ok((status, bytes.split_to(length).to_vec()))
}

/// Reads until the buffer has `length` bytes, and none beyond: the peer's first packet may follow its last token at
/// once.
async fn read_exactly(stream: &mut AnyStream, bytes: &mut BytesMut, length: usize) -> io::Result<()> {
    while bytes.len() < length {
        let missing = (length - bytes.len()) as u64;
        if (&mut *stream).take(missing).read_buf(bytes).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::stream::tests::pairs;
    use quorate_security::sasl::Users;

    fn member(password: &str) -> QuorumAuth {
        let mut users = Users::default();
        users.add("zk", Secret::new("secret"));
        let login = (!password.is_empty()).then(|| ("zk".to_owned(), Secret::new(password)));
        QuorumAuth {
            users: DigestMd5::new(SaslService::Quorum, users),
            login,
            is_required: true,
            settings: None,
        }
    }

    #[tokio::test]
    async fn member_with_the_password_is_admitted_and_its_packets_follow() {
        for (mut one, mut other) in pairs().await {
            let calls = async {
                member("secret").authenticate(&mut one).await?;
                one.write_all(b"packet").await?;
                one.flush().await?;
                let mut answer = [0; 6];
                one.read_exact(&mut answer).await.map(|_| answer)
            };
            let mut bytes = BytesMut::new();
            let admits = async {
                member("").admit(&mut other, &mut bytes).await?;
                // At once, so that it may arrive together with the last token.
                other.write_all(b"answer").await?;
                other.flush().await?;
                read_up_to(&mut other, &mut bytes, 6).await
            };
            let (called, admitted) = tokio::join!(calls, admits);
            assert_eq!(&called.expect("the password is right"), b"answer");
            admitted.expect("the password is right");
            assert_eq!(bytes, "packet");
        }
    }

    #[tokio::test]
    async fn wrong_password_is_rejected_and_missing_one_only_if_required() {
        for (mut one, mut other) in pairs().await {
            let (caller, server) = (member("wrong"), member(""));
            let mut bytes = BytesMut::new();
            let (called, admitted) =
                tokio::join!(caller.authenticate(&mut one), server.admit(&mut other, &mut bytes));
            assert!(called.expect_err("the password is wrong").to_string().contains("refused the password"));
            assert!(admitted.expect_err("the password is wrong").to_string().contains("wrong password"));
        }
        for is_required in [false, true] {
            let [(mut one, mut other), _] = pairs().await;
            one.write_all(b"12345678").await.expect("the connection is open");
            let mut bytes = BytesMut::new();
            let admitted = QuorumAuth { is_required, ..member("") }.admit(&mut other, &mut bytes).await;
            assert_eq!((admitted.is_err(), &bytes[..]), (is_required, &b"12345678"[..]));
        }
    }

    #[tokio::test]
    async fn authenticating_peer_gets_a_longer_timeout() {
        for is_required in [false, true] {
            let [(_silent, mut other), _] = pairs().await;
            let (server, mut bytes) = (QuorumAuth { is_required, ..member("") }, BytesMut::new());
            let admitted = timeout(FIRST_BYTES_WAIT * 3 / 2, server.admit(&mut other, &mut bytes)).await;
            assert_eq!(admitted.is_err(), is_required, "{admitted:?}");
        }
    }
}
