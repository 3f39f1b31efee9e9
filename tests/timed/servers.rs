//! The time that servers, guests and standbys take to start, to stop and to recover.

use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::testkit::client::{Client, http};
use crate::testkit::ensemble::{Ensemble, Security};
use crate::testkit::learners::{follow_lines, guest_config, standby_config, wait_until_in_sync};
use crate::testkit::process::{Dir, Server, free_port};
use crate::testkit::wait::until;

/// Runs `action`, and fails if it takes this number of seconds or more.
#[track_caller]
fn assert_within(seconds: u64, action: impl FnOnce()) {
    let began = Instant::now();
    action();
    assert!(began.elapsed() < Duration::from_secs(seconds), "it took {:?}", began.elapsed());
}

#[test]
fn sigterm_does_not_wait_for_a_client() {
    let (dir, port) = (Dir::new(), free_port());
    let config = format!("dataDir={}\nclientPort={port}\nadmin.enableServer=false\n", dir.data());
    let mut server = Server::start(&dir, &config, &[]);
    let mut client = Client::connect(port);
    (0..20).for_each(|number| assert_eq!(client.create(&format!("/n{number}"), b"x"), 0));

    assert_within(2, || assert!(server.stop().success()));
}

#[test]
fn startupz_of_a_guest_that_cannot_sync_fails_only_for_its_waiting_time() {
    let members = Ensemble::start(3, Security::Open, "", &[]).members;
    let (dir, [port, probe, quorum, election]) = (Dir::new(), [(); 4].map(|()| free_port()));
    let config = guest_config(&dir, &members, port).replace("admin.enableServer=false\n", "")
        + &format!("admin.serverAddress=127.0.0.1\nadmin.serverPort={probe}\nquorate.guestWaitInMs=8000\n")
        + &format!("server.1=127.0.0.1:{quorum}:{election}\n");
    let mut server = Server::spawn(&dir, &config, &[]);
    server.wait_for("data loaded");

    let startupz = || http(probe, "GET /startupz", "");
    assert_eq!(Client::connect(port).create("/a", b"1"), 0);
    assert_eq!(startupz(), (503, "not in sync with the ensemble\n".to_owned()));
    assert_within(30, || until("/startupz succeeds", || startupz().0 == 200));
}

#[test]
fn frozen_guest_delays_no_write_and_catches_up() {
    // Without syncs, the time of a write does not depend on the disk.
    let warnings = ["no voter to transfer leadership to", "disconnecting an observer", "forceSync=no"];
    let mut members = Ensemble::start(3, Security::Open, "forceSync=no\n", &warnings).members;
    let (dir, port) = (Dir::new(), free_port());
    let mut server = Server::start(&dir, &guest_config(&dir, &members, port), &["member unreachable"]);
    let mut far = Client::connect(members[0].port);

    // A write that waited for the guest would take until its member drops it, after 30 s.
    server.pause();
    let (began, mut written) = (Instant::now(), 0);
    while began.elapsed() < Duration::from_secs(15) {
        assert_within(5, || assert_eq!(far.create(&format!("/n{written}"), &[b'x'; 4_000]), 0));
        written += 1;
        // This still fills the guest's socket many times over, and leaves the cores to the other tests.
        sleep(Duration::from_millis(1));
    }

    server.resume();
    assert_within(45, || wait_until_in_sync(port, &members[0]));
    assert_eq!(Client::connect(port).data(&format!("/n{}", written - 1)), Ok(vec![b'x'; 4_000]));
    assert!(server.stop().success());
    assert!(members.iter_mut().all(|member| member.server.stop().success()));
}

#[test]
fn standby_finds_the_next_leader_at_once() {
    let mut members = Ensemble::start(3, Security::Open, "", &[]).members;
    let (dir, port) = (Dir::new(), free_port());
    let config = standby_config(&dir, 100, port) + "admin.enableServer=false\n" + &follow_lines(&members);
    let mut standby = Server::start(&dir, &config, &[]);
    assert_eq!(Client::connect(port).create("/before", b""), 0);

    members.iter_mut().find(|member| member.is_leading()).expect("one leads").server.kill();
    standby.wait_for("to=Looking");
    assert_within(10, || standby.wait_until_serving());
}
