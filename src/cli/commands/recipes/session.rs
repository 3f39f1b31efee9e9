//! Opens the session of a recipe's command.

use std::sync::{Mutex, Once, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use quorate_client::diagnosis::{Diagnosis, open_or_diagnose};
use quorate_recipes::Session;

use crate::connection::Endpoint;
use crate::terminal::output;

/// Number of lost connections in a row that get a warning. A rolling restart of three members causes up to three.
const LOSSES_MAX: u32 = 4;
/// Requests that fail within this time have lost the same connection.
const SAME_LOSS: Duration = Duration::from_millis(100);
/// A connection that lasts this long ends a series of losses. A server without room closes one after half a second.
const STABLE_CONNECTION: Duration = Duration::from_secs(5);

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
    Ok(session.with_throttle_listener(warn_of_throttling).with_connection_loss_listener(warn_of_losses))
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

/// Prints once that requests keep losing their connection.
fn warn_of_losses(path: &str) {
    static SERIES: Mutex<LossSeries> = Mutex::new(LossSeries { count: 0, last: None });
    static WARNING: Once = Once::new();
    if SERIES.lock().unwrap_or_else(PoisonError::into_inner).record(Instant::now()) >= LOSSES_MAX {
        WARNING.call_once(|| {
            eprintln!(
                "quorate: request for {path} keeps losing its connection (disk full, memory limit, jute.maxbuffer or \
                 network); retrying"
            )
        });
    }
}

/// Connections that were lost shortly after one another.
#[derive(Default)]
struct LossSeries {
    count: u32,
    last: Option<Instant>,
}

impl LossSeries {
    /// Records a request that has lost its connection. Returns the number of connections in the series.
    fn record(&mut self, now: Instant) -> u32 {
        match self.last.map(|last| now - last) {
            Some(gap) if gap < SAME_LOSS => return self.count,
            Some(gap) if gap < STABLE_CONNECTION => self.count = self.count.saturating_add(1),
            Some(_) | None => self.count = 1,
        }
        self.last = Some(now);
        self.count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loss_series_counts_connections_and_ends_with_a_stable_one() {
        let (mut series, start) = (LossSeries::default(), Instant::now());
        let counts = [0, 1, 2, 600, 1_200, 60_000].map(|ms| series.record(start + Duration::from_millis(ms)));
        assert_eq!(counts, [1, 1, 1, 2, 3, 1]);
    }
}
