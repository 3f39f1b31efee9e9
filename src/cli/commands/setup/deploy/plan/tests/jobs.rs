//! Each job in the model of `world`.

use std::collections::BTreeSet;

use super::super::{interrupts_service, obstacle, plan, undo_obstacle};
use super::world::{End, World, blank};
use crate::commands::setup::agent::protocol::{
    MachineReport, OwnWord, PendingChanges, ServiceState, TrialReport,
};
use crate::commands::setup::deploy::pending::{FirstDay, JoiningRole, MissedChange, PendingJobs};
use crate::commands::setup::deploy::state::WantedBackup;
use crate::commands::setup::deploy::step::Step::{self, *};

/// More than any job takes.
const STEPS_MAX: usize = 200;

fn names(name: &str) -> BTreeSet<String> {
    BTreeSet::from([name.to_owned()])
}

fn set_tick(report: &mut MachineReport) {
    (report.pending.settings, report.pending.needs_restart) = (names("tickTime"), true);
}

fn revoke(report: &mut MachineReport) {
    (report.pending.logins, report.pending.ends_password) = (names("apps/shop"), true);
}

fn first_day() -> World {
    let mut world = World::new(3).each(|report| *report = blank());
    (world.goal.jobs.first_day, world.goal.jobs.tenants) = (FirstDay::Ahead, names("shop"));
    world
}

fn upgrade(from: &str, to: &str) -> World {
    let mut world = World::new(3).each(|report| {
        (report.program.installed, report.program.offered) = (Some(from.to_owned()), Some(to.to_owned()));
        (report.pending.replaces_program, report.pending.needs_restart) = (true, true);
    });
    world.goal.is_upgrade = true;
    world
}

fn restore(mut world: World) -> World {
    world.goal.restore =
        Some(WantedBackup { id: "backup".to_owned(), directory: Some("backups".to_owned()) });
    world
}

fn exchange_member() -> World {
    let mut world = World::new(3);
    world.add_member(4, JoiningRole::Voter);
    world.remove_member(1);
    world.goal.may_start = true;
    world
}

/// Returns an ensemble whose recovery has left one voter.
fn recovered() -> World {
    let mut world = World::new(3);
    (world.voters, world.observers) = (BTreeSet::from([1]), BTreeSet::from([2, 3]));
    world
}

/// Returns jobs that one run can do.
fn jobs() -> Vec<World> {
    let rotation = |report: &mut MachineReport| {
        (report.pending.logins, report.pending.has_old_trust) = (names("ca.crt"), true);
        (report.pending.settings, report.pending.old_passwords) = (names("member.pem"), names("shop"));
    };
    let mut without_quorum = World::new(3).each(set_tick);
    without_quorum.broken = BTreeSet::from([1, 2]);
    let mut lost_disks =
        restore(World::new(3).each(|it| (it.service, it.has_data) = (ServiceState::Stopped, false)));
    lost_disks.goal.may_start = true;
    let mut blank_observer = lost_disks.clone();
    blank_observer.add_member(4, JoiningRole::Observer);
    let mut observer = World::new(5).each(set_tick);
    observer.add_member(6, JoiningRole::Observer);
    observer.goal.may_start = true;

    let mut shrinking = restore(World::new(3));
    shrinking.remove_member(3);

    vec![
        recovered(),
        shrinking,
        first_day(),
        World::new(3).each(set_tick).each(revoke),
        World::new(3).each(rotation),
        upgrade("0.6.0", "0.7.0"),
        exchange_member().each(set_tick),
        without_quorum,
        observer,
        restore(World::new(3).each(set_tick)),
        restore(first_day()),
        lost_disks,
        blank_observer,
    ]
}

#[track_caller]
fn finish(world: &mut World) -> Vec<String> {
    match world.run(STEPS_MAX) {
        End::Planned(plan) => plan.unfinished,
        End::Waits(reason) => vec![reason],
        End::Interrupted => panic!("no end: {:?}", world.taken),
    }
}

#[track_caller]
fn assert_done(world: &World) {
    let facts = world.facts();
    let is_done = |(id, report): (u8, &MachineReport)| {
        let is_settled =
            report.pending == PendingChanges::default() && report.trial.is_none() && report.restore.is_none();
        is_settled && facts.ensemble.serving.contains(&id)
    };
    assert!(facts.reports().all(is_done) && world.goal.jobs == PendingJobs::default(), "{:?}", world.taken);
}

