//! Reports of unreachable members, and members with several addresses.
//!
//! Invariants:
//! * members that start together and keep running are never reported as unreachable.
//!
//! See also: when exactly a member counts as lost (`net::peer_monitor`), mixed ensembles (`tests/conformance`).

use std::net::TcpListener;

use serde_json::{Value, json};

use crate::server::client::{Client, query};
use crate::server::http;
use crate::server::process::{Dir, Server, free_port};

/// Two voters with these addresses for their quorum and election ports.
struct Pair {
    dirs: [Dir; 2],
    /// Client, quorum, election and admin port of each.
    ports: [[u16; 4]; 2],
    hosts: [&'static [&'static str]; 2],
}

impl Pair {
    fn new(hosts: [&'static [&'static str]; 2]) -> Pair {
        let ports = std::array::from_fn(|_| std::array::from_fn(|_| free_port()));
        Pair { dirs: [Dir::new(), Dir::new()], ports, hosts }
    }

    /// Returns the lines of both, with the addresses in the order given.
    fn lines(&self) -> [String; 2] {
        std::array::from_fn(|at| {
            let [client, quorum, election, _] = self.ports[at];
            let hosts: Vec<String> =
                self.hosts[at].iter().map(|host| format!("{host}:{quorum}:{election}")).collect();
            format!("server.{}={}:participant;127.0.0.1:{client}", at + 1, hosts.join("|"))
        })
    }

    fn spawn(&self, at: usize, expected_warnings: &[&str]) -> Server {
        let (dir, admin) = (&self.dirs[at], self.ports[at][3]);
        dir.write("data/myid", &format!("{}\n", at + 1));
        let expected_warnings =
            [&["2 participants tolerate no more failures than 1"], expected_warnings].concat();
        let config = format!(
            "dataDir={}\ntickTime=500\ninitLimit=20\nsyncLimit=10\n4lw.commands.whitelist=*\n\
             admin.serverAddress=127.0.0.1\nadmin.serverPort={admin}\n{}\n",
            dir.data(),
            self.lines().join("\n")
        );
        Server::spawn(dir, &config, &expected_warnings)
    }
}

#[test]
fn unreachable_member_is_reported_with_the_reason_until_it_returns() {
    let pair = Pair::new([&["127.0.0.1"], &["127.0.0.1"]]);
    let admin = pair.ports[0][3];
    let mut one = pair.spawn(0, &["member unreachable peer=2"]);
    let mut two = pair.spawn(1, &[]);
    [&mut one, &mut two].into_iter().for_each(Server::wait_until_serving);

    let peers = || {
        let (_, report) = http(admin, "GET /v1/member", "");
        serde_json::from_str::<Value>(&report).unwrap()["peers"].clone()
    };
    let there = json!([{"id": 2, "reachable": true, "awaySeconds": null, "reason": null}]);
    assert_eq!((http(admin, "GET /readyz", ""), peers()), ((200, "ok\n".to_owned()), there.clone()));

    two.kill();
    let reason = format!("127.0.0.1:{}: connection refused", pair.ports[1][2]);
    one.wait_for(&format!("member unreachable peer=2 reason=\"{reason}\" away="));
    let (status, ready) = http(admin, "GET /readyz", "");
    assert_eq!(status, 503, "{ready}");
    let line = ready.lines().nth(1).unwrap_or_default();
    assert!(line.starts_with("server 2 unreachable for ") && line.ends_with(&reason), "{ready}");
    let away = &peers()[0];
    assert_eq!(
        (&away["id"], &away["reachable"], &away["reason"]),
        (&json!(2), &json!(false), &json!(reason))
    );

    let mut two = pair.spawn(1, &[]);
    one.wait_for("member reachable again peer=2 away=");
    [&mut one, &mut two].into_iter().for_each(Server::wait_until_serving);
    assert_eq!(peers(), there);
    let metric = "\nzk_2_quorate_peer_unreachable_seconds\t0\n";
    assert!(query(pair.ports[0][0], "mntr").contains(metric), "the metric names it");
    assert!(two.stop().success() && one.stop().success());
}

#[test]
fn multi_address_members_use_the_reachable_addresses() {
    let pair = Pair::new([&["127.0.0.3", "127.0.0.1"], &["127.0.0.2", "127.0.0.1"]]);

    // Another program uses one of the ports at first.
    let taken = TcpListener::bind(("127.0.0.1", pair.ports[1][2])).unwrap();
    let mut one = pair.spawn(0, &[]);
    let mut two = pair.spawn(1, &["cannot listen yet kind=election at=127.0.0.1:"]);
    [&mut one, &mut two].into_iter().for_each(Server::wait_until_serving);
    drop(taken);
    two.wait_for(&format!("listening kind=election at=127.0.0.1:{}", pair.ports[1][2]));

    let ports = pair.ports.map(|[client, ..]| client);
    assert_eq!(Client::connect(ports[0]).create("/a", b"x"), 0);
    let mut client = Client::connect(ports[1]);
    client.sync("/");
    assert_eq!(client.data("/a"), Ok(b"x".to_vec()));
    let in_order = Pair { hosts: [&["127.0.0.1", "127.0.0.3"], &["127.0.0.1", "127.0.0.2"]], ..pair };
    let text = String::from_utf8(client.data("/zookeeper/config").unwrap()).unwrap();
    assert_eq!(text.rsplit_once('\n').unwrap().0, in_order.lines().join("\n"));
    assert!(two.stop().success() && one.stop().success());
}
