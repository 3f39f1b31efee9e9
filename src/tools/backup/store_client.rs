//! The HTTP client under `object_store`, for the stores and for the services that issue their tokens.
//!
//! It is the client of the other tools, so certificates are checked as everywhere in Quorate, and the program needs no second
//! HTTP stack.
//!
//! Invariants:
//! * every wait has a timeout, which grows with the size of a request;
//! * `object_store` repeats requests, by the kind of error that it gets from here.
//!
//! See also: the requests (`bucket`).

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use async_trait::async_trait;
use futures_util::stream::try_unfold;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Bytes, Frame};
use hyper::header::{HOST, PROXY_AUTHORIZATION, USER_AGENT};
use hyper::{Request, StatusCode, Uri};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use jiff::SignedDuration;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
    HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::early_reply;
use quorate_api::http::{self, AnyStream, Reply};
use quorate_client::transport::Transport;

/// Default timeout for a reply, or for the next chunk of one.
const WAIT: Duration = Duration::from_secs(60);
/// The slowest upload that does not time out.
const BYTES_PER_SECOND_MIN: usize = 32 << 10;
/// Maximum size of an error, or of the reply of a proxy.
const TEXT_BYTES_MAX: usize = 1 << 20;

/// The factory of clients, which `object_store` calls with the settings that it has parsed.
#[derive(Debug)]
pub struct StoreConnector {
    /// The file with the certificate authorities that replace those of the system.
    pub authorities: Option<PathBuf>,
}

#[derive(Debug)]
struct StoreClient {
    authorities: Option<PathBuf>,
    proxies: Matcher,
    connect_wait: Duration,
    wait: Duration,
}

impl HttpConnector for StoreConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let duration = |key: ClientConfigKey| {
            let Some(text) = options.get_config_value(&key) else { return Ok(WAIT) };
            text.parse().map(SignedDuration::unsigned_abs).map_err(|_| object_store::Error::Generic {
                store: "HTTP",
                source: format!("{} is not a duration such as 60s: {text}", key.as_ref()).into(),
            })
        };

        let excluded = options.get_config_value(&ClientConfigKey::ProxyExcludes).unwrap_or_default();
        let proxies = match options.get_config_value(&ClientConfigKey::ProxyUrl) {
            Some(url) => Matcher::builder().all(url).no(excluded).build_lossy(),
            None => Matcher::from_env(),
        };

        Ok(HttpClient::new(StoreClient {
            authorities: self.authorities.clone(),
            proxies,
            connect_wait: duration(ClientConfigKey::ConnectTimeout)?,
            wait: duration(ClientConfigKey::ReadTimeout)?,
        }))
    }
}

#[async_trait]
impl HttpService for StoreClient {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (mut head, body) = request.into_parts();
        let proxy = self.proxies.intercept(&head.uri);
        let stream = self.connect(&head.uri, proxy.as_ref()).await;
        let stream = early_reply::allow(stream.map_err(|error| failure(HttpErrorKind::Connect, error))?);

        if let Some(host) = head.uri.authority().and_then(|authority| authority.as_str().parse().ok()) {
            head.headers.entry(HOST).or_insert(host);
        }
        head.headers.entry(USER_AGENT).or_insert(hyper::header::HeaderValue::from_static("quorate"));

        // A proxy needs the whole URL, unless it only relays the bytes of TLS.
        match proxy.filter(|_| !has_tls(&head.uri)) {
            Some(proxy) => {
                head.headers.extend(proxy.basic_auth().map(|auth| (PROXY_AUTHORIZATION, auth.clone())))
            }
            None => head.uri = head.uri.path_and_query().cloned().map(Uri::from).unwrap_or_default(),
        }

        // No request of ours does harm if the store gets it twice, so each failure is of a kind that is repeated.
        let wait = self.wait + Duration::from_secs((body.content_length() / BYTES_PER_SECOND_MIN) as u64);
        let exchange =
            async { self.receive(http::send_body(stream, Request::from_parts(head, body)).await?).await };
        let reply = timeout(wait, exchange).await.unwrap_or_else(|_| Err(anyhow!("no reply in time")));
        reply.map_err(|error| failure(HttpErrorKind::Request, error))
    }
}

