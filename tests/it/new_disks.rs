//! A new disk on an address that the members of an ensemble still dial.
//!
//! See also: the rules (`zab::election::peer_disks::strangers`), the id of `quorate setup` (`setup::install`).

use std::fs;

use crate::members::COMING_AND_GOING;
use crate::testkit::client::Client;
use crate::testkit::files::{EnsembleFiles, Peer};
use crate::testkit::process::{Dir, Server};

const SETTINGS: &str = "tickTime=2000\ninitLimit=10\nsyncLimit=15\nreconfigEnabled=true\n";
const ID_FILE: &str = "data/quorate-ensemble";
const NO_SHARED_MEMBER: &str = "shares no other member";
const OTHER_ID: &str = "ignoring a server with another ensemble id";

fn spawn(files: &EnsembleFiles, at: usize) -> Server {
    let own = [NO_SHARED_MEMBER, OTHER_ID, "this disk is empty", "code=DisksIncomplete"];
    files.spawn(at, "", &[&COMING_AND_GOING[..], &own].concat())
}

/// Starts three members with the node `/old`, and this id if it is not empty. Stops the first, and returns the others.
fn start_without_first(id: &str) -> (EnsembleFiles, [Server; 2]) {
    let files = EnsembleFiles::new((1..=3).map(Peer::new), SETTINGS);
    files.dirs.iter().filter(|_| !id.is_empty()).for_each(|dir| dir.write(ID_FILE, id));
    let mut servers = [0, 1, 2].map(|at| spawn(&files, at));
    servers.iter_mut().for_each(Server::wait_until_serving);
    assert_eq!(Client::connect(files.peers[2].client).create("/old", b""), 0);

    let [mut first, others @ ..] = servers;
    first.kill();
    (files, others)
}

fn has_old_node(server: &mut Server, peer: Peer) -> bool {
    server.wait_until_serving();
    Client::connect(peer.client).data("/old").is_ok()
}

/// Moves the data and the stored memberships into another directory.
fn move_aside(dir: &Dir) {
    fs::create_dir(dir.path("aside")).unwrap();
    for folder in [".", "data"] {
        for name in dir.names(folder).iter().filter(|name| *name == "version-2" || name.contains(".dynamic."))
        {
            fs::rename(dir.path(folder).join(name), dir.path("aside").join(name)).unwrap();
        }
    }
}

#[test]
fn reused_address_begins_a_new_ensemble_and_joins_the_old_one_only_with_its_server_lines() {
    let (old, _others) = start_without_first("");
    let reused = old.peers[0];
    let mut new = EnsembleFiles::new([reused, Peer::new(2), Peer::new(3)], SETTINGS);
    let mut first = spawn(&new, 0);
    first.wait_for(NO_SHARED_MEMBER);

    let mut servers = [first, spawn(&new, 1), spawn(&new, 2)];
    for (server, peer) in servers.iter_mut().zip(&new.peers) {
        assert!(!has_old_node(server, *peer));
    }

    // The steps that the warning names.
    servers.iter_mut().for_each(Server::kill);
    move_aside(&new.dirs[0]);
    new.peers.clone_from(&old.peers);
    assert!(has_old_node(&mut spawn(&new, 0), reused));
}

#[test]
fn new_disk_with_the_same_server_lines_joins_unless_it_has_another_ensemble_id() {
    let (old, _others) = start_without_first("old\n");
    let new = EnsembleFiles::new(old.peers.clone(), SETTINGS);
    new.dirs[0].write(ID_FILE, "new\n");
    let mut first = spawn(&new, 0);
    first.wait_for(OTHER_ID);
    first.kill();

    // As a member that has not got its id yet.
    new.dirs[0].remove(ID_FILE);
    assert!(has_old_node(&mut spawn(&new, 0), old.peers[0]));
}
