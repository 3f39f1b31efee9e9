//! The keys of `/v1/member` that show whether a change has arrived: listeners, plain connections, a rejected reload.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::members::COMING_AND_GOING;
use crate::testkit::client::{Client, http, query};
use crate::testkit::ensemble::spawn_members;
use crate::testkit::files::{ClientAddress, EnsembleFiles, Peer};
use crate::testkit::keys::TestCertificates;
use crate::testkit::learners::{follow_lines, guest_config, standby_config, wait_until_in_sync};
use crate::testkit::process::{Dir, ProgramOutput, Server, free_port, program};
use crate::testkit::wait::{REPLY_LIMIT, retry_if_slow, until};

const LIMITS: &str = "tickTime=2000\ninitLimit=10\nsyncLimit=15\n";
const REJECTED: &str = "configuration reload rejected";

fn admin_json(admin: u16, path: &str) -> Value {
    until("the admin port reports", || match http(admin, &format!("GET {path}"), "") {
        (200, body) => Ok(serde_json::from_str(&body).unwrap()),
        (_, body) => Err(body),
    })
}

fn report(admin: u16) -> Value {
    admin_json(admin, "/v1/member")
}

/// Returns the report on a client port.
fn report_by_word(port: u16) -> Value {
    serde_json::from_str(&query(port, "memb")).unwrap()
}

fn wait_for_value(expected: Value, read: impl Fn() -> Value) {
    until(&format!("the report has {expected}"), || {
        Some(read()).filter(|it| *it == expected).ok_or_else(&read)
    });
}

#[test]
fn listeners_are_the_bound_addresses_after_a_reconfig_and_a_restart() {
    let peer = Peer::new(1).with_client_address(ClientAddress::PortOnly);
    let settings = format!("{LIMITS}reconfigEnabled=true\nstandaloneEnabled=false\nskipACL=yes\n");
    let files = EnsembleFiles::new([peer], &settings).with_admin_ports();
    files.dirs[0].write("data/initialize", "");
    let client = || report(files.admin_ports[0])["listeners"]["client"].clone();
    let reconfig = |from: Peer, to: Peer| {
        let (address, line) = (format!("127.0.0.1:{}", from.client), to.to_string());
        let output = program().args(["shell", "--server", &address, "reconfig", "-add", &line]).output();
        ProgramOutput::new(output.unwrap()).expect_success();
    };
    let start =
        |config: &str| Server::start(&files.dirs[0], config, &["no ACL is checked", "cannot listen yet"]);

    let mut server = start(&files.config(0));
    let wildcard = client();
    let address: SocketAddr = wildcard.as_str().unwrap().parse().unwrap();
    assert!(address.ip().is_unspecified() && address.port() == peer.client, "{address}");

    // On Linux, the old listener has the port for every address, so it must close first.
    let local = peer.with_client_address(ClientAddress::Loopback);
    reconfig(peer, local);
    wait_for_value(json!(format!("127.0.0.1:{}", peer.client)), client);
    assert!(server.stop().success());

    // The reconfig has rewritten the file.
    let mut server = start(&std::fs::read_to_string(files.dirs[0].path("zoo.cfg")).unwrap());
    let at = |port: u16| format!("127.0.0.1:{port}");
    let listeners = json!({"client": at(peer.client), "secureClient": null, "quorum": at(peer.quorum), "election": at(peer.election)});
    assert_eq!(report(files.admin_ports[0])["listeners"], listeners);

    // The port changes, too.
    let moved = Peer { client: free_port(), ..local };
    reconfig(local, moved);
    wait_for_value(json!(at(moved.client)), client);
    assert!(server.stop().success());
}

#[test]
fn only_clients_without_tls_count_as_plain() {
    let (dir, [port, secure, admin]) = (Dir::new(), std::array::from_fn(|_| free_port()));
    let keys = TestCertificates::new(&dir);
    let config = format!(
        "dataDir={}\nclientPort={port}\nsecureClientPort={secure}\nsecureClientPortAddress=127.0.0.1\n\
         admin.serverPort={admin}\nssl.clientAuth=none\n4lw.commands.whitelist=*\n{}",
        dir.data(),
        keys.lines("ssl", "server")
    );
    let mut server = Server::start(&dir, &config, &[]);
    assert_eq!(report(admin)["listeners"]["secureClient"], format!("127.0.0.1:{secure}"));

    let tunnels = [secure, port].map(|port| keys.tunnel(port, None));
    let first = [port, tunnels[0].port].map(Client::connect);
    server.reload(&dir, &format!("{config}client.portUnification=true\n"));
    let unified = [port, tunnels[1].port].map(Client::connect);
    let plain = || report(admin)["plainConnections"].clone();
    wait_for_value(json!({"clients": 2, "peers": 0}), plain);

    let lists = admin_json(admin, "/commands/stats");
    assert_eq!(
        ["connections", "secure_connections"].map(|list| lists[list].as_array().unwrap().len()),
        [3, 1]
    );

    first.into_iter().chain(unified).for_each(Client::close);
    wait_for_value(json!({"clients": 0, "peers": 0}), plain);
    assert!(server.stop().success());
}