impl StoreClient {
    async fn connect(&self, url: &Uri, proxy: Option<&Intercept>) -> anyhow::Result<AnyStream> {
        let next = proxy.map_or(url, Intercept::uri);
        ensure!(
            proxy.is_none() || next.scheme_str() == Some("http"),
            "the proxy's URL must begin with http://"
        );

        let address = address_of(next)?;
        let stream = timeout(self.connect_wait, TcpStream::connect(&address)).await;
        let stream = stream.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let mut stream = stream.with_context(|| format!("cannot connect to {address}"))?;
        stream.set_nodelay(true)?;

        if !has_tls(url) {
            return Ok(Box::new(stream));
        }

        // Through a proxy, TLS still ends at the store: the proxy only relays the bytes.
        let transport = Transport::of_system(self.authorities.as_deref())?;
        let handshake = async {
            if let Some(proxy) = proxy {
                open_tunnel(&mut stream, proxy, &address_of(url)?).await?;
            }
            transport.encrypt(stream, url.host().unwrap_or_default().trim_matches(['[', ']'])).await
        };
        timeout(self.wait, handshake).await.context("the TLS handshake timed out")?
    }

    /// Converts a reply for `object_store`. The body of a success is streamed.
    async fn receive(&self, reply: Reply) -> anyhow::Result<HttpResponse> {
        let (mut head, wait) = (reply.head.clone(), self.wait);
        if head.status.is_success() {
            let chunks = try_unfold(reply, move |mut reply| async move {
                let chunk = reply.next_chunk(wait).await;
                let chunk = chunk.map_err(|error| failure(HttpErrorKind::Interrupted, error))?;
                Ok(chunk.map(|chunk| (Frame::data(chunk), reply)))
            });
            return Ok(HttpResponse::from_parts(
                head,
                HttpResponseBody::new(StreamBody::new(chunks).boxed()),
            ));
        }

        let mut body = reply.bytes(TEXT_BYTES_MAX).await.map_err(anyhow::Error::from_boxed)?;
        let region = head.headers.get("x-amz-bucket-region").and_then(|region| region.to_str().ok());
        if let Some(region) = region.filter(|_| head.status.is_redirection()) {
            // `object_store` would drop the name of the region.
            body = Bytes::from(format!("the bucket is in another region: set AWS_REGION={region}"));
            head.status = StatusCode::MISDIRECTED_REQUEST;
        } else if String::from_utf8_lossy(&body).contains("<Code>RequestTimeout</Code>") {
            // S3 sends this with the status 400, which `object_store` takes for final.
            head.status = StatusCode::REQUEST_TIMEOUT;
        }
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

/// Asks a proxy to relay a connection to `address`.
async fn open_tunnel(stream: &mut TcpStream, proxy: &Intercept, address: &str) -> anyhow::Result<()> {
    let auth = proxy.basic_auth().map(|auth| auth.to_str()).transpose()?;
    let auth = auth.map(|auth| format!("Proxy-Authorization: {auth}\r\n")).unwrap_or_default();
    stream
        .write_all(format!("CONNECT {address} HTTP/1.1\r\nHost: {address}\r\n{auth}\r\n").as_bytes())
        .await?;

    // The reply is read byte by byte, since all that follows it belongs to TLS.
    let mut reply = Vec::new();
    while !reply.ends_with(b"\r\n\r\n") && reply.len() < TEXT_BYTES_MAX {
        reply.push(stream.read_u8().await.context("no reply from the proxy")?);
    }
    let reply = String::from_utf8_lossy(&reply);
    let (_, status) = reply.lines().next().and_then(|line| line.split_once(' ')).unwrap_or_default();
    ensure!(status.starts_with('2'), "the proxy replied {status}");
    Ok(())
}

fn has_tls(url: &Uri) -> bool {
    url.scheme_str() != Some("http")
}

/// Returns `host:port` of a URL.
fn address_of(url: &Uri) -> anyhow::Result<String> {
    let host = url.host().context("the URL has no host")?;
    Ok(format!("{host}:{}", url.port_u16().unwrap_or(if has_tls(url) { 443 } else { 80 })))
}

fn failure(kind: HttpErrorKind, error: anyhow::Error) -> HttpError {
    HttpError::new_boxed(kind, format!("{error:#}").into())
}
