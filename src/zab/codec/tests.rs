//! The codec against observed bytes, truncated and damaged streams, and arbitrary packets.

use bytes::BufMut;
use proptest::prelude::*;

use super::encoder::encode;
use super::*;
use crate::codec::packet::QuorateExtension;
use quorate_base::DiskSpace;
use quorate_base::wire::Writer;

fn hex(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text.bytes().filter(u8::is_ascii_hexdigit).collect();
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).expect("ascii"), 16).expect("hex");
    digits.chunks(2).map(byte).collect()
}

fn bytes_of(packet: &Packet) -> Vec<u8> {
    let mut out = BytesMut::new();
    encode(packet, &mut out);
    out.to_vec()
}

fn decode(side: Side, bytes: &[u8]) -> Result<Option<Packet>, DecodeError> {
    Decoder::new(side, Limits::default()).feed(&mut BytesMut::from(bytes))
}

/// Feeds one byte at a time, so that every incomplete packet is tried.
fn decode_in_pieces(side: Side, bytes: &[u8]) -> Vec<Packet> {
    let mut decoder = Decoder::new(side, Limits::default());
    let mut buffer = BytesMut::new();
    let mut packets = Vec::new();
    for byte in bytes {
        buffer.put_u8(*byte);
        packets.extend(decoder.feed(&mut buffer).expect("good bytes"));
    }
    assert!(buffer.is_empty());
    packets
}

/// Bytes observed on an ensemble of Apache ZooKeeper.
#[test]
fn captured_packets_round_trip() {
    let zxid = |raw| Zxid(raw);
    let session = SessionId(0x0100_0020_b48a_0000);
    let learner = [
        (
            "00000010 0000000000000000 00000014 0000000000000009 00010000 0000000000000000 ffffffff",
            Packet::LearnerInfo {
                observer: true,
                accepted: Epoch(0),
                id: Some(ServerId(9)),
                config_version: Some(Zxid(0)),
                mark: None,
            },
        ),
        (
            "00000012 0000000000000000 00000004 00000000 ffffffff",
            Packet::AckEpoch { current: Some(Epoch(0)), last: Zxid(0) },
        ),
        ("00000003 0000000100000000 ffffffff ffffffff", Packet::Ack(zxid(0x1_0000_0000))),
        (
            "00000005 0000000100000002 0000000c 01000020b48a0000 00000fa0 ffffffff",
            Packet::Pong { zxid: zxid(0x1_0000_0002), touched: vec![(session, 4000)] },
        ),
        (
            "00000006 ffffffffffffffff 0000000c 01000020b48a0000 00000fa0 ffffffff",
            Packet::Revalidate { session, timeout_ms: 4000 },
        ),
        (
            "00000001 ffffffffffffffff 0000003b 0900000000000001 00000001 00000001 00000004 2f6e6577 00000000 \
             00000001 0000001f 00000005 776f726c64 00000006 616e796f6e65 00000001 00000000",
            Packet::Request(ForwardedRequest {
                session: SessionId(0x0900_0000_0000_0001),
                cxid: 1,
                op: 1,
                body: Bytes::from(hex(
                    "00000004 2f6e6577 00000000 00000001 0000001f 00000005 776f726c64 00000006 616e796f6e65 00000001",
                )),
                identities: Default::default(),
            }),
        ),
    ];
    for (text, packet) in learner {
        assert_eq!(bytes_of(&packet), hex(text), "{packet:?}");
        assert_eq!(decode_in_pieces(Side::Leader, &hex(text)), vec![packet]);
    }
    let leader = [
        (
            "00000011 0000000100000000 00000004 00010000 ffffffff",
            Packet::LeaderInfo { epoch: Epoch(1), mark: None },
        ),
        ("0000000c ffffffffffffffff ffffffff ffffffff", Packet::UpToDate),
        ("00000005 0000000100000002 ffffffff ffffffff", Packet::Ping(zxid(0x1_0000_0002))),
        (
            "00000006 ffffffffffffffff 00000009 01000020b48a0000 01 ffffffff",
            Packet::Revalidated { session, valid: true, info: None },
        ),
        ("00000007 0000000000000000 ffffffff ffffffff", Packet::Sync),
    ];
    for (text, packet) in leader {
        assert_eq!(bytes_of(&packet), hex(text), "{packet:?}");
        assert_eq!(decode_in_pieces(Side::Learner, &hex(text)), vec![packet]);
    }
}

