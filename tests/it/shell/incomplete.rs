//! Commands on a subtree do all of their work beside a writer and across a lost connection, or fail and say what is left.

use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread;

use tokio::runtime::Runtime;

use super::site::{BOB, Site, assert_has};
use crate::testkit::client::{Client, query};
use crate::testkit::ensemble::spawn_members_with_admin_ports;
use crate::testkit::process::{Dir, ProgramOutput, program};
use crate::testkit::proxy::{Lost, Proxy};
use crate::testkit::tier;
use crate::testkit::wait::until;

const NO_AUTH: i32 = -102;
const NO_NODE: i32 = -101;
const READERS: [&str; 6] = ["ls -R /a", "tree /a", "find /a", "du /a", "export /a all --yes", "diff /a /a"];

fn short_form(dir: &Dir, servers: &str, line: &str) -> Command {
    let mut command = program();
    command.current_dir(dir.path("")).args(line.split(' ')).args(["--server", servers]).stdin(Stdio::null());
    command
}

fn run(dir: &Dir, servers: &str, line: &str) -> ProgramOutput {
    ProgramOutput::new(short_form(dir, servers, line).output().unwrap())
}

fn on_site(site: &Site, line: &str) -> ProgramOutput {
    run(&site.dir, &format!("127.0.0.1:{}", site.port), line)
}

/// Creates `top` with this many children, and returns their paths.
fn plant(client: &mut Client, top: &str, count: usize) -> Vec<String> {
    assert_eq!(client.create(top, b""), 0);
    client.begin_creates(&format!("{top}/n"), count);
    assert_eq!(client.wait_for_replies(count), vec![0; count]);
    (0..count).map(|number| format!("{top}/n{number}")).collect()
}

/// Runs a command while another client deletes the nodes in `consumed`, and creates a child below every tenth.
fn beside_a_writer(site: &Site, consumed: &[String], line: &str) -> ProgramOutput {
    let (has_ended, mut writer) = (AtomicBool::new(false), site.client());
    thread::scope(|scope| {
        scope.spawn(|| {
            for (number, path) in consumed.iter().enumerate().take_while(|_| !has_ended.load(SeqCst)) {
                if number % 10 == 0 {
                    writer.create(&format!("{path}/late"), b"")
                } else {
                    writer.delete(path)
                };
            }
        });
        let output = on_site(site, line);
        has_ended.store(true, SeqCst);
        output
    })
}

#[test]
fn subtree_commands_succeed_beside_a_writer() {
    let site = Site::start();
    let writers = ["cp /a /b", "setAcl -R /a world:anyone:cdrw", "deleteall /a"];
    for line in READERS.into_iter().filter(|line| !line.starts_with("diff")).chain(writers) {
        on_site(&site, "deleteall /a");
        let nodes = plant(&mut site.client(), "/a", 3_000);
        beside_a_writer(&site, &nodes, line).expect_success();
    }
    assert_eq!(site.client().data("/a"), Err(NO_NODE));
}

#[test]
fn copy_goes_on_past_nodes_of_its_target_that_vanish() {
    let site = Site::start();
    let nodes = plant(&mut site.client(), "/a", 1_000);
    site.prepare(&["cp /a /b", "setAcl -R /b world:anyone:cdrw"]);
    let mut consumer = site.client();
    let mut child = short_form(&site.dir, &format!("127.0.0.1:{}", site.port), "cp /b /a").spawn().unwrap();
    nodes.iter().rev().for_each(|path| assert_eq!(consumer.delete(path), 0));
    assert!(child.wait().unwrap().success());
}

#[test]
fn new_acl_reaches_the_nodes_that_are_created_until_it_applies_or_the_command_fails() {
    for acl in ["world:anyone:ra".to_owned(), format!("{BOB}:cdrwa")] {
        let site = Site::start();
        plant(&mut site.client(), "/a", 3_000);
        assert_eq!(site.client().create("/a/n999/busy", b""), 0);
        let mut writer = site.client();
        let paths = (0..).map(|number| format!("/a/n999/busy/{number}"));
        let writer =
            thread::spawn(move || Vec::from_iter(paths.take_while(|path| writer.create(path, b"") == 0)));

        let output = on_site(&site, &format!("setAcl -R /a {acl}"));
        let (created, mut client) = (writer.join().unwrap(), site.client());
        let open = created.iter().filter(|path| client.set(path, b"") != NO_AUTH).count();
        match open {
            0 => drop(output.expect_success()),
            _ => {
                assert!(acl.starts_with(BOB), "the new ACL allows the listing");
                assert_has(&output.expect_failure(1).replace(',', ""), &format!("{open} node"));
            }
        }
    }
}

