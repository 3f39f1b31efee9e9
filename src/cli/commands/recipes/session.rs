//! Opens the session of a recipe's command.

use std::sync::Once;
use std::time::Duration;

use anyhow::Context as _;
use quorate_client::diagnosis::{Diagnosis, open_or_diagnose};
use quorate_recipes::Session;

use crate::connection::Endpoint;
use crate::terminal::output;

/// Opens a session. Unless the fault is permanent, it tries until `session_timeout` has passed.
pub async fn open_session(endpoint: &Endpoint, session_timeout: Duration) -> anyhow::Result<Session> {
    let mut builder = Session::builder(&endpoint.servers.to_string())
        .with_timeout(session_timeout)
        .with_transport(endpoint.transport.clone());
    for (scheme, credential) in &endpoint.ensemble().auths {
        builder = builder.with_auth(scheme, credential);
    }

    // A closed port may be a mistake or a restart, so the user learns of it while the command waits.
    let on_wait = |diagnosis: &Diagnosis| eprintln!("quorate: waiting for a server: {diagnosis}");
    let hosts = endpoint.servers.hosts();
    let opened = open_or_diagnose(&endpoint.transport, &hosts, builder.connect(), on_wait).await;
    let session = match opened {
        Err(error) if error.is::<Diagnosis>() => return Err(error.context("cannot open a session")),
        opened => opened.with_context(|| endpoint.to_string())?,
    };

    warn_of_shorter_timeout(session_timeout, session.client().session_timeout());
    Ok(session.with_throttle_listener(warn_of_throttling))
}

/// Prints once that the session bears shorter outages than the user expects.
fn warn_of_shorter_timeout(requested: Duration, granted: Duration) {
    static WARNING: Once = Once::new();
    if granted.as_millis() < requested.as_millis() {
        WARNING.call_once(|| {
            eprintln!("quorate: the session timeout is {granted:?}, not {requested:?}: the server's maxSessionTimeout limits it")
        });
    }
}

/// Prints once why the command makes no progress.
fn warn_of_throttling(path: &str) {
    static WARNING: Once = Once::new();
    WARNING.call_once(|| {
        eprintln!("quorate: request for {path} refused ({}); retrying", output::THROTTLE_CAUSES)
    });
}
