//! Counters and summaries of a server, for four-letter words, the admin port and the metrics.
//!
//! Invariants:
//! * a metric under ZooKeeper's name has ZooKeeper's meaning.
//!
//! See also: counters of the replica (`replica::reports::meters`), the text forms (`metrics`).

use quorate_base::metrics::{Counter, Gauge, Histogram, Maximum, SizeStats, Summary};

/// A summary without its distribution in `mntr`.
pub type Basic = Summary;
/// A summary with its distribution.
pub type Advanced = Summary;

/// One of the counters or summaries.
#[derive(Clone, Copy, Debug)]
pub enum StatRef<'a> {
    Counter(&'a Counter),
    /// A summary, without its distribution in `mntr`.
    Basic(&'a Summary),
    Advanced(&'a Summary),
}

macro_rules! stats {
    (named { $($(#[$doc:meta])* $field:ident: $kind:ident = $name:literal,)* }
     others { $($(#[$other_doc:meta])* $other:ident: $type:ident,)* }) => {
        /// Counters and summaries that the replica does not have. Times are in ms unless their name says otherwise.
        #[derive(Debug, Default)]
        pub struct ServerStats {
            $($(#[$doc])* pub $field: $kind,)*
            $($(#[$other_doc])* pub $other: $type,)*
        }

        impl ServerStats {
            /// Returns every counter and summary in `named`, with its metric name.
            pub fn named(&self) -> Vec<(&'static str, StatRef<'_>)> {
                vec![$(($name, StatRef::$kind(&self.$field)),)*]
            }

            pub fn reset(&self) {
                $(self.$field.reset();)*
                $(self.$other.reset();)*
            }
        }
    };
}

stats! {
named {
    /// Bytes from clients.
    bytes_received: Counter = "bytes_received_count",
    /// Bytes to clients.
    response_bytes: Counter = "response_bytes",
    /// Latency of requests that change nothing, from arrival to reply.
    read_latency: Advanced = "readlatency",
    /// Latency of requests that change something.
    update_latency: Advanced = "updatelatency",
    connection_requests: Counter = "connection_request_count",
    /// Connections refused by a limit.
    connections_rejected: Counter = "connection_rejected",
    /// Connect requests refused because the sessions of their address fill the memory.
    sessions_refused_for_memory: Counter = "quorate_sessions_refused_for_memory",
    /// Connections closed because their watches fill the memory.
    closed_for_watches: Counter = "quorate_connections_closed_for_watches",
    /// Connections that this server closed.
    connections_dropped: Counter = "connection_drop_count",
    /// Connections closed because no session was opened.
    sessionless_expired: Counter = "sessionless_connections_expired",
    /// Connections closed because this server does not serve.
    closed_not_serving: Counter = "cnxn_closed_without_zk_server_running",
    /// Connections of clients whose TLS handshake failed.
    handshakes_failed: Counter = "unsuccessful_handshake",
    /// Time of an fsync of the log.
    sync_time: Basic = "fsynctime",
    /// Fsyncs that took longer than the limit for a warning.
    syncs_slow: Counter = "fsync_threshold_exceed_count",
    /// Time of writing a snapshot.
    snapshot_time: Basic = "snapshottime",
    /// Time of loading the data at the start.
    load_time: Basic = "dbinittime",
    /// Txns replayed at the start.
    load_txns: Basic = "startup_txns_loaded",
    /// Time of reading the snapshot at the start.
    load_snapshot_time: Basic = "startup_snap_load_time",
    /// Time of reading the txns after the snapshot.
    load_txns_time: Basic = "startup_txns_load_time",
    /// How often this server began to look for a leader.
    looking: Counter = "looking_count",
    /// Time from the start of an election until there is a leader.
    election_time: Basic = "election_time",
    /// Time without serving.
    unavailable_time: Basic = "unavailable_time",
    /// Pauses in which this server has kept its clients, and those of them that ended by closing the connections.
    client_pauses: Counter = "quorate_client_pauses",
    client_pauses_abandoned: Counter = "quorate_client_pauses_abandoned",
    /// Learners synchronized by a snapshot.
    snapshots_sent: Counter = "snap_count",
    /// Learners synchronized by a diff.
    diffs_sent: Counter = "diff_count",
    /// Proposals sent as leader.
    proposals: Counter = "proposal_count",
    /// Sessions that clients moved from another connection.
    sessions_brought: Counter = "connection_revalidate_count",
    /// Sessions that learners asked this leader to validate.
    revalidations: Counter = "revalidate_count",
    /// Proposals that this learner got.
    proposals_received: Counter = "learner_proposal_received_count",
    /// Commits that this learner got.
    commits_received: Counter = "learner_commit_received_count",
    /// Time from the creation of a txn by its leader until this follower received its proposal.
    proposal_latency: Advanced = "proposal_latency",
    /// The same, until the txn is durable on this voter.
    ack_creation_latency: Advanced = "proposal_ack_creation_latency",
    /// Time from the creation of a txn until a quorum acknowledged it, on the leader.
    quorum_latency: Advanced = "quorum_ack_latency",
    /// The same, until this learner got its commit.
    commit_latency: Advanced = "commit_propagation_latency",
    /// Requests that the event loop received.
    requests_queued: Counter = "prep_processor_request_queued",
    /// Number of queued events when the event loop takes requests.
    queue_size: Basic = "prep_processor_queue_size",
    /// How long the first of those events waited.
    queue_time: Advanced = "prep_processor_queue_time_ms",
    /// Time of one event loop iteration.
    step_time: Basic = "prep_process_time",
    /// Writes given to the disk.
    writes_queued: Counter = "sync_processor_request_queued",
    /// Number of writes that share an fsync.
    batch_size: Basic = "sync_processor_batch_size",
    /// Number of pending writes when others became durable.
    writes_waiting: Basic = "sync_processor_queue_size",
    /// Time of writing and syncing a batch.
    write_time: Basic = "sync_process_time",
    /// The same, with its distribution.
    flush_time: Advanced = "sync_processor_queue_flush_time_ms",
    /// Time from submitting a write to the disk until it is known to be durable.
    write_total: Advanced = "sync_processor_queue_and_flush_time_ms",
    /// Time from joining a leader to following it.
    follower_sync_time: Basic = "follower_sync_time",
    /// Time from joining a leader to observing it.
    observer_sync_time: Basic = "observer_sync_time",
    /// Time without serving, of a server that led afterwards.
    leader_unavailable_time: Basic = "leader_unavailable_time",
    /// Delay of ticks of the event loop, where ZooKeeper reports pauses of its JVM.
    pauses: Advanced = "jvm_pause_time_ms",
    /// Checks whether a throttled request may proceed.
    throttle_waits: Counter = "request_throttle_wait_count",
    /// How long such requests waited.
    throttle_time: Advanced = "request_throttle_queue_time_ms",
    /// Requests that were refused because they waited too long.
    throttled_ops: Counter = "throttled_ops",
    /// Requests that were handled although they waited longer than their session's timeout.
    stale: Counter = "stale_requests",
    /// Requests that were dropped because their client had disconnected, or because they waited too long.
    stale_dropped: Counter = "stale_requests_dropped",
    /// Large requests that did not fit into the budget.
    large_rejected: Counter = "large_requests_rejected",
    /// Missing tokens of the connection throttle, at each connect request.
    token_deficit: Basic = "connection_token_deficit",
    /// Requested snapshots that could not be written.
    snapshot_errors: Counter = "snapshot_error_count",
    /// Snapshot requests refused by the rate limit.
    snapshots_limited: Counter = "snapshot_rate_limited_count",
    /// Time of a restore, from the request's head until the tree is durable.
    restore_time: Basic = "restore_time",
    restore_errors: Counter = "restore_error_count",
    /// Restore requests refused by the rate limit.
    restores_limited: Counter = "restore_rate_limited_count",
}
others {
    /// Requests and words from clients.
    packets_received: Counter,
    /// Replies, watch events and replies to four-letter words.
    packets_sent: Counter,
    /// Sizes of replies and watch events, without their lengths.
    response_sizes: SizeStats,
    /// Time from a request's arrival to its reply.
    latency: Summary,
    /// Sizes of proposals sent as leader.
    proposal_sizes: SizeStats,
    /// How long requests wait for the event loop.
    stage_queue: Histogram,
    /// How long writes take to become durable.
    stage_log: Histogram,
    /// Time of one event loop iteration: preparing and applying txns.
    stage_apply: Histogram,
    /// The longest time that the event loop has spent on one batch of events or one tick, in microseconds.
    longest_step: Maximum,
    /// Time of writing replies into a client's socket.
    stage_reply: Histogram,
    /// Bytes that can be written until the fullest disk reaches its reserve.
    disk_free: Gauge,
    /// Bytes for which a leader's snapshot waits; 0 if none does.
    disk_missing: Gauge,
    /// Bytes that were missing for this server's own snapshot; 0 once the next one may fit.
    snapshot_missing: Gauge,
    /// Leaders that this follower has lost without a transfer.
    leaders_lost: Counter,
    /// Bytes of the fullest disk that are reserved for accepted txns.
    disk_reserve: Gauge,
    /// Copies of replaced or damaged data on the disks, and their size.
    set_aside_copies: Gauge,
    set_aside_bytes: Gauge,
    /// The times of the last good backup and of the next one, in seconds since 1970; 0 if there is none.
    backup_saved: Gauge,
    backup_due: Gauge,
}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stat_names_are_unique_and_reset_clears_all() {
        let stats = ServerStats::default();
        stats.looking.add(1);
        stats.sync_time.observe(7);
        stats.proposal_sizes.observe(7);
        stats.reset();
        let is_empty = |counted| match counted {
            StatRef::Counter(counter) => counter.count() == 0,
            StatRef::Basic(summary) | StatRef::Advanced(summary) => summary.count() == 0,
        };
        assert!(stats.named().into_iter().all(|(_, counted)| is_empty(counted)));
        assert_eq!(stats.proposal_sizes.all(), [-1, -1, -1]);
        let mut names: Vec<&str> = stats.named().into_iter().map(|(name, _)| name).collect();
        names.sort_unstable();
        let count = names.len();
        names.dedup();
        assert_eq!(names.len(), count);
    }
}