#[test]
fn deleteall_keeps_only_the_servers_own_nodes_and_fails_for_them() {
    let site = Site::start();
    site.prepare(&["create -p /t/zookeeper/x", "setquota -n 9 /t"]);
    assert_has(&on_site(&site, "deleteall /zookeeper/quota/t").expect_failure(1), "3 nodes were not deleted");
    run(&site.dir, &format!("127.0.0.1:{}/t", site.port), "deleteall /zookeeper").expect_success();
    assert_eq!(site.client().data("/t/zookeeper"), Err(NO_NODE));
}

#[test]
fn subtree_commands_repeat_what_a_lost_connection_has_left_open() {
    let (site, runtime) = (Site::start(), Runtime::new().unwrap());
    let nodes = plant(&mut site.client(), "/a", 300);
    site.ok("export /a file");
    let through = |cut, line: &str| {
        let proxy = runtime.block_on(Proxy::start(&format!("127.0.0.1:{}", site.port), cut));
        let output = run(&site.dir, &proxy.address, line);
        assert_eq!(output.status, 0, "{line}, cut at {cut:?}: {}", output.stderr);
        (output.stdout, proxy.state.requests.load(SeqCst))
    };

    for line in READERS {
        let (whole, requests) = through(None, line);
        assert_eq!(through(Some((requests / 2, Lost::Reply)), line).0, whole, "{line}");
    }

    let is_copy = || site.shell("diff /a /b").status == 0;
    let is_closed =
        || nodes.iter().all(|path| site.client().data(&path.replacen("/a", "/b", 1)) == Err(NO_AUTH));
    let is_deleted = || site.client().data("/b") == Err(NO_NODE);
    let cases: [(&str, &str, &dyn Fn() -> bool); 4] = [
        ("sync /", "cp /a /b", &is_copy),
        ("sync /", "import file /b", &is_copy),
        ("cp /a /b", &format!("setAcl -R /b {BOB}:cdrwa"), &is_closed),
        ("cp /a /b", "deleteall -b 2 /b", &is_deleted),
    ];
    for (before, line, is_done) in cases {
        let mut requests = None;
        for lost in [None, Some(Lost::Request), Some(Lost::Reply)] {
            site.prepare(&[before]);
            let cut = requests.map(|all: usize| all - 50).zip(lost);
            requests = requests.or(Some(through(cut, line).1));
            assert!(is_done(), "{line}, cut at {cut:?}");
            site.shell("--auth-file super deleteall /b");
        }
    }
}

#[test]
fn subtree_commands_finish_across_a_failover() {
    let writers = [
        "deleteall -b 1 /a",
        "setAcl -R /a world:anyone:r",
        "cp /a /b",
        "import all /b",
        "undo /a --yes --to",
    ];
    for line in writers.into_iter().chain(READERS).take(tier::pick(1, usize::MAX)) {
        let (mut members, dir) = (spawn_members_with_admin_ports(3), Dir::new());
        members.iter_mut().for_each(|member| member.server.wait_until_serving());
        let is_leader = |port| query(port, "srvr").contains("Mode: leader");
        members.sort_by_key(|member| !is_leader(member.port));
        let servers =
            Vec::from_iter(members.iter().map(|member| format!("127.0.0.1:{}", member.port))).join(",");
        let number = |port, name: &str| {
            let text = query(port, "srvr");
            let value = text.lines().find_map(|line| line.strip_prefix(name)).unwrap();
            value
                .strip_prefix("0x")
                .map_or_else(|| value.parse(), |hex| u64::from_str_radix(hex, 16))
                .unwrap()
        };

        let nodes = plant(&mut Client::connect(members[0].port), "/a", 10_000);
        run(&dir, &servers, "export /a all").expect_success();
        let mut words = line.to_owned();
        if line.starts_with("undo") {
            words += &format!(" {:#x}", number(members[0].port, "Zxid: "));
            run(&dir, &servers, "deleteall /a").expect_success();
        }

        let name = if READERS.contains(&line) { "Received: " } else { "Zxid: " };
        let progress = || members.iter().map(|member| number(member.port, name)).sum::<u64>();
        let start = progress();

        // `undo` first lists its changes, which would fill a pipe.
        let child =
            short_form(&dir, &servers, &words).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        until(&format!("`{line}` is at work"), || progress() > start + 300);
        members[0].server.kill();
        ProgramOutput::new(child.wait_with_output().unwrap()).expect_success();

        let mut client = Client::connect(members[1].port);
        client.sync("/");
        match line.split(' ').next().unwrap() {
            "deleteall" => assert_eq!(client.data("/a"), Err(NO_NODE)),
            "setAcl" => assert!(nodes.iter().all(|path| client.set(path, b"") == NO_AUTH)),
            "cp" | "import" => drop(run(&dir, &servers, "diff /a /b").expect_success()),
            _ => drop(run(&dir, &servers, "diff /a file:all").expect_success()),
        }
    }
}

