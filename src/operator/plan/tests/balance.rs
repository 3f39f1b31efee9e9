//! Tests of balancing the clients after a rollout.
//!
//! In: a settled ensemble of three, the number of clients of each member, and faults. Out: which member closes connections.
//!
//! Invariants:
//! * clients reconnect to a random member.
//!
//! See also: closing the connections (the server's `shed_connections`).

use super::world::World;
use crate::observe::member_report::Role;
use crate::observe::observed_state::ObservedState;
use crate::plan::{PlanAction, effective_state, plan};

/// Returns an ensemble whose three members restarted a minute ago and have these numbers of clients.
fn restarted(clients: [u64; 3]) -> (World, ObservedState) {
    let mut world = World::new();
    world.spec("{replicas: 3}");
    world.settle(120);
    world.pass_time(60);
    let mut observed = world.observe();
    set(&mut observed, clients);
    (world, observed)
}

fn set(observed: &mut ObservedState, clients: [u64; 3]) {
    for (report, clients) in observed.reports.values_mut().zip(clients) {
        report.connections = clients;
    }
}

/// Returns the server that closes connections next, and their share in percent.
fn step(world: &World, observed: &mut ObservedState, now_ms: i64) -> Option<(i64, u64)> {
    let desired = effective_state(&world.desired, observed);
    let plan = plan(&desired, observed, now_ms);
    observed.memory = plan.memory;
    plan.actions.iter().find_map(|action| match action {
        PlanAction::ShedConnections { server, percentage, .. } => Some((server.0, *percentage)),
        _ => None,
    })
}

#[test]
fn clients_are_rebalanced_gradually_after_a_rollout() {
    let mut clients = [0, 400, 800];
    let (world, mut observed) = restarted(clients);
    let mut now_ms = world.now_ms;
    assert_eq!(step(&world, &mut observed, now_ms), Some((3, 5)));
    assert_eq!(step(&world, &mut observed, now_ms + 1_000), None, "the clients have not reconnected yet");
    let mut steps = 1;
    loop {
        now_ms += 10_000;
        let Some((server, percentage)) = step(&world, &mut observed, now_ms) else { break };
        let index = (server - 1) as usize;
        let closed = clients[index] * percentage / 100;
        clients[index] -= closed;
        clients.iter_mut().for_each(|count| *count += closed / 3);
        set(&mut observed, clients);
        steps += 1;
    }
    assert!(steps < 60 && clients.iter().all(|count| (200..=500).contains(count)), "{steps}: {clients:?}");
}

#[test]
fn no_rebalance_when_degraded_long_after_a_restart_or_for_small_skew() {
    let (world, observed) = restarted([0, 400, 800]);
    let now_ms = world.now_ms;
    let step_after = |change: &dyn Fn(&mut ObservedState), now_ms: i64| {
        let mut observed = observed.clone();
        change(&mut observed);
        step(&world, &mut observed, now_ms)
    };
    assert!(step_after(&|_| {}, now_ms).is_some());
    assert_eq!(step_after(&|_| {}, now_ms + 3_600_000), None, "the last restart was long ago");
    assert_eq!(step_after(&|it| it.pods[0].ready_since_ms = None, now_ms), None);
    assert_eq!(step_after(&|it| drop(it.reports.remove("main-1")), now_ms), None);
    assert_eq!(step_after(&|it| it.orders.pause = Some(()), now_ms), None);
    assert_eq!(step_after(&|it| set(it, [9, 12, 15]), now_ms), None);
    let lose_leader = |it: &mut ObservedState| {
        it.reports.values_mut().for_each(|report| (report.role, report.leader) = (Role::Looking, None));
    };
    assert_eq!(step_after(&lose_leader, now_ms), None);
}
