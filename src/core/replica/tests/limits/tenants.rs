//! Tenants: each rule of the fence, the seal and the quota.

use crate::proto::keeper::KeeperOp;
use crate::replica::tests::keeper::{
    KEEPER, batch, create_if_absent, keeper, names, read_flags, with_number,
};
use crate::replica::tests::*;
use crate::tree::tenant::{self, Access, TENANTS_PATH, seal};
use quorate_api::tenant::{TenantMode, TenantQuota, TenantReport, TenantSpec};

const BAD_ARGUMENTS: i32 = -8;
const NO_AUTH: i32 = -102;
const NODE_EXISTS: i32 = -110;
const INVALID_ACL: i32 = -114;
const QUOTA_EXCEEDED: i32 = -125;
const ENTRY: &str = "/zookeeper/tenants/a";

/// The connections of every server here.
const SUPER: ConnId = ConnId(1);
const WRITER: ConnId = ConnId(2);
const READER: ConnId = ConnId(3);
const OTHER: ConnId = ConnId(4);

/// Starts a server that enforces neither ACLs nor ZooKeeper's quotas, so that only tenants can refuse.
fn start(tenants: Switch, txns: Vec<(Zxid, Bytes)>) -> TestServer {
    let mut settings = Settings { keeper: KEEPER, quotas: Switch::Off, ..settings() };
    settings.clients = ClientSettings { tenants, acl_check: AclCheck::Skipped, ..settings.clients };
    let mut server = TestServer::with(settings, Recovered { txns, ..Recovered::default() });
    for credential in ["super:test", "writer:w", "reader:r", "other:o"] {
        let id = server.client();
        expect(&mut server, id, 0, [auth(credential)]);
    }
    server
}

fn unfenced() -> TestServer {
    let mut server = start(Switch::On, Vec::new());
    expect(&mut server, SUPER, 0, ["/t", "/t/a", "/t/a/x"].map(|path| create(1, path, 0)));
    expect(&mut server, SUPER, 0, [create_with(1, Op::Create, TENANTS_PATH, 0, &seal())]);
    server
}

fn fenced(spec: &TenantSpec) -> TestServer {
    let mut server = unfenced();
    expect(&mut server, SUPER, 0, [add("a", spec)]);
    server
}

fn spec(path: &str) -> TenantSpec {
    let ids = |credential| vec![format!("digest:{}", crate::tree::acl::digest_id(credential))];
    TenantSpec {
        path: path.to_owned(),
        writers: ids("writer:w"),
        readers: ids("reader:r"),
        ..TenantSpec::default()
    }
}

fn limited(nodes: u64, bytes: u64) -> TenantSpec {
    TenantSpec { quota: TenantQuota { nodes: Some(nodes), bytes: Some(bytes) }, ..spec("/t/a") }
}

fn entry(name: &str, spec: &TenantSpec, acl: &[Acl], flags: i32) -> Bytes {
    request(1, Op::Create, |writer| {
        writer.string(&format!("{TENANTS_PATH}/{name}")).string(&serde_json::to_string(spec).unwrap());
        Acl::encode_list(acl, writer);
        writer.i32(flags);
    })
}

fn add(name: &str, spec: &TenantSpec) -> Bytes {
    entry(name, spec, &seal(), 0)
}

fn change(spec: &TenantSpec) -> Bytes {
    set_data(1, ENTRY, &serde_json::to_vec(spec).unwrap(), -1)
}

fn with_path(op: Op, path: &str) -> Bytes {
    request(1, op, |writer| {
        writer.string(path);
    })
}

fn with_argument(op: Op, path: &str, number: i32) -> Bytes {
    request(1, op, |writer| {
        writer.string(path).i32(number);
    })
}

fn reads(path: &str) -> impl Iterator<Item = Bytes> {
    let watchable =
        [Op::Exists, Op::GetData, Op::GetChildren, Op::GetChildren2].map(|op| read(1, op, path, Watch::No));
    watchable.into_iter().chain([Op::GetAcl, Op::GetAllChildrenNumber].map(|op| with_path(op, path)))
}

fn writes(path: &str) -> [Bytes; 4] {
    let child = format!("{path}/new");
    [
        set_data(1, path, b"d", -1),
        set_acl(1, path, &open_acl(), -1),
        create(1, &child, 0),
        delete(1, &child, -1),
    ]
}

