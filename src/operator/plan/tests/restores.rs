//! Tests of the orders to replace the data, and to undo that.
//!
//! See also: the checks in every second (`world::restores`).

use super::edits::seeds;
use super::world::World;
use crate::api::restore::{RestoreAction, RestoreOrder};
use crate::base::Epoch;
use crate::observe::observed_state::{NodeReadiness, PodState};
use crate::plan::{effective_state, plan};
use crate::status::{condition, status};
use crate::tier;

const ALL: [i64; 3] = [1, 2, 3];

fn settled(spec: &str) -> World {
    let mut world = World::new();
    world.spec(spec);
    world.settle(120);
    world.quiet(120);
    world
}

#[test]
fn restore_and_undo_survive_a_crash_after_every_action() {
    for actions in [1, 2, usize::MAX] {
        let mut world = settled("{replicas: 3, observers: {replicas: 1}}");
        world.replace_data("aa", &[1, 3]);
        world.pass_time_with_crashes(60, actions);
        assert_eq!(world.restores.served, ["own", "aa"], "{}", world.trace);

        world.undo_restore();
        world.pass_time_with_crashes(60, actions);
        assert_eq!(world.restores.served, ["own", "aa", "own"], "{}", world.trace);
        world.settle(10);
        assert!(!world.trace.contains("RollingUpdate"), "{}", world.trace);
    }
}

#[test]
fn restore_and_undo_survive_random_faults() {
    for seed in seeds("QUORATE_HOSTILE_SEEDS", 0..tier::pick(1, 8)) {
        let mut world = settled("{replicas: 3}");
        for expected in [&["own", "aa"][..], &["own", "aa", "own"]] {
            let _ = if expected.len() == 2 { world.replace_data("aa", &ALL) } else { world.undo_restore() };
            world.pass_time(1);
            world.turn(Some(seed));
            world.pass_time(70);
            world.turn(None);
            world.pass_time(60);
            world.settle(600);
            assert_eq!(world.restores.served, expected, "seed {seed}\n{}", world.trace);
        }
    }
}

#[test]
fn undo_survives_the_loss_of_the_secret() {
    let mut restored = settled("{replicas: 3}");
    restored.replace_data("aa", &ALL);
    restored.pass_time(60);

    // Before the operator has accepted the order, and during the wait.
    for seconds in [0, 20] {
        let mut world = restored.clone();
        world.undo_restore();
        world.pass_time(seconds);
        world.delete_identity();
        world.pass_time(90);
        assert_eq!(world.restores.served, ["own", "aa", "own"], "after {seconds} s\n{}", world.trace);
    }
}

#[test]
fn order_applies_once_whatever_git_applies() {
    let mut world = settled("{replicas: 3}");
    let first = world.replace_data("aa", &ALL);
    world.pass_time(2);
    world.annotate(None);
    world.spec("{bootstrap: {restore: {from: {s3: {url: 's3://backups/first'}}}}}");
    world.recreate_resource();
    world.pass_time(60);
    let undo = world.undo_restore();
    world.pass_time(60);

    for order in [first, undo] {
        world.annotate(Some(order));
        world.pass_time(3);
        assert!(world.leader.is_some(), "{}", world.trace);
    }
    assert_eq!(world.restores.served, ["own", "aa", "own"], "{}", world.trace);
}

#[test]
fn empty_disks_get_the_backup_without_losing_their_claims() {
    let mut world = settled("{replicas: 3}");
    world.lose_all_disks();
    world.pass_time(20);
    world.replace_data("aa", &ALL);
    world.pass_time(60);
    assert_eq!(world.restores.served, ["own", "aa"], "{}", world.trace);
    assert!(!world.trace.contains("delete PersistentVolumeClaim"), "{}", world.trace);
}

#[test]
fn unprepared_order_stops_no_member() {
    type GiveOrder = fn(&mut World);
    let orders: [(&str, GiveOrder); 4] = [
        ("{}", |world| drop(world.replace_data("aa", &[2]))),
        ("{storage: {data: {type: Ephemeral}}}", |world| drop(world.replace_data("aa", &ALL))),
        ("{version: 0.6.0}", |world| drop(world.replace_data("aa", &ALL))),
        ("{}", |world| {
            let order = world.replace_data("aa", &ALL);
            world.annotate(Some(RestoreOrder { action: RestoreAction::Undo { since: Epoch(1) }, ..order }));
        }),
    ];
    for (spec, order) in orders {
        let mut world = settled(spec);
        order(&mut world);
        world.pass_time(5);
        assert_eq!(world.pods.len(), 3, "{spec}\n{}", world.trace);
    }
}

#[test]
fn wait_begins_only_when_the_remaining_servers_are_shut_out() {
    let mut world = settled("{replicas: 3}");
    let mut pods = world.pods.clone();
    for pod in &mut pods {
        (pod.condition, pod.ready_since_ms) = (PodState::Terminating, None);
    }
    world.replace_data("aa", &ALL);
    world.pass_time(2);

    for (left, lost, stalled, text) in [
        (1, 0, "NotStalled", "waiting for main-0 to stop"),
        (2, 2, "RestoreBlocked", "out-of-service"),
        (1, 1, "", ""),
    ] {
        let mut observed = world.observe();
        observed.pods = pods[..left].to_vec();
        observed.nodes =
            pods[..lost].iter().map(|pod| (pod.node.clone(), NodeReadiness::NotReady(0))).collect();
        let desired = effective_state(&world.desired, &observed);
        let plan = plan(&desired, &observed, world.now_ms);
        assert_eq!(plan.actions.is_empty(), !text.is_empty(), "{left} {lost}: {:?}", plan.actions);

        if plan.actions.is_empty() {
            let status = status(&desired, &observed, &plan, world.now_ms);
            assert_eq!(condition(&status, "Stalled").unwrap().reason, stalled);
            let message = &condition(&status, "Ready").unwrap().message;
            assert!(message.contains(text) && !message.contains("recover"), "{message}");
        }
    }
}
