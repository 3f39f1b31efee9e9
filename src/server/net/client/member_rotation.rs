//! Finds a member of a guest's ensemble that replies, among some that hang or have no quorum.
//!
//! Invariants:
//! * one member is tried at a time, since a second connect request would move the session;
//! * a member that still answers `srvr` gets more time for a new session, which needs its disks;
//! * a search begins with the member that has ended the last one.
//!
//! See also: its users (`ensemble_proxy`, `startup::guest`).

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::config::GuestSettings;
use crate::net::dial::{self, human_duration};
use crate::net::resolver::Resolver;
use crate::net::stream::AnyStream;
use crate::net::tls::PortTls;
use quorate_base::Address;
use quorate_security::HandshakeFault;

/// Time limit of the first attempt. It doubles after each timeout, since on a slow network every member is late.
const ATTEMPT_LIMIT_MIN: Duration = Duration::from_secs(1);
const ATTEMPT_LIMIT_MAX: Duration = Duration::from_secs(8);

/// What a handshake asks of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Handshake {
    NewSession,
    /// A resume or a four-letter word, which waits for no disk.
    Other,
}

/// The client ports of the ensemble, and whose turn it is.
pub struct MemberRotation {
    addresses: Vec<Address>,
    /// `None` if those ports have no TLS.
    tls: Option<Arc<PortTls>>,
    resolver: Resolver,
    /// The index of the address with which a search begins.
    first: AtomicUsize,
}

impl MemberRotation {
    pub fn new(guest: &GuestSettings, tls: &Arc<PortTls>, resolver: &Resolver) -> MemberRotation {
        MemberRotation {
            addresses: guest.ensemble.clone(),
            tls: guest.has_tls.then(|| Arc::clone(tls)),
            resolver: resolver.clone(),
            first: AtomicUsize::new(0),
        }
    }

    /// Runs `handshake` on a connection to one member after the other, until it succeeds in time. The error has the
    /// last reason for each address.
    pub async fn find<T, F>(&self, kind: Handshake, handshake: impl Fn(AnyStream) -> F) -> Result<T, String>
    where
        F: Future<Output = Result<T, String>>,
    {
        let (count, mut index) = (self.addresses.len(), self.first.load(Relaxed));
        let (mut tried, mut reasons) = (Vec::new(), BTreeMap::new());
        let mut limit = ATTEMPT_LIMIT_MIN;

        // The search ends after a round without a timeout, and without a new server behind a name.
        let mut remaining = count;
        while remaining > 0 && limit <= ATTEMPT_LIMIT_MAX {
            let (deadline, tried_before) = (Instant::now() + limit, tried.len());
            match self.attempt(index, kind, &mut tried, limit, &handshake).await {
                Ok(found) => {
                    self.first.store(index, Relaxed);
                    return Ok(found);
                }
                Err(reason) => drop(reasons.insert(index, reason)),
            }

            let is_late = Instant::now() >= deadline;
            if is_late {
                limit *= 2;
            }
            remaining = if is_late || tried.len() > tried_before { count } else { remaining - 1 };
            index = (index + 1) % count;
        }
        Err(reasons.into_values().collect::<Vec<_>>().join("; "))
    }

    /// Tries one address, and adds the server that it reaches to `tried`. A name may stand for several servers, of which
    /// those in `tried` come last.
    async fn attempt<T, F>(
        &self,
        index: usize,
        kind: Handshake,
        tried: &mut Vec<SocketAddr>,
        limit: Duration,
        handshake: &impl Fn(AnyStream) -> F,
    ) -> Result<T, String>
    where
        F: Future<Output = Result<T, String>>,
    {
        let (address, deadline) = (&self.addresses[index], Instant::now() + limit);
        let stream = dial::connect(&self.resolver, std::slice::from_ref(address), tried, limit).await?;
        let server = stream.peer_addr().map_err(|error| format!("{address}: {error}"))?;
        if !tried.contains(&server) {
            tried.push(server);
        }

        let given_up = async {
            sleep(limit / 2).await;
            let is_alive = kind == Handshake::NewSession
                && timeout_at(deadline, self.is_alive(server)).await == Ok(true);

            // The member may be cut off, so a client that gives up meanwhile begins with the next one.
            self.first.store((index + 1) % self.addresses.len(), Relaxed);
            let extension = if is_alive { ATTEMPT_LIMIT_MAX } else { Duration::ZERO };
            sleep_until(deadline + extension).await;
            limit + extension
        };
        let opened = tokio::select! {
            opened = async { handshake(self.encrypt(stream).await?).await } => opened,
            waited = given_up => Err(format!("no reply for {}", human_duration(waited))),
        };
        opened.map_err(|reason| format!("{address}: {reason}"))
    }

