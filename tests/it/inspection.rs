//! Looking inside an ensemble and into its past: `top`, `sessions`, `history`, `snapshot save --at` and `--server`.

mod troubleshooting;

use std::io::Write as _;
use std::process::Command;

use serde_json::Value;

use crate::server::client::{Client, query};
use crate::server::http;
use crate::server::process::{Dir, ProgramOutput, Server, free_port};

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

    /// Runs the program. `{server}`, `{admin}` and `{data}` in its arguments stand for those of this server.
    fn run(&self, arguments: &str) -> ProgramOutput {
        let arguments = arguments
            .replace("{server}", &format!("--server 127.0.0.1:{}", self.port))
            .replace("{admin}", &format!("--admin 127.0.0.1:{}", self.admin))
            .replace("{data}", &format!("--data-dir {}", self.dir.data()));
        let mut program = Command::new(env!("CARGO_BIN_EXE_quorate"));
        ProgramOutput::new(
            program.args(arguments.split(' ')).current_dir(self.dir.path("")).output().unwrap(),
        )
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
    let (closed, open) = (
        Fixture::start("", Server::spawn_in_pod),
        Fixture::start("4lw.commands.whitelist=*\n", Server::spawn_in_pod),
    );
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
        "Authorization: ip\r\n",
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
        "create /keeper",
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
    assert_eq!([client.data("/private"), client.data("/keeper")], [Err(-102), Err(-101)]);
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
