//! Watches: which changes fire them, and when their events arrive.

use super::test_ensemble::{TestEnsemble, sync};
use super::*;

const CREATED: i32 = 1;
const DELETED: i32 = 2;
const DATA_CHANGED: i32 = 3;
const CHILDREN_CHANGED: i32 = 4;

fn add_watch(path: &str, mode: i32) -> Bytes {
    request(1, Op::AddWatch, |writer| {
        writer.string(path).i32(mode);
    })
}

fn watches_of(op: Op, path: &str, kind: i32) -> Bytes {
    request(1, op, |writer| {
        writer.string(path).i32(kind);
    })
}

/// Returns the watch events that a client has received, in order.
fn new_events(server: &mut TestServer, id: ConnId) -> Vec<(i32, String)> {
    events(&server.replies(id))
}

fn event(kind: i32, path: &str) -> (i32, String) {
    (kind, path.to_owned())
}

/// Registers watches by `register` before each kind of change, and returns the events of each.
fn all_changes(register: &dyn Fn(&mut TestServer, ConnId)) -> Vec<Vec<(i32, String)>> {
    let mut server = TestServer::new();
    let (id, other) = (server.client(), server.client());
    let mut seen = Vec::new();
    for (before, change) in [
        (vec![], create(1, "/p", 0)),
        (vec![create(1, "/p", 0)], delete(1, "/p", -1)),
        (vec![create(1, "/p", 0)], set_data(1, "/p", b"", -1)),
        (vec![create(1, "/p", 0)], create(1, "/p/c", 0)),
        (vec![create(1, "/p", 0), create(1, "/p/c", 0)], delete(1, "/p/c", -1)),
        (vec![create(1, "/p", 0), create(1, "/p/c", 0)], set_data(1, "/p/c", b"", -1)),
        (vec![create(1, "/p", 0), create(1, "/p/c", 0)], create(1, "/p/c/d", 0)),
        (vec![create(1, "/p", 0)], set_acl(1, "/p", &open_acl(), -1)),
        (vec![create(1, "/p", 0)], create(1, "/p", 0)),
    ] {
        for path in ["/p/c/d", "/p/c", "/p"] {
            server.request(other, delete(1, path, -1));
        }
        for request in before {
            assert_eq!(server.err(other, request), 0);
        }
        server.request(id, watches_of(Op::RemoveWatches, "/p", 3));
        server.replies(id);
        register(&mut server, id);
        server.replies(id);
        server.request(other, change);
        seen.push(new_events(&mut server, id));
    }
    seen
}

/// Behaviour 125: a child watch fires when the node is deleted or a direct child is created or deleted, but
/// not for a child's data or for grandchildren.
///
/// Behaviour 126: an exists watch on an existing node also fires on setData.
///
/// Behaviour 127: creating a child fires NodeChildrenChanged on the parent, but not NodeDataChanged.
///
/// Behaviour 130: changes fire only the event types 1 to 4: created, deleted, data changed and children
/// changed.
///
/// Behaviour 136: a recursive watch fires when its node or a descendant is created, deleted or changed, but
/// never fires NodeChildrenChanged.
///
/// Behaviour 149: setACL fires no watch.
#[test]
fn each_change_fires_the_same_events_as_zookeeper() {
    let exists = all_changes(&|server, id| {
        server.request(id, read(1, Op::Exists, "/p", Watch::Yes));
    });
    let deleted = vec![event(DELETED, "/p")];
    let changed = vec![event(DATA_CHANGED, "/p")];
    let children = vec![event(CHILDREN_CHANGED, "/p")];
    let none = Vec::new;
    assert_eq!(
        exists,
        [
            vec![event(CREATED, "/p")],
            deleted.clone(),
            changed.clone(),
            none(),
            none(),
            none(),
            none(),
            none(),
            none()
        ]
    );
    let data = all_changes(&|server, id| {
        server.request(id, read(1, Op::GetData, "/p", Watch::Yes));
    });
    assert_eq!(
        data,
        [none(), deleted.clone(), changed.clone(), none(), none(), none(), none(), none(), none()]
    );
    let child = all_changes(&|server, id| {
        server.request(id, read(1, Op::GetChildren, "/p", Watch::Yes));
    });
    let expected =
        [none(), deleted.clone(), none(), children.clone(), children.clone(), none(), none(), none(), none()];
    assert_eq!(child, expected);
    let persistent = all_changes(&|server, id| {
        server.request(id, add_watch("/p", 0));
    });
    let expected = [
        vec![event(CREATED, "/p")],
        deleted.clone(),
        changed.clone(),
        children.clone(),
        children.clone(),
        none(),
        none(),
        none(),
        none(),
    ];
    assert_eq!(persistent, expected);
    let recursive = all_changes(&|server, id| {
        server.request(id, add_watch("/p", 1));
    });
    let expected = [
        vec![event(CREATED, "/p")],
        deleted,
        changed,
        vec![event(CREATED, "/p/c")],
        vec![event(DELETED, "/p/c")],
        vec![event(DATA_CHANGED, "/p/c")],
        vec![event(CREATED, "/p/c/d")],
        none(),
        none(),
    ];
    assert_eq!(recursive, expected);
}

