//! Standbys: servers that follow an ensemble which does not know them, and an ensemble of their own afterwards.
//!
//! Invariants:
//! * the membership of the followed ensemble stays as it is.
//!
//! See also: standbys of Apache ZooKeeper (`tests/system/apache`), with faults (`tests/sim`).

use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use crate::testkit::client::{Client, query};
use crate::testkit::ensemble::{Member, spawn_members};
use crate::testkit::files::{EnsembleFiles, Peer};
use crate::testkit::keys::TestCertificates;
use crate::testkit::learners::{STANDBY_SETTINGS, follow_lines, standby_config};
use crate::testkit::process::{Dir, PROGRAM, ProgramOutput, Server, free_port, isolated, run_until_exit};
use crate::testkit::wait::until;

/// Starts three members with these additional settings. Returns them, and the settings that follow them.
fn source(more: &str) -> (Vec<Member>, String) {
    let mut members = spawn_members(
        3,
        more,
        &["no voter to transfer leadership to", "disconnecting an observer", "skipACL=yes"],
    );
    members.iter_mut().for_each(|member| member.server.wait_until_serving());
    let follow = follow_lines(&members);
    (members, follow)
}

fn membership(port: u16) -> String {
    let mut client = Client::connect(port);
    let text = String::from_utf8(client.data("/zookeeper/config").unwrap()).unwrap();
    client.close();
    text
}

/// An ensemble with the ids 100, 101 and 102.
struct Standbys(EnsembleFiles);

impl Standbys {
    fn new() -> Standbys {
        Standbys(EnsembleFiles::new((100..103).map(Peer::new), STANDBY_SETTINGS).with_admin_ports())
    }

    fn client_port(&self, index: usize) -> u16 {
        self.0.peers[index].client
    }

    /// Starts a server without waiting for it.
    fn start_one(&self, index: usize, more: &str) -> Server {
        let expected_warnings = [
            "no voter",
            "member unreachable",
            "code=SourceLost",
            "code=SourceSettingsDiffer",
            "promoted without this one",
            "the old ensemble",
        ];
        let more = format!("clientPort={}\nadmin.serverAddress=127.0.0.1\n{more}", self.client_port(index));
        self.0.spawn(index, &more, &expected_warnings)
    }

    /// Starts all servers, and waits until they serve.
    fn start(&self, more: &str) -> Vec<Server> {
        let mut servers: Vec<Server> = (0..3).map(|index| self.start_one(index, more)).collect();
        servers.iter_mut().for_each(Server::wait_until_serving);
        servers
    }

    /// Runs `quorate promote`.
    fn promote(&self, flags: &[&str]) -> ProgramOutput {
        let ports = self.0.admin_ports.iter().map(|admin| format!("127.0.0.1:{admin}")).collect::<Vec<_>>();
        let mut command = isolated(PROGRAM);
        ProgramOutput::new(
            command.args(["promote", "--admin", &ports.join(",")]).args(flags).output().unwrap(),
        )
    }
}

/// Returns the epoch of the last txn that a server shows.
fn epoch(port: u16) -> u64 {
    let reply = query(port, "srvr");
    let zxid = reply.lines().find_map(|line| line.strip_prefix("Zxid: 0x")).unwrap();
    u64::from_str_radix(zxid, 16).unwrap() >> 32
}

/// Returns the value of a metric, as soon as the server has it.
fn wait_for_metric(port: u16, name: &str) -> u64 {
    let prefix = format!("zk_{name}\t");
    until(&format!("there is a metric {name}"), || {
        query(port, "mntr").lines().find_map(|line| Some(line.strip_prefix(&prefix)?.parse().unwrap()))
    })
}

/// Creates nodes through one connection to each port, before, during and after `action`. Returns their paths.
fn write_during(ports: [u16; 3], action: impl FnOnce() + Send) -> Vec<String> {
    let (is_over, started) = (AtomicBool::new(false), Barrier::new(ports.len() + 1));
    let write = |port: u16| {
        let (mut client, mut paths) = (Client::connect(port), Vec::new());
        started.wait();
        loop {
            let is_last = is_over.load(Relaxed);
            paths.push(format!("/{port}-{}", paths.len()));
            assert_eq!(client.create(&paths[paths.len() - 1], b""), 0);
            if is_last {
                return paths;
            }
        }
    };

    std::thread::scope(|scope| {
        let writers = ports.map(|port| scope.spawn(move || write(port)));
        started.wait();

        // The writers must also end if the action fails.
        let result = scope.spawn(action).join();
        is_over.store(true, Relaxed);
        result.unwrap();
        writers.into_iter().flat_map(|writer| writer.join().unwrap()).collect()
    })
}

