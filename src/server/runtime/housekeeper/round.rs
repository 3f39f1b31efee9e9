//! One round of housekeeping: reads the free space, and purges or warns if that is due.

use tracing::{error, info, warn};

use super::{PurgePolicy, ROUND_BYTES, fits_easily, is_log_long};
use crate::clock;
use quorate_base::Millis;
use quorate_core::replica::LogState;
use quorate_storage::{Error, FileUsage, Purged, Retention, Snapshots, VolumeSpace};

/// How often a lasting shortage is logged.
const LOG_INTERVAL: Millis = Millis(600_000);
/// Minimum time between two snapshots into the reserve.
const RESERVE_INTERVAL: Millis = Millis(2_000);

/// What a round has found, and what the next one must know.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RoundOutcome {
    /// The space for snapshots and for the log; `None` if it is unknown.
    pub volumes: Option<[VolumeSpace; 2]>,
    /// Whether a snapshot must begin now, while it still fits.
    pub needs_snapshot: bool,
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
    pub policy: PurgePolicy,
    pub state: LogState,
    /// Whether writes are refused for want of space.
    pub is_refusing: bool,
    /// Whether the interval of the purge is over.
    pub is_purge_due: bool,
    pub has_new_snapshot: bool,
    /// That of the previous round, at first.
    pub outcome: RoundOutcome,
}

impl Round {
    pub(super) fn run(mut self) -> RoundOutcome {
        (self.outcome.needs_snapshot, self.outcome.needs_reserve) = (false, false);
        if let Err(error) = self.check()
            && !matches!(error, Error::HistoryReplaced { .. })
            && self.policy.interval.is_some()
            && is_due(&mut self.outcome.next_failure, LOG_INTERVAL)
        {
            warn!(%error, "purge of old snapshots and logs failed");
        }
        RoundOutcome { volumes: self.snapshots.volumes().ok(), ..self.outcome }
    }

    fn check(&mut self) -> Result<(), Error> {
        // The archive makes way even with purging off: a server must not run out of space because of it.
        let files = self.snapshots.fit_archive(self.state.tree_bytes)?.len();
        if files > 0 {
            info!(files, "archived snapshots and logs purged, since space is short");
        }

        let tight = self.tightest()?;
        let has_shrunk = tight
            .is_some_and(|it| self.outcome.checked_down_to.is_none_or(|bytes| it.usable_bytes() < bytes));
        if self.policy.interval.is_none() {
            return tight.filter(|_| has_shrunk).map_or(Ok(()), |volume| self.warn_without_purge(volume));
        }

        if self.is_purge_due || has_shrunk || tight.is_some() && self.has_new_snapshot {
            if self.is_purge_due || self.is_refusing || self.spare_bytes()? == 0 {
                self.purge()?;
            }

            // Each byte that is written adds to the files and takes from the usable space, so it costs two spare ones.
            let spare_bytes = self.spare_bytes()?;
            self.outcome.checked_down_to = self.tightest()?.map(|volume| match spare_bytes {
                0 => volume.usable_bytes().div_ceil(2),
                _ => volume.usable_bytes() - spare_bytes.min(volume.usable_bytes()) / 2,
            });
        }

        // The files of a disk that is not complete may be all that a recovery has.
        if !self.state.is_disk_whole || self.state.is_snapshot_running {
            return Ok(());
        }
        if self.is_refusing { self.end_refusal() } else { self.make_room_for_snapshot() }
    }

    /// The volume with the least usable space, of those that are over half full.
    fn tightest(&self) -> Result<Option<VolumeSpace>, Error> {
        let tight = self.snapshots.volumes()?.into_iter().filter(|volume| volume.is_over_half_full());
        Ok(tight.min_by_key(|volume| volume.usable_bytes()))
    }

    fn spare_bytes(&self) -> Result<u64, Error> {
        Ok(spare_bytes(self.snapshots.volumes()?, self.snapshots.usage()?))
    }

    fn missing_bytes(&self) -> Result<u64, Error> {
        let [snapshots, log] = self.snapshots.volumes()?;
        Ok(snapshots.missing_bytes().max(log.missing_bytes()))
    }

    /// Warns once the files take half of the space that others leave.
    fn warn_without_purge(&mut self, volume: VolumeSpace) -> Result<(), Error> {
        self.outcome.checked_down_to = Some(volume.usable_bytes() / 16 * 15);
        let usage = self.snapshots.usage()?;
        let used_bytes = usage.snapshot_bytes + usage.log_bytes;
        if used_bytes > volume.free_bytes && is_due(&mut self.outcome.next_warning, LOG_INTERVAL) {
            warn!(
                used_mb = used_bytes >> 20,
                free_mb = volume.free_bytes >> 20,
                "snapshots and logs are filling the volume, and none is ever deleted; set autopurge.purgeInterval=1"
            );
        }
        Ok(())
    }

