//! Finds out which writes of a batch have taken effect, after its connection was lost.
//!
//! Invariants:
//! * a write counts as done only if its node is as the write leaves it. Any other is sent again with its condition, so a
//!   change by another client is still refused;
//! * a delete is never repeated for a node that was created since, whose version may match again.

use quorate_base::Zxid;
use quorate_base::wire::Reader;
use quorate_core::proto::{Acl, CreateRequest, ErrorCode, Request, Stat, perms};
use quorate_core::tree::NodeKind;

use super::session::{Batch, Ensemble, Reply, Session};

/// A version that no node has. -1 would match any.
const NO_VERSION: i32 = -2;

/// A write that has not succeeded yet.
pub(super) struct PendingWrite {
    pub request: Request,
    /// Without the chroot.
    pub path: String,
    /// The `czxid` of the node that a delete is meant for.
    pub czxid: Option<Zxid>,
}

/// Reconnects, and removes the writes that have taken effect. Returns a batch of the others, or `None` if no server replies.
pub(super) async fn unapplied(
    session: &mut Session,
    ensemble: &Ensemble,
    writes: &mut Vec<PendingWrite>,
) -> Option<Batch> {
    let mut reads = Batch::default();
    for path in writes.iter().map(|write| ensemble.server_path(&write.path)) {
        reads.push(&Request::read_data(path.clone()));
        reads.push(&Request::GetAcl { path: Some(path) });
    }

    let mut replies = session.read_on_new_session(&reads).await?.into_iter();
    writes.retain_mut(|write| {
        replies.next().zip(replies.next()).is_none_or(|(data, acl)| !write.is_applied(data, acl))
    });

    let mut batch = Batch::default();
    writes.iter().for_each(|write| batch.push(&write.request));
    Some(batch)
}

impl PendingWrite {
    /// Returns whether the replies to reads of its node's data and ACL show its effect.
    fn is_applied(&mut self, data: Reply, acl: Reply) -> bool {
        let mut body = match data {
            Ok(body) => Reader::new(body),
            Err(code) => return self.explains(ErrorCode::from_wire(code)),
        };
        let (Ok(found), Ok(stat)) = (body.buffer("data"), Stat::decode(&mut body)) else { return false };
        let found_acl = acl.ok().and_then(|body| Acl::decode_list(&mut Reader::new(body)).ok()?);
        let has_acl = |wanted: &Option<Vec<Acl>>| {
            wanted.as_ref().zip(found_acl.as_ref()).is_some_and(|(a, b)| may_result_in(a, b))
        };

        let is_ephemeral = matches!(NodeKind::of_owner(stat.ephemeral_owner), NodeKind::Ephemeral(_));
        match &self.request {
            Request::Create(create) => found == create.data && !is_ephemeral && has_acl(&create.acl),
            Request::SetData { data, version, .. } => {
                found == *data && stat.version == version.wrapping_add(1)
            }
            Request::SetAcl { version, acl, .. } => stat.aversion == version.wrapping_add(1) && has_acl(acl),
            Request::Delete { .. } => self.czxid != Some(stat.czxid),
            // A counter that advances twice only ends higher.
            _ => false,
        }
    }

    /// Returns whether this write is why its node cannot be read. A plan changes only nodes that were missing or readable.
    fn explains(&mut self, error: Option<ErrorCode>) -> bool {
        let is_public = |entry: &Acl| entry.id.scheme == "world" && entry.perms & perms::READ != 0;
        match (&mut self.request, error) {
            (Request::Delete { .. }, Some(ErrorCode::NoNode)) => true,
            (
                Request::Create(CreateRequest { acl, .. }) | Request::SetAcl { acl, .. },
                Some(ErrorCode::NoAuth),
            ) => !acl.iter().flatten().any(is_public),
            // This may be a new node, so the repeated delete must be refused.
            (Request::Delete { version, .. }, _) => {
                *version = NO_VERSION;
                false
            }
            _ => false,
        }
    }
}

/// Returns whether a server may show `found` after `wanted` was set. It expands `auth`, and may hide the hash of a digest.
fn may_result_in(wanted: &[Acl], found: &[Acl]) -> bool {
    let is_alike = |wanted: &Acl, found: &Acl| {
        let is_same_id = match &*wanted.id.scheme {
            "auth" => found.id.scheme != "world",
            "digest" => {
                found.id.scheme == "digest" && found.id.id.split(':').next() == wanted.id.id.split(':').next()
            }
            _ => found.id == wanted.id,
        };
        is_same_id && found.perms == wanted.perms
    };
    wanted.iter().all(|wanted| found.iter().any(|found| is_alike(wanted, found)))
        && found.iter().all(|found| wanted.iter().any(|wanted| is_alike(wanted, found)))
}

#[cfg(test)]
mod tests {
    use quorate_base::wire::Writer;
    use quorate_core::proto::{Id, Op};

    use super::*;

    fn acl(scheme: &'static str, id: &'static str) -> Vec<Acl> {
        vec![Acl { perms: perms::ALL, id: Id::new(scheme, id) }]
    }

    /// Returns whether `request`, which was planned for `czxid` 7, shows in a node without data.
    fn shows_in(request: Request, czxid: i64, found: &[Acl]) -> bool {
        let (mut data, mut acl) = (Writer::new(), Writer::new());
        Stat { czxid: Zxid(czxid), ..Stat::default() }.encode(data.buffer(None));
        Acl::encode_list(found, &mut acl);
        PendingWrite { request, path: String::new(), czxid: Some(Zxid(7)) }
            .is_applied(Ok(data.finish()), Ok(acl.finish()))
    }

    #[test]
    fn delete_is_not_repeated_for_a_new_node() {
        let delete = || Request::Delete { path: None, version: 0 };
        assert_eq!([7, 8].map(|czxid| shows_in(delete(), czxid, &[])), [false, true]);
    }

    #[test]
    fn delete_of_a_node_that_has_become_unreadable_cannot_succeed() {
        let request = Request::Delete { path: None, version: 0 };
        let mut write = PendingWrite { request, path: String::new(), czxid: Some(Zxid(7)) };
        let refusal = || Err(ErrorCode::NoAuth.as_wire());
        assert!(!write.is_applied(refusal(), refusal()));
        assert!(matches!(write.request, Request::Delete { version: NO_VERSION, .. }));
    }

    #[test]
    fn node_with_another_acl_is_not_the_created_one() {
        let create = |acl| {
            Request::Create(CreateRequest {
                op: Op::Create,
                path: None,
                data: None,
                acl: Some(acl),
                flags: 0,
                ttl: -1,
            })
        };
        for wanted in [acl("digest", "bob:hash"), acl("auth", "")] {
            assert!(shows_in(create(wanted.clone()), 8, &acl("digest", "bob:x")));
            assert!(!shows_in(create(wanted), 8, &acl("world", "anyone")));
        }
    }
}
