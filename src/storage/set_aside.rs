//! Keeps the files of a replaced history under names that no server reads.
//!
//! Invariants:
//! * files are renamed, which needs no space, and no earlier copy is overwritten;
//! * only `superseded` copies are ever deleted, and never one in favor of one with less data.
//!
//! See also: which files are kept (`docs/internals/disks.md`), the replacement itself (`rewrite`, `restore`).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::disk::{Disk, parent, replace_file, sync_dir};
use super::error::Error;
use super::layout::{Layout, create_dirs, list_files, zxid_in_name};
use crate::log::format;
use crate::snapshot::compress::split_suffix;
use crate::startup::mapped_buffer;
use quorate_base::Zxid;

/// Number of `superseded` copies that stay.
const SUPERSEDED_MAX: usize = 2;

/// Where files are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CopyKind {
    /// `version-2/superseded-N.*`.
    Superseded,
    /// `version-2/replaced-N.*`.
    Replaced,
    /// `damaged-N/*`, beside `version-2`.
    Damaged,
}

/// One copy of a history, to which files are moved.
#[derive(Debug)]
pub(super) struct SetAside<'a> {
    disk: &'a dyn Disk,
    layout: &'a Layout,
    kind: CopyKind,
    number: u32,
    /// The new names.
    moved: Vec<PathBuf>,
}

/// A file of a numbered copy.
#[derive(Clone, Debug)]
pub(super) struct KeptFile {
    pub path: PathBuf,
    /// Its name without the prefix of the copy.
    pub name: String,
    pub bytes: u64,
}

impl<'a> SetAside<'a> {
    /// Chooses a number that is new in both directories.
    pub(super) fn new(disk: &'a dyn Disk, layout: &'a Layout, kind: CopyKind) -> Result<SetAside<'a>, Error> {
        let after =
            |word| Ok(copies(disk, layout, word)?.keys().last().map_or(1, |last| last.saturating_add(1)));
        let number = match kind {
            CopyKind::Superseded => after("superseded-")?,
            CopyKind::Replaced => after("replaced-")?,
            CopyKind::Damaged => first_free_damaged(disk, layout)?,
        };
        Ok(SetAside { disk, layout, kind, number, moved: Vec::new() })
    }

    /// Moves files to this copy, in this order, durably.
    pub(super) fn take<'p>(&mut self, files: impl IntoIterator<Item = &'p PathBuf>) -> Result<(), Error> {
        for path in files {
            let target = self.target(path);
            create_dirs(self.disk, parent(&target))?;
            self.disk.rename(path, &target).map_err(Error::io("rename", path))?;

            // The new name first: a file with two names can be moved again, one without a name is lost.
            if parent(&target) != parent(path) {
                sync_dir(self.disk, parent(&target))?;
                sync_dir(self.disk, parent(path))?;
            }
            self.moved.push(target);
        }
        self.layout.dirs().iter().try_for_each(|dir| sync_dir(self.disk, dir))
    }

    /// Deletes the `superseded` copies that are too many, and returns the new names of the moved files that stay.
    pub(super) fn finish(mut self) -> Result<Vec<PathBuf>, Error> {
        if self.kind == CopyKind::Superseded {
            let copies = copies(self.disk, self.layout, "superseded-")?;
            let mut copies: Vec<_> = copies.into_iter().collect();

            // The copies with the most data stay, and of equal ones the newest.
            if copies.len() > SUPERSEDED_MAX {
                copies.sort_by_cached_key(|(number, files)| (data_bytes(self.disk, files), *number));
            }
            for KeptFile { path, .. } in copies.iter().rev().skip(SUPERSEDED_MAX).flat_map(|(_, files)| files)
            {
                self.disk.remove(path).map_err(Error::io("remove", path))?;
                self.moved.retain(|moved| moved != path);
            }
        }
        self.moved.sort();
        Ok(self.moved)
    }

    fn target(&self, path: &Path) -> PathBuf {
        let (name, number) = (path.file_name().unwrap_or_default().to_string_lossy(), self.number);
        match self.kind {
            CopyKind::Superseded => path.with_file_name(format!("superseded-{number}.{name}")),
            CopyKind::Replaced => path.with_file_name(format!("replaced-{number}.{name}")),
            CopyKind::Damaged if parent(path) == self.layout.logs() => {
                damaged_dir(&self.layout.log_dir, number).join(&*name)
            }
            CopyKind::Damaged => damaged_dir(&self.layout.data_dir, number).join(&*name),
        }
    }
}

