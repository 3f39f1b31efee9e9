"""`import` advances sequence counters on three members of each product."""

import json
import time

import pytest

from system.conformance.common import start_on_loopback
from system.kit.programs import QUORATE, Product

COUNTER = 100_000


@pytest.mark.parametrize("product", [Product.QUORATE, Product.ZOOKEEPER], ids=str)
def test_imported_counters_continue(site, product):
    shell = [QUORATE, "shell", "--server", start_on_loopback(site, product, {}).connect_string]

    def import_queue(counter, *flags):
        queue = {"path": "/q", "counter": counter, "acl": ["world:anyone:cr"]}
        lines = [{"quorateExport": 1, "path": "/q"}, queue, {"path": "/q/n-0000000001"}, {"end": 2}]
        return site.run([*shell, "import", *flags, "-"], "\n".join(map(json.dumps, lines)))

    start = time.monotonic()
    import_queue(COUNTER)
    print(f"{COUNTER} steps on {product}: {time.monotonic() - start:.1f} s")

    # The final ACL allows no delete, so these multis fail at their second operation.
    assert "does not let the sequence counter advance" in import_queue(COUNTER + 5, "--force")
    assert f"[n-0000000001, n-{COUNTER:010}]" in site.run([*shell, "-e", "create -s /q/n- x", "-e", "ls /q"])
