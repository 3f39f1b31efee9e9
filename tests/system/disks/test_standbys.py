"""Standbys whose source is lost, emptied or another one, and missed promotions: docs/internals/standbys.md."""
import contextlib
import json
import time

import kit
from client import Client
from steps import (WATCH_SECONDS, assert_served, connect, converge, damage_txn, force_promotion, in_session, kill,
                   leader, promote, recover, root_paths, serve, spawn, start, stored_paths, until, write)
from world import SYNC_LIMIT_SECONDS, Relay, follow


def start_following(world, source):
    standbys = world.standbys(source)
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
    until("%s accepts %s" % (standby, step), is_accepted)


def assert_standbys_outlive_emptied_source(world, source):
    standbys = start_following(world, source)
    paths = write(standbys[0], "precious", 50)
    converge(standbys)
    kill(source)
    until("the standbys have lost the source", lambda: not any(standby.mode() for standby in standbys))
    for server in source:
        server.replace_disk()

    # The source gets ahead of the standbys, in epochs and in txns.
    start(source)
    kill(source)
    start(source)
    write(source[0], "other", 600)
    until("the standbys refuse or follow", lambda: all(has_refused_source(standby) or standby.mode() for standby in standbys))
    assert stored_paths(standbys, paths) == set(paths), "the standbys have deleted the only copy"
    assert not any(standby.mode() for standby in standbys), "a standby follows the emptied source"

    kill(source)
    force_promotion(standbys)
    assert_served(standbys, paths)


def test_standbys_keep_their_data_when_an_apache_source_returns_empty(world):
    source = world.ensemble(ids=[1])
    source[0].use_apache()
    assert_standbys_outlive_emptied_source(world, source)


def test_standbys_keep_their_data_when_the_source_returns_empty(world):
    assert_standbys_outlive_emptied_source(world, world.ensemble(ids=[1]))


def test_standbys_refuse_a_diff_of_another_apache_source(world):
    staging, production = world.ensemble(ids=[1]), world.ensemble(ids=[1])
    production[0].use_apache()
    spawn(production)
    standbys = start_following(world, staging)
    paths = write(standbys[0], "staging", 1)
    converge(standbys)
    kill(standbys + staging)

    # Production is in the same epoch and has more txns, so it sends a DIFF.
    write(production[0], "production", 30)
    for standby in standbys:
        standby.edit_config(*follow(production))
    spawn(standbys)
    until("the standbys refuse or follow", lambda: all(map(has_refused_source, standbys)) or any(standby.mode() for standby in standbys))
    for standby in standbys:
        assert not standby.mode(), "%s serves as production, with %s" % (standby, sorted(root_paths(standby))[-3:])
    status, output = promote(standbys)
    assert status != 0, output
    assert all(stored_paths([standby], paths) for standby in standbys), "a standby has deleted its data"


def lose_source_while_one_standby_lags(world):
    """Returns three stopped standbys, of which the second lacks the last writes, and the paths of all writes."""
    source = world.ensemble(ids=[1])
    standbys = first, lagging, last = start_following(world, source)
    paths = write(first, "early", 10)
    converge(standbys)
    lagging.kill()
    paths += write(first, "late")
    converge([first, last])
    kill([*source, first, last])
    return standbys, paths


def test_forced_promotion_counts_only_whole_disks(world):
    standbys, paths = lose_source_while_one_standby_lags(world)
    damaged, lagging, whole = standbys
    damage_txn(damaged, "/early-005")
    spawn([damaged, lagging])
    until("both have started", lambda: damaged.readiness() and lagging.readiness())
    status, output = promote(standbys, "--force", "--dry-run")
    assert status != 0, "a damaged disk counts towards the majority:\n" + output

    whole.start()
    force_promotion(standbys)
    assert_served(standbys, paths)


def test_whole_standby_that_missed_a_forced_promotion_is_not_counted_as_empty(world):
    standbys, paths = lose_source_while_one_standby_lags(world)
    damaged, lagging, whole = standbys
    for standby in damaged, lagging:
        # Each has left the source alone, so that they elect no leader.
        with open(standby.data_dir + "/quorate-source", "w") as file:
            file.write("left 65536\n")
        standby.start()
        until("%s has left" % standby, lambda: standby.readiness().startswith(("no quorum", "not serving")))
        standby.kill()
    damage_txn(damaged, "/early-005")

    start(standbys)
    assert_served(standbys, paths)


def assert_new_disks_join_promoted_member(world, is_source_stopped):
    source = world.ensemble(ids=[1])
    members = kept, *replaced = start_following(world, source)
    paths = write(kept, "before")
    status, output = promote(members)
    assert status == 0, output
    paths += write(kept, "after")
    kill(replaced + (source if is_source_stopped else []))
    until("the last member has no leader", lambda: not kept.mode())

    # Their configuration still has quorate.follow.
    for server in replaced:
        server.replace_disk()
    start(replaced)
    assert_served(replaced + [kept], paths)


def test_new_disks_of_promoted_members_do_not_follow_the_running_source(world):
    assert_new_disks_join_promoted_member(world, is_source_stopped=False)


def test_new_disks_of_promoted_members_do_not_wait_for_the_stopped_source(world):
    assert_new_disks_join_promoted_member(world, is_source_stopped=True)


def test_joined_standby_that_missed_the_exchange_finds_its_ensemble(world):
    source = world.ensemble(ids=[1])
    standbys = late, *others = start_following(world, source)
    paths = write(late, "node")
    for standby in standbys:
        take_step(standby, "join=true")
        in_session("a write succeeds", standby, lambda client: client.sync() == 0)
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
    kit.pause(WATCH_SECONDS)
    late.start()
    until("the standby follows", lambda: late.mode() == "follower")
    assert_served(standbys, paths)


def test_recover_makes_the_last_standby_serve(world):
    source = world.ensemble(ids=[1])
    standbys = kept, *_ = start_following(world, source)
    paths = write(kept, "node")
    kill(source + standbys)

    recover([kept])
    start([kept])
    assert_served([kept], paths + write(kept, "later"))


def test_standby_without_a_majority_completes_no_sync(world):
    source = world.ensemble(ids=[1])
    standbys = *promoted, isolated = world.standbys(source)
    world.relay_links(standbys)
    for standby in promoted:
        relay = Relay(source[0].quorum_port)
        world.relays.append(((standby, source[0]), relay))
        standby.edit_config("quorate.follow=%s:%d" % (standby.host, relay.port))
    start(source)
    start(standbys)
    path, = write(isolated, "value", 1)
    client = connect(isolated)
    converge(standbys)

    # From here on the source has no txn, which would show the standby that it is alone.
    world.cut_off(isolated)
    world.cut_off(source[0])
    limit = time.monotonic() + 2 * SYNC_LIMIT_SECONDS
    for standby in promoted:
        take_step(standby, "force=true&abandon=true")
    in_session("a write succeeds", leader(promoted), lambda writer: writer.set(path, b"new") == 0)

    with contextlib.suppress(OSError):
        while time.monotonic() < limit:
            client.ping()
            kit.pause(0.2)
        assert client.sync() != 0, "after a sync the standby still reads %r" % client.get(path)
