//! Durable state: the writes of the core, and the state that a start recovers from them.
//!
//! In: ordered writes from the core. Out: after a restart, the state left by all writes that were reported as synced.
//!
//! Invariants:
//! * a txn is opaque bytes here: header, body and digest as in ZooKeeper's log;
//! * `Recovered` is a history without gaps: a snapshot, and every txn after it.
//!
//! See also: files (`storage`), decoding the bytes (`tree`).

use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;

use super::{ByteChunks, DigestRule, DiskState, EnsembleConfig, Epoch, OldFiles, Zxid};

/// The number of a write, from 1 in each process. Writes become durable in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct WriteSeq(pub u64);

/// The persistent epochs of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Epochs {
    /// The highest epoch promised to a leader (`acceptedEpoch`). Never decreases, and is never below `current`.
    pub accepted: Epoch,
    /// The last epoch whose initial history is on this disk (`currentEpoch`). Never decreases.
    pub current: Epoch,
}

/// A record that this disk has, or has had, the data of another ensemble, its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceRecord {
    /// The server is a standby, which the source does not know.
    Following {
        /// The ids of announced promotions.
        promotions: Vec<String>,
    },
    /// The server has joined the source without a vote, for an exchange of members.
    Joined {
        /// The source's committed membership.
        current: EnsembleConfig,
        /// A later one that is only proposed.
        proposed: Option<EnsembleConfig>,
    },
    /// The server is a member of its own ensemble, whose epochs are at least this one.
    Left(Epoch),
}

/// A write that must be durable before any message that depends on it is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    /// Appends one txn to the log.
    Append {
        /// The txn's zxid, above that of every earlier txn.
        zxid: Zxid,
        /// Header, body and digest.
        txn: Bytes,
    },
    /// Replaces both epoch files.
    Epochs(Epochs),
    /// Removes every txn above this zxid from the log. Never below the newest snapshot.
    Truncate(Zxid),
    /// Replaces the whole history with a snapshot from the leader.
    Replace {
        /// The last txn included in the snapshot.
        zxid: Zxid,
        body: SnapshotBody,
        /// Digest of the tree at `zxid`.
        digest: u64,
        /// What happens to older logs and snapshots once it is durable.
        old: OldFiles,
    },
    /// Replaces the stored membership.
    Ensemble {
        /// Text of the current membership, with its version line.
        current: String,
        /// Text of a proposed membership that is not committed yet; `None` if there is none.
        proposed: Option<String>,
    },
    /// Replaces the state of the disk, once all earlier txns are durable.
    State(Box<DiskState>),
    /// Replaces the record about a followed ensemble. Boxed, since it would more than double the size of each append.
    Source(Box<SourceRecord>),
}

/// Sessions, ACL table and nodes up to and with the end marker, as in a snapshot file after its header. They are
/// encoded while they are written, so that a large tree is not in memory twice.
#[derive(Clone)]
pub struct SnapshotBody(Arc<EncodeBody>);

type EncodeBody = dyn Fn(&mut dyn io::Write) -> io::Result<()> + Send + Sync;

impl SnapshotBody {
    /// Wraps a function that writes the same bytes at each call.
    pub fn new(
        encode: impl Fn(&mut dyn io::Write) -> io::Result<()> + Send + Sync + 'static,
    ) -> SnapshotBody {
        SnapshotBody(Arc::new(encode))
    }

    pub fn write_to(&self, out: &mut dyn io::Write) -> io::Result<()> {
        (self.0)(out)
    }

    pub fn to_bytes(&self) -> Bytes {
        let mut bytes = Vec::new();
        self.write_to(&mut bytes).expect("writing to memory cannot fail");
        Bytes::from(bytes)
    }
}

impl From<Bytes> for SnapshotBody {
    fn from(bytes: Bytes) -> SnapshotBody {
        SnapshotBody::new(move |out| out.write_all(&bytes))
    }
}

impl PartialEq for SnapshotBody {
    fn eq(&self, other: &SnapshotBody) -> bool {
        self.to_bytes() == other.to_bytes()
    }
}

impl Eq for SnapshotBody {}

impl fmt::Debug for SnapshotBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotBody").finish_non_exhaustive()
    }
}

/// A position in the log, for reading txns back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogPosition {
    /// The txn before the position.
    pub after: Zxid,
    /// The zxid in the log file's name, and the offset after that txn; `None` if the position must be searched for.
    pub at: Option<(Zxid, u64)>,
}

/// Txns that were read back from the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnBatch {
    /// The txns after a position, in order and without a gap.
    pub txns: Vec<(Zxid, Bytes)>,
    /// The position after these txns.
    pub next: LogPosition,
}

/// The compression of a snapshot file (`snapshot.compression.method`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Compression {
    /// No compression.
    #[default]
    None,
    /// `gz`.
    Gzip,
    /// `snappy`, in the stream format of xerial's `SnappyOutputStream`.
    Snappy,
}

