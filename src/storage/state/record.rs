//! The format of `quorate-state`, and of `quorate-refusal`, which keeps its condition if the record is stale or damaged.
//!
//! Invariants:
//! * `quorate-refusal` exists whenever the stored condition is not complete;
//! * both files are removed together with the history when `version-2` is emptied.
//!
//! See also: when the record is written (`state::file`), what it proves (`proof`).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::disk::{Disk, exists, read_file, remove_file, replace_file};
use crate::error::Error;
use quorate_base::{
    Ancestors, DiskCondition, DiskState, DroppedZxids, EnsembleConfig, Epoch, Epochs, Lineage, LineageId,
    OldFiles, ServerId, Zxid,
};

pub(crate) const STATE: &str = "quorate-state";
pub(crate) const REFUSAL: &str = "quorate-refusal";
/// Maximum number of links in a record. Older ones concern log files that snapshots have long made unnecessary.
const LINKS_MAX: usize = 100;

/// The state of a disk, and what a start must find on it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StateRecord {
    pub state: DiskState,
    pub epochs: Epochs,
    /// The membership in `dataDir`; `None` if none is stored there.
    pub membership: Option<MembershipSeal>,
    /// `None` if no server that records them has served this history.
    pub peers: Option<PeerVoters>,
    /// A txn that the history reaches; -1 without any history.
    pub end: Zxid,
    /// Whether the log is synced, without which a crash may lose the txns up to `end`.
    pub is_synced: bool,
    /// While the history is truncated or replaced: the highest zxid in the names of the old and the new files.
    pub rewriting: Option<Zxid>,
    /// What a start does with the old files if it completes a replacement. It never deletes them.
    pub old_files: OldFiles,
    /// The zxid in the name of the log file that is being written.
    pub open_log: Option<Zxid>,
    /// The log files that begin an epoch, oldest first.
    pub links: Vec<LogLink>,
}

/// The version and the checksum of a stored membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MembershipSeal {
    pub version: u64,
    /// `None` if the file was damaged before it could be recorded.
    pub checksum: Option<u32>,
}

/// The other voters with which a server has last served its history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PeerVoters {
    /// The version of that membership.
    pub version: Zxid,
    /// Empty if the server was standalone, or a quorum by itself.
    pub ids: BTreeSet<ServerId>,
}

impl PeerVoters {
    pub(crate) fn new(members: &EnsembleConfig, me: ServerId) -> PeerVoters {
        let mut ids = BTreeSet::new();
        if !members.is_quorum(&BTreeSet::from([me])) {
            ids.extend(members.voters().map(|voter| voter.id).filter(|id| *id != me));
        }
        PeerVoters { version: members.version, ids }
    }
}

/// The first txn of a log file, and the txn before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogLink {
    pub first: Zxid,
    pub before: Zxid,
}

impl StateRecord {
    /// Creates the record of a history that reaches `end`, without anything about its log files.
    pub(crate) fn new(state: DiskState, epochs: Epochs, end: Zxid) -> StateRecord {
        let (membership, rewriting, open_log, links) = (None, None, None, Vec::new());
        StateRecord {
            state,
            epochs,
            membership,
            peers: None,
            end,
            is_synced: true,
            rewriting,
            old_files: OldFiles::Superseded,
            open_log,
            links,
        }
    }

    /// Adds a link, unless the zxids alone would show a gap before its file.
    pub(crate) fn link(&mut self, link: LogLink) {
        // A zxid with the counter 0 is no txn, so the same history may end earlier if it is replayed from an older
        // snapshot.
        if link.first.epoch() != link.before.epoch() && link.before.counter() != 0 {
            self.links.retain(|known| known.first != link.first);
            self.links.insert(self.links.partition_point(|known| known.first < link.first), link);
            self.links.drain(..self.links.len().saturating_sub(LINKS_MAX));
        }
    }

    /// Reads the record; `None` if there is none.
    pub(crate) fn load(disk: &dyn Disk, dir: &Path) -> Result<Option<StateRecord>, Error> {
        StateRecord::load_file(disk, &state_path(dir))
    }