#[test]
fn acl_in_the_way_fails_a_short_form_and_names_the_first_node() {
    let site = Site::start();
    let plant = ["create /a", "create /a/kept", "create /a/kept/x", "create /a/kept/y", "create /a/z"];
    site.prepare(&plant);
    site.prepare(&["setAcl /a/kept world:anyone:r"]);

    let output = on_site(&site, "deleteall /a").expect_failure(1);
    assert_eq!(output, "5 nodes were not deleted; the first: Insufficient permission : /a/kept/y\n");
    assert_eq!(site.shell("deleteall /a").status, 0, "as in zkCli");
    assert_eq!(site.json("deleteall /a")["remaining"], 5);

    let output = on_site(&site, "setAcl -R /a world:anyone:cdrwa").expect_failure(1);
    assert_eq!(output, "1 node was not changed; the first: Insufficient permission : /a/kept\n");
    assert_eq!(site.ok("setAcl -R /a world:anyone:cdrwa"), "Insufficient permission : /a/kept\n");

    site.prepare(&["create /b", "create /b/z"]);
    let output = on_site(&site, "cp /b /a --delete").expect_failure(1);
    assert_has(&output, "3 nodes left");
    assert_has(&output, "Insufficient permission : /a/kept/x");

    site.prepare(&[&format!("setAcl /a/kept {BOB}:cdrwa"), "create /a/z/below"]);
    let listed = on_site(&site, "ls -R /a");
    assert_eq!((listed.status, listed.stdout.as_str()), (1, "/a\n/a/kept\n/a/z\n/a/z/below\n"));
    assert_has(&listed.stderr, "1 node was not listed; the first: Insufficient permission : /a/kept");
    assert_has(&on_site(&site, "deleteall /a").expect_failure(1), "nothing was changed");
    for line in ["tree /a", "find /a", "du /a", "export /a all", "cp /a /c"] {
        assert_has(&on_site(&site, line).expect_failure(1), "no permission to read /a/kept");
    }
    assert_has(&on_site(&site, "diff /a /b").expect_failure(2), "no permission to read /a/kept");
    on_site(&site, "export /a all --skip-unreadable").expect_success();
}

#[test]
fn diff_exits_with_1_for_a_difference_and_with_2_for_an_error() {
    let site = Site::start();
    site.prepare(&["create /a one", "create /b two"]);
    let lines = [
        "diff /a /a",
        "diff /a /b",
        "diff /x /y",
        "diff /a file:none",
        "diff /a",
        "diff /a /b --tls-ca none",
    ];
    assert_eq!(lines.map(|line| on_site(&site, line).status), [0, 1, 2, 2, 2, 2]);
}

#[test]
fn listings_escape_names_except_those_of_zkcli() {
    let site = Site::start();
    for path in ["/a", "/a/admin\u{200d}", "/a/admin ", "/a/x\\y"] {
        assert_eq!(site.client().create(path, b""), 0);
    }
    for line in ["ls -l /a", "tree /a", "find /a", "du /a", "deleteall /a --dry-run", "cp /a /b --dry-run"] {
        let listed = on_site(&site, line).expect_success();
        [r"admin\u{200d}", r"admin\u{20}", r"x\\y"].iter().for_each(|name| assert_has(&listed, name));
    }
    assert_eq!(site.ok("ls /a"), "[admin , admin\u{200d}, x\\y]\n");
}
