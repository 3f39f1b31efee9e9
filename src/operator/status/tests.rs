//! Tests of the conditions. Each changes one part of the observed state of a settled ensemble.

mod absences;
mod argo_cd;
mod backups;
mod certificates;
mod degraded;
mod disks;
mod exposure;
mod member_conditions;
mod quorum;
mod reach;
mod scene;
mod tenants;

use scene::StatusFixture;

use super::{condition, invalid_status};
use crate::api::report::standby::SourceReport;
use crate::base::{MemberRole, ServerId, Zxid};
use crate::desired_state::Pool;
use crate::object::{ObjectKey, ObjectKind};
use crate::observe::member_report::ServingState;
use crate::observe::observed_state::{NodeReadiness, PodState};

fn pair(status: &str, reason: &str) -> (String, String) {
    (status.to_owned(), reason.to_owned())
}

#[test]
fn settled_ensemble_is_healthy_in_every_condition() {
    let status = StatusFixture::settled().tell();
    let bad_if_true = ["Progressing", "Degraded", "QuorumLost", "SplitBrainSuspected", "Paused", "Stalled"];
    for condition in &status.conditions {
        let good = if bad_if_true.contains(&&condition.type_[..]) { "False" } else { "True" };
        assert_eq!(condition.status, good, "{condition:?}");
    }
    assert_eq!((&status.phase[..], &status.quorum.state[..]), ("Running", "Healthy"));
}

#[test]
fn ready_members_behind_a_network_policy_are_unknown_and_not_lost() {
    let mut scene = StatusFixture::settled();
    ["main-0", "main-1", "main-2"].iter().for_each(|pod| scene.cut_off(pod));
    assert!(!scene.condition("Ready").message.contains("policies"), "the servers may just have been killed");

    scene.now_ms += 30_000;
    for (kind, reason) in [
        ("QuorumLost", "VotersUnreachable"),
        ("Available", "Unknown"),
        ("Ready", "VotersUnreachable"),
        ("Degraded", "VotersUnreachable"),
    ] {
        let condition = scene.condition(kind);
        assert_eq!((&condition.status[..], &condition.reason[..]), ("Unknown", reason), "{kind}");
        for part in ["no answer in time", "8080 (admin)", "2181 (client)", "namespace coord", "main-0"] {
            assert!(condition.message.contains(part), "{part:?} in {}", condition.message);
        }
    }
    assert_eq!(&scene.tell().quorum.state[..], "Unknown");
}

#[test]
fn leader_seen_only_by_its_followers_is_not_quorum_loss() {
    let mut scene = StatusFixture::settled();
    scene.cut_off("main-2");
    assert_eq!(scene.says("QuorumLost"), pair("Unknown", "VotersUnreachable"));
}

#[test]
fn reachable_members_without_a_leader_are_quorum_loss() {
    let mut scene = StatusFixture::settled();
    scene.lose_leader();
    assert_eq!(scene.says("QuorumLost"), pair("True", "VotersRestarting"));
    // A single ready pod without a report is no quorum.
    scene.pod(0).ready_since_ms = Some(1);
    scene.cut_off("main-0");
    assert_eq!(scene.says("QuorumLost"), pair("True", "VotersRestarting"));
    assert_eq!(scene.says("Available"), pair("False", "NoLeader"));
}

#[test]
fn unreachable_unready_members_are_quorum_loss() {
    let mut scene = StatusFixture::settled();
    scene.lose_leader();
    ["main-0", "main-1", "main-2"].iter().for_each(|pod| scene.cut_off(pod));
    assert_eq!(scene.says("QuorumLost"), pair("True", "VotersRestarting"));
}

