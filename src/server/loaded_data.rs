//! Loads the data of a server from its directories.
//!
//! Invariants:
//! * damaged files are moved aside only where other members have the data.
//!
//! See also: the files (`storage`), the order of a start (`start`).

use std::sync::Arc;
use std::time::{Duration, Instant};

use tracing::info;

use super::exit::Failure;
use super::identity::StartMode;
use crate::config::{Config, EmptyDiskVote, ServerMode};
use crate::net::stats::ServerStats;
use quorate_base::{Millis, Recovered};
use quorate_core::tree::Tree;
use quorate_storage::{FileSystem, Layout, OnDamage, Options, Store};

/// The data that a start has loaded.
pub struct LoadedData {
    pub store: Store,
    pub recovered: Recovered<Tree>,
    pub empty_disk_vote: EmptyDiskVote,
    pub took: Duration,
}

/// Opens the data directories and recovers the data.
pub fn open(config: &Config, layout: Layout, start_mode: Option<StartMode>) -> Result<LoadedData, Failure> {
    let started = Instant::now();
    let storage = &config.storage;
    let options = Options {
        prealloc_bytes: storage.preallocate_bytes,
        force_sync: storage.force_sync,
        log_bytes_max: storage.log_bytes_max,
        trust_empty: storage.trust_empty,
        db_autocreate: storage.empty_disk_vote != EmptyDiskVote::Never
            || start_mode == Some(StartMode::Bootstrap),
        dir_autocreate: storage.create_directories,
        compression: storage.snapshot_compression,
        reserve_bytes: storage.reserve_bytes,
        damage: match &config.mode {
            // The other members have the data, so this one can synchronize after the damaged files are moved away.
            ServerMode::Ensemble(mode) if mode.members.voters().count() > 1 => OnDamage::SetAside,
            ServerMode::Ensemble(_) | ServerMode::Standalone => OnDamage::Refuse,
        },
    };

    // As in ZooKeeper, the file `initialize` lets an empty disk vote. Checked first, since opening the data removes it.
    let is_intended = layout.log_dir.join("initialize").exists();
    let empty_disk_vote = if is_intended { EmptyDiskVote::Always } else { storage.empty_disk_vote };

    let (store, mut recovered) = Store::open(Arc::new(FileSystem), layout, options, &Tree::contents())?;
    // An empty disk without the bootstrap token may replace one that had acknowledged txns.
    if start_mode == Some(StartMode::Join) {
        recovered.may_vote = false;
    }

    let (last, txns, took) = (recovered.last_zxid(), recovered.txns.len(), started.elapsed());
    info!(%last, txns, ?took, epochs = ?recovered.epochs, may_vote = recovered.may_vote, "data loaded");
    Ok(LoadedData { store, recovered, empty_disk_vote, took })
}

/// Creates the statistics, with the times of loading the data.
pub fn load_stats(LoadedData { store, recovered, took, .. }: &LoadedData) -> ServerStats {
    let stats = ServerStats::default();
    stats.load_time.observe(Millis::from(*took).0);
    stats.load_txns.observe(recovered.txns.len() as u64);
    stats.load_snapshot_time.observe(Millis::from(store.load_times().snapshot).0);
    stats.load_txns_time.observe(Millis::from(store.load_times().txns).0);
    stats
}
