//! Reads: permissions, limits, and the identities of a connection.

use super::*;
use crate::replica::event::ClientRequest;

const NO_NODE: i32 = -101;
const NO_AUTH: i32 = -102;

/// Behaviour 92: exists on a missing node gets NoNode (-101) and still sets the watch.
///
/// Behaviour 93: getData and getChildren on a missing node get NoNode (-101) and set no watch.
///
/// Behaviour 94: a read that gets NoAuth (-102) sets no watch.
///
/// Behaviour 95: exists needs the READ permission if the node exists, and none if it is missing.
#[test]
fn failed_read_sets_no_watch_except_exists_on_a_missing_node() {
    let mut server = TestServer::new();
    let (id, other) = (server.client(), server.client());
    assert_eq!(server.err(other, create_with(1, Op::Create, "/locked", 0, &acl(31, "digest", "a:b"))), 0);
    for op in [Op::Exists, Op::GetData, Op::GetChildren, Op::GetChildren2] {
        assert_eq!(server.err(id, read(1, op, "/locked", Watch::Yes)), NO_AUTH, "{op:?}");
        assert_eq!(server.err(id, read(1, op, "/missing", Watch::Yes)), NO_NODE, "{op:?}");
    }
    assert_eq!(server.replica.inspect().watch_count, 1);
    assert_eq!(server.err(other, create(1, "/missing", 0)), 0);
    assert_eq!(events(&server.replies(id)), [(1, "/missing".to_owned())]);
}

/// Behaviour 98: reading a malformed path gets NoNode (-101); only exists with a NUL gets BadArguments (-8),
/// and a null path MarshallingError (-5).
#[test]
fn reads_do_not_validate_paths() {
    let mut server = TestServer::new();
    let id = server.client();
    for path in ["nonsense", "/a/", "//", "/..", "/\u{1}"] {
        for op in [Op::Exists, Op::GetData, Op::GetChildren] {
            assert_eq!(server.err(id, read(1, op, path, Watch::No)), NO_NODE, "{path:?}");
        }
    }
    assert_eq!(server.err(id, read(1, Op::GetData, "", Watch::No)), 0, "the empty path is the root");
    assert_eq!(server.err(id, read(1, Op::Exists, "/a\0", Watch::No)), -8);
    for op in [Op::Exists, Op::GetData, Op::GetChildren, Op::GetChildren2] {
        let null = request(1, op, |writer| {
            writer.buffer(None).bool(false);
        });
        assert_eq!(server.err(id, null), -5);
    }
}

/// Behaviour 67: getData returns null data as null, and empty data as empty.
#[test]
fn null_and_empty_data_stay_different() {
    let mut server = TestServer::new();
    let id = server.client();
    for (path, data) in [("/null", None), ("/empty", Some(&b""[..]))] {
        let create = request(1, Op::Create, |writer| {
            writer.string(path).buffer(data);
            Acl::encode_list(&open_acl(), writer);
            writer.i32(0);
        });
        assert_eq!(server.err(id, create), 0);
        let frame = server.request_one(id, read(1, Op::GetData, path, Watch::No));
        let got = Reader::new(frame.body.clone()).buffer("data").expect("data");
        assert_eq!(got.as_deref(), data);
        assert_eq!(frame.stat().data_length, 0);
    }
}

/// Behaviour 99: in a new tree, `/` has cversion -1, `/zookeeper` cversion -2, and `/zookeeper/config`
/// aversion -1.
#[test]
fn fresh_tree_has_the_stats_of_zookeeper() {
    let mut server = TestServer::new();
    let id = server.client();
    let mut stat = |path: &str| server.request_one(id, read(1, Op::Exists, path, Watch::No)).stat();
    assert_eq!((stat("/").cversion, stat("/").num_children), (-1, 1));
    assert_eq!((stat("/zookeeper").cversion, stat("/zookeeper").num_children), (-2, 2));
    assert_eq!(stat("/zookeeper/quota"), Stat::default());
    assert_eq!(stat("/zookeeper/config"), Stat { aversion: -1, ..Stat::default() });
}

