//! The storms of `quorate bench` at small sizes: their counts, the memory of the servers, and the removal of their nodes.
//!
//! See also: plain loads (`bench`).

use std::process::{Command, Stdio};

use nix::sys::signal::Signal;
use serde_json::Value;

use crate::testkit::client::Client;
use crate::testkit::ensemble::spawn_members;
use crate::testkit::process::{
    Dir, LARGE_NODE, PROGRAM, ProgramOutput, Server, assert_no_nodes, free_port, isolated, signal,
};
use crate::testkit::wait::until;

fn quorate(arguments: &str) -> Command {
    let mut command = isolated(PROGRAM);
    command.args(arguments.split(' '));
    command
}

fn run(arguments: &str) -> ProgramOutput {
    ProgramOutput::new(quorate(arguments).output().unwrap())
}

/// A standalone server.
struct Standalone {
    port: u16,
    host: String,
    _server: Server,
    _dir: Dir,
}

impl Standalone {
    fn start(more: &str) -> Standalone {
        let (dir, port) = (Dir::new(), free_port());
        let config = format!("dataDir={}\nclientPort={port}\nadmin.enableServer=false\n{more}", dir.data());
        let server = Server::start(&dir, &config, &[]);
        Standalone { port, host: format!("127.0.0.1:{port}"), _server: server, _dir: dir }
    }
}

/// Runs a storm on servers, checks that its nodes are gone, and returns its figures.
fn storm(hosts: &str, arguments: &str) -> Value {
    let figures = run(&format!("bench storm {arguments} --server {hosts} --json")).expect_success();
    assert_no_nodes(hosts);
    serde_json::from_str(&figures).unwrap()
}

/// The rows of a comparison with Quorate alone.
#[derive(Debug)]
struct Rows(Value);

impl Rows {
    fn measure(arguments: &str) -> Rows {
        let dir = Dir::new();
        let mut command = quorate(&format!("bench compare --rounds 1 --json {arguments} --data"));
        let output = ProgramOutput::new(command.arg(dir.path("bench")).output().unwrap()).expect_success();
        assert_eq!(dir.names("bench"), [""; 0], "its data is gone");
        Rows(serde_json::from_str(&output).unwrap())
    }

    fn number(&self, name: &str) -> f64 {
        let row = self.0["rows"].as_array().unwrap().iter().find(|row| row["name"] == name);
        row.unwrap_or_else(|| panic!("no row {name:?} in {self:?}"))["quorate"][0].as_f64().unwrap()
    }
}

#[test]
fn mass_expiry_removes_every_ephemeral_node() {
    let server = Standalone::start("tickTime=500\nmaxClientCnxns=0\nmaxSessionTimeout=60000\n");
    let found = storm(&server.host, "expiry --sessions 200 --ephemerals 5 --session-timeout 8");
    assert_eq!((&found["sessions"], &found["nodes"]), (&200.into(), &1_000.into()), "{found}");
    assert!(found["worstReadMs"].as_f64().unwrap() > 0.0, "{found}");
    assert!(found["worstWriteMs"].as_f64().unwrap() > 0.0, "{found}");
}

#[test]
fn mass_close_needs_no_election() {
    let mut members = spawn_members(3, "maxClientCnxns=0\n", &[]);
    members.iter_mut().for_each(|member| member.server.wait_until_serving());
    let hosts: Vec<String> = members.iter().map(|member| format!("127.0.0.1:{}", member.port)).collect();

    let found = storm(&hosts.join(","), "close --sessions 200 --ephemerals 5");
    assert_eq!((&found["nodes"], &found["elections"]), (&1_000.into(), &0.into()), "{found}");
}

#[test]
fn failover_restores_the_watches_of_every_session() {
    // These are more watches than one setWatches request has. The storm fails if the last of a session is missing.
    let rows = Rows::measure("--storm failover --members 3 --sessions 9 --watches 2100 --nodes 2100");
    assert_eq!(rows.number("failover: watches"), 18_900.0);
    assert!(rows.number("failover: elections") >= 1.0, "{rows:?}");
    assert!(rows.number("failover: resumed sessions") >= 3.0, "a third was on the leader: {rows:?}");
    assert_eq!(rows.number("failover: lost sessions"), 0.0);
    let times =
        ["survivors serve a sample of their clients", "survivors serve all their clients", "duration"];
    assert!(times.map(|name| rows.number(&format!("failover: {name}"))).is_sorted(), "{rows:?}");
}

#[test]
fn secure_sessions_of_a_killed_follower_resume_without_an_election() {
    let rows = Rows::measure("--storm reconnect --members 3 --secure --sessions 100");
    let counts = ["resumed sessions", "lost sessions", "elections"];
    assert_eq!(counts.map(|name| rows.number(&format!("reconnect: {name}"))), [100.0, 0.0, 0.0], "{rows:?}");
}

#[test]
fn storms_that_kill_log_in_to_a_secure_ensemble() {
    let rows =
        Rows::measure("--storm failover,restart --members 3 --secure --sessions 9 --watches 5 --nodes 5");
    assert!(rows.number("failover: resumed sessions") >= 3.0, "{rows:?}");
    assert_eq!(rows.number("restart: nodes"), 1_000.0);
}

#[test]
fn watch_takes_at_most_80_bytes() {
    // Many watches for each session, since the buffers of its requests count, too.
    let rows = Rows::measure("--storm watches --sessions 50 --watches 10000 --nodes 10000");
    assert_eq!(rows.number("watches: watches"), 500_000.0);
    assert!(rows.number("watches: memory of a watch") <= 80.0, "{rows:?}");
}

