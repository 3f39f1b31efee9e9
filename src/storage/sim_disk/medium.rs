//! The state of a simulated disk: durable content, unsynced changes, and the effect of a crash.
//!
//! Invariants:
//! * durable content and names change only by a sync or at a crash;
//! * after a crash each file and each directory keeps the unsynced changes that its [`CrashLoss`] allows.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};

use super::{CrashLoss, DiskFaults};
use crate::disk::{BLOCK_BYTES, parent};
use quorate_base::rng::Rng;

/// The unit that a disk writes atomically, in bytes.
const SECTOR_BYTES: u64 = 512;

/// The state shared by all handles of one disk.
#[derive(Debug)]
pub(super) struct Medium(pub(super) Mutex<DiskState>);

#[derive(Clone, Debug)]
pub(super) struct DiskState {
    pub(super) rng: Rng,
    /// Names and directories as a running process sees them, and as a crash would leave them.
    pub(super) seen: Names,
    pub(super) durable: Names,
    /// Changes of names that are not durable, by directory, in order.
    pub(super) unsynced: BTreeMap<PathBuf, Vec<NameOp>>,
    pub(super) nodes: BTreeMap<u64, Inode>,
    pub(super) next_node: u64,
    pub(super) locks: BTreeSet<PathBuf>,
    pub(super) read_only: BTreeSet<PathBuf>,
    /// Counts crashes: a handle of an earlier boot is dead.
    pub(super) boot: u64,
    pub(super) ops: u64,
    pub(super) power_off_at: Option<u64>,
    pub(super) faults: DiskFaults,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Names {
    pub(super) files: BTreeMap<PathBuf, u64>,
    pub(super) dirs: BTreeSet<PathBuf>,
}

#[derive(Clone, Debug)]
pub(super) enum NameOp {
    Put(PathBuf, u64),
    Drop(PathBuf),
    Rename(PathBuf, PathBuf, u64),
    Dir(PathBuf),
}

/// The content of a file.
#[derive(Clone, Debug, Default)]
pub(super) struct Inode {
    pub(super) durable: Vec<u8>,
    pub(super) unsynced: Vec<FileChange>,
    pub(super) is_unreadable: bool,
    /// Length with the unsynced changes.
    pub(super) len: u64,
    /// End of the furthest write: the space that the file uses.
    pub(super) used: u64,
    /// End of the furthest write that is durable.
    pub(super) synced: u64,
    /// A sync failed: the system considers the unsynced data clean, so later syncs do not write it.
    pub(super) has_lost_sync: bool,
}

#[derive(Clone, Debug)]
pub(super) enum FileChange {
    Write(u64, Vec<u8>),
    Len(u64),
}

impl Medium {
    pub(super) fn lock(&self) -> MutexGuard<'_, DiskState> {
        self.0.lock().expect("no operation of the simulated disk panics half way")
    }
}

pub(super) fn not_found() -> io::Error {
    io::ErrorKind::NotFound.into()
}

impl DiskState {
    /// Counts a changing operation; an error once power is off.
    pub(super) fn change(&mut self) -> io::Result<()> {
        self.ops += 1;
        match self.power_off_at {
            Some(at) if self.ops > at => Err(io::Error::other("power is off")),
            Some(_) | None => Ok(()),
        }
    }

    /// Whether the operation takes effect although it fails: it is the first one after the power failure, and the seed
    /// decides so.
    pub(super) fn takes_effect_anyway(&mut self) -> bool {
        self.power_off_at == Some(self.ops - 1) && self.rng.below(2) == 0
    }

    pub(super) fn add_node(&mut self, node: Inode) -> u64 {
        self.next_node += 1;
        self.nodes.insert(self.next_node, node);
        self.next_node
    }

    pub(super) fn file(&self, path: &Path) -> io::Result<u64> {
        self.seen.files.get(path).copied().ok_or_else(not_found)
    }

    pub(super) fn content(&self, path: &Path) -> io::Result<Vec<u8>> {
        let node = &self.nodes[&self.file(path)?];
        if node.is_unreadable {
            return Err(io::Error::other("input/output error"));
        }
        let mut bytes = node.durable.clone();
        for change in &node.unsynced {
            change.apply(&mut bytes);
        }
        Ok(bytes)
    }

