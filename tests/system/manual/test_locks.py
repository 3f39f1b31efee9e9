"""The locks of Curator and kazoo across a restore, its undoing and a recovery, on the secured ensemble."""

import functools

import pytest

from system.kit.clock import LIMIT_SECONDS, until
from system.kit.programs import last_release
from system.manual.contenders import LIBRARIES, Judge, Route
from system.manual.procedures import give_votes, printed
from system.manual.production import CONFIG, DATA, Guide, Production, systemctl

# That of the manual's example for kazoo.
SESSION_SECONDS = 30
SHORT_SESSION_SECONDS = 6
# The longest pause between two of kazoo's attempts to connect, without its jitter.
BACKOFF_SECONDS = 60
WARNING = "a lock can get two holders"
ROUTES = pytest.mark.parametrize("route", Route, ids=lambda route: route.name.lower())


class Applications:
    """For each library, a holder and a rival. The rival connects directly, so it is the first to return."""

    def __init__(self, prod, route, session_seconds, libraries=LIBRARIES):
        self.judge = Judge(prod, session_seconds)
        self.pairs = [(self.judge.start(it, route), self.judge.start(it)) for it in libraries]
        for holder, _ in self.pairs:
            holder.take("released")

    def change_locks(self):
        """Makes the writes that will be lost: the release of one lock, and the taking of another."""
        for holder, rival in self.pairs:
            holder.release("released")
            holder.take("held")
            rival.want("held")

    def wait_as_printed(self, steps):
        """Takes the step before the start, and notes which libraries still rely on their lost lock then.

        Curator reports `LOST` by a timer. kazoo has none, and stays `SUSPENDED` until a member replies.
        """
        for line in printed(steps, "sleep"):
            self.judge.prod.desk.run(line)
        self.holding_at_start = [holder.library for holder, _ in self.pairs if holder.holds("held")]

    def check(self):
        """Lets the judge decide, and checks that each client has a new session, with which locks work."""
        for it in self.judge.contenders:
            until(f"{it} is back", functools.partial(is_back, it), BACKOFF_SECONDS + LIMIT_SECONDS)
        self.judge.check()

        for contender in self.judge.contenders:
            assert "LOST" in contender.states()
            # While the members stop in turn, it may have begun a login with the next one.
            if contender.is_closed():
                contender.restart()

        for holder, rival in self.pairs:
            wait_for_holder(holder, rival)
            rival.take("released")
        self.judge.check()


@pytest.mark.ci
def test_printed_restore_with_short_sessions_leaves_each_lock_one_holder(network):
    prod = Production(network, has_application=False)
    prod.desk.run(f"quorate setup set prod/admin maxSessionTimeout={SHORT_SESSION_SECONDS * 1000}")
    prod.install_folders()
    systemctl("restart", *prod.members)
    applications = Applications(prod, Route.DIRECT, SHORT_SESSION_SECONDS)

    steps = restore(prod, applications)
    applications.check()
    assert printed(steps, "sleep") == [f"sleep {SHORT_SESSION_SECONDS}"]


@ROUTES
def test_printed_restore_leaves_each_lock_one_holder(network, route):
    prod = Production(network, has_application=False)
    applications = Applications(prod, route, SESSION_SECONDS)
    restore(prod, applications)
    applications.check()
    assert "curator" not in applications.holding_at_start


@ROUTES
def test_printed_recovery_leaves_each_lock_one_holder(network, route):
    prod = Production(network, has_application=False)
    applications = Applications(prod, route, SESSION_SECONDS)
    output = recover(prod, applications, Guide("failures", prod.desk).command("--end-sessions"))
    applications.check()
    assert "curator" not in applications.holding_at_start
    assert WARNING not in output


def test_last_release_serves_a_disk_whose_sessions_a_recovery_has_ended(network):
    prod = Production(network, has_application=False)
    # Only the unit uses this path.
    for host in prod.members:
        host.run(f"install {last_release()} /usr/bin/quorate && sudo systemctl restart quorate")
    prod.wait_for_members()
    applications = Applications(prod, Route.DIRECT, SESSION_SECONDS)
    recover(prod, applications, Guide("failures", prod.desk).command("--end-sessions"))
    applications.check()


