//! Ends a connection without losing its last bytes: the replies to a client, or the one to a four-letter word.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use crate::net::client::four_letter::{self, FourLetterWord};
use crate::net::client::port::ConnectionGuard;
use crate::net::stream::{AnyStream, read_up_to};
use quorate_base::Millis;

/// Timeout of a graceful close.
const LINGER_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of bytes that a graceful close reads and discards.
const LINGER_BYTES_MAX: usize = 64 << 10;

pub(super) async fn delayed_close(stream: AnyStream, delay: Millis) {
    sleep(delay.as_duration()).await;
    lingering_close(stream, &[]).await;
}

/// Waits for the argument of a four-letter word, if it has one, sends the reply and closes the connection.
pub(super) async fn answer_word(
    word: FourLetterWord,
    mut stream: AnyStream,
    mut bytes: BytesMut,
    admitted: ConnectionGuard,
) {
    let clients = Arc::clone(&admitted.clients);
    let abort = admitted.entry.abort.clone();

    clients.server.stats.packets_received.add(1);
    clients.server.stats.bytes_received.add(4);
    admitted.entry.received.fetch_add(1, Relaxed);
    admitted.entry.connection_stats.on_word();

    // Only `stmk` has an argument.
    let length = 4 + word.argument_bytes(&clients.server.four_letter);
    let read = tokio::select! {
        () = abort.cancelled() => return,
        read = timeout(LINGER_TIMEOUT, read_up_to(&mut stream, &mut bytes, length)) => read,
    };
    let Ok(Ok(())) = read else { return };

    let answer = four_letter::answer(word, &bytes[4..], &clients).await;

    // Released before the write, so that a slow reader does not count against the connection limits.
    drop(admitted);
    clients.server.stats.packets_sent.add(1);
    tokio::select! {
        () = abort.cancelled() => {}
        () = lingering_close(stream, answer.as_bytes()) => {}
    }
}

/// Writes the last bytes and closes the connection. Unread input would make the system send a reset, by which the
/// client could lose these bytes, so the input is read and discarded first.
pub(super) async fn lingering_close(mut stream: AnyStream, last: &[u8]) {
    let drain = async {
        stream.write_all(last).await?;
        stream.shutdown().await?;
        let mut remaining = LINGER_BYTES_MAX;

        // On the heap, so that the task of the connection stays small.
        let mut bytes = vec![0; 4096];
        loop {
            let count = stream.read(&mut bytes).await?;
            remaining = remaining.saturating_sub(count);
            if count == 0 || remaining == 0 {
                return io::Result::Ok(());
            }
        }
    };
    drop(timeout(LINGER_TIMEOUT, drain).await); // errors do not matter: the client is disconnected
}