#[track_caller]
fn expect(server: &mut TestServer, id: ConnId, err: i32, requests: impl IntoIterator<Item = Bytes>) {
    for request in requests {
        assert_eq!(server.err(id, request.clone()), err, "{request:?}");
    }
}

fn errs(server: &mut TestServer, id: ConnId) -> Vec<i32> {
    server.replies(id).iter().map(|frame| frame.err).collect()
}

fn listed(server: &mut TestServer, id: ConnId, request: Bytes) -> Vec<String> {
    names(&mut Reader::new(server.request_one(id, request).body))
}

fn reports(server: &TestServer) -> Vec<TenantReport> {
    server.replica.service().tree.read(Tree::tenant_reports)
}

#[test]
fn fence_separates_writers_readers_and_others() {
    let server = &mut fenced(&spec("/t/a"));
    for path in ["/t/a", "/t/a/x"] {
        expect(server, SUPER, 0, reads(path).chain(writes(path)));
        expect(server, WRITER, 0, reads(path).chain(writes(path)));
        expect(server, READER, 0, reads(path));
        expect(server, READER, NO_AUTH, writes(path));
    }
    for path in ["/t/a", "/t/a/x", "/t/a/missing"] {
        expect(server, OTHER, NO_AUTH, reads(path).chain(writes(path)));
        let check = batch(Op::Multi, &[create(1, "/own", 0), with_argument(Op::Check, path, 7)]);
        assert_eq!(failures(&server.request_one(OTHER, check)), [0, NO_AUTH]);
        let multi_read = batch(Op::MultiRead, &[read(1, Op::GetData, path, Watch::No)]);
        assert_eq!(failures(&server.request_one(OTHER, multi_read)), [NO_AUTH]);
    }
    expect(server, WRITER, NO_AUTH, [delete(1, "/t/a", -1)]);

    // Without identities the fence is closed, unlike an empty ACL.
    expect(server, SUPER, 0, [change(&TenantSpec { path: "/t/a".to_owned(), ..TenantSpec::default() })]);
    expect(server, WRITER, NO_AUTH, reads("/t/a").chain(writes("/t/a")));
    expect(server, SUPER, 0, [delete(1, ENTRY, -1)]);
    expect(server, OTHER, 0, reads("/t/a").chain(writes("/t/a")));
}

#[test]
fn node_acl_applies_behind_the_fence_but_not_to_creating_the_chroot_again() {
    let mut first = fenced(&spec("/t/a"));
    expect(&mut first, SUPER, 0, ["/", "/t", "/t/a/x"].map(|path| set_acl(1, path, &Acl::read_only(), -1)));
    let mut settings = settings();
    settings.clients.tenants = Switch::On;
    let server = &mut TestServer::with(settings, Recovered { txns: first.txns, ..Recovered::default() });

    let id = server.client();
    expect(server, id, NODE_EXISTS, [create(1, "/t", 0), create(1, "/t/a", 0)]);
    expect(server, id, NO_AUTH, [create(1, "/t/a/x", 0), create(1, "/t/b", 0)]);
    expect(server, id, 0, [auth("writer:w"), create(1, "/t/a/y", 0)]);
    expect(server, id, NO_AUTH, writes("/t/a/x"));
}

#[test]
fn fence_goes_by_whole_components_and_final_sequential_names() {
    let server = &mut fenced(&spec("/t/a"));
    expect(server, OTHER, 0, [create(1, "/t/ab", 0), create(1, "/t/a", 2), create(1, "/t/ ", 0)]);
    expect(
        server,
        OTHER,
        NO_AUTH,
        ["/t/a/", "/t/a//x", "/t/a/x/..", "/t/ /a/x"].map(|path| create(1, path, 2)),
    );
    expect(server, OTHER, -101, ["//t/a", "t/a", "/t//a", "é/é/é"].into_iter().flat_map(reads));

    let path = "/t/ab/0000000001";
    expect(server, SUPER, 0, [create(1, path, 0), add("b", &spec(path)), delete(1, path, -1)]);
    expect(server, OTHER, NO_AUTH, [create(1, "/t/ab/", 2)]);
    assert_eq!(server.request_one(WRITER, create(1, "/t/ab/", 2)).path(), path);
}

