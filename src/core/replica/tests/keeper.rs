//! The extensions of ClickHouse Keeper: who gets them, and what they do.

mod model;

use super::test_ensemble::TestEnsemble;
use super::*;
use crate::proto::ErrorCode::{self, BadArguments, BadVersion, NoAuth, NoNode, NodeExists, NotEmpty};
use crate::proto::keeper::KeeperOp;
use crate::proto::perms;
use crate::replica::keeper::{FLAGS_PATH, KeeperSettings};
use crate::tree::TxnBody;
use quorate_zab::Standing;

pub(super) const KEEPER: Option<KeeperSettings> = Some(KeeperSettings { request_bytes_max: 1_000 });

pub(super) fn read_flags() -> Bytes {
    read(1, Op::GetData, FLAGS_PATH, Watch::No)
}

/// Returns a standalone server with these nodes, and a client that has read the flags.
fn server_with(paths: &[&str]) -> (TestServer, ConnId) {
    let mut server = TestServer::with(
        Settings { keeper: KEEPER, quotas: Switch::On, ttl_nodes: Switch::Off, ..settings() },
        Recovered::default(),
    );
    let id = server.client();
    assert_eq!(server.err(id, read_flags()), 0);
    paths.iter().for_each(|path| assert_eq!(server.err(id, create(1, path, 0)), 0));
    (server, id)
}

pub(super) fn keeper(op: KeeperOp, path: &str, fill: impl FnOnce(&mut Writer) -> &mut Writer) -> Bytes {
    let mut request = Writer::new();
    fill(request.i32(1).i32(op.as_wire()).string(path));
    request.finish()
}

/// Returns a request whose only argument after the path is a version or a limit.
pub(super) fn with_number(op: KeeperOp, path: &str, number: i32) -> Bytes {
    keeper(op, path, |writer| writer.i32(number))
}

pub(super) fn create_if_absent(path: &str, flags: i32) -> Bytes {
    let mut request = Writer::new();
    write_create(request.i32(1).i32(KeeperOp::CreateIfNotExists.as_wire()), path, flags, &open_acl());
    request.finish()
}

/// Returns a multi or a multiRead of whole requests.
pub(super) fn batch(op: Op, parts: &[Bytes]) -> Bytes {
    request(1, op, |writer| {
        for part in parts {
            writer.raw(&part[4..8]).bool(false).i32(-1).raw(&part[8..]);
        }
        writer.i32(-1).bool(true).i32(-1);
    })
}

pub(super) fn names(reader: &mut Reader) -> Vec<String> {
    let mut names: Vec<String> =
        (0..reader.i32("count").unwrap()).map(|_| reader.string("name").unwrap().unwrap()).collect();
    names.sort();
    names
}

fn code(result: Result<(), ErrorCode>) -> i32 {
    result.map_or_else(ErrorCode::as_wire, |()| 0)
}

#[test]
fn keeper_dialect_begins_with_the_read_of_the_feature_flags() {
    let (mut server, clickhouse) = server_with(&[]);
    assert_eq!(server.request_one(clickhouse, read_flags()).body[..6], *hex("00000002 fff6"), "all but TTL");
    let limit = server.request_one(clickhouse, read(1, Op::GetData, "/keeper/max_request_size", Watch::No));
    assert_eq!(limit.path(), (128 << 20).to_string());

    // Only a write is limited to the size of a txn.
    let reads = vec![read(1, Op::Exists, "/", Watch::No); 200];
    assert_eq!(server.err(clickhouse, batch(Op::MultiRead, &reads)), 0);
    assert_eq!(server.err(clickhouse, set_data(1, "/", &[0; 1_000], -1)), BadArguments.as_wire());

    // A failed part keeps its type and has no body, unlike in ZooKeeper.
    let missing = || batch(Op::MultiRead, &[read(1, Op::GetData, "/missing", Watch::No)]);
    assert_eq!(
        server.request_one(clickhouse, missing()).body,
        hex("00000004 00 ffffff9b ffffffff 01 ffffffff")
    );
    let other = server.client();
    assert_eq!(
        server.request_one(other, missing()).body,
        hex("ffffffff 00 ffffff9b ffffff9b ffffffff 01 ffffffff")
    );
    assert_eq!(server.err(other, read(1, Op::Exists, "/keeper", Watch::No)), NoNode.as_wire());
    assert_eq!(server.err(other, create_if_absent("/a", 0)), ErrorCode::Unimplemented.as_wire());

    let mut plain = TestServer::new();
    let id = plain.client();
    assert_eq!(plain.err(id, read_flags()), NoNode.as_wire());
}

