//! Snapshots of Quorate and of Apache ZooKeeper, complete and fuzzy.

use super::*;

#[test]
fn fresh_tree_snapshot_matches_zookeeper() {
    let tree = Tree::new();
    assert_eq!(tree.digest(), 0x51c6_d660);
    // The observed file has 664 bytes: 16 of the header, and the nodes end at 597.
    assert!(tree.image().to_body().len() < 597 - 16);
    let read = Tree::from_body(Zxid::ZERO, tree.image().to_body(), Some((Zxid::ZERO, 0))).expect("whole");
    assert_eq!((read.digest(), read.digest_mismatch_count()), (tree.digest(), 0));
    assert_eq!(read.image().to_body(), tree.image().to_body());
}

fn body(acl_id: i64, paths: &[&str]) -> Bytes {
    let mut writer = Writer::new();
    writer.count(0).count(0);
    for path in paths {
        writer.string(path).buffer(None).i64(acl_id);
        StatPersisted::default().encode(&mut writer);
    }
    writer.string(END);
    writer.finish()
}

fn read(acl_id: i64, paths: &[&str]) -> Result<Tree, DecodeError> {
    Tree::from_body(Zxid(5), body(acl_id, paths), None)
}

#[test]
fn snapshot_with_an_invalid_tree_is_rejected() {
    assert!(read(-1, &["", "/a", "/a/b"]).is_ok());
    for paths in [&[][..], &["/a"], &["", "/a/b"], &["", "/a", "/a"], &["", ""], &["", "a"], &["", "/a/"]] {
        let error = read(-1, paths).expect_err("no tree");
        assert!(matches!(error, DecodeError::Invalid { field: "snapshot node", .. }), "{paths:?}");
    }
    let mut long = body(-1, &["", "/a"]).to_vec();
    long.push(0);
    assert!(Tree::from_body(Zxid(5), Bytes::from(long), None).is_err());
}

#[test]
fn acl_ids_outside_the_table_are_pending_or_refused() {
    assert_eq!(read(7, &["", "/a"]).expect("legal in a fuzzy snapshot").acl_pending_count(), 1);
    for id in [0, -2, i64::MAX, i64::MIN] {
        assert!(matches!(read(id, &[""]), Err(DecodeError::Unknown { field: "acl id", .. })));
    }
}

#[test]
fn digest_section_is_verified_only_at_its_zxid() {
    let with = |digest| Tree::from_body(Zxid(5), body(-1, &[""]), Some(digest)).expect("whole");
    let right = with((Zxid(4), 1)).digest();
    assert_eq!(with((Zxid(5), right)).digest_mismatch_count(), 0);
    let doubtful = with((Zxid(5), right + 1));
    assert_eq!((doubtful.digest_mismatch_count(), doubtful.is_digest_unverified()), (1, true));
    assert_eq!(with((Zxid(4), right + 1)).fuzzy_until(), None);
    assert_eq!(with((Zxid(6), right + 1)).fuzzy_until(), Some(Zxid(6)));
}

#[test]
fn membership_is_stored_in_the_config_node_outside_the_digest() {
    let mut tree = Tree::new();
    let before = tree.digest();
    tree.set_config("server.1=a:1:2\nversion=0", Zxid(9), 77);
    let node = tree.node("/zookeeper/config").expect("there");
    assert_eq!(node.data(), Some(&b"server.1=a:1:2\nversion=0"[..]));
    let stat = node.stat();
    assert_eq!((stat.version, stat.aversion, stat.mzxid, stat.mtime), (-1, -1, Zxid(9), 77));
    assert_eq!((tree.digest(), node.acl().to_vec()), (before, Acl::read_only()));
    // A tree of release 3.4 has no such node.
    let mut old = read(-1, &["", "/zookeeper"]).expect("whole");
    old.set_config("x", Zxid(0), 1);
    assert_eq!(old.node("/zookeeper/config").expect("created").stat().version, -1);
    let mut bare = read(-1, &[""]).expect("whole");
    bare.set_config("x", Zxid(0), 1);
    assert!(bare.node("/zookeeper/config").is_none());
}

#[test]
fn nodes_are_counted_or_estimated_before_they_are_read() {
    let nodes = |paths: &[&str]| body(3, paths).slice(8..);
    assert_eq!(estimate_nodes(&nodes(&["", "/a", "/a/b"]).into()), 3);
    assert_eq!(estimate_nodes(&nodes(&[]).into()), 0);
    let whole = nodes(&["", "/a"]);
    for at in 0..whole.len() {
        assert!(estimate_nodes(&whole.slice(..at).into()) <= 2, "{at}");
    }
    assert_eq!(estimate_nodes(&Bytes::from_static(&[0x7f; 200]).into()), 0);
    assert_eq!(estimate_nodes(&Bytes::new().into()), 0);
    let paths: Vec<String> = (10_000..50_000).map(|number| format!("/{number}")).collect();
    let paths: Vec<&str> = std::iter::once("").chain(paths.iter().map(|path| &path[..])).collect();
    let estimate = estimate_nodes(&nodes(&paths).into());
    assert!(estimate.abs_diff(paths.len()) < 10, "{estimate}");
}