#[test]
fn foreign_objects_are_reported_with_owner_and_remedy() {
    let mut scene = StatusFixture::new("{replicas: 3}");
    // The members do not need this object.
    let key = ObjectKey { kind: ObjectKind::ConfigMap, name: "main-discovery".to_owned() };
    scene.observed.foreign.insert(key, "nobody".to_owned());
    assert_eq!(scene.condition("SpecAccepted").status, "True");
    let key = ObjectKey { kind: ObjectKind::Service, name: "main-client".to_owned() };
    scene.observed.foreign.insert(key, "Deployment shop".to_owned());
    let key = ObjectKey { kind: ObjectKind::PodDisruptionBudget, name: "main".to_owned() };
    scene.observed.foreign.insert(key, "nobody".to_owned());
    let condition = scene.condition("SpecAccepted");
    assert_eq!((&condition.status[..], &condition.reason[..]), ("False", "ForeignObjects"));
    assert_eq!(
        condition.message,
        "Service main-client belongs to Deployment shop; PodDisruptionBudget main belongs to nobody; the operator does not \
        change them. If they are part of this ensemble, for example after a restore, label them with \
        quorate.dev/ensemble=main; otherwise delete or rename them, or create the ensemble under another name"
    );
    assert_eq!(scene.condition("Ready").status, "False");
}

#[test]
fn disruption_budget_above_the_quorum_only_warns() {
    let mut scene = StatusFixture::settled();
    scene.apply("{replicas: 3, disruption: {maxUnavailable: 2}}");
    let condition = scene.condition("SpecAccepted");
    assert_eq!((&condition.status[..], &condition.reason[..]), ("True", "Warnings"));
    assert!(condition.message.contains("3 voters can lose only 1"), "{}", condition.message);
    assert_eq!(scene.tell().effective.pdb_max_unavailable, 1);
}

#[test]
fn taint_is_not_suggested_for_a_deleted_node() {
    let mut scene = StatusFixture::settled();
    scene.pod(0).ready_since_ms = None;
    let nodes = [NodeReadiness::NotReady(scene.now_ms - 600_000), NodeReadiness::Deleted];
    let messages = nodes.map(|node| {
        scene.observed.nodes.insert("node-1".to_owned(), node);
        let condition = scene.condition("Degraded");
        assert_eq!(condition.reason, "MemberNodeLost");
        condition.message
    });
    assert!(messages[0].contains("kubectl taint node node-1"), "{}", messages[0]);
    assert!(messages[1].contains("no longer part") && !messages[1].contains("taint"), "{}", messages[1]);
}

#[test]
fn rejection_quotes_the_api_server_message() {
    let mut scene = StatusFixture::settled();
    let words = "pods \"main-3\" is forbidden: exceeded quota: small, requested: pods=1, used: pods=3, limited: pods=3";
    scene.observed.refusals = vec![words.to_owned()];
    let condition = scene.condition("SpecAccepted");
    assert_eq!((&condition.reason[..], &condition.message[..]), ("RefusedByApiServer", words));
    scene.observed.refusals = vec!["x".repeat(100_000); 100];
    let message = scene.condition("SpecAccepted").message;
    assert!(message.ends_with("; and 95 more") && message.len() < 3_000, "{} bytes", message.len());
}

#[test]
fn foreign_disk_remedy_never_suggests_deletion() {
    let mut scene = StatusFixture::settled();
    let pod = scene.pod(1);
    (pod.ready_since_ms, pod.last_termination) = (None, Some((78, "Error".to_owned())));
    pod.last_lines = "this disk belongs to the ensemble \"blue\"".to_owned();
    let condition = scene.condition("StorageHealthy");
    assert_eq!(condition.reason, "StorageForeign");
    for part in ["Keep its PVC", "Secret main-identity", "the ensemble \"blue\""] {
        assert!(condition.message.contains(part), "{part:?} in {}", condition.message);
    }
    assert!(!condition.message.contains("delete"), "{}", condition.message);
}

#[test]
fn startup_failure_quotes_the_server_log() {
    let mut scene = StatusFixture::settled();
    let pod = scene.pod(1);
    pod.condition = PodState::Stuck("CrashLoopBackOff".to_owned(), "back-off 40s".to_owned());
    pod.ready_since_ms = None;
    pod.last_lines = "starting\nquorate server: zoo.cfg:7: tickTime=fast: expected a number\n".to_owned();
    let why = "CrashLoopBackOff: back-off 40s; last log lines: \
               starting | quorate server: zoo.cfg:7: tickTime=fast: expected a number";
    assert_eq!(scene.condition("Degraded").message, format!("pod main-1: {why}"));
    assert_eq!(scene.tell().members[1].message, why);
}