    /// Like [`StateRecord::load`], for a record under another name.
    pub(crate) fn load_file(disk: &dyn Disk, path: &Path) -> Result<Option<StateRecord>, Error> {
        let Some(bytes) = read_file(disk, path)? else { return Ok(None) };
        let record = std::str::from_utf8(&bytes).ok().and_then(StateRecord::parse);
        record.map(Some).ok_or_else(|| Error::damaged(path, 0, "its checksum or its content is invalid"))
    }

    /// Replaces the record durably. The refusal is created before it and removed after it, so that a crash in between
    /// leaves a disk that is not complete.
    pub(crate) fn store(&self, disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
        let condition = self.state.condition;
        if !condition.is_complete() {
            store_refusal(disk, dir, condition)?;
        }

        let path = state_path(dir);
        replace_file(disk, &path, self.text().as_bytes()).map_err(Error::io("replace", &path))?;

        let refusal = refusal_path(dir);
        if condition.is_complete() && exists(disk, &refusal).unwrap_or(true) {
            remove_file(disk, &refusal)?;
        }
        Ok(())
    }

    pub(crate) fn text(&self) -> String {
        let mut lines = vec![format!("condition {}", self.state.condition)];
        lines.extend(self.state.lineage.map(|lineage| format!("history {lineage}")));
        if !self.state.ancestors.is_empty() {
            lines.push(format!("ancestors {}", self.state.ancestors));
        }
        if !self.state.dropped.is_empty() {
            lines.push(format!("dropped {}", self.state.dropped));
        }
        lines.extend(self.state.quorate_after.map(|zxid| format!("quorate-after {:x}", zxid.0)));
        lines.extend(self.state.standalone_after.map(|zxid| format!("standalone-after {:x}", zxid.0)));
        lines.push(format!("epochs {} {}", self.epochs.accepted, self.epochs.current));
        lines.extend(self.membership.map(|MembershipSeal { version, checksum }| match checksum {
            Some(checksum) => format!("membership {version:x} {checksum:08x}"),
            None => format!("membership {version:x} -"),
        }));
        if let Some(PeerVoters { version, ids }) = &self.peers {
            let ids = String::from_iter(ids.iter().map(|id| format!(" {id}")));
            lines.push(format!("peers {:x}{ids}", version.0));
        }
        lines.push(format!("end {:x} {}", self.end.0, if self.is_synced { "synced" } else { "unsynced" }));
        lines.extend(self.rewriting.map(|zxid| format!("rewriting {:x}", zxid.0)));
        match self.old_files {
            OldFiles::Replaced => lines.push("old replaced".to_owned()),
            OldFiles::Damaged => lines.push("old damaged".to_owned()),
            OldFiles::Archived { history, committed } => {
                lines.push(format!("archive {history} {:x}", committed.0))
            }
            OldFiles::Deleted | OldFiles::Superseded => {}
        }
        lines.extend(self.open_log.map(|zxid| format!("log {:x}", zxid.0)));
        lines.extend(self.links.iter().map(|link| format!("link {:x} {:x}", link.first.0, link.before.0)));

        let body = lines.join("\n") + "\n";
        format!("{body}crc {:08x}\n", crc32fast::hash(body.as_bytes()))
    }

