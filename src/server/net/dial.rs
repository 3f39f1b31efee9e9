//! Connects to another server at any of its addresses, within one deadline.
//!
//! Invariants:
//! * names are resolved at each attempt, and again while it is pending, so that a pod with a new address is found;
//! * an address that does not respond delays the next one by at most `ATTEMPT_DELAY`.
//!
//! See also: addresses while DNS is down (`resolver`), retries (`quorum`, `election`), the state of members (`peer_monitor`).

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::resolver::{Candidates, Resolver};
use super::stream::AnyStream;
use super::tls::PortTls;
use quorate_base::Address;

/// How long the next address waits for the previous one: the delay of RFC 8305 ("happy eyeballs").
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// Pause between two lookups of a name while a connection is pending. The old address of a pod drops packets, so that
/// an attempt there lasts until the deadline.
const RESOLVE_INTERVAL: Duration = Duration::from_millis(500);
/// How long the spare addresses of a name wait for its preferred ones.
const SPARE_DELAY: Duration = Duration::from_millis(100);
/// Timeout for the peer to close its side of a probe.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Connects to the first address that accepts. Among the addresses of a name, those in `avoided` come last. The error
/// has the reason for each address.
pub async fn connect(
    resolver: &Resolver,
    addresses: &[Address],
    avoided: &[SocketAddr],
    deadline: Duration,
) -> Result<TcpStream, String> {
    connect_reporting(resolver, (addresses, avoided), deadline, &CancellationToken::new()).await
}

/// Like [`connect`]. Cancels `resolved` once the first name is resolved, so that only TCP remains.
pub async fn connect_reporting(
    resolver: &Resolver,
    (addresses, avoided): (&[Address], &[SocketAddr]),
    deadline: Duration,
    resolved: &CancellationToken,
) -> Result<TcpStream, String> {
    let mut failures = Vec::new();
    let outcome = timeout(deadline, connect_any(resolver, addresses, avoided, resolved, &mut failures)).await;
    if let Ok(Some(stream)) = outcome {
        return Ok(stream);
    }

    if addresses.is_empty() {
        return Err("no known address".to_owned()); // no membership has one
    }

    // An address without an error of its own was still pending at the deadline.
    let timeout_error = format!("no reply for {}", human_duration(deadline));
    let reason = |address: &Address| {
        let failure = failures.iter().find(|(failed, _)| failed == address);
        let failure = failure.map(|(_, failure)| failure);
        let reason = match failure {
            Some(DialFailure::Lookup(reason)) => return format!("{address}: {reason}"),
            Some(DialFailure::Connect(reason)) => reason,
            None => &timeout_error,
        };
        match resolver.failure(&address.host) {
            Some(dns) => format!("{address}: name does not resolve ({}), and {reason}", dns.message),
            None => format!("{address}: {reason}"),
        }
    };
    Err(addresses.iter().map(reason).collect::<Vec<_>>().join("; "))
}

#[derive(Debug)]
enum DialFailure {
    /// The name has no address, not even a remembered one.
    Lookup(String),
    Connect(String),
}

/// When a connection authenticates by SASL, if that is configured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SaslTiming {
    /// Before anything else is sent.
    AtOnce,
    /// Later, by the caller.
    Later,
}

/// Connects to a server, with TLS and SASL if they are configured. The error says why this failed.
pub async fn connect_with(
    resolver: &Resolver,
    tls: &PortTls,
    addresses: &[Address],
    deadline: Duration,
    authenticate: SaslTiming,
) -> Result<AnyStream, String> {
    let started = Instant::now();
    let stream = connect(resolver, addresses, &[], deadline).await?;
    secure(stream, tls, addresses, (started, deadline), authenticate).await
}

/// Performs TLS and SASL on a new connection, if they are configured. They get what is left of the deadline.
pub async fn secure(
    stream: TcpStream,
    tls: &PortTls,
    addresses: &[Address],
    (started, deadline): (Instant, Duration),
    authenticate: SaslTiming,
) -> Result<AnyStream, String> {
    let secured = async {
        let mut stream = tls.dial(stream, addresses).await.map_err(|error| format!("TLS: {error}"))?;
        if let (SaslTiming::AtOnce, Some(sasl)) = (authenticate, tls.security().sasl) {
            sasl.authenticate(&mut stream).await.map_err(|error| error.to_string())?;
        }
        Ok(stream)
    };
    let secured = timeout(deadline.saturating_sub(started.elapsed()), secured).await;
    let secured =
        secured.unwrap_or_else(|_| Err(format!("no TLS handshake within {}", human_duration(deadline))));
    secured.map_err(|error| tls.explain(&error))
}