#[test]
fn watches_and_ephemerals_older_than_the_fence_reveal_nothing() {
    let server = &mut unfenced();
    let recursive = || with_argument(Op::AddWatch, "/", 1);
    expect(server, OTHER, 0, [create(1, "/t/a/e", 1), create(1, "/e", 1), recursive()]);
    expect(server, OTHER, 0, [Op::GetData, Op::GetChildren].map(|op| read(1, op, "/t/a", Watch::Yes)));
    expect(server, READER, 0, [recursive()]);
    expect(server, SUPER, 0, [add("a", &spec("/t/a"))]);

    expect(server, WRITER, 0, writes("/t/a").into_iter().chain([create(1, "/open", 0)]));
    assert_eq!(events(&server.replies(OTHER)), [(1, "/open".to_owned())]);
    assert_eq!(events(&server.replies(READER)).len(), 4);
    let of_watches = [Op::AddWatch, Op::CheckWatches, Op::RemoveWatches];
    expect(server, OTHER, NO_AUTH, of_watches.map(|op| with_argument(op, "/t/a", 1)));
    assert_eq!(listed(server, OTHER, with_path(Op::GetEphemerals, "/")), ["/e"]);
}

#[test]
fn restored_watches_are_silent_until_the_client_passes_the_fence() {
    let server = &mut fenced(&spec("/t/a"));
    let restore = request(-8, Op::SetWatches, |writer| {
        writer.i64(0);
        for _ in 0..3 {
            writer.i32(2).string("/t/a/x").string("/t/a/missing");
        }
    });
    assert_eq!(events(&server.request(READER, restore.clone())).len(), 5);
    assert_eq!(events(&server.request(OTHER, restore)), []);

    expect(server, OTHER, 0, [auth("reader:r"), empty_request(-2, Op::Ping)]);
    expect(server, WRITER, 0, [set_data(1, "/t/a/x", b"", -1)]);
    assert_eq!(events(&server.replies(OTHER)), [(3, "/t/a/x".to_owned())]);
}

#[test]
fn counts_and_quota_nodes_stop_at_the_fence() {
    let server = &mut fenced(&spec("/t/a"));
    let quota = ["", "/a", "/a/x", "/zookeeper_stats"].map(|path| format!("/zookeeper/quota/t{path}"));
    expect(server, SUPER, 0, quota.iter().map(|path| create_with_data(path, "")));
    for path in &quota[1..] {
        expect(server, OTHER, NO_AUTH, reads(path));
        expect(server, READER, 0, reads(path));
    }

    for (path, counts) in [
        ("/", [12, 11, 9]),
        ("", [13, 12, 10]),
        ("/t", [2, 2, 1]),
        ("/zookeeper", [8, 7, 6]),
        ("/zookeeper/quota/t", [3, 3, 2]),
    ] {
        let count = |id| {
            let reply = server.request_one(id, with_path(Op::GetAllChildrenNumber, path));
            Reader::new(reply.body).i32("count").unwrap()
        };
        assert_eq!([SUPER, READER, OTHER].map(count), counts, "{path}");
    }
}

#[test]
fn keeper_requests_stop_at_the_fence() {
    use KeeperOp::{CheckNotExists, ListRecursive, ListWithStatAndData, RemoveRecursive, TryRemove};
    let server = &mut fenced(&spec("/t/a"));
    expect(server, OTHER, 0, [read_flags(), create_if_absent("/t", 0), create_if_absent("/t/a", 0)]);
    for path in ["/t/a/x", "/t/a/missing"] {
        let requests =
            [CheckNotExists, ListRecursive, RemoveRecursive, TryRemove].map(|op| with_number(op, path, 9));
        expect(server, OTHER, NO_AUTH, requests.into_iter().chain([create_if_absent(path, 0)]));
        let check = batch(Op::Multi, &[with_number(CheckNotExists, path, -1)]);
        assert_eq!(failures(&server.request_one(OTHER, check)), [NO_AUTH]);
    }

    expect(server, OTHER, NO_AUTH, [2, 9].map(|limit| with_number(RemoveRecursive, "/t", limit)));
    expect(server, OTHER, NO_AUTH, [keeper(ListWithStatAndData, "/t", |writer| writer.raw(&[0, 0, 1, 1]))]);
    let all = listed(server, OTHER, with_number(ListRecursive, "/", 99));
    assert_eq!(all, ["/t", "/zookeeper", "/zookeeper/config", "/zookeeper/quota"]);
}

