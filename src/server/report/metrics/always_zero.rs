//! Names of ZooKeeper's metrics that stay at zero, since this server does not have the component that they measure.

/// Counters of ZooKeeper's reply cache, its cleaner of dead watchers, its handshake limit, late replies, queues between
/// its threads, and errors after which this server exits.
pub(super) const COUNTERS: &[&str] = &[
    "add_dead_watcher_stall_time",
    "dead_watchers_cleared",
    "dead_watchers_queued",
    "insecure_admin_count",
    "outstanding_changes_queued",
    "outstanding_changes_removed",
    "quit_leading_due_to_disloyal_voter",
    "requests_not_forwarded_to_commit_processor",
    "response_packet_cache_hits",
    "response_packet_cache_misses",
    "response_packet_get_children_cache_hits",
    "response_packet_get_children_cache_misses",
    "skip_learner_request_to_next_processor_count",
    "stale_replies",
    "tls_handshake_exceeded",
    "unrecoverable_error_count",
];

/// Summaries without a distribution: of the queues between ZooKeeper's threads, which are one event loop here, and of
/// the number of learners that are synchronized at the same time, which is not limited here.
pub(super) const BASIC: &[&str] = &[
    "commit_commit_proc_req_queued",
    "commit_process_time",
    "concurrent_request_processing_in_commit_processor",
    "inflight_diff_count",
    "inflight_snap_count",
    "learner_request_processor_queue_size",
    "netty_queued_buffer_capacity",
    "pending_session_queue_size",
    "proposal_process_time",
    "read_commit_proc_issued",
    "read_commit_proc_req_queued",
    "reads_after_write_in_session_queue",
    "reads_issued_from_session_queue",
    "requests_in_session_queue",
    "session_queues_drained",
    "socket_closing_time",
    "time_waiting_empty_pool_in_commit_processor_read_ms",
    "write_batch_time_in_commit_processor",
    "write_commit_proc_issued",
    "write_commit_proc_req_queued",
];

/// Summaries with a distribution: of the queues between threads, of the port for observers on a follower, and of the
/// time from a commit to its application, which are one step here.
pub(super) const ADVANCED: &[&str] = &[
    "close_session_prep_time",
    "dead_watchers_cleaner_latency",
    "local_write_committed_time_ms",
    "om_commit_process_time_ms",
    "om_proposal_process_time_ms",
    "read_commitproc_time_ms",
    "read_final_proc_time_ms",
    "server_write_committed_time_ms",
    "sync_processor_queue_time_ms",
    "write_commitproc_time_ms",
    "write_final_proc_time_ms",
];

/// Sets: acknowledgements by learner, of which ZooKeeper times one in a thousand.
pub(super) const SETS: &[&str] = &["ack_latency"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manual_names_every_metric_that_is_always_zero() {
        let page = include_str!("../../../../docs/reference/metrics-and-files.md");
        for name in [COUNTERS, BASIC, ADVANCED, SETS].concat() {
            assert!(page.contains(&format!("`{name}`")), "{name}");
        }
    }
}
