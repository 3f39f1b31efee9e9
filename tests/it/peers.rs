//! Reports of unreachable members, and members with several addresses.
//!
//! Invariants:
//! * members that start together and keep running are never reported as unreachable.
//!
//! See also: when exactly a member counts as lost (`net::peer_monitor`), mixed ensembles (`tests/system/apache`).

use std::net::TcpListener;

use serde_json::{Value, json};

use crate::testkit::client::{Client, http, query};
use crate::testkit::files::{EnsembleFiles, Peer};
use crate::testkit::process::Server;
use crate::testkit::wait::until;

/// Returns two voters with these addresses for their quorum and election ports.
fn pair(hosts: [&'static [&'static str]; 2]) -> EnsembleFiles {
    let peers = (1..).zip(hosts).map(|(id, hosts)| Peer { hosts, ..Peer::new(id).with_role("participant") });
    let settings =
        "tickTime=500\ninitLimit=20\nsyncLimit=10\n4lw.commands.whitelist=*\nadmin.serverAddress=127.0.0.1\n";
    EnsembleFiles::new(peers, settings).with_admin_ports()
}

fn spawn(pair: &EnsembleFiles, at: usize, expected_warnings: &[&str]) -> Server {
    pair.spawn(at, "", &[&["2 participants tolerate no more failures than 1"], expected_warnings].concat())
}

#[test]
fn unreachable_member_is_reported_with_the_reason_until_it_returns() {
    let pair = pair([&["127.0.0.1"], &["127.0.0.1"]]);
    let admin = pair.admin_ports[0];
    let mut one = spawn(&pair, 0, &["member unreachable: server 2 at "]);
    let mut two = spawn(&pair, 1, &[]);
    [&mut one, &mut two].into_iter().for_each(Server::wait_until_serving);

    let peers = || {
        let (_, report) = http(admin, "GET /v1/member", "");
        serde_json::from_str::<Value>(&report).unwrap()["peers"].clone()
    };
    let there = json!([{"id": 2, "reachable": true, "awaySeconds": null, "reason": null}]);
    assert_eq!((http(admin, "GET /readyz", ""), peers()), ((200, "ok\n".to_owned()), there.clone()));

    two.kill();
    let reason = format!("127.0.0.1:{}: connection refused", pair.peers[1].election);
    one.wait_for(&format!("member unreachable: server 2 at {reason} code=PeerUnreachable peer=2 remedy="));
    let (status, ready) = http(admin, "GET /readyz", "");
    assert_eq!(status, 503, "{ready}");
    let line = ready.lines().nth(1).unwrap_or_default();
    assert!(line.starts_with("server 2 unreachable for ") && line.ends_with(&reason), "{ready}");
    let away = &peers()[0];
    assert_eq!(
        (&away["id"], &away["reachable"], &away["reason"]),
        (&json!(2), &json!(false), &json!(reason))
    );

    let mut two = spawn(&pair, 1, &[]);
    one.wait_for("condition ended code=PeerUnreachable peer=2 lasted=");
    two.wait_until_serving();
    assert_eq!(peers(), there);
    let metric = "\nzk_2_quorate_peer_unreachable_seconds\t0\n";
    until("the metric names it", || query(pair.peers[0].client, "mntr").contains(metric).then_some(()));
    assert!(two.stop().success() && one.stop().success());
}

#[test]
fn multi_address_members_use_the_reachable_addresses() {
    let pair = pair([&["127.0.0.3", "127.0.0.1"], &["127.0.0.2", "127.0.0.1"]]);

    // Another program uses one of the ports at first.
    let taken = TcpListener::bind(("127.0.0.1", pair.peers[1].election)).unwrap();
    let mut one = spawn(&pair, 0, &[]);
    let mut two = spawn(&pair, 1, &["cannot listen yet kind=election at=127.0.0.1:", "code=CannotListen"]);
    [&mut one, &mut two].into_iter().for_each(Server::wait_until_serving);
    drop(taken);
    two.wait_for(&format!("listening kind=election at=127.0.0.1:{}", pair.peers[1].election));

    assert_eq!(Client::connect(pair.peers[0].client).create("/a", b"x"), 0);
    let mut client = Client::connect(pair.peers[1].client);
    client.sync("/");
    assert_eq!(client.data("/a"), Ok(b"x".to_vec()));
    let first = Peer { hosts: &["127.0.0.1", "127.0.0.3"], ..pair.peers[0] };
    let second = Peer { hosts: &["127.0.0.1", "127.0.0.2"], ..pair.peers[1] };
    let text = String::from_utf8(client.data("/zookeeper/config").unwrap()).unwrap();
    assert_eq!(text.rsplit_once('\n').unwrap().0, format!("{first}\n{second}"), "the addresses are sorted");
    assert!(two.stop().success() && one.stop().success());
}