    fn parse(text: &str) -> Option<StateRecord> {
        // The last line has the checksum of all lines before it.
        let (body, checksum) = text.rsplit_once("crc ")?;
        if checksum != format!("{:08x}\n", crc32fast::hash(body.as_bytes())) {
            return None;
        }

        let hex = |text: &str| u64::from_str_radix(text, 16).ok();
        let zxid = |text: &str| hex(text).map(|number| Zxid(number.cast_signed()));
        let epoch = |text: &str| text.parse().ok().map(Epoch).filter(|epoch| *epoch <= Epoch::MAX);

        let mut record = StateRecord::new(DiskState::default(), Epochs::default(), Zxid::NONE);
        for line in body.lines() {
            let (key, value) = line.split_once(' ')?;
            let (first, second) = value.split_once(' ').unwrap_or((value, ""));
            match key {
                "condition" => record.state.condition = DiskCondition::parse(value)?,
                "history" => record.state.lineage = Some(Lineage::parse(value)?),
                "ancestors" => record.state.ancestors = Ancestors::parse(value)?,
                "dropped" => record.state.dropped = DroppedZxids::parse(value)?,
                "quorate-after" => record.state.quorate_after = Some(zxid(value)?),
                "standalone-after" => record.state.standalone_after = Some(zxid(value)?),
                "epochs" => record.epochs = Epochs { accepted: epoch(first)?, current: epoch(second)? },
                "membership" => {
                    let checksum = u32::from_str_radix(second, 16).ok();
                    record.membership = Some(MembershipSeal { version: hex(first)?, checksum });
                }
                "peers" => {
                    let ids = second.split_whitespace().map(|id| id.parse().ok().map(ServerId));
                    record.peers =
                        Some(PeerVoters { version: zxid(first)?, ids: ids.collect::<Option<_>>()? });
                }
                "end" => (record.end, record.is_synced) = (zxid(first)?, second == "synced"),
                "rewriting" => record.rewriting = Some(zxid(value)?),
                "old" if value == "damaged" => record.old_files = OldFiles::Damaged,
                "old" => record.old_files = OldFiles::Replaced,
                "archive" => {
                    record.old_files =
                        OldFiles::Archived { history: LineageId::parse(first)?, committed: zxid(second)? }
                }
                "log" => record.open_log = Some(zxid(value)?),
                "link" => record.links.push(LogLink { first: zxid(first)?, before: zxid(second)? }),
                // A later release may record more.
                _ => {}
            }
        }

        // Every record begins with its condition. Without one, the default would make the disk complete.
        body.starts_with("condition ").then_some(record)
    }
}

pub(crate) fn state_path(dir: &Path) -> PathBuf {
    dir.join(STATE)
}

pub(crate) fn refusal_path(dir: &Path) -> PathBuf {
    dir.join(REFUSAL)
}

/// Returns the condition that `quorate-refusal` stands for. Whatever the file holds, the disk is not complete.
pub(crate) fn load_refusal(disk: &dyn Disk, dir: &Path) -> Result<DiskCondition, Error> {
    let foreign = |bytes: &[u8]| {
        let words: Vec<&str> = std::str::from_utf8(bytes).ok()?.split_whitespace().collect();
        let ["leader", leader, "epoch", epoch] = words[..] else { return None };
        let (leader, epoch) = (ServerId(leader.parse().ok()?), Epoch(epoch.parse().ok()?));
        Some(DiskCondition::Foreign { leader, epoch })
    };
    match read_file(disk, &refusal_path(dir)) {
        Ok(None) => Ok(DiskCondition::Complete),
        Ok(Some(bytes)) => Ok(foreign(&bytes).unwrap_or(DiskCondition::Incomplete)),
        Err(error) if error.is_damage() => Ok(DiskCondition::Incomplete),
        Err(error) => Err(error),
    }
}