#[test]
fn standby_serves_clients_without_joining_the_source() {
    let (mut members, follow) = source("");
    let before = membership(members[0].port);
    let (dir, port) = (Dir::new(), free_port());
    let config = format!("{}admin.enableServer=false\n{follow}", standby_config(&dir, 100, port));
    let mut standby = Server::start(&dir, &config, &["code=SourceLost", "code=SourceSettingsDiffer"]);

    let (mut near, mut far) = (Client::connect(port), Client::connect(members[0].port));
    assert_eq!(near.session.to_be_bytes()[0], 100, "session ids begin with the id of the standby");
    assert_eq!((near.create("/near", b"1"), near.create_ephemeral("/mine")), (0, 0));
    far.sync("/");
    assert_eq!(far.data("/near"), Ok(b"1".to_vec()));
    assert_eq!(far.create("/far", b"2"), 0);
    near.sync("/");
    assert_eq!(near.data("/far"), Ok(b"2".to_vec()));

    assert!(query(port, "srvr").contains("Mode: observer"));
    assert!(query(port, "mntr").contains("\nzk_quorate_source_connected\t1\n"));
    assert_eq!((membership(members[0].port), membership(port)), (before.clone(), before));

    // The session continues on a member.
    let mut moved = Client::reconnect(members[1].port, near.session, &near.password);
    assert_eq!((moved.session, moved.data("/mine")), (near.session, Ok(Vec::new())));

    // The standby has everything on its own disk, and finds the next leader.
    let leader = members.iter().position(|member| query(member.port, "srvr").contains("leader"));
    members[leader.expect("one leads")].server.kill();
    standby.wait_for("to=Looking");
    standby.wait_until_serving();
    assert_eq!(Client::connect(port).create("/after", b""), 0);
    assert!(standby.stop().success());
}

#[test]
fn detached_standbys_form_an_ensemble_with_epochs_beyond_the_source() {
    let (members, follow) = source("reconfigEnabled=true\nskipACL=yes\n");
    let ensemble = Standbys::new();
    let port = ensemble.client_port(0);
    let mut standbys = ensemble.start(&follow);

    let mut client = Client::connect(port);
    assert_eq!((client.create("/a", b"1"), client.create_ephemeral("/mine")), (0, 0));

    // The standbys log this change of the source's membership, which must not become theirs.
    let source = members[1].port;
    let mut shell = isolated(PROGRAM);
    shell.args(["shell", "--server", &format!("127.0.0.1:{source}"), "-e", "reconfig -remove 1"]);
    assert!(shell.output().unwrap().status.success());
    (0..3).for_each(|index| Client::connect(ensemble.client_port(index)).sync("/"));
    standbys.iter_mut().for_each(|standby| assert!(standby.stop().success()));

    // Without their source in the settings, they wait for the command.
    let mut own = [0, 1, 2].map(|index| ensemble.start_one(index, "reconfigEnabled=true\n"));
    own.iter_mut().for_each(|server| server.wait_for("kind=election"));
    let report = query(ensemble.client_port(0), "memb");
    assert!(report.contains("quorate.follow is missing"), "{report}");
    ensemble.promote(&["--force"]).expect_success();
    own.iter_mut().for_each(Server::wait_until_serving);
    let mut moved = Client::reconnect(port, client.session, &client.password);
    assert_eq!((moved.session, moved.data("/mine")), (client.session, Ok(Vec::new())));
    assert_eq!(moved.create("/b", b""), 0);
    assert_eq!(membership(port).lines().filter(|line| line.starts_with("server.10")).count(), 3);

    let mut left = Client::connect(source);
    assert_eq!((left.create("/c", b""), left.data("/b")), (0, Err(-101)), "the source is another ensemble");
    let epochs = (epoch(source), epoch(port));
    assert!(epochs.0 < 10 && epochs.1 > 1 << 16, "{epochs:?}");
}

