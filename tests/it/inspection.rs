//! Looking inside an ensemble and into its past: `top`, `sessions`, `history`, `snapshot save --at` and `--server`.

mod guards;
mod past_subtree;
mod restarts;
mod troubleshooting;
mod undo;

use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::process::Command;

use serde_json::Value;

use crate::testkit::client::{Client, http, query, token_header};
use crate::testkit::ensemble::spawn_members_with_admin_ports;
use crate::testkit::process::{Dir, PROGRAM, ProgramOutput, Server, free_port, isolated};

/// A standalone server with an admin port.
struct Fixture {
    server: Server,
    dir: Dir,
    port: u16,
    admin: u16,
}

impl Fixture {
    fn start(more: &str, spawn: fn(&Dir, &str, &[&str]) -> Server) -> Fixture {
        let (dir, [port, admin]) = (Dir::new(), [free_port(), free_port()]);
        let config = format!("dataDir={}\nclientPort={port}\nadmin.serverPort={admin}\n{more}", dir.data());
        let mut server = spawn(&dir, &config, &[]);
        server.wait_until_serving();
        Fixture { server, dir, port, admin }
    }

    /// Returns the program. `{server}`, `{admin}` and `{data}` in its arguments stand for those of this server.
    fn command(&self, arguments: &str) -> Command {
        let arguments = arguments
            .replace("{server}", &format!("--server 127.0.0.1:{}", self.port))
            .replace("{admin}", &format!("--admin 127.0.0.1:{}", self.admin))
            .replace("{data}", &format!("--data-dir {}", self.dir.data()));
        let mut program = isolated(PROGRAM);
        program.args(arguments.split(' ')).current_dir(self.dir.path(""));
        program
    }

    fn run(&self, arguments: &str) -> ProgramOutput {
        ProgramOutput::new(self.command(arguments).output().unwrap())
    }

    fn json(&self, arguments: &str) -> Value {
        serde_json::from_str(&self.run(arguments).expect_success()).unwrap()
    }

    /// Returns the fields of a node in a snapshot file.
    fn node_in(&self, file: &str, path: &str) -> Option<Value> {
        let dump = self.run(&format!("snapshot dump --json --data {file}")).expect_success();
        dump.lines()
            .map(|line| serde_json::from_str::<Value>(line).unwrap())
            .find(|node| node["path"] == path)
    }
}

fn column(rows: &Value, key: &str) -> Vec<String> {
    rows.as_array().unwrap().iter().map(|row| row[key].as_str().unwrap_or("-").to_owned()).collect()
}

#[test]
fn history_has_each_change_with_its_client_from_a_server_and_from_its_files() {
    let mut fixture = Fixture::start("", Server::spawn);
    let mut client = Client::connect(fixture.port);
    assert_eq!(client.authenticate("digest", "ann:secret").unwrap(), 0);
    assert_eq!([client.create("/a", b"1"), client.set("/a", b"22"), client.create("/ab", b"")], [0; 3]);
    assert_eq!([client.create("/a", b"refused"), client.create_ephemeral("/a/mine")], [-110, 0]);
    let session = format!("{:#x}", client.session);
    client.close();

    let history = fixture.json("history /a --recursive --json {server}");
    assert_eq!(column(&history["changes"], "operation"), ["create", "set", "create", "closeSession"]);
    let set = &history["changes"][1];
    assert_eq!(
        (&set["session"], &set["users"][0], &set["bytes"]),
        (&session.into(), &"digest:ann".into(), &2.into())
    );
    assert!(set["timeMs"].is_i64() && set["timeMs"] == set["time_ms"], "{set}");
    assert!(set["address"].as_str().unwrap().starts_with("127.0.0.1:"), "{set}");

    let since = fixture.json(&format!(
        "history /a --json {{server}} --since {}",
        history["changes"][0]["zxid"].as_str().unwrap()
    ));
    assert_eq!(column(&since["changes"], "operation"), ["set"]);
    let text = fixture.run("history /a --limit 1 {server}").expect_success();
    assert!(text.contains("left out: 1;") && text.contains("the history reaches back to 20"), "{text}");

    assert!(fixture.server.stop().success());
    assert_eq!(fixture.json("history /a --recursive --json {data}"), history);
}

