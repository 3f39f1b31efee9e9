//! What keeps an administrator from a wrong backup or an unintended change: refusals, dry runs and questions.

use std::fs::File;
use std::io::{Read as _, Write as _};

use super::Fixture;
use crate::testkit::client::Client;
use crate::testkit::keys::TestCertificates;
use crate::testkit::process::{Dir, ProgramOutput, Server, free_port};
use crate::testkit::wait::{ADMIN_REPLY_LIMIT, retry_if_slow, until};

impl Fixture {
    /// Runs the program on a terminal, and types a reply. Returns the exit status, and what the terminal has shown.
    fn reply(&self, arguments: &str, reply: &str) -> (i32, String) {
        let pty = nix::pty::openpty(None, None).unwrap();
        let mut terminal = File::from(pty.master);
        writeln!(terminal, "{reply}").unwrap();
        let end = || pty.slave.try_clone().unwrap();
        let output = self.command(arguments).stdin(end()).stderr(end()).output().unwrap();

        // Children of other tests may have inherited the terminal, so a marker ends the text instead of its closing.
        File::from(end()).write_all(b"\0").unwrap();
        let bytes = std::io::BufReader::new(terminal).bytes().map(Result::unwrap);
        (output.status.code().unwrap(), bytes.take_while(|byte| *byte != 0).map(char::from).collect())
    }
}

#[test]
fn data_dir_without_its_log_is_refused_by_every_reader() {
    let logs = Dir::new();
    let mut fixture = Fixture::start(&format!("dataLogDir={}\n", logs.data()), Server::spawn);
    assert_eq!(Client::connect(fixture.port).create("/new", b""), 0);
    fixture.server.kill();

    // Quorate has recorded where its configuration is. ZooKeeper leaves no such hint.
    fixture.run("snapshot save found {data}").expect_success();
    assert!(fixture.node_in("found", "/new").is_some());
    fixture.dir.remove("data/quorate.lock");

    for (command, flag) in [
        ("snapshot save tree {data}", "--data-log-dir"),
        ("snapshot save past --at 0s {data}", "--log-dir"),
        ("history /new {data}", "--log-dir"),
    ] {
        for wrong in [command.to_owned(), format!("{command} {flag} .")] {
            assert!(fixture.run(&wrong).expect_failure(1).contains("snapshots but no log"), "{wrong}");
        }
        let printed = fixture.run(&format!("{command} {flag} {}", logs.data())).expect_success();
        assert!(!printed.contains("no change"), "{printed}");
    }
    assert!(fixture.node_in("tree", "/new").is_some() && fixture.node_in("past", "/new").is_some());

    let alone = fixture.run("history /new {data} --log-dir data");
    assert!(alone.status == 0 && alone.stderr.contains("only snapshots are read"), "{}", alone.stderr);
}

#[test]
fn plain_admin_port_beside_tls_needs_the_http_scheme() {
    let (dir, port) = (Dir::new(), free_port());
    let keys = TestCertificates::new(&dir).lines("ssl", "server");
    let fixture =
        Fixture::start(&format!("secureClientPort={port}\nssl.clientAuth=none\n{keys}"), Server::spawn);
    let history = format!("history / --server 127.0.0.1:{port} --tls-ca {}", dir.path("ca.pem").display());

    let url = format!("http://127.0.0.1:{}", fixture.admin);
    let refusal = fixture.run(&format!("{history} {{admin}}")).expect_failure(1);
    assert!(refusal.contains(&format!("--admin {url}")), "{refusal}");
    for admin in [url, "http://".to_owned(), format!("http://:{}", fixture.admin)] {
        // Finding the port takes several handshakes within one short timeout, which a loaded machine may miss.
        retry_if_slow(ADMIN_REPLY_LIMIT, || {
            fixture.run(&format!("{history} --admin {admin}")).expect_success()
        });
    }
}

#[test]
fn server_variable_selects_the_admin_port_and_restores_only_with_consent() {
    let fixture = Fixture::start("", Server::spawn);
    let run = |chroot: &str, line: &str| {
        let servers = format!("127.0.0.1:{}{chroot}", fixture.port);
        ProgramOutput::new(fixture.command(line).env("QUORATE_SERVER", servers).output().unwrap())
    };

    // The client protocol would refuse an ephemeral node, and a dry run must not use up the rate limit.
    let mut client = Client::connect(fixture.port);
    assert_eq!(client.create_ephemeral("/mine"), 0);
    run("", "snapshot save new/ --dry-run").expect_success();
    assert!(!fixture.dir.path("new").exists());
    run("", "snapshot save tree").expect_success();
    assert!(fixture.run("snapshot save past --at 0s {server}").expect_success().contains("(UTC, "));
    assert!(run("/app", "history /mine {data} --json").expect_success().contains("create"));

    assert_eq!(client.create("/later", b""), 0);
    assert!(run("", "snapshot restore tree").expect_failure(1).contains("pass --yes"));
    assert!(run("", "promote --force").expect_failure(1).contains("pass --yes"));
    assert!(run("/app", "snapshot restore tree --yes").expect_failure(1).contains("the whole tree"));
    let (status, shown) = fixture.reply("snapshot restore tree {admin}", "n");
    assert!(status == 1 && shown.contains(&format!("data of 127.0.0.1:{}", fixture.admin)), "{shown}");
    assert!(client.data("/later").is_ok());
    assert!(run("", "snapshot restore tree --yes").expect_success().contains("its clients reconnect"));
}

#[test]
fn destructive_commands_change_files_only_after_yes() {
    let mut fixture =
        Fixture::start("snapCount=4\nautopurge.purgeInterval=0\nquorate.historyTime=0\n", Server::spawn);
    let mut client = Client::connect(fixture.port);
    let snapshots =
        || fixture.dir.names("data/version-2").iter().filter(|name| name.starts_with("snap")).count();
    assert_eq!(client.create("/a", b""), 0);
    until("there are five snapshots", || {
        assert_eq!(client.set("/a", b""), 0);
        snapshots() >= 5
    });
    assert!(fixture.server.stop().success());
    fixture.dir.write("tree", "old");
    (0..2).for_each(|_| drop(fixture.run("snapshot save backups/ {data}").expect_success()));
    std::fs::create_dir_all(fixture.dir.path("cut/version-2")).unwrap();
    std::fs::copy(fixture.dir.path("data/version-2/log.1"), fixture.dir.path("cut/version-2/log.1")).unwrap();

    let state = || {
        let contents =
            ["tree", "cut/version-2/log.1"].map(|file| std::fs::read(fixture.dir.path(file)).unwrap());
        (contents, ["backups", "data/version-2"].map(|dir| fixture.dir.names(dir)))
    };
    for (command, named) in [
        ("snapshot save tree {data}", "to tree"),
        ("snapshot prune backups --keep 1", "in backups"),
        ("snapshot save backups --keep 1 {data}", "to backups"),
        ("log cut --in-place --after 1 cut/version-2/log.1", "log.1"),
        ("purge {data}", "/data"),
        ("snapshot restore tree {data}", "/data"),
        ("init --force --myid 1 {data}", "/data"),
    ] {
        let before = state();
        fixture.run(&format!("{command} --dry-run --yes")).expect_success();
        let (status, shown) = fixture.reply(command, "");
        assert!(status == 1 && shown.contains(named) && shown.contains("[y/N]"), "{command}: {shown}");
        assert!(state() == before, "{command}");

        let (status, shown) = fixture.reply(command, "y");
        assert!(status == 0 && state() != before, "{command}: {shown}");
    }
    assert_eq!(fixture.reply("init --force --myid 1 {data} --yes", "n").0, 0);
}
