//! Serves HTTP on the operator's ports.
//!
//! Invariants:
//! * the number of connections is limited, and so is the time for the head of a request.
//!
//! See also: the replies (`health`, `inject::webhook`).

use std::convert::Infallible;
use std::time::Duration;

use futures_util::FutureExt as _;
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// Timeout for the head of a request. Clients send it at once.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after a failed `accept`. An error such as the limit of open files would otherwise repeat at once.
const ACCEPT_PAUSE: Duration = Duration::from_millis(200);

/// Accepts connections in a loop that never ends, and runs a task for each of them.
pub async fn accept<F>(
    listener: &TcpListener,
    connections: &mut JoinSet<()>,
    connections_max: usize,
    serve: impl Fn(TcpStream) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    loop {
        // At the limit, further clients wait in the listener's backlog until a task ends.
        let accepted = tokio::select! {
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept(), if connections.len() < connections_max => accepted,
        };
        match accepted {
            Ok((stream, _)) => drop(connections.spawn(serve(stream))),
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Replies to the requests of a connection until it is closed.
pub async fn serve<F>(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    reply: impl Fn(Request<Incoming>) -> F,
) -> hyper::Result<()>
where
    F: Future<Output = Response<Full<Bytes>>>,
{
    let service = service_fn(|request| reply(request).map(Ok::<_, Infallible>));
    hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .serve_connection(TokioIo::new(stream), service)
        .await
}
