"""The locks of running Curator and kazoo applications, across each way in which history goes back."""

import functools

import pytest

from system.kit.clock import LIMIT_SECONDS, until
from system.kit.ensemble import read_config, write_config
from system.kit.programs import last_release
from system.manual.contenders import LIBRARIES, Judge, Route
from system.manual.procedures import give_votes, printed
from system.manual.production import CONFIG, DATA, Guide, Production, restore_copies, systemctl

# That of the manual's example for kazoo.
SESSION_SECONDS = 30
SHORT_SESSION_SECONDS = 6
# The longest pause between two of kazoo's attempts to connect, without its jitter.
BACKOFF_SECONDS = 60
KEEP = " --keep-sessions"
ROUTES = pytest.mark.parametrize("route", Route, ids=lambda route: route.name.lower())


class Applications:
    """For each library, a holder and a rival. The rival connects directly, so it is the first to return."""

    def __init__(self, prod, route=Route.DIRECT, session_seconds=SESSION_SECONDS, libraries=LIBRARIES):
        self.judge = Judge(prod, session_seconds)
        self.pairs = [(self.judge.start(it, route), self.judge.start(it)) for it in libraries]
        for holder, _ in self.pairs:
            holder.take("released")
        self._forget_states()

    def change_locks(self):
        """Makes the writes that will be lost: the release of one lock, and the taking of another."""
        for holder, rival in self.pairs:
            holder.release("released")
            holder.take("held")
            rival.want("held")
        self._forget_states()

    def wait_as_printed(self, steps):
        """Takes the step before the start, and notes which libraries still rely on their lost lock then.

        Curator reports `LOST` by a timer. kazoo has none, and stays `SUSPENDED` until a member replies.
        Cases that keep the sessions leave this step out, so that Curator, too, has to be told by a member.
        """
        for line in printed(steps, "sleep"):
            self.judge.prod.desk.run(line)
        self.holding_at_start = [holder.library for holder, _ in self.pairs if holder.holds("held")]

    def check(self):
        """Lets the judge decide, and checks that each client has a new session, with which locks work."""
        self._wait_until_back()
        self.judge.check()

        for contender in self.judge.contenders:
            assert "LOST" in self._new_states(contender), f"{contender} has kept its session"
            # While the members stop in turn, it may have begun a login with the next one.
            if contender.is_closed():
                contender.restart()

        for holder, rival in self.pairs:
            wait_for_holder(holder, rival)
            rival.take("released")
            rival.release("released")
        self.judge.check()
        self._forget_states()

    def check_kept(self):
        """Checks that each client has its old session, and its lock."""
        self._wait_until_back()
        self.judge.check()
        for contender in self.judge.contenders:
            assert "LOST" not in contender.states(), f"{contender} has lost its session"
        assert all(holder.holds("released") for holder, _ in self.pairs)

    def _forget_states(self):
        self._old_state_counts = {it: len(it.states()) for it in self.judge.contenders}

    def _new_states(self, contender):
        return contender.states()[self._old_state_counts[contender] :]

    def _is_back(self, contender):
        return contender.is_closed() or (self._new_states(contender) and contender.is_connected())

    def _wait_until_back(self):
        for it in self.judge.contenders:
            until(f"{it} is back", functools.partial(self._is_back, it), BACKOFF_SECONDS + LIMIT_SECONDS)


@pytest.fixture
def prod(network):
    return Production(network, has_application=False)


@pytest.mark.ci
def test_printed_restore_with_short_sessions_leaves_each_lock_one_holder(prod):
    prod.desk.run(f"quorate setup set prod/admin maxSessionTimeout={SHORT_SESSION_SECONDS * 1000}")
    prod.install_folders()
    systemctl("restart", *prod.members)
    applications = Applications(prod, session_seconds=SHORT_SESSION_SECONDS)

    steps = restore_as_printed(prod, applications)
    applications.check()
    assert printed(steps, "sleep") == [f"sleep {SHORT_SESSION_SECONDS}"]


@ROUTES
def test_printed_restore_and_its_undo_leave_each_lock_one_holder(prod, route):
    applications = Applications(prod, route)
    restore_as_printed(prod, applications)
    applications.check()
    assert "curator" not in applications.holding_at_start

    undo_restore(prod)
    applications.check()


@ROUTES
def test_restore_that_keeps_the_sessions_leaves_each_lock_one_holder(prod, route):
    applications = Applications(prod, route)
    save(prod)
    applications.change_locks()
    restore_with_sessions(prod)
    applications.check()


@ROUTES
def test_undo_leaves_each_lock_one_holder_although_the_old_data_has_the_sessions(prod, route):
    applications = Applications(prod, route)
    save(prod)
    restore_with_sessions(prod)
    applications.check_kept()

    applications.change_locks()
    undo_restore(prod)
    applications.check()


