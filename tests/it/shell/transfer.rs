//! `export`, `import`, `cp`, `diff` and `quorate undo`.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};

use quorate_client::connect_string::ConnectString;
use quorate_tools::subtree::{Ensemble, Plan, Risks};
use serde_json::{Value, json};

use super::run;
use super::site::{BOB, Site, assert_has};
use crate::testkit::process::{ProgramOutput, program};

/// Returns the nodes of an export.
fn records(export: &str) -> Vec<Value> {
    let lines: Vec<Value> = export.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    lines[1..lines.len() - 1].to_vec()
}

/// Returns the zxid of the last change of a node's data.
fn last_zxid(site: &Site, path: &str) -> String {
    site.json(&format!("stat {path}"))["stat"]["mzxid"].as_str().unwrap().to_owned()
}

fn undo(site: &Site, chroot: &str, arguments: &str) -> Command {
    let mut command = site.program("undo", chroot);
    command.args(["--auth-file", "super"]).args(arguments.split(' '));
    command
}

#[test]
fn export_and_import_keep_null_empty_and_binary_data_and_acls() {
    let site = Site::start();
    site.prepare(&[
        "create /a",
        "create /a/b ''",
        "create /a/b/c x world:anyone:r",
        "create /a/b-2 \u{9b}\u{1b}",
        "create /a/binary x",
        "set -b /a/binary /wA=",
    ]);
    site.ok("export /a a.jsonl");
    let open = json!(["world:anyone:cdrwa"]);
    let expected = [
        json!({"path": "/a", "data": null, "acl": open, "counter": 3}),
        json!({"path": "/a/b", "data": "", "acl": open, "counter": 1}),
        json!({"path": "/a/b/c", "data": "x", "acl": ["world:anyone:r"]}),
        json!({"path": "/a/b-2", "data": "\u{9b}\u{1b}", "acl": open}),
        json!({"path": "/a/binary", "base64": "/wA=", "acl": open}),
    ];
    let export = site.read("a.jsonl");
    assert_eq!(records(&export), expected);
    assert!(!export.contains(['\u{9b}', '\u{1b}']));

    let other = Site::start();
    other.shell_with_input("import -", &export).expect_success();
    assert_eq!(other.ok("export /").lines().count(), 8, "the root is added, and /zookeeper is left out");
    assert_eq!(other.ok("export /a"), export);
    site.ok("import a.jsonl#/a/b /part");
    assert_eq!(site.ok("find /part"), "/part\n/part/c\n");
}

#[test]
fn walk_keeps_its_order_over_many_rounds() {
    let site = Site::start();
    let mut client = site.client();
    let mut expected = vec!["/a".to_owned()];
    assert_eq!(client.create("/a", b""), 0);

    // More children than a round has nodes, and more data than it has bytes.
    for (parent, count) in [("/a/", 9_000), ("/a/17/", 900), ("/a/17/5/", 3), ("/a/999/", 50)] {
        client.begin_creates(parent, count);
        assert!(client.wait_for_replies(count).iter().all(|code| *code == 0));
        expected.extend((0..count).map(|number| format!("{parent}{number}")));
    }
    for number in 10..22 {
        assert_eq!(client.set(&format!("/a/{number}"), &vec![b'x'; 500_000]), 0);
    }
    expected.sort();

    let exported = records(&site.ok("export /a"));
    assert!(exported.iter().map(|record| record["path"].as_str().unwrap()).eq(&expected));
    assert_eq!(
        site.json("du /a")["total"],
        json!({"path": "/a", "nodes": expected.len(), "bytes": 6_000_000})
    );
    site.ok("cp /a /b");
    site.ok("diff /a /b");
}

