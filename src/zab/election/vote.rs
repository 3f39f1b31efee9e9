//! The notifications on the election port, in the format of Apache ZooKeeper.
//!
//! Invariants:
//! * encoded notifications have version 2; every older version that Apache ZooKeeper accepts can be decoded.
//!
//! See also: deciding elections (`election`), connections (`net::election`).

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::dispute::TreeDigest;
use quorate_base::wire::{DecodeError, Reader, Writer};
use quorate_base::{
    Address, Ancestors, DiskCondition, DiskSummary, EnsembleConfig, Epoch, Lineage, ServerId, Zxid,
};

/// Maximum size of a frame after the initial message, in bytes.
pub const FRAME_BYTES_MAX: usize = 524_288;
/// Maximum size of the address list in the initial message, in bytes.
const ADDRESSES_BYTES_MAX: usize = 2048;
/// Protocol version of an initial message with one address.
const HELLO_V1: i64 = -65_536;
/// Protocol version of an initial message with several addresses.
const HELLO_V2: i64 = -65_535;
/// The encoded version, which includes the text of a membership.
const VERSION: i32 = 2;
/// The starts of the two blocks that Quorate adds.
const HISTORY: &[u8; 8] = b"quorateh";
const REPORT: &[u8; 8] = b"quorater";

/// The state of a notification's sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerState {
    /// 0: it is looking for a leader.
    Looking,
    /// 1: it is a follower.
    Following,
    /// 2: it is the leader.
    Leading,
    /// 3: it is an observer.
    Observing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vote {
    /// The proposed or followed leader; `ServerId::NOBODY` from a server without a vote.
    pub leader: ServerId,
    /// The last zxid of that leader.
    pub zxid: Zxid,
    /// The number of the election round (logical clock); 0 from a voter whose disk does not count.
    pub round: i64,
    /// The current epoch of that leader. A plain number, since servers without a vote send `-2^63`.
    pub epoch: i64,
}

/// The usable history on a server's disk. A [`PeerReport`] has what is on the disk, even if it cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskHistory {
    /// Whether it has everything that this server has acknowledged.
    pub is_complete: bool,
    /// The last epoch whose initial history it has.
    pub epoch: Epoch,
    /// The last txn; 0 for an empty disk.
    pub last: Zxid,
}

/// The true state of a notification's sender.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerReport {
    pub role: PeerRole,
    pub disk: DiskSummary,
    pub lineage: Option<Lineage>,
    pub ancestors: Ancestors,
    /// `None` if the sender has none, or takes part in an exchange of members.
    pub ensemble_id: Option<String>,
    /// The text of a membership that is proposed but not committed.
    pub proposed: Option<String>,
    /// The sender's tree, if it contradicts the digest in a txn.
    pub disputed: Option<TreeDigest>,
}

/// The relationship of a notification's sender to the ensemble in its configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerRole {
    Member,
    /// It still follows another ensemble, and has no vote.
    Standby,
    /// A member that has left its source at this epoch.
    Promoted(Epoch),
}

/// A message on the election port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notification {
    pub state: PeerState,
    pub vote: Vote,
    /// The version of the format: 2 from this server, 0 from old peers.
    pub version: i32,
    /// The text of the sender's committed membership; `None` in old versions.
    pub config: Option<String>,
    /// The sender's disk. Only from a Quorate server; Apache ZooKeeper ignores data after its own fields.
    pub history: Option<DiskHistory>,
    /// `None` from Apache ZooKeeper, which ignores it.
    pub report: Option<Box<PeerReport>>,
}

/// Converts an epoch to the plain number in a vote.
pub fn raw_epoch(epoch: Epoch) -> i64 {
    i64::from(epoch.0)
}

/// The initial message of the server that opened a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialMessage {
    /// The sender's id; `i64::MAX` for an observer without an id.
    pub id: ServerId,
    /// The addresses of its election port; empty from servers before 3.5.
    pub addresses: Vec<Address>,
}

impl InitialMessage {
    /// Encodes the message. It must be sent in one write, since Apache ZooKeeper does not wait for the rest. Addresses
    /// beyond the size limit are omitted, which does no harm: peers use those in the membership.
    pub fn encode(id: ServerId, addresses: &[Address]) -> Bytes {
        let mut list = String::new();
        for text in addresses.iter().map(Address::to_string) {
            let separator = if list.is_empty() { "" } else { "|" };
            if list.len() + separator.len() + text.len() <= ADDRESSES_BYTES_MAX {
                list = list + separator + &text;
            }
        }

        // Only releases that know several addresses understand the second version, so it is used only if needed.
        let version = if list.contains('|') { HELLO_V2 } else { HELLO_V1 };
        let mut out = Writer::new();
        out.i64(version).i64(id.0).string(&list);
        out.finish()
    }