#[test]
fn standbys_use_tls_and_sasl_only_towards_the_source() {
    let dir = Dir::new();
    let (keys, module) = (TestCertificates::new(&dir), "org.apache.zookeeper.server.auth.DigestLoginModule");
    let users = format!("QuorumServer {{ {module} required user_zk=\"one\"; }};\n");
    let login = format!("QuorumLearner {{ {module} required username=\"zk\" password=\"one\"; }};\n");
    dir.write("jaas.conf", &(users + &login));
    dir.write("password", "one\n");

    let (_members, follow) = source(&format!(
        "sslQuorum=true\n{}quorum.auth.enableSasl=true\nquorum.auth.learnerRequireSasl=true\n\
         quorum.auth.serverRequireSasl=true\njava.security.auth.login.config={}\n",
        keys.lines("ssl.quorum", "member"),
        dir.path("jaas.conf").display()
    ));

    let (ensemble, other) = (Standbys::new(), Dir::new());
    let untrusted = TestCertificates::new(&other).lines("quorate.follow.ssl", "standby");
    let mut refused = ensemble.start_one(0, &format!("{follow}quorate.follow.sslQuorum=true\n{untrusted}"));
    refused.wait_for("cannot follow the source");
    assert!(refused.has_logged("TLS: "), "the warning has the reason");
    refused.kill();

    let _standbys = ensemble.start(&format!(
        "{follow}quorate.follow.sslQuorum=true\n{}quorate.follow.user=zk\n\
         quorate.follow.passwordFile={}\n",
        keys.lines("quorate.follow.ssl", "standby"),
        dir.path("password").display()
    ));

    let mut client = Client::connect(ensemble.client_port(0));
    assert_eq!(client.create("/a", b"1"), 0);
    assert!(ensemble.promote(&["--abandon-clients"]).expect_success().contains("the new ensemble serves"));
    assert_eq!((client.data("/a"), client.create("/b", b"")), (Ok(b"1".to_vec()), 0));
}

#[test]
fn promoted_standbys_keep_their_connections_and_every_write() {
    let ((members, following), ensemble) = (source("4lw.commands.whitelist=*\n"), Standbys::new());
    let mut standbys = ensemble.start(&following);
    let mut client = Client::connect(ensemble.client_port(0));
    assert_eq!(client.create_ephemeral("/mine"), 0);

    // Nothing happens while a client still uses the source.
    let unmoved = Client::connect(members[0].port);
    (0..3).for_each(|index| Client::connect(ensemble.client_port(index)).close());
    let refused = ensemble.promote(&[]);
    let listed = refused.stdout.lines().find(|line| line.starts_with(&format!("0x{:x} ", unmoved.session)));
    assert!(listed.is_some_and(|line| line.contains("127.0.0.1:")), "{}", refused.stdout);
    assert!(
        refused.stdout.contains("leader") && refused.stdout.contains("no reconfigEnabled=true"),
        "{}",
        refused.stdout
    );
    assert!(refused.expect_failure(1).contains("1 of the sessions"));
    assert!(ensemble.promote(&["--abandon-clients", "--dry-run"]).expect_success().contains("ready: "));
    assert!(query(ensemble.client_port(0), "srvr").contains("Mode: observer"));

    let acknowledged = write_during([0, 1, 2].map(|index| ensemble.client_port(index)), || {
        let promoted = ensemble.promote(&["--abandon-clients"]).expect_success();
        assert!(
            promoted.contains("the new ensemble serves") && promoted.contains("disable --now"),
            "{promoted}"
        );
    });

    client.sync("/");
    assert!(acknowledged.iter().all(|path| client.data(path).is_ok()));
    assert_eq!((client.data("/mine"), client.create("/after", b"")), (Ok(Vec::new()), 0));
    assert!(ensemble.promote(&[]).expect_success().contains("promoted already"));
    assert_eq!(Client::connect(members[0].port).data("/after"), Err(-101));

    // With its later epoch, a member that followed again would push the source there.
    assert!(standbys[0].stop().success());
    standbys[0] = ensemble.start_one(0, &following);
    standbys[0].wait_until_serving();
    assert_eq!(Client::connect(ensemble.client_port(0)).data("/after"), Ok(Vec::new()));
    let epochs = (epoch(members[0].port), epoch(ensemble.client_port(0)));
    assert!(epochs.0 < 10 && epochs.1 > 1 << 16, "{epochs:?}");
    let clients = wait_for_metric(ensemble.client_port(0), "quorate_source_clients");
    assert!(clients >= 1, "the client that has not moved is noticed");
}

