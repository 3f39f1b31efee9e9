//! `quorate status`, run as a program on ensembles with missing members.
//!
//! Invariants:
//! * the exit status tells whether there is a quorum.
//!
//! See also: answers of Apache's servers (`api::server_info`).

use std::net::TcpListener;
use std::time::{Duration, SystemTime};

use crate::testkit::client::{Client, query};
use crate::testkit::ensemble::{spawn_member_without_quorum, spawn_members};
use crate::testkit::files::{ClientAddress, EnsembleFiles, Peer};
use crate::testkit::keys::TestCertificates;
use crate::testkit::process::{
    Dir, PROGRAM, ProgramOutput, Server, free_port, isolated, program, server_command,
};
use crate::testkit::wait::{ADMIN_REPLY_LIMIT, REPLY_LIMIT, retry_if_slow, until};

/// Runs `quorate status`. Returns its output and exit status.
fn status(arguments: &[&str]) -> (String, i32) {
    let mut command = isolated(PROGRAM);
    let output = command.arg("status").args(arguments).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    (String::from_utf8(output.stdout).unwrap(), output.status.code().unwrap())
}

/// Returns the words of each line of a table, without its head, up to the first empty line.
fn rows(table: &str) -> Vec<Vec<&str>> {
    table
        .lines()
        .skip(1)
        .take_while(|line| !line.is_empty())
        .map(|line| line.split_whitespace().collect())
        .collect()
}

#[test]
fn node_near_jute_maxbuffer_is_in_the_log_the_metrics_and_the_status() {
    let (dir, port) = (Dir::new(), free_port());
    let config = format!(
        "dataDir={}\nclientPort={port}\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\n4lw.commands.whitelist=*\n",
        dir.data()
    );
    let warning = "the data of /large is 85 % of jute.maxbuffer";
    let mut server = Server::start(&dir, &config, &[warning]);
    assert_eq!(Client::connect(port).create("/large", &vec![0; 900_000]), 0);

    server.wait_for(warning);
    assert!(query(port, "mntr").contains("/large_quorate_node_data_percent\t85"));
    retry_if_slow(REPLY_LIMIT, || {
        let (text, code) = status(&[&format!("127.0.0.1:{port}"), "--admin", "0"]);
        assert!(code == 0 && text.contains(warning), "{text}");
    });
}

#[test]
fn unknown_tls_key_is_in_the_status_without_its_value() {
    let (dir, port) = (Dir::new(), free_port());
    let config = format!(
        "dataDir={}\nclientPort={port}\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\n\
         ssl.peer.trustStore.password=hidden\nssl.crl=false\nother=1\n",
        dir.data()
    );
    let _server = Server::start(&dir, &config, &["a key that exists"]);
    assert_eq!(Client::connect(port).create("/a", b""), 0);

    let address = format!("127.0.0.1:{port}");
    retry_if_slow(REPLY_LIMIT, || {
        let (text, code) = status(&[&address, "--admin", "0"]);
        assert!(
            code == 0 && text.contains("unknown key ssl.peer.trustStore.password has no effect"),
            "{text}"
        );
        let json: serde_json::Value =
            serde_json::from_str(&status(&[&address, "--admin", "0", "--json"]).0).unwrap();
        assert_eq!(json["members"][0]["unknownTlsKeys"], serde_json::json!(["ssl.peer.trustStore.password"]));
    });
}

