//! Starting a server: arguments, encodings of files, directories, `--check`.
//!
//! Invariants:
//! * no process outlives its test.
//!
//! See also: validating settings (`config`), changing them (`settings`).

use std::collections::BTreeMap;
use std::io::Write as _;
use std::net::{TcpListener, TcpStream, ToSocketAddrs as _};
use std::path::{Path, PathBuf};

use crate::testkit::client::{Client, http, query};
use crate::testkit::files::{EnsembleFiles, Peer, server_lines};
use crate::testkit::process::{Dir, Server, free_port, run_until_exit, run_with};
use crate::testkit::wait::until;

/// Starts a server that ends because its client port is in use. Returns its exit status and output.
fn run_with_taken_port(dir: &Dir, arguments: &[&str]) -> (Option<i32>, String) {
    let taken = TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let port = format!("clientPort={}", taken.local_addr().unwrap().port());
    run_with(dir, &[arguments, &[&port, "clientPortAddress=127.0.0.1"]].concat())
}

#[test]
fn config_file_is_given_as_for_zkserver_or_by_flag() {
    let dir = Dir::new();
    dir.write("zoo.cfg", "dataDir=data\ntickTime=x\n");
    let expected = "zoo.cfg:2: tickTime=x: expected a number";
    for arguments in
        [&["zoo.cfg"][..], &["--config", "zoo.cfg"], &["maxCnxns=1", "zoo.cfg"], &["./zoo.cfg", "maxCnxns=1"]]
    {
        let (status, text) = run_with(&dir, arguments);
        assert!(status == Some(2) && text.contains(expected), "{arguments:?}: {text}");
    }

    let (status, text) = run_with(&dir, &["--check", "zoo.cfg", "tickTime=50", "clientPort=1"]);
    assert_eq!((status, text.as_str()), (Some(0), "configuration is valid\n"), "a setting wins");

    let (status, text) = run_with(&dir, &["--config", "zoo.cfg", "other.cfg"]);
    let expected = "expected one configuration file and KEY=VALUE, but found zoo.cfg and other.cfg";
    assert!(status == Some(2) && text.contains(expected), "{text}");
    let (status, text) = run_with(&dir, &["nowhere.cfg"]);
    assert!(status == Some(2) && text.contains("cannot read nowhere.cfg: No such file"), "{text}");

    std::fs::create_dir(dir.path("a=b")).unwrap();
    dir.write("a=b/zoo.cfg", "dataDir=data\nclientPort=1\n");
    let (status, text) = run_with(&dir, &["--check", &dir.path("a=b/zoo.cfg").display().to_string()]);
    assert_eq!(status, Some(0), "{text}");
}

#[test]
fn admin_port_binds_loopback_without_a_config_file() {
    let dir = Dir::new();
    let (status, text) = run_with_taken_port(&dir, &["dataDir=data", "admin.serverPort=0"]);
    assert_eq!(status, Some(20), "{text}");
    assert!(text.contains("kind=admin at=127.0.0.1:"), "{text}");
    let (_, text) =
        run_with_taken_port(&dir, &["dataDir=data", "admin.serverPort=0", "admin.serverAddress=0.0.0.0"]);
    assert!(text.contains("kind=admin at=0.0.0.0:"), "{text}");
}

#[test]
fn relative_directories_are_created_with_their_parents() {
    let dir = Dir::new();
    dir.write("zoo.cfg", "dataDir=zookeeper/data\ndataLogDir=./logs/txns\nadmin.enableServer=false\n");

    let port = format!("clientPort={}", free_port());
    let (status, text) =
        run_with(&dir, &["zoo.cfg", &port, "clientPortAddress=127.0.0.1", "--stop-with-stdin"]);
    assert_eq!(status, Some(0), "it ends at once, since it has no input: {text}");
    assert_eq!(dir.names("zookeeper/data/version-2").len(), 5, "a snapshot, two epochs, state and mark");
    assert!(dir.path("logs/txns/version-2").is_dir());

    // `--check` rejects what a start rejects.
    dir.write("file", "");
    dir.write("data/myid", "one\n");
    std::fs::create_dir(dir.path("data/version-2")).unwrap();
    dir.write("data/version-2/log.1", "");

    for (lines, status, expected) in [
        (
            "dataDir=file/data\n",
            3,
            "zoo.cfg:1: dataDir=file/data: expected a directory that this server can use",
        ),
        (
            "dataDir=new\ndataLogDir=./file\n",
            3,
            "zoo.cfg:2: dataLogDir=./file: expected a directory that this",
        ),
        (
            "dataDir=data\n",
            2,
            "data/myid: myid=one: expected the server's id in the first line, a decimal number",
        ),
    ] {
        dir.write("zoo.cfg", lines);
        for arguments in [&["zoo.cfg"][..], &["--check", "zoo.cfg"]] {
            let (found, text) =
                run_with(&dir, &[arguments, &[&port, "clientPortAddress=127.0.0.1"]].concat());
            assert!(
                found == Some(status) && text.contains(expected),
                "{arguments:?} with {lines}: {found:?} {text}"
            );
        }
    }

    dir.remove("data/myid");
    dir.write("zoo.cfg", "dataDir=data\ndataLogDir=apart\n");
    for arguments in [&["--check", "zoo.cfg"][..], &["zoo.cfg"]] {
        let (found, text) = run_with(&dir, &[arguments, &[&port, "clientPortAddress=127.0.0.1"]].concat());
        assert!(found == Some(3) && text.contains("log.1"), "{arguments:?}: {found:?} {text}");
    }
}

