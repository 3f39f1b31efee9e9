"""`quorate setup install` as root on a machine. `tests/it/setup.rs` has the rules for each file."""

import pytest

from system.kit.clock import LIMIT_SECONDS
from system.kit.programs import QUORATE, TESTS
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


def test_ordinary_mistakes_are_named(network):
    network.add_program("sudo", SUDO)
    host, other = network.old[:2]
    host.path("/usr/bin/quorate").symlink_to(QUORATE)
    host.run("quorate setup new zk1 zk2 zk3", "name the ensemble first", status=1)
    host.run(f"quorate setup new prod {host.address} {other.address} zk3 --app shop")
    host.run(f"sudo quorate setup install prod/{other.address}", f"this machine is {host.address}", status=1)

    install = f"sudo quorate setup install prod/{host.address}"
    host.run(f"install -D {TESTS.parent}/manifests/artifacts/deb/zoo.cfg /etc/quorate/zoo.cfg")
    host.run("mkdir -p /var/lib/quorate/version-2 && echo 1 >/var/lib/quorate/myid")
    host.run(install, "systemctl stop quorate", "plain client port stay open")
    host.run(install, "nothing new")
    host.run(f"rm -r /var/lib/quorate && {install}", "Start the server")

    host.run("mv prod/admin/apps/shop . && quorate setup add-member prod/admin zk4", "apps/shop is missing")
    assert "warning" not in host.run("rm prod/*/apps/shop && quorate setup renew prod/admin")
    host.run(install, "shop is not in this folder, but can still log in", "applies new certificates")


def test_killed_install_leaves_a_member_that_can_start(network):
    network.add_program("sudo", SUDO)
    host = network.old[0]
    host.path("/usr/bin/quorate").symlink_to(QUORATE)
    host.run("quorate setup new prod zk1 zk2 zk3 --app shop && sudo quorate setup install prod/zk1")

    # The limit kills it while it writes its first file, the password of shop.
    host.attempt("ulimit -c 0; ulimit -f 0; sudo quorate setup install prod/zk1")
    assert len(list(host.path("/etc/quorate/apps").iterdir())) == 2
    host.run("sudo -u quorate quorate server --check /etc/quorate/zoo.cfg")


def test_session_of_a_removed_login_can_be_closed_by_its_user(network):
    network.add_program("sudo", SUDO)
    host = network.old[0]
    host.path("/usr/bin/quorate").symlink_to(QUORATE)
    host.run("quorate setup new prod zk1 --app shop && sudo quorate setup install prod/zk1")
    host.run("quorate setup install prod/admin")
    host.start("quorate server /etc/quorate/zoo.cfg")
    host.run_until("quorate status", "leads")
    host.run("quorate tenant add shop --writer sasl:shop")

    as_shop = "QUORATE_CONTEXTS_FILE=prod/admin/apps/shop/contexts.json"
    holder = host.spawn(f"{as_shop} quorate lock /job --session-timeout 40s -- sleep 600")
    host.run_until("quorate ls /shop/job", "lock-")

    # The holder resumes its session, fails to log in, and gives up.
    host.run("rm /etc/quorate/apps/shop")
    holder.wait(LIMIT_SECONDS)
    host.run("quorate sessions close --user sasl:shop --yes", "closed 1 of 1")
    host.run("quorate ls /shop/job", "[]")
