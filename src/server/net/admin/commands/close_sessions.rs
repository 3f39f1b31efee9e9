//! The command `close_sessions`: ends the sessions of other clients.
//!
//! The server resumes each session on a connection to itself, and closes it as its client would. That works on any
//! member, and with a leader of any version.
//!
//! See also: access control (`authorization`).

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::StatusCode;
use quorate_api::http::decode_parameter;
use quorate_api::inspection::{CLOSED_PER_REQUEST, parse_id};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::info;

use super::{HttpResponse, parameter, refused, success};
use crate::net::client::port::ClientPort;
use quorate_base::SessionId;
use quorate_base::wire::{DecodeError, Reader};
use quorate_client::handshake::{SessionState, framed};
use quorate_client::words;
use quorate_core::proto::Request;
use quorate_core::session::password;

const NAME: &str = "close_sessions";
/// Timeout for all attempts to close a session. Tools wait 10 s for the reply.
const CLOSE_WAIT: Duration = Duration::from_secs(8);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// More than a connect response and a reply's header.
const REPLIES_BYTES_MAX: usize = 256;

/// Closes the sessions in the parameter `ids`, and replies with those that were open.
pub(super) async fn answer(query: Option<&str>, from: IpAddr, clients: &Arc<ClientPort>) -> HttpResponse {
    let ids = decode_parameter(parameter(query, "ids").unwrap_or_default());
    let ids: Option<BTreeSet<SessionId>> = ids.split(',').map(|id| parse_id(id).map(SessionId)).collect();
    let Some(ids) = ids.filter(|ids| ids.len() <= CLOSED_PER_REQUEST) else {
        let error = format!("expected up to {CLOSED_PER_REQUEST} session ids, such as ids=0x1a,0x1b");
        return refused(StatusCode::BAD_REQUEST, NAME, &error);
    };

    // Resuming the id 0 would open a session.
    let mut closes = JoinSet::new();
    for session in ids.into_iter().filter(|id| *id != SessionId::NONE) {
        closes.spawn(timeout(CLOSE_WAIT, close(session, Arc::clone(clients))));
    }
    let outcomes = closes.join_all().await;

    let closed = Vec::from_iter(outcomes.iter().flatten().flatten().map(|id| format!("{:#x}", id.0)));
    if !closed.is_empty() {
        info!(%from, sessions = closed.join(","), "sessions closed by an administrator");
    }
    if outcomes.iter().any(Result::is_err) {
        return refused(
            StatusCode::SERVICE_UNAVAILABLE,
            NAME,
            "timeout: some sessions may still be open; try again",
        );
    }
    success(NAME, json!({"result": closed}))
}

/// Closes a session, and returns it unless it was unknown. Retries, since its client may take it back.
async fn close(session: SessionId, clients: Arc<ClientPort>) -> Option<SessionId> {
    // The longest timeout, so that a failed attempt does not shorten the session's.
    let state = SessionState::existing(session.0, password(session), Duration::MAX);

    // Both requests go at once, which leaves the client no round trip in which to reconnect.
    let requests = [state.request(Some(false)), framed(&Request::CloseSession.to_frame(1))].concat();
    let mut was_open = false;
    loop {
        let mut replies = Vec::new();
        if let Ok(stream) = clients.connect_as_super().await {
            drop(words::send(stream, &requests, REPLIES_BYTES_MAX, &mut replies).await); // the replies decide
        }

        let mut replies = Reader::new(Bytes::from(replies));
        match next_frame(&mut replies).and_then(|response| state.after_response(response)) {
            Ok(None) => return was_open.then_some(session),
            Ok(Some(_)) if matches!(next_frame(&mut replies).and_then(error_code), Ok(0)) => {
                return Some(session);
            }
            Ok(Some(_)) => was_open = true,
            Err(_) => {}
        }
        sleep(RETRY_DELAY).await;
    }
}

fn next_frame(replies: &mut Reader) -> Result<Bytes, DecodeError> {
    replies.buffer("frame").map(Option::unwrap_or_default)
}

fn error_code(reply: Bytes) -> Result<i32, DecodeError> {
    let mut header = Reader::new(reply);
    header.i32("xid")?;
    header.i64("zxid")?;
    header.i32("err")
}