#[test]
fn report_mode_only_counts() {
    let server = &mut fenced(&TenantSpec { mode: TenantMode::Report, ..limited(2, 9) });
    expect(
        server,
        OTHER,
        0,
        reads("/t/a").chain([batch(Op::Multi, &writes("/t/a")[2..]), create(1, "/t/a/y", 0)]),
    );
    expect(server, SUPER, 0, [change(&limited(2, 9))]);
    let report = reports(server).remove(0);
    assert_eq!((report.version, report.nodes, report.refusals, report.quota_refusals), (1, 3, 8, 1));
}

#[test]
fn report_mode_lists_clients_and_idle_watchers_until_they_are_admitted() {
    let server = &mut unfenced();
    expect(
        server,
        READER,
        0,
        [read(1, Op::GetChildren, "/t/a/x", Watch::Yes), with_argument(Op::AddWatch, "/", 1)],
    );
    expect(server, OTHER, 0, [read(1, Op::GetData, "/t", Watch::Yes)]);
    let open = TenantSpec { mode: TenantMode::Report, ..spec("/t/a") };
    expect(server, SUPER, 0, [add("a", &TenantSpec { readers: vec![], writers: vec![], ..open.clone() })]);
    expect(server, OTHER, 0, reads("/t/a"));
    expect(server, WRITER, 0, [set_acl(1, "/t/a", &open_acl(), -1)]);

    let listed = |server: &TestServer| {
        let clients = server.replica.service().tenant_reports(server.now).remove(0).refused_clients;
        Vec::from_iter(
            clients
                .iter()
                .map(|it| format!("{} {} {} {}", it.identities.join(","), it.reads, it.writes, it.watches)),
        )
    };
    assert_eq!(listed(server), ["digest:other 6 0 0", "digest:reader 0 0 2", "digest:writer 0 1 0"]);

    // The writer is admitted only as a reader.
    let readers = [open.readers.clone(), open.writers.clone()].concat();
    expect(server, SUPER, 0, [change(&TenantSpec { readers, writers: vec![], ..open.clone() })]);
    assert_eq!(listed(server), ["digest:other 6 0 0", "digest:writer 0 1 0"]);
    expect(server, SUPER, 0, [change(&open)]);
    assert_eq!(listed(server), ["digest:other 6 0 0"]);
}

#[test]
fn hidden_event_does_not_consume_a_watch() {
    let server = &mut unfenced();
    for id in [READER, OTHER] {
        expect(server, id, 0, [Op::GetData, Op::GetChildren].map(|op| read(1, op, "/t/a", Watch::Yes)));
    }
    let event_counts = |server: &mut TestServer| {
        expect(server, WRITER, 0, writes("/t/a"));
        [READER, OTHER].map(|id| events(&server.replies(id)).len())
    };
    expect(server, SUPER, 0, [add("a", &spec("/t/a"))]);
    assert_eq!(event_counts(server), [2, 0]);
    expect(server, SUPER, 0, [delete(1, ENTRY, -1)]);
    assert_eq!(event_counts(server), [0, 2]);
    assert_eq!(server.replica.service().watches.data_count(), 0);
}

#[test]
fn fenced_write_keeps_its_place_without_a_txn() {
    let server = &mut fenced(&spec("/t/a"));
    let before = server.txns.len();
    expect(server, OTHER, NO_AUTH, writes("/t/a"));
    assert_eq!(failures(&server.request_one(OTHER, batch(Op::Multi, &writes("/t/a")[2..]))), [NO_AUTH, -2]);
    assert_eq!((server.txns.len(), reports(server)[0].refusals), (before, 5));

    server.disk = Disk::Manual;
    let (refused, sync) = (|| delete(1, "/t/a/x", -1), || with_path(Op::Sync, "/"));
    let exists = || read(1, Op::Exists, "/own", Watch::No);
    server.frames(OTHER, [create(1, "/own", 0), sync(), refused(), refused(), exists()]);
    server.frames(OTHER, [delete(1, "/own", -1), refused(), sync(), exists()]);
    while server.sync_if_pending() {}
    assert_eq!(errs(server, OTHER), [0, 0, NO_AUTH, NO_AUTH, 0, 0, NO_AUTH, 0, -101]);
    assert_eq!(server.txns.len(), before + 2);
}

