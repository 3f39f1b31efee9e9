//! `quorate recover`: an ensemble continues with one disk.
//!
//! Invariants:
//! * no file with data is deleted, not even on a member that returns.
//!
//! See also: the same on Kubernetes (`tests/e2e/scenarios/recovery.rs`).

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};

use crate::testkit::client::{Client, http};
use crate::testkit::files::{EnsembleFiles, Peer};
use crate::testkit::process::{
    Dir, PROGRAM, ProgramOutput, Server, free_port, isolated, with_leader_silence,
};
use crate::testkit::wait::until;

const DYNAMIC: &str = "reconfigEnabled=true\nstandaloneEnabled=false\nskipACL=yes\n";

/// Members by their ids, which begin at 1. Their configuration files are written once.
struct Disks(EnsembleFiles);

impl Disks {
    /// Writes the configuration files, with these additional settings.
    fn new(count: usize, more: &str) -> Disks {
        let settings = "tickTime=2000\ninitLimit=10\nsyncLimit=5\nadmin.serverAddress=127.0.0.1\n";
        let files = EnsembleFiles::new((1..=count).map(Peer::new), settings).with_admin_ports();
        (0..count).for_each(|at| {
            files.dirs[at].write("member.cfg", &with_leader_silence(&(files.config(at) + more)))
        });
        Disks(files)
    }

    fn dir(&self, id: usize) -> &Dir {
        &self.0.dirs[id - 1]
    }

    fn client(&self, id: usize) -> Client {
        Client::connect(self.0.peers[id - 1].client)
    }

    fn file(&self, id: usize) -> String {
        self.dir(id).path("member.cfg").display().to_string()
    }

    /// Starts these members, and waits until they serve.
    fn start(&self, ids: &[usize]) -> Vec<Server> {
        let expected_warnings = [
            "no voter",
            "member unreachable",
            "set aside",
            "not voting until synced",
            "is damaged or missing",
            "skipACL",
            "4 participants",
        ];
        let start = |id: &usize| {
            Server::run(quorate().args(["server", "--stop-with-stdin", &self.file(*id)]), &expected_warnings)
        };
        let mut servers: Vec<Server> = ids.iter().map(start).collect();
        servers.iter_mut().for_each(Server::wait_until_serving);
        servers
    }

    /// Returns the members that report `VoteMissing`, at any level.
    fn missing_votes(&self) -> Vec<usize> {
        let is_missing =
            |id: &usize| http(self.0.admin_ports[id - 1], "GET /v1/member", "").1.contains("VoteMissing");
        (1..=self.0.peers.len()).filter(is_missing).collect()
    }

    /// Creates a node through one member, and waits until it has reached these.
    fn create(&self, path: &str, ids: &[usize]) {
        assert_eq!(self.client(ids[0]).create(path, b"1"), 0);
        ids.iter().for_each(|id| self.client(*id).sync(path));
    }
}

