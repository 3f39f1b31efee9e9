//! Each way back in history: a client that has seen a dropped txn loses its session, and no other client does.
//!
//! Invariants:
//! * every test keeps the sessions in the data, so only the dropped zxids can end one.
//!
//! See also: the same under ordinary faults (`tests/sim/invariants/dropped_zxids.rs`), applications that hold locks
//! (`tests/system/manual/contenders.py`).

use std::process::{Command, Stdio};

use crate::testkit::client::{Client, http, query};
use crate::testkit::files::{EnsembleFiles, Peer};
use crate::testkit::learners::{STANDBY_SETTINGS, standby_config};
use crate::testkit::process::{Dir, ProgramOutput, Server, free_port, program};
use crate::testkit::wait::until;

const SETTINGS: &str = "tickTime=2000\ninitLimit=10\nsyncLimit=5\nadmin.serverAddress=127.0.0.1\n\
    reconfigEnabled=true\nstandaloneEnabled=false\n4lw.commands.whitelist=*\n";
const ALL: [usize; 3] = [0, 1, 2];
const NO_NODE: i32 = -101;

/// Three voters by their index, and maybe an observer.
struct Members(EnsembleFiles);

impl Members {
    fn new(observers: &[Peer]) -> Members {
        let peers = (1..=3).map(Peer::new).chain(observers.iter().copied());
        Members(EnsembleFiles::new(peers, SETTINGS).with_admin_ports())
    }

    fn port(&self, at: usize) -> u16 {
        self.0.peers[at].client
    }

    fn start(&self, indexes: &[usize]) -> Vec<Server> {
        serving(indexes.iter().map(|at| self.0.spawn(*at, "", &[])))
    }

    /// Starts the voters so that the first one follows, and can stop without an election.
    fn start_with_first_following(&self) -> Vec<Server> {
        let mut servers = self.start(&ALL);
        if query(self.port(0), "srvr").contains("Mode: leader") {
            servers[0].kill();
            servers[1..].iter_mut().for_each(Server::wait_until_serving);
            servers[0] = self.start(&[0]).remove(0);
        }
        servers
    }

    /// Waits until these members have every txn in their logs.
    fn sync(&self, indexes: &[usize]) {
        let mut clients = Vec::from_iter(indexes.iter().map(|at| Client::connect(self.port(*at))));
        clients.iter_mut().for_each(|client| client.sync("/"));
        indexes.iter().for_each(|at| self.wait_for_mark(*at, clients[0].last_zxid));
    }

    /// Waits until the disk of a member shows that it has applied `zxid`.
    fn wait_for_mark(&self, at: usize, zxid: i64) {
        let path = self.0.dirs[at].path("data/version-2/quorate-committed");
        let mark = || Some(i64::from_be_bytes(*std::fs::read(&path).ok()?.first_chunk()?));
        until("the txn is marked as applied", || mark() >= Some(zxid));
    }

    /// Returns the settings of a standby of the voters.
    fn follow_line(&self) -> String {
        format!("quorate.follow={}\n", addresses(ALL.map(|at| self.0.peers[at].quorum)))
    }

    fn reports_dropped_txns(&self, at: usize) -> bool {
        http(self.0.admin_ports[at], "GET /v1/member", "").1.contains("\"TxnsDropped\"")
    }
}

fn addresses(ports: [u16; 3]) -> String {
    ports.map(|port| format!("127.0.0.1:{port}")).join(",")
}

fn serving(servers: impl IntoIterator<Item = Server>) -> Vec<Server> {
    let mut servers = Vec::from_iter(servers);
    servers.iter_mut().for_each(Server::wait_until_serving);
    servers
}

/// Runs the program in `dir`, which has the `zoo.cfg` of the last start.
fn run(dir: &Dir, line: &str) {
    let output = program().args(line.split(' ')).current_dir(dir.path("")).stdin(Stdio::null()).output();
    ProgramOutput::new(output.unwrap()).expect_success();
}

fn copy_disk(dir: &Dir) {
    assert!(
        Command::new("cp").arg("-a").args([dir.path("data"), dir.path("copy")]).status().unwrap().success()
    );
}

fn revert_disk(dir: &Dir) {
    std::fs::remove_dir_all(dir.path("data")).unwrap();
    std::fs::rename(dir.path("copy"), dir.path("data")).unwrap();
}

/// Two clients whose sessions are older than the point to which a history goes back.
struct Holders {
    /// It has taken `/early` before that point, and has been idle since.
    early: Client,
    /// It takes `/late` after that point.
    late: Client,
}