#[test]
fn large_node_is_shared_among_slow_watchers() {
    let rows = Rows::measure("--storm large-node --sessions 100 --slow 100");

    // A reply has the length of the data, the data, and a Stat.
    assert_eq!(rows.number("large-node: replies"), 300.0);
    assert_eq!(rows.number("large-node: received bytes"), 300.0 * (4.0 + 1e6 + 68.0));

    // A copy for each watcher would take 95 MiB.
    let grown = rows.number("large-node: peak RSS") - rows.number("large-node: RSS before");
    assert!(grown < 30.0, "{rows:?}");
}

#[test]
fn slow_clients_that_keep_too_many_versions_are_disconnected_and_keep_their_sessions() {
    let (dir, port, warning) = (Dir::new(), free_port(), "closing a slow client's connection");
    let limits = "maxClientCnxns=0\nminSessionTimeout=60000\nmaxSessionTimeout=60000\n";
    let config = format!("dataDir={}\nclientPort={port}\nadmin.enableServer=false\n{limits}", dir.data());
    let mut server = Server::start(&dir, &config, &[warning, LARGE_NODE]);
    let mut writer = Client::connect(port);
    assert_eq!(writer.create("/large", b""), 0);

    // No reader takes its replies. Once its socket is full, each keeps another version of the node.
    let start_reader = |_| {
        assert_eq!(writer.set("/large", &vec![7; 1_000_000]), 0);
        let mut reader = Client::connect(port);
        reader.begin_reads("/large", 50);
        reader
    };
    let readers: Vec<Client> = (0..120).map(start_reader).collect();
    server.wait_for(warning);

    for reader in &readers {
        assert_eq!(Client::reconnect(port, reader.session, &reader.password).session, reader.session);
    }
}

#[test]
fn large_list_shows_each_change_to_every_watcher() {
    let server = Standalone::start("");
    let found = storm(&server.host, "large-list --sessions 4 --nodes 6000");

    // A reply has a count, and each name has a length and ten digits.
    let bytes: u64 = (6_001..=6_003).map(|names| 4 + names * 14).sum();
    assert_eq!((&found["replies"], &found["receivedBytes"]), (&12.into(), &(4 * bytes).into()), "{found}");
}

#[test]
fn clickhouse_mix_has_no_failed_request_even_with_short_logs() {
    let server = Standalone::start("");
    let found = storm(&server.host, "clickhouse --sessions 4 --nodes 1 --warm-up 0 --duration 2");
    let replies = found["replies"].as_f64().unwrap();
    assert!(replies > 0.0 && found["operationsPerSecond"] == replies / 2.0, "{found}");
}

#[test]
fn flood_and_bystander_both_write_without_an_error() {
    let server = Standalone::start("");
    let found = storm(&server.host, "flood --size 1000 --duration 1");
    let number = |key: &str| found[key].as_f64().unwrap();
    assert!(number("operationsPerSecond") > 0.0 && number("operationsPerSecondAlone") > 0.0, "{found}");
    assert!(
        (number("slowdown") * number("idleWriteMs") / number("medianWriteMs") - 1.0).abs() < 1e-6,
        "{found}"
    );
}

#[test]
fn restarted_and_emptied_member_has_the_whole_tree() {
    // The storm fails if the member lacks a node after either start.
    let rows = Rows::measure("--storm restart --members 3 --nodes 2500");
    assert_eq!(rows.number("restart: nodes"), 3_000.0);

    let tree = rows.number("restart: RSS with the tree");
    for start in ["start", "refill"] {
        let peak = rows.number(&format!("restart: {start}, peak RSS"));
        let ratio = rows.number(&format!("restart: {start}, peak relative to the tree"));
        assert!((ratio - peak / tree).abs() < 1e-6 && (1.0..2.0).contains(&ratio), "{rows:?}");
    }
}

#[test]
fn member_applies_a_long_log_at_its_start_and_takes_a_snapshot() {
    let mut members = spawn_members(3, "", &[LARGE_NODE]);
    members.iter_mut().for_each(|member| member.server.wait_until_serving());
    let mut client = Client::connect(members[0].port);
    for number in 0..28 {
        assert_eq!(client.create(&format!("/{number}"), &vec![number; 1_000_000]), 0);
    }
    client.close();

    // Only a start that has applied txns takes a snapshot of so few.
    members[0].restart("");
    members[0].server.wait_for("snapshot written");
    let mut client = Client::connect(members[0].port);
    for number in [0, 27] {
        assert!(client.data(&format!("/{number}")) == Ok(vec![number; 1_000_000]));
    }
}

#[test]
fn failed_or_interrupted_storm_removes_its_nodes() {
    let server = Standalone::start("tickTime=2000\n");
    let endless = "clickhouse --sessions 2 --nodes 10 --duration 600";
    let command = |arguments: &str| format!("bench storm {arguments} --server {}", server.host);

    let mut running = quorate(&command(endless)).stderr(Stdio::null()).spawn().unwrap();
    let mut client = Client::connect(server.port);
    until("the storm runs", || {
        assert_eq!(running.try_wait().unwrap(), None, "the storm has ended");
        client.data("/quorate-bench-0000000000/0000000001").is_ok()
    });
    signal(running.id(), Signal::SIGINT);
    assert_eq!(running.wait().unwrap().code(), Some(130));
    assert_no_nodes(&server.host);

    for (arguments, message) in [
        (&*format!("{endless} --time-limit 1"), "the storm did not end within 1s"),
        ("expiry --sessions 2 --session-timeout 100", "grants a session timeout of 40s instead of 100s"),
        ("close --sessions 100", "cannot open 100 sessions; raise maxClientCnxns"),
    ] {
        let stderr = run(&command(arguments)).expect_failure(1);
        assert!(stderr.contains(message), "{stderr}");
        assert_no_nodes(&server.host);
    }
}
