//! Clients of an ensemble: sessions, order and replies on a leader and on its learners.

use super::together::{At, Together, sync};
use super::*;
use crate::replica::event::RequestKind;
use quorate_zab::{ForwardedRequest, Packet, ServerState};

/// Behaviour 162: a client of a follower reads its own writes: its reads and pings wait for its earlier
/// writes.
#[test]
fn learner_replies_to_clients_like_a_leader() {
    let mut together = Together::new();
    let server = together.learners()[0];
    let at = together.client(server);
    together.frames(
        at,
        [
            create(1, "/n", 0),
            read(2, Op::GetData, "/n", Watch::Yes),
            create(3, "/n", 0),
            create(4, "/n/s-", 3),
            set_data(5, "/n", b"x", 0),
            sync(6),
            delete(7, "/n", -1),
            bare(8, Op::Ping),
            multi(9, &[(Op::Create, body(&create(1, "/m", 0))), (Op::Delete, body(&delete(1, "/no", -1)))]),
            set_data(10, "/zookeeper/config", b"x", -1),
        ],
    );
    let frames = together.replies(at);
    let heads: Vec<_> = frames.iter().map(|frame| (frame.xid, frame.zxid & 0xffff, frame.err)).collect();
    assert_eq!(
        heads,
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
    let broken = together.ask(at, request(11, Op::Multi, |_| {}));
    assert_eq!((broken[0].zxid & 0xffff, broken[0].err), (8, -5));
    let broken = together.ask(at, multi(12, &[(Op::Create, body(&create(1, "/m", 5)))]));
    assert_eq!((broken[0].zxid & 0xffff, broken[0].err), (9, -5));
    together.assert_level();
    assert_eq!(together.replicas[&server].inspect().outstanding_count, 0);
}

/// Behaviour 163: a sync on a lagging follower is a barrier: later reads of the session see the writes that
/// any server has acknowledged before it.
#[test]
fn read_after_sync_on_a_lagging_follower_sees_acknowledged_writes() {
    let mut together = Together::new();
    let [lagging, other] = together.learners()[..] else { panic!("three members") };
    let reader = together.client(lagging);

    for server in [together.leader(), other] {
        let writer = together.client(server);
        let path = format!("/by-{server}");
        let exists = |xid| read(xid, Op::Exists, &path, Watch::No);

        // The other two servers are a quorum, and commit the write without the follower.
        together.delay_packets_to(lagging);
        assert_eq!(together.err(writer, create(1, &path, 0)), 0);
        assert_eq!(together.err(reader, exists(1)), -101, "a read without a sync is stale");

        together.frames(reader, [sync(2), exists(3)]);
        assert_eq!(together.replies(reader), [], "both wait until the follower has the write");

        together.deliver_delayed();
        let replies: Vec<_> = together.replies(reader).iter().map(|frame| (frame.xid, frame.err)).collect();
        assert_eq!(replies, [(2, 0), (3, 0)]);
    }
    together.assert_level();
}

/// Monitoring agents read these counters. As in Apache ZooKeeper, each member counts a write of the membership at its
/// start.
#[test]
fn membership_counts_in_the_write_metrics() {
    let mut together = Together::new();
    let client = together.client(1);
    assert_eq!(together.err(client, create(1, "/n", 0)), 0);
    for replica in together.replicas.values() {
        let written = replica.inspect().written;
        let namespaces: Vec<&str> = written.tallies().map(|(namespace, _)| namespace).collect();
        assert_eq!(namespaces, ["zookeeper", "n"]);
    }
}

/// Behaviour 14: after a session has moved to another server, its old connection still serves reads and
/// pings, but a write closes it without a reply.
#[test]
fn session_moves_to_the_server_where_it_is_resumed() {
    for (from, to) in [(1, 2), (2, 3), (3, 1)] {
        let mut together = Together::new();
        let old = together.client(from);
        let session = together.session(old);
        assert_eq!(together.err(old, create(1, "/e", 1)), 0);
        let (new, is_granted) = together.attach(to, session);
        assert!(is_granted);
        assert_eq!(together.err(new, set_data(1, "/e", b"", -1)), 0);
        // The old connection still serves reads and pings. A write gets no reply.
        assert_eq!(together.err(old, read(2, Op::Exists, "/e", Watch::No)), 0);
        assert_eq!(together.err(old, bare(3, Op::Ping)), 0);
        assert_eq!(together.err(old, sync(4)), 0);
        assert_eq!(together.ask(old, set_data(5, "/e", b"", -1)), []);
        assert_eq!(together.closed.get(&old), Some(&CloseMode::Graceful));
        assert_eq!(together.closed.get(&new), None);
        assert_eq!(together.err(new, set_data(2, "/e", b"", -1)), 0);
        together.assert_level();
    }
}

#[test]
fn moved_session_gets_no_reply_to_a_multi_but_one_to_close() {
    let mut together = Together::new();
    let (one, other) = (together.learners()[0], together.learners()[1]);
    for request in [multi(5, &[(Op::Create, body(&create(1, "/m", 0)))]), create(5, "/m", 0)] {
        let old = together.client(one);
        let session = together.session(old);
        assert!(together.attach(other, session).1);
        assert_eq!(together.ask(old, request), []);
        assert_eq!(together.closed.get(&old), Some(&CloseMode::Graceful));
    }
    let old = together.client(one);
    let session = together.session(old);
    let (new, _) = together.attach(other, session);
    assert_eq!(together.err(old, bare(5, Op::CloseSession)), 0);
    assert_eq!(together.closed.get(&new), Some(&CloseMode::Immediate));
    assert!(!together.attach(one, session).1, "no server knows the session");
    together.assert_level();
}

/// Two voters, and two observers that sync from the follower.
fn with_observers() -> Together {
    let mut together = Together::with(|settings| {
        let line = |id: i64| {
            let role = if id <= 2 { "participant" } else { "observer" };
            format!("server.{id}=h{id}:2888:3888:{role};2181\n")
        };
        let members: String = (1..=4).map(line).collect();
        settings.ensemble = EnsembleConfig::parse(&(members + "version=0")).expect("a membership");
        settings.zab.observer_bytes_max = Some(1 << 20);
    });
    together.start(4, Recovered { may_vote: true, ..Recovered::default() });
    together.wait_for_service();
    let follower = together.learners()[0];
    let sources = [3, 4].map(|id| together.replicas[&id].inspect().zab.source);
    assert_eq!(sources, [Some(ServerId(follower)); 2], "the leader cannot distinguish their requests");
    together
}

#[test]
fn session_moved_behind_a_follower_rejects_writes_of_its_old_connection() {
    let mut together = with_observers();
    let follower = together.learners()[0];
    for (nth, (from, to)) in [(follower, 3), (3, follower), (3, 4), (4, 3)].into_iter().enumerate() {
        let old = together.client(from);
        let session = together.session(old);
        assert_eq!(together.err(old, create(1, &format!("/before-{nth}"), 0)), 0);
        let (new, is_granted) = together.attach(to, session);
        assert!(is_granted, "{from} to {to}");
        together
            .frames(old, [create(2, &format!("/stale-{nth}"), 0), create(3, &format!("/stale-{nth}"), 0)]);
        assert!(together.replies(old).is_empty() && together.closed.contains_key(&old), "{from} to {to}");
        assert_eq!(together.err(new, read(1, Op::Exists, &format!("/stale-{nth}"), Watch::No)), -101);
        assert_eq!(together.err(new, create(2, &format!("/after-{nth}"), 0)), 0);
        let other = together.client(from);
        assert_eq!(
            together.err(other, create(1, &format!("/other-{nth}"), 0)),
            0,
            "the server keeps serving others"
        );
        let (back, is_granted) = together.attach(from, session);
        assert!(is_granted, "{to} to {from}");
        assert_eq!(together.err(back, set_data(1, &format!("/after-{nth}"), b"x", -1)), 0);
    }
    together.assert_level();
}

#[test]
fn session_stays_alive_while_its_server_receives_requests() {
    let mut together = Together::new();
    let server = together.learners()[0];
    let (busy, silent) = (together.client(server), together.client(server));
    let leader = together.leader();
    let witness = together.client(leader);
    assert_eq!(together.err(busy, create(1, "/busy", 1)), 0);
    assert_eq!(together.err(silent, create(1, "/silent", 1)), 0);
    let start = together.now.mono;
    while !together.closed.contains_key(&silent) {
        assert_eq!(together.err(busy, read(2, Op::Exists, "/", Watch::No)), 0);
        assert_eq!(together.err(witness, bare(2, Op::Ping)), 0);
        together.wait(500);
        assert!(together.now.mono.since(start).0 <= 14_000);
    }
    assert!(together.now.mono.since(start).0 >= 10_000);
    (0..20).for_each(|_| {
        together.wait(1_000);
        assert_eq!(together.err(busy, bare(3, Op::Ping)), 0);
        assert_eq!(together.err(witness, bare(3, Op::Ping)), 0);
    });
    assert_eq!(together.err(witness, read(4, Op::Exists, "/busy", Watch::No)), 0);
    assert_eq!(together.err(witness, read(4, Op::Exists, "/silent", Watch::No)), -101);
    together.assert_level();
}

/// Behaviour 24: sessions and their ephemeral nodes survive a change of leader, which restarts their
/// timeouts.
#[test]
fn leader_loss_closes_connections_but_keeps_sessions() {
    let mut together = Together::new();
    let leader = together.leader();
    let server = together.learners()[0];
    let at = together.client(server);
    let session = together.session(at);
    assert_eq!(together.err(at, create(1, "/e", 1)), 0);

    // The session is idle for 8 s under each leader: in all, far longer than its timeout of 10 s.
    together.wait(8_000);
    assert_eq!(together.closed.get(&at), None);
    together.stop(leader);
    assert_eq!(together.closed.get(&at), Some(&CloseMode::Immediate));
    together.wait_for_service();
    together.wait(8_000);

    let next = together.leader();
    let (again, is_granted) = together.attach(next, session);
    assert!(is_granted);
    assert_eq!(together.err(again, set_data(1, "/e", b"", -1)), 0);
    assert_eq!(together.err(again, create(2, "/f", 0)), 0);
    // The old leader restarts with its log and catches up.
    let txns = together.logs[&leader].clone();
    together.start(leader, Recovered { txns, may_vote: true, ..Recovered::default() });
    together.wait_for_service();
    let back = together.client(leader);
    assert_eq!(together.err(back, sync(1)), 0);
    assert_eq!(together.err(back, read(2, Op::Exists, "/f", Watch::No)), 0);
    together.assert_level();
}

#[test]
fn new_leader_reports_the_epoch_start_and_learners_their_applied_zxid() {
    let mut together = Together::new();
    let old = together.leader();
    let at = together.client(old);
    let created = together.ask(at, create(1, "/n", 0))[0].zxid;
    let session = together.session(at);
    let gone = together.logs[&old].clone();
    together.stop(old);
    together.wait_for_service();
    let (leader, learner) = (together.leader(), together.learners()[0]);
    let (at, is_granted) = together.attach(leader, session);
    assert!(is_granted);
    let start = ((created >> 32) + 1) << 32;
    let outcomes =
        |frames: Vec<Frame>| frames.iter().map(|frame| (frame.zxid, frame.err)).collect::<Vec<_>>();
    assert_eq!(outcomes(together.ask(at, bare(1, Op::Ping))), [(start, 0)]);
    assert_eq!(outcomes(together.ask(at, read(2, Op::Exists, "/n", Watch::No))), [(start, 0)]);
    assert_eq!(outcomes(together.ask(at, read(3, Op::GetData, "/m", Watch::No))), [(start, -101)]);
    assert_eq!(outcomes(together.ask(at, sync(4))), [(start, 0)]);
    // A learner replies with its last txn, and refuses clients that have seen the start of the epoch on the leader.
    let (at, is_granted) = together.attach(learner, session);
    assert!(is_granted);
    assert_eq!(outcomes(together.ask(at, bare(1, Op::Ping))), [(created, 0)]);
    assert_eq!(outcomes(together.ask(at, sync(2))), [(created, 0)]);
    let again = connect_after(Zxid(start), 10_000, session, &session::password(session));
    let ahead = together.connect(learner, again.clone());
    assert_eq!((together.take(ahead).len(), together.closed.get(&ahead)), (0, Some(&CloseMode::Immediate)));
    assert_eq!(outcomes(together.ask(at, set_data(3, "/n", b"", -1))), [(start + 1, 0)]);
    let level = together.connect(learner, again);
    assert_eq!(together.take(level).len(), 41);
    // The start of an epoch is no txn, so a returning server is in sync once it has the missing txns.
    together.start(old, Recovered { txns: gone, may_vote: true, ..Recovered::default() });
    together.wait_for_service();
    together.assert_level();
}

#[test]
fn server_with_a_lost_disk_syncs_by_snapshot() {
    let mut together = Together::new();
    let server = together.learners()[0];
    let leader = together.leader();
    let at = together.client(leader);
    together.stop(server);
    for number in 0..200 {
        assert_eq!(together.err(at, create(1, &format!("/n{number}"), 0)), 0);
    }
    together.logs.remove(&server);
    together.start(server, Recovered { may_vote: false, ..Recovered::default() });
    together.wait_for_service();
    let back = together.client(server);
    assert_eq!(together.err(back, read(1, Op::Exists, "/n199", Watch::No)), 0);
    assert_eq!(together.err(back, create(2, "/m", 0)), 0);
    together.assert_level();
}

#[test]
fn small_lag_relative_to_the_tree_syncs_by_diff() {
    let trees_sent = |change: fn(&mut Settings)| {
        let mut together = Together::with(change);
        let (leader, server) = (together.leader(), together.learners()[0]);
        let at = together.client(leader);
        assert_eq!(together.err(at, create(1, "/n", 0)), 0);
        assert_eq!(together.err(at, set_data(2, "/n", &vec![7; 400 << 10], -1)), 0);
        let txns = together.logs[&server].clone();
        together.stop(server);
        let sent = together.trees_sent;
        for xid in 3..203 {
            assert_eq!(together.err(at, set_data(xid, "/", b"x", -1)), 0);
        }
        together.start(server, Recovered { txns, may_vote: true, ..Recovered::default() });
        together.wait_for_service();
        together.assert_level();
        together.trees_sent - sent
    };
    assert_eq!(trees_sent(|settings| settings.diff_per_mille = 330), 0);
    assert_eq!(trees_sent(|settings| settings.diff_per_mille = 0), 1, "50 txns are always retained");
}

#[test]
fn learner_with_a_digest_mismatch_stops_serving_and_resyncs() {
    let mut together = Together::new();
    let (leader, server) = (together.leader(), together.learners()[0]);
    let (at, other) = (together.client(leader), together.client(server));
    assert_eq!(together.err(at, create(1, "/a", 0)), 0);
    let lose = |together: &Together, id: i64| {
        let empty = |zxid| Tree::from_body(zxid, Tree::new().image().to_body(), None).expect("a tree");
        together.replicas[&id].service().tree.write(|tree| *tree = empty(tree.zxid()));
    };
    lose(&together, server);
    assert_eq!(together.err(at, create(2, "/b", 0)), 0);
    assert_eq!(together.closed.get(&other), Some(&CloseMode::Immediate), "a wrong tree serves no reads");
    together.wait_for_service();
    assert_eq!(together.leader(), leader);
    let back = together.client(server);
    assert_eq!(together.err(back, read(1, Op::Exists, "/a", Watch::No)), 0);
    together.assert_level();
    // Another mismatch soon after is only logged: the server must not spend all its time on fetching trees.
    lose(&together, server);
    assert_eq!(together.err(at, create(3, "/c", 0)), 0);
    assert!(matches!(together.status(server), ServerState::Following(..)));
}

#[test]
fn writes_continue_after_leadership_transfer() {
    let mut together = Together::new();
    let leader = together.leader();
    let to = together.learners()[0];
    let at = together.client(to);
    let session = together.session(at);
    assert_eq!(together.err(at, create(1, "/n", 1)), 0);
    together.queue.push_back((leader, Event::TransferLeadership(Some(ServerId(to)))));
    together.run();
    together.wait_for_service();
    assert_eq!(together.transferred, Some(Ok(ServerId(to))));
    assert_eq!(together.leader(), to);
    let (again, is_granted) = together.attach(leader, session);
    assert!(is_granted);
    assert_eq!(together.err(again, set_data(1, "/n", b"", -1)), 0);
    let nobody = together.learners()[0];
    together.queue.push_back((nobody, Event::TransferLeadership(None)));
    together.run();
    assert!(matches!(together.transferred, Some(Err(_))));
    together.assert_level();
}

/// Apache ZooKeeper matches commits and the replies to syncs with one queue of its requests.
#[test]
fn learner_gets_the_reply_to_a_sync_between_the_commits_of_its_writes() {
    for is_deferred in [false, true] {
        let mut together = Together::new();
        let (leader, learner, successor) =
            (together.leader(), together.learners()[0], together.learners()[1]);
        let at = together.client(learner);
        let session = together.session(at);
        let link_to = |id: i64| together.links.iter().find(|(_, far)| far.0 == id).expect("a link").0.1;
        let (link, successor_link) = (link_to(learner), link_to(successor));
        if is_deferred {
            // The transfer defers all requests, and fails since the successor never gets this write.
            together.links.remove(&(leader, successor_link));
            assert_eq!(together.err(at, create(1, "/n", 0)), 0);
            together.queue.push_back((leader, Event::TransferLeadership(Some(ServerId(successor)))));
        }
        let request = |op: Op| {
            let (op, body, identities) = (op.as_wire(), Bytes::new(), Vec::new());
            Packet::Request(ForwardedRequest { session, cxid: 7, op, body, identities })
        };
        let requests = [Op::SetData, Op::Sync, Op::SetData, Op::Sync].map(request);
        together.queue.push_back((leader, Event::Packets(link, requests.to_vec())));
        together.sent.clear();
        together.wait(1_500);
        let sent = together.sent.iter().filter(|(near, _)| *near == (leader, link));
        let replies = sent.filter_map(|(_, packet)| match packet {
            Packet::Commit(_) => Some("commit"),
            Packet::Sync => Some("sync"),
            _ => None,
        });
        assert_eq!(replies.collect::<Vec<_>>(), ["commit", "sync", "commit", "sync"], "{is_deferred}");
    }
}

/// Behaviour 150: a reconfig fires NodeDataChanged on `/zookeeper/config`.
#[test]
fn super_user_reconfig_fires_config_watches() {
    let mut together = Together::new();
    let gone = together.learners()[0];
    let server = together.learners()[1];
    let (at, watcher) = (together.client(server), together.client(server));
    let leave = |xid: i32, from: i64| {
        request(xid, Op::Reconfig, |writer| {
            writer.buffer(None).string(&gone.to_string()).buffer(None).i64(from);
        })
    };
    assert_eq!(together.err(watcher, read(1, Op::GetData, "/zookeeper/config", Watch::Yes)), 0);
    assert_eq!(together.err(at, leave(1, -1)), -102);
    assert_eq!(together.err(at, auth("super:test")), 0);
    assert_eq!(together.err(at, leave(2, 77)), -103);
    let frames = together.ask(at, leave(3, -1));
    let reply = frames.last().expect("a reply");
    assert_eq!(reply.err, 0);
    let text = Reader::new(reply.body.clone()).buffer("text").expect("data").expect("data");
    let ensemble = EnsembleConfig::parse(std::str::from_utf8(&text).expect("text")).expect("a membership");
    assert_eq!((ensemble.members.len(), ensemble.version.0), (2, reply.zxid));
    assert_eq!((reply.stat().version, reply.stat().mzxid.0), (-1, reply.zxid));
    let outcomes = together.replies(watcher);
    assert_eq!(events(&outcomes), [(3, "/zookeeper/config".to_owned())]);
    assert_eq!(together.err(at, create(4, "/after", 0)), 0);
    let config = together.ask(watcher, read(5, Op::GetData, "/zookeeper/config", Watch::No));
    assert!(
        config[0].body.ends_with(&reply.body[reply.body.len() - 68..]),
        "the node has the stat from the reply to the reconfig"
    );
}

#[test]
fn only_leader_connections_look_up_nodes_for_writes() {
    let mut together = Together::new();
    let leader = together.leader();
    for server in 1..=3 {
        let at = together.client(server);
        let now = together.now.mono;
        let conn = together.conn(at);
        conn.on_frame(now, set_data(1, "/zookeeper", b"x", 0));
        let events = conn.take_events();
        let [Event::Requests(_, requests)] = &events[..] else { panic!("{events:?}") };
        let RequestKind::Write { seen, .. } = &requests[0].kind else { panic!("{requests:?}") };
        assert_eq!(seen.is_some(), server == leader, "server {server}");
    }
}

#[test]
fn write_carries_its_frame_length_on_every_server() {
    let mut together = Together::new();
    for server in 1..=3 {
        let at = together.client(server);
        let now = together.now.mono;
        let conn = together.conn(at);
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
    let mut together = Together::with(|settings| settings.timeouts.min = Millis(1));
    for server in 1..=3 {
        let at = together.connect(server, connect(200, SessionId::NONE, &[]));
        assert_eq!(together.take(at).len(), 41, "the session is granted");
        for _ in 0..100 {
            together.wait(50);
            assert_eq!(together.ask(at, bare(-2, Op::Ping)).len(), 1, "server {server}");
        }
        together.wait(2_500);
        assert!(together.closed.contains_key(&at), "an idle session expires within a tick");
    }
}
