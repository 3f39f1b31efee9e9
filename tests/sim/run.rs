//! Runs a seed: faults, then recovery, then the final comparison.
//!
//! In: a seed. Out: totals, or the reason of a failure with the last events.
//!
//! Invariants:
//! * every seed runs twice, and both runs are identical;
//! * once faults stop, the ensemble has a leader, serves and is in sync within three times `initLimit`;
//! * at the end every member has every acknowledged write, and nothing outside of the history.
//!
//! See also: choosing the seeds (`main`).

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate_base::{SessionId, Zxid};
use quorate_core::tree::Tree;
use quorate_zab::effects::ServerState;

use crate::faults::{FaultCounts, FaultPlan, Growth};
use crate::invariants::{quotas, reaping};
use crate::model::{CONFIG, Model};
use crate::network::Slot;
use crate::queue::Micros;
use crate::setup::Setup;
use crate::trace::Detail;
use crate::world::{SimEvent, SyncCounts, World};

/// Maximum duration of a run, in simulated time.
const RUN_MAX: Micros = Micros::of_s(120);
/// Time for which clients continue after the recovery.
const RUN_AFTER_RECOVERY: Micros = Micros::of_s(2);
/// Interval between two checks whether a run has settled.
const SETTLE_CHECK_INTERVAL: Micros = Micros::of_ms(20);
/// Number of lines that are shown of a failed run.
const LINES_SHOWN: usize = 120;

/// Totals of one run, or of many.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Number of seeds.
    pub runs: u64,
    /// Epochs that got an established leader.
    pub elections: u64,
    /// Requests with a reply.
    pub replies: u64,
    /// Writes that were committed.
    pub committed: u64,
    /// Watches that fired.
    pub fired: u64,
    /// Watches that stayed set on another connection, and those that fired when they were registered again.
    pub rearmed: u64,
    /// See `rearmed`.
    pub fired_on_rearm: u64,
    /// Sessions that expired.
    pub expired: u64,
    /// Events of persistent watches.
    pub persistent: u64,
    /// Number of replies by operation.
    pub by_op: BTreeMap<i32, u64>,
    /// Reaped containers and nodes with a time to live, writes refused for a quota, and writes refused before
    /// their execution, by servers in read-only mode or for lack of disk space.
    pub reaped: u64,
    /// See `reaped`.
    pub over_quota: u64,
    /// See `reaped`.
    pub rejected: u64,
    /// Connections to servers in read-only mode, and sessions that clients gave up, mostly for one there.
    pub read_only: u64,
    /// See `read_only`.
    pub abandoned: u64,
    /// Steps of servers.
    pub steps: u64,
    /// Simulated time, in microseconds.
    pub simulated_us: u64,
    /// The longest recovery, in microseconds.
    pub recovery_max_us: u64,
    /// Packets that were overtaken by one sent later to another peer.
    pub overtaken: u64,
    pub cumulative_acks: u64,
    pub commit_ranges: u64,
    /// ACKs and commits for peers that accept no ranges.
    pub without_ranges: u64,
    /// Synchronized learners, by method.
    pub syncs: SyncCounts,
    /// Guests that lied about their position and were declared in sync by a member.
    pub liars_served: u64,
    /// Starts that found missing data on a disk.
    pub incomplete_starts: u64,
    /// Runs that began with one member, and those of them that got three or more.
    pub began_alone: u64,
    /// See `began_alone`.
    pub grown: u64,
    /// The longest run, in microseconds.
    pub longest_us: u64,
    /// Faults by kind.
    pub faults: FaultCounts,
}

impl Totals {
    /// Adds the totals of other runs.
    pub fn merge(&mut self, other: &Totals) {
        self.runs += other.runs;
        self.elections += other.elections;
        self.replies += other.replies;
        self.committed += other.committed;
        self.fired += other.fired;
        self.rearmed += other.rearmed;
        self.fired_on_rearm += other.fired_on_rearm;
        self.expired += other.expired;
        self.persistent += other.persistent;
        other.by_op.iter().for_each(|(op, count)| *self.by_op.entry(*op).or_default() += count);
        self.reaped += other.reaped;
        self.over_quota += other.over_quota;
        self.rejected += other.rejected;
        self.read_only += other.read_only;
        self.abandoned += other.abandoned;
        self.steps += other.steps;
        self.simulated_us += other.simulated_us;
        self.recovery_max_us = self.recovery_max_us.max(other.recovery_max_us);
        self.overtaken += other.overtaken;
        self.cumulative_acks += other.cumulative_acks;
        self.commit_ranges += other.commit_ranges;
        self.without_ranges += other.without_ranges;
        self.syncs.diffs += other.syncs.diffs;
        self.syncs.truncations += other.syncs.truncations;
        self.syncs.snapshots += other.syncs.snapshots;
        self.syncs.by_followers += other.syncs.by_followers;
        self.syncs.parts += other.syncs.parts;
        self.liars_served += other.liars_served;
        self.incomplete_starts += other.incomplete_starts;
        self.began_alone += other.began_alone;
        self.grown += other.grown;
        self.longest_us = self.longest_us.max(other.longest_us);
        self.faults.merge(&other.faults);
    }
}

