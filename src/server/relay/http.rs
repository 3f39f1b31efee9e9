//! The probes and the metrics of a relay.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use hyper::header::CONTENT_TYPE;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::renewal::REMEDY;
use super::state::Relay;
use crate::net::incoming::{self, Handshakes};

/// Limits of the connections, each of which has one request. Beyond their number, the oldest is closed.
const CONNECTIONS_MAX: usize = 32;
const REQUEST_LIMIT: Duration = Duration::from_secs(10);

pub async fn serve(relay: Arc<Relay>, listener: TcpListener, stop: CancellationToken) {
    let log_error = |error| debug!(%error, "cannot accept a connection for probes or metrics");
    let (mut connections, places) = (JoinSet::new(), Arc::new(Handshakes::new(CONNECTIONS_MAX)));
    while let Some((stream, _)) = incoming::accept(&listener, &stop, log_error).await {
        while connections.try_join_next().is_some() {}
        let (relay, places) = (Arc::clone(&relay), Arc::clone(&places));
        connections.spawn(async move {
            let service = service_fn(|request| {
                std::future::ready(Ok::<_, Infallible>(reply(&relay, request.uri().path())))
            });
            let mut http = http1::Builder::new();
            let connection =
                http.max_buf_size(16 << 10).keep_alive(false).serve_connection(TokioIo::new(stream), service);
            drop(places.run(timeout(REQUEST_LIMIT, connection)).await); // a broken request concerns only its client
        });
    }
}

fn reply(relay: &Relay, path: &str) -> Response<String> {
    let state = relay.state();
    // A bundle that does not work fails no probe: the open links and the previous bundle may serve for weeks.
    let bundle_line = || {
        let line = |reason| format!("the renewed bundle does not work: {reason}; {REMEDY}\n");
        state.bundle_failure().map(line).unwrap_or_default()
    };
    let (status, text) = match (path, state.unready_reason()) {
        ("/metrics", _) => (StatusCode::OK, relay.stats.to_prometheus(state.gauges())),
        ("/readyz", Some(reason)) => (
            StatusCode::SERVICE_UNAVAILABLE,
            format!("cannot reach the ensemble: {reason}\n{}", bundle_line()),
        ),
        ("/readyz", None) => (StatusCode::OK, format!("ok\n{}", bundle_line())),
        ("/startupz" | "/livez", _) => (StatusCode::OK, "ok\n".to_owned()),
        _ => (StatusCode::NOT_FOUND, "not found; try /metrics, /readyz, /startupz or /livez\n".to_owned()),
    };
    let response =
        Response::builder().status(status).header(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8");
    response.body(text).expect("status and header are valid")
}
