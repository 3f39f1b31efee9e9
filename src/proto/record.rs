//! Records shared by requests, responses, txns and snapshots: Stat, Acl, WatchedEvent.
//!
//! Invariants:
//! * the order of the fields is that of the wire format, which differs between `Stat` and `StatPersisted`.
//!
//! See also: checking ACLs (`tree::acl`), computing a stat (`tree::node`).

use bytes::Buf;

use super::wire_enum::wire_enum;
use quorate_base::identity::Id;
use quorate_base::wire::{DecodeError, FixedRecord, Reader, Writer};
use quorate_base::{SessionId, Zxid};

/// Permission bits of an ACL entry. Other bits are stored, but have no meaning.
pub mod perms {
    /// Read data, children, stat.
    pub const READ: i32 = 1;
    /// Set data.
    pub const WRITE: i32 = 2;
    /// Create a child.
    pub const CREATE: i32 = 4;
    /// Delete a child.
    pub const DELETE: i32 = 8;
    /// Set the ACL.
    pub const ADMIN: i32 = 16;
    pub const ALL: i32 = 31;
}

/// One entry of an ACL list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Acl {
    /// Bits of [`perms`]. Other bits are stored, too.
    pub perms: i32,
    /// The identity that has them.
    pub id: Id,
}

/// The metadata of a node that clients see: 68 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Stat {
    /// The txn that created it.
    pub czxid: Zxid,
    /// The txn that last set its data.
    pub mzxid: Zxid,
    /// When it was created, in ms since 1970.
    pub ctime: i64,
    /// When its data was last set, in ms since 1970.
    pub mtime: i64,
    /// Number of changes of its data; wraps around.
    pub version: i32,
    /// Number of created and deleted children; wraps around.
    pub cversion: i32,
    /// Number of changes of its ACL; wraps around.
    pub aversion: i32,
    /// The session of an ordinary ephemeral node; 0 for every other kind.
    pub ephemeral_owner: i64,
    /// Size of its data in bytes; 0 for null.
    pub data_length: i32,
    pub num_children: i32,
    /// The txn that last created or deleted a child, or else the one that created the node.
    pub pzxid: Zxid,
}

/// The stored metadata of a node, without data, ACL and name: 60 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct StatPersisted {
    /// The txn that created it.
    pub czxid: Zxid,
    /// The txn that last set its data.
    pub mzxid: Zxid,
    /// When it was created, in ms since 1970.
    pub ctime: i64,
    /// When its data was last set, in ms since 1970.
    pub mtime: i64,
    /// Number of changes of its data; wraps around.
    pub version: i32,
    /// Number of created children; unlike in `Stat::cversion`, deleted ones are not counted.
    pub cversion: i32,
    /// Number of changes of its ACL; wraps around.
    pub aversion: i32,
    /// 0, a session, or the marker of a container or TTL node (`tree::NodeKind`).
    pub ephemeral_owner: i64,
    /// The txn that last created or deleted a child, or else the one that created the node.
    pub pzxid: Zxid,
}

/// One identity in the reply to `whoAmI`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientInfo {
    pub scheme: String,
    /// The user's name in it, without secrets.
    pub user: String,
}

wire_enum! {
    /// The type of a watch event.
    EventKind {
        Created = 1,
        Deleted = 2,
        DataChanged = 3,
        /// A child was created or deleted.
        ChildrenChanged = 4,
    }
}

/// A notification to a client; its state is always 3, connected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchedEvent {
    pub kind: EventKind,
    /// The changed node, also for watches on an ancestor.
    pub path: String,
    /// The txn that caused it; `Zxid::NONE` for events sent in reply to setWatches.
    pub zxid: Zxid,
}

impl Acl {
    /// Returns the ACL that grants `world:anyone` all permissions.
    pub fn open() -> Vec<Acl> {
        vec![Acl { perms: perms::ALL, id: Id::new("world", "anyone") }]
    }

    /// Returns the ACL that grants `world:anyone` read permission.
    pub fn read_only() -> Vec<Acl> {
        vec![Acl { perms: perms::READ, id: Id::new("world", "anyone") }]
    }

    pub fn decode<B: Buf + AsRef<[u8]>>(reader: &mut Reader<B>) -> Result<Acl, DecodeError> {
        let perms = reader.i32("acl perms")?;
        Ok(Acl { perms, id: Id::decode(reader)? })
    }

    #[inline]
    pub fn encode(&self, writer: &mut Writer) {
        writer.i32(self.perms);
        self.id.encode(writer);
    }

    /// Reads a list; `None` is null.
    pub fn decode_list<B: Buf + AsRef<[u8]>>(
        reader: &mut Reader<B>,
    ) -> Result<Option<Vec<Acl>>, DecodeError> {
        let Some(count) = reader.count("acl", 12)? else {
            return Ok(None);
        };
        (0..count).map(|_| Acl::decode(reader)).collect::<Result<_, _>>().map(Some)
    }

