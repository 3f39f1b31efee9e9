//! Standbys that become an ensemble of their own, while servers die, lag, are cut off and return at each step.
//!
//! In: a seed, from which the faults and their moments derive. Out: the checks of `writer` on the new ensemble.
//!
//! Invariants:
//! * a scenario that does not reach its point fails.
//!
//! See also: standbys under the faults of every seed (`setup`), with real sockets (`tests/it/standbys.rs`).

mod leftovers;
mod sources;

use quorate_base::Millis;
use quorate_tools::promote::PromotionOptions;
use quorate_zab::effects::ServerState;
use quorate_zab::{PromotionError, PromotionStep};

use super::{run_with_setup, setup_with_histories};
use crate::administrator::PlannedFault;
use crate::nemesis::Crash;
use crate::network::{Side, Slot};
use crate::queue::Micros;
use crate::request::Request;
use crate::setup::Setup;
use crate::tier::variants;
use crate::world::{SimEvent, World};
use crate::writer::SESSION_TIMEOUT;

pub const SOURCE: [Slot; 3] = [Slot(0), Slot(1), Slot(2)];
pub const STANDBYS: [Slot; 3] = [Slot(3), Slot(4), Slot(5)];
/// Number of variants of a scenario with random faults, and of one without.
const VARIANTS_WITH_FAULTS: u64 = 200;
const VARIANTS: u64 = 24;
/// An epoch that no source reaches in a scenario.
const FAR_EPOCH: u32 = 1_000;

/// Runs the variants of a scenario, in which three clients write at the standbys.
fn run_variants(name: &str, count: u64, hides_lineage_ids: bool, scenario: impl Fn(&mut World)) {
    for variant in variants(count) {
        run_with_setup(
            Setup {
                hides_lineage_ids,
                has_ensemble_ids: variant % 2 == 1,
                ..setup_with_histories(3, variant)
            },
            name,
            variant,
            |world| {
                world.await_serving(&[SOURCE, STANDBYS].concat());
                for interval_ms in [4, 7, 10] {
                    world.add_writer(&STANDBYS, interval_ms);
                }
                world.await_writes(10);
                scenario(world);
            },
        );
    }
}

/// Runs a scenario without clients, once all servers serve.
fn run_once(name: &str, scenario: impl Fn(&mut World)) {
    run_with_setup(setup_with_histories(3, 0), name, 0, |world| {
        world.await_serving(&[SOURCE, STANDBYS].concat());
        scenario(world);
    });
}

/// Returns the options of a promotion by which the standbys leave their source.
fn leave() -> PromotionOptions {
    PromotionOptions { no_reconfig: true, ..exchange() }
}

/// Returns the options of an exchange of members. An interrupted run leaves sessions behind.
fn exchange() -> PromotionOptions {
    PromotionOptions { abandon_clients: true, ..PromotionOptions::default() }
}

fn standbys_without(one: Slot) -> Vec<Slot> {
    STANDBYS.into_iter().filter(|slot| *slot != one).collect()
}

impl World {
    fn some_standby(&mut self) -> Slot {
        STANDBYS[self.rng.below(3) as usize]
    }

    fn is_promoted(&self, slot: Slot) -> bool {
        self.servers[slot.0].is_promoted
    }

    /// Lets the links from the source to these standbys pass one packet in `interval_ms`.
    fn slow_down(&mut self, standbys: &[Slot], interval_ms: u64) {
        for (from, to) in self.routes(|from, to| SOURCE.contains(&from) && standbys.contains(&to)) {
            self.network.route(from, to).interval = Micros::of_ms(interval_ms);
        }
    }

    /// Stops the source, and waits until no standby serves.
    fn lose_source(&mut self) {
        self.crash_each(&SOURCE, Crash::Kill);
        self.wait_until("the source is lost", |world| STANDBYS.iter().all(|slot| !world.is_serving(*slot)));
    }

    /// Starts a random fault.
    fn fault(&mut self) {
        let (standby, leader) = (self.some_standby(), Vec::from_iter(self.leader_of(&SOURCE)));
        let others = standbys_without(standby);
        match self.rng.below(9) {
            0 => self.crash_each(&leader, Crash::Power),
            1 => self.crash_each(&SOURCE, Crash::Power),
            2 => self.crash(standby, Crash::Power),
            3 => self.crash_each(&STANDBYS, Crash::Power),
            4 => {
                let ops = self.rng.below(24);
                self.fail_after(standby, ops);
            }
            5 => self.separate(&[standby], &SOURCE),
            6 => self.separate(&others, &SOURCE),
            7 => self.separate(&[standby], &others),
            _ => self.separate(&leader, &SOURCE),
        }
    }

