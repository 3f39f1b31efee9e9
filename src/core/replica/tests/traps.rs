//! Details of the protocol that clients depend on and that the other tests do not cover.

use super::*;
use crate::tree::{SetDataTxn, TxnBody};

const NO_NODE: i32 = -101;
const BAD_VERSION: i32 = -103;
const INVALID_ACL: i32 = -114;
const AUTH_FAILED: i32 = -115;
const AUTHENTICATION_REQUIRED: i32 = -124;
const MARSHALLING: i32 = -5;
const UNIMPLEMENTED: i32 = -6;
const BAD_ARGUMENTS: i32 = -8;

fn string_request(op: Op, text: &str) -> Bytes {
    request(1, op, |writer| {
        writer.string(text);
    })
}

/// Decodes the names at the start of a body.
fn names(frame: &Frame) -> Vec<String> {
    let mut reader = Reader::new(frame.body.clone());
    let count = reader.i32("count").expect("a count");
    (0..count).map(|_| reader.string("name").expect("a name").expect("no null")).collect()
}

fn stat(server: &mut TestServer, id: ConnId, path: &str) -> Stat {
    server.request_one(id, read(1, Op::Exists, path, Watch::No)).stat()
}

/// Behaviour 73: clients may create nodes below `/zookeeper` and `/zookeeper/quota`, as quota tools do.
///
/// Behaviour 96: getChildren of a leaf returns an empty list, never a null one.
///
/// Behaviour 97: the names and the stat that getChildren2 returns agree with each other.
///
/// Behaviour 100: in a new tree, the only child of `/` is `zookeeper`.
#[test]
fn children_of_a_fresh_root_and_of_a_leaf_are_listed() {
    let mut server = TestServer::new();
    let id = server.client();
    assert_eq!(names(&server.request_one(id, read(1, Op::GetChildren, "/", Watch::No))), ["zookeeper"]);
    let leaf = server.request_one(id, read(1, Op::GetChildren, "/zookeeper/quota", Watch::No));
    assert_eq!(leaf.body[..], [0; 4], "an empty list, not a null one");
    for path in ["/zookeeper/mine", "/zookeeper/quota/mine"] {
        assert_eq!(server.err(id, create(1, path, 0)), 0, "{path}");
    }
    let both = server.request_one(id, read(1, Op::GetChildren2, "/zookeeper", Watch::No));
    assert_eq!(names(&both).len(), 3);
    assert_eq!(both.stat().num_children, 3, "names and stat are from the same state");
}

/// Behaviour 6: the connect response has protocol version 0, whichever version the client sent.
///
/// Behaviour 11: a new session needs no password; the field may be null.
#[test]
fn connect_accepts_any_protocol_version_and_a_null_password() {
    let mut server = TestServer::new();
    let id = server.accept();
    let mut writer = Writer::new();
    writer.i32(77).i64(0).i32(10_000).i64(0).buffer(None).bool(false);
    server.frames(id, [writer.finish()]);
    let response = server.take(id);
    assert_eq!((response.len(), &response[4..8]), (41, &[0; 4][..]), "the version in the response is 0");
}

/// Behaviour 29: a reply has the xid of its request, even if that is zero or negative.
///
/// Behaviour 30: the reply to a ping has xid -2, whichever xid the ping had.
///
/// Behaviour 31: the reply to a ping has the last applied zxid, no error and no body.
#[test]
fn xid_is_echoed_except_for_ping() {
    let mut server = TestServer::new();
    let id = server.client();
    for xid in [-3, 0, i32::MAX, -8, -100] {
        assert_eq!(server.request_one(id, read(xid, Op::Exists, "/", Watch::No)).xid, xid);
        assert_eq!(server.request_one(id, set_data(xid, "/", b"", -1)).xid, xid);
    }
    let ping = server.request_one(id, empty_request(77, Op::Ping));
    assert_eq!((ping.xid, ping.zxid, ping.err, ping.body.len()), (-2, server.zxid().0, 0, 0));
}

