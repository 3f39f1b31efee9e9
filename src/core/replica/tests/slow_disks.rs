//! Disks that stall, in an ensemble with a `syncLimit` of 10 s.

use super::lease::{client_with_timeout, is_answered};
use super::test_ensemble::TestEnsemble;
use super::*;

fn write() -> Bytes {
    request(1, Op::SetData, |writer| {
        writer.string("/").buffer(Some(&[0; 100])).i32(-1);
    })
}

#[test]
fn stalled_disks_close_no_idle_connection() {
    for stalled in [&[1][..], &[3], &[1, 2], &[1, 2, 3]] {
        let mut ensemble = TestEnsemble::new();
        let idle = [1, 2, 3].map(|server| client_with_timeout(&mut ensemble, server, 4_000));
        let writer = client_with_timeout(&mut ensemble, 1, 30_000);

        // A dead client's session expires during the stall.
        client_with_timeout(&mut ensemble, 2, 4_000);
        stalled.iter().for_each(|server| ensemble.stall_disk(*server));
        let replies = ensemble.request(writer, write());
        assert_eq!(replies.len(), usize::from(stalled.len() == 1), "a write needs the disks of a quorum");

        for second in 0..12 {
            if second == 8 {
                ensemble.resume_disks();
            }
            ensemble.wait(1_000);
            assert!(idle.iter().all(|conn| is_answered(&mut ensemble, *conn)), "{stalled:?}, {second}");
        }
        ensemble.assert_in_sync();
        assert_eq!(ensemble.replicas[&1].inspect().session_count, 4);
    }
}

#[test]
fn renewal_does_not_cover_a_session_that_is_closing() {
    for (server, other) in [(1, 2), (3, 1)] {
        let mut ensemble = TestEnsemble::new();
        let conn = client_with_timeout(&mut ensemble, server, 4_000);
        let (closer, _) = ensemble.resume_session(other, ensemble.session(conn));
        (1..=3).for_each(|server| ensemble.stall_disk(server));
        ensemble.wait(500);
        ensemble.frames(closer, [empty_request(1, Op::CloseSession)]);

        let answered = (0..8).take_while(|_| {
            ensemble.wait(1_000);
            is_answered(&mut ensemble, conn)
        });
        assert_eq!(answered.count(), 3, "until the lease from before the close ends");
    }
}

#[test]
fn snapshot_waits_for_its_own_txn_in_the_log() {
    let mut ensemble = TestEnsemble::with(|settings| settings.snapshots.txns = 8);
    let conn = ensemble.client(1);
    ensemble.stall_disk(1);
    (0..8).for_each(|_| assert_eq!(ensemble.err(conn, write()), 0));

    let writers = |ensemble: &TestEnsemble| ensemble.snapshots.iter().map(|(id, _)| *id).min();
    assert_eq!(writers(&ensemble), Some(2));
    ensemble.resume_disks();
    assert_eq!(writers(&ensemble), Some(1));
}

#[test]
fn requested_snapshot_is_taken_although_the_log_stays_behind() {
    let mut ensemble = TestEnsemble::new();
    let conn = ensemble.client(1);
    let mut snapshots = Vec::new();
    for _ in 0..2 {
        ensemble.stall_disk(1);
        assert_eq!(ensemble.err(conn, write()), 0);
        let replica = ensemble.replicas.get_mut(&1).expect("it runs");
        snapshots.push(replica.snapshot_now().map(|image| image.zxid().counter()));
        ensemble.resume_disks();
    }
    assert_eq!(snapshots, [None, Some(2)]);
}

#[test]
fn leader_with_a_stalled_disk_hands_over_at_the_bound() {
    let mut ensemble = TestEnsemble::with(|settings| settings.zab.pinned_bytes_max = 400);
    let leader = ensemble.leader();
    let conn = ensemble.client(leader);
    ensemble.stall_disk(leader);
    ensemble.frames(conn, (0..5).map(|_| write()));
    assert_eq!(ensemble.replies(conn).len(), 3);

    ensemble.wait(1_500);
    assert_eq!(ensemble.leader(), leader, "it may be a burst");
    ensemble.wait(1_000);
    assert_ne!(ensemble.leader(), leader);
}

#[test]
fn pause_of_a_paced_log_is_no_hanging_disk() {
    let mut ensemble = TestEnsemble::with(|settings| settings.zab.pinned_bytes_max = 400);
    let leader = ensemble.leader();
    let conn = ensemble.client(leader);
    ensemble.stall_disk(leader);
    ensemble.frames(conn, (0..5).map(|_| write()));

    for _ in 0..40 {
        ensemble.wait(100);
        ensemble.replicas.get_mut(&leader).expect("it runs").on_log_paused(Millis(100));
    }
    assert_eq!(ensemble.leader(), leader);

    ensemble.wait(2_500);
    assert_ne!(ensemble.leader(), leader, "the disk hangs after the pause");
}

#[test]
fn final_snapshot_has_every_committed_txn_and_no_other() {
    let mut ensemble = TestEnsemble::new();
    let conn = ensemble.client(1);
    ensemble.stall_disk(1);
    assert_eq!(ensemble.err(conn, write()), 0);
    ensemble.stall_disk(2);
    assert!(ensemble.request(conn, write()).is_empty(), "only the leader has logged it");

    for replica in ensemble.replicas.values() {
        assert_eq!(replica.final_snapshot().map(|image| image.zxid().counter()), Some(2));
    }
}
