//! The one way in which a server writes a snapshot: if it does not fit, a plan makes room.
//!
//! Invariants:
//! * files are given up for the measured size of a snapshot, never for a guess.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use tracing::{info, warn};

use super::executor::Requester;
use super::inventory::Volumes;
use super::plan::{Goal, Room};
use super::{MARGIN_BYTES, Purged};
use crate::error::Error;
use crate::free_space::ReserveWriter;
use crate::snapshot::{SnapshotMeta, Snapshots, SyncedWriter, encode, write_sections};
use quorate_base::{OldFiles, PurgeScope};

/// A snapshot that replaces the history is synced each time this many bytes were written. No log is written meanwhile, so
/// this only limits dirty pages and the time without visible progress.
const REPLACEMENT_SYNC_EVERY_BYTES: u64 = 16 << 20;

/// Writes sessions, ACL table, nodes and end marker, the same at each call.
pub(crate) type Body<'a> = &'a dyn Fn(&mut dyn io::Write) -> io::Result<()>;

/// Why a snapshot is written, which decides how much space it may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// To shorten the log, which continues meanwhile.
    Periodic,
    /// To keep the data of a server that stops.
    Final,
    /// To replace the history, whose files end like this.
    Replacement(OldFiles),
}

/// Counts the bytes of a file that is not written.
struct ByteCount(u64);

impl Snapshots {
    /// Writes a complete snapshot file, whose content is durable but not its name. A failure leaves no file.
    ///
    /// `known_bytes` is its size, if an earlier attempt has failed with [`Error::NoRoom`].
    pub(crate) fn write_with_room(
        &self,
        path: &Path,
        (meta, body): (SnapshotMeta, Body<'_>),
        purpose: Purpose,
        mut known_bytes: Option<u64>,
    ) -> Result<(), Error> {
        let volumes = self.volumes()?;
        let left_bytes = match purpose {
            Purpose::Periodic if !self.take_lent_reserve() => volumes.snapshots.reserve_bytes,
            Purpose::Periodic | Purpose::Final => volumes.snapshots.unlent_bytes(),
            Purpose::Replacement(_) => volumes.snapshots.unlent_bytes().min(MARGIN_BYTES),
        };
        let measure =
            || encode(ByteCount(0), meta, body).map(|count| count.0).map_err(Error::io("write", path));

        // Beside a running log, a snapshot that fails has first taken the space of the txns. So it asks in advance.
        let tree_bytes = self.space().server.state.tree_bytes;
        if purpose == Purpose::Periodic
            && left_bytes + with_txns(tree_bytes, volumes) > volumes.snapshots.free_bytes
        {
            known_bytes = Some(measure()?);
        }

        loop {
            if let Some(bytes) = known_bytes {
                self.make_room(bytes, left_bytes, purpose)?;
            }
            let written = self.write_leaving(path, (meta, body), purpose, left_bytes);
            if written.is_err() {
                // A leftover only takes space; the next start removes it too.
                let _ = self.disk.remove(path);
            }

            match (written, known_bytes) {
                (Err(error), None) if error.is_full() => known_bytes = Some(measure()?),
                // Others have taken the space meanwhile, or a quota hides that it is missing.
                (Err(error), Some(bytes)) if error.is_full() => return Err(self.no_room(bytes, MARGIN_BYTES)),
                (written, _) => return written.inspect(|()| self.space().unwritten_bytes = 0),
            }
        }
    }

    /// Removes files for a snapshot of this size, after which `left_bytes` must be free. Fails if that is hopeless.
    fn make_room(&self, bytes: u64, left_bytes: u64, purpose: Purpose) -> Result<(), Error> {
        let (server, volumes) = (self.space().server, self.volumes()?);
        let (scope, requester) = match purpose {
            Purpose::Periodic | Purpose::Final => (server.scope(), Requester::Other),
            Purpose::Replacement(OldFiles::Deleted | OldFiles::Archived { .. }) if server.is_purging => {
                (PurgeScope::Redundant, Requester::Replacement)
            }
            Purpose::Replacement(_) => (PurgeScope::Archive, Requester::Replacement),
        };
        let needed_bytes = left_bytes + bytes;
        let wanted_bytes =
            left_bytes + if purpose == Purpose::Periodic { with_txns(bytes, volumes) } else { bytes };

        let free_bytes =
            match self.execute(&Goal::Room(Room { needed_bytes, wanted_bytes, scope }), requester) {
                Ok(Purged { removals, volumes, .. }) => {
                    let files: usize = removals.iter().map(|removal| removal.files.len()).sum();
                    if files > 0 {
                        info!(files, "old snapshots and logs purged, to make room for a snapshot");
                    }
                    volumes.snapshots.free_bytes
                }
                // The snapshot may fit all the same.
                Err(error) => {
                    if !matches!(error, Error::HistoryReplaced { .. }) {
                        warn!(%error, "cannot make room for a snapshot");
                    }
                    self.volumes()?.snapshots.free_bytes
                }
            };
        match purpose {
            _ if free_bytes >= needed_bytes => Ok(()),
            Purpose::Periodic | Purpose::Final => Err(self.no_room(bytes, needed_bytes - free_bytes)),
            // A member on which the snapshot only just fits would fill its volume with the next txns. It also needs room
            // for another snapshot, and for its reserve, which grows with a small volume.
            Purpose::Replacement(_) => {
                let missing_bytes =
                    2 * bytes + 2 * volumes.snapshots.reserve_bytes + MARGIN_BYTES - free_bytes;
                Err(self.no_room(bytes, missing_bytes / 3 * 4))
            }
        }
    }

    /// Returns whether a snapshot is worth an attempt: the last one has found room, or this one would without a purge.
    pub fn may_fit(&self, tree_bytes: u64, volumes: Volumes) -> bool {
        self.space().unwritten_bytes.min(tree_bytes) <= volumes.snapshots.usable_bytes()
    }

    fn no_room(&self, snapshot_bytes: u64, missing_bytes: u64) -> Error {
        self.space().unwritten_bytes = snapshot_bytes;
        Error::NoRoom { dir: self.dir.clone(), snapshot_bytes, missing_bytes }
    }

    /// Writes the file, and fails once less than `left_bytes` are free.
    fn write_leaving(
        &self,
        path: &Path,
        (meta, body): (SnapshotMeta, Body<'_>),
        purpose: Purpose,
        left_bytes: u64,
    ) -> Result<(), Error> {
        let mut file = SyncedWriter::create(&*self.disk, path).map_err(Error::io("create", path))?;
        if let Purpose::Replacement(_) = purpose {
            (file.sync_every_bytes, file.written_bytes) =
                (REPLACEMENT_SYNC_EVERY_BYTES, self.replacement_bytes());
        }
        write_sections(file, path, meta, |out| {
            body(&mut ReserveWriter::new(out, &*self.disk, &self.dir, left_bytes))
        })
    }

    /// Returns a counter of the bytes written for snapshots that replace the history. Each of those is a single write
    /// of the store, however long it takes.
    pub fn replacement_bytes(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.shared.replacement_bytes)
    }
}

/// Returns the space for a snapshot, and for the txns that are logged beside it meanwhile: a quarter of the sum.
pub(super) fn with_txns(snapshot_bytes: u64, volumes: Volumes) -> u64 {
    snapshot_bytes + if volumes.is_shared { snapshot_bytes / 3 } else { 0 }
}

impl io::Write for ByteCount {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
