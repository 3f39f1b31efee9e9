//! The byte stream of the quorum port. The first byte of the input sets the receiving side, and the size of the pieces
//! in which the rest arrives.

use bytes::{Bytes, BytesMut};
use quorate_base::wire::DecodeError;
use quorate_zab::codec::encoder::encode;
use quorate_zab::codec::{Decoder, Limits, Side};
use quorate_zab::packet::Packet;

pub fn check_input(input: &[u8]) {
    let Some((first, stream)) = input.split_first() else { return };
    let side = if first & 1 == 0 { Side::Leader } else { Side::Learner };
    let whole = packets(side, stream, stream.len().max(1));
    let piece = usize::from(first >> 1).max(1);
    assert_eq!(packets(side, stream, piece), whole, "pieces of {piece} bytes");
    for packet in &whole.0 {
        let mut again = BytesMut::new();
        encode(packet, &mut again);
        let (packets, left, error) = packets(side, &again, again.len());
        assert_eq!((&packets[..], &left[..], error), (std::slice::from_ref(packet), &[][..], None));
    }
}

/// Returns the packets of a stream, the bytes after the last one, and the error that ended it.
fn packets(side: Side, stream: &[u8], piece: usize) -> (Vec<Packet>, Bytes, Option<DecodeError>) {
    let mut decoder = Decoder::new(side, Limits::default());
    let (mut packets, mut arrived) = (Vec::new(), BytesMut::new());

    // Where a snapshot is divided depends on the size of the pieces, so its parts are joined.
    let mut parts = BytesMut::new();
    for piece in stream.chunks(piece) {
        arrived.extend_from_slice(piece);
        loop {
            match decoder.feed(&mut arrived) {
                Ok(Some(Packet::SnapPart(part))) => parts.extend_from_slice(&part),
                Ok(Some(Packet::Snap { zxid, body })) => {
                    parts.extend_from_slice(&body);
                    packets.push(Packet::Snap { zxid, body: parts.split().freeze() });
                }
                Ok(Some(packet)) => packets.push(packet),
                Ok(None) => break,
                // The bytes after an invalid packet depend on the size of the pieces.
                Err(error) => return (packets, Bytes::new(), Some(error)),
            }
        }
    }
    parts.extend_from_slice(&arrived);
    (packets, parts.freeze(), None)
}