impl Holders {
    fn new(port: u16) -> Holders {
        let (late, mut early) = (Client::connect(port), Client::connect(port));
        assert_eq!(early.create_ephemeral("/early"), 0);
        Holders { early, late }
    }

    fn take_late_lock(&mut self) {
        assert_eq!(self.late.create_ephemeral("/late"), 0);
    }

    /// Checks that the server on `port` ends only the session whose lock is gone.
    #[track_caller]
    fn check(&self, port: u16) {
        assert_expired(&self.late, port);
        let mut early = resumed(&self.early, port);
        assert_eq!((early.data("/early"), early.data("/late")), (Ok(Vec::new()), Err(NO_NODE)));
    }
}

#[track_caller]
fn assert_expired(client: &Client, port: u16) {
    assert_eq!(client.resume(port).unwrap().session, 0, "the session has outlived {:#x}", client.last_zxid);
}

#[track_caller]
fn resumed(client: &Client, port: u16) -> Client {
    let resumed = client.resume(port).unwrap();
    assert_eq!(resumed.session, client.session, "a client that has seen {:#x} is refused", client.last_zxid);
    resumed
}

#[test]
fn restore_with_kept_sessions_and_its_undo_expire_the_clients_of_the_other_history() {
    let members = Members::new(&[]);
    let (servers, dirs) = (members.start(&ALL), &members.0.dirs);
    let mut holders = Holders::new(members.port(0));
    let backup = dirs[0].path("backup").display().to_string();
    run(&dirs[0], &format!("snapshot save {backup} --admin 127.0.0.1:{}", members.0.admin_ports[0]));
    holders.take_late_lock();
    drop(servers);

    dirs.iter()
        .for_each(|dir| run(dir, &format!("snapshot restore {backup} --config zoo.cfg --keep-sessions")));
    let servers = members.start(&ALL);
    ALL.iter().for_each(|at| holders.check(members.port(*at)));
    let mut of_restored = resumed(&holders.early, members.port(0));
    assert_eq!(of_restored.create_ephemeral("/restored"), 0);
    drop(servers);

    // The range of the restore goes with the restored history.
    dirs.iter().for_each(|dir| run(dir, "snapshot restore --undo --config zoo.cfg"));
    let _servers = members.start(&ALL);
    for port in ALL.map(|at| members.port(at)) {
        assert_expired(&of_restored, port);
        assert_eq!(resumed(&holders.late, port).data("/late"), Ok(Vec::new()));
    }
}

/// Starts `quorate sidecar --bundle` in front of the server on `member`.
fn start_relay(dir: &Dir, member: u16, port: u16) -> Server {
    std::fs::create_dir(dir.path("bundle")).unwrap();
    dir.write("bundle/connectString", &format!("127.0.0.1:{member}"));
    dir.write("bundle/username", "shop");
    dir.write("bundle/password", "secret");

    let mut command = program();
    command.args(["sidecar", "--bundle"]).arg(dir.path("bundle"));
    command.args([format!("--listen=127.0.0.1:{port}"), format!("--probe-port={}", free_port())]);
    let mut relay = Server::run(command.stdout(Stdio::null()).stderr(Stdio::piped()), &[]);
    relay.wait_for("connect the application to");
    relay
}

#[test]
fn standalone_server_and_its_relay_expire_clients_after_a_restore_and_its_undo() {
    let (dir, [port, admin, relay_port]) = (Dir::new(), [(); 3].map(|()| free_port()));
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule";
    dir.write("jaas.conf", &format!("Server {{ {module} required user_shop=\"secret\"; }};\n"));
    let config = format!(
        "dataDir={}\ntickTime=2000\nclientPort={port}\nadmin.serverAddress=127.0.0.1\nadmin.serverPort={admin}\n\
         java.security.auth.login.config={}\n",
        dir.data(),
        dir.path("jaas.conf").display()
    );
    let server = Server::start(&dir, &config, &[]);
    let _relay = start_relay(&dir, port, relay_port);
    let mut holders = Holders::new(relay_port);
    run(&dir, &format!("snapshot save backup --admin 127.0.0.1:{admin}"));
    holders.take_late_lock();
    drop(server);

    // The range outlasts txns and restarts.
    run(&dir, "snapshot restore backup --config zoo.cfg --keep-sessions");
    let server = Server::start(&dir, &config, &[]);
    let mut of_restored = resumed(&holders.early, port);
    assert_eq!(of_restored.create_ephemeral("/restored"), 0);
    drop(server);
    let server = Server::start(&dir, &config, &[]);
    holders.check(port);
    until("the relay has a member", || Client::try_resume(relay_port, (0, &[0; 16]), 0).is_ok());
    holders.check(relay_port);

    // A client that is merely ahead gets no reply, and a new session is not checked.
    assert!(Client::try_resume(port, (of_restored.session, &of_restored.password), i64::MAX).is_err());
    assert_ne!(Client::try_resume(port, (0, &[0; 16]), holders.late.last_zxid).unwrap().session, 0);
    drop(server);

    run(&dir, "snapshot restore --undo --config zoo.cfg");
    let _server = Server::start(&dir, &config, &[]);
    assert_expired(&of_restored, port);
    assert_eq!(resumed(&holders.late, port).data("/late"), Ok(Vec::new()));
}