fn restarts(world: &World) -> Vec<u8> {
    world.taken.iter().filter_map(|step| if let Restart(id) = step { Some(*id) } else { None }).collect()
}

#[test]
fn run_after_an_interruption_at_any_step_finishes_the_job() {
    let data_steps = |world: &World| {
        let once =
            world.taken.iter().filter(|step| matches!(step, Replace(_) | Restart(_) | Start(_) | Promote(_)));
        Vec::from_iter(once.cloned())
    };
    for job in jobs() {
        let mut whole = job.clone();
        assert_eq!(finish(&mut whole), [""; 0]);
        assert_done(&whole);

        // The last step has no successor that a run could be interrupted before.
        for first in 0..whole.taken.len() {
            for second in 0..whole.taken.len() - first {
                let mut world = job.clone();
                world.run(first);
                if matches!(world.run(second), End::Interrupted) {
                    assert_eq!(finish(&mut world), [""; 0], "{:?}", world.taken);
                }
                assert_done(&world);
                assert_eq!(
                    data_steps(&world),
                    data_steps(&whole),
                    "{first} and {second} steps: {:?}",
                    world.taken
                );
            }
        }
    }
}

#[test]
fn host_that_becomes_unreachable_at_any_step_fails_the_run_and_a_later_one_finishes() {
    for job in jobs() {
        let mut whole = job.clone();
        finish(&mut whole);
        for (steps, &id) in
            (0..whole.taken.len()).flat_map(|steps| job.goal.chosen.iter().map(move |id| (steps, id)))
        {
            let mut world = job.clone();
            world.run(steps);
            world.unreachable.insert(id);
            assert_eq!(finish(&mut world)[0], format!("zk{id}: no route to host"));
            world.unreachable.clear();
            assert_eq!(finish(&mut world), [""; 0], "{:?}", world.taken);
            assert_done(&world);
        }
    }
}

#[test]
fn restarts_take_observers_then_followers_then_the_leader() {
    let mut world = World::new(4).each(set_tick);
    (world.voters, world.observers, world.leader) = (BTreeSet::from([1, 2, 3]), BTreeSet::from([4]), 2);
    world.goal.members[3].joined = false;
    finish(&mut world);
    assert_eq!(restarts(&world), [4, 1, 3, 2]);
}

#[test]
fn revocation_proceeds_beside_an_unreachable_host_and_fails() {
    let mut world = World::new(3).each(set_tick).each(revoke);
    world.unreachable.insert(2);
    assert_eq!(finish(&mut world), ["zk2: no route to host"]);
    assert_eq!(world.taken, [InstallLogins(1), InstallLogins(3)]);

    let mut world = World::new(3);
    world.goal.jobs.behind.insert("zk2".to_owned(), MissedChange::Revocation);
    world.goal.chosen.remove(&2);
    world.unreachable.insert(2);
    assert!(finish(&mut world)[0].starts_with("the revocation has missed zk2"));
}

#[test]
fn skipped_host_or_stopped_voter_permits_reloads_but_no_restart() {
    for is_skipped in [true, false] {
        let mut world = World::new(3).each(|report| report.pending.settings = names("maxClientCnxns"));
        set_tick(world.machine(3));
        if is_skipped {
            world.unreachable.insert(2);
            world.goal.chosen.remove(&2);
        } else {
            world.stop(2);
        }
        assert!(finish(&mut world)[0].starts_with("a restart is due on zk3, but"));
        assert!(world.taken.contains(&Reload(1)) && restarts(&world).is_empty(), "{:?}", world.taken);
    }
}

#[test]
fn only_a_members_own_word_permits_a_restart_without_a_quorum() {
    let mut world = World::new(3).each(set_tick);
    world.broken = BTreeSet::from([1, 2, 3]);
    for (word, is_permitted) in
        [(OwnWord::OutsideQuorum, true), (OwnWord::Replies, false), (OwnWord::Silent, false)]
    {
        let mut facts = world.facts();
        facts.machines.values_mut().flatten().for_each(|report| report.own_word = word);
        assert_eq!(obstacle(&world.goal, &facts, &Restart(1)).is_none(), is_permitted, "{word:?}");
    }
}

#[test]
fn undo_waits_while_the_quorum_needs_the_member() {
    let mut world = World::new(3);
    world.machine(1).trial = Some(TrialReport { has_restarted: true, ..TrialReport::default() });
    assert_eq!(undo_obstacle(&world.goal, &world.facts(), 1), None);
    world.stop(3);
    assert!(undo_obstacle(&world.goal, &world.facts(), 1).unwrap().contains("zk3 does not serve"));
    world.broken.insert(1);
    assert_eq!(undo_obstacle(&world.goal, &world.facts(), 1), None);
}

