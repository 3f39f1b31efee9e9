//! Finds out which writes of a batch have taken effect, after its connection was lost.
//!
//! Invariants:
//! * a write counts as done only if its node is as the write leaves it. Any other is sent again with its condition, so a
//!   change by another client is still refused.

use quorate_base::wire::Reader;
use quorate_core::proto::{ErrorCode, Request, Stat};

use super::session::{Batch, Ensemble, Reply, Session};

/// Reconnects, and removes the requests that have taken effect. Returns a batch of the others, or `None` if no server
/// replies.
pub(super) async fn unapplied(
    session: &mut Session,
    ensemble: &Ensemble,
    requests: &mut Vec<(Request, String)>,
) -> Option<Batch> {
    let mut reads = Batch::default();
    requests.iter().for_each(|(_, path)| reads.push(&Request::read_data(ensemble.server_path(path))));

    let mut replies = session.read_on_new_session(&reads).await?.into_iter();
    requests.retain(|(request, _)| replies.next().is_none_or(|reply| !is_applied(request, reply)));

    let mut batch = Batch::default();
    requests.iter().for_each(|(request, _)| batch.push(request));
    Some(batch)
}

/// Returns whether the reply to a read of its node shows the effect of `request`.
fn is_applied(request: &Request, reply: Reply) -> bool {
    let mut body = match reply {
        Ok(body) => Reader::new(body),
        Err(code) => {
            // A plan changes only nodes that were missing or readable, so the new ACL is what forbids the read.
            return matches!(
                (request, ErrorCode::from_wire(code)),
                (Request::Delete { .. }, Some(ErrorCode::NoNode))
                    | (Request::Create(_) | Request::SetAcl { .. }, Some(ErrorCode::NoAuth))
            );
        }
    };
    let (Ok(found), Ok(stat)) = (body.buffer("data"), Stat::decode(&mut body)) else { return false };
    match request {
        Request::Create(create) => found == create.data,
        Request::SetData { data, version, .. } => found == *data && stat.version == version.wrapping_add(1),
        Request::SetAcl { version, .. } => stat.aversion == version.wrapping_add(1),
        // A counter that advances twice only ends higher.
        _ => false,
    }
}
