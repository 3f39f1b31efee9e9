"""Standbys whose source is lost, emptied or foreign, and missed promotions: docs/internals/standbys.md."""

import contextlib
import json
import time

import pytest

from system.disks.steps import (
    SYNC_LIMIT_SECONDS,
    WATCH_SECONDS,
    configure,
    configure_standbys,
    connect,
    converge,
    damage_txn,
    follow,
    force_promotion,
    leader,
    promote,
    recover,
    spawn,
    start,
    stored_paths,
    until,
    write,
)
from system.kit.client import Client
from system.kit.ensemble import (
    cut_off,
    kill,
    serve,
)
from system.kit.programs import Product
from system.kit.writer import assert_served, in_session, root_paths

pytestmark = pytest.mark.ci


def start_following(site, source):
    standbys = configure_standbys(site, source)
    start(source)
    start(standbys)
    return standbys


def has_refused_source(standby):
    return "keeps its data" in standby.readiness()


def take_step(standby, step):
    """Takes one of the steps of `quorate promote`."""

    def is_accepted():
        status, body = standby.http("/commands/promote?" + step, "POST")
        return status == 200 and not json.loads(body)["error"]

    until(f"{standby} accepts {step}", is_accepted)


@pytest.mark.parametrize("product", [Product.ZOOKEEPER, Product.QUORATE])
def test_standbys_keep_their_data_when_the_source_returns_empty(site, product):
    source = configure(site, "source", ids=[1])
    source[0].product = product
    standbys = start_following(site, source)
    paths = write(standbys[0], "precious", 50)
    converge(standbys)
    kill(source)
    until("the standbys have lost the source", lambda: not any(standby.mode() for standby in standbys))
    for server in source:
        server.wipe()

    # The source gets ahead of the standbys, in epochs and in txns.
    start(source)
    kill(source)
    start(source)
    write(source[0], "other", 600)
    until(
        "the standbys refuse or follow",
        lambda: all(has_refused_source(standby) or standby.mode() for standby in standbys),
    )
    assert stored_paths(standbys, paths) == set(paths), "the standbys have deleted the only copy"
    assert not any(standby.mode() for standby in standbys), "a standby follows the emptied source"

    kill(source)
    force_promotion(standbys)
    assert_served(standbys, paths)


def test_standbys_refuse_a_diff_of_another_apache_source(site):
    staging, production = configure(site, "staging", ids=[1]), configure(site, "production", ids=[1])
    production[0].product = Product.ZOOKEEPER
    spawn(production)
    standbys = start_following(site, staging)
    paths = write(standbys[0], "staging", 1)
    converge(standbys)
    kill(standbys + staging)

    # Production is in the same epoch and has more txns, so it sends a DIFF.
    write(production[0], "production", 30)
    for standby in standbys:
        standby.settings |= follow(production)
    spawn(standbys)
    until(
        "the standbys refuse or follow",
        lambda: all(map(has_refused_source, standbys)) or any(standby.mode() for standby in standbys),
    )
    for standby in standbys:
        assert not standby.mode(), f"{standby} serves as production, with {sorted(root_paths(standby))[-3:]}"
    status, output = promote(standbys)
    assert status != 0, output
    assert all(stored_paths([standby], paths) for standby in standbys), "a standby has deleted its data"


def lose_source_while_one_standby_lags(site):
    """Returns three stopped standbys, of which the second lacks the last writes, and all paths."""
    source = configure(site, "source", ids=[1])
    standbys = first, lagging, last = start_following(site, source)
    paths = write(first, "early", 10)
    converge(standbys)
    lagging.kill()
    paths += write(first, "late")
    converge([first, last])
    kill([*source, first, last])
    return standbys, paths


def test_forced_promotion_counts_only_whole_disks(site):
    standbys, paths = lose_source_while_one_standby_lags(site)
    damaged, lagging, whole = standbys
    damage_txn(damaged, "/early-005")
    spawn([damaged, lagging])
    until("both have started", lambda: damaged.has_started() and lagging.has_started())
    status, output = promote(standbys, "--force", "--dry-run")
    assert status != 0, "a damaged disk counts towards the majority:\n" + output

    whole.start()
    force_promotion(standbys)
    assert_served(standbys, paths)


def test_whole_standby_that_missed_a_forced_promotion_is_not_counted_as_empty(site):
    standbys, paths = lose_source_while_one_standby_lags(site)
    damaged, lagging, _ = standbys
    for standby in damaged, lagging:
        # Each has left the source alone, so that they elect no leader.
        (standby.data_dir / "quorate-source").write_text("left 65536\n")
        standby.start()
        until(
            f"{standby} has left",
            lambda one=standby: one.readiness().startswith(("no quorum", "not serving")),
        )
        standby.kill()
    damage_txn(damaged, "/early-005")

    start(standbys)
    assert_served(standbys, paths)


@pytest.mark.parametrize("is_source_stopped", [False, True], ids=["running", "stopped"])
def test_new_disks_of_promoted_members_ignore_the_source(site, is_source_stopped):
    source = configure(site, "source", ids=[1])
    members = kept, *replaced = start_following(site, source)
    paths = write(kept, "before")
    status, output = promote(members)
    assert status == 0, output
    paths += write(kept, "after")
    kill(replaced + (source if is_source_stopped else []))
    until("the last member has no leader", lambda: not kept.mode())

    # Their configuration still has quorate.follow.
    for server in replaced:
        server.wipe()
    start(replaced)
    assert_served([*replaced, kept], paths)


def test_joined_standby_that_missed_the_exchange_finds_its_ensemble(site):
    source = configure(site, "source", ids=[1])
    standbys = late, *others = start_following(site, source)
    paths = write(late, "node")
    for standby in standbys:
        take_step(standby, "join=true")
        in_session(standby, lambda client: client.sync() == 0)
    late.kill()

    def exchange():
        if not any(server.mode() == "leader" for server in others):
            # The leader leaves with this reconfig, and may not reply.
            Client(source[0]).reconfig(members=",".join(standby.line() for standby in standbys))
        return any(server.mode() == "leader" for server in others)

    until("the members are exchanged", exchange)
    kill(source)
    serve(others)

    # The last notifications of that election must not reach the standby.
    time.sleep(WATCH_SECONDS)
    late.start()
    until("the standby follows", lambda: late.mode() == "follower")
    assert_served(standbys, paths)


def test_recover_makes_the_last_standby_serve(site):
    source = configure(site, "source", ids=[1])
    standbys = kept, *_ = start_following(site, source)
    paths = write(kept, "node")
    kill(source + standbys)

    recover([kept])
    start([kept])
    assert_served([kept], paths + write(kept, "later"))


def test_standby_without_a_majority_completes_no_sync(site):
    source = configure(site, "source", ids=[1])
    standbys = *promoted, isolated = configure_standbys(site, source, reconfigEnabled="false")
    start(source)
    start(standbys)
    (path,) = write(isolated, "value", 1)
    client = connect(isolated)
    converge(standbys)

    # From here on the source has no txn, which would show the standby that it is alone.
    site.enter_context(cut_off(promoted, [isolated, *source]))
    limit = time.monotonic() + 2 * SYNC_LIMIT_SECONDS
    for standby in promoted:
        take_step(standby, "force=true&abandon=true")
    in_session(leader(promoted), lambda writer: writer.set(path, b"new") == 0)

    with contextlib.suppress(OSError):
        while time.monotonic() < limit:
            client.ping()
            time.sleep(0.2)
        assert client.sync() != 0, f"after a sync the standby still reads {client.get(path)!r}"