/// Why a run failed.
#[derive(Clone, Debug)]
pub struct Failure {
    pub seed: u64,
    /// The message of the failed check.
    pub message: String,
    /// The last events.
    pub lines: Vec<String>,
}

/// Runs a seed twice and compares the runs. After a failure the second run records its events.
pub fn run_seed(seed: u64) -> Result<Totals, Failure> {
    let first = match run_once(seed, Detail::Hash) {
        Ok((_, totals)) if !crate::tier::is_repeated(seed) => return Ok(totals),
        first => first,
    };
    let second = run_once(seed, if first.is_ok() { Detail::Hash } else { Detail::Lines });

    let differ = |message: String| Failure { seed, message, lines: Vec::new() };
    match (first, second) {
        (Ok((first, totals)), Ok((second, _))) if first == second => Ok(totals),
        (Ok((first, _)), Ok((second, _))) => {
            Err(differ(format!("two runs differ: their traces hash to {first:x} and {second:x}")))
        }
        (Err(first), Err(second)) if first.message == second.message => Err(second),
        (Err(first), Err(second)) => {
            Err(differ(format!("two runs differ: {} / {}", first.message, second.message)))
        }
        (Err(failed), Ok(_)) | (Ok(_), Err(failed)) => {
            Err(differ(format!("two runs differ: one passed, the other failed: {}", failed.message)))
        }
    }
}

/// Runs a seed once. Returns the hash of its trace, and the totals.
pub fn run_once(seed: u64, detail: Detail) -> Result<(u64, Totals), Failure> {
    let mut world = World::new(Setup::new(seed), detail);
    let result = catch_unwind(AssertUnwindSafe(|| run_phases(&mut world)));
    match result {
        Ok(recovery) => Ok((world.trace.hash(), totals(&world, recovery))),
        Err(panic) => {
            let message = describe_panic(&world, &*panic);
            let lines = world.trace.lines().cloned().collect();
            Err(Failure { seed, message, lines })
        }
    }
}

/// Runs a script in a new world. After a failure, prints the last events and returns the message.
pub fn check_script(new_world: impl Fn(Detail) -> World, script: impl Fn(&mut World)) -> Result<(), String> {
    let run = |detail| {
        let mut world = new_world(detail);
        let result = catch_unwind(AssertUnwindSafe(|| script(&mut world)));
        (world, result)
    };
    let is_traced = std::env::var_os("QUORATE_SIM_TRACE").is_some();
    let (world, Err(panic)) = run(if is_traced { Detail::Print } else { Detail::Hash }) else {
        return Ok(());
    };

    // Formatting every event costs more than the run itself, so only a repetition after a failure does it.
    let (repeated, _) = run(Detail::Lines);
    let lines: Vec<&String> = repeated.trace.lines().collect();
    lines[lines.len().saturating_sub(LINES_SHOWN / 2)..].iter().for_each(|line| println!("    {line}"));
    Err(describe_panic(&world, &*panic))
}

fn describe_panic(world: &World, panic: &dyn std::any::Any) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or_default();
    format!("at {}: {text}", world.queue.now())
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let skipped = self.lines.len().saturating_sub(LINES_SHOWN);
        for line in &self.lines[skipped..] {
            writeln!(f, "    {line}")?;
        }
        write!(f, "seed {}: {}", self.seed, self.message)
    }
}

fn totals(world: &World, recovery: Micros) -> Totals {
    Totals {
        runs: 1,
        elections: world.invariants.leadership.elections(),
        replies: world.oracle.replies,
        committed: world.observed.committed.len() as u64,
        fired: world.clients.iter().map(|client| client.watches.fired).sum(),
        rearmed: world.clients.iter().map(|client| client.watches.rearmed).sum(),
        fired_on_rearm: world.clients.iter().map(|client| client.watches.fired_on_rearm).sum(),
        expired: world.invariants.sessions.expiries,
        persistent: world.clients.iter().map(|client| client.watches.persistent_fired).sum(),
        by_op: world.oracle.by_op.clone(),
        reaped: world.oracle.reaped,
        over_quota: world.oracle.over_quota,
        rejected: world.oracle.rejected,
        read_only: world.clients.iter().map(|client| client.read_only).sum(),
        abandoned: world.clients.iter().map(|client| client.abandoned).sum(),
        steps: world.steps,
        simulated_us: world.queue.now().0,
        recovery_max_us: recovery.0,
        overtaken: world.network.overtaken,
        cumulative_acks: world.invariants.messages.cumulative_acks,
        commit_ranges: world.invariants.messages.commit_ranges,
        without_ranges: world.invariants.messages.without_ranges,
        syncs: world.syncs,
        liars_served: world.liars.iter().map(|liar| liar.served).sum(),
        incomplete_starts: world.incomplete_starts,
        began_alone: u64::from(world.setup.growth() == Growth::Wanted),
        grown: u64::from(has_grown(world)),
        longest_us: world.queue.now().0,
        faults: world.counts.clone(),
    }
}

