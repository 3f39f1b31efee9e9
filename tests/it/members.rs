//! Disks that change between a standalone server and an ensemble, and members that lose their logs at every stop.
//!
//! See also: lost disks (`start`, `recover`).

use crate::testkit::client::Client;
use crate::testkit::files::{EnsembleFiles, Peer};
use crate::testkit::process::{ProgramOutput, Server, program, run_until_exit, run_with};
use crate::testkit::wait::{REPLY_LIMIT, retry_if_slow};

/// Warnings of members that do not start or stop at the same moment.
pub const COMING_AND_GOING: [&str; 4] =
    ["no voter", "member unreachable", "leaving the leader", "waiting for server"];
const LEFT_ENSEMBLE: &str = "standalone on the disk of an ensemble's member";

fn three_members() -> EnsembleFiles {
    EnsembleFiles::new((1..=3).map(Peer::new), "tickTime=2000\ninitLimit=10\nsyncLimit=15\n")
}

/// Starts all members with the additional lines for each, and waits until they serve.
fn start_all(files: &EnsembleFiles, more: impl Fn(usize) -> String, warnings: &[&str]) -> [Server; 3] {
    let warnings = [&COMING_AND_GOING, warnings].concat();
    let mut servers = [0, 1, 2].map(|at| files.spawn(at, &more(at), &warnings));
    servers.iter_mut().for_each(Server::wait_until_serving);
    servers
}

fn stop_all(servers: &mut [Server]) {
    std::thread::scope(|scope| {
        for server in servers {
            scope.spawn(|| assert!(server.stop().success()));
        }
    });
}

/// Returns the configuration of the first member without its `server.N` lines.
fn standalone(files: &EnsembleFiles) -> String {
    let (data, port) = (files.dirs[0].data(), files.peers[0].client);
    format!("dataDir={data}\nclientPort={port}\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\n")
}

/// Returns a client of a member, which has every committed txn by then.
fn client(files: &EnsembleFiles, at: usize) -> Client {
    let mut client = Client::connect(files.peers[at].client);
    client.sync("/");
    client
}

#[test]
fn growth_from_a_standalone_server_logs_no_error() {
    let files = three_members();
    for path in ["/first", "/second"] {
        let mut server = Server::start(&files.dirs[0], &standalone(&files), &[]);
        assert_eq!(client(&files, 0).create(path, b""), 0);
        assert!(server.stop().success());
    }

    let mut servers = start_all(&files, |_| String::new(), &["this disk is empty"]);
    assert!(client(&files, 2).data("/second").is_ok());
    stop_all(&mut servers);
    assert!(servers.iter().any(|server| server.has_logged("begins with the data of a standalone server")));
}

/// Returns the configuration of the first member with only its own line.
fn sole_voter(files: &EnsembleFiles) -> String {
    let config = files.config(0);
    let is_kept = |line: &&str| !line.starts_with("server.") || line.starts_with("server.1=");
    String::from_iter(config.lines().filter(is_kept).map(|line| format!("{line}\n")))
        + "standaloneEnabled=false\n"
}

/// Checks that a start of the first member with `config` is refused, like `--check`. Returns the command that both name.
fn assert_refused_alone(files: &EnsembleFiles, config: &str) -> Vec<String> {
    let dir = &files.dirs[0];
    let outcomes = [run_until_exit(dir, config), run_with(dir, &["--check", "zoo.cfg"])];
    for (status, output) in &outcomes {
        assert!(*status == Some(78) && output.contains("put its server.N lines back"), "{output}");
    }
    let command = outcomes[1].1.split('`').nth(1).unwrap();
    command.split(' ').skip(1).chain(["--yes"]).map(str::to_owned).collect()
}

fn run_beside_first(files: &EnsembleFiles, command: &[String]) -> String {
    ProgramOutput::new(program().args(command).current_dir(files.dirs[0].path("")).output().unwrap())
        .expect_success()
}

