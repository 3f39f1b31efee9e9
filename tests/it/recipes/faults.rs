//! Every recipe under each kind of fault.

use std::num::NonZeroUsize;
use std::pin::pin;
use std::sync::atomic::Ordering::SeqCst;
use std::task::Poll;
use std::time::{Duration, Instant};

use futures_util::future::{LocalBoxFuture, join_all};
use futures_util::{FutureExt as _, TryFutureExt as _};
use quorate::recipes::*;
use tokio::time::{sleep, timeout};

use super::workloads::{self, RECIPES, Recipe};
use super::{OwnEnsemble, SETTINGS, Servers, new_path, until_no_node_is_left};
use crate::testkit::proxy::Lost;
use crate::testkit::tier;
use crate::testkit::wait::{SHORT, soon};

#[tokio::test]
async fn connection_may_be_lost_at_each_request() {
    lose_each_request(Servers::start(1), &RECIPES).await;
}

/// The requests of SASL count, too. The system tests do this with all recipes.
#[tokio::test]
async fn secured_connection_may_be_lost_at_each_request() {
    lose_each_request(Servers::start_secured(2), &[Recipe::Lock]).await;
}

async fn lose_each_request(servers: Servers, recipes: &[Recipe]) {
    let test = async |recipe, lost| {
        let [second, third] = servers.sessions().await;
        for at in (0..).step_by(tier::pick(5, 1)) {
            let proxy = servers.proxy(Some((at, lost))).await;
            let first = servers.sessions_behind(&proxy, 1).await.remove(0);
            workloads::run(recipe, &[first, second.clone(), third.clone()], 2).await;
            let requests = proxy.state.requests.load(SeqCst);
            if requests <= at {
                assert!(at >= 6, "{recipe:?} has only {requests} requests");
                break;
            }
        }
    };
    join_all(recipes.iter().flat_map(|recipe| [test(*recipe, Lost::Request), test(*recipe, Lost::Reply)]))
        .await;
}

/// On the servers of another program, that one kills the leaders.
#[tokio::test]
async fn leaders_may_change_all_the_time() {
    change_leaders(Servers::start(3)).await;
}

#[tokio::test]
async fn secured_members_may_restart_all_the_time() {
    change_leaders(Servers::start_secured(3)).await;
}

async fn change_leaders(mut servers: Servers) {
    let sessions: [_; 4] = servers.sessions().await;
    let (ensemble, began) = (servers.own.take(), Instant::now());
    let duration = Duration::from_secs(if ensemble.is_some() { 4 } else { 40 });

    let restarts = tokio::task::spawn_blocking(move || {
        let mut ensemble = ensemble?;
        let mut count = 0;
        while count < 3 || began.elapsed() < duration {
            std::thread::sleep(SHORT);
            match &mut ensemble {
                OwnEnsemble::Open(ensemble) => {
                    let Some(leader) = ensemble.leader() else { continue };
                    ensemble.restart(leader).unwrap();
                }
                // Each round includes the leader.
                OwnEnsemble::Secured(ensemble) => ensemble.members[count % 3].restart(SETTINGS),
            }
            count += 1;
        }
        Some(ensemble)
    });

    while !restarts.is_finished() || began.elapsed() < duration {
        for recipe in RECIPES {
            workloads::run(recipe, &sessions, 3).await;
        }
    }
    restarts.await.unwrap();
}

#[tokio::test]
async fn many_waiters_are_woken_without_a_herd() {
    quorate_server::raise_open_files();
    let servers = Servers::start(1);
    let proxy = servers.proxy(None).await;
    // An unoptimized server needs minutes for 500.
    let clients = if servers.own.is_some() { 50 } else { 500 };
    let sessions = servers.sessions_behind(&proxy, clients).await;

    for recipe in RECIPES {
        workloads::run(recipe, &sessions, 1).await;
        let events_per_client = match recipe {
            Recipe::Lock | Recipe::Election | Recipe::Barrier => 1,
            // A writer may wait for two readers in turn. Two clients write the value.
            Recipe::ReadWriteLock | Recipe::Config => 2,
            // For the turn, and for what the client waits for then. Two releases, and the end of the previous member.
            Recipe::Semaphore | Recipe::Queue | Recipe::DoubleBarrier => 3,
            // Two clients see each join in the list, and each leave there and in the node.
            Recipe::Group => 6,
        };
        let events = proxy.state.events.swap(0, SeqCst);
        println!("{recipe:?}: {events} events");
        assert!(events <= events_per_client * clients, "{recipe:?}: {events} events");
    }
}

