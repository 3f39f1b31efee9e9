//! Standbys that become an ensemble of their own, while servers die, lag, are cut off and return at each step.
//!
//! In: a seed, from which the faults and their moments derive. Out: the checks of `client` on the new ensemble.
//!
//! Invariants:
//! * a scenario that does not reach its point fails.
//!
//! See also: standbys under the faults of every seed (`setup`), with real sockets (`tests/it/standbys.rs`).

mod client;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use quorate_base::ServerId;
use quorate_zab::{PROMOTION_PATH, PromotionError, PromotionStep};

use self::client::{Client, SESSION_TIMEOUT_MS};
use self::world::{SOURCE, STANDBYS, World};
use super::panic_message;
use crate::acl::User;
use crate::request::{Create, Request};
use crate::setup::Setup;

/// The client with which the administrator writes.
const ADMIN: usize = 0;
/// An epoch that no source reaches in a scenario.
const FAR_EPOCH: u32 = 1_000;

/// Runs the variants of a scenario, in which three clients write at the standbys.
fn run_variants(name: &str, scenario: impl Fn(&mut World)) {
    for variant in crate::tier::variants(300) {
        let mut world = World::new(variant);
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            world.clients.push(Client::new(ADMIN, &STANDBYS, 0));
            world.clients.extend((1..=3).map(|name| Client::new(name, &STANDBYS, 1 + 3 * name as u64)));
            world.all_write();
            scenario(&mut world);
        }));
        if let Err(panic) = outcome {
            panic!("scenario {name}, variant {variant}: at {}: {}", world.now_ms, panic_message(&*panic));
        }
    }
}

impl World {
    /// Waits until every client that writes has done so again.
    fn all_write(&mut self) {
        let before: Vec<usize> = self.clients.iter().map(|client| client.acknowledged.len()).collect();
        let has_written = |(client, before): (&Client, &usize)| {
            client.write_interval_ms == 0 || client.acknowledged.len() > before + 10
        };
        self.wait_until("every client writes", |world| world.clients.iter().zip(&before).all(has_written));
    }

    /// Does what `quorate promote` does: announces an id to all standbys, and then writes it. Gives up at the first failure.
    fn begin_promotion(&mut self) {
        let id = format!("id{}", self.now_ms);
        if STANDBYS
            .iter()
            .all(|standby| self.promote(*standby, PromotionStep::Announce(id.clone())) == Some(Ok(())))
        {
            let (path, data) = (PROMOTION_PATH.to_owned(), Bytes::from(id));
            let create = Request::Create(Create::open(&path, data.clone(), 0));
            self.clients[ADMIN].requests = [create, Request::Set { path, data, expected: -1 }].into();
        }
    }

    /// Does what `quorate promote` does for an exchange: lets the standbys join, and then sends the reconfig.
    fn begin_exchange(&mut self) {
        for standby in STANDBYS {
            let has_joined = self.promote(standby, PromotionStep::Join) == Some(Ok(()));
            if !has_joined || !self.run_until(10_000, |world| world.serves(standby)) {
                return;
            }
        }
        let joining = STANDBYS.map(|id| Setup::line(ServerId(id))).join(",");
        let reconfig = Request::Reconfig { joining, leaving: "1,2,3".to_owned() };
        self.clients[ADMIN].requests = [Request::Auth(User::Super), reconfig].into();
    }

    /// Starts a random fault, within the milliseconds that a promotion takes.
    fn fault(&mut self) {
        let (moment, standby) = (self.rng.below(25), STANDBYS[self.rng.below(3) as usize]);
        self.run_for(moment);
        let others: Vec<i64> = STANDBYS.into_iter().filter(|id| *id != standby).collect();
        match self.rng.below(9) {
            0 => self.leader(SOURCE).into_iter().for_each(|leader| self.crash(leader)),
            1 => SOURCE.into_iter().for_each(|id| self.crash(id)),
            2 => self.crash(standby),
            3 => STANDBYS.into_iter().for_each(|id| self.crash(id)),
            4 => self.machines[&standby].disk.power_off_after(self.rng.below(24)),
            5 => self.partition(&[standby], &SOURCE),
            6 => self.partition(&others, &SOURCE),
            7 => self.partition(&[standby], &others),
            _ => self.leader(SOURCE).into_iter().for_each(|leader| self.partition(&[leader], &SOURCE)),
        }
    }