/// Returns status and reason of `Ready` and `Stalled`.
fn outcome(scene: &mut StatusFixture) -> [(String, String); 2] {
    let status = scene.tell();
    assert_eq!(status.observed_generation, Some(scene.generation));
    ["Ready", "Stalled"].map(|kind| {
        let condition = condition(&status, kind).expect("every status has both conditions");
        assert_eq!(condition.observed_generation, Some(scene.generation), "`kubectl wait` compares it");
        (condition.status.clone(), condition.reason.clone())
    })
}

const NOT_STALLED: (&str, &str) = ("False", "NotStalled");

fn pairs(ready: (&str, &str), stalled: (&str, &str)) -> [(String, String); 2] {
    [pair(ready.0, ready.1), pair(stalled.0, stalled.1)]
}

#[test]
fn spec_change_clears_ready_until_applied() {
    for (spec, reason) in [
        ("{replicas: 5}", "WaitingForMembers"),
        ("{replicas: 1}", "WaitingForMembers"),
        ("{replicas: 3, image: {tag: next}}", "RollingUpdate"),
        ("{replicas: 3, image: {tag: next}, rollout: {mode: Paused}}", "Paused"),
        ("{replicas: 3, network: {clientService: {annotations: {team: blue}}}}", "ApplyingObjects"),
        ("{replicas: 0}", "Hibernated"),
    ] {
        let mut scene = StatusFixture::settled();
        assert_eq!(outcome(&mut scene), pairs(("True", "AllMembersSynced"), NOT_STALLED));
        scene.apply(spec);
        assert_eq!(outcome(&mut scene), pairs(("False", reason), NOT_STALLED), "{spec}");
    }
}

#[test]
fn repairing_drift_does_not_clear_ready() {
    let mut scene = StatusFixture::settled();
    scene.apply("{replicas: 3, network: {clientService: {annotations: {team: blue}}}}");
    assert_eq!(scene.says("Ready"), pair("False", "ApplyingObjects"));
    scene.write_objects();
    assert_eq!(scene.says("Ready"), pair("True", "AllMembersSynced"));
    scene.observed.objects.remove(&ObjectKey { kind: ObjectKind::Service, name: "main-client".to_owned() });
    assert_eq!(scene.says("Ready"), pair("True", "AllMembersSynced"));
}

#[test]
fn problems_that_need_manual_action_are_stalled() {
    let mut scene = StatusFixture::settled();
    scene.apply("{replicas: 3, version: 9.9.0}");
    let refused = ("VersionSkipRefused", "False", "True");
    assert_eq!(outcome(&mut scene), pairs((refused.1, refused.0), (refused.2, refused.0)));

    let mut scene = StatusFixture::settled();
    scene.apply("{replicas: 3, storage: {data: {size: 20Gi}}}");
    assert_eq!(outcome(&mut scene), pairs(("False", "Expanding"), NOT_STALLED));
    let claim = scene.observed.claims[0].name.clone();
    scene.observed.unexpandable_pvcs.push(claim);
    assert_eq!(outcome(&mut scene), pairs(("False", "NotExpandable"), ("True", "NotExpandable")));
    scene.observed.claims[0].resize_error = "the pool is full".to_owned();
    assert_eq!(outcome(&mut scene), pairs(("False", "ExpansionInfeasible"), ("True", "ExpansionInfeasible")));

    let mut scene = StatusFixture::settled();
    scene.observed.refusals = vec!["exceeded quota: small".to_owned()];
    assert_eq!(outcome(&mut scene), pairs(("False", "RefusedByApiServer"), NOT_STALLED));
}

