//! `quorate snapshot save` and `restore`: backups of running servers, and their restoration.
//!
//! Invariants:
//! * the printed steps are executed word for word.
//!
//! See also: the files of a restore, and power failures during one (`storage::restore`).

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, Stdio};

use quorate::security::backup_token;

use crate::server::client::{Client, ask};
use crate::server::http;
use crate::server::process::{Dir, Said, Server, free_port, run_to_end};

/// The digest of `super:test`.
const SUPER: &str = "super:D/InIHSb7yEEbrWz8b9l71RjZJU=";

/// A server that may be started more than once.
struct Place {
    dir: Dir,
    port: u16,
    admin: u16,
    config: String,
}

impl Place {
    /// Creates the directory and the configuration, to which `more` must add the client port.
    fn new(port: u16, more: &str) -> Place {
        let (dir, admin) = (Dir::new(), free_port());
        let config = format!(
            "dataDir={}\ntickTime=2000\ninitLimit=10\nsyncLimit=15\nadmin.serverAddress=127.0.0.1\n\
             admin.serverPort={admin}\nadmin.rateLimiterIntervalInMS=0\n{more}",
            dir.data()
        );
        Place { dir, port, admin, config }
    }

    fn alone(more: &str) -> Place {
        let port = free_port();
        Place::new(port, &format!("clientPort={port}\nclientPortAddress=127.0.0.1\n{more}"))
    }

    fn spawn(&self) -> Server {
        Server::spawn(&self.dir, &self.config, &[])
    }

    /// Runs the program in `dir`.
    fn run(&self, line: &str) -> Said {
        let words: Vec<&str> = line.split(' ').collect();
        Said::of(command(&words).current_dir(self.dir.path("")).stdin(Stdio::null()).output().unwrap())
    }
}

fn command(words: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.args(words);
    command
}

/// Returns whether a server accepts a client that has seen `last_zxid`.
fn admits(port: u16, last_zxid: i64) -> bool {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    let mut request = [&45_i32.to_be_bytes()[..], &0_i32.to_be_bytes(), &last_zxid.to_be_bytes()].concat();
    request.extend(
        [&10_000_i32.to_be_bytes()[..], &0_i64.to_be_bytes(), &16_i32.to_be_bytes(), &[0; 17]].concat(),
    );
    stream.write_all(&request).unwrap();
    stream.read_exact(&mut [0; 4]).is_ok()
}

/// Returns the last txn that a server has applied.
fn zxid(port: u16) -> i64 {
    let said = ask(port, "srvr");
    let zxid = said.lines().find_map(|line| line.strip_prefix("Zxid: 0x")).unwrap();
    i64::from_str_radix(zxid, 16).unwrap()
}

