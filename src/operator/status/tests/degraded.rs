//! Tests of the conditions for members that run out of memory, have no DNS, or share a node.

use super::pair;
use super::scene::{DAY_MS, StatusFixture};
use crate::api::dns::{DnsFailure, DnsFailureCode};
use crate::base::{MemberRole, ServerId};
use crate::observe::observed_state::{OomKill, PodState};

/// Records that the server of a pod was OOM-killed just now.
fn kill(scene: &mut StatusFixture, ordinal: usize, limit: Option<&str>) {
    let kill = OomKill { time_ms: scene.now_ms, limit: limit.map(str::to_owned) };
    let pod = scene.pod(ordinal);
    (pod.oom_kill, pod.last_termination) = (Some(kill), Some((137, "OOMKilled".to_owned())));
    pod.last_lines = "snapshot loaded".to_owned();
}

#[test]
fn lasting_dns_failure_is_named_unless_the_peer_has_a_new_pod() {
    for (code, seconds, pod_age_ms, is_named) in [
        (DnsFailureCode::ResolverFailed, 30, 0, true),
        (DnsFailureCode::ResolverFailed, 5, DAY_MS, false),
        (DnsFailureCode::NoSuchName, 30, DAY_MS, true),
        (DnsFailureCode::NoSuchName, 30, 0, false),
    ] {
        let mut scene = StatusFixture::settled();
        scene.pod(1).created_ms = scene.now_ms - pod_age_ms;
        let peer = scene.observed.reports["main-1"].id;
        let failure = DnsFailure { code, message: "why".to_owned(), seconds };
        scene.observed.reports.get_mut("main-0").unwrap().dns_failures.insert(peer, failure);
        assert_eq!(scene.says("Degraded") == pair("True", "DnsFailing"), is_named, "{code:?} {seconds}");
        assert_eq!(scene.says("Ready").0, "True");

        scene.lose_leader();
        let message = scene.condition("QuorumLost").message;
        assert_eq!(
            message.contains(&format!("the name of server {peer} (why); check")),
            is_named,
            "{message}"
        );
    }
}

#[test]
fn oom_kill_is_named_with_the_limit_in_every_phase_of_a_crash_loop() {
    let back_off = PodState::Stuck("CrashLoopBackOff".to_owned(), "back-off 40s".to_owned());
    for (state, restarts) in
        [(PodState::Starting, 0), (PodState::Running, 1), (back_off, 1), (PodState::Running, 2)]
    {
        let mut scene = StatusFixture::settled();
        scene.lose_leader();
        for ordinal in [0, 1] {
            kill(&mut scene, ordinal, Some("256Mi"));
            (scene.pod(ordinal).condition, scene.pod(ordinal).restarts) = (state.clone(), restarts);
            scene.cut_off(&format!("main-{ordinal}"));
        }

        assert_eq!(scene.says("Degraded"), pair("True", "OOMKilled"));
        for kind in ["Degraded", "Ready", "QuorumLost"] {
            let message = scene.condition(kind).message;
            assert_eq!(message.matches("OOMKilled with a memory limit of 256Mi").count(), 2, "{message}");
            assert!(!message.contains("snapshot loaded"), "{message}");
        }
    }
}

#[test]
fn oom_kill_is_reported_for_an_hour_while_the_member_serves_again() {
    let mut scene = StatusFixture::settled();
    kill(&mut scene, 0, None);
    scene.now_ms += DAY_MS / 25;
    assert_eq!(scene.says("Degraded"), pair("True", "OOMKilled"));
    assert!(scene.condition("Degraded").message.contains("without a memory limit"));
    assert_eq!(scene.says("Ready").0, "True");

    let ready_since_ms = scene.pod(1).ready_since_ms.take();
    assert_eq!(scene.says("Degraded"), pair("True", "MemberDown"), "a past kill hides no outage");
    scene.pod(1).ready_since_ms = ready_since_ms;

    scene.now_ms += DAY_MS / 25;
    assert_eq!(scene.says("Degraded"), pair("False", "AsExpected"));
}

#[test]
fn majority_on_one_node_of_several_is_degraded_but_ready() {
    let mut scene = StatusFixture::settled();
    assert_eq!(scene.says("Degraded").0, "False", "the cluster has one node");

    scene.observed.has_several_nodes = true;
    scene.pod(1).node = "node-2".to_owned();
    assert_eq!(scene.says("Degraded"), pair("True", "MajorityOnOneNode"));
    assert!(
        scene
            .condition("Degraded")
            .message
            .starts_with("node node-1 runs 2 of 3 voters (pods main-0, main-2)")
    );
    assert_eq!(scene.says("Ready").0, "True");
    assert!(scene.condition("Degraded").message.ends_with("set pod.spread.host to Required"));

    scene.spec["deployment"] = serde_json::json!({"mode": "Sidecar", "statefulSet": "main"});
    assert!(scene.condition("Degraded").message.ends_with("the pods of StatefulSet main an anti-affinity"));

    scene.pod(2).node = "node-3".to_owned();
    assert_eq!(scene.says("Degraded").0, "False");
}

