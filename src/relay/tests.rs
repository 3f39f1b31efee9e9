//! Tests of the rules that the simulator's servers and clients do not reach.

use bytes::Bytes;

use crate::tracker::WATCHES_MAX;
use crate::{Bundle, CloseReason, Connection, Input, Link, Members, Output, Sessions, TlsChange, frames};
use quorate_base::rng::Rng;
use quorate_base::wire::Writer;
use quorate_base::{Address, ConnId, Millis, SessionId, Zxid};
use quorate_proto::request::RequestHeader;
use quorate_proto::response::encode_notification;
use quorate_proto::{
    ConnectRequest, ConnectResponse, ErrorCode, EventKind, Op, Request, WatchedEvent, notice,
};

const SESSION: SessionId = SessionId(7);
const GRANTED: ConnectResponse =
    ConnectResponse { timeout_ms: 8_000, session: SESSION, password: [1; 16], read_only: Some(false) };

fn step(connection: &mut Connection, input: Input) -> Vec<Output> {
    connection.step(Millis(0), input);
    std::iter::from_fn(|| connection.pop_output()).collect()
}

fn reply(link: Link, xid: i32, err: i32) -> Input {
    Input::Reply(link, Writer::new().i32(xid).i64(5).i32(err).take())
}

fn own_reply(link: Link, err: ErrorCode) -> Input {
    reply(link, frames::OWN_XID, err.as_wire())
}

fn changed(link: Link, path: &str) -> Input {
    let event = WatchedEvent { kind: EventKind::DataChanged, path: path.to_owned(), zxid: Zxid::NONE };
    Input::Reply(link, encode_notification(&event).slice(4..))
}

fn notice() -> Input {
    Input::Reply(Link::Current, encode_notification(&notice::event()).slice(4..))
}

/// Returns a connection of the user `shop`, whose member has replied to the registration with this code.
fn open(registration: ErrorCode) -> Connection {
    let request = ConnectRequest::decode(Bytes::from_static(&[0; 28])).expect("a request for a new session");
    let mut connection = Connection::new(request, &bundle("shop", "a:2181"));
    step(&mut connection, Input::Opened(GRANTED));
    step(&mut connection, own_reply(Link::Current, registration));
    connection
}

/// Sends a request, lets it succeed, and gives notice. Returns the connection and the last outputs.
fn after_notice(op: i32, body: &mut Writer) -> (Connection, Vec<Output>) {
    let mut connection = open(notice::REGISTERED);
    step(&mut connection, Input::Request(Writer::new().i32(1).i32(op).raw(&body.take()).take()));
    step(&mut connection, notice());

    // Both reads of the membership follow the request.
    let forwarded = step(&mut connection, reply(Link::Current, 1, 0));
    assert!(matches!(forwarded[..], [Output::Reply(_)]), "pending replies come first: {forwarded:?}");
    step(&mut connection, own_reply(Link::Current, ErrorCode::NoAuth));
    let outputs = step(&mut connection, own_reply(Link::Current, ErrorCode::NoAuth));
    (connection, outputs)
}

fn moving() -> Connection {
    let (connection, outputs) = after_notice(Op::WhoAmI.as_wire(), &mut Writer::new());
    assert!(
        matches!(&outputs[..], [Output::Dial(resume)] if resume.last_zxid_seen == Zxid(5)),
        "{outputs:?}"
    );
    connection
}

fn set_watches(count: usize) -> Writer {
    let mut body = Writer::new();
    body.i64(0).count(count);
    (0..count).for_each(|number| _ = body.string(&format!("/{number}")));
    body.count(0).count(0);
    body
}

