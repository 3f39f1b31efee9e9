//! Guests and standbys, which learn from an ensemble without being its members.
//!
//! See also: that ensemble (`ensemble`).

use super::client::{query, try_query};
use super::ensemble::Member;
use super::process::Dir;
use super::wait::until;

/// The settings of every standby.
pub const STANDBY_SETTINGS: &str =
    "tickTime=2000\ninitLimit=10\nsyncLimit=5\nclientPortAddress=127.0.0.1\n4lw.commands.whitelist=*\n";

/// Returns the configuration of a guest of these members.
pub fn guest_config(dir: &Dir, members: &[Member], port: u16) -> String {
    format!(
        "dataDir={}\ntickTime=2000\nsyncLimit=5\nclientPort={port}\nclientPortAddress=127.0.0.1\n\
         admin.enableServer=false\nquorate.guestOf={}\n4lw.commands.whitelist=*\n",
        dir.data(),
        addresses(members, |member| member.port)
    )
}

/// Waits until the guest on `port` serves by itself, and has as many nodes as `member`.
pub fn wait_until_in_sync(port: u16, member: &Member) {
    let report = query(member.port, "srvr");
    let nodes = report.lines().find(|line| line.starts_with("Node count: ")).expect("a member counts them");

    // The guest may have to connect to another member, and then closes its clients' connections.
    let is_in_sync = |reply: String| reply.contains("Mode: observer") && reply.contains(nodes);
    until("the guest is in sync", || try_query(port, "srvr").is_ok_and(is_in_sync));
}

/// Returns the configuration of a standby without `quorate.follow` and the admin port.
pub fn standby_config(dir: &Dir, id: u8, port: u16) -> String {
    dir.write("data/myid", &format!("{id}\n"));
    format!("dataDir={}\nclientPort={port}\n{STANDBY_SETTINGS}", dir.data())
}

/// Returns the lines with which a standby follows these members.
pub fn follow_lines(members: &[Member]) -> String {
    format!(
        "quorate.follow={}\nquorate.follow.clients={}\n",
        addresses(members, |member| member.quorum_port),
        addresses(members, |member| member.port)
    )
}

fn addresses(members: &[Member], port: fn(&Member) -> u16) -> String {
    Vec::from_iter(members.iter().map(|member| format!("127.0.0.1:{}", port(member)))).join(",")
}
