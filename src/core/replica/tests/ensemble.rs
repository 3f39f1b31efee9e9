//! Clients of an ensemble: sessions, order and replies on a leader and on its learners.

use super::test_ensemble::{TestEnsemble, sync};
use super::*;
use crate::replica::event::RequestKind;
use quorate_base::{DiskCondition, DiskState};
use quorate_zab::{ForwardedRequest, Packet, ServerState};

/// Behaviour 162: a client of a follower reads its own writes: its reads and pings wait for its earlier
/// writes.
#[test]
fn learner_replies_to_clients_like_a_leader() {
    let mut ensemble = TestEnsemble::new();
    let server = ensemble.learners()[0];
    let at = ensemble.client(server);
    ensemble.frames(
        at,
        [
            create(1, "/n", 0),
            read(2, Op::GetData, "/n", Watch::Yes),
            create(3, "/n", 0),
            create(4, "/n/s-", 3),
            set_data(5, "/n", b"x", 0),
            sync(6),
            delete(7, "/n", -1),
            empty_request(8, Op::Ping),
            multi(9, &[(Op::Create, body(&create(1, "/m", 0))), (Op::Delete, body(&delete(1, "/no", -1)))]),
            set_data(10, "/zookeeper/config", b"x", -1),
        ],
    );
    let frames = ensemble.replies(at);
    let headers: Vec<_> = frames.iter().map(|frame| (frame.xid, frame.zxid & 0xffff, frame.err)).collect();
    assert_eq!(
        headers,
        [
            (1, 2, 0),
            (2, 2, 0),
            (3, 3, -110),
            (4, 4, 0),
            (-1, 5, 0),
            (5, 5, 0),
            (6, 5, 0),
            (7, 6, -111),
            (-2, 6, 0),
            (9, 7, 0),
            (10, 8, -102),
        ]
    );
    assert_eq!(frames[3].path(), "/n/s-0000000000");
    assert_eq!(failures(&frames[9]), [0, -101]);
    // A learner forwards an undecodable multi only if every leader can refuse it.
    let broken = ensemble.request(at, request(11, Op::Multi, |_| {}));
    assert_eq!((broken[0].zxid & 0xffff, broken[0].err), (8, -5));
    let broken = ensemble.request(at, multi(12, &[(Op::Create, body(&create(1, "/m", 5)))]));
    assert_eq!((broken[0].zxid & 0xffff, broken[0].err), (9, -5));
    ensemble.assert_in_sync();
    assert_eq!(ensemble.replicas[&server].inspect().outstanding_count, 0);
}

/// Behaviour 163: a sync on a lagging follower is a barrier: later reads of the session see the writes that
/// any server has acknowledged before it.
#[test]
fn read_after_sync_on_a_lagging_follower_sees_acknowledged_writes() {
    let mut ensemble = TestEnsemble::new();
    let [lagging, other] = ensemble.learners()[..] else { panic!("three members") };
    let reader = ensemble.client(lagging);

    for server in [ensemble.leader(), other] {
        let writer = ensemble.client(server);
        let path = format!("/by-{server}");
        let exists = |xid| read(xid, Op::Exists, &path, Watch::No);

        // The other two servers are a quorum, and commit the write without the follower.
        ensemble.delay_packets_to(lagging);
        assert_eq!(ensemble.err(writer, create(1, &path, 0)), 0);
        assert_eq!(ensemble.err(reader, exists(1)), -101, "a read without a sync is stale");

        ensemble.frames(reader, [sync(2), exists(3)]);
        assert_eq!(ensemble.replies(reader), [], "both wait until the follower has the write");

        ensemble.deliver_delayed();
        let replies: Vec<_> = ensemble.replies(reader).iter().map(|frame| (frame.xid, frame.err)).collect();
        assert_eq!(replies, [(2, 0), (3, 0)]);
    }
    ensemble.assert_in_sync();
}

/// Monitoring agents read these counters. As in Apache ZooKeeper, each member counts a write of the membership at its
/// start.
#[test]
fn membership_counts_in_the_write_metrics() {
    let mut ensemble = TestEnsemble::new();
    let client = ensemble.client(1);
    assert_eq!(ensemble.err(client, create(1, "/n", 0)), 0);
    for replica in ensemble.replicas.values() {
        let written = replica.inspect().written;
        let namespaces: Vec<&str> = written.writes.iter().map(|(namespace, _)| namespace).collect();
        assert_eq!(namespaces, ["zookeeper", "n"]);
    }
}