fn quorate() -> Command {
    let mut command = isolated(PROGRAM);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn recover(arguments: &[&str], reply: &str) -> ProgramOutput {
    let mut child = quorate().arg("recover").args(arguments).spawn().unwrap();
    // An error means that the command has ended without a question.
    drop(child.stdin.take().unwrap().write_all(reply.as_bytes()));
    ProgramOutput::new(child.wait_with_output().unwrap())
}

#[test]
fn recover_continues_from_one_disk_and_returning_member_keeps_its_files() {
    let ensemble = Disks::new(3, DYNAMIC);
    let mut servers = ensemble.start(&[1, 2, 3]);
    ensemble.create("/kept", &[1, 2, 3]);
    servers[0].stop();
    ensemble.create("/lost", &[2, 3]);
    drop(servers);

    // Neither a refusal nor a dry run changes a file.
    let (file, before) = (ensemble.file(1), ensemble.dir(1).names("data/version-2"));
    assert!(
        recover(&[&file, &ensemble.file(2)], "2\n").expect_failure(1).contains("these disks are a quorum")
    );
    assert!(recover(&[&file], "yes\n").expect_failure(1).contains("expected you to type 1"));
    let evidence = recover(&[&file, "--dry-run"], "1\n").expect_success();
    assert!(
        evidence.contains("complete") && evidence.contains("servers 2, 3 could acknowledge them alone"),
        "{evidence}"
    );
    assert_eq!(ensemble.dir(1).names("data/version-2"), before);

    let steps = recover(&[&file], "1\n").expect_success();
    let mut first = ensemble.start(&[1]);
    ensemble.create("/new", &[1]);
    first[0].stop();
    let _first = ensemble.start(&[1]);
    let is_kept =
        |id, name: &str| ensemble.dir(id).names("data/version-2").contains(&format!("replaced-1.{name}"));
    assert!(is_kept(1, "log.100000001"));

    let _returned = ensemble.start(&[2]);
    assert!(is_kept(2, "log.100000001"), "the only copy of /lost is gone");

    std::fs::remove_dir_all(ensemble.dir(3).path("data/version-2")).unwrap();
    let _new = ensemble.start(&[3]);
    let server = format!("127.0.0.1:{}", ensemble.0.peers[0].client);
    until("both observers miss their votes", || ensemble.missing_votes() == [2, 3]);
    for command in steps.lines().filter_map(|line| line.trim().strip_prefix("quorate member ")) {
        let output = quorate().arg("member").args(command.split(' ')).args(["--server", &server]).output();
        ProgramOutput::new(output.unwrap()).expect_success();
    }
    until("no vote is missing", || ensemble.missing_votes().is_empty());
    for id in 1..=3 {
        let mut client = ensemble.client(id);
        client.sync("/");
        assert!(client.data("/kept").is_ok() && client.data("/new").is_ok() && client.data("/lost").is_err());
        let members = String::from_utf8(client.data("/zookeeper/config").unwrap()).unwrap();
        assert_eq!(members.matches(":participant").count(), 3, "{members}");
    }
}

#[test]
fn member_that_a_reconfig_has_made_an_observer_misses_no_vote() {
    let ensemble = Disks::new(3, DYNAMIC);
    let _servers = ensemble.start(&[1, 2, 3]);
    let role = |id: usize, name: &str| {
        let (_, report) = http(ensemble.0.admin_ports[id - 1], "GET /v1/member", "");
        serde_json::from_str::<serde_json::Value>(&report).unwrap()["role"] == name
    };
    let id = until("a member follows", || (1..=3).find(|id| role(*id, "Follower")));

    let line = ensemble.0.peers[id - 1].with_role("observer").to_string();
    let server = format!("127.0.0.1:{}", ensemble.0.peers[id % 3].client);
    let output = quorate().args(["shell", "--server", &server, "reconfig", "-add", &line]).output();
    ProgramOutput::new(output.unwrap()).expect_success();
    until("it observes", || role(id, "Observer"));
    assert_eq!(ensemble.missing_votes(), [0_usize; 0]);
}

/// Returns three stopped members with the same last txn, and the client that has the ephemeral node `/lock` there.
fn stopped_with_lock() -> (Disks, Client) {
    let ensemble = Disks::new(3, DYNAMIC);
    let mut servers = ensemble.start(&[1, 2, 3]);
    let mut clients = [1, 2, 3].map(|id| ensemble.client(id));
    assert_eq!((clients[0].create("/kept", b"1"), clients[0].create_ephemeral("/lock")), (0, 0));
    clients.iter_mut().for_each(|client| client.sync("/"));
    servers.iter_mut().for_each(|server| assert!(server.stop().success()));

    let last_zxids = [1, 2, 3].map(|id| {
        let result = recover(&[&ensemble.file(id), "--dry-run", "--json"], "").expect_success();
        serde_json::from_str::<serde_json::Value>(&result).unwrap()["disks"][0]["lastZxid"].take()
    });
    assert!(last_zxids.iter().all(|zxid| zxid.is_string() && *zxid == last_zxids[0]), "{last_zxids:?}");
    let [holder, ..] = clients;
    (ensemble, holder)
}

/// Starts the members 1 and 2, and checks that neither has the session of `holder` or its lock.
fn assert_session_has_ended(ensemble: &Disks, holder: &Client) {
    let _servers = ensemble.start(&[1, 2]);
    for id in [1, 2] {
        let resumed = Client::reconnect(ensemble.0.peers[id - 1].client, holder.session, &holder.password);
        assert_eq!(resumed.session, 0, "server {id} has the session");
        let mut client = ensemble.client(id);
        assert_eq!(
            (client.data("/kept"), client.data("/lock")),
            (Ok(b"1".to_vec()), Err(-101)),
            "server {id}"
        );
    }
}

#[test]
fn default_end_of_sessions_reaches_a_peer_at_the_same_zxid_by_a_snapshot() {
    let (ensemble, holder) = stopped_with_lock();
    let arguments = [&ensemble.file(1), "--yes"];
    assert!(recover(&arguments, "").expect_success().contains("\n     sleep 40\n"));

    let files = ensemble.dir(1).names("data/version-2");
    let second = recover(&arguments, "");
    assert!(second.stdout.contains("\n     sleep 40\n"), "{}", second.stdout);
    assert!(second.expect_failure(1).contains("recovered already"));
    assert_eq!(ensemble.dir(1).names("data/version-2"), files);
    assert!(files.contains(&"replaced-1.log.100000001".to_owned()), "{files:?}");

    assert_session_has_ended(&ensemble, &holder);
}

#[test]
fn interrupted_recovery_with_end_sessions_can_be_repeated() {
    let (ensemble, holder) = stopped_with_lock();
    let (dir, arguments) = (ensemble.dir(1), [&ensemble.file(1), "--end-sessions", "--yes"]);
    let [data, before] = ["data", "before"].map(|name| dir.path(name));
    assert!(Command::new("cp").arg("-a").args([&data, &before]).status().unwrap().success());
    recover(&arguments, "").expect_success();

    // The new snapshot is the first change, so an interruption can leave it beside the old logs.
    let snapshot = dir.names("data/version-2").into_iter().find(|name| name.starts_with("snapshot."));
    let snapshot = format!("version-2/{}", snapshot.unwrap());
    std::fs::rename(data.join(&snapshot), before.join(&snapshot)).unwrap();
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(before, data).unwrap();

    recover(&arguments, "").expect_success();
    assert!(dir.path("data/version-2/replaced-1.log.100000001").exists());
    assert_session_has_ended(&ensemble, &holder);
}

#[test]
fn keep_sessions_keeps_the_lock_of_a_client_that_has_lost_nothing() {
    let (ensemble, holder) = stopped_with_lock();
    recover(&[&ensemble.file(1), "--keep-sessions", "--yes"], "").expect_success();

    let _server = ensemble.start(&[1]);
    let mut resumed = Client::reconnect(ensemble.0.peers[0].client, holder.session, &holder.password);
    assert!(resumed.session == holder.session && resumed.data("/lock").is_ok());
}

#[test]
fn recover_picks_the_newer_disk_whether_or_not_its_server_runs() {
    let ensemble = Disks::new(4, DYNAMIC);
    let mut servers = ensemble.start(&[1, 2, 3, 4]);
    ensemble.create("/first", &[1, 2, 3, 4]);
    servers[0].stop();
    ensemble.create("/second", &[2, 3, 4]);

    let (older, admin) = (ensemble.file(1), format!("127.0.0.1:{}", ensemble.0.admin_ports[1]));
    assert!(recover(&[&older, "--admin", &admin], "2\n").expect_failure(1).contains("server 2 has a leader"));
    assert!(recover(&[&ensemble.file(2)], "2\n").expect_failure(21).contains("quorate.lock"));
    drop(servers);

    let mut alone = Server::run(
        quorate().args(["server", "--stop-with-stdin", &ensemble.file(2)]),
        &["member unreachable", "skipACL"],
    );
    alone.wait_for(&format!("at=127.0.0.1:{}", ensemble.0.peers[1].client));
    let stderr = recover(&[&older, "--admin", &admin], "2\n").expect_failure(1);
    assert!(stderr.contains("stop server 2, and run this command on its machine"), "{stderr}");
    drop(alone);

    let text = recover(&[&older, &ensemble.file(2)], "2\n").expect_success();
    assert!(text.contains("Server 2 has every acknowledged write"), "{text}");
    assert!(ensemble.dir(1).names("data").iter().any(|name| name.starts_with("stale-")));
    let _servers = ensemble.start(&[2, 1]);
    assert!(ensemble.client(1).data("/second").is_ok());
}

#[test]
fn recover_without_reconfig_names_the_missing_config_lines() {
    let ensemble = Disks::new(3, "");
    let mut servers = ensemble.start(&[1, 2, 3]);
    ensemble.create("/kept", &[1]);
    // The other two are a quorum, so only a clean stop brings the txn onto this disk for certain.
    servers[0].stop();
    drop(servers);
    let stderr = recover(&[&ensemble.file(1)], "1\n").expect_failure(1);
    assert!(stderr.contains("reconfigEnabled=true and standaloneEnabled=false"), "{stderr}");
}

/// Returns three members with the identity files of an operator, and the directory with those files.
fn with_identity_files() -> (Dir, Disks) {
    let files = Dir::new();
    files.write("id", "old");
    files.write("token", "token 1,2,3");
    let [id, token, retired] = ["id", "token", "retired"].map(|name| files.path(name).display().to_string());
    let identity = format!(
        "quorate.ensembleIdFile={id}\nquorate.bootstrapTokenFile={token}\nquorate.retiredFile={retired}\n"
    );
    let ensemble = Disks::new(3, &format!("{DYNAMIC}{identity}"));
    (files, ensemble)
}

#[test]
fn operator_recovery_order_keeps_one_disk_and_sets_the_others_aside() {
    let (files, ensemble) = with_identity_files();

    let mut servers = ensemble.start(&[1, 2, 3]);
    let mut holder = ensemble.client(1);
    assert_eq!(holder.create_ephemeral("/lock"), 0);
    ensemble.create("/kept", &[1, 2, 3]);
    servers[0].stop();
    ensemble.create("/lost", &[2, 3]);
    drop(servers);

    // The order of the operator: a new ensemble id, and the incarnation of the disk that is kept.
    let kept = std::fs::read_to_string(ensemble.dir(1).path("data/quorate-identity")).unwrap();
    let kept = kept.lines().find_map(|line| line.strip_prefix("incarnation=")).unwrap();
    files.remove("token");
    files.write("id", "new");
    files.write("retired", &format!("ensemble=old keep={kept} epoch=1001\n"));

    // The other two would be a quorum with later data.
    let _servers = ensemble.start(&[2, 3, 1]);
    for id in [2, 3] {
        let mut client = ensemble.client(id);
        assert!(client.data("/kept").is_ok() && client.data("/lost").is_err());
        assert_eq!(client.data("/lock"), Err(-101), "the sessions continue");
        assert!(ensemble.dir(id).names("data").iter().any(|name| name.starts_with("stale-")));
    }

    // Here the membership stays, so one complete disk of three is left, and its recovery jumps once more.
    assert_eq!(std::fs::read_to_string(ensemble.dir(1).path("data/version-2/currentEpoch")).unwrap(), "2002");
}

#[test]
fn operator_restore_order_replaces_the_data_once_and_its_undo_brings_it_back() {
    let (files, ensemble) = with_identity_files();
    let [id, backup] = ["id", "tree.gz"].map(|name| files.path(name).display().to_string());
    let run = |arguments: &[&str]| ProgramOutput::new(quorate().args(arguments).output().unwrap());
    let stop =
        |servers: Vec<Server>| servers.into_iter().for_each(|mut server| assert!(server.stop().success()));
    let has = |id, path| ensemble.client(id).data(path).is_ok();

    let servers = ensemble.start(&[1, 2, 3]);
    ensemble.create("/saved", &[1, 2, 3]);
    let mut holder = ensemble.client(1);
    assert_eq!(holder.create_ephemeral("/lock"), 0);
    stop(servers);
    files.remove("token");
    run(&["snapshot", "save", &backup, "--config", &ensemble.file(1)]).expect_success();
    let servers = ensemble.start(&[1, 2, 3]);
    ensemble.create("/later", &[1, 2, 3]);

    // The backup is copied to two running members. A copy that has changed on its way is refused.
    let mut verify =
        quorate().args(["snapshot", "stage", "verify", &backup]).stdout(Stdio::piped()).spawn().unwrap();
    let verified = BufReader::new(verify.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    verify.kill().and_then(|()| verify.wait()).unwrap();
    let receive = |id, content: &str| {
        let mut command = quorate();
        command.args(["snapshot", "stage", "receive", &ensemble.dir(id).data(), &verified]);
        ProgramOutput::new(command.stdin(std::fs::File::open(content).unwrap()).output().unwrap())
    };
    assert!(receive(3, &id).expect_failure(1).contains("damaged"));
    let disks = [1, 2].map(|id| {
        receive(id, &backup).expect_success();
        let text = std::fs::read_to_string(ensemble.dir(id).path("data/quorate-identity")).unwrap();
        text.lines().find_map(|line| line.strip_prefix("incarnation=")).unwrap().to_owned()
    });
    stop(servers);

    let checksum = serde_json::from_str::<serde_json::Value>(&verified).unwrap()["checksum"].take();
    let restore =
        format!("ensemble=old restore={} disks={} epoch=5000\n", checksum.as_str().unwrap(), disks.join(","));
    files.write("id", "restored");
    files.write("retired", &restore);
    let servers = ensemble.start(&[3, 1, 2]);
    assert!((1..=3).all(|id| has(id, "/saved") && !has(id, "/later") && !has(id, "/lock")));
    assert!(!ensemble.dir(1).path("data/quorate-restore").exists());
    ensemble.create("/restored", &[1, 2, 3]);
    stop(servers);

    let servers = ensemble.start(&[1, 2, 3]);
    assert!(has(1, "/restored"), "the order was applied again");
    for (id, expected) in [(1, "true\n"), (3, "false\n")] {
        let check = ["snapshot", "stage", "has-old-data", "5000", "--data-dir", &ensemble.dir(id).data()];
        assert_eq!(run(&check).expect_success(), expected);
    }
    stop(servers);

    files.write("id", "undone");
    files.write(
        "retired",
        &format!("{restore}ensemble=restored undo=5000 disks={} epoch=6000\n", disks.join(",")),
    );
    let _servers = ensemble.start(&[3, 1, 2]);
    assert!((1..=3).all(|id| has(id, "/later") && !has(id, "/restored")));
}

/// Flips a bit in the txn that has created this node.
fn damage_txn(dir: &Dir, node: &str) {
    let log = dir.names("data/version-2").into_iter().find(|name| name.starts_with("log.")).unwrap();
    let path = dir.path("data/version-2").join(log);
    let mut bytes = std::fs::read(&path).unwrap();
    let at = bytes.windows(node.len()).position(|part| part == node.as_bytes()).unwrap();
    bytes[at] ^= 1;
    std::fs::write(path, bytes).unwrap();
}

#[test]
fn recover_accepts_a_damaged_disk_without_reconfig_and_the_ensemble_continues() {
    let ensemble = Disks::new(3, "preAllocSize=64\n");
    let servers = ensemble.start(&[1, 2, 3]);
    assert_eq!(ensemble.client(1).create_ephemeral("/lock"), 0);
    ["/first", "/kept", "/lost"].iter().for_each(|node| ensemble.create(node, &[1, 2, 3]));
    drop(servers);
    for (id, node) in [(1, "/lost"), (2, "/kept"), (3, "/first")] {
        damage_txn(ensemble.dir(id), node);
    }

    let check = quorate().args(["log", "check", "--config", &ensemble.file(1)]).output().unwrap();
    let advice = ProgramOutput::new(check).expect_failure(22);
    assert!(advice.contains("just start") && !advice.contains("log cut"), "{advice}");

    // A backup is often taken from a copy of the directories, on which no member may just start.
    let copy = ensemble.dir(1).path("copy.gz").display().to_string();
    let save = quorate().args(["snapshot", "save", &copy, "--config", &ensemble.file(1)]).output().unwrap();
    let advice = ProgramOutput::new(save).expect_failure(22);
    assert!(advice.contains("another voter") && !advice.contains("just start"), "{advice}");

    let text = recover(&[&ensemble.file(1), &ensemble.file(2)], "1\n").expect_success();
    assert!(text.contains("damaged") && text.contains("recovers by itself once every voter runs"), "{text}");
    let _servers = ensemble.start(&[1, 2, 3]);
    for id in 1..=3 {
        let mut client = ensemble.client(id);
        assert!(client.data("/kept").is_ok() && client.data("/lost").is_err());
        assert_eq!(client.data("/lock"), Err(-101));
    }
    assert!(ensemble.dir(3).path("data/damaged-1/log.100000001").exists());
}

#[test]
fn standalone_server_refuses_damage_until_recover_accepts_it() {
    let (dir, port) = (Dir::new(), free_port());
    let config =
        format!("dataDir={}\nclientPort={port}\nadmin.enableServer=false\npreAllocSize=64\n", dir.data());
    let mut server = Server::start(&dir, &config, &[]);
    let mut client = Client::connect(port);
    assert_eq!((client.create("/kept", b"1"), client.create("/lost", b"1")), (0, 0));
    client.close();
    assert!(server.stop().success());

    let file = dir.path("zoo.cfg").display().to_string();
    assert!(recover(&[&file], "").expect_failure(2).contains("a standalone server needs no quorum"));
    damage_txn(&dir, "lost");
    let start = quorate().args(["server", "--stop-with-stdin", &file]).output().unwrap();
    assert!(ProgramOutput::new(start).expect_failure(22).contains("`quorate recover CONFIG`"));

    let evidence = recover(&[&file, "--dry-run"], "").expect_success();
    assert!(evidence.contains("Writes after 0x2 may be missing. The disk had txns up to 0x4."), "{evidence}");

    // The copy of `log fix` counts only once it has replaced the log.
    let is_copy_named = || recover(&[&file, "--dry-run"], "").stderr.contains("first move that copy");
    assert!(!is_copy_named());
    let fix = quorate().args(["log", "fix"]).arg(dir.path("data/version-2/log.1")).output().unwrap();
    ProgramOutput::new(fix).expect_success();
    assert!(is_copy_named());

    recover(&[&file, "--yes"], "").expect_success();
    let _server = Server::start(&dir, &config, &["set aside"]);
    let mut client = Client::connect(port);
    assert!(client.data("/kept").is_ok() && client.data("/lost").is_err());
    assert!(dir.path("data/version-2/replaced-1.log.1").exists());
}