#[test]
fn write_passes_a_fence_whose_removal_is_not_applied_yet() {
    let server = &mut fenced(&spec("/t/a"));
    server.disk = Disk::Manual;
    server.frames(SUPER, [delete(1, ENTRY, -1)]);
    server.frames(OTHER, writes("/t/a"));
    while server.sync_if_pending() {}
    assert_eq!(errs(server, OTHER), [0; 4]);
}

#[test]
fn only_super_writes_below_zookeeper_or_reads_entries() {
    let server = &mut fenced(&spec("/t/a"));
    expect(server, WRITER, NO_AUTH, ["/zookeeper", "/zookeeper/quota", ENTRY].into_iter().flat_map(writes));
    expect(server, WRITER, NO_AUTH, reads(TENANTS_PATH).chain(reads(ENTRY)));
    expect(server, WRITER, 0, reads("/zookeeper/config"));

    let mut settings = settings();
    (settings.clients.tenants, settings.zab.reconfig) = (Switch::On, zab::Reconfig::Enabled);
    let server = &mut TestServer::with(settings, Recovered::default());
    let id = server.client();
    let reconfig = request(1, Op::Reconfig, |writer| {
        writer.buffer(None).buffer(None).buffer(None).i64(-1);
    });
    expect(server, id, NO_AUTH, [reconfig]);
}

#[test]
fn leader_refuses_misplaced_seals_and_invalid_entries() {
    let server = &mut fenced(&spec("/t/a"));
    expect(server, SUPER, 0, [create(1, "/b", 0), create(1, "/e", 1)]);
    expect(server, WRITER, INVALID_ACL, [add("b", &spec("/b"))]);
    expect(server, SUPER, INVALID_ACL, [set_acl(1, "/b", &seal(), -1), add("a/b", &spec("/b"))]);

    let paths = ["/t", "/t/a", "/t/a/x", "/", "", "/b/", "/zookeeper/quota", "/missing", "/e"];
    expect(server, SUPER, BAD_ARGUMENTS, paths.map(|path| add("b", &spec(path))));
    let invalid = [
        add("b c", &spec("/b")),
        add("b", &TenantSpec { writers: vec!["bob".to_owned()], ..spec("/b") }),
        entry("b", &spec("/b"), &seal(), 1),
        change(&spec("/b")),
        set_data(1, ENTRY, b"{", -1),
        set_acl(1, ENTRY, &open_acl(), -1),
    ];
    expect(server, SUPER, BAD_ARGUMENTS, invalid);

    let twice = batch(Op::Multi, &[add("b", &spec("/b")), add("c", &spec("/b"))]);
    assert_eq!(failures(&server.request_one(SUPER, twice)), [0, BAD_ARGUMENTS]);
    expect(server, OTHER, 0, writes("/b"));
}

#[test]
fn planted_entries_have_no_effect() {
    let mut off = start(Switch::Off, Vec::new());
    let planted = [create(1, "/p", 0), create(1, TENANTS_PATH, 0), entry("a", &spec("/p"), &open_acl(), 0)];
    expect(&mut off, WRITER, 0, planted);
    expect(&mut off, SUPER, INVALID_ACL, [add("b", &spec("/p"))]);

    let server = &mut start(Switch::On, off.txns);
    expect(server, SUPER, BAD_ARGUMENTS, [add("b", &spec("/p")), set_acl(1, ENTRY, &seal(), -1)]);
    expect(server, SUPER, 0, [set_acl(1, TENANTS_PATH, &seal(), -1)]);
    expect(server, OTHER, 0, reads("/p").chain(writes("/p")));
    expect(server, SUPER, 0, [add("b", &spec("/p"))]);
}

#[test]
fn sealed_entries_have_no_effect_while_tenants_are_off() {
    let server = &mut start(Switch::Off, fenced(&limited(1, 1)).txns);
    expect(server, READER, 0, [with_argument(Op::AddWatch, ENTRY, 0)]);
    expect(server, OTHER, 0, reads("/t/a").chain(writes("/t/a")).chain(writes("/zookeeper")));
    expect(server, SUPER, 0, [delete(1, ENTRY, -1)]);
    assert_eq!(events(&server.replies(READER)).len(), 1);
}

