"""A server returns the memory that its tree no longer needs. The figures are in `figures.log`."""

import random
import signal
import time

import pytest

from system.kit.clock import until
from system.soak import loads
from system.soak.client import CREATE, Client, Model, Request
from system.soak.pods import Pod

PARENTS, CHILDREN, NODE_BYTES = 1000, 1000, 100


def rss_at_rest(server: Pod) -> int:
    # A snapshot ends, and then the tree is repacked.
    time.sleep(12)
    return server.memory_mib("VmRSS")


@pytest.mark.parametrize("new_bytes", [NODE_BYTES, 2 * NODE_BYTES], ids=["set", "grown"])
def test_memory_follows_the_tree(site, new_bytes):
    server, model = Pod(site, "server", 1, 3072), Model()
    server.start()
    until("the server serves", server.mode)
    empty = server.memory_mib("VmRSS")

    with Client(server, model) as client:
        client.run(Request(CREATE, f"/{parent}") for parent in range(PARENTS))
        for parent in range(PARENTS):
            client.run(loads.creates(f"/{parent}", CHILDREN, NODE_BYTES))
        leaves = list(model.nodes)[PARENTS:]
        random.Random(1).shuffle(leaves)
        # The remaining tenth keeps every old page in use.
        client.run(loads.rewrites(leaves, len(leaves) * 9 // 10 * new_bytes, new_bytes))
    changed = rss_at_rest(server)

    server.stop(signal.SIGKILL)
    server.start()
    until("the server serves", server.mode)
    restarted, peak = rss_at_rest(server), server.memory_mib("VmHWM")

    with Client(server, model) as client:
        client.run(loads.deletes(leaves))
    deleted = rss_at_rest(server)

    figures = f"RSS in MiB: {empty=}, {changed=}, {restarted=}, {peak=}, {deleted=}"
    (site.logs / "figures.log").write_text(figures + "\n")
    assert changed <= 1.25 * restarted, figures
    assert peak <= 1.2 * restarted, figures
    assert deleted <= restarted / 3, figures
