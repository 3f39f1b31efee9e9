//! Quorate's extensions of the packets of Apache ZooKeeper, which ignores them.
//!
//! Invariants:
//! * a server that does not know an extension reads the packet as if it were not there.

use crate::codec::packet::{QuorateExtension, ResumeInfo, WriteRoom};
use quorate_base::identity::Id;
use quorate_base::wire::{Reader, Writer};
use quorate_base::{Ancestors, DiskSpace, DroppedZxids, Epoch, Lineage, SessionId, Zxid};

/// The start of Quorate's extension of LearnerInfo and LEADERINFO. Apache ZooKeeper ignores everything after its own
/// fields.
const MARK: &[u8; 8] = b"quorate1";
/// Maximum length of the ensemble id in an extension, in bytes.
const ENSEMBLE_ID_BYTES_MAX: usize = 256;

/// Data after the epoch in ACKEPOCH: the learner needs the leader's tree.
pub(super) const SNAPSHOT_REQUEST: &[u8; 8] = b"snapshot";
/// The scheme of the identity by which a learner reports its free disk space.
const SPACE_SCHEME: &str = "quorate-disk-space";
/// The scheme of the identity by which a leader announces the writes that it accepts.
const ROOM_SCHEME: &str = "quorate-write-room";
/// The scheme of the identity by which a learner reports its memory limit.
const MEMORY_SCHEME: &str = "quorate-memory-limit";
/// The scheme of the identity by which a learner reports progress of its disk.
const PROGRESS_SCHEME: &str = "quorate-disk-progress";
/// The scheme of the identity with a leader's history. Further data in the extension would be read as a guest's
/// session ids.
const LINEAGE_SCHEME: &str = "quorate-history";
/// The scheme of the identity with the ancestors of that history.
const ANCESTORS_SCHEME: &str = "quorate-ancestors";
/// The scheme of the identity with the zxids that this history has left out.
const DROPPED_SCHEME: &str = "quorate-dropped";
/// The scheme of the identity with the txn after which that history has those of a standalone server.
const STANDALONE_SCHEME: &str = "quorate-standalone";
/// The scheme of the identity by which a leader offers the operations of ClickHouse Keeper.
const KEEPER_SCHEME: &str = "quorate-keeper";
/// The scheme of the identity by which a leader accepts renewals of leases.
const RENEWALS_SCHEME: &str = "quorate-renewals";
/// The scheme of the identity by which a leader accepts claims of sessions.
const CLAIMS_SCHEME: &str = "quorate-claims";
/// The scheme of the identity by which a server accepts one ACK, or one commit, for several txns.
const RANGES_SCHEME: &str = "quorate-ranges";
/// The scheme of the identity by which a server announces frequent pings.
const PINGS_SCHEME: &str = "quorate-pings";
/// The scheme of the identity by which a server announces that it names the last writes of resumed sessions.
const RESUME_INFO_SCHEME: &str = "quorate-resume-info";
/// The scheme of the identity with the epoch of which a learner is a witness.
const WITNESS_SCHEME: &str = "quorate-witness";
/// The scheme of the identity by which a guest says that it reaches no other voter.
const NO_ALTERNATIVE_SCHEME: &str = "quorate-no-alternative";

/// Decodes the extension after the fields of Apache ZooKeeper. Any other data is ignored, as Apache ZooKeeper does.
pub(super) fn mark(reader: &mut Reader) -> Option<QuorateExtension> {
    let magic = reader.raw("mark", MARK.len()).ok()?;
    if magic != MARK.as_slice() {
        return None;
    }

    let ensemble_id = reader.string("ensemble id").ok()?.filter(|id| id.len() <= ENSEMBLE_ID_BYTES_MAX);
    let sessions = reader.i64("sessions").ok().map(SessionId);
    // Only a guest gets session ids, and only with them the policy for its clients.
    let client_policy = sessions.and_then(|_| reader.buffer("client policy").ok().flatten());
    Some(QuorateExtension { ensemble_id, sessions, client_policy, ..QuorateExtension::default() })
}

/// Appends the extension, if there is one.
pub(super) fn put_mark(writer: &mut Writer, mark: Option<&QuorateExtension>) {
    if let Some(mark) = mark {
        writer.raw(MARK).buffer(mark.ensemble_id.as_deref().map(str::as_bytes));
        if let Some(sessions) = mark.sessions {
            writer.i64(sessions.0);
            if let Some(policy) = &mark.client_policy {
                writer.buffer(Some(policy));
            }
        }
    }
}

/// Adds what a server reports by the identities of its first packet.
pub(super) fn with_identities(mark: QuorateExtension, identities: &[Id]) -> QuorateExtension {
    let find = |scheme: &str| identities.iter().find(|identity| identity.scheme == scheme);
    let lineage = find(LINEAGE_SCHEME).and_then(|identity| Lineage::parse(&identity.id));
    let keeper_flags = find(KEEPER_SCHEME).and_then(|identity| u16::from_str_radix(&identity.id, 16).ok());
    let ancestors = find(ANCESTORS_SCHEME).and_then(|identity| Ancestors::parse(&identity.id));
    let dropped = find(DROPPED_SCHEME).and_then(|identity| DroppedZxids::parse(&identity.id));
    QuorateExtension {
        lineage,
        ancestors: ancestors.unwrap_or_default(),
        dropped: dropped.unwrap_or_default(),
        standalone_after: find(STANDALONE_SCHEME).and_then(|identity| identity.id.parse().ok()).map(Zxid),
        keeper_flags,
        accepts_renewals: find(RENEWALS_SCHEME).is_some(),
        accepts_claims: find(CLAIMS_SCHEME).is_some(),
        accepts_ranges: find(RANGES_SCHEME).is_some(),
        pings_often: find(PINGS_SCHEME).is_some(),
        has_resume_info: find(RESUME_INFO_SCHEME).is_some(),
        witness_of: find(WITNESS_SCHEME).and_then(|identity| identity.id.parse().ok()).map(Epoch),
        has_no_alternative: find(NO_ALTERNATIVE_SCHEME).is_some(),
        ..mark
    }
}