/// Returns whether a membership of one has become one of three or more.
fn has_grown(world: &World) -> bool {
    world.setup.growth() == Growth::Wanted
        && world.observed.ensembles.iter().any(|(_, ensemble)| ensemble.voters().count() >= 3)
}

/// Runs all phases. Returns the duration of the recovery.
pub fn run_phases(world: &mut World) -> Micros {
    let setup = world.setup.clone();

    let mut plan = FaultPlan::new(setup.seed ^ 0xfa17, setup.tick, setup.growth(), setup.frozen_leader);
    world.is_faulty = true;
    world.queue.after(Micros(setup.tick.0 * 4) + plan.pause(), SimEvent::Fault);
    world.plan = Some(plan);
    world.run_until(setup.faulty);

    let recovery = recover(world);
    assert!(world.queue.now() <= RUN_MAX, "the run took longer than {RUN_MAX} simulated seconds");
    recovery
}

/// Ends all faults, waits until the ensemble has recovered, lets clients continue for a while, and compares
/// everything. Returns the duration of the recovery.
pub fn recover(world: &mut World) -> Micros {
    let limit = world.setup.recovery_limit();

    // The ensemble must serve again within the limit.
    world.heal();
    let healed = world.queue.now();
    let floor = world.oracle.seen();
    world.run_while(healed + limit, |world| !has_recovered(world, healed, floor));
    let recovered = world.queue.now();
    assert!(has_recovered(world, healed, floor), "liveness: {}", describe_state(world, healed, floor));

    world.run_until(recovered + RUN_AFTER_RECOVERY);
    world.clients.iter_mut().for_each(|client| client.finish());

    // The last child of a container may be a node whose TTL has just begun. Both are reaped after two rounds.
    let rounds = Micros(2 * 1_000 * world.setup.reaping.every.0);
    let end = world.queue.now() + limit + rounds;
    while world.queue.now() < end && !is_settled(world) {
        world.run_until(world.queue.now() + SETTLE_CHECK_INTERVAL);
    }
    assert!(is_settled(world), "liveness: after the last request {}", describe_state(world, healed, floor));

    check_final_state(world);
    Micros(recovered.0 - healed.0)
}

/// Returns whether the ensemble has recovered: every member serves and is in sync, and a client got the reply to a
/// write that was sent after the faults had stopped.
fn has_recovered(world: &World, healed: Micros, floor: Zxid) -> bool {
    is_converged(world) && world.oracle.last_write_sent >= healed && world.oracle.seen() > floor
}

fn is_converged(world: &World) -> bool {
    let members = &world.observed.ensemble().members;
    let last = world.observed.last_committed();
    world.leader().is_some()
        && world.observed.servers.iter().filter(|server| members.contains_key(&server.id)).all(|server| {
            let status = server.summary.map(|summary| summary.status);
            let serves = matches!(
                status,
                Some(ServerState::Leading(_) | ServerState::Following(..) | ServerState::Observing(..))
            );
            // There are always writes in progress: a server that is one round trip behind counts as in sync.
            serves && world.observed.count_up_to(last) - server.delivered_count <= 8
        })
}

fn is_settled(world: &World) -> bool {
    let members = &world.observed.ensemble().members;
    let all = world.observed.committed.len();
    let has_client = |session: &SessionId| {
        world.clients.iter().any(|client| client.session.as_ref().is_some_and(|known| known.id == *session))
    };
    world.clients.iter().all(|client| client.is_live() && client.is_idle())
        // Sessions whose client does not know them have expired.
        && world.oracle.model.sessions().keys().all(has_client)
        && local_count(world) <= world.clients.len()
        && overdue_node(world).is_none()
        && world.has_right_trees()
        && is_converged(world)
        && world.observed.servers.iter().filter(|server| members.contains_key(&server.id)).all(|server| {
            server.delivered_count == all
                && server.written.last() <= world.observed.last_committed().max(server.written.base)
        })
}

/// Returns the number of local sessions on all servers.
fn local_count(world: &World) -> usize {
    let running = world.servers.iter().filter_map(|server| server.running.as_ref());
    running.map(|running| running.replica.inspect().local_session_count).sum()
}

