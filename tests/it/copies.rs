//! `quorate snapshot save` and `restore`: backups of running servers, and their restoration.
//!
//! Invariants:
//! * the printed steps are executed word for word.
//!
//! See also: the files of a restore, and power failures during one (`storage::restore`).

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, Stdio};

use quorate_security::backup_token;

use crate::testkit::client::{Client, http, query, token_header};
use crate::testkit::files::{Peer, server_lines};
use crate::testkit::process::{Dir, PROGRAM, ProgramOutput, Server, free_port, isolated, run_until_exit};

/// The digest of `super:test`.
const SUPER: &str = "super:D/InIHSb7yEEbrWz8b9l71RjZJU=";

/// A server that may be started more than once.
struct ServerFiles {
    dir: Dir,
    port: u16,
    admin: u16,
    config: String,
}

impl ServerFiles {
    /// Creates the directory and the configuration, to which `more` must add the client port.
    fn new(port: u16, more: &str) -> ServerFiles {
        let (dir, admin) = (Dir::new(), free_port());
        let config = format!(
            "dataDir={}\ntickTime=2000\ninitLimit=10\nsyncLimit=15\nadmin.serverAddress=127.0.0.1\n\
             admin.serverPort={admin}\nadmin.rateLimiterIntervalInMS=0\n{more}",
            dir.data()
        );
        ServerFiles { dir, port, admin, config }
    }

    fn alone(more: &str) -> ServerFiles {
        let port = free_port();
        ServerFiles::new(port, &format!("clientPort={port}\nclientPortAddress=127.0.0.1\n{more}"))
    }

    fn spawn(&self) -> Server {
        Server::spawn(&self.dir, &self.config, &["set aside"])
    }

    /// Runs the program in `dir`.
    fn run(&self, line: &str) -> ProgramOutput {
        let words: Vec<&str> = line.split(' ').collect();
        ProgramOutput::new(
            command(&words).current_dir(self.dir.path("")).stdin(Stdio::null()).output().unwrap(),
        )
    }
}

fn command(words: &[&str]) -> Command {
    let mut command = isolated(PROGRAM);
    command.args(words);
    command
}

/// Returns whether a server accepts a client that has seen `last_zxid`.
fn accepts_client(port: u16, last_zxid: i64) -> bool {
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
    let output = query(port, "srvr");
    let zxid = output.lines().find_map(|line| line.strip_prefix("Zxid: 0x")).unwrap();
    i64::from_str_radix(zxid, 16).unwrap()
}

#[test]
fn standalone_server_is_restored_from_any_backup_format() {
    let files = ServerFiles::alone("4lw.commands.whitelist=srvr\nsnapshot.compression.method=snappy\n");
    let mut server = files.spawn();
    server.wait_until_serving();
    let admin = format!("127.0.0.1:{}", files.admin);
    let mut client = Client::connect(files.port);
    assert_eq!(client.create("/kept", b"old"), 0);

    for name in ["copy", "copy.gz", "copy.snappy"] {
        let output = files.run(&format!("snapshot save {name} --admin {admin}")).expect_success();
        assert!(output.starts_with(&format!("{name} holds 5 nodes with ")), "{output}");
        assert!(files.run(&format!("snapshot check {name}")).expect_success().contains("valid, 5 nodes"));
        let mode = std::os::unix::fs::MetadataExt::mode(&files.dir.path(name).metadata().unwrap());
        assert_eq!(mode & 0o777, 0o600);
    }

    let save = format!("snapshot save copy --admin {admin}");
    assert_eq!(
        files.run(&save).expect_failure(1),
        "quorate: copy already exists; use --force to replace it\n"
    );
    let mut names = files.dir.names("");
    names.sort();
    assert_eq!(names, ["copy", "copy.gz", "copy.snappy", "data", "zoo.cfg"], "nothing else is left");

    for name in ["copy", "copy.gz", "copy.snappy"] {
        let mut client = Client::connect(files.port);
        assert_eq!((client.set("/kept", b"new"), client.create("/later", b"")), (0, 0));
        let seen = zxid(files.port);
        let output = files.run(&format!("snapshot restore {name} --admin {admin}")).expect_success();
        assert!(output.contains("holds 5 nodes") && output.ends_with("its clients reconnect\n"), "{output}");
        let mut client = Client::connect(files.port);
        assert_eq!((client.data("/kept"), client.data("/later")), (Ok(b"old".to_vec()), Err(-101)));
        assert!(accepts_client(files.port, seen));
    }

    assert!(!accepts_client(files.port, 1 << 40));
    server.wait_for("newer zxid than this server");
    assert!(server.has_logged("seen=0x10000000000 last=0x"), "the log line has both zxids");

    // The admin port also accepts the compressed file.
    let sent = std::fs::read(files.dir.path("copy.gz")).unwrap();
    let mut request = format!(
        "POST /commands/restore HTTP/1.0\r\n{}Content-Length: {}\r\n\r\n",
        token_header(files.admin),
        sent.len()
    )
    .into_bytes();
    request.extend(sent);
    assert!(query(files.admin, request).contains("\"error\": null"));

    assert_eq!(files.run(&format!("{save} --force")).status, 0);
    assert!(server.stop().success());
}

