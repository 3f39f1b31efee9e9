"""Queries a server, and reduces its replies to shapes: what remains without the values of one run."""

import json
import re
import urllib.error
import urllib.request

from system.kit.client import Client
from system.kit.jute import boolean, i64, ustr

WORDS = [
    "conf", "cons", "dirs", "dump", "envi", "gtmk", "hash", "isro", "mntr", "ruok", "srvr", "stat",
    "wchc", "wchp", "wchs", "crst", "srst", "stmk", "reqs", "kill", "zzzz",
]  # fmt: skip
# Words whose lines are keys with values, in any order.
KEYED = {
    "mntr": r"^([A-Za-z0-9_{}=\",. -]+?)\t(.*)$",
    "envi": r"^([a-z.]+)=(.*)$",
    "conf": r"^([A-Za-z.]+|server\.\d+)[=:](.*)$",
}
ADMIN = [
    "configuration", "connections", "connection_stat_reset", "dump", "environment", "get_trace_mask",
    "hash", "initial_configuration", "is_read_only", "last_snapshot", "leader", "monitor",
    "observer_connection_stat_reset", "observers", "ruok", "server_stats",
    "set_trace_mask?traceMask=306", "stat_reset", "stats", "system_properties", "voting_view",
    "watch_summary", "watches", "watches_by_path", "zabstate", "nosuchcommand",
]  # fmt: skip
SUPER = {"Authorization": "digest super:test"}
# Requests that depend on authorization or on the method, in order: method, path, headers.
GUARDED = {
    "snapshot unauthorized": ("GET", "snapshot?streaming=false", {}),
    "snapshot bad scheme": ("GET", "snapshot?streaming=false", {"Authorization": "nosuch super:test"}),
    "snapshot": ("GET", "snapshot", SUPER),
    "snapshot again at once": ("GET", "snapshot?streaming=false", SUPER),
    "restore unauthorized": ("POST", "restore", {}),
    "restore of nothing": ("POST", "restore", SUPER),
    "restore by GET": ("GET", "restore", SUPER),
    "shed unauthorized": ("POST", "shed_connections", {}),
    "shed without a percentage": ("POST", "shed_connections", SUPER),
    "ruok by POST": ("POST", "ruok", {}),
    "PUT": ("PUT", "ruok", {}),
    "TRACE": ("TRACE", "ruok", {}),
}
# JSON keys that are data, not names: session ids, paths, numbers and addresses.
DATA_KEY = re.compile(r"^(0x[0-9a-f]+|/.*|-?\d+|\d+\.\d+\.\d+\.\d+:\d+)$")


def observe(server):
    """Returns {word: reply} and {command: [status, content type, shape]} of one server."""
    # The session outlives its connection, so the next member still shows its ephemeral node.
    client, admin_port = Client(server, wait_seconds=30), server.admin_port
    with client.socket:
        populate(client)
        words = {word: reply_to(server, word) for word in WORDS}
        commands = {}
        for command in ADMIN:
            status, content_type, _, body = http(admin_port, "commands/" + command)
            try:
                commands[command] = [status, content_type, of_json(json.loads(body))]
            except ValueError:
                commands[command] = [
                    status,
                    content_type,
                    "html" if status == 200 else "not JSON: " + body[:60].decode(errors="replace"),
                ]
        status, content_type, _, body = http(admin_port, "commands/")
        commands["(list)"] = [
            status,
            content_type,
            sorted(set(re.findall(r"/commands/([a-z_]+)", body.decode(errors="replace")))),
        ]
        commands.update((name, of_guarded(admin_port, *request)) for name, request in GUARDED.items())
    return words, commands


def populate(client):
    """Sets watches and creates an ephemeral node, so that the lists in the replies are not empty."""
    client.create("/p", b"x")
    client.create(f"/e{client.server.port}", b"x", is_ephemeral=True)
    for op, path in ("getData", "/p"), ("exists", "/nothere"), ("getChildren", "/"):
        client.call(op, ustr(path) + boolean(True))
    client.sync()


def reply_to(server, word):
    try:
        # `stmk` is followed by the trace mask.
        return server.word(word + (i64(306).decode() if word == "stmk" else ""))
    except OSError as error:
        return "ERROR " + type(error).__name__


def http(port, path, method="GET", headers=()):
    """Returns status, content type, headers and body. The status is 0 if there is no reply."""
    request = urllib.request.Request(
        f"http://127.0.0.1:{port}/{path}",
        method=method,
        headers=dict(headers),
        data=b"" if method == "POST" else None,
    )
    try:
        reply = urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=30)
    except urllib.error.HTTPError as error:
        reply = error
    except OSError as error:
        return 0, "", {}, str(error).encode()
    with reply:
        return reply.status, reply.headers.get("Content-Type", "").split(";")[0], reply.headers, reply.read()


