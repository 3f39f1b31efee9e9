//! Sessions through reconnects.
//!
//! See also: outages and hung servers, which a holder must overcome in time (`tests/timed/recipes.rs`).

use futures_util::future::try_join_all;
use quorate::recipes::Lock;
use zookeeper_client::{Acls, AddWatchMode, CreateMode, EventType};

use super::{OwnEnsemble, Servers};
use crate::testkit::script::{Script, output_of};
use crate::testkit::slots::take_slot;
use crate::testkit::wait::soon;

#[tokio::test]
async fn lock_names_a_session_timeout_that_the_server_has_lowered() {
    take_slot();
    let ensemble = quorate::testing::Ensemble::start_with(1, &["maxSessionTimeout=9000"]).unwrap();
    let script = "quorate lock /a --session-timeout 3m -- true 2>&1 >/dev/null";
    let stderr = output_of(&ensemble.connect_string(), script).await;
    assert!(stderr.contains("the session timeout is 9s, not 180s"), "{stderr}");
}

/// The server closes the connection for an oversized request, as it does for a lock's write beyond the reserve.
#[tokio::test]
async fn lock_warns_of_repeated_connection_loss() {
    take_slot();
    let ensemble = quorate::testing::Ensemble::start_with(1, &["jute.maxbuffer=1024"]).unwrap();
    let script = format!("exec quorate lock /{} -- true 2>&1", "a".repeat(2_000));
    let warning = Script::start(&ensemble.connect_string(), &script).line().await;
    assert!(warning.contains("a keeps losing its connection (disk full, "), "{warning}");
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