#[test]
fn session_stays_alive_while_its_server_receives_requests() {
    let mut ensemble = TestEnsemble::new();
    let server = ensemble.learners()[0];
    let (busy, silent) = (ensemble.client(server), ensemble.client(server));
    let leader = ensemble.leader();
    let witness = ensemble.client(leader);
    assert_eq!(ensemble.err(busy, create(1, "/busy", 1)), 0);
    assert_eq!(ensemble.err(silent, create(1, "/silent", 1)), 0);
    let start = ensemble.now.mono;
    while !ensemble.closed.contains_key(&silent) {
        assert_eq!(ensemble.err(busy, read(2, Op::Exists, "/", Watch::No)), 0);
        assert_eq!(ensemble.err(witness, empty_request(2, Op::Ping)), 0);
        ensemble.wait(500);
        assert!(ensemble.now.mono.since(start).0 <= 14_000);
    }
    assert!(ensemble.now.mono.since(start).0 >= 10_000);
    (0..20).for_each(|_| {
        ensemble.wait(1_000);
        assert_eq!(ensemble.err(busy, empty_request(3, Op::Ping)), 0);
        assert_eq!(ensemble.err(witness, empty_request(3, Op::Ping)), 0);
    });
    assert_eq!(ensemble.err(witness, read(4, Op::Exists, "/busy", Watch::No)), 0);
    assert_eq!(ensemble.err(witness, read(4, Op::Exists, "/silent", Watch::No)), -101);
    ensemble.assert_in_sync();
}

/// Behaviour 24: sessions and their ephemeral nodes survive a change of leader, which restarts their
/// timeouts.
#[test]
fn leader_loss_keeps_sessions_and_restarts_their_timeouts() {
    let mut ensemble = TestEnsemble::new();
    let leader = ensemble.leader();
    let server = ensemble.learners()[0];
    let at = ensemble.client(server);
    let session = ensemble.session(at);
    assert_eq!(ensemble.err(at, create(1, "/e", 1)), 0);

    // The session is idle for 8 s under each leader: in all, far longer than its timeout of 10 s.
    ensemble.wait(8_000);
    assert_eq!(ensemble.closed.get(&at), None);
    ensemble.stop(leader);
    ensemble.wait_for_service();
    ensemble.wait(8_000);

    let next = ensemble.leader();
    let (again, is_granted) = ensemble.resume_session(next, session);
    assert!(is_granted);
    assert_eq!(ensemble.err(again, set_data(1, "/e", b"", -1)), 0);
    assert_eq!(ensemble.err(again, create(2, "/f", 0)), 0);
    // The old leader restarts with its log and catches up.
    let txns = ensemble.logs[&leader].clone();
    ensemble.start(leader, Recovered { txns, ..Recovered::default() });
    ensemble.wait_for_service();
    let back = ensemble.client(leader);
    assert_eq!(ensemble.err(back, sync(1)), 0);
    assert_eq!(ensemble.err(back, read(2, Op::Exists, "/f", Watch::No)), 0);
    ensemble.assert_in_sync();
}

#[test]
fn leader_loss_keeps_idle_connections() {
    let mut ensemble = TestEnsemble::new();
    let clients = [0, 1].map(|index| ensemble.client(ensemble.learners()[index]));
    ensemble.stop(ensemble.leader());
    ensemble.wait_for_service();
    for (at, path) in clients.into_iter().zip(["/a", "/b"]) {
        assert_eq!(ensemble.err(at, create(1, path, 1)), 0);
    }
    assert_eq!(ensemble.closed.len(), 0);
}

