//! One server process over real sockets: start, stop, refusals, garbage, raw bytes of the client protocol.
//!
//! Invariants:
//! * no process outlives its test; a log line at `warn` or `error` fails the test unless the test expects
//!   it.
//!
//! See also: ensembles of several members under faults.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use crate::testkit::client::{Client, http, is_closed, query};
use crate::testkit::ensemble::{Member, spawn_members};
use crate::testkit::files::Peer;
use crate::testkit::process::{Dir, LARGE_NODE, Server, free_port, run_until_exit, run_with};
use crate::testkit::wait::until;

fn standalone(dir: &Dir, client: u16) -> String {
    format!(
        "dataDir={}\nclientPort={client}\nadmin.enableServer=false\n4lw.commands.whitelist=*\n",
        dir.data()
    )
}

/// Starts the member of an ensemble of one.
fn member(dir: &Dir, ports: [u16; 3]) -> String {
    let peer = Peer::on_ports(1, ports).with_role("participant");
    dir.write("data/myid", "1\n");
    format!(
        "tickTime=200\ninitLimit=150\nsyncLimit=50\ndataDir={}\nstandaloneEnabled=false\nadmin.enableServer=false\n\
         {peer}\n4lw.commands.whitelist=*\n",
        dir.data()
    )
}

/// Returns the mode that `srvr` reports.
fn mode(port: u16) -> String {
    let reply = query(port, "srvr");
    reply.lines().find_map(|line| line.strip_prefix("Mode: ")).unwrap_or_default().to_owned()
}

fn ports<const N: usize>() -> [u16; N] {
    std::array::from_fn(|_| free_port())
}

#[test]
fn client_creates_reads_and_closes() {
    let (dir, port) = (Dir::new(), free_port());
    let mut server = Server::start(&dir, &standalone(&dir, port), &[]);
    let mut client = Client::connect(port);
    assert_ne!(client.session, 0);
    assert_eq!(client.create("/a", b"one"), 0);
    assert_eq!(client.create("/a", b"two"), -110);
    assert_eq!(client.data("/a"), Ok(b"one".to_vec()));
    assert_eq!(client.data("/b"), Err(-101));
    client.close();
    assert!(server.stop().success());
}

#[test]
fn sigterm_exits_with_0_and_keeps_acknowledged_writes() {
    let (dir, port) = (Dir::new(), free_port());
    let config = standalone(&dir, port);
    let mut server = Server::start(&dir, &config, &[]);
    let mut client = Client::connect(port);
    for n in 0..20 {
        assert_eq!(client.create(&format!("/n{n}"), b"x"), 0);
    }
    assert!(server.stop().success());

    let mut server = Server::start(&dir, &config, &[]);
    let mut client = Client::connect(port);
    for n in 0..20 {
        assert_eq!(client.data(&format!("/n{n}")), Ok(b"x".to_vec()));
    }
    assert!(server.stop().success());
}

#[test]
fn stopping_leader_replies_to_completed_writes() {
    let mut members = spawn_members(3, "", &["no voter to transfer leadership to"]);
    members.iter_mut().for_each(|member| member.server.wait_until_serving());
    let leads = |member: &Member| mode(member.port) == "leader";
    let mut leader = members.remove(members.iter().position(leads).expect("a leader"));

    let mut clients: Vec<Client> = (0..16).map(|_| Client::connect(leader.port)).collect();
    let prefix = |number| format!("/{number}-");
    for (number, client) in clients.iter_mut().enumerate() {
        client.begin_creates(&prefix(number), 32);
    }

    assert!(leader.server.stop().success());
    members[0].server.wait_until_serving();
    let mut other = Client::connect(members[0].port);
    other.sync("/");

    for (number, client) in clients.iter_mut().enumerate() {
        let done = (0..32).filter(|at| other.data(&format!("{}{at}", prefix(number))).is_ok()).count();
        assert_eq!(client.count_replies_until_closed(), done, "client {number}");
    }
    other.close();
    assert!(members.iter_mut().all(|member| member.server.stop().success()));
}

