//! The application's port, which ignores or refuses connections while the relay is cut off.
//!
//! Invariants:
//! * the port stays bound while it refuses, so that no other process gets the application's requests and credentials.

use std::io;
use std::net::{Shutdown, SocketAddr};

use socket2::{Domain, SockRef, Socket, Type};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tracing::{info, warn};

use quorate_relay::PortMode;

/// Length of the queue of connections that are not accepted yet.
const BACKLOG: i32 = 1_024;
/// The highest TTL of an IP packet. Clients send with 64 by default.
const TTL_MAX: u32 = 255;

/// A bound port that does not listen.
pub struct ReservedPort(Socket);

impl ReservedPort {
    /// Binds a port for the first time.
    pub fn bind(address: SocketAddr) -> io::Result<ReservedPort> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
        socket.set_reuse_address(true)?; // an earlier process may have left connections in TIME_WAIT
        socket.bind(&address.into())?;
        if address.port() != 0 {
            return Ok(ReservedPort(socket));
        }

        // Linux releases a port of its own choice once its socket stops listening, so the port is bound again by its number.
        ReservedPort::bind(std::net::TcpListener::from(socket).local_addr()?)
    }

    /// Stops listening. Connections that were accepted stay open.
    pub fn reserve(listener: TcpListener) -> io::Result<ReservedPort> {
        // The socket leaves the runtime, which would remember its shutdown for ever.
        let listener = listener.into_std()?;
        if !cfg!(target_os = "linux") {
            // Elsewhere only closing ends a listener. There SO_REUSEADDR lets no second socket bind the same address.
            let address = listener.local_addr()?;
            drop(listener);
            return ReservedPort::bind(address);
        }

        // Sockets that do not listen can share a port if both have SO_REUSEADDR, and either may then listen.
        let socket = Socket::from(listener);
        socket.set_reuse_address(false)?;
        socket.shutdown(Shutdown::Read)?;
        Ok(ReservedPort(socket))
    }

    pub fn listen(self) -> io::Result<TcpListener> {
        // Without SO_REUSEADDR, Linux would take the relay's own earlier connections for a conflict. Nothing may come between
        // these two calls: a process that binds and listens there gets the port, and this one fails.
        self.0.set_reuse_address(true)?;
        self.0.listen(BACKLOG)?;

        self.0.set_nonblocking(true)?;
        TcpListener::from_std(self.0.into())
    }
}

/// Ignores or refuses connections until the port may accept them again. Some systems can only refuse.
pub async fn suspend(
    mut listener: TcpListener,
    port_mode: &mut watch::Receiver<PortMode>,
) -> io::Result<TcpListener> {
    let log_error = |error: &io::Error| info!(%error, "the client port cannot ignore connections");
    let is_ignoring = *port_mode.borrow() == PortMode::Ignore
        && set_min_ttl(SockRef::from(&listener), TTL_MAX).inspect_err(log_error).is_ok();
    if is_ignoring {
        warn!("no member replies to new connections; ignoring those of the application");
        drop(port_mode.wait_for(|mode| *mode != PortMode::Ignore).await); // the sender outlives this function
    }

    if *port_mode.borrow() != PortMode::Accept {
        let port = ReservedPort::reserve(listener)?;
        warn!("no member accepts connections; refusing those of the application until one does");
        drop(port_mode.wait_for(|mode| *mode == PortMode::Accept).await);
        listener = port.listen()?;
    }

    // This comes last, so that no connection is accepted between ignoring and refusing.
    if is_ignoring {
        set_min_ttl(SockRef::from(&listener), 0)?;
    }
    Ok(listener)
}

/// Lets an accepted connection receive packets. If its handshake ended during [`suspend`], it has inherited the
/// listener's minimum TTL.
pub fn unmute(stream: &TcpStream) {
    drop(set_min_ttl(SockRef::from(stream), 0)); // where this fails, the listener had no minimum either
}

/// Makes the kernel drop the packets for `socket` whose TTL is below `ttl_min`. New connections to a listener then stay
/// pending, and those that were accepted stay open. A socket filter could do the same, but needs `CAP_NET_ADMIN`.
#[cfg(target_os = "linux")]
fn set_min_ttl(socket: SockRef<'_>, ttl_min: u32) -> io::Result<()> {
    let is_ipv4 = socket.domain()? == Domain::IPV4;

    // The application shares this network namespace, and so its default TTL.
    let default_ttl = if is_ipv4 { socket.ttl_v4()? } else { socket.unicast_hops_v6()? };
    if ttl_min > 0 && default_ttl >= ttl_min {
        return Err(io::Error::other(format!("the system's default TTL is {default_ttl}")));
    }
    if is_ipv4 { socket.set_min_ttl_v4(ttl_min) } else { socket.set_min_hopcount_v6(ttl_min) }
}

