//! Finds out whether the port without TLS is open on a server before 0.6, which does not report its listeners.

use std::io::ErrorKind;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::observe::member_report::PlainPort;

/// Time limit of a probe. It delays each observation where a network policy drops the packets.
const LIMIT: Duration = Duration::from_millis(500);
/// Beginnings of the replies to `srvr`: of a server that serves, of one that does not, and if the word is not enabled.
const REPLIES: [&str; 3] = ["Zookeeper version", "This ZooKeeper instance", "srvr is not executed"];

/// Returns the state of the port at `address`; `None` without a clear answer. A connection alone is none, since the proxy of a
/// mesh accepts it for a closed port, too.
pub(super) async fn probe(address: &str) -> Option<PlainPort> {
    let exchange = async {
        let mut stream = match TcpStream::connect(address).await {
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => return Some(PlainPort::Closed),
            stream => stream.ok()?,
        };
        stream.write_all(b"srvr").await.ok()?;
        let mut reply = Vec::new();
        stream.take(4096).read_to_end(&mut reply).await.ok()?;
        REPLIES.iter().any(|start| reply.starts_with(start.as_bytes())).then_some(PlainPort::Open)
    };
    tokio::time::timeout(LIMIT, exchange).await.ok()?
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    /// Probes a port that reads the word, sends `reply`, and closes the connection.
    async fn probe_reply(reply: &str) -> Option<PlainPort> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.read_exact(&mut [0; 4]).await.unwrap();
            stream.write_all(reply.as_bytes()).await.unwrap();
        };
        tokio::join!(probe(&address), server).0
    }

    #[tokio::test]
    async fn only_a_reply_to_srvr_or_a_refusal_is_a_clear_answer() {
        for reply in
            ["Zookeeper version: 3.9\n", "srvr is not executed because it is not in the whitelist.\n"]
        {
            assert_eq!(probe_reply(reply).await, Some(PlainPort::Open), "{reply}");
        }
        for reply_of_proxy in ["", "HTTP/1.1 400 Bad Request\r\n"] {
            assert_eq!(probe_reply(reply_of_proxy).await, None, "{reply_of_proxy}");
        }

        let closed = TcpSocket::new_v4().unwrap();
        closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        assert_eq!(probe(&closed.local_addr().unwrap().to_string()).await, Some(PlainPort::Closed));
    }
}
