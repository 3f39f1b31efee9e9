//! The changes of a node, from the logs of a server.
//!
//! Invariants:
//! * a write that failed is no change;
//! * every reply says how far back the logs reach, and which gaps they have in the time that was asked for.

use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::ops::{ControlFlow, Range};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use anyhow::{Context as _, ensure};
use quorate_base::{ServerId, Zxid};
use quorate_core::tree::txn::DeleteReason;
use quorate_core::tree::{Txn, TxnBody};
use quorate_storage::past::{PastFiles, PastTxn};
use quorate_storage::{FileSystem, Layout};
use serde::{Deserialize, Serialize};

use super::{Gap, KnownLogTimes, Moment};
use crate::session_log::SessionLog;
use crate::session_log::client_at;
use quorate_api::date;
use quorate_api::inspection::{SessionRecord, path_below};

/// Which changes are wanted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryQuery {
    pub path: String,
    /// Whether the changes of all descendants are wanted, too.
    pub recursive: bool,
    pub deletions_only: bool,
    /// Only changes after this moment.
    pub since: Option<Moment>,
    /// Only this many: the newest. At most [`HistoryQuery::LIMIT_MAX`].
    pub limit: usize,
}

impl HistoryQuery {
    /// Bounds the memory that a server needs for a reply.
    pub const LIMIT_MAX: usize = 50_000;

    fn is_wanted(&self, path: &str) -> bool {
        path == self.path || self.recursive && path_below(path.as_bytes(), &self.path).is_some()
    }

    /// Returns whether changes of this kind are wanted.
    pub fn has_operation(&self, operation: &str) -> bool {
        !self.deletions_only || matches!(operation, "delete" | "reap")
    }