#[test]
fn backup_of_a_moment_has_the_tree_of_that_txn() {
    let fixture = Fixture::start("snapCount=10\n", Server::spawn);
    let mut client = Client::connect(fixture.port);
    assert_eq!(client.create("/a", b""), 0);
    (0..60).for_each(|_| assert_eq!(client.set("/a", b"x"), 0));
    let zxids = column(&fixture.json("history /a --json {server}")["changes"], "zxid");

    for (version, source) in [(0, "{admin}"), (23, "{admin}"), (37, "{data}"), (60, "{data}")] {
        let printed = fixture
            .run(&format!("snapshot save past --force --at {} {source}", zxids[version]))
            .expect_success();
        assert!(printed.contains("the history reaches back to"), "{printed}");
        assert_eq!(fixture.node_in("past", "/a").unwrap()["version"], version);
    }
    fixture.run("snapshot save now --at 0s {admin}").expect_success();
    assert_eq!(fixture.node_in("now", "/a").unwrap()["version"], 60);

    for (moment, error) in [("1d", "cannot go back to"), ("0x7000", "no txn 0x7000")] {
        let printed = fixture.run(&format!("snapshot save never --at {moment} {{admin}}")).expect_failure(1);
        assert!(printed.contains(error) && printed.contains("reaches back to"), "{printed}");
    }
}

#[test]
fn damaged_log_is_refused_instead_of_giving_an_older_tree() {
    let mut fixture = Fixture::start("", Server::spawn);
    let mut client = Client::connect(fixture.port);
    assert_eq!([client.create("/a", b"marker"), client.create("/b", b""), client.create("/c", b"")], [0; 3]);
    let log = std::fs::File::options()
        .read(true)
        .write(true)
        .open(fixture.dir.path("data/version-2/log.1"))
        .unwrap();
    let mut start = [0; 512];
    log.read_exact_at(&mut start, 0).unwrap();
    log.write_all_at(b"M", start.windows(6).position(|bytes| bytes == b"marker").unwrap() as u64).unwrap();

    for command in ["history /b {server}", "snapshot save past --at 0s {admin}"] {
        assert!(fixture.run(command).expect_failure(1).contains("the log cannot be read after"), "{command}");
    }
    fixture.server.kill();
    for command in ["history /b {data}", "snapshot save past --at 0s {data}"] {
        assert!(fixture.run(command).expect_failure(22).contains("log.1"), "{command}");
    }
}

#[test]
fn member_without_leader_contact_rejects_history_queries() {
    let mut members = spawn_members_with_admin_ports(2);
    members.iter_mut().for_each(|member| member.server.wait_until_serving());
    let report: Value = serde_json::from_str(&query(members[0].port, "memb")).unwrap();
    let admin = u16::try_from(report["adminPort"].as_u64().unwrap()).unwrap();
    let history = || http(admin, "GET /commands/history?path=/", &token_header(admin)).1;
    assert!(history().contains("changes"));

    members[1].server.pause();
    let reply = history();
    members[1].server.resume();
    assert!(reply.contains("behind its leader") || reply.contains("not currently serving"), "{reply}");
}

#[test]
fn undo_refuses_the_past_of_another_server_and_advances_a_revived_counter() {
    let (fixture, other) = (Fixture::start("", Server::spawn), Fixture::start("", Server::spawn));
    let shell = |command: &str| fixture.run(&format!("shell {{server}} {command}")).expect_success();
    shell("create /q");
    shell("create -s /q/n-");
    let zxid = column(&fixture.json("history /q --recursive --json {server}")["changes"], "zxid").remove(1);
    shell("create -s /q/n-");
    shell("deleteall /q");

    let undo = format!("undo /q --to {zxid} --yes {{server}}");
    let refused = fixture.run(&format!("{undo} --admin 127.0.0.1:{}", other.admin)).expect_failure(1);
    assert!(refused.contains("another ensemble"), "{refused}");
    assert!(fixture.run(&undo).expect_success().contains("/q: sequence counter 1 -> 2"));
}

