//! The data of a node before or after a change in its history.
//!
//! Invariants:
//! * the admin port sends its files whatever the ACLs say, but the page gets data only if the console's session passes
//!   the node's ACL of that moment, and also its present one.

use anyhow::{Context as _, anyhow};
use quorate_api::inspection::parse_id;
use quorate_base::DigestAlgorithm::{self, Sha1, Sha3Bits256, Sha3Bits512, Sha256, Sha384, Sha512};
use quorate_base::Zxid;
use quorate_core::proto::{Id, perms};
use quorate_core::tree::acl::{AclCheck, allows, hashed_id};
use quorate_datadir::past::{HistoryQuery, Moment};
use serde::Deserialize;
use serde_json::Value;
use zookeeper_client::{Client, Error};

use super::api::{CallError, NodePath};
use super::ensemble::explain;
use super::nodes::data_json;
use super::session::Session;
use super::undo_point::moment_before;
use crate::connection::Endpoint;

/// The usual values of `digestAlg`, which servers do not report. With another one, digest entries admit nobody here.
const ALGORITHMS: [DigestAlgorithm; 6] = [Sha1, Sha256, Sha384, Sha512, Sha3Bits256, Sha3Bits512];

/// One side of a change in the history.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PastQuery {
    path: NodePath,
    zxid: String,
    time_ms: i64,
    side: Side,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Side {
    Before,
    After,
}

pub async fn read(session: &Session, endpoint: &Endpoint, query: PastQuery) -> Result<Value, CallError> {
    let zxid = Zxid(parse_id(&query.zxid).ok_or_else(|| CallError::Invalid("expected a zxid".to_owned()))?);

    // Closing the ACL of a node also hides the data that it had while it was open.
    let if_readable = async |client: &Client| match client.get_data(&query.path).await {
        Ok(_) | Err(Error::NoNode) => identities(client, endpoint).await,
        Err(error) => Err(error.into()),
    };
    let identities = session.run(if_readable).await?;

    let (members, path) = (endpoint.members(), endpoint.server_path(&query.path)?);
    let moment = match query.side {
        Side::Before if zxid.counter() > 1 => moment_before(zxid, query.time_ms, &[]),
        Side::Before => {
            let limit = HistoryQuery::LIMIT_MAX;
            let all = HistoryQuery {
                deletions_only: false,
                path: path.clone(),
                recursive: false,
                since: None,
                limit,
            };
            moment_before(zxid, query.time_ms, &members.history(&all).await.map_err(explain)?.changes)
        }
        Side::After => Moment::Zxid(zxid),
    };

    let past = members.subtree_at(moment, &path).await.map_err(explain)?;
    let node = past.tree.node(&path).context("the node did not exist then")?;
    if !allows(AclCheck::Enforced, node.acl(), perms::READ, &identities) {
        return Err(anyhow!("the ACL of that time hides the data; see --auth-file and --sasl-user").into());
    }
    Ok(data_json(Some(node.data().unwrap_or_default())))
}

/// Returns the identities of the session, as ACLs name them.
async fn identities(client: &Client, endpoint: &Endpoint) -> Result<Vec<Id>, CallError> {
    // `whoami` leaves out the hash of a digest user, whose name alone proves nothing.
    let users = client.list_auth_users().await?;
    let proven = users.iter().filter(|user| user.scheme() != "digest");
    let mut identities: Vec<Id> =
        proven.map(|user| Id::new(user.scheme().to_owned(), user.user().to_owned())).collect();
    if let Some(("digest", secret)) =
        endpoint.credential.as_ref().and_then(|credential| credential.of_client())
    {
        identities.extend(ALGORITHMS.map(|algorithm| Id::new("digest", hashed_id(algorithm, secret))));
    }
    Ok(identities)
}
