//! The interfaces for operators over real sockets: four-letter words, admin commands, metrics.
//!
//! Invariants:
//! * no process outlives its test.
//!
//! See also: the exact format of the replies, which `tests/system/conformance/words` compares with Apache ZooKeeper's.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use crate::testkit::client::{Client, query, token_header};
use crate::testkit::files::{EnsembleFiles, Peer};
use crate::testkit::process::{Dir, Server, free_port};
use crate::testkit::wait::until;

/// The digest of `super:test`.
const SUPER: &str = "super:D/InIHSb7yEEbrWz8b9l71RjZJU=";

/// A server that allows every four-letter word, and a client that has an ephemeral node and a watch.
struct Fixture {
    port: u16,
    admin: u16,
    metrics: u16,
    server: Server,
    client: Client,
    config: String,
    dir: Dir,
}

impl Fixture {
    fn new() -> Fixture {
        Fixture::with("", &[])
    }

    /// Like `new`, with more settings. `expected_warnings` has parts of the expected warnings.
    fn with(more: &str, expected_warnings: &[&str]) -> Fixture {
        let (dir, [port, admin, metrics]) = (Dir::new(), std::array::from_fn(|_| free_port()));
        let config = format!(
            "dataDir={}\nclientPort={port}\n4lw.commands.whitelist=*\nadmin.serverAddress=127.0.0.1\n\
             admin.serverPort={admin}\nadmin.commandURL=/zk\nDigestAuthenticationProvider.superDigest={SUPER}\n\
             metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider\n\
             metricsProvider.httpHost=127.0.0.1\nmetricsProvider.httpPort={metrics}\n{more}",
            dir.data()
        );
        let server = Server::start(&dir, &config, expected_warnings);
        let mut client = Client::connect(port);
        assert_eq!(client.create("/node", b"x"), 0);
        assert_eq!(client.create_ephemeral("/mine"), 0);
        client.watch("/node");
        Fixture { port, admin, metrics, server, client, config, dir }
    }

    /// Sends a request with additional headers, each of which ends with a line break. Returns the head of the
    /// response, and its body.
    fn http(&self, port: u16, method: &str, path: &str, more: &str) -> (String, Vec<u8>) {
        self.send(port, method, path, more, &[])
    }

    /// Like `http`, with a body.
    fn send(&self, port: u16, method: &str, path: &str, more: &str, body: &[u8]) -> (String, Vec<u8>) {
        send(port, method, path, more, body)
    }

    /// Runs an admin command, checks the status of the response, and returns its JSON.
    fn command(&self, status: u16, path: &str, more: &str) -> serde_json::Value {
        let (head, body) = self.http(self.admin, "GET", &format!("/zk/{path}"), more);
        assert!(head.starts_with(&format!("HTTP/1.1 {status} ")), "{path}: {head}");
        serde_json::from_slice(&body).unwrap()
    }

    fn query(&self, word: &[u8]) -> String {
        query(self.port, word)
    }
}

/// Sends a request. Returns the head of the response, and its body.
fn send(port: u16, method: &str, path: &str, more: &str, body: &[u8]) -> (String, Vec<u8>) {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    let length = body.len();
    let request = format!("{method} {path} HTTP/1.1\r\nHost: here\r\nContent-Length: {length}\r\n{more}\r\n");
    stream.write_all(&[request.as_bytes(), body].concat()).unwrap();
    let mut reply = Vec::new();
    stream.read_to_end(&mut reply).unwrap();
    let end = reply.windows(4).position(|window| window == b"\r\n\r\n").unwrap();
    let body = reply.split_off(end + 4);
    (String::from_utf8(reply).unwrap(), body)
}

#[test]
fn four_letter_words_report_connections_sessions_and_watches() {
    let mut fixture = Fixture::new();
    let session = fixture.client.session;

    let cons = fixture.query(b"cons");
    assert!(cons.contains(&format!(",sid=0x{session:x},lop=EXIS,")), "{cons}");
    assert!(
        cons.contains("[0](queued=0,recved=1,sent=0)\n\n"),
        "the requesting connection is listed, too: {cons}"
    );

    let dump = fixture.query(b"dump");
    for part in [
        "SessionTracker dump:\nSession Sets (1)/(1):\n1 expire at ",
        &format!("Sessions with Ephemerals (1):\n0x{session:x}:\n\t/mine\nConnections dump:\n"),
        &format!(" sessionId: 0x{session:x}\n"),
    ] {
        assert!(dump.contains(part), "{part}: {dump}");
    }

    assert_eq!(fixture.query(b"wchs"), "1 connections watching 1 paths\nTotal watches:1\n");
    assert_eq!(fixture.query(b"wchc"), format!("0x{session:x}\n\t/node\n\n"));
    assert_eq!(fixture.query(b"wchp"), format!("/node\n\t0x{session:x}\n\n"));

    assert_eq!(fixture.client.set("/node", b"y"), 0);
    assert_eq!(fixture.query(b"wchp"), "\n", "the watch has fired");
}

