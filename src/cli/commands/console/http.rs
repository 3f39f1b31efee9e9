//! The HTTP server of the console: the files of the page, and its calls.
//!
//! In: `GET /TOKEN/FILE`, and `POST /TOKEN/api/NAME` with JSON. Out: the file; the reply or `{"error": …}`.
//!
//! Invariants:
//! * nothing is served before the guard has admitted the request;
//! * the page can load only its own files, and cannot turn a string into markup.
//!
//! See also: who is admitted (`guard`), the calls (`api`).

use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{self, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::api::{Api, CallError};
use super::guard::Token;

/// Maximum size of a call: enough for the data of a node in Base64, with a `jute.maxbuffer` far above the default.
const CALL_BYTES_MAX: usize = 32 << 20;
/// Pause after `accept` has failed, as it does without free file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

macro_rules! files {
    ($($name:literal)*) => { &[$(($name, include_str!(concat!("page/", $name)))),*] };
}

/// The names and contents of the page's files.
const FILES: &[(&str, &str)] = files!(
    "index.html" "icon.svg" "base.css" "views.css"
    "api.js" "app.js" "branches.js" "changes.js" "chart.js" "data.js" "dom.js" "format.js" "history.js" "lock.js"
    "members.js" "node.js" "sessions.js" "tenants.js" "top.js" "tree.js" "values.js"
);

type Reply = Response<Full<Bytes>>;

/// Serves connections until this future is dropped. It must run in a `LocalSet`.
pub async fn serve(listener: TcpListener, token: Token, api: Rc<Api>) -> Infallible {
    let token = Rc::new(token);
    let mut connections = JoinSet::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };

        // Reap the tasks of closed connections, which would otherwise pile up in the set.
        while connections.try_join_next().is_some() {}

        let (token, api) = (Rc::clone(&token), Rc::clone(&api));
        connections.spawn_local(async move {
            let service =
                service_fn(|request| async { Ok::<_, Infallible>(respond(request, &token, &api).await) });
            // The timer closes connections that send no request. Without `half_close`, closing the tab would abandon a
            // deletion or an undo halfway.
            let mut options = http1::Builder::new();
            options.timer(TokioTimer::new()).half_close(true);
            // An error concerns only the browser.
            let _ = options.serve_connection(TokioIo::new(stream), service).await;
        });
    }
}

async fn respond(request: Request<Incoming>, token: &Token, api: &Api) -> Reply {
    let path = match token.admit(&request) {
        Ok(path) => path.to_owned(),
        Err(reason) => return error_reply(StatusCode::FORBIDDEN, reason),
    };
    match (request.method(), path.strip_prefix("api/")) {
        (&Method::GET, None) => file_reply(if path.is_empty() { "index.html" } else { &path }),
        (&Method::POST, Some(name)) => call_reply(api, name, request.into_body()).await,
        _ => error_reply(StatusCode::METHOD_NOT_ALLOWED, "expected GET for a file, and POST for a call"),
    }
}

fn file_reply(name: &str) -> Reply {
    let Some((_, content)) = FILES.iter().find(|(known, _)| *known == name) else {
        return error_reply(StatusCode::NOT_FOUND, "no such file");
    };
    let content_type = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    reply(StatusCode::OK, content_type, Bytes::from_static(content.as_bytes()))
}

async fn call_reply(api: &Api, name: &str, body: Incoming) -> Reply {
    let body = match Limited::new(body, CALL_BYTES_MAX).collect().await {
        Ok(body) => body.to_bytes(),
        Err(error) => {
            return error_reply(StatusCode::BAD_REQUEST, &format!("cannot read the request: {error}"));
        }
    };
    let error = match api.call(name, &body).await {
        Ok(value) => return json_reply(StatusCode::OK, &value),
        Err(error) => error,
    };
    let status = match error {
        CallError::Unknown => StatusCode::NOT_FOUND,
        CallError::Invalid(_) => StatusCode::BAD_REQUEST,
        CallError::ReadOnly => StatusCode::FORBIDDEN,
        CallError::Conflict(_) => StatusCode::CONFLICT,
        CallError::Failed(_) => StatusCode::BAD_GATEWAY,
    };
    error_reply(status, &error.to_string())
}

fn error_reply(status: StatusCode, message: &str) -> Reply {
    json_reply(status, &json!({"error": message}))
}

fn json_reply(status: StatusCode, value: &Value) -> Reply {
    reply(status, "application/json", value.to_string().into())
}

fn reply(status: StatusCode, content_type: &'static str, body: Bytes) -> Reply {
    let mut reply = Response::new(Full::new(body));
    *reply.status_mut() = status;
    let headers = [
        (header::CONTENT_TYPE, content_type),
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        // The address has the token, and the replies have the data of nodes.
        (header::REFERRER_POLICY, "same-origin"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    reply.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    reply
}