#[test]
fn blank_disks_stay_stopped_unless_the_folder_and_the_machines_agree_on_the_first_day() {
    let mut deployed = first_day();
    deployed.goal.jobs = PendingJobs::default();
    let mut old_copy = first_day();
    old_copy.machine(1).is_installed = true;
    for mut world in [deployed, old_copy] {
        let End::Planned(plan) = world.run(STEPS_MAX) else { panic!("{:?}", world.taken) };
        assert_eq!((plan.left_stopped, world.goal.jobs.first_day), (vec![1, 2, 3], FirstDay::Over));
    }

    // The user stops a member of an unfinished first day.
    let mut world = first_day();
    world.run(4);
    world.stop(1);
    finish(&mut world);
    assert_eq!(world.taken.iter().filter(|step| **step == Start(1)).count(), 1);
}

#[test]
fn member_on_trial_is_proved_unless_it_was_stopped_or_has_a_new_disk() {
    let cases = [
        (ServiceState::Failed, true, Prove(1)),
        (ServiceState::Failed, false, Install(1)),
        (ServiceState::Stopped, true, Install(1)),
    ];
    for (service, has_data, step) in cases {
        let mut world = World::new(3);
        let report = world.machine(1);
        (report.service, report.has_data, report.trial) = (service, has_data, Some(TrialReport::default()));
        assert_eq!(plan(&world.goal, &world.facts()).steps, [step, Check]);
    }
}

#[test]
fn new_voter_joins_before_a_live_one_leaves_but_a_dead_one_leaves_first() {
    let of_members = |world: &World| {
        Vec::from_iter(
            world.taken.iter().filter(|step| matches!(step, Promote(_) | Remove(_) | Retire(_))).cloned(),
        )
    };
    let (mut live, mut dead) = (exchange_member(), exchange_member());
    dead.stop(1);
    assert_eq!([finish(&mut live), finish(&mut dead)], [[""; 0]; 2]);
    assert_eq!(of_members(&live), [Promote(4), Remove(1), Retire(1)]);
    assert_eq!(of_members(&dead), [Remove(1), Promote(4), Retire(1)]);

    let mut world = exchange_member();
    world.goal.may_start = false;
    assert_eq!(finish(&mut world), ["zk4 has yet to join; pass --start"]);
    assert_eq!(world.taken, [Install(4)]);
}

#[test]
fn upgrade_saves_a_backup_spans_one_minor_version_and_leaves_packages_alone() {
    let mut world = upgrade("0.7.0", "0.6.0");
    finish(&mut world);
    assert_eq!(world.taken[..2], [SaveBackup, Restart(2)]);
    let mut world = upgrade("0.7.0", "0.6.0");
    world.goal.skips_backup = true;
    assert_eq!(plan(&world.goal, &world.facts()).steps[0], Restart(2));

    assert!(finish(&mut upgrade("0.6.0", "0.8.0"))[0].contains("one minor version at a time"));
    assert!(finish(&mut upgrade("0.5.0", "0.6.0"))[0].contains("cannot run beside"));
    assert!(finish(&mut upgrade("0.6.0", "0.5.0"))[0].contains("too old"));
    let mut stopped = upgrade("0.5.0", "0.7.0").each(|report| report.service = ServiceState::Stopped);
    assert_eq!(finish(&mut stopped), [""; 0]);

    let mut world = upgrade("0.6.0", "0.7.0");
    let report = world.machine(2);
    (report.program.package, report.pending) = (Some("quorate".to_owned()), PendingChanges::default());
    assert!(finish(&mut world)[0].starts_with("the package quorate owns the program on zk2"));
}

#[test]
fn new_machine_with_another_version_is_refused() {
    let mut world = exchange_member();
    world.machine(4).program.offered = Some("0.6.0".to_owned());
    assert!(finish(&mut world)[0].starts_with("zk4 has Quorate 0.6.0, but the others have 0.7.0"));
}

#[test]
fn unfinished_restore_blocks_other_deployments_and_starts_only_what_it_has_stopped() {
    let mut world = restore(World::new(3));
    world.stop(3);
    world.run(4);
    let mut other = world.clone();
    (other.goal.restore, other.goal.may_start) = (None, true);
    assert!(finish(&mut other)[0].starts_with("a restore is unfinished on zk1"));

    let End::Planned(plan) = world.run(STEPS_MAX) else { panic!("{:?}", world.taken) };
    assert_eq!((plan.left_stopped, world.facts().ensemble.serving), (vec![3], BTreeSet::from([1, 2])));
}