#[test]
fn state_that_cannot_be_restored_closes_instead_of_moving() {
    let token = |text: &str| Writer::new().buffer(Some(text.as_bytes())).take();
    for (op, body, reason) in [
        (500, Bytes::new(), CloseReason::UnknownOp),
        (4, Writer::new().string("/keeper/feature_flags").bool(false).take(), CloseReason::KeeperDialect),
        (102, token("charset=utf-8,username=\"super\",nc=1"), CloseReason::OtherLogin),
        (101, set_watches(WATCHES_MAX + 1).finish(), CloseReason::TooMuchState),
    ] {
        assert_eq!(after_notice(op, Writer::new().raw(&body)).1, [Output::Close(reason)]);
    }

    let (_, outputs) = after_notice(102, Writer::new().raw(&token("charset=utf-8,username=\"shop\",nc=1")));
    assert!(matches!(outputs[..], [Output::Dial(_)]), "the relay repeats its own login");
}

#[test]
fn many_watches_are_restored_in_requests_below_the_frame_limit() {
    let (mut connection, _) = after_notice(101, &mut set_watches(WATCHES_MAX));
    let mut counts = Vec::new();
    for output in step(&mut connection, Input::Opened(GRANTED)).into_iter().skip(1) {
        let Output::Send(Link::Next, mut frame) = output else { panic!("{output:?}") };
        assert!(frame.len() < 200_000);
        let header = RequestHeader::decode(&mut frame).expect("a header");
        let Ok(Request::SetWatches2(set)) = Request::decode(header.op, frame) else { panic!("{header:?}") };
        assert_eq!(set.relative_zxid, Zxid(5));
        counts.extend(set.data.map(|paths| paths.len()));
    }
    assert_eq!(counts.iter().sum::<usize>(), WATCHES_MAX);
}

#[test]
fn next_member_that_is_read_only_or_refuses_the_session_closes() {
    let read_only = ConnectResponse { read_only: Some(true), ..GRANTED };
    for (response, reason) in
        [(read_only, CloseReason::ReadOnly), (ConnectResponse::refused(None), CloseReason::SessionRefused)]
    {
        assert_eq!(step(&mut moving(), Input::Opened(response)), [Output::Close(reason)]);
    }
}

#[test]
fn next_member_without_notices_closes() {
    let mut connection = moving();
    step(&mut connection, Input::Opened(GRANTED));
    let outputs = step(&mut connection, own_reply(Link::Next, ErrorCode::NoNode));
    assert_eq!(outputs, [Output::Close(CloseReason::OlderMember)]);
}

#[test]
fn unfinished_login_of_the_application_closes_instead_of_moving() {
    let mut connection = open(ErrorCode::NoNode);
    step(&mut connection, Input::Request(Writer::new().i32(1).i32(102).string("").take()));
    step(
        &mut connection,
        Input::Reply(Link::Current, Writer::new().i32(1).i64(5).i32(0).string("nonce").take()),
    );
    step(&mut connection, notice());
    let outputs = step(&mut connection, own_reply(Link::Current, ErrorCode::NoAuth));
    assert_eq!(outputs, [Output::Close(CloseReason::OtherLogin)]);
}

#[test]
fn silent_application_is_closed_instead_of_moved() {
    let mut connection = open(notice::REGISTERED);
    connection.step(Millis(5_400), notice());
    assert_eq!(connection.pop_output(), Some(Output::Close(CloseReason::ApplicationSilent)));
}

#[test]
fn notice_after_close_session_begins_no_move() {
    let mut connection = open(notice::REGISTERED);
    step(&mut connection, Input::Request(Request::CloseSession.to_frame(1)));
    step(&mut connection, notice());
    assert!(!connection.is_moving(), "the end of the link would count as a failed move");

    step(&mut connection, reply(Link::Current, 1, 0));
    assert_eq!(
        step(&mut connection, Input::Ended(Link::Current)),
        [Output::Close(CloseReason::SessionClosed)]
    );
}

#[test]
fn watch_that_only_the_next_member_fires_ends_the_move() {
    let (mut connection, _) = after_notice(101, &mut set_watches(1));
    let mut attempt = || {
        step(&mut connection, Input::Opened(GRANTED));
        step(&mut connection, own_reply(Link::Next, notice::REGISTERED));
        step(&mut connection, changed(Link::Next, "/0"));
        step(&mut connection, reply(Link::Next, frames::OWN_XID, 0))
    };
    for _ in 0..2 {
        assert!(matches!(attempt()[..], [Output::Dial(_)]));
    }
    assert_eq!(attempt(), [Output::Close(CloseReason::UnknownWatches)]);
}

