//! `quorate server --status`: whether the server with this configuration serves, for health checks and
//! `zkServer.sh status`.
//!
//! See also: the state of a whole ensemble (`quorate status`).

use std::io::{self, Write as _};
use std::time::Duration;
use std::{panic, thread};

use hyper::StatusCode;
use quorate_api::http;
use quorate_client::words;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::ServerArgs;
use super::exit::Failure;
use crate::startup::load::load;

/// Timeout for the reply.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of the reply of the admin port.
const REPLY_BYTES_MAX: usize = 64 << 10;

/// Prints the mode of the server, and fails unless it serves.
pub fn run(args: &ServerArgs) -> Result<(), Failure> {
    let config = load(args)?.config;
    let failed = |text: &str| Failure::Unexpected(format!("not serving: {}", text.trim()));

    // Without `srvr` on a plain port, the admin port knows whether the server serves, but not its mode.
    let line = match (config.client.as_ref().filter(|_| config.words.allow("srvr")), &config.admin) {
        (Some(client), _) => {
            let request = words::ask((own_host(client.host.as_deref()), client.port), "srvr");
            let reply = block_on(TIMEOUT, request).map_err(|error| failed(&error.to_string()))?;
            format!("Mode: {}", words::mode_in(&reply).ok_or_else(|| failed(&reply))?)
        }
        (None, Some(admin)) => {
            let address = (own_host(admin.listen.host.as_deref()), admin.listen.port);
            let request = async {
                let stream = Box::new(TcpStream::connect(address).await?);
                http::get(stream, "/readyz", REPLY_BYTES_MAX).await.map_err(io::Error::other)
            };
            let (status, body) = block_on(TIMEOUT, request).map_err(|error| failed(&error.to_string()))?;
            if status != StatusCode::OK {
                return Err(failed(String::from_utf8_lossy(&body).lines().next_back().unwrap_or_default()));
            }
            "serving".to_owned()
        }
        (None, None) => {
            let text = "cannot probe the server: enable the admin port, or allow srvr on a plain client port";
            return Err(Failure::Unexpected(text.to_owned()));
        }
    };

    writeln!(io::stdout(), "{line}")
        .map_err(|error| Failure::Unexpected(format!("cannot write to standard output: {error}")))
}

/// Returns the host at which this machine reaches a port that listens on `host`.
fn own_host(host: Option<&str>) -> &str {
    host.filter(|host| !["0.0.0.0", "::"].contains(host)).unwrap_or("127.0.0.1")
}

/// Waits for a request, which runs on a thread of its own, since the caller's may be a worker of a runtime.
pub fn block_on<T: Send>(
    limit: Duration,
    request: impl Future<Output = io::Result<T>> + Send,
) -> io::Result<T> {
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async { timeout(limit, request).await? })
    };
    thread::scope(|scope| {
        thread::Builder::new()
            .spawn_scoped(scope, run)?
            .join()
            .unwrap_or_else(|cause| panic::resume_unwind(cause))
    })
}