    /// Removes the message from the front of `bytes`; `None` if it is not complete yet.
    pub fn decode(bytes: &mut BytesMut) -> Result<Option<InitialMessage>, DecodeError> {
        let Some(version) = bytes.get(..8) else { return Ok(None) };
        let version = i64::from_be_bytes(version.try_into().expect("eight bytes were taken"));

        // Servers before 3.5 send only their id. Protocol versions are negative, so that the two can be told apart.
        if version >= 0 {
            bytes.advance(8);
            return Ok(Some(InitialMessage { id: ServerId(version), addresses: Vec::new() }));
        }
        if version != HELLO_V1 && version != HELLO_V2 {
            return Err(DecodeError::Unknown { field: "election protocol version", value: version });
        }

        // The message is: version (8 bytes), id (8), and the addresses as a string. Its length is checked before its
        // bytes are awaited.
        let Some(len) = bytes.get(16..20) else { return Ok(None) };
        let len = i32::from_be_bytes(len.try_into().expect("four bytes were taken"));
        let max = ADDRESSES_BYTES_MAX;
        let size = usize::try_from(len).ok().filter(|size| (1..=max).contains(size));
        let size =
            size.ok_or(DecodeError::Length { field: "election addresses", len: i64::from(len), max })?;
        if bytes.len() < 20 + size {
            return Ok(None);
        }

        let mut reader = Reader::new(bytes.split_to(20 + size).freeze());
        reader.i64("election protocol version")?;
        let id = ServerId(reader.i64("server id")?);
        let text = reader.string("election addresses")?.unwrap_or_default();

        let addresses: Option<Vec<Address>> = text.split('|').map(address).collect();
        let addresses = addresses.ok_or(DecodeError::Unknown { field: "election address", value: id.0 })?;
        if version == HELLO_V1 && addresses.len() != 1 {
            let len = addresses.len() as i64;
            return Err(DecodeError::Length { field: "election addresses", len, max: 1 });
        }
        Ok(Some(InitialMessage { id, addresses }))
    }
}

fn address(text: &str) -> Option<Address> {
    let (host, port) = text.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let port = port.parse().ok().filter(|port| *port > 0)?;
    if host.is_empty() { None } else { Some(Address { host: host.to_owned(), port }) }
}

/// Removes the next frame from the front of `bytes`, and returns its payload; `None` if it is not complete yet.
pub fn take_frame(bytes: &mut BytesMut) -> Result<Option<Bytes>, DecodeError> {
    let Some(len) = bytes.get(..4) else { return Ok(None) };
    let len = i32::from_be_bytes(len.try_into().expect("four bytes were taken"));
    let max = FRAME_BYTES_MAX;
    let size = usize::try_from(len).ok().filter(|size| (1..=max).contains(size));
    let size = size.ok_or(DecodeError::Length { field: "election frame", len: i64::from(len), max })?;
    if bytes.len() < 4 + size {
        return Ok(None);
    }
    bytes.advance(4);
    Ok(Some(bytes.split_to(size).freeze()))
}

impl Notification {
    /// Appends the frame.
    pub fn encode(&self, out: &mut BytesMut) {
        let mut payload = Writer::new();
        payload.i32(self.state.code());
        payload.i64(self.vote.leader.0).i64(self.vote.zxid.0).i64(self.vote.round).i64(self.vote.epoch);
        payload.i32(VERSION).string(self.config.as_deref().unwrap_or_default());

        // Quorate's blocks follow the fields of Apache ZooKeeper, which ignores them.
        if let Some(DiskHistory { is_complete, epoch, last }) = self.history {
            payload.raw(HISTORY).bool(is_complete).i64(raw_epoch(epoch)).i64(last.0);
        }
        self.report.iter().for_each(|report| report.encode(&mut payload));

        let len = i32::try_from(payload.bytes.len()).expect("the membership's text was received in a frame");
        out.put_i32(len);
        out.put_slice(&payload.bytes);
    }

