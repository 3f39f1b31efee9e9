//! The application's port, which ignores or refuses connections while the relay is cut off.
//!
//! Invariants:
//! * the port stays bound while it refuses, so that no other process gets the application's requests and credentials.

use std::io;
use std::net::{Shutdown, SocketAddr};

use socket2::{Domain, Socket, Type};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tracing::{info, warn};

use quorate_relay::PortMode;

/// Length of the queue of connections that are not accepted yet.
const BACKLOG: i32 = 1_024;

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

/// Ignores or refuses connections until the port may accept them again. Without a socket filter it can only refuse.
pub async fn suspend(
    mut listener: TcpListener,
    port_mode: &mut watch::Receiver<PortMode>,
) -> io::Result<TcpListener> {
    let log_error = |error: &io::Error| info!(%error, "cannot attach a socket filter to the client port");
    let has_filter = *port_mode.borrow() == PortMode::Ignore
        && attach_syn_filter(&listener).inspect_err(log_error).is_ok();
    if has_filter {
        warn!("no member replies to new connections; ignoring those of the application");
        drop(port_mode.wait_for(|mode| *mode != PortMode::Ignore).await); // the sender outlives this function
    }

    if *port_mode.borrow() != PortMode::Accept {
        let port = ReservedPort::reserve(listener)?;
        warn!("no member accepts connections; refusing those of the application until one does");
        drop(port_mode.wait_for(|mode| *mode == PortMode::Accept).await);
        listener = port.listen()?;
    }

    // The filter goes last, so that no connection is accepted between ignoring and refusing.
    if has_filter {
        detach_syn_filter(&listener)?;
    }
    Ok(listener)
}

/// Makes the kernel drop each SYN, so that a client's connection stays pending. Connections that were accepted stay open.
#[cfg(target_os = "linux")]
fn attach_syn_filter(listener: &TcpListener) -> io::Result<()> {
    use socket2::{SockFilter, SockRef};

    // Classic BPF. The filter of a TCP socket sees a packet from its TCP header on, and returns how many bytes to keep.
    SockRef::from(listener).attach_filter(&[
        SockFilter::new(0x30, 0, 0, 13),       // ldb [13]: the flags
        SockFilter::new(0x45, 0, 1, 0x02),     // jset SYN, or else skip one
        SockFilter::new(0x06, 0, 0, 0),        // ret: drop
        SockFilter::new(0x06, 0, 0, u32::MAX), // ret: keep
    ])
}

#[cfg(target_os = "linux")]
fn detach_syn_filter(listener: &TcpListener) -> io::Result<()> {
    socket2::SockRef::from(listener).detach_filter()
}

#[cfg(not(target_os = "linux"))]
fn attach_syn_filter(_: &TcpListener) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(not(target_os = "linux"))]
fn detach_syn_filter(_: &TcpListener) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::net::Ipv4Addr;

    use tokio::io::AsyncReadExt as _;
    use tokio::net::TcpStream;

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
}