#[test]
fn plain_links_count_until_restarts_replace_them() {
    let dir = Dir::new();
    let stores = TestCertificates::new(&dir).lines("ssl.quorum", "member") + "portUnification=true\n";
    let mut members = spawn_members(3, &stores, &[&COMING_AND_GOING[..], &["closing"]].concat());
    members.iter_mut().for_each(|member| member.server.wait_until_serving());
    let ports = Vec::from_iter(members.iter().map(|member| member.port));
    let count = |port: &u16| report_by_word(*port)["plainConnections"]["peers"].as_u64().unwrap();
    let total = || json!(ports.iter().map(count).sum::<u64>());

    // Three connections for elections and two for replication, each counted at both ends.
    wait_for_value(json!(10), total);
    let encrypted = format!("{stores}sslQuorum=true\n");
    members.iter_mut().for_each(|member| member.reload(&encrypted));
    assert_ne!(total(), 0, "established links stay");

    members.iter_mut().for_each(|member| member.restart(&encrypted));
    wait_for_value(json!(0), total);
}

#[test]
fn guests_and_standbys_count_at_the_member_and_a_source_does_not_at_the_standby() {
    let mut members = spawn_members(1, "standaloneEnabled=false\n4lw.commands.whitelist=*\n", &[]);
    members[0].server.wait_until_serving();
    let peers = |port: u16| report_by_word(port)["plainConnections"]["peers"].clone();

    let (dir, guest) = (Dir::new(), free_port());
    let mut guest_server = Server::start(&dir, &guest_config(&dir, &members, guest), &[]);
    wait_until_in_sync(guest, &members[0]);
    assert_eq!([peers(members[0].port), peers(guest)], [1, 1]);
    assert_eq!(report_by_word(guest)["listeners"]["client"], format!("127.0.0.1:{guest}"));

    let (dir, standby) = (Dir::new(), free_port());
    let config = standby_config(&dir, 100, standby) + &follow_lines(&members) + "admin.enableServer=false\n";
    let _standby_server = Server::start(&dir, &config, &[]);
    wait_for_value(json!(2), || peers(members[0].port));
    assert_eq!(peers(standby), 0);

    guest_server.kill();
    wait_for_value(json!(1), || peers(members[0].port));
}

#[test]
fn rejected_reload_is_reported_without_values_until_one_succeeds() {
    let (dir, [port, admin]) = (Dir::new(), std::array::from_fn(|_| free_port()));
    let config = format!("dataDir={}\nclientPort={port}\nadmin.serverPort={admin}\n", dir.data());
    let mut server = Server::start(&dir, &config, &[REJECTED]);
    assert_eq!(report(admin).get("rejectedReload"), None);

    server.reload(&dir, &format!("{config}maxSessionTimeout=60\nmaxClientCnxns=hidden\nquorate.hidden=1\n"));
    let reason = report(admin)["rejectedReload"].as_str().unwrap().to_owned();
    assert!(reason.contains("zoo.cfg:4: maxSessionTimeout: expected minSessionTimeout <="), "{reason}");
    assert!(reason.contains("zoo.cfg:6: ") && !reason.contains("hidden"), "{reason}");

    let status = |more: &[&str]| {
        let arguments = ["status", &format!("127.0.0.1:{port}"), "--admin", "0"];
        ProgramOutput::new(program().args(arguments).args(more).output().unwrap()).expect_success()
    };
    retry_if_slow(REPLY_LIMIT, || {
        assert!(status(&[]).contains(&format!("{REJECTED}: {reason}")));
        let json: Value = serde_json::from_str(&status(&["--json"])).unwrap();
        assert_eq!(json["members"][0]["rejectedReload"], reason);
    });

    server.reload(&dir, &config);
    assert_eq!(report(admin).get("rejectedReload"), None);
    assert!(server.stop().success());
}

#[test]
fn followed_file_is_reloaded_once_the_file_that_it_names_exists() {
    let (dir, [port, admin]) = (Dir::new(), std::array::from_fn(|_| free_port()));
    dir.write("token", "secret\n");
    let config = format!(
        "dataDir={}\nclientPort={port}\nadmin.serverPort={admin}\nquorate.reloadOnChange=true\nquorate.adminTokenFile={}\n",
        dir.data(),
        dir.path("token").display()
    );
    let mut server = Server::start(&dir, &config, &[REJECTED]);

    dir.remove("token");
    dir.write("zoo.cfg", &format!("{config}maxClientCnxns=9\n"));
    server.wait_for(REJECTED);
    assert!(report(admin)["rejectedReload"].is_string());

    dir.write("token", "secret\n");
    server.wait_for("configuration reloaded");
    assert_eq!(report(admin).get("rejectedReload"), None);
    assert!(server.stop().success());
}
