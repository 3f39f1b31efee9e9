//! `quorate purge` beside a running server.
//!
//! See also: a stopped server (`tools`), a full volume (`full_disk`).

use crate::testkit::client::{Client, http, token_header};
use crate::testkit::process::{Dir, ProgramOutput, Server, free_port, program};

const SNAPSHOTS: usize = 8;

/// Starts a server without the automatic purge, and has it write snapshots. Returns it with its admin port.
fn start(dir: &Dir, more: &str) -> (Server, u16) {
    let (port, admin, data) = (free_port(), free_port(), dir.data());
    let config = format!("dataDir={data}\nclientPort={port}\nadmin.serverPort={admin}\nforceSync=no\n{more}");
    let (server, mut client) = (Server::start(dir, &config, &[]), Client::connect(port));
    for number in 1..SNAPSHOTS {
        assert_eq!(client.create(&format!("/n{number}"), b""), 0);
        assert_eq!(http(admin, "GET /commands/snapshot?streaming=false", &token_header(admin)).0, 200);
    }
    dir.write("purge.cfg", &config);
    assert_eq!(count_snapshots(dir), SNAPSHOTS);
    (server, admin)
}

fn count_snapshots(dir: &Dir) -> usize {
    dir.names("data/version-2").iter().filter(|name| name.starts_with("snapshot.")).count()
}

fn purge(dir: &Dir, flags: &str) -> ProgramOutput {
    ProgramOutput::new(
        program().current_dir(dir.path("")).arg("purge").args(flags.split(' ')).output().unwrap(),
    )
}

#[test]
fn running_server_purges_by_its_own_retention() {
    let dir = Dir::new();
    let (_server, admin) = start(&dir, "autopurge.snapRetainCount=4\nquorate.historyTime=0\n");
    assert_eq!(http(admin, "POST /commands/purge", "").0, 401);

    assert!(purge(&dir, "--config purge.cfg --dry-run").expect_success().contains("would remove"));
    assert_eq!(count_snapshots(&dir), SNAPSHOTS);
    purge(&dir, "--config purge.cfg --keep 6").expect_success();
    assert_eq!(count_snapshots(&dir), 6);
    assert!(purge(&dir, "--data-dir data").expect_success().contains("removed"));
    assert_eq!(count_snapshots(&dir), 4);
}

#[test]
fn history_is_kept_whether_the_server_runs_or_not() {
    let dir = Dir::new();
    let (mut server, _) = start(&dir, "quorate.historyTime=2\n");
    assert_eq!(purge(&dir, "--config purge.cfg").expect_success(), "0 files\n");
    server.kill();
    for flags in ["--config purge.cfg", "--data-dir data"] {
        assert_eq!(purge(&dir, flags).expect_success(), "0 files\n");
    }
    assert_eq!(count_snapshots(&dir), SNAPSHOTS);

    dir.write(
        "purge.cfg",
        &format!("dataDir={}\nquorate.historyTime=0\nautopurge.snapRetainCount=5\n", dir.data()),
    );
    purge(&dir, "--config purge.cfg").expect_success();
    assert_eq!(count_snapshots(&dir), 5);
}

#[test]
fn admin_port_of_another_server_purges_nothing() {
    let (dir, other) = (Dir::new(), Dir::new());
    let [_own, (_other, admin)] = [&dir, &other].map(|dir| start(dir, "quorate.historyTime=0\n"));
    let error = purge(&dir, &format!("--config purge.cfg --admin 127.0.0.1:{admin}")).expect_failure(1);
    assert!(error.contains("the admin port of another server"), "{error}");
    assert_eq!([&dir, &other].map(count_snapshots), [SNAPSHOTS; 2]);
}
