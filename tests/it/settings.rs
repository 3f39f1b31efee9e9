//! Settings of a running server, and of one that does not start: `--check`, SIGHUP, `POST /v1/config`, the audit log.
//!
//! Invariants:
//! * no process outlives its test; a log line at `warn` or `error` fails the test unless the test expects
//!   it.
//!
//! See also: the list of keys (`config`).

use std::io::Write as _;
use std::net::TcpStream;

use crate::testkit::client::{Client, is_closed, query};
use crate::testkit::ensemble::spawn_members;
use crate::testkit::process::{Dir, LARGE_NODE, Server, free_port, run_with};
use crate::testkit::wait::until;

#[test]
fn check_flag_reports_errors_without_starting() {
    let dir = Dir::new();
    dir.write("good.cfg", "dataDir=there\nclientPort=1\nnio.numWorkerThreads=2\n");
    let (status, text) = run_with(&dir, &["--check", "--config", "good.cfg"]);
    assert_eq!(status, Some(0), "{text}");
    let reason = "good.cfg:3: nio.numWorkerThreads=2 has no effect: Quorate has no such threads";
    assert!(text.starts_with(reason) && text.ends_with("configuration is valid\n"), "{text}");
    assert!(!dir.path("there").exists(), "no directory is created");

    dir.write(
        "careful.cfg",
        "dataDir=there\nclientPort=0\nadmin.enableServer=false\ndatadir.autocreate=false\n",
    );
    let started = run_with(&dir, &["--config", "careful.cfg"]);
    let (status, text) = run_with(&dir, &["--check", "--config", "careful.cfg"]);
    assert_eq!((status, started.0), (Some(3), Some(3)), "{text}");
    assert!(text.contains("there/version-2 does not exist, and datadir.autocreate is false"), "{text}");

    dir.write("bad.cfg", "dataDir=there\nclientPrt=1\n");
    for flag in ["--check", "--strict"] {
        let (status, text) = run_with(&dir, &[flag, "--config", "bad.cfg"]);
        assert_eq!(status, Some(2), "{flag}: {text}");
        assert!(
            text.contains("bad.cfg:2: clientPrt=1: expected a key that exists, such as clientPort"),
            "{text}"
        );
    }
}

#[test]
fn empty_config_defaults_to_loopback_and_the_home_directory() {
    let dir = Dir::new();
    let (status, text) = run_with(&dir, &["--check"]);
    assert_eq!(status, Some(0), "{text}");
    let data = dir.path("home").join(".local/share/quorate");
    for line in [
        &format!("dataDir is not set: using {}", data.display()),
        "clientPort is not set: listening on 127.0.0.1:2181",
    ] {
        assert!(text.contains(line), "{line}: {text}");
    }
}