#[cfg(not(target_os = "linux"))]
fn set_min_ttl(_: SockRef<'_>, _: u32) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
    use std::pin::pin;
    use std::time::Duration;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::time::timeout;

    use super::*;

    fn can_bind(ip: Ipv4Addr, port: u16) -> bool {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.set_reuse_address(true).unwrap();
        socket.set_reuse_port(true).unwrap();
        socket.bind(&SocketAddr::from((ip, port)).into()).is_ok()
    }

    #[tokio::test]
    async fn reserved_port_refuses_connections_and_other_sockets_and_listens_again() {
        let mut listener = ReservedPort::bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap().listen().unwrap();
        let address = listener.local_addr().unwrap();
        let mut open = Vec::new();

        // The first round has no connection, which would keep the port bound by itself.
        for _ in 0..3 {
            let port = ReservedPort::reserve(listener).unwrap();
            let refusal = TcpStream::connect(address).await.unwrap_err();
            assert_eq!(refusal.kind(), io::ErrorKind::ConnectionRefused);
            assert!(
                !can_bind(Ipv4Addr::LOCALHOST, address.port())
                    && !can_bind(Ipv4Addr::UNSPECIFIED, address.port())
            );
            listener = port.listen().unwrap();

            // One connection stays open. The relay's end of another one closes first, and so is left in TIME_WAIT.
            open.push((TcpStream::connect(address).await.unwrap(), listener.accept().await.unwrap()));
            let mut client = TcpStream::connect(address).await.unwrap();
            drop(listener.accept().await.unwrap());
            assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
        }
    }

    #[tokio::test]
    async fn ignored_connection_stays_pending_until_the_port_accepts() {
        for ip in [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()] {
            let port = match ReservedPort::bind((ip, 0).into()) {
                Err(_) if ip.is_ipv6() => continue, // a machine without IPv6
                port => port.unwrap(),
            };
            let listener = port.listen().unwrap();
            let address = listener.local_addr().unwrap();
            let mut open = TcpStream::connect(address).await.unwrap();
            let (mut accepted, _) = listener.accept().await.unwrap();

            let (sender, mut port_mode) = watch::channel(PortMode::Ignore);
            let mut suspended = pin!(suspend(listener, &mut port_mode));
            assert!(timeout(Duration::ZERO, &mut suspended).await.is_err());
            let mut pending = pin!(TcpStream::connect(address));
            assert!(timeout(Duration::from_millis(100), &mut pending).await.is_err(), "{ip} replies");
            open.write_u8(7).await.unwrap();
            assert_eq!(accepted.read_u8().await.unwrap(), 7);

            sender.send_replace(PortMode::Accept);
            let _listener = suspended.await.unwrap();
            pending.await.unwrap();
        }
    }

    #[tokio::test]
    async fn unmute_clears_an_inherited_min_ttl() {
        let listener = ReservedPort::bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap().listen().unwrap();
        set_min_ttl(SockRef::from(&listener), TTL_MAX).unwrap();

        // Only the handshake gets through, like one that was under way.
        let client = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        client.set_ttl_v4(TTL_MAX).unwrap();
        client.connect(&listener.local_addr().unwrap().into()).unwrap();
        let (mut accepted, _) = listener.accept().await.unwrap();
        client.set_ttl_v4(64).unwrap();
        client.send(&[7]).unwrap();

        assert!(timeout(Duration::from_millis(50), accepted.read_u8()).await.is_err());
        unmute(&accepted);
        assert_eq!(accepted.read_u8().await.unwrap(), 7);
    }

    #[tokio::test]
    async fn port_refuses_if_the_default_ttl_would_pass() {
        let listener = ReservedPort::bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap().listen().unwrap();
        let address = listener.local_addr().unwrap();
        listener.set_ttl(TTL_MAX).unwrap();

        let (_sender, mut port_mode) = watch::channel(PortMode::Ignore);
        let mut suspended = pin!(suspend(listener, &mut port_mode));
        assert!(timeout(Duration::ZERO, &mut suspended).await.is_err());
        assert_eq!(TcpStream::connect(address).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
    }
}
