//! Runs the scripts in `tests/golden/plan`. Each is a story of specs, faults and time, followed by the trace of its plans.
//!
//! In: scripts. Out: traces, which must match the text below `---`; `UPDATE_GOLDENFILES=1` writes them instead.
//! `QUORATE_PLAN_SCRIPT=growth` runs only that script, and the short tier a quarter of them.
//!
//! Invariants:
//! * the same observed state gives the same plan, with at most one disruptive action;
//! * the number of voters is odd, unless the spec allows any; the pod of a voter is never removed.
//!
//! See also: the actions on a real cluster (`e2e`).

mod application;
mod balance;
mod ca_rotation;
mod changes;
mod cluster;
mod copies;
mod disruption;
mod edits;
mod empty_start;
mod floor;
mod hostile;
mod listing;
mod manifests;
mod memory_limits;
mod recoveries;
mod restores;
mod rollouts;
pub(super) mod template_cache;
mod versions;
mod volumes;
mod world;

use std::fs;

use super::restarts::restart_gate;
use super::{EnsembleView, effective_state};
use crate::base::ServerId;
use crate::observe::member_report::DiskState;
use crate::observe::observed_state::ObservedState;
use world::{Network, World};

#[test]
fn plan_scripts_match_golden_files() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/plan");
    if let Ok(name) = std::env::var("QUORATE_PLAN_SCRIPT") {
        return check_script(format!("{folder}/{name}.txt").as_ref());
    }

    let entries = fs::read_dir(folder).expect("the scripts are there");
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("a folder can be read").path()).collect();
    assert!(paths.len() >= 8, "scripts are missing");
    paths.sort();
    let is_update = std::env::var_os("UPDATE_GOLDENFILES").is_some();
    let stride = if is_update { 1 } else { crate::tier::pick(4, 1) };

    // On one thread, the scripts would take longer than all other tests of this crate together.
    std::thread::scope(|scope| {
        for path in paths.iter().step_by(stride) {
            scope.spawn(|| check_script(path));
        }
    });
}

fn check_script(path: &std::path::Path) {
    let script = fs::read_to_string(path).expect("a script can be read");
    let (story, expected) = script.split_once("---\n").unwrap_or((&script, ""));
    let trace = run(story);
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        fs::write(path, format!("{story}---\n{trace}")).expect("a script can be written");
    } else {
        assert!(expected == trace, "{}:\n--- expected\n{expected}--- actual\n{trace}", path.display());
    }
}

#[test]
fn hung_member_does_not_count_towards_the_quorum() {
    let mut world = World::new();
    world.spec("{replicas: 3}");
    world.settle(120);
    world.pass_time(60);
    let mut observed = world.observe();
    let objection = |observed: &ObservedState| {
        let desired = effective_state(&world.desired, observed);
        restart_gate::restart_blocker(&EnsembleView::new(&desired, observed, world.now_ms)?, ServerId(1))
    };
    assert_eq!(objection(&observed), None);
    let mut filling = observed.clone();
    let report = filling.reports.get_mut("main-1").expect("it has reported");
    report.disk = DiskState::Incomplete {
        condition: crate::base::DiskCondition::Incomplete,
        missing_voters: Vec::new(),
    };
    assert!(objection(&filling).is_some(), "a disk that is being filled has no vote");
    // The leader still counts it as in sync.
    observed.reports.remove("main-1").expect("it has reported");
    assert_eq!(objection(&observed).as_deref(), Some("without server 1, too few voters would be in sync"));
}

#[test]
fn standbys_do_not_count_as_having_elected_a_leader() {
    let has_token = |spec: &str| {
        let mut world = World::new();
        // Without reports, only the pods show that the members have a leader.
        world.network = Network::Cut;
        world.spec(spec);
        world.pass_time(60);
        assert!(world.observe().pods.iter().all(|pod| pod.ready_since_ms.is_some()));
        world.identity.expect("it was created").bootstrap.is_some()
    };
    assert!(!has_token("{replicas: 3}"));
    assert!(has_token("{replicas: 3, bootstrap: {follow: {servers: ['zk:2888']}}}"));
}

fn run(story: &str) -> String {
    let mut world = World::new();
    for line in story.lines().filter(|line| !line.starts_with('#') && !line.trim().is_empty()) {
        let (command, rest) = line.split_once(' ').unwrap_or((line, ""));
        world.trace.push_str(&format!("> {line}\n"));
        match command {
            "spec" => world.spec(rest),
            "nodes" => world.nodes = rest.parse().expect("a number"),
            "pace" => world.pace = rest.parse().expect("seconds"),
            "run" => world.run(rest.parse().expect("seconds")),
            "hostile" => world.turn(Some(rest.parse().expect("a seed"))),
            "calm" => world.turn(None),
            "quiet" => world.quiet(rest.parse().expect("seconds")),
            "pass" => world.pass_time(rest.parse().expect("seconds")),
            "settle" => world.settle(rest.parse().expect("seconds")),
            "settle-with-outage" => world.settle_with(rest.parse().expect("seconds"), World::accept_outage),
            "drain" => world.drain(rest),
            "uncordon" => world.drained.clear(),
            "tree" => world.tree_mib = rest.parse().expect("MiB"),
            "quota" => world.has_quota = true,
            "cut" => world.network = Network::Cut,
            "mend" => world.network = Network::Open,
            "foreign" => world.occupy(rest),
            "retained" => world.list_retained(),
            "operator" => world.upgrade(rest),
            "delete-identity" => world.delete_identity(),
            "delete-ca" => world.delete_ca(),
            "revert" => world.revert(),
            "recreate-resource" => world.recreate_resource(),
            "recreate-namespace" => world.recreate_namespace(),
            "promote" => world.promote(),
            "lose-all-disks" => world.lose_all_disks(),
            "restore" => world.restore(),
            "kill" => rest.split(' ').for_each(|pod| world.kill(pod)),
            "wipe" => rest.split(' ').for_each(|pod| world.wipe(pod)),
            "approve" => world.approve(),
            "pause" => world.pause(Some(())),
            "resume" => world.pause(None),
            other => panic!("{other:?} is no command"),
        }
    }
    world.trace
}
