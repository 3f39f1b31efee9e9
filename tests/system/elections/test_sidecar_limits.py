"""A sidecar and its sessions under time limits that are not the sidecar's defaults."""

import signal
import time

from system.elections.clients import IdleClient, finish, ping_interval
from system.kit.client import OK, Client
from system.kit.clock import until
from system.kit.sidecar import start_sidecar
from system.kit.writer import in_session

# The old sessions ping every 8 s, which is later than the new limit and a tick.
OLD_SECONDS, NEW_SECONDS = 24, 4
ROLE_CHANGE = "server role changed"


def test_lowered_max_session_timeout_expires_no_session(ensemble):
    members = ensemble(settings={"maxSessionTimeout": 60_000})
    sidecar = start_sidecar(members)
    clients = [IdleClient(server, OLD_SECONDS) for server in [*members, sidecar]]
    assert {client.timeout_seconds for client in clients} == {OLD_SECONDS}

    for member in members:
        member.settings["maxSessionTimeout"] = NEW_SECONDS * 1000
        member.write_config()
        member.process.send_signal(signal.SIGHUP)
    for member in members:
        in_session(member, lambda client: client.timeout_ms == NEW_SECONDS * 1000)

    # The sidecar may grant either limit, but the leader must then apply the same one.
    clients.append(IdleClient(sidecar, OLD_SECONDS))
    time.sleep(2 * ping_interval(OLD_SECONDS) + 1)
    assert not finish(clients)


def test_sidecar_stays_with_its_member_despite_long_tick(ensemble):
    # Members that ping four times per tick would be silent for longer than the sidecar's own tick.
    sidecar = start_sidecar(ensemble(settings={"tickTime": 20_000}))
    until("the sidecar logs its role", lambda: "to=Observing" in sidecar.output())
    changes = sidecar.output().count(ROLE_CHANGE)
    assert changes

    time.sleep(10)
    assert sidecar.output().count(ROLE_CHANGE) == changes, "the sidecar has left its member"
    with Client(sidecar) as client:
        assert client.sync() == OK
