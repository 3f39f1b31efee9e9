"""Apache ZooKeeper and Quorate as members of one ensemble. The last member of a mix leads at first."""

import contextlib
import functools
import itertools
import random
import re
import time

import pytest
from kazoo.exceptions import KazooException

from system.apache.clients import Kazoo, repeating, results
from system.apache.crosscheck import DIGEST_TXNS, check_digests
from system.apache.servers import LOCAL, Z38, Z39, Q, Z, mix, releases, stop
from system.conformance import kazoo_suite
from system.kit.clock import until, within
from system.kit.ensemble import JAAS_PROPERTY, OPEN, Ensemble, paused, serve
from system.kit.security import JAAS, quorum_tls
from system.kit.writer import Writer, assert_served, write

KAZOO_FILES = ["test_client", "test_lock", "test_queue"]
KILL_ROUNDS, DOWN_SECONDS_MAX, UP_SECONDS_MAX = 3, 2, 3
WRITERS, IDLE_SESSIONS = 4, 8
QUORUM_SASL = {f"quorum.auth.{key}Sasl": "true" for key in ("enable", "learnerRequire", "serverRequire")}
QUORUM_JAAS = """QuorumServer {
  org.apache.zookeeper.server.auth.DigestLoginModule required user_member="member-secret";
};
QuorumLearner {
  org.apache.zookeeper.server.auth.DigestLoginModule required username="member" password="member-secret";
};
"""
# What ZooKeeper and Quorate log about a peer's wrong password.
REFUSAL = re.compile("Mismatched response|wrong password")


@pytest.mark.parametrize(
    "members",
    [
        *(mix(Q, Q, Z, ci=True), mix(Q, Z, Z), mix(Z, Q, Q)),
        *(mix(Q, Q, Z39), mix(Z39, Q, Q)),
        *(mix(Q, Q, Z38), mix(Q, Z38, Z38), mix(Z38, Q, Q)),
    ],
)
def test_kazoo(site, members):
    """After each class of kazoo's tests, all members must have the same tree and digest."""
    kazoo_suite.check(site, members, files=KAZOO_FILES, audit=True)


@pytest.mark.parametrize(
    ("apache", "files"),
    [pytest.param(Z38, KAZOO_FILES[2:], marks=pytest.mark.ci), (Z38, KAZOO_FILES[:2]), (Z, KAZOO_FILES)],
    ids=lambda value: "+".join(value) if isinstance(value, list) else None,
)
def test_kazoo_with_quorum_tls(site, apache, files):
    kazoo_suite.check(site, [apache, apache, Q], files=files, quorum_tls=True, audit=True)


@pytest.mark.parametrize("members", [mix(Z, Z, Q), mix(Q, Q, Z)])
def test_tls_and_sasl_through_a_failover(site, members):
    """Members and clients need both a certificate and a password. Each product leads the other."""
    servers = Ensemble(site, members, secured=True, settings=OPEN | QUORUM_SASL)
    for server in servers:
        server.properties[JAAS_PROPERTY].write_text(JAAS + QUORUM_JAAS)
    servers.start(highest_leads=True)
    first, *others = servers.by_role()
    writer = Writer(site, [first, *others])

    first.kill()
    writer.wait_for_writes()
    serve(others)
    first.start()
    serve(servers)
    assert servers.leader().product != first.product
    for server in servers:
        writer.move([server])
    paths = write(first, "data", DIGEST_TXNS)
    assert_served(servers, writer.end() + paths)
    check_digests(servers)

    # With a wrong password, the certificate alone admits no member.
    first.stop()
    first.properties[JAAS_PROPERTY].write_text(JAAS + QUORUM_JAAS.replace('password="', 'password="not-'))
    begins = {server: len(server.output()) for server in others}
    first.start()
    until("a login is refused", lambda: any(REFUSAL.search(one.output(), begins[one]) for one in others))
    assert not within(5, first.is_serving)