#[test]
fn keeper_flags_need_this_server_and_its_leader() {
    let is_offered = |ensemble: &mut TestEnsemble, server| {
        let client = ensemble.client(server);
        ensemble.err(client, read_flags()) == 0
    };

    // Server 3 leads at first.
    let mut ensemble =
        TestEnsemble::with(|settings| settings.keeper = KEEPER.filter(|_| settings.zab.id.0 != 1));
    assert_eq!([1, 2, 3].map(|server| is_offered(&mut ensemble, server)), [false, true, true]);

    let client = ensemble.client(2);
    assert_eq!(ensemble.err(client, read_flags()), 0);
    assert_eq!(ensemble.err(client, create_if_absent("/a", 0)), 0);
    ensemble.assert_in_sync();
    ensemble.queue.push_back((3, Event::TransferLeadership(Some(ServerId(1)))));
    ensemble.wait(100);
    ensemble.wait_for_service();
    assert_eq!(ensemble.leader(), 1);
    assert!(ensemble.closed.contains_key(&client), "the connection that has seen the flags is closed");
    assert_eq!([1, 2, 3].map(|server| is_offered(&mut ensemble, server)), [false; 3]);
}

#[test]
fn flag_for_ttl_nodes_is_that_of_the_leader() {
    let mut ensemble = TestEnsemble::with(|settings| {
        settings.keeper = KEEPER;
        settings.ttl_nodes = if settings.zab.id.0 == 3 { Switch::Off } else { Switch::On };
    });
    let client = ensemble.client(1);
    assert_eq!(ensemble.request(client, read_flags())[0].body[4..6], [0xff, 0xf6]);
}

#[test]
fn multi_read_of_a_few_long_names_is_limited_in_both_dialects() {
    let (mut server, clickhouse) = server_with(&["/a"]);
    let other = server.client();
    assert_eq!(server.err(other, create(1, &format!("/a/{}", "n".repeat(900_000)), 0)), 0);
    let lists = batch(Op::MultiRead, &vec![read(1, Op::GetChildren, "/a", Watch::No); 3_000]);
    assert_eq!(server.err(clickhouse, lists.clone()), ErrorCode::MarshallingError.as_wire());
    assert!(server.request(other, lists).is_empty() && server.closed(other).is_some());
}

#[test]
fn guest_offers_the_keeper_flags_of_its_ensemble() {
    let with_keeper: fn(&mut Settings) = |settings| settings.keeper = KEEPER;
    for (of_members, err) in [(with_keeper, 0), (|_| {}, NoNode.as_wire())] {
        let mut ensemble = TestEnsemble::with(of_members);
        ensemble.change = |settings| {
            (settings.zab.standing, settings.zab.observer, settings.keeper) = (Standing::Guest, true, KEEPER);
        };
        ensemble.start(-5, Recovered::default());
        ensemble.wait_for_service();
        let client = ensemble.client(-5);
        assert_eq!(ensemble.err(client, read_flags()), err);
        if err == 0 {
            assert_eq!(ensemble.request(client, create_if_absent("/a", 1))[0].path(), "/a");
        }
    }
}

#[test]
fn recursive_removal_is_a_multi_of_deletes_that_fire_watches() {
    let (mut server, id) = server_with(&["/a", "/a/b", "/a/b/c"]);
    let watches = [
        read(1, Op::Exists, "/a/b/c", Watch::Yes),
        keeper(KeeperOp::FilteredList, "/", |writer| writer.bool(true).u8(0)),
    ];
    assert_eq!(server.err(id, batch(Op::MultiRead, &watches)), 0);
    assert_eq!(server.err(id, with_number(KeeperOp::RemoveRecursive, "/a", 2)), NotEmpty.as_wire());

    let frames = server.request(id, with_number(KeeperOp::RemoveRecursive, "/a", 3));
    assert_eq!(events(&frames), [(2, "/a/b/c".to_owned()), (4, "/".to_owned())]);
    assert_eq!((frames[2].err, frames[2].body.len()), (0, 0));
    let TxnBody::Multi(ops) = last_txn(&server).body else { panic!("a multi") };
    assert_eq!(Vec::from_iter(ops.iter().filter_map(TxnBody::path)), ["/a/b/c", "/a/b", "/a"]);

    for (path, result) in
        [("/a", Ok(())), ("/x/y", Ok(())), ("/", Err(BadArguments)), ("/zookeeper", Err(BadArguments))]
    {
        assert_eq!(server.err(id, with_number(KeeperOp::RemoveRecursive, path, 100)), code(result), "{path}");
    }
}

#[test]
fn recursive_removal_above_the_size_of_a_txn_is_refused() {
    let (mut server, id) = server_with(&["/a"]);
    (0..20).for_each(|index| assert_eq!(server.err(id, create(1, &format!("/a/{index:050}"), 0)), 0));
    assert_eq!(server.err(id, with_number(KeeperOp::RemoveRecursive, "/a", -1)), NotEmpty.as_wire());
    assert_eq!(server.request_one(id, read(1, Op::Exists, "/a", Watch::No)).stat().num_children, 20);
}