    /// Starts a random fault, and ends all faults a while later, unless the scenario has moved on.
    fn fault_for_a_while(&mut self) {
        self.fault();
        let span = Micros::of_ms([100, 1_000, 4_000][self.rng.below(3) as usize]);
        let repair = |world: &mut World| {
            if world.is_faulty {
                world.repair_all(&[]);
            }
        };
        self.queue.after(span, SimEvent::Script(repair));
    }

    /// Runs a promotion with two faults among its first requests, ends them, and repeats it until all standbys are promoted.
    fn promote_through_faults(&mut self, options: &PromotionOptions, requests: u64) {
        let faults: [PlannedFault; 2] =
            [(); 2].map(|()| (self.rng.below(requests), World::fault_for_a_while as _));
        // The command may wait a minute for a txn that was lost. Writes at the full rate would only cost time then.
        let slow_down = |world: &mut World| {
            let intervals = world.writers.iter_mut().filter_map(|writer| writer.interval.as_mut());
            intervals.for_each(|interval| *interval = Micros::of_ms(100));
        };
        self.queue.after(Micros::of_s(2), SimEvent::Script(slow_down));

        self.is_faulty = true;
        let mut outcome = self.promote(options.clone(), &faults);
        let span = [100, 1_000][self.rng.below(2) as usize];
        self.run_for_ms(span);
        self.is_faulty = false;

        let is_done =
            |world: &World| STANDBYS.iter().all(|slot| world.is_promoted(*slot) && world.is_serving(*slot));
        for _ in 0..10 {
            self.repair_all(&[]);
            if self.run_within(Micros::of_s(5), is_done) {
                return;
            }
            outcome = self.promote(options.clone(), &[]);
        }
        panic!("liveness: the standbys are never promoted: {outcome:?}: {}", self.statuses());
    }

    /// Checks the tree of each member of the new ensemble, once all have every write.
    fn check_standbys(&mut self) {
        self.restart(&STANDBYS);
        self.await_writes(10);
        self.assert_no_loss(&STANDBYS);
    }

    /// Restarts all servers, and checks that neither ensemble has the epochs of the other.
    fn check_epochs(&mut self) {
        let all = [SOURCE, STANDBYS].concat();
        self.crash_all(Crash::Power);
        self.restart(&all);
        self.await_serving(&all);
        let epoch = |slot: &Slot| self.replica(*slot).expect("it serves").summary().epochs.accepted.0;
        assert!(
            SOURCE.iter().all(|slot| epoch(slot) < FAR_EPOCH),
            "fence: the source has the epoch of the standbys"
        );
        assert!(
            STANDBYS.iter().all(|slot| epoch(slot) > FAR_EPOCH),
            "epochs: the standbys have one of the source"
        );
    }
}

#[test]
fn promotion_keeps_every_connection() {
    run_variants("connections", VARIANTS_WITH_FAULTS, false, |world| {
        let connections =
            |world: &World| world.writers[..3].iter().map(|writer| writer.connections).sum::<u64>();
        let before = connections(world);
        world.invariants.dropped_zxids.check_from(STANDBYS[0]);
        world.promote(leave(), &[]).expect("the promotion succeeds");
        world.check_standbys();

        // A standby that misses a vote joins later. With few txns in memory it then gets a snapshot, which ends connections.
        let is_kept = connections(world) == before || world.setup.commit_log_count < 100;
        assert!(is_kept, "connections: a client had to connect again");
        let gap = world.writers.iter().map(|writer| writer.gap_max).max();
        assert!(gap < Some(Micros::of_ms(500)), "liveness: writes paused for {gap:?}");
        world.check_epochs();
    });
}

#[test]
fn promotion_under_faults_keeps_acknowledged_writes() {
    run_variants("promotion", VARIANTS_WITH_FAULTS, false, |world| {
        world.invariants.dropped_zxids.check_from(STANDBYS[0]);

        // Two standbys may lag, while the third one acknowledges writes.
        if world.rng.below(2) == 0 {
            world.slow_down(&STANDBYS[1..], 3);
            world.run_for_ms(300);
        }
        // Each standby gets the announcement with the id. Then the txn is written.
        world.promote_through_faults(&leave(), 7);
        world.check_standbys();
        world.check_epochs();
    });
}

#[test]
fn exchange_under_faults_keeps_acknowledged_writes_of_both_ensembles() {
    run_variants("exchange", VARIANTS_WITH_FAULTS, false, |world| {
        world.invariants.dropped_zxids.check_from(STANDBYS[0]);
        let at_source = world.add_writer(&SOURCE, 5);
        // A trial reconfig, three joins, and the reconfig. Without an exchange, writes at the source would be abandoned.
        world.promote_through_faults(&exchange(), 5);
        let members = world.replica(SOURCE[0]).expect("the source runs").inspect().ensemble;
        if !members.is_voter(world.servers[STANDBYS[0].0].id) {
            world.end_writer(at_source);
            world.writers[at_source].acknowledged.clear();
        }

        world.await_writes(10);
        world.crash_each(&SOURCE, Crash::Power);
        world.writers[at_source].servers = STANDBYS.into();
        world.check_standbys();
    });
}

