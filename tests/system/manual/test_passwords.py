"""The changes of a password in `operate/applications.md`, while applications hold locks.

`tests/it/setup/rotations.rs` has the rules for the folders, and `test_revocation.py` an application that
still runs when its password is revoked.
"""

import signal

import pytest

from system.kit.clock import until, within
from system.kit.programs import QUORATE, last_release
from system.manual.contenders import LIBRARIES, Judge, Route
from system.manual.procedures import change_standbys
from system.manual.production import Guide, Production, systemctl

START = "rotate-password prod/admin billing"
BUNDLE, NEXT_BUNDLE = "prod/admin/apps/shop", "prod/admin/next/shop"
# A member revokes a password after two reads of its files, a second apart.
RELOAD_SECONDS = 4


class Administrator:
    """Takes the guide's steps for `shop`. The desk keeps copies of its bundles, as `old` and `new`."""

    def __init__(self, network):
        self.prod = Production(network, has_application=False)
        self.desk, self.judge = self.prod.desk, Judge(self.prod)
        self._guide = Guide("applications", self.desk)
        self.desk.run(f"cp -r {BUNDLE} old")

    def run(self, end, *parts):
        return self._guide.run(end, *parts, own={"billing": "shop"})

    def start_rotation(self, hosts=None):
        steps = self.run(START)
        self.desk.run(f"cp -r {NEXT_BUNDLE} new")
        self.prod.install_folders(hosts)
        return steps

    def wait_for_count(self, count):
        """Waits until the status confirms every member, and counts so many old connections."""
        line = f"accepted by every member; connections with an old password: {count}\n"
        self.desk.run_until(self._guide.command("quorate status"), line)

    def addresses_with_old_password(self):
        lines = self.desk.attempt(self._guide.command("'old password'"))[1].splitlines()
        return {line.split()[2].rpartition(":")[0] for line in lines}

    def wait_for_logins(self, *, accepted=(), refused=(), hosts=None):
        """Waits until each member accepts the password of some bundles, and refuses that of others."""
        for host in hosts or self.prod.members:
            for bundle in refused:
                self.desk.run_until("! " + login(bundle, host), "wrong user or password")
            for bundle in accepted:
                self.desk.run_until(login(bundle, host), "world")


@pytest.fixture
def admin(network) -> Administrator:
    return Administrator(network)


def login(bundle, host):
    flags = f"--context none --tls-ca {bundle}/ca.crt --sasl-user shop --sasl-password-file {bundle}/password"
    return f"quorate get /welcome --server {host}:2281/shop {flags}"


def test_rotation_with_repeated_steps_needs_only_a_rolling_restart(admin):
    prod, judge = admin.prod, admin.judge
    relayed = [judge.start(library, Route.SIDECAR) for library in LIBRARIES]
    direct = [judge.start(library) for library in LIBRARIES]
    for behind_sidecar, instance in zip(relayed, direct, strict=True):
        behind_sidecar.take("kept")
        instance.take("passed")
        instance.want("kept")
        behind_sidecar.want("passed")
        behind_sidecar.keep_writing()

    admin.start_rotation()
    admin.run(START, "kept a new password")
    prod.install_folders()
    admin.wait_for_count(4)
    admin.wait_for_logins(accepted=["old", "new"])

    for contender in relayed:
        contender.copy_bundle(NEXT_BUNDLE)
    admin.wait_for_count(2)
    assert admin.addresses_with_old_password() == {it.host.address for it in direct}
    for contender in direct:
        assert contender.states() == ["CONNECTED"]
        contender.copy_bundle(NEXT_BUNDLE)
        contender.restart()
        contender.keep_writing()
    admin.wait_for_count(0)
    assert not admin.addresses_with_old_password()

    for outcome in "finished the rotation", "nothing was changed":
        admin.run("--finish", outcome)
        prod.install_folders()
        admin.wait_for_logins(accepted=["new", BUNDLE], refused=["old"])
    assert "rotation" not in prod.wait_for_members()

    judge.check()
    assert all(it.holds("kept") and it.holds("passed") for it in relayed)
    for contender in judge.contenders:
        assert_undisturbed(contender)


def assert_undisturbed(contender):
    """Checks that a contender still writes, and has had one connection and no failure since its start."""
    written = len(contender.events("wrote"))
    until(f"{contender} writes", lambda: len(contender.events("wrote")) > written)
    assert (contender.states(), contender.events("failed")) == (["CONNECTED"], []), contender


def test_member_that_is_down_holds_up_the_check_and_catches_up(admin):
    prod, judge = admin.prod, admin.judge
    *others, absent = prod.members
    systemctl("stop", absent)
    admin.desk.run_until("quorate status", "2 of 3 voters up", "leads")
    holder, rival = judge.start("curator", Route.SIDECAR), judge.start("curator")
    holder.take("job")
    rival.want("job")
    holder.keep_writing()

    admin.start_rotation(others)
    unknown = "not confirmed by every member; connections with an old password: unknown"
    admin.desk.run_until("quorate status", unknown, "at least 2", "zk3:2281 has sent no report")
    systemctl("start", absent)
    admin.desk.run_until("quorate status", unknown, "zk3:2281 has no next password")
    prod.install_folders([absent])
    admin.wait_for_count(2)

    # The member is down again for the finish, and returns with both passwords.
    for contender in holder, rival:
        contender.copy_bundle(NEXT_BUNDLE)
    rival.restart()
    admin.wait_for_count(0)
    systemctl("stop", absent)
    admin.run("--finish")
    prod.install_folders(others)
    admin.wait_for_logins(accepted=["new"], refused=["old"], hosts=others)
    systemctl("start", absent)
    admin.wait_for_logins(accepted=["old", "new"], hosts=[absent])
    admin.desk.run_until("quorate status", unknown)

    prod.install_folders([absent])
    admin.wait_for_logins(accepted=["new"], refused=["old"])
    judge.check()
    assert holder.holds("job")
    assert "LOST" not in rival.states()
    assert_undisturbed(holder)