#[test]
fn four_letter_words_set_the_trace_mask_and_reset_stats() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.query(b"gtmk"), "306");
    let mut set = b"stmk".to_vec();
    set.extend(258_i64.to_be_bytes());
    assert_eq!(fixture.query(&set), "258");
    assert_eq!(fixture.query(b"gtmk"), "258");
    assert_eq!(fixture.query(b"crst"), "Connection stats reset.\n");
    let cons = fixture.query(b"cons");
    assert!(cons.contains("recved=0,sent=0,sid=") && cons.contains("lop=NA,"), "{cons}");
    assert!(!fixture.query(b"srvr").contains("\nSent: 0\n"));
    assert_eq!(fixture.query(b"srst"), "Server stats reset.\n");
    assert!(fixture.query(b"srvr").contains("\nReceived: 1\nSent: 1\n"));
    assert_eq!(fixture.client.data("/node"), Ok(b"x".to_vec()));
    assert!(fixture.query(b"dirs").starts_with("datadir_size: "));
}

#[test]
fn admin_commands_match_four_letter_words() {
    let fixture = Fixture::new();
    let session = fixture.client.session;

    let watches = fixture.command(200, "wchc", "");
    assert_eq!(watches["session_id_to_watched_paths"][session.to_string()][0], "/node");
    assert_eq!((&watches["command"], watches["error"].is_null()), (&"watches".into(), true));

    let connections = fixture.command(200, "connections", "");
    assert_eq!(connections["connections"][0]["session_id"], session);
    // A connection that has sent nothing is listed without a session.
    let _silent = TcpStream::connect(("127.0.0.1", fixture.port)).unwrap();
    let silent =
        until("it is listed", || fixture.command(200, "connections", "")["connections"].get(1).cloned());
    assert_eq!((&silent["session_id"], &silent["last_cxid"]), (&0.into(), &0.into()), "{silent}");
    assert!(silent.as_object().unwrap()["last_operation"].is_null(), "{silent}");

    let dump = fixture.command(200, "dump", "");
    assert_eq!(dump["session_id_to_ephemeral_paths"][session.to_string()][0], "/mine");

    assert_eq!(fixture.command(200, "set_trace_mask?traceMask=7", "")["tracemask"], 7);
    assert_eq!(fixture.query(b"gtmk"), "7");
    let wrong = fixture.command(200, "stmk?traceMask=x", "");
    assert_eq!(wrong["error"], "setTraceMask requires long traceMask argument, got x");

    assert_eq!(fixture.command(200, "lead", "")["error"], "server is not initialized");
    assert_eq!(fixture.command(200, "nothing", "")["error"], "Unknown command: nothing");

    let properties = fixture.command(200, "system_properties", "");
    assert_eq!(properties["zookeeper.admin.commandURL"], "/zk");
    assert!(!properties.to_string().contains("D/InIHSb7"), "secrets are hidden: {properties}");

    let (head, list) = fixture.http(fixture.admin, "GET", "/zk", "");
    assert!(head.starts_with("HTTP/1.1 200 "), "{head}");
    assert!(String::from_utf8(list).unwrap().contains("<a href=\"/zk/zabstate\">zabstate</a>\n<br/>\n"));

    for (method, path, status) in [
        ("PUT", "/zk/ruok", 405),
        ("TRACE", "/zk/ruok", 403),
        ("POST", "/zk/ruok", 500),
        ("GET", "/livez", 200),
    ] {
        let (head, _) = fixture.http(fixture.admin, method, path, "");
        assert!(head.starts_with(&format!("HTTP/1.1 {status} ")), "{method} {path}: {head}");
    }
}