/// Behaviour 124: a connection with data, exists and child watches on a node gets one NodeDeleted event.
///
/// Behaviour 128: the event for a change of the root's children has the path `/`, not an empty one.
///
/// Behaviour 129: a delete fires NodeDeleted before the parent's NodeChildrenChanged.
#[test]
fn delete_sends_one_event_per_connection() {
    let mut server = TestServer::new();
    let (id, other) = (server.client(), server.client());
    assert_eq!(server.err(other, create(1, "/p", 0)), 0);
    for (op, path) in
        [(Op::Exists, "/p"), (Op::GetData, "/p"), (Op::GetChildren, "/p"), (Op::GetChildren, "/")]
    {
        assert_eq!(server.err(id, read(1, op, path, Watch::Yes)), 0);
    }
    assert_eq!(server.err(id, add_watch("/", 1)), 0);
    server.request(other, delete(1, "/p", -1));
    assert_eq!(new_events(&mut server, id), [event(DELETED, "/p"), event(CHILDREN_CHANGED, "/")]);
}

/// Behaviour 34: the reply to addWatch has a body of four zero bytes.
///
/// Behaviour 123: a standard watch fires once, even if the connection has set it twice.
///
/// Behaviour 135: a persistent watch stays after it has fired, and after its node is deleted.
#[test]
fn standard_watch_fires_once_and_persistent_watch_repeatedly() {
    let mut server = TestServer::new();
    let (id, other) = (server.client(), server.client());
    assert_eq!(server.err(other, create(1, "/p", 0)), 0);
    server.request(id, read(1, Op::GetData, "/p", Watch::Yes));
    server.request(id, read(1, Op::GetData, "/p", Watch::Yes));
    (0..2).for_each(|_| drop(server.request(other, set_data(1, "/p", b"", -1))));
    assert_eq!(new_events(&mut server, id), [event(DATA_CHANGED, "/p")]);
    let frame = server.request_one(id, add_watch("/p", 0));
    assert_eq!(&frame.body[..], [0; 4]);
    (0..2).for_each(|_| drop(server.request(other, set_data(1, "/p", b"", -1))));
    server.request(other, delete(1, "/p", -1));
    server.request(other, create(1, "/p", 0));
    let expected =
        [event(DATA_CHANGED, "/p"), event(DATA_CHANGED, "/p"), event(DELETED, "/p"), event(CREATED, "/p")];
    assert_eq!(new_events(&mut server, id), expected);
}

