"""Runs the same steps on Apache ZooKeeper and on the target, and finds the first one whose results differ."""
import collections
import concurrent.futures
import os

import kit

from .generator import PROFILES
from .sessions import Down, Sessions

PORT = kit.PORTS["fuzz"]
TARGET_PORT, PROXY_PORT = PORT + 50, PORT + 99
# Sessions, containers and TTL nodes must not expire during a run, since that would happen at different steps.
CFG = ["extendedTypesEnabled=true", "minSessionTimeout=20000", "maxSessionTimeout=40000", "forceSync=no", "admin.enableServer=false"]
PROPERTIES = "znode.container.checkIntervalMs=3600000"
DOWN = "server is down"

# The index of a step, or the number of steps if the final trees differ, and what each side replied.
Difference = collections.namedtuple("Difference", "index reference target")


class Side:
    """A new ensemble, and the sessions on it."""

    def __init__(self, kind, name, members, port, seed):
        self.kind, self.sessions = kind, None
        self.ports = [port + 10 * i for i in range(members)]
        self.ensemble = kit.Ensemble(os.path.join(kit.workdir("fuzz"), name), members, port,
                                     CFG + PROFILES[seed % len(PROFILES)], CONF_PROPS=PROPERTIES)

    def start(self):
        self.ensemble.launch(self.kind, "start")

    def connect(self):
        self.sessions = Sessions(self.ports, restart=lambda: self.ensemble.launch(self.kind, "restart"))

    def run(self, step):
        try:
            return self.sessions.run(step)
        except (Down, OSError) as error:
            return {step["s"]: [{"is": DOWN, "why": repr(error)}]}

    def stop(self):
        if self.sessions:
            self.sessions.stop()
        self.ensemble.kill(self.kind)


def compare(kind, members, seed, steps, is_proxied=False):
    """Returns the first Difference, or None. The seed chooses the servers' configuration."""
    sides = reference, target = Side("zookeeper", "reference", members, PORT, seed), Side(kind, "target", members, TARGET_PORT, seed)
    if is_proxied:
        target.ports = [PROXY_PORT]
    try:
        with concurrent.futures.ThreadPoolExecutor() as pool:
            list(pool.map(Side.start, sides))
        for side in sides:
            side.connect()

        for index, step in enumerate(steps):
            expected, actual = reference.run(step), target.run(step)
            if expected != actual or any(frame["is"] == DOWN for frames in actual.values() for frame in frames):
                return Difference(index, expected, actual)

        trees = [side.sessions.dump() for side in sides]
        if trees[0] == trees[1]:
            return None
        nodes = [pair for pair in zip(*trees) if pair[0] != pair[1]][:3] or [tuple(map(len, trees))]
        return Difference(len(steps), {"tree": [node for node, _ in nodes]}, {"tree": [node for _, node in nodes]})
    finally:
        for side in sides:
            side.stop()