def test_install_that_is_killed_at_any_file_locks_nobody_out(admin):
    judge, member = admin.judge, admin.prod.members[0]

    def logins():
        return {file.name: file.read_text() for file in member.path("/etc/quorate/apps").iterdir()}

    def installed():
        """Returns the texts of all files, except for the copies of replaced ones."""
        files = (file for file in member.path("/etc/quorate").rglob("*") if file.is_file())
        return {file: file.read_text() for file in files if "replaced-" not in str(file)}

    def install_with_kills(bundle):
        """Kills each run one file later than the previous one, until a run completes."""
        member.run(f"cp -r {admin.desk.directory}/prod/zk1 .")
        files, kills = 1, 0
        while True:
            # Each file has two syncs, and is in place at the second.
            kill = f"strace -f -o /dev/null -e inject=fsync:signal=KILL:when={2 * files}"
            before, progress = logins(), installed()
            status, output = member.attempt(f"{kill} quorate setup install zk1; exit")
            if logins() != before:
                assert not within(RELOAD_SECONDS, lambda: admin.desk.attempt(login(bundle, member))[0])
            if status == 0:
                break
            assert status == 128 + signal.SIGKILL, output
            # A run skips the files that are in place.
            files, kills = 1 if installed() != progress else files + 1, kills + 1
        assert kills >= 5, "strace has not interrupted the command"
        member.run("rm -r zk1")

    def hand_out(contender, bundle):
        """Restarts the contender with a bundle that names only this member."""
        admin.desk.path(f"{bundle}/secureConnectString").write_text(f"{member}:2281/shop")
        contender.copy_bundle(bundle)
        contender.restart()

    holder = judge.start("curator")
    hand_out(holder, "old")
    holder.take("job")
    holder.keep_writing()
    admin.start_rotation(admin.prod.members[1:])
    install_with_kills("old")
    admin.wait_for_count(1)
    assert_undisturbed(holder)

    hand_out(holder, "new")
    holder.wait_until_holds("job")
    holder.keep_writing()
    admin.run("--finish")
    install_with_kills("new")
    admin.wait_for_logins(accepted=["new"], refused=["old"], hosts=[member])
    judge.check()
    assert_undisturbed(holder)


def test_both_passwords_work_after_a_rollback_in_the_middle(admin):
    prod, judge, earlier = admin.prod, admin.judge, last_release()

    def replace_program(program):
        for host in prod.members:
            host.run(f"sudo install {program} /usr/bin/quorate")
            systemctl("restart", host)
            admin.desk.run("quorate status --wait")

    holder, rival = judge.start("curator"), judge.start("curator")
    holder.take("job")
    rival.want("job")
    admin.start_rotation()
    admin.wait_for_count(2)

    rival.copy_bundle(NEXT_BUNDLE)
    rival.restart()
    admin.wait_for_count(1)

    replace_program(earlier)
    admin.desk.run(f"{earlier} setup renew prod/admin")
    for host in prod.members:
        host.run(f"sudo {earlier} setup install {admin.desk.directory}/prod/{host}")
    admin.wait_for_logins(accepted=["old", "new"])

    # The rotation goes on after the next upgrade.
    replace_program(QUORATE)
    admin.wait_for_count(1)
    admin.wait_for_logins(accepted=["old", "new"])
    judge.check()
    assert holder.holds("job")
    assert "LOST" not in holder.states() + rival.states()


def test_abandoned_rotation_revokes_only_the_new_password(admin):
    holder = admin.judge.start("kazoo")
    holder.take("job")
    holder.keep_writing()
    admin.start_rotation()
    admin.wait_for_logins(accepted=["new"])

    admin.run("--abandon", "abandoned the rotation")
    admin.prod.install_folders()
    admin.wait_for_logins(accepted=["old", BUNDLE], refused=["new"])
    admin.judge.check()
    assert_undisturbed(holder)


def test_leaked_passwords_are_revoked_while_the_application_is_stopped(admin):
    judge = admin.judge
    contenders = [judge.start(library, route) for route in Route for library in LIBRARIES]
    for contender in contenders:
        contender.want("job")
    admin.start_rotation()
    admin.wait_for_logins(accepted=["old", "new"])

    for contender in contenders:
        contender.stop()
    admin.run("new-password prod/admin billing")
    admin.prod.install_folders()
    admin.wait_for_logins(accepted=[BUNDLE], refused=["old", "new"])

    for contender in contenders:
        contender.copy_bundle()
        contender.start()
    for contender in contenders[: len(LIBRARIES)]:
        contender.wait_until_holds("job")
    judge.check()


def test_standbys_rotate_with_their_source(admin):
    prod, desk, standbys = admin.prod, admin.desk, admin.prod.start_standbys()
    status = "QUORATE_CONTEXTS_FILE=standby/admin/contexts.json quorate status"
    addresses = [host.address for host in standbys]

    steps = admin.start_rotation()
    desk.run_until(status, "not confirmed by every member")
    change_standbys(desk, steps)
    prod.install_folders(standbys)
    desk.run_until(status, "accepted by every member")
    admin.wait_for_logins(accepted=["old", "new"], hosts=addresses)

    change_standbys(desk, admin.run("--finish"))
    prod.install_folders([*prod.members, *standbys])
    admin.wait_for_logins(accepted=["new"], refused=["old"], hosts=addresses)