/// Behaviour 16: auth packets do not keep a session alive.
#[test]
fn credentials_do_not_keep_a_session_alive() {
    let mut server = TestServer::new();
    let id = server.accept();
    server.frames(id, [connect(4_000, SessionId::NONE, &[])]);
    for _ in 0..8 {
        server.wait(1_000);
        if server.closed(id).is_some() {
            return;
        }
        server.request(id, auth("a:b"));
    }
    panic!("credentials alone keep the session alive");
}

/// Behaviour 33: a reply with an error has no body.
///
/// Behaviour 35: the replies to delete, setWatches, setWatches2, checkWatches, removeWatches, auth, ping and
/// closeSession have no body. Nor has the reply to deleteContainer, which is Unimplemented (-6): unlike
/// ZooKeeper, Quorate does not let clients request it.
#[test]
fn errors_and_header_only_replies_have_no_body() {
    let mut server = TestServer::new();
    let id = server.client();
    for request in [
        create(1, "/no/n", 0),
        delete(1, "/no", -1),
        set_data(1, "/no", b"", -1),
        set_acl(1, "/no", &open_acl(), -1),
        read(1, Op::Exists, "/no", Watch::No),
        read(1, Op::GetData, "/no", Watch::No),
        read(1, Op::GetChildren, "/no", Watch::No),
        read(1, Op::GetChildren2, "/no", Watch::No),
        string_request(Op::GetAcl, "/no"),
        string_request(Op::GetAllChildrenNumber, "/no"),
    ] {
        let frame = server.request_one(id, request);
        assert_eq!((frame.err, frame.body.len()), (NO_NODE, 0));
    }
    assert_eq!(server.err(id, create(1, "/n", 0)), 0);

    // On a connection of its own, since an unknown operation closes it.
    let other = server.client();
    let frame = server.request_one(other, string_request(Op::DeleteContainer, "/n"));
    assert_eq!((frame.err, frame.body.len()), (UNIMPLEMENTED, 0));

    let watched = |op: Op| {
        request(1, op, |writer| {
            writer.string("/n").i32(2);
        })
    };
    let again = |op: Op, lists: usize| {
        request(1, op, |writer| {
            writer.i64(0);
            for _ in 0..lists {
                writer.count(0);
            }
        })
    };
    assert_eq!(server.err(id, read(1, Op::GetData, "/n", Watch::Yes)), 0);
    for request in [
        watched(Op::CheckWatches),
        watched(Op::RemoveWatches),
        again(Op::SetWatches, 3),
        again(Op::SetWatches, 3),
        again(Op::SetWatches2, 5),
        auth("a:b"),
        empty_request(1, Op::Ping),
        delete(1, "/n", -1),
        empty_request(1, Op::CloseSession),
    ] {
        let frame = server.request_one(id, request.clone());
        assert_eq!((frame.err, frame.body.len()), (0, 0), "{request:?}");
    }
}

/// Behaviour 36: the reply to a successful write has the zxid of its txn, the same that it wrote into the
/// node's stat.
///
/// Behaviour 61: a new node has all three versions at 0, equal czxid, mzxid and pzxid, and equal ctime and
/// mtime.
#[test]
fn new_node_stat_has_the_zxid_of_the_reply() {
    let mut server = TestServer::new();
    let id = server.client();
    let frame = server.request_one(id, create_with(1, Op::Create2, "/n", 0, &open_acl()));
    let made = frame.stat();
    let zxid = Zxid(frame.zxid);
    assert_eq!((made.czxid, made.mzxid, made.pzxid), (zxid, zxid, zxid));
    assert_eq!((made.version, made.cversion, made.aversion, made.ctime), (0, 0, 0, made.mtime));
    assert_eq!(stat(&mut server, id, "/n"), made);
    let set = server.request_one(id, set_data(1, "/n", b"x", -1));
    assert_eq!(set.stat().mzxid, Zxid(set.zxid));
}

