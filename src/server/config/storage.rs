//! Settings of data files: txn log, snapshots and purge.
//!
//! Invariants:
//! * a setting that may lose acknowledged writes causes a warning.
//!
//! See also: directories (`validate`), files themselves (`storage`).

use super::settings::{EmptyDiskVote, HistorySettings, IdentityFiles, StorageSettings};
use super::validate::{ConfigValidator, DAY};
use quorate_base::settings::{Key, keys};
use quorate_base::{Compression, Millis};

const HOUR: Millis = Millis(3_600_000);

impl ConfigValidator<'_> {
    pub(super) fn storage(
        &mut self,
        identity: Option<&IdentityFiles>,
        frame_bytes_max: u32,
    ) -> StorageSettings {
        let preallocate_kib = self.count(keys::PRE_ALLOC_SIZE, 4_194_304);
        let kept = self.count(keys::AUTOPURGE_SNAP_RETAIN_COUNT, u32::MAX);
        if let Some(setting) = self.raw.setting(keys::AUTOPURGE_SNAP_RETAIN_COUNT).filter(|_| kept < 3) {
            self.warn(setting, "expected at least 3; using 3");
        }

        let force_sync = !self.is_word(keys::FORCE_SYNC, "no");

        // A guest has only a copy: writes are acknowledged once they are on the disks of the ensemble.
        let is_guest = self.raw.value(keys::GUEST_OF).is_some();
        if let Some(setting) = self.raw.setting(keys::FORCE_SYNC).filter(|_| !force_sync && !is_guest) {
            self.warn(setting, "a crash of the machine loses acknowledged writes");
        }

        // Only purges can keep a directory within its limit.
        let data_dir_bytes_max = self.dir_limit(keys::DATA_DIR_LIMIT_IN_KB);
        let purge_interval = self.hours(keys::AUTOPURGE_PURGE_INTERVAL).or(data_dir_bytes_max.map(|_| HOUR));

        StorageSettings {
            create_directories: self.is_on(keys::DATADIR_AUTOCREATE),
            empty_disk_vote: match (identity, self.flag(keys::DB_AUTOCREATE)) {
                (Some(_), _) | (None, Some(false)) => EmptyDiskVote::Never,
                (None, None) => EmptyDiskVote::WithEmptyPeers,
                (None, Some(true)) => EmptyDiskVote::Always,
            },
            trust_empty: self.is_on(keys::SNAPSHOT_TRUST_EMPTY),
            snapshot_compression: self.compression(),
            txn_bytes_max: self.txn_bytes_max(frame_bytes_max),
            snapshot_every_txns: self.count(keys::SNAP_COUNT, u32::MAX).max(2),
            snapshot_every_bytes: self.kib(keys::SNAP_SIZE_LIMIT_IN_KB),
            preallocate_bytes: u64::from(preallocate_kib) * 1024,
            log_bytes_max: self.kib(keys::TXN_LOG_SIZE_LIMIT_IN_KB),
            reserve_bytes: self.number(keys::DISK_RESERVE_IN_KB, 0..=u64::MAX / 1024) * 1024,
            data_dir_bytes_max,
            log_dir_bytes_max: self.dir_limit(keys::DATA_LOG_DIR_LIMIT_IN_KB),
            force_sync,
            sync_warning: Millis(u64::from(self.count(keys::FSYNC_WARNING_THRESHOLD_MS, DAY))),
            purge_interval: purge_interval.filter(|_| !is_guest),
            snapshots_kept: kept.max(3),
            history: self.history(),
        }
    }

    fn history(&mut self) -> HistorySettings {
        let time = self.hours(keys::HISTORY_TIME);
        let bytes_max = self.number(keys::HISTORY_SIZE_IN_MB, 0..=u64::MAX >> 20) << 20;
        HistorySettings { time, is_custom: time != Some(Millis(DAY.into())), bytes_max }
    }

    fn dir_limit(&mut self, key: &Key) -> Option<u64> {
        Some(self.number(key, 0..=u64::MAX / 1024) * 1024).filter(|bytes| *bytes > 0)
    }

    fn txn_bytes_max(&mut self, frame: u32) -> u32 {
        let range = 1..=i32::MAX.unsigned_abs();
        let extra = self.number_or(keys::JUTE_MAXBUFFER_EXTRASIZE, frame, range.clone()).max(1_024);
        frame.saturating_add(extra).clamp(2 * keys::JUTE_MAXBUFFER.default_value::<u32>(), *range.end())
    }

    fn compression(&mut self) -> Compression {
        let Some(setting) = self.raw.setting(keys::SNAPSHOT_COMPRESSION_METHOD) else {
            return Compression::None;
        };
        match setting.value.to_ascii_lowercase().as_str() {
            "" => Compression::None,
            "gz" => Compression::Gzip,
            "snappy" => Compression::Snappy,
            _ => {
                self.warn_unless_strict(setting, "gz, snappy or nothing", "snapshots are not compressed");
                Compression::None
            }
        }
    }

    /// Reads a size in KiB, and returns it in bytes, or `None` for 0 and less.
    fn kib(&mut self, key: &Key) -> Option<u64> {
        let max = i64::MAX / 1024;
        let range = i64::MIN.into()..=max.into();
        let kib = self.integer(key, &range, &format!("a number up to {max}"));
        u64::try_from(kib).ok().filter(|kib| *kib > 0).map(|kib| kib * 1024)
    }

    /// Parses a time: whole hours, or a number with the unit `ms`, `s`, `m`, `h` or `d`.
    fn hours(&mut self, key: &Key) -> Option<Millis> {
        let setting = self.setting_or_default(key);
        let value = setting.value.as_str();
        let digits = value.trim_end_matches(|c: char| c.is_ascii_alphabetic());
        let unit = match &value[digits.len()..] {
            "ms" => Some(1),
            "s" => Some(1000),
            "m" => Some(60_000),
            "" | "h" => Some(HOUR.0),
            "d" => Some(86_400_000),
            _ => None,
        };

        // The upper limit keeps the product within 64 bits.
        let number = digits.trim().parse::<i64>().ok().filter(|number| *number <= 1_000_000_000);
        match (number, unit) {
            (Some(..=0), Some(_)) => None,
            (Some(number), Some(unit)) => Some(Millis(number.unsigned_abs() * unit)),
            _ => {
                self.problems.push(setting.problem("hours, or a number with ms, s, m, h or d"));
                None
            }
        }
    }
}