/// Behaviour 139: addWatch needs no permission on the node, and the node need not exist.
///
/// Behaviour 140: an event is dropped if the connection may not read the node; a standard watch is used up
/// anyway.
#[test]
fn event_without_read_permission_is_dropped_and_consumes_the_watch() {
    let mut server = TestServer::new();
    let (id, other) = (server.client(), server.client());
    assert_eq!(server.err(other, auth("a:b")), 0);
    assert_eq!(server.err(id, read(1, Op::Exists, "/p", Watch::Yes)), -101);
    let only_other = acl(31, "auth", "");
    assert_eq!(server.err(other, create_with(1, Op::Create, "/p", 0, &only_other)), 0);
    assert_eq!((new_events(&mut server, id), server.replica.inspect().watch_count), (vec![], 0));
    assert_eq!(server.err(id, add_watch("/p", 0)), 0, "adding a watch needs no permission");
    server.request(other, set_data(1, "/p", b"", -1));
    assert_eq!(new_events(&mut server, id), []);
    // The ACL is checked against the identities at the time of the event.
    assert_eq!(server.err(id, auth("a:b")), 0);
    server.request(other, set_data(1, "/p", b"", -1));
    assert_eq!(new_events(&mut server, id), [event(DATA_CHANGED, "/p")]);

    assert_eq!(server.err(id, add_watch("/missing", 0)), 0);
    server.request(other, create(1, "/missing", 0));
    assert_eq!(new_events(&mut server, id), [event(CREATED, "/missing")]);
}

/// Behaviour 140: NodeChildrenChanged needs the READ permission on the parent, not on the child.
#[test]
fn children_changed_event_is_filtered_by_the_parent_acl() {
    let mut server = TestServer::new();
    let (id, other) = (server.client(), server.client());
    assert_eq!(server.err(other, auth("a:b")), 0);
    assert_eq!(server.err(other, create(1, "/p", 0)), 0);
    assert_eq!(server.err(id, read(1, Op::GetChildren, "/p", Watch::Yes)), 0);
    assert_eq!(server.err(other, create_with(1, Op::Create, "/p/c", 0, &acl(31, "auth", ""))), 0);
    assert_eq!(new_events(&mut server, id), [event(CHILDREN_CHANGED, "/p")]);
    assert_eq!(server.err(id, read(1, Op::GetChildren, "/p", Watch::Yes)), 0);
    assert_eq!(server.err(other, set_acl(1, "/p", &acl(31, "auth", ""), -1)), 0);
    assert_eq!(server.err(other, delete(1, "/p/c", -1)), 0);
    assert_eq!(new_events(&mut server, id), []);
}

/// Behaviour 131: removeWatches succeeds if a watch matches, and gets NoWatcher (-121) otherwise.
///
/// Behaviour 132: checkWatches removes nothing.
///
/// Behaviour 133: the watcher types are 1 for children, 2 for data, 3 for any, 4 for persistent and 5 for
/// recursive.
///
/// Behaviour 134: the watcher types for children and data match only standard watches, not persistent ones.
///
/// Behaviour 138: standard, persistent and recursive watches on one path coexist, and are removed separately.
#[test]
fn check_and_remove_watches_match_type_and_exact_path() {
    const CHECK: Op = Op::CheckWatches;
    const REMOVE: Op = Op::RemoveWatches;
    const NO_WATCHER: i32 = -121;
    let mut server = TestServer::new();
    let (id, other) = (server.client(), server.client());
    server.request(other, create(1, "/p", 0));
    server.request(other, read(1, Op::GetData, "/p", Watch::Yes));
    for kind in 1..=5 {
        assert_eq!(server.err(id, watches_of(CHECK, "/p", kind)), NO_WATCHER);
        assert_eq!(server.err(id, watches_of(REMOVE, "/p", kind)), NO_WATCHER);
    }
    assert_eq!(server.err(id, watches_of(REMOVE, "/p", 9)), -5);
    server.request(id, read(1, Op::GetData, "/p", Watch::Yes));
    server.request(id, read(1, Op::GetChildren, "/p", Watch::Yes));
    server.request(id, add_watch("/p", 0));
    server.request(id, add_watch("/p", 1));
    for kind in 1..=5 {
        assert_eq!(server.err(id, watches_of(CHECK, "/p", kind)), 0, "{kind}");
        assert_eq!(server.err(id, watches_of(CHECK, "/p/", kind)), NO_WATCHER, "{kind}");
    }
    for kind in [1, 2, 4, 5] {
        assert_eq!(server.err(id, watches_of(REMOVE, "/p", kind)), 0, "{kind}");
        assert_eq!(server.err(id, watches_of(CHECK, "/p", kind)), NO_WATCHER, "{kind}");
    }
    assert_eq!(server.err(id, watches_of(CHECK, "/p", 3)), NO_WATCHER);
    assert_eq!(server.replica.inspect().watch_count, 1, "the watch of the other connection");
}