/// Writes `quorate-refusal` for a condition that is not complete. An empty file takes no block, so this works on a full
/// disk.
pub(crate) fn store_refusal(disk: &dyn Disk, dir: &Path, condition: DiskCondition) -> Result<(), Error> {
    let text = if let DiskCondition::Foreign { leader, epoch } = condition {
        format!("leader {leader} epoch {epoch}\n")
    } else {
        String::new()
    };
    let path = refusal_path(dir);
    replace_file(disk, &path, text.as_bytes()).map_err(Error::io("replace", &path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim_disk::SimDisk;
    use quorate_base::Origin;

    const TEXT: &str = "condition Foreign 3 7\nhistory 00000000000000ab 2 restore\n\
        ancestors 0000000000000002 0000000000000001\ndropped 5-9 300000002-400000000\n\
        quorate-after 3\nstandalone-after 4\nepochs 5 4\n\
        membership 100000000 0000002a\npeers 100000000 2 3\nend 400000009 synced\nrewriting 400000010\nold damaged\n\
        log 400000001\nlink 400000001 300000002\n";

    fn record() -> StateRecord {
        let condition = DiskCondition::Foreign { leader: ServerId(3), epoch: Epoch(7) };
        let lineage = Some(Lineage { id: LineageId(0xab), epoch: Epoch(2), origin: Origin::Restore });
        let ancestors = Ancestors::parse("2 1").unwrap();
        let epochs = Epochs { accepted: Epoch(5), current: Epoch(4) };
        StateRecord {
            membership: Some(MembershipSeal { version: 1 << 32, checksum: Some(42) }),
            peers: Some(PeerVoters { version: Zxid(1 << 32), ids: [2, 3].map(ServerId).into() }),
            rewriting: Some(Zxid(0x4_0000_0010)),
            old_files: OldFiles::Damaged,
            open_log: Some(Zxid(0x4_0000_0001)),
            links: vec![LogLink { first: Zxid(0x4_0000_0001), before: Zxid(0x3_0000_0002) }],
            ..StateRecord::new(
                DiskState {
                    condition,
                    lineage,
                    ancestors,
                    dropped: DroppedZxids::parse("5-9 300000002-400000000").unwrap(),
                    quorate_after: Some(Zxid(3)),
                    standalone_after: Some(Zxid(4)),
                },
                epochs,
                Zxid(0x4_0000_0009),
            )
        }
    }

    #[test]
    fn record_round_trips_in_its_stored_format() {
        assert_eq!(record().text(), format!("{TEXT}crc {:08x}\n", crc32fast::hash(TEXT.as_bytes())));
        let empty = StateRecord::new(DiskState::default(), Epochs::default(), Zxid::NONE);
        for record in
            [record(), StateRecord { is_synced: false, peers: Some(PeerVoters::default()), ..empty }]
        {
            assert_eq!(StateRecord::parse(&record.text()), Some(record));
        }
    }

    #[test]
    fn every_flipped_bit_and_every_cut_is_detected() {
        let (disk, dir, text) = (SimDisk::new(1), Path::new("/"), record().text());
        for at in 0..text.len() {
            disk.put(&state_path(dir), &text.as_bytes()[..at]);
            assert!(StateRecord::load(&disk, dir).is_err(), "{at}");
            for bit in 0..8 {
                disk.put(&state_path(dir), text.as_bytes());
                disk.flip_bit(&state_path(dir), at as u64, bit);
                assert!(StateRecord::load(&disk, dir).is_err(), "{at} {bit}");
            }
        }
    }

    #[test]
    fn refusal_mirrors_the_condition_for_earlier_releases() {
        let (disk, dir, mut record) = (SimDisk::new(1), Path::new("/"), record());
        record.store(&disk, dir).unwrap();
        assert_eq!(disk.read(&refusal_path(dir)).unwrap(), b"leader 3 epoch 7\n");
        assert_eq!(load_refusal(&disk, dir).unwrap(), record.state.condition);
        for (stored, read) in [
            (DiskCondition::WrongTree, DiskCondition::Incomplete),
            (DiskCondition::Complete, DiskCondition::Complete),
        ] {
            record.state.condition = stored;
            record.store(&disk, dir).unwrap();
            disk.crash();
            assert_eq!(load_refusal(&disk, dir).unwrap(), read);
        }
    }

    #[test]
    fn only_the_last_links_across_epochs_are_kept() {
        let mut record = record();
        for epoch in 5..200 {
            record
                .link(LogLink { first: Zxid::new(Epoch(epoch), 1), before: Zxid::new(Epoch(epoch - 1), 8) });
            record.link(LogLink { first: Zxid::new(Epoch(epoch), 5), before: Zxid::new(Epoch(epoch), 4) });
        }
        assert_eq!((record.links.len(), record.links[0].first), (LINKS_MAX, Zxid::new(Epoch(100), 1)));
    }
}
