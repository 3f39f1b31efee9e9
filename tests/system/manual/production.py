"""The secured ensemble of `operate/install.md`, its application, and the checks that follow each guide."""

import json
import os
import re
import select
import shlex
from pathlib import Path
from subprocess import PIPE

from system.kit.clock import LIMIT_SECONDS, within
from system.kit.programs import JAVA, QUORATE
from system.manual import pages
from system.manual.reader import SUDO, SYSTEMCTL, assert_shown, is_shown

CONFIG = "/etc/quorate/zoo.cfg"
DATA = "/var/lib/quorate"
CURL = "curl --silent --show-error --cacert prod/admin/ca.crt"
# Prometheus 3 discards metrics without it.
METRICS_FORMAT = "text/plain; version=0.0.4; charset=utf-8"
# The longest session timeout of `DeployedProduction`. A restore and the finish of a rotation wait for it.
SESSION_SECONDS = 10


class Guide:
    """A page of `docs/operate`, whose commands are typed on the desk unless a host is named."""

    def __init__(self, name, desk):
        self.page, self.desk = os.path.normpath(f"operate/{name}"), desk

    def command(self, end):
        return pages.command(self.page, end)

    def run(self, end, *parts, on=None, own=None, **options):
        """Runs the command that ends like this. `own` maps the page's examples to the reader's values."""
        command = self.command(end)
        for example, value in (own or {}).items():
            assert example in command, command
            command = command.replace(example, value)
        return (on or self.desk).run(command, *parts, **options)

    def outputs(self, end):
        """Returns what the page shows at each place where it has the command."""
        command = self.command(end)
        return [shown for line, shown in pages.steps(self.page) if line == command]

    def run_as_shown(self, end, part="", **options):
        """Runs a command, which must print the first of the page's outputs for it that has `part`."""
        shown = next(shown for shown in self.outputs(end) if part in shown)
        output = self.run(end, **options)
        assert_shown(shown, output)
        return output

    def repeat_until_shown(self, end, shown):
        """Repeats a command that changes nothing until it prints this."""
        if not within(LIMIT_SECONDS, lambda: is_shown(shown, self.run(end))):
            assert_shown(shown, self.run(end))


