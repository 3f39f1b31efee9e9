//! Binds sockets to the addresses of a host name, and listens on them.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};

use nix::errno::Errno;
use tokio::net::{TcpListener, TcpSocket, lookup_host};

use super::scope;
use quorate_base::Address;

/// Default backlog of a listener: Linux's usual maximum. With ZooKeeper's 50, thousands of clients that reconnect after
/// an election lose packets, and wait for a second or more.
const BACKLOG: u32 = 4_096;
/// Every address of this machine, of both families.
pub(super) const UNSPECIFIED: &str = "::";

/// Socket options of a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ListenOptions {
    /// Maximum number of connections that wait to be accepted.
    pub backlog: u32,
    /// Whether the kernel probes idle connections.
    pub keep_alive: bool,
}

impl Default for ListenOptions {
    fn default() -> ListenOptions {
        ListenOptions { backlog: BACKLOG, keep_alive: false }
    }
}

/// Binds the addresses of a host name, and listens on them.
pub(super) async fn listen(at: &Address, options: ListenOptions) -> io::Result<Vec<TcpListener>> {
    start_listening(bind(at, options).await?, options)
}

pub(super) fn start_listening(
    sockets: Vec<TcpSocket>,
    options: ListenOptions,
) -> io::Result<Vec<TcpListener>> {
    let listen = |socket: TcpSocket| {
        // Set only now, because bound sockets with this option would share the address. Accepted connections inherit
        // it, so that a restarted server can bind the port while they are in TIME_WAIT.
        socket.set_reuseaddr(true)?;
        socket.listen(options.backlog)
    };
    sockets.into_iter().map(listen).collect()
}

/// Binds the addresses of a host name, IPv4 first.
pub(super) async fn bind(at: &Address, options: ListenOptions) -> io::Result<Vec<TcpSocket>> {
    // With port 0 the system chooses a port for one address, which may be in use on another.
    let sockets_max = if at.host == UNSPECIFIED || at.port == 0 { 1 } else { usize::MAX };
    bind_all(&addresses_of(at).await?, sockets_max, options)
}

/// Binds the addresses, up to `sockets_max`. Skips addresses that this machine does not have, unless it has none of
/// them.
fn bind_all(
    addresses: &[SocketAddr],
    sockets_max: usize,
    options: ListenOptions,
) -> io::Result<Vec<TcpSocket>> {
    let mut sockets = Vec::new();
    let mut missing = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    for address in addresses {
        if sockets.len() == sockets_max {
            break;
        }
        match bind_one(*address, options) {
            Ok(socket) => sockets.push(socket),
            Err(error) if is_missing(&error) => missing = error,
            Err(error) => return Err(error),
        }
    }
    if sockets.is_empty() { Err(missing) } else { Ok(sockets) }
}

fn bind_one(address: SocketAddr, options: ListenOptions) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // Accepted sockets inherit this on Linux.
    socket.set_keepalive(options.keep_alive)?;
    // The first attempt is without SO_REUSEADDR: sockets with it could share the address until one of them listens, and
    // a second server could start while this one loads its data. The second attempt succeeds despite the closed
    // connections of an earlier process.
    if socket.bind(address).is_err() {
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
    }
    Ok(socket)
}

/// Returns whether this machine lacks an address, or its whole family.
fn is_missing(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::AddrNotAvailable
        || error.raw_os_error() == Some(Errno::EAFNOSUPPORT as i32)
}

/// Returns every address of a host, IPv4 first, as Java does.
async fn addresses_of(at: &Address) -> io::Result<Vec<SocketAddr>> {
    if at.host == UNSPECIFIED {
        // An IPv6 socket accepts IPv4, too. The IPv4 address is for machines without IPv6.
        let any = [IpAddr::from(Ipv6Addr::UNSPECIFIED), IpAddr::from(Ipv4Addr::UNSPECIFIED)];
        return Ok(any.map(|address| SocketAddr::new(address, at.port)).to_vec());
    }

    // An IPv6 address with a scope, such as `fe80::1%eth0`.
    if let Some((address, scope)) = at.host.split_once('%')
        && let Ok(address) = address.parse()
    {
        return Ok(vec![SocketAddrV6::new(address, at.port, 0, scope::scope_of(scope)?).into()]);
    }

    let mut addresses: Vec<SocketAddr> = lookup_host((at.host.as_str(), at.port)).await?.collect();
    addresses.sort_by_key(SocketAddr::is_ipv6);
    addresses.dedup();
    Ok(addresses)
}

