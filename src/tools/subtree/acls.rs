//! Reads the ACLs of single nodes.

use quorate_base::wire::Reader;
use quorate_core::proto::{Acl, Request, Stat};

use super::session::{Batch, Ensemble};

/// The ACL and the stat of a node, or the error code of the request.
type AclReply = Result<(Vec<Acl>, Stat), i32>;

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