class Production:
    """The ensemble of the page, with Curator connected as `shop`. Its folders are installed by hand."""

    def __init__(self, network, has_application=True):
        network.add_program("systemctl", SYSTEMCTL)
        network.add_program("sudo", SUDO)
        self.network, self.desk, self.members = network, network.desk, list(network.old)
        self._guide, self._by_hand = Guide("install", self.desk), Guide("by-hand", self.desk)
        self.desk.env["QUORATE_DEPLOY_SETTLE"] = "1s"

        self._guide.run_as_shown("--app shop")
        self._install()
        self._guide.run_as_shown("create /welcome world")

        if has_application:
            self.start_application()

    def start_application(self):
        self._application = self._start_application("prod/admin/apps/shop")
        self.session = self._query_application()[0]

    def stop_application(self):
        self._application.kill()
        self._application.wait()

    def name(self, host):
        """Returns what the ensemble calls a host."""
        return host.address if host in self.network.new else host.name

    def set_up(self, host):
        self.install_program(host)
        self.install_folders([host])
        systemctl("enable --now", host)

    def install_program(self, host):
        host.path("quorate").symlink_to(QUORATE)
        self._by_hand.run("quorate /usr/bin/", on=host)

    def install_folders(self, hosts=None):
        for host in hosts or self.members:
            host.run(f"cp -r {self.desk.directory}/*/{self.name(host)} {host}")
            host.run(f"sudo quorate setup install {host} && rm -r {host}")

    def start_standbys(self):
        """Starts three standbys, whose folders are in `standby`, and returns their hosts."""
        guide, standbys = Guide("../migrate/new-servers", self.desk), self.network.new
        guide.run("standby/")
        file = self.desk.path("standby/admin/ensemble.json")
        ensemble = json.loads(file.read_text()) | {"name": "standby", "lastMemberId": 102}
        for index, member in enumerate(ensemble["members"]):
            member.update(id=100 + index, host=standbys[index].address)
        file.write_text(json.dumps(ensemble))

        guide.run("renew standby/admin")
        guide.run("zk3:2281")
        self._start_standbys(standbys)
        return standbys

    def wait_for_members(self):
        count = len(self.members)
        return self.desk.run_until("quorate status", f"{count} of {count} voters up", "leads")

    def wait_for_connection_limit(self, limit, hosts):
        for host in hosts:
            settings = f"{CURL} https://{host}:8080/commands/configuration"
            self.desk.run_until(settings, f'"max_client_cnxns": {limit}')

    def leader(self):
        return self.members[int(re.search(r"(\d) leads", self.wait_for_members())[1]) - 1]

    def make_leader(self, host):
        if self.leader() is not host:
            self.desk.run(f"quorate member transfer {self.members.index(host) + 1}")

    def check(self):
        """Checks `status` against the members' own reports, the health checks, and the application."""
        table = self.wait_for_members()
        # After a promotion, the old servers still run.
        assert not re.search(r"^(warning|outage) (?!SourceInUse)", table, re.MULTILINE), table
        status = json.loads(self.desk.run("quorate status --json"))
        assert (status["healthy"], status["problems"], status["nextStep"]) == (True, [], None), status
        assert status["isolation"]["isolated"], status

        assert [row["address"] for row in status["members"]] == [
            f"{self.name(host)}:2281" for host in self.members
        ]
        for host, row in zip(self.members, status["members"], strict=True):
            own = json.loads(self.desk.run(f"{CURL} https://{self.name(host)}:8080/v1/member"))
            assert (row["id"], row["epoch"], status["leader"]) == (own["id"], own["epoch"], own["leaderId"])
            self._by_hand.run("--status " + CONFIG, on=host)

        assert self.lost_writes() == 0

    def move(self, members, bundle):
        """Gives the application the servers of another bundle, and stops the previous members."""
        servers = self.desk.path(f"{bundle}/connectString").read_text().strip()
        assert self._query_application(servers) == [self.session, self.session, "0"]
        systemctl("stop", *self.members)
        self.members = members

    def lost_writes(self):
        """Returns how many writes the application has newly lost. It must have its session and its lock."""
        session, holder, lost = self._query_application()
        assert session == holder == self.session
        return int(lost)

    def expect_new_session(self):
        """Checks that the application has lost its session and its lock. Returns its lost writes."""
        session, holder, lost = self._query_application()
        assert session != self.session, "the application has kept its session"
        assert holder == "0x0"
        self.session = session
        return int(lost)

    def lock_again(self):
        assert self._query_application("lock") == [self.session, self.session, "0"]

    def _install(self):
        for host in self.members:
            self.set_up(host)
        self.wait_for_members()
        self._by_hand.run_as_shown("sasl:shop")

    def _start_standbys(self, standbys):
        for host in standbys:
            self.set_up(host)

    def _start_application(self, bundle):
        properties = {
            "log.level": "WARN",
            "java.security.auth.login.config": f"{bundle}/jaas.conf",
            "zookeeper.fips-mode": "false",
            "zookeeper.client.secure": "true",
            "zookeeper.clientCnxnSocket": "org.apache.zookeeper.ClientCnxnSocketNetty",
            "zookeeper.ssl.trustStore.location": f"{bundle}/truststore.p12",
            "zookeeper.ssl.trustStore.passwordPath": f"{bundle}/truststore.password",
        }
        java = [*JAVA, "-cp", os.environ["CLASSPATH"], *(f"-D{key}={it}" for key, it in properties.items())]
        command = shlex.join([*java, str(Path(__file__).with_name("Shop.java"))])
        return self.desk.spawn(
            f"exec {command} $(cat {bundle}/connectString)", "shop", stdin=PIPE, stdout=PIPE
        )

    def _query_application(self, line=""):
        print(line, file=self._application.stdin, flush=True)
        is_ready = select.select([self._application.stdout], [], [], LIMIT_SECONDS)[0]
        reply = is_ready and self._application.stdout.readline()
        assert reply, "the application does not work; see shop.log"
        return reply.split()


class DeployedProduction(Production):
    """The same ensemble, installed by `quorate deploy` on machines that have only `sshd` and `sudo`."""

    def _install(self):
        self.network.allow_ssh([*self.members, *self.network.new])
        self.desk.run(f"quorate setup set prod/admin maxSessionTimeout={SESSION_SECONDS * 1000}")
        self._guide.run_as_shown("quorate deploy")
        self.desk.run("quorate status", "3 of 3 voters up")

    def _start_standbys(self, _standbys):
        Guide("../migrate/new-servers", self.desk).run("standby/admin --start")


def restore_copies(prod):
    """Takes the steps of the manual for stopped members whose disks are older copies."""
    guide, (first, *others) = Guide("../reference/backup-rules", prod.desk), prod.members
    guide.run("--force --config " + CONFIG, "copy.gz holds", on=first)
    guide.run(">epoch", on=first)
    for host in others:
        host.run(f"cp {first.directory}/copy.gz {first.directory}/epoch .")
    for host in prod.members:
        guide.run('"$(cat epoch)"', "lineage: ", on=host)
    systemctl("start", *prod.members)


def systemctl(action, *hosts):
    for host in hosts:
        host.run(f"sudo systemctl {action} quorate")
