//! The promises of single recipes.

use std::num::NonZeroUsize;
use std::pin::pin;
use std::sync::atomic::Ordering::SeqCst;

use futures_util::future::join_all;
use quorate::recipes::*;
use zookeeper_client::{Acl, AuthId, Permission};

use super::{Servers, assert_pending, assert_pending_until, connect_all, new_path};
use crate::testkit::proxy::{Lost, Proxy};
use crate::testkit::slots::take_slot;
use crate::testkit::wait::{soon, until_async};

const TWO: NonZeroUsize = NonZeroUsize::new(2).unwrap();

async fn roles(lock: &Lock) -> String {
    let role = |contender: &Contender| {
        if contender.is_holder { contender.name.to_uppercase() } else { contender.name.clone() }
    };
    lock.contenders().await.unwrap().iter().map(role).collect()
}

#[tokio::test]
async fn reader_does_not_overtake_a_waiting_writer() {
    let (servers, path) = (Servers::start(1), new_path());
    let [session] = servers.sessions().await;
    let (read, write) =
        (Lock::read(&session, &path).with_name("r"), Lock::write(&session, &path).with_name("w"));
    let readers = [read.acquire().await.unwrap(), read.acquire().await.unwrap()];

    let (mut writer, mut reader) = (pin!(write.acquire()), pin!(read.acquire()));
    assert_pending_until(&mut writer, "the writer waits", async || roles(&read).await == "RRw").await;
    assert_pending_until(&mut reader, "all wait", async || roles(&read).await == "RRwr").await;
    assert!(read.try_acquire().await.unwrap().is_none());

    drop(readers);
    let writer = soon(writer).await.unwrap();
    assert_pending(&mut reader).await;
    drop(writer);
    drop(soon(reader).await.unwrap());
}

#[tokio::test]
async fn waiter_whose_node_was_deleted_does_not_get_the_lock() {
    let (servers, path) = (Servers::start(1), new_path());
    let [session] = servers.sessions().await;
    let lock = Lock::new(&session, &path).with_name("c");
    let holder = lock.acquire().await.unwrap();
    let mut waiter = pin!(lock.acquire());
    assert_pending_until(&mut waiter, "one waits", async || roles(&lock).await == "Cc").await;

    let names = session.client().list_children(&path).await.unwrap();
    let name = names.iter().find(|name| !holder.path().ends_with(*name)).unwrap();
    session.client().delete(&format!("{path}/{name}"), None).await.unwrap();
    drop(holder);
    assert!(matches!(soon(waiter).await, Err(Error::NodeDeleted(_))));
}

#[tokio::test]
async fn lock_pipelines_its_delete_create_and_list() {
    let servers = Servers::start(1);
    let proxy = servers.proxy(None).await;
    let session = servers.sessions_behind(&proxy, 1).await.remove(0);
    let lock = Lock::new(&session, &new_path());
    let guard = lock.acquire().await.unwrap();

    // No request gets a reply from here on.
    proxy.state.is_silent.store(true, SeqCst);
    let before = proxy.state.requests.load(SeqCst);
    drop(guard);
    until_async("the delete is sent", async || proxy.state.requests.load(SeqCst) == before + 1).await;
    assert_pending(lock.acquire()).await;
    until_async("the create and the list are sent", async || proxy.state.requests.load(SeqCst) == before + 3)
        .await;
}

#[tokio::test]
async fn semaphore_serves_waiters_in_order() {
    let (servers, path) = (Servers::start(1), new_path());
    let [session] = servers.sessions().await;
    let [a, b, c, d] = ["a", "b", "c", "d"].map(|name| Lock::semaphore(&session, &path, TWO).with_name(name));
    let (_first, second) = (a.acquire().await.unwrap(), b.try_acquire().await.unwrap().unwrap());

    let (mut third, mut fourth) = (pin!(c.acquire()), pin!(d.acquire()));
    assert_pending_until(&mut third, "the third waits", async || roles(&a).await == "ABc").await;
    assert_pending_until(&mut fourth, "all wait", async || roles(&a).await == "ABcd").await;

    drop(second);
    let _third = soon(third).await.unwrap();
    assert_pending(&mut fourth).await;
    let error = Lock::new(&session, &path).acquire().await.unwrap_err();
    assert!(error.to_string().contains("it is a semaphore"), "{error}");
}

#[tokio::test]
async fn disconnect_puts_a_lock_in_doubt_without_losing_it() {
    let servers = Servers::start(1);
    let proxy = Proxy::start(&servers.addresses, Some((20, Lost::Reply))).await;
    let session = connect_all(&proxy.address, 1).await.remove(0);
    let guard = Lock::new(&session, &new_path()).acquire().await.unwrap();
    let (mut doubt, mut loss) = (pin!(guard.in_doubt()), pin!(guard.lost()));
    assert_pending(async { tokio::join!(&mut doubt, &mut loss) }).await;

    while proxy.state.requests.load(SeqCst) <= 20 {
        drop(session.client().sync("/").await);
    }
    soon(doubt).await;
    assert_pending(&mut loss).await;

    session.client().delete(guard.path(), None).await.unwrap();
    assert!(matches!(soon(loss).await.reason, Error::NodeDeleted(_)));
}