#[test]
fn import_below_a_chroot_takes_the_same_subtree_of_a_backup() {
    let fixture = Fixture::start("", Server::spawn);
    let mut client = Client::connect(fixture.port);
    assert_eq!(
        [
            client.create("/app", b""),
            client.create("/app/config", b"own"),
            client.create("/config", b"other")
        ],
        [0; 3]
    );
    fixture.run("snapshot save backup {admin}").expect_success();
    assert_eq!(client.set("/app/config", b"changed"), 0);

    fixture.run("shell {server}/app import backup /config").expect_success();
    assert_eq!(Client::connect(fixture.port).data("/app/config"), Ok(b"own".to_vec()));
    fixture.run("shell {server}/app export / nodes").expect_success();
    assert!(fixture.run("shell {server} import --delete nodes").expect_failure(1).contains("another chroot"));
}

#[test]
fn history_and_past_tree_are_read_from_the_files_of_zookeeper() {
    let fixture = Fixture::start("", Server::spawn);
    let data = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/zookeeper-3.9.5/standalone");
    let history = fixture.json(&format!("history /seq --recursive --json --data-dir {data}"));
    let last = history["changes"]
        .as_array()
        .unwrap()
        .iter()
        .rfind(|change| change["operation"] == "create")
        .unwrap();
    let (path, zxid) = (last["path"].as_str().unwrap(), last["zxid"].as_str().unwrap());
    let before = i64::from_str_radix(&zxid[2..], 16).unwrap() - 1;

    fixture.run(&format!("snapshot save with --at {zxid} --data-dir {data}")).expect_success();
    fixture.run(&format!("snapshot save without --at {before:#x} --data-dir {data}")).expect_success();
    assert!(fixture.node_in("with", path).is_some() && fixture.node_in("without", path).is_none());
}

#[test]
fn top_needs_the_credential_of_cons_and_history_that_of_an_administrator() {
    let status =
        |fixture: &Fixture, command: &str| http(fixture.admin, &format!("GET /commands/{command}"), "").0;
    let (closed, open) =
        (Fixture::start("", Server::spawn), Fixture::start("4lw.commands.whitelist=*\n", Server::spawn));
    for command in ["traffic?ms=1", "sessions", "session_records?ids=0x1", "watchers?path=/"] {
        assert_eq!([status(&closed, command), status(&open, command)], [401, 200], "{command}");
    }
    for command in
        ["history?path=/", "history_reach", "history_files?at=0s", "history_file?name=snapshot.0&bytes=9"]
    {
        assert_eq!(status(&open, command), 401, "{command}");
    }

    let local = Fixture::start("", Server::spawn);
    let (_, reply) = http(
        local.admin,
        "GET /commands/history_file?name=..%2Fquorate.lock&bytes=9",
        &token_header(local.admin),
    );
    assert!(reply.contains("no such snapshot or log"), "{reply}");
}

#[test]
fn read_per_namespace_counts_path_data_and_stat() {
    let fixture = Fixture::start("4lw.commands.whitelist=mntr\n", Server::spawn);
    let mut client = Client::connect(fixture.port);
    assert_eq!([client.create("/a", b""), client.create("/a/b", b"123"), client.create("/ab", b"")], [0; 3]);
    let found = ["/a/b", "/a", "/ab", "/a/missing"].map(|path| client.data(path).is_ok());
    assert_eq!(found, [true, true, true, false]);

    let metrics = query(fixture.port, "mntr");
    for line in [
        "zk_cnt_a_read_per_namespace\t2\n",
        "zk_sum_a_read_per_namespace\t145\n",
        "zk_cnt_ab_read_per_namespace\t1\n",
    ] {
        assert!(metrics.contains(line), "{line}: {metrics}");
    }
}