/// Returns the files below a directory, with their content.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let found = paths.map(|path| {
        if path.is_dir() { files(&path) } else { [(path.clone(), std::fs::read(path).unwrap())].into() }
    });
    found.flatten().collect()
}

#[test]
fn second_start_on_the_same_directory_changes_no_file() {
    let (dir, peer @ Peer { client, .. }) = (Dir::new(), Peer::new(1));
    dir.write("data/myid", "1\n");
    let config = format!(
        "dataDir={}\nadmin.enableServer=false\nstandaloneEnabled=false\ninitLimit=10\nsyncLimit=5\n\
         preAllocSize=0\nelectionPortBindRetry=1\n{peer}\n",
        dir.data()
    );

    let mut server = Server::start(&dir, &config, &[]);
    assert_eq!(Client::connect(client).create("/a", b""), 0);
    assert!(server.stop().success());

    // Another server has written the first part of a txn.
    let mut files_of_data = files(&dir.path("data")).into_keys();
    let log = files_of_data.rfind(|path| path.to_string_lossy().contains("/log.")).unwrap();
    std::fs::OpenOptions::new().append(true).open(&log).unwrap().write_all(b"part").unwrap();
    let before = files(&dir.path(""));

    for port in [client, peer.quorum, peer.election] {
        let _running = TcpListener::bind(("127.0.0.1", port)).unwrap();
        let (status, text) = run_until_exit(&dir, &config);
        assert!(text.contains(&format!("127.0.0.1:{port}: Address already in use")), "{status:?} {text}");
        assert!(files(&dir.path("")) == before, "the port {port} was bound too late: {text}");
    }

    let mut server = Server::start(&dir, &config, &["incomplete write at the end of the log"]);
    assert!(
        server.has_logged("incomplete write"),
        "without another server, a start removes the incomplete txn"
    );
    assert!(server.stop().success());
}

#[test]
fn emptied_dynamic_config_file_is_refused() {
    let dir = Dir::new();
    dir.write("data/myid", "1\n");
    dir.write("zoo.cfg.dynamic.100000000", "");
    let (data, dynamic) = (dir.data(), dir.path("zoo.cfg.dynamic.100000000"));
    let config =
        format!("dataDir={data}\nclientPort={}\ndynamicConfigFile={}\n", free_port(), dynamic.display());
    dir.write("zoo.cfg", &config);
    let (status, text) = run_with(
        &dir,
        &["zoo.cfg", "admin.enableServer=false", "clientPortAddress=127.0.0.1", "--stop-with-stdin"],
    );
    assert!(status == Some(2) && text.contains("copy it from another member"), "{status:?} {text}");
}

#[test]
fn config_file_may_have_any_editors_encoding() {
    let dir = Dir::new();
    let text = "dataDir=data\r\nclientPort=5\r\ninitLimit=5\r\nsyncLimit=2\r\nstandaloneEnabled=false\r\nserver.7=a:1:2\r\n";
    let utf_16 = |text: &str| -> Vec<u8> {
        ['\u{feff}']
            .into_iter()
            .chain(text.chars())
            .collect::<String>()
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect()
    };
    let utf_8 = |text: &str| format!("\u{feff}{text}").into_bytes();
    for encoded in [utf_8, utf_16] as [fn(&str) -> Vec<u8>; 2] {
        std::fs::write(dir.path("zoo.cfg"), encoded(text)).unwrap();
        std::fs::write(dir.path("data/myid"), encoded("7\r\n")).unwrap();
        let (status, text) = run_with(&dir, &["--check", "zoo.cfg"]);
        assert_eq!((status, text.as_str()), (Some(0), "configuration is valid\n"));
    }
}

