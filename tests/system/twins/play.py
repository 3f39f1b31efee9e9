"""One story on one product: the load, and the figures at the end."""

import time
from collections.abc import Callable

from system.kit.clock import LIMIT_SECONDS, until, within
from system.kit.ensemble import Ensemble, Server
from system.kit.java_clients import RECIPES, Clients

SHORT_SESSION_SECONDS, LONG_SESSION_SECONDS = 6, 30
# The time after which an administrator acts: initLimit and syncLimit together.
SELF_REPAIR_SECONDS = 30
# The time for the recipes to work again: an abandoned session of Curator lasts 40 s, and its retries 11 s.
RECOVERY_SECONDS = 60


class Play:
    """An ensemble with an application, a writer, a reader and four idle clients on each member."""

    def __init__(self, ensemble: Ensemble):
        self.ensemble, self.clients = ensemble, Clients(ensemble.site)
        self.roles = ensemble.by_role()
        # The writes that the story itself discards, by restoring an earlier copy of every disk.
        self.discarded: set[str] = set()
        self._needs_administrator = False
        self._names = set()

        orders = [self.roles[first:] + self.roles[:first] for first in range(len(self.roles))]
        for servers in orders:
            self.clients.open_application(servers)
        for kind in "writer", "reader", "idle", "idle", "idle", "idle":
            seconds = SHORT_SESSION_SECONDS if kind == "idle" else LONG_SESSION_SECONDS
            self._names |= {self.clients.open(kind, servers, seconds) for servers in orders}
            # Spreads the pings of the idle clients over their 2 s, away from the whole seconds of the faults.
            time.sleep(0.37)
        assert self.clients.acknowledged(), "no write before the fault"
        assert not self.clients.stuck_recipes(RECOVERY_SECONDS), "a recipe is stuck before the fault"

    def select(self, who: str) -> list[Server]:
        """Returns members by the roles that they had at the beginning."""
        roles = self.roles
        return {"leader": roles[:1], "follower": roles[1:2], "followers": roles[1:], "all": roles}[who]

    def settle(self, remedy: Callable[[], None] | None = None) -> None:
        """Waits until all members serve. If they do not, an administrator applies `remedy`, or a restart."""
        if within(SELF_REPAIR_SECONDS, self.ensemble.is_serving):
            return
        self._needs_administrator = True
        (remedy or self.restart)()
        until("all members serve after the administrator's remedy", self.ensemble.is_serving)

    def await_writes(self) -> bool:
        """Returns whether writes continue during a fault. If not, its end is an administrator's work."""
        # More than the writers can have in flight.
        goal = len(self.clients.acknowledged()) + 2 * len(self.roles)
        is_writing = within(LIMIT_SECONDS, lambda: len(self.clients.acknowledged()) >= goal)
        self._needs_administrator |= not is_writing
        return is_writing

    def finish(self) -> dict[str, float]:
        # Two ticks, in which the members act on the timeouts that the fault has exceeded.
        time.sleep(4)
        self.settle()
        self.clients.forget_turns()
        write_wait, read_wait = self.clients.stop()

        everywhere = set.intersection(*map(self.clients.nodes, self.ensemble.members))
        stuck = self.clients.stuck_recipes(RECOVERY_SECONDS)
        return {
            "lost": len(self.clients.acknowledged() - self.discarded - everywhere),
            "expired": len(self.clients.expired() | (self._names - everywhere)),
            "disconnected": len(self.clients.disconnected()),
            "suspended": self.clients.suspended(),
            "write_wait": round(write_wait, 1),
            "read_wait": round(read_wait, 1),
            **{f"stuck_{recipe}": int(recipe in stuck) for recipe in RECIPES},
            "two_holders": int(self.clients.second_holders() > 0),
            "administrator": int(self._needs_administrator),
        }

    def restart(self) -> None:
        for member in self.ensemble.members:
            member.restart()
