//! The application's port, which refuses connections while the relay is cut off.
//!
//! Invariants:
//! * the port stays bound while it refuses, so that no other process gets the application's requests and credentials.

use std::io;
use std::net::{Shutdown, SocketAddr};

use socket2::{Domain, Socket, Type};
use tokio::net::TcpListener;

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
