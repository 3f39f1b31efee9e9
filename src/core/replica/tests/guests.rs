//! Guests: the ensemble's requirements for their clients, and their own permissions.

use super::together::Together;
use super::*;
use crate::proto::ErrorCode;
use crate::tree::TxnBody;
use quorate_base::LinkId;
use quorate_zab::{ForwardedRequest, Packet, ServerState, Standing};

const GUEST: i64 = -5;
/// The reply to a client that has to authenticate first.
const AUTHENTICATION_REQUIRED: i32 = -124;

/// Starts three members with these settings, and a guest with other ones.
fn with_guest(of_members: fn(&mut Settings)) -> Together {
    let mut together = Together::with(of_members);
    together.change = |settings| {
        (settings.zab.standing, settings.zab.observer) = (Standing::Guest, true);
        settings.timeouts.max = Millis(i32::MAX as u64);
    };
    together.start(GUEST, Recovered { may_vote: true, ..Recovered::default() });
    together.wait_for_service();
    together
}

/// Returns the guest's link to its member.
fn link_of_guest(together: &Together) -> (i64, LinkId) {
    let mut near = together.links.keys().filter(|(from, _)| *from == GUEST);
    *near.next().expect("a link to a member")
}

#[test]
fn guest_enforces_the_auth_policy_of_its_ensemble() {
    let mut together = with_guest(|settings| settings.clients.schemes.required = vec!["digest".to_owned()]);
    let get = || read(1, Op::GetData, "/", Watch::No);
    let unauthenticated = together.client(GUEST);
    assert_eq!(together.err(unauthenticated, get()), AUTHENTICATION_REQUIRED);
    let bob = together.client(GUEST);
    assert_eq!([auth("bob:pw"), get()].map(|request| together.err(bob, request)), [0, 0]);
    assert!(matches!(together.reported[&GUEST], ServerState::Observing(..)));
}

#[test]
fn guest_that_cannot_check_credentials_proxies_its_clients() {
    let together = with_guest(|settings| settings.clients.schemes.required = vec!["x509".to_owned()]);
    assert!(matches!(together.reported[&GUEST], ServerState::Joining(_)), "{:?}", together.reported);
}

#[test]
fn session_at_a_guest_has_the_timeout_limits_of_its_ensemble() {
    let mut together = with_guest(|_| {});
    let at = together.connect(GUEST, connect(i32::MAX, SessionId::NONE, &[]));
    let response = together.take(at);
    assert_eq!(response[8..12], 40_000_i32.to_be_bytes());
}

#[test]
fn guest_cannot_close_sessions_of_other_servers() {
    let mut together = with_guest(|_| {});
    let other = together.learners().into_iter().find(|id| *id != GUEST).expect("a follower");
    let (near, far) = (together.client(GUEST), together.client(other));
    let (mine, theirs) = (together.session(near), together.session(far));
    let link = link_of_guest(&together);
    let close = |together: &mut Together, session: SessionId| {
        let op = Op::CloseSession.as_wire();
        let request = ForwardedRequest { session, cxid: 0, op, body: Bytes::new(), identities: vec![] };
        together.send(link, Packet::Request(request));
        together.wait(200);
        together.replicas[&other].service().tree.read(|tree| tree.sessions().contains_key(&session))
    };
    assert!(close(&mut together, theirs), "the session is still open");
    assert!(!close(&mut together, mine));
    // The guest may close the session of a client that has moved to it.
    let (moved, is_granted) = together.attach(GUEST, theirs);
    assert!(is_granted);
    assert_eq!(together.err(moved, create(1, "/n", 1)), 0);
    assert!(!close(&mut together, theirs));
}

#[test]
fn guest_write_after_session_close_gets_session_expired() {
    let mut together = with_guest(|_| {});
    let near = together.client(GUEST);
    let session = together.session(near);
    let link = link_of_guest(&together);
    for (cxid, op, body) in
        [(7, Op::CloseSession, &b""[..]), (8, Op::Delete, b"\0\0\0\x02/n\xff\xff\xff\xff")]
    {
        let body = Bytes::from_static(body);
        let request = ForwardedRequest { session, cxid, op: op.as_wire(), body, identities: vec![] };
        together.send(link, Packet::Request(request));
        together.wait(200);
    }
    let (zxid, last) = together.logs[&together.leader()].last().expect("a txn").clone();
    let refused = Txn::decode_as(zxid, last).expect("a valid txn");
    assert_eq!(refused.body, TxnBody::Error { err: ErrorCode::SessionExpired.as_wire() });
}