#[test]
fn paused_resource_is_ready_only_without_pending_changes() {
    let mut scene = StatusFixture::settled();
    scene.observed.orders.pause = Some(());
    assert_eq!(scene.says("RolloutComplete"), pair("False", "Paused"));
    assert_eq!(scene.says("Ready"), pair("True", "AllMembersSynced"));
    scene.apply("{replicas: 5, image: {tag: next}}");
    assert_eq!(outcome(&mut scene), pairs(("False", "Paused"), NOT_STALLED));
    assert_eq!(scene.says("RolloutComplete"), pair("False", "Paused"));
    assert_eq!(scene.says("MembershipInSync"), pair("False", "ChangePending"));
    assert_eq!(scene.says("Progressing"), pair("False", "Idle"));
    assert_eq!(scene.tell().rollout.stage, "Paused");
}

#[test]
fn hibernated_ensemble_is_ready_and_not_available() {
    let mut scene = StatusFixture::settled();
    scene.apply("{replicas: 0}");
    scene.observed.pods.clear();
    scene.observed.reports.clear();
    assert_eq!(scene.says("Ready"), pair("False", "ApplyingObjects"));
    scene.write_objects();
    assert_eq!(outcome(&mut scene), pairs(("True", "Hibernated"), NOT_STALLED));
    assert_eq!(scene.says("Available"), pair("False", "NoClientEndpoint"));
}

#[test]
fn invalid_spec_is_stalled() {
    let mut scene = StatusFixture::settled();
    let status = invalid_status(&scene.tell(), 2, "Invalid", "spec.x: expected a number", scene.now_ms);
    for (kind, wanted) in [("Ready", "False"), ("SpecAccepted", "False"), ("Stalled", "True")] {
        let found: Vec<_> = status.conditions.iter().filter(|condition| condition.type_ == kind).collect();
        assert_eq!(found.len(), 1);
        assert_eq!((&found[0].status[..], found[0].observed_generation), (wanted, Some(2)), "{kind}");
    }
}

/// Returns a new ensemble with three pods, whose servers have no leader yet.
fn newborn() -> StatusFixture {
    let mut scene = StatusFixture::new("{replicas: 3}");
    scene.write_objects();
    (0..3).for_each(|ordinal| scene.make_pod(ordinal));
    scene
}

#[test]
fn bootstrapping_ensemble_is_not_degraded() {
    let mut scene = newborn();
    scene.pod(2).condition = PodState::Unschedulable("pod has unbound PersistentVolumeClaims".to_owned());
    scene.observed.reports.remove("main-2");
    scene.now_ms += 20_000;
    assert_eq!(scene.says("Degraded"), pair("False", "AsExpected"));
    let ready = scene.condition("Ready");
    assert_eq!(ready.reason, "Bootstrapping");
    assert!(ready.message.ends_with("server 3 pod has unbound PersistentVolumeClaims"), "{}", ready.message);
    // Two members elect a leader while the third is still starting.
    scene.elect(2);
    (scene.pod(2).condition, scene.pod(2).ready_since_ms) = (PodState::Starting, None);
    scene.write_objects();
    for _ in 0..3 {
        scene.now_ms += 60_000;
        assert_eq!(scene.says("Initialized"), pair("True", "FirstCommitSeen"));
        assert_eq!(scene.says("Degraded"), pair("False", "AsExpected"));
    }
    scene.now_ms += 15 * 60_000;
    assert_eq!(scene.says("Degraded"), pair("True", "MemberDown"));
}

#[test]
fn failing_first_server_is_down_immediately() {
    let mut scene = newborn();
    scene.pod(0).condition = PodState::Stuck("CrashLoopBackOff".to_owned(), String::new());
    assert_eq!(scene.says("Degraded"), pair("True", "MemberDown"));
}

#[test]
fn crashed_member_stays_down_while_its_new_pod_starts() {
    let mut scene = StatusFixture::settled();
    scene.now_ms += 60_000;
    scene.make_pod(0);
    scene.observed.reports.remove("main-0");
    let leader = scene.observed.reports.get_mut("main-2").expect("it leads");
    leader.synced.remove(&ServerId(1));
    assert_eq!(scene.says("Degraded"), pair("True", "MemberDown"));
}