#[test]
fn standalone_server_is_restored_from_any_backup_format() {
    let place = Place::alone("4lw.commands.whitelist=srvr\nsnapshot.compression.method=snappy\n");
    let mut server = place.spawn();
    server.wait_until_it_serves();
    let admin = format!("127.0.0.1:{}", place.admin);
    let mut client = Client::connect(place.port);
    assert_eq!(client.create("/kept", b"old"), 0);

    for name in ["copy", "copy.gz", "copy.snappy"] {
        let told = place.run(&format!("snapshot save {name} --admin {admin}")).done();
        assert!(told.starts_with(&format!("{name} holds 5 nodes with ")), "{told}");
        assert!(place.run(&format!("snapshot check {name}")).done().contains("valid, 5 nodes"));
    }

    let save = format!("snapshot save copy --admin {admin}");
    assert_eq!(place.run(&save).refused(1), "quorate: copy already exists; use --force to replace it\n");
    let mut names = place.dir.names("");
    names.sort();
    assert_eq!(names, ["copy", "copy.gz", "copy.snappy", "data", "zoo.cfg"], "nothing else is left");

    for name in ["copy", "copy.gz", "copy.snappy"] {
        let mut client = Client::connect(place.port);
        assert_eq!((client.set("/kept", b"new"), client.create("/later", b"")), (0, 0));
        let seen = zxid(place.port);
        let told = place.run(&format!("snapshot restore {name} --admin {admin}")).done();
        assert!(told.contains("holds 5 nodes") && told.ends_with("its clients reconnect\n"), "{told}");
        let mut client = Client::connect(place.port);
        assert_eq!((client.data("/kept"), client.data("/later")), (Ok(b"old".to_vec()), Err(-101)));
        assert!(admits(place.port, seen));
    }

    assert!(!admits(place.port, 1 << 40));
    server.wait_for("newer zxid than this server");
    assert!(server.has_logged("seen=0x10000000000 last=0x"), "the log line has both zxids");

    // The admin port also accepts the compressed file.
    let sent = std::fs::read(place.dir.path("copy.gz")).unwrap();
    let mut request = format!(
        "POST /commands/restore HTTP/1.0\r\nAuthorization: ip\r\nContent-Length: {}\r\n\r\n",
        sent.len()
    )
    .into_bytes();
    request.extend(sent);
    assert!(ask(place.admin, request).contains("\"error\": null"));

    assert_eq!(place.run(&format!("{save} --force")).status, 0);
    assert!(server.stop().success());
}

#[test]
fn backup_requires_all_permissions() {
    let place = Place::alone(&format!("DigestAuthenticationProvider.superDigest={SUPER}\n"));
    let mut server = place.spawn();
    server.wait_until_it_serves();
    let (admin, client) = (place.admin, place.port);
    let shell = format!("shell --server 127.0.0.1:{client} setAcl / world:anyone:r");
    place.run(&shell).done();

    let save = format!("snapshot save copy --admin 127.0.0.1:{admin}");
    let why = place.run(&save).refused(1);
    assert!(why.contains("use --auth-file with a file that contains digest USER:PASSWORD"), "{why}");

    // A wrong password is refused, and the right one is accepted.
    place.dir.write("wrong", "digest super:wrong\n");
    place.dir.write("super", "digest super:test\n");
    place.run(&format!("{save} --auth-file wrong")).refused(1);
    place.run(&format!("{save} --auth-file super")).done();

    // On a terminal the command prompts for the credential, without echo.
    let pty = nix::pty::openpty(None, None).unwrap();
    let mut terminal = std::fs::File::from(pty.master);
    let words: Vec<&str> = "snapshot save asked --admin".split(' ').collect();
    let mut child = command(&words);
    child.arg(format!("127.0.0.1:{admin}")).current_dir(place.dir.path(""));
    child.stdin(pty.slave.try_clone().unwrap()).stderr(pty.slave).stdout(Stdio::piped());
    let running = child.spawn().unwrap();
    drop(child);
    let mut shown = Vec::new();
    while !shown.ends_with(b"on /: ") {
        let mut byte = [0];
        terminal.read_exact(&mut byte).unwrap();
        shown.extend(byte);
    }
    terminal.write_all(b"super:test\n").unwrap();
    Said::of(running.wait_with_output().unwrap()).done();

    // Reading fails once the other end of the terminal is closed.
    let _ = terminal.read_to_end(&mut shown);
    let shown = String::from_utf8(shown).unwrap();
    assert!(!shown.contains("test"), "{shown}");

    let why = place.run(&format!("snapshot save other --admin 127.0.0.1:{}", free_port())).refused(1);
    assert!(why.contains("connect"), "{why}");
    assert!(!place.dir.names("").iter().any(|name| name.contains("other")));

    place.dir.write("broken", "ZKSN");
    let why = place.run(&format!("snapshot restore broken --admin 127.0.0.1:{admin}")).refused(22);
    assert!(why.contains("broken is damaged at offset"), "{why}");
    server.kill();
}

