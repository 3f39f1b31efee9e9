//! Loads the data of a server from its directories.
//!
//! Invariants:
//! * a server starts with a damaged disk only if its effective membership, or its source, has another copy.
//!
//! See also: the files (`storage`), the order of a start (`start`).

use std::sync::Arc;
use std::time::{Duration, Instant};

use tracing::{info, warn};

use crate::clock;
use crate::config::{Config, EmptyDiskVote, ServerMode};
use crate::exit::Failure;
use crate::report::stats::ServerStats;
use crate::startup::identity::{DiskIdentity, StartMode};
use quorate_base::{DiskCondition, Millis, Recovered};
use quorate_core::replica::{Replica, Settings};
use quorate_core::tree::Tree;
use quorate_storage::disk::limited::LimitedFileSystem;
use quorate_storage::{Layout, OnDamage, Options, Store};

/// The data that a start has loaded.
pub struct LoadedData {
    pub store: Store,
    pub recovered: Recovered<Tree>,
    pub empty_disk_vote: EmptyDiskVote,
    pub took: Duration,
}

/// Returns how the configuration wants files to be read and written.
pub fn options_of(config: &Config) -> Options {
    let storage = &config.storage;
    Options {
        prealloc_bytes: storage.preallocate_bytes,
        force_sync: storage.force_sync,
        log_bytes_max: storage.log_bytes_max,
        trust_empty: storage.trust_empty,
        db_autocreate: storage.empty_disk_vote != EmptyDiskVote::Never,
        dir_autocreate: storage.create_directories,
        compression: storage.snapshot_compression,
        reserve_bytes: storage.reserve_bytes,
        damage: OnDamage::Refuse,
        digest_gap: match &config.mode {
            ServerMode::Standalone => Options::default().digest_gap,
            ServerMode::Ensemble(mode) => Millis(config.tick.0 * u64::from(mode.sync_limit_ticks)),
        },
    }
}

/// Opens the data directories and recovers the data.
pub fn open(
    config: &Config,
    layout: Layout,
    start_mode: Option<StartMode>,
    damage: OnDamage,
) -> Result<LoadedData, Failure> {
    let (started, storage) = (Instant::now(), &config.storage);
    let mut options = Options { damage, ..options_of(config) };

    // The bootstrap token overrides `db.autocreate`, which is off for every disk with an identity.
    options.db_autocreate |= start_mode == Some(StartMode::Bootstrap);

    // As in ZooKeeper, the file `initialize` lets an empty disk vote. Checked first, since opening the data removes it.
    let is_intended = layout.log_dir.join("initialize").exists();
    let empty_disk_vote = if is_intended { EmptyDiskVote::Always } else { storage.empty_disk_vote };

    let disk = LimitedFileSystem::default()
        .with_limit(&layout.data_dir, storage.data_dir_bytes_max)
        .with_limit(&layout.log_dir, storage.log_dir_bytes_max);
    let (store, mut recovered) = Store::open(Arc::new(disk), layout, options, &Tree::contents())?;
    for dir in [&config.data_dir, &config.data_log_dir] {
        if let Err(error) = quorate_storage::close_to_others(dir) {
            warn!(%error, "other users may read this server's files; give them to the server's user with chown -R, and restart it");
        }
    }

    // An empty disk without the bootstrap token may replace one that had acknowledged txns.
    if start_mode == Some(StartMode::Join) && recovered.state.condition.is_complete() {
        recovered.state.condition = DiskCondition::Empty;
    }

    let (last, txns, took) = (recovered.last_zxid(), recovered.txn_count(), started.elapsed());
    let disk = recovered.state.condition;
    info!(%last, txns, ?took, epochs = ?recovered.epochs, may_vote = disk.is_complete(), %disk, "data loaded");
    Ok(LoadedData { store, recovered, empty_disk_vote, took })
}

/// Creates the statistics, with the times of loading the data.
pub fn load_stats(LoadedData { store, recovered, took, .. }: &LoadedData) -> ServerStats {
    let stats = ServerStats::default();
    stats.load_time.observe(Millis::from(*took).0);
    stats.load_txns.observe(recovered.txn_count() as u64);
    stats.load_snapshot_time.observe(Millis::from(store.load_times().snapshot).0);
    stats.load_txns_time.observe(Millis::from(store.load_times().txns).0);
    stats
}

/// Builds the replica that continues with the recovered data.
pub fn build_replica(
    settings: Settings,
    recovered: Recovered<Tree>,
    identity: Option<&DiskIdentity>,
    empty_disk_vote: EmptyDiskVote,
) -> Result<Replica, Failure> {
    let replica = Replica::new(clock::now(), settings, recovered, clock::seed(), &clock::secret());
    let mut replica = replica.map_err(|error| Failure::InvalidData(error.to_string()))?;

    // By default an empty disk waits for its peers' reports before it votes: they may have data that it has lost.
    match identity {
        Some(identity) => replica.defer_bootstrap_vote(Some(&identity.electorate)),
        None if empty_disk_vote == EmptyDiskVote::WithEmptyPeers => replica.defer_bootstrap_vote(None),
        None => {}
    }
    Ok(replica)
}
