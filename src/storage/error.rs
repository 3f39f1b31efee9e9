//! Storage errors. Each names the file and the problem.
//!
//! Invariants:
//! * a server that gets one exits. Only at a start, damage is a condition of the disk instead, if the server has peers.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_base::Zxid;

/// Why the data directories cannot be used. The process exits with this message.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The operating system refused an operation.
    #[error("cannot {operation} {}: {source}", path.display())]
    Io {
        /// The operation that failed, as a verb.
        operation: &'static str,
        path: PathBuf,
        /// The system's error.
        source: Arc<io::Error>,
    },
    #[error("{} is locked: another process uses this directory", path.display())]
    Locked {
        /// The lock file.
        path: PathBuf,
    },
    /// A directory is missing, and `datadir.autocreate` forbids creating it.
    #[error("{} does not exist, and datadir.autocreate is false", path.display())]
    MissingDirectory { path: PathBuf },
    /// A file is damaged: no server wrote these bytes.
    #[error("{} is damaged at offset {offset}: {what}", path.display())]
    Damaged {
        path: PathBuf,
        /// Offset in the file, in bytes.
        offset: u64,
        /// What was found, and what was expected.
        what: String,
    },
    /// Txns are missing.
    #[error("{} has txn {found} at offset {offset}, but the previous txn is {before}: txns are missing", path.display())]
    Gap {
        /// The log file.
        path: PathBuf,
        /// Offset in the file, in bytes.
        offset: u64,
        found: Zxid,
        /// The txn before it.
        before: Zxid,
    },
    /// Data that the disk is known to have had is missing, or cannot be read.
    #[error("{}: {what}", path.display())]
    Lost {
        /// The file or directory that should have it.
        path: PathBuf,
        what: String,
    },
    /// Snapshot and txns give another tree than the digest in a txn describes.
    #[error("the data in {} gives a wrong tree: {what}", dir.display())]
    WrongTree { dir: PathBuf, what: String },
    /// Snapshot files exist, but none can be used.
    #[error("none of the {count} snapshots in {} can be used; the newest, {newest}: {what}", dir.display())]
    NoSnapshot {
        dir: PathBuf,
        count: usize,
        newest: String,
        /// Why the newest cannot be used.
        what: String,
    },
    /// There are txns, but no snapshot to apply them to.
    #[error("no snapshot in {} for the txns in {}", data.display(), log.display())]
    LogWithoutSnapshot {
        /// Directory of the snapshots.
        data: PathBuf,
        /// Directory of the log.
        log: PathBuf,
    },
    /// A snapshot in `dataLogDir` or a log in `dataDir`: one of the two settings was changed.
    #[error("{} belongs in {}: were dataDir and dataLogDir changed?", path.display(), expected.display())]
    Misplaced {
        path: PathBuf,
        /// The directory for files of its kind.
        expected: PathBuf,
    },
    /// A small file (epoch, marker, dynamic configuration) has invalid content.
    #[error("{} holds {found:?}, expected {expected}", path.display())]
    InvalidContent {
        path: PathBuf,
        /// The content, at most its first 64 characters.
        found: String,
        /// The expected content.
        expected: &'static str,
    },
    /// Damage, and what an administrator can do about it.
    #[error("{damage}; {remedy}")]
    WithRemedy { damage: Box<Error>, remedy: String },
    /// A write that contradicts the history on disk. Nothing was changed.
    #[error("{write} contradicts the history on disk, which {history}")]
    Conflict {
        /// The write, in words.
        write: String,
        /// The history on disk, in words.
        history: String,
    },
    /// An administrator's command that would do harm. Nothing was changed.
    #[error("{}: {why}", path.display())]
    Refused {
        /// The file or directory that it concerns.
        path: PathBuf,
        why: String,
    },
    /// A snapshot does not fit, although every file that may go has made way. The other files are unchanged.
    #[error(
        "no space for a snapshot in {}: it needs {} MiB more",
        dir.display(), missing_bytes.div_ceil(1 << 20)
    )]
    NoRoom { dir: PathBuf, snapshot_bytes: u64, missing_bytes: u64 },
    /// A snapshot was discarded, since the history was replaced or truncated while it was written.
    #[error("snapshot {zxid} is discarded: the data was replaced while it was written")]
    HistoryReplaced { zxid: Zxid },
}

/// How much of an invalid file's content a message shows.
const SHOWN_CHARS: usize = 64;
/// The remedy for any damage on a server without peers.
const RESTORE_OR_RECOVER: &str = "restore a backup with `quorate snapshot restore`, or continue with what is left with \
    `quorate recover CONFIG` (in a container without a zoo.cfg, `quorate recover --container`)";
