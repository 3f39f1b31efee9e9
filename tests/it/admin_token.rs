//! Who gets in at the admin port of a server that has no token configured.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::MetadataExt as _;
use std::process::Stdio;
use std::sync::mpsc;
use std::{fs, thread};

use crate::testkit::client::{Client, http};
use crate::testkit::process::{Dir, PROGRAM, ProgramOutput, Server, free_port, isolated};

/// The entry of `bob:pw` with all permissions.
const BOB: &str = "digest:bob:ikIaKsbtGweaHnb/jKn7OHqbunM=:cdrwa";
const AS_BOB: &str = "Authorization: digest bob:pw\r\n";

/// A standalone server that may be started more than once.
struct Site {
    dir: Dir,
    port: u16,
    admin: u16,
}

impl Site {
    fn new() -> Site {
        Site { dir: Dir::new(), port: free_port(), admin: free_port() }
    }

    fn start(&self, more: &str) -> Server {
        let Site { dir, port, admin } = self;
        let config = format!("dataDir={}\nclientPort={port}\nadmin.serverPort={admin}\n{more}", dir.data());
        Server::start(dir, &config, &["admin command refused"])
    }

    fn run(&self, line: &str) -> ProgramOutput {
        let mut command = isolated(PROGRAM);
        command.args(line.split(' ')).current_dir(self.dir.path("")).stdin(Stdio::null());
        ProgramOutput::new(command.output().unwrap())
    }

    fn token(&self) -> String {
        fs::read_to_string(self.dir.path("data/quorate-token")).unwrap().trim().to_owned()
    }

    fn status(&self, request: &str, headers: &str) -> u16 {
        http(self.admin, request, headers).0
    }
}

fn bearer(token: &str) -> String {
    format!("Authorization: Bearer {token}\r\n")
}

#[test]
fn local_caller_needs_the_token_that_only_the_servers_user_can_read() {
    let site = Site::new();
    let mut server = site.start("");
    let mut owner = Client::connect(site.port);
    assert_eq!(owner.create_ephemeral("/lock"), 0);
    assert_eq!(site.dir.path("data/quorate-token").metadata().unwrap().mode() & 0o777, 0o600);

    let reads = [
        "snapshot?streaming=false",
        "history?path=/lock",
        "connections",
        "sessions",
        "dump",
        "watches",
        "stat_reset",
    ];
    let reads = reads.map(|command| format!("GET /commands/{command}"));
    let changes =
        ["commands/restore", "commands/close_sessions", "commands/promote", "v1/config", "v1/transfer"];
    for request in reads.iter().chain(&changes.map(|route| format!("POST /{route}"))) {
        for headers in ["", "Authorization: ip\r\n"] {
            let (status, reply) = http(site.admin, request, headers);
            assert!([401, 403].contains(&status), "{request}: {status} {reply}");
            assert!(reply.contains("dataDir/quorate-token") && reply.contains("sudo"), "{request}: {reply}");
        }
    }

    // Both steps of the refusal lead in.
    let token = site.token();
    reads.iter().for_each(|request| assert_eq!(site.status(request, &bearer(&token)), 200, "{request}"));
    for host in ["127.0.0.1", "localhost"] {
        let sessions = site.run(&format!("sessions --admin {host}:{}", site.admin)).expect_success();
        assert!(sessions.contains(&format!("{:x}", owner.session)), "{sessions}");
    }

    // A copy of the volume has no valid token.
    assert!(server.stop().success());
    let mut server = site.start("");
    assert_eq!([&token, &site.token()].map(|token| site.status(&reads[0], &bearer(token))), [401, 200]);
    assert!(server.stop().success());
}

/// Passes requests without a body on to the port `to`. Returns its own port, and the heads of the requests.
fn relay(to: u16) -> (u16, mpsc::Receiver<String>) {
    let (listener, (sender, heads)) = (TcpListener::bind("127.0.0.1:0").unwrap(), mpsc::channel());
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let lines = BufReader::new(&client).lines().map_while(Result::ok);
            let head = String::from_iter(lines.take_while(|line| !line.is_empty()).map(|line| line + "\r\n"));
            let mut server = TcpStream::connect(("127.0.0.1", to)).unwrap();
            server.write_all(format!("{head}\r\n").as_bytes()).unwrap();
            sender.send(head).unwrap();
            drop(io::copy(&mut server, &mut client));
        }
    });
    (port, heads)
}

#[test]
fn other_listener_gets_neither_the_token_nor_a_proof_that_it_can_pass_on() {
    let site = Site::new();
    let mut server = site.start("");
    let (port, heads) = relay(site.admin);

    let save = format!("snapshot save copy --admin 127.0.0.1:{port}");
    let refusal = site.run(&save).expect_failure(1);
    assert!(refusal.contains("use --auth-file"), "{refusal}");
    let seen = String::from_iter(heads.try_iter());
    assert!(seen.contains("authorization: Proof ") && !seen.contains(&site.token()), "{seen}");

    // Through a port that is forwarded on purpose, the user names the token.
    site.run(&format!("{save} --auth-file data/quorate-token")).expect_success();
    assert!(server.stop().success());
}

#[test]
fn user_in_the_acl_of_the_root_counts_only_for_a_command_that_is_enabled_explicitly() {
    let site = Site::new();
    let mut server = site.start("");
    site.run(&format!("shell --server 127.0.0.1:{} setAcl / world:anyone:r,{BOB}", site.port))
        .expect_success();
    let requests = ["GET /commands/snapshot?streaming=false", "POST /commands/restore"];
    let lines = ["admin.snapshot.enabled=true", "admin.restore.enabled=true"];
    for (request, line) in requests.into_iter().zip(lines) {
        let (status, reply) = http(site.admin, request, AS_BOB);
        assert!(status == 403 && reply.contains(line), "{reply}");
    }
    assert!(server.stop().success());

    // The check names the lines for the data of a server that has written no token.
    let check_names_lines = |more: &str| {
        let output = site.run(&format!("server --check zoo.cfg{more}")).expect_success();
        lines.iter().all(|line| output.contains(line))
    };
    assert!(!check_names_lines(""));
    site.dir.remove("data/quorate-token");
    assert!(check_names_lines("") && !check_names_lines(" admin.snapshot.enabled=true"));

    // A restore without a body fails only after its credential is accepted.
    let tenants =
        "quorate.tenants=true\nDigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU=";
    let with_tenants = format!("{}\n{tenants}", lines.join("\n"));
    for (more, expected) in [(lines[0], [200, 403]), (lines[1], [403, 500]), (&with_tenants, [403, 403])] {
        let mut server = site.start(&format!("{more}\n"));
        assert_eq!(requests.map(|request| site.status(request, AS_BOB)), expected, "{more}");
        for other in
            ["GET /commands/history?path=/", "GET /commands/sessions", "POST /commands/close_sessions"]
        {
            assert_eq!(site.status(other, AS_BOB), 403, "{more}: {other}");
        }
        assert!(server.stop().success());
    }
}