/// Returns three stopped members, of which the first has missed the late lock.
fn stopped_with_lagging_member() -> (Members, Holders) {
    let members = Members::new(&[]);
    let mut servers = members.start_with_first_following();
    let mut holders = Holders::new(members.port(1));
    members.sync(&[0]);
    servers[0].kill();
    holders.take_late_lock();
    members.wait_for_mark(1, holders.late.last_zxid);
    (members, holders)
}

#[test]
fn recover_with_kept_sessions_expires_the_lost_lock_and_the_returning_member_reports_it() {
    let (members, holders) = stopped_with_lagging_member();
    run(&members.0.dirs[0], "recover zoo.cfg --keep-sessions --yes");
    let _first = members.start(&[0]);
    holders.check(members.port(0));

    let _returned = members.start(&[1]);
    holders.check(members.port(1));
    until("the returning member has the condition", || members.reports_dropped_txns(1));
    assert!(!members.reports_dropped_txns(0));
}

#[test]
fn automatic_recovery_expires_the_lost_lock() {
    let (members, holders) = stopped_with_lagging_member();
    members.0.dirs[1..].iter().for_each(|dir| dir.remove("data/version-2"));
    let _servers = members.start(&ALL);
    ALL.iter().for_each(|at| holders.check(members.port(*at)));
}

#[test]
fn older_copies_of_all_disks_expire_the_lost_lock_on_every_kind_of_server() {
    let members = Members::new(&[Peer::new(4).with_role("observer")]);
    let (servers, dirs) = (members.start(&ALL), &members.0.dirs[..3]);
    let mut holders = Holders::new(members.port(0));
    members.sync(&ALL);
    for (server, dir) in servers.iter().zip(dirs) {
        server.pause();
        copy_disk(dir);
        server.resume();
    }
    holders.take_late_lock();
    drop(servers);
    dirs.iter().for_each(revert_disk);

    // The range is on the disks, so the leader after the next one has it, too.
    drop(members.start(&ALL));
    let _servers = members.start(&[0, 1, 2, 3]);
    let [(guest_dir, guest), (standby_dir, standby)] = [(); 2].map(|()| (Dir::new(), free_port()));
    let guest_config = format!(
        "dataDir={}\nclientPort={guest}\n{STANDBY_SETTINGS}admin.enableServer=false\nquorate.guestOf={}\n",
        guest_dir.data(),
        addresses(ALL.map(|at| members.port(at)))
    );
    let standby_config = standby_config(&standby_dir, 100, standby) + "admin.enableServer=false\n";
    let _learners = serving([
        Server::spawn(&guest_dir, &guest_config, &[]),
        Server::spawn(&standby_dir, &(standby_config + &members.follow_line()), &[]),
    ]);
    until("the guest serves by itself", || query(guest, "srvr").contains("Mode: observer"));
    (0..4).map(|at| members.port(at)).chain([guest, standby]).for_each(|port| holders.check(port));
}