#[test]
fn acknowledged_writes_survive_a_kill() {
    let (dir, port) = (Dir::new(), free_port());
    let config = standalone(&dir, port);
    let mut server = Server::start(&dir, &config, &[]);
    let mut client = Client::connect(port);
    for n in 0..20 {
        assert_eq!(client.create(&format!("/n{n}"), b"x"), 0);
    }
    server.kill();
    let mut server = Server::start(&dir, &config, &[]);
    let mut client = Client::connect(port);
    assert_eq!(client.data("/n19"), Ok(b"x".to_vec()));
    assert!(server.stop().success());
}

#[test]
fn session_moves_to_a_new_connection() {
    let (dir, port) = (Dir::new(), free_port());
    let mut server = Server::start(&dir, &standalone(&dir, port), &[]);
    let mut old = Client::connect(port);
    let mut new = Client::reconnect(port, old.session, &old.password);
    assert_eq!(new.session, old.session);
    assert!(old.is_closed());
    assert_eq!(new.create("/a", b""), 0);
    let wrong = Client::reconnect(port, new.session, &[7; 16]);
    assert_eq!((wrong.session, wrong.timeout), (0, 0));
    assert!(server.stop().success());
}

#[test]
fn pings_keep_the_session_of_a_slow_reader_alive() {
    let (dir, port) = (Dir::new(), free_port());
    let mut server = Server::start(&dir, &(standalone(&dir, port) + "tickTime=100\n"), &[LARGE_NODE]);
    let mut slow = Client::connect(port);
    assert_eq!(slow.create("/large", &[7; 1_000_000]), 0);
    slow.begin_reads("/large", 40);

    // The silent client's session expires. The slow reader has the same timeout, and must outlive it.
    let (mut silent, mut other) = (Client::connect(port), Client::connect(port));
    assert_eq!((silent.timeout, slow.timeout), (2_000, 2_000));
    assert_eq!(silent.create_ephemeral("/silent"), 0);
    until("the silent session expires", || {
        slow.begin_ping();
        other.data("/silent").is_err()
    });

    for pending in (1..=40).rev() {
        slow.begin_ping();
        assert_eq!(slow.wait_for_reply(pending), 0);
    }
    slow.close();
    assert!(server.stop().success());
}

#[test]
fn garbage_on_any_port_closes_that_connection_only() {
    let (dir, ports) = (Dir::new(), ports());
    let mut server = Server::start(
        &dir,
        &member(&dir, ports),
        &[
            "closing client connection",
            "closing connection on the election port",
            "closing link: invalid packet",
        ],
    );

    let mut client = Client::connect(ports[0]);
    let samples: [&[u8]; 4] = [&[0xff; 4096], b"GET / HTTP/1.1\r\n\r\n", &[0; 64], &[0, 0, 0, 1, 9]];
    for port in ports {
        for sample in samples {
            let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();

            // Errors are ignored, since the server may have closed the connection already.
            let _ = stream.write_all(sample).and_then(|()| stream.shutdown(std::net::Shutdown::Write));
            let mut rest = Vec::new();
            let _ = stream.read_to_end(&mut rest);

            // On the election port any positive number is the id of a server before 3.5, which may get a report.
            let is_server_id = port == ports[2] && sample.starts_with(b"GET ");
            assert!(rest.is_empty() || is_server_id, "port {port} answered {sample:?}");
        }
    }

    assert_eq!(client.create("/a", b""), 0);
    assert!(server.stop().success());
}

#[test]
fn four_letter_word_gets_a_reply_and_closes_the_connection() {
    let (dir, port) = (Dir::new(), free_port());
    let config = format!("{}4lw.commands.whitelist=ruok\n", standalone(&dir, port));
    let mut server = Server::start(&dir, &config, &["frame has the length 2054847098"]);
    let query = |word| query(port, word);
    assert_eq!(query("ruok\n"), "imok");
    assert!(query("srvr").contains("\nMode: standalone\nNode count: 5\n"), "{}", query("srvr"));
    assert_eq!(query("mntr"), "mntr is not executed because it is not in the whitelist.\n");
    let refused = "stmk is not executed because it is not in the whitelist.\n";
    assert_eq!(query("stmk"), refused, "the server does not wait for the argument");
    assert_eq!(query("zzzz"), "");
    assert!(server.stop().success());
}

