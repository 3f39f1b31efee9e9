//! The storms, and their sizes.
//!
//! Invariants:
//! * a size that cannot work is refused before any server is started or contacted;
//! * a flag that none of the chosen storms uses is an error.
//!
//! See also: running a storm (`storm`).

use std::fmt;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::{ValueEnum, value_parser};
use nix::sys::resource::{Resource, getrlimit};

/// Open files that are needed besides the sessions of a storm. The servers that `compare` starts inherit the limit, and
/// keep 128 files for themselves.
const OTHER_FILES: u64 = 150;

/// A shape of load that breaks ensembles.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Storm {
    /// Sessions with ephemeral nodes expire at once.
    Expiry,
    /// Sessions with ephemeral nodes are closed at once.
    Close,
    /// Sessions set watches: the memory of a watch.
    Watches,
    /// The leader is killed, and sessions restore their watches; only in `bench compare`.
    Failover,
    /// Watchers read a large node after each change, through small socket buffers.
    LargeNode,
    /// Watchers list a parent with very many children after each change.
    LargeList,
    /// The requests of ClickHouse's replicated tables.
    Clickhouse,
    /// A member with a large tree is killed and started, then emptied and refilled; only in `bench compare`.
    Restart,
    /// One connection sends writes as fast as it can.
    Flood,
    /// A follower is killed, and its sessions reconnect at once; only in `bench compare`.
    Reconnect,
}

impl Storm {
    /// Returns whether the storm kills a server, which only its owner may do.
    pub fn kills(self) -> bool {
        matches!(self, Storm::Failover | Storm::Reconnect | Storm::Restart)
    }
}

impl fmt::Display for Storm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("no storm is hidden").get_name())
    }
}

/// Flags for the sizes of storms.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Sizes of storms")]
pub struct SizeArgs {
    /// Sessions [default: expiry, close 20000; watches, failover, reconnect 5000; large-node 2000; large-list 10; clickhouse 60].
    #[arg(long, value_parser = value_parser!(u64).range(1..=1_000_000))]
    sessions: Option<u64>,
    /// Nodes that are watched, listed or loaded [default: watches, failover 100000; large-list 1000000; clickhouse 1000
    /// for each session; restart 10000000].
    #[arg(long, value_parser = value_parser!(u64).range(1..=1_000_000_000))]
    nodes: Option<u64>,
    /// Ephemeral nodes of each session in expiry and close [default: 10].
    #[arg(long, value_parser = value_parser!(u64).range(1..=1_000))]
    ephemerals: Option<u64>,
    /// Timeout of the sessions in expiry, failover and reconnect [default: 30].
    #[arg(long, value_name = "SECONDS", value_parser = value_parser!(u64).range(1..=600))]
    session_timeout: Option<u64>,
    /// Watches of each session in watches and failover [default: 400].
    #[arg(long, value_parser = value_parser!(u64).range(1..=1_000_000))]
    watches: Option<u64>,
    /// Size of the node [default: large-node 1000000; flood 100].
    #[arg(long, value_name = "BYTES", value_parser = value_parser!(u64).range(0..=1_000_000))]
    size: Option<u64>,
    /// Share of the watchers that read 500 kB/s [default: large-node 10; large-list 0].
    #[arg(long, value_name = "PERCENT", value_parser = value_parser!(u64).range(0..=100))]
    slow: Option<u64>,
    /// Duration of clickhouse before the measurement [default: 30].
    #[arg(long, value_name = "SECONDS", value_parser = value_parser!(u64).range(0..=86_400))]
    warm_up: Option<u64>,
    /// Duration of the measurement in clickhouse, and of each of the three in flood [default: 10]. In failover and reconnect, how long
    /// the sessions must stay alive afterwards [default: 0].
    #[arg(long, value_name = "SECONDS", value_parser = value_parser!(u64).range(1..=86_400))]
    duration: Option<u64>,
    /// Time after which a storm fails, including its preparation [default: 1200].
    #[arg(long, value_name = "SECONDS", value_parser = value_parser!(u64).range(1..=1_000_000))]
    time_limit: Option<u64>,
}

/// A storm with its sizes. [`SizeArgs`] describes them.
#[derive(Clone, Copy, Debug)]
pub struct StormPlan {
    pub storm: Storm,
    pub sessions: u64,
    pub nodes: u64,
    pub ephemerals: u64,
    pub session_timeout: Duration,
    pub watches: u64,
    pub size: usize,
    pub slow_percent: u64,
    pub warm_up: Duration,
    pub duration: Duration,
    time_limit: Duration,
}