#[test]
fn autopurge_runs_at_startup_and_keeps_a_day_by_default() {
    let (dir, port) = (Dir::new(), free_port());
    let config =
        |more| format!("dataDir={}\nclientPort={port}\nadmin.enableServer=false\n{more}", dir.data());
    let mut server = Server::start(&dir, &config("snapCount=2\n"), &[]);
    let mut client = Client::connect(port);
    for number in 0..5 {
        for part in ["a", "b", "c"] {
            assert_eq!(client.create(&format!("/{number}{part}"), b""), 0);
        }
        server.wait_for("snapshot written");
    }
    client.close();
    assert!(server.stop().success());

    // A stop waits for the purge of the start.
    let mut server = Server::start(&dir, &config("autopurge.purgeInterval=1\n"), &[]);
    assert_eq!(Client::connect(port).create("/last", b""), 0);
    assert!(server.stop().success());
    assert!(dir.path("data/version-2/log.1").exists());

    let mut server = Server::start(&dir, &config("autopurge.purgeInterval=1\nquorate.historyTime=0\n"), &[]);
    server.wait_for("old snapshots and logs purged");
    let is_snapshot = |name: &String| name.starts_with("snapshot.");
    let count = dir.names("data/version-2").into_iter().filter(is_snapshot).count();
    assert!((3..=4).contains(&count), "{count} snapshots; that of the start may follow the purge");
    assert!(server.stop().success());
}

#[test]
fn snapshot_command_needs_a_credential_and_is_rate_limited() {
    let fixture = Fixture::new();
    let auth = "Authorization: digest super:test\r\n";
    let error = |status, more| fixture.command(status, "snapshot?streaming=false", more)["error"].clone();

    for wrong in ["", "Authorization: nosuch super:test\r\n", "Authorization: digest\r\n"] {
        assert!(error(401, wrong).to_string().contains("requires the admin token"), "{wrong}");
    }

    let (head, body) = fixture.http(fixture.admin, "GET", "/zk/snapshot", auth);
    let value = |name: &str| head.lines().find_map(|line| line.strip_prefix(name)).unwrap().to_owned();
    assert_eq!(value("snapshot_size: "), body.len().to_string(), "{head}");
    assert!(body.starts_with(b"ZKSN"));
    let zxid = value("last_zxid: 0x");
    assert_eq!(fixture.command(200, "last_snapshot", "")["zxid"], zxid.as_str(), "the snapshot file is kept");

    let reason = "snapshot is allowed once in 300 s (admin.rateLimiterIntervalInMS); try again later";
    assert_eq!(error(429, auth), reason);
    let (head, _) = fixture.http(fixture.admin, "POST", "/zk/restore", auth);
    assert!(head.starts_with("HTTP/1.1 500 "), "the request has no snapshot: {head}");

    let fixture = Fixture::with("admin.snapshot.enabled=false\n", &[]);
    let reply = fixture.command(503, "snapshot", auth);
    assert_eq!(reply["error"], "snapshot is disabled: admin.snapshot.enabled is not true");
}

#[test]
fn restore_on_a_standalone_server_survives_a_crash() {
    let expected_warnings = ["admin command refused", "restore command failed"];
    let mut fixture = Fixture::with("admin.rateLimiterIntervalInMS=0\n", &expected_warnings);
    let auth = "Authorization: digest super:test\r\n";

    let (head, copy) = fixture.http(fixture.admin, "GET", "/zk/snapshot", auth);
    let taken = head.lines().find_map(|line| line.strip_prefix("last_zxid: 0x")).unwrap();
    let taken = i64::from_str_radix(taken, 16).unwrap();
    assert_eq!((fixture.client.set("/node", b"y"), fixture.client.create("/later", b"")), (0, 0));

    let restore = |fixture: &Fixture, auth: &str, copy: &[u8]| {
        let (head, body) = fixture.send(fixture.admin, "POST", "/zk/restore", auth, copy);
        let body: serde_json::Value = serde_json::from_slice(&body).unwrap();
        (head.split_whitespace().nth(1).unwrap().to_owned(), body)
    };

    assert_eq!(restore(&fixture, "", &copy).0, "401");
    // A damaged snapshot is rejected.
    let mut damaged = copy.clone();
    damaged[40] ^= 1;
    let (status, reply) = restore(&fixture, auth, &damaged);
    assert_eq!((status.as_str(), &reply["command"]), ("500", &"restore".into()), "{reply}");
    assert_eq!(fixture.client.data("/node").unwrap(), b"y", "nothing has changed");

    let (status, reply) = restore(&fixture, auth, &copy);
    assert_eq!((status.as_str(), &reply["last_zxid"]), ("200", &taken.into()), "{reply}");
    assert!(fixture.client.is_closed());

    // The session is part of the snapshot, and has ended with its nodes.
    let (session, password) = (fixture.client.session, fixture.client.password.clone());
    assert_eq!(Client::reconnect(fixture.port, session, &password).session, 0);
    let mut client = Client::connect(fixture.port);
    let shows = |client: &mut Client| ["/node", "/mine", "/later", "/after"].map(|path| client.data(path));
    let mut expected = [Ok(b"x".to_vec()), Err(-101), Err(-101), Err(-101)];
    assert_eq!(shows(&mut client), expected);
    assert_eq!(client.create("/after", b"z"), 0);

    fixture.server.kill();
    let mut server = Server::start(&fixture.dir, &fixture.config, &[]);
    assert_eq!(Client::reconnect(fixture.port, session, &password).session, 0);
    let mut client = Client::connect(fixture.port);
    expected[3] = Ok(b"z".to_vec());
    assert_eq!(shows(&mut client), expected);
    client.close();
    assert!(server.stop().success());
}