/// Behaviour 59: create returns the path; create2, createContainer and createTTL return the path and the
/// stat.
///
/// Behaviour 69: createContainer and createTTL are supported and reply like create2; Curator's recipes create
/// containers by default.
#[test]
fn create_variants_return_path_or_path_and_stat() {
    let mut server = TestServer::new();
    let id = server.client();
    let path_bytes = |path: &str| 4 + path.len();
    let plain = server.request_one(id, create(1, "/plain", 0));
    assert_eq!(plain.body.len(), path_bytes("/plain"));
    let ttl = request(1, Op::CreateTtl, |writer| {
        write_create(writer, "/ttl", 5, &open_acl());
        writer.i64(1_000);
    });
    for (request, path) in [
        (create_with(1, Op::Create2, "/stat", 0, &open_acl()), "/stat"),
        (create_with(1, Op::CreateContainer, "/box", 4, &open_acl()), "/box"),
        (ttl, "/ttl"),
    ] {
        let frame = server.request_one(id, request);
        assert_eq!((frame.err, frame.path(), frame.body.len()), (0, path.to_owned(), path_bytes(path) + 68));
        assert_eq!(frame.stat().ephemeral_owner, 0);
    }
}

/// Behaviour 72: a TTL node is deleted once it has no children and was not modified for its TTL; a container
/// that never had a child stays.
///
/// Behaviour 148: the deletion of an expired TTL node fires watches like any delete.
#[test]
fn expired_ttl_node_without_children_is_deleted() {
    let mut server = TestServer::new();
    let id = server.client();
    for path in ["/parent", "/old", "/changed"] {
        let ttl = request(1, Op::CreateTtl, |writer| {
            write_create(writer, path, 5, &open_acl());
            writer.i64(100_000);
        });
        assert_eq!(server.err(id, ttl), 0);
    }
    assert_eq!(server.err(id, create_with(1, Op::CreateContainer, "/unused", 4, &open_acl())), 0);
    assert_eq!(server.err(id, create(1, "/parent/child", 0)), 0);
    assert_eq!(server.err(id, read(1, Op::Exists, "/old", Watch::Yes)), 0);
    let mut seen_events = Vec::new();
    for second in 0..125 {
        server.wait(1_000);
        if second == 60 {
            assert_eq!(server.err(id, set_data(1, "/changed", b"", -1)), 0);
        }
        seen_events.extend(events(&server.request(id, empty_request(1, Op::Ping))));
    }
    assert_eq!(seen_events, [(2, "/old".to_owned())], "its deletion fires watches, too");
    for (path, err) in [("/old", NO_NODE), ("/parent", 0), ("/changed", 0), ("/unused", 0)] {
        assert_eq!(server.err(id, read(1, Op::Exists, path, Watch::No)), err, "{path}");
    }
}

/// Behaviour 53: a create needs permission on the direct parent only; ACLs are not inherited.
///
/// Behaviour 81: a delete needs permission on the parent; the node's own ACL does not matter.
///
/// Behaviour 158: permissions are not validated: an ACL may have none, or unknown bits, which are kept.
#[test]
fn create_and_delete_check_only_the_parent_acl() {
    let mut server = TestServer::new();
    let (id, other) = (server.client(), server.client());
    let closed = acl(0, "world", "anyone");
    assert_eq!(server.err(other, create(1, "/top", 0)), 0);
    assert_eq!(server.err(other, create(1, "/top/open", 0)), 0);
    assert_eq!(server.err(other, create_with(1, Op::Create, "/top/open/shut", 0, &closed)), 0);
    assert_eq!(server.err(other, set_acl(1, "/top", &acl(16, "ip", "127.0.0.1"), -1)), 0);
    // The ACL of `/top` is not inherited, and a node's own ACL does not protect it from deletion.
    assert_eq!(server.err(id, create(1, "/top/open/new", 0)), 0);
    assert_eq!(server.err(id, delete(1, "/top/open/shut", -1)), 0);

    let list = acl((1 << 9) | 1, "world", "anyone");
    assert_eq!(
        server.err(id, create_with(1, Op::Create, "/bits", 0, &list)),
        0,
        "unknown permission bits are allowed"
    );
    let stored = server.request_one(id, string_request(Op::GetAcl, "/bits")).body;
    assert_eq!(Acl::decode_list(&mut Reader::new(stored)), Ok(Some(list)));
}

