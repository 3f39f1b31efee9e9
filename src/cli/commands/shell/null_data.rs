//! Requests for nodes with null data, which the client library can neither send nor distinguish from empty data.
//!
//! Invariants:
//! * each request uses a short session of its own with the same ensemble and credentials;
//! * if that session cannot be opened, nothing is changed.
//!
//! See also: ephemeral nodes, which belong to the shell's own session and so have empty instead of null data.

use std::time::Duration;

use anyhow::{Context as _, anyhow};
use bytes::Bytes;
use zookeeper_client::Acl;

use super::connection::Connection;
use quorate_base::wire::Reader;
use quorate_client::connection::{Connection as ShortSession, name_of};
use quorate_core::proto::{self, CreateRequest, Id, Op, Request};

/// Timeout for opening a session, and for one request.
const WAIT: Duration = Duration::from_secs(10);

/// A node to create.
#[derive(Debug)]
pub struct NullNode<'a> {
    /// The operation that creates it.
    pub op: Op,
    /// Its path, or the prefix of a sequential one.
    pub path: &'a str,
    pub acl: &'a [Acl],
    /// ZooKeeper's number of its kind, which is not ephemeral.
    pub flags: i32,
    /// The time to live in ms, for kinds that have one.
    pub ttl: Option<i64>,
}

impl Connection {
    /// Returns whether the data of a node is null, in the version written by the txn `mzxid`.
    pub async fn is_null(&self, path: &str, mzxid: i64) -> anyhow::Result<bool> {
        let mut session = self.open_short_session().await?;
        let path = format!("{}{path}", self.endpoint.servers.chroot);
        // This session's server may be behind that of the shell's session.
        ask(&mut session, &Request::sync(&path)).await?.map_err(refused)?;
        let answer = ask(&mut session, &Request::read_data(path)).await?;
        let mut answer = Reader::new(answer.map_err(refused)?);
        let data = answer.buffer("data")?;
        answer.i64("czxid")?;
        let is_same = answer.i64("mzxid")? == mzxid;
        session.close().await?;
        Ok(is_same && data.is_none())
    }

    /// Creates a node with null data. Returns its path, or the server's error code.
    pub async fn create_null(
        &self,
        mut session: ShortSession,
        node: &NullNode<'_>,
    ) -> anyhow::Result<Result<String, i32>> {
        let acl = node.acl.iter().map(|entry| proto::Acl {
            perms: super::zkcli_format::bits(entry.permission()),
            id: Id::new(entry.scheme(), entry.id()),
        });
        let create = Request::Create(CreateRequest {
            op: node.op,
            path: Some(format!("{}{}", self.endpoint.servers.chroot, node.path)),
            data: None,
            acl: Some(acl.collect()),
            flags: node.flags,
            ttl: node.ttl.unwrap_or(-1),
        });

        let made = match ask(&mut session, &create).await? {
            Ok(answer) => {
                Ok(Reader::new(answer).string("path")?.context("the reply to create has no path")?)
            }
            Err(code) => Err(code),
        };

        // The result is known already. If closing fails, the session just expires.
        let _ = session.close().await;
        Ok(made.map(|path| path[self.endpoint.servers.chroot.len()..].to_owned()))
    }

    /// Opens a session on the first server that accepts one.
    pub async fn open_short_session(&self) -> anyhow::Result<ShortSession> {
        let mut last = anyhow!("no server given");
        for server in self.endpoint.servers.hosts() {
            match tokio::time::timeout(WAIT, self.open_on(&server)).await {
                Ok(Ok(session)) => return Ok(session),
                Ok(Err(error)) => last = error,
                Err(_) => last = anyhow!("{server} does not respond"),
            }
        }
        Err(last)
    }

    async fn open_on(&self, server: &str) -> anyhow::Result<ShortSession> {
        let mut session = ShortSession::open(server, &self.endpoint.transport).await?;
        for (scheme, auth) in &self.auths {
            ask(&mut session, &Request::auth(scheme, auth)).await?.map_err(refused)?;
        }
        Ok(session)
    }
}

async fn ask(session: &mut ShortSession, request: &Request) -> anyhow::Result<Result<Bytes, i32>> {
    let answer = tokio::time::timeout(WAIT, session.call(request)).await;
    answer.with_context(|| format!("no reply to {:?}", request.op()))?
}

fn refused(code: i32) -> anyhow::Error {
    anyhow!("the server replied with {}", name_of(code))
}