#[test]
fn diff_and_dry_run_show_what_cp_writes() {
    let (site, other) = (Site::start(), Site::start());
    site.prepare(&["create -p /a/new x", "create /a/data 2", "create /a/acl x world:anyone:ra"]);
    other.prepare(&["create -p /b/old/x x", "create /b/data 1", "create /b/acl x", "create /b/busy x"]);
    let mut owner = other.client();
    assert_eq!(owner.create_ephemeral("/b/busy/live"), 0);

    let target = other.url("/b");
    let acl = "ACL world:anyone:cdrwa -> world:anyone:ra";
    let plan = site.ok(&format!("cp --dry-run --delete /a {target}"));
    assert_eq!(
        plan,
        format!("! /b/acl: {acl}\n! /b/data: data '1' -> '2'\n+ /b/new\n- /b/old/x\n- /b/old\n")
    );
    let diff = site.shell(&format!("diff {target} /a"));
    assert_eq!(
        diff.stdout,
        format!("! /a/acl: {acl}\n- /b/busy\n! /a/data: data '1' -> '2'\n+ /a/new\n- /b/old\n- /b/old/x\n")
    );
    assert_eq!(diff.status, 1);

    site.ok(&format!("cp /a {target}"));
    assert_eq!(site.shell(&format!("diff {target} /a")).stdout, "- /b/busy\n- /b/old\n- /b/old/x\n");
    owner.sync("/");
    site.ok(&format!("cp --delete /a {target}"));
    assert_eq!(other.ok("find /b"), "/b\n/b/acl\n/b/busy\n/b/busy/live\n/b/data\n/b/new\n");
    assert_has(&site.shell(&format!("cp /a {target}")).stderr, "Changed 0 nodes");
}

#[test]
fn sequence_counters_advance_and_only_huge_gaps_are_refused() {
    let site = Site::start();
    site.prepare(&[
        "create -p -s /a/queue/item- x",
        "create -s /a/queue/item- x",
        "delete /a/queue/item-0000000000",
        "create -p -s /a/whole/item- x",
        "create /a/lock x",
        "setAcl /a/queue world:anyone:r",
    ]);
    let mut owner = site.client();
    assert_eq!(owner.create_ephemeral("/a/lock/live"), 0);

    let next =
        |parent: &str| site.json(&format!("--auth-file super create -s {parent}/ x"))["created"].clone();
    assert_has(&site.ok("cp --dry-run /a /b"), "! /b/queue: sequence counter 1 -> 2\n");
    assert_eq!(site.json("cp -r /a /b")["advancedCounters"], 2);
    assert_eq!(site.ok("cp --dry-run /a /b"), "");
    site.ok("diff /a /b");
    assert_eq!([next("/b/lock"), next("/b/queue")], ["/b/lock/0000000001", "/b/queue/0000000002"]);

    let export = site.ok("export /a");
    site.dir.write("far", &export.replace("\"counter\":2", "\"counter\":3000"));
    site.ok("import far /far");
    assert_eq!(next("/far/queue"), "/far/queue/0000003000");

    // The queue that exists already is read-only.
    assert_has(&site.shell("import far /b").expect_failure(1), "cannot advance a sequence counter");
    assert_has(&site.json("import --force far /b")["risks"].to_string(), "/b/queue: its ACL or quota");

    site.dir.write("huge", &export.replace("\"counter\":2", "\"counter\":900000000"));
    let error = site.shell("import huge /c").expect_failure(1);
    assert_has(&error, "/c/queue: the sequence counter would start again at 1 instead of 900000000");
    site.shell("stat /c").expect_failure(1);
    site.ok("import --force huge /c");
    assert_eq!(next("/c/lock"), "/c/lock/0000000001");
}

#[test]
fn queue_accepts_elements_in_order_after_undo() {
    let site = Site::start();
    let queue = |arguments: &str| {
        let mut command = program();
        command
            .arg("queue")
            .args(arguments.split(' '))
            .args(["--server", &format!("127.0.0.1:{}", site.port)]);
        run(command, "").expect_success().trim().to_owned()
    };
    for arguments in ["push /q a", "push /q b", "push /q c", "take /q"] {
        queue(arguments);
    }
    site.prepare(&["create /mark x", "deleteall /q"]);

    run(undo(&site, "", &format!("/q --yes --to {}", last_zxid(&site, "/mark"))), "").expect_success();
    queue("push /q d");
    assert_eq!([(); 3].map(|()| queue("take /q")), ["b", "c", "d"]);
}

