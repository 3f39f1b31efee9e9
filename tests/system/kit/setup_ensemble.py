"""The secure ensemble that `quorate setup` writes, installed as in docs/operate/by-hand.md."""

import re
import shlex
from collections.abc import Callable, Iterable
from pathlib import Path

from system.kit.network import resolve_names
from system.kit.programs import QUORATE
from system.kit.site import Site
from system.manual.hosts import Host, Network
from system.manual.production import CONFIG, systemctl
from system.manual.reader import SUDO, SYSTEMCTL


class SetupEnsemble:
    """The serving members zk1 to zk3, with a tenant for each of `apps`. Their logs are zkN.log.

    `settings` are lines that the manual tells users to add to zoo.cfg. Until the site closes, the calling
    thread and all that it starts resolve the members' names.
    """

    def __init__(self, site: Site, *apps: str, settings: Iterable[str] = ()):
        self.site, self.network = site, Network(site)
        self.network.add_program("systemctl", SYSTEMCTL)
        self.network.add_program("sudo", SUDO)
        self.desk, self.members = self.network.desk, list(self.network.old)
        self.admin_folder = self.desk.directory / "prod/admin"
        addresses = {member.name: member.address for member in self.members}
        site.enter_context(resolve_names(addresses, site.directory / "hosts"))

        self.quorate(" ".join(["setup new prod", *addresses, *(f"--app {app}" for app in apps)]))
        settings = list(settings)
        for member in self.members:
            member.run(f"install {QUORATE} /usr/bin/quorate")
            self.install_folder(member)
            if settings:
                member.edit_config(*settings, file=CONFIG)
        self.start(*self.members)
        self.wait_for_members()

        for app in apps:
            self.quorate(f"tenant add {app} --writer sasl:{app}")

    def bundle(self, app: str) -> Path:
        return self.admin_folder / "apps" / app

    def quorate(self, arguments: str, *parts: str, **options) -> str:
        """Runs `quorate ARGUMENTS` in the administrator's shell, with the checks of `Host.run`."""
        return self.desk.run(f"quorate {arguments}", *parts, **options)

    def read(self, command: str) -> str:
        """Returns the output of a command of `quorate shell`, on a member that has all earlier writes."""
        return self.quorate(f"shell -e 'sync /' -e {shlex.quote(command)}").partition("\n")[2].strip()

    def install_folder(self, member: Host) -> None:
        member.run(f"cp -r {self.desk.directory}/prod/{member} . && sudo quorate setup install {member}")
        member.run(f"rm -r {member}")

    def start(self, *members: Host) -> None:
        systemctl("start", *members)

    def stop(self, *members: Host) -> None:
        systemctl("stop", *members)

    def kill(self, *members: Host) -> None:
        for member in members:
            member.kill()

    def wait_for_members(self, count: int = 3) -> str:
        """Returns the output of `quorate status`, once exactly `count` members are up and one leads."""
        return self.desk.run_until("quorate status", f"{count} of 3 voters up", "leads")

    def leader(self, count: int = 3) -> Host:
        """Returns the leader, once exactly `count` members are up."""
        return self.members[int(re.search(r"(\d) leads", self.wait_for_members(count))[1]) - 1]

    def rolling_restart(self, after_each: Callable[[Host], None] = lambda member: None) -> None:
        """Restarts one member at a time, the leader last. Calls `after_each` when all serve again."""
        leader = self.leader()
        for member in sorted(self.members, key=lambda member: member is leader):
            systemctl("restart", member)
            self.wait_for_members()
            after_each(member)