#[test]
fn new_leader_reports_the_epoch_start_and_learners_their_applied_zxid() {
    let mut ensemble = TestEnsemble::new();
    let old = ensemble.leader();
    let [at, other] = [old; 2].map(|server| ensemble.client(server));
    let created = ensemble.request(at, create(1, "/n", 0))[0].zxid;
    let (session, other_session) = (ensemble.session(at), ensemble.session(other));
    let gone = ensemble.logs[&old].clone();
    ensemble.stop(old);
    ensemble.wait_for_service();
    let (leader, learner) = (ensemble.leader(), ensemble.learners()[0]);
    let (at, is_granted) = ensemble.resume_session(leader, session);
    assert!(is_granted);
    let start = ((created >> 32) + 1) << 32;
    let outcomes =
        |frames: Vec<Frame>| frames.iter().map(|frame| (frame.zxid, frame.err)).collect::<Vec<_>>();
    assert_eq!(outcomes(ensemble.request(at, empty_request(1, Op::Ping))), [(start, 0)]);
    assert_eq!(outcomes(ensemble.request(at, read(2, Op::Exists, "/n", Watch::No))), [(start, 0)]);
    assert_eq!(outcomes(ensemble.request(at, read(3, Op::GetData, "/m", Watch::No))), [(start, -101)]);
    assert_eq!(outcomes(ensemble.request(at, sync(4))), [(start, 0)]);
    // A learner replies with its last txn, and refuses clients that have seen the start of the epoch on the leader.
    let (at, is_granted) = ensemble.resume_session(learner, other_session);
    assert!(is_granted);
    assert_eq!(outcomes(ensemble.request(at, empty_request(1, Op::Ping))), [(created, 0)]);
    assert_eq!(outcomes(ensemble.request(at, sync(2))), [(created, 0)]);
    let again = connect_after(Zxid(start), 10_000, session, &session::password(session));
    let ahead = ensemble.connect(learner, again.clone());
    assert_eq!((ensemble.take(ahead).len(), ensemble.closed.get(&ahead)), (0, Some(&CloseMode::Immediate)));
    assert_eq!(outcomes(ensemble.request(at, set_data(3, "/n", b"", -1))), [(start + 1, 0)]);
    let level = ensemble.connect(learner, again);
    assert_eq!(ensemble.take(level).len(), 41);
    // The start of an epoch is no txn, so a returning server is in sync once it has the missing txns.
    ensemble.start(old, Recovered { txns: gone, ..Recovered::default() });
    ensemble.wait_for_service();
    ensemble.assert_in_sync();
}

#[test]
fn server_with_a_lost_disk_syncs_by_snapshot() {
    let mut ensemble = TestEnsemble::new();
    let server = ensemble.learners()[0];
    let leader = ensemble.leader();
    let at = ensemble.client(leader);
    ensemble.stop(server);
    for number in 0..200 {
        assert_eq!(ensemble.err(at, create(1, &format!("/n{number}"), 0)), 0);
    }
    ensemble.logs.remove(&server);
    ensemble.start(
        server,
        Recovered { state: DiskState::new(DiskCondition::Empty, None), ..Recovered::default() },
    );
    ensemble.wait_for_service();
    let back = ensemble.client(server);
    assert_eq!(ensemble.err(back, read(1, Op::Exists, "/n199", Watch::No)), 0);
    assert_eq!(ensemble.err(back, create(2, "/m", 0)), 0);
    ensemble.assert_in_sync();
}

#[test]
fn small_lag_relative_to_the_tree_syncs_by_diff() {
    let trees_sent = |change: fn(&mut Settings)| {
        let mut ensemble = TestEnsemble::with(change);
        let (leader, server) = (ensemble.leader(), ensemble.learners()[0]);
        let at = ensemble.client(leader);
        assert_eq!(ensemble.err(at, create(1, "/n", 0)), 0);
        assert_eq!(ensemble.err(at, set_data(2, "/n", &vec![7; 400 << 10], -1)), 0);
        let txns = ensemble.logs[&server].clone();
        ensemble.stop(server);
        let sent = ensemble.trees_sent;
        for xid in 3..203 {
            assert_eq!(ensemble.err(at, set_data(xid, "/", b"x", -1)), 0);
        }
        ensemble.start(server, Recovered { txns, ..Recovered::default() });
        ensemble.wait_for_service();
        ensemble.assert_in_sync();
        ensemble.trees_sent - sent
    };
    assert_eq!(trees_sent(|settings| settings.diff_per_mille = 330), 0);
    assert_eq!(trees_sent(|settings| settings.diff_per_mille = 0), 1, "50 txns are always retained");
}

#[test]
fn learner_with_a_digest_mismatch_stops_serving_and_resyncs() {
    let mut ensemble = TestEnsemble::new();
    let (leader, server) = (ensemble.leader(), ensemble.learners()[0]);
    let (at, other) = (ensemble.client(leader), ensemble.client(server));
    assert_eq!(ensemble.err(at, create(1, "/a", 0)), 0);
    let lose = |ensemble: &TestEnsemble, id: i64| {
        let empty = |zxid| Tree::from_body(zxid, Tree::new().image().to_body(), None).expect("a tree");
        ensemble.replicas[&id].service().tree.write(|tree| *tree = empty(tree.zxid()));
    };
    lose(&ensemble, server);
    assert_eq!(ensemble.err(at, create(2, "/b", 0)), 0);
    assert_eq!(ensemble.closed.get(&other), Some(&CloseMode::Immediate), "a wrong tree serves no reads");
    ensemble.wait_for_service();
    assert_eq!(ensemble.leader(), leader);
    let back = ensemble.client(server);
    assert_eq!(ensemble.err(back, read(1, Op::Exists, "/a", Watch::No)), 0);
    ensemble.assert_in_sync();
    // After another mismatch it pauses first: it must not spend all its time on fetching trees.
    lose(&ensemble, server);
    assert_eq!(ensemble.err(at, create(3, "/c", 0)), 0);
    assert_eq!(ensemble.status(server), ServerState::Looking);
    ensemble.wait_for_service();
    ensemble.assert_in_sync();
}

