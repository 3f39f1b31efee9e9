//! One change of a plan, and the list of them, which moves to a temporary file when it grows.

use std::fmt;
use std::io::{BufReader, BufWriter, Read as _, Seek as _, Write as _};

use crate::names::escaped;
use anyhow::Context as _;
use bytes::Bytes;
use quorate_base::wire::{Reader, Writer};
use quorate_core::proto::{Acl, Stat};
use quorate_core::tree::NodeKind;
use tempfile::SpooledTempFile;

/// Size up to which the changes stay in memory, so that most plans need no writable directory.
const MEMORY_BYTES_MAX: usize = 16 << 20;
const NO_SPACE: &str = "cannot keep the changes in a temporary file; TMPDIR names its directory";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Create(NodeKind),
    Update,
    Delete,
}

/// A change of one node. It is displayed as a line that begins with `+`, `!` or `-`.
#[derive(Clone, Debug)]
pub struct Change {
    pub path: String,
    pub action: Action,
    /// A printable description; may be empty.
    pub detail: String,
    /// The new data, which may be null; `None` if it stays.
    pub(super) data: Option<Option<Bytes>>,
    /// The new ACL; `None` if it stays.
    pub(super) acl: Option<Vec<Acl>>,
    /// The stat of the node when it was compared; all zero if it is created.
    pub(super) stat: Stat,
    /// The steps by which the sequence counter advances. An update with steps changes nothing else, and has no stat.
    pub(super) steps: u32,
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = match self.action {
            Action::Create(_) => '+',
            Action::Update => '!',
            Action::Delete => '-',
        };
        let colon = if self.detail.is_empty() { "" } else { ": " };
        write!(f, "{sign} {}{colon}{}", escaped(&self.path), self.detail)
    }
}

impl Change {
    /// Returns whether the change overwrites or deletes something.
    pub fn is_destructive(&self) -> bool {
        !matches!(self.action, Action::Create(_)) && self.steps == 0
    }

    fn encode(&self) -> Bytes {
        let mut record = Writer::new();
        match self.action {
            Action::Create(kind) => record.u8(0).i64(kind.as_owner()),
            Action::Update => record.u8(1),
            Action::Delete => record.u8(2),
        };
        record.string(&self.path).string(&self.detail);
        record.bool(self.data.is_some()).buffer(self.data.as_ref().and_then(Option::as_deref));
        match &self.acl {
            Some(acl) => Acl::encode_list(acl, &mut record),
            None => _ = record.i32(-1),
        }
        self.stat.encode(&mut record);
        record.i32(self.steps.cast_signed());
        record.finish()
    }

    fn decode(record: &mut Reader) -> anyhow::Result<Change> {
        let action = match record.u8("action")? {
            0 => Action::Create(NodeKind::of_owner(record.i64("kind")?)),
            1 => Action::Update,
            _ => Action::Delete,
        };
        Ok(Change {
            action,
            path: record.string("path")?.unwrap_or_default(),
            detail: record.string("detail")?.unwrap_or_default(),
            data: record.bool("has data")?.then_some(record.buffer("data")?),
            acl: Acl::decode_list(record)?,
            stat: Stat::decode(record)?,
            steps: record.i32("steps")?.cast_unsigned(),
        })
    }
}

/// Changes in order. All are pushed before any is read.
pub(super) struct ChangeList {
    /// The file has no name, so that it disappears with the process.
    file: BufWriter<SpooledTempFile>,
    count: usize,
}

impl ChangeList {
    pub fn new() -> ChangeList {
        ChangeList { file: BufWriter::new(SpooledTempFile::new(MEMORY_BYTES_MAX)), count: 0 }
    }

    pub fn push(&mut self, change: &Change) -> anyhow::Result<()> {
        let record = change.encode();
        self.count += 1;
        self.file
            .write_all(&record.len().to_ne_bytes())
            .and_then(|()| self.file.write_all(&record))
            .context(NO_SPACE)
    }

    /// Returns the changes, from the first one.
    pub fn read(&mut self) -> anyhow::Result<impl Iterator<Item = anyhow::Result<Change>> + Send> {
        self.file.rewind().context(NO_SPACE)?;
        let mut file = BufReader::new(self.file.get_mut());
        Ok((0..self.count).map(move |_| {
            let mut length = [0; size_of::<usize>()];
            file.read_exact(&mut length)?;
            let mut record = vec![0; usize::from_ne_bytes(length)];
            file.read_exact(&mut record)?;
            Change::decode(&mut Reader::new(Bytes::from(record)))
        }))
    }
}
