//! Disks that change between a standalone server and an ensemble, and members that lose their logs at every stop.
//!
//! See also: lost disks (`start`, `recover`).

use crate::testkit::client::Client;
use crate::testkit::files::{EnsembleFiles, Peer};
use crate::testkit::process::Server;

/// Warnings of members that do not start or stop at the same moment.
const COMING_AND_GOING: [&str; 4] =
    ["no voter", "member unreachable", "leaving the leader", "waiting for server"];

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