/// Returns a node that the leader should have reaped, and that still exists.
fn overdue_node(world: &World) -> Option<&str> {
    let now = world.servers[world.leader()?.0].clock.now(world.queue.now());
    reaping::overdue_node(&world.oracle.model, world.setup.reaping, now.wall_ms)
}

fn describe_state(world: &World, healed: Micros, floor: Zxid) -> String {
    let live = world.clients.iter().filter(|client| client.is_live()).count();
    format!(
        "not recovered {} after the last fault (committed {}, clients saw {} after {floor}, {live} clients live, {} local \
         sessions, {:?} overdue, members {}): {}",
        Micros(world.queue.now().0 - healed.0),
        world.observed.last_committed(),
        world.oracle.seen(),
        local_count(world),
        overdue_node(world),
        world.observed.ensemble().lines().join(" "),
        world.statuses()
    )
}

/// Compares the tree of every member with the model, node by node.
fn check_final_state(world: &World) {
    world.oracle.on_end();
    world.liars.iter().for_each(|liar| liar.check(&world.observed));
    let members = &world.observed.ensemble().members;
    for slot in (0..world.servers.len()).map(Slot) {
        let server = &world.servers[slot.0];
        if !members.contains_key(&server.id) {
            continue;
        }
        let running = server.running.as_ref().expect("every server runs at the end");
        running.replica.service().tree.read(|tree| {
            assert_tree_matches_model(slot, tree, &world.oracle.model);
            quotas::check(slot, tree);
        });
    }
}

fn assert_tree_matches_model(slot: Slot, tree: &Tree, model: &Model) {
    for (path, node) in model.nodes() {
        let found = tree.node(path).unwrap_or_else(|| panic!("{slot:?} has lost {path}"));
        let data = found.data().unwrap_or_default();
        // The membership of the configuration files is not in the history.
        let is_given = path == CONFIG && node.stat.mzxid == 0;
        assert!(is_given || data == node.data, "{slot:?} holds {data:?} at {path}: {:?}", node.data);
        let children = i32::try_from(found.child_count()).expect("few children");
        assert!(
            children == node.stat.children,
            "{slot:?} has {children} children at {path}: {:?}",
            node.stat
        );
    }
    let (found, live) = (tree.sessions().len(), model.sessions().len());
    assert!(found == live, "{slot:?} has {found} sessions, and {live} live");
}

impl World {
    /// Returns the state of every server, for messages.
    pub fn statuses(&self) -> String {
        let servers =
            self.observed.servers.iter().zip(&self.servers).enumerate().map(|(slot, (observed, server))| {
                let status = observed.summary.map(|summary| summary.status);
                let notes = [
                    (!observed.is_running, "down"),
                    (server.frozen.is_some(), "frozen"),
                    (server.hang.is_some(), "hung"),
                    (server.full_at.is_some(), "full"),
                    (server.lacks_data, "empty"),
                ];
                let notes: Vec<&str> =
                    notes.iter().filter(|(applies, _)| *applies).map(|(_, note)| *note).collect();
                let (delivered, logged) = (observed.delivered(), observed.written.last());
                format!(
                    "{} {notes:?} {status:?} delivered {delivered} logged {logged} {}",
                    observed.id,
                    self.describe_disk(Slot(slot))
                )
            });
        servers.collect::<Vec<String>>().join("; ")
    }

    fn describe_disk(&self, slot: Slot) -> String {
        let condition = self.replica(slot).map(|replica| replica.inspect().zab.disk.condition);
        format!("{condition:?} {}", self.waiting_reason(slot))
    }

    /// Runs until a condition holds, which must happen within 12 simulated seconds.
    pub fn wait_until(&mut self, what: &str, condition: impl Fn(&World) -> bool) {
        let holds = self.run_within(Micros::of_s(12), condition);
        assert!(holds, "liveness: the scenario never reaches the point where {what}: {}", self.statuses());
    }

    /// Runs until a condition holds, at most for `limit`. Returns whether it holds.
    pub fn run_within(&mut self, limit: Micros, condition: impl Fn(&World) -> bool) -> bool {
        self.run_while(self.queue.now() + limit, |world| !condition(world));
        condition(self)
    }

    pub fn run_for_ms(&mut self, ms: u64) {
        self.run_until(self.queue.now() + Micros::of_ms(ms));
    }

    /// Runs until a point in time.
    pub fn run_until(&mut self, until: Micros) {
        self.run_while(until, |_| true);
    }

    /// Runs until a point in time, or until a condition no longer holds.
    pub fn run_while(&mut self, until: Micros, should_continue: impl Fn(&World) -> bool) {
        self.queue.at(until, SimEvent::Deadline);
        while self.queue.now() < until && should_continue(self) {
            self.advance().expect("there is always a next tick");
        }
    }
}
