//! Quotas as in Apache ZooKeeper 3.9.5: the usage after each txn, and the limits that a write exceeds.

use bytes::Bytes;

use super::*;
use crate::proto::Acl;
use crate::tree::{CreateKind, CreateTxn, DeleteReason, SetDataReason, SetDataTxn, Txn, TxnBody, TxnHeader};
use quorate_base::{SessionId, Zxid};

/// A tree with helpers that change it by txns.
struct QuotaFixture {
    tree: Tree,
}

impl QuotaFixture {
    fn new() -> QuotaFixture {
        QuotaFixture { tree: Tree::new() }
    }

    fn apply(&mut self, body: TxnBody) {
        let zxid = Zxid(self.tree.zxid().0 + 1);
        let header = TxnHeader { session: SessionId(1), cxid: 0, zxid, time: 5 };
        self.tree.apply(&Txn { header, body, digest: None });
    }

    fn create(&mut self, path: &str, data: &str) {
        self.apply(TxnBody::Create(CreateTxn {
            path: path.to_owned(),
            data: Some(Bytes::copy_from_slice(data.as_bytes())),
            acl: Acl::open(),
            kind: CreateKind::Create { ephemeral: false },
            parent_cversion: -1,
        }));
    }

    fn delete(&mut self, path: &str) {
        self.apply(TxnBody::Delete { path: path.to_owned(), reason: DeleteReason::Client });
    }

    fn set(&mut self, path: &str, data: Option<&str>) {
        let data = data.map(|data| Bytes::copy_from_slice(data.as_bytes()));
        let (path, reason) = (path.to_owned(), SetDataReason::Client);
        self.apply(TxnBody::SetData(SetDataTxn { path, data, version: 1, reason }));
    }

    /// Creates the nodes for the limits and the usage of a path.
    fn quota(&mut self, path: &str, limits: &str) {
        let mut above = TOP.to_owned();
        for part in path.split('/').skip(1) {
            above = format!("{above}/{part}");
            if self.tree.node(&above).is_none() {
                self.create(&above, "");
            }
        }
        self.create(&format!("{above}/{LIMITS}"), limits);
        self.create(&format!("{above}/{STATS}"), "count=0,bytes=0");
    }

    fn stats(&self, path: &str) -> String {
        let node = self.tree.node(&format!("{TOP}{path}/{STATS}")).expect("the path has a quota");
        String::from_utf8(node.data().expect("not null").to_vec()).expect("text")
    }
}

#[test]
fn lenient_parse_keeps_the_valid_fields() {
    for (text, expected) in [
        ("count=3,bytes=-1", "count=3,bytes=-1"),
        (
            "count=-1,bytes=-1=;byteHardLimit=1000;countHardLimit=3",
            "count=-1,bytes=-1=;byteHardLimit=1000;countHardLimit=3",
        ),
        (
            "count=3,bytes=100=;byteHardLimit=-1;countHardLimit=5",
            "count=3,bytes=100=;byteHardLimit=-1;countHardLimit=5",
        ),
        ("bytes=7,count=2", "count=2,bytes=7"),
        ("nonsense", "count=-1,bytes=-1"),
        ("x=4,bytes=z,count=1", "count=1,bytes=-1"),
    ] {
        assert_eq!(StatsTrack::parse_leniently(text.as_bytes()).to_string(), expected, "{text}");
    }
}

#[test]
fn quota_text_parses_and_formats_as_in_zookeeper() {
    let again = |text: &str| StatsTrack::parse(text.as_bytes()).map(|amounts| amounts.to_string());
    for (text, expected) in [
        ("", "count=-1,bytes=-1"),
        (";,", "count=-1,bytes=-1"),
        ("count=3,bytes=20", "count=3,bytes=20"),
        ("bytes=+20;count=-3", "count=-3,bytes=20"),
        ("count=1,,bytes==7", "count=1,bytes=-1"),
        ("count=1=9,bytes=2==", "count=1,bytes=2"),
        (
            "count=-1,bytes=5=;countHardLimit=3;byteHardLimit=100",
            "count=-1,bytes=5=;byteHardLimit=100;countHardLimit=3",
        ),
        ("x=4,count=1", "count=1,bytes=-1=;x=4"),
    ] {
        assert_eq!(again(text).as_deref(), Some(expected), "{text}");
    }
    for text in ["count", "count=", "count=x", "count= 1", ",count=1", "=", "count=9223372036854775808"] {
        assert_eq!(again(text), None, "{text}");
    }
}