#[test]
fn masked_membership_has_no_event_below_a_chroot() {
    let mut connection = open(ErrorCode::NoNode);
    assert_eq!(step(&mut connection, changed(Link::Current, frames::CONFIG_PATH)).len(), 1);

    let read = Writer::new().i32(1).i32(Op::GetData.as_wire()).string(frames::CONFIG_PATH).bool(true).take();
    step(&mut connection, Input::Request(read.clone()));
    assert_eq!(step(&mut connection, changed(Link::Current, frames::CONFIG_PATH)), []);
    assert_eq!(step(&mut connection, changed(Link::Current, "/shop")).len(), 1);

    step(&mut connection, Input::Request(read));
    step(&mut connection, Input::Request(Writer::new().i32(2).i32(106).string("/").i32(1).take()));
    step(&mut connection, reply(Link::Current, 2, 0));
    let events = step(&mut connection, changed(Link::Current, frames::CONFIG_PATH));
    assert_eq!(events.len(), 1, "a recursive watch gets the event");
}

#[test]
fn application_is_read_during_a_move_up_to_a_limit() {
    let mut connection = moving();
    step(&mut connection, Input::Request(vec![0; 1_000].into()));
    assert!(connection.can_read());
    step(&mut connection, Input::Request(vec![0; 1 << 20].into()));
    assert!(!connection.can_read());

    let mut connection = moving();
    step(&mut connection, Input::Request(Writer::new().i32(2).i32(Op::CloseSession.as_wire()).take()));
    assert!(!connection.can_read(), "the end of the connection must not drop a closeSession");
}

#[test]
fn other_servers_get_only_the_requests_of_the_application() {
    let ping = Writer::new().i32(-2).i32(Op::Ping.as_wire()).take();
    let outputs = step(&mut open(ErrorCode::NoNode), Input::Request(ping.clone()));
    assert_eq!(outputs, [Output::Send(Link::Current, ping)]);
}

#[test]
fn wrong_password_ends_no_connection() {
    let mut sessions = Sessions::default();
    let mut present = |conn, password: &[u8]| sessions.assign(ConnId(conn), SESSION, password);
    assert_eq!(
        [present(1, b"right"), present(2, b"wrong"), present(3, b"right")],
        [None, None, Some(ConnId(1))]
    );
}

#[test]
fn session_is_barred_until_it_has_expired() {
    let mut sessions = Sessions::default();
    sessions.bar(Millis(0), SESSION, Millis(4_000));
    assert!(sessions.is_barred(Millis(6_000), SESSION), "an expiry can take the timeout and a tick");
    assert!(!sessions.is_barred(Millis(8_000), SESSION) && !sessions.is_barred(Millis(0), SessionId::NONE));
}

fn bundle(user: &str, addresses: &str) -> Bundle {
    let addresses = addresses.split(',').map(|it| Address::parse(it).expect("an address")).collect();
    Bundle { user: user.to_owned(), chroot: "/shop".to_owned(), addresses }
}

fn candidates(members: &Members) -> String {
    let mut all: Vec<String> =
        members.candidates(&mut Rng::new(1), None).iter().map(Address::to_string).collect();
    all.sort();
    all.join(",")
}

#[test]
fn members_are_dialed_at_the_port_that_the_bundle_means() {
    for (given, clients, expected) in [
        ("a:2281", [";;0.0.0.0:2281", ";;10.0.0.2:2282"], "10.0.0.2:2282,a:2281"),
        ("a:2181", [";2181;2281", ";127.0.0.1:2182;2282"], "a:2181,b:2182"),
        ("a:2181,a:2182", ["", ""], "a:2181,a:2182"),
        ("service:2281", [";0.0.0.0:2181", ";0.0.0.0:2181"], "a:2281,b:2281,service:2281"),
    ] {
        let mut members = Members::new(bundle("shop", given));
        members
            .on_membership(&format!("server.1=a:1:2{}\nserver.2=b:1:2{}\nversion=1", clients[0], clients[1]));
        assert_eq!(candidates(&members), expected);
    }
}

