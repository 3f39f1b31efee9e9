//! The order of the checks of every write. A failed write uses a zxid, and changes nothing.

use super::*;

const OK: i32 = 0;
const MARSHALLING: i32 = -5;
const UNIMPLEMENTED: i32 = -6;
const BAD_ARGUMENTS: i32 = -8;
const NO_NODE: i32 = -101;
const NO_AUTH: i32 = -102;
const BAD_VERSION: i32 = -103;
const NO_CHILDREN: i32 = -108;
const NODE_EXISTS: i32 = -110;
const NOT_EMPTY: i32 = -111;
const INVALID_ACL: i32 = -114;

/// Sends a write, and checks that its reply has this error and the next zxid.
#[track_caller]
fn assert_write(server: &mut TestServer, id: ConnId, request: Bytes, err: i32) {
    let before = server.zxid().0;
    let frame = server.request_one(id, request.clone());
    assert_eq!((frame.err, frame.zxid), (err, before + 1), "{request:?}");
}

fn create_acl(path: &str, flags: i32, acl: &[Acl]) -> Bytes {
    create_with(1, Op::Create, path, flags, acl)
}

fn create_ttl(path: &str, flags: i32, ttl: i64) -> Bytes {
    request(1, Op::CreateTtl, |writer| {
        write_create(writer, path, flags, &open_acl());
        writer.i64(ttl);
    })
}

/// Returns a server with a client and the nodes `/open`, `/locked` (only ADMIN for the client's address) and
/// `/ephemeral`.
fn server_with_nodes() -> (TestServer, ConnId) {
    let mut server = TestServer::new();
    let id = server.client();
    let locked = acl(16, "ip", "127.0.0.1");
    assert_write(&mut server, id, create(1, "/open", 0), OK);
    assert_write(&mut server, id, create(1, "/open/child", 0), OK);
    assert_write(&mut server, id, create(1, "/locked", 0), OK);
    assert_write(&mut server, id, create(1, "/locked/child", 0), OK);
    assert_write(&mut server, id, set_acl(1, "/locked", &locked, -1), OK);
    assert_write(&mut server, id, create(1, "/ephemeral", 1), OK);
    (server, id)
}

/// Behaviour 37: a failed write takes a zxid, too, and its reply has that zxid.
///
/// Behaviour 51: create checks, in this order: the path's basic form, the ACL, that the parent exists, the
/// CREATE permission, the rest of the path, and that the node is new.
///
/// Behaviour 52: a create with an invalid ACL and a missing parent gets InvalidACL (-114), not NoNode.
///
/// Behaviour 54: a create without permission gets NoAuth (-102), even if the node exists or its name is
/// invalid.
///
/// Behaviour 55: a create below an ephemeral node gets NoChildrenForEphemerals (-108).
///
/// Behaviour 56: creating `/a/` gets NoNode (-101) if `/a` is missing, and BadArguments (-8) if it exists.
///
/// Behaviour 57: creating `/` gets NodeExists (-110), not BadArguments.
///
/// Behaviour 58: a create with unknown flags gets BadArguments (-8) and takes a zxid.
///
/// Behaviour 75: an empty ACL gets InvalidACL (-114).
#[test]
fn create_error_precedence() {
    let (mut server, id) = server_with_nodes();
    let none = Vec::new();
    let null_path = request(1, Op::Create, |writer| {
        writer.buffer(None).buffer(None);
        Acl::encode_list(&none, writer);
        writer.i32(0);
    });
    for (request, err) in [
        // Flags before the path, the path before the ACL, the ACL before the parent.
        (create(1, "nonsense", 7), BAD_ARGUMENTS),
        (create(1, "/open/new", -1), BAD_ARGUMENTS),
        (null_path, MARSHALLING),
        (create_acl("nonsense", 0, &none), BAD_ARGUMENTS),
        (create_acl("/a\0", 0, &none), BAD_ARGUMENTS),
        (create_acl("/missing/new", 0, &none), INVALID_ACL),
        (create_acl("/open/new", 0, &acl(31, "host", "x")), INVALID_ACL),
        // The parent before the rest of the path.
        (create(1, "/missing/", 0), NO_NODE),
        (create(1, "/missing/..", 0), NO_NODE),
        (create(1, "/open/", 0), BAD_ARGUMENTS),
        (create(1, "/open/..", 0), BAD_ARGUMENTS),
        (create(1, "a/b", 0), NO_NODE),
        // The permission before the rest of the path, and before the existence of the node.
        (create(1, "/locked/", 0), NO_AUTH),
        (create(1, "/locked/child", 0), NO_AUTH),
        (create(1, "/open/child", 0), NODE_EXISTS),
        (create(1, "/", 0), NODE_EXISTS),
        (create(1, "/ephemeral/new", 0), NO_CHILDREN),
        (create(1, "/ephemeral/", 0), BAD_ARGUMENTS),
    ] {
        assert_write(&mut server, id, request, err);
    }
}