@pytest.mark.parametrize("library", LIBRARIES)
def test_recovery_that_keeps_the_sessions_gives_a_lock_two_holders_and_warns(network, library):
    prod = Production(network, has_application=False)
    applications = Applications(prod, Route.DIRECT, SESSION_SECONDS, [library])
    output = recover(prod, applications, f"sudo -u quorate quorate recover {CONFIG}")
    with pytest.raises(AssertionError, match="two holders"):
        applications.check()
    assert WARNING in output


@ROUTES
def test_undo_with_stopped_applications_leaves_each_lock_one_holder(network, route):
    prod = Production(network, has_application=False)
    applications = Applications(prod, route, SESSION_SECONDS)
    judge = applications.judge
    restore(prod, applications)
    applications.check()

    # The sidecars keep running.
    for contender in judge.contenders:
        contender.stop()
    systemctl("stop", *prod.members)
    for host in prod.members:
        Guide("backup", prod.desk).run("--undo", WARNING, on=host)
    systemctl("start", *prod.members)
    prod.desk.run_until("quorate ls /")
    for holder, _ in applications.pairs:
        assert judge.queue(holder.root, holder.path("held")), "the old sessions are not back"
    for contender in judge.contenders:
        contender.start()

    judge.check()
    for pair in applications.pairs:
        wait_for_holder(*pair)
    judge.check()


def restore(prod, applications):
    """Saves a backup, changes the locks, and takes the printed steps of a restore. Returns those."""
    guide = Guide("backup", prod.desk)
    # The home directories of the hosts are beside each other.
    prod.network.add_program("ssh", 'cd "../$1" && shift && "$@"')
    prod.network.add_program("scp", 'cp "$1" "$2" "../${3%%:*}/${3#*:}"')
    wait_for_sync(prod)
    guide.run("save tree.gz")
    applications.change_locks()

    steps = guide.run("restore tree.gz", status=2)
    for line in printed(steps, "ssh "):
        prod.desk.run(line)
    systemctl("stop", *prod.members)
    for host, line in zip(prod.members, printed(steps, "sudo quorate"), strict=True):
        assert WARNING not in host.run(line, "lineage: ")
    applications.wait_as_printed(steps)
    systemctl("start", *prod.members)
    return steps


def recover(prod, applications, command):
    """Changes the locks while one member is down, loses the others, and takes the steps of a recovery."""
    kept, *lost = prod.members
    wait_for_sync(prod)
    systemctl("stop", kept)
    prod.desk.run_until("quorate status", "2 of 3 voters up", "leads")
    applications.change_locks()

    # Both are lost at once, so that no client moves from one to the other.
    for host in lost:
        host.run("kill -STOP $(cat /var/lib/server.pid)")
    for host in lost:
        host.kill()

    output = kept.run(command, typed="1\n")
    applications.wait_as_printed(output)
    systemctl("start", kept)
    prod.desk.run_until("quorate status", "1 of 1 voters up")

    # One member returns with its disk, which has the sessions and the lost writes.
    lost[0].run(f"rm -r {DATA}")
    prod.install_folders(lost[:1])
    systemctl("start", *lost)
    prod.desk.run_until("quorate status | grep -c 'observer.*serves'", "2")
    give_votes(prod.desk, output)
    prod.wait_for_members()
    return output


def is_back(contender):
    return contender.is_closed() or (contender.is_connected() and len(contender.states()) > 1)


def wait_for_holder(*contenders):
    until(f"one of {contenders} has the lock", lambda: any(it.holds("held") for it in contenders))


def wait_for_sync(prod):
    """Returns once each member has all earlier writes."""
    for host in prod.members:
        prod.desk.run_until(f"quorate sync / --server {host}:2281")