/// The identities of LEADERINFO or FOLLOWERINFO.
pub(super) fn identities_of(mark: &QuorateExtension) -> impl Iterator<Item = Id> {
    let lineage = mark.lineage.map(|lineage| (LINEAGE_SCHEME, lineage.to_string()));
    let keeper = mark.keeper_flags.map(|flags| (KEEPER_SCHEME, format!("{flags:x}")));
    let ancestors = (!mark.ancestors.is_empty()).then(|| (ANCESTORS_SCHEME, mark.ancestors.to_string()));
    let flag = |is_set: bool, scheme| is_set.then(|| (scheme, String::new()));
    let identities = [
        lineage,
        keeper,
        flag(mark.accepts_renewals, RENEWALS_SCHEME),
        ancestors,
        flag(mark.accepts_claims, CLAIMS_SCHEME),
        flag(mark.accepts_ranges, RANGES_SCHEME),
        flag(mark.pings_often, PINGS_SCHEME),
        flag(mark.has_resume_info, RESUME_INFO_SCHEME),
        mark.witness_of.map(|epoch| (WITNESS_SCHEME, epoch.0.to_string())),
        flag(mark.has_no_alternative, NO_ALTERNATIVE_SCHEME),
        mark.standalone_after.map(|zxid| (STANDALONE_SCHEME, zxid.0.to_string())),
        (!mark.dropped.is_empty()).then(|| (DROPPED_SCHEME, mark.dropped.to_string())),
    ];
    identities.into_iter().flatten().map(|(scheme, id)| Id::new(scheme, id))
}

/// Decodes what follows the fields of a reply about a session that ZooKeeper reads.
pub(super) fn resume_info(reader: &mut Reader) -> Option<ResumeInfo> {
    let last_write = Zxid(reader.i64("last write").ok()?);
    Some(ResumeInfo { last_write, has_all_moves: reader.bool("all moves").ok()? })
}

/// Appends the information on a resumed session, if there is any.
pub(super) fn put_resume_info(writer: &mut Writer, info: Option<ResumeInfo>) {
    if let Some(info) = info {
        writer.i64(info.last_write.0).bool(info.has_all_moves);
    }
}

/// The memory limit that a learner reports in a PING, in bytes.
pub(super) fn memory_limit_of(identity: &Id) -> Option<u64> {
    identity.id.parse().ok().filter(|_| identity.scheme == MEMORY_SCHEME)
}

/// The identity by which a learner reports its memory limit.
pub(super) fn memory_identity(limit_bytes: u64) -> Id {
    Id::new(MEMORY_SCHEME, limit_bytes.to_string())
}

/// Whether a learner reports progress of its disk in a PING.
pub(super) fn is_disk_progress(identity: &Id) -> bool {
    identity.scheme == PROGRESS_SCHEME
}

/// The identity by which a learner reports progress of its disk.
pub(super) fn progress_identity() -> Id {
    Id::new(PROGRESS_SCHEME, String::new())
}

/// The free disk space that a learner reports in a PING.
pub(super) fn space_of(identity: &Id) -> Option<DiskSpace> {
    let is_this = |space: &DiskSpace| identity.scheme == SPACE_SCHEME && identity.id == space_name(*space);
    [DiskSpace::Enough, DiskSpace::Low, DiskSpace::Scarce].into_iter().find(is_this)
}

/// The identity by which a learner reports its free disk space.
pub(super) fn space_identity(space: DiskSpace) -> Id {
    Id::new(SPACE_SCHEME, space_name(space))
}

fn space_name(space: DiskSpace) -> &'static str {
    match space {
        DiskSpace::Enough => "enough",
        DiskSpace::Low => "low",
        DiskSpace::Scarce => "scarce",
    }
}

/// The room that a leader announces in a PING.
pub(super) fn room_of(identity: &Id) -> Option<WriteRoom> {
    use WriteRoom::{All, Locks, Nothing, Parents, Releases};
    let is_this = |room: &WriteRoom| identity.scheme == ROOM_SCHEME && identity.id == room_name(*room);
    [Nothing, Releases, Locks, Parents, All].into_iter().find(is_this)
}

/// The identity by which a leader announces its room.
pub(super) fn room_identity(room: WriteRoom) -> Id {
    Id::new(ROOM_SCHEME, room_name(room))
}

fn room_name(room: WriteRoom) -> &'static str {
    match room {
        WriteRoom::Nothing => "nothing",
        WriteRoom::Releases => "releases",
        WriteRoom::Locks => "locks",
        WriteRoom::Parents => "parents",
        WriteRoom::All => "all",
    }
}