/// Behaviour 101: getACL needs READ or ADMIN, and shows a digest as `user:x` to a client without ADMIN.
#[test]
fn acl_digests_are_masked_without_admin_permission() {
    let mut server = TestServer::new();
    let (id, other) = (server.client(), server.client());
    assert_eq!(server.err(id, auth("bob:pw")), 0);
    let mut list = acl(31, "auth", "");
    list.extend(acl(1, "world", "anyone"));
    assert_eq!(server.err(id, create_with(1, Op::Create, "/n", 0, &list)), 0);
    let get = |server: &mut TestServer, id| {
        let frame = server.request_one(
            id,
            request(1, Op::GetAcl, |writer| {
                writer.string("/n");
            }),
        );
        let list = Acl::decode_list(&mut Reader::new(frame.body.clone())).expect("a list").expect("a list");
        list.into_iter().map(|acl| acl.id.id).collect::<Vec<_>>()
    };
    assert_eq!(get(&mut server, id), ["bob:ikIaKsbtGweaHnb/jKn7OHqbunM=", "anyone"]);
    assert_eq!(get(&mut server, other), ["bob:x", "anyone"]);

    let admin_only = [acl(31, "auth", ""), acl(16, "world", "anyone")].concat();
    assert_eq!(server.err(id, set_acl(1, "/n", &admin_only, -1)), 0);
    assert_eq!(get(&mut server, other), ["bob:ikIaKsbtGweaHnb/jKn7OHqbunM=", "anyone"]);
}

/// Behaviour 147: an auth packet takes effect for the requests pipelined after it, and not for those before
/// it.
#[test]
fn auth_applies_to_later_pipelined_requests() {
    let mut server = TestServer::new();
    let id = server.client();
    let only_bob = acl(31, "digest", "bob:ikIaKsbtGweaHnb/jKn7OHqbunM=");
    assert_eq!(server.err(id, create_with(1, Op::Create, "/n", 0, &only_bob)), 0);
    let get = |xid| read(xid, Op::GetData, "/n", Watch::No);
    server.frames(id, [get(1), auth("bob:pw"), get(2)]);
    let errs: Vec<_> = server.replies(id).iter().map(|frame| (frame.xid, frame.err)).collect();
    assert_eq!(errs, [(1, NO_AUTH), (-4, 0), (2, 0)]);
}

/// Behaviour 104: whoAmI includes the client's address, and shows only the user of a digest identity.
///
/// Behaviour 155: the super user passes ACL checks, and whoAmI lists the scheme `super` with an empty user.
#[test]
fn super_user_bypasses_acls() {
    let mut server = TestServer::new();
    let (id, other) = (server.client(), server.client());
    assert_eq!(server.err(other, create_with(1, Op::Create, "/n", 0, &acl(0, "world", "anyone"))), 0);
    assert_eq!(server.err(id, set_data(1, "/n", b"", -1)), NO_AUTH);
    assert_eq!(server.err(id, auth("super:test")), 0);
    assert_eq!(server.err(id, set_data(1, "/n", b"", -1)), 0);
    assert_eq!(server.err(id, read(1, Op::GetData, "/n", Watch::No)), 0);
    let who = server.request_one(id, empty_request(1, Op::WhoAmI));
    let mut reader = Reader::new(who.body.clone());
    let count = reader.i32("count").expect("a count");
    let infos: Vec<_> = (0..count).map(|_| (reader.string("scheme"), reader.string("user"))).collect();
    let pair = |scheme: &str, user: &str| (Ok(Some(scheme.to_owned())), Ok(Some(user.to_owned())));
    // In the order of Apache ZooKeeper's hash table.
    assert_eq!(infos, [pair("super", ""), pair("ip", "127.0.0.1"), pair("digest", "super")]);
}

/// Behaviour 40: the reply to an auth packet has zxid 0, which clients ignore.
///
/// Behaviour 46: a failed auth packet gets AuthFailed (-115) with its own xid, and then the connection is
/// closed.
#[test]
fn unknown_auth_scheme_fails_and_closes_the_connection() {
    let mut server = TestServer::new();
    let id = server.client();
    let unknown = request(-4, Op::Auth, |writer| {
        writer.i32(0).string("nosuch").buffer(Some(b"x"));
    });
    server.frames(id, [unknown, empty_request(1, Op::Ping)]);
    let frames = server.replies(id);
    assert_eq!(frames.len(), 1);
    assert_eq!((frames[0].xid, frames[0].zxid, frames[0].err), (-4, 0, -115));
    assert_eq!(server.closed(id), Some(CloseMode::Graceful));
}