/// Behaviour 75: a null ACL gets InvalidACL (-114); it does not mean open access.
///
/// Behaviour 77: the scheme `auth` in an ACL expands to all authenticated identities, but not to the address;
/// without any, the request gets InvalidACL (-114).
///
/// Behaviour 152: digest authentication accepts any password; a different one only gives a different
/// identity.
///
/// Behaviour 153: the identities of several auth packets add up.
#[test]
fn null_acl_or_auth_scheme_without_identities_is_rejected() {
    let mut server = TestServer::new();
    let id = server.client();
    let null = request(1, Op::Create, |writer| {
        writer.string("/n").buffer(None).i32(-1).i32(0);
    });
    assert_eq!(server.err(id, null), INVALID_ACL);
    assert_eq!(server.err(id, create_with(1, Op::Create, "/n", 0, &acl(31, "auth", ""))), INVALID_ACL);
    // Any password is accepted, and gives another identity.
    for credential in ["bob:one", "bob:two", "eve:x"] {
        assert_eq!(server.err(id, auth(credential)), 0);
    }
    assert_eq!(server.err(id, create_with(1, Op::Create, "/n", 0, &acl(31, "auth", ""))), 0);
    let frame = server.request_one(id, string_request(Op::GetAcl, "/n"));
    let list = Acl::decode_list(&mut Reader::new(frame.body)).expect("a list").expect("a list");
    assert_eq!(list.len(), 3, "all identities except the address: {list:?}");
}

/// Behaviour 159: if authentication is required, an unauthenticated client may send auth and SASL packets;
/// anything else gets error -124 and closes the connection.
#[test]
fn required_authentication_closes_unauthenticated_clients() {
    let mut settings = settings();
    settings.clients.schemes.required = vec!["digest".to_owned()];
    let mut server = TestServer::with(settings, Recovered::default());
    let unknown = request(1, Op::Create, |_| {}).slice(..4).into_iter().chain(77_i32.to_be_bytes()).collect();
    let cut = create(1, "/n", 0).slice(..12);
    let ip = request(-4, Op::Auth, |writer| {
        writer.i32(0).string("ip").buffer(None);
    });
    let get = read(1, Op::GetData, "/", Watch::No);
    for first in [get.clone(), empty_request(-2, Op::Ping), empty_request(1, Op::CloseSession), unknown, cut]
    {
        let id = server.client();
        server.frames(id, [ip.clone(), first, auth("bob:pw"), get.clone()]);
        let replies = server.replies(id);
        let headers: Vec<(i64, i32)> = replies.iter().map(|reply| (reply.zxid, reply.err)).collect();
        assert_eq!(headers, [(0, 0), (0, AUTHENTICATION_REQUIRED)]);
        assert_eq!(server.closed(id), Some(CloseMode::Graceful));
    }
    let id = server.client();
    let sasl = request(1, Op::Sasl, |writer| {
        writer.buffer(Some(b""));
    });
    assert_eq!([sasl, auth("bob:pw"), get].map(|request| server.err(id, request)), [0; 3]);
    assert_eq!(server.closed(id), None);
}

#[test]
fn auth_acl_expansion_is_bounded_by_the_txn_size() {
    let mut server = TestServer::new();
    let id = server.client();
    server.frames(id, (1..4096).map(|user| auth(&format!("{user}:x"))));
    assert!(server.replies(id).iter().all(|reply| reply.err == 0));
    let everybody = acl(31, "auth", "");
    assert_eq!(server.err(id, create_with(1, Op::Create, "/n", 0, &everybody)), 0);
    // Each create takes a few bytes of the request, but the expanded ACLs would take gigabytes.
    let create = |node| (Op::Create, body(&create_with(1, Op::Create, &format!("/n/{node}"), 0, &everybody)));
    assert_eq!(server.err(id, multi(1, &(0..20_000).map(create).collect::<Vec<_>>())), MARSHALLING);
    assert_eq!(server.err(id, auth("1:x")), 0, "the identity exists");
    assert_eq!(server.err(id, auth("another:x")), AUTH_FAILED);
    assert_eq!(server.closed(id), Some(CloseMode::Graceful));
}

