//! A single member that is killed at any moment under load, also while it starts.
//!
//! Invariants:
//! * the checked data was read from disk: the last kill comes after the last write.
//!
//! See also: writes that survive a loss of power, which needs a simulated disk (`tests/sim`).

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use quorate_base::rng::Rng;
use tokio::time::{Instant, sleep};

use crate::ensemble::Ensemble;
use crate::testkit::load::{Clients, Ledger, Load};
use crate::{RECOVERY_TIMEOUT, check_acknowledged, fresh_directory};

/// Duration of the kills.
const KILL_DURATION: Duration = Duration::from_secs(60);
/// Longest time between the start of the member, or the moment when it serves, and the next kill, in ms.
const BETWEEN_KILLS_MS: u64 = 1_000;
/// One in this number of kills does not wait until the member serves.
const STARTUP_KILL_ONE_IN: u64 = 4;
/// Fewer kills in this time mean that a start is slow, or that the test hardly tested anything.
const KILLS_MIN: usize = 30;
/// Session timeout: the longest that the server grants. On a busy machine, a client that meets several restarts in a
/// row may need it.
const SESSION: Duration = Duration::from_secs(40);
/// Settings with frequent snapshots, new log files and small preallocation, so that kills often interrupt these writes.
const SETTINGS: &str = "snapCount=1000\npreAllocSize=64\nautopurge.snapRetainCount=3\n";

/// Kills a single member over and over, and returns a summary.
pub async fn kill() -> anyhow::Result<String> {
    let dir = fresh_directory("alone")?;
    let mut server = Ensemble::start_with(&dir, 1, SETTINGS).await?;
    let ledger = Arc::new(Ledger::default());
    let clients = Clients { writers: 8, setters: 4, holders: 4, session: SESSION };
    let load = Load::start(&server.hosts(), clients, &ledger).await?;

    let end = Instant::now() + KILL_DURATION;
    let (mut rng, mut kills) = (Rng::new(2), 0);
    while Instant::now() < end {
        if rng.below(STARTUP_KILL_ONE_IN) != 0 {
            server.wait_until_serving(RECOVERY_TIMEOUT).await?;
        }
        sleep(Duration::from_millis(rng.below(BETWEEN_KILLS_MS))).await;
        server.kill(0).await?;
        server.restart(0)?;
        kills += 1;
    }

    server.wait_until_serving(RECOVERY_TIMEOUT).await?;
    load.stop().await?;
    // One more kill after the last write, so that the checked data comes from the disk.
    server.kill(0).await?;
    server.restart(0)?;
    server.wait_until_serving(RECOVERY_TIMEOUT).await?;

    let (acknowledged, lost) = (ledger.acknowledged(), ledger.lost());
    ensure!(lost.is_empty(), "{} sessions or sets lost:\n{}", lost.len(), lost.join("\n"));
    check_acknowledged(&server, 0, &acknowledged).await?;
    ensure!(!acknowledged.is_empty() && ledger.sets() > 0, "nothing was written");
    ensure!(kills >= KILLS_MIN, "only {kills} kills in {KILL_DURATION:?}");

    drop(server);
    std::fs::remove_dir_all(&dir).with_context(|| format!("cannot remove {}", dir.display()))?;
    Ok(format!(
        "one member killed {kills} times, {} creates and {} sets acknowledged and there, {} writes of unknown fate",
        acknowledged.len(),
        ledger.sets(),
        ledger.unknown()
    ))
}
