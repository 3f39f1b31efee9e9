//! Tests of rollouts that change the memory limit, or meet a full memory. The model checks the limit of every new pod.

use serde_json::json;

use super::edits::{edit, fails, pick, seeds};
use super::rollouts::{running, stall};
use super::world::World;
use crate::base::rng::Rng;
use crate::crd::EnsembleStatus;
use crate::render::DefaultLimits;
use crate::status::condition;

fn limit(memory: &str) -> String {
    format!("{{resources: {{limits: {{memory: {memory}}}}}}}")
}

/// Returns an ensemble with more data than the 33 MiB that a limit of 128Mi allows.
fn with_data(spec: &str) -> World {
    let mut world = running(spec);
    world.tree_mib = 57;
    world.pass_time(1);
    world
}

fn reason(world: &World, kind: &str) -> String {
    condition(&world.observe().status, kind).expect("every status has it").reason.clone()
}

fn limit_range(memory: &str) -> DefaultLimits {
    let range = json!({"spec": {"limits": [{"type": "Container", "default": {"memory": memory}}]}});
    DefaultLimits::of([&crate::object::typed(range)])
}

#[test]
fn lower_memory_limit_stalls_before_any_restart_and_names_one_that_fits() {
    for spec in ["{replicas: 1}", "{observers: {replicas: 1}}", &limit("1Gi")] {
        let mut world = with_data(spec);
        world.spec(&limit("128Mi"));
        world.pass_time(20);
        let message = stall(&mut world);
        assert!(message.contains("only 33 MiB") && message.contains("limits.memory to 256Mi"), "{message}");
        assert!(!world.trace.contains("restarting pod"), "{}", world.trace);

        world.spec(&limit("256Mi"));
        world.settle(300);
        world.quiet(60);
        assert_eq!([reason(&world, "Ready"), reason(&world, "Degraded")], ["AllMembersSynced", "AsExpected"]);
    }
}

#[test]
fn lower_memory_limit_stalls_if_the_tree_would_nearly_fill_it() {
    let mut world = running("{}");
    world.tree_mib = 28;
    world.spec(&limit("128Mi"));
    assert!(stall(&mut world).contains("limits.memory to 192Mi"));
    world.tree_mib = 26;
    world.settle(300);
}

#[test]
fn first_observers_wait_for_a_memory_limit_that_fits() {
    let mut world = with_data("{}");
    world.spec("{observers: {replicas: 1}, resources: {limits: {memory: 128Mi}}}");
    world.pass_time(20);
    assert!(stall(&mut world).contains("256Mi"));
    assert_eq!(world.observe().pods.len(), 3, "{}", world.trace);

    world.spec(&limit("256Mi"));
    world.settle(300);
    assert_eq!(world.observe().pods.len(), 4, "{}", world.trace);
}

#[test]
fn growth_stalls_a_running_rollout_until_nodes_are_deleted() {
    let mut world = running("{}");
    world.spec(&limit("128Mi"));
    world.pass_time(10);
    world.tree_mib = 57;
    world.pass_time(60);
    stall(&mut world);
    assert_eq!(world.trace.matches("restarting pod").count(), 1, "{}", world.trace);

    world.tree_mib = 20;
    world.settle(300);
}

#[test]
fn pod_that_fails_during_a_memory_stall_returns_to_the_stable_template() {
    let mut world = running("{}");
    world.spec("{image: {tag: crashing}, resources: {limits: {memory: 128Mi}}}");
    world.pass_time(10);
    world.tree_mib = 57;
    world.pass_time(60);
    assert_eq!(world.trace.matches("one from the stable template").count(), 1, "{}", world.trace);
    assert_eq!(world.up().len(), 3, "{}", world.trace);
}

#[test]
fn too_low_memory_limit_reaches_no_pod_by_a_repair_or_hibernation() {
    let mut world = with_data("{}");
    world.drain("main-0");
    world.spec(&limit("128Mi"));
    world.pass_time(40);
    assert!(!world.trace.contains("replacing pod"), "{}", world.trace);

    world.drained.clear();
    for spec in ["{replicas: 0, resources: null}", &limit("128Mi"), "{replicas: 3}"] {
        world.spec(spec);
        world.pass_time(20);
    }
    assert!(world.leader.is_some() && stall(&mut world).contains("256Mi"), "{}", world.trace);
}

