//! Data files in the formats of Apache ZooKeeper 3.4 to 3.10, with blocking I/O over the `Disk` trait.
//!
//! In: ordered writes ([`Write`](quorate_base::Write)) and snapshots. Out: the number of the last durable write; at a
//! start, [`Recovered`](quorate_base::Recovered) or an error.
//!
//! Invariants:
//! * a write reported as durable survives a crash at any moment, with content, length and file name;
//! * the disk holds one history: a snapshot, and every txn after it, without a gap inside an epoch;
//! * after an error nothing more is written or reported.
//!
//! See also: decoding txns and snapshots (`tree`), requesting writes and snapshots (`zab`, `replica`).
//!
//! | File | Format | Written by |
//! | --- | --- | --- |
//! | `version-2/log.<zxid>` | `log_format` | `log` |
//! | `version-2/snapshot.<zxid>[.gz\|.snappy]` | `snapshot`, `compress`, `snappy` | `snapshot`, `rewrite`, `recover` |
//! | `version-2/acceptedEpoch`, `currentEpoch` | decimal text | `epochs` |
//! | `version-2/quorate-state`, `quorate-refusal` | `state_record` | `state_file`, `stopped`, `restore` |
//! | `version-2/quorate-undo.*` | the next `quorate-state` | `undo_restore` |
//! | `version-2/quorate-synced` | a zxid and its checksum | `synced_mark` |
//! | `version-2/quorate-committed` | the same | `committed_mark` |
//! | `version-2/quorate-cut`, `quorate-fixed` | empty | `offline` |
//! | `quorate-sessions`, `.old` in `dataDir` | lines of JSON | `datadir::session_log` |
//! | `quorate-ensemble` in `dataDir` | one line of text | `quorate setup install`, `quorate local` |
//! | `quorate-source` in `dataDir` | text | `source_record` |
//! | `<zoo.cfg>.dynamic.<version>`, `.next`, `.bak` | properties | `dynamic_config` |
//! | `quorate.dynamic.<version>`, `.next` in `dataDir` | properties | `dynamic_config` |
//! | `version-2/quorate-marker` | one line of text | `rewrite` |
//! | `version-2/quorate-log.<zxid>`, `quorate-unsynced.<zxid>` | a log being replaced; empty | `log_sync` |
//! | `version-2/quorate-standalone` | a zxid | `standalone_mark` |
//! | `version-2/quorate-archive.*` | replaced files that the new history continues | `archive` |
//! | `damaged-<n>/`, `version-2/replaced-<n>.*`, `superseded-<n>.*` | replaced files, unchanged | `set_aside` |
//! | `quorate.lock` | the path of the configuration, if the server has written it | `store` |

mod archive;
mod batch_writer;
pub mod disk;
mod error;
mod free_space;
mod layout;
mod log;
pub mod offline;
mod rewrite;
mod set_aside;
#[cfg(any(test, feature = "sim"))]
pub mod sim_disk;
mod snapshot;
mod space;
mod startup;
mod state;
mod store;
mod writer;

pub use batch_writer::DiskReport;
pub use disk::modes::{close_to_others, create_data_dir, file_options};
pub use disk::{Disk, FileSystem};
pub use error::Error;
pub use free_space::{FreeSpaceReport, VolumeSpace};
pub use layout::{ENSEMBLE_ID_FILE, EnsembleFiles, LOCK_FILE, Layout};
pub use offline::{inspect, past, restore, stopped, undo_restore};
#[cfg(any(test, feature = "sim"))]
pub use sim_disk::SimDisk;
pub use snapshot::copy;
pub use snapshot::{Snapshots, encode_snapshot};
pub use space::inventory::Volumes;
pub use space::{Housekeeping, Purged, Remedy, Removal, Retention, Sacrifice};
pub use startup::history::LoadTimes;
pub use state::dynamic_config::StoredMembership;
pub use state::source_record::source_record;
pub use store::{OnDamage, Options, Store, lock_dirs};
pub use writer::{DiskWriter, WriterBusy};

#[cfg(test)]
#[path = "../../tests/testkit/tier.rs"]
mod tier;
