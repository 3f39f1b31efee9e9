"""What the cases do to servers, and what they check."""

import contextlib
import os
import re
import subprocess

from system.kit import clock
from system.kit.client import NODE_EXISTS, Client
from system.kit.clock import within
from system.kit.ensemble import OPEN, Ensemble, kill, serve
from system.kit.programs import QUORATE
from system.kit.writer import assert_served, in_session

SETTINGS = OPEN | {
    "tickTime": 500,
    "initLimit": 16,
    "syncLimit": 8,
    "maxSessionTimeout": 60000,
    "preAllocSize": 64,
    "reconfigEnabled": "true",
    "standaloneEnabled": "false",
}
AUTOCREATE = "db.autocreate"
SYNC_LIMIT_SECONDS = SETTINGS["tickTime"] * SETTINGS["syncLimit"] / 1000
# How long a case watches for something that must not happen. An election takes a fraction of it.
WATCH_SECONDS = 3


def configure(site, name="server", ids=(1, 2, 3), observers=(), hosts=(), **settings):
    """Returns the members of an ensemble that does not run yet. A single one is not standalone."""
    if len(ids) == 1 and not observers:
        # Otherwise its empty disk first waits for members that it does not know.
        settings = {AUTOCREATE: "true"} | settings
    options = {"ids": ids, "observers": observers, "hosts": hosts, "settings": SETTINGS | settings}
    servers = list(Ensemble(site, name=name, has_log_disk=True, has_client_addresses=True, **options))
    for server in servers:
        server.settings |= {"clientPort": None, "admin.serverAddress": server.address}
        server.add_lines(servers)
    return servers


def follow(source):
    """Returns the settings of a standby of these servers."""
    return {
        "quorate.follow": ",".join(f"{server.address}:{server.quorum_port}" for server in source),
        "quorate.follow.clients": ",".join(server.endpoint for server in source),
    }


def configure_standbys(site, source, **settings):
    return configure(site, "standby", ids=(100, 101, 102), **follow(source), **settings)


def absent_observer(site):
    """Returns the line of server 9, which never starts."""
    return configure(site, "absent", ids=[9])[0].line("observer")


def until(what, condition, seconds=clock.LIMIT_SECONDS):
    """Like `clock.until`, but a lost connection or a vanished file counts as false."""

    def attempt():
        with contextlib.suppress(OSError):
            return condition()

    return clock.until(what, attempt, seconds)


def are_serving(servers):
    return all(server.mode() for server in servers)


def spawn(servers):
    """Starts the servers in the given order: empty disks that came first could form an ensemble."""
    for server in servers:
        server.start()


def start(servers):
    spawn(servers)
    serve(servers)


def leader(servers):
    return until(
        f"one of {servers} leads",
        lambda: next((server for server in servers if server.mode() == "leader"), None),
    )


def converge(servers):
    until(
        f"{servers} are in sync",
        lambda: len(zxids := {server.zxid() for server in servers}) == 1 and None not in zxids,
    )


def connect(server, **options):
    return until(f"{server} opens a session", lambda: Client(server, **options))


def write(server, prefix, count=20):
    """Creates nodes whose data is their path, and returns the paths. No path begins with another one."""
    paths = [f"/{prefix}-{number:03}" for number in range(count)]
    in_session(server, lambda one: all(one.create(path, path.encode()) in (0, NODE_EXISTS) for path in paths))
    return paths


def all_files(server):
    """Returns the files of a disk, also those that were set aside."""
    return [path for top in (server.data_dir, server.log_dir) for path in top.rglob("*") if path.is_file()]


def stored_paths(servers, paths):
    """Returns those of the paths that are in any file of the servers."""
    content = b"".join(file.read_bytes() for server in servers for file in all_files(server))
    return {path for path in paths if path.encode() in content}


def log_with(server, path):
    """Returns the log file with the txn that has created a node."""
    return next(file for file in server.files("log") if path.encode() in file.read_bytes())