    pub(super) fn rename_names(&mut self, path: &Path, op: NameOp) -> io::Result<()> {
        let dir = parent(path).to_owned();
        if !self.seen.dirs.contains(&dir) {
            return Err(not_found());
        }
        if self.read_only.contains(&dir) {
            return Err(io::ErrorKind::ReadOnlyFilesystem.into());
        }
        self.seen.apply(&op);
        self.unsynced.entry(dir).or_default().push(op);
        Ok(())
    }

    /// Space used by all files, in bytes.
    pub(super) fn used(&self) -> u64 {
        self.seen.files.values().map(|node| self.nodes[node].used).sum()
    }

    pub(super) fn write(&mut self, node: u64, change: FileChange) -> io::Result<()> {
        let capacity = self.faults.capacity_bytes.map(|capacity| capacity.saturating_sub(self.used()));
        let node = self.nodes.get_mut(&node).ok_or_else(not_found)?;
        let mut change = change;
        let mut outcome = Ok(());

        // A failed write still leaves a random part of its bytes.
        if let FileChange::Write(offset, bytes) = &mut change {
            let growth = (*offset + bytes.len() as u64).saturating_sub(node.used);
            if capacity.is_some_and(|capacity| growth > capacity) {
                bytes.truncate(self.rng.below(bytes.len() as u64 + 1) as usize);
                outcome = Err(io::ErrorKind::StorageFull.into());
            } else if self.rng.per_mille(self.faults.write_per_mille) {
                bytes.truncate(self.rng.below(bytes.len() as u64 + 1) as usize);
                outcome = Err(io::Error::other("injected write error"));
            }
        }

        node.push(change);
        outcome
    }

    pub(super) fn sync(&mut self, node: u64) -> io::Result<()> {
        let fails = self.rng.per_mille(self.faults.sync_per_mille);
        let node = self.nodes.get_mut(&node).ok_or_else(not_found)?;
        if fails {
            node.has_lost_sync = true;
            return Err(io::Error::other("injected sync error"));
        }
        if !node.has_lost_sync {
            node.apply_all();
        }
        Ok(())
    }

    pub(super) fn sync_dir(&mut self, dir: &Path) {
        for op in self.unsynced.remove(dir).unwrap_or_default() {
            self.durable.apply(&op);
        }
    }

    pub(super) fn crash(&mut self, loss: CrashLoss) {
        for (_, ops) in std::mem::take(&mut self.unsynced) {
            for op in loss.kept(&ops, &mut self.rng) {
                self.durable.apply(op);
            }
        }

        // A directory whose parent was lost is lost, too, with all its files.
        let dirs = &mut self.durable.dirs;
        let complete = dirs.iter().filter(|dir| dir.ancestors().all(|above| dirs.contains(above)));
        *dirs = complete.cloned().collect();
        let dirs = &self.durable.dirs;
        self.durable.files.retain(|path, _| dirs.contains(parent(path)));

        // A file without a name is gone. The others lose some of their unsynced changes.
        self.seen = self.durable.clone();
        let linked: BTreeSet<u64> = self.seen.files.values().copied().collect();
        self.nodes.retain(|node, _| linked.contains(node));
        for node in self.nodes.values_mut() {
            node.crash(loss, &mut self.rng);
        }

        self.locks.clear();
        self.boot += 1;
        self.power_off_at = None;
    }
}

impl Names {
    pub(super) fn apply(&mut self, op: &NameOp) {
        match op {
            NameOp::Put(path, node) => drop(self.files.insert(path.clone(), *node)),
            NameOp::Drop(path) => drop(self.files.remove(path)),
            NameOp::Rename(from, to, node) => {
                self.files.remove(from);
                self.files.insert(to.clone(), *node);
            }
            NameOp::Dir(path) => drop(self.dirs.insert(path.clone())),
        }
    }
}

impl Inode {
    pub(super) fn push(&mut self, change: FileChange) {
        match &change {
            FileChange::Write(offset, bytes) => {
                let end = offset + bytes.len() as u64;
                self.len = self.len.max(end);
                self.used = self.used.max(end);
            }
            FileChange::Len(len) => {
                self.len = *len;
                self.used = self.used.min(*len);
            }
        }
        self.unsynced.push(change);
    }