fn snapshot_body() -> Bytes {
    let mut body = Writer::new();
    body.count(1).i64(7).i32(4000);
    body.count(1).i64(1).count(2);
    for _ in 0..2 {
        body.i32(31).string("world").string("anyone");
    }
    for path in ["", "/zookeeper", "/a"] {
        body.string(path).buffer((path != "/a").then_some(path.as_bytes())).i64(1).raw(&[0; 60]);
    }
    body.string("/");
    body.finish()
}

#[test]
fn snapshot_stream_ends_where_its_structure_ends() {
    let snap = Packet::Snap { zxid: Zxid(5), body: snapshot_body() };
    let new_leader = Packet::NewLeader { zxid: Zxid(1 << 32), config: Some("version=0".to_owned()) };
    let bytes = [bytes_of(&snap), bytes_of(&new_leader)].concat();
    assert_eq!(decode_in_pieces(Side::Learner, &bytes), vec![snap.clone(), new_leader]);
    assert_eq!(decode(Side::Learner, &bytes), Ok(Some(snap.clone())));
    let mut bad = bytes_of(&snap);
    let last = bad.len() - 1;
    bad[last] = b'?';
    assert!(decode(Side::Learner, &bad).is_err());
}

#[test]
fn long_snapshot_stream_is_passed_on_in_parts() {
    let mut body = Writer::new();
    body.count(9_000).raw(&[0; 12 * 9_000]).count(0);
    for bytes in (0..300).chain([200_000]) {
        body.string("/node").buffer(Some(&vec![7; bytes])).i64(1).raw(&[0; 60]);
    }
    body.string("/");
    let body = body.finish();
    let stream =
        [bytes_of(&Packet::Snap { zxid: Zxid(5), body: body.clone() }), bytes_of(&Packet::UpToDate)].concat();

    for piece_bytes in [1, 1_001, 40_000] {
        let (mut decoder, mut arrived) = (Decoder::new(Side::Learner, Limits::default()), BytesMut::new());
        let (mut joined, mut others) = (Vec::new(), Vec::new());
        for piece in stream.chunks(piece_bytes) {
            arrived.extend_from_slice(piece);
            while let Some(packet) = decoder.feed(&mut arrived).expect("a valid stream") {
                match packet {
                    Packet::SnapPart(part) | Packet::Snap { zxid: Zxid(5), body: part } => {
                        joined.extend(part)
                    }
                    other => others.push(other),
                }
            }
            assert!(arrived.len() < 40_000, "{} bytes are kept", arrived.len());
        }
        assert!(joined == body && others == [Packet::UpToDate], "pieces of {piece_bytes} bytes");
    }
}

#[test]
fn oversized_length_is_rejected_before_its_payload_arrives() {
    let mut bytes = hex("00000002 0000000100000001 00200000");
    assert!(decode(Side::Learner, &bytes).is_err());
    bytes = hex("00000002 0000000100000001 fffffffe");
    assert!(decode(Side::Learner, &bytes).is_err());
    bytes = hex("00000001 0000000000000000 00000000 00100000");
    assert!(decode(Side::Leader, &bytes).is_err());
    bytes = hex("0000000f 0000000000000000 ffffffff ffffffff 00000000 00000000 7fffffff");
    assert!(decode(Side::Learner, &bytes).is_err());
}

#[test]
fn decode_error_names_the_missing_field() {
    let pong = hex("00000005 0000000000000000 ffffffff ffffffff");
    assert_eq!(decode(Side::Leader, &pong), Err(DecodeError::Null { field: "touched sessions" }));
    let short = hex("00000002 0000000100000001 00000002 0000 ffffffff");
    assert!(matches!(decode(Side::Learner, &short), Err(DecodeError::TooShort { field: "txn header", .. })));
}