    fn is_recent(&self, txn: &PastTxn) -> bool {
        self.since.is_none_or(|since| match since {
            Moment::Time(time) => txn.time_ms > time,
            Moment::Zxid(zxid) => txn.zxid > zxid,
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    #[serde(with = "quorate_api::inspection::hex")]
    pub zxid: i64,
    /// In ms since 1970.
    pub time_ms: i64,
    /// `create`, `set`, `setAcl`, `delete`; `closeSession` and `reap` for nodes that the server has deleted.
    pub operation: String,
    pub path: String,
    /// The size of the new data.
    pub bytes: Option<usize>,
    /// 0 for the server itself.
    #[serde(with = "quorate_api::inspection::hex")]
    pub session: i64,
    /// `None` if no server that was asked has a record of the session.
    pub address: Option<String>,
    pub users: Vec<String>,
}

/// A txn at which a part of the history begins or ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reach {
    #[serde(with = "quorate_api::inspection::hex")]
    pub zxid: i64,
    /// `None` if the server has no log since then.
    pub time_ms: Option<i64>,
}

impl Reach {
    pub(super) fn of(txn: &PastTxn) -> Reach {
        Reach { zxid: txn.zxid.0, time_ms: Some(txn.time_ms) }
    }

    /// Returns the lowest zxid of a history that begins here. Without a time, `zxid` is only that of a snapshot.
    pub(super) fn first_known(self) -> i64 {
        self.zxid.saturating_add(self.time_ms.is_none().into())
    }
}

impl fmt::Display for Reach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.time_ms {
            Some(time) => {
                write!(f, "the history reaches back to {} (zxid {:#x})", date::precise(time), self.zxid)
            }
            None => write!(f, "the history begins after zxid {:#x}", self.zxid),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// Oldest first.
    pub changes: Vec<Change>,
    /// Number of older changes, beyond the limit. It may be too low if another member has filled a gap.
    pub omitted: u64,
    /// Whether older logs were not read, since the newer ones have enough changes. They may have more than `omitted`.
    #[serde(default)]
    pub has_unread_logs: bool,
    /// The txn from which on there is no gap.
    pub reach: Reach,
    /// The oldest txn, before which no change is known.
    pub start: Reach,
    /// The times after `start` whose changes are unknown, oldest first.
    pub gaps: Vec<Gap>,
    /// The reason for each member that has not named its clients.
    #[serde(skip)]
    pub silent: Vec<String>,
}

impl History {
    /// Returns whether every change after `since` is known, if that is what was asked for.
    pub fn is_complete_since(&self, since: Moment) -> bool {
        let start = self.start;
        self.gaps.is_empty()
            && match since {
                Moment::Time(time) => start.time_ms.is_some_and(|start| start <= time),
                Moment::Zxid(zxid) => start.first_known() - 1 <= zxid.0,
            }
    }

    /// Returns whether the logs have changes before these, or may have.
    pub fn is_cut(&self) -> bool {
        self.omitted > 0 || self.has_unread_logs
    }

    /// Returns the sessions that have made the changes.
    pub fn sessions(&self) -> BTreeSet<i64> {
        self.changes.iter().map(|change| change.session).filter(|session| *session != 0).collect()
    }

    /// Adds the address and the users to each change.
    pub fn name_clients(&mut self, mut records: Vec<SessionRecord>) {
        records.sort_by_key(|record| record.client.session);
        for change in &mut self.changes {
            let start = records.partition_point(|record| record.client.session < change.session);
            let end = records.partition_point(|record| record.client.session <= change.session);
            if let Some(client) = client_at(&records[start..end], change.session, change.time_ms) {
                (change.address, change.users) = (Some(client.address.clone()), client.users.clone());
            }
        }
    }
}

/// The files of a server on this machine, of Quorate or Apache ZooKeeper. It may be running.
#[derive(Clone, Debug, Default)]
pub struct LocalHistory {
    pub data_dir: PathBuf,
    pub log_dir: PathBuf,
    /// Once this is set, every scan of the logs fails.
    pub is_cancelled: Arc<AtomicBool>,
    pub log_times: Arc<KnownLogTimes>,
}

impl LocalHistory {
    pub fn new(data_dir: PathBuf, log_dir: PathBuf) -> LocalHistory {
        LocalHistory { data_dir, log_dir, ..LocalHistory::default() }
    }

    pub fn files(&self) -> anyhow::Result<PastFiles<'static>> {
        let layout = Layout { log_dir: self.log_dir.clone(), ..Layout::in_dir(&self.data_dir, ServerId(0)) };
        Ok(PastFiles::list(&FileSystem, &layout)?.until(Arc::clone(&self.is_cancelled)))
    }

    /// Returns the changes, with the clients that this server has recorded.
    pub fn history(&self, query: &HistoryQuery) -> anyhow::Result<History> {
        let mut history = self.changes(query, None)?;
        let records = SessionLog::in_dir(&self.data_dir).find(&history.sessions());
        history.name_clients(records.context("cannot read the records of sessions")?);
        Ok(history)
    }

    /// Returns the changes without their clients. A running server names the last txn that it has `applied`.
    pub fn changes(&self, query: &HistoryQuery, applied: Option<Zxid>) -> anyhow::Result<History> {
        let files = self.files()?;

        // Logs that end before `since` are skipped, but still count for the reach.
        let first_log = match query.since {
            None => None,
            Some(Moment::Zxid(zxid)) => files.log_start_before_txn(zxid),
            Some(Moment::Time(time)) => files.log_start_before(time)?,
        };
        let start = match files.first_from(Zxid::ZERO)? {
            Some(first) => Reach::of(&first),
            None => Reach { zxid: files.oldest_current_snapshot().unwrap_or(Zxid::ZERO).0, time_ms: None },
        };

        // The newest log comes first, and older ones only until the limit is reached. With `since`, all count.
        let (oldest, limit) = (first_log.unwrap_or(Zxid::ZERO), query.limit.min(HistoryQuery::LIMIT_MAX));
        let (mut history, mut last, mut until) =
            (History { start, ..History::default() }, None, Zxid(i64::MAX));
        while until > oldest {
            let from = files.log_start_before_txn(Zxid(until.0 - 1)).map_or(oldest, |log| log.max(oldest));
            let part = scan(&files, from..until, query, limit - history.changes.len(), applied)?;
            history.changes.splice(..0, part.changes);
            history.gaps.splice(..0, part.gaps);
            history.omitted += part.omitted;
            (last, until) = (last.or(part.last), from);

            if query.since.is_none() && history.changes.len() == limit && last.is_some() {
                history.has_unread_logs = from.0 > start.zxid;
                break;
            }
        }

        // Without this check, a log that breaks off would look as if the node had not changed since.
        check_end(&files, last.map_or(Zxid::ZERO, |last| Zxid(last.zxid)), applied)?;
        history.gaps.extend(last.and_then(|last| Gap::at_end(&files, last, applied)));

        history.reach = history.gaps.last().map_or(start, |gap| gap.until);
        history.gaps.retain(|gap| query.since.is_none_or(|since| gap.ends_after(since)));
        Ok(history)
    }
}

/// What a range of the logs contributes to a history.
#[derive(Default)]
struct HistoryPart {
    changes: VecDeque<Change>,
    omitted: u64,
    /// Includes the gap between this range and the next txn.
    gaps: Vec<Gap>,
    last: Option<Reach>,
}

/// Returns the newest `limit` changes among the txns in `range`.
fn scan(
    files: &PastFiles<'_>,
    range: Range<Zxid>,
    query: &HistoryQuery,
    limit: usize,
    applied: Option<Zxid>,
) -> anyhow::Result<HistoryPart> {
    let mut part = HistoryPart::default();
    files.visit_from(range.start, |logged| {
        // The log of a running server may end with proposals that are not committed yet.
        if applied.is_some_and(|applied| logged.zxid > applied) {
            return ControlFlow::Break(());
        }
        let Ok(txn) = Txn::decode(logged.bytes.clone()) else { return ControlFlow::Continue(()) };

        // Txns are missing after damage, and after a leader has sent its whole tree.
        let until = Reach::of(&logged);
        part.gaps.extend(part.last.and_then(|after| Gap::between(files, after, until)));
        if logged.zxid >= range.end {
            return ControlFlow::Break(());
        }
        part.last = Some(until);

        visit_changes(&txn.body, &mut |operation, path, bytes| {
            if !query.is_recent(&logged) || !query.is_wanted(path) || !query.has_operation(operation) {
                return;
            }
            part.changes.push_back(Change {
                zxid: logged.zxid.0,
                time_ms: logged.time_ms,
                operation: operation.to_owned(),
                path: path.to_owned(),
                bytes,
                session: txn.header.session.0,
                address: None,
                users: Vec::new(),
            });
            if part.changes.len() > limit {
                part.changes.pop_front();
                part.omitted += 1;
            }
        });
        ControlFlow::Continue(())
    })?;
    Ok(part)
}

/// Fails unless the history really ends with `last`, the last txn that could be read, or with a leader's snapshot.
pub(super) fn check_end(files: &PastFiles<'_>, last: Zxid, applied: Option<Zxid>) -> anyhow::Result<()> {
    let Some(applied) = applied else { return Ok(files.check_newest_log()?) };
    let end = last.max(files.oldest_current_snapshot().unwrap_or(last));
    ensure!(end >= applied, "the log cannot be read after {last}, but the server has applied {applied}");
    Ok(())
}

/// Passes each change of a txn to `visit`: its operation, its path and the size of its data.
pub(super) fn visit_changes(body: &TxnBody, visit: &mut dyn FnMut(&str, &str, Option<usize>)) {
    match body {
        TxnBody::Create(create) => {
            visit("create", &create.path, Some(create.data.as_ref().map_or(0, |data| data.len())))
        }
        TxnBody::SetData(set) => {
            visit("set", &set.path, Some(set.data.as_ref().map_or(0, |data| data.len())))
        }
        TxnBody::SetAcl { path, .. } => visit("setAcl", path, None),
        TxnBody::Delete { path, reason: DeleteReason::Client } => visit("delete", path, None),
        TxnBody::Delete { path, reason: DeleteReason::Reaped } => visit("reap", path, None),
        TxnBody::CloseSession { paths } => paths.iter().for_each(|path| visit("closeSession", path, None)),
        // A multi with an error has failed as a whole, and has changed nothing.
        TxnBody::Multi(ops) if ops.iter().any(|op| matches!(op, TxnBody::Error { .. })) => {}
        TxnBody::Multi(ops) => ops.iter().for_each(|op| visit_changes(op, visit)),
        TxnBody::CreateSession { .. } | TxnBody::Check { .. } | TxnBody::Error { .. } => {}
    }
}
