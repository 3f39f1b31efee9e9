//! Asks every member of an ensemble, and combines the replies.
//!
//! Invariants:
//! * no session is opened;
//! * a member that does not reply is named, and a query fails only if none replies.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Permissions};
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use futures_util::future::join_all;
use hyper::Method;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::Traffic;
use crate::admin_port::AdminPort;
use crate::admin_port::check_session_ids;
use crate::discovery::{Members, Replies};
use quorate_api::http::encode_parameter;
use quorate_api::inspection::{Session, SessionRecord};
use quorate_api::refusal::KnownRefusal;
use quorate_datadir::past::{History, HistoryQuery, LocalHistory, Moment, PastTree, Reach, TreeRecipe};
use quorate_datadir::session_log::client_at;

/// Timeout for a query of all members, beyond the interval of a sample.
const REPLY_WAIT: Duration = Duration::from_secs(10);
/// Number of session ids in one URL. The admin port accepts a head of 16 KiB.
const IDS_PER_REQUEST: usize = 500;
/// Number of such requests beyond which all records are fetched instead. A member reads all of them for each request.
const ID_REQUESTS_MAX: usize = 4;

/// The body of a reply of the admin port.
#[derive(Deserialize)]
struct Document<T> {
    result: T,
}

/// Why each member has failed, if at least one of them does not have the command.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct MissingCommand(anyhow::Error);

/// Returns whether a query has failed on a server that does not have its command.
pub fn is_unknown_command(error: &anyhow::Error) -> bool {
    error.is::<MissingCommand>() || matches!(error.downcast_ref(), Some(KnownRefusal::UnknownCommand(_)))
}

impl Members {
    /// Returns the open sessions, by id.
    pub async fn sessions(&self) -> anyhow::Result<Replies<Session>> {
        let ports = self.admin_ports().await?;
        let Replies { items, silent } = ports.ask_all::<Vec<Session>>("sessions", Duration::ZERO).await?;

        // Every member lists each session, but only one has its connection. After a move, the newer connection counts.
        let mut sessions: Vec<Session> = items.into_iter().flatten().collect();
        check_session_ids(sessions.iter().map(|session| &session.id))?;
        sessions.sort_by_key(|session| session.connected_ms);
        let mut sessions: BTreeMap<i64, Session> =
            sessions.into_iter().map(|session| (session.id, session)).collect();

        // A session without a connection gets the client that was recorded last. A login takes precedence, since the
        // client of a removed user still connects, and then fails to log in.
        let absent = sessions.values().filter(|session| session.connected_ms.is_none());
        let records = ports.records(&absent.map(|session| session.id).collect()).await.items;
        let (logins, others): (Vec<_>, Vec<_>) =
            records.into_iter().partition(|record| !record.client.users.is_empty());
        for session in sessions.values_mut().filter(|session| session.connected_ms.is_none()) {
            let last = |records| client_at(records, session.id, i64::MAX);
            if let Some(client) = last(&logins).or_else(|| last(&others)) {
                (session.address, session.users) = (client.address.clone(), client.users.clone());
            }
        }
        Ok(Replies { items: sessions.into_values().collect(), silent })
    }

    /// Returns the sessions that have a watch on a path, or a recursive one above it.
    pub async fn watchers(&self, path: &str) -> anyhow::Result<Replies<Session>> {
        let command = format!("watchers?path={}", encode_parameter(path));
        let Replies { items, silent } =
            self.admin_ports().await?.ask_all::<Vec<Session>>(&command, Duration::ZERO).await?;
        Ok(Replies { items: items.into_iter().flatten().collect(), silent })
    }

    /// Returns the changes, with the clients that all members have recorded.
    pub async fn history(&self, query: &HistoryQuery) -> anyhow::Result<History> {
        let ports = self.admin_ports().await?;
        let mut history = ports.changes(query).await?;
        let Replies { items, silent } = ports.records(&history.sessions()).await;
        history.name_clients(items);
        history.silent = silent;
        Ok(history)
    }

    /// Like [`history`](Self::history), without the clients.
    pub async fn changes(&self, query: &HistoryQuery) -> anyhow::Result<History> {
        self.admin_ports().await?.changes(query).await
    }

