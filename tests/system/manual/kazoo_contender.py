"""A contender with kazoo's lock. `Contender` in contenders.py describes the arguments, input and journal."""

import logging
import os
import sys
import threading
import time
from pathlib import Path

from kazoo.client import KazooClient, KazooState, KeeperState
from kazoo.exceptions import KazooException

name, journal_file, servers, session_seconds = sys.argv[1:]
journal = os.open(journal_file, os.O_WRONLY | os.O_APPEND)
monitor = threading.Condition()
# The thread that contends for each wanted lock. A thread that is no longer here releases its lock.
wanted = {}
losses = 0


def new_client():
    if servers.startswith("127.0.0.1:"):
        return KazooClient(servers, timeout=int(session_seconds))
    login = {key: Path("bundle", key).read_text() for key in ("username", "password")}
    tls = {"use_ssl": True, "ca": "bundle/ca.crt", "check_hostname": True}
    sasl = {"mechanism": "DIGEST-MD5", **login}
    return KazooClient(servers, timeout=int(session_seconds), sasl_options=sasl, **tls)


def on_state(state):
    global losses
    with monitor:
        record(f"state {state}")
        if client.client_state == KeeperState.AUTH_FAILED:
            record("closed")
        losses += state == KazooState.LOST
        monitor.notify_all()


def contend(path):
    while is_wanted(path):
        # A lock creates its parents only once, and a restore may remove them.
        lock, losses_before = client.Lock(path), losses
        try:
            if not lock.acquire():
                continue
        except KazooException:
            time.sleep(0.2)
            continue

        # After a loss during the wait, the node may belong to the lost session.
        with monitor:
            if losses == losses_before:
                record(f"acquired {path}/{lock.node}")
                while losses == losses_before and is_wanted(path):
                    monitor.wait()
                record(f"released {path}/{lock.node}")
        release_with_retries(lock)


def is_wanted(path):
    with monitor:
        return wanted.get(path) is threading.current_thread()


def release_with_retries(lock):
    while lock.is_acquired:
        try:
            lock.release()
        except KazooException as error:
            print(f"cannot release {lock.node}: {error!r}", file=sys.stderr)
            time.sleep(0.2)


def keep_writing():
    while True:
        try:
            client.set("/writes", b"x")
            record("wrote")
        except KazooException as error:
            record(f"failed {type(error).__name__}")
        time.sleep(0.1)


def record(event):
    os.write(journal, f"{time.time() * 1000:.0f} {name} {event}\n".encode())


def start(task, *arguments):
    thread = threading.Thread(target=task, args=arguments, daemon=True)
    thread.start()
    return thread


def exit_on_error(failure):
    sys.excepthook(failure.exc_type, failure.exc_value, failure.exc_traceback)
    os._exit(1)


logging.basicConfig(format="%(asctime)s %(message)s")
threading.excepthook = exit_on_error
client = new_client()
client.add_listener(on_state)
client.start_async()

for line in sys.stdin:
    with monitor:
        match line.split():
            case ["want", path]:
                wanted[path] = wanted.get(path) or start(contend, path)
            case ["release", path]:
                del wanted[path]
            case ["write"]:
                start(keep_writing)
            case _:
                raise ValueError(line)
        monitor.notify_all()

record("stopped")
client.remove_listener(on_state)
client.stop()