    #[inline]
    pub fn encode_list(list: &[Acl], writer: &mut Writer) {
        writer.count(list.len());
        for acl in list {
            acl.encode(writer);
        }
    }
}

impl Stat {
    pub fn decode(reader: &mut Reader) -> Result<Stat, DecodeError> {
        Ok(Stat {
            czxid: Zxid(reader.i64("czxid")?),
            mzxid: Zxid(reader.i64("mzxid")?),
            ctime: reader.i64("ctime")?,
            mtime: reader.i64("mtime")?,
            version: reader.i32("version")?,
            cversion: reader.i32("cversion")?,
            aversion: reader.i32("aversion")?,
            ephemeral_owner: reader.i64("ephemeralOwner")?,
            data_length: reader.i32("dataLength")?,
            num_children: reader.i32("numChildren")?,
            pzxid: Zxid(reader.i64("pzxid")?),
        })
    }

    #[inline]
    pub fn encode(&self, writer: &mut Writer) {
        let mut record = FixedRecord::<68>::default();
        record.i64(self.czxid.0).i64(self.mzxid.0).i64(self.ctime).i64(self.mtime);
        record.i32(self.version).i32(self.cversion).i32(self.aversion).i64(self.ephemeral_owner);
        record.i32(self.data_length).i32(self.num_children).i64(self.pzxid.0);
        writer.raw(record.bytes());
    }
}

impl StatPersisted {
    /// Returns the stat of a new node.
    #[inline]
    pub fn created(zxid: Zxid, time: i64, owner: i64) -> StatPersisted {
        StatPersisted {
            czxid: zxid,
            mzxid: zxid,
            ctime: time,
            mtime: time,
            ephemeral_owner: owner,
            pzxid: zxid,
            ..StatPersisted::default()
        }
    }

    pub fn decode<B: Buf + AsRef<[u8]>>(reader: &mut Reader<B>) -> Result<StatPersisted, DecodeError> {
        Ok(StatPersisted {
            czxid: Zxid(reader.i64("czxid")?),
            mzxid: Zxid(reader.i64("mzxid")?),
            ctime: reader.i64("ctime")?,
            mtime: reader.i64("mtime")?,
            version: reader.i32("version")?,
            cversion: reader.i32("cversion")?,
            aversion: reader.i32("aversion")?,
            ephemeral_owner: reader.i64("ephemeralOwner")?,
            pzxid: Zxid(reader.i64("pzxid")?),
        })
    }

    #[inline]
    pub fn encode(&self, writer: &mut Writer) {
        let mut record = FixedRecord::<60>::default();
        record.i64(self.czxid.0).i64(self.mzxid.0).i64(self.ctime).i64(self.mtime);
        record.i32(self.version).i32(self.cversion).i32(self.aversion).i64(self.ephemeral_owner);
        writer.raw(record.i64(self.pzxid.0).bytes());
    }

    /// Converts to the stat that clients see. The owner field of containers and TTL nodes is hidden: `owner_visible` is
    /// 0 for them.
    #[inline]
    pub fn as_stat(&self, shape: DerivedStat) -> Stat {
        Stat {
            czxid: self.czxid,
            mzxid: self.mzxid,
            ctime: self.ctime,
            mtime: self.mtime,
            version: self.version,
            // The stored counter has only created children; clients see created plus deleted ones.
            cversion: self.cversion.wrapping_mul(2).wrapping_sub(shape.num_children),
            aversion: self.aversion,
            ephemeral_owner: shape.owner_visible.0,
            data_length: shape.data_length,
            num_children: shape.num_children,
            pzxid: self.pzxid,
        }
    }
}

/// The parts of a stat that are not stored in `StatPersisted`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DerivedStat {
    /// Size of its data in bytes; 0 for null.
    pub data_length: i32,
    pub num_children: i32,
    /// The session of an ordinary ephemeral node, else `SessionId::NONE`.
    pub owner_visible: SessionId,
}

impl WatchedEvent {
    /// Encodes the record after the notification's reply header.
    #[inline]
    pub fn encode(&self, writer: &mut Writer) {
        // State 3 is "connected". Clients derive all other states themselves.
        writer.i32(self.kind.as_wire()).i32(3).string(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn visible_cversion_counts_creations_and_deletions() {
        let stored = StatPersisted { cversion: 3, ..StatPersisted::default() };
        let shape = DerivedStat { data_length: 0, num_children: 1, owner_visible: SessionId::NONE };
        assert_eq!(stored.as_stat(shape).cversion, 5);
        let fresh = StatPersisted::default().as_stat(DerivedStat { num_children: 2, ..shape });
        assert_eq!(fresh.cversion, -2);
    }

    #[test]
    fn stat_is_68_bytes_and_a_stored_one_60() {
        let mut writer = Writer::new();
        Stat::default().encode(&mut writer);
        assert_eq!(writer.bytes.len(), 68);
        let mut writer = Writer::new();
        StatPersisted::default().encode(&mut writer);
        assert_eq!(writer.bytes.len(), 60);
    }
}
