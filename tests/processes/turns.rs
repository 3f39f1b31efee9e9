//! Three members that are killed, frozen and emptied in turn, under load.
//!
//! Invariants:
//! * a turn begins after all members are in sync and all clients connected, and empties one disk at most: every
//!   acknowledged write is on a disk that stays;
//! * a follower is frozen for less than the session timeout, unless its leader is frozen for as long: every lost
//!   session is a fault.
//!
//! See also: the longest time without an acknowledged write, which is only limited in the test that kills leaders
//! (`main`).

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use quorate_base::rng::Rng;
use tokio::time::{Instant, sleep};

use crate::ensemble::Ensemble;
use crate::testkit::load::{Clients, Ledger, Load, SESSION};
use crate::{RECOVERY_TIMEOUT, check_data, fresh_directory};

/// Duration as part of all tests.
pub const DEFAULT_DURATION: Duration = Duration::from_secs(60);
/// Duration when only this test runs.
pub const EXTENDED_DURATION: Duration = Duration::from_secs(180);
/// Longest time between the moment when all members are in sync and the next turn, in ms.
const BETWEEN_TURNS_MS: u64 = 1_000;
/// Longest time for which a killed or emptied member stays down, in ms.
const DOWN_MS: u64 = 2_000;
/// The shortest and the longest freeze of a follower, in ms.
const FROZEN_MS: (u64, u64) = (1_000, 8_000);
/// The longest freeze of a leader, in ms. The others elect a new leader within a few seconds, which keeps the sessions.
const FROZEN_LEADER_MS: u64 = 12_000;
/// Time for which all members are frozen. It is longer than the session timeout, so that a leader that counted this
/// time would expire most sessions, and two seconds shorter than the time after which a client gives up its session by
/// itself.
const ALL_FROZEN: Duration = Duration::from_millis(10_500);
/// Time in which one member misses writes before another one is emptied, and in which the two run without the third.
const STALE: Duration = Duration::from_millis(1_500);

/// A fault of one turn.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    /// SIGKILL.
    Kill,
    /// SIGSTOP, and SIGCONT some seconds later.
    Freeze,
    /// SIGSTOP and SIGCONT for all members at once, as on a suspended machine. No other leader is elected meanwhile.
    FreezeAll,
    /// A member starts with an empty disk.
    Empty,
    /// A member starts with an empty disk beside one that lacks the newest writes, while the third member is down. If
    /// the empty member could vote, these two would elect a leader without those writes.
    EmptyBesideStale,
}

/// The faults of a round, each of which comes once, in random order.
const FAULTS: [Fault; 5] =
    [Fault::Kill, Fault::Freeze, Fault::FreezeAll, Fault::Empty, Fault::EmptyBesideStale];

/// Injects faults into an ensemble for this duration, and returns a summary.
pub async fn run(duration: Duration) -> anyhow::Result<String> {
    let dir = fresh_directory("turns")?;
    let mut ensemble = Ensemble::start(&dir, 3).await?;
    let ledger = Arc::new(Ledger::default());
    let clients = Clients { writers: 4, setters: 4, holders: 16, session: SESSION };
    let load = Load::start(&ensemble.hosts(), clients, &ledger).await?;

    let started = Instant::now();

    // A seed could not repeat a run, because the timing of real processes differs. The output shows the turns.
    let mut rng = Rng::new(u64::from(std::process::id()));
    let (mut round, mut turns) = (Vec::new(), 0);
    while started.elapsed() < duration {
        if round.is_empty() {
            round = FAULTS.to_vec();
        }
        let fault = round.swap_remove(rng.below(round.len() as u64) as usize);

        let leader = ensemble.leader(RECOVERY_TIMEOUT).await?;
        let member = rng.below(ensemble.size() as u64) as usize;
        let is_for_all = fault == Fault::FreezeAll;
        let target = if is_for_all { "all members".into() } else { format!("member {}", member + 1) };
        println!(
            "{:5.1} s: {fault:?} {target}; member {} leads",
            started.elapsed().as_secs_f64(),
            leader + 1
        );

        inject(&mut ensemble, fault, member, leader, &mut rng).await?;
        ensemble.wait_until_in_sync(RECOVERY_TIMEOUT).await.with_context(|| format!("after {fault:?}"))?;
        load.wait_until_connected(RECOVERY_TIMEOUT).await?;
        turns += 1;
        sleep(Duration::from_millis(rng.below(BETWEEN_TURNS_MS))).await;
    }

    load.stop().await?;
    let writes = check_data(&ensemble, &ledger).await?;
    ensure!(turns >= FAULTS.len(), "only {turns} turns in {duration:?}");

    drop(ensemble);
    std::fs::remove_dir_all(&dir).with_context(|| format!("cannot remove {}", dir.display()))?;
    Ok(format!(
        "members killed, frozen and emptied in {turns} turns, {writes} writes on every member, no session lost"
    ))
}

async fn inject(
    ensemble: &mut Ensemble,
    fault: Fault,
    member: usize,
    leader: usize,
    rng: &mut Rng,
) -> anyhow::Result<()> {
    let down = Duration::from_millis(rng.below(DOWN_MS));
    match fault {
        Fault::Kill => {
            ensemble.kill(member).await?;
            sleep(down).await;
            ensemble.restart(member)
        }
        Fault::Freeze => {
            let longest = if member == leader { FROZEN_LEADER_MS } else { FROZEN_MS.1 };
            let frozen = FROZEN_MS.0 + rng.below(longest - FROZEN_MS.0);
            println!("         for {frozen} ms");
            ensemble.freeze(member)?;
            sleep(Duration::from_millis(frozen)).await;
            ensemble.thaw(member)
        }
        Fault::FreezeAll => {
            (0..ensemble.size()).try_for_each(|at| ensemble.freeze(at))?;
            sleep(ALL_FROZEN).await;
            (0..ensemble.size()).try_for_each(|at| ensemble.thaw(at))
        }
        Fault::Empty => {
            ensemble.stop(member).await?;
            ensemble.wipe_disk(member)?;
            sleep(down).await;
            ensemble.restart(member)
        }
        Fault::EmptyBesideStale => {
            let (stale, whole) = ((member + 1) % 3, (member + 2) % 3);
            ensemble.kill(stale).await?;
            // The writes of this time reach only the two other members.
            sleep(STALE).await;
            ensemble.stop(member).await?;
            ensemble.wipe_disk(member)?;
            ensemble.kill(whole).await?;
            ensemble.restart(stale)?;
            ensemble.restart(member)?;
            // These two must not elect a leader on their own.
            sleep(STALE).await;
            ensemble.restart(whole)
        }
    }
}