/// Behaviour 161: a server without SASL replies to a SASL packet with no error and a null token.
#[test]
fn sasl_without_configuration_returns_a_null_token() {
    let mut server = TestServer::new();
    let id = server.client();
    let frame = server.request_one(
        id,
        request(7, Op::Sasl, |writer| {
            writer.buffer(Some(b""));
        }),
    );
    assert_eq!((frame.xid, frame.zxid, frame.err, &frame.body[..]), (7, 0, 0, &[255; 4][..]));
}

/// Behaviour 40: the reply to an unknown operation has zxid -1, which clients ignore.
///
/// Behaviour 43: an unknown operation gets Unimplemented (-6), and then the connection is closed.
#[test]
fn unknown_op_gets_a_reply_in_order_and_closes_the_connection() {
    let mut server = TestServer::new();
    let id = server.client();
    server.disk = Disk::Manual;
    let unknown = |xid: i32, op: i32| {
        let mut writer = Writer::new();
        writer.i32(xid).i32(op);
        writer.finish()
    };
    server.frames(id, [create(1, "/n", 0), unknown(2, 99), create(3, "/o", 0)]);
    assert_eq!(server.closed(id), None);
    server.sync();
    let frames = server.replies(id);
    let headers: Vec<_> = frames.iter().map(|frame| (frame.xid, frame.zxid, frame.err)).collect();
    assert_eq!(headers, [(1, 2, 0), (2, -1, -6)]);
    assert_eq!(server.closed(id), Some(CloseMode::Graceful));
    server.disk = Disk::Instant;
    for op in [0, -1, -10, 10, 13, 20] {
        let id = server.client();
        assert_eq!(server.err(id, unknown(2, op)), -6, "{op}");
        assert_eq!(server.closed(id), Some(CloseMode::Graceful));
    }
}

/// Behaviour 44: a frame that is too short for a request header closes the connection.
#[test]
fn malformed_frames_close_the_connection_immediately() {
    for frame in [Bytes::new(), Bytes::from_static(b"1234567"), request(1, Op::Auth, |_| {})] {
        let mut server = TestServer::new();
        let id = server.client();
        assert_eq!(server.request(id, frame), []);
        assert_eq!(server.closed(id), Some(CloseMode::Immediate));
    }
    let mut server = TestServer::new();
    let id = server.accept();
    server.frames(id, [Bytes::from_static(&[0; 20])]);
    assert_eq!((server.take(id).len(), server.closed(id)), (0, Some(CloseMode::Immediate)));
}

/// Behaviour 167: too many reads cause backpressure, not errors: the connection stops reading until the
/// replies are sent.
#[test]
fn large_reads_cause_backpressure() {
    let mut server = TestServer::new();
    let id = server.client();
    let data = vec![7; 100 << 10];
    let large = request(1, Op::Create, |writer| {
        writer.string("/large").buffer(Some(&data));
        Acl::encode_list(&open_acl(), writer);
        writer.i32(0);
    });
    assert_eq!(server.err(id, large), 0);
    let conn = server.conns.get_mut(&id).expect("a connection");
    conn.on_frames(Millis(0), &mut (1..=64).map(|xid| read(xid, Op::GetData, "/large", Watch::No)));
    assert!(!conn.can_read() && conn.has_ready_reads());
    let mut left = 64;
    while left > 0 {
        let replies = conn.take_bytes().len() / (100 << 10);
        assert_eq!(replies, 3.min(left), "the third reply reaches 256 KiB");
        left -= replies;
    }
    assert!(conn.can_read() && !conn.has_ready_reads() && conn.take_bytes().is_empty());
    let reads = (1..=9).map(|xid| read(xid, Op::GetData, "/large", Watch::No));
    conn.on_frames(Millis(0), &mut reads.chain([create(10, "/small", 0)]));
    let sent = conn.take_events();
    let requests = sent.iter().filter_map(|event| match event {
        Event::Requests(_, requests) => Some(requests.len()),
        _ => None,
    });
    assert_eq!(requests.sum::<usize>(), 1, "the event loop gets the write, but not the reads before it");
    assert_eq!(conn.take_bytes().len() / (100 << 10), 9);
}

