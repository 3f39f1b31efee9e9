//! The commands behind `quorate top`, `sessions` and `history`.
//!
//! Invariants:
//! * a reply has its content in the field `result`;
//! * the past includes every txn that was committed before the request, so a server that lags refuses;
//! * one request at a time scans the logs, and only while its caller waits.
//!
//! See also: the types and their users (`tools::inspection`), access control (`commands`).

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use hyper::StatusCode;
use quorate_api::http::decode_parameter;
use quorate_api::inspection::{Session, parse_id};
use quorate_datadir::past::{HistoryQuery, LocalHistory, Moment};
use quorate_datadir::session_log::SessionLog;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use super::{HttpResponse, parameter, refused, snapshot_transfer, success};
use crate::handle::ServerHandle;
use crate::monitors::session_recorder;
use crate::net::client::entry::ConnectionEntry;
use crate::net::client::port::ClientPort;
use crate::net::client::traffic::add_watches;
use crate::report::fence::{Audience, SessionIds};
use quorate_base::{ConnId, ServerId, SessionId, Zxid};
use quorate_core::proto::request::WatcherKind;
use quorate_core::replica::Event;

/// The interval of a sample of the traffic, in ms: its default, and its maximum.
const SAMPLE_MS: u64 = 1_000;
const SAMPLE_MS_MAX: u64 = 60_000;
/// How long a server may take to catch up with its leader, and the interval of the check.
const CATCH_UP_WAIT: Duration = Duration::from_secs(3);
const CATCH_UP_CHECK: Duration = Duration::from_millis(10);

/// A result whose error is only shown to the caller.
type Outcome<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

#[derive(Debug)]
pub struct Inspection {
    id: ServerId,
    files: LocalHistory,
    reading: Arc<Semaphore>,
}

/// Ends a scan when its request is dropped.
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

/// The query of a URL.
#[derive(Clone, Copy)]
struct Parameters<'a>(Option<&'a str>);

impl Parameters<'_> {
    fn optional<T: std::str::FromStr>(self, key: &str) -> Outcome<Option<T>> {
        let parse =
            |value| decode_parameter(value).parse().map_err(|_| format!("invalid parameter {key}").into());
        parameter(self.0, key).map(parse).transpose()
    }

    fn required<T: std::str::FromStr>(self, key: &str) -> Outcome<T> {
        self.optional(key)?.ok_or_else(|| format!("the parameter {key} is missing").into())
    }
}

/// Keeps the files until a client has read `bytes` at 1 MB/s, and has had a minute to request the next file.
fn keep_history(server: &ServerHandle, bytes: u64) {
    server.history_needed_until.fetch_max(crate::clock::mono().0 + bytes / 1_000 + 60_000, Relaxed);
}

impl Inspection {
    pub fn new(id: ServerId, files: LocalHistory) -> Inspection {
        Inspection { id, files, reading: Arc::new(Semaphore::new(1)) }
    }

    pub(super) fn data_dir(&self) -> &Path {
        &self.files.data_dir
    }

    /// Runs a command whose access is already checked.
    pub(super) async fn answer(
        &self,
        name: &str,
        query: Option<&str>,
        audience: Audience,
        clients: &Arc<ClientPort>,
    ) -> HttpResponse {
        let parameters = Parameters(query);
        let reply = match name {
            "history_file" => self.file(parameters, &clients.server),
            _ => self
                .result(name, parameters, audience.session_ids(&clients.server.service), clients)
                .await
                .map(|result| success(name, json!({"result": result}))),
        };
        reply.unwrap_or_else(|error| refused(StatusCode::OK, name, &error.to_string()))
    }

