"""A leader that was frozen for seconds rejoins as a follower, with its clients."""

import time

from system.elections.clients import IdleClient, finish
from system.kit.client import OK, Client
from system.kit.clock import until
from system.kit.ensemble import by_role, paused

FREEZE_SECONDS = 3
# Three times the number of txns that a server keeps in memory for their number alone.
WRITES = 1500


def test_frozen_leader_needs_no_snapshot_and_keeps_its_clients(ensemble):
    frozen, *others = ensemble().by_role()
    clients = [IdleClient(frozen, 30) for _ in range(4)]
    with Client(frozen) as creator:
        assert creator.create("/value") == OK
    log_start = len(frozen.output())

    with paused([frozen]):
        end = time.monotonic() + FREEZE_SECONDS
        with Client(by_role(others)[0]) as writer:
            for number in range(1, WRITES + 1):
                writer.send_set("/value", b"%100d" % number)
            assert [writer.receive()[0] for _ in range(WRITES)] == [OK] * WRITES
        time.sleep(max(0, end - time.monotonic()))
    until(f"{frozen} follows", lambda: frozen.mode() == "follower")

    closed = finish(clients)
    assert "received a snapshot" not in frozen.output()[log_start:]
    assert not closed
    assert int(clients[0].client.get("/value")) == WRITES
