//! Guests: servers beside an application that no membership contains.
//!
//! Invariants:
//! * only the member from which a guest learns knows about the guest.
//!
//! See also: guests in Kubernetes (`e2e`).

use std::net::{TcpListener, TcpStream};
use std::process::Stdio;

use crate::testkit::client::{Client, http, query};
use crate::testkit::ensemble::{Member, spawn_members};
use crate::testkit::learners::{guest_config, wait_until_in_sync};
use crate::testkit::process::{Dir, LARGE_NODE, PROGRAM, Server, free_port, isolated};
use crate::testkit::wait::until;

/// Starts three members, and waits until they serve.
fn ensemble(more: &str) -> Vec<Member> {
    ensemble_that_warns(more, &[])
}

fn ensemble_that_warns(more: &str, warnings: &[&str]) -> Vec<Member> {
    let usual = ["no voter to transfer leadership to", "disconnecting an observer"];
    let mut members = spawn_members(3, more, &[&usual, warnings].concat());
    members.iter_mut().for_each(|member| member.server.wait_until_serving());
    members
}

#[test]
fn guest_serves_reads_and_forwards_writes() {
    let mut members = ensemble("");
    let (dir, port) = (Dir::new(), free_port());
    let mut server = Server::start(&dir, &guest_config(&dir, &members, port), &[]);

    let (mut near, mut far) = (Client::connect(port), Client::connect(members[0].port));
    assert_eq!(near.create("/near", b"1"), 0);
    far.sync("/");
    assert_eq!(far.data("/near"), Ok(b"1".to_vec()));
    assert_eq!(far.create("/far", b"2"), 0);
    near.sync("/");
    assert_eq!(near.data("/far"), Ok(b"2".to_vec()));
    assert!(query(port, "srvr").contains("Mode: observer"));

    // The sessions belong to the ensemble, so they can move to another server.
    assert_eq!(near.create_ephemeral("/mine"), 0);
    let mut moved = Client::reconnect(members[1].port, near.session, &near.password);
    assert_eq!(moved.session, near.session);
    assert_eq!(moved.data("/mine"), Ok(Vec::new()));

    // Guests create distinct sessions.
    let others: Vec<(Dir, u16)> = (0..3).map(|_| (Dir::new(), free_port())).collect();
    let mut guests: Vec<Server> = others
        .iter()
        .map(|(dir, port)| Server::spawn(dir, &guest_config(dir, &members, *port), &[]))
        .collect();
    guests.iter_mut().for_each(Server::wait_until_serving);
    let mut sessions: Vec<i64> = others.iter().map(|(_, port)| Client::connect(*port).session).collect();
    sessions.extend([moved.session, Client::connect(port).session]);
    sessions.sort_unstable();
    sessions.dedup();
    assert_eq!(sessions.len(), 5);

    // The membership does not contain guests, and they leave no trace when they stop.
    let config =
        String::from_utf8(far.data("/zookeeper/config").expect("it can be read")).expect("it is text");
    assert_eq!(config.lines().filter(|line| line.starts_with("server.")).count(), 3, "{config}");

    assert!(server.stop().success() && guests.iter_mut().all(|guest| guest.stop().success()));
    assert!(members.iter_mut().all(|member| member.server.stop().success()));
}

#[test]
fn serving_guest_hides_the_members_only_from_reads_with_a_watch() {
    let members = ensemble("");
    let (dir, port) = (Dir::new(), free_port());
    let _server = Server::start(&dir, &guest_config(&dir, &members, port), &[]);
    assert!(query(port, "srvr").contains("Mode: observer"));
    check_hidden_members(port, &members[0]);
}

/// Checks that Curator's read of the membership gets only comments from a guest, and that other reads are unchanged.
fn check_hidden_members(port: u16, member: &Member) {
    let text = String::from_utf8(Client::connect(member.port).watch_data("/zookeeper/config")).unwrap();
    assert!(text.starts_with("server.1="), "{text}");

    let mut near = Client::connect(port);
    let masked = String::from_utf8(near.watch_data("/zookeeper/config")).unwrap();
    assert_eq!(masked, text.replace("server.", "#erver.").replace("version=", "#ersion="));
    assert_eq!(near.data("/zookeeper/config"), Ok(text.clone().into_bytes()));
    assert_eq!(near.create("/path-of-17-bytes", text.as_bytes()), 0);
    assert_eq!(near.watch_data("/path-of-17-bytes"), text.as_bytes());
    near.close();

    let shell = ["shell", "-server", &format!("127.0.0.1:{port}"), "config", "-w"];
    let output = isolated(PROGRAM).args(shell).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains(&text), "{output:?}");
}