/// Ends the connection of a probe without a reset, which the peer might take for a failed handshake.
pub async fn close(mut stream: AnyStream) {
    let closed = async {
        stream.shutdown().await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    drop(timeout(CLOSE_TIMEOUT, closed).await);
}

/// Returns the first established connection, or `None` if every address has failed. Errors are added to `failures`,
/// which stays readable if the caller's timeout ends this function.
async fn connect_any(
    resolver: &Resolver,
    addresses: &[Address],
    avoided: &[SocketAddr],
    resolved: &CancellationToken,
    failures: &mut Vec<(Address, DialFailure)>,
) -> Option<TcpStream> {
    let mut attempts = JoinSet::new();
    let mut remaining = addresses.iter().cloned();
    loop {
        let next = remaining.next();
        let is_last = next.is_none();
        if let Some(address) = next {
            let (resolver, avoided, resolved) = (resolver.clone(), avoided.to_vec(), resolved.clone());
            attempts.spawn(async move {
                let lookup =
                    || async { resolve(&resolver, &address, &avoided).await.inspect(|_| resolved.cancel()) };
                let outcome = connect_to(lookup).await;
                (outcome, address)
            });
        }
        let head_start = if is_last { Duration::MAX } else { ATTEMPT_DELAY };

        // The next address is tried as soon as an attempt fails, or after the delay. Earlier attempts continue.
        match timeout(head_start, attempts.join_next()).await {
            Ok(Some(Ok((Ok(stream), _)))) => return Some(stream),
            Ok(Some(Ok((Err(why), address)))) => failures.push((address, why)),
            Ok(None) if is_last => return None,
            Ok(None | Some(Err(_))) | Err(_) => {}
        }
    }
}

/// Connects to one of the addresses that `resolve` returns, now or while attempts are pending. The error says why none
/// worked.
async fn connect_to<F>(resolve: impl Fn() -> F) -> Result<TcpStream, DialFailure>
where
    F: Future<Output = Result<Candidates, String>>,
{
    // A later lookup that fails or hangs must not affect the pending attempts.
    let resolve_later = || async {
        sleep(RESOLVE_INTERVAL).await;
        resolve().await.unwrap_or_default()
    };
    let mut found = resolve().await.map_err(DialFailure::Lookup)?;
    let mut lookup = pin!(resolve_later());
    let (mut attempts, mut pending) = (JoinSet::new(), BTreeSet::new());
    let mut last = String::new();

    loop {
        // All preferred addresses of the name are tried at once, and the first connection wins.
        let Candidates { preferred, spare } = std::mem::take(&mut found);
        let spare = spare.into_iter().map(|address| (address, Some(SPARE_DELAY)));
        let addresses = preferred.into_iter().map(|address| (address, None)).chain(spare);
        for (address, delay) in addresses.filter(|(address, _)| pending.insert(*address)) {
            attempts.spawn(async move {
                if let Some(delay) = delay {
                    sleep(delay).await;
                }
                let stream = TcpStream::connect(address).await;
                (address, stream.and_then(|stream| stream.set_nodelay(true).map(|()| stream)))
            });
        }

        let attempt = tokio::select! {
            attempt = attempts.join_next() => attempt,
            addresses = &mut lookup => {
                found = addresses;
                lookup.set(resolve_later());
                continue;
            }
        };
        match attempt {
            Some(Ok((_, Ok(stream)))) => return Ok(stream),
            Some(Ok((address, Err(error)))) => {
                // A new pod has its address before it listens, so the next lookup may try it again.
                pending.remove(&address);
                last = reason(&error);
            }
            Some(Err(error)) => last = error.to_string(),
            None => return Err(DialFailure::Connect(last)),
        }
    }
}

/// Returns the addresses of a name, with those in `avoided` as spare ones.
async fn resolve(
    resolver: &Resolver,
    address: &Address,
    avoided: &[SocketAddr],
) -> Result<Candidates, String> {
    let Candidates { preferred, spare } = resolver.resolve(address).await?;
    let (avoided, preferred): (Vec<_>, Vec<_>) = preferred.into_iter().partition(|at| avoided.contains(at));
    Ok(Candidates::new(preferred, [spare, avoided].concat()))
}

/// Formats a duration in a convenient unit: `4 s`, `250 ms`.
pub fn human_duration(span: Duration) -> String {
    match span.as_millis() {
        millis @ ..1_000 => format!("{millis} ms"),
        millis => format!("{} s", (millis + 500) / 1_000),
    }
}

/// Returns a short text for common connection errors, and the system's message for others.
pub fn reason(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        io::ErrorKind::ConnectionReset => "connection reset".to_owned(),
        io::ErrorKind::TimedOut => "no reply".to_owned(),
        io::ErrorKind::HostUnreachable => "no route to the host".to_owned(),
        io::ErrorKind::NetworkUnreachable => "the network is unreachable".to_owned(),
        _ => error.to_string(),
    }
}