#[test]
fn each_end_of_cp_and_diff_has_the_credential_of_its_own_context() {
    let (site, other) = (Site::start(), Site::start());
    site.prepare(&[&format!("create /a x {BOB}:cdrwa")]);
    other.prepare(&["create /tenant x world:anyone:r"]);
    let quorate = |arguments: &str| {
        let mut command = program();
        command.current_dir(site.dir.path("")).env("QUORATE_CONTEXTS_FILE", site.dir.path("contexts"));
        command.env_remove("QUORATE_CONTEXT").args(arguments.split(' '));
        run(command, "")
    };
    quorate(&format!("context add old --server 127.0.0.1:{} --auth-file bob", site.port)).expect_success();
    quorate(&format!("context add new --server 127.0.0.1:{}/tenant --auth-file super", other.port))
        .expect_success();
    quorate("context use old").expect_success();

    assert_has(&quorate("cp old:/a new:/b").stderr, "/tenant (context new)");
    quorate("diff /a new:/b").expect_success();
    assert_has(&quorate(&format!("diff /a {}", other.url("/tenant/b"))).expect_failure(2), "no permission");
    assert_has(&quorate("cp /a old:/a/b").expect_failure(1), "one contains the other");
    assert_has(&quorate("cp /a typo:/a").expect_failure(1), "typo");
}

#[test]
fn restrictive_acls_are_set_after_the_children_and_an_interrupted_import_continues() {
    let site = Site::start();
    site.prepare(&[
        "create /a x world:anyone:r",
        &format!("create /a/b x {BOB}:r"),
        "create /a/b/c x",
        "create /a/z x ip:127.0.0.1:ra",
    ]);
    site.ok("--auth-file super export /a a.jsonl");

    // The server refuses the last node, which leaves its parent unfinished.
    site.dir.write("refused", &site.read("a.jsonl").replace("127.0.0.1", "nowhere"));
    assert_has(
        &site.shell("import refused /copy").expect_failure(1),
        "correct the cause, and repeat the command",
    );
    site.prepare(&["stat /copy/b/c"]);
    assert_eq!(site.ok("getAcl /copy"), "'world,'anyone\n: r\n'ip,'127.0.0.1\n: cdrwa\n");
    site.ok("import a.jsonl /copy");
    site.ok("--auth-file super diff /a /copy");

    site.ok("--auth-file bob import a.jsonl /by-user");
    site.ok("--auth-file super diff /a /by-user");
}

#[test]
fn masked_digests_and_unreadable_nodes_are_refused_unless_left_out() {
    let (site, other) = (Site::start(), Site::start());
    site.prepare(&[
        &format!("create -p /masked/x x world:anyone:r,{BOB}:cdrwa"),
        &format!("create -p /closed/x x {BOB}:cdrwa"),
        "create -p /copy/x/kept x",
    ]);
    for command in ["export /masked m.jsonl", "cp /masked /m"] {
        assert_has(&site.shell(command).expect_failure(1), "the digests in the ACL of /masked/x are hidden");
    }
    assert!(!site.dir.names("").iter().any(|name| name.starts_with("m.jsonl")));
    site.ok("cp --no-acl /masked /m");
    assert_eq!(site.ok("getAcl /m/x"), "'world,'anyone\n: cdrwa\n");

    // A node that was skipped is not taken for deleted.
    assert_has(&site.shell("export /closed c.jsonl").expect_failure(1), "no permission to read /closed/x");
    site.ok("export --skip-unreadable /closed c.jsonl");
    site.ok("import --skip-unreadable --delete c.jsonl /copy");
    site.ok("stat /copy/x/kept");

    // The shell's own password does not reach another ensemble.
    let source = site.url("/closed");
    assert_has(&other.shell(&format!("--auth-file bob cp {source} /c")).expect_failure(1), "no permission");
    other.ok(&format!("cp --remote-auth {} {source} /c", other.dir.path("bob").display()));
}

