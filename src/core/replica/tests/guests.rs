//! Guests: the ensemble's requirements for their clients, and their own permissions.

use super::test_ensemble::TestEnsemble;
use super::*;
use crate::proto::ErrorCode;
use crate::tree::TxnBody;
use quorate_base::LinkId;
use quorate_zab::{ForwardedRequest, Packet, ServerState, Standing};

pub(super) const GUEST: i64 = -5;
/// The reply to a client that has to authenticate first.
const AUTHENTICATION_REQUIRED: i32 = -124;

/// Starts three members with these settings, and a guest with other ones.
pub(super) fn with_guest(of_members: fn(&mut Settings)) -> TestEnsemble {
    let mut ensemble = TestEnsemble::with(of_members);
    ensemble.change = |settings| {
        (settings.zab.standing, settings.zab.observer) = (Standing::Guest, true);
        settings.timeouts.max = Millis(i32::MAX as u64);
    };
    ensemble.start(GUEST, Recovered::default());
    ensemble.wait_for_service();
    ensemble
}

/// Returns the guest's link to its member.
fn link_of_guest(ensemble: &TestEnsemble) -> (i64, LinkId) {
    let mut near = ensemble.links.keys().filter(|(from, _)| *from == GUEST);
    *near.next().expect("a link to a member")
}

#[test]
fn guest_enforces_the_auth_policy_of_its_ensemble() {
    let mut ensemble = with_guest(|settings| settings.clients.schemes.required = vec!["digest".to_owned()]);
    let get = || read(1, Op::GetData, "/", Watch::No);
    let unauthenticated = ensemble.client(GUEST);
    assert_eq!(ensemble.err(unauthenticated, get()), AUTHENTICATION_REQUIRED);
    let bob = ensemble.client(GUEST);
    assert_eq!([auth("bob:pw"), get()].map(|request| ensemble.err(bob, request)), [0, 0]);
    assert!(matches!(ensemble.reported[&GUEST], ServerState::Observing(..)));
}

#[test]
fn guest_that_cannot_check_credentials_proxies_its_clients() {
    let ensemble = with_guest(|settings| settings.clients.schemes.required = vec!["x509".to_owned()]);
    assert!(matches!(ensemble.reported[&GUEST], ServerState::Joining(_)), "{:?}", ensemble.reported);
}

#[test]
fn session_at_a_guest_has_the_timeout_limits_of_its_ensemble() {
    let mut ensemble = with_guest(|_| {});
    let conn = ensemble.connect(GUEST, connect(i32::MAX, SessionId::NONE, &[]));
    let response = ensemble.take(conn);
    assert_eq!(response[8..12], 40_000_i32.to_be_bytes());
}

#[test]
fn guest_cannot_close_sessions_of_other_servers() {
    let mut ensemble = with_guest(|_| {});
    let other = ensemble.learners().into_iter().find(|id| *id != GUEST).expect("a follower");
    let (near, far) = (ensemble.client(GUEST), ensemble.client(other));
    let (mine, theirs) = (ensemble.session(near), ensemble.session(far));
    let link = link_of_guest(&ensemble);
    let close = |ensemble: &mut TestEnsemble, session: SessionId| {
        let op = Op::CloseSession.as_wire();
        let request =
            ForwardedRequest { session, cxid: 0, op, body: Bytes::new(), identities: Default::default() };
        ensemble.send(link, Packet::Request(request));
        ensemble.wait(200);
        ensemble.replicas[&other].service().tree.read(|tree| tree.sessions().contains_key(&session))
    };
    assert!(close(&mut ensemble, theirs), "the session is still open");
    assert!(!close(&mut ensemble, mine));
    // The guest may close the session of a client that has moved to it.
    let (moved, is_granted) = ensemble.resume_session(GUEST, theirs);
    assert!(is_granted);
    assert_eq!(ensemble.err(moved, create(1, "/n", 1)), 0);
    assert!(!close(&mut ensemble, theirs));
}

#[test]
fn guest_write_after_session_close_gets_session_expired() {
    let mut ensemble = with_guest(|_| {});
    let near = ensemble.client(GUEST);
    let session = ensemble.session(near);
    let link = link_of_guest(&ensemble);
    for (cxid, op, body) in
        [(7, Op::CloseSession, &b""[..]), (8, Op::Delete, b"\0\0\0\x02/n\xff\xff\xff\xff")]
    {
        let body = Bytes::from_static(body);
        let request =
            ForwardedRequest { session, cxid, op: op.as_wire(), body, identities: Default::default() };
        ensemble.send(link, Packet::Request(request));
        ensemble.wait(200);
    }
    let (zxid, last) = ensemble.logs[&ensemble.leader()].last().expect("a txn").clone();
    let refused = Txn::decode_as(zxid, last).expect("a valid txn");
    assert_eq!(refused.body, TxnBody::Error { err: ErrorCode::SessionExpired.as_wire() });
}