#[test]
fn writes_continue_after_leadership_transfer() {
    let mut ensemble = TestEnsemble::new();
    let leader = ensemble.leader();
    let to = ensemble.learners()[0];
    let at = ensemble.client(to);
    let session = ensemble.session(at);
    assert_eq!(ensemble.err(at, create(1, "/n", 1)), 0);
    ensemble.queue.push_back((leader, Event::TransferLeadership(Some(ServerId(to)))));
    ensemble.run();
    ensemble.wait_for_service();
    assert_eq!(ensemble.transferred, Some(Ok(ServerId(to))));
    assert_eq!(ensemble.leader(), to);
    let (again, is_granted) = ensemble.resume_session(leader, session);
    assert!(is_granted);
    assert_eq!(ensemble.err(again, set_data(1, "/n", b"", -1)), 0);
    let nobody = ensemble.learners()[0];
    ensemble.queue.push_back((nobody, Event::TransferLeadership(None)));
    ensemble.run();
    assert!(matches!(ensemble.transferred, Some(Err(_))));
    ensemble.assert_in_sync();
}

/// The next leader may be Apache ZooKeeper, whose pipeline such a multi would stop.
#[test]
fn malformed_multi_behind_a_sync_closes_the_connection_during_a_transfer() {
    let mut ensemble = TestEnsemble::new();
    let (leader, successor) = (ensemble.leader(), ensemble.learners()[0]);
    let at = ensemble.client(leader);

    // The successor does not acknowledge this write, so the transfer will stay pending.
    ensemble.stall_disk(successor);
    assert_eq!(ensemble.err(at, create(1, "/n", 0)), 0);

    // The leader accepts the multi while it can propose, and stops proposing before a quorum confirms the sync.
    ensemble.delay_packets_to(leader);
    ensemble.frames(at, [sync(2), empty_request(3, Op::Multi)]);
    ensemble.queue.push_back((leader, Event::TransferLeadership(Some(ServerId(successor)))));
    ensemble.deliver_delayed();

    let replies: Vec<_> = ensemble.replies(at).iter().map(|frame| (frame.xid, frame.err)).collect();
    assert_eq!(replies, [(2, 0)], "only the sync has a reply");
    ensemble.assert_closed(at, CloseReason::MalformedMulti);
}

/// Apache ZooKeeper matches commits and the replies to syncs with one queue of its requests.
#[test]
fn learner_gets_the_reply_to_a_sync_between_the_commits_of_its_writes() {
    for is_deferred in [false, true] {
        let mut ensemble = TestEnsemble::new();
        let (leader, learner, successor) =
            (ensemble.leader(), ensemble.learners()[0], ensemble.learners()[1]);
        let at = ensemble.client(learner);
        let session = ensemble.session(at);
        let link_to = |id: i64| ensemble.links.iter().find(|(_, far)| far.0 == id).expect("a link").0.1;
        let (link, successor_link) = (link_to(learner), link_to(successor));
        if is_deferred {
            // The transfer defers all requests, and fails since the successor never gets this write.
            ensemble.links.remove(&(leader, successor_link));
            assert_eq!(ensemble.err(at, create(1, "/n", 0)), 0);
            ensemble.queue.push_back((leader, Event::TransferLeadership(Some(ServerId(successor)))));
        }
        let request = |op: Op| {
            let (op, body, identities) = (op.as_wire(), Bytes::new(), Default::default());
            Packet::Request(ForwardedRequest { session, cxid: 7, op, body, identities })
        };
        let requests = [Op::SetData, Op::Sync, Op::SetData, Op::Sync].map(request);
        ensemble.queue.push_back((leader, Event::Packets(link, requests.to_vec())));
        ensemble.sent.clear();
        ensemble.wait(1_500);
        let sent = ensemble.sent.iter().filter(|(near, _)| *near == (leader, link));
        let replies = sent.filter_map(|(_, packet)| match packet {
            Packet::Commit(_) => Some("commit"),
            Packet::Sync => Some("sync"),
            _ => None,
        });
        // Later syncs renew the lease of the learner.
        let replies: Vec<_> = replies.take(4).collect();
        assert_eq!(replies, ["commit", "sync", "commit", "sync"], "{is_deferred}");
    }
}

