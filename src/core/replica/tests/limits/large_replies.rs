//! A `multiRead` with a large reply, which is sent or withheld, and fails only at a configured limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;

use crate::memory_gauge::Capacity;
use crate::proto::{ErrorCode, Op};
use crate::replica::MultiReadLimits;
use crate::replica::event::CloseMode;
use crate::replica::tests::TestServer;
use crate::replica::tests::frames::{Watch, create, read, request, set_data};
use quorate_base::ConnId;
use quorate_base::wire::Reader;

/// Returns a server with the nodes `/0`, `/1`, … of these sizes, and a client.
fn server_with(sizes: &[usize]) -> (TestServer, ConnId) {
    let mut server = TestServer::new();
    let id = server.client();
    for (number, size) in sizes.iter().enumerate() {
        let path = format!("/{number}");
        assert_eq!(server.err(id, create(1, &path, 0)), 0);
        assert_eq!(server.err(id, set_data(1, &path, &vec![number as u8; *size], -1)), 0);
    }
    (server, id)
}

/// Returns a multiRead with the xid 2 that repeats `reads`.
fn multi_read(reads: &[(Op, Option<&str>)], times: usize) -> Bytes {
    request(2, Op::MultiRead, |writer| {
        for (op, path) in reads.repeat(times) {
            writer.i32(op.as_wire()).bool(false).i32(-1).buffer(path.map(str::as_bytes)).bool(false);
        }
        writer.i32(-1).bool(true).i32(-1);
    })
}

#[test]
fn long_reply_has_the_results_of_short_ones() {
    let (mut server, id) = server_with(&[0, 900, 5_000, 20_000]);
    let mut reads = ["/0", "/1", "/missing", "/2", "/3"].map(|path| (Op::GetData, Some(path))).to_vec();
    reads.push((Op::GetChildren, Some("/")));
    let short = server.request_one(id, multi_read(&reads, 1)).body;
    let (results, end) = short.split_at(short.len() - 9);
    let expected = [&results.repeat(1_000), end].concat();

    let long = server.request_one(id, multi_read(&reads, 1_000));
    assert!(long.err == 0 && long.body == expected, "error {}, {} bytes", long.err, long.body.len());

    // Between two writes, the event loop executes the read.
    server.frames(id, [create(1, "/0/a", 0), multi_read(&reads[1..], 1_000), create(3, "/0/b", 0)]);
    let replies = server.replies(id);
    assert_eq!(
        replies.iter().map(|reply| (reply.xid, reply.err)).collect::<Vec<_>>(),
        [(1, 0), (2, 0), (3, 0)]
    );
    assert!(replies[1].body.len() > 25_000_000);

    let failing = [&reads[1..].repeat(1_000), &[(Op::GetData, None)][..]].concat();
    let failed = server.request_one(id, multi_read(&failing, 1));
    assert!(failed.err == ErrorCode::MarshallingError.as_wire() && failed.body == replies[1].body);
}

#[test]
fn reply_without_memory_closes_the_connection_after_the_earlier_replies() {
    let get = |xid| read(xid, Op::GetData, "/0", Watch::No);
    let set = |xid| set_data(xid, "/0", b"", -1);
    for (before, after) in [(get(1), get(3)), (set(1), get(3)), (set(1), set(3))] {
        let (mut server, id) = server_with(&[0, 900]);
        let free = Arc::new(AtomicU64::new(10));
        let measured = Arc::clone(&free);
        server.replica.service().memory.attach(Capacity::Limit(100), move |_| measured.load(Relaxed));
        let reads = |times| multi_read(&[(Op::GetData, Some("/1"))], times);
        assert_eq!(server.err(id, reads(5_000)), 0);

        free.store(9, Relaxed);
        assert_eq!(server.err(id, reads(500)), 0, "a short reply is always sent");
        server.frames(id, [before, reads(5_000), after]);
        assert_eq!(
            server.replies(id).iter().map(|reply| (reply.xid, reply.err)).collect::<Vec<_>>(),
            [(1, 0)]
        );
        assert_eq!(server.closed(id), Some(CloseMode::Graceful));
        assert_eq!(server.replica.inspect().session_count, 1);
    }
}

#[test]
fn reply_that_no_frame_can_hold_closes_the_connection() {
    let (mut server, id) = server_with(&[900_000]);
    assert!(server.request(id, multi_read(&[(Op::GetData, Some("/0"))], 2_400)).is_empty());
    assert_eq!(server.closed(id), Some(CloseMode::Graceful));
}

#[test]
fn list_of_unknown_size_is_sent_or_counts_against_the_frame() {
    // So many children are not encoded under the lock. Their names are far longer than usual.
    let (mut server, id) = server_with(&[0, 1_000_000]);
    server.frames(id, (0..8_200).map(|number| create(1, &format!("/0/{number:0300}"), 0)));
    assert!(server.replies(id).iter().all(|reply| reply.err == 0));

    let list = (Op::GetChildren, Some("/0"));
    let reads = [vec![(Op::GetData, Some("/1")); 2_146], vec![list]].concat();
    assert!(server.request(id, multi_read(&reads, 1)).is_empty());
    assert_eq!(server.closed(id), Some(CloseMode::Graceful));

    let id = server.client();
    let body = server.request_one(id, multi_read(&[list], 1)).body;
    assert_eq!(Reader::new(body.slice(9..)).i32("count"), Ok(8_200));
}

#[test]
fn configured_limits_give_bad_arguments() {
    let mut settings = crate::replica::tests::settings();
    settings.clients.multi_read = MultiReadLimits { reads_max: 5, content_bytes_max: 10 };
    let mut server = TestServer::with(settings, Default::default());
    let id = server.client();
    for write in [create(1, "/a", 0), create(1, "/a/é", 0), set_data(1, "/a", b"123", -1)] {
        assert_eq!(server.err(id, write), 0);
    }

    for (op, path, most) in [(Op::GetData, "/missing", 5), (Op::GetData, "/a", 3), (Op::GetChildren, "/a", 2)]
    {
        let errs = [most, most + 1].map(|times| server.err(id, multi_read(&[(op, Some(path))], times)));
        assert_eq!(errs, [0, ErrorCode::BadArguments.as_wire()], "{op:?} {path}");
    }
}