#[test]
fn member_disk_serves_alone_only_after_recover() {
    for alone in [standalone, sole_voter] {
        let files = three_members();
        let [mut first, mut others @ ..] = start_all(&files, |_| String::new(), &[]);
        assert_eq!(client(&files, 0).create("/shared", b""), 0);
        assert!(first.stop().success());
        assert_eq!(client(&files, 1).create("/missed", b""), 0);

        // With its lines, it rejoins.
        assert_refused_alone(&files, &alone(&files));
        let mut first = Server::start(&files.dirs[0], &files.config(0), &COMING_AND_GOING);
        assert!(client(&files, 0).data("/missed").is_ok());
        assert!(first.stop().success());
        stop_all(&mut others);

        let recover = assert_refused_alone(&files, &alone(&files));
        assert!(run_beside_first(&files, &recover).contains("the other members may have later writes"));
        for path in ["/first", "/second"] {
            let mut server = Server::start(&files.dirs[0], &alone(&files), &["set aside", "no voter"]);
            let mut client = client(&files, 0);
            assert!(client.data("/missed").is_ok() && client.create(path, b"") == 0);
            assert!(server.stop().success());
        }
    }
}

#[test]
fn refusal_to_serve_alone_asks_for_a_file_with_the_settings_of_the_command_line() {
    let files = three_members();
    let (dir, config) = (&files.dirs[0], standalone(&files));
    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/zookeeper-3.9.5/member");
    crate::data_dirs::copy_all(sample.as_ref(), &dir.path("data"));

    // The file alone names another directory.
    let data_dir = config.lines().find(|line| line.starts_with("dataDir=")).unwrap();
    dir.write("zoo.cfg", &config.replace(data_dir, "dataDir=other"));
    let (status, output) = run_with(dir, &["zoo.cfg", data_dir]);
    assert_eq!(status, Some(78), "{output}");
    assert!(output.contains("`quorate recover FILE`, with these settings in FILE"), "{output}");
}

#[test]
fn former_member_of_zookeeper_serves_standalone_after_recover() {
    let files = three_members();
    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/zookeeper-3.9.5/member");
    crate::data_dirs::copy_all(sample.as_ref(), &files.dirs[0].path("data"));

    run_beside_first(&files, &assert_refused_alone(&files, &standalone(&files)));
    let mut server = Server::start(&files.dirs[0], &standalone(&files), &["set aside"]);
    assert_eq!(client(&files, 0).create("/alone", b""), 0);
    assert!(server.stop().success());
}

#[test]
fn sole_voter_and_standalone_server_change_into_each_other() {
    let files = three_members();
    for (number, alone) in [standalone, sole_voter, standalone, sole_voter].into_iter().enumerate() {
        let mut server = Server::start(&files.dirs[0], &alone(&files), &["no voter"]);
        assert_eq!(client(&files, 0).create(&format!("/{number}"), b""), 0);
        assert!(server.stop().success());
    }
}

/// Leaves the mark with which 0.6.0 began to run the first member standalone.
fn mark_standalone(files: &EnsembleFiles) {
    let dir = &files.dirs[0];
    dir.write("alone.cfg", &standalone(files));
    let mut check = program();
    check.args(["log", "check", "--json", "--config"]).arg(dir.path("alone.cfg"));
    let report: serde_json::Value = serde_json::from_slice(&check.output().unwrap().stdout).unwrap();
    dir.write("data/version-2/quorate-standalone", report["last"].as_str().unwrap().trim_start_matches("0x"));
}

/// Runs the first member as a standalone server. Returns whether its log, `--check` and `status` have the warning.
fn run_standalone(files: &EnsembleFiles, writes: usize) -> [bool; 3] {
    let dir = &files.dirs[0];
    dir.write("alone.cfg", &standalone(files));
    let (code, check) = run_with(dir, &["--check", "alone.cfg"]);
    assert_eq!(code, Some(0), "{check}");

    let mut server = Server::start(dir, &standalone(files), &[LEFT_ENSEMBLE]);
    let mut writer = client(files, 0);
    (0..writes).for_each(|number| assert_eq!(writer.create(&format!("/alone-{number}"), b""), 0));
    let address = format!("127.0.0.1:{}", files.peers[0].client);
    let status = retry_if_slow(REPLY_LIMIT, || {
        let output = program().args(["status", &address, "--admin", "0"]).output().unwrap();
        ProgramOutput::new(output).expect_success()
    });
    assert!(server.stop().success());
    [server.has_logged(LEFT_ENSEMBLE), check.contains(LEFT_ENSEMBLE), status.contains(LEFT_ENSEMBLE)]
}

