"""`quorate setup install` as root on a machine. `tests/it/setup.rs` has the rules for each file."""

import pytest

from system.kit.programs import QUORATE
from system.manual.reader import SUDO

pytestmark = pytest.mark.ci


def test_install_sets_owners_and_modes_despite_the_umask(network):
    network.add_program("sudo", SUDO)
    host = network.old[0]
    host.run("quorate setup new prod zk1 zk2 zk3 --app shop")
    host.run(f"sudo install {QUORATE} /usr/bin/quorate")
    host.run("sudo quorate setup install prod/zk2", "this machine is zk1", status=1)

    host.run("umask 077; sudo quorate setup install prod/zk1", "installed member 1")
    for path, expected in {
        "/etc/quorate": "root:root 755",
        "/etc/quorate/zoo.cfg": "root:root 644",
        "/etc/quorate/member.pem": "root:quorate 640",
        "/etc/quorate/apps": "root:quorate 750",
        "/etc/systemd/system/quorate.service": "root:root 644",
        "/var/lib/quorate": "quorate:quorate 750",
    }.items():
        host.run(f"stat -c '%U:%G %a' {path}", expected)
    host.run("sudo -u quorate quorate server --check /etc/quorate/zoo.cfg")
    host.run("sudo -u quorate quorate setup install /etc/quorate", "use sudo", status=1)
