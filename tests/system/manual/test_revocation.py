"""A password is revoked while its application keeps running."""

import json
import re
import shlex
import sys
import time
from subprocess import PIPE

import pytest

from system.clients import examples
from system.kit.clock import until, within
from system.kit.programs import last_release
from system.manual.contenders import LIBRARIES, Judge, Route
from system.manual.production import CONFIG, CURL, Production, systemctl

SESSION_SECONDS = 10
# How long the txns of a refused client are counted.
RATE_SECONDS = 15

# kazoo with its password as a `digest` credential.
KAZOO_WITH_DIGEST = """
import pathlib, sys
from kazoo.client import KazooClient
read = lambda name: pathlib.Path("bundle", name).read_text()
login = [("digest", read("username") + ":" + read("password"))]
client = KazooClient(read("secureConnectString"), auth_data=login, use_ssl=True, ca="bundle/ca.crt")
client.start()
client.create("/alive", ephemeral=True)
sys.stdin.read()
"""


def _revoke(prod, command="new-password"):
    prod.desk.run(f"quorate setup {command} prod/admin shop")
    prod.install_folders()
    for member in prod.members:
        until(f"{member} has revoked it", lambda it=member: re.search(r"revoked=\S*shop", it.output()))


def _start_with_digest(prod, library):
    """Starts an idle client with the ephemeral node /shop/alive."""
    host = prod.network.add_host(library)
    host.run(f"cp -r {prod.desk.directory}/prod/admin/apps/shop bundle")
    if library == "go":
        process = host.spawn(f"exec {examples.go().driver[0]}", library, stdin=PIPE, stdout=PIPE)
        for line in "watch /welcome", "ephemeral /alive":
            print(line, file=process.stdin, flush=True)
            assert process.stdout.readline() == "ok\n"
    else:
        command = shlex.join([sys.executable, "-c", KAZOO_WITH_DIGEST])
        process = host.spawn(f"exec {command}", library, stdin=PIPE)
    until("the client has its node", lambda: _is_alive(prod))
    return process


def _is_alive(prod):
    return "alive" in prod.desk.run_until("quorate ls /shop")


def _txns_per_second(prod):
    def last_zxid():
        return int(
            json.loads(prod.desk.run(f"{CURL} https://{prod.members[0]}:8080/v1/member"))["lastZxid"], 16
        )

    # The first txn of an epoch makes the zxid jump.
    prod.desk.run("quorate set /shop/welcome again")
    began, first = time.monotonic(), last_zxid()
    time.sleep(RATE_SECONDS)
    return (last_zxid() - first) / (time.monotonic() - began)


@pytest.mark.parametrize("command", [pytest.param("new-password", marks=pytest.mark.ci), "remove-app"])
def test_holder_with_a_revoked_password_gets_lost(network, command):
    prod = Production(network, has_application=False)
    judge = Judge(prod, SESSION_SECONDS)
    holders = [judge.start(library) for library in LIBRARIES]
    for holder in holders:
        holder.take("job")

    _revoke(prod, command)
    if command == "remove-app":
        prod.desk.run("quorate setup add-app prod/admin shop")
        prod.install_folders()
        reloaded = re.compile(r"revoked=\S*shop.*tenant users replaced", re.DOTALL)
        until("all have the new login", lambda: all(reloaded.search(it.output()) for it in prod.members))
    for library in LIBRARIES:
        judge.start(library).take("job")

    judge.check()
    for holder in holders:
        holder.wait_for("LOST")
        print(holder, holder.states())
    judge.check()


def test_curator_gets_lost_if_its_password_is_replaced_during_a_restart(network):
    prod = Production(network, has_application=False)
    judge = Judge(prod, SESSION_SECONDS)
    holder = judge.start("curator")
    holder.take("job")

    prod.desk.run("quorate setup new-password prod/admin shop")
    systemctl("stop", *prod.members)
    prod.install_folders()
    systemctl("start", *prod.members)
    prod.wait_for_members()

    judge.start("curator").take("job")
    judge.check()
    holder.wait_for("LOST")


def test_curator_gets_lost_where_failed_clients_are_allowed(network):
    prod = Production(network, has_application=False)
    for member in prod.members:
        member.edit_config("enforce.auth.enabled=false", "allowSaslFailedClients=true", file=CONFIG)
    systemctl("restart", *prod.members)
    prod.wait_for_members()
    judge = Judge(prod, SESSION_SECONDS)
    holder = judge.start("curator")
    holder.take("job")

    _revoke(prod)
    judge.start("curator").take("job")
    judge.check()
    holder.wait_for("LOST")


@pytest.mark.parametrize("restarted", [1, 3])
@pytest.mark.parametrize("library", ["go", "kazoo"])
def test_old_digest_password_keeps_no_session_after_restarts(network, library, restarted):
    prod = Production(network, has_application=False)
    client = _start_with_digest(prod, library)

    # These members never see the old password being replaced.
    prod.desk.run("quorate setup new-password prod/admin shop")
    systemctl("stop", *prod.members[:restarted])
    prod.install_folders()
    systemctl("start", *prod.members[:restarted])
    prod.wait_for_members()

    began = time.monotonic()
    rate = _txns_per_second(prod)
    has_expired = within(90, lambda: not _is_alive(prod))
    print(f"{rate:.2f} txns a second; expired: {has_expired} after {time.monotonic() - began:.0f} s")
    assert has_expired
    assert rate <= 1.3
    assert client.poll() is None


@pytest.mark.parametrize("sidecar", ["last_release", "this_version"])
def test_sidecar_with_a_lagging_bundle_keeps_its_sessions(network, sidecar):
    program = last_release() if sidecar == "last_release" else "quorate"
    prod = Production(network, has_application=False)
    judge = Judge(prod, session_seconds=40)
    holders = [judge.start(library, Route.SIDECAR, sidecar_program=program) for library in LIBRARIES]
    for holder in holders:
        holder.take("job")

    _revoke(prod)
    for holder in holders:
        log = network.site.logs / f"{holder}-sidecar.log"
        until("all members have refused the resume", lambda it=log: _has_been_refused(it.read_text()))
        holder.copy_bundle()

    for holder in holders:
        until(f"{holder} is back", holder.is_connected)
        assert "LOST" not in holder.states()
        assert holder.holds("job")
    judge.check()


def _has_been_refused(log):
    return any(line.count("cannot log in") == 3 for line in log.splitlines())