#[test]
fn two_voters_and_an_observer_may_share_a_node() {
    let mut scene = StatusFixture::settled();
    scene.observed.has_several_nodes = true;
    for report in scene.observed.reports.values_mut() {
        report.members.members.get_mut(&ServerId(1)).expect("it is a member").role = MemberRole::Observer;
    }
    assert_eq!(scene.says("Degraded"), pair("False", "AsExpected"));
}

#[test]
fn tree_near_the_memory_limit_sets_degraded() {
    let mut scene = StatusFixture::settled();
    for (tree_bytes, expected) in [
        (79, pair("False", "AsExpected")),
        (80, pair("True", "MemoryNearlyFull")),
        (100, pair("True", "MemoryFull")),
    ] {
        let memory = &mut scene.observed.reports.get_mut("main-2").unwrap().memory;
        (memory.tree_bytes, memory.tree_limit_bytes) = (tree_bytes, Some(100));
        memory.growth_refused = tree_bytes == 100;
        assert_eq!(scene.says("Degraded"), expected);
    }
}

#[test]
fn memory_remedy_of_a_resized_pod_names_the_pod_and_no_later_limit() {
    let mut scene = StatusFixture::settled();
    scene.pod(2).resized_ms = Some(scene.now_ms - 1_000);
    let memory = &mut scene.observed.reports.get_mut("main-2").unwrap().memory;
    (memory.tree_bytes, memory.tree_limit_bytes) = (30 << 20, Some(33 << 20));
    let remedy = "resized in place: raise its memory limit to 192Mi or more";
    assert!(scene.condition("Degraded").message.contains(remedy));

    kill(&mut scene, 2, Some("128Mi"));
    let message = scene.condition("Degraded").message;
    assert!(message.contains("memory limit of 128Mi") && message.contains(remedy), "{message}");

    // The pod now shows a limit at which its server was never killed.
    kill(&mut scene, 2, Some("2Gi"));
    scene.now_ms += 1_000;
    scene.pod(2).resized_ms = Some(scene.now_ms);
    let message = scene.condition("Degraded").message;
    assert!(
        message.contains("OOMKilled before the pod was resized") && !message.contains("2Gi"),
        "{message}"
    );
}

#[test]
fn restore_that_is_killed_for_memory_says_so_in_ready() {
    // The kernel kills the process that restores, or the whole container.
    for last_lines in ["cannot restore s3://backups/main: signal: 9 (SIGKILL)", ""] {
        let from = "{s3: {url: 's3://backups/main', credentialsSecret: aws}}";
        let mut scene = StatusFixture::new(&format!("{{bootstrap: {{restore: {{from: {from}}}}}}}"));
        scene.write_objects();
        scene.make_pod(0);
        kill(&mut scene, 0, Some("64Mi"));
        scene.pod(0).last_lines = last_lines.to_owned();
        scene.observed.reports.clear();

        for kind in ["Ready", "Stalled"] {
            let condition = scene.condition(kind);
            assert_eq!(condition.reason, "RestoreFailed");
            assert!(
                condition.message.contains("OOMKilled with a memory limit of 64Mi"),
                "{}",
                condition.message
            );
        }
    }
}

#[test]
fn majority_in_one_zone_of_several_is_degraded_unless_the_spec_ignores_zones() {
    let mut scene = StatusFixture::settled();
    (0..3).for_each(|ordinal| scene.pod(ordinal).node = format!("node-{ordinal}"));
    let zones = |zones: [&str; 3]| (0..3).map(|at| (format!("node-{at}"), zones[at].to_owned())).collect();
    scene.observed.zones = zones(["a", "b", "c"]);
    assert_eq!(scene.says("Degraded"), pair("False", "AsExpected"));

    scene.observed.zones = zones(["a", "b", "a"]);
    let degraded = scene.condition("Degraded");
    assert_eq!(degraded.reason, "MajorityInOneZone");
    assert!(degraded.message.starts_with("zone a runs 2 of 3 voters (pods main-0, main-2)"), "{degraded:?}");
    assert_eq!(scene.says("Ready").0, "True");

    scene.apply("{replicas: 3, pod: {spread: {zone: None}}}");
    assert_eq!(scene.says("Degraded"), pair("False", "AsExpected"));
}