/// Behaviour 166: a connection above `maxClientCnxns` is accepted and closed without a response.
#[test]
fn connections_over_max_client_cnxns_are_closed() {
    let (dir, port) = (Dir::new(), free_port());
    let config = format!("{}maxClientCnxns=2\n", standalone(&dir, port));
    let mut server = Server::start(&dir, &config, &["maxClientCnxns=2 reached"]);
    let (_one, two) = (Client::connect(port), Client::connect(port));
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    assert!(is_closed(&mut stream));
    server.wait_for("maxClientCnxns=2 reached");
    two.close();
    let mut three = Client::connect(port);
    assert_eq!(three.create("/a", b""), 0);
    assert!(server.stop().success());
}

#[test]
fn snapshot_request_waits_for_the_snapshot_being_written() {
    let (dir, [port, admin]) = (Dir::new(), ports::<2>());
    dir.write("token", "sesame\n");
    let config = format!(
        "dataDir={}\nclientPort={port}\nadmin.serverAddress=127.0.0.1\nadmin.serverPort={admin}\n\
         quorate.adminTokenFile={}\n",
        dir.data(),
        dir.path("token").display()
    );
    let mut server = Server::start(&dir, &config, &[]);
    let mut client = Client::connect(port);
    for number in 0..8 {
        assert_eq!(client.create(&format!("/{number}"), &vec![7; 500_000]), 0);
    }

    let request =
        || http(admin, "GET /commands/snapshot?streaming=false", "Authorization: Bearer sesame\r\n");
    std::thread::scope(|scope| {
        for requester in [(); 4].map(|()| scope.spawn(request)) {
            let (status, body) = requester.join().unwrap();
            assert_eq!(status, 200, "{body}");
        }
    });
    assert!(server.stop().success());
}

/// Behaviour 27: a server that is not serving accepts a connection and closes it without a response.
#[test]
fn server_without_quorum_closes_connections_without_a_response() {
    let (dir, own, away) = (Dir::new(), ports::<3>(), ports::<2>());
    let config = format!("{}server.2=127.0.0.1:{}:{}\n", member(&dir, own), away[0], away[1]);
    let mut server = Server::spawn(&dir, &config, &["member unreachable"]);
    server.wait_for(&format!("at=127.0.0.1:{}", own[0]));
    let mut stream = TcpStream::connect(("127.0.0.1", own[0])).unwrap();
    stream.write_all(&[[0, 0, 0, 44].as_slice(), &[0; 44]].concat()).unwrap();
    assert!(is_closed(&mut stream), "no answer to connect");
    server.kill();
}

#[test]
fn contradictory_config_error_names_the_key() {
    let dir = Dir::new();
    let data = dir.data();

    for (text, expected) in [
        ("clientPort=1\n".to_owned(), "zoo.cfg: dataDir is not set: expected a directory"),
        (
            format!("dataDir={data}\nclientPort=x\n"),
            "zoo.cfg:2: clientPort=x: expected a number from 0 to 65535",
        ),
        (format!("dataDir={data}\nsslQuorum=yes\n"), "zoo.cfg:2: sslQuorum=yes: expected true or false"),
        (
            format!("dataDir={data}\nserver.1=a:1:2\nserver.2=b:1:2\n"),
            "zoo.cfg: initLimit is not set: expected a number of ticks from 1",
        ),
        (
            format!("dataDir={data}\nquorate.adminToken=x\n"),
            "expected a key that exists, such as quorate.adminTokenFile",
        ),
    ] {
        let (status, output) = run_until_exit(&dir, &text);
        assert_eq!(status, Some(2), "{output}");
        assert!(output.contains(expected), "{output}");
    }
}