    /// Runs two faults, ends them, and repeats `begin` until all standbys are promoted.
    fn promote_through_faults(&mut self, begin: fn(&mut World)) {
        begin(self);
        self.fault();
        self.fault();
        let span = [100, 1_000, 4_000][self.rng.below(3) as usize];
        self.run_for(span);

        let is_done = |world: &World| STANDBYS.iter().all(|id| world.is_promoted(*id) && world.serves(*id));
        for _ in 0..10 {
            self.heal(&[SOURCE, STANDBYS].concat());
            if self.run_until(5_000, is_done) {
                // A power failure may still be due.
                self.run_for(100);
                return self.heal(&STANDBYS);
            }
            begin(self);
        }

        let state = |id: &i64| {
            let status = self.replica(*id).map(|replica| replica.inspect());
            let status =
                status.map(|it| (it.zab.status, it.zab.epochs, it.zab.last_logged, it.ensemble.version));
            format!("\n{id}: promoted: {}, {status:?}", self.is_promoted(*id))
        };
        let states: String = SOURCE.iter().chain(&STANDBYS).map(state).collect();
        panic!("liveness: the standbys are never promoted:{states}");
    }

    /// Checks the tree of each member of the new ensemble, once all have every write.
    fn check(&mut self) {
        self.all_write();
        self.clients.iter_mut().for_each(|client| client.write_interval_ms = 0);
        self.run_for(100);
        self.heal(&STANDBYS);
        self.wait_until("the members are in sync", |world| {
            let states = STANDBYS
                .map(|id| world.replica(id).filter(|_| world.serves(id)).map(|one| one.summary().zxid));
            states.iter().all(|state| state.is_some() && *state == states[0])
        });
        for id in STANDBYS {
            let service = self.replica(id).expect("it serves").service();
            self.clients.iter().for_each(|client| service.tree.read(|tree| client.check(tree)));
        }
    }

    /// Restarts all servers, and checks that neither ensemble has the epochs of the other.
    fn check_epochs(&mut self) {
        let all = [SOURCE, STANDBYS].concat();
        all.iter().for_each(|id| self.crash(*id));
        self.heal(&all);
        self.wait_until("all servers serve", |world| all.iter().all(|id| world.serves(*id)));
        let epoch = |id: &i64| self.replica(*id).expect("it serves").summary().epochs.accepted.0;
        assert!(
            SOURCE.iter().all(|id| epoch(id) < FAR_EPOCH),
            "fence: the source has the epoch of the standbys"
        );
        assert!(
            STANDBYS.iter().all(|id| epoch(id) > FAR_EPOCH),
            "epochs: the standbys have one of the source"
        );
    }
}

#[test]
fn promotion_keeps_every_connection() {
    run_variants("connections", |world| {
        let connections = |world: &World| world.clients.iter().map(|client| client.connections).sum::<u64>();
        let before = connections(world);
        world.begin_promotion();
        world.wait_until("the standbys have a leader", |world| world.leader(STANDBYS).is_some());
        world.check();
        assert_eq!(connections(world), before, "connections: a client had to connect again");
        let gap = world.clients.iter().map(|client| client.gap_max_ms).max();
        assert!(gap < Some(500), "liveness: writes paused for {gap:?} ms");
        world.check_epochs();
    });
}

#[test]
fn promotion_under_faults_keeps_acknowledged_writes() {
    run_variants("promotion", |world| {
        // Two standbys may lag, while the third one acknowledges writes.
        if world.rng.below(2) == 0 {
            let slow_routes = SOURCE.into_iter().flat_map(|from| [((from, 101), 3), ((from, 102), 3)]);
            world.slow_routes.extend(slow_routes);
            world.run_for(300);
        }
        world.promote_through_faults(World::begin_promotion);
        world.check();
        world.check_epochs();
    });
}

