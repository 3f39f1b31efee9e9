"""The servers and the parameters that several of these tests use."""

import subprocess
from types import SimpleNamespace

import pytest

from system.kit.clock import LIMIT_SECONDS
from system.kit.ensemble import OPEN, Ensemble
from system.kit.programs import QUORATE, Product

Q, Z, Z39, Z38 = Product.QUORATE, Product.ZOOKEEPER, Product.ZOOKEEPER_3_9, Product.ZOOKEEPER_3_8
SHORT_TICKS = OPEN | {"tickTime": 1000, "initLimit": 20}
# The options of an ensemble on 127.0.0.1.
LOCAL = {"first_port": 24100, "has_client_addresses": True}


def mix(*products: Product, ci: bool = False):
    """Returns the parameter for an ensemble with one member of each of these products."""
    return pytest.param(products, id="+".join(products), marks=[pytest.mark.ci] if ci else [])


def releases(ci: Product):
    """Runs a test with each release from 3.8 on as `apache`, and in CI with this one."""
    cases = [pytest.param(one, marks=[pytest.mark.ci] if one is ci else []) for one in (Z, Z39, Z38)]
    return pytest.mark.parametrize("apache", cases)


def on_one_host(site, product, ids, settings: dict, **options) -> Ensemble:
    """Returns stopped servers with the usual ports. Each may bind only its own address, 127.0.0.ID."""
    hosts = [SimpleNamespace(address=f"127.0.0.{myid}", prefix=()) for myid in ids]
    servers = Ensemble(site, product, ids=ids, hosts=hosts, has_client_addresses=True, **options)
    for server in servers:
        server.settings |= SHORT_TICKS | {"admin.serverAddress": server.address} | settings
    return servers


def following(source: Ensemble) -> dict:
    """Returns the settings of a standby."""
    return {
        "quorate.follow": ",".join(f"{member.address}:{member.quorum_port}" for member in source),
        "quorate.follow.clients": source.connect_string,
    }


def stop(servers) -> None:
    """Stops the servers at the same time."""
    for server in servers:
        server.process.terminate()
    for server in servers:
        server.process.wait(LIMIT_SECONDS)


def quorate(*arguments) -> subprocess.CompletedProcess:
    return subprocess.run([QUORATE, *arguments], capture_output=True, text=True, timeout=120, check=False)


def promote(standbys, *flags) -> subprocess.CompletedProcess:
    admin = ",".join(f"{server.address}:{server.admin_port}" for server in standbys)
    return quorate("promote", "--admin", admin, *flags)