#[tokio::test]
async fn next_candidate_leads_when_the_session_of_the_leader_expires() {
    let (servers, path) = (Servers::start(1), new_path());
    let [first, second] = servers.sessions().await;
    let election = Election::new(&second, &path);
    let mut leaders = election.observe().map(|leader| leader.unwrap().map(|leader| leader.name));
    assert_eq!(leaders.next().await.unwrap(), None);

    let leader = Election::new(&first, &path).lead("a").await.unwrap();
    let mut standby = pin!(election.lead("b"));
    assert_pending(&mut standby).await;
    assert_eq!(soon(leaders.next()).await.unwrap().unwrap(), "a");

    servers.expire(&first).await;
    assert!(matches!(soon(leader.lost()).await.reason, Error::SessionExpired | Error::NodeDeleted(_)));
    let standby = soon(standby).await.unwrap();
    assert_eq!(soon(leaders.next()).await.unwrap().unwrap(), "b");
    standby.release().await.unwrap();
    assert_eq!(soon(leaders.next()).await.unwrap(), None);
}

#[tokio::test]
async fn waiter_passes_a_barrier_that_was_open_for_a_moment() {
    let (servers, path) = (Servers::start(1), new_path());
    let proxy = servers.proxy(None).await;
    let session = servers.sessions_behind(&proxy, 1).await.remove(0);
    let barrier = Barrier::new(&session, &path);
    barrier.close().await.unwrap();

    // The waiter sends a sync, a read, and a read with a watch.
    let (mut waiter, before) = (pin!(barrier.wait()), proxy.state.requests.load(SeqCst));
    assert_pending_until(&mut waiter, "it watches", async || proxy.state.requests.load(SeqCst) >= before + 3)
        .await;

    barrier.open().await.unwrap();
    barrier.close().await.unwrap();
    soon(waiter).await.unwrap();
}

#[tokio::test]
async fn dead_member_is_an_error_for_its_whole_team() {
    let (servers, path) = (Servers::start(1), new_path());
    let sessions: [_; 5] = servers.sessions().await;
    let mut team =
        sessions.each_ref().map(|session| DoubleBarrier::new(session, &path, NonZeroUsize::new(5).unwrap()));
    let mut ranks =
        Vec::from_iter(soon(join_all(team.iter_mut().map(DoubleBarrier::enter))).await.into_iter().flatten());
    ranks.sort();
    assert_eq!(ranks, [0, 1, 2, 3, 4]);

    let mut others = pin!(join_all(team[1..].iter_mut().map(DoubleBarrier::leave)));
    assert_pending(&mut others).await;
    servers.expire(&sessions[0]).await;
    assert!(soon(others).await.iter().all(|left| matches!(left, Err(Error::MemberGone(_)))));
}

#[tokio::test]
async fn surplus_members_form_further_teams() {
    let (servers, path) = (Servers::start(1), new_path());
    let sessions: [_; 8] = servers.sessions().await;
    let round = async |session| {
        let mut member = DoubleBarrier::new(session, &path, TWO);
        let rank = member.enter().await.unwrap();
        member.leave().await.map(|()| rank).unwrap()
    };
    assert_eq!(soon(join_all(sessions.iter().map(round))).await.iter().sum::<usize>(), 4);
}

#[tokio::test]
async fn element_of_a_dead_consumer_is_delivered_before_later_ones() {
    let (servers, path) = (Servers::start(1), new_path());
    let [first, second] = servers.sessions().await;
    let queue = Queue::new(&second, &path);
    for element in [b"a", b"b", b"c"] {
        queue.push(element).await.unwrap();
    }
    let take = async || {
        let delivery = queue.take().await.unwrap();
        let data = delivery.data().to_vec();
        delivery.confirm().await.map(|()| data).unwrap()
    };

    let unconfirmed = Queue::new(&first, &path).take().await.unwrap();
    assert_eq!(take().await, b"b");
    servers.expire(&first).await;
    assert!(matches!(unconfirmed.confirm().await, Err(Error::SessionExpired)));
    second.client().sync("/").await.unwrap();
    assert_eq!([take().await, take().await], [b"a", b"c"]);
    assert!(queue.try_take().await.unwrap().is_none());
}

#[tokio::test]
async fn member_of_a_deleted_group_leaves_its_successor_alone() {
    let (servers, path) = (Servers::start(1), new_path());
    let [first, second] = servers.sessions().await;
    let group = Group::new(&second, &path);
    let old = Group::new(&first, &path).join("a", b"old").await.unwrap();
    assert!(matches!(group.join("a", b"new").await, Err(Error::MemberExists(_))));

    group.delete().await.unwrap();
    let _new = group.join("a", b"new").await.unwrap();
    assert!(matches!(soon(old.lost()).await.reason, Error::NodeDeleted(_)));
    old.release().await.unwrap();
    assert_eq!(group.members().await.unwrap()["a"], b"new");

    Config::bytes(&second, &format!("{path}/data")).set(&Vec::new()).await.unwrap();
    assert!(matches!(group.delete().await, Err(Error::Unusable { .. })));
}

