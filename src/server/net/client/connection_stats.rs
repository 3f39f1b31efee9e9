//! The activity of one connection, for `cons` and similar commands.
//!
//! Invariants:
//! * a wake-up of the connection costs one lock, which only those commands contend for.
//!
//! See also: counting packets (`port`), the texts (`four_letter`, `commands`).

use std::sync::Mutex;

use crate::net::lock;
use quorate_base::{Millis, Now, SessionId};
use quorate_core::proto::Op;
use quorate_core::replica::conn::LastOperation;
use quorate_core::replica::event::NegotiatedSession;

/// The age and the activity of a connection.
#[derive(Debug)]
pub struct ConnectionStats {
    pub accepted_at: Now,
    activity: Mutex<ConnectionActivity>,
}

/// The activity of a connection since it was accepted, or since the last reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionActivity {
    /// Whether the connection has a session.
    pub kind: ConnectionKind,
    /// The last operation; `None` before the first reply.
    pub latest: Option<LastOperation>,
    /// The time of the last reply, on the monotonic clock; 0 before the first.
    pub at: Millis,
    /// Times from a request to its reply, in ms.
    pub latency: Latency,
}

/// The kind of a connection, as its first bytes show it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionKind {
    /// Neither a word nor a connect request has arrived.
    New,
    /// A four-letter word has arrived, and nothing more is read.
    Word,
    Session(NegotiatedSession),
}

/// Times from a request to its reply, in ms.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Latency {
    pub count: u64,
    /// 0 before the first reply.
    pub last: u64,
    /// 0 before the first reply.
    pub min: u64,
    pub max: u64,
    pub sum: u64,
}

impl ConnectionStats {
    /// Creates the statistics of a new connection.
    pub fn new(accepted_at: Now) -> ConnectionStats {
        ConnectionStats { accepted_at, activity: Mutex::new(ConnectionActivity::empty(ConnectionKind::New)) }
    }

    pub fn activity(&self) -> ConnectionActivity {
        *lock(&self.activity)
    }

    pub fn on_word(&self) {
        lock(&self.activity).kind = ConnectionKind::Word;
    }

    pub fn on_replies(
        &self,
        now: Millis,
        session: Option<NegotiatedSession>,
        latest: LastOperation,
        latency: Latency,
    ) {
        let mut activity = lock(&self.activity);
        if let Some(granted) = session {
            activity.kind = ConnectionKind::Session(granted);
        }
        activity.latest = Some(latest);
        activity.at = now;
        activity.latency.add(latency);
    }

    pub fn reset(&self) {
        let mut activity = lock(&self.activity);
        *activity = ConnectionActivity::empty(activity.kind);
    }
}

impl ConnectionActivity {
    fn empty(kind: ConnectionKind) -> ConnectionActivity {
        ConnectionActivity { kind, latest: None, at: Millis(0), latency: Latency::default() }
    }

    /// Returns the session of the connection, if it has one.
    pub fn session(&self) -> Option<SessionId> {
        self.granted().map(|granted| granted.session)
    }

    pub fn granted(&self) -> Option<NegotiatedSession> {
        match self.kind {
            ConnectionKind::Session(granted) => Some(granted),
            ConnectionKind::New | ConnectionKind::Word => None,
        }
    }

    /// Returns ZooKeeper's short name of the last operation.
    pub fn operation(&self) -> &'static str {
        self.latest.and_then(|latest| Op::from_wire(latest.op)).map_or("NA", short_name)
    }
}

impl Latency {
    /// Returns the latency of `count` replies that each took this long.
    pub fn repeated(count: u64, took: u64) -> Latency {
        Latency { count, last: took, min: took, max: took, sum: took.saturating_mul(count) }
    }

    /// Returns the average in whole ms, or 0 before the first reply.
    pub fn average(&self) -> u64 {
        self.sum.checked_div(self.count).unwrap_or(0)
    }

    /// Adds the latencies of later replies.
    pub fn add(&mut self, other: Latency) {
        if other.count == 0 {
            return;
        }
        self.min = if self.count == 0 { other.min } else { self.min.min(other.min) };
        self.max = self.max.max(other.max);
        self.last = other.last;
        self.count += other.count;
        self.sum += other.sum;
    }
}

/// Returns ZooKeeper's short name of an operation. Requests with credentials are never shown here.
fn short_name(op: Op) -> &'static str {
    match op {
        Op::Ping => "PING",
        Op::CreateSession => "SESS",
        Op::CloseSession => "CLOS",
        Op::Create | Op::Create2 | Op::CreateContainer | Op::CreateTtl => "CREA",
        Op::Delete | Op::DeleteContainer => "DELE",
        Op::SetData => "SETD",
        Op::GetData => "GETD",
        Op::Exists => "EXIS",
        Op::SetAcl => "SETA",
        Op::GetAcl => "GETA",
        Op::GetChildren | Op::GetChildren2 => "GETC",
        Op::SetWatches => "SETW",
        Op::SetWatches2 => "STW2",
        Op::AddWatch => "ADDW",
        Op::CheckWatches => "CHKW",
        Op::RemoveWatches => "REMW",
        Op::Sync => "SYNC",
        Op::Multi => "MULT",
        Op::MultiRead => "MLTR",
        Op::Check => "CHEC",
        Op::Reconfig => "RECO",
        Op::GetEphemerals => "GETE",
        Op::GetAllChildrenNumber => "GETACN",
        Op::WhoAmI => "HOMI",
        Op::Auth | Op::Sasl | Op::Error => "NA",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::Zxid;

    #[test]
    fn replies_are_added_up_until_a_reset() {
        let stats = ConnectionStats::new(Now::default());
        let granted = NegotiatedSession { session: SessionId(7), timeout: Millis(4000) };
        let latest = LastOperation { op: Op::Sync.as_wire(), xid: 3, zxid: Zxid(9) };
        stats.on_replies(Millis(10), Some(granted), latest, Latency::repeated(2, 5));
        stats.on_replies(Millis(11), Some(granted), latest, Latency::repeated(1, 2));
        let activity = stats.activity();
        assert_eq!(activity.latency, Latency { count: 3, last: 2, min: 2, max: 5, sum: 12 });
        assert_eq!(
            (activity.operation(), activity.session(), activity.latency.average()),
            ("SYNC", Some(SessionId(7)), 4)
        );
        stats.reset();
        let activity = stats.activity();
        assert_eq!(
            (activity.operation(), activity.session()),
            ("NA", Some(SessionId(7))),
            "the session stays"
        );
        assert_eq!((activity.latest, activity.latency.average()), (None, 0));
    }
}
