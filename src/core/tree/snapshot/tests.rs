//! Snapshots of Quorate and of Apache ZooKeeper, complete and fuzzy.

use super::loader::estimate_nodes;
use super::*;
use crate::proto::StatPersisted;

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

#[test]
fn copy_of_a_corrupt_tree_fails_and_cannot_be_loaded() {
    let mut tree = Tree::new();
    tree.shift_digest(1);
    let mut written = Vec::new();
    assert!(!tree.is_corrupt());
    assert!(tree.image().write_body(&mut written).is_err());
    assert!(tree.is_corrupt());
    assert!(Tree::from_body(Zxid::ZERO, Bytes::from(written), None).is_err());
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
    assert_eq!(estimate_nodes(&nodes(&["", "/a", "/a/b"]).into(), 0), 3);
    assert_eq!(estimate_nodes(&nodes(&[]).into(), 0), 0);
    let whole = nodes(&["", "/a"]);
    for at in 0..whole.len() {
        assert!(estimate_nodes(&whole.slice(..at).into(), 0) <= 2, "{at}");
    }
    assert_eq!(estimate_nodes(&Bytes::from_static(&[0x7f; 200]).into(), 0), 0);
    assert_eq!(estimate_nodes(&Bytes::new().into(), 0), 0);
    let paths: Vec<String> = (10_000..50_000).map(|number| format!("/{number}")).collect();
    let paths: Vec<&str> = std::iter::once("").chain(paths.iter().map(|path| &path[..])).collect();
    let estimate = estimate_nodes(&nodes(&paths).into(), 0);
    assert!(estimate.abs_diff(paths.len()) < 10, "{estimate}");
}

/// Loads a body in pieces of this size, as the replacement of `old`.
fn replace(old: &Tree, body: &[u8], piece_bytes: usize) -> Result<Tree, DecodeError> {
    let mut loader = TreeLoader::replacing(old);
    for piece in body.chunks(piece_bytes) {
        loader.feed(Bytes::copy_from_slice(piece), Some(old))?;
    }
    loader.finish(Zxid(5), None, Some(old))
}

#[test]
fn replacement_has_only_the_snapshots_nodes_at_any_piece_size() {
    let mut old = read(-1, &["", "/gone", "/gone/x", "/freed", "/a", "/a/b", "/a/gone"]).expect("whole");
    old.remove("/freed", old.find("/freed").expect("there"));
    let paths = ["", "/new", "/new/x", "/a", "/a/new", "/a/b"];
    let (body, expected) = (body(-1, &paths), read(-1, &paths).expect("whole"));

    for piece_bytes in 1..=body.len() {
        let tree = replace(&old, &body, piece_bytes).expect("whole");
        let again = Tree::from_body(Zxid(5), tree.image().to_body(), None).expect("whole");
        for tree in [tree, again] {
            assert_eq!((tree.digest(), tree.node_count()), (expected.digest(), paths.len()));
            assert!(paths.iter().all(|path| tree.node(path).is_some()) && tree.node("/gone").is_none());
        }
        assert!(replace(&old, &body[..piece_bytes - 1], 7).is_err(), "the end is missing");
    }
    assert!(old.node("/gone/x").is_some() && old.node("/new").is_none(), "the old tree is unchanged");
}

#[test]
fn replacement_shares_equal_nodes_with_the_old_tree() {
    let old = read(-1, &["", "/gone", "/a", "/a/b"]).expect("whole");
    let address = |tree: &Tree| tree.at(tree.find("/a/b").expect("there")).name().as_ptr();
    let same = replace(&old, &body(-1, &["", "/new", "/other", "/a", "/a/b"]), 50).expect("whole");
    assert_eq!(address(&same), address(&old));
    let other_acl = replace(&old, &body(3, &["", "/a", "/a/b"]), 50).expect("whole");
    assert_ne!(address(&other_acl), address(&old));
}
