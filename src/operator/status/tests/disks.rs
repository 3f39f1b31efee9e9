//! Tests of the conditions for voters with empty, incomplete or full disks.

use super::pair;
use super::scene::StatusFixture;
use crate::api::condition::{Condition, ConditionCode};
use crate::base::{Epoch, ServerId};
use crate::observe::member_report::{DiskState, StartMode};
use crate::plan::{EnsembleView, PlanAction, max_unavailable, plan};
use crate::secret::SecretContent;
use crate::status::condition;

/// Marks the disk of a pod's server as incomplete.
fn lose_data(scene: &mut StatusFixture, pod: &str, missing_voters: &[i64]) {
    let missing_voters = missing_voters.iter().copied().map(ServerId).collect();
    let report = scene.observed.reports.get_mut(pod).expect("its server reports");
    report.disk = DiskState::Incomplete { condition: crate::base::DiskCondition::Incomplete, missing_voters };
}

#[test]
fn syncing_disk_has_no_vote_and_blocks_eviction() {
    let mut scene = StatusFixture::settled();
    assert_eq!(scene.says("DisksComplete"), pair("True", "AllComplete"));
    lose_data(&mut scene, "main-0", &[]);
    let condition = scene.condition("DisksComplete");
    assert_eq!((&condition.status[..], &condition.reason[..]), ("False", "FillingDisks"));
    assert!(condition.message.contains("server 1 has an empty") && condition.message.contains("leader 3"));
    let quorum = scene.tell().quorum;
    assert_eq!((&quorum.state[..], quorum.synced, quorum.can_lose), ("AtRisk", 2, 0));
    let desired = scene.desired();
    let view = EnsembleView::new(&desired, &scene.observed, scene.now_ms).expect("the identity can be used");
    assert_eq!(max_unavailable(&view), Some(0));
}

#[test]
fn empty_disks_wait_for_the_member_that_may_have_the_only_copy() {
    let mut scene = StatusFixture::settled();
    scene.lose_leader();
    scene.observed.pods.retain(|pod| pod.name != "main-2");
    scene.observed.reports.remove("main-2");
    ["main-0", "main-1"].iter().for_each(|pod| lose_data(&mut scene, pod, &[3]));
    assert_eq!(scene.says("DisksComplete"), pair("False", "WaitingForVoters"));
    assert_eq!(scene.says("QuorumLost"), pair("True", "VotersUnrecoverable"));
    for kind in ["DisksComplete", "QuorumLost", "Stalled"] {
        let message = scene.condition(kind).message;
        for part in [
            "servers 1, 2 ",
            "server 3 (has no pod)",
            "the only copy",
            "keep every PVC",
            "quorate recover main",
        ] {
            assert!(message.contains(part), "{part:?} in {message}");
        }
    }
}

#[test]
fn recovery_is_not_advised_until_a_restored_ensemble_has_had_a_leader() {
    for (epoch, is_advised) in [(0, true), (5_000, false)] {
        let mut scene = StatusFixture::settled();
        scene.lose_leader();
        scene.observed.pods.retain(|pod| pod.name != "main-2");
        scene.observed.reports.remove("main-2");
        ["main-0", "main-1"].iter().for_each(|pod| lose_data(&mut scene, pod, &[3]));
        let mut identity = scene.observed.identity.present().unwrap().clone();
        identity.retire([format!("ensemble=old replace=1f disks=a epoch={epoch}")]);
        scene.observed.identity = SecretContent::Valid(Box::new(identity));
        let message = scene.condition("QuorumLost").message;
        assert_eq!(message.contains("quorate recover"), is_advised, "{message}");
    }
}

#[test]
fn empty_disks_do_not_stall_once_every_voter_responds() {
    let mut scene = StatusFixture::settled();
    scene.lose_leader();
    ["main-0", "main-1"].iter().for_each(|pod| lose_data(&mut scene, pod, &[]));
    assert_eq!(scene.says("DisksComplete"), pair("False", "FillingDisks"));
    assert_eq!(scene.says("QuorumLost"), pair("True", "VotersRestarting"));
    assert_eq!(scene.says("Stalled"), pair("False", "NotStalled"));
}

#[test]
fn refilled_disk_is_not_called_incomplete_without_a_quorum() {
    let mut scene = StatusFixture::settled();
    scene.lose_leader();
    scene.observed.reports.values_mut().for_each(|report| report.start = StartMode::Join);
    assert!(scene.tell().members.iter().all(|member| !member.message.contains("incomplete")));
}

#[test]
fn automatic_recovery_sets_data_loss_possible_until_it_is_checked() {
    let mut scene = StatusFixture::settled();
    let history = Some(("5a".to_owned(), Epoch(1_000)));
    scene.observed.reports.values_mut().for_each(|report| report.recovered_history.clone_from(&history));
    assert!(scene.condition("DataLossPossible").message.ends_with("quorate.dev/checked-history=5a"));
    scene.observed.orders.checked_history = Some("5a".to_owned());
    assert_eq!(condition(&scene.tell(), "DataLossPossible"), None);
}

#[test]
fn quorum_lost_message_names_the_recover_command() {
    let mut scene = StatusFixture::settled();
    scene.lose_leader();
    ["main-0", "main-1"].iter().for_each(|pod| lose_data(&mut scene, pod, &[]));
    scene.observed.reports.values_mut().for_each(|report| report.needs_recovery = true);
    assert_eq!(scene.says("DisksComplete"), pair("False", "RecoveryNeeded"));
    assert_eq!(scene.says("QuorumLost"), pair("True", "VotersUnrecoverable"));
    assert!(scene.condition("QuorumLost").message.contains("kubectl quorate recover main"));
}

#[test]
fn full_disk_clears_ready_and_available_follows_the_word_of_the_leader() {
    let (serving, refusing) = (pair("True", "QuorumServing"), pair("False", "DiskFull"));
    // With one full disk, the leader refuses writes if another follower is down.
    for (pods, available) in [
        (&["main-0"][..], &serving),
        (&["main-0"], &refusing),
        (&["main-0", "main-1"], &refusing),
        (&["main-2"], &serving),
    ] {
        let mut scene = StatusFixture::settled();
        scene.fill_disks(pods);
        if *available == refusing {
            let leader = scene.observed.reports.get_mut("main-2").expect("it leads");
            leader.conditions.push(Condition::new(ConditionCode::WritesRefused, "why", "what"));
        }
        assert_eq!(&scene.says("Available"), available, "{pods:?}");
        assert_eq!(scene.says("Ready"), refusing);
        assert_eq!(scene.says("StorageHealthy"), refusing);
        assert_eq!(scene.says("Degraded"), pair("True", "DiskFull"));
        assert_eq!(scene.says("Stalled").0, "False");
        assert!(scene.condition("Ready").message.contains(&pods.join(", ")));
    }
}

#[test]
fn rollout_goes_on_with_full_disks() {
    let mut scene = StatusFixture::settled();
    scene.fill_disks(&["main-0", "main-1", "main-2"]);
    scene.observed.reports.values_mut().for_each(|report| report.leader_since_seconds = Some(3_600));
    scene.apply("{replicas: 3, image: {tag: next}}");
    scene.tell();
    scene.observed.memory = plan(&scene.desired(), &scene.observed, scene.now_ms).memory;

    let actions = plan(&scene.desired(), &scene.observed, scene.now_ms + 60_000).actions;
    assert!(actions.iter().any(|action| matches!(action, PlanAction::RestartPod { .. })), "{actions:?}");
}