#[test]
fn status_discovers_all_members_and_shows_a_dead_one() {
    let mut members = spawn_members(3, "4lw.commands.whitelist=*\n", &[]);
    members.iter_mut().for_each(|member| member.server.wait_until_serving());
    let addresses: Vec<String> = members.iter().map(|member| format!("127.0.0.1:{}", member.port)).collect();
    let one = ["--server", &addresses[0], "--admin", "0"];

    let leader = retry_if_slow(REPLY_LIMIT, || {
        let (table, code) = status(&one);
        assert_eq!(code, 0, "{table}");
        let found = rows(&table);
        for (at, row) in found.iter().enumerate() {
            assert_eq!(row[..2], [(at + 1).to_string().as_str(), addresses[at].as_str()], "{table}");
            assert_eq!(row[3..6], ["quorate", env!("CARGO_PKG_VERSION"), "1"], "{table}");
            assert_eq!((row[7], row[8], *row.last().unwrap()), ("0", "0", "serves"), "{table}");
            assert!(row.contains(&"free"), "{table}");
        }
        let leader = found.iter().position(|row| row[2] == "leader").unwrap();
        assert!(table.contains(&format!("\nquorum: 3 of 3 voters up, {} leads\n", leader + 1)), "{table}");
        assert!(!table.contains("next step"), "{table}");
        leader
    });

    assert_eq!(status(&[&one[..], &["--strict", "--wait"]].concat()).1, 0);

    let followers: Vec<usize> = (0..3).filter(|at| *at != leader).collect();
    members[followers[0]].server.kill();
    retry_if_slow(REPLY_LIMIT, || {
        let (table, code) = status(&["--server", &addresses[leader], "--admin", "0", "--json"]);
        assert_eq!(code, 0, "{table}");
        let json: serde_json::Value = serde_json::from_str(&table).unwrap();
        assert_eq!((&json["quorum"], &json["leader"]), (&true.into(), &(leader + 1).into()));
        let dead = &json["members"][followers[0]];
        assert_eq!(
            (&dead["serves"], &dead["error"]),
            (&false.into(), &"connection refused".into()),
            "{table}"
        );
        let first = &json["conditions"][0];
        assert_eq!((&first["code"], &first["member"]), (&"MemberDown".into(), &dead["id"]), "{table}");
    });

    let of_leader = [&addresses[leader], "--admin", "0"];
    let (table, code) = status(&[&of_leader[..], &["--strict"]].concat());
    let dead = format!("server {} at {}", followers[0] + 1, addresses[followers[0]]);
    assert!(code == 1 && table.contains(&format!("\nnext step: start {dead},")), "{table}");
    let gate = program().arg("status").args(of_leader).args(["--wait", "300ms"]).output().unwrap();
    let error = ProgramOutput::new(gate).expect_failure(1);
    assert!(error.contains(&format!("gave up waiting:\n{dead}: connection refused")), "{error}");

    // The remaining leader may not have noticed yet that it has no followers.
    members[followers[1]].server.kill();
    let (table, code) = status(&["--server", &addresses.join(","), "--admin", "0"]);
    assert_eq!(code, 1, "{table}");
    assert!(table.contains("\n\nno quorum"), "{table}");
}

#[test]
fn status_finds_the_members_with_the_default_words_and_causes_no_write() {
    let mut members = spawn_members(2, "", &[]);
    members.iter_mut().for_each(|member| member.server.wait_until_serving());
    retry_if_slow(REPLY_LIMIT, || {
        let (table, code) = status(&["--server", &format!("localhost:{}", members[1].port), "--admin", "0"]);
        assert_eq!((code, rows(&table).len()), (0, 2), "{table}");
        assert!(rows(&table)[1][1].starts_with("localhost:"), "the server is identified by its id: {table}");
        assert!(rows(&table).iter().all(|row| row[6] == "0x100000000" || row[6] == "0x0"), "{table}");

        let again = status(&[&format!("localhost:{}", members[1].port), "--admin", "0"]).0;
        let zxids = |table| rows(table).iter().map(|row| (row[6], row[7])).collect::<Vec<_>>();
        assert_eq!(zxids(&again), zxids(&table));
    });
}

#[test]
fn status_reads_members_from_the_admin_port_without_quorum() {
    let (dir, ports, admin) = (Dir::new(), [(); 5].map(|()| free_port()), free_port());
    // With enforced authentication the client port does not report.
    let more = format!(
        "admin.serverAddress=127.0.0.1\nadmin.serverPort={admin}\nenforce.auth.enabled=true\nenforce.auth.schemes=digest\n\
         4lw.commands.whitelist=srvr\n"
    );
    let mut server = spawn_member_without_quorum(&dir, ports, &more);
    let address = format!("127.0.0.1:{}", ports[0]);
    let (table, code) = status(&["--server", &address, "--admin", "0"]);
    assert_eq!((code, rows(&table)[0][..2].to_vec()), (1, vec!["-", &address]), "{table}");
    for admin in [admin.to_string(), format!("127.0.0.1:{admin}")] {
        retry_if_slow(ADMIN_REPLY_LIMIT, || {
            let (table, code) = status(&["--server", &address, "--admin", &admin]);
            assert_eq!((code, rows(&table).len()), (1, 2), "{table}");
            assert_eq!(rows(&table)[0][..3], ["1", &address, "looking"], "{table}");
            assert!(
                table.contains("so it has no vote\n") && table.contains("  connection refused\n"),
                "{table}"
            );
            assert!(table.contains("\n\nno quorum: 1 of 2 voters running\n"), "{table}");
            assert!(table.contains("waiting for server 2, which may have the data"), "{table}");
            assert!(table.contains("\nnext step: start the missing voters: server 2."), "{table}");
        });
    }
    server.kill();
}

