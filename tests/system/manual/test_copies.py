"""The steps for copies of all disks, on the secured ensemble of `operate/install.md`."""

import ssl
import time
from types import SimpleNamespace

from system.kit.client import OK, Client
from system.kit.clock import until
from system.manual.procedures import give_votes
from system.manual.production import CONFIG, DATA, Guide, Production, restore_copies, systemctl

BUNDLE = "prod/admin/apps/shop"
START_OF_2026 = 1_767_225_600


def test_restored_copies_continue_above_all_earlier_zxids(network):
    prod = Production(network, has_application=False)
    guide = Guide("../reference/backup-rules", prod.desk)
    holder = connect(prod)
    assert holder.create("/shop/lock", is_ephemeral=True) == OK
    on_each_with(prod, "lock", f"cp -a {DATA} atomic")

    # The state files of a running member may be copied later than its log.
    assert holder.create("/shop/unlogged") == OK
    on_each_with(prod, "unlogged", f"cp -a atomic torn && cp -a {DATA}/version-2/quorate-* torn/version-2")

    # The second round has to overtake the epoch of the first, which the copies know nothing about.
    for _ in range(2):
        old = write_in_later_epoch(prod)
        put_in_place(prod, "atomic")
        restore_copies(prod)
        check(prod, holder, old)

    old = write_in_later_epoch(prod)
    put_in_place(prod, "torn")
    first = prod.members[0]
    guide.run("--force --config " + CONFIG, "quorate recover", on=first, status=22)
    steps = guide.run("recover " + CONFIG, on=first, typed="1\n")
    restore_copies(prod)
    prod.desk.run_until("quorate status | grep -c 'observer.*serves'", "2")
    give_votes(prod.desk, steps)
    check(prod, holder, old)


def connect(prod, resume=None):
    """Returns a client with the application's bundle."""
    tls = ssl.create_default_context(cafile=prod.desk.path(f"{BUNDLE}/ca.crt"))
    # Only the hosts resolve the members' names.
    tls.check_hostname = False
    login = "shop", prod.desk.path(f"{BUNDLE}/password").read_text().strip()
    server = SimpleNamespace(endpoint=f"{prod.leader().address}:2281", tls=tls, login=login)
    return Client(server, resume=resume)


def write_in_later_epoch(prod):
    """Returns a client that has seen a write which the copies lack."""
    systemctl("restart", prod.leader())
    client = connect(prod)
    assert client.create("/shop/lost") == OK

    # Each election adds 1 to the epoch, and here they can follow each other faster than seconds.
    until("the clock is past the epoch", lambda: time.time() - START_OF_2026 >= (client.zxid >> 32) + 1)
    return client


def on_each_with(prod, node, command):
    """Runs a command on each member, once that has the node."""
    for host in prod.members:
        prod.desk.run_until(f"quorate ls /shop --server {host}:2281", node)
        host.run(command)


def put_in_place(prod, copy):
    systemctl("stop", *prod.members)
    for host in prod.members:
        host.run(f"rm -r {DATA} && cp -a {copy} {DATA}")


def check(prod, holder, old):
    """Checks the voters, the data and the zxids, and that both sessions have expired."""
    with connect(prod) as new:
        assert new.create("/shop/new") == OK
        assert new.zxid >> 32 > old.zxid >> 32, f"the zxids went from {old.zxid:#x} to {new.zxid:#x}"
        assert sorted(new.children("/shop")) == ["new", "welcome"]
        assert new.get("/shop/welcome") == b"world"

    for client in holder, old:
        client.disconnect()
        resumed = connect(prod, resume=client)
        resumed.disconnect()
        assert resumed.timeout_ms == 0
    prod.desk.run_until("quorate status --json", '"healthy":true')
