//! The recipes under lost connections, expired sessions, changing leaders and many waiters.
//!
//! With `QUORATE_RECIPES_SERVERS`, the tests use that ensemble. `tests/system/conformance` runs them so on Apache ZooKeeper.

mod commands;
mod faults;
mod promises;
mod proxy;
mod workloads;

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use quorate::recipes::Session;
use quorate::testing::Ensemble;
use tokio::time::{sleep, timeout};
use zookeeper_client::{Client, Error};

/// Time limit for anything that must happen.
const LONG: Duration = Duration::from_secs(120);
/// The time for which something is observed that must not happen.
const SHORT: Duration = Duration::from_millis(200);

/// The ensemble of a test.
struct Servers {
    addresses: String,
    /// `None` if another program runs the servers.
    own: Option<Ensemble>,
}

impl Servers {
    fn start(members: usize) -> Servers {
        if let Ok(addresses) = std::env::var("QUORATE_RECIPES_SERVERS") {
            return Servers { addresses, own: None };
        }
        let ensemble = Ensemble::start(members).unwrap();
        Servers { addresses: ensemble.connect_string(), own: Some(ensemble) }
    }

    async fn sessions<const N: usize>(&self) -> [Session; N] {
        connect_all(&self.addresses, N).await.try_into().unwrap()
    }

    /// Resumes a session with a second client, which closes it.
    async fn expire(&self, session: &Session) {
        let connector = Client::connector().with_session(session.client().session().clone());
        let is_expired =
            async || connector.clone().connect(&self.addresses).await.err() == Some(Error::SessionExpired);
        until("the session has expired", is_expired).await;
    }
}

async fn connect_all(addresses: &str, count: usize) -> Vec<Session> {
    let mut sessions = Vec::new();
    for _ in 0..count {
        let (connector, addresses) =
            (Client::connector().with_session_timeout(Duration::from_secs(40)), addresses.to_owned());
        let connect = move || {
            let (connector, addresses) = (connector.clone(), addresses.clone());
            async move { connector.connect(&addresses).await }
        };
        sessions.push(Session::connect_with(connect).await.unwrap());
    }
    sessions
}

/// Returns a path that no other test uses, and whose parent does not exist.
fn new_path() -> String {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    format!("/test-{}-{}/recipe", std::process::id(), COUNT.fetch_add(1, Relaxed))
}

async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let poll = async {
        while !condition().await {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(LONG, poll).await.unwrap_or_else(|_| panic!("timeout while waiting until {what}"));
}

async fn until_no_node_is_left(session: &Session) {
    // The sync comes after a create that is still on its way.
    let is_clean = async || {
        session.client().sync("/").await.is_ok()
            && session.client().list_ephemerals("/").await == Ok(Vec::new())
    };
    until("the session has no node", is_clean).await;
}

async fn assert_pending(future: impl Future) {
    assert!(timeout(SHORT, future).await.is_err(), "the future has resolved");
}

async fn soon<T>(future: impl Future<Output = T>) -> T {
    timeout(LONG, future).await.expect("the future does not resolve")
}