/// Behaviour 85: only version -1 matches any version; -2 gets BadVersion (-103).
///
/// Behaviour 86: a node's version wraps from 2147483647 to -2147483648.
///
/// Behaviour 87: setData with unchanged data still increments the version and fires watches.
#[test]
fn version_is_compared_literally_and_wraps_around() {
    let mut server = TestServer::new();
    let id = server.client();
    assert_eq!(server.err(id, create(1, "/n", 0)), 0);
    assert_eq!(server.err(id, set_data(1, "/n", b"d", -2)), BAD_VERSION);
    assert_eq!(server.err(id, read(1, Op::GetData, "/n", Watch::Yes)), 0);
    let frames = server.request(id, set_data(1, "/n", b"d", 0));
    assert_eq!(events(&frames), [(3, "/n".to_owned())], "even if the data is the same");
    assert_eq!(frames[1].stat().version, 1);
    // The same history, with a version at the end of its range.
    let mut txns = server.txns.clone();
    let (_, last) = txns.last_mut().expect("a txn");
    let mut txn = Txn::decode(last.clone()).expect("a txn");
    let TxnBody::SetData(set) = txn.body else { panic!("the last txn sets data") };
    txn.body = TxnBody::SetData(SetDataTxn { version: i32::MAX, ..set });
    *last = Txn { digest: None, ..txn }.to_bytes();
    let mut server = TestServer::with(settings(), Recovered { txns, ..Recovered::default() });
    let id = server.client();
    assert_eq!(stat(&mut server, id, "/n").version, i32::MAX);
    assert_eq!(server.request_one(id, set_data(1, "/n", b"d", i32::MAX)).stat().version, i32::MIN);
}

/// Behaviour 102: getEphemerals returns only the nodes of the client's session, and compares the prefix as a
/// plain string.
///
/// Behaviour 103: getAllChildrenNumber counts all descendants; for `/` these include the three system nodes.
#[test]
fn ephemerals_are_listed_by_session_and_prefix() {
    let mut server = TestServer::new();
    let (id, other) = (server.client(), server.client());
    for (client, path) in [(id, "/a1"), (id, "/a2"), (id, "/b"), (other, "/a3")] {
        assert_eq!(server.err(client, create(1, path, 1)), 0);
    }
    let mut listed = |prefix: &str| {
        let mut listed = names(&server.request_one(id, string_request(Op::GetEphemerals, prefix)));
        listed.sort();
        listed
    };
    assert_eq!(listed("/a"), ["/a1", "/a2"], "a prefix is compared as a string");
    assert_eq!(listed("/"), ["/a1", "/a2", "/b"]);
    assert_eq!((listed(" /b\t"), listed("\u{a0}/b")), (vec!["/b".to_owned()], vec![]));
    let number = server.request_one(id, string_request(Op::GetAllChildrenNumber, "/"));
    assert_eq!(number.body[..], 7_i32.to_be_bytes(), "including /zookeeper and its children");
}

/// Behaviour 118: each read of a multiRead succeeds or fails on its own, and none sets a watch.
#[test]
fn multi_read_results_are_independent() {
    let mut server = TestServer::new();
    let id = server.client();
    assert_eq!(server.err(id, create(1, "/n", 0)), 0);
    let reads = request(1, Op::MultiRead, |writer| {
        for (op, path) in [(Op::GetData, "/n"), (Op::GetChildren, "/no"), (Op::GetChildren, "/n")] {
            writer.i32(op.as_wire()).bool(false).i32(-1).string(path).bool(true);
        }
        writer.i32(-1).bool(true).i32(-1);
    });
    let frame = server.request_one(id, reads);
    assert_eq!((frame.err, server.replica.inspect().watch_count), (0, 0), "no watch is left");
    let mut reader = Reader::new(frame.body);
    let header = |reader: &mut Reader| (reader.i32("type"), reader.bool("done"), reader.i32("err"));
    assert_eq!(header(&mut reader), (Ok(4), Ok(false), Ok(0)));
    assert_eq!(reader.buffer("data"), Ok(Some(Bytes::from_static(b"d"))));
    Stat::decode(&mut reader).expect("a stat");
    assert_eq!(header(&mut reader), (Ok(-1), Ok(false), Ok(NO_NODE)));
    assert_eq!(reader.i32("err"), Ok(NO_NODE));
    assert_eq!(header(&mut reader), (Ok(8), Ok(false), Ok(0)));
    assert_eq!(reader.i32("count"), Ok(0));
    assert_eq!(header(&mut reader), (Ok(-1), Ok(true), Ok(-1)));
}

