"""Writes the samples that tests/it/zookeeper_dirs.rs opens: `tests/system/run apache/samples.py`."""

import os
import shutil

import pytest

from system.apache.clients import Kazoo
from system.apache.test_exchange import ACLS
from system.apache.test_old import BOB, SETTINGS, Z34, Z35, Z36, Z37
from system.kit.ensemble import kill
from system.kit.programs import QUORATE, TESTS, Product

PADDING_BYTES = 64


@pytest.mark.parametrize("apache", [Z34, Z35, Z36, Z37, Product.ZOOKEEPER])
def test_write_sample(site, ensemble, apache):
    servers = ensemble(apache, size=1, settings=SETTINGS | {"snapCount": 20})
    server, client = servers[1], site.enter_context(Kazoo(servers.connect_string, **BOB))

    # The snapshot gets the first subtree, and only the log has the second one.
    paths = write_subtree(client, "/snapshot", has_create2=apache is not Z34)
    for _ in range(20):
        client.set("/snapshot", b"v")
    snapshot = server.files("snapshot")[-1]
    paths += write_subtree(client, "/log", has_create2=apache is not Z34)

    commands = "addauth digest bob:secret\nls -R /snapshot\nls -R /log\n"
    commands += "".join(f"get -s {path}\ngetAcl {path}\n" for path in paths)
    shell = [QUORATE, "shell", "--server", server.endpoint]
    replies = site.run(shell, commands, env=os.environ | {"TZ": "UTC"}, stderr=None)
    kill(servers)

    sample = TESTS / f"data/zookeeper-{apache.version}"
    shutil.rmtree(sample, ignore_errors=True)
    (sample / "version-2").mkdir(parents=True)
    (sample / "commands.txt").write_text(commands)
    (sample / "replies.txt").write_text(replies.removeprefix(f"Connecting to {server.endpoint}\n"))
    shutil.copy(snapshot, sample / "version-2")
    for log in server.files("log"):
        (sample / "version-2" / log.name).write_bytes(log.read_bytes().rstrip(b"\0") + bytes(PADDING_BYTES))


def write_subtree(client: Kazoo, top: str, has_create2: bool) -> list[str]:
    """Writes txns of the usual types. Returns the paths of the nodes that remain."""
    client.create(top, None, include_data=has_create2)
    client.create(f"{top}/deleted")
    owned = client.create(f"{top}/owned-", "世界".encode(), ephemeral=True, sequence=True)
    client.set_acls(owned, ACLS[1])
    with client.transaction() as multi:
        multi.create(f"{top}/multi")
        multi.set_data(f"{top}/multi", b"set")
        multi.delete(f"{top}/deleted")
    with client.transaction() as multi:
        multi.create(f"{top}/never")
        multi.check(top, 77)
    with Kazoo("{}:{}".format(*client.hosts[0])) as other:
        other.create(f"{top}/closed", ephemeral=True)
    return [top, owned, f"{top}/multi"]