#[test]
fn status_lists_members_of_a_single_host_zoo_cfg_and_an_extra_server() {
    let peers = [1, 2, 3].map(|id| Peer::new(id).with_client_address(ClientAddress::Omitted));
    let files = EnsembleFiles::new(peers, "tickTime=200\ninitLimit=150\nsyncLimit=50\n").with_admin_ports();
    let (ports, admin) = (peers.map(|peer| peer.client), files.admin_ports[0]);

    let mut member = files.spawn(0, &format!("clientPort={}\n", ports[0]), &["member unreachable"]);
    member.wait_for(&format!(":{}", ports[0]));
    let (other_dir, port) = (Dir::new(), free_port());
    let config = format!("dataDir={}\nclientPort={port}\nadmin.enableServer=false\n", other_dir.data());
    let mut outsider = Server::start(&other_dir, &config, &[]);

    let addresses = [ports[0], ports[1], ports[2], port].map(|port| format!("127.0.0.1:{port}"));
    retry_if_slow(ADMIN_REPLY_LIMIT, || {
        let (table, code) =
            status(&["--server", &addresses.join(","), "--admin", &format!("127.0.0.1:{admin}")]);
        let found = rows(&table);
        assert_eq!((code, found.len()), (1, 4), "{table}");
        let mut shown: Vec<&str> = found.iter().map(|row| row[1]).collect();
        shown.sort_unstable();
        let mut named = addresses.each_ref().map(String::as_str);
        named.sort_unstable();
        assert_eq!(shown, named, "{table}");
        assert_eq!((found[0][..2].to_vec(), found[3][0]), (vec!["1", &addresses[0]], "-"), "{table}");
        assert!(table.contains("serves, but is not a member\n"), "{table}");
    });

    member.kill();
    assert!(outsider.stop().success());
}

#[test]
fn status_shows_a_standalone_server_and_times_out_on_a_silent_one() {
    let (dir, port) = (Dir::new(), free_port());
    let config = format!("dataDir={}\nclientPort={port}\nadmin.enableServer=false\n", dir.data());
    let mut server = Server::start(&dir, &config, &[]);
    retry_if_slow(REPLY_LIMIT, || {
        let (table, code) = status(&["--server", &format!("127.0.0.1:{port}"), "--admin", "0"]);
        assert_eq!((code, rows(&table).len(), rows(&table)[0][2]), (0, 1, "standalone"), "{table}");
    });

    // This server accepts connections and never replies.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let both = format!("{},127.0.0.1:{port}", silent.local_addr().unwrap());
    // Even an idle machine needs the whole limit for this one.
    retry_if_slow(REPLY_LIMIT * 5 / 4, || {
        let (table, code) = status(&["--server", &both, "--admin", "0"]);
        assert_eq!((code, rows(&table).len()), (0, 2), "{table}");
        assert!(table.contains("  no answer within 2 s\n"), "{table}");
    });
    assert!(server.stop().success());
}

#[test]
fn admin_port_is_believed_if_the_client_port_is_at_its_limit_or_silent() {
    let (dir, [port, admin, quorum, election]) = (Dir::new(), [(); 4].map(|()| free_port()));
    let config = format!(
        "dataDir={}\nclientPort={port}\nclientPortAddress=127.0.0.1\nadmin.serverAddress=127.0.0.1\n\
         admin.serverPort={admin}\nstandaloneEnabled=false\nserver.1=127.0.0.1:{quorum}:{election}\nmaxClientCnxns=1\n\
         initLimit=10\nsyncLimit=15\nminSessionTimeout=600000\nmaxSessionTimeout=600000\n",
        dir.data()
    );
    std::fs::create_dir_all(dir.data()).unwrap();
    std::fs::write(format!("{}/myid", dir.data()), "1").unwrap();
    let mut server = Server::spawn(&dir, &config, &["maxClientCnxns"]);
    server.wait_until_serving();
    let _only_client = Client::connect(port);

    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    for (address, cause) in [
        (format!("127.0.0.1:{port}"), "probably because of maxClientCnxns"),
        (silent.local_addr().unwrap().to_string(), "in sync, but not reachable from here"),
    ] {
        retry_if_slow(ADMIN_REPLY_LIMIT, || {
            let (table, code) = status(&[&address, "--admin", &admin.to_string()]);
            assert!(code == 0 && table.contains("\nquorum: 1 of 1 voters up, 1 leads\n"), "{table}");
            assert!(table.contains(cause), "{table}");
        });
    }

    let probe = ProgramOutput::new(server_command(&dir).arg("--status").output().unwrap()).expect_success();
    assert!(probe.starts_with("serving, but") && probe.contains("maxClientCnxns"), "{probe}");
    server.kill();
}