#[test]
fn different_lineages_release_no_member() {
    let mut world = restore(World::new(3));
    world.run(12);
    assert_eq!(world.taken.last(), Some(&Replace(3)));
    world.machine(2).restore.as_mut().unwrap().result.as_mut().unwrap().1.push('x');
    assert!(finish(&mut world)[0].contains("different lineages"));
}

#[test]
fn only_the_restart_of_one_of_fewer_than_three_voters_needs_consent() {
    let needs_consent = |count, step: Step| {
        let world = World::new(count);
        interrupts_service(&world.goal, &world.facts(), &step)
    };
    assert_eq!(
        [(2, Restart(1)), (2, Reload(1)), (3, Restart(1))].map(|(count, step)| needs_consent(count, step)),
        [true, false, false]
    );
}

#[test]
fn revocation_proceeds_despite_a_failed_check() {
    let world = World::new(3).each(set_tick).each(revoke);
    let mut facts = world.facts();
    facts.failed_checks.insert(1, "wrong clock".to_owned());
    let plan = plan(&world.goal, &facts);
    assert_eq!(plan.steps, [2, 3, 1].map(InstallLogins));
    assert_eq!(plan.unfinished, ["zk1: wrong clock"]);
}

#[test]
fn unfinished_recovery_is_finished_or_fails_the_run() {
    let (mut world, mut by_script) = (recovered(), recovered());
    finish(&mut world);
    assert_eq!(world.taken, [Promote(2), Promote(3), Check]);
    by_script.goal.may_change_members = false;
    assert_eq!(finish(&mut by_script)[0], "zk2 has no vote; run `quorate member promote 2`");
}

#[test]
fn backup_schedule_for_a_program_without_the_job_fails_the_run() {
    for (from, to, is_refused) in [("0.7.0", "0.6.0", true), ("0.6.0", "0.7.0", false)] {
        let mut world = upgrade(from, to);
        world.goal.has_backup_schedule = true;
        assert_eq!(finish(&mut world).concat().contains("cannot save the scheduled backups"), is_refused);
        assert_eq!(restarts(&world).len(), 3);
    }
}

#[test]
fn newer_backup_starts_a_second_restore_unless_it_is_from_the_same_directory() {
    for (directory, replacements) in [(Some("backups"), 3), (Some("others"), 6), (None, 6)] {
        let mut world = restore(World::new(3));
        world.run(18);
        assert_eq!(world.taken.last(), Some(&Start(2)));
        world.goal.restore =
            Some(WantedBackup { id: "newer".to_owned(), directory: directory.map(str::to_owned) });
        assert_eq!(finish(&mut world), [""; 0]);
        assert_eq!(world.taken.iter().filter(|step| matches!(step, Replace(_))).count(), replacements);
    }
}

#[test]
fn restore_that_would_leave_no_quorum_stops_nobody() {
    let mut world = restore(World::new(3));
    [2, 3].into_iter().for_each(|id| world.remove_member(id));
    assert!(finish(&mut world)[0].contains("no quorum without zk2, zk3"));
    assert_eq!(world.taken, []);

    let mut world = restore(World::new(2));
    (world.voters, world.observers) = (BTreeSet::from([1]), BTreeSet::from([2]));
    world.remove_member(2);
    assert_eq!(finish(&mut world), [""; 0]);
}

#[test]
fn new_authorities_are_refused_while_a_member_that_serves_is_left_out() {
    let mut world =
        World::new(3).each(|it| (it.pending.logins, it.pending.has_old_trust) = (names("ca.crt"), true));
    world.goal.chosen.remove(&3);
    assert!(finish(&mut world)[0].starts_with("new authorities would cut off zk3"));
    world.stop(3);
    assert!(finish(&mut world)[0].starts_with("the revocation has missed zk3"));
    assert!(world.taken.contains(&Revoke(2)));
}

#[test]
fn restore_is_repeated_if_all_disks_were_replaced_before_its_end() {
    let mut world = restore(World::new(3));
    world.run(18);
    world.goal.may_start = true;
    let mut world = world.each(|report| (report.service, report.has_data) = (ServiceState::Stopped, false));
    assert_eq!(finish(&mut world), [""; 0]);
    assert_eq!(world.taken.iter().filter(|step| matches!(step, Replace(_))).count(), 6);
}