#[test]
fn create_delete_and_set_data_count_for_the_deepest_quota() {
    let mut fixture = QuotaFixture::new();
    for (path, data) in [("/a", "1"), ("/a/b", "22"), ("/a/b/c", ""), ("/ab", "x")] {
        fixture.create(path, data);
    }
    fixture.quota("/a", "count=5,bytes=-1");
    assert_eq!(fixture.stats("/a"), "count=3,bytes=3");
    fixture.quota("/a/b", "count=5,bytes=-1");
    assert_eq!(fixture.stats("/a/b"), "count=2,bytes=2");
    fixture.create("/a/b/d", "4444");
    fixture.create("/a/e", "55555");
    fixture.create("/ab/f", "55555");
    fixture.set("/a/b/c", Some("333"));
    fixture.set("/a", None);
    assert_eq!(
        (fixture.stats("/a"), fixture.stats("/a/b")),
        ("count=4,bytes=7".into(), "count=3,bytes=9".into())
    );
    fixture.delete("/a/b/d");
    assert_eq!(fixture.stats("/a/b"), "count=2,bytes=5");
    fixture.delete("/zookeeper/quota/a/b/zookeeper_limits");
    fixture.delete("/a/b/c");
    assert_eq!(
        (fixture.stats("/a"), fixture.stats("/a/b")),
        ("count=3,bytes=4".into(), "count=2,bytes=5".into())
    );
}

/// Behaviour 106: when the data of a quota's statistics node changes, only dataLength changes in its stat.
#[test]
fn quota_accounting_changes_neither_stat_nor_digest() {
    let mut fixture = QuotaFixture::new();
    fixture.create("/a", "");
    fixture.quota("/a", "count=5,bytes=-1");
    let stats = |fixture: &QuotaFixture| {
        fixture.tree.node("/zookeeper/quota/a/zookeeper_stats").expect("there").stat()
    };
    let before = stats(&fixture);
    fixture.create("/a/b", "0123456789");
    let after = stats(&fixture);
    assert_eq!(fixture.stats("/a"), "count=2,bytes=10");
    assert_eq!((after.data_length, before.data_length), (16, 15));
    assert_eq!(crate::proto::Stat { data_length: 15, ..after }, before);
    let mut plain = QuotaFixture::new();
    plain.create("/a", "");
    (0..3).for_each(|_| plain.apply(TxnBody::Error { err: -101 }));
    plain.create("/a/b", "0123456789");
    assert_eq!(fixture.tree.digest(), plain.tree.digest());
}

#[test]
fn reply_stat_describes_the_data_that_was_sent() {
    let mut fixture = QuotaFixture::new();
    fixture.create("/zookeeper/quota/a", "");
    let zxid = Zxid(fixture.tree.zxid().0 + 1);
    let header = TxnHeader { session: SessionId(1), cxid: 0, zxid, time: 5 };
    let create = CreateTxn {
        path: "/zookeeper/quota/a/zookeeper_stats".to_owned(),
        data: Some(Bytes::from_static(b"x")),
        acl: Acl::open(),
        kind: CreateKind::Create2 { ephemeral: false },
        parent_cversion: -1,
    };
    let applied = fixture.tree.apply(&Txn { header, body: TxnBody::Create(create), digest: None });
    match &applied.outcomes[0] {
        crate::tree::Outcome::Created(stat) => assert_eq!(stat.data_length, 1),
        other => panic!("{other:?}"),
    }
    assert_eq!(fixture.stats("/a"), "count=0,bytes=0");
}

#[test]
fn snapshot_load_recounts_usage_and_keeps_quotas() {
    let mut fixture = QuotaFixture::new();
    for path in ["/a", "/a/b", "/a/b/c"] {
        fixture.create(path, "xx");
    }
    fixture.quota("/a/b", "count=5,bytes=-1");
    fixture.quota("/a", "count=5,bytes=-1");
    fixture.create("/a/b/d", "1");
    fixture.set("/zookeeper/quota/a/zookeeper_stats", Some("count=77,bytes=77"));
    let body = fixture.tree.image().to_body();
    fixture.tree = Tree::from_body(fixture.tree.zxid(), body, None).expect("its own snapshot");
    assert_eq!(
        (fixture.stats("/a"), fixture.stats("/a/b")),
        ("count=4,bytes=7".into(), "count=3,bytes=5".into())
    );
    fixture.create("/a/b/e", "1");
    assert_eq!(
        (fixture.stats("/a"), fixture.stats("/a/b")),
        ("count=4,bytes=7".into(), "count=4,bytes=6".into())
    );
}

#[test]
fn quota_state_that_crashes_zookeeper_is_ignored_or_recounted() {
    let mut fixture = QuotaFixture::new();
    fixture.create("/zookeeper/quota/zookeeper_limits", "count=1,bytes=1");
    fixture.create("/zookeeper/quota/zookeeper_stats", "count=0,bytes=0");
    assert_eq!(fixture.stats(""), "count=6,bytes=30");
    fixture.create("/a", "1");
    assert_eq!(fixture.stats(""), "count=6,bytes=30", "the root has no quota");
    fixture.delete("/zookeeper/quota/zookeeper_limits");
    fixture.create("/zookeeper/zookeeper_limits", "");
    fixture.delete("/zookeeper/zookeeper_limits");
    fixture.quota("/a", "count=5,bytes=-1");
    for data in [None, Some("nonsense")] {
        fixture.set("/zookeeper/quota/a/zookeeper_stats", data);
        fixture.set("/a", Some("333"));
        assert_eq!(fixture.stats("/a"), "count=1,bytes=3");
    }
}