#[test]
fn guest_stores_no_data_and_gets_it_again_after_a_restart() {
    let members = ensemble("");
    let (dir, port) = (Dir::new(), free_port());
    let config = guest_config(&dir, &members, port) + "snapCount=4\n";
    let data = vec![b'x'; 100_000];

    for run in 0..2 {
        let mut server = Server::start(&dir, &config, &[]);
        let mut near = Client::connect(port);
        (0..10).for_each(|node| assert_eq!(near.create(&format!("/n{run}-{node}"), &data), 0));
        assert_eq!(near.data("/n0-9"), Ok(data.clone()));
        assert!(query(port, "srvr").contains("Mode: observer"));
        assert!(server.stop().success());

        let files = std::fs::read_dir(dir.path("data/version-2")).unwrap();
        let bytes: u64 = files.map(|file| file.unwrap().metadata().unwrap().len()).sum();
        assert!(bytes < 100_000, "{bytes}");
    }
}

#[test]
fn guest_proxies_clients_to_the_ensemble_until_it_is_in_sync() {
    let mut members = ensemble("");
    let (dir, port, probe) = (Dir::new(), free_port(), free_port());

    // The guest can reach the quorum port of its member only later, through a proxy.
    let [proxy_port, election] = [free_port(), free_port()];
    let config = guest_config(&dir, &members, port).replace("admin.enableServer=false\n", "")
        + &format!("admin.serverAddress=127.0.0.1\nadmin.serverPort={probe}\nquorate.guestWaitInMs=1000\n")
        + &format!("server.1=127.0.0.1:{proxy_port}:{election}\n");
    let mut server = Server::spawn(&dir, &config, &["member unreachable"]);
    server.wait_for("data loaded");

    let mut client = Client::connect(port);
    assert_eq!(client.create("/a", b"1"), 0);
    assert!(!query(port, "srvr").contains("Mode: observer"), "a member answers");
    until("/startupz succeeds", || {
        let (status, text) = http(probe, "GET /startupz", "");
        assert!(
            status == 200 || (status, &*text) == (503, "not in sync with the ensemble\n"),
            "{status} {text}"
        );
        status == 200
    });

    check_hidden_members(port, &members[0]);

    for request in ["GET /commands/snapshot", "GET /commands/monitor", "GET /v1/member", "POST /v1/drain"] {
        assert_eq!(http(probe, request, "Authorization: ip\r\n").0, 404, "{request}");
    }

    let config =
        String::from_utf8(client.data("/zookeeper/config").expect("it can be read")).expect("it is text");
    let member =
        config.lines().find_map(|line| line.strip_prefix("server.1=127.0.0.1:")).expect("there is one");
    forward_port(proxy_port, member.split(':').next().and_then(|port| port.parse().ok()).expect("a port"));
    server.wait_until_serving();
    assert!(query(port, "srvr").contains("Mode: observer"), "it answers itself");
    assert_eq!(client.data("/a"), Ok(b"1".to_vec()), "the connection is not closed at once");
    server.wait_for("closing a proxied connection");
    let mut client = Client::reconnect(port, client.session, &client.password);
    assert_eq!(client.data("/a"), Ok(b"1".to_vec()));

    assert!(server.stop().success());
    assert!(members.iter_mut().all(|member| member.server.stop().success()));
}

#[test]
fn guest_at_the_connection_limit_names_it_and_has_a_metric_for_its_ensemble() {
    let members = ensemble_that_warns("maxClientCnxns=3\n", &["maxClientCnxns=3 reached"]);
    let clients: Vec<Client> = members.iter().flat_map(|it| [it.port; 3]).map(Client::connect).collect();
    let (dir, port, metrics) = (Dir::new(), free_port(), free_port());
    let config = guest_config(&dir, &members, port)
        + "metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider\n"
        + &format!("metricsProvider.httpHost=127.0.0.1\nmetricsProvider.httpPort={metrics}\n");
    let mut server = Server::spawn(&dir, &config, &["cannot fetch the members"]);
    let has_gauge =
        |value| http(metrics, "GET /metrics", "").1.contains(&format!("\nquorate_sidecar_connected {value}"));

    server.wait_for("maxClientCnxns is reached");
    assert!(has_gauge(0));
    drop(clients);
    until("the guest has its ensemble", || has_gauge(1));
}

#[test]
fn guest_starts_and_proxies_although_its_first_members_hang_or_close() {
    let members = ensemble("");
    let [hangs, closes] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let first = format!("guestOf={},{},", hangs.local_addr().unwrap(), closes.local_addr().unwrap());
    std::thread::spawn(move || closes.incoming().for_each(drop));

    // The first guest must fetch the members. The second reaches no quorum port, and so only proxies.
    let unreachable = format!("server.1=127.0.0.1:{}:{}\n", free_port(), free_port());
    for (lines, state) in [("", "found the members"), (unreachable.as_str(), "data loaded")] {
        let (dir, port) = (Dir::new(), free_port());
        let config = guest_config(&dir, &members, port).replace("guestOf=", &first) + lines;
        let mut server = Server::spawn(&dir, &config, &["member unreachable"]);
        server.wait_for(state);
        assert_eq!(Client::connect(port).create(&format!("/{port}"), b""), 0);
    }
}