#[test]
fn exchange_under_faults_keeps_acknowledged_writes_of_both_ensembles() {
    run_variants("exchange", |world| {
        world.clients[ADMIN] = Client::new(ADMIN, &SOURCE, 0);
        world.clients.push(Client::new(4, &SOURCE, 5));
        world.promote_through_faults(World::begin_exchange);
        world.all_write();
        SOURCE.into_iter().for_each(|id| world.crash(id));
        world.clients.iter_mut().for_each(|client| client.servers = STANDBYS.into());
        world.check();
    });
}

#[test]
fn joined_standby_can_follow_again_until_a_reconfig_gives_it_a_vote() {
    run_variants("return", |world| {
        assert_eq!(world.promote(100, PromotionStep::Join), Some(Ok(())));
        world.wait_until("it has joined", |world| world.serves(100));
        world.crash(100);
        world.start(100);
        world.wait_until("it has joined again", |world| world.serves(100));

        assert_eq!(
            world.promote(100, PromotionStep::Announce("id".to_owned())),
            Some(Err(PromotionError::Joined))
        );
        assert_eq!(world.promote(100, PromotionStep::Follow), Some(Ok(())));
        world.wait_until("it follows", |world| world.serves(100));

        world.clients[ADMIN] = Client::new(ADMIN, &SOURCE, 0);
        world.wait_until("the administrator has a session", |world| world.clients[ADMIN].is_idle());
        world.begin_exchange();

        // Without a quorum of the new members the reconfig stays proposed.
        world
            .slow_routes
            .extend(SOURCE.into_iter().flat_map(|to| [((101, to), u64::MAX), ((102, to), u64::MAX)]));
        let is_proposed =
            |world: &World| world.replica(100).is_some_and(|one| one.inspect().ensemble_proposed.is_some());
        world.wait_until("the reconfig is proposed", is_proposed);
        assert_eq!(world.promote(100, PromotionStep::Follow), Some(Err(PromotionError::HasVote)));
    });
}

#[test]
fn standby_that_missed_a_forced_promotion_joins_the_promoted_ensemble() {
    run_variants("force", |world| {
        let absent = STANDBYS[world.rng.below(3) as usize];
        let mut forced: Vec<i64> = STANDBYS.into_iter().filter(|id| *id != absent).collect();
        world.crash(absent);
        world.all_write();

        world.partition(&forced[..1], &SOURCE);
        world.run_for(50);
        SOURCE.into_iter().for_each(|id| world.crash(id));
        world.wait_until("the source is lost", |world| forced.iter().all(|id| !world.serves(*id)));

        // As with `quorate promote --force`, the standby with the most txns goes first.
        forced
            .sort_by_key(|id| std::cmp::Reverse(world.replica(*id).map(|one| one.inspect().zab.last_logged)));
        forced.iter().for_each(|id| assert_eq!(world.promote(*id, PromotionStep::Force), Some(Ok(()))));
        world.all_write();

        if world.rng.below(2) == 0 {
            world.replace_disk(absent);
        }

        // It may get txns of the source first, which the new ensemble does not have.
        let is_cut_off = world.rng.below(2) == 0;
        world.heal(&SOURCE);
        world.clients.push(Client::new(4, &SOURCE, 5));
        world.clients[..4].iter_mut().for_each(|client| client.servers = forced.iter().copied().collect());
        world.all_write();

        if is_cut_off {
            world.partition(&[absent], &forced);
        }
        world.start(absent);
        let serves = world.run_until(8_000, |world| world.serves(absent));
        assert_eq!(
            world.is_promoted(absent),
            !is_cut_off,
            "fence: it follows the source although it can reach the promoted servers"
        );
        assert_eq!(serves, !is_cut_off, "fence: it serves the source's data without the other standbys");

        world.heal(&[]);
        world.wait_until("it has joined the others", |world| {
            world.is_promoted(absent) && world.serves(absent)
        });

        world.clients.pop();
        world.check();
        world.check_epochs();
    });
}