/// Behaviour 117: an invalid path in a multi gets BadArguments (-8) in the operation's result, not in the
/// reply header.
#[test]
fn invalid_path_in_a_multi_fails_in_its_result() {
    let mut server = TestServer::new();
    let id = server.client();
    let frame = server.request_one(id, multi(1, &[(Op::Create, body(&create(1, "/a//b", 0)))]));
    assert_eq!(frame.err, 0);
    assert_eq!(failures(&frame), [NO_NODE], "the parent is checked before the path");
    let frame = server.request_one(id, multi(1, &[(Op::Create, body(&create(1, "/a\u{1}", 0)))]));
    assert_eq!((frame.err, failures(&frame)), (0, vec![BAD_ARGUMENTS]));
}

/// Behaviour 47: after a reconnect, nothing is sent between the connect response and the reply to an auth
/// packet; kazoo takes the next frame for that reply.
///
/// Behaviour 145: several setWatches in a row are accepted, since clients split long lists.
#[test]
fn auth_reply_is_the_first_frame_after_a_reconnect() {
    let mut server = TestServer::new();
    let id = server.client();
    let session = server.session(id);
    let other = server.client();
    assert_eq!(server.err(other, create(1, "/n", 0)), 0);
    let again = server.accept();
    let watches = request(-8, Op::SetWatches, |writer| {
        writer.i64(0).count(1).string("/n").count(0).count(0);
    });
    server.frames(again, [reconnect(session), auth("a:b"), watches.clone(), watches]);
    let bytes = server.take(again);
    let mut reader = Reader::new(bytes.slice(41..));
    let xids = std::iter::from_fn(|| {
        (reader.remaining() > 0)
            .then(|| Frame::decode(reader.buffer("frame").expect("whole frames").expect("no null")).xid)
    });
    assert_eq!(xids.collect::<Vec<_>>(), [-4, -1, -8, -1, -8], "several setWatches in a row are accepted");
}

/// Behaviour 49: a reply above the Java client's limit of 1,048,575 bytes is sent as one frame, neither split
/// nor refused.
#[test]
fn list_of_children_over_the_clients_limit_is_one_frame() {
    let mut server = TestServer::new();
    let id = server.client();
    let name = "x".repeat(1_000);
    for number in 0..1_100 {
        assert_eq!(server.err(id, create(1, &format!("/{name}{number}"), 0)), 0);
    }
    let frame = server.request_one(id, read(1, Op::GetChildren, "/", Watch::No));
    assert!(frame.body.len() > 1_048_575, "{}", frame.body.len());
    assert_eq!(names(&frame).len(), 1_101);
}

/// Behaviour 129: a create fires NodeCreated before the parent's NodeChildrenChanged.
#[test]
fn create_fires_node_event_before_parent_event() {
    let mut server = TestServer::new();
    let (id, other) = (server.client(), server.client());
    assert_eq!(server.err(id, read(1, Op::Exists, "/n", Watch::Yes)), NO_NODE);
    assert_eq!(server.err(id, read(1, Op::GetChildren, "/", Watch::Yes)), 0);
    assert_eq!(server.err(id, read(1, Op::GetData, "/", Watch::Yes)), 0);
    assert_eq!(server.err(other, create(1, "/n", 0)), 0);
    assert_eq!(events(&server.replies(id)), [(1, "/n".to_owned()), (4, "/".to_owned())]);
}
