//! Reads the ACLs of single nodes, and finds those that would stop a plan.

use std::collections::BTreeMap;

use quorate_base::path::parent_of;
use quorate_base::wire::Reader;
use quorate_core::proto::{Acl, ErrorCode, Request, Stat, perms};

use super::change::Action;
use super::plan::Plan;
use super::session::{Batch, Ensemble};

/// The ACL and the stat of a node, or the error code of the request.
type AclReply = Result<(Vec<Acl>, Stat), i32>;

/// A version that no node has: versions count up from 0, and -1 matches any.
const IMPOSSIBLE_VERSION: i32 = -2;

impl Plan {
    /// Adds the parents whose ACL forbids a deletion of this plan to its risks.
    pub async fn check_deletes(&mut self) -> anyhow::Result<()> {
        let mut child_by_parent = BTreeMap::new();
        for change in self.changes.read()? {
            let change = change?;
            if change.action == Action::Delete {
                child_by_parent.insert(parent_of(&change.path).to_owned(), change.path);
            }
        }
        let ensemble = &self.ensemble;
        let parents = Vec::from_iter(child_by_parent.keys().map(|parent| ensemble.server_path(parent)));
        let acls = ensemble.read_acls(&parents).await?;

        // Only the server knows whether an ACL matches this session. It checks that before the version, so a delete that
        // must fail shows it. One serves for all parents with the same ACL.
        let is_open = |entry: &Acl| entry.id.scheme == "world" && entry.perms & perms::DELETE != 0;
        let (mut batch, mut probed) = (Batch::default(), Vec::new());
        for ((parent, child), acl) in child_by_parent.into_iter().zip(acls) {
            let acl = acl.ok().map(|(acl, _)| acl);
            let is_known = acl.is_some() && probed.iter().any(|(_, other)| *other == acl);
            if !is_known && !acl.iter().flatten().any(is_open) {
                batch.push(&Request::Delete {
                    path: Some(ensemble.server_path(&child)),
                    version: IMPOSSIBLE_VERSION,
                });
                probed.push((parent, acl));
            }
        }
        if probed.is_empty() {
            return Ok(());
        }

        let mut session = ensemble.open().await?;
        let replies = session.read(&batch).await;
        session.close().await;
        let refused =
            probed.into_iter().zip(replies?).filter(|(_, reply)| *reply == Err(ErrorCode::NoAuth.as_wire()));
        self.summary.protected_parents = refused.map(|((parent, _), _)| parent).collect();
        Ok(())
    }
}

impl Ensemble {
    /// Returns a reply for each path. The paths are those of the server, whatever the chroot is.
    pub(crate) async fn read_acls(&self, paths: &[String]) -> anyhow::Result<Vec<AclReply>> {
        let (mut session, mut batch) = (self.open().await?, Batch::default());
        paths.iter().for_each(|path| batch.push(&Request::GetAcl { path: Some(path.clone()) }));
        let replies = session.read(&batch).await;
        session.close().await;

        let mut decoded = Vec::new();
        for reply in replies? {
            decoded.push(match reply.map(Reader::new) {
                Ok(mut body) => {
                    Ok((Acl::decode_list(&mut body)?.unwrap_or_default(), Stat::decode(&mut body)?))
                }
                Err(code) => Err(code),
            });
        }
        Ok(decoded)
    }
}