#[test]
fn keeper_requests_obey_acls() {
    let (mut server, id) = server_with(&["/a", "/a/hidden", "/a/hidden/below", "/a/open"]);
    assert_eq!(server.err(id, set_acl(1, "/a/hidden", &acl(perms::ADMIN, "world", "anyone"), -1)), 0);
    for request in [
        with_number(KeeperOp::RemoveRecursive, "/a", 100),
        with_number(KeeperOp::RemoveRecursive, "/a/hidden/missing", 100),
        with_number(KeeperOp::TryRemove, "/a/hidden/below", -1),
        with_number(KeeperOp::CheckNotExists, "/a/hidden", 7),
        create_if_absent("/a/hidden/missing", 0),
        keeper(KeeperOp::FilteredList, "/a", |writer| writer.bool(false).u8(1)),
        keeper(KeeperOp::ListWithStatAndData, "/a", |writer| writer.bool(false).u8(0).bool(false).bool(true)),
    ] {
        assert_eq!(server.err(id, request.clone()), NoAuth.as_wire(), "{request:?}");
    }
    let check = batch(Op::Multi, &[with_number(KeeperOp::CheckNotExists, "/a/hidden", 7)]);
    assert_eq!(failures(&server.request_one(id, check)), [NoAuth.as_wire()]);

    let listed = server.request_one(id, with_number(KeeperOp::ListRecursive, "/a", 100));
    assert_eq!(names(&mut Reader::new(listed.body)), ["/a/open"]);
}

#[test]
fn keeper_writes_need_no_more_permissions_than_the_requests_that_they_replace() {
    let (mut server, id) = server_with(&["/a", "/a/b", "/a/b/leaf"]);
    for path in ["/", "/a/b/leaf"] {
        assert_eq!(server.err(id, set_acl(1, path, &acl(perms::READ, "world", "anyone"), -1)), 0);
    }
    assert_eq!(server.err(id, create_if_absent("/a", 0)), 0);
    assert_eq!(server.err(id, with_number(KeeperOp::RemoveRecursive, "/a/b", 100)), 0);
}

#[test]
fn create_if_not_exists_obeys_quotas_and_takes_no_sequence_number() {
    let limits = "/zookeeper/quota/a/zookeeper_limits";
    let (mut server, id) = server_with(&["/a", "/zookeeper/quota/a"]);
    assert_eq!(server.err(id, create_with_data("/zookeeper/quota/a/zookeeper_stats", "")), 0);
    assert_eq!(server.err(id, create_with_data(limits, "count=-1,bytes=-1=;countHardLimit=2")), 0);
    let errs = ["/a/b", "/a/b", "/a/c"].map(|path| server.err(id, create_if_absent(path, 0)));
    assert_eq!(errs, [0, 0, ErrorCode::SystemError.as_wire()]);
    assert_eq!(server.err(id, create_if_absent("/b", 2)), BadArguments.as_wire());
}

#[test]
fn filtered_list_has_the_stats_and_data_that_were_asked_for() {
    let (mut server, id) = server_with(&["/a", "/a/kept", "/a/kept/below"]);
    assert_eq!(
        [create(1, "/a/owned", 1), set_data(1, "/a/owned", b"x", -1)].map(|write| server.err(id, write)),
        [0, 0]
    );
    for (kind, expected) in [(0, &["kept", "owned"][..]), (1, &["kept"]), (2, &["owned"])] {
        let list = server
            .request_one(id, keeper(KeeperOp::FilteredList, "/a", |writer| writer.bool(false).u8(kind)));
        assert_eq!(list.stat().num_children, 2);
        assert_eq!(names(&mut Reader::new(list.body)), expected);
    }

    let list =
        keeper(KeeperOp::ListWithStatAndData, "/a", |writer| writer.bool(false).u8(2).bool(true).bool(true));
    let mut reader = Reader::new(server.request_one(id, list).body);
    assert_eq!(
        (names(&mut reader), Stat::decode(&mut reader).unwrap().num_children),
        (vec!["owned".to_owned()], 2)
    );
    assert_eq!((reader.i32("count"), Stat::decode(&mut reader).unwrap().version), (Ok(1), 1));
    assert_eq!((names(&mut reader), reader.remaining()), (vec!["x".to_owned()], 0));

    let listed = server.request_one(id, with_number(KeeperOp::ListRecursive, "/a", 2));
    assert_eq!(names(&mut Reader::new(listed.body)), ["/a/kept", "/a/owned"], "breadth first");
}

#[test]
fn check_stat_compares_the_fields_that_are_given() {
    let (mut server, id) = server_with(&["/a", "/a/b"]);
    let stat = server.request_one(id, read(1, Op::Exists, "/a", Watch::No)).stat();
    let check = |path: &str, stat: Stat| {
        keeper(KeeperOp::CheckStat, path, |writer| {
            stat.encode(writer.i32(-1));
            writer
        })
    };
    for (request, result) in [
        (check("/a", stat), Ok(())),
        (check("/a", Stat { cversion: -1, mtime: -1, ..stat }), Ok(())),
        (check("/a", Stat { cversion: 0, ..stat }), Err(BadVersion)),
        (check("/missing", stat), Err(NoNode)),
        (with_number(KeeperOp::CheckNotExists, "/a", 0), Err(NodeExists)),
        (with_number(KeeperOp::CheckNotExists, "/a", 1), Ok(())),
    ] {
        assert_eq!(server.err(id, request.clone()), code(result), "{request:?}");
        let in_multi = server.request_one(id, batch(Op::Multi, std::slice::from_ref(&request)));
        assert_eq!(in_multi.body[5..9], code(result).to_be_bytes(), "{request:?}");
    }
}