#[test]
fn backup_without_the_token_requires_the_password_of_super() {
    let files = ServerFiles::alone(&format!("DigestAuthenticationProvider.superDigest={SUPER}\n"));
    let mut server = files.spawn();
    server.wait_until_serving();
    let admin = files.admin;

    // As for another user, the token cannot be read.
    files.dir.remove("data/quorate-token");

    let save = format!("snapshot save copy --admin 127.0.0.1:{admin}");
    let reason = files.run(&save).expect_failure(1);
    assert!(reason.contains("with sudo. Otherwise use --auth-file"), "{reason}");

    // A wrong password is refused, and the right one is accepted.
    files.dir.write("wrong", "digest super:wrong\n");
    files.dir.write("super", "digest super:test\n");
    files.run(&format!("{save} --auth-file wrong")).expect_failure(1);
    files.run(&format!("{save} --auth-file super")).expect_success();

    // On a terminal the command prompts for the credential, without echo.
    let pty = nix::pty::openpty(None, None).unwrap();
    let mut terminal = std::fs::File::from(pty.master);
    let words: Vec<&str> = "snapshot save asked --admin".split(' ').collect();
    let mut child = command(&words);
    child.arg(format!("127.0.0.1:{admin}")).current_dir(files.dir.path(""));
    child.stdin(pty.slave.try_clone().unwrap()).stderr(pty.slave).stdout(Stdio::piped());
    let running = child.spawn().unwrap();
    drop(child);
    let mut shown = Vec::new();
    while !shown.ends_with(b"of an administrator: ") {
        let mut byte = [0];
        terminal.read_exact(&mut byte).unwrap();
        shown.extend(byte);
    }
    terminal.write_all(b"super:test\n").unwrap();
    ProgramOutput::new(running.wait_with_output().unwrap()).expect_success();

    // Reading fails once the other end of the terminal is closed.
    let _ = terminal.read_to_end(&mut shown);
    let shown = String::from_utf8(shown).unwrap();
    assert!(shown.contains("with sudo") && !shown.contains("test"), "{shown}");

    let reason =
        files.run(&format!("snapshot save other --admin 127.0.0.1:{}", free_port())).expect_failure(1);
    assert!(reason.contains("connect"), "{reason}");
    assert!(!files.dir.names("").iter().any(|name| name.contains("other")));

    files.dir.write("broken", "ZKSN");
    let reason = files.run(&format!("snapshot restore broken --admin 127.0.0.1:{admin}")).expect_failure(22);
    assert!(reason.contains("broken is damaged at offset"), "{reason}");
    server.kill();
}

