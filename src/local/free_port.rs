//! A port on loopback that stays free for a server, also between two of its starts.

use std::io;
use std::net::Ipv4Addr;

use tokio::net::TcpSocket;

/// A reserved port.
#[derive(Debug)]
pub struct FreePort {
    pub number: u16,
    /// On Linux, a bound socket that does not listen keeps the kernel from choosing its port for others, but lets a server
    /// bind it by its number.
    _socket: Option<TcpSocket>,
}

impl FreePort {
    /// Lets the kernel choose a port.
    pub fn reserve() -> io::Result<FreePort> {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
        Ok(FreePort {
            number: socket.local_addr()?.port(),
            _socket: cfg!(target_os = "linux").then_some(socket),
        })
    }
}