#[test]
fn clients_reach_every_address_of_the_configured_name() {
    let has_v6 = TcpListener::bind(("::1", 0)).is_ok();

    // The number of addresses of `localhost` depends on the machine.
    let named_v6 = has_v6 && ("localhost", 0).to_socket_addrs().unwrap().any(|address| address.is_ipv6());

    for (address, v4, v6) in
        [("localhost", true, named_v6), ("127.0.0.1", true, false), ("[::1]", false, true)]
    {
        if address == "[::1]" && !has_v6 {
            continue;
        }
        let (dir, port) = (Dir::new(), free_port());
        let config = format!(
            "dataDir={}\nclientPortAddress={address}\nclientPort={port}\nadmin.enableServer=false\n",
            dir.data()
        );

        let mut server = Server::start(&dir, &config, &[]);
        let reached = ["127.0.0.1", "::1"].map(|host| TcpStream::connect((host, port)).is_ok());
        assert_eq!(reached, [v4, v6], "{address}");
        server.stop();
    }
}

#[test]
fn server_id_may_exceed_255() {
    let files = EnsembleFiles::new([Peer::new(300)], "");
    let mut server = files.spawn(0, "", &["expected a server id up to 254", "running standalone"]);
    server.wait_until_serving();
    assert_eq!(Client::connect(files.peers[0].client).create("/a", b""), 0);
    server.stop();
}

#[test]
fn admin_port_in_use_stops_only_a_standalone_server() {
    let taken = TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let admin = taken.local_addr().unwrap().port();
    let (dir, [port, quorum, election]) = (Dir::new(), std::array::from_fn(|_| free_port()));
    dir.write("data/myid", "1\n");
    let config = format!(
        "dataDir={}\nclientPort={port}\nadmin.serverAddress=127.0.0.1\nadmin.serverPort={admin}\n\
         initLimit=10\nsyncLimit=5\nserver.1=127.0.0.1:{quorum}:{election}\n",
        dir.data()
    );

    let (status, text) = run_until_exit(&dir, &config);
    assert_eq!(status, Some(4), "{text}");
    let warning = format!("zoo.cfg:4: admin.serverPort={admin}: expected a port that can be listened on");
    assert!(text.contains(&warning), "{text}");

    let member = format!("{config}standaloneEnabled=false\n");
    let mut server =
        Server::start(&dir, &member, &["admin port unavailable; continuing without it", "code=CannotListen"]);
    assert!(server.has_logged(&warning));
    let mut client = Client::connect(port);
    assert_eq!(client.create("/a", b""), 0);
    client.close();
    assert!(server.stop().success());
}

#[test]
fn member_opens_a_taken_admin_or_metrics_port_once_it_is_free() {
    let (dir, [port, quorum, election, admin, metrics]) = (Dir::new(), std::array::from_fn(|_| free_port()));
    let taken = [admin, metrics].map(|port| TcpListener::bind(("127.0.0.1", port)).unwrap());
    dir.write("data/myid", "1\n");
    let config = format!(
        "dataDir={}\nclientPort={port}\nadmin.serverAddress=127.0.0.1\nadmin.serverPort={admin}\n\
         metricsProvider.className={}\nmetricsProvider.httpHost=127.0.0.1\nmetricsProvider.httpPort={metrics}\n\
         initLimit=10\nsyncLimit=5\nstandaloneEnabled=false\nserver.1=127.0.0.1:{quorum}:{election}\n",
        dir.data(),
        quorate_base::settings::keys::PROMETHEUS_PROVIDER
    );
    let mut server = Server::start(&dir, &config, &["port unavailable", "code=CannotListen"]);

    let ports = [("admin", admin, "GET /readyz"), ("metrics", metrics, "GET /metrics")];
    for ((kind, at, request), other) in ports.into_iter().zip(taken) {
        let is_reported = || query(port, "memb").contains(&format!("cannot listen yet on the {kind} port"));
        assert!(is_reported(), "{kind}");
        drop(other);
        until("the condition ends", || !is_reported());
        assert_eq!(http(at, request, "").0, 200, "{kind}");
    }
    assert!(server.stop().success());
}

