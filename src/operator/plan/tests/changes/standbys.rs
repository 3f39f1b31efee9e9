//! Stories of rollouts among standbys. `World::check_restart` judges each restart by the true state of the others.

use super::stories::{assert_condition, change, created, pods};
use crate::api::report::standby::StandbyPhase;
use crate::base::ServerId;
use crate::plan::tests::world::World;

const STANDBYS: &str = "{bootstrap: {follow: {servers: ['zk:2888']}}}";

#[test]
fn standbys_without_data_restart_at_once() {
    let mut world = created("{bootstrap: {follow: {servers: ['typo:2888']}}}");
    let before = pods(&world);
    world.spec(STANDBYS);
    world.pass_time(5);
    assert!(pods(&world).is_disjoint(&before), "{}", world.trace);
}

#[test]
fn member_that_started_before_the_source_was_named_becomes_a_standby() {
    let mut world = World::with_secrets();
    world.nodes = 1;
    world.spec("{pod: {spread: {host: Required}}}");
    world.pass_time(12);
    assert_eq!(world.up().len(), 1, "{}", world.trace);

    world.spec(STANDBYS);
    world.pass_time(5);
    assert_condition(&world, "RolloutComplete", ("False", "InProgress"), "before bootstrap.follow was set");

    world.nodes = 3;
    world.rest();
    assert!(world.observe().reports.values().all(|report| report.is_standby), "{}", world.trace);
    assert_condition(&world, "RolloutComplete", ("True", "UpToDate"), "");
}

#[test]
fn new_typo_stops_at_the_first_standby_and_its_correction_arrives() {
    let mut world = created(STANDBYS);
    let before = pods(&world);
    change(&mut world, "{bootstrap: {follow: {servers: ['typo:2888']}}}");
    assert_eq!(pods(&world).intersection(&before).count(), 2);
    assert_condition(
        &world,
        "RolloutComplete",
        ("False", "InProgress"),
        "server 3 to follow the source in sync",
    );

    change(&mut world, STANDBYS);
    assert!(world.is_whole());
    assert_condition(&world, "RolloutComplete", ("True", "UpToDate"), "");
}

#[test]
fn source_that_a_server_would_refuse_reaches_no_standby() {
    let mut world = created(STANDBYS);
    let before = pods(&world);
    change(&mut world, "{bootstrap: {follow: {servers: ['zk:2181']}}}");
    assert_eq!(pods(&world), before);
    assert_condition(&world, "Stalled", ("True", "ChangeRefused"), "bootstrap.follow");
    world.restart_each_pod();
    assert!(world.is_whole());
}

#[test]
fn no_standby_with_data_restarts_during_a_promotion() {
    for phase in [StandbyPhase::Joined, StandbyPhase::Promoted] {
        let mut world = created(STANDBYS);
        let before = pods(&world);
        world.standby_phases.insert(ServerId(1), phase);
        change(&mut world, "{config: {tickTime: 1000}}");
        assert_eq!(pods(&world), before);
        assert_condition(&world, "RolloutComplete", ("False", "InProgress"), "server 1 is being promoted");
    }
}

#[test]
fn upgrade_of_the_operator_and_a_promotion_restart_no_standby() {
    let mut world = created(STANDBYS);
    let before = pods(&world);
    world.forget_changes();
    world.rest();
    world.promote();
    world.rest();
    assert_condition(&world, "Ready", ("True", "AllMembersSynced"), "");
    assert_eq!(pods(&world), before);
}
