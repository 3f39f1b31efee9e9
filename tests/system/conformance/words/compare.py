"""Compares replies with the shapes of Apache ZooKeeper's. A server may have more keys and metrics.

`words`, `commands` and `metrics` yield (name of a test, list of differences).
"""

import re

from system.conformance.words import shapes

# Words whose lines may come in any number and order.
LISTS = {"cons", "dump", "wchc", "wchp", "stat", "hash"}
# The metrics that the administrator's guide names and monitoring reads, whose types are compared too.
CORE = """version server_state avg_latency min_latency max_latency packets_received packets_sent
num_alive_connections outstanding_requests znode_count watch_count ephemerals_count
approximate_data_size open_file_descriptor_count max_file_descriptor_count uptime
global_sessions local_sessions connection_drop_probability last_client_response_size
max_client_response_size min_client_response_size auth_failed_count non_mtls_remote_conn_count
non_mtls_local_conn_count learners synced_followers synced_non_voting_followers synced_observers
pending_syncs leader_uptime last_proposal_size max_proposal_size min_proposal_size quorum_size
election_time connection_rejected connection_request_count commit_count request_commit_queued
stale_sessions_expired diff_count snap_count looking_count bytes_received_count"""
# The same for summaries, which have prefixes such as avg_, cnt_ and p95_.
SUMMARIES = """jvm_pause_time_ms snapshottime fsynctime readlatency updatelatency propagation_latency
election_time node_created_watch_count node_deleted_watch_count node_changed_watch_count
node_children_watch_count"""
# Keys that only a JVM has.
JVM_ENVI = {
    "java.vendor", "java.home", "java.class.path", "java.library.path", "java.io.tmpdir",
    "java.compiler", "java.version", "user.name", "user.home", "user.dir", "os.name", "os.arch",
    "os.version",
}  # fmt: skip


def is_core(name):
    return name in CORE.split() or re.sub(r"^(avg|min|max|cnt|sum|p\d+)_", "", name) in SUMMARIES.split()


def words(expected, replies):
    for word, shape in expected.items():
        if "lines" in shape:
            yield word, compare_lines(word, shape["lines"], replies[word].splitlines())
            continue
        wanted, got = shape["keys"], shapes.keys(word, replies[word])
        if word == "mntr":
            yield "mntr all", ["no line for " + key for key in wanted if key not in got]
            wanted = {key: kind for key, kind in wanted.items() if is_core(key.removeprefix("zk_"))}
        optional = JVM_ENVI if word == "envi" else ()
        absent = [f"no line for {key}" for key in wanted if key not in got and key not in optional]
        numbers = [key for key, kind in wanted.items() if kind == "number"]
        yield word, absent + [f"{key} is not a number" for key in numbers if got.get(key) == "text"]


def compare_lines(word, patterns, lines):
    if word in LISTS:
        absent = [pattern for pattern in patterns if not any(re.match(pattern, line) for line in lines)]
        extra = [line for line in lines if not any(re.match(pattern, line) for pattern in patterns)]
        return [f"no line matches {one}" for one in absent] + [f"unexpected line {one!r}" for one in extra]
    if len(lines) != len(patterns):
        return [f"expected {len(patterns)} lines, got {lines}"]
    pairs = zip(patterns, lines, strict=True)
    return [f"{line!r} does not match {pattern}" for pattern, line in pairs if not re.match(pattern, line)]


def commands(expected, replies):
    for command, (*wanted_head, wanted) in expected.items():
        *head, got = replies[command]
        if head != wanted_head:
            yield command, [f"status and content type are {head!r} instead of {wanted_head!r}"]
        elif command == "(list)":
            yield command, ["no link to " + name for name in wanted if name not in got]
        elif command == "system_properties":
            # All other keys are the JVM's.
            yield command, missing({key: wanted[key] for key in ("command", "error")}, got)
        elif command == "environment":
            yield command, missing({key: value for key, value in wanted.items() if key not in JVM_ENVI}, got)
        elif command == "monitor":
            yield "monitor all", missing(wanted, got)
            core = {key: wanted[key] for key in wanted if is_core(key) or key in ("command", "error")}
            yield command, missing(core, got)
        else:
            yield command, missing(wanted, got)


def missing(wanted, got, at="reply"):
    """Returns what the shape of a JSON value lacks. `null` matches any scalar."""
    if isinstance(wanted, (dict, list)) and type(got) is not type(wanted):
        return [f"{at}: expected a {type(wanted).__name__}, got {got}"]
    if isinstance(wanted, dict):
        return [
            difference
            for key, value in wanted.items()
            for difference in (
                missing(value, got[key], at + "/" + key) if key in got else [f"{at}/{key} is missing"]
            )
        ]
    if isinstance(wanted, list):
        return (
            []
            if not wanted
            else missing(wanted[0], got[0], at + "[]")
            if got
            else [at + ": the list is empty"]
        )
    return [] if wanted == got or "null" in (wanted, got) else [f"{at}: expected {wanted}, got {got}"]


def metrics(expected, got):
    def differences(wanted, got):
        return [] if wanted == got else [f"expected {wanted}, got {got}"]

    yield "metrics (reply)", differences([expected["status"], expected["type"]], [got["status"], got["type"]])
    for name, family in expected["families"].items():
        yield "metrics " + name, differences(family, got["families"].get(name))