#[test]
fn id_without_a_server_line_is_rejected() {
    let dir = Dir::new();
    let text = member(&dir, ports());
    dir.write("data/myid", "9\n");
    let (status, output) = run_until_exit(&dir, &text);
    assert_eq!(status, Some(2), "{output}");
    let expected = "myid=9: expected the id of a server that has a server.N line";
    assert!(output.contains(expected), "{output}");
    let (status, output) = run_with(&dir, &["--check", "--config", "zoo.cfg"]);
    assert!(status == Some(2) && output.contains(expected), "{output}");
}

#[test]
fn port_in_use_is_reported() {
    let taken = std::net::TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let port = taken.local_addr().unwrap().port();
    let dir = Dir::new();
    let client = standalone(&dir, port) + "clientPortAddress=127.0.0.1\n";
    let admin =
        format!("dataDir={}\nadmin.serverAddress=127.0.0.1\nadmin.serverPort={port}\n", Dir::new().data());
    let quorum_dir = Dir::new();
    let quorum = member(&quorum_dir, [free_port(), port, free_port()]) + "electionPortBindRetry=1\n";
    for (text, status, kind, key) in [
        (client, 20, "client", "zoo.cfg:2: clientPort"),
        (admin, 4, "admin", "zoo.cfg:3: admin.serverPort"),
        (quorum, 14, "quorum", "server.1"),
    ] {
        let (found, output) = run_until_exit(&dir, &text);
        assert_eq!(found, Some(status), "{output}");
        assert!(output.contains(&format!("{key}=")), "{output}");
        assert!(output.contains(&format!("cannot listen on the {kind} port 127.0.0.1:{port}: ")), "{output}");
    }
}

#[test]
fn unusable_path_error_names_its_setting() {
    let dir = Dir::new();
    dir.write("file", "");
    let [file, missing] = ["file", "missing"].map(|name| dir.path(name).display().to_string());
    for (text, status, expected) in [
        (format!("dataDir={file}\n"), 3, "zoo.cfg:1: dataDir="),
        (format!("datadir.autocreate=false\ndataDir={missing}\n"), 3, "zoo.cfg:2: dataDir="),
        (format!("dataDir=/\ndynamicConfigFile={missing}\n"), 2, "zoo.cfg:2: dynamicConfigFile="),
    ] {
        let (found, output) = run_until_exit(&dir, &(text + "admin.enableServer=false\n"));
        assert_eq!(found, Some(status), "{output}");
        assert!(output.contains(expected), "{output}");
    }
}

#[test]
fn directory_locked_by_another_process_is_rejected() {
    let (dir, port) = (Dir::new(), free_port());
    let mut server = Server::start(&dir, &standalone(&dir, port), &[]);
    let other = Dir::new();
    let (status, output) = run_until_exit(&other, &standalone(&dir, free_port()));
    assert_eq!(status, Some(21), "{output}");
    assert!(output.contains("zoo.cfg:1: dataDir=") && output.contains("another process uses this directory"));
    assert!(server.stop().success());
}