#[test]
fn check_flag_detects_startup_errors() {
    let dir = Dir::new();
    let members = "initLimit=5\nsyncLimit=2\nserver.1=a:1:2\nserver.2=b:1:2\nserver.3=";
    dir.write("data/myid", "1\n");

    for (lines, expected) in [
        ("", "zoo.cfg: clientPort is not set: expected a port for clients, such as 2181"),
        (
            "clientPort=1\nclientPort=1\n",
            "zoo.cfg:3: clientPort=1: expected each key once, but line 2 sets it too",
        ),
        ("clientPort=8080\n", "zoo.cfg:2: clientPort=8080: expected a port other than the admin port, 8080"),
        (
            "clientPort=1\n4lw.commands.whitelist=ruok,imok\n",
            "whitelist=ruok,imok: expected * or some of conf, cons",
        ),
        (
            "clientPort=1\njute.maxbuffer=0x400000\n",
            "zoo.cfg:3: jute.maxbuffer=0x400000: expected a number from 1",
        ),
        (
            &format!("clientPort=5\n{members}c:1:2\nserver.03=d:1:2\n"),
            "server.03=d:1:2: expected each server id once",
        ),
        (
            &format!("clientPort=5\n{members}b:1:3\n"),
            "but b:1 is the quorum port of server.2 and the quorum port of",
        ),
        (
            &format!("clientPort=2\n{members}c:1:2\n"),
            "clientPort=2: expected a port other than the election port, 2",
        ),
    ] {
        dir.write("zoo.cfg", &format!("dataDir=data\n{lines}"));
        let (status, text) = run_with(&dir, &["--check", "zoo.cfg"]);
        assert!(status == Some(2) && text.contains(expected), "{lines}: {status:?} {text}");
        assert_eq!(text.lines().count(), 1, "one mistake, one line: {text}");
    }

    dir.write("zoo.cfg", &format!("dataDir=data\n{members}c:1:2\nclientPort=5\n"));
    let (status, text) = run_with(&dir, &["--check", "zoo.cfg"]);
    assert_eq!((status, text.as_str()), (Some(0), "configuration is valid\n"));
}

#[test]
fn check_flag_refuses_the_disks_that_a_start_refuses_and_changes_nothing() {
    let (dir, plain) = (Dir::new(), Dir::new());
    for (name, text) in [("id", "one"), ("other", "two"), ("token", "first 0")] {
        dir.write(name, text);
    }
    let identity = |name: &str| {
        let (id, token) = (dir.path(name), dir.path("token"));
        format!("quorate.ensembleIdFile={}\nquorate.bootstrapTokenFile={}\n", id.display(), token.display())
    };
    let port = free_port();
    let config = |dir: &Dir, more: &str| {
        format!("dataDir={}\nclientPort={port}\nadmin.enableServer=false\n{more}", dir.data())
    };

    for (dir, more) in [(&dir, identity("id")), (&plain, String::new())] {
        let mut server = Server::start(dir, &config(dir, &more), &[]);
        assert_eq!(Client::connect(port).create("/a", b""), 0);
        assert_eq!(run_with(dir, &["--check", "zoo.cfg"]).0, Some(0), "beside the running server");
        assert!(server.stop().success());
    }

    let assert_refused = |dir: &Dir, more: &str, expected: &str| {
        dir.write("zoo.cfg", &config(dir, more));
        let before = files(&dir.path(""));
        let (checked, text) = run_with(dir, &["--check", "zoo.cfg"]);
        assert!(text.contains(expected) && files(&dir.path("")) == before, "{more}: {text}");
        let (started, text) = run_until_exit(dir, &config(dir, more));
        assert!(
            text.contains(expected) && started == checked && started != Some(0),
            "{more}: {checked:?} {text}"
        );
    };
    assert_refused(&plain, &identity("id"), "holds data but no identity");
    assert_refused(&dir, &identity("other"), "expected \"two\"");
    assert_refused(&dir, &identity("missing"), "missing");
    plain.write("data/myid", "100\n");
    assert_refused(&plain, "quorate.follow=127.0.0.1:1\n", "following another ensemble would replace");
    plain.write("data/version-2/quorate-undo.1-2-begun", "");
    assert_refused(&plain, "", "undoing a restore was interrupted");
}