    pub(super) fn apply_all(&mut self) {
        for change in std::mem::take(&mut self.unsynced) {
            self.apply(&change);
        }
    }

    /// Makes a change durable.
    fn apply(&mut self, change: &FileChange) {
        change.apply(&mut self.durable);
        self.synced = match change {
            FileChange::Write(offset, bytes) => self.synced.max(offset + bytes.len() as u64),
            FileChange::Len(len) => self.synced.min(*len),
        };
    }

    /// Applies a crash: keeps the unsynced changes that the loss allows.
    fn crash(&mut self, loss: CrashLoss, rng: &mut Rng) {
        let mut changes = std::mem::take(&mut self.unsynced);
        if loss == CrashLoss::Blocks {
            let block_bytes = [SECTOR_BYTES, BLOCK_BYTES as u64][rng.below(2) as usize];
            changes = changes.iter().flat_map(|change| change.blocks(block_bytes)).collect();
        }
        let kept = loss.kept(&changes, rng);

        // The next change survives in part.
        let is_torn = matches!(loss, CrashLoss::Tail | CrashLoss::LastTorn);
        let torn = changes.get(kept.len()).filter(|_| is_torn).cloned();
        for change in kept {
            self.apply(change);
        }
        if let Some(FileChange::Write(offset, bytes)) = torn {
            self.tear(offset, bytes, rng);
        }

        self.len = self.durable.len() as u64;
        self.used = self.used.min(self.len);
        self.has_lost_sync = false;
    }

    /// Makes part of a write durable. Each sector with durable content is entirely old or new afterwards. The file may
    /// still get its full length, with zeros for the missing part.
    fn tear(&mut self, offset: u64, mut bytes: Vec<u8>, rng: &mut Rng) {
        let end = bytes.len() as u64;
        let mut cut = rng.below(end + 1);

        // A cut among the sectors that already have durable content moves back to a sector boundary.
        let first_sector = match self.synced.next_multiple_of(SECTOR_BYTES).checked_sub(offset) {
            Some(rewritten) if offset < self.synced => rewritten,
            Some(_) | None => 0,
        };
        if cut < first_sector {
            cut = ((offset + cut) / SECTOR_BYTES * SECTOR_BYTES).saturating_sub(offset);
        }

        bytes.truncate(cut as usize);
        self.apply(&FileChange::Write(offset, bytes));

        let missing = cut.max(first_sector).min(end);
        if rng.below(3) > 0 {
            self.apply(&FileChange::Write(offset + missing, vec![0; (end - missing) as usize]));
        }
    }
}

impl CrashLoss {
    /// The changes of one file or directory that survive completely, in order.
    fn kept<'a, T>(self, changes: &'a [T], rng: &mut Rng) -> Vec<&'a T> {
        let prefix = match self {
            CrashLoss::Tail => rng.below(changes.len() as u64 + 1) as usize,
            CrashLoss::All => 0,
            CrashLoss::Nothing => changes.len(),
            CrashLoss::LastTorn => changes.len().saturating_sub(1),
            CrashLoss::Any | CrashLoss::Blocks => {
                return changes.iter().filter(|_| rng.below(2) == 0).collect();
            }
        };
        changes[..prefix].iter().collect()
    }
}

impl FileChange {
    /// The change as one for each block that it touches.
    fn blocks(&self, block_bytes: u64) -> Vec<FileChange> {
        let FileChange::Write(start, bytes) = self else { return vec![self.clone()] };
        let end = start + bytes.len() as u64;
        let mut blocks = Vec::new();
        let mut offset = *start;
        while offset < end {
            let next = (offset + 1).next_multiple_of(block_bytes).min(end);
            let part = &bytes[(offset - start) as usize..(next - start) as usize];
            blocks.push(FileChange::Write(offset, part.to_vec()));
            offset = next;
        }
        blocks
    }

    pub(super) fn apply(&self, content: &mut Vec<u8>) {
        match self {
            FileChange::Write(offset, bytes) => {
                let (start, end) = (*offset as usize, *offset as usize + bytes.len());
                content.resize(content.len().max(end), 0);
                content[start..end].copy_from_slice(bytes);
            }
            FileChange::Len(len) => content.resize(*len as usize, 0),
        }
    }
}
