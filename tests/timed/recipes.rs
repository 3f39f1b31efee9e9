//! Holders of locks that must find a server again before their sessions run out.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use quorate::recipes::{Lock, Session};
use tokio::time::sleep;

use crate::testkit::ensemble::{Ensemble, Security};
use crate::testkit::proxy::Proxy;
use crate::testkit::script::{HOLD, Script, start};
use crate::testkit::wait::soon;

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
    let (_ensemble, servers) = start(1);
    let proxy = Proxy::start(&servers, None).await;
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
}

#[tokio::test]
async fn silent_server_does_not_disturb_the_commands() {
    let (_ensemble, servers) = start(1);
    let (first, second) = (Proxy::start(&servers, None).await, Proxy::start(&servers, None).await);
    let (both, mut holders) = (format!("{},{}", first.address, second.address), Vec::new());
    for number in 0..12 {
        holders.push(Script::hold(&both, &format!("lock /{number} {HOLD}")).await);
    }

    first.state.is_silent.store(true, SeqCst);
    let outputs =
        futures_util::future::select_all(holders.iter_mut().map(|holder| Box::pin(holder.lines.next_line())));
    assert!(tokio::time::timeout(Duration::from_secs(9), outputs).await.is_err(), "a holder has given up");
}
