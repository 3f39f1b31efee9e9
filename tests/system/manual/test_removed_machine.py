"""A removed machine that starts again, on an ensemble whose members have IP addresses instead of names."""

import pytest

from system.kit.clock import until
from system.kit.programs import install_shell
from system.manual.procedures import printed
from system.manual.production import Guide, Production, systemctl
from system.manual.reader import SUDO, SYSTEMCTL

REMEDY = "shut that out with a firewall or new authorities, and then change all passwords"
LOGINS = "admin", "admin/apps/shop"


class Numbered(Production):
    """Four members with IP addresses, and the tenant `shop`."""

    def __init__(self, network):
        network.add_program("systemctl", SYSTEMCTL)
        network.add_program("sudo", SUDO)
        self.network, self.desk, self.members = network, network.desk, [*network.old, network.add_host("zk4")]
        self._by_hand = Guide("by-hand", self.desk)

        self.desk.run(f"quorate setup new prod {' '.join(map(self.name, self.members))} --app shop")
        self._install()

    def name(self, host):
        return host.address

    def install_folders(self, hosts=None):
        for host in hosts or self.members:
            folder = host.address
            host.run(f"cp -r {self.desk.directory}/prod/{folder} . && sudo quorate setup install {folder}")
            host.run(f"rm -r {folder}")


def as_user(folder, command, host):
    """Returns a command that logs in at `host` as the context in a folder does."""
    return f"QUORATE_CONTEXTS_FILE={folder}/contexts.json quorate {command} --server {host.address}:2281"


def remove(prod):
    """Removes the fourth member, whose machine has died. Returns it, and the output of `remove-member`."""
    desk, guide, removed = prod.desk, Guide("by-hand", prod.desk), prod.members.pop()
    desk.run("cp -a prod known")
    removed.kill()
    desk.run_until("quorate status", "3 of 4 voters up", "leads")
    guide.run("remove 4", "a firewall or new authorities, and then change all passwords")
    steps = guide.run("remove-member prod/admin zk4", "take both steps", own={"zk4": removed.address})
    guide.run("install prod/admin")
    prod.install_folders()
    return removed, steps


def change_passwords(prod, steps):
    commands = printed(steps, "quorate setup new-password")
    assert [command.split()[-1] for command in commands] == ["super", "shop"]
    for command in commands:
        prod.desk.run(command)
    prod.install_folders()

    # The authority is public, so only the password may be what fails.
    for login in LOGINS:
        prod.desk.run(f"cat prod/admin/ca.crt >>known/{login}/ca.crt")
    for host in prod.members:
        for login in LOGINS:
            prod.desk.run_until("! " + as_user(f"known/{login}", "ls /shop", host), "wrong user or password")
            prod.desk.run_until(as_user(f"prod/{login}", "ls /shop", host))
    prod.desk.run("quorate tenant list --auth-file known/admin/auth", "refuses this token", status=1)


def close_firewall(prod, guide, removed, steps):
    install_shell("need iptables")
    command = guide.command("--jump DROP").replace("10.0.0.4", removed.address)
    assert printed(steps, "sudo iptables") == [command]
    for host in prod.members:
        host.run(command)


def replace_authorities(prod, guide, removed, _steps):
    guide.run("prod prod.old")
    guide.run("prod.old/zk1", own={"zk1": prod.members[0].address})
    guide.run("install prod/admin")
    prod.network.allow_ssh(prod.members)
    guide.run("deploy")
    prod.desk.run("openssl x509 -in prod/admin/ca.crt -out first.crt")
    for host in prod.members:
        prod.desk.run_until(f"curl --silent --cacert first.crt https://{host.address}:8080/livez")

    if removed.address in prod.desk.run("quorate status"):
        for host in prod.members:
            prod.desk.run("quorate status --wait")
            systemctl("restart", host)
    prod.desk.run("quorate status --wait && cp first.crt prod/admin/ca.crt")


@pytest.mark.parametrize("shut_out", [close_firewall, replace_authorities])
@pytest.mark.parametrize("returns", ["before", "afterwards"])
def test_removed_machine_stays_out(network, shut_out, returns):
    prod, desk = Numbered(network), network.desk
    guide = Guide("members", desk)
    removed, steps = remove(prod)

    if returns == "before":
        systemctl("start", removed)
        status = desk.run_until("quorate status", f"server 4 at {removed.address} holds all data")
        assert status.splitlines()[-1].endswith(REMEDY), status
        assert "NonMemberFollows" not in status, "the cause has two lines"

        # New passwords alone leave it full access.
        desk.run("quorate setup new-password prod/admin super")
        prod.install_folders()
        desk.run_until("! " + as_user("known/admin", "ls /", prod.members[0]), "wrong user or password")
        desk.run_until(as_user("known/admin", "create /shop/planted", removed))

    shut_out(prod, guide, removed, steps)
    change_passwords(prod, steps)
    desk.run("quorate create /shop/secret sesame-4711")

    def failures():
        return removed.output().count("member unreachable")

    earlier = failures()
    if returns == "afterwards":
        systemctl("start", removed)
    else:
        desk.run_until("quorate status --strict")
        systemctl("restart", removed)
    until("the removed server has tried each member", lambda: failures() >= earlier + 3)

    removed.run("grep -r sesame-4711 /var/lib/quorate", status=1)
    prod.leader().run("grep -r sesame-4711 /var/lib/quorate")
    for login in LOGINS:
        assert desk.attempt(as_user(f"known/{login}", "get /shop/secret", removed))[0] != 0
    assert removed.address not in desk.run("quorate status --strict", "3 of 3 voters up", "1, isolated")
