//! A disk that fills up, on a small but real file system.
//!
//! These tests mount the file system, which needs root. So `cargo test` lists them as ignored, and `tests/run full-disk` runs
//! them.

use std::path::PathBuf;
use std::process::Command;

use crate::shell::terminal::Terminal;
use crate::testkit::client::{Client, query};
use crate::testkit::process::{Dir, PROGRAM, Server, free_port, isolated};

/// Bytes of one node: about twenty fill a MiB.
const NODE_BYTES: usize = 50_000;
/// A start that has replayed txns tries to write a snapshot.
const NO_SNAPSHOT: &str = "no disk space for a snapshot";
const NO_PURGE: &str = "set autopurge.purgeInterval";

/// A file system of 8 MiB, which is unmounted when its handle is dropped.
struct SmallFileSystem(PathBuf);

impl SmallFileSystem {
    fn mount(dir: &Dir) -> SmallFileSystem {
        let at = dir.path("data");
        let mut mount = Command::new("mount");
        let output = mount.args(["-t", "tmpfs", "-o", "size=8m", "quorate-test"]).arg(&at).output().unwrap();
        assert!(output.status.success(), "cannot mount: {}", String::from_utf8_lossy(&output.stderr));
        SmallFileSystem(at)
    }

    fn enlarge(&self) {
        let status = Command::new("mount").args(["-o", "remount,size=32m"]).arg(&self.0).status().unwrap();
        assert!(status.success());
    }
}

impl Drop for SmallFileSystem {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg(&self.0).status();
    }
}

fn config(dir: &Dir, [client, admin]: [u16; 2], more: &str) -> String {
    let data = dir.data();
    format!(
        "dataDir={data}\nclientPort={client}\nadmin.serverPort={admin}\n4lw.commands.whitelist=*\npreAllocSize=64\n{more}"
    )
}

fn get(port: u16, path: &str) -> String {
    query(port, format!("GET {path} HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n"))
}

fn bytes_of(node: usize) -> Vec<u8> {
    vec![node as u8; NODE_BYTES]
}

/// Creates nodes until a request fails. Returns the number of the first missing node, and the error code.
fn fill(client: &mut Client, from: usize) -> (usize, i32) {
    let mut node = from;
    loop {
        match client.create(&format!("/n{node}"), &bytes_of(node)) {
            0 => node += 1,
            err => return (node, err),
        }
    }
}

fn check(client: &mut Client, nodes: usize) {
    for node in 0..nodes {
        assert_eq!(client.data(&format!("/n{node}")), Ok(bytes_of(node)), "/n{node}");
    }
}

