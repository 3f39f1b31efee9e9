//! Standbys that become an ensemble of their own, while servers die, lag, are cut off and return at each step.
//!
//! In: a turn, from which the faults and their moments derive. Out: the checks of `client` on the new ensemble.
//!
//! Invariants:
//! * a scenario that does not reach its point fails.
//!
//! See also: standbys under the faults of every seed (`setup`), with real sockets (`tests/it/standbys`).

mod client;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use quorate_base::ServerId;
use quorate_zab::{PROMOTION_PATH, PromotionError, PromotionStep};

use self::client::{Client, SESSION_TIMEOUT_MS};
use self::world::{SOURCE, STANDBYS, World};
use super::text_of;
use crate::acl::User;
use crate::request::{Create, Request};
use crate::setup::Setup;

/// The client with which the administrator writes.
const ADMIN: usize = 0;
/// An epoch that no source reaches in a scenario.
const FAR_EPOCH: u32 = 1_000;

/// Runs a scenario in turns: a few, those of `QUORATE_SIM_SEEDS`, or with `QUORATE_SIM=ci` many. Three clients write at the
/// standbys.
fn in_turns(name: &str, scenario: impl Fn(&mut World)) {
    let count = if std::env::var("QUORATE_SIM").is_ok_and(|amount| amount == "ci") { 300 } else { 12 };
    for turn in crate::asked_seeds().unwrap_or_else(|| (0..count).collect()) {
        let mut world = World::new(turn);
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            world.clients.push(Client::new(ADMIN, &STANDBYS, 0));
            world.clients.extend((1..=3).map(|name| Client::new(name, &STANDBYS, 1 + 3 * name as u64)));
            world.all_write();
            scenario(&mut world);
        }));
        if let Err(panic) = outcome {
            panic!("scenario {name}, turn {turn}: at {}: {}", world.now_ms, text_of(&*panic));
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
        self.until("every client writes", |world| world.clients.iter().zip(&before).all(has_written));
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
        self.until("the members are in sync", |world| {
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
        self.until("all servers serve", |world| all.iter().all(|id| world.serves(*id)));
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
fn a_promotion_keeps_every_connection() {
    in_turns("connections", |world| {
        let connections = |world: &World| world.clients.iter().map(|client| client.connections).sum::<u64>();
        let before = connections(world);
        world.begin_promotion();
        world.until("the standbys have a leader", |world| world.leader(STANDBYS).is_some());
        world.check();
        assert_eq!(connections(world), before, "connections: a client had to connect again");
        let gap = world.clients.iter().map(|client| client.gap_max_ms).max();
        assert!(gap < Some(500), "liveness: writes paused for {gap:?} ms");
        world.check_epochs();
    });
}

#[test]
fn a_promotion_keeps_every_acknowledged_write_whatever_fails() {
    in_turns("promotion", |world| {
        // Two standbys may lag, while the third one acknowledges writes.
        if world.rng.below(2) == 0 {
            let leader_ways = SOURCE.into_iter().flat_map(|from| [((from, 101), 3), ((from, 102), 3)]);
            world.slow_ways.extend(leader_ways);
            world.run_for(300);
        }
        world.promote_through_faults(World::begin_promotion);
        world.check();
        world.check_epochs();
    });
}

#[test]
fn an_exchange_keeps_every_acknowledged_write_of_both_ensembles_whatever_fails() {
    in_turns("exchange", |world| {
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
fn a_standby_that_has_joined_follows_again_unless_a_reconfig_gives_it_a_vote() {
    in_turns("return", |world| {
        assert_eq!(world.promote(100, PromotionStep::Join), Some(Ok(())));
        world.until("it has joined", |world| world.serves(100));
        world.crash(100);
        world.start(100);
        world.until("it has joined again", |world| world.serves(100));
        assert_eq!(
            world.promote(100, PromotionStep::Announce("id".to_owned())),
            Some(Err(PromotionError::Joined))
        );
        assert_eq!(world.promote(100, PromotionStep::Follow), Some(Ok(())));
        world.until("it follows", |world| world.serves(100));
        world.clients[ADMIN] = Client::new(ADMIN, &SOURCE, 0);
        world.until("the administrator has a session", |world| world.clients[ADMIN].is_idle());
        world.begin_exchange();
        // Without a quorum of the new members the reconfig stays proposed.
        world
            .slow_ways
            .extend(SOURCE.into_iter().flat_map(|to| [((101, to), u64::MAX), ((102, to), u64::MAX)]));
        let is_proposed =
            |world: &World| world.replica(100).is_some_and(|one| one.inspect().ensemble_proposed.is_some());
        world.until("the reconfig is proposed", is_proposed);
        assert_eq!(world.promote(100, PromotionStep::Follow), Some(Err(PromotionError::HasVote)));
    });
}

#[test]
fn a_standby_that_missed_a_forced_promotion_joins_the_others_although_the_source_returns() {
    in_turns("force", |world| {
        let absent = STANDBYS[world.rng.below(3) as usize];
        let mut forced: Vec<i64> = STANDBYS.into_iter().filter(|id| *id != absent).collect();
        world.crash(absent);
        world.all_write();
        world.partition(&forced[..1], &SOURCE);
        world.run_for(50);
        SOURCE.into_iter().for_each(|id| world.crash(id));
        world.until("the source is lost", |world| forced.iter().all(|id| !world.serves(*id)));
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
            "fence: it follows the source although it can ask"
        );
        assert_eq!(serves, !is_cut_off, "fence: it serves the source's data without the other standbys");
        world.heal(&[]);
        world.until("it has joined the others", |world| world.is_promoted(absent) && world.serves(absent));
        world.clients.pop();
        world.check();
        world.check_epochs();
    });
}

#[test]
fn a_forced_promotion_keeps_the_writes_of_a_standby_that_is_lost_with_the_source() {
    in_turns("lost together", |world| {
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
        let ways = SOURCE.into_iter().flat_map(|from| others.iter().map(move |to| ((from, *to), interval)));
        world.slow_ways.extend(ways);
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
fn a_standby_without_the_others_stops_serving_but_keeps_following() {
    let mut world = World::new(0);
    world.clients.extend([Client::new(1, &SOURCE, 5), Client::new(2, &[100], 5)]);
    world.all_write();
    world.crash(101);
    world.all_write();
    world.crash(102);
    world.run_for(50);
    let acknowledged = world.clients[1].acknowledged.len();
    world.until("it stops serving", |world| !world.serves(100));
    let applied = |world: &World| world.replica(100).expect("it runs").summary().zxid;
    for _ in 0..3 {
        let before = applied(&world);
        world.until("it applies later txns", |world| applied(world) > before);
        assert!(!world.serves(100) && world.clients[1].acknowledged.len() == acknowledged);
    }
    world.start(102);
    world.all_write();
}

#[test]
fn a_long_outage_of_the_link_ends_only_the_sessions_that_stay_with_the_standbys() {
    let mut world = World::new(0);
    world.clients.extend([Client::new(1, &STANDBYS, 500), Client::new(2, &STANDBYS, 500)]);
    world.all_write();
    let sessions = |world: &World, id: i64| {
        world.replica(id).expect("it runs").service().tree.read(|tree| tree.sessions().len())
    };
    assert_eq!(sessions(&world, 1), 2);
    world.partition(&STANDBYS, &SOURCE);
    world.until("the standbys close their connections", |world| STANDBYS.iter().all(|id| !world.serves(*id)));
    world.clients[0].servers.extend(SOURCE);
    let stayed = world.clients.pop().expect("it was added");
    world.run_for(SESSION_TIMEOUT_MS.unsigned_abs().into());
    assert_eq!((sessions(&world, 1), sessions(&world, 100)), (1, 2));
    world.heal(&[]);
    world.until("the standbys serve", |world| STANDBYS.iter().all(|id| world.serves(*id)));
    assert!(STANDBYS.iter().all(|id| sessions(&world, *id) == 1), "an expired session is left");
    world.check();
    world.replica(100).expect("it serves").service().tree.read(|tree| stayed.check(tree));
}

#[test]
fn a_standby_behind_a_slow_link_keeps_the_queue_of_its_source_short() {
    let mut world = World::new(0);
    world.clients.push(Client::new(1, &SOURCE, 5));
    world.all_write();
    world.slow_ways.extend(SOURCE.map(|from| ((from, 100), 50)));
    let status =
        |world: &World| world.replica(100).and_then(|one| one.inspect().zab.standby).expect("a standby");
    world.run_for(8_000);
    assert!(
        status(&world).lag > 50 && status(&world).age.is_some_and(|age| age.0 > 3_000),
        "{:?}",
        status(&world)
    );
    world.until("the standby leaves", |world| !world.serves(100));
    let oldest =
        SOURCE.iter().filter_map(|from| world.ways.get(&(*from, 100))?.front()).map(|(sent, _)| *sent).min();
    assert!(oldest.is_none_or(|sent| world.now_ms - sent < 1_000), "the source still has a queue");
    assert!(world.now_ms < 25_000, "it has left only after {} ms", world.now_ms);
    world.heal(&[]);
    world.until("it is in sync again", |world| {
        status(world).age.is_some_and(|age| age.0 < 1_000) && status(world).lag < 5
    });
}
