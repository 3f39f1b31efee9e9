//! Deterministic simulation of whole ensembles: no committed txn is lost, whatever fails.
//!
//! In: the seeds that `tier` selects; `QUORATE_SIM_TRACE=SEED` prints every step of one. Out: totals, or the failing
//! seed with its last events.
//!
//! Invariants:
//! * everything derives from the seed, including the faults, so that a failure can be repeated on every machine.
//!
//! See also: real sockets, files and time (`tests/it`).

mod acl;
mod administrator;
mod client;
mod close_reasons;
mod crashes;
mod damage;
mod dials;
mod disks;
mod faults;
mod files;
mod freezes;
mod invariants;
mod keeper;
mod liars;
mod links;
mod liveness;
mod losses;
mod matrix;
mod model;
mod nemesis;
mod network;
mod observations;
mod oracle;
mod outages;
mod peers;
mod ports;
mod queue;
mod relays;
mod request;
mod restarts;
mod run;
mod scenarios;
mod scripts;
mod server;
mod setup;
mod steps;
mod stops;
mod tier;
mod trace;
mod traffic;
mod tree_faults;
mod wire;
mod workload;
mod world;
mod writer;

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::faults::{FAULT_KINDS, FaultKind};
use crate::queue::Micros;
use crate::run::{Failure, Totals};
use crate::setup::Setup;
use crate::trace::Detail;
use crate::wire::op;

/// Minimum totals of the fixed seeds, so that a kind of fault or request cannot become rare unnoticed.
const ELECTIONS_MIN: u64 = 2_000;
const REPLIES_MIN: u64 = 1_000_000;
const FAULTS_MIN: u64 = 500;
/// Minimum number of faults that need a steady ensemble, or end one.
const RARE_FAULTS_MIN: u64 = 100;
const OF_EACH_OP_MIN: u64 = 500;

/// Runs seeds on every core, each world on one thread. Stops at the first failure.
fn run_seeds(seeds: impl IntoIterator<Item = u64>) -> Result<Totals, Failure> {
    let seeds: Vec<u64> = seeds.into_iter().collect();
    let next = AtomicU64::new(0);
    let state: Mutex<(Totals, Option<Failure>)> = Mutex::default();

    let worker = || loop {
        let index = next.fetch_add(1, Ordering::Relaxed);
        let Some(seed) = seeds.get(index as usize) else { return };
        let result = run::run_seed(*seed);
        let mut state = state.lock().expect("no worker panics with the lock");
        match result {
            Ok(totals) => state.0.merge(&totals),
            Err(failure) => {
                next.store(seeds.len() as u64, Ordering::Relaxed);
                // Of several failures at once, the lowest seed is reported, so that two runs report the same.
                if state.1.as_ref().is_none_or(|other| failure.seed < other.seed) {
                    state.1 = Some(failure);
                }
            }
        }
    };

    run_on_every_core(worker);
    let (totals, failure) = state.into_inner().expect("no worker panicked");
    failure.map_or(Ok(totals), Err)
}

fn run_on_every_core(worker: impl Fn() + Sync) {
    let workers = std::thread::available_parallelism().map_or(2, usize::from);
    std::thread::scope(|scope| (0..workers).for_each(|_| drop(scope.spawn(&worker))));
}