#[test]
fn admin_port_in_a_pod_does_not_bypass_client_port_authentication() {
    let mut place = Place::alone(&format!("DigestAuthenticationProvider.superDigest={SUPER}\n"));
    place.dir.write("token", "sesame\n");
    place.config += &format!("quorate.adminTokenFile={}\n", place.dir.path("token").display());
    let mut server = Server::spawn_in_pod(&place.dir, &place.config, &["admin command refused"]);
    server.wait_until_it_serves();

    let save = |file: &str, line: &str| {
        place.dir.write("credential", line);
        place.run(&format!("snapshot save {file} --admin 127.0.0.1:{} --auth-file credential", place.admin))
    };

    let anonymous = place.run(&format!("snapshot save copy --admin 127.0.0.1:{}", place.admin)).refused(1);
    assert!(anonymous.contains("use --auth-file"), "world:anyone has all permissions on /: {anonymous}");
    for line in ["ip 127.0.0.1", "digest bob:pw", "Bearer wrong"] {
        save("copy", line).refused(1);
    }

    save("by-token", "Bearer sesame").done();
    save("by-super", "digest super:test").done();

    // A credential counts once an ACL entry on the root names it.
    let bob = "digest:bob:ikIaKsbtGweaHnb/jKn7OHqbunM=:cdrwa";
    place.run(&format!("shell --server 127.0.0.1:{} setAcl / world:anyone:cdrwa,{bob}", place.port)).done();
    save("by-user", "digest bob:pw").done();

    let status = |request: &str, headers: &str| http(place.admin, request, headers).0;
    let (code, why) = http(place.admin, "POST /commands/shed_connections", "Authorization: ip\r\n");
    assert!(code == 403 && why.contains("--auth-file"), "{why}");
    for name in ["connections", "dump", "watches", "watches_by_path", "stat_reset"] {
        let request = format!("GET /commands/{name}");
        assert_eq!((status(&request, ""), status(&request, "Authorization: Bearer sesame\r\n")), (401, 200));
    }
    for path in ["/commands/monitor", "/commands/stats", "/commands/configuration", "/v1/member", "/readyz"] {
        assert_eq!(status(&format!("GET {path}"), ""), 200, "{path}");
    }

    assert!(server.stop().success());
}

/// Starts three members that may be restarted.
fn members() -> Vec<Place> {
    let ports: [[u16; 3]; 3] = std::array::from_fn(|_| std::array::from_fn(|_| free_port()));
    let line = |(id, [client, quorum, election]): (usize, &[u16; 3])| {
        format!("server.{id}=127.0.0.1:{quorum}:{election};127.0.0.1:{client}\n")
    };
    let lines: String = (1..).zip(&ports).map(line).collect();
    let place = |(id, [client, ..]): (usize, &[u16; 3])| {
        let place = Place::new(*client, &format!("4lw.commands.whitelist=srvr\n{lines}"));
        place.dir.write("data/myid", &format!("{id}\n"));
        place
    };
    (1..).zip(&ports).map(place).collect()
}

fn start<'a>(places: impl IntoIterator<Item = &'a Place>) -> Vec<Server> {
    let mut servers: Vec<Server> = places.into_iter().map(Place::spawn).collect();
    servers.iter_mut().for_each(Server::wait_until_it_serves);
    servers
}