#[test]
fn expired_certificate_is_named_instead_of_a_lost_quorum() {
    let (dir, port) = (Dir::new(), free_port());
    let keys = TestCertificates::new(&dir);
    let config = format!(
        "dataDir={}\nsecureClientPort={port}\nsecureClientPortAddress=127.0.0.1\nadmin.enableServer=false\n{}",
        dir.data(),
        keys.lines("ssl", "server")
    );
    keys.issue("server", SystemTime::now() - Duration::from_secs(60));
    let mut server = Server::start(&dir, &config, &["expired", "TLS"]);

    let authority = dir.path("ca.pem").display().to_string();
    retry_if_slow(REPLY_LIMIT, || {
        let (table, code) = status(&[&format!("127.0.0.1:{port}"), "--admin", "0", "--tls-ca", &authority]);
        assert!(code == 1 && table.contains("\noutage CertificateExpired: "), "{table}");
        assert!(
            table.contains("\nnext step: run `quorate setup renew`") && !table.contains("no quorum"),
            "{table}"
        );
    });
    server.kill();
}

#[test]
fn copied_myid_is_named_and_hides_neither_its_owner_nor_the_quorum() {
    let peers = [1, 2, 3].map(|id| Peer::new(id).with_client_address(ClientAddress::Loopback));
    let files = EnsembleFiles::new(peers, "tickTime=2000\ninitLimit=10\nsyncLimit=15\n");
    let mut members = [0, 1, 2].map(|at| files.spawn(at, "", &[]));
    members.iter_mut().for_each(Server::wait_until_serving);
    members[0].kill();

    // The copy has the client port of member 1, and reaches no other server.
    let copy = [Peer { client: free_port(), ..peers[0] }, Peer { client: peers[0].client, ..Peer::new(2) }];
    let copy = EnsembleFiles::new(
        copy.map(|peer| peer.with_client_address(ClientAddress::Loopback)),
        "tickTime=2000\ninitLimit=10\nsyncLimit=15\n",
    );
    let mut copied = copy.spawn(1, "", &[]);
    copied.wait_for(&format!("at=127.0.0.1:{}", peers[0].client));

    let servers = peers.map(|peer| format!("127.0.0.1:{}", peer.client)).join(",");
    let (text, code) = until("the two others serve", || match status(&[&servers]) {
        (text, code) if text.contains("\nquorum: 2 of 3 voters up") => Ok((text, code)),
        (text, _) => Err(text),
    });
    assert!(code == 1 && text.contains("outage WrongServerId"), "{text}");
    assert!(text.lines().last().unwrap().contains("myid"), "{text}");
}

#[test]
fn exchanged_disks_fail_the_gate_whichever_servers_are_named() {
    let peers = [1, 2, 3].map(Peer::new);
    let files = EnsembleFiles::new(peers, "tickTime=2000\ninitLimit=10\nsyncLimit=15\n");

    // On one machine, servers 1 and 2 can exchange only their client ports, so the ensemble works.
    let exchanged =
        [Peer { client: peers[1].client, ..peers[0] }, Peer { client: peers[0].client, ..peers[1] }];
    let omitted = peers.map(|peer| peer.with_client_address(ClientAddress::Omitted));
    let others = EnsembleFiles::new(omitted, "tickTime=2000\ninitLimit=10\nsyncLimit=15\n");
    let port = |at: usize| format!("clientPortAddress=127.0.0.1\nclientPort={}\n", exchanged[at].client);
    let mut members =
        [others.spawn(0, &port(0), &[]), others.spawn(1, &port(1), &[]), files.spawn(2, "", &[])];
    members.iter_mut().for_each(Server::wait_until_serving);

    let all = peers.map(|peer| format!("127.0.0.1:{}", peer.client));
    for servers in [all[2].clone(), all.join(",")] {
        retry_if_slow(REPLY_LIMIT, || {
            let (text, code) = status(&[&servers, "--admin", "0"]);
            assert!(
                code == 1 && text.contains("replies as server 2") && text.contains("replies as server 1"),
                "{text}"
            );
            assert!(text.contains("\nnext step: if two machines have each other's disk"), "{text}");
        });
    }
    let mut wait = isolated(PROGRAM);
    let output = wait.args(["status", &all.join(","), "--admin", "0", "--wait", "1s"]).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
}