/// Behaviour 71: a TTL must be between 1 and 2^40 - 1 ms; any other gets BadArguments (-8).
#[test]
fn ttl_is_validated_before_the_path() {
    let (mut server, id) = server_with_nodes();
    for (request, err) in [
        (create(1, "/ttl", 5), BAD_ARGUMENTS),
        (create_with(1, Op::Create2, "/ttl", 6, &open_acl()), BAD_ARGUMENTS),
        (create_ttl("nonsense", 5, 0), BAD_ARGUMENTS),
        (create_ttl("/ttl", 5, 1 << 40), BAD_ARGUMENTS),
        (create_ttl("/ttl", 0, 5), BAD_ARGUMENTS),
        (create_ttl("/ttl", 0, -5), BAD_ARGUMENTS),
        (create_ttl("/ttl", 5, (1 << 40) - 1), OK),
    ] {
        assert_write(&mut server, id, request, err);
    }
    let stat = server.request_one(id, read(1, Op::Exists, "/ttl", Watch::No)).stat();
    assert_eq!(stat.ephemeral_owner, 0, "the owner of a TTL node is hidden");
}

/// Behaviour 70: with TTL nodes disabled, creating one gets Unimplemented (-6), and the connection stays
/// open.
#[test]
fn ttl_without_extended_types_is_unimplemented_and_keeps_the_connection() {
    let plain = Settings { ttl_nodes: Switch::Off, ..settings() };
    let mut server = TestServer::with(plain, Recovered::default());
    let id = server.client();
    assert_write(&mut server, id, create_ttl("/ttl", 5, 0), UNIMPLEMENTED);
    assert_write(&mut server, id, create(1, "/ttl", 6), UNIMPLEMENTED);
    assert_eq!(server.closed(id), None);
}

/// Behaviour 69: createContainer creates a container, and create a plain node, even if the flags disagree.
///
/// Behaviour 72: a container is deleted after its last child.
#[test]
fn op_code_overrides_conflicting_create_flags() {
    let (mut server, id) = server_with_nodes();
    let container = |path: &str, flags| create_with(1, Op::CreateContainer, path, flags, &open_acl());
    assert_write(&mut server, id, container("/c", 4), OK);
    assert_write(&mut server, id, container("/e", 1), OK);
    assert_write(&mut server, id, create(1, "/p", 4), OK);
    for (path, is_container) in [("/c", true), ("/e", true), ("/p", false)] {
        assert_write(&mut server, id, create(1, &format!("{path}/child"), 0), OK);
        assert_write(&mut server, id, delete(1, &format!("{path}/child"), -1), OK);
        // Longer than a round of the reaper, with pings that keep the session alive.
        for _ in 0..13 {
            server.wait(5_000);
            assert_eq!(server.err(id, empty_request(1, Op::Ping)), OK);
        }
        let found = server.err(id, read(1, Op::Exists, path, Watch::No));
        assert_eq!(found, if is_container { NO_NODE } else { OK }, "{path}");
    }
}

