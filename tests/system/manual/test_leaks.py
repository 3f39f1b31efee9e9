"""The steps that `quorate setup` prints after a leak, on an ensemble with standbys."""

import contextlib
from subprocess import PIPE

import pytest

from system.kit.clock import until
from system.manual import pages
from system.manual.procedures import change_standbys
from system.manual.production import Guide, Production, systemctl

REFUSED = "wrong user or password"
SHOP = "admin/apps/shop"


class WithStandbys(Production):
    """Three members and three standbys. The folder `leaked/admin` has their first secrets."""

    def __init__(self, network):
        super().__init__(network, has_application=False)
        self.standbys = self.start_standbys()
        self.servers = [*self.members, *self.standbys]
        self.guide = Guide("applications", self.desk)
        self.desk.run("mkdir leaked && cp -a prod/admin leaked")
        self.wait_for_writes(f"leaked/{SHOP}")

    def login(self, folder, host, command="create -s /shop/probe"):
        """Returns a command that logs in at `host` with an administrator's folder, or a bundle of `shop`."""
        user, file = ("super", "super-password") if folder.endswith("admin") else ("shop", "password")
        flags = f"--tls-ca {folder}/ca.crt --sasl-user {user} --sasl-password-file {folder}/{file}"
        return f"quorate {command} --context none --server {self.name(host)}:2281 {flags}"

    def wait_for_writes(self, folder):
        for host in self.servers:
            self.desk.run_until(self.login(folder, host))

    def wait_for_refusals(self, folder):
        for host in self.servers:
            self.desk.run_until("! " + self.login(folder, host), REFUSED)

    def checks(self):
        """Returns the manual's check of the members' logins, and that of the standbys'."""
        check = Guide("by-hand", self.desk).command("tenant list")
        (context,) = pages.quotes("migrate/new-servers", "QUORATE_CONTEXTS_FILE=standby")
        return check, f"{context} {check}"

    def revoke(self, steps, warning):
        """Takes the printed steps by hand. Each check must show `warning` as long as a machine is missed."""
        change_standbys(self.desk, steps)
        for check, (*others, missed) in zip(self.checks(), [self.members, self.standbys], strict=True):
            self.install_folders(others)
            until(f"{check} warns", lambda check=check: warning in self.desk.attempt(check)[1])
            self.install_folders([missed])
            until(f"{check} is content", lambda check=check: warning not in self.desk.attempt(check)[1])
            assert "warning" not in self.desk.run(check, "shop")


@pytest.fixture
def prod(network) -> WithStandbys:
    return WithStandbys(network)


def test_leaked_password_of_an_application_works_nowhere(prod):
    prod.guide.run("rotate-password prod/admin billing", own={"billing": "shop"})
    prod.desk.run("cp -a prod/admin/next leaked && cp prod/admin/next-passwords standby/admin")
    prod.desk.run("quorate setup renew standby/admin")
    prod.install_folders(prod.servers)
    prod.wait_for_writes("leaked/next/shop")

    steps = prod.guide.run("new-password prod/admin billing", own={"billing": "shop"})
    prod.revoke(steps, "differ in the login of shop")
    for folder in f"leaked/{SHOP}", "leaked/next/shop":
        prod.wait_for_refusals(folder)
    for folder in f"prod/{SHOP}", f"standby/{SHOP}":
        prod.wait_for_writes(folder)


def test_removed_application_logs_in_nowhere(prod):
    steps = prod.guide.run("remove-app prod/admin solr", own={"solr": "shop"})
    prod.revoke(steps, "differ in the login of shop")
    prod.wait_for_refusals(f"leaked/{SHOP}")


def test_leaked_password_of_super_works_nowhere_and_keeps_no_connection(prod):
    desk, shells = prod.desk, []

    def create(name):
        for index, shell in enumerate(shells):
            # A shell may have ended with its connection.
            with contextlib.suppress(BrokenPipeError):
                print(f"create /{name}{index}", file=shell.stdin, flush=True)

    for host in prod.members[0], prod.standbys[0]:
        command = "exec " + prod.login("leaked/admin", host, "shell")
        shells.append(desk.spawn(command, f"shell-{host}", stdin=PIPE))
    create("before")
    desk.run_until("quorate ls /", "before0", "before1")

    steps = prod.guide.run("prod/admin super")
    prod.revoke(steps, "refuses this token")
    prod.wait_for_refusals("leaked/admin")
    for folder in "prod/admin", "standby/admin":
        prod.wait_for_writes(folder)
    for check in prod.checks():
        desk.run(f"{check} --auth-file leaked/admin/auth", "refuses this token", status=1)

    create("afterwards")
    for shell in shells:
        with contextlib.suppress(BrokenPipeError):
            shell.stdin.close()
        until("the shell has ended", lambda shell=shell: shell.poll() is not None)
    assert "afterwards" not in desk.run("quorate ls /")


def test_standbys_follow_with_new_authorities(prod):
    desk, guide = prod.desk, Guide("members", prod.desk)
    guide.run("prod prod.old")
    change_standbys(desk, guide.run("prod.old/zk1"))
    guide.run("install prod/admin")
    desk.run("rm -r prod.old")
    prod.install_folders(prod.servers)
    for folder in "prod/admin", "standby/admin":
        desk.run(f"openssl x509 -in {folder}/ca.crt -out first.crt && cp first.crt {folder}/ca.crt")
    prod.wait_for_writes("standby/admin")

    # The connections between the servers are older than the authorities.
    for host in prod.members:
        desk.run("quorate status --wait")
        systemctl("restart", host)
    prod.wait_for_writes(f"standby/{SHOP}")
    old_authority = desk.path("leaked/admin/members-ca.crt").read_text()
    assert all(old_authority not in it.path("/etc/quorate/members-ca.crt").read_text() for it in prod.servers)