#[test]
fn member_that_was_just_added_is_not_down() {
    let mut scene = StatusFixture::settled();
    scene.apply("{replicas: 5}");
    let desired = scene.desired();
    for report in scene.observed.reports.values_mut() {
        for ordinal in [3, 4] {
            let member = desired.member(Pool::Voters, ordinal, MemberRole::Observer);
            report.members.members.insert(member.id, member);
        }
        report.members.version = Zxid(5);
    }
    assert_eq!(scene.says("Degraded"), pair("False", "AsExpected"), "the pods do not exist yet");
    scene.write_objects();
    scene.make_pod(3);
    scene.now_ms += 60_000;
    assert_eq!(scene.says("Degraded"), pair("False", "AsExpected"), "one pod is starting");
    assert_eq!(scene.says("Ready"), pair("False", "WaitingForMembers"));
}

#[test]
fn resuming_from_hibernation_is_not_quorum_loss_until_it_times_out() {
    let mut scene = StatusFixture::settled();
    scene.apply("{replicas: 0}");
    scene.observed.pods.clear();
    scene.observed.reports.clear();
    scene.write_objects();
    scene.tell();
    scene.apply("{replicas: 3}");
    scene.now_ms += 60_000;
    for ordinal in 0..3 {
        assert_eq!(scene.says("QuorumLost"), pair("False", "QuorumPresent"));
        assert_eq!(scene.says("Degraded"), pair("False", "AsExpected"));
        assert_eq!(outcome(&mut scene), pairs(("False", "WaitingForMembers"), NOT_STALLED));
        scene.make_pod(ordinal);
    }
    scene.now_ms += 16 * 60_000;
    assert_eq!(scene.says("QuorumLost"), pair("True", "VotersRestarting"));
}

#[test]
fn standbys_that_lose_the_source_are_reported() {
    let mut scene = StatusFixture::new("{replicas: 3, bootstrap: {follow: {servers: ['zk:2888']}}}");
    scene.write_objects();
    (0..3).for_each(|ordinal| scene.make_pod(ordinal));
    let serve = |scene: &mut StatusFixture, state| {
        scene.observed.reports.values_mut().for_each(|report| report.service = state);
    };

    serve(&mut scene, ServingState::Serving);
    assert_eq!(scene.says("SourceConnected"), ("True".to_owned(), "Following".to_owned()));

    let report = |scene: &mut StatusFixture, source: SourceReport| {
        scene.observed.reports.values_mut().for_each(|report| report.source = Some(source.clone()));
    };
    let differences = vec!["tickTime differs".to_owned()];
    report(
        &mut scene,
        SourceReport { lag: 700, age_seconds: Some(8), differences, ..SourceReport::default() },
    );
    let lagging = scene.condition("SourceConnected");
    assert!(
        lagging.reason == "Lagging"
            && lagging.message.contains("700 txns behind")
            && lagging.message.contains("8 s")
    );
    assert_eq!(scene.condition("SourceSettingsAgree").message, "tickTime differs");

    serve(&mut scene, ServingState::Closed);
    let lost = scene.condition("SourceConnected");
    assert_eq!((&*lost.status, &*lost.reason), ("False", "SourceLost"));
    assert!(lost.message.contains("promote main --force"), "{}", lost.message);

    // A forced promotion needs data.
    scene.observed.reports.values_mut().for_each(|report| report.last_zxid = quorate_base::Zxid::ZERO);
    let advice = scene.condition("SourceConnected").message;
    assert!(advice.contains("no data yet") && !advice.contains("--force"), "{advice}");

    report(&mut scene, SourceReport { is_connected: true, ..SourceReport::default() });
    assert_eq!(scene.says("SourceConnected"), ("False".to_owned(), "TooFewMembers".to_owned()));
    assert!(condition(&StatusFixture::settled().tell(), "SourceConnected").is_none());
}
