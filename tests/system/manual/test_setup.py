"""`quorate setup install` as root on a machine. `tests/it/setup.rs` has the rules for each file."""

import pytest

from system.kit.clock import until
from system.kit.programs import QUORATE, TESTS
from system.manual.production import Guide, Production, systemctl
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

    # The limit kills it while it writes the only large file, the password of shop.
    host.write("prod/zk1/apps/shop", "x" * 100_000)
    host.attempt("ulimit -c 0; ulimit -f 50; sudo quorate setup install prod/zk1")
    assert len(list(host.path("/etc/quorate/apps").iterdir())) == 2
    host.run("sudo -u quorate quorate server --check /etc/quorate/zoo.cfg")


def test_session_of_a_removed_login_can_be_closed_by_its_user(network):
    network.add_program("sudo", SUDO)
    host = network.old[0]
    host.path("/usr/bin/quorate").symlink_to(QUORATE)
    host.run("quorate setup new prod zk1 --app shop && sudo quorate setup install prod/zk1")
    host.run("touch /var/lib/quorate/initialize")
    host.start("sudo -u quorate quorate server /etc/quorate/zoo.cfg")
    host.run_until("quorate status", "leads")
    host.run("quorate tenant add shop --writer sasl:shop")

    as_shop = "QUORATE_CONTEXTS_FILE=prod/admin/apps/shop/contexts.json"
    host.spawn(f"{as_shop} quorate lock /job --session-timeout 40s -- sleep 600")
    host.run_until("quorate ls /shop/job", "lock-")

    # The holder resumes its session, and fails to log in. The member then bars that session.
    host.run("rm /etc/quorate/apps/shop")
    until("the login fails", lambda: "failed to authenticate" in host.output())
    host.run("quorate sessions close --user sasl:shop --yes", "closed 1 of 1")
    host.run("quorate ls /shop/job", "[]")


def test_ensemble_goes_on_after_the_loss_of_the_administrators_folder(network):
    prod = Production(network, has_application=False)
    desk, guide = prod.desk, Guide("members", prod.desk)
    member = prod.members[1]
    status = member.run("quorate status", "3 of 3 voters up")
    check = member.run("sudo -u quorate quorate server --check /etc/quorate/zoo.cfg")
    # The tests themselves may run with a memory limit.
    has_no_limit = '"treeLimitBytes":null' in member.run("quorate status --json")
    assert ["refuseGrowth has no effect" in text for text in (status, check)] == [has_no_limit] * 2
    prod.members[0].run(f"cp -a /etc/quorate {desk.directory}/zk1-etc")
    desk.run("rm -r prod")

    guide.run("prod zk1-etc")
    guide.run("install prod/admin")
    read = "QUORATE_CONTEXTS_FILE=prod/admin/apps/shop/contexts.json quorate get /welcome"
    desk.run(read, "world")
    network.allow_ssh(prod.members)
    guide.run("deploy")

    # Each member connects anew, and needs only the new authorities.
    desk.run("openssl x509 -in prod/admin/ca.crt -out new.crt")
    for host in prod.members:
        desk.run_until(f"{read} --server {host}:2281/shop --tls-ca new.crt", "world")
    for host in prod.members:
        systemctl("restart", host)
        prod.wait_for_members()
    desk.run("quorate tenant list", "tenants: 1, isolated")


def test_server_with_a_mistyped_id_is_neither_promoted_nor_counted(network):
    prod = Production(network, has_application=False)
    desk, added = prod.desk, network.add_host("zk4")
    desk.run(
        "quorate setup add-member prod/admin zk44 && quorate setup add-member prod/admin zk4",
        "folder of member 5",
    )
    desk.run("quorate member add 4 zk4")
    prod.set_up(added)
    desk.run("quorate member promote 4 --timeout 30s", "has the id 5", status=1)

    desk.run("quorate shell reconfig -add 'server.4=zk4:2888:3888:participant;;2281'")
    desk.run_until("! quorate status", "3 of 4 voters up", "replies as server 5")
    systemctl("stop", prod.members[0])
    desk.run_until("! quorate status", "no quorum")
