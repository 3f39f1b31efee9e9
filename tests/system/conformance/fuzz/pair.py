"""Runs the same steps on Apache ZooKeeper and on the target, and finds the first one whose results differ."""

import enum
from typing import NamedTuple

from system.conformance.common import CLICKHOUSE, FIRST_PORT, start_on_loopback
from system.conformance.fuzz.generator import PROFILES
from system.conformance.fuzz.sessions import Down, Sessions
from system.kit import security
from system.kit.ensemble import serve, start
from system.kit.programs import Product

# Sessions, containers and TTL nodes must not expire during a run, since that would happen at different steps.
# The sessions of one side are idle while the other side restarts.
TIMEOUTS = {"minSessionTimeout": 200_000, "maxSessionTimeout": 400_000}
PROPERTIES = {"znode.container.checkIntervalMs": 3600000}
SETTINGS = TIMEOUTS | {"extendedTypesEnabled": "true", "forceSync": "no", "admin.enableServer": "false"}
DOWN = "server is down"


class Difference(NamedTuple):
    # The index of a step, or the number of steps if the final trees differ.
    index: int
    reference: dict
    target: dict
    # Whether the last restart gave the two sides leaders with different ids.
    has_other_leader: bool

    @property
    def replies(self) -> tuple[dict, dict]:
        return self.reference, self.target


class Tls(enum.StrEnum):
    """The value of `ssl.clientAuth` on a TLS port."""

    # As `quorate setup` writes it.
    ANONYMOUS = "none"
    # Each session has the identity of a certificate, which shows in whoAmI and in ACLs.
    CERTIFICATE = "need"


def use_tls_port(site, members, tls: Tls) -> None:
    """Makes all further connections to the members use TLS."""
    certificate = site.certificates / "client.pem" if tls == Tls.CERTIFICATE else None
    for member in members:
        member.tls = security.client_context(site.certificates / "ca.pem", certificate)
    serve(members)


def connect(site, ensemble, bug=None) -> Sessions:
    def restart():
        # A leader of Quorate that stops before its followers hands over, which may use up an epoch.
        members = ensemble.by_role()
        for member in reversed(members):
            member.stop()

        # Of three ZooKeepers that start at once, any may lead, or two may try to and one waits for initLimit.
        for group in members[:2], members[2:]:
            start(group)
            serve(group)

    sessions = Sessions(ensemble.members, restart, bug)
    site.callback(sessions.stop)
    return sessions


def run(sessions, step):
    try:
        return sessions.run(step)
    except (Down, OSError) as error:
        return {step["s"]: [{"is": DOWN, "why": repr(error)}]}


def compare(site, products, seed, steps, bug=None, tls: Tls | None = None) -> Difference | None:
    """Returns the first difference of a target with these products, in whose replies `bug` is planted."""
    settings = SETTINGS | PROFILES[seed % len(PROFILES)]
    options = {"size": len(products), "properties": PROPERTIES, "arguments": CLICKHOUSE}
    if tls:
        settings["ssl.clientAuth"], options["has_tls_port"] = tls, True

    reference = start_on_loopback(site, Product.ZOOKEEPER, settings, name="reference", **options)
    target = start_on_loopback(site, products, settings, name="target", first_port=FIRST_PORT + 50, **options)
    if tls:
        use_tls_port(site, [*reference, *target], tls)
    sides = connect(site, reference), connect(site, target, bug)

    has_other_leader = False
    for index, step in enumerate(steps):
        expected, actual = (run(side, step) for side in sides)
        if step["k"] == "restart":
            leaders = [one.id for one in (*reference, *target) if one.mode() == "leader"]
            has_other_leader = len(set(leaders)) > 1
        if expected != actual or any(frame["is"] == DOWN for frames in actual.values() for frame in frames):
            return Difference(index, expected, actual, has_other_leader)

    trees = [side.dump() for side in sides]
    if trees[0] == trees[1]:
        return None
    nodes = [pair for pair in zip(*trees, strict=False) if pair[0] != pair[1]][:3] or [tuple(map(len, trees))]
    expected, actual = ({"tree": list(side)} for side in zip(*nodes, strict=True))
    return Difference(len(steps), expected, actual, has_other_leader)
