//! The byte stream of a client: a connect request, then one frame for each request.
//!
//! The first byte of the input sets the size of the pieces in which the rest arrives.

use bytes::{Bytes, BytesMut};
use quorate_base::wire::{DecodeError, Writer};
use quorate_proto::frame::{FRAME_BYTES_MAX, next_frame};
use quorate_proto::request::RequestHeader;
use quorate_proto::{ConnectRequest, ConnectResponse};

pub fn check_input(input: &[u8]) {
    let Some((piece, stream)) = input.split_first() else { return };
    let whole = frames(stream, stream.len().max(1));
    assert_eq!(frames(stream, usize::from(*piece).max(1)), whole, "pieces of {piece} bytes");
    let mut frames = whole.0.into_iter();
    let Some(first) = frames.next() else { return };
    connect(first);
    for mut frame in frames {
        let bytes = frame.clone();
        let Ok(header) = RequestHeader::decode(&mut frame) else {
            assert!(bytes.len() < 8, "a header in {bytes:?}");
            continue;
        };
        let mut again = Writer::new();
        again.i32(header.xid).i32(header.op).raw(&frame);
        assert_eq!(again.finish(), bytes);
    }
}

/// Returns the frames of a stream, the bytes after the last one, and the error that ended it.
fn frames(stream: &[u8], piece: usize) -> (Vec<Bytes>, Bytes, Option<DecodeError>) {
    let (mut frames, mut arrived) = (Vec::new(), BytesMut::new());
    for piece in stream.chunks(piece) {
        arrived.extend_from_slice(piece);
        loop {
            match next_frame(&mut arrived, FRAME_BYTES_MAX) {
                Ok(Some(frame)) => frames.push(frame),
                Ok(None) => break,
                // The bytes after an invalid frame depend on the size of the pieces.
                Err(error) => return (frames, Bytes::new(), Some(error)),
            }
        }
    }
    (frames, arrived.freeze(), None)
}

fn connect(frame: Bytes) {
    let Ok(request) = ConnectRequest::decode(frame) else { return };
    let mut again = Writer::new();
    again.i32(request.protocol_version).i64(request.last_zxid_seen.0).i32(request.timeout_ms);
    again.i64(request.session.0).buffer(Some(&request.password));
    if let Some(read_only) = request.read_only {
        again.bool(read_only);
    }
    assert_eq!(ConnectRequest::decode(again.finish()), Ok(request.clone()));
    let mut reply = Writer::new();
    ConnectResponse::refused(request.read_only).encode(&mut reply);
    let length = 40 + usize::from(request.read_only.is_some());
    assert_eq!(reply.bytes.len(), length, "the read-only byte is answered if it was sent");
}