#[test]
fn unknown_packet_type_is_skipped() {
    let bytes = [hex("00000063 0000000000000000 ffffffff ffffffff"), bytes_of(&Packet::Sync)].concat();
    assert_eq!(decode(Side::Learner, &bytes), Ok(Some(Packet::Sync)));
}

fn proposal(zxid: i64, body: Vec<u8>) -> Proposal {
    let mut txn = Writer::new();
    txn.i64(1).i32(2).i64(zxid).i64(3).i32(4).raw(&body);
    Proposal { zxid: Zxid(zxid), txn: txn.finish() }
}

fn a_mark() -> impl Strategy<Value = Option<Box<QuorateExtension>>> {
    let ensemble_id = proptest::option::of("[a-z0-9-]{0,40}");
    let policy = proptest::collection::vec(any::<u8>(), 0..40).prop_map(Bytes::from);
    let sessions = (any::<i64>().prop_map(SessionId), proptest::option::of(policy));
    let parts = (
        ensemble_id,
        proptest::option::of(sessions),
        proptest::option::of(crate::tests::a_lineage()),
        any::<Option<u16>>(),
    );
    let mark = parts.prop_map(|(ensemble_id, guest, lineage, keeper_flags)| {
        let (sessions, client_policy) = guest.unzip();
        QuorateExtension {
            ensemble_id,
            sessions,
            client_policy: client_policy.flatten(),
            lineage,
            ancestors: quorate_base::Ancestors::default().of_successor(lineage),
            dropped: quorate_base::DroppedZxids::default().continued(
                Zxid(keeper_flags.unwrap_or(0).into()),
                Epoch(0),
                Zxid(1 << 32),
            ),
            standalone_after: keeper_flags.map(|flags| Zxid(flags.into())),
            keeper_flags,
            accepts_renewals: keeper_flags.is_some(),
            accepts_claims: keeper_flags.is_some(),
            accepts_ranges: lineage.is_some(),
            pings_often: lineage.is_none(),
            has_resume_info: keeper_flags.is_none(),
            witness_of: keeper_flags.map(|flags| Epoch(flags.into())),
            has_no_alternative: sessions.is_some(),
        }
    });
    proptest::option::of(mark.prop_map(Box::new))
}

fn from_learners() -> impl Strategy<Value = Packet> {
    let identity = ("[a-z]{0,5}", ".{0,8}").prop_map(|(scheme, id)| Id::new(scheme, id));
    let identities = proptest::collection::vec(identity, 0..3).prop_map(Arc::new);
    let body = proptest::collection::vec(any::<u8>(), 0..40).prop_map(Bytes::from);
    let request = (any::<i64>(), any::<i32>(), any::<i32>(), body, identities);
    prop_oneof![
        (any::<bool>(), 0..=Epoch::MAX.0, any::<i64>(), any::<i64>(), a_mark()).prop_map(
            |(observer, accepted, id, version, mark)| Packet::LearnerInfo {
                observer,
                accepted: Epoch(accepted),
                id: Some(ServerId(id)),
                config_version: Some(Zxid(version)),
                mark,
            }
        ),
        (proptest::option::of(0..=Epoch::MAX.0), any::<i64>())
            .prop_map(|(current, last)| Packet::AckEpoch { current: current.map(Epoch), last: Zxid(last) }),
        (0..=Epoch::MAX.0, any::<i64>()).prop_map(|(current, last)| Packet::AckEpochForSnapshot {
            current: Epoch(current),
            last: Zxid(last)
        }),
        prop_oneof![Just(DiskSpace::Enough), Just(DiskSpace::Low), Just(DiskSpace::Scarce)]
            .prop_map(Packet::SpaceReport),
        any::<u64>().prop_map(Packet::MemoryLimit),
        Just(Packet::DiskProgress),
        any::<i64>().prop_map(|zxid| Packet::Ack(Zxid(zxid))),
        Just(Packet::Renew),
        (any::<i64>(), proptest::collection::vec((any::<i64>(), any::<i32>()), 0..4)).prop_map(
            |(zxid, touched)| Packet::Pong {
                zxid: Zxid(zxid),
                touched: touched.into_iter().map(|(session, ms)| (SessionId(session), ms)).collect(),
            }
        ),
        request.prop_map(|(session, cxid, op, body, identities)| {
            Packet::Request(ForwardedRequest { session: SessionId(session), cxid, op, body, identities })
        }),
    ]
}