/// Behaviour 150: a reconfig fires NodeDataChanged on `/zookeeper/config`.
#[test]
fn super_user_reconfig_fires_config_watches() {
    let mut ensemble = TestEnsemble::new();
    let gone = ensemble.learners()[0];
    let server = ensemble.learners()[1];
    let (at, watcher) = (ensemble.client(server), ensemble.client(server));
    let leave = |xid: i32, from: i64| {
        request(xid, Op::Reconfig, |writer| {
            writer.buffer(None).string(&gone.to_string()).buffer(None).i64(from);
        })
    };
    assert_eq!(ensemble.err(watcher, read(1, Op::GetData, "/zookeeper/config", Watch::Yes)), 0);
    assert_eq!(ensemble.err(at, leave(1, -1)), -102);
    assert_eq!(ensemble.err(at, auth("super:test")), 0);
    assert_eq!(ensemble.err(at, leave(2, 77)), -103);
    let frames = ensemble.request(at, leave(3, -1));
    let reply = frames.last().expect("a reply");
    assert_eq!(reply.err, 0);
    let text = Reader::new(reply.body.clone()).buffer("text").expect("data").expect("data");
    let membership = EnsembleConfig::parse(std::str::from_utf8(&text).expect("text")).expect("a membership");
    assert_eq!((membership.members.len(), membership.version.0), (2, reply.zxid));
    assert_eq!((reply.stat().version, reply.stat().mzxid.0), (-1, reply.zxid));
    let outcomes = ensemble.replies(watcher);
    assert_eq!(events(&outcomes), [(3, "/zookeeper/config".to_owned())]);
    assert_eq!(ensemble.err(at, create(4, "/after", 0)), 0);
    let config = ensemble.request(watcher, read(5, Op::GetData, "/zookeeper/config", Watch::No));
    assert!(
        config[0].body.ends_with(&reply.body[reply.body.len() - 68..]),
        "the node has the stat from the reply to the reconfig"
    );
}

#[test]
fn only_leader_connections_look_up_nodes_for_writes() {
    let mut ensemble = TestEnsemble::new();
    let leader = ensemble.leader();
    for server in 1..=3 {
        let at = ensemble.client(server);
        let now = ensemble.now.mono;
        let conn = ensemble.conn(at);
        conn.on_frame(now, set_data(1, "/zookeeper", b"x", 0));
        let events = conn.take_events();
        let [Event::Requests(_, requests)] = &events[..] else { panic!("{events:?}") };
        let RequestKind::Write { seen, .. } = &requests[0].kind else { panic!("{requests:?}") };
        assert_eq!(seen.is_some(), server == leader, "server {server}");
    }
}

#[test]
fn write_carries_its_frame_length_on_every_server() {
    let mut ensemble = TestEnsemble::new();
    for server in 1..=3 {
        let at = ensemble.client(server);
        let now = ensemble.now.mono;
        let conn = ensemble.conn(at);
        let frame = create(1, &"/n".repeat(600), 0);
        let length = frame.len();
        conn.on_frame(now, frame);
        let events = conn.take_events();
        let [Event::Requests(_, requests)] = &events[..] else { panic!("{events:?}") };
        assert_eq!(requests[0].bytes as usize, length, "server {server}");
    }
}

/// A learner reports traffic with its replies to pings, four times per tick.
#[test]
fn session_far_shorter_than_a_tick_lives_as_long_as_its_client_pings() {
    let mut ensemble = TestEnsemble::with(|settings| settings.timeouts.min = Millis(1));
    for server in 1..=3 {
        let at = ensemble.connect(server, connect(200, SessionId::NONE, &[]));
        assert_eq!(ensemble.take(at).len(), 41, "the session is granted");
        for _ in 0..100 {
            ensemble.wait(50);
            assert_eq!(ensemble.request(at, empty_request(-2, Op::Ping)).len(), 1, "server {server}");
        }
        ensemble.wait(2_500);
        assert!(ensemble.closed.contains_key(&at), "an idle session expires within a tick");
    }
}
