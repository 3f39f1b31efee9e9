//! Many sessions, watches and readers at once: work comes in portions, and large replies share their memory.

use crate::proto::ErrorCode;
use crate::replica::tests::*;

const EPHEMERAL: i32 = 1;

/// Sends requests of a client, and returns the addresses of the replies' parts that have at least this size.
fn large_parts(server: &mut TestServer, id: ConnId, requests: Vec<Bytes>, size: usize) -> Vec<*const u8> {
    let now = server.now;
    server.conn(id).on_frames(now.mono, &mut requests.into_iter());
    let mut events = VecDeque::from(server.conn(id).take_events());
    while let Some(event) = events.pop_front() {
        for effect in server.replica.step(now, event).collect::<Vec<_>>() {
            match effect {
                Effect::Write(seq, _) => events.push_back(Event::Zab(Input::Synced(seq))),
                Effect::SendToClient(_, message) => server.conn(id).on_message(now.mono, message),
                _ => {}
            }
        }
    }
    server.conn(id).take_bytes().parts().filter(|part| part.len() >= size).map(<[u8]>::as_ptr).collect()
}

fn names(frame: &Frame) -> Vec<String> {
    let mut reader = Reader::new(frame.body.clone());
    let count = reader.i32("count").expect("a list");
    let mut names: Vec<String> =
        (0..count).map(|_| reader.string("name").expect("a name").expect("no null")).collect();
    names.sort_unstable();
    names
}

#[test]
fn mass_expiry_is_proposed_in_portions_between_other_writes() {
    const SESSIONS: usize = 600;
    let mut server = TestServer::new();
    for number in 0..SESSIONS {
        let id = server.client();
        server.frames(id, (0..10).map(|node| create(node, &format!("/{number}-{node}"), EPHEMERAL)));
        server.disconnect(id);
    }
    server.wait(6_000);
    let bystander = server.client();
    server.disk = Disk::Manual;

    // While the disk is busy with the first portion, no tick proposes another.
    let before = server.txns.len();
    server.wait(6_000);
    assert_eq!(
        server.txns.len() - before,
        94,
        "the session that reaches 1,024 sessions and nodes is the last"
    );

    server.frames(bystander, [create(1, "/bystander", 0)]);
    server.sync_all();
    assert_eq!(server.replies(bystander).len(), 1, "the write has waited for one portion");

    // Each commit brings the next portion, without a tick.
    while server.sync_if_pending() {}
    let status = server.replica.inspect();
    assert_eq!((status.session_count, status.ephemeral_count), (1, 0));
}

#[test]
fn mass_close_starts_in_portions_between_other_writes() {
    let mut server = TestServer::new();
    let (bystander, closing) = (server.client(), (0..300).map(|_| server.client()).collect::<Vec<_>>());
    for id in &closing {
        server.frames(*id, (0..10).map(|node| create(node, &format!("/{id}-{node}"), EPHEMERAL)));
    }
    server.disk = Disk::Manual;

    let before = server.txns.len();
    for id in &closing {
        server.frames(*id, [empty_request(10, Op::CloseSession)]);
    }
    assert_eq!(server.txns.len() - before, 94);
    server.frames(bystander, [create(1, "/bystander", 0)]);
    server.sync_all();
    assert_eq!(server.replies(bystander).len(), 1, "the write has waited for one portion");

    // A client that does not wait for the reply still ends its session.
    server.disconnect(closing[299]);
    while server.sync_if_pending() {}
    let status = server.replica.inspect();
    assert_eq!((status.session_count, status.ephemeral_count), (1, 0));
    assert!(closing[..299].iter().all(|id| server.closed(*id) == Some(CloseMode::Graceful)));
}

#[test]
fn outstanding_ephemerals_of_other_sessions_do_not_count_against_the_limit() {
    let mut server = TestServer::new();
    let (one, other) = (server.client(), server.client());
    let path = |name: &str| format!("/{name}{}", "x".repeat(800_000));
    server.disk = Disk::Manual;
    server.frames(
        one,
        [
            create(1, &path("a"), EPHEMERAL),
            create(2, &path("b"), EPHEMERAL),
            create(3, &path("d"), EPHEMERAL),
        ],
    );
    server.frames(other, [create(1, &path("c"), EPHEMERAL)]);
    server.sync_all();

    let mut errors = |id| server.replies(id).iter().map(|frame| frame.err).collect::<Vec<_>>();
    assert_eq!((errors(one), errors(other)), (vec![0, 0, ErrorCode::MarshallingError.as_wire()], vec![0]));
}

