"""What commands and logs say after ordinary mistakes and failures, on the ensemble of `quorate setup`."""

import re
import shlex
import sys

from system.kit.clock import until
from system.manual.procedures import printed
from system.manual.production import Production, systemctl

DIGEST_CLIENT = """
import sys
from kazoo.client import KazooClient
client = KazooClient(sys.argv[1], use_ssl=True, ca="prod/admin/ca.crt", auth_data=[("digest", sys.argv[2])])
client.start()
client.exists("/")
"""


def test_mistyped_member_is_corrected_by_the_advice(network):
    desk = Production(network, has_application=False).desk
    desk.run("quorate member add 4 zk44", "if you write its zoo.cfg yourself")

    for corrected in "4 zk4", "5 zk44":
        advice = desk.run(f"quorate member add {corrected}", "`quorate member remove 4`", status=1)
    assert "remove" not in desk.run("quorate member add 3 zk4", "choose another id", status=1)

    desk.run(re.search("`(.*)`", advice)[1] + " --yes")
    desk.run("quorate member add 4 zk4", "added server.4=zk4:")


def test_commands_on_a_member_find_its_ensemble_or_name_the_login(network):
    prod = Production(network, has_application=False)
    host = prod.members[0]
    assert host.run("sudo -u quorate quorate member list") == prod.desk.run("quorate member list")

    for command, result in {
        "tenant list": "shop",
        "sessions": "SESSION",
        "history /shop/welcome": "create",
        "snapshot save backup": "backup",
        "ls /shop": "welcome",
        "member transfer": "leads",
    }.items():
        (options,) = printed(host.run(f"quorate {command}", "needs a login", status=1), "--")
        assert "needs a login" not in host.run(f"sudo quorate {command} {options}", result)

    # The default address keeps its meaning if it is named, or if a server listens there.
    for command in "quorate member list --server localhost", "QUORATE_SERVER=localhost quorate member list":
        host.run(command, "localhost:2181: connection refused", status=1)
    host.write("other.cfg", "dataDir=other", "clientPort=2181", "admin.enableServer=false")
    host.spawn_server("quorate server other.cfg", "other")
    host.run_until("quorate member list", "localhost:2181 has no membership", status=1)
    assert "needs a login" not in host.run("quorate ls /", "[zookeeper]")

    systemctl("stop", *prod.members[1:])
    host.run_until("quorate status", "no quorum", status=1)
    prod.members[1].run("quorate member list", "no quorum found", status=1)


def test_failed_login_is_logged_with_its_user(network):
    prod = Production(network, has_application=False)
    prod.desk.write("wrong", "not-the-password")

    def logged_failure(host, client):
        start = len(host.output())
        prod.desk.attempt(client.replace("SERVER", f"{host}:2281"))
        found = until("a login fails", lambda: re.search("failed to authenticate.*", host.output()[start:]))
        assert "not-the-password" not in host.output()
        return found[0]

    # A member logs only one failure in a while, so each case needs another process.
    first, second, third = prod.members
    sasl = "quorate ls / --context none --server SERVER --tls-ca prod/admin/ca.crt"
    sasl += " --sasl-password-file wrong --sasl-user"
    digest = f"{sys.executable} -c {shlex.quote(DIGEST_CLIENT)} SERVER"
    assert 'user="shop"' in logged_failure(first, f"{sasl} shop")
    assert "u{1b}" + "x" * 63 + '"' in logged_failure(second, f"{sasl} \x1b" + "x" * 500)
    assert 'user="billing"' in logged_failure(third, f"{digest} billing:not-the-password")
    systemctl("restart", first)
    prod.desk.run("quorate status --wait")
    assert "user=" not in logged_failure(first, f"{digest} not-the-password")


def test_failures_raise_no_false_alarm_and_a_lost_quorum_is_logged(network):
    prod = Production(network, has_application=False)
    desk, (first, second, third) = prod.desk, prod.members
    systemctl("restart", third)
    desk.run("quorate status --wait")

    # A dead machine does not even refuse connections.
    third.kill()
    third.run(f"ip route add blackhole {first.address}")
    assert "hole" not in first.run_until("quorate status", "2 of 3 voters up", "no answer")

    systemctl("stop", second)
    assert "hole" not in first.run_until("quorate status", "no quorum", status=1)
    until("the lost quorum is logged", lambda: re.search("ERROR.*NoQuorum", first.output()))
    assert not any("does not speak TLS" in host.output() for host in prod.members)


def test_status_passes_over_a_removed_machine_but_not_over_missing_reports(network):
    prod = Production(network, has_application=False)
    desk = prod.desk
    desk.run("quorate status --wait zk1", "name servers before --wait", status=2)
    for wait in "", "--wait 1s":
        desk.run(f"quorate status {wait} --admin 1")
        desk.run(f"quorate status {wait} --admin 1 --strict", "--strict needs the admin port", status=1)

    desk.run("quorate member remove 3 --yes")
    prod.members[2].kill()
    status = desk.run("quorate status --strict --wait 30s", "2 of 2 voters up", "remove it from --server")
    assert "MemberDown" not in status