#[test]
fn settings_change_by_sighup_and_by_the_admin_port() {
    let (dir, [port, admin]) = (Dir::new(), std::array::from_fn(|_| free_port()));
    dir.write("token", "secret\n");
    let config = |more: &str| {
        format!(
            "dataDir={}\nclientPort={port}\nadmin.serverAddress=127.0.0.1\nadmin.serverPort={admin}\n\
             quorate.adminTokenFile={}\n{more}",
            dir.data(),
            dir.path("token").display()
        )
    };
    let needs_restart = "changed setting needs a restart";
    let mut server = Server::start(&dir, &config(""), &[needs_restart, "maxClientCnxns=1 reached"]);
    let first = Client::connect(port);

    server.reload(&dir, &config("maxClientCnxns=1\ntickTime=77\n"));
    let mut refused = TcpStream::connect(("127.0.0.1", port)).unwrap();
    assert!(is_closed(&mut refused), "there is one connection already");

    let post = |token: &str, body: &str| post(admin, token, body);
    assert!(post("wrong", "{}").starts_with("HTTP/1.1 401 "));
    let reply = post("secret", r#"{"tickTime": 5}"#);
    assert!(reply.starts_with("HTTP/1.1 400 "), "{reply}");
    assert!(
        reply.contains("tickTime cannot change while the server runs; 4lw.commands.whitelist, audit.enable"),
        "{reply}"
    );
    assert!(
        post("secret", r#"{"quorate.log.level": "loud"}"#)
            .contains("expected error, warn, info, debug or trace")
    );

    assert!(
        post("secret", r#"{"maxClientCnxns": 2, "quorate.log.level": "debug"}"#).starts_with("HTTP/1.1 200 ")
    );
    let second = Client::connect(port);
    server.wait_for("connection accepted on the client port"); // logged at level debug
    let mut refused = TcpStream::connect(("127.0.0.1", port)).unwrap();
    assert!(is_closed(&mut refused), "there are two connections already");
    let monitor = query(admin, "GET /commands/monitor HTTP/1.1\r\nHost: here\r\nConnection: close\r\n\r\n");
    assert!(monitor.contains("\"connection_rejected\": 2"), "both connections count as rejected: {monitor}");

    second.close();
    first.close();
    assert!(server.stop().success());
}

#[test]
fn every_runtime_setting_takes_effect() {
    let (dir, [port, admin]) = (Dir::new(), std::array::from_fn(|_| free_port()));
    dir.write("token", "secret\n");
    let config = format!(
        "dataDir={}\nclientPort={port}\nadmin.serverAddress=127.0.0.1\nadmin.serverPort={admin}\n\
         quorate.adminTokenFile={}\n",
        dir.data(),
        dir.path("token").display()
    );
    let mut server = Server::start(&dir, &config, &[]);

    for key in quorate_server::net::admin::runtime_config::keys() {
        let value = match key {
            "quorate.log.level" => "\"debug\"",
            "4lw.commands.whitelist" => "\"ruok, mntr\"",
            "autopurge.purgeInterval" => "\"12h\"",
            "connection_throttle_decrease_ratio"
            | "connection_throttle_drop_decrease"
            | "connection_throttle_drop_increase" => "0.5",
            _ if key.ends_with("_check") || key.ends_with("_stale") || key == "audit.enable" => "true",
            "minSessionTimeout" | "snapCount" => "4",
            "largeRequestThreshold" | "connection_throttle_freeze_time" => "-1",
            "maxSessionTimeout" => "7000",
            "connection_throttle_fill_time" => "1",
            _ => "1000",
        };
        let reply = post(admin, "secret", &format!("{{\"{key}\": {value}}}"));
        assert!(reply.starts_with("HTTP/1.1 200 "), "{key}: {reply}");
    }

    let reply = post(admin, "secret", r#"{"minSessionTimeout": 7001}"#);
    assert!(
        reply.contains("minSessionTimeout <= maxSessionTimeout, but they are 7001ms and 7000ms"),
        "{reply}"
    );

    let mut client = Client::connect(port);
    assert_eq!(client.timeout, 7000, "the maximum");
    for number in 0..4 {
        assert_eq!(client.create(&format!("/n{number}"), b""), 0);
    }
    server.wait_for("snapshot written"); // after the fourth txn, since snapCount is 4
    assert_eq!(mntr(port, "zk_cnt_snapshottime"), "1", "the new whitelist allows the word");
    client.close();
    assert!(server.stop().success());
}

#[test]
fn settings_change_atomically_and_show_effective_values() {
    let (dir, [port, admin]) = (Dir::new(), std::array::from_fn(|_| free_port()));
    dir.write("token", "secret\n");
    let config = |more: &str| {
        format!(
            "dataDir={}\nclientPort={port}\nadmin.serverAddress=127.0.0.1\nadmin.serverPort={admin}\n\
             quorate.adminTokenFile={}\n4lw.commands.whitelist=conf\n{more}",
            dir.data(),
            dir.path("token").display()
        )
    };

    let get = |path| query(admin, format!("GET {path} HTTP/1.1\r\nHost: here\r\nConnection: close\r\n\r\n"));
    let effective_value = |key: &str| {
        let reply = get("/v1/config");
        let (_, value) = reply.split_once(&format!("\"{key}\":")).expect(key);
        value.split([',', '}']).next().unwrap().to_owned()
    };

    let unknown = "foo=1: expected a key that exists; the line has no effect";
    let refused = "configuration reload rejected";
    let mut server =
        Server::start(&dir, &config(""), &[unknown, refused, "key=\"tickTime\"", "maxSessionTimeout=200: "]);
    assert_eq!(effective_value("maxSessionTimeout"), "60000");

    let reply = post(admin, "secret", r#"{"maxClientCnxns": 7, "tickTime": 5}"#);
    assert!(reply.starts_with("HTTP/1.1 400 "), "{reply}");
    assert_eq!(effective_value("maxClientCnxns"), "60", "a rejected request changes nothing");

    let reply = post(admin, "secret", r#"{"minSessionTimeout": 1000, "maxSessionTimeout": 2000}"#);
    assert!(reply.starts_with("HTTP/1.1 200 "), "{reply}");
    assert_eq!(Client::connect(port).timeout, 2000);
    let conf = query(port, "conf");
    assert!(conf.contains("\nminSessionTimeout=1000\nmaxSessionTimeout=2000\n"), "{conf}");
    assert!(get("/commands/configuration").contains("\"max_session_timeout\": 2000"));

    let throttled = "connectionMaxTokens=30\nconnection_throttle_tokens=40\nfoo=1\n";
    server.reload(&dir, &config(&format!("minSessionTimeout=100000\nmaxSessionTimeout=200000\n{throttled}")));
    assert!(server.has_logged(unknown));
    assert_eq!(["minSessionTimeout", "connection_throttle_tokens"].map(effective_value), ["100000", "40"]);
    assert!(post(admin, "secret", r#"{"connectionMaxTokens": 50}"#).starts_with("HTTP/1.1 200 "));
    assert_eq!(effective_value("connection_throttle_tokens"), "50");
    server.reload(&dir, &config("connectionMaxTokens=30\n"));
    assert_eq!(["minSessionTimeout", "connection_throttle_tokens"].map(effective_value), ["6000", "30"]);

    server.reload(&dir, &config("tickTime=10\nmaxSessionTimeout=200\nmaxCnxns=9\n"));
    assert!(server.has_logged(refused), "the default minimum timeout follows from the tickTime of the start");
    assert_eq!(effective_value("maxCnxns"), "0");
    assert!(server.stop().success());
}

#[test]
fn audit_log_records_who_changed_what() {
    let (dir, port) = (Dir::new(), free_port());
    let config =
        format!("dataDir={}\nclientPort={port}\nadmin.enableServer=false\naudit.enable=true\n", dir.data());
    let mut server = Server::spawn(&dir, &config, &[]);
    server.wait_for(" INFO audit: user=");
    assert!(server.has_logged("operation=serverStart\tresult=success"));
    // The ordinary log has its own order, so its line about serving may be past.
    let mut client = until("the server serves", || Client::try_reconnect(port, 0, &[0; 16]).ok());
    assert_eq!(client.create("/a", b"secret"), 0);
    let who = format!("session=0x{:x}\tuser=127.0.0.1\tip=127.0.0.1\t", client.session);
    server.wait_for(&format!("{who}operation=create\tznode=/a\tznode_type=persistent\tresult=success"));
    assert_eq!(client.create("/a", b""), -110);
    server.wait_for(&format!("{who}operation=create\tznode=/a\tznode_type=persistent\tresult=failure"));
    assert_eq!(client.create_ephemeral("/e"), 0);
    client.close();
    let operation = "ephemeralZNodeDeletionOnSessionCloseOrExpire";
    server.wait_for(&format!("operation={operation}\tznode=/e\tresult=success"));
    assert!(server.stop().success());
}

#[test]
fn connection_throttle_limits_new_sessions() {
    let (dir, port) = (Dir::new(), free_port());
    let config = format!(
        "dataDir={}\nclientPort={port}\nadmin.enableServer=false\nconnection_throttle_tokens=1\n\
         connection_throttle_fill_time=86400000\n",
        dir.data()
    );
    let mut server = Server::start(&dir, &config, &[]);
    let first = Client::connect(port);
    let mut second = TcpStream::connect(("127.0.0.1", port)).unwrap();
    let mut request = vec![0; 48];
    request[..4].copy_from_slice(&44_i32.to_be_bytes());
    request[16..20].copy_from_slice(&30_000_i32.to_be_bytes());
    request[28..32].copy_from_slice(&16_i32.to_be_bytes());
    second.write_all(&request).unwrap();
    assert!(is_closed(&mut second), "the connection is closed without a reply");
    first.close();
    assert!(server.stop().success());
}

#[test]
fn jute_maxbuffer_limits_neither_log_replay_nor_session_close() {
    let (dir, port) = (Dir::new(), free_port());
    let config = |frame_bytes_max| {
        let data = dir.data();
        format!(
            "dataDir={data}\nclientPort={port}\nadmin.enableServer=false\njute.maxbuffer={frame_bytes_max}\n"
        )
    };

    let mut server = Server::start(&dir, &config(4_000_000), &[]);
    let large = vec![7; 3_000_000];
    assert_eq!(Client::connect(port).create("/large", &large), 0);
    server.kill();

    let mut server =
        Server::start(&dir, &config(1_000), &["closing client connection: invalid request", LARGE_NODE]);
    assert!(Client::connect(port).try_create("/larger", &[0; 2_000]).is_err());
    server.wait_for("but jute.maxbuffer allows 1000");

    let (mut client, mut other) = (Client::connect(port), Client::connect(port));
    assert_eq!(other.data("/large").map(|data| data == large), Ok(true));
    for number in 0..9 {
        assert_eq!(client.create_ephemeral(&format!("/{number}{}", "e".repeat(900))), 0);
    }
    client.close();
    assert_eq!(other.create("/after", b""), 0, "the end of a session is longer than what clients may send");
    other.close();
    assert!(server.stop().success());
}

#[test]
fn large_requests_share_a_budget_and_small_ones_pass() {
    let (dir, port) = (Dir::new(), free_port());
    let config = format!(
        "dataDir={}\nclientPort={port}\nadmin.enableServer=false\n4lw.commands.whitelist=mntr\n\
         largeRequestThreshold=1000\nlargeRequestMaxBytes=3000\n",
        dir.data()
    );
    let mut server = Server::start(&dir, &config, &["closing client connection: invalid request"]);
    let (mut client, mut other) = (Client::connect(port), Client::connect(port));

    for number in 0..9 {
        assert_eq!(
            client.create(&format!("/n{number}"), &[0; 2000]),
            0,
            "a completed request frees its part of the budget"
        );
    }

    assert!(other.try_create("/large", &[0; 4000]).is_err(), "it exceeds the whole budget");
    server.wait_for("large request of 4");
    assert_eq!(client.create("/small", &[0; 100]), 0);
    assert_eq!(client.data("/large"), Err(-101));
    assert_eq!(mntr(port, "zk_large_requests_rejected"), "1");

    client.close();
    assert!(server.stop().success());
}

#[test]
fn large_request_uses_the_budget_until_its_reply() {
    let more = "4lw.commands.whitelist=mntr\nlargeRequestThreshold=1000\nlargeRequestMaxBytes=3000\n";
    let expected_warnings =
        ["closing client connection: invalid request", "2 participants tolerate no more failures than 1"];
    let mut members = spawn_members(2, more, &expected_warnings);
    members[1].server.wait_until_serving();
    let port = members[1].port;
    let (mut first, mut second) = (Client::connect(port), Client::connect(port));
    members[0].server.pause();
    first.begin_creates(&format!("/{}", "a".repeat(2000)), 1);
    until("the request is pending", || mntr(port, "zk_outstanding_requests") == "1");
    assert!(second.try_create("/large", &[0; 2000]).is_err(), "the first request is still pending");
    members[0].server.resume();
    assert_eq!(first.wait_for_replies(1), [0]);
    assert_eq!(first.create("/large", &[0; 2000]), 0);
    first.close();
    assert!(members.iter_mut().rev().all(|member| member.server.stop().success()));
}

#[test]
fn auth_accepts_only_the_configured_schemes() {
    let config = |dir: &Dir, port, more| {
        format!(
            "dataDir={}\nclientPort={port}\nadmin.enableServer=false\n4lw.commands.whitelist=mntr\n{more}",
            dir.data()
        )
    };
    let schemes = [("digest", "bob:pw"), ("ensemble", "main"), ("ensemble", "green")];
    let taken = |port| {
        schemes.map(|(scheme, credential)| Client::connect(port).authenticate(scheme, credential).ok())
    };

    let (dir, port) = (Dir::new(), free_port());
    let mut server = Server::start(&dir, &config(&dir, port, ""), &[]);
    assert_eq!(taken(port), [Some(0), Some(-115), Some(-115)]);
    assert!(server.stop().success());

    let more = "ensembleAuthName=blue, main\nDigestAuthenticationProvider.enabled=false\n";
    let mut server = Server::start(&dir, &config(&dir, port, more), &[]);
    assert_eq!(
        taken(port),
        [Some(-115), Some(0), None],
        "a client of another ensemble is disconnected, so that it tries another server"
    );
    assert_eq!(["success", "fail"].map(|what| mntr(port, &format!("zk_ensemble_auth_{what}"))), ["1", "1"]);
    assert!(server.stop().success());

    let more = "authProvider.1=org.apache.zookeeper.server.auth.EnsembleAuthenticationProvider\n";
    let mut server = Server::start(&dir, &config(&dir, port, more), &[]);
    assert_eq!(taken(port), [Some(0); 3], "without a configured name, every name is accepted");
    assert_eq!(mntr(port, "zk_ensemble_auth_skip"), "2");
    assert!(server.stop().success());
}

#[test]
fn throttled_requests_wait_and_get_replies_in_order() {
    for limit in [
        "request_throttle_max_requests=1\nrequest_throttle_stall_time=1",
        "globalOutstandingLimit=1",
        "quorate.clientOutstandingLimit=1\nquorate.clientOutstandingInKb=1",
    ] {
        let (dir, port) = (Dir::new(), free_port());
        let config = format!(
            "dataDir={}\nclientPort={port}\nadmin.enableServer=false\n4lw.commands.whitelist=mntr\n{limit}\n",
            dir.data()
        );
        let mut server = Server::start(&dir, &config, &[]);

        let mut clients: Vec<Client> = (0..3).map(|_| Client::connect(port)).collect();
        clients
            .iter_mut()
            .enumerate()
            .for_each(|(number, client)| client.begin_creates(&format!("/n{number}-"), 20));
        for client in &mut clients {
            assert_eq!(client.wait_for_replies(20), [0; 20], "{limit}");
        }

        assert_eq!(mntr(port, "zk_outstanding_requests"), "0");
        let has_waited = mntr(port, "zk_request_throttle_wait_count") != "0";
        assert_eq!(has_waited, limit.starts_with("request_throttle"), "{limit}");
        clients.into_iter().for_each(Client::close);
        assert!(server.stop().success());
    }
}

/// Sends a change of settings, and returns the response.
fn post(admin: u16, token: &str, body: &str) -> String {
    let length = body.len();
    let head = format!(
        "POST /v1/config HTTP/1.1\r\nHost: here\r\nAuthorization: Bearer {token}\r\nContent-Length: {length}\r\n\r\n"
    );
    query(admin, &(head + body))
}

/// Returns the value of a metric of `mntr`.
fn mntr(port: u16, name: &str) -> String {
    let reply = query(port, "mntr");
    let line = reply.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('\t'));
    line.unwrap_or_else(|| panic!("no {name}: {reply}")).to_owned()
}