#[test]
fn bad_source_or_target_changes_nothing() {
    let site = Site::start();
    site.prepare(&["create -p /a/b/c x", "create /a/d x", "create -p /target/kept x"]);
    let export = site.ok("export /a");
    let without =
        |part: &str| export.split_inclusive('\n').filter(|line| !line.contains(part)).collect::<String>();
    site.dir.write("no-end", &without("\"end\""));
    site.dir.write("cut", &export[..export.len() - 20]);
    site.dir.write("twice", &format!("{export}{}", json!({"path": "/a/d"})));
    site.dir.write("outside", &format!("{export}{}", json!({"path": "/z"})));
    site.dir.write("two", &export.repeat(2));
    site.dir.write("end-first", &format!("{{\"end\":5}}\n{}", without("\"end\"")));
    site.dir.write("password", &export.replace("world:anyone", "digest:bob:secret"));
    site.dir.write("no-parent", &without("\"/a/b\""));
    site.dir.write("large", &export.replace("\"x\"", &format!("\"{}\"", "x".repeat(1 << 20))));
    site.dir.write("text", "hello\n");

    let before = site.ok("export /");
    for (command, expected) in [
        ("import --delete no-end /target", "the export is truncated"),
        ("import --delete cut /target", "the export is truncated"),
        ("import twice /target", "line 7: /a/d appears twice"),
        ("import outside /target", "/z is outside"),
        ("import two /target", "more than one export"),
        ("import end-first /target", "may be truncated"),
        ("import password /target", "a plain password in a digest ACL"),
        ("import no-parent /target", "its parent is missing"),
        ("import large /target", "/target/d: too large"),
        ("import text /target", "neither an export nor a valid backup"),
        ("cp --delete /none /target", "Node does not exist: /none"),
        ("cp /a /a/b/copy", "one contains the other"),
        (&format!("cp --delete /a/b {}", site.url("/a")), "one contains the other"),
        ("cp /a /none/a", "the parent of /none/a does not exist"),
        ("cp /a /zookeeper/a", "belongs to the servers"),
        ("cp /a a.jsonl", "is not /path"),
    ] {
        assert_has(&site.shell(command).expect_failure(1), expected);
    }
    assert_eq!(site.ok("export /"), before);
}

#[test]
fn backup_and_past_keep_containers_and_ttl_nodes() {
    let site = Site::start();
    site.prepare(&["create /a x", "create -c /a/box x", "create -t 86400000 /a/ttl x"]);
    let mut save = program();
    save.current_dir(site.dir.path("")).args(["snapshot", "save", "backup.gz", "--auth-file", "super"]);
    save.args(["--admin", &format!("127.0.0.1:{}", site.admin)]);
    run(save, "").expect_success();

    assert_has(&site.shell("export /a backup.gz").expect_failure(1), "backup.gz is a backup");
    assert_has(&site.ok("import --whole --dry-run backup.gz /a"), "+ /a/a/box");
    site.prepare(&["deleteall /a"]);
    site.ok("import backup.gz /a");
    let zxid = last_zxid(&site, "/a/ttl");
    site.prepare(&["deleteall /a"]);

    let past = site.shell(&format!("--auth-file super export --at {zxid} /a"));
    assert_has(&past.stderr, "the history reaches back to");
    let past = past.expect_success();
    let kinds: Vec<Value> = records(&past).iter().map(|record| record["kind"].clone()).collect();
    assert_eq!(kinds, [json!("persistent"), json!("container"), json!({"ttl": 86_400_000})]);
    assert_eq!(site.ok("export file:backup.gz#/a"), past);
    assert_eq!(site.ok(&format!("export --at {zxid} file:{}#/a", site.dir.data())), past);

    site.dir.write("a.jsonl", &past);
    site.ok("import a.jsonl");
    let zxid = last_zxid(&site, "/a/ttl");
    site.ok(&format!("--auth-file super diff --at {zxid} /a file:backup.gz"));
}