#[test]
fn members_that_an_exchange_replaces_follow_standbys_with_another_ensemble_id() {
    let setup = Setup { has_ensemble_ids: true, ..setup_with_histories(3, 0) };
    run_with_setup(setup, "exchange of ids", 0, |world| {
        world.await_serving(&[SOURCE, STANDBYS].concat());
        let outcome = world.promote(exchange(), &[]);
        let members = world.replica(SOURCE[0]).expect("the source runs").inspect().ensemble;
        assert!(members.is_voter(world.servers[STANDBYS[0].0].id), "no exchange: {outcome:?}");
        world.add_writer(&SOURCE, 5);
        world.await_writes(10);

        world.crash_each(&SOURCE, Crash::Kill);
        world.restart(&SOURCE);
        world.await_serving(&SOURCE);
    });
}

#[test]
fn joined_standby_can_follow_again_until_a_reconfig_gives_it_a_vote() {
    run_variants("return", VARIANTS, false, |world| {
        let [first, others @ ..] = STANDBYS;
        let step =
            |world: &mut World, slot, step| world.take_promotion_step(slot, step).expect("the process runs");
        assert_eq!(step(world, first, PromotionStep::Join), Ok(()));
        world.await_serving(&[first]);
        world.crash(first, Crash::Power);
        world.start(first);
        world.await_serving(&[first]);

        assert_eq!(step(world, first, PromotionStep::Announce("id".to_owned())), Err(PromotionError::Joined));
        assert_eq!(step(world, first, PromotionStep::Follow), Ok(()));
        world.await_serving(&[first]);

        for slot in STANDBYS {
            assert_eq!(step(world, slot, PromotionStep::Join), Ok(()));
            world.await_serving(&[slot]);
        }
        let admin = world.add_writer(&SOURCE, 0);
        world.wait_until("the administrator has a session", |world| world.writers[admin].is_connected());

        // Without a quorum of the new members the reconfig stays proposed.
        let routes = world.routes(|from, to| others.contains(&from) && SOURCE.contains(&to));
        world.cut(routes, Micros::of_s(1_000));
        let joining = STANDBYS.map(|slot| Setup::line(world.servers[slot.0].id)).join(",");
        world.send_as_super(admin, &Request::Reconfig { joining, leaving: "1,2,3".to_owned() });
        world.wait_until("the reconfig is proposed", |world| {
            world.replica(first).is_some_and(|replica| replica.inspect().ensemble_proposed.is_some())
        });
        assert_eq!(step(world, first, PromotionStep::Follow), Err(PromotionError::HasVote));
    });
}

#[test]
fn standby_that_missed_a_forced_promotion_joins_the_promoted_ensemble() {
    run_variants("force", VARIANTS_WITH_FAULTS / 2, false, |world| {
        let absent = world.some_standby();
        let forced = standbys_without(absent);
        world.crash(absent, Crash::Power);
        world.await_writes(10);

        world.separate(&forced[..1], &SOURCE);
        world.run_for_ms(50);
        world.lose_source();
        world.promote_by_force(&[]).expect("a majority is promoted");
        world.await_writes(10);
        if world.rng.below(2) == 0 {
            world.empty_disk(absent);
        }

        // It may get txns of the source first, which the new ensemble does not have.
        let is_cut_off = world.rng.below(2) == 0;
        world.restart(&SOURCE);
        world.writers.iter_mut().for_each(|writer| writer.servers = forced.clone());
        let at_source = world.add_writer(&SOURCE, 5);
        world.await_writes(10);

        if is_cut_off {
            world.separate(&[absent], &forced);
        }
        world.start(absent);
        let serves = world.run_within(Micros::of_s(4), |world| world.is_serving(absent));
        let is_promoted = world.is_promoted(absent);
        assert_eq!(
            is_promoted, !is_cut_off,
            "fence: it follows the source although it can reach the promoted servers"
        );
        assert_eq!(serves, !is_cut_off, "fence: it serves the source's data without the other standbys");

        world.open_all();
        world.wait_until("it has joined the others", |world| {
            world.is_promoted(absent) && world.is_serving(absent)
        });
        world.end_writer(at_source);
        world.writers[at_source].acknowledged.clear();
        world.check_standbys();
        world.check_epochs();
    });
}