#[test]
#[ignore = "needs root: tests/run full-disk"]
fn writes_are_throttled_on_low_disk_space_and_resume_when_it_is_freed() {
    let dir = Dir::new();
    let _mounted = SmallFileSystem::mount(&dir);
    let ports = [free_port(), free_port()];
    let config = config(&dir, ports, "");
    let expected_warnings = ["disk nearly full", "code=WritesRefused", NO_SNAPSHOT, NO_PURGE];
    dir.write("data/other", &"x".repeat(3 << 20));

    let mut server = Server::start(&dir, &config, &expected_warnings);
    let mut client = Client::connect(ports[0]);

    let (nodes, err) = fill(&mut client, 0);
    assert_eq!(err, -127, "THROTTLEDOP: not executed");
    assert!((40..100).contains(&nodes), "{nodes}");
    assert_eq!(client.create("/small", b"x"), -127);

    let address = format!("127.0.0.1:{}", ports[0]);
    let (output, _) = Terminal::open(&["shell", "--server", &address, "create", "/small", "x"]).end();
    assert!(
        output.contains("\nthe disk is nearly full: ") && output.contains(&format!(" on {address}\n")),
        "{output}"
    );
    check(&mut client, nodes);

    assert!(get(ports[1], "/readyz").contains("200 OK"), "reads are served");
    assert!(get(ports[1], "/readyz").contains("until space is freed\nWritesRefused: "));
    assert!(get(ports[1], "/v1/member").contains(r#""room":"Low""#), "{}", get(ports[1], "/v1/member"));
    assert!(query(ports[0], "mntr").contains("zk_disk_room\t1\n"));
    server.kill();

    // The disk is still nearly full after a restart.
    let mut server = Server::start(&dir, &config, &expected_warnings);
    let mut client = Client::connect(ports[0]);
    check(&mut client, nodes);
    assert_eq!(client.create("/small", b"x"), -127);

    server.wait_for("code=WritesRefused");
    dir.remove("data/other");
    server.wait_for("condition ended code=WritesRefused");
    let (more, err) = fill(&mut client, nodes);
    assert!(more > nodes + 40 && err == -127, "{more} {err}");
    check(&mut client, more);
    assert!(server.stop().success());
}

#[test]
#[ignore = "needs root: tests/run full-disk"]
fn backup_is_taken_from_a_full_disk() {
    let dir = Dir::new();
    let _mounted = SmallFileSystem::mount(&dir);
    let ports = [free_port(), free_port()];
    let expected_warnings = ["disk nearly full", "disk full", "code=WritesRefused", "snapshot", NO_PURGE];
    let mut server = Server::start(&dir, &config(&dir, ports, ""), &expected_warnings);
    let (nodes, _) = fill(&mut Client::connect(ports[0]), 0);

    // The command loads the backup, and checks its digest.
    let mut save = isolated(PROGRAM);
    save.args(["snapshot", "save", "--admin", &format!("127.0.0.1:{}", ports[1])]).arg(dir.path("backup"));
    let output = save.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    server.wait_for("sending it from memory");
    assert!(std::fs::read(dir.path("backup")).unwrap().len() > nodes * NODE_BYTES);
    assert!(server.stop().success());
}

#[test]
#[ignore = "needs root: tests/run full-disk"]
fn full_disk_stops_the_server_without_data_loss() {
    let dir = Dir::new();
    let mounted = SmallFileSystem::mount(&dir);
    let ports = [free_port(), free_port()];
    let config = config(&dir, ports, "quorate.diskReserveInKb=0\n");
    dir.write("data/other", &"x".repeat(3 << 20));
    let mut server = Server::start(&dir, &config, &[]);
    let mut client = Client::connect(ports[0]);

    let mut nodes = 0;
    while client.try_create(&format!("/n{nodes}"), &bytes_of(nodes)).is_ok_and(|err| err == 0) {
        nodes += 1;
    }
    assert!((60..110).contains(&nodes), "{nodes}");
    server.wait_for("disk failure; stopping the server");
    assert_eq!(server.wait_for_exit().code(), Some(23));

    // The start writes a snapshot. Without a reserve, one that does not fit would fill the disk again.
    mounted.enlarge();
    let expected_warnings = ["incomplete write at the end of the log", NO_PURGE];
    let mut server = Server::start(&dir, &config, &expected_warnings);
    let mut client = Client::connect(ports[0]);
    check(&mut client, nodes);
    assert_eq!(client.create("/small", b""), 0);
    assert!(server.stop().success());
}

#[test]
#[ignore = "needs root: tests/run full-disk"]
fn audit_file_leaves_the_reserve_to_the_log() {
    let dir = Dir::new();
    let _mounted = SmallFileSystem::mount(&dir);
    let ports = [free_port(), free_port()];
    let config = config(&dir, ports, "audit.enable=true\naudit.file=audit.log\n");
    dir.write("data/other", &"x".repeat(3 << 20));

    let mut server = Server::start(&dir, &config, &[]);
    let mut client = Client::connect(ports[0]);
    assert_eq!(fill(&mut client, 0).1, -127);
    assert_eq!(client.create("/refused", b"x"), -127);
    server.wait_for("only the reserve of the volume is left");
    let has_record = || std::fs::read_to_string(dir.path("data/audit.log")).unwrap().contains("/refused");
    assert!(!has_record());

    dir.remove("data/other");
    server.wait_for("condition ended code=AuditQueueFull");
    assert!(has_record());
}

#[test]
#[ignore = "needs root: tests/run full-disk"]
fn audit_log_blocks_no_lock_on_a_nearly_full_disk() {
    let dir = Dir::new();
    let _mounted = SmallFileSystem::mount(&dir);
    let ports = [free_port(), free_port()];
    std::os::unix::fs::symlink("data", dir.path("same-volume")).unwrap();
    let file = dir.path("same-volume/audit.log");
    let config = config(&dir, ports, &format!("audit.enable=true\naudit.file={}\n", file.display()));
    dir.write("data/other", &"x".repeat(3 << 20));

    let mut server = Server::start(&dir, &config, &["auditRecordsLost"]);
    let mut client = Client::connect(ports[0]);
    assert_eq!(client.create_ephemeral("/held"), 0);
    assert_eq!(fill(&mut client, 0).1, -127);
    assert_eq!(client.create("/refused", b"x"), -127);
    server.wait_for("only the reserve of the volume is left");
    assert!(get(ports[1], "/v1/member").contains("run `quorate purge`"));

    // Their records are more than the queue takes.
    let long = format!("/{}", "x".repeat(100_000));
    (0..60).for_each(|_| assert_eq!(client.create(&long, b"x"), -127));
    assert_eq!([client.delete("/held"), client.create_ephemeral("/next")], [0, 0]);

    dir.remove("data/other");
    let records = || std::fs::read_to_string(dir.path("data/audit.log")).unwrap();
    crate::testkit::wait::until("the loss is recorded", || records().contains("operation=auditRecordsLost"));
    let lock = "znode=/next\tznode_type=ephemeral\tresult=success";
    crate::testkit::wait::until("the lock is recorded", || records().contains(lock));
}