#[test]
fn admin_port_in_a_pod_does_not_bypass_client_port_authentication() {
    let mut files = ServerFiles::alone(&format!("DigestAuthenticationProvider.superDigest={SUPER}\n"));
    files.dir.write("token", "sesame\n");
    files.config += &format!("quorate.adminTokenFile={}\n", files.dir.path("token").display());
    files.config += "admin.snapshot.enabled=true\n";
    let mut server = Server::spawn_in_pod(&files.dir, &files.config, &["admin command refused"]);
    server.wait_until_serving();

    let save = |file: &str, line: &str| {
        files.dir.write("credential", line);
        files.run(&format!("snapshot save {file} --admin 127.0.0.1:{} --auth-file credential", files.admin))
    };

    let anonymous =
        files.run(&format!("snapshot save copy --admin 127.0.0.1:{}", files.admin)).expect_failure(1);
    assert!(anonymous.contains("use --auth-file"), "world:anyone has all permissions on /: {anonymous}");
    for line in ["ip 127.0.0.1", "digest bob:pw", "Bearer wrong"] {
        save("copy", line).expect_failure(1);
    }

    save("by-token", "Bearer sesame").expect_success();
    save("by-super", "digest super:test").expect_success();

    // A user in the ACL of the root counts only once anonymous clients cannot add one.
    let bob = "digest:bob:ikIaKsbtGweaHnb/jKn7OHqbunM=:cdrwa";
    let set_acl = |world: &str| {
        files
            .run(&format!("shell --server 127.0.0.1:{} setAcl / world:anyone:{world},{bob}", files.port))
            .expect_success()
    };
    set_acl("cdrwa");
    let refusal = save("by-user", "digest bob:pw").expect_failure(1);
    assert!(refusal.contains("remove the permission `a` from world:anyone"), "{refusal}");
    set_acl("cdrw");
    save("by-user", "digest bob:pw").expect_success();

    let status = |request: &str, headers: &str| http(files.admin, request, headers).0;
    let (code, reason) = http(files.admin, "POST /commands/shed_connections", "Authorization: ip\r\n");
    assert!(code == 403 && reason.contains("--auth-file"), "{reason}");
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
fn members() -> Vec<ServerFiles> {
    let peers = [1, 2, 3].map(Peer::new);
    let files = |Peer { id, client, .. }| {
        let files =
            ServerFiles::new(client, &format!("4lw.commands.whitelist=srvr\n{}", server_lines(&peers)));
        files.dir.write("data/myid", &format!("{id}\n"));
        files
    };
    peers.map(files).into()
}

fn start<'a>(ensemble: impl IntoIterator<Item = &'a ServerFiles>) -> Vec<Server> {
    let mut servers: Vec<Server> = ensemble.into_iter().map(ServerFiles::spawn).collect();
    servers.iter_mut().for_each(Server::wait_until_serving);
    servers
}

#[test]
fn printed_restore_steps_restore_an_ensemble() {
    let ensemble = members();
    let mut servers = start(&ensemble);
    let mut client = Client::connect(ensemble[0].port);
    assert_eq!((client.create("/kept", b"old"), client.create("/kept/child", b"x")), (0, 0));
    assert_eq!(client.create_ephemeral("/lock"), 0);

    let file = ensemble[0].dir.path("copy").display().to_string();
    ensemble[0]
        .run(&format!("snapshot save {file} --admin 127.0.0.1:{}", ensemble[0].admin))
        .expect_success();
    assert_eq!((client.set("/kept", b"new"), client.create("/later", b"")), (0, 0));
    let seen = zxid(ensemble[0].port);

    // For an ensemble the command changes nothing, and prints the steps.
    let admins: Vec<String> = ensemble.iter().map(|files| format!("127.0.0.1:{}", files.admin)).collect();
    let steps = ensemble[0].run(&format!("snapshot restore {file} --admin {}", admins.join(",")));
    assert_eq!(steps.status, 2, "{}", steps.stderr);
    let restores =
        steps.stdout.lines().filter_map(|line| line.trim().strip_prefix("sudo quorate ")?.split_once("  # "));
    let restores: Vec<&str> = restores.map(|(command, _)| command).collect();
    assert_eq!(restores.len(), 3, "{}", steps.stdout);
    assert!(
        restores[2].ends_with(&format!(" --epoch 1000 --data-dir {}", ensemble[2].dir.data())),
        "{}",
        steps.stdout
    );

    std::fs::create_dir(ensemble[0].dir.path("restore-1000")).unwrap();
    std::fs::copy(&file, ensemble[0].dir.path("restore-1000/copy")).unwrap();
    ensemble[0].run(restores[0]).expect_failure(21); // the member is running

    servers.iter_mut().for_each(Server::kill);
    for restore in &restores {
        let output = ensemble[0].run(restore).expect_success();
        assert!(output.contains("/version-2/snapshot.3e8") && output.contains("\nkept: "), "{output}");
    }

    let mut servers = start(&ensemble);
    for files in &ensemble {
        assert!(accepts_client(files.port, seen), "a client that has seen {seen:#x}");
        let resumed = Client::reconnect(files.port, client.session, &client.password);
        assert_eq!(resumed.session, 0, "the session of the backup continues");

        let mut client = Client::connect(files.port);
        client.sync("/");
        assert_eq!((client.data("/kept"), client.data("/kept/child")), (Ok(b"old".into()), Ok(b"x".into())));
        assert_eq!((client.data("/later"), client.data("/lock")), (Err(-101), Err(-101)));
    }

    // The restored tree differs from the backup only by the end of its session, and by what a start adds.
    let again = ensemble[1].dir.path("again").display().to_string();
    ensemble[1]
        .run(&format!("snapshot save {again} --admin 127.0.0.1:{}", ensemble[1].admin))
        .expect_success();
    let differs = ensemble[0].run(&format!("snapshot diff {file} {again}")).stdout;
    let expected = ["- session ", "- /lock", "! /: pzxid ", "! /zookeeper/config: mtime", "+ session "];
    assert!(differs.lines().all(|line| expected.iter().any(|start| line.starts_with(start))), "{differs}");

    // A member that missed the restore does not bring its old tree back. With only one restored member, it waits.
    assert_eq!(Client::connect(ensemble[1].port).create("/later", b""), 0);
    servers.iter_mut().for_each(Server::kill);
    for files in &ensemble[..2] {
        files.run(&format!("snapshot restore {file} --config zoo.cfg --epoch 2000")).expect_success();
    }
    let mut servers: Vec<Server> = ensemble[1..].iter().map(ServerFiles::spawn).collect();
    servers[1].wait_for("no quorum with one lineage");
    servers.push(ensemble[0].spawn());
    servers.iter_mut().for_each(Server::wait_until_serving);
    for files in &ensemble {
        let mut client = Client::connect(files.port);
        client.sync("/");
        assert_eq!((client.data("/kept"), client.data("/later")), (Ok(b"old".into()), Err(-101)));
    }
}

