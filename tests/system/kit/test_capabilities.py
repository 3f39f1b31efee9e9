"""Servers and sidecars run without capabilities, however a case starts them."""

import re
from pathlib import Path

import pytest

from system.clients.relay import Relay, bundle_for
from system.kit.clock import until
from system.kit.sidecar import start_sidecar
from system.manual.hosts import Network
from system.soak.pods import Pod

pytestmark = pytest.mark.ci


def capabilities(status: str) -> int:
    assert "Name:\tquorate" in status
    return int(re.search(r"CapPrm:\t(\w+)", status)[1], 16)


def of_process(owner) -> int:
    return capabilities(Path(f"/proc/{owner.process.pid}/status").read_text())


def test_member_and_guest(ensemble):
    members = ensemble()
    assert [of_process(members[1]), of_process(start_sidecar(members))] == [0, 0]


def test_relay(site, ensemble):
    assert of_process(Relay(site, bundle_for(ensemble(size=1)))) == 0


def test_pod(site):
    pod = Pod(site, "server", 1, 256)
    pod.start()
    until("the server serves", pod.mode)
    assert of_process(pod) == 0


def test_server_of_a_host(site):
    host = Network(site).desk
    host.start("quorate server dataDir=data clientPort=2181")
    until("the server serves", host.mode)
    assert capabilities(host.run("cat /proc/$(cat /var/lib/server.pid)/status")) == 0
