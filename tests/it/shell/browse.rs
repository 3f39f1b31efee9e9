//! `du`, `tree`, `find`, `ls -l`, `stat -o`, `create -p`, `--file` and `edit`.

use serde_json::json;

use super::run;
use super::site::{BOB, Site, assert_has};

#[test]
fn du_sorts_subtrees_by_bytes_or_nodes() {
    let site = Site::start();
    site.prepare(&[
        "create -p /a/many/x 1",
        "create /a/many/y 22",
        "create /a/large 4444",
        "create /a/many-2 x",
    ]);
    assert_eq!(
        site.ok("du /a"),
        "NODES  BYTES  PATH\n    6      8  /a\n    1      4  /a/large\n    3      3  /a/many\n    1      1  /a/many-2\n"
    );

    let largest = site.json("du --nodes --depth 2 --top 1 /a");
    assert_eq!(largest["subtrees"], json!([{"path": "/a/many", "nodes": 3, "bytes": 3}]));
    assert_eq!(largest["omitted"], 4);
    assert_eq!(site.shell("du /none").expect_failure(1), "Node does not exist: /none\n");
}

#[test]
fn unreadable_node_is_named_and_fails_the_command() {
    let site = Site::start();
    site.prepare(&[
        "create -p /a/open x",
        &format!("create /a/closed x {BOB}:cdrwa"),
        "create /a/closed/x x",
    ]);
    for command in ["du /a", "tree /a", "find /a"] {
        let output = site.shell(command);
        assert_has(&output.stdout, "open");
        assert_has(&output.expect_failure(1), "no permission to read /a/closed;");
    }

    // The sessions of these commands have the credentials of the shell's session.
    let output = site.shell_with_input("--json", "addauth digest bob:secret\nfind /a --name x\n");
    assert_has(&output.expect_success(), r#""paths":["/a/closed/x"]"#);
}

#[test]
fn tree_draws_branches_to_a_depth() {
    let site = Site::start();
    site.prepare(&["create -p /a/b/c/d x", "create /a/b/e x", "create -p /a/f/\u{202e}g x"]);
    assert_eq!(
        site.ok("tree /a"),
        "/a\n├── b\n│   ├── c\n│   │   └── d\n│   └── e\n└── f\n    └── \\u{202e}g\n"
    );
    assert_eq!(site.ok("tree --depth 1 /a"), "/a\n├── b (children: 2)\n└── f (children: 1)\n");
}

#[test]
fn find_filters_by_name_data_age_size_and_owner() {
    let site = Site::start();
    site.prepare(&["create -p /a/job-1 host=db1", "create /a/job-22 host=db2,port=5", "create /a/other db1"]);
    let (mut owner, mut other) = (site.client(), site.client());
    assert_eq!(owner.authenticate("digest", "bob:secret").unwrap(), 0);
    assert_eq!((owner.create_ephemeral("/a/live"), other.create_ephemeral("/a/live2")), (0, 0));

    for (conditions, expected) in [
        ("--name job-?", "/a/job-1\n"),
        ("--name *o*2", "/a/job-22\n"),
        ("--data db1", "/a/job-1\n/a/other\n"),
        ("--data db1 --name job*", "/a/job-1\n"),
        ("--larger 8", "/a/job-22\n"),
        ("--larger 0 --smaller 8", "/a/other\n"),
        ("--newer 1h --name other", "/a/other\n"),
        ("--older 1h", ""),
        ("--owner any", "/a/live\n/a/live2\n"),
        (&format!("--owner {:#x}", other.session), "/a/live2\n"),
        ("--owner bob", "/a/live\n"),
        ("--owner 127.0.0.1", "/a/live\n/a/live2\n"),
    ] {
        owner.sync("/");
        other.sync("/");
        assert_eq!(site.ok(&format!("--auth-file super find /a {conditions}")), expected, "{conditions}");
    }
    assert_has(&site.shell("find /a --older soon").expect_failure(1), "--older needs an age");
}

#[test]
fn long_list_and_stat_name_the_holder_of_a_lock() {
    let site = Site::start();
    let (mut holder, mut waiter) = (site.client(), site.client());
    assert_eq!(holder.authenticate("digest", "bob:secret").unwrap(), 0);
    assert_eq!(holder.create("/lock", b""), 0);
    assert_eq!(holder.create_ephemeral("/lock/z-lock-0000000009"), 0);
    assert_eq!(waiter.create_ephemeral("/lock/a-lock-0000000010"), 0);

    let list = site.ok("--auth-file super ls -lo /lock");
    let lines: Vec<&str> = list.lines().collect();
    assert_has(lines[1], &format!("z-lock-0000000009  holds: {:#x} address 127.0.0.1:", holder.session));
    assert_has(lines[1], "bob");
    assert_has(lines[2], &format!("a-lock-0000000010  waits: {:#x} address", waiter.session));

    // Without the permission for the sessions, only their clients are missing.
    site.dir.write("token", "Bearer wrong\n");
    for (options, expected) in [("", "z-lock-0000000009  holds: 0x"), ("--json ", r#""lock":"holds""#)] {
        let refused = site.shell(&format!("--auth-file token {options}ls -lo /lock"));
        assert_eq!(refused.status, 1);
        assert_has(&refused.stdout, expected);
        assert_has(&(refused.stdout + &refused.stderr), "cannot list the sessions of the members");
    }

    let stat = site.ok("--auth-file super stat -o /lock/z-lock-0000000009");
    assert_has(&stat, "\nownerAddress = 127.0.0.1:");
    assert_has(stat.lines().find(|line| line.starts_with("ownerUser")).unwrap(), "bob");
    assert!(!site.ok("stat /lock/z-lock-0000000009").contains("ownerAddress"));
}

#[test]
fn data_comes_from_a_file_or_stdin_only_with_the_option() {
    let site = Site::start();
    let data: Vec<u8> = (0..=255).cycle().take(400_000).collect();
    std::fs::write(site.dir.path("value"), &data).unwrap();
    site.ok("create -p --file value /a/b/c");
    assert_eq!(site.client().data("/a/b/c"), Ok(data));

    site.shell_with_input("set /a --file -", "two\nlines\n").expect_success();
    assert_eq!(site.ok("get /a"), "two\nlines\n\n");
    site.ok("set /a -");
    assert_eq!(site.ok("get /a"), "-\n");

    assert_has(&site.shell("set /a x --file value").expect_failure(1), "set path data");
    let script = site.shell_with_input("--color=never", "set /a --file -\n");
    assert_has(&script.expect_failure(1), "the commands come from standard input");
}

#[test]
fn edit_is_refused_after_a_concurrent_change_and_keeps_the_text() {
    let site = Site::start();
    site.prepare(&["create /a old"]);
    let edit = |script: &str| {
        let shell = format!("{} shell --server 127.0.0.1:{}", env!("CARGO_BIN_EXE_quorate"), site.port);
        site.dir.write("editor", &script.replace("SHELL", &shell));
        let mut command = site.program("shell", "");
        command.env("EDITOR", "sh editor").args(["edit", "/a"]);
        run(command, "")
    };

    // Recreating the node leaves its version as it was.
    for change in ["-e 'delete /a' -e 'create /a theirs'", "set /a theirs"] {
        let error = edit(&format!("echo mine >$1; SHELL {change}")).expect_failure(1);
        assert_has(&error, "/a has changed while you edited it");
        let file = error.split_once("your text is in ").unwrap().1.split_once(';').unwrap().0;
        assert_eq!(std::fs::read_to_string(file).unwrap(), "mine\n");
        assert_eq!(site.ok("get /a"), "theirs\n");
    }

    assert_has(&edit("echo bad >$1; exit 1").expect_failure(1), "the node is not changed");
    assert_eq!(edit("true").stderr, "Not changed\n");
    edit("echo \"$(cat $1) and mine\" >$1").expect_success();
    assert_eq!(site.ok("get /a"), "theirs and mine\n");
}
