//! The webhook that the API server calls before it creates a pod with the label.
//!
//! Invariants:
//! * every replica of the operator serves requests, with and without the lease;
//! * a certificate is used only after the webhook configuration has its CA;
//! * a request has a size and a time limit, and is answered only at the secret path (`webhook_path`).
//!
//! See also: the content of the reply (`admission`), the certificate (`webhook_certificate`).

use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::{Request, Response, StatusCode};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::webhook_path::WebhookPath;
use super::{admission, webhook_certificate, webhook_configuration};
use crate::runtime::http_server;
use crate::runtime::kube_clients::KubeClients;
use crate::security::TlsContext;
use crate::security::authority::IssuedCertificate;
use crate::validate::Defaults;

/// Maximum size of a request. The API server accepts objects of up to 3 MiB.
const REQUEST_BYTES_MAX: usize = 8 << 20;
/// Maximum number of connections.
const CONNECTIONS_MAX: usize = 256;
/// Time limit for a handshake.
const HANDSHAKE: Duration = Duration::from_secs(5);
/// Interval of the check whether the certificate is due for renewal.
const CHECK: Duration = Duration::from_secs(300);
/// Pause after a failure.
const RETRY: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub struct Webhook {
    pub clients: KubeClients,
    /// Values for omitted fields of a spec.
    pub defaults: Defaults,
}

/// Serves requests until the operator ends.
pub async fn serve(webhook: Webhook, listener: TcpListener) {
    let (mut logged, mut connections) = (String::new(), JoinSet::new());
    let path = Arc::new(WebhookPath::default());
    // The last certificate stays in use while the next one cannot be loaded.
    let mut last: Option<(IssuedCertificate, Arc<TlsContext>)> = None;
    loop {
        // A lasting error is logged once, not on every retry.
        let loaded = webhook.load_certificate(&path).await;
        let (is_loaded, interval) = if loaded.is_ok() { (true, CHECK) } else { (false, RETRY) };
        match loaded {
            Ok((issued, tls)) => {
                logged.clear();
                last = Some((issued, Arc::new(tls)));
            }
            Err(error) if error != logged => {
                tracing::warn!(error, "cannot load the webhook's certificate; retrying every 5 s");
                logged = error;
            }
            Err(_) => {}
        }

        let Some((issued, tls)) = &last else {
            tokio::time::sleep(interval).await;
            continue;
        };

        let namespace = &webhook.defaults.namespace;
        let serve = |stream| {
            let (webhook, tls, path, issued) =
                (webhook.clone(), Arc::clone(tls), Arc::clone(&path), issued.clone());
            async move { webhook.serve_connection(stream, &tls, (&path, &issued)).await }
        };
        // After a failure the Secret may have another certificate than the one in use, and `replaced` would return at once.
        tokio::select! {
            () = tokio::time::sleep(interval) => {}
            () = webhook_certificate::replaced(&webhook.clients.watches, namespace, issued), if is_loaded => {}
            () = webhook_configuration::outdated(&webhook.clients, issued), if is_loaded => {}
            () = http_server::accept(&listener, &mut connections, CONNECTIONS_MAX, serve) => {}
        }
    }
}

impl Webhook {
    /// Loads the certificate, and waits until the webhook configuration has the path and its CA.
    async fn load_certificate(&self, path: &WebhookPath) -> Result<(IssuedCertificate, TlsContext), String> {
        let client = &self.clients.calls;
        let issued = webhook_certificate::load_or_issue(client, &self.defaults.namespace).await?;
        let tls = TlsContext::server_of_pem(&issued).map_err(|error| error.to_string())?;
        path.refresh(client, &issued).await?;
        Ok((issued, tls))
    }

    async fn serve_connection(
        &self,
        stream: TcpStream,
        tls: &TlsContext,
        guard: (&WebhookPath, &IssuedCertificate),
    ) {
        let stream = match timeout(HANDSHAKE, tls.accept(stream, &[])).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return tracing::debug!(%error, "webhook TLS handshake failed"),
            Err(_) => return,
        };
        let served = http_server::serve(stream, |request| self.reply(request, guard)).await;
        served.unwrap_or_else(|error| tracing::debug!(%error, "webhook connection failed"));
    }

    async fn reply(
        &self,
        request: Request<Incoming>,
        (path, issued): (&WebhookPath, &IssuedCertificate),
    ) -> Response<Full<Bytes>> {
        let (status, text) = match path.accepts(request.uri().path(), &self.clients.calls, issued).await {
            true => self.answer(request).await,
            false => (StatusCode::FORBIDDEN, "only the API server may call this webhook".to_owned()),
        };
        let reply = Response::builder().status(status).header("content-type", "application/json");
        reply.body(Full::new(Bytes::from(text))).expect("status and header are valid")
    }

    async fn answer(&self, request: Request<Incoming>) -> (StatusCode, String) {
        let body = match Limited::new(request.into_body(), REQUEST_BYTES_MAX).collect().await {
            Ok(body) => body.to_bytes(),
            Err(error) => return (StatusCode::PAYLOAD_TOO_LARGE, error.to_string()),
        };
        match serde_json::from_slice(&body) {
            Ok(review) => (
                StatusCode::OK,
                admission::review(&review, &self.clients.calls, &self.defaults).await.to_string(),
            ),
            Err(error) => (StatusCode::BAD_REQUEST, format!("expected an AdmissionReview: {error}")),
        }
    }
}
