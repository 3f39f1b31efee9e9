//! What a secured ensemble needs of its servers: a closed root, a health check with TLS, private directories, and ways
//! to remove a client.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;

use crate::testkit::client::{Client, query, try_query};
use crate::testkit::ensemble::{Ensemble, Security, authenticate};
use crate::testkit::files::{EnsembleFiles, Peer};
use crate::testkit::keys::{TestCertificates, within};
use crate::testkit::process::{Dir, ProgramOutput, Server, free_port, program, server_command};

const NO_NODE: i32 = -101;
const NO_AUTH: i32 = -102;
const LONG_SESSIONS: &str = "minSessionTimeout=600000\nmaxSessionTimeout=600000\n";

/// Returns the settings of a standalone server whose sessions outlast every test.
fn standalone(dir: &Dir, port: u16) -> String {
    format!(
        "dataDir={}\nclientPort={port}\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\n{LONG_SESSIONS}",
        dir.data()
    )
}

fn super_user(dir: &Dir) -> String {
    dir.write("super", "secret\n");
    format!("quorate.superPasswordFile={}\n", dir.path("super").display())
}

fn login(port: u16, credential: &str) -> Client {
    let mut client = Client::connect(port);
    assert_eq!(client.authenticate("digest", credential).unwrap(), 0);
    client
}

#[test]
fn close_root_precedes_the_first_write_of_an_ensemble() {
    let dir = Dir::new();
    let ensemble = Ensemble::start(3, Security::Open, &(super_user(&dir) + "quorate.closeRoot=true\n"), &[]);
    for member in &ensemble.members {
        let mut stranger = Client::connect(member.port);
        assert_eq!(stranger.data("/"), Err(NO_AUTH));
        assert_eq!([stranger.create("/a", b""), stranger.restrict("/", "world", "anyone")], [NO_AUTH; 2]);
    }
    assert_eq!(login(ensemble.members[0].port, "super:secret").create("/app", b""), 0);
    assert_eq!(ensemble.connect(1).create("/app/a", b""), 0);
}

#[test]
fn close_root_changes_only_a_new_tree() {
    for (first, second, expected) in [(true, false, NO_AUTH), (false, true, 0)] {
        let (dir, port) = (Dir::new(), free_port());
        for closes in [first, second] {
            let config =
                format!("{}{}quorate.closeRoot={closes}\n", standalone(&dir, port), super_user(&dir));
            let mut server = Server::start(&dir, &config, &[]);
            let mut client = Client::connect(port);
            assert_eq!(client.data("/").err().unwrap_or(0), expected);
            client.close();
            assert!(server.stop().success());
        }
    }
}

#[test]
fn health_check_passes_with_tls_on_every_port() {
    let (dir, other, port, admin) = (Dir::new(), Dir::new(), free_port(), free_port());
    let (clients, members) = (TestCertificates::new(&dir), TestCertificates::new(&other));
    let config = format!(
        "dataDir={}\nsecureClientPort={port}\nsecureClientPortAddress=127.0.0.1\nadmin.serverPort={admin}\n\
         admin.serverAddress=127.0.0.1\nadmin.forceHttps=true\n{}",
        dir.data(),
        clients.lines("ssl", "server")
    );
    let member =
        format!("ssl.quorum.keyStore.location={}\n", members.issue_for("zk1", &["zk1"], within(86_400)));
    let probe = || ProgramOutput::new(server_command(&dir).arg("--status").output().unwrap());

    for (more, expected) in [
        ("", "serving\n"),
        ("quorate.adminTls=client\nadmin.needClientAuth=true\n", "serving\n"),
        ("admin.enableServer=false\n", "Mode: standalone\n"),
    ] {
        let mut server = Server::start(&dir, &format!("{config}{member}{more}"), &[]);
        assert_eq!(probe().expect_success(), expected);
        assert!(server.stop().success());
        assert!(probe().expect_failure(1).contains("not serving"));
    }
}

#[test]
fn admin_port_logs_its_connection_limit() {
    let (dir, admin) = (Dir::new(), free_port());
    let config = format!(
        "dataDir={}\nclientPort={}\nadmin.serverPort={admin}\nadmin.serverAddress=127.0.0.1\n",
        dir.data(),
        free_port()
    );
    let mut server = Server::start(&dir, &config, &[]);
    let _idle = Vec::from_iter((0..=64).map(|_| TcpStream::connect(("127.0.0.1", admin)).unwrap()));
    server.wait_for("too many connections on the admin port");
}

