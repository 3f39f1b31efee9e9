//! Enforced quotas: which writes are refused, and which exceeded limits are reported.

use crate::replica::tests::*;
use crate::tree::{LimitKind, Measure};

const BAD_VERSION: i32 = -103;
const QUOTA_EXCEEDED: i32 = -125;

/// Returns a server with the node `/a`, which has 5 bytes of data and a quota.
fn server_with_quota(settings: Settings, limits: &str) -> (TestServer, ConnId) {
    let mut server = TestServer::with(settings, Recovered::default());
    let id = server.client();
    for (path, data) in [
        ("/a", "12345"),
        ("/zookeeper/quota/a", ""),
        ("/zookeeper/quota/a/zookeeper_limits", limits),
        ("/zookeeper/quota/a/zookeeper_stats", "count=0,bytes=0"),
    ] {
        assert_eq!(server.err(id, create_with_data(path, data)), 0, "{path}");
    }
    (server, id)
}

fn stats(server: &mut TestServer, id: ConnId) -> String {
    let frame = server.request_one(id, read(1, Op::GetData, "/zookeeper/quota/a/zookeeper_stats", Watch::No));
    let data = Reader::new(frame.body).buffer("data").expect("whole").expect("no null");
    String::from_utf8(data.to_vec()).expect("text")
}

/// Behaviour 84: setData checks the quota before the version.
#[test]
fn write_beyond_a_hard_limit_is_refused_and_takes_a_zxid() {
    let (mut server, id) =
        server_with_quota(settings(), "count=-1,bytes=-1=;byteHardLimit=8;countHardLimit=3");
    assert_eq!(server.err(id, create_with_data("/a/b", "678")), 0);
    let zxid = server.zxid().0;
    let frame = server.request_one(id, create_with_data("/a/c", "9"));
    assert_eq!((frame.err, frame.zxid), (QUOTA_EXCEEDED, zxid + 1));
    assert_eq!(
        server.err(id, set_data(1, "/a/b", b"6789", 77)),
        QUOTA_EXCEEDED,
        "quotas are checked before the version"
    );
    assert_eq!(server.err(id, set_data(1, "/a/b", b"xyz", 77)), BAD_VERSION, "the size stays the same");
    assert_eq!(server.err(id, create_with_data("/a/c", "")), 0);
    assert_eq!(server.err(id, create_with_data("/a/d", "")), QUOTA_EXCEEDED);
    assert_eq!(server.err(id, create_with_data("/b", "far more than eight bytes")), 0);
    assert_eq!(stats(&mut server, id), "count=3,bytes=8");
    let limits: Vec<_> =
        server.exceeded_limits.iter().map(|one| (one.measure, one.limit, one.amount)).collect();
    assert_eq!(limits, [(Measure::Bytes, 8, 9), (Measure::Bytes, 8, 9), (Measure::Count, 3, 4)]);
    assert_eq!(*server.replica.inspect().written.quota_refusals(), BTreeMap::from([("a".to_owned(), 3)]));
}

#[test]
fn soft_limit_only_warns() {
    let (mut server, id) = server_with_quota(settings(), "count=1,bytes=6");
    assert_eq!(server.err(id, create_with_data("/a/b", "67")), 0);
    let kinds: Vec<_> = server.exceeded_limits.iter().map(|one| (one.measure, one.limit_kind)).collect();
    assert_eq!(kinds, [(Measure::Count, LimitKind::Soft), (Measure::Bytes, LimitKind::Soft)]);
    assert_eq!(*server.replica.inspect().written.quota_refusals(), BTreeMap::new());
}

#[test]
fn unenforced_quotas_are_still_counted() {
    let (mut server, id) = server_with_quota(
        Settings { quotas: Switch::Off, ..settings() },
        "count=-1,bytes=-1=;countHardLimit=1",
    );
    assert_eq!(server.err(id, create_with_data("/a/b", "678")), 0);
    assert_eq!((stats(&mut server, id).as_str(), server.exceeded_limits.len()), ("count=2,bytes=8", 0));
}

#[test]
fn outstanding_changes_do_not_count_against_quotas() {
    let (mut server, id) =
        server_with_quota(settings(), "count=-1,bytes=-1=;byteHardLimit=8;countHardLimit=2");
    let ops = ["/a/b", "/a/c"].map(|path| (Op::Create, body(&create_with_data(path, ""))));
    let frame = server.request_one(id, multi(1, &ops));
    assert_eq!((frame.err, stats(&mut server, id).as_str()), (0, "count=3,bytes=5"));
    assert_eq!(failures(&server.request_one(id, multi(1, &ops[..1]))), [-110]);
    let ops = [(Op::Create, body(&create_with_data("/a/d", ""))), (Op::Delete, body(&delete(1, "/a/b", -1)))];
    assert_eq!(failures(&server.request_one(id, multi(1, &ops))), [QUOTA_EXCEEDED, -2]);
    // The growth is relative to the outstanding data, but is added to the applied usage.
    server.disk = Disk::Manual;
    server.frames(id, [set_data(1, "/a/b", b"123", -1), set_data(2, "/a/b", b"1234567", -1)]);
    (0..2).for_each(|_| server.sync());
    let errs: Vec<i32> = server.replies(id).iter().map(|frame| frame.err).collect();
    assert_eq!(errs, [0, QUOTA_EXCEEDED], "5 bytes are applied, and the second write adds 4");
}

#[test]
fn malformed_quota_and_quota_on_the_root_are_bad_arguments() {
    let (mut server, id) = server_with_quota(Settings { quotas: Switch::Off, ..settings() }, "");
    assert_eq!(server.err(id, create(1, "/zookeeper/quota/b", 0)), 0);
    for name in ["zookeeper_limits", "zookeeper_stats"] {
        let [root, old, new] = ["", "/a", "/b"].map(|owner| format!("/zookeeper/quota{owner}/{name}"));
        for data in ["nonsense", "count=x", "=1", ",count=1"] {
            assert_eq!(server.err(id, set_data(1, &old, data.as_bytes(), 77)), -8, "{data}");
            let ops = [(Op::Create, body(&create_with_data(&new, data)))];
            assert_eq!(failures(&server.request_one(id, multi(1, &ops))), [-8], "{data}");
        }
        assert_eq!(server.err(id, create_with_data(&root, "count=1")), -8);
        assert_eq!(server.err(id, create_with_data(&new, "count=1")), 0);
        assert_eq!(server.err(id, create_with_data(&format!("/a/{name}"), "nonsense")), 0);
    }
}

#[test]
fn clickhouse_gets_a_system_error_for_a_quota_also_inside_a_multi() {
    let (mut server, other) = server_with_quota(
        Settings { quotas: Switch::On, ..settings() },
        "count=-1,bytes=-1=;countHardLimit=1",
    );
    let clickhouse = server.client();
    server.err(clickhouse, read(1, Op::GetData, crate::replica::keeper::FLAGS_PATH, Watch::No));
    let creates = |paths: [&str; 2]| multi(2, &paths.map(|path| (Op::Create, body(&create(1, path, 0)))));

    assert_eq!(failures(&server.request_one(other, creates(["/b", "/a/b"]))), [0, QUOTA_EXCEEDED]);
    for request in [create(1, "/a/b", 0), creates(["/b", "/a/b"])] {
        let reply = server.request_one(clickhouse, request);
        assert_eq!((reply.err, reply.body.len()), (-1, 0));
    }
    assert_eq!(failures(&server.request_one(clickhouse, creates(["/b", "/a"]))), [0, -110], "a known code");
}