    async fn result(
        &self,
        name: &str,
        parameters: Parameters<'_>,
        ids: SessionIds,
        clients: &Arc<ClientPort>,
    ) -> Outcome<Value> {
        match name {
            "traffic" => traffic(parameters, clients).await,
            "sessions" => Ok(json!(self.sessions(ids, clients))),
            "watchers" => Ok(json!(self.watchers(&parameters.required::<String>("path")?, clients))),
            // A record would confirm the id that was asked for.
            "session_records" if ids == SessionIds::Hidden => Ok(json!([])),
            "session_records" => {
                let list = parameters.required::<String>("ids")?;
                let ids: BTreeSet<i64> = list.split(',').filter_map(parse_id).collect();
                let (log, clients) = (SessionLog::in_dir(&self.files.data_dir), Arc::clone(clients));
                let find = move |_: &LocalHistory| {
                    drop(session_recorder::flush(&log, &clients)); // the older records can still be read
                    Ok(json!(if list == "all" { log.all()? } else { log.find(&ids)? }))
                };
                self.read(find).await
            }
            "history" => {
                let query = HistoryQuery {
                    path: parameters.required("path")?,
                    recursive: parameters.optional("recursive")?.unwrap_or(false),
                    deletions_only: parameters.optional("deletions")?.unwrap_or(false),
                    since: parameters.optional("since")?,
                    limit: parameters.optional("limit")?.unwrap_or(HistoryQuery::LIMIT_MAX),
                };
                let applied = current_zxid(clients).await?;
                self.read(move |files| Ok(json!(files.changes(&query, Some(applied))?))).await
            }
            "history_files" => {
                keep_history(&clients.server, 0);
                let (moment, applied) = (parameters.required::<Moment>("at")?, current_zxid(clients).await?);
                let top = parameters.optional("path")?.unwrap_or_else(|| "/".to_owned());
                let caller_ms = parameters.optional("now")?;
                let wants_subtree = top != "/" && parameters.optional("subtree")?.unwrap_or(false);
                self.read(move |files| {
                    let mut recipe = files.subtree_recipe(moment, &top, Some(applied), caller_ms)?;
                    if wants_subtree {
                        recipe.subtree = files.encode_subtree(&recipe, &top)?;
                    }
                    Ok(json!(recipe))
                })
                .await
            }
            // This reads one txn, and must not wait for a scan: tools choose a member by it.
            "history_reach" => {
                let files = self.files.clone();
                Ok(json!(tokio::task::spawn_blocking(move || files.reach()).await??))
            }
            name => unreachable!("{name} is in the table of names, but has no handler"),
        }
    }

    /// Reads files on a blocking thread.
    async fn read(
        &self,
        read: impl FnOnce(&LocalHistory) -> Outcome<Value> + Send + 'static,
    ) -> Outcome<Value> {
        // The thread keeps the permit until it has noticed that the caller has left.
        let permit = Arc::clone(&self.reading).acquire_owned().await?;
        let files = LocalHistory { is_cancelled: Arc::default(), ..self.files.clone() };
        let _cancel = CancelOnDrop(Arc::clone(&files.is_cancelled));
        let read = move || {
            let _permit = permit;
            read(&files)
        };
        tokio::task::spawn_blocking(read).await?
    }

    /// Replies with the first bytes of a snapshot or log.
    fn file(&self, parameters: Parameters<'_>, server: &ServerHandle) -> Outcome<HttpResponse> {
        let (name, files) = (parameters.required::<String>("name")?, self.files.files()?);
        let file = std::fs::File::open(
            files.find(&name).ok_or("no such snapshot or log; it may have been purged")?,
        )?;
        let bytes = file.metadata()?.len().min(parameters.required("bytes")?);
        keep_history(server, bytes);
        Ok(snapshot_transfer::stream(file, bytes, server))
    }

