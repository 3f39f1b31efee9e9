"""What the cases do to servers, and what they check."""
import contextlib
import os
import pathlib
import re
import signal
import subprocess
import time

import kit
from client import NODE_EXISTS, Client
from world import HOST

# The limit for something that must happen. A JVM on a busy machine can need more than a minute to start.
# Only a failing case waits this long.
LIMIT_SECONDS = 120
# How long a case watches for something that must not happen. An election takes a fraction of it.
WATCH_SECONDS = 3


def poll(seconds, condition):
    """Like `kit.poll`, but slower, and a lost connection counts as false."""
    end = time.monotonic() + seconds
    while True:
        with contextlib.suppress(OSError):
            if result := condition():
                return result
        if time.monotonic() > end:
            return None
        kit.pause(0.15)


def until(what, condition, seconds=LIMIT_SECONDS):
    result = poll(seconds, condition)
    assert result, "%s: not within %d s" % (what, seconds)
    return result


def are_serving(servers):
    return all(server.mode() for server in servers)


def serve(servers):
    until("%s serve" % list(servers), lambda: are_serving(servers))


def spawn(servers):
    for server in servers:
        server.start()


def start(servers):
    spawn(servers)
    serve(servers)


def kill(servers):
    """Kills the servers at the same moment, so that none reacts to the end of another."""
    for server in servers:
        server.process.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, server.process.pid, os.WSTOPPED)  # its threads run until they notice the signal
    for server in servers:
        server.kill()


@contextlib.contextmanager
def paused(server):
    server.process.send_signal(signal.SIGSTOP)
    yield
    server.process.send_signal(signal.SIGCONT)


def leader(servers):
    return until("one of %s leads" % list(servers), lambda: next((server for server in servers if server.mode() == "leader"), None))


def by_role(servers):
    """Returns the leader, and then the other servers."""
    first = leader(servers)
    return [first, *(server for server in servers if server is not first)]


def converge(servers):
    until("%s are in sync" % list(servers), lambda: len(zxids := {server.zxid() for server in servers}) == 1 and None not in zxids)


def connect(server, **options):
    return until("%s opens a session" % server, lambda: Client(server, **options))


def in_session(what, server, action):
    """Repeats `action(client)` in new sessions until its result is true."""
    def attempt():
        with contextlib.closing(Client(server)) as client:
            return action(client)
    return until("%s through %s" % (what, server), attempt)


def write(server, prefix, count=20):
    """Creates nodes below the root, and returns their paths."""
    paths = ["/%s-%03d" % (prefix, number) for number in range(count)]
    in_session("writes succeed", server, lambda client: all(client.create(path, path.encode()) in (0, NODE_EXISTS) for path in paths))
    return paths


def root_paths(server):
    return {"/" + name for name in in_session("a read succeeds", server, lambda client: client.sync() == 0 and client.children("/"))}


def assert_served(servers, paths):
    for server in servers:
        lost = sorted(set(paths) - root_paths(server))
        assert not lost, "%s serves without %d of %d acknowledged nodes, such as %s" % (server, len(lost), len(paths), lost[0])


def stored_paths(servers, paths):
    """Returns those of the paths that are in any file of the servers."""
    content = b"".join(pathlib.Path(file).read_bytes() for server in servers for file in server.files())
    return {path for path in paths if path.encode() in content}


def log_with(server, path):
    """Returns the log file with the txn that has created a node."""
    return next(file for file in server.logs() if path.encode() in pathlib.Path(file).read_bytes())


def damage_txn(server, path):
    """Flips a bit in the txn that has created a node. Returns the log file."""
    file = pathlib.Path(log_with(server, path))
    content = bytearray(file.read_bytes())
    content[content.index(path.encode()) + 1] ^= 1
    file.write_bytes(content)
    return str(file)


def quorate(*arguments, typed=""):
    """Runs a command of the program. Returns its exit status and its output."""
    done = subprocess.run([kit.BINARY, *arguments], input=typed, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=150)
    return done.returncode, done.stdout.strip()


def promote(standbys, *options):
    return quorate("promote", "--admin", ",".join("%s:%d" % (HOST, standby.admin_port) for standby in standbys), *options)


def force_promotion(standbys):
    """Promotes standbys whose source is stopped."""
    until("%s have lost the source" % standbys, lambda: all(standby.readiness() and not standby.mode() for standby in standbys))
    status, output = promote(standbys, "--force")
    assert status == 0, output
    serve(standbys)


def config_file(server, stack):
    """Returns the path of zoo.cfg. A read-only one is in a directory in which not even root can create a file."""
    if not server.has_read_only_config:
        return server.cfg
    return "/proc/%d/fd/%d" % (os.getpid(), stack.enter_context(open(server.cfg)).fileno())


def recover(servers):
    """Runs `quorate recover` on the disks of stopped servers, and confirms its choice. Returns the server that it keeps."""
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
        return all("run `quorate recover`" in server.readiness() for server in servers) and "waiting"
    return until("%s serve, or name quorate recover in /readyz" % servers, outcome) == "waiting"


def assert_waiting_for_recovery(servers, paths):
    if not needs_recovery(servers):
        assert_served(servers, paths)
        raise AssertionError("%s have elected a leader instead of waiting for quorate recover" % servers)
    assert not poll(WATCH_SECONDS, lambda: any(server.mode() for server in servers)), "a member serves without the recovery"


def recover_ensemble(servers):
    """Follows the advice of waiting members: recovers them, and takes the steps that the command prints."""
    kill(servers)
    kept = recover(servers)
    others = [server for server in servers if server is not kept]
    start([kept])
    start(others)
    voters = ",".join(server.line("participant") for server in others)
    in_session("the others get their votes", kept, lambda client: client.reconfig(joining=voters) == 0)
    until("all members vote", lambda: all(server.mode() in ("leader", "follower") for server in servers))


def grow_from_one_server(world):
    """Starts one server whose configuration is read-only, and gives two more servers their votes. Returns all three."""
    servers = first, *others = [world.server(number) for number in (1, 2, 3)]
    first.configure(first.line())
    first.has_read_only_config = True
    for server in others:
        server.configure(first.line(), server.line("observer"))
    start([first])
    start(others)
    in_session("the reconfig succeeds", first, lambda client: client.reconfig(joining=",".join(server.line() for server in others)) == 0)
    until("the others vote", lambda: all(server.mode() == "follower" for server in others))
    return servers