    /// Decodes the payload of a frame. After an error the message is skipped, and the connection stays open.
    pub fn decode(payload: Bytes) -> Result<Notification, DecodeError> {
        let len = payload.len();
        let mut reader = Reader::new(payload);
        let state = PeerState::from_code(reader.i32("state")?)?;
        let (leader, zxid) = (ServerId(reader.i64("leader")?), Zxid(reader.i64("zxid")?));
        let round = reader.i64("election epoch")?;

        // Apache ZooKeeper sends 28 bytes without an epoch before 3.4, and 40 bytes without a membership in 3.4.
        let epoch = if len == 28 { raw_epoch(zxid.epoch()) } else { reader.i64("peer epoch")? };
        let vote = Vote { leader, zxid, round, epoch };

        if len == 28 || len == 40 {
            return Ok(Notification { state, vote, version: 0, config: None, history: None, report: None });
        }

        let version = reader.i32("notification version")?;
        if version < VERSION {
            return Ok(Notification { state, vote, version, config: None, history: None, report: None });
        }
        let config = reader.string("configuration")?.filter(|config| !config.is_empty());

        // Either block may be missing.
        let mut rest = reader.rest();
        let history = take_block(&mut rest, HISTORY, DiskHistory::decode);
        let report = take_block(&mut rest, REPORT, PeerReport::decode).map(Box::new);
        Ok(Notification { state, vote, version, config, history, report })
    }

    /// Whether the sender leads or follows.
    pub(crate) fn has_leader(&self) -> bool {
        matches!(self.state, PeerState::Following | PeerState::Leading)
    }

    /// The sender's disk; `None` from Apache ZooKeeper.
    pub(crate) fn disk(&self) -> Option<DiskSummary> {
        let of_history = |DiskHistory { is_complete, epoch, last }| {
            let condition = if is_complete { DiskCondition::Complete } else { DiskCondition::Incomplete };
            DiskSummary { condition, epoch, last, history: None }
        };
        self.report.as_ref().map(|report| report.disk).or(self.history.map(of_history))
    }

    /// The last txn that the sender shows to exist: on its disk, or on that of its candidate.
    pub(crate) fn last_txn(&self) -> Zxid {
        self.disk().map_or(self.vote.zxid, |disk| disk.last.max(self.vote.zxid))
    }

    /// The sender's committed membership; `None` if it has sent none, or an invalid one.
    pub(crate) fn membership(&self) -> Option<EnsembleConfig> {
        EnsembleConfig::parse(self.config.as_deref()?).ok()
    }

    /// The membership that the sender knows as proposed.
    pub(crate) fn proposed(&self) -> Option<EnsembleConfig> {
        EnsembleConfig::parse(self.report.as_ref()?.proposed.as_deref()?).ok()
    }
}

/// Removes a block with this start from the front of `bytes`; `None` for any other data.
fn take_block<T>(bytes: &mut Bytes, start: &[u8; 8], decode: fn(&mut Reader) -> Option<T>) -> Option<T> {
    if !bytes.starts_with(start) {
        return None;
    }
    let mut reader = Reader::new(bytes.slice(start.len()..));
    let block = decode(&mut reader)?;
    *bytes = reader.rest();
    Some(block)
}

impl Vote {
    /// The disk of the candidate, for a server that reports nothing but its vote.
    pub(crate) fn as_disk(&self) -> DiskSummary {
        let condition = if self.zxid >= Zxid::ZERO { DiskCondition::Complete } else { DiskCondition::Empty };
        let epoch = Epoch(u32::try_from(self.epoch).unwrap_or(0));
        DiskSummary { condition, epoch, last: self.zxid.max(Zxid::ZERO), history: None }
    }
}

impl DiskHistory {
    fn decode(reader: &mut Reader) -> Option<DiskHistory> {
        let (is_complete, epoch) = (reader.bool("complete").ok()?, decode_epoch(reader)?);
        Some(DiskHistory { is_complete, epoch, last: Zxid(reader.i64("last zxid").ok()?) })
    }
}