/// Registers watches again, and returns the events that arrive before the reply.
fn set_watches(
    server: &mut TestServer,
    id: ConnId,
    op: Op,
    seen: i64,
    lists: &[&[&str]],
) -> Vec<(i32, i64, String)> {
    let request = request(-8, op, |writer| {
        writer.i64(seen);
        for list in lists {
            writer.count(list.len());
            list.iter().for_each(|path| {
                writer.string(path);
            });
        }
    });
    let frames = server.request(id, request);
    let (reply, before) = frames.split_last().expect("a reply");
    assert_eq!((reply.xid, reply.err, reply.body.len()), (-8, 0, 0));
    before
        .iter()
        .map(|frame| (frame.event().expect("an event"), frame.zxid))
        .map(|((kind, path), zxid)| (kind, zxid, path))
        .collect()
}

/// Behaviour 41: an event that setWatches fires has zxid -1.
///
/// Behaviour 42: setWatches finds missed changes by the zxid that the client sends, which only replies
/// advance, not events.
///
/// Behaviour 142: setWatches fires at once for nodes that were created, deleted or changed since the client's
/// zxid, and registers the other watches.
///
/// Behaviour 143: setWatches registers a data or child watch without an event if the node has not changed
/// since the client's zxid. A change at exactly that zxid does not fire.
///
/// Behaviour 144: the events that setWatches fires arrive before its reply.
#[test]
fn set_watches_fires_missed_changes() {
    let mut server = TestServer::new();
    let (id, other) = (server.client(), server.client());
    server.request(other, create(1, "/parent", 0));
    server.request(other, create(1, "/same", 0));

    // The boundary: `/same` last changed at the client's zxid, and `/new` changes at the next one.
    let seen = server.zxid().0;
    let same = server.request_one(other, read(1, Op::Exists, "/same", Watch::No)).stat();
    assert_eq!((same.mzxid.0, same.pzxid.0), (seen, seen));
    let made = |kind, path: &str| (kind, -1, path.to_owned());
    server.request(other, create(1, "/new", 0));
    server.request(other, create(1, "/parent/child", 0));
    let lists: [&[&str]; 3] =
        [&["/missing", "/new", "/same"], &["/gone", "/same"], &["/nowhere", "/parent", "/new", "/same"]];
    assert_eq!(
        set_watches(&mut server, id, Op::SetWatches, seen, &lists),
        [
            made(DELETED, "/missing"),
            made(DATA_CHANGED, "/new"),
            made(CREATED, "/same"),
            made(DELETED, "/nowhere"),
            made(CHILDREN_CHANGED, "/parent"),
            made(CHILDREN_CHANGED, "/new"),
        ]
    );
    // The watches that did not fire are registered: data of /same, creation of /gone, children of /same.
    server.request(other, set_data(1, "/same", b"", -1));
    server.request(other, create(1, "/gone", 0));
    server.request(other, create(1, "/same/child", 0));
    server.request(other, create(1, "/missing", 0));
    let expected = [event(DATA_CHANGED, "/same"), event(CREATED, "/gone"), event(CHILDREN_CHANGED, "/same")];
    assert_eq!(new_events(&mut server, id), expected);
}

/// Returns a `setWatches` with one data watch.
fn restore(xid: i32, seen: i64, path: &str) -> Bytes {
    request(xid, Op::SetWatches, |writer| {
        writer.i64(seen).count(1).string(path).count(0).count(0);
    })
}

