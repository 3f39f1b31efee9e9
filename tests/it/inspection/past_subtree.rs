//! A subtree of the past that the member builds itself, compared with the same part of the whole tree.

use serde_json::Value;

use super::{Fixture, http};
use crate::testkit::client::{Client, token_header};
use crate::testkit::process::Server;

fn snapshot(fixture: &Fixture) {
    let request = "GET /commands/snapshot?streaming=false";
    assert_eq!(http(fixture.admin, request, &token_header(fixture.admin)).0, 200);
}

/// Returns the size of the subtree that the member sends; `None` if it names its files instead.
fn sent_bytes(fixture: &Fixture, path: &str, moment: &str) -> Option<usize> {
    let request = format!("GET /commands/history_files?at={moment}&path={path}&subtree=true");
    let (_, reply) = http(fixture.admin, &request, &token_header(fixture.admin));
    let recipe = serde_json::from_str::<Value>(&reply).unwrap()["result"].take();
    assert!(recipe["files"].is_array(), "{reply}");
    recipe["subtree"].as_str().map(str::len)
}

#[test]
fn member_sends_only_the_subtree_with_the_nodes_that_the_whole_tree_has() {
    let fixture = Fixture::start("forceSync=no\n", Server::spawn);
    let (mut client, mut owner) = (Client::connect(fixture.port), Client::connect(fixture.port));
    for path in ["/a", "/a/b", "/a/b/old", "/a/bb", "/other"] {
        assert_eq!(client.create(path, &vec![b'x'; if path.starts_with("/a/b/") { 1 } else { 100 }]), 0);
    }
    assert_eq!([client.set("/a/bb", &vec![0; 500_000]), owner.create_ephemeral("/a/b/lock")], [0; 2]);
    snapshot(&fixture); // of zxid 9

    assert_eq!([client.set("/a/b/old", b"2"), client.create("/other/large", &vec![0; 500_000])], [0; 2]);
    assert_eq!([client.create("/a/b/new", b"3"), client.restrict("/a/b/new", "ip", "127.0.0.1")], [0; 2]);
    owner.close();
    for path in ["/a/b/new", "/a/b/old", "/a/b", "/a/bb", "/a"] {
        assert_eq!(client.delete(path), 0);
    }
    assert_eq!([client.create("/a", b""), client.create("/a/b", b"again")], [0; 2]);

    for zxid in (10..=16).chain([21]).map(|zxid| format!("{zxid:#x}")) {
        assert!(sent_bytes(&fixture, "/a/b", &zxid).is_some_and(|bytes| bytes < 2_000), "{zxid}");
        let nodes = |source: &str| {
            fixture.run(&format!("export {{server}} --at {zxid} {source} nodes")).expect_success();
            let export = std::fs::read_to_string(fixture.dir.path("nodes")).unwrap();
            fixture.dir.remove("nodes");
            Vec::from_iter(export.lines().skip(1).map(str::to_owned))
        };
        assert_eq!(nodes("/a/b"), nodes(&format!("file:{}#/a/b", fixture.dir.data())), "{zxid}");
    }
    let refusal = fixture.run("export {server} --at 0x13 /a/b nodes").expect_failure(1);
    assert!(refusal.contains("/a/b"), "{refusal}");
}

#[test]
fn large_subtree_and_quotas_are_built_from_the_files() {
    let fixture = Fixture::start("forceSync=no\n", Server::spawn);
    let mut client = Client::connect(fixture.port);
    assert_eq!(client.create("/large", b""), 0);
    (0..9).for_each(|at| assert_eq!(client.create(&format!("/large/{at}"), &vec![0; 1_000_000]), 0));

    assert!(sent_bytes(&fixture, "/large/0", "0s").is_some());
    assert_eq!(
        [sent_bytes(&fixture, "/large", "0s"), sent_bytes(&fixture, "/zookeeper/quota", "0s")],
        [None; 2]
    );
    let plan = fixture.run("undo /large --to 0xa --dry-run {server}").expect_success();
    assert!(plan.contains("/large/8"), "{plan}");
}