#[test]
fn check_flag_refuses_a_wrong_directory_beside_the_right_one() {
    let (dir, port) = (Dir::new(), free_port());
    let config = |data: &str, log: &str| {
        let [data, log] = [data, log].map(|name| dir.path(name).display().to_string());
        format!("dataDir={data}\ndataLogDir={log}\nclientPort={port}\nadmin.enableServer=false\n")
    };
    let mut server = Server::start(&dir, &config("data", "log"), &[]);
    assert_eq!(Client::connect(port).create("/a", b""), 0);
    assert!(server.stop().success());

    for wrong in [config("data", "other-log"), config("other-data", "log")] {
        dir.write("zoo.cfg", &wrong);
        assert_eq!(run_with(&dir, &["--check", "zoo.cfg"]).0, Some(22), "{wrong}");
        assert_eq!(run_until_exit(&dir, &wrong).0, Some(22), "{wrong}");
    }
}

/// Starts one of three voters. The bootstrap token with which they elect their first leader stays valid.
fn voter_with_token(dir: &Dir, shared: &Dir, id: usize, members: &str) -> Server {
    dir.write("data/myid", &format!("{id}\n"));
    let path = |name: &str| shared.path(name).display().to_string();
    let config = format!(
        "dataDir={}\ntickTime=1000\ninitLimit=20\nsyncLimit=15\nadmin.enableServer=false\n\
         quorate.ensembleIdFile={}\nquorate.bootstrapTokenFile={}\n{members}",
        dir.data(),
        path("id"),
        path("token")
    );
    let lost_disks = ["the ensemble has data and this disk is empty", "too few complete disks"];
    let copied_disk = "stored membership set aside";
    Server::spawn(dir, &config, &["is not reached", lost_disks[0], lost_disks[1], copied_disk])
}

#[test]
fn two_lost_disks_sync_from_the_third_despite_a_valid_bootstrap_token() {
    let (shared, dirs) = (Dir::new(), [Dir::new(), Dir::new(), Dir::new()]);
    shared.write("id", "blue\n");
    shared.write("token", "secret 1,2,3\n");

    let peers = [1, 2, 3].map(Peer::new);
    let members = server_lines(&peers);
    let start = |index: usize| voter_with_token(&dirs[index], &shared, index + 1, &members);

    let mut servers = [0, 1, 2].map(start);
    servers.iter_mut().for_each(Server::wait_until_serving);
    assert_eq!(Client::connect(peers[0].client).create("/a", b""), 0);
    servers.iter_mut().for_each(Server::kill);

    for dir in &dirs[..2] {
        dir.remove("data");
        std::fs::create_dir(dir.path("data")).unwrap();
    }

    // The two empty disks would be a quorum without `/a`.
    let has_data = |index: usize| Client::connect(peers[index].client).data("/a") == Ok(Vec::new());
    let mut servers = [0, 1, 2].map(start);
    servers.iter_mut().for_each(Server::wait_until_serving);
    assert!((0..3).all(has_data));
    servers.iter_mut().for_each(Server::kill);

    // From now on these disks count as complete.
    let mut servers = [0, 1].map(start);
    servers.iter_mut().for_each(Server::wait_until_serving);
    assert!((0..2).all(has_data));
    servers.iter_mut().for_each(Server::kill);
}

#[test]
fn copied_disks_form_a_separate_ensemble_at_new_addresses() {
    let (shared, dirs) = (Dir::new(), [Dir::new(), Dir::new(), Dir::new()]);
    shared.write("id", "blue\n");
    shared.write("token", "secret 1,2,3\n");

    let start = |members: &str| {
        let members = format!("reconfigEnabled=true\n{members}");
        let mut servers = [0, 1, 2].map(|at| voter_with_token(&dirs[at], &shared, at + 1, &members));
        servers.iter_mut().for_each(Server::wait_until_serving);
        servers
    };

    let peers = [1, 2, 3].map(Peer::new);
    let members = server_lines(&peers);
    let mut originals = start(&members);
    assert_eq!(Client::connect(peers[0].client).create("/a", b""), 0);
    originals.iter_mut().for_each(Server::kill);

    // As after a reconfig of the original ensemble: its disks contain the membership, too.
    for dir in &dirs {
        dir.write("data/quorate.dynamic.100000001", &members);
    }

    shared.write("id", "green\nblue\n");
    shared.write("token", "");
    let peers = [1, 2, 3].map(Peer::new);
    let members = server_lines(&peers);
    let mut copies = start(&format!("{members}version=1ffffffff\n"));
    assert!((0..3).all(|at| Client::connect(peers[at].client).data("/a") == Ok(Vec::new())));
    for dir in &dirs {
        let identity = std::fs::read_to_string(dir.path("data/quorate-identity")).unwrap();
        assert!(identity.starts_with("ensembleId=green\n"), "{identity}");
    }
    copies.iter_mut().for_each(Server::kill);
}