fn reply_zxids(frames: &[Frame]) -> Vec<i64> {
    frames.iter().filter(|frame| frame.event().is_none()).map(|frame| frame.zxid).collect()
}

#[test]
fn second_disconnect_during_set_watches_loses_no_event() {
    let mut server = TestServer::new();
    let writer = server.client();
    server.frames(writer, ["/a", "/b"].map(|path| create(1, path, 0)));
    let mut seen = server.zxid().0;
    server.frames(writer, ["/a", "/b"].map(|path| set_data(1, path, b"", -1)));

    // Each connection breaks after one reply, whose zxid the client stores.
    for path in ["/a", "/b"] {
        let id = server.client();
        server.frames(id, [auth("a:b"), empty_request(-2, Op::Ping)]);
        let frames = server.request(id, restore(1, seen, path));
        assert_eq!(events(&frames), [event(DATA_CHANGED, path)]);
        seen = frames.last().expect("a reply").zxid;
        server.disconnect(id);
    }
}

#[test]
fn set_watches_reply_has_the_zxid_of_the_last_ordinary_reply() {
    let mut server = TestServer::new();
    let (id, other) = (server.client(), server.client());
    for ordinary in [create(1, "/n", 0), read(1, Op::GetData, "/n", Watch::No), sync(1)] {
        let last = server.request_one(id, ordinary).zxid;
        server.request(other, set_data(1, "/n", b"", -1));
        assert_eq!(reply_zxids(&server.request(id, restore(2, 1, "/n"))), [last]);
    }
    assert_eq!(reply_zxids(&server.request(id, restore(2, i64::MAX, "/n"))), [server.zxid().0]);
}

#[test]
fn own_requests_of_a_relay_get_the_zxid_of_the_tree_and_do_not_count_as_seen() {
    use crate::proto::notice::{PATH, RELAY_XID};

    let mut ensemble = TestEnsemble::new();
    let old = ensemble.client(1);
    let seen = ensemble.request(old, create(1, "/n", 0))[0].zxid;

    // The pending write holds the relay's read, so the event loop replies to the requests behind it.
    (1..=3).for_each(|id| ensemble.stall_disk(id));
    ensemble.frames(old, [set_data(2, "/n", b"", -1)]);
    let (new, _) = ensemble.resume_session(2, ensemble.session(old));
    let own_read = |path, watch| read(RELAY_XID, Op::GetData, path, watch);
    ensemble.frames(new, [own_read(PATH, Watch::Yes), restore(1, seen - 1, "/n")]);
    assert_eq!(reply_zxids(&ensemble.replies(new)), [seen, seen - 1]);

    let exists = read(1, Op::Exists, "/n", Watch::No);
    ensemble
        .frames(new, [own_read("/n", Watch::No), restore(1, seen - 1, "/n"), restore(RELAY_XID, seen, "/n")]);
    ensemble.frames(new, [exists.clone(), restore(1, seen - 1, "/n"), exists]);
    ensemble.resume_disks();
    let zxids = reply_zxids(&ensemble.replies(new));
    let state = zxids[0];
    assert!(state > seen);
    assert_eq!(zxids, [state, seen - 1, state, state, state, state]);
}

/// Behaviour 146: setWatches2 registers persistent and recursive watches without firing them.
#[test]
fn persistent_watches_are_registered_again_without_an_event() {
    let mut server = TestServer::new();
    let (id, other) = (server.client(), server.client());
    server.request(other, create(1, "/p", 0));
    let lists: [&[&str]; 5] = [&[], &[], &[], &["/p"], &["/r"]];
    assert_eq!(set_watches(&mut server, id, Op::SetWatches2, 0, &lists), []);
    for request in [create(1, "/p/c", 0), create(1, "/r", 0), create(1, "/r/s", 0)] {
        assert_eq!(server.err(other, request), 0);
    }
    assert_eq!(
        new_events(&mut server, id),
        [event(CHILDREN_CHANGED, "/p"), event(CREATED, "/r"), event(CREATED, "/r/s")]
    );
}

