//! One round of housekeeping: reads the free space, runs the plan if that may have work, and logs the result.

use tracing::{error, info, warn};

use crate::clock;
use quorate_base::{AutoPurge, Millis, full_disk_remedy};
use quorate_storage::{Error, Housekeeping, Purged, Remedy, Sacrifice, Snapshots, VolumeSpace, Volumes};

/// How often a lasting shortage is logged.
const LOG_INTERVAL: Millis = Millis(600_000);
/// Minimum time between two snapshots into the reserve.
const RESERVE_INTERVAL: Millis = Millis(2_000);

/// What a round has found, and what the next one must know.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RoundOutcome {
    /// `None` if the space is unknown.
    pub volumes: Option<Volumes>,
    /// Whether only a snapshot into the reserve lets writes resume.
    pub needs_reserve: bool,
    /// The files need not be looked at again while this much is usable. `None` below half of the volume.
    checked_down_to: Option<u64>,
    next_warning: Millis,
    next_remedy: Millis,
    next_failure: Millis,
    next_reserve: Millis,
}

pub(super) struct Round {
    pub snapshots: Snapshots,
    pub server: Housekeeping,
    pub has_new_snapshot: bool,
    /// That of the previous round, at first.
    pub outcome: RoundOutcome,
}

impl Round {
    pub(super) fn run(mut self) -> RoundOutcome {
        self.outcome.needs_reserve = false;
        if let Err(error) = self.check()
            && !matches!(error, Error::HistoryReplaced { .. })
            && self.server.is_purging
            && is_due(&mut self.outcome.next_failure, LOG_INTERVAL)
        {
            warn!(%error, "purge of old snapshots and logs failed");
        }
        RoundOutcome { volumes: self.snapshots.volumes().ok(), ..self.outcome }
    }

    fn check(&mut self) -> Result<(), Error> {
        if !self.may_have_work(self.snapshots.volumes()?) {
            return Ok(());
        }

        let purged = self.snapshots.keep_house(&self.server)?;
        self.log_removals(&purged);
        self.outcome.checked_down_to =
            purged.volumes.tightest().map(|volume| self.next_check(volume, &purged));

        match purged.remedy {
            Some(Remedy::SnapshotIntoReserve) => {
                self.outcome.needs_reserve = is_due(&mut self.outcome.next_reserve, RESERVE_INTERVAL);
            }
            Some(Remedy::MoreSpace(bytes))
                if !self.has_new_snapshot && is_due(&mut self.outcome.next_remedy, LOG_INTERVAL) =>
            {
                error!(
                    needed_mb = bytes.div_ceil(1 << 20),
                    "disk nearly full, and no purge can free enough; {}",
                    full_disk_remedy(AutoPurge::On)
                );
            }
            Some(Remedy::MoreSpace(_)) | None => {}
        }
        if !self.server.is_purging {
            self.warn_without_purge(&purged);
        }
        Ok(())
    }

    /// Most rounds read no directory, since there may be one after each MiB of txns.
    fn may_have_work(&self, volumes: Volumes) -> bool {
        let (server, tight) = (&self.server, volumes.tightest());
        let has_shrunk = tight
            .is_some_and(|it| self.outcome.checked_down_to.is_none_or(|bytes| it.usable_bytes() < bytes));
        let may_purge = server.is_purge_due || server.is_refusing || tight.is_some() && self.has_new_snapshot;
        has_shrunk
            || server.is_purging && may_purge
            || !self.snapshots.is_archive_fitting(volumes, server.state.tree_bytes)
    }

    /// Returns the usable space at which the files are looked at again.
    fn next_check(&self, volume: VolumeSpace, purged: &Purged) -> u64 {
        let usable_bytes = volume.usable_bytes();
        match purged.spare_bytes {
            _ if !self.server.is_purging => usable_bytes / 16 * 15,
            0 => usable_bytes.div_ceil(2),
            // Each byte that is written adds to the files and takes from the usable space, so it costs two spare ones.
            spare_bytes => usable_bytes - spare_bytes.min(usable_bytes) / 2,
        }
    }

    fn log_removals(&mut self, purged: &Purged) {
        for removal in &purged.removals {
            let files = removal.files.len();
            if removal.sacrifice == Sacrifice::Retained
                && is_due(&mut self.outcome.next_warning, LOG_INTERVAL)
            {
                warn!(
                    "the volume is too small for autopurge.snapRetainCount and quorate.historyTime; keeping less"
                );
            }
            match removal.sacrifice {
                Sacrifice::Archive => {
                    info!(files, "archived snapshots and logs purged, since space is short")
                }
                Sacrifice::Expired | Sacrifice::Retained => {
                    let reason = if self.server.is_purge_due { "" } else { " early, since space is short" };
                    info!(files, "old snapshots and logs purged{reason}");
                }
                // The storage warns of these.
                Sacrifice::Damaged | Sacrifice::AllButNewest => {}
            }
        }
    }

    /// Warns once the files take half of the space that others leave.
    fn warn_without_purge(&mut self, purged: &Purged) {
        let Some(volume) = purged.volumes.tightest() else { return };
        if purged.used_bytes > volume.free_bytes && is_due(&mut self.outcome.next_warning, LOG_INTERVAL) {
            warn!(
                used_mb = purged.used_bytes >> 20,
                free_mb = volume.free_bytes >> 20,
                "snapshots and logs are filling the volume, and none is ever deleted; set autopurge.purgeInterval=1"
            );
        }
    }
}

/// Returns whether the time `next` has come, and if so, moves it.
fn is_due(next: &mut Millis, interval: Millis) -> bool {
    let now = clock::mono();
    let is_due = now >= *next;
    if is_due {
        *next = now + interval;
    }
    is_due
}