    /// Returns whether a server replies to `srvr` on a second connection.
    async fn is_alive(&self, server: SocketAddr) -> bool {
        let Ok(stream) = TcpStream::connect(server).await else { return false };
        let Ok(mut stream) = self.encrypt(stream).await else { return false };
        stream.write_all(b"srvr").await.is_ok()
            && stream.flush().await.is_ok()
            && stream.read_u8().await.is_ok()
    }

    async fn encrypt(&self, stream: TcpStream) -> Result<AnyStream, String> {
        match &self.tls {
            Some(tls) => tls.encrypt(stream, &self.addresses).await.map_err(|error| match error.fault() {
                HandshakeFault::Other => {
                    format!("TLS: {error}: maxClientCnxns may be reached, or the port has no TLS")
                }
                HandshakeFault::Certificate | HandshakeFault::NotTls => format!("TLS: {error}"),
            }),
            None => Ok(Box::new(stream)),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;
    use crate::net::resolver::tests::{FakeDns, Reply};

    fn rotation(addresses: Vec<Address>, resolver: Resolver) -> MemberRotation {
        MemberRotation { addresses, tls: None, resolver, first: AtomicUsize::new(0) }
    }

    /// Starts a server that sends `reply` after `delay`, and closes the connection.
    async fn server(reply: &'static [u8], delay: Duration) -> Address {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                tokio::spawn(async move {
                    tokio::time::sleep(delay).await;
                    drop(stream.write_all(reply).await);
                });
            }
        });
        Address { host: "127.0.0.1".to_owned(), port }
    }

    async fn read_byte(mut stream: AnyStream) -> Result<u8, String> {
        stream.read_u8().await.map_err(|_| "closed".to_owned())
    }

    #[tokio::test]
    async fn hung_and_closing_members_are_skipped_and_not_tried_first_again() {
        let hangs = server(b"", Duration::from_secs(3_600)).await;
        let addresses = vec![hangs, server(b"", Duration::ZERO).await, server(b"3", Duration::ZERO).await];
        let members = rotation(addresses, Resolver::default());
        assert_eq!(members.find(Handshake::NewSession, read_byte).await, Ok(b'3'));
        assert_eq!(members.first.load(Relaxed), 2);
    }

    #[tokio::test]
    async fn slow_member_gets_more_time_in_the_next_attempt() {
        let slow = server(b"1", ATTEMPT_LIMIT_MIN + Duration::from_millis(200)).await;
        assert_eq!(
            rotation(vec![slow], Resolver::default()).find(Handshake::NewSession, read_byte).await,
            Ok(b'1')
        );
    }

    #[tokio::test]
    async fn member_that_answers_srvr_gets_the_request_only_once() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let slow = Address { host: "127.0.0.1".to_owned(), port: listener.local_addr().unwrap().port() };
        tokio::spawn(async move {
            let (mut request, _) = listener.accept().await.unwrap();
            let (mut probe, _) = listener.accept().await.unwrap();
            probe.write_all(b"Zookeeper version").await.unwrap();
            sleep(ATTEMPT_LIMIT_MIN).await;
            request.write_all(b"1").await.unwrap();
        });
        let members = rotation(vec![slow, server(b"2", Duration::ZERO).await], Resolver::default());
        assert_eq!(members.find(Handshake::NewSession, read_byte).await, Ok(b'1'));
    }

    #[tokio::test]
    async fn search_ends_if_every_member_closes() {
        let closes = server(b"", Duration::ZERO).await;
        let error =
            rotation(vec![closes.clone()], Resolver::default()).find(Handshake::NewSession, read_byte).await;
        assert_eq!(error, Err(format!("{closes}: closed")));
    }

    #[cfg(target_os = "linux")] // for the second address on loopback
    #[tokio::test]
    async fn other_server_behind_a_name_is_found_while_dns_is_down() {
        let port = server(b"", Duration::ZERO).await.port;
        let second = TcpListener::bind(("127.0.0.2", port)).await.unwrap();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = second.accept().await {
                drop(stream.write_all(b"2").await);
            }
        });

        let (dns, resolver) = FakeDns::start(Reply::At(&[1, 2]));
        let name = Address { host: "zk".to_owned(), port };
        resolver.lookup(&name).await;
        dns.set(Reply::Failure);
        assert_eq!(rotation(vec![name], resolver).find(Handshake::NewSession, read_byte).await, Ok(b'2'));
    }
}