    fn purge(&mut self) -> Result<(), Error> {
        let (keep, history) = (self.policy.snapshots_kept as usize, self.policy.history);
        let history = history.time.map(|time| Retention {
            since_ms: clock::now().wall_ms.saturating_sub_unsigned(time.0),
            bytes_max: history.bytes_max,
        });

        // A learner or a backup can begin again, which is better than refusing writes.
        let is_last_chance = self
            .tightest()?
            .is_some_and(|it| it.usable_bytes() < 2 * self.state.tree_bytes + it.reserve_bytes);
        let needed_after = self.state.needed_after.filter(|_| !is_last_chance);
        let is_early = !self.is_purge_due;
        let purged = match self.state.is_disk_whole {
            true if is_early && !self.is_refusing => {
                let target_bytes = early_target_bytes(self.snapshots.volumes()?, self.snapshots.usage()?);
                self.snapshots.purge_down_to(target_bytes, keep, history, needed_after)?
            }
            true => self.snapshots.purge_to_fit(keep, history, needed_after)?,
            false => {
                let files = self.snapshots.purge_retaining(keep, history.filter(|_| !self.is_refusing))?;
                Purged { files, is_reduced: false }
            }
        };

        if purged.is_reduced && is_due(&mut self.outcome.next_warning, LOG_INTERVAL) {
            warn!(
                "the volume is too small for autopurge.snapRetainCount and quorate.historyTime; keeping less"
            );
        }
        if !purged.files.is_empty() {
            let reason = if is_early { " early, since space is short" } else { "" };
            info!(files = purged.files.len(), "old snapshots and logs purged{reason}");
        }
        Ok(())
    }

    /// Gives the space of the older files to a snapshot that is due. Without that snapshot, the log would grow until
    /// writes are refused, and the same files would go then.
    fn make_room_for_snapshot(&mut self) -> Result<(), Error> {
        let ([volume, log], tree_bytes) = (self.snapshots.volumes()?, self.state.tree_bytes);
        if !is_log_long(&self.state, log) || fits_easily(tree_bytes, volume) {
            return Ok(());
        }

        self.purge()?;
        let (usage, old_log_bytes) = (self.snapshots.usage()?, self.snapshots.old_log_bytes()?);
        if fits_only_without_older(tree_bytes, self.snapshots.volumes()?, usage, old_log_bytes) {
            self.purge_all_but_newest()?;
        }
        self.outcome.needs_snapshot = tree_bytes < self.snapshots.volumes()?[0].usable_bytes();
        Ok(())
    }

    fn purge_all_but_newest(&self) -> Result<(), Error> {
        let files = self.snapshots.purge_all_but_newest()?.len();
        if files > 0 {
            warn!(files, "disk nearly full: purged all but the newest snapshot and the log after it");
        }
        Ok(())
    }

    /// Reduces the files to one snapshot if that can let writes resume, and names the remedy if not.
    fn end_refusal(&mut self) -> Result<(), Error> {
        let (usage, tree_bytes) = (self.snapshots.usage()?, self.state.tree_bytes);
        if self.missing_bytes()? > 0
            && would_resume(self.snapshots.volumes()?, usage, usage.newest.1.min(tree_bytes))
        {
            self.purge_all_but_newest()?;
        }

        // Only a snapshot at the end of the log lets that go, and there may be space for just one.
        let missing_bytes = self.missing_bytes()?;
        if missing_bytes == 0 || !self.state.is_log_applied {
            return Ok(());
        }

        let (usage, volumes) = (self.snapshots.usage()?, self.snapshots.volumes()?);
        let is_possible = usage.newest.0 < self.state.applied && tree_bytes <= volumes[0].lendable_bytes();
        if is_possible && would_resume(volumes, usage, tree_bytes) {
            self.outcome.needs_reserve = is_due(&mut self.outcome.next_reserve, RESERVE_INTERVAL);
        } else if !self.has_new_snapshot && is_due(&mut self.outcome.next_remedy, LOG_INTERVAL) {
            error!(
                needed_mb = (missing_bytes + tree_bytes).div_ceil(1 << 20),
                "disk nearly full, and no purge can free enough; enlarge the volume, or move other files off it"
            );
        }
        Ok(())
    }
}