#[tokio::test]
async fn stream_of_values_outlives_its_session_and_a_bad_value() {
    let (servers, path) = (Servers::start(1), new_path());
    let [reader, writer] = servers.sessions().await;
    let (mut values, config) = (Config::<u32>::json(&reader, &path).changes(), Config::bytes(&writer, &path));
    assert_eq!(values.next().await.unwrap().unwrap(), None);

    servers.expire(&reader).await;
    config.set(&b"one".into()).await.unwrap();
    assert!(matches!(soon(values.next()).await, Some(Err(Error::Unusable { .. }))));
    assert!(!config.compare_and_set(None, &b"3".into()).await.unwrap());
    assert!(config.compare_and_set(Some(0), &b"2".into()).await.unwrap());
    assert_eq!(soon(values.next()).await.unwrap().unwrap(), Some(Versioned { value: 2, version: 1 }));
}

#[tokio::test]
async fn recipes_do_not_destroy_each_others_nodes() {
    let (servers, path) = (Servers::start(1), new_path());
    let [session] = servers.sessions().await;
    let (inner, config) = (format!("{path}/inner"), Config::json(&session, &path));
    let _guards = [
        Lock::new(&session, &inner).acquire().await.unwrap(),
        Lock::new(&session, &format!("{inner}/x")).acquire().await.unwrap(),
    ];
    assert!(Lock::new(&session, &inner).try_acquire().await.unwrap().is_none());
    assert!(matches!(Config::json(&session, &inner).set(&1).await, Err(Error::Unusable { .. })));

    config.set(&1).await.unwrap();
    assert!(matches!(Barrier::new(&session, &path).open().await, Err(Error::Unusable { .. })));
    assert!(matches!(Group::new(&session, &path).delete().await, Err(Error::Unusable { .. })));
}

#[tokio::test]
async fn value_above_a_lock_outlives_the_lock() {
    take_slot();
    let ensemble =
        quorate::testing::Ensemble::start_with(1, &["znode.container.checkIntervalMs=10"]).unwrap();
    let session = Session::connect(&ensemble.connect_string()).await.unwrap();
    let (guard, config) =
        (Lock::new(&session, "/app/lock").acquire().await.unwrap(), Config::json(&session, "/app"));
    config.set(&1).await.unwrap();

    guard.release().await.unwrap();
    until_async("the lock is deleted", async || session.client().check_stat("/app/lock").await == Ok(None))
        .await;
    assert_pending(config.changes().skip(1).next()).await;
    assert_eq!(config.get().await.unwrap().unwrap().value, 1);
}

#[tokio::test]
async fn data_above_jute_maxbuffer_is_an_error() {
    let servers = Servers::start(1);
    let [session] = servers.sessions().await;
    let error = soon(Queue::new(&session, &new_path()).push(&vec![0; 2 << 20])).await.unwrap_err();
    assert!(error.to_string().contains("jute.maxbuffer"), "{error}");
}

#[tokio::test]
async fn consumers_that_do_not_wait_drain_a_queue() {
    let (servers, path) = (Servers::start(1), new_path());
    let sessions: [_; 6] = servers.sessions().await;
    let queues = sessions.each_ref().map(|session| Queue::new(session, &path));
    for queue in &queues[1..] {
        queue.push(b"").await.unwrap();
    }
    let taken = soon(join_all(queues.iter().map(Queue::try_take))).await;
    assert_eq!(taken.iter().filter(|taken| taken.as_ref().unwrap().is_some()).count(), 5);
}

#[tokio::test]
async fn recipes_need_no_permission_above_their_parent() {
    let (servers, path) = (Servers::start(1), new_path());
    let [session] = servers.sessions().await;
    Config::json(&session, &format!("{path}/team")).set(&0).await.unwrap();
    session.client().set_acl(&path, &[Acl::new(Permission::ADMIN, AuthId::anyone())], None).await.unwrap();

    Config::json(&session, &format!("{path}/team/value")).set(&1).await.unwrap();
    Queue::new(&session, &format!("{path}/team/queue")).push(b"").await.unwrap();
}

#[tokio::test]
async fn acl_and_missing_chroot_are_errors() {
    let (servers, path) = (Servers::start(1), new_path());
    let [session] = servers.sessions().await;
    let restricted = session.with_acl(&[Acl::new(Permission::READ, AuthId::anyone())]);
    let error = Lock::new(&restricted, &path).acquire().await.unwrap_err();
    assert!(matches!(error, Error::Refused { reason: zookeeper_client::Error::NoAuth, .. }), "{error}");

    let session = Session::connect(&format!("{}/missing", servers.addresses)).await.unwrap();
    let error = soon(Lock::new(&session, "/lock").acquire()).await.unwrap_err();
    assert_eq!(error.to_string(), "cannot use /missing: the chroot does not exist");
}