#[test]
fn printed_restore_steps_restore_an_ensemble() {
    let places = members();
    let mut servers = start(&places);
    let mut client = Client::connect(places[0].port);
    assert_eq!((client.create("/kept", b"old"), client.create("/kept/child", b"x")), (0, 0));

    let file = places[0].dir.path("copy").display().to_string();
    places[0].run(&format!("snapshot save {file} --admin 127.0.0.1:{}", places[0].admin)).done();
    assert_eq!((client.set("/kept", b"new"), client.create("/later", b"")), (0, 0));
    let seen = zxid(places[0].port);

    // For an ensemble the command changes nothing, and prints the steps.
    let admins: Vec<String> = places.iter().map(|place| format!("127.0.0.1:{}", place.admin)).collect();
    let steps = places[0].run(&format!("snapshot restore {file} --admin {}", admins.join(",")));
    assert_eq!(steps.status, 2, "{}", steps.err);
    let restores =
        steps.out.lines().filter_map(|line| line.trim().strip_prefix("quorate ")?.split_once("  # "));
    let restores: Vec<&str> = restores.map(|(command, _)| command).collect();
    assert_eq!(restores.len(), 3, "{}", steps.out);
    assert!(
        restores[2].ends_with(&format!(" --epoch 1000 --data-dir {}", places[2].dir.data())),
        "{}",
        steps.out
    );

    places[0].run(restores[0]).refused(21); // the member is running

    servers.iter_mut().for_each(Server::kill);
    for restore in &restores {
        let told = places[0].run(restore).done();
        assert!(told.contains("/version-2/snapshot.3e8") && told.contains("\nkept: "), "{told}");
    }

    let mut servers = start(&places);
    for place in &places {
        assert!(admits(place.port, seen), "a client that has seen {seen:#x}");
        let mut client = Client::connect(place.port);
        client.sync("/");
        assert_eq!((client.data("/kept"), client.data("/kept/child")), (Ok(b"old".into()), Ok(b"x".into())));
        assert_eq!(client.data("/later"), Err(-101));
    }

    // The restored tree differs from the backup only by what a start adds.
    let again = places[1].dir.path("again").display().to_string();
    places[1].run(&format!("snapshot save {again} --admin 127.0.0.1:{}", places[1].admin)).done();
    let differs = places[0].run(&format!("snapshot diff {file} {again}")).out;
    let is_of_start =
        |line: &str| line.starts_with("! /zookeeper/config: mtime") || line.starts_with("+ session ");
    assert!(differs.lines().all(is_of_start), "{differs}");

    // A member that missed the restore does not bring its old tree back, even if only it and one restored
    // member run.
    assert_eq!(Client::connect(places[1].port).create("/later", b""), 0);
    servers.iter_mut().for_each(Server::kill);
    for place in &places[..2] {
        place.run(&format!("snapshot restore {file} --config zoo.cfg --epoch 2000")).done();
    }
    let _servers = start(&places[1..]);
    for place in &places[1..] {
        let mut client = Client::connect(place.port);
        client.sync("/");
        assert_eq!((client.data("/kept"), client.data("/later")), (Ok(b"old".into()), Err(-101)));
    }
}

#[test]
fn misplaced_snapshot_is_reported() {
    let place = Place::alone("");
    place.dir.write("data/snapshot.5", "");
    let mut server = Server::start(&place.dir, &place.config, &["misplaced snapshot"]);
    assert!(server.has_logged("data/snapshot.5: misplaced snapshot: servers read snapshots only from "));
    assert!(server.stop().success());
    let said = place.run("log check --config zoo.cfg");
    assert!(said.err.contains("data/snapshot.5: misplaced snapshot"), "{}", said.err);
    said.done();
}

#[test]
fn backups_in_a_directory_get_unique_names_and_the_newest_is_restored() {
    let place = Place::alone("");
    let mut server = place.spawn();
    server.wait_until_it_serves();
    let admin = format!("--admin 127.0.0.1:{}", place.admin);
    let mut client = Client::connect(place.port);
    std::fs::create_dir(place.dir.path("kept")).unwrap();

    for path in ["/a", "/b", "/c"] {
        assert_eq!(client.create(path, b""), 0);
        assert!(place.run(&format!("snapshot save kept {admin}")).done().starts_with("kept/quorate-2"));
    }

    assert_eq!(place.run("snapshot list kept").done().lines().count(), 4, "a header, and a line for each");
    assert_eq!(place.run("snapshot prune kept --keep 1").done().matches("deleted kept/quorate-").count(), 2);
    let names = place.dir.names("kept");
    assert_eq!(names.len(), 1, "{names:?}");

    assert_eq!(client.create("/d", b""), 0);
    place.run(&format!("snapshot restore kept {admin}")).done();
    let mut client = Client::connect(place.port);
    assert_eq!((client.data("/c"), client.data("/d")), (Ok(Vec::new()), Err(-101)));

    // A copy that is no snapshot is never the reason to delete the others.
    std::fs::write(place.dir.path("kept/quorate-20990101T000000Z-0x1.gz"), "cut").unwrap();
    assert_eq!(place.run("snapshot prune kept --keep 1").done(), "");
    assert_eq!(place.dir.names("kept").len(), 2);

    assert!(server.stop().success());
}