/// Behaviour 78: delete checks, in this order: the path, that the parent exists, the DELETE permission, that
/// the node exists, its version, and that it has no children.
///
/// Behaviour 79: deleting a missing node without permission gets NoAuth (-102), not NoNode.
///
/// Behaviour 80: deleting a node that has children with a wrong version gets BadVersion (-103), not NotEmpty.
///
/// Behaviour 82: deleting `/`, `/zookeeper`, `/zookeeper/quota` or `/zookeeper/config` gets BadArguments
/// (-8).
#[test]
fn delete_error_precedence() {
    let (mut server, id) = server_with_nodes();
    for (request, err) in [
        (delete(1, "nonsense", -1), BAD_ARGUMENTS),
        (delete(1, "/", -1), BAD_ARGUMENTS),
        (delete(1, "/zookeeper", -1), BAD_ARGUMENTS),
        (delete(1, "/zookeeper/quota", -1), BAD_ARGUMENTS),
        (delete(1, "/zookeeper/config", -1), BAD_ARGUMENTS),
        (delete(1, "/missing/child", -1), NO_NODE),
        (delete(1, "/locked/missing", -1), NO_AUTH),
        (delete(1, "/open/missing", -1), NO_NODE),
        (delete(1, "/open/", -1), NO_NODE),
        (delete(1, "/open", 7), BAD_VERSION),
        (delete(1, "/open", -2), BAD_VERSION),
        (delete(1, "/open", -1), NOT_EMPTY),
        (delete(1, "/open/child", 0), OK),
        (delete(1, "/open", 0), OK),
    ] {
        assert_write(&mut server, id, request, err);
    }
}

/// Behaviour 84: setData checks the path, that the node exists and the WRITE permission before the version.
///
/// Behaviour 90: setACL checks, in this order: the path, the new ACL, that the node exists, the ADMIN
/// permission, and aversion.
#[test]
fn set_data_and_set_acl_error_precedence() {
    let (mut server, id) = server_with_nodes();
    let none = Vec::new();
    for (request, err) in [
        (set_data(1, "/open/", b"", 7), BAD_ARGUMENTS),
        (set_data(1, "", b"", 7), BAD_ARGUMENTS),
        (set_data(1, "/missing", b"", 7), NO_NODE),
        (set_data(1, "/locked", b"", 7), NO_AUTH),
        (set_data(1, "/open", b"", 7), BAD_VERSION),
        (set_data(1, "/open", b"x", 0), OK),
        (set_data(1, "/open", b"x", 0), BAD_VERSION),
        (set_acl(1, "/open/..", &none, 7), BAD_ARGUMENTS),
        (set_acl(1, "/missing", &none, 7), INVALID_ACL),
        (set_acl(1, "/missing", &open_acl(), 7), NO_NODE),
        (set_acl(1, "/zookeeper/config", &open_acl(), 7), NO_AUTH),
        (set_acl(1, "/locked", &open_acl(), 7), BAD_VERSION),
        // Compared with the ACL's version, not with the data's.
        (set_acl(1, "/open", &open_acl(), 1), BAD_VERSION),
        (set_acl(1, "/open", &open_acl(), 0), OK),
    ] {
        assert_write(&mut server, id, request, err);
    }
}

#[test]
fn reconfig_is_rejected_when_disabled_and_unimplemented_when_standalone() {
    let reconfig = || {
        request(1, Op::Reconfig, |writer| {
            writer.buffer(None).buffer(None).buffer(None).i64(-1);
        })
    };
    let mut server = TestServer::new();
    let id = server.client();
    assert_write(&mut server, id, reconfig(), -123);
    let mut on = settings();
    on.zab.reconfig = zab::Reconfig::Enabled;
    let mut server = TestServer::with(on, Recovered::default());
    let id = server.client();
    assert_write(&mut server, id, reconfig(), UNIMPLEMENTED);
    assert_eq!(server.closed(id), None);
}

/// Behaviour 44: an undecodable request body gets MarshallingError (-5), and the connection stays open.
#[test]
fn undecodable_body_takes_no_zxid() {
    let (mut server, id) = server_with_nodes();
    let before = server.zxid().0;
    let frame = server.request_one(id, request(9, Op::Create, |_| {}));
    assert_eq!((frame.xid, frame.zxid, frame.err), (9, before, MARSHALLING));
    assert_eq!((server.zxid().0, server.closed(id)), (before, None));
    // An undecodable multi uses one.
    assert_write(&mut server, id, request(9, Op::Multi, |_| {}), MARSHALLING);
}