#[test]
fn forced_promotion_keeps_writes_acknowledged_by_a_lost_standby() {
    run_variants("lost together", |world| {
        let lost = STANDBYS[world.rng.below(3) as usize];
        let others: Vec<i64> = STANDBYS.into_iter().filter(|id| *id != lost).collect();
        world.clients.push(Client::new(4, &[lost], 2));
        world.all_write();
        if world.rng.below(3) == 0 {
            assert_eq!(world.promote(lost, PromotionStep::Join), Some(Ok(())));
            world.all_write();
        }

        // The others lag, or get nothing any more.
        let interval = [5, 40, u64::MAX][world.rng.below(3) as usize];
        let routes = SOURCE.into_iter().flat_map(|from| others.iter().map(move |to| ((from, *to), interval)));
        world.slow_routes.extend(routes);
        let span = [30, 500, 4_000][world.rng.below(3) as usize];
        world.run_for(span);

        world.fault();
        SOURCE.into_iter().chain([lost]).for_each(|id| world.crash(id));
        world.run_for(100);

        for _ in 0..2 {
            // A power failure may still be due.
            world.heal(&others);
            for id in &others {
                world.promote(*id, PromotionStep::Force);
            }
            world.run_for(3_000);
        }

        world.clients[4].servers = STANDBYS.into();
        world.all_write();
        world.replace_disk(lost);
        world.check();
    });
}

#[test]
fn standby_without_quorum_stops_serving_but_keeps_following() {
    let mut world = World::new(0);
    world.clients.extend([Client::new(1, &SOURCE, 5), Client::new(2, &[100], 5)]);
    world.all_write();
    world.crash(101);
    world.all_write();
    world.crash(102);
    world.run_for(50);
    let acknowledged = world.clients[1].acknowledged.len();
    world.wait_until("it stops serving", |world| !world.serves(100));
    let applied = |world: &World| world.replica(100).expect("the process runs").summary().zxid;
    for _ in 0..3 {
        let before = applied(&world);
        world.wait_until("it applies later txns", |world| applied(world) > before);
        assert!(!world.serves(100) && world.clients[1].acknowledged.len() == acknowledged);
    }
    world.start(102);
    world.all_write();
}

#[test]
fn long_partition_from_source_expires_only_sessions_on_standbys() {
    let mut world = World::new(0);
    world.clients.extend([Client::new(1, &STANDBYS, 500), Client::new(2, &STANDBYS, 500)]);
    world.all_write();
    let sessions = |world: &World, id: i64| {
        world.replica(id).expect("the process runs").service().tree.read(|tree| tree.sessions().len())
    };
    assert_eq!(sessions(&world, 1), 2);

    world.partition(&STANDBYS, &SOURCE);
    world.wait_until("the standbys close their connections", |world| {
        STANDBYS.iter().all(|id| !world.serves(*id))
    });
    world.clients[0].servers.extend(SOURCE);
    let stayed = world.clients.pop().expect("it was added");
    world.run_for(SESSION_TIMEOUT_MS.unsigned_abs().into());
    assert_eq!((sessions(&world, 1), sessions(&world, 100)), (1, 2));

    world.heal(&[]);
    world.wait_until("the standbys serve", |world| STANDBYS.iter().all(|id| world.serves(*id)));
    assert!(STANDBYS.iter().all(|id| sessions(&world, *id) == 1), "an expired session is left");
    world.check();
    world.replica(100).expect("it serves").service().tree.read(|tree| stayed.check(tree));
}

#[test]
fn lagging_standby_disconnects_to_bound_the_queue_of_its_source() {
    let mut world = World::new(0);
    world.clients.push(Client::new(1, &SOURCE, 5));
    world.all_write();
    world.slow_routes.extend(SOURCE.map(|from| ((from, 100), 50)));
    let status =
        |world: &World| world.replica(100).and_then(|one| one.inspect().zab.standby).expect("a standby");
    world.run_for(8_000);
    assert!(
        status(&world).lag > 50 && status(&world).age.is_some_and(|age| age.0 > 3_000),
        "{:?}",
        status(&world)
    );

    world.wait_until("the standby leaves", |world| !world.serves(100));
    let oldest = SOURCE
        .iter()
        .filter_map(|from| world.routes.get(&(*from, 100))?.front())
        .map(|(sent, _)| *sent)
        .min();
    assert!(oldest.is_none_or(|sent| world.now_ms - sent < 1_000), "the source still has a queue");
    assert!(world.now_ms < 25_000, "it has left only after {} ms", world.now_ms);

    world.heal(&[]);
    world.wait_until("it is in sync again", |world| {
        status(world).age.is_some_and(|age| age.0 < 1_000) && status(world).lag < 5
    });
}