/// Copies a log file that will be truncated to `damaged-N`, if there is space for it.
pub(super) fn keep_copy(disk: &dyn Disk, layout: &Layout, log: &Path) -> Result<(), Error> {
    let target = SetAside::new(disk, layout, CopyKind::Damaged)?.target(log);
    let bytes = disk.read(log).map_err(Error::io("read", log))?;
    let used = &bytes[..bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)];

    let copy = || replace_file(disk, &target, used).map_err(Error::io("write", &target));
    match create_dirs(disk, parent(&target)).and_then(|()| copy()) {
        Ok(()) => {
            tracing::warn!(copy = %target.display(), "keeping a copy of the log file with an incomplete batch")
        }
        Err(error) if error.is_full() => tracing::warn!(%error, "no space for a copy of the log file"),
        Err(error) => return Err(error),
    }
    Ok(())
}

fn damaged_dir(dir: &Path, number: u32) -> PathBuf {
    dir.join(format!("damaged-{number}"))
}

/// Returns the first number whose directories `damaged-N` have no file.
fn first_free_damaged(disk: &dyn Disk, layout: &Layout) -> Result<u32, Error> {
    let mut number = 1;
    let is_empty =
        |dir: &Path, number| list_files(disk, &damaged_dir(dir, number)).map(|files| files.is_empty());
    while !(is_empty(&layout.data_dir, number)? && is_empty(&layout.log_dir, number)?) {
        number += 1;
    }
    Ok(number)
}

/// Returns the files whose names begin with `word` and a number, by that number.
pub(super) fn copies(
    disk: &dyn Disk,
    layout: &Layout,
    word: &str,
) -> Result<BTreeMap<u32, Vec<KeptFile>>, Error> {
    let mut copies = BTreeMap::<u32, Vec<KeptFile>>::new();
    for dir in layout.dirs() {
        for entry in list_files(disk, &dir)? {
            let parts = entry.name.strip_prefix(word).and_then(|rest| rest.split_once('.'));
            if let Some((Ok(number), name)) = parts.map(|(number, name)| (number.parse(), name.to_owned())) {
                let file = KeptFile { path: dir.join(&entry.name), name, bytes: entry.bytes };
                copies.entry(number).or_default().push(file);
            }
        }
    }
    Ok(copies)
}

/// Returns the size of a copy's newest snapshot and of the txns after it. Older files and padding add no data.
fn data_bytes(disk: &dyn Disk, files: &[KeptFile]) -> u64 {
    let snapshot =
        |file: &KeptFile| Some((zxid_in_name(split_suffix(&file.name).0, "snapshot.")?, file.bytes));
    let (base, snapshot_bytes) = files.iter().filter_map(snapshot).max().unwrap_or((Zxid::NONE, 0));

    let logs: Vec<_> =
        files.iter().filter_map(|file| Some((zxid_in_name(&file.name, "log.")?, file))).collect();

    let first = logs.iter().map(|(zxid, _)| *zxid).filter(|zxid| *zxid <= base).max().unwrap_or(base);
    let txn_bytes = |file: &KeptFile| match mapped_buffer::read_padded(disk, &file.path, file.bytes) {
        Ok(bytes) => {
            let entries = format::scan_lenient(&bytes).entries.into_iter().map(|(entry, _)| entry);
            entries.filter(|entry| entry.zxid > base).map(|entry| entry.payload.len() as u64).sum()
        }
        Err(_) => file.bytes,
    };
    snapshot_bytes
        + logs.iter().filter(|(zxid, _)| *zxid >= first).map(|(_, file)| txn_bytes(file)).sum::<u64>()
}