#[test]
fn forced_promotion_keeps_writes_acknowledged_by_a_lost_standby() {
    run_variants("lost together", VARIANTS_WITH_FAULTS, false, |world| {
        let lost = world.some_standby();
        let others = standbys_without(lost);
        let at_lost = world.add_writer(&[lost], 2);
        world.await_writes(10);
        if world.rng.below(3) == 0 {
            assert_eq!(world.take_promotion_step(lost, PromotionStep::Join), Some(Ok(())));
            world.await_writes(10);
        }

        // The others lag, or get nothing any more.
        let interval_ms = [5, 40, 100_000][world.rng.below(3) as usize];
        world.slow_down(&others, interval_ms);
        let span = [30, 500, 3_000][world.rng.below(3) as usize];
        world.run_for_ms(span);

        world.fault();
        world.crash_each(&[SOURCE.as_slice(), &[lost]].concat(), Crash::Power);
        world.crash_each(&others, Crash::Kill);
        world.restart(&others);
        let faults: [PlannedFault; 1] = [(world.rng.below(4), World::fault)];
        drop(world.promote_by_force(&faults)); // the second run completes it
        world.run_for_ms(100);
        world.restart(&others);
        world.promote_by_force(&[]).expect("a majority is promoted");

        world.writers[at_lost].servers = STANDBYS.into();
        world.await_writes(10);
        world.empty_disk(lost);
        world.check_standbys();
    });
}

#[test]
fn standby_without_quorum_stops_serving_but_keeps_following() {
    run_once("no quorum", |world| {
        let [first, second, third] = STANDBYS;
        world.add_writer(&SOURCE, 5);
        let at_standby = world.add_writer(&[first], 5);
        world.await_writes(10);
        world.crash(second, Crash::Power);
        world.await_writes(10);
        world.crash(third, Crash::Power);
        world.run_for_ms(50);

        let acknowledged = world.writers[at_standby].acknowledged.len();
        world.wait_until("it stops serving", |world| !world.is_serving(first));
        for _ in 0..3 {
            let before = world.observed.server(first).delivered();
            world.wait_until("it applies later txns", |world| {
                world.observed.server(first).delivered() > before
            });
            assert!(!world.is_serving(first) && world.writers[at_standby].acknowledged.len() == acknowledged);
        }
        world.start(third);
        world.await_writes(10);
    });
}

#[test]
fn long_partition_from_source_expires_only_sessions_on_standbys() {
    run_once("long partition", |world| {
        let (moved, stayed) = (world.add_writer(&STANDBYS, 500), world.add_writer(&STANDBYS, 500));
        world.await_writes(3);
        let sessions = |world: &World, slot: Slot| {
            world.replica(slot).expect("the process runs").inspect().session_count
        };
        assert_eq!(sessions(world, SOURCE[0]), 2);

        world.separate(&STANDBYS, &SOURCE);
        world.wait_until("the standbys close their connections", |world| {
            STANDBYS.iter().all(|slot| !world.is_serving(*slot))
        });
        world.writers[moved].servers.extend(SOURCE);
        world.end_writer(stayed);
        world.run_until(world.queue.now() + SESSION_TIMEOUT);
        assert_eq!((sessions(world, SOURCE[0]), sessions(world, STANDBYS[0])), (1, 2));

        world.open_all();
        world.await_serving(&STANDBYS);
        assert!(STANDBYS.iter().all(|slot| sessions(world, *slot) == 1), "an expired session is left");
        world.check_standbys();
    });
}

#[test]
fn lagging_standby_disconnects_to_bound_the_queue_of_its_source() {
    run_once("lag", |world| {
        let lagging = STANDBYS[0];
        world.add_writer(&SOURCE, 5);
        world.await_writes(10);
        world.slow_down(&[lagging], 50);
        let status = |world: &World| {
            world.replica(lagging).and_then(|it| it.inspect().zab.standby).expect("a standby")
        };
        world.run_for_ms(8_000);
        assert!(status(world).lag > 50 && status(world).age > Some(Millis(3_000)), "{:?}", status(world));

        let running = world.servers[lagging.0].running.as_ref().expect("the process runs");
        let (link, _) = *running.links.values().next().expect("it follows");
        let is_closed =
            |world: &World| world.links[link].as_ref().is_none_or(|it| !it.end_of(Side::Acceptor).open);
        assert!(world.run_within(Micros::of_s(17), is_closed), "the source still has a queue");
        assert!(
            !matches!(world.status(lagging), Some(ServerState::Observing(..))),
            "it serves without a link"
        );

        world.open_all();
        world.wait_until("it is in sync again", |world| {
            status(world).age.is_some_and(|age| age.0 < 1_000) && status(world).lag < 5
        });
    });
}