fn an_anchor() -> impl Strategy<Value = Option<PrevTxn>> {
    let anchor = |(zxid, checksum)| PrevTxn { zxid: Zxid(zxid), checksum };
    proptest::option::of((any::<i64>(), any::<u32>()).prop_map(anchor))
}

fn from_leaders() -> impl Strategy<Value = Packet> {
    use crate::WriteRoom::{All, Locks, Nothing, Parents, Releases};
    let txn = (any::<i64>(), proptest::collection::vec(any::<u8>(), 0..40));
    let txn = txn.prop_map(|(zxid, body)| proposal(zxid, body));
    prop_oneof![
        (0..=Epoch::MAX.0, a_mark())
            .prop_map(|(epoch, mark)| Packet::LeaderInfo { epoch: Epoch(epoch), mark }),
        (any::<i64>(), an_anchor()).prop_map(|(zxid, anchor)| Packet::Diff(Zxid(zxid), anchor)),
        (any::<i64>(), an_anchor()).prop_map(|(zxid, anchor)| Packet::Trunc(Zxid(zxid), anchor)),
        any::<i64>().prop_map(|zxid| Packet::Snap { zxid: Zxid(zxid), body: snapshot_body() }),
        (any::<i64>(), proptest::option::of(".{1,20}"))
            .prop_map(|(zxid, config)| Packet::NewLeader { zxid: Zxid(zxid), config }),
        proptest::collection::vec(any::<i64>().prop_map(SessionId), 0..4)
            .prop_map(|closing| Packet::Renewed { closing }),
        proptest::sample::select(vec![Nothing, Releases, Locks, Parents, All]).prop_map(Packet::Room),
        txn.clone().prop_map(Packet::Proposal),
        txn.clone().prop_map(Packet::Inform),
        (any::<i64>(), txn)
            .prop_map(|(leader, proposal)| Packet::InformAndActivate { leader: ServerId(leader), proposal }),
        any::<i64>().prop_map(|zxid| Packet::Commit(Zxid(zxid))),
        (any::<i64>(), any::<i64>()).prop_map(|(zxid, leader)| Packet::CommitAndActivate {
            zxid: Zxid(zxid),
            leader: ServerId(leader)
        }),
        (any::<i64>(), any::<i64>(), any::<i64>()).prop_map(|(leader, last, round)| {
            Packet::TransferLeadership { leader: ServerId(leader), last: Zxid(last), round }
        }),
    ]
}

proptest! {
    #[test]
    fn learner_packets_round_trip(packets in proptest::collection::vec(from_learners(), 1..4)) {
        let bytes: Vec<u8> = packets.iter().flat_map(bytes_of).collect();
        prop_assert_eq!(decode_in_pieces(Side::Leader, &bytes), packets);
    }

    #[test]
    fn leader_packets_round_trip(packets in proptest::collection::vec(from_leaders(), 1..4)) {
        let bytes: Vec<u8> = packets.iter().flat_map(bytes_of).collect();
        prop_assert_eq!(decode_in_pieces(Side::Learner, &bytes), packets);
    }

    #[test]
    fn arbitrary_bytes_never_panic(kind in 0..21, bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        for side in [Side::Leader, Side::Learner] {
            let mut buffer = BytesMut::new();
            buffer.put_i32(kind);
            buffer.extend_from_slice(&bytes);
            let mut decoder = Decoder::new(side, Limits::default());
            while let Ok(Some(_)) = decoder.feed(&mut buffer) {}
        }
    }

    #[test]
    fn damaged_snapshot_never_panics(at in 0usize..400, value: u8) {
        let mut bytes = bytes_of(&Packet::Snap { zxid: Zxid(1), body: snapshot_body() });
        let at = at % bytes.len();
        bytes[at] = value;
        let mut decoder = Decoder::new(Side::Learner, Limits::default());
        let mut buffer = BytesMut::from(&bytes[..]);
        while let Ok(Some(_)) = decoder.feed(&mut buffer) {}
    }
}