/// The state of free disk space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum DiskSpace {
    /// Enough for all operations.
    #[default]
    Enough,
    /// Only for accepted writes, sessions and locks: if a quorum is at this level, other writes are refused.
    Low,
    /// Only for accepted writes: if a quorum is at this level, sessions are neither opened nor closed.
    Scarce,
}

/// Checks whether a txn with this zxid can be applied.
pub type CheckTxn = fn(Zxid, &Bytes) -> Result<(), String>;

/// Applies a checked txn to a tree. An error says that its digest proves the tree wrong.
pub type ApplyTxn<T> = fn(&mut T, Zxid, Bytes, DigestRule) -> Result<(), String>;

/// Applies txns to a copy of a snapshot's tree, or to the empty tree. An error describes the first digest that proves it
/// wrong.
pub type VerifyDigests<T> = fn(Option<&T>, &[(Zxid, Bytes)], DigestRule) -> Result<(), String>;

/// The body of a snapshot file, which is read piece by piece.
pub struct BodyStream<'a> {
    /// The size of all pieces.
    pub byte_count: u64,
    pub pieces: &'a mut dyn Iterator<Item = Bytes>,
}

/// Decodes snapshots and txns for `storage`, to which they are opaque. At a start, the snapshot is decoded to `T` while
/// the log is still being read.
#[derive(Clone, Debug)]
pub struct StateDecoder<T> {
    /// Body of an empty tree's snapshot, which is written to an empty disk that may vote.
    pub empty: Bytes,
    pub read: fn(RecoveredSnapshot<BodyStream<'_>>) -> Result<T, String>,
    /// Validates each txn of the log.
    pub check: CheckTxn,
    pub apply: ApplyTxn<T>,
    pub verify: VerifyDigests<T>,
    /// Whether a tree that was just read differs from the digest in its snapshot.
    pub contradicts_digest: fn(&T) -> bool,
}

impl StateDecoder<ByteChunks> {
    /// Creates a decoder that leaves snapshots as they are, and accepts every txn, for tests of the storage without a
    /// tree.
    pub fn unread(empty: &'static [u8]) -> StateDecoder<ByteChunks> {
        StateDecoder {
            empty: Bytes::from_static(empty),
            read: |snapshot| Ok(ByteChunks::from(snapshot.body.pieces.collect::<Vec<_>>())),
            check: |_, _| Ok(()),
            apply: |_, _, _, _| Ok(()),
            verify: |_, _, _| Ok(()),
            contradicts_digest: |_| false,
        }
    }
}

/// The newest valid snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveredSnapshot<T = ByteChunks> {
    /// The zxid in the file's name. Every txn after it is replayed.
    pub zxid: Zxid,
    /// Sessions, ACL table and nodes including the end marker; after decoding, a `T`.
    pub body: T,
    /// The zxid and tree digest of the digest section; `None` if the file has none.
    pub digest: Option<(Zxid, u64)>,
}

/// The state recovered from disk.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Recovered<T = ByteChunks> {
    /// Both epochs, already repaired: at least as high as the last txn's epoch.
    pub epochs: Epochs,
    /// The snapshot; `None` if the disk has none.
    pub snapshot: Option<RecoveredSnapshot<T>>,
    /// The number of txns after the snapshot that are applied to its tree already, because the log is long.
    pub applied_count: usize,
    /// Every later txn, in order and without a gap inside an epoch. All of them can be applied.
    pub txns: Vec<(Zxid, Bytes)>,
    /// The stored state, or the damage that this start has found.
    pub state: DiskState,
    /// On a damaged disk, the last txn that it is known to have had; otherwise 0.
    pub reached: Zxid,
    /// The last txn that an earlier run is known to have applied; 0 for none.
    pub last_applied: Zxid,
    /// Text of the stored membership; `None` if there is only that of the configuration file.
    pub ensemble_current: Option<String>,
    /// Text of the stored proposed membership; `None` if there is none.
    pub ensemble_proposed: Option<String>,
    /// The version of a later stored membership that is missing or unreadable; `None` if there is none.
    pub ensemble_lost: Option<Zxid>,
    /// The record about a followed ensemble; `None` if this disk has never had the data of one.
    pub source: Option<SourceRecord>,
}

impl<T> Recovered<T> {
    /// Returns the number of txns after the snapshot file.
    pub fn txn_count(&self) -> usize {
        self.applied_count + self.txns.len()
    }

    /// Returns the last zxid on disk: of the log, else of the snapshot, else 0, or -1 if the server may not vote.
    pub fn last_zxid(&self) -> Zxid {
        let of_snapshot = self.snapshot.as_ref().map(|snapshot| snapshot.zxid);
        let of_log = self.txns.last().map(|(zxid, _)| *zxid);
        let empty = if self.state.condition.is_complete() { Zxid::ZERO } else { Zxid::NONE };
        of_log.or(of_snapshot).unwrap_or(empty)
    }
}
