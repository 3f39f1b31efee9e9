//! Tests of `QuorumLost` through restores and hibernations, and of members that the operator takes down or cannot start.

use super::pair;
use super::scene::StatusFixture;
use crate::base::{MemberRole, ServerId, Zxid};
use crate::desired_state::Pool;
use crate::identity::Bootstrap;
use crate::object::ObjectKind;
use crate::observe::observed_state::PodState;
use crate::plan::EnsembleView;
use crate::secret::SecretContent;
use crate::status::restarts::is_absence_planned;

const RESTORE: &str = "{replicas: 3, bootstrap: {restore: {from: {s3: {url: 's3://backups/main'}}}}}";

/// Returns an ensemble that has lost its quorum, and whose members are about to restore a backup.
fn restoring() -> StatusFixture {
    let mut scene = StatusFixture::settled();
    scene.lose_leader();
    assert_eq!(scene.says("QuorumLost").0, "True");

    scene.apply(RESTORE);
    let SecretContent::Valid(identity) = &mut scene.observed.identity else { panic!("it has an identity") };
    identity.bootstrap = Some(Bootstrap::new("token".to_owned(), &identity.members));
    scene
}

#[test]
fn quorum_stays_lost_through_a_restore_until_the_members_serve() {
    let mut scene = restoring();
    let since = scene.condition("QuorumLost").last_transition_time;
    scene.observed.pods.clear();
    scene.observed.reports.clear();
    for ordinal in 0..3 {
        scene.now_ms += 60_000;
        assert_eq!(scene.says("QuorumLost"), pair("True", "Restoring"));
        scene.make_pod(ordinal);
    }

    // The pods are ready before the operator can read them.
    let reports = scene.observed.reports.clone();
    scene.elect(3);
    ["main-0", "main-1", "main-2"].iter().for_each(|pod| scene.cut_off(pod));
    let lost = scene.condition("QuorumLost");
    assert_eq!((&*lost.status, lost.last_transition_time), ("True", since));

    (scene.observed.reports, scene.observed.unreachable) = (reports, Default::default());
    scene.elect(3);
    assert_eq!(scene.says("QuorumLost"), pair("False", "QuorumPresent"));
}

#[test]
fn new_ensemble_that_restores_has_lost_no_quorum_and_hibernation_ends_a_loss() {
    let mut new = StatusFixture::new(RESTORE);
    new.write_objects();
    new.make_pod(0);
    assert_eq!(new.says("QuorumLost").0, "False");

    let mut lost = restoring();
    lost.apply("{replicas: 0}");
    assert_eq!(lost.says("QuorumLost").0, "False");
}

#[test]
fn waking_before_the_old_pods_have_stopped_loses_no_quorum() {
    let mut scene = StatusFixture::settled();
    scene.apply("{replicas: 0}");
    scene.observed.pods.iter_mut().for_each(|pod| pod.condition = PodState::Terminating);
    assert_eq!(scene.says("QuorumLost").0, "False");

    scene.apply("{replicas: 3}");
    assert_eq!(scene.says("QuorumLost").0, "False", "the old pods still serve");
    scene.lose_leader();
    assert_eq!(scene.says("QuorumLost").0, "False", "the old pods stop");

    (0..3).for_each(|ordinal| scene.make_pod(ordinal));
    scene.elect(3);
    scene.observed.reports.values_mut().for_each(|report| report.synced.clear());
    assert_eq!(scene.says("QuorumLost").0, "False", "the followers are not in sync yet");
    scene.elect(3);
    assert_eq!(scene.says("Available").0, "True");
    scene.lose_leader();
    assert_eq!(scene.says("QuorumLost").0, "True", "it has served again");
}

/// Returns an ensemble that grows from three to five members, whose new pods fit no node.
fn growing_without_nodes() -> StatusFixture {
    let mut scene = StatusFixture::settled();
    scene.apply("{replicas: 5}");
    let desired = scene.desired();
    for report in scene.observed.reports.values_mut() {
        for id in [3, 4].map(|ordinal| desired.id(Pool::Voters, ordinal)) {
            report
                .members
                .members
                .insert(id, desired.member_of(id, MemberRole::Observer).expect("it is ours"));
        }
        report.members.version = Zxid(5);
    }
    scene.write_objects();
    for ordinal in [3, 4] {
        scene.make_pod(ordinal);
        scene.pod(ordinal as usize).condition = PodState::Unschedulable("0/3 nodes are available".to_owned());
        scene.observed.reports.remove(&format!("main-{ordinal}"));
    }
    scene
}

#[test]
fn new_members_without_a_node_are_explained_at_once_and_stall_later() {
    let mut scene = growing_without_nodes();
    let ready = scene.condition("Ready").message;
    assert!(ready.contains("add nodes or quota, or lower replicas (0/3 nodes are available)"), "{ready}");
    assert_eq!(scene.says("Stalled").0, "False", "an autoscaler may add nodes");

    scene.now_ms += 121_000;
    assert_eq!(scene.says("Stalled"), pair("True", "CatchUpStalled"));
    assert!(scene.condition("Stalled").message.contains("no room for server 4"));
}

#[test]
fn new_members_without_a_node_do_not_use_up_the_disruption_budget() {
    let budget = |scene: &mut StatusFixture| {
        scene.write_objects();
        let mut objects = scene.observed.objects.iter();
        objects.find(|(key, _)| key.kind == ObjectKind::PodDisruptionBudget).expect("it exists").1["spec"]
            .clone()
    };
    let mut scene = growing_without_nodes();
    let spec = budget(&mut scene);
    assert_eq!((spec["minAvailable"].as_i64(), spec["maxUnavailable"].as_i64()), (Some(2), None));
    assert_eq!(
        spec["selector"]["matchExpressions"][0]["values"],
        serde_json::json!(["main-0", "main-1", "main-2"])
    );

    scene.make_pod(3);
    assert_eq!(budget(&mut scene)["minAvailable"], 3, "a member counts from its start");
    scene.make_pod(4);
    let spec = budget(&mut scene);
    assert_eq!((spec["minAvailable"].as_i64(), spec["maxUnavailable"].as_i64()), (None, Some(1)));
}

#[test]
fn absence_is_planned_only_while_the_restart_is_on_schedule() {
    let is_planned = |scene: &StatusFixture| {
        let desired = scene.desired();
        let view =
            EnsembleView::new(&desired, &scene.observed, scene.now_ms).expect("the identity can be used");
        is_absence_planned(&view, ServerId(1))
    };
    let mut scene = StatusFixture::settled();
    scene.cut_off("main-0");
    assert!(!is_planned(&scene));

    scene.observed.status.members[0].restarting_since = Some(crate::status::now(scene.now_ms));
    assert!(is_planned(&scene));
    scene.now_ms += 16 * 60_000;
    assert!(!is_planned(&scene));
}