impl PeerReport {
    fn encode(&self, out: &mut Writer) {
        let (role, left_at) = match self.role {
            PeerRole::Member => (0, Epoch(0)),
            PeerRole::Standby => (1, Epoch(0)),
            PeerRole::Promoted(epoch) => (2, epoch),
        };
        let DiskSummary { condition, epoch, last, .. } = self.disk;
        let lineage = self.lineage.map(|lineage| lineage.to_string());

        out.raw(REPORT).i32(role).i64(raw_epoch(left_at));
        out.string(&condition.to_string()).i64(raw_epoch(epoch)).i64(last.0);
        out.buffer(lineage.as_deref().map(str::as_bytes)).buffer(self.proposed.as_deref().map(str::as_bytes));
        out.buffer(self.ensemble_id.as_deref().map(str::as_bytes)).string(&self.ancestors.to_string());
        self.disputed.iter().for_each(|disputed| disputed.encode(out));
    }

    fn decode(reader: &mut Reader) -> Option<PeerReport> {
        let role = match (reader.i32("role").ok()?, decode_epoch(reader)?) {
            (0, _) => PeerRole::Member,
            (1, _) => PeerRole::Standby,
            (2, epoch) => PeerRole::Promoted(epoch.min(Epoch::MAX)),
            (_, _) => return None,
        };
        let condition = DiskCondition::parse(&reader.string("condition").ok()??)?;
        let (epoch, last) = (decode_epoch(reader)?, Zxid(reader.i64("last zxid").ok()?));
        let lineage = reader.string("history").ok()?.and_then(|text| Lineage::parse(&text));
        let disk = DiskSummary { condition, epoch, last, history: lineage.map(|lineage| lineage.id) };
        let proposed = reader.string("proposed membership").ok()?;
        let ensemble_id = reader.string("ensemble id").ok()?;
        let ancestors = reader.string("ancestors").ok()?.and_then(|text| Ancestors::parse(&text));
        let (ancestors, disputed) = (ancestors.unwrap_or_default(), TreeDigest::decode(reader));
        Some(PeerReport { role, disk, lineage, ancestors, ensemble_id, proposed, disputed })
    }
}

fn decode_epoch(reader: &mut Reader) -> Option<Epoch> {
    u32::try_from(reader.i64("epoch").ok()?).ok().map(Epoch)
}

impl PeerState {
    fn code(self) -> i32 {
        match self {
            PeerState::Looking => 0,
            PeerState::Following => 1,
            PeerState::Leading => 2,
            PeerState::Observing => 3,
        }
    }