#[test]
fn bundle_without_a_known_address_is_of_another_ensemble() {
    for (renewed, is_same, expected) in [
        (bundle("shop", "b:2181,c:2181"), true, "a:2181,b:2181,c:2181"),
        (bundle("shop", "c:2181"), false, "c:2181"),
        (bundle("billing", "a:2181"), false, "a:2181"),
    ] {
        let mut members = Members::new(bundle("shop", "a:2181"));
        members.on_membership("server.1=a:1:2;2181\nserver.2=b:1:2;2181");
        assert_eq!(
            (members.renew(renewed, TlsChange::Unchanged), &*candidates(&members)),
            (is_same, expected)
        );
    }
}

#[test]
fn bundle_with_another_port_is_of_the_same_ensemble_only_with_a_reason() {
    for (clients, renewed, tls, expected) in [
        ("2181;2281", "b:2281", TlsChange::Unchanged, Some("a:2281,b:2281")),
        ("2181", "service:2281", TlsChange::Switched, Some("a:2281,b:2281,service:2281")),
        ("2181", "service:2281", TlsChange::Unchanged, None),
        ("2181", "other:2281", TlsChange::Switched, None),
    ] {
        let mut members = Members::new(bundle("shop", "service:2181"));
        members.on_membership(&format!("server.1=a:1:2;{clients}\nserver.2=b:1:2;{clients}"));
        let is_same = members.renew(bundle("shop", renewed), tls);
        assert_eq!(is_same.then(|| candidates(&members)).as_deref(), expected, "{renewed} after {clients}");
    }
}

#[test]
fn new_connection_prefers_the_bundle_and_a_move_the_membership() {
    let mut members = Members::new(bundle("shop", "alias:2181,a:2181"));
    members.on_membership("server.1=a:1:2;2181\nserver.2=b:1:2;2181\nserver.3=c:1:2;2181");
    let hosts = |leaving: Option<Address>| -> Vec<String> {
        members.candidates(&mut Rng::new(1), leaving.as_ref()).into_iter().map(|it| it.host).collect()
    };
    assert_eq!(hosts(None)[..2], ["a", "alias"]);
    assert_eq!(hosts(Address::parse("c:2181").ok()), ["a", "b", "alias", "c"]);
}

#[test]
fn set_watches_reply_repeats_the_zxid_that_the_application_has_seen() {
    let mut connection = open(notice::REGISTERED);
    let mut zxid_of_reply = |xid: i32, op: Op, body: Bytes, member_zxid: i64| {
        let request = Writer::new().i32(xid).i32(op.as_wire()).raw(&body).take();
        let sent = step(&mut connection, Input::Request(request));
        let reply = |xid| Input::Reply(Link::Current, Writer::new().i32(xid).i64(member_zxid).i32(0).take());
        let outputs = step(&mut connection, reply(xid));

        // A read of the membership follows the first request.
        sent.iter().skip(1).for_each(|_| _ = step(&mut connection, reply(frames::OWN_XID)));
        let [Output::Reply(frame)] = &outputs[..] else { panic!("{outputs:?}") };
        i64::from_be_bytes(*frame[4..].first_chunk().expect("a header"))
    };
    let restore = || Writer::new().i64(3).count(0).count(0).count(0).take();

    // The member replies with the zxid of its tree, as ZooKeeper does.
    assert_eq!(zxid_of_reply(1, Op::SetWatches, restore(), 7), 3);
    assert_eq!(zxid_of_reply(-2, Op::Ping, Bytes::new(), 7), 7);
    assert_eq!(zxid_of_reply(2, Op::SetWatches, restore(), 7), 3);
    assert_eq!(zxid_of_reply(3, Op::WhoAmI, Bytes::new(), 8), 8);
    assert_eq!(zxid_of_reply(4, Op::SetWatches, restore(), 9), 8);

    // After a move, the member knows of no earlier reply.
    assert_eq!(zxid_of_reply(5, Op::SetWatches, restore(), 3), 8);
}