/// Returns whether a host stands for every address of a machine, so that it cannot be dialed.
pub fn is_wildcard(host: &str) -> bool {
    matches!(host, "0.0.0.0" | "::" | "0:0:0:0:0:0:0:0")
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, OnceCell};

    use tokio::net::{TcpListener, TcpSocket};

    use super::*;
    use crate::net::resolver::tests::{FakeDns, Reply};

    const LONG: Duration = Duration::from_secs(60);
    /// A name with an empty label fails without a request to a resolver.
    const NAMELESS: &str = "no..name";

    fn at(host: &str, port: u16) -> Address {
        Address { host: host.to_owned(), port }
    }

    async fn listener() -> (TcpListener, Address) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        (listener, at("127.0.0.1", port))
    }

    /// Returns an address that does not respond, and the sockets that keep it so.
    async fn hanging_address() -> (SocketAddr, impl Sized) {
        // Nothing takes connections from its queue, which is full after the second.
        let backlog_full = TcpSocket::new_v4().unwrap();
        backlog_full.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let backlog_full = backlog_full.listen(1).unwrap();
        let hangs = at("127.0.0.1", backlog_full.local_addr().unwrap().port());
        let mut queued = Vec::new();
        while let Ok(stream) =
            connect(&Resolver::default(), std::slice::from_ref(&hangs), &[], Duration::from_millis(100)).await
        {
            queued.push(stream);
        }
        (backlog_full.local_addr().unwrap(), (backlog_full, queued))
    }

    #[tokio::test]
    async fn pending_dial_resolves_again_and_retries_the_new_address() {
        let (old, _sockets) = hanging_address().await;
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let new = socket.local_addr().unwrap();

        // As with a recreated pod: the name disappears, returns with an address that refuses, and then the server listens.
        let (lookups, socket, listener) = (Cell::new(0), Cell::new(Some(socket)), OnceCell::new());
        let resolve = || async {
            match lookups.replace(lookups.get() + 1) {
                0 => Ok(Candidates::new(vec![old], Vec::new())),
                1 => Err("name does not resolve".to_owned()),
                2 => Ok(Candidates::new(vec![new], Vec::new())),
                _ => {
                    listener.get_or_init(|| socket.take().unwrap().listen(1).unwrap());
                    Ok(Candidates::new(vec![new], Vec::new()))
                }
            }
        };
        let stream = timeout(LONG, connect_to(resolve)).await.unwrap().unwrap();
        assert_eq!(stream.peer_addr().unwrap(), new);
    }

    #[tokio::test]
    async fn failing_or_hanging_address_does_not_block_the_next() {
        let (listener, good) = listener().await;
        let (hangs, _sockets) = hanging_address().await;
        let hangs = at("127.0.0.1", hangs.port());
        let refuses = at("127.0.0.2", good.port);
        let addresses = [at(NAMELESS, 1), refuses, hangs, good];
        let stream = connect(&Resolver::default(), &addresses, &[], LONG).await.unwrap();
        assert_eq!(stream.peer_addr().unwrap(), listener.local_addr().unwrap());
    }

    #[tokio::test]
    async fn dial_uses_the_last_address_while_dns_fails_or_hangs() {
        let (listener, good) = listener().await;
        let (dns, resolver) = FakeDns::start(Reply::At(&[1]));
        let name = [at("zk1", good.port)];
        for reply in [Reply::At(&[1]), Reply::Failure, Reply::Hang] {
            dns.set(reply);
            connect(&resolver, &name, &[], LONG).await.unwrap();
        }

        drop(listener);
        dns.set(Reply::Failure);
        resolver.lookup(&name[0]).await;
        let error = connect(&resolver, &name, &[], LONG).await.unwrap_err();
        let reason = "name does not resolve (Temporary failure in name resolution), and connection refused";
        assert_eq!(error, format!("{}: {reason}", name[0]));
    }

    #[tokio::test]
    async fn dial_error_lists_each_address_with_its_reason() {
        let (_listener, at_good) = listener().await;
        let addresses = [at(NAMELESS, 1), at("127.0.0.2", at_good.port)];
        let error = connect(&Resolver::default(), &addresses, &[], LONG).await.unwrap_err();
        assert!(error.starts_with("no..name:1: name does not resolve ("), "{error}");
        assert!(error.ends_with(&format!("); 127.0.0.2:{}: connection refused", at_good.port)), "{error}");
        assert_eq!(connect(&Resolver::default(), &[], &[], LONG).await.unwrap_err(), "no known address");
    }
}
