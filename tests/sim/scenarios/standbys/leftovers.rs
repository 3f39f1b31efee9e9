//! Standbys that a promotion has left behind, or whose disks are lost around one.
//!
//! See also: promotions (`standbys`), bad disks of standbys (`matrix`).

use quorate_zab::PromotionStep;

use super::{SOURCE, STANDBYS, VARIANTS, exchange, leave, run_variants, standbys_without};
use crate::damage::{self, Damage, Target};
use crate::nemesis::Crash;
use crate::queue::Micros;
use crate::request::Request;
use crate::setup::Setup;

/// A damaged disk and one that lags are a majority, but only the third has every acknowledged write.
#[test]
fn forced_promotion_waits_for_the_complete_standby_with_the_latest_writes() {
    run_variants("damaged majority", VARIANTS, false, |world| {
        let [damaged, lagging, complete] = STANDBYS;
        world.crash(lagging, Crash::Kill);
        world.await_writes(10);
        world.crash_all(Crash::Kill);
        world.end_writers();

        let server = &mut world.servers[damaged.0];
        let log = Target::File(format!("{}/version-2/log", server.layout().log_dir.display()), 0);
        server.disk = damage::apply(&server.disk, &[], &log, Damage::FlippedBit).expect("there is a log");
        world.restart(&[damaged, lagging]);
        // A snapshot may have the txn with that bit.
        let is_damaged =
            world.replica(damaged).is_some_and(|it| !it.inspect().zab.disk.condition.is_complete());
        let early = world.promote_by_force(&[]);
        assert!(
            early.is_err() || !is_damaged,
            "durability: a damaged disk counts for the majority: {early:?}"
        );

        world.run_for_ms(1_000);
        world.start(complete);
        world.promote_by_force(&[]).expect("two disks are complete");
        world.add_writer(&STANDBYS, 10);
        world.check_standbys();
    });
}

#[test]
fn promoted_members_with_new_disks_never_follow_the_source_again() {
    run_variants("new disks", VARIANTS, false, |world| {
        world.promote(leave(), &[]).expect("the promotion succeeds");
        world.await_writes(10);
        world.assert_no_loss(&STANDBYS);
        world.end_writers();
        if world.rng.below(2) == 0 {
            world.crash_each(&SOURCE, Crash::Kill);
        }

        let kept = world.some_standby();
        standbys_without(kept).into_iter().for_each(|slot| world.empty_disk(slot));
        if world.rng.below(2) == 0 {
            world.crash(kept, Crash::Kill);
        }
        world.restart(&STANDBYS);
        world.add_writer(&STANDBYS, 10);
        world.check_standbys();
        assert!(
            STANDBYS.iter().all(|slot| world.is_promoted(*slot)),
            "fence: a member follows the source again"
        );
    });
}

#[test]
fn joined_standby_that_missed_the_exchange_finds_the_new_ensemble() {
    run_variants("missed exchange", VARIANTS, false, |world| {
        for slot in STANDBYS {
            assert_eq!(world.take_promotion_step(slot, PromotionStep::Join), Some(Ok(())));
            world.await_serving(&[slot]);
        }
        let absent = world.some_standby();
        world.crash(absent, Crash::Kill);

        // `quorate promote` would stop at the standby that is down, but that may happen just after its last check.
        let admin = world.add_writer(&SOURCE, 0);
        world.wait_until("the administrator has a session", |world| world.writers[admin].is_connected());
        let joining = STANDBYS.map(|slot| Setup::line(world.servers[slot.0].id)).join(",");
        world.send_as_super(admin, &Request::Reconfig { joining, leaving: "1,2,3".to_owned() });
        world.wait_until("the standbys have a leader", |world| world.leader_of(&STANDBYS).is_some());
        world.end_writer(admin);
        world.await_writes(10);

        world.crash_each(&SOURCE, Crash::Kill);
        world.check_standbys();
        world.promote(exchange(), &[]).expect("the command finds that nothing is left to do");
    });
}

#[test]
fn joined_standby_without_a_leader_ignores_a_standby_that_left_alone() {
    run_variants("left alone", VARIANTS, false, |world| {
        let [left, joined, following] = STANDBYS;
        world.end_writers();
        assert_eq!(world.take_promotion_step(joined, PromotionStep::Join), Some(Ok(())));
        world.crash_each(&SOURCE, Crash::Kill);
        assert_eq!(world.take_promotion_step(left, PromotionStep::Force), Some(Ok(())));
        world.run_for_ms(5_000);
        assert!(
            !world.is_promoted(joined) && !world.is_promoted(following),
            "fence: one standby has promoted the others"
        );

        world.restart(&SOURCE);
        world.await_serving(&[joined]);
    });
}

#[test]
fn joined_standby_that_missed_a_forced_promotion_joins_the_others() {
    run_variants("joined and missed", VARIANTS, false, |world| {
        let joined = world.some_standby();
        let others = standbys_without(joined);
        assert_eq!(world.take_promotion_step(joined, PromotionStep::Join), Some(Ok(())));
        world.await_serving(&[joined]);
        world.crash_each(&SOURCE, Crash::Kill);
        if world.rng.below(2) == 0 {
            world.separate(&[joined], &others);
        }

        for slot in &others {
            assert_eq!(world.take_promotion_step(*slot, PromotionStep::Force), Some(Ok(())));
        }
        world.await_serving(&others);
        world.open_all();
        world.wait_until("it has joined the others", |world| {
            world.is_promoted(joined) && world.is_serving(joined)
        });
        world.check_standbys();
    });
}

#[test]
fn last_standby_serves_after_a_recovery() {
    run_variants("last standby", VARIANTS, false, |world| {
        world.assert_no_loss(&STANDBYS);
        world.end_writers();
        let last = world.some_standby();
        world.crash_each(&standbys_without(last), Crash::Power);
        world.lose_source();

        let refusal = world.promote_by_force(&[]).expect_err("one of three is no majority").to_string();
        assert!(refusal.contains("quorate recover"), "liveness: the refusal names no command: {refusal}");
        world.recover_from(&[last]).expect("the recovery succeeds");
        world.start(last);
        world.add_writer(&[last], 10);
        world.await_writes(10);
        world.assert_no_loss(&[last]);
    });
}

#[test]
fn standby_that_missed_a_forced_promotion_completes_no_sync() {
    run_variants("idle source", VARIANTS, false, |world| {
        world.assert_no_loss(&STANDBYS);
        world.end_writers();
        let left = world.some_standby();
        let reader = world.add_writer(&[left], 0);
        world.wait_until("the reader has a session", |world| world.writers[reader].is_connected());

        // The source stays idle, and only one standby still reaches it.
        let forced = standbys_without(left);
        world.separate(&forced, &[SOURCE.as_slice(), &[left]].concat());
        world.wait_until("the others have lost the source", |world| {
            forced.iter().all(|slot| !world.is_serving(*slot))
        });
        for slot in &forced {
            assert_eq!(world.take_promotion_step(*slot, PromotionStep::Force), Some(Ok(())));
        }
        world.add_writer(&forced, 10);
        world.await_writes(1);

        world.send_as_super(reader, &Request::Sync);
        let is_answered = world.run_within(Micros::of_s(3), |world| world.writers[reader].reply.is_some());
        assert!(!is_answered, "sync: a standby completes it without the write of the promoted majority");
        assert!(!world.writers[reader].is_connected(), "lease: a standby serves without a majority");
    });
}