/// The guest itself can still read the membership of such an ensemble.
#[test]
fn guest_rejects_clients_without_the_required_sasl_user() {
    let required = "enforce.auth.enabled=true\nenforce.auth.schemes=digest\n";
    let mut members =
        spawn_members(3, required, &["no voter to transfer leadership to", "disconnecting an observer"]);
    members.iter_mut().for_each(|member| member.server.wait_until_serving());
    let (dir, port) = (Dir::new(), free_port());
    let mut server = Server::start(&dir, &guest_config(&dir, &members, port), &[]);
    assert!(query(port, "srvr").contains("Mode: observer"), "it answers itself");
    assert_eq!(Client::connect(port).data("/"), Err(-124));
    let mut bob = Client::connect(port);
    assert_eq!(bob.authenticate("digest", "bob:pw").unwrap(), 0);
    assert_eq!((bob.data("/"), bob.create("/a", b"")), (Ok(Vec::new()), 0));
    assert!(server.stop().success() && members.iter_mut().all(|member| member.server.stop().success()));
}

#[test]
fn frozen_guest_catches_up() {
    let mut members = ensemble("");
    let (dir, port) = (Dir::new(), free_port());
    let mut server = Server::start(&dir, &guest_config(&dir, &members, port), &["member unreachable"]);
    let mut far = Client::connect(members[0].port);

    let data = vec![b'x'; 100_000];
    server.pause();
    (0..100).for_each(|number| assert_eq!(far.create(&format!("/n{number}"), &data), 0));
    server.resume();

    wait_until_in_sync(port, &members[0]);
    assert!(Client::connect(port).data("/n99") == Ok(data));
    assert!(server.stop().success());
    assert!(members.iter_mut().all(|member| member.server.stop().success()));
}

/// Forwards connections from one port to another until the process ends.
fn forward_port(from: u16, to: u16) {
    let proxy_port = TcpListener::bind(("127.0.0.1", from)).expect("the port is free");
    std::thread::spawn(move || {
        for inside in proxy_port.incoming().flatten() {
            let outside = TcpStream::connect(("127.0.0.1", to)).expect("the member listens");
            for (mut from, mut to) in [(&inside, &outside), (&outside, &inside)]
                .map(|(from, to)| (from.try_clone().expect("a handle"), to.try_clone().expect("a handle")))
            {
                std::thread::spawn(move || {
                    let _ = std::io::copy(&mut from, &mut to);
                    let _ = to.shutdown(std::net::Shutdown::Both);
                });
            }
        }
    });
}

#[test]
fn guest_without_space_for_the_data_proxies_its_clients() {
    let mut members = ensemble_that_warns("", &[LARGE_NODE]);
    let (dir, port) = (Dir::new(), free_port());
    let config = guest_config(&dir, &members, port) + "quorate.guestMemoryInMb=64\n";
    let mut server =
        Server::start(&dir, &config, &["the data exceeds the memory limit", "earlier attempts", LARGE_NODE]);
    let (mut near, mut far) = (Client::connect(port), Client::connect(members[0].port));
    assert_eq!(near.create("/mine", b"1"), 0);
    assert!(query(port, "srvr").contains("Mode: observer"));
    let data = vec![b'x'; 900_000];
    for number in 0..100 {
        assert_eq!(far.create(&format!("/large-{number}"), &data), 0);
    }
    server.wait_for("only proxying clients for an hour");
    let mut near = Client::connect(port);
    assert_eq!(near.data("/mine"), Ok(b"1".to_vec()));
    assert_eq!(near.data("/large-99"), Ok(data));
    assert!(!query(port, "srvr").contains("Mode: observer"), "a member answers");
    assert!(server.stop().success());
    assert!(members.iter_mut().all(|member| member.server.stop().success()));
}

#[test]
fn printed_patch_starts_a_sidecar() {
    let members = ensemble("");
    let (dir, port, probes) = (Dir::new(), free_port(), free_port());
    let (near, far) = (format!("127.0.0.1:{port}"), format!("127.0.0.1:{}", members[0].port));
    let program = || isolated(PROGRAM);
    let options = ["sidecar", "--ensemble", &far, "--listen", &near, "--print-pod-patch"];
    let printed = program().args(options).output().expect("the program runs");

    let patch: serde_yaml::Value = serde_yaml::from_slice(&printed.stdout).expect("YAML");
    let pod = &patch["spec"]["template"]["spec"];
    assert_eq!(pod["containers"][0]["env"][0]["value"], near.as_str());

    // Outside of a pod, directory and ports belong to this test.
    let arguments = pod["initContainers"][0]["args"].as_sequence().expect("arguments").iter();
    let arguments = arguments.map(|argument| match argument.as_str().expect("text") {
        data if data.starts_with("--data=") => format!("--data={}", dir.data()),
        port if port.starts_with("--probe-port=") => format!("--probe-port={probes}"),
        "admin.serverAddress=::" => "admin.serverAddress=127.0.0.1".to_owned(),
        other => other.to_owned(),
    });

    let mut command = program();
    command.args(arguments).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut sidecar = Server::run(&mut command, &[]);
    sidecar.wait_until_serving();
    assert_eq!(Client::connect(port).create("/through", b"1"), 0);
    assert_eq!(Client::connect(members[0].port).data("/through"), Ok(b"1".to_vec()));
    assert!(sidecar.stop().success());
}