fn print(totals: &Totals) {
    let hours = totals.simulated_us as f64 / 3.6e9;
    println!(
        "simulator: {} seeds; {hours:.2} h simulated, {} elections, {} replies, {} txns, {} watches fired, {} \
         registered again and {} fired then, {} sessions expired, {} packets overtaken, {} diffs, {} truncations, {} snapshots, {} \
         parts of logs, {} observers behind followers, {} guests that lied, {} starts with incomplete disks, {} of {} memberships of one grown to three, {} \
         steps, longest run {} s, longest recovery {} s",
        totals.runs,
        totals.elections,
        totals.replies,
        totals.committed,
        totals.fired,
        totals.rearmed,
        totals.fired_on_rearm,
        totals.expired,
        totals.overtaken,
        totals.syncs.diffs,
        totals.syncs.truncations,
        totals.syncs.snapshots,
        totals.syncs.parts,
        totals.syncs.by_followers,
        totals.liars_served,
        totals.incomplete_starts,
        totals.grown,
        totals.began_alone,
        totals.steps,
        Micros(totals.longest_us),
        Micros(totals.recovery_max_us)
    );

    println!(
        "simulator: {} events of persistent watches, {} containers and nodes with a time to live reaped, {} writes over a \
         quota, {} refused before execution, {} connections to read-only servers, {} sessions abandoned",
        totals.persistent,
        totals.reaped,
        totals.over_quota,
        totals.rejected,
        totals.read_only,
        totals.abandoned
    );

    println!(
        "simulator: {} cumulative ACKs, {} commit ranges, {} ACKs and commits on links without ranges",
        totals.cumulative_acks, totals.commit_ranges, totals.without_ranges
    );

    let by_op: Vec<String> = totals.by_op.iter().map(|(op, count)| format!("{op}: {count}")).collect();
    println!("simulator: replies by operation: {}", by_op.join(", "));
    let faults: Vec<String> =
        FAULT_KINDS.iter().map(|kind| format!("{kind:?} {}", totals.faults.of(*kind))).collect();
    println!("simulator: faults: {}", faults.join(", "));
}

#[test]
fn random_faults_lose_no_committed_txn() {
    if let Ok(seed) = std::env::var("QUORATE_SIM_TRACE") {
        let seed = seed.parse().expect("QUORATE_SIM_TRACE is a seed");
        println!("{:?}", Setup::new(seed));
        match run::run_once(seed, Detail::Print) {
            Ok((_, totals)) => print(&totals),
            Err(failure) => panic!("{failure}"),
        }
        return;
    }

    let totals = run_seeds(tier::seeds()).unwrap_or_else(|failure| panic!("{failure}"));
    print(&totals);
    if tier::has_fixed_seeds() {
        assert_minimum_totals(&totals);
    }
}

fn assert_minimum_totals(totals: &Totals) {
    assert!(totals.elections >= ELECTIONS_MIN, "only {} elections", totals.elections);
    assert!(totals.replies >= REPLIES_MIN, "only {} replies", totals.replies);

    for kind in FAULT_KINDS {
        use FaultKind::{ClosedPorts, FullEpoch, FullMinority, LostDisk, LostFile, WrongTree};
        let count = totals.faults.of(kind);
        let is_rare =
            matches!(kind, LostDisk | LostFile | FullMinority | WrongTree | FullEpoch | ClosedPorts);
        let minimum = if is_rare { RARE_FAULTS_MIN } else { FAULTS_MIN };
        assert!(count >= minimum, "only {count} of {kind:?}");
    }

    for op in op::CLIENT_OPS {
        let count = totals.by_op.get(&op).copied().unwrap_or(0);
        assert!(count >= OF_EACH_OP_MIN, "only {count} replies to operation {op}");
    }

    let of_keeper = keeper::OPS.map(|op| totals.by_op.get(&op).copied().unwrap_or(0));
    for (what, count, minimum) in [
        ("replies to the rarest write of ClickHouse", of_keeper.into_iter().min().unwrap_or(0), 100),
        ("watches fired by setWatches", totals.fired_on_rearm, 1_000),
        ("events of persistent watches", totals.persistent, 500_000),
        ("sessions expired", totals.expired, 300),
        ("containers and nodes with a time to live reaped", totals.reaped, 5_000),
        ("writes over a quota", totals.over_quota, 5_000),
        ("writes refused before execution", totals.rejected, 5_000),
        ("connections to read-only servers", totals.read_only, 100),
        ("observers behind followers", totals.syncs.by_followers, 500),
        ("cumulative ACKs", totals.cumulative_acks, 5_000),
        ("commit ranges", totals.commit_ranges, 5_000),
        ("ACKs and commits on links without ranges", totals.without_ranges, 5_000),
        ("lying guests that were declared in sync", totals.liars_served, 500),
    ] {
        assert!(count >= minimum, "only {count} {what}");
    }
}
