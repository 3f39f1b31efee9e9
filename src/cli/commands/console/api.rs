//! The calls of the page.
//!
//! In: the name of a call, its parameters as JSON. Out: JSON, or why it has failed.
//!
//! Invariants:
//! * every call that changes nodes, or prepares a change, is refused without [`Access::ReadWrite`].
//!
//! See also: their transport (`http`), their callers (`page/api.js`).

use std::rc::Rc;

use anyhow::anyhow;
use quorate_client::transport::is_without_reply;
use quorate_tools::tenants::TenantList;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use zookeeper_client::Error;

use super::changes::PendingPlan;
use super::children::ListingCache;
use super::known_members::KnownMembers;
use super::session::Session;
use super::{ensemble, locks, nodes, past_data, subtrees, undo_point};
use crate::connection::Endpoint;

/// What the page may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    ReadOnly,
    ReadWrite,
}

/// Why a call has failed.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    #[error("no such call")]
    Unknown,
    #[error("{0}")]
    Invalid(String),
    #[error("the console is read-only; start it with --write")]
    ReadOnly,
    /// The tree is no longer as the user has seen it.
    #[error("{0}")]
    Conflict(String),
    /// The servers have refused, or have not replied.
    #[error("{0:#}")]
    Failed(#[from] anyhow::Error),
}

impl From<Error> for CallError {
    fn from(error: Error) -> CallError {
        CallError::Failed(match error {
            Error::NoNode => anyhow!("the node does not exist; if it was deleted, see its history"),
            Error::NoAuth => anyhow!(
                "the node's ACL does not permit this, or it belongs to a tenant; see --auth-file and --sasl-user"
            ),
            error if is_without_reply(&error) => {
                anyhow!("no reply ({error}); a write may still have been applied")
            }
            error => error.into(),
        })
    }
}

/// A valid path of a node.
#[derive(Deserialize)]
#[serde(try_from = "String")]
pub struct NodePath(String);

impl TryFrom<String> for NodePath {
    type Error = quorate_base::path::PathError;

    fn try_from(path: String) -> Result<NodePath, Self::Error> {
        quorate_base::path::validate(&path).map(|()| NodePath(path))
    }
}

impl std::ops::Deref for NodePath {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

/// The parameters of a call that needs only a node.
#[derive(Deserialize)]
struct NodeQuery {
    path: NodePath,
}

/// The state behind the calls.
pub struct Api {
    known: Rc<KnownMembers>,
    access: Access,
    session: Session,
    listings: ListingCache,
    plan: PendingPlan,
}

impl Api {
    pub fn new(endpoint: Endpoint, access: Access) -> Api {
        let known = Rc::new(KnownMembers::new(endpoint));
        Api {
            session: Session::new(Rc::clone(&known)),
            known,
            access,
            listings: ListingCache::default(),
            plan: PendingPlan::default(),
        }
    }

    pub async fn call(&self, name: &str, body: &[u8]) -> Result<Value, CallError> {
        let Api { known, session, listings, plan, .. } = self;
        let endpoint = &known.endpoint();
        let (clients, members) = (&endpoint.ensemble(), &endpoint.members());
        let path = || parse(body).map(|query: NodeQuery| query.path);
        let is_writable = self.access == Access::ReadWrite;
        match name {
            "about" => Ok(json!({
                "ensemble": known.named().to_string(),
                "server": known.named().servers.to_string(),
                "chroot": endpoint.servers.chroot,
                "isWritable": is_writable,
            })),
            "members" => Ok(ensemble::members(known).await),
            "tenants" => Ok(TenantList::fetch(members).await?.to_json()),
            "sessions" => ensemble::sessions(members, parse(body)?).await,
            "watchers" => ensemble::watchers(members, &endpoint.server_path(&path()?)?).await,
            "history" => ensemble::history(endpoint, parse(body)?).await,
            "undo-point" => undo_point::find(session, endpoint, parse(body)?).await,
            "top" => ensemble::top(endpoint, parse(body)?).await,

            "children" => session.run(async |client| Ok(listings.page(client, &parse(body)?).await?)).await,
            "node" => session.run(async |client| nodes::read(client, &path()?).await).await,
            "lock" => session.run(async |client| locks::contenders(client, members, &path()?).await).await,
            "past-data" => past_data::read(session, endpoint, parse(body)?).await,
            "sizes" => subtrees::sizes(session, clients, parse(body)?).await,
            "search" => subtrees::search(clients, parse(body)?).await,

            // This arm must precede those below: without `--write`, no change is even prepared.
            "edit" | "plan-delete" | "plan-undo" | "apply" if !is_writable => Err(CallError::ReadOnly),
            "edit" => session.run(async |client| nodes::edit(client, &parse(body)?).await).await,
            "plan-delete" => plan.prepare_delete(clients, &path()?).await,
            "plan-undo" => plan.prepare_undo(session, clients, members, parse(body)?).await,
            "apply" => plan.apply(parse(body)?).await,
            _ => Err(CallError::Unknown),
        }
    }

    pub async fn close(&self) {
        self.session.close().await;
    }
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, CallError> {
    // Through a value, so that the message has no position in a text that the user has never seen.
    let parsed = serde_json::from_slice::<Value>(body).and_then(serde_json::from_value);
    parsed.map_err(|error| CallError::Invalid(error.to_string()))
}