#[test]
fn empty_disk_with_an_identity_votes_only_with_the_bootstrap_token() {
    let (dir, ports) = (Dir::new(), ports());
    dir.write("id", "blue\n");
    dir.write("token", "secret 1,2,3\n");
    let files = format!(
        "quorate.ensembleIdFile={}\nquorate.bootstrapTokenFile={}\n",
        dir.path("id").display(),
        dir.path("token").display()
    );
    let config = member(&dir, ports) + &files;

    let mut server = Server::start(&dir, &config, &[]);
    assert_eq!(Client::connect(ports[0]).create("/a", b""), 0);
    assert!(server.stop().success());

    // Without the token, but with its data, the server votes and serves again.
    dir.remove("token");
    let mut server = Server::start(&dir, &config, &[]);
    assert_eq!(Client::connect(ports[0]).data("/a"), Ok(Vec::new()));
    assert!(server.stop().success());

    // With an identity but without its data, the server may not vote, even with a valid token.
    dir.write("token", "secret 1,2,3\n");
    dir.remove("data/version-2");
    let mut server = Server::spawn(&dir, &config, &[]);
    server.wait_for("may_vote=false");
    server.kill();

    // Neither a restart nor ZooKeeper's file `initialize` changes that.
    dir.write("data/initialize", "");
    let mut server = Server::spawn(&dir, &config, &["votes only by the bootstrap token"]);
    server.wait_for("may_vote=false");
    server.kill();

    dir.write("id", "green\n");
    let (status, output) = run_until_exit(&dir, &config);
    assert_eq!(status, Some(78), "{output}");
    assert!(output.contains("belongs to the ensemble \"blue\", expected \"green\""), "{output}");
}

#[test]
fn retired_disk_is_set_aside() {
    let (dir, ports) = (Dir::new(), ports());
    dir.write("id", "blue\n");
    dir.write("token", "secret 1\n");
    let path = |name: &str| dir.path(name).display().to_string();
    let config = member(&dir, ports)
        + &format!("quorate.ensembleIdFile={}\nquorate.bootstrapTokenFile={}\n", path("id"), path("token"))
        + &format!("quorate.retiredFile={}\n", path("retired"));
    let mut server = Server::start(&dir, &config, &[]);
    assert!(server.stop().success());
    dir.write("retired", "id=1\n");
    let mut server = Server::spawn(&dir, &config, &["set aside"]);
    server.wait_for("may_vote=false");
    server.kill();
    assert!(dir.names("data").iter().any(|name| name.starts_with("stale-")), "{:?}", dir.names("data"));
}

#[test]
fn retired_empty_disk_starts_with_a_new_token() {
    let (dir, ports) = (Dir::new(), ports());
    dir.write("id", "blue\n");
    let path = |name: &str| dir.path(name).display().to_string();
    let config = member(&dir, ports)
        + &format!("quorate.ensembleIdFile={}\nquorate.bootstrapTokenFile={}\n", path("id"), path("token"))
        + &format!("quorate.retiredFile={}\n", path("retired"));
    let mut server = Server::spawn(&dir, &config, &[]);
    server.wait_for("may_vote=false");
    server.kill();

    dir.write("retired", "id=1\n");
    dir.write("token", "secret 1\n");
    let _server = Server::start(&dir, &config, &["set aside"]);
    assert_eq!(Client::connect(ports[0]).create("/a", b"1"), 0);
}

#[test]
fn log_moves_to_its_own_volume_and_its_loss_is_detected() {
    let (dir, ports) = (Dir::new(), ports());
    dir.write("id", "blue\n");
    dir.write("token", "secret 1\n");
    let path = |name: &str| dir.path(name).display().to_string();
    let with_data = member(&dir, ports)
        + &format!("quorate.ensembleIdFile={}\nquorate.bootstrapTokenFile={}\n", path("id"), path("token"));
    let apart = format!("{with_data}dataLogDir={}\n", path("log"));

    let mut server = Server::start(&dir, &with_data, &[]);
    assert_eq!(Client::connect(ports[0]).create("/a", b"1"), 0);
    assert!(server.stop().success());

    let mut server = Server::start(&dir, &apart, &[]);
    let mut client = Client::connect(ports[0]);
    assert_eq!((client.data("/a"), client.create("/b", b"2")), (Ok(b"1".to_vec()), 0));
    assert!(server.stop().success());
    let has_log = |place: &str| dir.names(place).iter().any(|name| name.starts_with("log."));
    assert!(has_log("log/version-2") && !has_log("data/version-2"));

    // The server does not start without its log.
    let (status, output) = run_until_exit(&dir, &with_data);
    assert_eq!(status, Some(22), "{output}");
    assert!(output.contains("is on another volume: mount it, and set dataLogDir to it"), "{output}");

    // With an empty volume for the log, the server may not vote, unless the log is configured as temporary.
    std::fs::rename(dir.path("log"), dir.path("kept")).expect("the log can be moved");
    let expected = format!("{apart}quorate.temporaryLog=true\n");
    let mut server =
        Server::start(&dir, &expected, &["fuzzy snapshot without a log", "too few complete disks"]);
    assert!(server.stop().success());
    dir.remove("log");

    // A remnant of the log in dataDir, as after an interrupted move, does not replace it.
    dir.write("data/version-2/log.1", "");
    let mut server = Server::spawn(&dir, &apart, &["set aside: the log volume is new"]);
    server.wait_for("may_vote=false");
    server.kill();
    assert!(dir.names("data").iter().any(|name| name.starts_with("stale-")), "{:?}", dir.names("data"));

    // The same holds for a log without its data.
    dir.remove("data/quorate-identity");
    dir.remove("data/version-2");
    let mut server = Server::spawn(&dir, &apart, &["the data volume is new, but the log volume is not"]);
    server.wait_for("may_vote=false");
    server.kill();
}