    /// Downloads the files for the tree of a moment, and builds it.
    pub async fn tree_at(&self, moment: Moment) -> anyhow::Result<PastTree> {
        self.subtree_at(moment, "/").await
    }

    /// Like [`tree_at`](Self::tree_at), but the nodes outside the subtree `top` may be missing, and so may be ambiguous at that
    /// time.
    pub async fn subtree_at(&self, moment: Moment, top: &str) -> anyhow::Result<PastTree> {
        let ports = self.admin_ports().await?;
        self.check_same_ensemble(&ports).await?;
        ports.first_success(async |port| download_tree(port, moment, top).await).await
    }
}

async fn ask<T: DeserializeOwned>(port: &AdminPort, command: &str) -> anyhow::Result<T> {
    let document = serde_json::from_value::<Document<T>>(port.order(Method::GET, command).await?);
    Ok(document.with_context(|| format!("unexpected reply from {}", port.host))?.result)
}

impl Replies<AdminPort> {
    /// Like [`Members::tree_at`], for these ports.
    pub async fn tree_at(&self, moment: Moment) -> anyhow::Result<PastTree> {
        self.first_success(async |port| download_tree(port, moment, "/").await).await
    }

    /// Returns the changes from the member whose history is longest. The other members fill its gaps.
    async fn changes(&self, query: &HistoryQuery) -> anyhow::Result<History> {
        let HistoryQuery { path, recursive, deletions_only, since, limit } = query;
        let since =
            since.map(|since| format!("&since={}", encode_parameter(&since.to_string()))).unwrap_or_default();
        let command = format!(
            "history?path={}&recursive={recursive}&deletions={deletions_only}&limit={limit}{since}",
            encode_parameter(path)
        );

        let ask_one = async |port: &AdminPort| anyhow::Ok((port.host.clone(), ask(port, &command).await?));
        let (first, mut history): (_, History) = self.first_success(ask_one).await?;

        // A member that fails leaves the gaps as they are, and they are reported.
        for port in &self.items {
            if !history.gaps.is_empty()
                && port.host != first
                && timeout(REPLY_WAIT, ask::<Reach>(port, "history_reach")).await.is_ok()
                && let Ok(other) = ask(port, &command).await
            {
                history.fill_gaps(other, *limit);
            }
        }

        // A member of the last release ignores the parameter.
        history.changes.retain(|change| query.has_operation(&change.operation));
        Ok(history)
    }

    /// Runs a command that takes `duration` on every port at once.
    async fn ask_all<T: DeserializeOwned>(
        &self,
        command: &str,
        duration: Duration,
    ) -> anyhow::Result<Replies<T>> {
        let ask_one = async |port: &AdminPort| match timeout(duration + REPLY_WAIT, ask(port, command)).await
        {
            Ok(reply) => reply,
            Err(_) => Err(anyhow!("{}: response timed out", port.host)),
        };
        let results = join_all(self.items.iter().map(ask_one)).await;

        let is_missing = results.iter().any(|result| result.as_ref().is_err_and(is_unknown_command));
        let results = results.into_iter().map(|result| result.map_err(|error| format!("{error:#}")));
        Replies::of(results, self.silent.clone())
            .map_err(|error| if is_missing { MissingCommand(error).into() } else { error })
    }

    /// Returns the records of these sessions. They only add names, so a member that does not reply is no error.
    async fn records(&self, sessions: &BTreeSet<i64>) -> Replies<SessionRecord> {
        let ids: Vec<String> = sessions.iter().map(|id| format!("{id:#x}")).collect();
        let mut records = Replies { items: Vec::new(), silent: Vec::new() };
        let lists = match ids.len() > ID_REQUESTS_MAX * IDS_PER_REQUEST {
            true => vec!["all".to_owned()],
            false => ids.chunks(IDS_PER_REQUEST).map(|ids| ids.join(",")).collect(),
        };
        for ids in lists {
            let command = format!("session_records?ids={ids}");
            match self.ask_all::<Vec<SessionRecord>>(&command, Duration::ZERO).await {
                Ok(Replies { items, silent }) => {
                    let found = items.into_iter().flatten();
                    records.items.extend(found.filter(|record| sessions.contains(&record.client.session)));
                    records.silent = silent;
                }
                Err(error) => records.silent = vec![format!("{error:#}")],
            }
        }
        records
    }