/// Returns a call for each recipe that creates nodes. The first five wait, as long as the returned guards live.
async fn calls<'a>(
    session: &'a Session,
    other: &Session,
) -> (Vec<impl Fn() -> LocalBoxFuture<'a, Result<()>> + use<'a>>, Vec<Guard>) {
    let path = new_path();
    let at = move |name: &str| format!("{path}/{name}");
    let (one, two) = (NonZeroUsize::MIN, NonZeroUsize::new(2).unwrap());
    let held = [Lock::write(other, &at("lock")), Lock::semaphore(other, &at("semaphore"), one)];
    let mut guards = Vec::from_iter(join_all(held.iter().map(Lock::acquire)).await.into_iter().flatten());
    guards.push(Election::new(other, &at("election")).lead("").await.unwrap());

    let call = move |number: usize| {
        let at = at.clone();
        move || {
            let at = at.clone();
            async move {
                match number {
                    0 => Lock::read(session, &at("lock")).acquire().map_ok(drop).await,
                    1 => Lock::semaphore(session, &at("semaphore"), one).acquire().map_ok(drop).await,
                    2 => Election::new(session, &at("election")).lead("").map_ok(drop).await,
                    3 => DoubleBarrier::new(session, &at("barrier"), two).enter().map_ok(drop).await,
                    4 => Queue::new(session, &at("empty")).take().map_ok(drop).await,
                    5 => Queue::new(session, &at("queue")).push(b"").await,
                    6 => Queue::new(session, &at("queue")).take().map_ok(drop).await,
                    7 => Group::new(session, &at("group")).join("a", b"").map_ok(drop).await,
                    _ => Config::json(session, &at("config")).set(&1).await,
                }
            }
            .boxed_local()
        }
    };
    ((0..9).map(call).collect(), guards)
}

#[tokio::test]
async fn future_may_be_dropped_at_each_step() {
    let servers = Servers::start(1);
    let [session, other] = servers.sessions().await;
    let (calls, _guards) = calls(&session, &other).await;

    for call in &calls {
        for steps in 1.. {
            let (mut future, mut left) = (call(), steps);
            let cut_short = std::future::poll_fn(move |context| match future.as_mut().poll(context) {
                Poll::Ready(result) => Poll::Ready(result.map(|()| false)),
                Poll::Pending if left == 1 => Poll::Ready(Ok(true)),
                Poll::Pending => {
                    left -= 1;
                    Poll::Pending
                }
            });

            // A future that waits for good is dropped by the timeout, which polls it once more.
            let began = Instant::now();
            let was_cut_short =
                timeout(5 * SHORT, cut_short).await.is_ok_and(Result::unwrap) && began.elapsed() < 5 * SHORT;
            sleep(SHORT / 10).await;
            until_no_node_is_left(&session).await;
            if !was_cut_short {
                break;
            }
        }
    }
}

#[tokio::test]
async fn expired_session_is_an_error_for_waiters_and_later_calls() {
    let servers = Servers::start(1);
    let [session, other] = servers.sessions().await;
    let (calls, _guards) = calls(&session, &other).await;
    let (path, closed) = (new_path(), new_path());
    Barrier::new(&other, &closed).close().await.unwrap();
    let mut leaders = Election::new(&session, &path).observe();
    assert!(leaders.next().await.unwrap().unwrap().is_none());

    let mut waiters = Vec::from_iter(calls[..5].iter().map(|call| call()));
    waiters.push(async { Barrier::new(&session, &closed).wait().await }.boxed_local());
    waiters
        .push(async { Group::new(&session, &path).changes().next().await.unwrap().map(drop) }.boxed_local());
    waiters.push(async { leaders.next().await.unwrap().map(drop) }.boxed_local());
    let mut waiters = pin!(join_all(waiters));
    super::assert_pending(&mut waiters).await;

    servers.expire(&session).await;
    for result in soon(waiters).await.into_iter().chain(join_all(calls.iter().map(|call| call())).await) {
        assert!(matches!(result, Err(Error::SessionExpired)), "{result:?}");
    }
}