#[test]
fn readers_of_a_large_node_share_its_data() {
    const SIZE: usize = 100 << 10;
    let mut server = TestServer::new();
    let (one, other) = (server.client(), server.client());
    server.request(one, create(1, "/large", 0));
    server.request(one, set_data(2, "/large", &[7; SIZE], -1));

    // The event loop answers a read between two writes, and the connection any other.
    let get = || read(3, Op::GetData, "/large", Watch::No);
    let alone = large_parts(&mut server, one, vec![get()], SIZE);
    let between = large_parts(&mut server, other, vec![create(1, "/a", 0), get(), create(4, "/b", 0)], SIZE);
    assert_eq!((alone.len(), &between), (1, &alone));
}

#[test]
fn unsent_reply_keeps_the_data_that_was_read() {
    const SIZE: usize = 100 << 10;
    let mut server = TestServer::new();
    let (writer, reader) = (server.client(), server.client());
    server.request(writer, create(1, "/large", 0));
    server.request(writer, set_data(2, "/large", &[7; SIZE], -1));

    let now = server.now.mono;
    server.conn(reader).on_frame(now, read(1, Op::GetData, "/large", Watch::No));
    server.request(writer, set_data(3, "/large", &[8; SIZE], -1));
    let frame = Frame::decode(server.conn(reader).take_bytes().finish().slice(4..));
    assert!(frame.body[4..4 + SIZE] == [7; SIZE] && frame.stat().version == 1);
}

#[test]
fn cached_lists_follow_creates_and_deletes() {
    // Too short for the cache, encoded under the lock, and encoded after it.
    for count in [10, 1_000, 9_000] {
        let mut server = TestServer::new();
        let (one, other) = (server.client(), server.client());
        let mut expected: Vec<String> = (0..count).map(|number| format!("child-{number:020}")).collect();
        server.request(one, create(1, "/p", 0));
        server.frames(one, expected.iter().map(|name| create(2, &format!("/p/{name}"), 0)));
        server.take(one);
        let list = || read(3, Op::GetChildren, "/p", Watch::No);

        // The read between two writes is encoded only after the second is applied.
        let first = format!("/p/{}", expected.remove(0));
        server.frames(one, [delete(4, &first, -1), list(), create(5, "/p/new", 0)]);
        assert_eq!(names(&server.replies(one)[1]), expected);

        expected.push("new".to_owned());
        assert_eq!(names(&server.request_one(other, list())), expected);
        if count >= 1_000 {
            let parts = large_parts(&mut server, one, vec![list()], count * 20);
            assert_eq!(
                (parts.len(), &large_parts(&mut server, other, vec![list()], count * 20)),
                (1, &parts)
            );
        }

        server.request(one, delete(6, "/p/new", -1));
        expected.pop();
        assert_eq!(names(&server.request_one(other, list())), expected);
    }
}

#[test]
fn long_set_watches_registers_every_portion_and_gets_one_reply() {
    let mut server = TestServer::new();
    let id = server.client();
    let lists = [700, 1_500, 300];
    let set = request(-8, Op::SetWatches, |writer| {
        writer.i64(0);
        for (list, count) in lists.into_iter().enumerate() {
            writer.count(count);
            for number in 0..count {
                writer.string(&format!("/{list}-{number}"));
            }
        }
    });

    // The nodes are missing: data and child watches fire, in their order, and exist watches are registered.
    let frames = server.request(id, set);
    let fired: Vec<String> = events(&frames).into_iter().map(|(_, path)| path).collect();
    let paths = |list: usize| (0..lists[list]).map(move |number| format!("/{list}-{number}"));
    assert_eq!(fired, paths(0).chain(paths(2)).collect::<Vec<_>>());
    assert_eq!((frames.len(), frames[fired.len()].xid), (fired.len() + 1, -8));
    assert_eq!(server.replica.inspect().watch_count, lists[1]);
}

#[test]
fn connection_prepares_fewer_replies_while_the_server_is_over_its_budget() {
    const SIZE: usize = 10 << 10;
    let mut server = TestServer::new();
    let (id, service) = (server.client(), server.replica.service());
    server.request(id, create(1, "/n", 0));
    server.request(id, set_data(2, "/n", &[7; SIZE], -1));
    let conn = server.conn(id);

    let slow_clients = service.unsent.hold(32 << 20);
    conn.on_frames(Millis(0), &mut (1..=12).map(|xid| read(xid, Op::GetData, "/n", Watch::No)));
    assert_eq!(conn.take_bytes().len() / SIZE, 1);
    drop(slow_clients);
    assert_eq!(conn.take_bytes().len() / SIZE, 11);
}