#[test]
fn metrics_use_zookeeper_names_in_every_format() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.client.set("/node", b"y"), 0, "the watch fires");

    let (head, body) = fixture.http(fixture.metrics, "GET", "/metrics", "");
    assert!(head.contains("text/plain; version=0.0.4; charset=utf-8"), "{head}");
    let text = String::from_utf8(body).unwrap();
    for line in [
        "# TYPE node_changed_watch_count summary",
        "node_changed_watch_count_sum 1.0",
        "connection_request_count 1.0",
        "packets_sent 6.0",
        "startup_snap_load_time_count 1.0",
        "startup_txns_load_time_count 1.0",
        "write_per_namespace_count{key=\"node\",} 2.0",
        "write_per_namespace_sum{key=\"node\",} 12.0",
        "# TYPE quorate_stage_seconds histogram",
        "# TYPE dead_watchers_queued counter",
    ] {
        assert!(text.lines().any(|one| one == line), "{line}: {text}");
    }

    for stage in ["queue", "log", "apply", "reply"] {
        let line = format!("quorate_stage_seconds_count{{stage=\"{stage}\",}} 0.0");
        assert!(!text.contains(&line), "{line}");
        assert!(text.contains(&line[..line.len() - 3]), "{line}");
    }

    let names: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")).collect();
    let mut once = names.clone();
    once.sort_unstable();
    once.dedup();
    assert_eq!(names.len(), once.len(), "each name occurs once");

    assert!(fixture.query(b"mntr").contains("\nzk_sum_node_changed_watch_count\t1\n"));
    let monitor = fixture.command(200, "monitor", "");
    assert_eq!((&monitor["sum_node_changed_watch_count"], &monitor["znode_count"]), (&1.into(), &7.into()));
}

#[test]
fn leader_reports_its_observer_links() {
    let peers = [Peer::new(1).with_role("participant"), Peer::new(2).with_role("observer")];
    let settings = "tickTime=200\ninitLimit=150\nsyncLimit=50\nstandaloneEnabled=false\n";
    let (mut files, admin) = (EnsembleFiles::new(peers, settings), free_port());
    files.admin_ports.push(admin);

    let mut leader = files.spawn(0, "admin.serverAddress=127.0.0.1\n", &[]);
    leader.wait_until_serving();
    let mut observer = files.spawn(1, "", &[]);
    observer.wait_for("to=Observing");
    let _client = Client::connect(peers[1].client);

    let command = |name: &str| {
        let (_, body) = send(admin, "GET", &format!("/commands/{name}"), &token_header(admin), &[]);
        serde_json::from_slice::<serde_json::Value>(&body).unwrap()
    };

    let output = command("observers");
    let link = &output["observers"][0];
    assert_eq!(
        (&output["synced_observers"], &link["sid"], &link["requests"]),
        (&1.into(), &2.into(), &1.into())
    );
    assert!(link["remote_socket_address"].as_str().unwrap().starts_with("/127.0.0.1:"), "{output}");
    for counted in ["established", "packets_received", "packets_sent", "last_zxid"] {
        assert!(link[counted].as_i64().unwrap() > 0, "{counted}: {output}");
    }

    let monitor = command("monitor");
    assert!(monitor["cnt_2_learner_handler_qp_size"].as_i64().unwrap() > 0, "{monitor}");
    assert_eq!(monitor["looking_count"], 1, "{monitor}");
    assert!(monitor["cnt_quorum_ack_latency"].as_i64().unwrap() > 0, "{monitor}");

    assert!(command("orst")["error"].is_null());
    assert_eq!(command("observers")["observers"][0]["requests"], 0);
    assert!(observer.stop().success() && leader.stop().success());
}
