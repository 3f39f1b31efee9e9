//! Accepts connections on any port, and limits those that have not identified themselves.
//!
//! Invariants:
//! * a lack of file descriptors causes no busy loop;
//! * idle clients cannot block a port: when the limit is reached, a new handshake cancels the oldest.
//!
//! See also: encrypting the connections (`tls`), the protocols above (`client`, `quorum`, `election`, `admin`).

use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::lock;

/// Pause after a failed accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Returns the next connection and its client's address, or `None` once `stop` is cancelled. An IPv4 address that is
/// mapped to IPv6 is returned as an IPv4 address. Errors are only logged.
pub async fn accept(
    listener: &TcpListener,
    stop: &CancellationToken,
    log_error: impl Fn(io::Error),
) -> Option<(TcpStream, SocketAddr)> {
    loop {
        match stop.run_until_cancelled(listener.accept()).await? {
            Ok((stream, from)) => {
                return Some((stream, SocketAddr::new(from.ip().to_canonical(), from.port())));
            }
            Err(error) => {
                log_error(error);
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// The handshakes in progress on a port, oldest first.
pub struct Handshakes {
    max: usize,
    pending: Mutex<Vec<CancellationToken>>,
}

impl Handshakes {
    /// Allows this number of handshakes at the same time.
    pub fn new(max: usize) -> Handshakes {
        Handshakes { max, pending: Mutex::default() }
    }

    /// Performs a handshake, and cancels the oldest if there are too many.
    pub async fn run<T>(&self, handshake: impl Future<Output = T>) -> io::Result<T> {
        let token = CancellationToken::new();
        let _guard = token.clone().drop_guard();

        // The guard cancels the token when this handshake ends, which frees its place.
        {
            let mut pending = self.pending();
            if pending.len() >= self.max {
                pending.remove(0).cancel();
            }
            pending.push(token.clone());
        }
        let done = token.run_until_cancelled(handshake).await;
        done.ok_or_else(|| {
            io::Error::other(format!("handshake cancelled: more than {} are pending", self.max))
        })
    }

    /// Returns the number of handshakes in progress.
    pub fn count(&self) -> usize {
        self.pending().len()
    }

    fn pending(&self) -> MutexGuard<'_, Vec<CancellationToken>> {
        let mut pending = lock(&self.pending);
        pending.retain(|handshake| !handshake.is_cancelled()); // a finished one has cancelled its token
        pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn oldest_handshake_is_evicted() {
        let handshakes = Handshakes::new(2);
        let idle = || handshakes.run(std::future::pending::<()>());
        let later = async {
            assert_eq!(handshakes.count(), 2);
            handshakes.run(async { "done" }).await
        };
        let (mut first, mut second) = (std::pin::pin!(idle()), std::pin::pin!(idle()));
        let last = tokio::select! {
            biased;
            _ = &mut first => panic!("there is room for two"),
            _ = &mut second => panic!("there is room for two"),
            last = later => last,
        };
        assert_eq!(last.expect("a new handshake is never refused"), "done");
        assert!(first.await.is_err(), "the oldest is cancelled");
        assert_eq!(handshakes.count(), 1, "the other one continues");
    }
}