/// Behaviour 91: check in a multi needs an existing, readable node even with version -1; outside a multi it
/// gets Unimplemented (-6) and closes the connection.
#[test]
fn check_is_valid_only_in_a_multi_and_needs_a_readable_node() {
    let (mut server, id) = server_with_nodes();
    let check = |path: &str, version| {
        request(1, Op::Check, |writer| {
            writer.string(path).i32(version);
        })
    };
    for (path, version, err) in [
        ("/open/", -1, BAD_ARGUMENTS),
        ("/missing", -1, NO_NODE),
        ("/locked", -1, NO_AUTH),
        ("/open", 3, BAD_VERSION),
    ] {
        let request = multi(1, &[(Op::Check, body(&check(path, version)))]);
        let frame = server.request_one(id, request);
        assert_eq!((frame.err, failures(&frame)), (0, vec![err]), "{path}");
    }
    let frame = server.request_one(id, check("/open", -1));
    assert_eq!((frame.zxid, frame.err), (-1, UNIMPLEMENTED));
    assert_eq!(server.closed(id), Some(CloseMode::Graceful));
}

/// Behaviour 111: in a multi, the result of create has type 1, and those of create2, createContainer and
/// createTTL have type 15.
#[test]
fn multi_result_of_create_has_type_1_and_of_its_variants_type_15() {
    let (mut server, id) = server_with_nodes();
    for (op, request, expected) in [
        (Op::Create, create(1, "/plain", 0), 1),
        (Op::Create2, create(1, "/with-stat", 0), 15),
        (Op::CreateContainer, create(1, "/container", 4), 15),
        (Op::CreateTtl, create_ttl("/ttl", 5, 60_000), 15),
    ] {
        let frame = server.request_one(id, multi(1, &[(op, body(&request))]));
        assert_eq!(Reader::new(frame.body).i32("type"), Ok(expected), "{op:?}");
    }
}

/// Behaviour 112: each operation of a multi sees the changes of the earlier ones.
///
/// Behaviour 113: all changes of a multi have the same zxid.
///
/// Behaviour 120: the result of setData in a multi is the stat after that operation, not after the whole
/// multi.
#[test]
fn operations_of_a_multi_see_each_other_and_share_one_zxid() {
    let (mut server, id) = server_with_nodes();
    let zxid = server.zxid().0 + 1;
    let ops = [
        (Op::Create, body(&create(1, "/m", 0))),
        (Op::Create2, body(&create(1, "/m/n-", 2))),
        (Op::SetData, body(&set_data(1, "/m", b"new", 0))),
        (Op::Check, body(&delete(1, "/m", 1))),
        (Op::Delete, body(&delete(1, "/m/n-0000000000", -1))),
    ];
    let frame = server.request_one(id, multi(1, &ops));
    assert_eq!((frame.err, frame.zxid), (0, zxid));
    let mut reader = Reader::new(frame.body.clone());
    let header = |reader: &mut Reader| (reader.i32("type"), reader.bool("done"), reader.i32("err"));
    assert_eq!(header(&mut reader), (Ok(1), Ok(false), Ok(0)));
    assert_eq!(reader.string("path"), Ok(Some("/m".to_owned())));
    assert_eq!(header(&mut reader), (Ok(15), Ok(false), Ok(0)));
    assert_eq!(reader.string("path"), Ok(Some("/m/n-0000000000".to_owned())));
    assert_eq!(Stat::decode(&mut reader).map(|stat| stat.czxid), Ok(Zxid(zxid)));
    assert_eq!(header(&mut reader), (Ok(5), Ok(false), Ok(0)));
    // The stat after this operation, not after the whole multi.
    let stat = Stat::decode(&mut reader).expect("a stat");
    assert_eq!((stat.version, stat.num_children, stat.mzxid), (1, 1, Zxid(zxid)));
    assert_eq!(header(&mut reader), (Ok(13), Ok(false), Ok(0)));
    assert_eq!(header(&mut reader), (Ok(2), Ok(false), Ok(0)));
    assert_eq!(header(&mut reader), (Ok(-1), Ok(true), Ok(-1)));
    assert_eq!(reader.remaining(), 0);
}