    fn from_code(code: i32) -> Result<PeerState, DecodeError> {
        match code {
            0 => Ok(PeerState::Looking),
            1 => Ok(PeerState::Following),
            2 => Ok(PeerState::Leading),
            3 => Ok(PeerState::Observing),
            _ => Err(DecodeError::Unknown { field: "state", value: i64::from(code) }),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::tests::a_lineage;

    fn payload(notification: &Notification) -> Bytes {
        let mut out = BytesMut::new();
        notification.encode(&mut out);
        take_frame(&mut out).expect("a frame").expect("whole")
    }

    fn leading() -> Notification {
        let vote = Vote { leader: ServerId(3), zxid: Zxid(0), round: 1, epoch: 1 };
        let config = Some("server.1=127.0.0.1:1:2:participant\nversion=0".to_owned());
        Notification { state: PeerState::Leading, vote, version: 2, config, history: None, report: None }
    }

    /// Compares with a notification captured from Apache ZooKeeper.
    #[test]
    fn notification_matches_captured_bytes() {
        let bytes = payload(&leading());
        let head = [
            &[0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 0][..],
            &[0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 2, 0, 0, 0, 44],
        ];
        assert_eq!(bytes[..44], head.concat());
        assert_eq!(Notification::decode(bytes), Ok(leading()));
    }

    #[test]
    fn older_layouts_decode_as_in_zookeeper() {
        let bytes = payload(&leading());
        let old = Notification { version: 0, config: None, ..leading() };
        assert_eq!(Notification::decode(bytes.slice(..40)), Ok(old.clone()));
        let zxid_says = Notification { vote: Vote { epoch: 0, ..old.vote }, ..old };
        assert_eq!(Notification::decode(bytes.slice(..28)), Ok(zxid_says));
        for short in [0, 27, 29, 36, 43, 60] {
            assert!(Notification::decode(bytes.slice(..short)).is_err(), "{short}");
        }
    }

    #[test]
    fn initial_message_names_its_sender() {
        let at = |host: &str| Address { host: host.to_owned(), port: 3888 };
        for (version, addresses) in [(-65_536, vec![at("::1")]), (-65_535, vec![at("::1"), at("b")])] {
            let mut bytes = BytesMut::from(&InitialMessage::encode(ServerId(2), &addresses)[..]);
            assert_eq!(bytes[..8], i64::to_be_bytes(version));
            let mut part = bytes.clone().split_to(25);
            assert_eq!(InitialMessage::decode(&mut part), Ok(None));
            assert_eq!(
                InitialMessage::decode(&mut bytes),
                Ok(Some(InitialMessage { id: ServerId(2), addresses }))
            );
            assert!(bytes.is_empty());
        }
        let many = vec![at(&"h".repeat(250)); 20];
        let mut bytes = BytesMut::from(&InitialMessage::encode(ServerId(2), &many)[..]);
        let hello = InitialMessage::decode(&mut bytes).expect("good").expect("whole");
        assert_eq!(hello.addresses, many[..8], "those that fit");
        let mut old = BytesMut::from(&7i64.to_be_bytes()[..]);
        assert_eq!(
            InitialMessage::decode(&mut old),
            Ok(Some(InitialMessage { id: ServerId(7), addresses: vec![] }))
        );
    }

    #[test]
    fn bad_initial_message_is_refused() {
        let hello = |version: i64, text: &str| {
            let mut out = Writer::new();
            out.i64(version).i64(1).string(text);
            InitialMessage::decode(&mut out.bytes)
        };
        assert!(hello(-65_535, "a:1|b:2").is_ok());
        let long = "a".repeat(2049);
        for (version, text) in [
            (-65_536, "a:1|b:2"),
            (-65_536, ""),
            (-65_536, "a"),
            (-65_536, "a:x"),
            (-1, "a:1"),
            (-65_536, &long),
        ] {
            assert!(hello(version, text).is_err(), "{text}");
        }
    }

    #[test]
    fn frame_length_is_limited() {
        for len in [0, -1, 524_289] {
            assert!(take_frame(&mut BytesMut::from(&i32::to_be_bytes(len)[..])).is_err(), "{len}");
        }
        assert_eq!(take_frame(&mut BytesMut::from(&[0, 0, 0, 2, 1][..])), Ok(None));
    }

    fn a_report() -> impl Strategy<Value = Box<PeerReport>> {
        let role = prop_oneof![
            Just(PeerRole::Member),
            Just(PeerRole::Standby),
            (0..=Epoch::MAX.0).prop_map(|epoch| PeerRole::Promoted(Epoch(epoch)))
        ];
        let foreign = DiskCondition::Foreign { leader: ServerId(2), epoch: Epoch(7) };
        let condition =
            prop_oneof![Just(DiskCondition::Complete), Just(DiskCondition::Damaged), Just(foreign)];
        let (disk, text) = ((condition, any::<u32>(), any::<i64>()), || proptest::option::of(".{1,40}"));
        let parts = (role, disk, proptest::option::of(a_lineage()), text(), text());
        parts.prop_map(|(role, (condition, epoch, last), lineage, ensemble_id, proposed)| {
            let (history, ancestors) = (lineage.map(|it| it.id), Ancestors::default().of_successor(lineage));
            let disk = DiskSummary { condition, epoch: Epoch(epoch), last: Zxid(last), history };
            let disputed = history.map(|id| TreeDigest { zxid: Zxid(last), digest: id.0 });
            Box::new(PeerReport { role, disk, lineage, ancestors, ensemble_id, proposed, disputed })
        })
    }

    proptest! {
        #[test]
        fn notifications_round_trip(
            leader: i64, zxid: i64, round: i64, epoch: i64, config in ".{1,40}",
            history in proptest::option::of((any::<bool>(), any::<u32>(), any::<i64>())),
            report in proptest::option::of(a_report()),
        ) {
            let history = history
                .map(|(is_complete, epoch, last)| DiskHistory { is_complete, epoch: Epoch(epoch), last: Zxid(last) });
            let vote = Vote { leader: ServerId(leader), zxid: Zxid(zxid), round, epoch };
            let notification =
                Notification { state: PeerState::Looking, vote, version: 2, config: Some(config), history, report };
            prop_assert_eq!(Notification::decode(payload(&notification)), Ok(notification));
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..80), version in -65_537i64..2) {
            let _ = Notification::decode(Bytes::from(bytes.clone()));
            let _ = take_frame(&mut BytesMut::from(&bytes[..]));
            let mut hello = BytesMut::from(&version.to_be_bytes()[..]);
            hello.extend_from_slice(&bytes);
            let _ = InitialMessage::decode(&mut hello);
        }
    }
}