#[test]
fn restore_of_a_standalone_server_is_undone_and_its_clients_reconnect() {
    for is_running in [true, false] {
        let files = [ServerFiles::alone("")];
        let (mut servers, [alone]) = (start(&files), &files);
        let admin = format!("--admin 127.0.0.1:{}", alone.admin);
        let restore = |words: &str| alone.run(&format!("snapshot restore {words} --json"));
        let result =
            |words| serde_json::from_str::<serde_json::Value>(&restore(words).expect_success()).unwrap();
        alone.run(&format!("snapshot save tree {admin}")).expect_success();
        assert_eq!(Client::connect(alone.port).create("/before", b""), 0);

        if is_running {
            let output = restore(&format!("tree {admin}"));
            assert!(output.stderr.contains("brings back the tenants"), "{}", output.stderr);
            assert!(output.stderr.contains("restore --undo"), "{}", output.stderr);
            assert!(output.expect_success().contains(r#""restored":true"#));
        } else {
            servers[0].kill();
            assert_eq!(result("tree --config zoo.cfg")["epoch"], 1000);
            servers = start(&files);
        }
        assert_eq!(Client::connect(alone.port).create("/after", b""), 0);
        restore("--undo --config zoo.cfg").expect_failure(21);

        for (undo, present, absent) in [
            ("--undo --config zoo.cfg", "/before", "/after"),
            ("--undo=2 --config zoo.cfg", "/after", "/before"),
        ] {
            let seen = zxid(alone.port);
            servers[0].kill();
            let names = alone.dir.names("data/version-2");
            restore(&format!("{undo} --dry-run")).expect_success();
            assert_eq!(alone.dir.names("data/version-2"), names);
            assert_eq!(result(undo)["undone"], true);
            assert!(restore("--undo --config zoo.cfg").expect_failure(2).contains("undone already"));

            servers = start(&files);
            assert!(accepts_client(alone.port, seen));
            let mut client = Client::connect(alone.port);
            assert_eq!((client.data(present).is_ok(), client.data(absent)), (true, Err(-101)));
        }
    }
}

#[test]
fn misplaced_snapshot_is_reported() {
    let files = ServerFiles::alone("");
    files.dir.write("data/snapshot.5", "");
    let mut server = Server::start(&files.dir, &files.config, &["misplaced snapshot"]);
    assert!(server.has_logged("data/snapshot.5: misplaced snapshot: servers read snapshots only from "));
    assert!(server.stop().success());
    let output = files.run("log check --config zoo.cfg");
    assert!(output.stderr.contains("data/snapshot.5: misplaced snapshot"), "{}", output.stderr);
    output.expect_success();
}

#[test]
fn backups_in_a_directory_get_unique_names_and_the_newest_is_restored() {
    let files = ServerFiles::alone("");
    let mut server = files.spawn();
    server.wait_until_serving();
    let admin = format!("--admin 127.0.0.1:{}", files.admin);
    let mut client = Client::connect(files.port);
    std::fs::create_dir(files.dir.path("kept")).unwrap();

    for path in ["/a", "/b", "/c"] {
        assert_eq!(client.create(path, b""), 0);
        assert!(
            files.run(&format!("snapshot save kept {admin}")).expect_success().starts_with("kept/quorate-2")
        );
    }

    assert_eq!(
        files.run("snapshot list kept").expect_success().lines().count(),
        4,
        "a header, and a line for each"
    );
    assert_eq!(
        files.run("snapshot prune kept --keep 1").expect_success().matches("deleted kept/quorate-").count(),
        2
    );
    let names = files.dir.names("kept");
    assert_eq!(names.len(), 1, "{names:?}");

    assert_eq!(client.create("/d", b""), 0);
    files.run(&format!("snapshot restore kept {admin}")).expect_success();
    let mut client = Client::connect(files.port);
    assert_eq!((client.data("/c"), client.data("/d")), (Ok(Vec::new()), Err(-101)));

    // A copy that is no snapshot is never the reason to delete the others.
    std::fs::write(files.dir.path("kept/quorate-20990101T000000Z-0x1.gz"), "cut").unwrap();
    assert_eq!(files.run("snapshot prune kept --keep 1").expect_success(), "");
    assert_eq!(files.dir.names("kept").len(), 2);

    assert!(server.stop().success());
}

#[test]
fn backup_token_permits_repeated_backups_and_nothing_else() {
    let mut files = ServerFiles::alone("");
    let token = backup_token("sesame");
    files.dir.write("token", "sesame\n");
    files.dir.write("backup", &format!("{token}\n"));
    let file = format!("quorate.adminTokenFile={}\n", files.dir.path("token").display());
    files.config = files.config.replace("admin.rateLimiterIntervalInMS=0\n", &file);
    let mut server = Server::spawn_in_pod(&files.dir, &files.config, &["admin command refused"]);
    server.wait_until_serving();

    let mut client = Client::connect(files.port);

    // Nothing listens on the first port.
    let admin = format!("127.0.0.1:{},127.0.0.1:{}", free_port(), files.admin);
    for path in ["/a", "/b", "/c"] {
        assert_eq!(client.create(path, b""), 0);
        files
            .run(&format!("snapshot save kept/ --keep 2 --auth-file backup --admin {admin}"))
            .expect_success();
    }
    assert_eq!(files.dir.names("kept").len(), 2);

    let header = format!("Authorization: Bearer {token}\r\n");
    for request in
        ["GET /commands/connections", "POST /commands/restore", "POST /v1/drain", "POST /v1/config"]
    {
        assert_eq!(http(files.admin, request, &header).0, 401, "{request}");
    }

    assert!(server.stop().success());
}

#[test]
fn backup_seeds_a_new_ensemble_but_not_a_lost_disk() {
    let peer @ Peer { client, .. } = Peer::new(1);
    let files =
        ServerFiles::new(client, &format!("standaloneEnabled=false\n{peer}\n4lw.commands.whitelist=*\n"));

    for (name, text) in [("data/myid", "1\n"), ("id", "blue\n"), ("token", "secret 1\n")] {
        files.dir.write(name, text);
    }
    let path = |name: &str| files.dir.path(name).display().to_string();
    let config = format!(
        "{}quorate.ensembleIdFile={}\nquorate.bootstrapTokenFile={}\nquorate.restore={}\n",
        files.config,
        path("id"),
        path("token"),
        path("backup")
    );

    let (status, output) = run_until_exit(&files.dir, &config);
    assert_eq!(status, Some(1), "{output}");
    assert!(output.contains(&format!("cannot restore {}: ", path("backup"))), "{output}");

    // The operator may let an ensemble begin without data on these words, so any file in the folder must prevent them.
    assert!(output.contains("nothing is stored there"), "{output}");
    std::fs::create_dir(path("backup")).unwrap();
    files.dir.write("backup/notes.txt", "");
    let (status, output) = run_until_exit(&files.dir, &config);
    assert!(status == Some(1) && !output.contains("nothing is stored there"), "{output}");
    files.dir.remove("backup");

    // The snapshot is one of Apache ZooKeeper.
    let sample =
        concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/zookeeper-3.9.5/standalone/version-2/snapshot.95");
    std::fs::copy(sample, path("backup")).unwrap();

    let mut server = Server::start(&files.dir, &config, &["too few complete disks"]);
    let mut first = Client::connect(client);
    assert!(first.data("/a").is_ok(), "the new ensemble lacks the data of the backup");
    assert!(query(client, "srvr").contains("Zxid: 0x3e"), "the epoch is below 1,000");
    assert_eq!(first.create("/later", b""), 0);
    assert!(server.stop().success());

    // With its data lost, the server waits for the others. The backup lacks what they have acknowledged since.
    files.dir.remove("data/version-2");
    let mut server = Server::spawn(&files.dir, &config, &[]);
    server.wait_for("may_vote=false");
    server.kill();
}

#[test]
fn restore_ends_the_sessions_unless_it_is_told_to_keep_them() {
    let files = ServerFiles::alone("");
    let mut server = Server::start(&files.dir, &files.config, &[]);
    let mut client = Client::connect(files.port);
    assert_eq!((client.create("/kept", b"1"), client.create_ephemeral("/mine")), (0, 0));
    assert!(server.stop().success());

    files.run("snapshot save tree --data-dir data").expect_success();
    let digest = |file: &str| {
        let checked = files.run(&format!("snapshot check --json {file}")).expect_success();
        serde_json::from_str::<serde_json::Value>(&checked).unwrap()["digest"]["digest"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let restore = |flags: &str| {
        let output = files.run(&format!("snapshot restore tree --data-dir data{flags}")).expect_success();
        output.split(' ').next().unwrap().to_owned()
    };

    assert_eq!(digest(&restore(" --keep-sessions")), digest("tree"));

    let stderr = files.run("snapshot restore tree --keep-sessions").expect_failure(1);
    assert!(stderr.contains("a stopped server"), "{stderr}");
    let (explicit, ended) = (digest(&restore(" --end-sessions")), restore(""));
    assert_eq!(digest(&ended), explicit);
    assert!(files.run(&format!("snapshot check {ended}")).expect_success().contains("the digest matches"));

    let _server = Server::start(&files.dir, &files.config, &[]);
    assert_eq!(
        Client::reconnect(files.port, client.session, &client.password).session,
        0,
        "the session continues"
    );
    let mut new = Client::connect(files.port);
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
        ProgramOutput::new(
            command(&line.split(' ').collect::<Vec<_>>()).current_dir(dir.path("")).output().unwrap(),
        )
    };

    copy("standalone", "volume/zookeeper/data/version-2");
    let files = dir.names("volume/zookeeper/data");
    run("snapshot save tree.gz --data-dir volume").expect_success();

    std::fs::create_dir(dir.path("new")).unwrap();
    let restored = run("snapshot restore volume --data-dir new --min-epoch 31000000").expect_success();
    assert!(restored.starts_with("found the data of a server in volume/zookeeper/data\n"), "{restored}");
    assert!(restored.contains("--epoch 31000000"), "{restored}");
    assert_eq!(dir.names("volume/zookeeper/data"), files);

    let start = run("log check --data-dir volume/zookeeper/data").expect_success();
    let nodes = start.split(", ").find(|part| part.ends_with(" nodes")).unwrap();
    assert!(run("snapshot check tree.gz").expect_success().contains(nodes), "{start}");

    // A volume with the data of two servers is ambiguous.
    copy("member", "volume/other/version-2");
    let several = run("snapshot save more.gz --data-dir volume").expect_failure(1);
    assert!(several.contains("volume/other, volume/zookeeper/data"), "{several}");

    for log in dir.names("volume/other/version-2").iter().filter(|name| name.starts_with("log.")) {
        std::fs::remove_file(dir.path("volume/other/version-2").join(log)).unwrap();
    }
    assert!(
        run("snapshot restore volume/other --data-dir new")
            .expect_failure(1)
            .contains("snapshots but no log")
    );

    assert!(
        run("snapshot save more.gz --data-dir /dev")
            .expect_failure(1)
            .contains("no version-2 with a snapshot below /dev")
    );
}