#[test]
fn single_reconfig_replaces_the_source_members() {
    let dir = Dir::new();
    dir.write("password", "one\n");
    dir.write("super", "digest super:one\n");
    let (mut members, follow) = source(&format!(
        "reconfigEnabled=true\nquorate.superPasswordFile={}\n",
        dir.path("password").display()
    ));

    let (ensemble, settings) = (Standbys::new(), format!("{follow}reconfigEnabled=true\n"));
    let mut standbys = ensemble.start(&settings);
    let mut unmoved = Client::connect(members[0].port);
    assert_eq!(unmoved.create_ephemeral("/mine"), 0);
    (0..3).for_each(|index| Client::connect(ensemble.client_port(index)).close());

    let refused = ensemble.promote(&[]);
    assert!(refused.stdout.contains("needs a user in --source-auth-file"), "{}", refused.stdout);
    refused.expect_failure(1);

    // A wrong password selects no other way.
    dir.write("wrong", "digest super:two\n");
    let refused =
        ensemble.promote(&["--abandon-clients", "--source-auth-file", dir.path("wrong").to_str().unwrap()]);
    assert!(refused.expect_failure(1).contains("not promoted: the user in --source-auth-file"));

    let promoted =
        ensemble.promote(&["--source-auth-file", dir.path("super").to_str().unwrap()]).expect_success();
    assert!(promoted.contains("one reconfig has exchanged the members"), "{promoted}");

    // The client stays with its old server, which has no vote now.
    members[0].server.wait_until_serving();
    let mut unmoved = Client::reconnect(members[0].port, unmoved.session, &unmoved.password);
    assert_eq!(unmoved.create("/after", b""), 0);

    members.iter_mut().for_each(|member| member.server.kill());
    standbys.iter_mut().for_each(Server::kill);
    let _restarted = ensemble.start(&settings);
    let mut moved = Client::reconnect(ensemble.client_port(0), unmoved.session, &unmoved.password);
    assert_eq!((moved.data("/mine"), moved.data("/after")), (Ok(Vec::new()), Ok(Vec::new())));
    assert_eq!(membership(ensemble.client_port(0)).matches("server.10").count(), 3);
}

/// Servers of pravega's operator have `skipACL=yes`, and each adds itself to the membership when its pod starts.
#[test]
fn replaced_member_cannot_rejoin_after_a_restart() {
    let (mut members, follow) = source("reconfigEnabled=true\nskipACL=yes\n");
    let (ensemble, old) = (Standbys::new(), membership(members[0].port));
    let _standbys = ensemble.start(&format!("{follow}reconfigEnabled=true\n"));
    let promoted = ensemble.promote(&[]).expect_success();
    assert!(promoted.contains("one reconfig has exchanged the members"), "{promoted}");
    members[0].restart("reconfigEnabled=true\nskipACL=yes\n");
    let mut shell = isolated(PROGRAM);
    let add = format!("reconfig -add {}", old.lines().next().unwrap());
    shell.args(["shell", "--server", &format!("127.0.0.1:{}", members[0].port), "-e", &add]);
    let stderr = ProgramOutput::new(shell.output().unwrap()).expect_failure(1);
    assert!(stderr.contains("Insufficient permission"), "{stderr}");
    assert_eq!(membership(ensemble.client_port(0)).matches("server.").count(), 3);
    assert_eq!(Client::connect(members[0].port).create("/after", b""), 0);
}

#[test]
fn settings_that_differ_from_the_source_are_reported() {
    let (members, follow) = source(
        "4lw.commands.whitelist=*\njute.maxbuffer=4000000\nextendedTypesEnabled=true\nskipACL=yes\nmaxSessionTimeout=90000\n",
    );

    let mut client = Client::connect(members[0].port);
    assert_eq!(client.create("/large", &vec![0; 3_000_000]), 0);
    assert_eq!(client.create_for("/digest", "digest", &format!("user:{}=", "a".repeat(43))), 0);
    let mut shell = isolated(PROGRAM);
    shell.args(["shell", "--server", &format!("127.0.0.1:{}", members[0].port)]);
    assert!(
        shell
            .args(["-e", "create -t 600000 /ttl", "-e", "setquota -N 5 /ttl"])
            .output()
            .unwrap()
            .status
            .success()
    );

    let ensemble = Standbys::new();
    let mut standbys = ensemble.start(&follow);
    standbys[0].wait_for("a setting differs");
    let evidence = ensemble.promote(&["--dry-run", "--abandon-clients"]).expect_success();
    for difference in [
        "digestAlg is SHA-1 here, but ACLs have hashes of SHA-256",
        "extendedTypesEnabled is false here",
        "enforceQuota is false here",
        "jute.maxbuffer is 1048575 here, but a node has 3000000 bytes",
        "maxSessionTimeout is 40000 here, and 90000 there",
        "skipACL is no here, and yes there",
    ] {
        assert!(evidence.contains(difference), "{difference} is missing in {evidence}");
    }
    assert!(!evidence.contains("tickTime"), "{evidence}");

    // A txn of that size arrives, too.
    assert_eq!(client.set("/large", &vec![1; 3_000_000]), 0);
    let mut near = Client::connect(ensemble.client_port(0));
    near.sync("/");
    assert_eq!(near.data("/large").map(|data| data[0]), Ok(1));
}