/// The remedy for any damage on a server with peers.
const START: &str =
    "just start the server, and change none of its files: it gets the data from the other members";

impl Error {
    /// Wraps an I/O error: `.map_err(Error::io("sync", path))`.
    pub(super) fn io(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
        let path = path.to_owned();
        move |source| Error::Io { operation, path, source: Arc::new(source) }
    }

    /// Whether the cause is a full file system, or an exhausted quota.
    pub fn is_full(&self) -> bool {
        use io::ErrorKind::{QuotaExceeded, StorageFull};
        matches!(self, Error::NoRoom { .. })
            || matches!(self, Error::Io { source, .. } if matches!(source.kind(), StorageFull | QuotaExceeded))
    }

    /// Whether data was lost: a file is missing or unreadable, or has content that no server wrote.
    pub fn is_damage(&self) -> bool {
        use io::ErrorKind::{OutOfMemory, PermissionDenied};
        match self {
            Error::Damaged { .. }
            | Error::Gap { .. }
            | Error::Lost { .. }
            | Error::WrongTree { .. }
            | Error::NoSnapshot { .. }
            | Error::LogWithoutSnapshot { .. }
            | Error::InvalidContent { .. }
            | Error::WithRemedy { .. } => true,
            Error::Io { operation, source, .. } => {
                *operation == "read" && !matches!(source.kind(), PermissionDenied | OutOfMemory)
            }
            Error::Locked { .. }
            | Error::MissingDirectory { .. }
            | Error::Misplaced { .. }
            | Error::Conflict { .. }
            | Error::Refused { .. }
            | Error::NoRoom { .. }
            | Error::HistoryReplaced { .. } => false,
        }
    }

    /// Returns the error without its remedy.
    pub fn cause(&self) -> &Error {
        if let Error::WithRemedy { damage, .. } = self { damage } else { self }
    }

    /// Adds the remedy for damage on a server without peers.
    pub fn with_remedy(self) -> Error {
        Error::WithRemedy { remedy: self.remedy_without_peers(), damage: Box::new(self) }
    }

    /// Adds the remedy for damage on a server with peers.
    pub(super) fn with_member_remedy(self) -> Error {
        Error::WithRemedy { remedy: START.to_owned(), damage: Box::new(self) }
    }

    /// Adds the remedies for damage on a server that may have peers.
    pub(super) fn with_both_remedies(self) -> Error {
        let remedy = format!(
            "on a member of an ensemble, {START}. Only without peers: {}",
            self.remedy_without_peers()
        );
        Error::WithRemedy { remedy, damage: Box::new(self) }
    }

    /// Returns what to do about this damage on a server without peers.
    pub fn remedy_without_peers(&self) -> String {
        let is_log =
            |path: &Path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("log."));
        let first = match self {
            Error::Damaged { path, .. } if is_log(path) => format!(
                "back up the file and truncate it at the damage with `quorate log cut --at-damage --in-place {}`, ",
                path.display()
            ),
            Error::Gap { .. } => "restore the log file that has them, ".to_owned(),
            Error::Lost { .. } => "check dataDir and dataLogDir, put back what is missing, ".to_owned(),
            Error::LogWithoutSnapshot { .. } => {
                "restore a snapshot, or set snapshot.trust.empty=true for one start if the \
                 data comes from a server that never wrote one, such as ZooKeeper 3.4; otherwise "
                    .to_owned()
            }
            _ => String::new(),
        };
        first + RESTORE_OR_RECOVER
    }

    /// Reports that data is missing.
    pub(super) fn lost(path: &Path, what: impl Into<String>) -> Error {
        Error::Lost { path: path.to_owned(), what: what.into() }
    }

    /// Refuses an administrator's command.
    pub(super) fn refused(path: &Path, why: impl Into<String>) -> Error {
        Error::Refused { path: path.to_owned(), why: why.into() }
    }

    /// Reports a small file whose content is not the `expected` one.
    pub(super) fn invalid_content(path: &Path, content: &[u8], expected: &'static str) -> Error {
        let found = String::from_utf8_lossy(content).chars().take(SHOWN_CHARS).collect();
        Error::InvalidContent { path: path.to_owned(), found, expected }
    }

    /// Reports damage at `offset` of `path`.
    pub(super) fn damaged(path: &Path, offset: usize, what: impl Into<String>) -> Error {
        Error::Damaged { path: path.to_owned(), offset: offset as u64, what: what.into() }
    }
}