#[test]
fn backup_token_permits_repeated_backups_and_nothing_else() {
    let mut place = Place::alone("");
    let token = backup_token("sesame");
    place.dir.write("token", "sesame\n");
    place.dir.write("backup", &format!("{token}\n"));
    let file = format!("quorate.adminTokenFile={}\n", place.dir.path("token").display());
    place.config = place.config.replace("admin.rateLimiterIntervalInMS=0\n", &file);
    let mut server = Server::spawn_in_pod(&place.dir, &place.config, &["admin command refused"]);
    server.wait_until_it_serves();

    let mut client = Client::connect(place.port);

    // Nothing listens on the first port.
    let admin = format!("127.0.0.1:{},127.0.0.1:{}", free_port(), place.admin);
    for path in ["/a", "/b", "/c"] {
        assert_eq!(client.create(path, b""), 0);
        place.run(&format!("snapshot save kept/ --keep 2 --auth-file backup --admin {admin}")).done();
    }
    assert_eq!(place.dir.names("kept").len(), 2);

    let header = format!("Authorization: Bearer {token}\r\n");
    for request in
        ["GET /commands/connections", "POST /commands/restore", "POST /v1/drain", "POST /v1/config"]
    {
        assert_eq!(http(place.admin, request, &header).0, 401, "{request}");
    }

    assert!(server.stop().success());
}

#[test]
fn backup_seeds_a_new_ensemble_but_not_a_lost_disk() {
    let [client, quorum, election]: [u16; 3] = std::array::from_fn(|_| free_port());
    let place = Place::new(
        client,
        &format!(
            "standaloneEnabled=false\nserver.1=127.0.0.1:{quorum}:{election};127.0.0.1:{client}\n\
             4lw.commands.whitelist=*\n"
        ),
    );

    for (name, text) in [("data/myid", "1\n"), ("id", "blue\n"), ("token", "secret 1\n")] {
        place.dir.write(name, text);
    }
    let path = |name: &str| place.dir.path(name).display().to_string();
    let config = format!(
        "{}quorate.ensembleIdFile={}\nquorate.bootstrapTokenFile={}\nquorate.restore={}\n",
        place.config,
        path("id"),
        path("token"),
        path("backup")
    );

    let (status, output) = run_to_end(&place.dir, &config);
    assert_eq!(status, Some(1), "{output}");
    assert!(output.contains(&format!("cannot restore {}: ", path("backup"))), "{output}");

    // The snapshot is one of Apache ZooKeeper.
    let sample =
        concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/zookeeper-3.9.5/standalone/version-2/snapshot.95");
    std::fs::copy(sample, path("backup")).unwrap();

    let mut server = Server::start(&place.dir, &config, &["too few complete disks"]);
    let mut first = Client::connect(client);
    assert!(first.data("/a").is_ok(), "the new ensemble lacks the data of the backup");
    assert!(ask(client, "srvr").contains("Zxid: 0x3e"), "the epoch is below 1,000");
    assert_eq!(first.create("/later", b""), 0);
    assert!(server.stop().success());

    // With its data lost, the server waits for the others. The backup lacks what they have acknowledged since.
    place.dir.remove("data/version-2");
    let mut server = Server::spawn(&place.dir, &config, &[]);
    server.wait_for("may_vote=false");
    server.kill();
}

