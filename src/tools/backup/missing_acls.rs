//! Finds the ACLs that are missing in the snapshot of a running Apache ZooKeeper.
//!
//! Invariants:
//! * a node gets only an ACL that this very node has had since the snapshot, never that of a namesake.
//!
//! See also: why they are missing (`tree::repair`), further snapshots (`save`).

use std::collections::BTreeMap;

use anyhow::Context as _;
use quorate_base::Address;
use quorate_client::connect_string::ConnectString;
use quorate_core::proto::{Acl, ErrorCode, Stat};
use quorate_core::tree::{LostAclWarning, Tree};

use crate::admin_port::{AdminPort, Login};
use crate::environment::Console;
use crate::subtree::{Ensemble, is_masked};
use quorate_datadir::snapshot::node;

/// The nodes of a snapshot that lack their ACL, and the ACLs that were found since.
#[derive(Debug, Default)]
pub(super) struct MissingAcls {
    /// The nodes whose ACL the server may still have, with their stats in the snapshot.
    wanted: BTreeMap<String, Stat>,
    found: Vec<(String, Vec<Acl>)>,
    count: usize,
}

impl MissingAcls {
    pub fn of(tree: &Tree) -> MissingAcls {
        // Without a pending ACL, closed nodes are closed on the server, too.
        let paths = if tree.acl_pending_count() > 0 { tree.image().lost_acl_paths() } else { Vec::new() };
        let wanted = paths.iter().map(|path| (path.clone(), node(tree, path).stat())).collect();
        MissingAcls { wanted, found: Vec::new(), count: paths.len() }
    }

    /// Returns whether every ACL was found.
    pub fn is_complete(&self) -> bool {
        self.found.len() == self.count
    }

    /// Returns the number of nodes whose ACL the server may still have.
    pub fn wanted_count(&self) -> usize {
        self.wanted.len()
    }

    /// Reads the ACLs as a client of `servers`, by default of the server with this admin port.
    pub async fn fetch(&mut self, port: &AdminPort, servers: Option<&ConnectString>) -> anyhow::Result<()> {
        let servers = match servers {
            Some(servers) => servers.clone(),
            None => client_port(port).await?,
        };
        let user = match &port.login {
            Login::Given(credential) => credential.of_client(),
            Login::ByAddress | Login::Prompt(_) => None,
        };
        let auths = user.into_iter().map(|(scheme, secret)| (scheme.to_owned(), secret.into())).collect();
        let ensemble = Ensemble { servers, transport: port.transport.clone(), auths };

        let paths = Vec::from_iter(self.wanted.keys().cloned());
        for (path, reply) in paths.iter().zip(ensemble.read_acls(&paths).await?) {
            match reply.map_err(ErrorCode::from_wire) {
                Ok((acl, stat)) if !acl.iter().any(is_masked) => self.record(path, &acl, stat),
                // The second error is ZooKeeper's reply if it has lost the ACL itself.
                Err(Some(ErrorCode::NoNode | ErrorCode::MarshallingError)) => drop(self.wanted.remove(path)),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(())
    }

    /// Takes the ACLs from a later snapshot.
    pub fn copy_from(&mut self, later: &Tree) {
        let again = MissingAcls::of(later).wanted;
        for path in Vec::from_iter(self.wanted.keys().cloned()) {
            if let Some(node) = later.node(&path).filter(|_| !again.contains_key(&path)) {
                self.record(&path, node.acl(), node.stat());
            }
        }
    }

    /// Gives the nodes the ACLs that were found.
    pub fn apply(&self, tree: &mut Tree) {
        self.found.iter().for_each(|(path, acl)| tree.repair_acl(path, acl));
    }

    fn record(&mut self, path: &str, acl: &[Acl], now: Stat) {
        let Some(saved) = self.wanted.remove(path) else { return };

        // A member that lags may still have an earlier ACL, which could allow more.
        if (now.czxid, now.ctime) == (saved.czxid, saved.ctime) && now.aversion >= saved.aversion {
            self.found.push((path.to_owned(), acl.to_vec()));
        }
    }
}

/// Returns the client port that a server reports, on the host of its admin port.
async fn client_port(admin: &AdminPort) -> anyhow::Result<ConnectString> {
    let port = admin.ask("configuration").await?["client_port"].as_u64();
    let port = port.and_then(|port| u16::try_from(port).ok()).context("name a client port with --server")?;
    let address = Address { port, ..Address::parse(&admin.host).map_err(anyhow::Error::msg)? };
    ConnectString::parse(&address.to_string()).map_err(anyhow::Error::msg)
}

/// Warns of the nodes whose ACL is lost, and returns their paths.
pub fn warn_of_lost_acls(tree: &Tree, console: &dyn Console) -> Vec<String> {
    let paths = tree.image().lost_acl_paths();
    LostAclWarning::of(&paths).iter().for_each(|warning| console.warn(&warning.for_file()));
    paths
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::Zxid;

    #[test]
    fn acl_of_a_recreated_node_or_of_a_lagging_member_is_not_taken() {
        let saved = Stat { czxid: Zxid(5), ctime: 70, aversion: 2, ..Stat::default() };
        let is_taken = |now| {
            let mut missing =
                MissingAcls { wanted: [("/a".to_owned(), saved)].into(), found: vec![], count: 1 };
            missing.record("/a", &Acl::open(), now);
            missing.is_complete()
        };
        assert!(is_taken(saved) && is_taken(Stat { aversion: 3, ..saved }));
        for other in
            [Stat { czxid: Zxid(6), ..saved }, Stat { ctime: 71, ..saved }, Stat { aversion: 1, ..saved }]
        {
            assert!(!is_taken(other), "{other:?}");
        }
    }
}