def of_word(word, text):
    if word in KEYED and "\n" in text.strip():
        return {"keys": keys(word, text)}
    return {"lines": [of_line(line) for line in text.splitlines()]}


def of_line(line):
    """Returns a pattern for the line, in which any date, version, path, address or number matches."""
    x = re.sub(r"\d{4}-\d\d-\d\d \d\d:\d\d UTC", "\0D", line)
    x = re.sub(r"[A-Z][a-z]{2} [A-Z][a-z]{2} \d\d \d\d:\d\d:\d\d [A-Z]+ \d{4}", "\0D", x)
    x = re.sub(r"(Zookeeper version: |zookeeper.version=|zk_version\t).*", "\\1\0A", x)
    x = re.sub(r"(?<![\w.])/(?:[\w.-]+/){2,}[\w.-]+", "\0P", x)
    x = re.sub(r"(\[0:0:0:0:0:0:0:1\]|127\.0\.0\.1|0:0:0:0:0:0:0:1):\d+", "\0H", x)
    x = re.sub(r"0x[0-9a-f]+", "\0X", x)
    x = re.sub(r"/e\d+", "\0E", x)
    x = re.sub(r"-?\d+\.\d+|-?\d+", "\0N", x)
    x = re.escape(x).replace(re.escape("\0"), "\0")
    for k, v in (
        ("D", r".+"),
        ("A", r"\d+\.\d+\.\d+.*"),
        ("P", r"/\S+"),
        ("H", r"\S+:\d+"),
        ("X", r"0x[0-9a-f]+"),
        ("E", r"/e\d+"),
        ("N", r"-?\d+(?:\.\d+)?"),
    ):
        x = x.replace("\0" + k, v)
    return "^" + x + "$"


def generic(name):
    """Returns a metric's name without the ids of this run, or None if it is about a node of this run."""
    if re.search(r"_?e\d+_(read|write)_per_namespace|_p_(read|write)_per_namespace", name):
        return None
    return re.sub(r"_\d+_learner_handler", "_N_learner_handler", name)


def keys(word, text):
    """Returns {key: "number" or "text"}."""
    found = {}
    for match in filter(None, (re.match(KEYED[word], line) for line in text.splitlines())):
        is_number = re.fullmatch(r"-?\d+(\.\d+)?(E-?\d+)?", match[2])
        found[generic(re.sub(r"^server\.\d+", "server.N", match[1]))] = "number" if is_number else "text"
    found.pop(None, None)
    return found


def of_json(value):
    """Replaces values by their types, keys that are data by "*", and lists by their first item."""
    if isinstance(value, dict):
        return {
            "*" if DATA_KEY.match(key) else generic(key): of_json(item)
            for key, item in value.items()
            if generic(key) is not None
        }
    if isinstance(value, list):
        return [of_json(item) for item in value[:1]]
    return {bool: "bool", int: "number", float: "number", str: "text", type(None): "null"}[type(value)]


def of_guarded(port, method, path, headers):
    status, content_type, headers, body = http(port, "commands/" + path, method, headers)
    if content_type == "application/json":
        return [status, content_type, of_json(json.loads(body))]
    return [
        status,
        content_type,
        {
            "headers": sorted(
                name.lower() for name in headers if name.lower() in ("last_zxid", "snapshot_size")
            ),
            "is a snapshot": body[:4] == b"ZKSN" and int(headers.get("snapshot_size", -1)) == len(body),
        },
    ]


def of_metrics(port):
    """Returns the status, the content type, and {family: [type, label names]} without the JVM's."""
    status, content_type, _, body = http(port, "metrics")
    families = {}
    for line in body.decode(errors="replace").splitlines():
        header = re.match(r"# TYPE (\S+) (\w+)", line)
        if header and not re.match(r"jvm_(?!pause_time_ms)|process_", header[1]):
            families[header[1]] = [header[2], []]
        if sample := re.match(r"(\w+?)(_sum|_count|_bucket)?(?:\{(.*?),?\})? (\S+)", line):
            for name in {sample[1], sample[1] + (sample[2] or "")} & families.keys():
                families[name][1] = sorted({*families[name][1], *re.findall(r"(\w+)=", sample[3] or "")})
    return {"status": status, "type": content_type, "families": families}