#[test]
fn fence_and_quota_include_outstanding_changes() {
    let server = &mut unfenced();
    server.disk = Disk::Manual;
    server.frames(OTHER, [create(1, "/t/a/before", 0)]);
    server.frames(SUPER, [add("a", &limited(5, 99)), add("b", &spec("/t"))]);
    server.frames(OTHER, [create(2, "/t/a/after", 0)]);
    server.frames(WRITER, (1..=3).map(|xid| create(xid, "/t/a/n", 2)));
    server.sync_all();
    assert_eq!(errs(server, SUPER), [0, BAD_ARGUMENTS]);
    assert_eq!(errs(server, OTHER), [0, NO_AUTH]);
    assert_eq!(errs(server, WRITER), [0, 0, QUOTA_EXCEEDED]);
}

#[test]
fn quota_takes_a_multi_as_a_whole_and_allows_shrinking() {
    let server = &mut fenced(&limited(3, 10));
    let nested = ["", "/a", "/a/x", "/a/x/zookeeper_limits"];
    expect(server, SUPER, 0, nested.map(|path| create_with_data(&format!("/zookeeper/quota/t{path}"), "")));
    let two = batch(Op::Multi, &[create(1, "/t/a/x/", 2), create(1, "/t/a/x/", 2)]);
    assert_eq!(failures(&server.request_one(WRITER, two)), [0, QUOTA_EXCEEDED]);
    expect(server, WRITER, QUOTA_EXCEEDED, [set_data(1, "/t/a/x", &[0; 10], -1)]);

    // A closed session returns its share.
    expect(server, OTHER, 0, [auth("writer:w"), create(1, "/t/a/e", 1), empty_request(1, Op::CloseSession)]);
    expect(server, WRITER, 0, [create(1, "/t/a/y", 0), set_data(1, "/t/a/x", &[0; 8], -1)]);

    expect(server, SUPER, 0, [change(&limited(1, 1))]);
    let rename = batch(Op::Multi, &[create(1, "/t/a/z", 0), delete(1, "/t/a/y", -1)]);
    expect(server, WRITER, 0, [set_data(1, "/t/a/x", &[0; 7], -1), rename, delete(1, "/t/a/z", -1)]);
    let report = reports(server).remove(0);
    assert_eq!((report.nodes, report.bytes, report.quota_refusals), (2, 8, 2));
}

#[test]
fn index_survives_replay_snapshot_and_refill() {
    let first = fenced(&limited(2, 9));
    let server = &mut start(Switch::On, first.txns.clone());
    let old = server.replica.service().tree.read(Tree::clone);
    let loaded = Tree::from_body(old.zxid(), old.image().to_body(), None).unwrap();
    let mut loader = crate::tree::TreeLoader::replacing(&old);
    loader.feed(old.image().to_body(), Some(&old)).unwrap();
    let refilled = loader.finish(old.zxid(), None, Some(&old)).unwrap();
    for tree in [&old, &loaded, &refilled] {
        assert_eq!(tree.tenant_reports(), reports(&first));
        assert!(!tree.tenants().admits("/t/a/x", Access::Read, &[]));
    }

    expect(server, OTHER, NO_AUTH, reads("/t/a"));
    server.replica.replace_tree(refilled);
    server.replica.effects.clear();
    expect(server, OTHER, NO_AUTH, reads("/t/a"));
    expect(server, WRITER, QUOTA_EXCEEDED, [create(1, "/t/a/y", 0)]);
    assert_eq!(reports(server)[0].refusals, 12);
}

#[test]
fn identities_of_all_schemes_pass_and_errors_hide_passwords() {
    let writers = ["sasl:solr", "x509:CN=solr", "ip:10.0.0.0/8"].map(str::to_owned).to_vec();
    let tree = fenced(&TenantSpec { writers, ..spec("/t/a") }).replica.service().tree.read(Tree::clone);
    for (scheme, own, other) in
        [("sasl", "solr", "sol"), ("x509", "CN=solr", "CN=x"), ("ip", "10.1.2.3", "11.1.2.3")]
    {
        let admits = |id| tree.tenants().admits("/t/a", Access::Write, &[Id::new(scheme, id)]);
        assert!(admits(own) && !admits(other), "{scheme}");
    }
    for text in
        ["digest:bob:password", "bob:password", "sasl:", "world:anyone", "super:", "ip:host", "x509:bob"]
    {
        assert!(!tenant::parse_identity(text).unwrap_err().contains(":password"), "{text}");
    }
}