    /// Tries the members in turn, beginning with the one whose history is longest. Returns the first error if all fail.
    async fn first_success<T>(
        &self,
        attempt: impl AsyncFn(&AdminPort) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let reach = async |port: &AdminPort| timeout(REPLY_WAIT, ask::<Reach>(port, "history_reach")).await;
        let mut ports = Vec::new();
        let mut first_error = None;
        for (port, reach) in self.items.iter().zip(join_all(self.items.iter().map(reach)).await) {
            match reach.unwrap_or_else(|_| Err(anyhow!("{}: response timed out", port.host))) {
                Ok(reach) => ports.push(((reach.time_ms.unwrap_or(i64::MAX), reach.zxid), port)),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }

        // The time of the first txn decides, since a gap may follow the oldest snapshot.
        ports.sort_by_key(|(start, _)| *start);

        let mut errors = Vec::new();
        for (_, port) in ports {
            match attempt(port).await {
                Ok(result) => return Ok(result),
                // A member with a shorter history may know only one of the candidates.
                Err(error) if matches!(error.downcast_ref(), Some(KnownRefusal::AmbiguousTime(_))) => {
                    return Err(error);
                }
                Err(error) => errors.push(error),
            }
        }
        Err(errors.into_iter().next().or(first_error).expect("there is a port, and it has failed"))
    }
}

async fn download_tree(port: &AdminPort, moment: Moment, top: &str) -> anyhow::Result<PastTree> {
    let (at, path) = (encode_parameter(&moment.to_string()), encode_parameter(top));
    let now_ms = jiff::Timestamp::now().as_millisecond();
    let recipe: TreeRecipe =
        ask(port, &format!("history_files?at={at}&path={path}&now={now_ms}&subtree=true")).await?;
    if let Some(past) =
        recipe.decode_subtree().with_context(|| format!("unexpected reply from {}", port.host))?
    {
        return Ok(past);
    }

    let dir = download_dir().context("cannot create a temporary directory")?;
    for (name, bytes) in &recipe.files {
        // The name comes from the server, and must not lead out of the directory.
        ensure!(!name.contains('/'), "unexpected file name from {}", port.host);
        let path = dir.path().join("version-2").join(name);
        let in_file = || format!("cannot write {}", path.display());
        let mut file = File::create_new(&path).with_context(in_file)?;
        let command = format!("history_file?name={}&bytes={bytes}", encode_parameter(name));
        port.download(&command, |chunk| file.write_all(chunk).with_context(in_file)).await?;
    }

    let copy = LocalHistory::new(dir.path().to_owned(), dir.path().to_owned());
    tokio::task::spawn_blocking(move || copy.build(&recipe)).await?
}

/// Creates a temporary data directory that only this user can read.
fn download_dir() -> std::io::Result<tempfile::TempDir> {
    let dir = tempfile::Builder::new()
        .prefix("quorate-history-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir()?;
    fs::create_dir(dir.path().join("version-2"))?;
    Ok(dir)
}

/// Samples the traffic of an ensemble again and again.
#[derive(Clone, Debug)]
pub struct TrafficMeter {
    members: Members,
    /// The ports, if every member has replied to the last sample.
    ports: Option<Replies<AdminPort>>,
}

impl TrafficMeter {
    pub fn new(members: Members) -> TrafficMeter {
        TrafficMeter { members, ports: None }
    }

    /// Has every member count the requests at and below a node for `interval`, by the node's children.
    pub async fn sample(&mut self, below: &str, interval: Duration) -> anyhow::Result<Traffic> {
        let ports = match self.ports.take() {
            Some(ports) => ports,
            None => self.members.admin_ports().await?,
        };
        let command = format!("traffic?below={}&ms={}", encode_parameter(below), interval.as_millis());
        let Replies { items, silent } = ports.ask_all(&command, interval).await?;

        // If a member has not replied, the next sample looks up the ports again: the membership may have changed.
        self.ports = silent.is_empty().then_some(ports);
        Ok(Traffic { below: below.to_owned(), samples: items, silent })
    }
}