#[test]
fn full_memory_clears_ready_and_holds_up_no_other_rollout() {
    let mut world = with_data(&limit("128Mi"));
    for change in ["{pod: {labels: {team: a}}}", &limit("160Mi"), &limit("256Mi")] {
        assert_eq!([reason(&world, "Ready"), reason(&world, "Stalled")], ["MemoryFull", "NotStalled"]);
        world.spec(change);
        world.settle(300);
        world.quiet(60);
    }
    assert_eq!(reason(&world, "Ready"), "AllMembersSynced");
}

#[test]
fn default_of_a_limit_range_counts_as_the_memory_limit() {
    let mut world = with_data("{}");
    world.default_limits = limit_range("128Mi");
    world.spec("{pod: {labels: {team: a}}}");
    assert!(stall(&mut world).contains("limit of 128 MiB"));

    // Once the members have the default, a first limit in the spec can be a higher one.
    world.tree_mib = 20;
    world.settle(300);
    world.quiet(60);
    world.tree_mib = 57;
    world.spec(&limit("160Mi"));
    world.settle(300);
    world.quiet(60);
}

#[test]
fn resized_pods_stay_and_no_rollout_takes_away_memory_that_the_data_needs() {
    let mut world = running(&limit("128Mi"));
    world.placements.values_mut().for_each(|placement| placement.memory_limit = Some(1 << 30));
    world.tree_mib = 57;
    world.pass_time(1);
    world.quiet(60);
    assert_eq!([reason(&world, "Ready"), reason(&world, "Degraded")], ["AllMembersSynced", "AsExpected"]);

    world.spec("{pod: {labels: {team: a}}}");
    world.pass_time(20);
    assert!(stall(&mut world).contains("limits.memory to 256Mi"));
    assert!(!world.trace.contains("restarting pod"), "{}", world.trace);

    world.spec(&limit("256Mi"));
    world.settle(300);
}

fn random_story(seed: u64) -> Vec<String> {
    let mut dice = Rng::new(seed);
    let mut lines = vec![format!("pace 3\nsettle 120\ntree 57\npass 30\nhostile {seed}")];
    for _ in 0..4 {
        lines.push(format!("spec {}", limit(pick(&mut dice, &["64Mi", "128Mi", "1Gi", "null"]))));
        lines.extend([edit(&mut dice), format!("pass {}", 10 + dice.below(50))]);
    }
    lines.push(
            "calm\nresume\nuncordon\n\
             spec {replicas: 3, image: null, version: null, rollout: {mode: Automatic}, \
             resources: {requests: null, limits: {memory: 256Mi}}, storage: {data: {storageClassName: fast}}}\n\
             settle 900"
                .to_owned(),
        );
    lines
}

#[test]
fn random_faults_and_edits_keep_the_memory_limit_or_name_one_that_fits() {
    // With the last seed, a copy starts with too low a limit.
    for seed in seeds("QUORATE_HOSTILE_SEEDS", 0..1).chain([173_543]) {
        if let Some(why) = fails(&random_story(seed)) {
            panic!("seed {seed}:\n{}\n{why}", random_story(seed).join("\n"));
        }
    }
}

#[test]
fn copy_with_too_low_a_memory_limit_names_one_that_fits_and_gets_it_without_a_quorum() {
    for has_status in [true, false] {
        let mut world = with_data("{}");
        world.restore_copy();
        if !has_status {
            world.status = EnsembleStatus::default();
        }
        let ready = |world: &mut World, seconds| {
            for _ in 0..seconds {
                world.pass_time(1);
                let status = serde_json::to_string(&world.status).expect("a status is plain data");
                assert!(
                    !status.to_lowercase().contains("hibernat") && !status.contains("\"Scaling\""),
                    "{status}"
                );
            }
            condition(&world.status, "Ready").expect("every status has it").message.clone()
        };

        world.spec(&limit("64Mi"));
        assert!(ready(&mut world, 3).contains("copy-of="));
        world.confirm_copy();
        let mut message = ready(&mut world, 8);
        assert!(
            world.leader.is_none() && message.contains("OOMKilled with a memory limit of 64Mi"),
            "{message}"
        );

        // Without the status of the original, only a server that has loaded the tree knows its size.
        if !has_status {
            world.spec(&limit("128Mi"));
            message = ready(&mut world, 15);
        }
        assert!(message.contains("limits.memory to 256Mi"), "{message}");
        world.spec(&limit("256Mi"));
        world.settle(300);
        world.quiet(60);
        assert_eq!(reason(&world, "Ready"), "AllMembersSynced");
    }
}