#[test]
fn backup_by_the_client_protocol_keeps_stats_and_sequence_counters() {
    let source = Fixture::start("", Server::spawn);
    let shell = |fixture: &Fixture, command: &str| fixture.run(&format!("shell {{server}} {command}"));
    for command in [
        "create /log",
        "create -s /log/n-",
        "create -s /log/n-",
        "delete /log/n-0000000001",
        "set /log x",
        "create /keeper kept",
    ] {
        shell(&source, command).expect_success();
    }
    let mut client = Client::connect(source.port);
    assert_eq!(client.authenticate("digest", "ann:secret").unwrap(), 0);
    assert_eq!([client.create_for("/private", "auth", ""), client.create_ephemeral("/running")], [0, 0]);

    let save = "snapshot save tree.gz {server} --auth-file auth";
    source.dir.write("auth", "digest ann:secret\n");
    assert!(source.run(save).expect_failure(1).contains("/running is ephemeral"));
    client.close();
    assert!(
        source
            .run("snapshot save tree.gz {server}")
            .expect_failure(1)
            .contains("no permission to read /private")
    );
    source.run(save).expect_success();

    let copy = Fixture::start("", Server::spawn);
    copy.run(&format!("snapshot restore {} {{admin}}", source.dir.path("tree.gz").display()))
        .expect_success();
    assert_eq!(shell(&copy, "stat /log").expect_success(), shell(&source, "stat /log").expect_success());
    assert!(shell(&copy, "create -s /log/n-").stderr.contains("/log/n-0000000002"));
    let mut client = Client::connect(copy.port);
    assert_eq!([client.data("/private"), client.data("/keeper")], [Err(-102), Ok(b"kept".to_vec())]);
    let zxid = query(copy.port, "srvr")
        .lines()
        .find_map(|line| i64::from_str_radix(line.strip_prefix("Zxid: 0x")?, 16).ok());
    assert!(zxid >= Some(1 << 32), "the copy is in a later epoch: {zxid:?}");
}

#[test]
fn handshake_of_clickhouse_with_a_64_bit_xid_is_logged_with_the_setting() {
    let mut fixture = Fixture::start("", Server::spawn);
    let mut stream = std::net::TcpStream::connect(("127.0.0.1", fixture.port)).unwrap();
    let request = [&[0, 0, 0, 29, 0, 0, 0, 11][..], &[0; 25]].concat();
    stream.write_all(&request).unwrap();
    fixture.server.wait_for("use_xid_64");
}

#[test]
fn history_with_a_limit_reads_only_the_logs_that_it_needs() {
    let fixture = Fixture::start("forceSync=no\n", Server::spawn);
    let mut client = Client::connect(fixture.port);
    assert_eq!(client.create("/a", b""), 0);
    for bytes in 1..=3 {
        // A snapshot begins a new log.
        let saved =
            http(fixture.admin, "GET /commands/snapshot?streaming=false", &token_header(fixture.admin));
        assert_eq!((saved.0, client.set("/a", &vec![0; bytes])), (200, 0));
    }

    for (limit, expected, is_cut) in [(1, &[3][..], true), (3, &[1, 2, 3], true), (9, &[0, 1, 2, 3], false)] {
        let history = fixture.json(&format!("history /a --json --limit {limit} {{server}} {{admin}}"));
        let sizes =
            history["changes"].as_array().unwrap().iter().map(|change| change["bytes"].as_u64().unwrap());
        assert_eq!((Vec::from_iter(sizes), &history["hasUnreadLogs"]), (expected.to_vec(), &is_cut.into()));
        assert_eq!(history["gaps"], serde_json::json!([]));
    }
}