#[test]
fn admin_tls_uses_and_reloads_the_stores_of_clients() {
    let (dir, other, admin) = (Dir::new(), Dir::new(), free_port());
    let (clients, members) = (TestCertificates::new(&dir), TestCertificates::new(&other));
    let ports = standalone(&dir, free_port()).replace("enableServer=false", &format!("serverPort={admin}"));
    let config = format!(
        "{ports}admin.serverAddress=127.0.0.1\nadmin.forceHttps=true\nadmin.needClientAuth=true\n{}{}",
        clients.lines("ssl", "server"),
        members.lines("ssl.quorum", "member")
    );
    let is_served = |keys: &TestCertificates| {
        let tunnel = keys.tunnel(admin, Some("tool"));
        try_query(tunnel.port, "GET /livez HTTP/1.0\r\n\r\n").is_ok_and(|reply| reply.contains("200 OK"))
    };
    let mut server = Server::start(&dir, &format!("{config}quorate.adminTls=client\n"), &["needs a restart"]);
    assert!(is_served(&clients));

    clients.issue("server", within(900_000));
    server.wait_for("certificate replaced");
    server.reload(&dir, &config);
    assert!(is_served(&clients), "another authority needs a restart");
    assert!(server.stop().success());

    let _server = Server::start(&dir, &config, &[]);
    assert!(is_served(&members));
}

#[test]
fn new_data_directory_is_private_unless_that_locks_out_a_pod() {
    // Only Linux passes the setgid bit on, by which Kubernetes applies `fsGroup`.
    let with_group = cfg!(target_os = "linux").then_some((true, 0o2775, 0o7));
    for (is_in_pod, volume, removed) in [(false, 0o755, 0o7), (true, 0o777, 0)].into_iter().chain(with_group)
    {
        let dir = Dir::new();
        let mode = |name: &str| fs::metadata(dir.path(name)).unwrap().permissions().mode() & 0o7777;
        fs::set_permissions(dir.data(), Permissions::from_mode(volume)).unwrap();
        fs::create_dir(dir.path("data/usual")).unwrap();

        let config = format!("{}dataLogDir={}/shared/log\n", standalone(&dir, free_port()), dir.data());
        let spawn = if is_in_pod { Server::spawn_in_pod } else { Server::spawn };
        let mut server = spawn(&dir, &config, &[]);
        server.wait_until_serving();

        assert_eq!(["data", "data/shared"].map(mode), [volume, mode("data/usual")]);
        let new = ["data/version-2", "data/shared/log", "data/shared/log/version-2"];
        assert_eq!(new.map(mode), [mode("data/usual") & !removed; 3], "{volume:o}");
    }
}

/// Returns the files and directories below `dir` to which other users have any access.
fn open_to_others(dir: &std::path::Path) -> Vec<String> {
    let mut names = Vec::new();
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.metadata().is_ok_and(|file| file.permissions().mode() & 0o007 != 0) {
            names.push(path.file_name().unwrap().display().to_string());
        }
        if path.is_dir() {
            names.extend(open_to_others(&path));
        }
    }
    names
}

#[test]
fn new_and_existing_files_are_closed_to_others_unless_that_locks_out_a_pod() {
    let (dir, port) = (Dir::new(), free_port());
    let (data, config) = (dir.path("data"), standalone(&dir, port));
    let serve = |spawn: fn(&Dir, &str, &[&str]) -> Server, path| {
        let mut server = spawn(&dir, &config, &[]);
        server.wait_until_serving();
        assert_eq!(Client::connect(port).create(path, b"secret"), 0);
        let open = open_to_others(&data);
        assert!(server.stop().success());
        BTreeSet::from_iter(open.into_iter().chain(open_to_others(&data)))
    };
    assert_eq!(serve(Server::spawn, "/first"), BTreeSet::new());

    // As ZooKeeper or 0.6.0 leave them, beside a file of the administrator.
    dir.write("data/quorate-notes", "");
    let files = ["version-2", "version-2/log.1", "quorate-sessions", "quorate-notes"];
    files
        .iter()
        .for_each(|name| fs::set_permissions(data.join(name), Permissions::from_mode(0o775)).unwrap());
    let in_pod = serve(Server::spawn_in_pod, "/second");
    assert!(
        ["version-2", "log.1", "quorate-sessions"].iter().all(|name| in_pod.contains(*name)),
        "{in_pod:?}"
    );

    assert_eq!(serve(Server::spawn, "/third"), BTreeSet::from(["quorate-notes".to_owned()]));
    assert_eq!(data.join("version-2/log.1").metadata().unwrap().permissions().mode() & 0o777, 0o770);
}

