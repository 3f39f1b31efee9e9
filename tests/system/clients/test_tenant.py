"""Each library keeps its session, lock and watches through a rolling restart, and never waits for a ping."""

import contextlib
import functools
import re
import time

import pytest

from system.clients import examples
from system.clients.driver import APP, Application, Driver
from system.kit.clock import until
from system.kit.setup_ensemble import SetupEnsemble

LIBRARIES = [
    pytest.param(functools.partial(examples.java, "3.6.4"), id="curator-3.6"),
    pytest.param(examples.java, id="curator-3.9", marks=pytest.mark.ci),
    pytest.param(functools.partial(examples.java, "3.10.0"), id="curator-3.10"),
    pytest.param(examples.python, id="kazoo", marks=pytest.mark.ci),
    pytest.param(examples.go, id="go", marks=pytest.mark.ci),
    pytest.param(examples.rust, id="rust"),
    pytest.param(examples.c, id="c"),
]


class Scenario:
    """Two sessions of one library. `holder` has a lock and an ephemeral node, and `waiter` wants the lock."""

    def __init__(self, members: SetupEnsemble, application: Application):
        self.members, self.ping_seconds = members, application.example.ping_seconds
        self.holder, self.waiter = Driver(application, "holder"), Driver(application, "waiter")
        self.sessions = self.holder.session(), self.waiter.session()

        self.holder.run("create /lock", "ephemeral /alive")
        with self.step("acquire a free lock"):
            self.holder.run("lock /lock")
            self.holder.expect("locked /lock")
        self.waiter.run("lock /lock")
        until("the waiter has its node", lambda: len(self.lock_owners()) == 2)

    @contextlib.contextmanager
    def step(self, name: str):
        """Fails if the block takes half of the ping interval: a reply that is stuck arrives with the ping."""
        began = time.monotonic()
        yield
        seconds = time.monotonic() - began
        print(f"{seconds:.2f} s: {name}")
        assert seconds < self.ping_seconds / 2, f"waits {seconds:.1f} s, as if for a ping: {name}"

    def run_steps(self, path: str) -> None:
        """Runs the steps in which a server sends several frames at once, below a new node."""
        holder, waiter = self.holder, self.waiter
        holder.run(f"create {path}", f"create {path}/own", f"create {path}/other")

        with self.step("delete a node that the client watches"):
            holder.run(f"watch {path}/own", f"delete {path}/own")
            holder.expect(f"deleted {path}/own")

        with self.step("two events for one change"):
            holder.run(f"watch {path}/other", f"watch-children {path}")
            waiter.run(f"delete {path}/other")
            holder.expect(f"deleted {path}/other", f"children {path}")

        for driver in holder, waiter:
            with self.step("pipelined requests"):
                driver.run(f"pipeline {path}")

    def subscribe(self, path: str) -> None:
        self.holder.run(f"create {path}", f"subscribe {path}")

    def check_sessions(self) -> None:
        assert (self.holder.session(), self.waiter.session()) == self.sessions
        assert self.owner("/alive") == self.sessions[0]
        assert self.lock_owners() == list(self.sessions)

    def finish(self) -> None:
        """Passes the lock to the waiter, and closes both sessions."""
        with self.step("pass the lock"):
            self.holder.run("unlock /lock")
            self.waiter.expect("locked /lock")
        until("only the waiter has the lock", lambda: len(self.children("/lock")) == 1)
        assert self.lock_owners() == [self.sessions[1]]

        self.holder.close()
        self.waiter.close()
        until("the lock is free", lambda: not self.children("/lock"))
        until("the ephemeral node is gone", lambda: "alive" not in self.children(""))

    def children(self, path: str) -> list[str]:
        return re.findall(r"[\w-]+", self.members.read(f"ls /{APP}{path}"))

    def owner(self, path: str) -> int:
        return int(re.search(r"ephemeralOwner = (\w+)", self.members.read(f"stat /{APP}{path}"))[1], 16)

    def lock_owners(self) -> list[int]:
        """Returns the sessions that have a node of the lock, beginning with its holder."""
        names = sorted(self.children("/lock"), key=lambda name: name[-10:])
        return [self.owner(f"/lock/{name}") for name in names]


@pytest.mark.parametrize("build", LIBRARIES)
def test_rolling_restart(site, build):
    example = build()
    members = SetupEnsemble(site, APP)
    application = Application(members, example)
    if example.hello:
        status, output = application.run("hello", example.hello)
        assert status == 0, output
        assert members.read(f"get /{APP}/hello") in ("Java", "Python", "Go", "Rust")

    scenario = Scenario(members, application)
    scenario.run_steps("/before")
    # Every member restarts, so the session moves at least once while this watch is set.
    scenario.subscribe("/settings")

    def after_restart(member) -> None:
        scenario.check_sessions()
        scenario.run_steps(f"/after-{member}")

    members.rolling_restart(after_restart)
    with scenario.step("a watch from before the restarts"):
        scenario.waiter.run("set /settings")
        scenario.holder.expect("changed /settings")
    scenario.finish()