@ROUTES
def test_restore_of_a_running_standalone_server_leaves_each_lock_one_holder(prod, route):
    make_standalone(prod)
    applications = Applications(prod, route)
    prod.desk.run("quorate snapshot save tree.gz --admin zk1:8080")
    applications.change_locks()
    prod.desk.run("quorate snapshot restore tree.gz --admin zk1:8080 --yes", "all sessions have ended")
    applications.check()


@ROUTES
def test_printed_recovery_leaves_each_lock_one_holder(prod, route):
    applications = Applications(prod, route)
    recover(prod, applications)
    applications.check()
    assert "curator" not in applications.holding_at_start


@ROUTES
def test_recovery_that_keeps_the_sessions_leaves_each_lock_one_holder(prod, route):
    applications = Applications(prod, route)
    recover(prod, applications, KEEP)
    applications.check()


def test_last_release_serves_a_disk_whose_sessions_a_recovery_has_ended(prod):
    run_last_release(prod)
    applications = Applications(prod)
    recover(prod, applications)
    applications.check()


@pytest.mark.parametrize("library", LIBRARIES)
def test_last_release_gives_a_lock_two_holders_after_a_recovery_that_keeps_the_sessions(prod, library):
    run_last_release(prod)
    applications = Applications(prod, libraries=[library])
    recover(prod, applications, KEEP)
    with pytest.raises(AssertionError, match="two holders"):
        applications.check()


@pytest.mark.parametrize("flag", ["", KEEP], ids=["end", "keep"])
def test_recovery_of_a_damaged_standalone_server_leaves_each_lock_one_holder(prod, flag):
    host = make_standalone(prod)
    applications = Applications(prod)
    host.run(f"mkdir logs && cp -a {DATA}/version-2/log.* logs")
    applications.change_locks()

    # Only a clean stop records where the log ends.
    systemctl("stop", host)
    host.run(f"cp -a logs/* {DATA}/version-2")
    host.run(recover_command(prod) + flag + " --yes", "is accepted as it is")
    systemctl("start", host)
    applications.check()


@ROUTES
def test_automatic_recovery_leaves_each_lock_one_holder(prod, route):
    applications = Applications(prod, route)
    _, lost = lose_majority(prod, applications)
    replace_disks(prod, lost)
    systemctl("start", *prod.members)
    prod.wait_for_members()
    applications.check()


def test_recovery_by_the_operators_order_leaves_each_lock_one_holder(prod):
    def configure(ensemble_id, order=""):
        for host in prod.members:
            host.write("/etc/quorate/id", ensemble_id)
            host.write("/etc/quorate/retired", order)

    # The identities and the files that the operator's members have.
    systemctl("stop", *prod.members)
    configure("old")
    for number, host in enumerate(prod.members, 1):
        identity = "ensembleId=old", f"incarnation={host}", f"id={number}", "initialised=true"
        host.write(f"{DATA}/quorate-identity", *identity)
        host.run(f"chown quorate {DATA}/quorate-identity")
        files = "quorate.ensembleIdFile=/etc/quorate/id", "quorate.retiredFile=/etc/quorate/retired"
        host.edit_config(*files, file=CONFIG)
    systemctl("start", *prod.members)
    prod.wait_for_members()

    applications = Applications(prod)
    kept, _ = lose_majority(prod, applications)
    configure("new", f"ensemble=old keep={kept} epoch=1100")
    systemctl("start", *prod.members)
    prod.wait_for_members()
    for holder, _ in applications.pairs:
        assert not applications.judge.queue(holder.root, holder.path("released")), "the sessions continue"
    applications.check()


@ROUTES
def test_forced_promotion_leaves_each_lock_one_holder(prod, route):
    # The standbys start later, so that all clients begin at the source.
    standbys = prod.network.new
    servers = prod.desk.path("prod/admin/apps/shop/secureConnectString")
    servers.write_text("".join(f"{host.address}:2281," for host in standbys) + servers.read_text())
    applications = Applications(prod, route)
    prod.start_standbys()
    guide = Guide("../migrate/new-servers", prod.desk)
    guide.run("install standby/admin")
    prod.desk.run_until("quorate status", "3 of 3 running, 3 serving")

    systemctl("stop", *standbys)
    prod.desk.run("quorate context use prod")
    applications.change_locks()
    kill_at_once(prod.members)

    prod.desk.run("quorate context use standby")
    systemctl("start", *standbys)
    prod.desk.run_until("quorate promote --force --dry-run", "would be promoted")
    prod.desk.run("quorate promote --force --yes")
    applications.check()


@ROUTES
def test_start_on_older_copies_leaves_each_lock_one_holder(prod, route):
    applications = Applications(prod, route)
    copy_disks(prod)
    applications.change_locks()
    go_back_to_copies(prod)
    systemctl("start", *prod.members)
    applications.check()