#[test]
fn undo_asks_and_writes_the_difference_below_a_chroot() {
    let site = Site::start();
    site.prepare(&["create -p /tenant/a/gone/x x", "create /tenant/a/data 1"]);
    let zxid = last_zxid(&site, "/tenant/a/data");
    site.prepare(&[
        "deleteall /tenant/a/gone",
        "set /tenant/a/data 2",
        "create /tenant/a/new x",
        "create /tenant/other x",
    ]);
    let mut owner = site.client();
    assert_eq!(owner.create_ephemeral("/tenant/a/live"), 0);

    let command = |more: &str| undo(&site, "/tenant", &format!("/a --to {zxid}{more}"));
    let shown = run(command(" --dry-run"), "").expect_success();
    assert_has(&shown, "the history reaches back to");
    assert_has(
        &shown,
        "\n! /a/data: data '2' -> '1'\n+ /a/gone\n+ /a/gone/x\n- /a/new\nthis changes 4 nodes",
    );
    for answer in ["", "n\n"] {
        assert_has(&run(command(""), answer).expect_failure(1), "nothing was changed");
    }
    assert_eq!(site.ok("get /tenant/a/data"), "2\n");

    owner.sync("/");
    run(command(""), "y\n").expect_success();
    let all =
        "/tenant /tenant/a /tenant/a/data /tenant/a/gone /tenant/a/gone/x /tenant/a/live /tenant/other ";
    assert_eq!(site.ok("find /tenant").replace('\n', " "), all);
    assert_has(&run(command(" --yes"), "").expect_success(), "no difference");
}

#[test]
fn undo_writes_nothing_if_a_node_changes_while_it_asks() {
    let site = Site::start();
    site.prepare(&["create -p /a/gone x", "create /a/z 1"]);
    let zxid = last_zxid(&site, "/a/z");
    site.prepare(&["delete /a/gone", "set /a/z 2"]);

    let mut command = undo(&site, "", &format!("/a --to {zxid}"));
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().starts_with("this changes")));
    site.prepare(&["set /a/z 3"]);
    child.stdin.take().unwrap().write_all(b"yes\n").unwrap();

    let error = ProgramOutput::new(child.wait_with_output().unwrap()).expect_failure(1);
    assert_has(&error, "/a/z has changed since it was compared; nothing was written");
    assert_eq!(site.ok("ls /a"), "[z]\n");
    assert_eq!(site.ok("get /a/z"), "3\n");
}

/// The console deletes in a task, which also requires that the futures are `Send`.
#[tokio::test]
async fn delete_plan_counts_first_and_includes_ephemeral_nodes() {
    let site = Site::start();
    site.prepare(&["create -p /a/b/c 333", "create /a-2 x"]);
    let mut owner = site.client();
    assert_eq!(owner.create_ephemeral("/a/live"), 0);
    let servers = ConnectString::parse(&format!("127.0.0.1:{}", site.port)).unwrap();
    let ensemble = Ensemble { servers, transport: Default::default(), auths: Vec::new() };

    let plan = tokio::spawn(async move { Plan::delete(&ensemble, "/a", &mut |_| {}).await });
    let mut plan = plan.await.unwrap().unwrap();
    assert_eq!(
        (plan.summary.deletes, plan.summary.deleted_bytes, plan.summary.deleted_ephemerals),
        (4, 3, 1)
    );
    site.ok("stat /a/b/c");

    tokio::spawn(async move { plan.apply(Risks::Refuse, &mut |_| {}).await }).await.unwrap().unwrap();
    assert_eq!(site.ok("ls /"), "[a-2, zookeeper]\n");
}