#[test]
fn member_and_standby_keep_an_applied_txn_that_an_older_disk_has_lost() {
    let members = Members::new(&[]);
    let (reverted, keeper) = (&members.0.dirs[1], &members.0.dirs[2]);
    let mut servers = members.start_with_first_following();
    let (standby_dir, standby_port) = (Dir::new(), free_port());
    let config = standby_config(&standby_dir, 100, standby_port) + "admin.enableServer=false\n";
    let mut standby = Server::start(&standby_dir, &(config + &members.follow_line()), &[]);

    // The lost write leaves no trace that a comparison of trees could find.
    let mut client = Client::connect(standby_port);
    assert_eq!(client.create("/node", b""), 0);
    members.sync(&ALL);
    servers[0].kill();
    servers[1].pause();
    copy_disk(reverted);
    servers[1].resume();
    assert_eq!(client.set("/node", b"acknowledged"), 0);
    members.wait_for_mark(2, client.last_zxid);
    standby.pause();
    drop(servers);
    revert_disk(reverted);

    // A start keeps only the last MiB of its log in memory, so the leader sends a snapshot above the lost txn.
    let servers = members.start(&[0, 1]);
    let mut writer = Client::connect(members.port(0));
    (0..6).for_each(|_| assert_eq!(writer.set("/node", &vec![0; 500_000]), 0));
    members.sync(&[0, 1]);
    drop(servers);
    let _servers = members.start(&[0, 1]);
    let mut returned = members.0.spawn(2, "", &[]);
    returned.wait_for("set aside as replaced-N");
    assert!(!returned.has_logged("goes back below"), "the leader has not sent a later snapshot");
    returned.wait_until_serving();
    until("the member has the condition", || members.reports_dropped_txns(2));
    let names = keeper.names("data/version-2").into_iter().filter(|name| name.starts_with("replaced-"));
    let files = Vec::from_iter(names.map(|name| keeper.path("data/version-2").join(name)));
    let has_write = |file| std::fs::read(file).unwrap().windows(12).any(|bytes| bytes == b"acknowledged");
    assert!(files.iter().any(has_write), "{files:?}");

    standby.resume();
    standby.wait_for("divergence=LacksTxns");

    // The remedy ends the condition.
    files.iter().for_each(|file| std::fs::remove_file(file).unwrap());
    until("the condition ends", || !members.reports_dropped_txns(2));
}

#[test]
fn forced_promotion_expires_the_lock_that_the_standbys_have_missed() {
    let members = Members::new(&[]);
    let source = members.start(&ALL);
    let files = EnsembleFiles::new((100..103).map(Peer::new), SETTINGS).with_admin_ports();
    let (lone_dir, [lone, lone_admin]) = (Dir::new(), [(); 2].map(|()| free_port()));
    let lone_config = standby_config(&lone_dir, 200, lone)
        + &format!("admin.serverAddress=127.0.0.1\nadmin.serverPort={lone_admin}\n{}", members.follow_line());
    let spawn_standbys = || {
        let standbys = ALL.map(|at| files.spawn(at, &members.follow_line(), &[]));
        Vec::from_iter(standbys.into_iter().chain([Server::spawn(&lone_dir, &lone_config, &[])]))
    };

    let standbys = serving(spawn_standbys());
    let mut holders = Holders::new(members.port(0));
    let ports = Vec::from_iter(files.peers.iter().map(|peer| peer.client).chain([lone]));
    ports.iter().for_each(|port| Client::connect(*port).sync("/"));
    drop(standbys);
    holders.take_late_lock();
    drop(source);

    // One standby without peers becomes a standalone server, which records the range without an election.
    let mut standbys = spawn_standbys();
    standbys.iter_mut().for_each(|standby| standby.wait_for("kind=admin"));
    for admin in [addresses(ALL.map(|at| files.admin_ports[at])), format!("127.0.0.1:{lone_admin}")] {
        run(&lone_dir, &format!("promote --force --admin {admin}"));
    }
    let _standbys = serving(standbys);
    assert!(query(lone, "srvr").contains("Mode: standalone"));
    ports.iter().for_each(|port| holders.check(*port));
}

#[test]
fn idle_elections_and_a_standalone_run_of_a_sole_voter_end_no_session() {
    let peer = Peer::new(1);
    let files = EnsembleFiles::new([peer], "tickTime=2000\ninitLimit=10\nsyncLimit=5\n");
    let start = |more| serving([files.spawn(0, more, &[])]);
    let server = start("standaloneEnabled=false\n");
    let mut client = Client::connect(peer.client);
    assert_eq!(client.create_ephemeral("/lock"), 0);
    drop(server);

    // A read shows the start of the epoch, which is no txn.
    let server = start("standaloneEnabled=false\n");
    let mut reader = resumed(&client, peer.client);
    assert!(reader.data("/lock").is_ok());
    assert_eq!(reader.last_zxid, 2 << 32);
    drop(server);
    let server = start("standaloneEnabled=false\n");
    resumed(&reader, peer.client);
    drop(server);

    // A standalone server continues the first epoch, with zxids that those elections have dropped.
    let server = start("");
    let mut writer = resumed(&client, peer.client);
    assert_eq!((writer.create("/alone", b""), writer.last_zxid >> 32), (0, 1));
    resumed(&writer, peer.client);
    drop(server);
    let _server = start("standaloneEnabled=false\n");
    resumed(&writer, peer.client);
}