def test_steps_for_copies_from_before_an_election_leave_each_lock_one_holder(prod):
    applications = Applications(prod)
    copy_disks(prod)
    leader = prod.leader()
    prod.make_leader(next(host for host in prod.members if host is not leader))
    applications.change_locks()
    go_back_to_copies(prod)
    restore_copies(prod)
    applications.check()


def save(prod):
    wait_for_sync(prod)
    Guide("backup", prod.desk).run("save tree.gz")


def restore_as_printed(prod, applications):
    """Saves a backup, changes the locks, and takes the printed steps of a restore. Returns those."""
    # The home directories of the hosts are beside each other.
    prod.network.add_program("ssh", 'cd "../$1" && shift && "$@"')
    prod.network.add_program("scp", 'cp "$1" "$2" "../${3%%:*}/${3#*:}"')
    save(prod)
    applications.change_locks()

    steps = Guide("by-hand", prod.desk).run("restore tree.gz", status=2)
    for line in printed(steps, "ssh "):
        prod.desk.run(line)
    systemctl("stop", *prod.members)
    for host, line in zip(prod.members, printed(steps, "sudo quorate"), strict=True):
        host.run(line, "lineage: ")
    applications.wait_as_printed(steps)
    systemctl("start", *prod.members)
    return steps


def restore_with_sessions(prod):
    kill_at_once(prod.members)
    own = {"tree.gz": f"{prod.desk.directory}/tree.gz", " --end-sessions": KEEP}
    for host in prod.members:
        Guide("by-hand", prod.desk).run("--epoch 1000", "lineage: ", on=host, own=own)
    systemctl("start", *prod.members)


def undo_restore(prod):
    systemctl("stop", *prod.members)
    for host in prod.members:
        Guide("by-hand", prod.desk).run("--undo", "got back", on=host)
    systemctl("start", *prod.members)


def lose_majority(prod, applications):
    """Changes the locks while one member is down, and kills the others. Returns that member, and those."""
    kept, *lost = prod.members
    wait_for_sync(prod)
    systemctl("stop", kept)
    prod.desk.run_until("quorate status", "2 of 3 voters up", "leads")
    applications.change_locks()
    kill_at_once(lost)
    return kept, lost


def recover_command(prod):
    return Guide("failures", prod.desk).command("recover " + CONFIG)


def recover(prod, applications, flag=""):
    """Loses a majority and the last changes of the locks, and takes the steps of a recovery."""
    kept, lost = lose_majority(prod, applications)
    output = kept.run(recover_command(prod) + flag, typed="1\n")
    if flag != KEEP:
        applications.wait_as_printed(output)
    systemctl("start", kept)
    prod.desk.run_until("quorate status", "1 of 1 voters up")

    # One member returns with its disk, which has the sessions and the lost writes.
    replace_disks(prod, lost[:1])
    systemctl("start", *lost)
    prod.desk.run_until("quorate status | grep -c 'observer.*serves'", "2")
    give_votes(prod.desk, output)
    prod.wait_for_members()


def copy_disks(prod):
    wait_for_sync(prod)
    # Files that are copied while they change would look damaged.
    for host in prod.members:
        host.run(f"until rm -rf copy && cp -a {DATA} copy && diff -rq {DATA} copy; do :; done")


def go_back_to_copies(prod):
    kill_at_once(prod.members)
    for host in prod.members:
        host.run(f"rm -r {DATA} && cp -a copy {DATA}")


def replace_disks(prod, hosts):
    for host in hosts:
        host.run(f"rm -r {DATA}")
    prod.install_folders(hosts)


def kill_at_once(hosts):
    """Kills members so that no client moves from one to the other, and none begins another epoch."""
    for host in hosts:
        host.run("kill -STOP $(cat /var/lib/server.pid)")
    for host in hosts:
        host.kill()


def make_standalone(prod):
    """Continues with the first member as a standalone server, and returns its host."""
    host = prod.members[0]
    wait_for_sync(prod)
    kill_at_once(prod.members)
    of_members = "server.", "dynamicConfigFile", "standaloneEnabled", "reconfigEnabled"
    settings = {
        key: it for key, it in read_config(host.path(CONFIG)).items() if not key.startswith(of_members)
    }
    write_config(host.path(CONFIG), settings | {"secureClientPort": 2281})
    host.run(recover_command(prod) + " --yes")
    systemctl("start", host)
    prod.desk.run_until("quorate ls /")
    return host


def run_last_release(prod):
    # Only the unit uses this path.
    for host in prod.members:
        host.run(f"install {last_release()} /usr/bin/quorate && sudo systemctl restart quorate")
    prod.wait_for_members()


def wait_for_holder(*contenders):
    until(f"one of {contenders} has the lock", lambda: any(it.holds("held") for it in contenders))


def wait_for_sync(prod):
    """Returns once each member has all earlier writes."""
    for host in prod.members:
        prod.desk.run_until(f"quorate sync / --server {host}:2281")