@pytest.mark.parametrize(
    "members", [mix(Z38, Z38, Q, ci=True), mix(Z39, Z39, Q), mix(Z, Z, Q), mix(Q, Q, Z38), mix(Q, Q, Z)]
)
def test_kills_lose_no_write_or_session(site, ensemble, seed, members):
    """The mixes that Quorate leads use TLS between the members."""
    tls = quorum_tls(site.certificates) if members[-1] is Q else {}
    servers = ensemble(members, highest_leads=True, settings=OPEN | tls, **LOCAL)
    clients = [site.enter_context(Kazoo(servers.connect_string)) for _ in range(WRITERS + IDLE_SESSIONS)]
    sessions = {client.create("/session-", ephemeral=True, sequence=True): client for client in clients}
    writers = {client.create("/writer-", sequence=True): client for client in clients[:WRITERS]}
    acknowledged, draw, numbers = set(), random.Random(seed), itertools.count()

    def create_ten(parent):
        # A node without a reply may exist or not, so its path is never used again.
        client, paths = writers[parent], [f"{parent}/{next(numbers)}" for _ in range(10)]
        for reply in [client.create_async(path, path.encode()) for path in paths]:
            with contextlib.suppress(KazooException):
                acknowledged.add(reply.get())

    with contextlib.ExitStack() as load:
        for parent in writers:
            load.enter_context(repeating(functools.partial(create_ten, parent), 0.01))
        # Each round includes all members, so that both products are killed equally often.
        for victim in [one for _ in range(KILL_ROUNDS) for one in draw.sample(servers.members, 3)]:
            print(f"killing {victim} ({victim.product}, {victim.mode()})")
            victim.kill()
            time.sleep(draw.uniform(0, DOWN_SECONDS_MAX))
            victim.start()
            serve(servers)
            time.sleep(draw.uniform(0, UP_SECONDS_MAX))

    assert acknowledged
    for path, client in sessions.items():
        client.check_session(path)

    readers = {server: site.enter_context(Kazoo(server.endpoint)) for server in servers}
    results(readers[servers[1]].create_async("/digest-", sequence=True) for _ in range(DIGEST_TXNS))
    intact = [server for server in servers if not has_lost_its_log_thread(server)]
    for server, reader in readers.items():
        # After a write of its own, a member shows every write that was acknowledged before.
        reader.create("/seen-", sequence=True)
        found = {f"{parent}/{name}" for parent in writers for name in reader.get_children(parent)}
        missing = acknowledged - found
        print(f"{server} lacks {len(missing)} of {len(acknowledged)} acknowledged writes")
        assert not missing or server not in intact
    check_digests(intact)


def has_lost_its_log_thread(server) -> bool:
    """Whether a member of Apache ZooKeeper went on applying txns without logging them (ZOOKEEPER-4882).

    That happens if its leader's connection breaks while it acknowledges a txn. After the next start it lacks
    those txns, and no leader sends them again.
    """
    return "Severe unrecoverable error, from thread : SyncThread" in server.output()


@releases(ci=Z)
def test_emptied_members_rejoin_a_voter_that_rarely_repeats_its_vote(ensemble, apache):
    servers = ensemble([Q, Q, apache], highest_leads=True, settings=OPEN, **LOCAL)
    late, early, survivor = servers
    paths = write(late, "data", DIGEST_TXNS)
    # A majority is enough to acknowledge a write. After a write of its own, a member has every earlier one.
    for server in servers:
        write(server, f"seen-by-{server}", 1)
    stop([late, early])
    survivor.stop()
    late.wipe()
    early.wipe()

    # A lone ZooKeeper doubles the interval between its votes from 0.2 s to a minute. This one begins there.
    survivor.jvm_options.append("-Dzookeeper.fastleader.minNotificationInterval=60000")
    begin = len(survivor.output())
    survivor.start()
    until("the first vote has failed", lambda: survivor.output()[begin:].count("Cannot open channel") >= 2)

    # One member connects, and is then frozen for longer than the report of a vote is valid.
    early.start()
    time.sleep(2)
    with paused([early]):
        late.start()
        time.sleep(8)
    until("all members serve", servers.is_serving, 12)
    assert "Notification time out" not in survivor.output()[begin:], "ZooKeeper has repeated its vote"
    assert_served(servers, paths)