#[test]
fn restore_keeps_the_digest_and_closes_sessions_only_on_request() {
    let place = Place::alone("");
    let mut server = Server::start(&place.dir, &place.config, &[]);
    let mut client = Client::connect(place.port);
    assert_eq!((client.create("/kept", b"1"), client.create_ephemeral("/mine")), (0, 0));
    assert!(server.stop().success());

    place.run("snapshot save tree --data-dir data").done();
    let digest = |file: &str| {
        let checked = place.run(&format!("snapshot check --json {file}")).done();
        serde_json::from_str::<serde_json::Value>(&checked).unwrap()["digest"]["digest"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let restore = |flags: &str| {
        let restored = place.run(&format!("snapshot restore tree --data-dir data{flags}")).done();
        restored.split(' ').next().unwrap().to_owned()
    };

    assert_eq!(digest(&restore("")), digest("tree"));

    let refusal = place.run("snapshot restore tree --end-sessions").refused(1);
    assert!(refusal.contains("a stopped server"), "{refusal}");
    let ended = restore(" --end-sessions");
    assert!(place.run(&format!("snapshot check {ended}")).done().contains("the digest matches"));

    let _server = Server::start(&place.dir, &place.config, &[]);
    assert_eq!(
        Client::reconnect(place.port, client.session, &client.password).session,
        0,
        "the session continues"
    );
    let mut new = Client::connect(place.port);
    assert_eq!((new.data("/kept"), new.data("/mine")), (Ok(b"1".to_vec()), Err(-101)));
}

#[test]
fn restore_finds_the_data_on_a_stopped_servers_volume() {
    let dir = Dir::new();
    let sample = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/zookeeper-3.9.5");
    let copy = |member: &str, place: &str| {
        std::fs::create_dir_all(dir.path(place)).unwrap();
        for entry in std::fs::read_dir(sample.join(member).join("version-2")).unwrap() {
            let entry = entry.unwrap();
            std::fs::copy(entry.path(), dir.path(place).join(entry.file_name())).unwrap();
        }
    };

    let run = |line: &str| {
        Said::of(command(&line.split(' ').collect::<Vec<_>>()).current_dir(dir.path("")).output().unwrap())
    };

    copy("standalone", "volume/zookeeper/data/version-2");
    let files = dir.names("volume/zookeeper/data");
    run("snapshot save tree.gz --data-dir volume").done();

    std::fs::create_dir(dir.path("new")).unwrap();
    let restored = run("snapshot restore volume --data-dir new --min-epoch 31000000").done();
    assert!(restored.starts_with("found the data of a server in volume/zookeeper/data\n"), "{restored}");
    assert!(restored.contains("--epoch 31000000"), "{restored}");
    assert_eq!(dir.names("volume/zookeeper/data"), files);

    let start = run("log check --data-dir volume/zookeeper/data").done();
    let nodes = start.split(", ").find(|part| part.ends_with(" nodes")).unwrap();
    assert!(run("snapshot check tree.gz").done().contains(nodes), "{start}");

    // A volume with the data of two servers is ambiguous.
    copy("member", "volume/other/version-2");
    let several = run("snapshot save more.gz --data-dir volume").refused(1);
    assert!(several.contains("volume/other, volume/zookeeper/data"), "{several}");

    for log in dir.names("volume/other/version-2").iter().filter(|name| name.starts_with("log.")) {
        std::fs::remove_file(dir.path("volume/other/version-2").join(log)).unwrap();
    }
    assert!(run("snapshot restore volume/other --data-dir new").refused(1).contains("snapshots but no log"));

    assert!(
        run("snapshot save more.gz --data-dir /dev")
            .refused(1)
            .contains("no version-2 with a snapshot below /dev")
    );
}