/// Behaviour 65: a create that is rolled back does not advance the sequence number.
///
/// Behaviour 107: a failed multi has no error in its reply header; all of its results are error results.
///
/// Behaviour 110: in a failed multi, the operations before the failing one report 0, and those after it -2.
///
/// Behaviour 115: an empty multi succeeds, with no results.
///
/// Behaviour 119: a failed multi takes one zxid.
#[test]
fn failed_multi_is_rolled_back() {
    let (mut server, id) = server_with_nodes();
    let ops = [
        (Op::Create, body(&create(1, "/open/n-", 2))),
        (Op::Create, body(&create(1, "/missing/x", 0))),
        (Op::Delete, body(&delete(1, "/open", -1))),
    ];
    let zxid = server.zxid().0 + 1;
    let frame = server.request_one(id, multi(1, &ops));
    assert_eq!((frame.err, frame.zxid, failures(&frame)), (0, zxid, vec![0, NO_NODE, -2]));
    // The digest in the txn is that of the unchanged tree.
    let txn = last_txn(&server);
    assert_eq!(txn.digest, Some(server.replica.inspect().digest));
    let frame = server.request_one(id, create(1, "/open/n-", 2));
    assert_eq!(frame.path(), "/open/n-0000000001", "the counter is rolled back");
    let frame = server.request_one(id, multi(1, &[]));
    assert_eq!((frame.err, failures(&frame)), (0, vec![]));
}

/// Behaviour 60: create returns the full path, including the sequence number.
///
/// Behaviour 63: the sequence number has ten digits and counts all children ever created, under any name; a
/// delete does not lower it.
///
/// Behaviour 64: children that are not sequential count, too, so the first sequence number need not be 0.
///
/// Behaviour 66: a sequential create may have an empty name, such as `/q/`.
#[test]
fn sequence_numbers_count_every_child_ever_created() {
    let mut server = TestServer::new();
    let id = server.client();
    let mut made = |request: Bytes| server.request_one(id, request).path();
    assert_eq!(made(create(1, "/q", 0)), "/q");
    assert_eq!(made(create(1, "/q/a", 0)), "/q/a");
    assert_eq!(made(create(1, "/q/b", 0)), "/q/b");
    assert_eq!(made(create(1, "/q/n-", 2)), "/q/n-0000000002");
    assert_eq!(made(create(1, "/q/", 3)), "/q/0000000003");
    assert_eq!(made(create(1, "/q/.", 2)), "/q/.0000000004");
    assert_eq!(made(create(1, "/", 2)), "/0000000001");
    assert_eq!(server.err(id, delete(1, "/q/a", -1)), OK);
    assert_eq!(server.err(id, create(1, "/q/b", 0)), NODE_EXISTS);
    assert_eq!(server.request_one(id, create(1, "/q/n-", 2)).path(), "/q/n-0000000005");
}

/// Behaviour 65: pipelined sequential creates get consecutive numbers before any of them is applied.
#[test]
fn pipelined_writes_see_outstanding_changes() {
    let mut server = TestServer::new();
    let id = server.client();
    server.disk = Disk::Manual;
    let requests = [
        create(1, "/q", 0),
        create(2, "/q/n-", 2),
        create(3, "/q/n-", 2),
        create(4, "/q/n-", 2),
        delete(5, "/q/n-0000000001", -1),
        set_data(6, "/q", b"x", 0),
        set_data(7, "/q", b"x", 0),
        delete(8, "/q/n-0000000001", -1),
        create(9, "/q/n-", 2),
    ];
    let count = requests.len();
    server.frames(id, requests);
    assert_eq!(server.replies(id), [], "nothing is durable");
    (0..count).for_each(|_| server.sync());
    let frames = server.replies(id);
    let errs: Vec<i32> = frames.iter().map(|frame| frame.err).collect();
    assert_eq!(errs, [0, 0, 0, 0, 0, 0, BAD_VERSION, NO_NODE, 0]);
    assert_eq!(frames[3].path(), "/q/n-0000000002");
    assert_eq!(frames[8].path(), "/q/n-0000000003");
}

