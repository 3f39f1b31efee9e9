//! Four-letter words: requests without a session, whose reply ends with the connection. The caller sets the timeout.

use std::io;

use quorate_api::http::Stream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, ToSocketAddrs};

/// The first byte of the reply of a TLS port to plain bytes, if it sends one.
pub const TLS_ALERT: u8 = 0x15;
/// Maximum size of a reply to [`ask`], far above that of `mntr`.
pub(crate) const REPLY_BYTES_MAX: usize = 1 << 20;
/// The reply of a server without a leader.
pub const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests";

/// Sends a request, and reads up to `bytes_max` bytes into `reply`, until the server closes the connection.
///
/// The reply may be complete despite an error: a server that closes before it has read everything resets the connection.
pub async fn send(
    mut stream: impl Stream,
    request: &[u8],
    bytes_max: usize,
    reply: &mut Vec<u8>,
) -> io::Result<()> {
    let written = stream.write_all(request).await;
    stream.take(bytes_max as u64).read_to_end(reply).await.and(written)
}

/// Returns the reply of a port without TLS to a word.
pub async fn ask(server: impl ToSocketAddrs, word: &str) -> io::Result<String> {
    let (stream, mut reply) = (TcpStream::connect(server).await?, Vec::new());
    match send(stream, word.as_bytes(), REPLY_BYTES_MAX, &mut reply).await {
        Err(error) if reply.is_empty() => Err(error),
        _ => Ok(String::from_utf8_lossy(&reply).into_owned()),
    }
}

/// Returns the mode in a reply to `srvr`, such as `leader`; `None` unless the server serves.
pub fn mode_in(reply: &str) -> Option<&str> {
    reply.lines().find_map(|line| line.strip_prefix("Mode: "))
}
