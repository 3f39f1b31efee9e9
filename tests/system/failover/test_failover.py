"""The storm `failover` of `quorate bench compare`. `tests/figures` judges its times."""

import json
import os
import resource
import signal
import subprocess
import time
from pathlib import Path

import pytest

from system.kit.clock import until
from system.kit.programs import QUORATE, WITHOUT_CAPABILITIES


def start_storm(site, sizes: str) -> subprocess.Popen:
    arguments = (
        f"bench compare --storm failover --members 3 --rounds 1 --json --time-limit 300 {sizes}".split()
    )
    command = [*WITHOUT_CAPABILITIES, QUORATE, *arguments, "--data", site.directory]
    return site.spawn("storm", command, stdout=subprocess.PIPE)


def figures_of(storm: subprocess.Popen) -> dict[str, float]:
    output = storm.communicate()[0]
    assert storm.returncode == 0, "see storm.log"
    figures = {
        row["name"].removeprefix("failover: "): row["quorate"][0] for row in json.loads(output)["rows"]
    }
    print(figures)
    return figures


def children(storm: subprocess.Popen, command: str) -> list[int]:
    found = subprocess.run(
        ["pgrep", "-P", str(storm.pid), "-f", command], stdout=subprocess.PIPE, check=False
    )
    return [int(pid) for pid in found.stdout.split()]


def test_killed_leader_costs_none_of_30000_sessions(site):
    if resource.getrlimit(resource.RLIMIT_NOFILE)[1] < 16_000:
        pytest.skip("needs 16,000 open files")

    # Linux connects slowly once half of these ports lead to one server. Each site has its own range.
    Path("/proc/sys/net/ipv4/ip_local_port_range").write_text("1024 65535")

    # The sessions stay for longer than their timeout, in case the new leader does not hear of them.
    figures = figures_of(
        start_storm(site, "--sessions 30000 --watches 67 --session-timeout 30 --duration 35")
    )
    assert figures["watches"] >= 2_000_000
    assert (figures["lost sessions"], figures["elections"]) == (0, 1)
    assert figures["resumed sessions"] == 10_000, "the survivors keep their connections"


def test_storm_counts_expired_sessions(site):
    storm = start_storm(site, "--sessions 30 --watches 5 --nodes 5 --session-timeout 6 --duration 5")
    until(
        "the leader is killed",
        lambda: children(storm, "bench crowd") and len(children(storm, "server --")) == 2,
    )

    frozen = children(storm, "bench crowd")[0]
    os.kill(frozen, signal.SIGSTOP)
    try:
        time.sleep(15)
    finally:
        os.kill(frozen, signal.SIGCONT)
    assert figures_of(storm)["lost sessions"] == 10