/// Returns by how much the usable space exceeds the server's own files, on volumes that are over half full. Until that
/// is 0, no purge is early, however much other files take.
fn spare_bytes(volumes: [VolumeSpace; 2], usage: FileUsage) -> u64 {
    let own_bytes = own_bytes(volumes, usage);
    let tight = volumes.into_iter().zip(own_bytes).filter(|(volume, _)| volume.is_over_half_full());
    tight.map(|(volume, own)| volume.usable_bytes().saturating_sub(own)).min().unwrap_or(u64::MAX)
}

/// Returns the sizes to which an early purge reduces the snapshots and the logs. It is due when they take half of the
/// space that they can use, and leaves three eighths, so that most of the past stays.
fn early_target_bytes(volumes: [VolumeSpace; 2], usage: FileUsage) -> [u64; 2] {
    let (own, sizes) = (own_bytes(volumes, usage), [usage.snapshot_bytes, usage.log_bytes]);
    [0, 1].map(|at| {
        let target = own[at].saturating_add(volumes[at].usable_bytes()) / 8 * 3;
        (u128::from(target) * u128::from(sizes[at]) / u128::from(own[at].max(1))) as u64
    })
}

/// Returns the size of the server's own files on each volume.
fn own_bytes(volumes: [VolumeSpace; 2], usage: FileUsage) -> [u64; 2] {
    match is_one_volume(volumes) {
        true => [usage.snapshot_bytes + usage.log_bytes; 2],
        false => [usage.snapshot_bytes, usage.log_bytes],
    }
}

fn is_one_volume([snapshots, log]: [VolumeSpace; 2]) -> bool {
    // Quotas and bind mounts make device numbers useless for this.
    snapshots.total_bytes == log.total_bytes && snapshots.free_bytes.abs_diff(log.free_bytes) < ROUND_BYTES
}

/// Returns whether the next snapshot lacks room, and would have it without the files before the newest one.
fn fits_only_without_older(
    tree_bytes: u64,
    volumes @ [volume, _]: [VolumeSpace; 2],
    usage: FileUsage,
    old_log_bytes: u64,
) -> bool {
    // A compressed snapshot can be far smaller than the tree.
    if fits_easily(usage.newest.1.min(tree_bytes), volume) {
        return false;
    }

    let room_bytes = volume.usable_bytes() + usage.snapshot_bytes.saturating_sub(usage.newest.1);
    match is_one_volume(volumes) {
        true => tree_bytes < room_bytes + old_log_bytes,
        // The txns that are logged meanwhile need no room beside the snapshot.
        false => (volume.usable_bytes()..room_bytes).contains(&tree_bytes),
    }
}

/// Returns whether writes would resume if only one snapshot of `kept_bytes` were left.
fn would_resume([snapshots, log]: [VolumeSpace; 2], usage: FileUsage, kept_bytes: u64) -> bool {
    if is_one_volume([snapshots, log]) {
        return usage.snapshot_bytes + usage.log_bytes >= kept_bytes + log.missing_bytes();
    }
    usage.snapshot_bytes.saturating_sub(kept_bytes) >= snapshots.missing_bytes()
        && usage.log_bytes >= log.missing_bytes()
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

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::Zxid;

    fn volume(free_mib: u64) -> VolumeSpace {
        VolumeSpace { free_bytes: free_mib << 20, total_bytes: 1 << 30, reserve_bytes: 64 << 20 }
    }

    #[test]
    fn older_files_make_way_only_if_the_snapshot_needs_and_gets_their_space() {
        let usage =
            FileUsage { snapshot_bytes: 130 << 20, log_bytes: 90 << 20, newest: (Zxid(1), 100 << 20) };
        let reserve_mib = 1024 - (volume(1024).usable_bytes() >> 20);
        for (case, usable_mib, expected) in [
            ("ample room", [140, 140], false),
            ("no room for txns", [110, 110], true),
            ("txns go elsewhere", [110, 800], false),
            ("the old snapshot is enough", [80, 800], true),
            ("old logs are needed too", [30, 30], true),
            ("old logs are elsewhere", [30, 800], false),
            ("nothing is enough", [10, 10], false),
        ] {
            let volumes = usable_mib.map(|mib| volume(reserve_mib + mib));
            assert_eq!(fits_only_without_older(100 << 20, volumes, usage, 50 << 20), expected, "{case}");
        }
    }

    #[test]
    fn last_resort_counts_only_what_it_frees_on_the_short_volume() {
        let usage = FileUsage { snapshot_bytes: 40 << 20, log_bytes: 10 << 20, newest: (Zxid(1), 20 << 20) };
        let outcomes = [[50, 50], [40, 40], [900, 70], [900, 60], [60, 900]]
            .map(|free| would_resume(free.map(volume), usage, 20 << 20));
        assert_eq!(outcomes, [true, false, true, false, true]);
    }
}