#[test]
fn removed_jaas_user_loses_its_connection() {
    let (dir, port) = (Dir::new(), free_port());
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule";
    let write = |users| dir.write("jaas", &format!("Server {{ {module} required {users}; }};"));
    write("user_alice=old user_bob=old");
    let jaas = format!("java.security.auth.login.config={}\n", dir.path("jaas").display());
    let mut server = Server::start(&dir, &(standalone(&dir, port) + &jaas), &["SASL users refused"]);
    let [mut alice, mut bob] = ["alice", "bob"].map(|user| {
        let mut client = Client::connect(port);
        assert_eq!(authenticate(&mut client, user, "old"), 0);
        client
    });

    dir.write("jaas", "");
    server.wait_for("SASL users refused");
    assert_eq!(bob.create("/b", b""), 0);

    write("user_alice=new");
    assert!(bob.is_closed());
    assert_eq!(alice.create("/a", b""), 0);
}

#[test]
fn sessions_close_ends_global_and_local_sessions_on_every_member() {
    let dir = Dir::new();
    let settings = format!(
        "tickTime=2000\ninitLimit=10\nsyncLimit=15\nlocalSessionsEnabled=true\nlocalSessionsUpgradingEnabled=true\n\
         4lw.commands.whitelist=srvr,cons\n{LONG_SESSIONS}{}",
        super_user(&dir)
    );
    let files = EnsembleFiles::new((1..=3).map(Peer::new), &settings).with_admin_ports();
    let mut servers = [0, 1, 2].map(|at| files.spawn(at, "", &["admin command refused"]));
    servers.iter_mut().for_each(Server::wait_until_serving);
    // As on another machine, only the password counts.
    files.dirs.iter().for_each(|dir| dir.remove("data/quorate-token"));
    let port = |at: usize| files.peers[at % 3].client;
    let close = |credential: &str, arguments: &[&str]| {
        dir.write("auth", credential);
        let mut command = program();
        command.args(["sessions", "close", "--server", &format!("127.0.0.1:{}", port(0))]).args(arguments);
        ProgramOutput::new(command.arg("--auth-file").arg(dir.path("auth")).output().unwrap())
    };

    let mut bystander = login(port(1), "bobby:b");
    let mut bobs = Vec::from_iter((0..20).map(|at| login(port(at), "bob:b")));
    (0..3).for_each(|at| assert_eq!(bobs[at].create_ephemeral(&format!("/{at}")), 0));
    assert_eq!(login(port(0), "super:secret").restrict("/", "digest", "owner:x"), 0);
    bobs.iter_mut().for_each(|bob| bob.sync("/"));

    let id = format!("{:#x}", bobs[1].session);
    assert!(close("bobby:b", &[&id]).expect_failure(1).contains("close_sessions"));
    let close = |arguments: &[&str]| close("super:secret", arguments);
    assert!(close(&[&id, "0x1"]).expect_failure(1).contains("there is no session 0x1"));
    assert!(close(&["--user", "sasl:bob"]).expect_success().contains("found no session"));
    assert!(close(&["--user", "digest:bob", "--dry-run"]).expect_success().contains(&id));
    let request =
        "POST /commands/close_sessions?ids=x HTTP/1.0\r\nAuthorization: digest super:secret\r\n\r\n";
    assert!(query(files.admin_ports[0], request).contains("400 Bad Request"));

    assert!(close(&[&id]).expect_success().ends_with("closed 1 of 1\n"));
    assert!(bobs[1].is_closed());
    bobs[2].sync("/");
    assert!(close(&["--user", "bob"]).expect_success().ends_with("closed 19 of 19\n"));
    for (at, bob) in bobs.iter_mut().enumerate() {
        assert!(bob.is_closed());
        assert_eq!(Client::reconnect(port(at), bob.session, &bob.password).timeout, 0);
    }
    bystander.sync("/");
    (0..3).for_each(|at| assert_eq!(bystander.data(&format!("/{at}")), Err(NO_NODE)));
}