def damage_txn(server, path):
    """Flips a bit in the txn that has created a node. Returns the log file."""
    file = log_with(server, path)
    content = bytearray(file.read_bytes())
    content[content.index(path.encode()) + 1] ^= 1
    file.write_bytes(content)
    return file


def quorate(*arguments, typed=""):
    """Runs a command of the program. Returns its exit status and its output."""
    options = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True, "timeout": 150}
    done = subprocess.run([QUORATE, *arguments], input=typed, check=False, **options)
    return done.returncode, done.stdout.strip()


def promote(standbys, *options):
    auth_file = standbys[0].site.directory / "auth"
    auth_file.write_text("digest super:test")
    admins = ",".join(f"{standby.address}:{standby.admin_port}" for standby in standbys)
    return quorate("promote", "--admin", admins, "--auth-file", auth_file, *options)


def force_promotion(standbys):
    """Promotes standbys whose source is stopped."""
    until(
        f"{standbys} have lost the source",
        lambda: all(standby.has_started() and not standby.mode() for standby in standbys),
    )
    status, output = promote(standbys, "--force")
    assert status == 0, output
    serve(standbys)


def config_file(server, stack):
    """Returns the path of zoo.cfg. A read-only one is where not even root can create a file."""
    server.write_config()
    if not server.has_read_only_config:
        return server.config
    return f"/proc/{os.getpid()}/fd/{stack.enter_context(server.config.open()).fileno()}"


def recover(servers):
    """Runs `quorate recover` on stopped servers, and confirms its choice. Returns the kept server."""

    def run(typed):
        with contextlib.ExitStack() as stack:
            return quorate("recover", *(config_file(server, stack) for server in servers), typed=typed)

    _, question = run("")
    choice = re.search(r"(?:Server|To continue, type) (\d+)(?: becomes|:)", question)
    assert choice, "quorate recover offers no disk: " + question
    status, output = run(choice.group(1) + "\n")
    assert status == 0, output
    return next(server for server in servers if server.id == int(choice.group(1)))


def needs_recovery(servers):
    """Waits until the servers serve, and returns False, or until all of them name `quorate recover`."""

    def outcome():
        if are_serving(servers):
            return "serving"
        return all("run `quorate recover" in server.readiness() for server in servers) and "waiting"

    return until(f"{servers} serve, or name quorate recover in /readyz", outcome) == "waiting"


def assert_waiting_for_recovery(servers, paths):
    if not needs_recovery(servers):
        assert_served(servers, paths)
        raise AssertionError(f"{servers} have elected a leader instead of waiting for quorate recover")
    assert not within(WATCH_SECONDS, lambda: any(server.mode() for server in servers)), (
        "a member serves without the recovery"
    )


def recover_ensemble(servers):
    """Follows the advice of waiting members: recovers them, and takes the steps that the command prints."""
    kill(servers)
    kept = recover(servers)
    others = [server for server in servers if server is not kept]
    start([kept])
    start(others)
    voters = ",".join(server.line("participant") for server in others)
    in_session(kept, lambda client: client.reconfig(joining=voters) == 0)
    until("all members vote", lambda: all(server.mode() in ("leader", "follower") for server in servers))


def grow_from_one_server(site):
    """Starts a server with a read-only configuration, and gives two more their votes. Returns all three."""
    servers = first, *others = [configure(site, ids=[number])[0] for number in (1, 2, 3)]
    first.has_read_only_config = True
    for server in others:
        server.role = "observer"
        server.add_lines([first, server])
    start([first])
    for server in servers:
        del server.settings[AUTOCREATE]
    start(others)
    voters = ",".join(server.line("participant") for server in others)
    in_session(first, lambda client: client.reconfig(joining=voters) == 0)
    until("the others vote", lambda: all(server.mode() == "follower" for server in others))
    return servers