    /// Returns the sessions of the ensemble, and the local ones of this server.
    fn sessions(&self, ids: SessionIds, clients: &ClientPort) -> Vec<Session> {
        let tree = &clients.server.service.tree;
        let absent = |(id, timeout_ms): (&SessionId, &i32)| Session {
            id: id.0,
            member: Session::NO_MEMBER.to_owned(),
            timeout_ms: u64::try_from(*timeout_ms).unwrap_or(0),
            ..Session::default()
        };

        // Every global session is in the tree. A connection to this server replaces its entry by one with the details.
        let all = tree.read(|tree| tree.sessions().clone());
        let connected =
            clients.entries().into_iter().filter_map(|(conn, entry)| self.session(conn, &entry, clients));
        let mut sessions: BTreeMap<i64, Session> =
            all.iter().map(absent).chain(connected).map(|session| (session.id, session)).collect();

        for (owner, count) in tree.read(|tree| tree.ephemeral_owners().collect::<Vec<_>>()) {
            sessions.entry(owner.0).and_modify(|session| session.ephemerals = count as u64);
        }
        sessions
            .into_values()
            .map(|session| Session { id: ids.number(SessionId(session.id)), ..session })
            .collect()
    }

    fn session(&self, conn: ConnId, entry: &ConnectionEntry, clients: &ClientPort) -> Option<Session> {
        let client = entry.client()?;
        Some(Session {
            id: client.session,
            address: client.address.clone(),
            users: client.users.clone(),
            member: self.id.to_string(),
            timeout_ms: entry.connection_stats.activity().granted().map_or(0, |granted| granted.timeout.0),
            connected_ms: Some(entry.connection_stats.accepted_at.wall_ms),
            requests: entry.received.load(Relaxed),
            ephemerals: 0,
            watches: Some(clients.server.service.watches.usage(conn).count),
            old_password: clients.has_old_password(entry),
        })
    }

    /// Returns the sessions that watch `path`, directly or by a recursive watch on an ancestor.
    fn watchers(&self, path: &str, clients: &ClientPort) -> Vec<Session> {
        let watches = &clients.server.service.watches;
        let ancestors: Vec<&str> = path.match_indices('/').map(|(at, _)| &path[..at.max(1)]).collect();
        let watching = clients.entries().into_iter().filter(|(conn, _)| {
            watches.watcher(*conn).is_some_and(|watcher| {
                watches.has(&watcher, path, WatcherKind::Any)
                    || ancestors
                        .iter()
                        .any(|above| watches.has(&watcher, above, WatcherKind::PersistentRecursive))
            })
        });
        watching.filter_map(|(conn, entry)| self.session(conn, &entry, clients)).collect()
    }
}

/// Waits until the tree has every txn that is committed by now, and returns its last one.
pub(in crate::net::admin) async fn current_zxid(clients: &ClientPort) -> Outcome<Zxid> {
    let (ServerHandle { service, clock, .. }, inbox) = (&*clients.server, &clients.context.inbox);
    let asked = clock();

    // A lease that is renewed after this moment proves that the tree has every earlier commit.
    let renewed = async {
        tokio::time::sleep(CATCH_UP_CHECK).await; // so that the renewal begins in a later millisecond
        drop(inbox.send(Event::RenewLease).await); // without the event loop, the wait times out
        while !service.lease.is_current_at(asked) {
            tokio::time::sleep(CATCH_UP_CHECK).await;
        }
    };
    tokio::time::timeout(CATCH_UP_WAIT, renewed).await.map_err(|_| "this server is behind its leader")?;
    Ok(service.tree.read(|tree| tree.zxid()))
}

async fn traffic(parameters: Parameters<'_>, clients: &ClientPort) -> Outcome<Value> {
    let below = parameters.optional("below")?.unwrap_or_else(|| "/".to_owned());
    let interval = Duration::from_millis(parameters.optional("ms")?.unwrap_or(SAMPLE_MS).min(SAMPLE_MS_MAX));
    let sample = clients.traffic.sample(below, (clients.server.clock)(), interval).await;
    let mut sample = sample.ok_or("too many concurrent traffic samples on this server; try again later")?;
    add_watches(&mut sample, clients);
    Ok(json!(sample))
}