/// Behaviour 167: too many writes cause backpressure, not errors: the connection stops reading until one has
/// its reply.
#[test]
fn large_writes_cause_backpressure() {
    let mut server = TestServer::new();
    let id = server.client();
    let set = |xid| {
        request(xid, Op::SetData, |writer| {
            writer.string("/").buffer(Some(&vec![7; 1 << 20])).i32(-1);
        })
    };
    let conn = server.conns.get_mut(&id).expect("a connection");
    conn.on_frames(Millis(0), &mut (1..=64).map(set));
    let requests = conn.take_events().into_iter().flat_map(|event| match event {
        Event::Requests(_, requests) => requests,
        _ => Vec::new(),
    });
    let requests: Vec<ClientRequest> = requests.collect();
    assert_eq!((requests.len(), conn.can_read()), (8, false), "eight are more than 8 MiB");
    let runs = vec![ReplyRun { state: Zxid::ZERO, count: 1, bytes: 0, large: None }];
    let pending_bytes = requests[0].pending_bytes as usize;
    let replies = Replies { runs, frames: Bytes::new(), pending_bytes, then: AfterReply::KeepOpen };
    conn.on_message(Millis(0), ConnectionMessage::Replies(replies));
    assert!(conn.can_read());
}

#[test]
fn identities_kept_for_waiting_reads_count_as_pending_bytes() {
    let mut server = TestServer::new();
    let id = server.client();
    server.frames(id, (0..1_000).map(|user| auth(&format!("{user}:x"))));
    assert_eq!(server.replies(id).len(), 1_000);

    // Each credential follows a read that waits for the write, and so makes a copy of more than 30,000 bytes.
    let pair = |xid| [read(xid, Op::Exists, "/", Watch::No), auth(&format!("{xid}:y"))];
    let conn = server.conns.get_mut(&id).expect("a connection");
    conn.on_frames(Millis(0), &mut [set_data(1, "/", b"", -1)].into_iter().chain((2..12).flat_map(pair)));
    assert!(conn.pending_bytes() > 10 * 30_000, "{}", conn.pending_bytes());

    server.frames(id, []);
    assert_eq!((server.replies(id).len(), server.conns[&id].pending_bytes()), (21, 0));
}

/// Each reply must release exactly the bytes that its request has counted. Otherwise the connection stalls after a
/// while.
#[test]
fn replies_release_their_pending_bytes() {
    let mut server = TestServer::new();
    let id = server.client();
    for xid in (1..=60).step_by(4) {
        let get = |xid| read(xid, Op::GetData, "/", Watch::No);
        let sync = request(xid + 2, Op::Sync, |writer| {
            writer.string("/");
        });
        let sent = [get(xid), set_data(xid + 1, "/", &[7; 1 << 20], -1), sync, get(xid + 3)];
        server.frames(id, sent);
        assert_eq!(server.replies(id).len(), 4);
        assert!(server.conns[&id].can_read(), "{xid}");
    }
}

#[test]
fn all_children_number_counts_descendants_and_empty_path_counts_root() {
    let mut server = TestServer::new();
    let id = server.client();
    for path in ["/a", "/a/b", "/a/b/c"] {
        assert_eq!(server.err(id, create(1, path, 0)), 0);
    }
    for (path, expected) in [("/a", 2), ("/a/b/c", 0), ("/", 6), ("", 7)] {
        let count = request(1, Op::GetAllChildrenNumber, |writer| {
            writer.string(path);
        });
        assert_eq!(server.request_one(id, count).body, i32::to_be_bytes(expected)[..], "{path:?}");
    }
}

#[test]
fn null_path_has_no_watcher() {
    let mut server = TestServer::new();
    let id = server.client();
    for op in [Op::CheckWatches, Op::RemoveWatches] {
        for kind in 1..=5 {
            let sent = request(1, op, |writer| {
                writer.i32(-1).i32(kind);
            });
            assert_eq!(server.err(id, sent), -121);
        }
    }
}