#[test]
fn standby_without_members_becomes_a_standalone_server_in_a_later_epoch() {
    let (members, follow) = source("");
    let (dir, port, admin) = (Dir::new(), free_port(), free_port());
    let config = format!(
        "{}admin.serverAddress=127.0.0.1\nadmin.serverPort={admin}\n{follow}",
        standby_config(&dir, 100, port)
    );
    let mut standby = Server::start(&dir, &config, &["the old ensemble is"]);
    let mut client = Client::connect(port);
    let mut command = isolated(PROGRAM);
    ProgramOutput::new(command.args(["promote", "--admin", &format!("127.0.0.1:{admin}")]).output().unwrap())
        .expect_success();
    assert_eq!(client.create("/after", b""), 0);
    assert!(epoch(members[0].port) < 10 && epoch(port) == 1 << 16);
    assert!(standby.stop().success());
    let _restarted = Server::start(&dir, &config, &[]);
    assert_eq!(Client::connect(port).data("/after"), Ok(Vec::new()));
    assert!(query(port, "srvr").contains("Mode: standalone"));
}

#[test]
fn standbys_of_a_lost_ensemble_are_promoted_by_force() {
    let ((mut members, following), ensemble) = (source(""), Standbys::new());
    let mut standbys = ensemble.start(&following);
    let mut client = Client::connect(ensemble.client_port(1));
    assert_eq!(client.create("/a", b"1"), 0);
    (0..3).for_each(|index| Client::connect(ensemble.client_port(index)).sync("/"));

    let stderr = ensemble.promote(&["--force"]).expect_failure(1);
    assert!(stderr.contains("still connected"), "{stderr}");

    members.iter_mut().for_each(|member| member.server.kill());
    standbys.iter_mut().for_each(|standby| standby.wait_for("to=Looking"));
    let stderr = ensemble.promote(&[]).expect_failure(1);
    assert!(stderr.contains("use --force"), "{stderr}");

    // A standby that was unreachable finds that the others are promoted.
    standbys[2].kill();
    let promoted = ensemble.promote(&["--force"]).expect_success();
    assert!(promoted.contains("acknowledged is kept") && promoted.contains("cannot be known"), "{promoted}");
    standbys[..2].iter_mut().for_each(Server::wait_until_serving);
    standbys[2] = ensemble.start_one(2, &following);
    standbys[2].wait_until_serving();

    let mut moved = Client::reconnect(ensemble.client_port(1), client.session, &client.password);
    assert_eq!(
        (moved.session, moved.data("/a"), moved.create("/b", b"")),
        (client.session, Ok(b"1".to_vec()), 0)
    );
}

#[test]
fn server_with_its_own_data_refuses_to_follow_a_source() {
    let (dir, port) = (Dir::new(), free_port());
    let config = format!("{}admin.enableServer=false\n", standby_config(&dir, 100, port));
    let mut server = Server::start(&dir, &config, &[]);
    assert_eq!(Client::connect(port).create("/only-copy", b""), 0);
    assert!(server.stop().success());
    let (status, output) =
        run_until_exit(&dir, &format!("{config}quorate.follow=127.0.0.1:{}\n", free_port()));
    assert!(status != Some(0) && output.contains("name an empty dataDir"), "{status:?} {output}");
    let mut server = Server::start(&dir, &config, &[]);
    assert_eq!(Client::connect(port).data("/only-copy"), Ok(Vec::new()));
    assert!(server.stop().success());
}