#[test]
fn admin_port_serves_probes_and_requires_the_token() {
    let (dir, client, admin, metrics) = (Dir::new(), free_port(), free_port(), free_port());
    dir.write("token", "sesame\n");
    let config = format!(
        "dataDir={}\nclientPort={client}\nadmin.serverAddress=127.0.0.1\nadmin.serverPort={admin}\n\
         quorate.adminTokenFile={}\nmetricsProvider.httpHost=127.0.0.1\nmetricsProvider.httpPort={metrics}\n\
         metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider\n",
        dir.data(),
        dir.path("token").display()
    );

    let mut server = Server::start(&dir, &config, &["leadership transfer failed"]);
    for path in ["/livez", "/readyz", "/startupz"] {
        assert_eq!(http(admin, &format!("GET {path}"), ""), (200, "ok\n".to_owned()));
    }

    let (status, report) = http(admin, "GET /v1/member", "");
    assert_eq!(status, 200, "{report}");
    let report: serde_json::Value = serde_json::from_str(&report).unwrap();
    assert_eq!((&report["role"], &report["serving"]), (&"Leader".into(), &true.into()));

    assert_eq!(http(admin, "POST /v1/transfer", "").0, 401);
    assert_eq!(http(admin, "POST /v1/transfer", "Authorization: Bearer nonsense\r\n").0, 401);
    let (status, reason) = http(admin, "POST /v1/transfer", "Authorization: Bearer sesame\r\n");
    assert_eq!(status, 409, "{reason}");
    assert_eq!(http(admin, "GET /v1/drain", "").0, 405);
    assert_eq!(http(admin, "GET /nothing", "").0, 404);

    let (status, text) = http(metrics, "GET /metrics", "");
    assert_eq!(status, 200);
    assert!(text.contains("# TYPE znode_count gauge\nznode_count 5.0\n"), "{text}");
    assert!(text.contains("\nprocess_resident_memory_bytes "), "{text}");

    // The drain ends by itself if the announced restart does not happen.
    let order = r#"{"seconds": 0, "returnAfterSeconds": 1}"#;
    let length = order.len();
    let request = format!(
        "POST /v1/drain HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer sesame\r\nContent-Length: {length}\r\n\r\n{order}"
    );
    assert!(query(admin, &request).starts_with("HTTP/1.1 202 "));
    assert_eq!(http(admin, "GET /readyz", "").0, 503);
    server.wait_for("accepting clients again");
    assert_eq!(http(admin, "GET /readyz", "").0, 200);

    let mut client = Client::connect(client);
    assert_eq!(http(admin, "POST /v1/drain", "Authorization: Bearer sesame\r\n").0, 202);
    assert!(client.is_closed());
    assert_eq!(http(admin, "GET /readyz", "").0, 503);
    assert_eq!(http(admin, "GET /livez", "").0, 200);
    assert!(server.stop().success());
}
