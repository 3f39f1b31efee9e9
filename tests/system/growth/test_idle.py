"""The CPU time of servers without clients, in both products side by side."""

import os
import statistics
import time

import pytest

from system.growth.cost import cpu_ms
from system.kit.ensemble import Ensemble, Server, serve, start
from system.kit.programs import Product
from system.kit.sidecar import start_sidecar

# For a while after its start, the JVM still compiles, and Quorate's checks do not rest.
SETTLE_SECONDS = 90
# A multiple of the interval of Quorate's checks during a rest.
SAMPLE_SECONDS = 40


def print_rows(scale: float, rows: dict[str, tuple[list[Server], list[Server]]]) -> None:
    """Prints the mean CPU time of ZooKeeper's servers in each row, and that of Quorate's."""
    servers = [server for sides in rows.values() for side in sides for server in side]
    time.sleep(SETTLE_SECONDS * scale)

    began, before = time.monotonic(), {server: cpu_ms(server.process.pid) for server in servers}
    time.sleep(SAMPLE_SECONDS * scale)
    used = {server: cpu_ms(server.process.pid) - before[server] for server in servers}
    seconds = time.monotonic() - began
    assert all(server.is_serving() for server in servers)

    for name, sides in rows.items():
        theirs, ours = (statistics.mean(used[server] for server in side) / seconds for side in sides)
        print(f"\n| {name} | {theirs:.2f} ms | {ours:.2f} ms | {theirs / ours:.1f}\u00d7 |")


@pytest.mark.skipif("FIGURES_FACTORY" not in os.environ, reason="a measurement, which tests/figures starts")
def test_figures(site, monkeypatch, pytestconfig):
    factory = f"org.apache.zookeeper.server.{os.environ['FIGURES_FACTORY']}ServerCnxnFactory"
    # The kit's JVMs are tuned for a cheap start, and users run the defaults.
    options = ["-Dzookeeper.admin.enableServer=false", f"-Dzookeeper.serverCnxnFactory={factory}"]
    monkeypatch.setattr("system.kit.programs.JAVA", ["java", *options])

    def new(product: Product, first_port: int, **options) -> Ensemble:
        name = f"{product}-{first_port}-"
        return Ensemble(site, product, name=name, first_port=first_port, env={"LD_PRELOAD": ""}, **options)

    alone = new(Product.ZOOKEEPER, 3000, size=1).members, new(Product.QUORATE, 3100, size=1).members
    members = new(Product.ZOOKEEPER, 3200).members, new(Product.QUORATE, 3300).members
    # These two get ensembles of their own, since they add to the work of a member.
    *_, observer = new(Product.ZOOKEEPER, 3400, observers=[4])
    copied = new(Product.QUORATE, 3500)
    servers = list(site.servers)
    start(servers)
    serve(servers)

    rows = {
        "standalone server": alone,
        "member of three": members,
        "observer, or sidecar with a copy": ([observer], [start_sidecar(copied)]),
    }
    print_rows(pytestconfig.option.scale, rows)
