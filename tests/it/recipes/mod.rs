//! The recipes under lost connections, expired sessions, changing leaders and many waiters.
//!
//! With `QUORATE_RECIPES_SERVERS`, the tests use that ensemble. `tests/system/conformance` runs them so on Apache ZooKeeper.
//! If it is secured, `QUORATE_RECIPES_LOGIN` is `USER:PASSWORD:DIRECTORY`, with `ca.pem` and `client.pem` there.

mod commands;
mod descendants;
mod faults;
mod outages;
mod promises;
mod terminal;
mod workloads;

use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use quorate::recipes::{Session, SessionBuilder};
use quorate::testing::Ensemble;
use quorate_security::{StoreSettings, TlsContext, TlsSettings};
use tokio::time::timeout;
use zookeeper_client::{Client, Error, SaslOptions};

use crate::testkit::ensemble::{self, OWNER, PASSWORD, Security};
use crate::testkit::proxy::{Lost, Proxy};
use crate::testkit::slots::take_slot;
use crate::testkit::wait::{SHORT, until_async};

const SESSION_TIMEOUT: Duration = Duration::from_secs(40);
/// The additional settings of a secured ensemble.
const SETTINGS: &str = "maxClientCnxns=0\n";

/// The ensemble of a test.
struct Servers {
    addresses: String,
    /// `None` if another program runs the servers.
    own: Option<OwnEnsemble>,
    /// `None` for an open ensemble.
    login: Option<Login>,
}

enum OwnEnsemble {
    Open(Box<Ensemble>),
    Secured(Box<ensemble::Ensemble>),
}

/// The credentials for a secured ensemble.
struct Login {
    user: String,
    password: String,
    authority: PathBuf,
    certificate: PathBuf,
}

impl Login {
    fn new(user: &str, password: &str, directory: PathBuf) -> Login {
        let (authority, certificate) = (directory.join("ca.pem"), directory.join("client.pem"));
        Login { user: user.to_owned(), password: password.to_owned(), authority, certificate }
    }
}

impl Servers {
    fn start(members: usize) -> Servers {
        if let Ok(addresses) = std::env::var("QUORATE_RECIPES_SERVERS") {
            let login = std::env::var("QUORATE_RECIPES_LOGIN").ok().map(|text| {
                let parts = Vec::from_iter(text.splitn(3, ':'));
                Login::new(parts[0], parts[1], parts[2].into())
            });
            return Servers { addresses, own: None, login };
        }
        take_slot();
        let ensemble = Ensemble::start(members).unwrap();
        Servers {
            addresses: ensemble.connect_string(),
            own: Some(OwnEnsemble::Open(ensemble.into())),
            login: None,
        }
    }

    /// Starts members that require TLS and SASL. Any warning is expected of them.
    fn start_secured(members: usize) -> Servers {
        take_slot();

        // Its tunnels have runtimes, which can neither start nor end within the test's.
        let start = move || {
            let mut ensemble = ensemble::Ensemble::start(members, Security::Secured, SETTINGS, &[""]);
            ensemble.credentials.as_mut().unwrap().tunnels.clear();
            ensemble
        };
        let ensemble = std::thread::spawn(start).join().unwrap();
        let addresses =
            Vec::from_iter(ensemble.members.iter().map(|member| format!("127.0.0.1:{}", member.port)));
        let login = Login::new(OWNER, PASSWORD, ensemble.credentials.as_ref().unwrap().keys.store("").path);
        Servers {
            addresses: addresses.join(","),
            own: Some(OwnEnsemble::Secured(ensemble.into())),
            login: Some(login),
        }
    }

    fn builder(&self) -> SessionBuilder {
        let builder = self.builder_without_tls(&self.addresses);
        let Some(Login { authority, certificate, .. }) = &self.login else { return builder };
        builder.with_tls(authority, Some((certificate, certificate))).unwrap()
    }

    /// For a [`Servers::proxy`], which adds TLS.
    fn builder_without_tls(&self, addresses: &str) -> SessionBuilder {
        let builder = Session::builder(addresses).with_timeout(SESSION_TIMEOUT);
        let Some(login) = &self.login else { return builder };
        builder.with_sasl(&login.user, &login.password)
    }

    async fn proxy(&self, cut: Option<(usize, Lost)>) -> Proxy {
        let settings = self.login.as_ref().map(|login| TlsSettings {
            key_store: Some(StoreSettings::pem(&login.certificate)),
            trust_store: Some(StoreSettings::pem(&login.authority)),
            ..TlsSettings::default()
        });
        Proxy::start_with(&self.addresses, cut, settings.map(|settings| TlsContext::load(settings).unwrap()))
            .await
    }

    async fn sessions<const N: usize>(&self) -> [Session; N] {
        open_all(&self.builder(), N).await.try_into().unwrap()
    }

    async fn sessions_behind(&self, proxy: &Proxy, count: usize) -> Vec<Session> {
        match self.login {
            Some(_) => open_all(&self.builder_without_tls(&proxy.address), count).await,
            None => connect_all(&proxy.address, count).await,
        }
    }

    /// Resumes a session with a second client, which closes it.
    async fn expire(&self, session: &Session) {
        let mut connector = Client::connector().with_session(session.client().session().clone());
        if let Some(login) = &self.login {
            connector =
                connector.with_sasl(SaslOptions::digest_md5(login.user.clone(), login.password.clone()));
        }
        let proxy = self.proxy(None).await;
        let is_expired =
            async || connector.clone().connect(&proxy.address).await.err() == Some(Error::SessionExpired);
        until_async("the session has expired", is_expired).await;
    }
}

/// Opens sessions without a tunnel, whose handshakes are slow in an unoptimized build.
async fn connect_all(addresses: &str, count: usize) -> Vec<Session> {
    let mut sessions = Vec::new();
    for _ in 0..count {
        let (connector, addresses) =
            (Client::connector().with_session_timeout(SESSION_TIMEOUT), addresses.to_owned());
        let connect = move || {
            let (connector, addresses) = (connector.clone(), addresses.clone());
            async move { connector.connect(&addresses).await }
        };
        sessions.push(Session::connect_with(connect).await.unwrap());
    }
    sessions
}

async fn open_all(builder: &SessionBuilder, count: usize) -> Vec<Session> {
    let mut sessions = Vec::new();
    for _ in 0..count {
        sessions.push(builder.clone().connect().await.unwrap());
    }
    sessions
}

/// Returns a path that no other test uses, and whose parent does not exist.
fn new_path() -> String {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    format!("/test-{}-{}/recipe", std::process::id(), COUNT.fetch_add(1, Relaxed))
}

async fn until_no_node_is_left(session: &Session) {
    // The sync comes after a create that is still on its way.
    let is_clean = async || {
        session.client().sync("/").await.is_ok()
            && session.client().list_ephemerals("/").await == Ok(Vec::new())
    };
    until_async("the session has no node", is_clean).await;
}

async fn assert_pending(future: impl Future) {
    assert!(timeout(SHORT, future).await.is_err(), "the future has resolved");
}

/// Polls `future`, which must stay pending, until `condition` holds and for a short time afterwards.
async fn assert_pending_until(
    mut future: impl Future + Unpin,
    what: &str,
    condition: impl AsyncFnMut() -> bool,
) {
    tokio::select! {
        _ = &mut future => panic!("the future has resolved"),
        () = until_async(what, condition) => {}
    }
    assert_pending(future).await;
}
