"""kazoo clients, which reconnect, pipeline requests and have recipes."""

import contextlib
import threading
from collections.abc import Callable
from concurrent.futures import Future

from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import ConnectionClosedError, ConnectionLoss, OperationTimeoutError

from system.kit.clock import LIMIT_SECONDS, until

CONNECTION_ERRORS = (ConnectionLoss, ConnectionClosedError, OperationTimeoutError)


class Kazoo(KazooClient):
    """A connected client that records its changes of state. A `with` block closes it."""

    def __init__(self, hosts: str, timeout: float = 20, retry_delay_max: float = 0.5, **options):
        # kazoo's default delays grow to a minute, and outlast the session.
        retry = {"max_tries": -1, "delay": retry_delay_max / 5, "max_delay": retry_delay_max}
        super().__init__(hosts, timeout=timeout, connection_retry=retry, **options)
        self.start(60)
        self.session, self.states = until("a session", lambda: self.client_id)[0], []
        self.add_listener(self.states.append)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stop()
        self.close()

    def check_session(self, ephemeral: str) -> None:
        """Fails unless the client still has its first session, and that owns this node."""
        stat = self.retry(self.exists, ephemeral)
        assert KazooState.LOST not in self.states, f"the session of {ephemeral} was lost"
        assert stat, f"{ephemeral} is gone"
        assert stat.ephemeralOwner == self.session == self.client_id[0], f"{ephemeral} has another owner"

    def sync_between_writes(self, path: str) -> None:
        """Pipelines syncs and writes.

        A learner of Apache ZooKeeper stops replying if the reply to a sync is out of order with the commits.
        """
        results(reply for _ in range(20) for reply in (self.sync_async("/"), self.set_async(path, b"")))


def results(replies) -> list:
    """Sends all requests of a generator, and then waits for their results."""
    return [reply.get(timeout=LIMIT_SECONDS) for reply in list(replies)]


def retry(request: Callable, *arguments, errors=CONNECTION_ERRORS):
    """Repeats a request after each of these errors, and returns its result."""

    def attempt():
        with contextlib.suppress(*errors):
            return [request(*arguments)]

    return until("a reply", attempt, 60)[0]


@contextlib.contextmanager
def repeating(action: Callable, interval: float = 0):
    """Repeats an action in a thread during the block, and raises its error afterwards."""
    stopped, outcome = threading.Event(), Future()

    def run():
        try:
            while not stopped.wait(interval):
                action()
            outcome.set_result(None)
        except Exception as error:  # noqa: BLE001
            outcome.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    try:
        yield
    finally:
        stopped.set()
    outcome.result(LIMIT_SECONDS)