/// Returns the addresses of open listeners, for the log: a configured name may resolve to unexpected ones, and with
/// port 0 the system chooses the port.
pub(super) fn bound(listeners: &[TcpListener]) -> String {
    let addresses = listeners.iter().filter_map(|listener| listener.local_addr().ok());
    addresses.map(|address| address.to_string()).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The addresses of sockets, or the kind of the error.
    fn socket_addresses(bound: io::Result<Vec<TcpSocket>>) -> Result<Vec<SocketAddr>, io::ErrorKind> {
        let address = |socket: &TcpSocket| socket.local_addr().expect("it is bound");
        bound.map(|listeners| listeners.iter().map(address).collect()).map_err(|error| error.kind())
    }

    #[tokio::test]
    async fn every_address_of_a_name_is_listened_on() {
        let free = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let port = free.local_addr().expect("it is bound").port();
        drop(free);
        // The last is for documents: no machine has it.
        let [one, two, none] = ["127.0.0.1", "127.0.0.2", "192.0.2.1"]
            .map(|address| SocketAddr::new(address.parse().expect("an address"), port));
        let every = ListenOptions::default();
        assert_eq!(socket_addresses(bind_all(&[one, none, two], 3, every)), Ok(vec![one, two]));
        let sockets = bind_all(&[one, two], 2, every).expect("they are free");
        let shown =
            start_listening(sockets, every).map(|listeners| bound(&listeners)).expect("they are bound");
        assert_eq!(shown, format!("127.0.0.1:{port},127.0.0.2:{port}"), "the log names what is open");
        assert_eq!(socket_addresses(bind_all(&[none, one, two], 1, every)), Ok(vec![one]));
        assert_eq!(socket_addresses(bind_all(&[none], 1, every)), Err(io::ErrorKind::AddrNotAvailable));
        let _other = std::net::TcpListener::bind(two).expect("it is free again");
        assert_eq!(
            socket_addresses(bind_all(&[one, two], 2, every)),
            Err(io::ErrorKind::AddrInUse),
            "one address in use is an error"
        );
    }

    #[tokio::test]
    async fn bound_port_refuses_connections_and_other_binds_until_it_listens() {
        let options = ListenOptions::default();
        let at = SocketAddr::new(IpAddr::from(Ipv4Addr::LOCALHOST), 0);
        let sockets = bind_all(&[at], 1, options).expect("a free port");
        let at = sockets[0].local_addr().expect("it is bound");
        let kind = |error: io::Error| error.kind();
        assert_eq!(std::net::TcpListener::bind(at).map_err(kind).err(), Some(io::ErrorKind::AddrInUse));
        assert_eq!(
            std::net::TcpStream::connect(at).map_err(kind).err(),
            Some(io::ErrorKind::ConnectionRefused)
        );
        let _listeners = start_listening(sockets, options).expect("the port is bound");
        std::net::TcpStream::connect(at).expect("it is open");
    }

    #[tokio::test]
    async fn address_may_name_its_interface() {
        let addresses = async |host: &str| addresses_of(&Address { host: host.to_owned(), port: 7 }).await;
        let scope = async |host: &str| match addresses(host).await.expect(host)[..] {
            [SocketAddr::V6(address)] => address.scope_id(),
            ref other => panic!("{other:?}"),
        };
        assert_eq!([scope("fe80::1%3").await, scope("::1").await], [3, 0]);
        let error = addresses("fe80::1%none").await.expect_err("there is no such interface");
        assert_eq!(error.to_string(), "no interface \"none\" has an IPv6 address");
        let table = "00000000000000000000000000000001 01 80 10 80       lo\n\
                     fe800000000000000000000000000001 0c 40 20 80     eth0\n";
        assert_eq!(
            ["lo", "eth0", "eth"].map(|name| scope::number_of(name, table)),
            [Some(1), Some(12), None]
        );
    }
}