#[test]
fn disk_that_ran_standalone_warns_and_the_overruled_members_log_an_error() {
    let files = three_members();

    // The lowest id does not lead, so the others stay in its epoch when it stops.
    let [mut first, mut others @ ..] = start_all(&files, |_| String::new(), &[]);
    assert_eq!(client(&files, 0).create("/shared", b""), 0);
    assert!(first.stop().success());

    assert_eq!(client(&files, 1).create("/overruled", b""), 0);
    assert!(client(&files, 2).data("/overruled").is_ok());
    others.iter_mut().for_each(Server::kill);
    mark_standalone(&files);
    assert_eq!(run_standalone(&files, 20), [true; 3]);

    // The first member has the most txns. The third one starts last, so that no leader is elected without the first.
    let warnings =
        [&COMING_AND_GOING[..], &["another lineage", "set aside", "opened a new connection"]].concat();
    let mut servers = Vec::from([0, 1].map(|at| files.spawn(at, "", &warnings)));
    servers.iter_mut().for_each(Server::wait_until_serving);
    servers.push(Server::start(&files.dirs[2], &files.config(2), &warnings));
    let mut reader = client(&files, 2);
    assert!(reader.data("/alone-19").is_ok() && reader.data("/overruled").is_err());
    stop_all(&mut servers);
    let has_error = |server: &Server| server.has_error("may lack txns that this server has applied");
    assert_eq!(Vec::from_iter(servers.iter().map(has_error)), [false, true, true]);

    // A restore begins a history that belongs to no ensemble.
    let sample =
        concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/zookeeper-3.9.5/standalone/version-2/snapshot.95");
    let mut restore = program();
    restore.args(["snapshot", "restore", sample, "--yes", "--config"]).arg(files.dirs[0].path("alone.cfg"));
    ProgramOutput::new(restore.output().unwrap()).expect_success();
    assert_eq!(run_standalone(&files, 1), [false; 3]);
}

#[test]
fn standalone_txns_are_set_aside_and_never_become_the_past_of_the_ensemble() {
    let files = three_members();
    let [mut first, mut others @ ..] = start_all(&files, |_| String::new(), &[]);
    assert_eq!(client(&files, 0).create("/shared", b""), 0);
    assert!(first.stop().success());
    mark_standalone(&files);
    run_standalone(&files, 3);

    // The others get so far ahead that the first member needs a snapshot, above its own last txn.
    let mut writer = client(&files, 1);
    writer.begin_creates("/load-", 1_000);
    assert_eq!(writer.wait_for_replies(1_000), [0; 1_000]);
    let mut first =
        Server::start(&files.dirs[0], &files.config(0), &[&COMING_AND_GOING[..], &["set aside"]].concat());
    assert!(client(&files, 0).data("/alone-0").is_err());
    assert!(first.stop().success());
    assert!(first.has_error("while it ran standalone"));
    stop_all(&mut others);

    let names = std::fs::read_dir(files.dirs[0].path("data/version-2")).unwrap();
    let names: Vec<String> = names.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    let has_file = |prefix| names.iter().any(|name| name.starts_with(prefix));
    assert!(
        has_file("replaced-") && !has_file("quorate-archive") && !has_file("quorate-standalone"),
        "{names:?}"
    );
}

#[test]
fn sigterm_to_all_members_with_temporary_logs_loses_nothing() {
    let files = three_members();
    for dir in &files.dirs {
        dir.write("id", "blue\n");
        dir.write("token", "secret 1,2,3\n");
    }
    let more = |at: usize| {
        let [log, id, token] =
            ["log", "id", "token"].map(|name| files.dirs[at].path(name).display().to_string());
        format!(
            "dataLogDir={log}\nquorate.ensembleIdFile={id}\nquorate.bootstrapTokenFile={token}\nquorate.temporaryLog=true\n"
        )
    };

    let mut paths: Vec<String> = Vec::new();
    for round in 0..3 {
        let mut servers = start_all(&files, more, &["too few complete disks"]);
        let mut client = client(&files, round);
        assert_eq!(paths.iter().find(|path| client.data(path).is_err()), None);

        for path in (0..10).map(|number| format!("/{round}-{number}")) {
            assert_eq!(client.create(&path, b""), 0);
            paths.push(path);
        }
        stop_all(&mut servers);
        files.dirs.iter().for_each(|dir| dir.remove("log"));
    }
}
