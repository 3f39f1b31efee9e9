"""Compares a server's replies with the shapes of Apache ZooKeeper's. A server may have more keys and metrics, but not fewer.

`words`, `commands` and `metrics` yield (name of a test, list of differences).
"""
import re

from . import shapes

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
stale_sessions_expired diff_count snap_count looking_count bytes_received_count""".split()
# The same for summaries, which have prefixes such as avg_, cnt_ and p95_.
SUMMARIES = """jvm_pause_time_ms snapshottime fsynctime readlatency updatelatency propagation_latency
election_time node_created_watch_count node_deleted_watch_count node_changed_watch_count
node_children_watch_count""".split()
# Keys that only a JVM has.
JVM_ENVI = {"java.vendor", "java.home", "java.class.path", "java.library.path", "java.io.tmpdir",
            "java.compiler", "java.version", "user.name", "user.home", "user.dir", "os.name", "os.arch",
            "os.version", "os.memory.free", "os.memory.max", "os.memory.total"}


def is_core(name):
    return name in CORE or re.sub(r"^(avg|min|max|cnt|sum|p\d+)_", "", name) in SUMMARIES


def words(expected, replies):
    for word, shape in expected.items():
        if "lines" in shape:
            yield word, compare_lines(word, shape["lines"], replies[word].splitlines())
            continue
        wanted, got = shape["keys"], shapes.keys(word, replies[word])
        if word == "mntr":
            yield "mntr all", ["no line for " + key for key in wanted if key not in got]
            wanted = {key: kind for key, kind in wanted.items() if is_core(key.removeprefix("zk_"))}
        yield word, (["no line for " + key for key in wanted if key not in got and not (word == "envi" and key in JVM_ENVI)]
                     + [key + " is not a number" for key, kind in wanted.items() if kind == "number" and got.get(key) == "text"])


def compare_lines(word, patterns, lines):
    if word in LISTS:
        return (["no line matches " + pattern for pattern in patterns if not any(re.match(pattern, line) for line in lines)]
                + ["unexpected line %r" % line for line in lines if not any(re.match(pattern, line) for pattern in patterns)])
    differences = ["%d lines instead of %d" % (len(lines), len(patterns))] if len(lines) != len(patterns) else []
    return differences + ["%r does not match %s" % (line, pattern) for pattern, line in zip(patterns, lines) if not re.match(pattern, line)]


def commands(expected, replies):
    for command, (*wanted_head, wanted) in expected.items():
        *head, got = replies[command]
        if head != wanted_head:
            yield command, ["status and content type are %r instead of %r" % (head, wanted_head)]
        elif command == "(list)":
            yield command, ["no link to " + name for name in wanted if name not in got]
        elif command == "system_properties":
            # All other keys are the JVM's.
            yield command, missing({key: wanted[key] for key in ("command", "error")}, got)
        elif command == "environment":
            yield command, missing({key: value for key, value in wanted.items() if key not in JVM_ENVI}, got)
        elif command == "monitor":
            yield "monitor all", missing(wanted, got)
            yield command, missing({key: value for key, value in wanted.items() if is_core(key) or key in ("command", "error")}, got)
        else:
            yield command, missing(wanted, got)


def missing(wanted, got, at="reply"):
    """Returns what the shape of a JSON value lacks. `null` matches any scalar."""
    if isinstance(wanted, (dict, list)) and type(got) is not type(wanted):
        return ["%s: expected a %s, got %s" % (at, type(wanted).__name__, got)]
    if isinstance(wanted, dict):
        return [difference for key, value in wanted.items()
                for difference in (missing(value, got[key], at + "/" + key) if key in got else ["%s/%s is missing" % (at, key)])]
    if isinstance(wanted, list):
        return [] if not wanted else missing(wanted[0], got[0], at + "[]") if got else [at + ": the list is empty"]
    return [] if wanted == got or "null" in (wanted, got) else ["%s: expected %s, got %s" % (at, wanted, got)]


def metrics(expected, got):
    def differences(wanted, got):
        return [] if wanted == got else ["expected %s, got %s" % (wanted, got)]

    yield "metrics (reply)", differences([expected["status"], expected["type"]], [got["status"], got["type"]])
    for name, family in expected["families"].items():
        yield "metrics " + name, differences(family, got["families"].get(name))
