"""`operate/by-hand.md` from top to bottom, while an application keeps its lock."""

import re

import pytest

from system.manual import pages, ssh
from system.manual.production import CONFIG, DATA, Guide, Production, systemctl


class ProductionByHand(Production):
    """The ensemble whose folders are copied and installed by the commands of the page."""

    def install_folders(self, hosts=None):
        """Returns what `install` has printed on the last host."""
        for host in hosts or self.members:
            self._by_hand.run("zk1 zk1:", own={"zk1": host.name})
            output = self.run_over_ssh(host, "install zk1")
            self.run_over_ssh(host, "rm -r zk1")
            assert not host.path(f"{ssh.HOME}/{host}").exists()
        return output

    def run_over_ssh(self, host, end):
        return self.desk.run(f"ssh {host} {self._by_hand.command(end).replace('zk1', host.name)}")

    def _install(self):
        self.network.allow_ssh(self.members)
        for host in self.members:
            self.install_program(host)
            assert "systemctl enable --now quorate" in self.install_folders([host])
            self.run_over_ssh(host, "enable --now quorate")
        self.wait_for_members()

        self.desk.run("quorate setup set prod/admin maxClientCnxns=300")
        for host in self.members:
            assert "systemctl reload quorate" in self.install_folders([host])
            self.run_over_ssh(host, "reload quorate")
            self.wait_for_connection_limit(300, [host])

        self.run_over_ssh(self.members[0], "restart quorate")
        self.wait_for_members()
        self._by_hand.run("--status " + CONFIG, on=self.members[0])
        self._by_hand.run_as_shown("sasl:shop")


@pytest.mark.ci
def test_all_steps_by_hand_on_one_secured_ensemble(network):
    prod = ProductionByHand(network)
    guide = Guide("by-hand", prod.desk)
    assert "warning" not in guide.run("tenant list", "shop")
    for take_steps in add_member, remove_member, upgrade, restore, restore_on_new_disks, deploy:
        take_steps(prod, guide)
        prod.check()
    pages.assert_used_in_order([guide.page])


def add_member(prod, guide):
    added = prod.network.add_host("zk4")
    guide.run_as_shown("add-member prod/admin zk4")
    guide.run_as_shown("add 4 zk4")
    prod.set_up(added)
    guide.run_as_shown("promote 4")
    guide.run_as_shown("--joined")
    guide.run("install prod/admin")
    prod.members.append(added)
    prod.install_folders()


def remove_member(prod, guide):
    # The removal of a leader begins with a transfer.
    prod.make_leader(prod.members[3])
    guide.run_as_shown("remove 4")
    guide.run_as_shown("remove-member prod/admin zk4")
    guide.run("install prod/admin")
    removed = prod.members.pop()
    prod.install_folders()

    for end in "disable --now quorate", "{} +", "daemon-reload", "/usr/bin/quorate", "userdel quorate":
        guide.run(end, on=removed)
    assert removed.run("find /etc /usr/bin /var/lib -name '*quorate*'") == ""
    removed.run("id quorate", status=1)


def upgrade(prod, guide):
    for host in prod.members:
        guide.run("quorate /usr/bin/", on=host)
        guide.run("restart quorate", on=host)
        guide.run("status --wait", "3 of 3 voters up", "leads")


def restore(prod, guide):
    desk, first = prod.desk, prod.members[0]
    desk.run("quorate snapshot save tree.gz && quorate set /shop/welcome later")
    options = f"--end-sessions --epoch 1000 --data-dir {DATA}"
    places = [f"{options}  # {host.name[-1]} on {host}" for host in prod.members]
    guide.run("restore tree.gz", "Stop every member", *places, status=2)
    for host in prod.members:
        host.run(f"install -m 600 {desk.directory}/tree.gz .")

    systemctl("stop", first)
    desk.run_until("quorate status", "2 of 3 voters up", "leads")
    guide.run("--epoch 1000", "Stop every member first", on=first, status=1)

    systemctl("stop", *prod.members)
    outputs = [guide.run("--epoch 1000", "lineage: ", on=host) for host in prod.members]
    assert len({re.search("lineage: .*", output)[0] for output in outputs}) == 1, outputs
    systemctl("start", *prod.members)
    old_session = prod.session
    assert prod.expect_new_session() > 0, "the later writes are still there"
    desk.run("quorate get /shop/welcome", "world")

    prod.stop_application()
    systemctl("stop", *prod.members)
    for host in prod.members:
        guide.run("--undo", "got back", on=host)
    systemctl("start", *prod.members)
    desk.run_until("quorate get /shop/welcome", "later")

    # The old data has the old session, which keeps its lock until it expires.
    desk.run("quorate ls -l /shop/locks/job", old_session)
    desk.run(f"quorate sessions close {old_session} --yes")
    prod.start_application()


def restore_on_new_disks(prod, guide):
    prod.desk.run("quorate snapshot save latest.gz")
    systemctl("stop", *prod.members)
    for host in prod.members:
        host.run(f"rm -r {DATA}")
    prod.install_folders()
    for host in prod.members:
        guide.run(
            "--epoch 1000", on=host, own={"tree.gz": f"{prod.desk.directory}/latest.gz", "1000": "5000"}
        )
    systemctl("start", *prod.members)
    prod.expect_new_session()
    prod.lock_again()


def deploy(prod, _guide):
    """`quorate deploy` goes on from the steps by hand, and restarts no member for them."""
    assert "restart with" not in prod.desk.run("quorate deploy")
    prod.desk.run("quorate deploy", "nothing was changed")