/// Apache ZooKeeper reads the fields that it knows: a PING is a sign of life without sessions, and an epoch is an epoch.
#[test]
fn apache_leader_ignores_learner_extensions() {
    let data_of = |packet: &Packet| {
        Reader::new(Bytes::from(bytes_of(packet)).slice(12..)).buffer("data").expect("a record")
    };
    assert_eq!(data_of(&Packet::SpaceReport(DiskSpace::Low)), Some(Bytes::new()));
    assert_eq!(data_of(&Packet::MemoryLimit(1 << 28)), Some(Bytes::new()));
    assert_eq!(data_of(&Packet::DiskProgress), Some(Bytes::new()));
    let request = Packet::AckEpochForSnapshot { current: Epoch(3), last: Zxid(7) };
    let plain = Packet::AckEpoch { current: Some(Epoch(3)), last: Zxid(7) };
    assert_eq!(data_of(&request).expect("data")[..4], data_of(&plain).expect("data")[..]);
}

#[test]
fn packets_of_a_pause_survive_a_round_trip() {
    let (session, ticket) = (SessionId(-7), Ticket { epoch: Epoch(3), number: 9 });
    let claims = [
        Claim::Resume { timeout_ms: 4_000, holds_reads: true },
        Claim::Kept(ticket),
        Claim::Kept(Ticket::default()),
    ];
    let info = Some(crate::ResumeInfo { last_write: Zxid(7), has_all_moves: true });
    let replies = [
        Packet::Claimed(session, Some(ticket), info),
        Packet::Claimed(session, Some(ticket), None),
        Packet::Claimed(session, None, None),
        Packet::Revalidated { session, valid: true, info },
        Packet::Dismiss,
        Packet::MoveUnrecorded,
        Packet::NewEpoch { has_quorum: true },
    ];
    for (side, packets) in [
        (Side::Leader, claims.map(|it| Packet::Claim(session, it)).to_vec()),
        (Side::Learner, replies.to_vec()),
    ] {
        for packet in packets {
            let mut bytes = BytesMut::new();
            encode(&packet, &mut bytes);
            assert_eq!(Decoder::new(side, Limits::default()).feed(&mut bytes), Ok(Some(packet)));
        }
    }
}

#[test]
fn commit_range_must_ascend_within_one_epoch() {
    for (first, last, is_valid) in
        [(1, 2, true), (2, 2, false), (3, 2, false), (-1, 2, false), (1, 1 << 32, false)]
    {
        let packet = Packet::CommitRange { first: Zxid(first), last: Zxid(last) };
        let decoded = Decoder::new(Side::Learner, Limits::default()).feed(&mut bytes_of(&packet)[..].into());
        assert_eq!(decoded.ok(), is_valid.then_some(Some(packet)));
    }
}

#[test]
fn request_never_gets_the_identities_of_the_previous_one() {
    let (ip, admin) = (("ip", "::1"), ("super", ""));
    let lists: [&[_]; _] = [
        &[ip, admin],
        &[ip, admin],
        &[ip],
        &[],
        &[ip],
        &[("ip", "::2")],
        &[("sasl", "::2")],
        &[("sas", "l::2")],
        &[ip],
        &[ip, admin],
    ];
    let packets = lists.map(|list| {
        let identities = Arc::new(list.iter().map(|(scheme, id)| Id::new(*scheme, *id)).collect());
        Packet::Request(ForwardedRequest {
            session: SessionId(1),
            cxid: 1,
            op: 5,
            body: Bytes::new(),
            identities,
        })
    });
    assert_eq!(decode_in_pieces(Side::Leader, &Vec::from_iter(packets.iter().flat_map(bytes_of))), packets);
}