#[test]
fn path_with_a_blank_component_has_the_quota_of_the_path_without_it() {
    let mut fixture = QuotaFixture::new();
    for path in ["/a", "/a/ ", "/a/ /b"] {
        fixture.create(path, "");
    }
    fixture.quota("/a/b", "count=5,bytes=-1");
    assert_eq!(fixture.stats("/a/b"), "count=0,bytes=0");
    fixture.create("/a/ /b/c", "7");
    assert_eq!(fixture.stats("/a/b"), "count=1,bytes=1");
}

#[test]
fn hard_limit_takes_precedence_over_soft_limit() {
    let passed = |limits: &str, growth: UsageDelta| -> Vec<(Measure, LimitKind, i64, i64)> {
        let mut fixture = QuotaFixture::new();
        fixture.create("/a", "12345");
        fixture.quota("/a", limits);
        let passed = fixture.tree.exceeded_limits("/a/b", growth);
        assert!(passed.iter().all(|one| one.quota == "/a" && one.namespace() == "a"));
        passed.into_iter().map(|one| (one.measure, one.limit_kind, one.limit, one.amount)).collect()
    };
    let (count, bytes) = (Measure::Count, Measure::Bytes);
    let one = UsageDelta { count: 1, bytes: 3 };
    assert_eq!(passed("count=2,bytes=8", one), []);
    assert_eq!(passed("count=-1,bytes=-1", one), []);
    let soft = [(count, LimitKind::Soft, 1, 2), (bytes, LimitKind::Soft, 7, 8)];
    assert_eq!(passed("count=1,bytes=7", one), soft);
    assert_eq!(passed("count=1,bytes=7=;countHardLimit=2;byteHardLimit=8", one), []);
    let hard = [(count, LimitKind::Hard, 1, 2)];
    assert_eq!(
        passed("count=9,bytes=1=;countHardLimit=1;byteHardLimit=1", one),
        hard,
        "the first exceeded hard limit is the last result"
    );
    let hard = [(count, LimitKind::Soft, 0, 2), (bytes, LimitKind::Hard, 0, 8)];
    assert_eq!(passed("count=0,bytes=-1=;byteHardLimit=0;countHardLimit=-1", one), hard);
    let same_size = UsageDelta { count: 0, bytes: 0 };
    assert_eq!(passed("count=0,bytes=0=;byteHardLimit=0", same_size), []);
    let less = UsageDelta { count: 0, bytes: -1 };
    assert_eq!(passed("count=0,bytes=3", less), [(bytes, LimitKind::Soft, 3, 4)], "still above");
}

#[test]
fn malformed_quotas_load_and_their_valid_parts_apply() {
    let mut fixture = QuotaFixture::new();
    fixture.create("/a", "");
    fixture.quota("/a", "nonsense");
    let one = UsageDelta { count: 1, bytes: 0 };
    assert_eq!(fixture.tree.exceeded_limits("/a/b", one), []);
    fixture.set("/zookeeper/quota/a/zookeeper_limits", Some("count=0,bytes=x"));
    fixture.create("/zookeeper/quota/zookeeper_limits", "nonsense");
    let body = fixture.tree.image().to_body();
    fixture.tree = Tree::from_body(fixture.tree.zxid(), body, None).expect("its own snapshot");
    assert_eq!(fixture.tree.exceeded_limits("/a/b", one).len(), 1);
    fixture.delete("/zookeeper/quota/a/zookeeper_stats");
    assert_eq!(fixture.tree.exceeded_limits("/a/b", one), []);
}

#[test]
fn quotas_of_a_namespace_are_added_up() {
    let mut fixture = QuotaFixture::new();
    for path in ["/a", "/a/b", "/c"] {
        fixture.create(path, "xx");
    }
    fixture.quota("/a/b", "count=5,bytes=-1");
    fixture.quota("/a", "count=5,bytes=9=;byteHardLimit=20;countHardLimit=-1");
    fixture.create("/zookeeper/quota/c", "");
    fixture.create("/zookeeper/quota/c/zookeeper_limits", "count=1,bytes=1");
    let all: Vec<_> = fixture.tree.quotas().into_iter().collect();
    let growth = |count, bytes| Some(UsageDelta { count, bytes });
    assert_eq!(
        all,
        [
            ("a".to_owned(), NamespaceQuotas { limits: growth(10, 19), used: growth(3, 6) }),
            ("c".to_owned(), NamespaceQuotas { limits: growth(1, 1), used: None }),
        ]
    );
}