/// Behaviour 62: a create increments the parent's cversion and sets its pzxid, but leaves its version, mzxid
/// and mtime.
///
/// Behaviour 83: a delete increments the parent's cversion and sets its pzxid.
///
/// Behaviour 88: setData returns the stat after the change.
///
/// Behaviour 89: setACL increments aversion and changes nothing else in the stat.
#[test]
fn each_write_changes_only_its_own_stat_fields() {
    let mut server = TestServer::new();
    let id = server.client();
    let parent = server.request_one(id, create_with(1, Op::Create2, "/p", 0, &open_acl())).stat();
    let stat = |server: &mut TestServer| server.request_one(id, read(1, Op::Exists, "/p", Watch::No)).stat();
    let created = server.request_one(id, create(1, "/p/a", 0)).zxid;
    let with_child = stat(&mut server);
    let expected = Stat { cversion: 1, num_children: 1, pzxid: Zxid(created), ..parent };
    assert_eq!(with_child, expected);
    let deleted = server.request_one(id, delete(1, "/p/a", -1)).zxid;
    let without = stat(&mut server);
    assert_eq!(without, Stat { cversion: 2, num_children: 0, pzxid: Zxid(deleted), ..expected });
    server.now.wall_ms += 5;
    let set = server.request_one(id, set_data(1, "/p", b"xyz", -1));
    let changed =
        Stat { mzxid: Zxid(set.zxid), mtime: without.mtime + 5, version: 1, data_length: 3, ..without };
    assert_eq!(set.stat(), changed);
    let acl = server.request_one(id, set_acl(1, "/p", &open_acl(), -1));
    assert_eq!(acl.stat(), Stat { aversion: 1, ..changed });
}

#[test]
fn oversized_txn_is_rejected_before_proposal() {
    let mut server = TestServer::new();
    let id = server.client();
    let large = vec![7; 600_000];
    let ops: Vec<_> = (0..4).map(|_| (Op::SetData, body(&set_data(1, "/", &large, -1)))).collect();
    assert_write(&mut server, id, multi(1, &ops), MARSHALLING);
    assert_write(&mut server, id, set_data(1, "/", &large, -1), OK);
    assert!(server.txns.iter().all(|(_, txn)| txn.len() < 2 * 1_048_575));
}

#[test]
fn ephemerals_that_would_overflow_the_close_session_txn_are_rejected() {
    let mut server = TestServer::new();
    let id = server.client();
    let name = "x".repeat(1_000);
    let mut errs = (0..2_100).map(|_| server.err(id, create(1, &format!("/{name}"), 3))).enumerate();

    // Each path takes 1,015 bytes of the 2 MiB.
    assert_eq!(errs.find(|(_, err)| *err != OK), Some((2_066, MARSHALLING)));
    let frame = server.request_one(id, empty_request(1, Op::CloseSession));
    assert_eq!(frame.err, OK);
    assert_eq!(server.replica.inspect().ephemeral_count, 0);
}

#[test]
fn null_acl_in_a_multi_decodes_only_for_create_ttl() {
    let mut server = TestServer::new();
    let id = server.client();
    let create = |op: Op, flags: i32, ttl: Option<i64>| {
        let request = request(1, op, |writer| {
            writer.string("/n").buffer(None).i32(-1).i32(flags);
            if let Some(ttl) = ttl {
                writer.i64(ttl);
            }
        });
        multi(1, &[(op, body(&request))])
    };
    for (flags, ttl, expected) in [(5, 9, INVALID_ACL), (0, 9, INVALID_ACL), (5, -3, BAD_ARGUMENTS)] {
        let frame = server.request_one(id, create(Op::CreateTtl, flags, Some(ttl)));
        assert_eq!((frame.err, failures(&frame)), (0, vec![expected]), "flags {flags}, ttl {ttl}");
    }
    for op in [Op::Create, Op::Create2, Op::CreateContainer] {
        assert_eq!(server.err(id, create(op, 0, None)), MARSHALLING, "{op:?}");
    }
}

/// Each create writes the parent, which so has outstanding changes long after its own creation is applied.
#[test]
fn duplicate_create_fails_while_the_parent_has_outstanding_changes() {
    let mut server = TestServer::new();
    let id = server.client();
    server.disk = Disk::Manual;
    server.frames(id, [create(1, "/p", 0), create(2, "/p/a", 0), create(3, "/p/b", 0)]);
    server.sync();
    server.sync();
    server.frames(id, [create(4, "/p/a", 0), create(5, "/p/b", 0)]);
    server.sync_all();
    let errs: Vec<i32> = server.replies(id).iter().map(|frame| frame.err).collect();
    assert_eq!(errs, [OK, OK, OK, NODE_EXISTS, NODE_EXISTS]);
    let stat = server.request_one(id, read(6, Op::Exists, "/p", Watch::No)).stat();
    assert_eq!((stat.cversion, stat.num_children), (2, 2), "a failed create does not change the parent");
}
