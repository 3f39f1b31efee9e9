//! The watchdog thread: messages to systemd, and idle connections whose lease lapses.
//!
//! See also: when a lease lapses (`replica::tests::lease`).

use std::io::ErrorKind;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use crate::testkit::client::{Client, http};
use crate::testkit::ensemble::spawn_members;
use crate::testkit::files::{Peer, server_lines};
use crate::testkit::process::{Dir, Server, command, free_port};
use crate::testkit::wait::TIMEOUT;

/// Starts a member without a quorum under a watchdog of 400 ms, with these further variables.
fn spawn_watched(dir: &Dir, variables: &[(&str, &str)]) -> Server {
    dir.write("data/myid", "1\n");
    let lines = server_lines(&[1, 2, 3].map(Peer::new));
    let config =
        format!("dataDir={}\ninitLimit=5\nsyncLimit=5\nadmin.enableServer=false\n{lines}", dir.data());
    let mut command = command(dir, &config);
    command.env_remove("WATCHDOG_PID").env("WATCHDOG_USEC", "400000").envs(variables.iter().copied());
    let mut server = Server::run(&mut command, &["member unreachable"]);
    server.wait_for("effective membership");
    server
}

fn receive(socket: &UnixDatagram, timeout: Duration) -> Option<Vec<u8>> {
    let mut bytes = [0; 64];
    socket.set_read_timeout(Some(timeout)).unwrap();
    loop {
        match socket.recv(&mut bytes) {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            received => return received.ok().map(|count| bytes[..count].to_vec()),
        }
    }
}

#[test]
fn systemd_watchdog_is_fed_during_an_election() {
    let name = format!("quorate-watchdog-{}", std::process::id());
    let path = std::env::temp_dir().join(&name); // the path of a socket must be short
    let sockets = [
        (path.display().to_string(), SocketAddr::from_pathname(&path)),
        (format!("@{name}"), SocketAddr::from_abstract_name(&name)),
    ];
    for (variable, address) in sockets {
        let (dir, socket) = (Dir::new(), UnixDatagram::bind_addr(&address.unwrap()).unwrap());
        let mut server = spawn_watched(&dir, &[("NOTIFY_SOCKET", &variable)]);
        for _ in 0..5 {
            assert_eq!(receive(&socket, TIMEOUT).as_deref(), Some(&b"WATCHDOG=1"[..]));
        }
        server.kill();
    }
    std::fs::remove_file(path).unwrap();
}

#[test]
fn systemd_watchdog_of_another_process_is_not_fed() {
    let name = format!("quorate-other-watchdog-{}", std::process::id());
    let socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
    let (dir, pid) = (Dir::new(), std::process::id().to_string());
    let _server = spawn_watched(&dir, &[("NOTIFY_SOCKET", &format!("@{name}")), ("WATCHDOG_PID", &pid)]);
    assert_eq!(receive(&socket, Duration::from_millis(600)), None);
}

#[test]
fn lapsed_lease_closes_an_idle_connection_and_fails_readyz() {
    let more = "tickTime=200\n"; // `syncLimit` is 3 s
    let mut members = spawn_members(2, more, &["tolerate no more failures", "member unreachable", "zoo.cfg"]);
    members.iter_mut().for_each(|member| member.server.wait_until_serving());
    let admin = free_port();
    members[0].restart(&format!(
        "{more}admin.enableServer=true\nadmin.serverAddress=127.0.0.1\nadmin.serverPort={admin}\n"
    ));
    let (follower, leader) = (&members[0], &members[1]);
    let mut client = Client::connect(follower.port);
    assert_eq!(http(admin, "GET /readyz", "").0, 200);

    // The follower does not count its own pause as the leader's silence. It keeps its role, but not its lease.
    follower.server.pause();
    leader.server.pause();
    std::thread::sleep(Duration::from_millis(3_100));
    follower.server.resume();
    assert!(client.is_closed());
    let (status, reason) = http(admin, "GET /readyz", "");
    assert!(status == 503 && reason.starts_with("lease lapsed"), "{status} {reason}");
}