/// Behaviour 141: watches end with their connection, not with the session; clients set them again.
#[test]
fn watches_are_removed_with_their_connection() {
    let mut server = TestServer::new();
    let (id, other) = (server.client(), server.client());
    let session = server.session(id);
    server.request(id, read(1, Op::Exists, "/p", Watch::Yes));
    server.request(id, add_watch("/p", 1));
    server.disconnect(id);
    assert_eq!(server.replica.inspect().watch_count, 0);
    let again = server.accept();
    server.frames(again, [reconnect(session)]);
    server.take(again);
    server.request(other, create(1, "/p", 0));
    assert_eq!(new_events(&mut server, again), []);
}

/// Behaviour 114: a successful multi fires watches, and a failed one fires none.
///
/// Behaviour 137: a connection with a recursive watch still gets NodeChildrenChanged for its standard child
/// watch.
#[test]
fn multi_fires_events_in_operation_order() {
    let mut server = TestServer::new();
    let (id, other) = (server.client(), server.client());
    server.request(id, add_watch("/", 1));
    server.request(id, read(1, Op::GetChildren, "/", Watch::Yes));
    let ops = [
        (Op::Create, body(&create(1, "/a", 0))),
        (Op::SetData, body(&set_data(1, "/a", b"", -1))),
        (Op::Delete, body(&delete(1, "/a", -1))),
    ];
    server.request(other, multi(1, &ops));
    let frames = server.replies(id);
    let expected =
        [event(CREATED, "/a"), event(CHILDREN_CHANGED, "/"), event(DATA_CHANGED, "/a"), event(DELETED, "/a")];
    assert_eq!(events(&frames), expected);
    assert!(frames.iter().all(|frame| frame.zxid == frames[0].zxid));
    let failing = [(Op::Create, body(&create(1, "/b", 0))), (Op::Delete, body(&delete(1, "/no", -1)))];
    server.request(other, multi(1, &failing));
    assert_eq!(new_events(&mut server, id), []);
}

#[test]
fn learner_without_leader_discards_its_watches_and_their_connections_send_nothing() {
    let mut ensemble = TestEnsemble::new();
    let (server, now) = (ensemble.learners()[0], ensemble.now.mono);
    let (at, service) = (ensemble.client(server), ensemble.replicas[&server].service());
    ensemble.request(at, read(1, Op::Exists, "/n", Watch::Yes));
    assert_eq!(service.watches.data_count(), 1);

    // The connection's task does not run during the election, so another one takes its messages.
    let other = ConnectionCore::new(now, ConnId(99), [127, 0, 0, 1].into(), service.clone());
    let mut late = std::mem::replace(ensemble.conn(at), other);
    late.on_frames(now, &mut [read(2, Op::Exists, "/n", Watch::No)].into_iter());
    ensemble.stop(ensemble.learners()[1]);
    ensemble.stop(ensemble.leader());
    assert_eq!(service.watches.data_count(), 1, "the server pauses");
    ensemble.wait(1_000);

    assert_eq!(service.watches.data_count(), 0);
    assert!(late.take_bytes().is_empty());
    assert_eq!(late.closing(), Some(CloseMode::Immediate));
}

#[test]
fn missed_event_of_an_existing_node_needs_read_permission() {
    let mut server = TestServer::new();
    let (id, owner) = (server.client(), server.client());
    assert_eq!(server.err(owner, auth("a:b")), 0);
    assert_eq!(server.err(owner, create_with(1, Op::Create, "/p", 0, &acl(31, "auth", ""))), 0);

    let lists: [&[&str]; 3] = [&["/gone", "/p"], &["/p"], &["/p"]];
    assert_eq!(set_watches(&mut server, id, Op::SetWatches, 0, &lists), [(DELETED, -1, "/gone".to_owned())]);
    assert_eq!(server.replica.inspect().watch_count, 0);
    assert_eq!(set_watches(&mut server, owner, Op::SetWatches, 0, &lists).len(), 4);
}
