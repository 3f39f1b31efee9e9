//! Sessions through outages, hung servers and reconnects.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use futures_util::future::try_join_all;
use quorate::recipes::{Lock, Session};
use tokio::time::sleep;
use zookeeper_client::{Acls, AddWatchMode, CreateMode, EventType};

use super::proxy::Proxy;
use super::{OwnEnsemble, Servers, soon};
use crate::testkit::ensemble::{Ensemble, Security};
use crate::testkit::process::{ProgramOutput, program};

/// Fails if a lock is lost before `fault` is over and the session has a server again.
async fn hold_through(session: &Session, fault: impl Future) {
    let guard = Lock::write(session, "/lock").acquire().await.unwrap();
    let recovered = async {
        fault.await;
        Lock::write(session, "/lock").contenders().await.unwrap();
    };
    tokio::select! {
        biased;
        loss = guard.lost() => panic!("{loss:?}"),
        () = soon(recovered) => {}
    }
}

/// By itself, the client library tries three servers after 5.3 s, and then after 10.4 s.
#[tokio::test]
async fn holder_reconnects_as_soon_as_an_outage_ends() {
    let servers = Servers::start(1);
    let proxy = servers.proxy(None).await;
    let builder = Session::builder(&[proxy.address.as_str(); 3].join(","));
    let session = builder.with_timeout(Duration::from_secs(19)).connect().await.unwrap();

    let outage = async {
        proxy.state.is_down.send_replace(true);
        let end = async {
            sleep(Duration::from_secs(6)).await;
            proxy.state.is_down.send_replace(false);
        };
        // A session that is opened meanwhile waits, too.
        tokio::join!(session.renew(), end).0.unwrap();
    };
    hold_through(&session, outage).await;
}

#[tokio::test]
async fn holder_leaves_a_hung_server_within_the_granted_timeout() {
    let ensemble = Ensemble::start(2, Security::Open, "maxSessionTimeout=9000\n", &[]);
    let server = format!("127.0.0.1:{}", ensemble.members[0].port);
    let proxies = [Proxy::start(&server, None).await, Proxy::start(&server, None).await];
    let builder = Session::builder(&format!("{},{}", proxies[0].address, proxies[1].address));
    let session = builder.with_timeout(Duration::from_secs(180)).connect().await.unwrap();

    let hang = async {
        let used = proxies.iter().max_by_key(|proxy| proxy.state.requests.load(SeqCst)).unwrap();
        used.state.is_silent.store(true, SeqCst);
    };
    hold_through(&session, hang).await;

    let words = format!("lock /other --server {server} --session-timeout 3m -- true");
    let output = ProgramOutput::new(program().args(words.split(' ')).output().unwrap());
    assert!(output.stderr.contains("the session timeout is 9s, not 180s"), "{}", output.stderr);
}

#[tokio::test]
async fn credentials_and_all_kinds_of_watches_survive_a_reconnect() {
    let mut servers = Servers::start_secured(2);
    let session = servers.builder().with_auth("digest", b"carol:secret").connect().await.unwrap();
    let client = session.client();

    // The library restores so many watches in two requests.
    let paths = Vec::from_iter((0..150).map(|number| format!("/{number:01000}")));
    let mut once = try_join_all(paths.iter().map(|path| client.check_and_watch_stat(path))).await.unwrap();
    let persistent = [
        client.watch(&paths[0], AddWatchMode::Persistent).await.unwrap(),
        client.watch("/", AddWatchMode::PersistentRecursive).await.unwrap(),
    ];
    let Some(OwnEnsemble::Secured(ensemble)) = &mut servers.own else { panic!("not for external servers") };
    ensemble.members[1].restart("");

    for session in [&session, &session.renew().await.unwrap()] {
        soon(Lock::write(session, "/lock").contenders()).await.unwrap();
        let users = session.client().list_auth_users().await.unwrap();
        assert!(users.iter().any(|user| user.user() == "carol"), "{users:?}");
    }

    // Only a persistent watch gets the second event.
    client.create(&paths[0], b"", &CreateMode::Persistent.with_acls(Acls::anyone_all())).await.unwrap();
    client.delete(&paths[0], None).await.unwrap();
    assert_eq!(soon(once.remove(0).1.changed()).await.event_type, EventType::NodeCreated);
    for mut watcher in persistent {
        while soon(watcher.changed()).await.event_type != EventType::NodeDeleted {}
    }
}

#[tokio::test]
async fn close_ends_a_session_with_tls() {
    let servers = Servers::start_secured(2);
    let [session, other] = servers.sessions().await;
    let options = CreateMode::Ephemeral.with_acls(Acls::anyone_all());
    session.client().create("/mine", b"", &options).await.unwrap();

    session.close().await;
    other.client().sync("/").await.unwrap();
    assert_eq!(other.client().check_stat("/mine").await, Ok(None));
}
