//! The choice of a successor when a leader transfers its leadership.

use super::test_ensemble::TestEnsemble;
use super::*;
use quorate_base::{DiskCondition, DiskState};

#[test]
fn transfer_avoids_a_member_that_has_just_restarted() {
    for restarted in [0, 1] {
        let mut ensemble = TestEnsemble::new();
        let (leader, learners) = (ensemble.leader(), ensemble.learners());
        ensemble.stop(learners[restarted]);
        ensemble.logs.remove(&learners[restarted]);
        ensemble.wait(3_000);

        let state = DiskState::new(DiskCondition::Empty, None);
        ensemble.start(learners[restarted], Recovered { state, ..Recovered::default() });
        ensemble.wait_for_service();

        ensemble.queue.push_back((leader, Event::TransferLeadership(None)));
        ensemble.wait_for_service();
        assert_eq!(ensemble.leader(), learners[1 - restarted]);
    }
}