impl SizeArgs {
    /// Returns the plan of each storm.
    pub fn plan(&self, storms: &[Storm]) -> anyhow::Result<Vec<StormPlan>> {
        use Storm::{
            Clickhouse, Close, Expiry, Failover, Flood, LargeList, LargeNode, Reconnect, Restart, Watches,
        };
        let flags: [(&str, Option<u64>, &[Storm]); 10] = [
            (
                "sessions",
                self.sessions,
                &[Expiry, Close, Watches, Failover, LargeNode, LargeList, Clickhouse, Reconnect],
            ),
            ("nodes", self.nodes, &[Watches, Failover, LargeList, Clickhouse, Restart]),
            ("ephemerals", self.ephemerals, &[Expiry, Close]),
            ("session-timeout", self.session_timeout, &[Expiry, Failover, Reconnect]),
            ("watches", self.watches, &[Watches, Failover]),
            ("size", self.size, &[LargeNode, Flood]),
            ("slow", self.slow, &[LargeNode, LargeList]),
            ("warm-up", self.warm_up, &[Clickhouse]),
            ("duration", self.duration, &[Clickhouse, Flood, Failover, Reconnect]),
            ("time-limit", self.time_limit, Storm::value_variants()),
        ];

        // Refuse a flag that none of the chosen storms uses, instead of ignoring it silently.
        for (flag, value, users) in flags {
            let is_used = users.iter().any(|user| storms.contains(user));
            let users: Vec<String> = users.iter().map(Storm::to_string).collect();
            ensure!(value.is_none() || is_used, "--{flag} applies only to the storms: {}", users.join(", "));
        }

        let plans: Vec<StormPlan> = storms.iter().map(|storm| self.with_defaults(*storm)).collect();
        plans.iter().try_for_each(StormPlan::check)?;
        Ok(plans)
    }

    fn with_defaults(&self, storm: Storm) -> StormPlan {
        let (sessions, nodes) = (self.sessions, self.nodes);
        let (sessions, nodes) = match storm {
            Storm::Expiry | Storm::Close => (sessions.unwrap_or(20_000), 0),
            Storm::Watches | Storm::Failover => (sessions.unwrap_or(5_000), nodes.unwrap_or(100_000)),
            Storm::LargeNode => (sessions.unwrap_or(2_000), 1),
            Storm::LargeList => (sessions.unwrap_or(10), nodes.unwrap_or(1_000_000)),
            Storm::Clickhouse => (sessions.unwrap_or(60), nodes.unwrap_or(1_000)),
            Storm::Restart => (0, nodes.unwrap_or(10_000_000)),
            Storm::Flood => (1, 1),
            Storm::Reconnect => (sessions.unwrap_or(5_000), 0),
        };

        let seconds = |given: Option<u64>, default| Duration::from_secs(given.unwrap_or(default));
        StormPlan {
            storm,
            sessions,
            nodes,
            ephemerals: self.ephemerals.unwrap_or(10),
            session_timeout: seconds(self.session_timeout, 30),
            watches: self.watches.unwrap_or(400),
            size: self.size.unwrap_or(if storm == Storm::Flood { 100 } else { 1_000_000 }) as usize,
            slow_percent: self.slow.unwrap_or(if storm == Storm::LargeNode { 10 } else { 0 }),
            warm_up: seconds(self.warm_up, 30),
            duration: seconds(self.duration, if storm.kills() { 0 } else { 10 }),
            time_limit: seconds(self.time_limit, 1_200),
        }
    }
}

impl StormPlan {
    fn check(&self) -> anyhow::Result<()> {
        let StormPlan { storm, sessions, nodes, watches, .. } = *self;
        if matches!(storm, Storm::Watches | Storm::Failover) {
            ensure!(
                watches <= nodes,
                "a session cannot watch {watches} of {nodes} nodes; raise --nodes or lower --watches"
            );
        }

        let (files, _) = getrlimit(Resource::RLIMIT_NOFILE).context("cannot read the limit of open files")?;
        // In a failover, at least two members survive and share the sessions. Their clients have several processes.
        let needed = if storm == Storm::Failover { sessions.div_ceil(2) } else { sessions } + OTHER_FILES;
        ensure!(
            needed <= files,
            "the storm {storm} with {sessions} sessions needs {needed} open files, but the limit is {files}; \
             raise it with ulimit -n, or lower --sessions"
        );
        Ok(())
    }

    /// Returns the result of `storm`, or an error at the time limit: servers may never recover from a storm.
    pub async fn within_time_limit<T>(
        &self,
        storm: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        let limit = self.time_limit;
        let ended = tokio::time::timeout(limit, storm).await.ok();
        ended
            .with_context(|| format!("the storm did not end within {limit:?}; --time-limit sets this time"))?
    }
}
