"""The guides of `docs/operate`, in the order in which a reader meets them, on one ensemble."""

import datetime
import re
import sys

import pytest

from system.kit.clock import until
from system.kit.programs import QUORATE
from system.manual import pages
from system.manual.hosts import serve
from system.manual.procedures import BASICS, give_votes, schedule_backups
from system.manual.production import CONFIG, CURL, DATA, METRICS_FORMAT, DeployedProduction, Guide, systemctl
from system.manual.reader import is_shown

pytestmark = pytest.mark.ci

# Patterns of `PAGE: COMMAND` for the commands that this case leaves to others.
RUN_ELSEWHERE = {
    "backup: .*(drill|use prod)": "test_variants.py",
    "backup-rules: .*(recover|copy.gz|>epoch)": "test_copies.py",
    "by-hand: ": "test_by_hand.py",
    "members: .*(rebuild|iptables|prod.old|setup install)": "test_removed_machine.py, and test_setup.py",
    "members: .*--skip": "test_variants.py",
    "upgrading: .*quorate-0.6.0": "test_variants.py",
    "(upgrading|troubleshooting): (helm|kubectl|quorate crds)": "they are for Kubernetes",
}


def test_all_guides_on_one_secured_ensemble(network):
    prod = DeployedProduction(network)
    for page, take_steps in (
        ("install", check_installation),
        ("../develop/connecting", connect),
        ("applications", add_applications),
        ("applications", add_paths),
        ("applications", rotate_password),
        ("applications", revoke_logins),
        ("applications", fence_data),
        ("members", change_settings),
        ("members", renew_certificates),
        ("members", add_member),
        ("members", remove_member),
        ("members", replace_machine),
        ("upgrading", upgrade),
        ("monitoring", show_status),
        ("monitoring", monitor),
        ("backup", back_up),
        ("backup", restore),
        ("backup", restore_on_new_disks),
        ("../reference/backup-rules", save_elsewhere),
        ("failures", replace_disk),
        ("failures", recover),
        ("failures", read_one_member),
        ("shell", edit),
        ("tools", inspect),
        ("subtrees", undo_and_copy),
        ("troubleshooting", troubleshoot),
        ("../reference/options", use_contexts),
        ("../migrate/new-servers", follow),
    ):
        take_steps(prod, Guide(page, prod.desk))
        prod.check()

    names = [*pages.guides(), "operate/troubleshooting", "reference/options"]
    names.insert(names.index("operate/backup") + 1, "reference/backup-rules")
    pages.assert_used_in_order(names, RUN_ELSEWHERE)


def check_installation(prod, guide):
    guide.run_as_shown("quorate status")
    prod.desk.run_until(guide.command("get /shop/welcome"), "world")
    bench = pages.command("benchmarks", "read=9,set=1")
    prod.desk.run(bench + " --connections 3 --keys 10 --warm-up 0 --duration 1")
    assert not any("operation=create" in host.output() for host in prod.members), "the audit log is on"


def connect(prod, guide):
    """Runs one of the examples on the data that the installation has left. `clients` runs all of them."""
    guide.run("apps/shop bundle")
    (example,) = (text for language, text in pages.blocks(guide.page) if language == "python")
    prod.desk.run(f"{sys.executable} -", typed=example)
    prod.desk.run_until("quorate get /shop/hello", "Python")


def add_applications(prod, guide):
    desk, processes = prod.desk, server_processes(prod)
    guide.run_as_shown("add-app prod/admin billing")
    guide.run_as_shown("deploy", "create the tenant")
    for host in prod.members:
        desk.run_until(as_application("billing", f"ls / --server {host}:2281/billing"))
    desk.run(as_application("billing", "get /shop/welcome --server zk1:2281"), "Insufficient perm", status=1)

    for name in "solr", "dubbo", "monitor":
        desk.run("quorate setup add-app prod/admin " + name)
    desk.run("quorate deploy zk1 zk2", "left out: zk3")
    desk.run_until("quorate status", "zk3:2281 has other logins than another member")
    desk.run("quorate tenant list", "the members differ in the login of dubbo")
    guide.run("deploy")
    desk.run_until(as_application("solr", "ls /"))
    assert server_processes(prod) == processes, "an application has restarted a member"

    guide.run("256Mi", "billing", "isolated")
    desk.run("quorate tenant list --json", "100000", str(256 << 20))


def add_paths(prod, guide):
    def create(path):
        return as_application("dubbo", f"create {path}/provider --server zk1:2281")

    prod.desk.run_until(create("/dubbo"))
    prod.desk.run(create("/services"), status=1)
    guide.run("services --writer sasl:dubbo")
    prod.desk.run_until(create("/services"))


def rotate_password(prod, guide):
    desk = prod.desk
    guide.run("rotate-password prod/admin billing")
    guide.run("deploy")
    client = desk.spawn("exec env " + as_application("billing", "lock /job -- sleep 600"))
    desk.run_until("quorate status", "accepted by every member; connections with an old password: 1")
    guide.run_as_shown("quorate status")
    guide.run("'old password'", "sasl:billing")
    client.terminate()

    new = desk.path("prod/admin/next/billing/password").read_text()
    guide.run("--finish")
    guide.run("deploy", "wait until no client of billing has the old password")
    assert [host.path("/etc/quorate/apps/billing").read_text() for host in prod.members] == [new] * 3
    guide.run("--abandon", "nothing was changed")


def revoke_logins(prod, guide):
    desk = prod.desk
    desk.run("cp -a prod/admin old-admin")
    guide.run("new-password prod/admin billing")
    guide.run("prod/admin super")
    guide.run("remove-app prod/admin solr")
    guide.run("deploy")

    for host in prod.members:
        for folder in "old-admin", "old-admin/apps/billing", "old-admin/apps/solr":
            login = f"QUORATE_CONTEXTS_FILE={folder}/contexts.json quorate ls / --server {host}:2281"
            desk.run_until(f"! {login}", "wrong user or password")
        desk.run_until(as_application("billing", f"ls / --server {host}:2281/billing"))
    desk.run("quorate tenant list --auth-file old-admin/auth", "refuses this token", status=1)
    desk.run("quorate tenant list && rm -r old-admin", "billing")
    desk.run(guide.command("--delete-data") + " --yes")


def fence_data(prod, guide):
    desk = prod.desk
    desk.run("quorate create /kafka topics && quorate setup add-app prod/admin kafka")
    guide.run("deploy", "created no tenant for kafka")
    guide.run("--mode report")
    read = as_application("monitor", "get /kafka --server zk1:2281")
    desk.run_until(read, "topics")
    guide.run("tenant list", "sasl:monitor")
    guide.run("--mode enforce")
    desk.run_until(read, "topics")


def change_settings(prod, guide):
    prod.make_leader(prod.members[2])
    processes = server_processes(prod)
    prod.desk.run("quorate deploy", "nothing was changed")
    guide.run_as_shown("--memory 2G")
    guide.run_as_shown("--dry-run")
    assert server_processes(prod) == processes, "a member has restarted without a change"

    prod.desk.run("quorate setup set prod/admin audit.enable=true")
    guide.run_as_shown("deploy")
    prod.wait_for_connection_limit(200, prod.members)


def renew_certificates(prod, guide):
    desk = prod.desk

    def serials():
        ports = [f"{host}:{port}" for host in prod.members for port in (2281, 8080, 7000)]
        fetch = "openssl s_client -connect {} 2>/dev/null | openssl x509 -noout -serial"
        return {desk.run(fetch.format(port)) for port in ports}

    old, processes = serials(), server_processes(prod)
    guide.run("renew prod/admin")
    guide.run("deploy")
    until("every port has a new certificate", lambda: not serials() & old)
    assert server_processes(prod) == processes, "a renewal has restarted a member"


def add_member(prod, guide):
    prod.make_leader(prod.members[2])
    guide.repeat_until_shown("member list", *guide.outputs("member list"))

    added = prod.network.add_host("zk4")
    guide.run_as_shown("add-member prod/admin zk4")
    guide.run_as_shown("deploy --start")
    prod.members.append(added)
    for host in prod.members:
        host.run(f"grep ^server.4= {CONFIG} | grep -v observer")


def remove_member(prod, guide):
    # The removal of a leader begins with a transfer.
    prod.make_leader(prod.members[3])
    guide.run_as_shown("remove-member prod/admin zk4")
    guide.run_as_shown("deploy", "remove from the ensemble")
    prod.members.pop().run("systemctl is-active quorate", "inactive", status=3)
    for host in prod.members:
        host.run(f"grep zk4 {CONFIG}", status=1)


def replace_machine(prod, guide):
    host = prod.members[1]
    host.kill()
    prod.desk.run_until("quorate status", "2 of 3 voters up", "leads")
    prod.desk.run(
        "quorate member remove 1", *pages.quotes("operate/by-hand", "nothing was changed"), status=1
    )
    host.run(f"rm -r {DATA} /etc/quorate /etc/systemd/system/quorate.service* /usr/bin/quorate")

    guide.run("--start zk2")
    prod.desk.run("quorate status --wait")

    guide.run_as_shown("transfer 2")
    assert prod.leader() is host


def upgrade(prod, guide):
    # One more byte makes it another build.
    new = prod.desk.directory / "new/quorate"
    prod.desk.run(f"install -D {QUORATE} {new} && echo >>{new}")
    prod.make_leader(prod.members[2])
    processes = server_processes(prod)

    guide.run_as_shown("--upgrade", own={"quorate": str(new)})
    assert not set(processes) & set(server_processes(prod))
    for host in prod.members:
        host.run(f"cmp /usr/bin/quorate {new}")
    prod.desk.run("quorate snapshot check prod/admin/backups/*.gz", "valid")


def show_status(prod, guide):
    stopped, _, leader = prod.members
    healthy, faulty = guide.outputs("quorate status")
    prod.make_leader(leader)
    guide.repeat_until_shown("quorate status", healthy)

    earlier = len(leader.output())
    systemctl("stop", stopped)
    guide.repeat_until_shown("quorate status", faulty)
    prod.desk.run("quorate status --strict", status=1)
    (line,) = (text for language, text in pages.blocks(guide.page) if language == "log")
    until("the leader logs the page's line", lambda: is_shown(f"…\n{line}…", leader.output()[earlier:]))
    systemctl("start", stopped)


def monitor(prod, guide):
    guide.run("/readyz")
    guide.run(
        "/metrics", "memory_tree_bytes", "quorate_certificate_days_left", "quorate_peer_unreachable_seconds"
    )
    head = prod.desk.run(f"{CURL} --dump-header - --output /dev/null https://zk1:7000/metrics")
    assert f"content-type: {METRICS_FORMAT}" in head.lower().splitlines(), head
    for path in "livez", "startupz", "commands/monitor":
        prod.desk.run(f"{CURL} --fail https://zk1:8080/{path}")
    assert any(re.search("audit.*shop.*create", host.output()) for host in prod.members)

    guide.run("audit.file=audit.log")
    guide.run("deploy")
    for host in prod.members:
        host.run(f"cat {DATA}/audit.log", "operation=serverStart")


def back_up(prod, guide):
    prod.desk.run("quorate shell -e 'create /app x' -e 'create /app/config old'")
    schedule_backups(prod, guide)
    guide.run("save tree.gz", "tree.gz holds")


def restore(prod, guide):
    prod.desk.run("quorate set /shop/welcome later")
    guide.run("tree.gz --start", "pass --yes", status=1)
    guide.run_as_shown("tree.gz --start", own={"--start": "--start --yes"})
    old_session = prod.session
    assert prod.expect_new_session() > 0, "the later writes are still there"
    prod.desk.run("quorate get /shop/welcome", "world")

    prod.desk.run("quorate set /shop/welcome restored")
    prod.stop_application()
    systemctl("stop", *prod.members)
    for host in prod.members:
        Guide("by-hand", prod.desk).run("--undo", "got back", on=host)
    systemctl("start", *prod.members)
    prod.desk.run_until("quorate get /shop/welcome", "later")

    # The old data has the old session, which keeps its lock until it expires.
    prod.desk.run("quorate ls -l /shop/locks/job", old_session)
    prod.desk.run(f"quorate sessions close {old_session} --yes")
    prod.desk.run("quorate set /shop/welcome world")
    prod.start_application()


def restore_on_new_disks(prod, guide):
    prod.desk.run("quorate snapshot save latest.gz")
    systemctl("stop", *prod.members)
    prepare_new_disks(prod, prod.members)
    guide.run("tree.gz --start", own={"tree.gz": "latest.gz --yes"})
    prod.expect_new_session()
    prod.lock_again()


def save_elsewhere(prod, guide):
    guide.run("/etc/quorate/token", "holds", on=prod.members[0])
    guide.run("--at 03:00", "before.gz holds", own={"03:00": now()})
    url = re.search(r"(\S+) holds", guide.run("save s3://backups/zookeeper"))[1]
    guide.run("list s3://backups/zookeeper", url)
    guide.run("--keep 7 s3://backups/zookeeper")


def replace_disk(prod, guide):
    systemctl("stop", prod.members[0])
    prod.members[0].run(f"rm -r {DATA}")
    guide.run("--start zk1")


def recover(prod, guide):
    # The leader has every acknowledged write.
    kept = prod.leader()
    lost = [host for host in prod.members if host is not kept]
    for host in lost:
        host.kill()
    prod.desk.run_until(guide.command("quorate status"), "no quorum: 1 of 3", status=1)

    systemctl("stop", kept)
    guide.run("--dry-run", f"{lost[0]}:2281 does not reply", on=kept)
    steps = guide.run("recover " + CONFIG, on=kept, typed=kept.name[-1] + "\n")
    prepare_new_disks(prod, lost)
    systemctl("start", kept)
    prod.desk.run_until("quorate status", "1 of 1 voters up")

    prod.desk.run("quorate deploy --start", "give it a vote")
    prod.desk.run("quorate status", "3 of 3 voters up")
    give_votes(prod.desk, steps)
    assert prod.expect_new_session() == 0
    prod.lock_again()


def read_one_member(prod, guide):
    host = prod.members[0]
    systemctl("stop", host)
    prod.desk.run_until("quorate status", "2 of 3 voters up", "leads")

    # Only the server lines have the TLS port, at which a recovery must notice the leader.
    recover = f"sudo -u quorate quorate recover {CONFIG} --dry-run"
    host.run(recover, "has a leader", status=1)
    host.run(recover + " --tls-ca /etc/quorate/members-ca.crt", "may have a leader", status=1)

    guide.run(" copy", on=host)
    guide.run(">alone.cfg", on=host)
    guide.run("alone.cfg --yes", on=host)
    append(host, "alone.cfg", pages.settings(guide.page, "superPasswordFile"))
    host.start(guide.command("--config alone.cfg"), as_root=True)
    shell = "quorate shell --server localhost:12181"
    login = '-e "addauth digest super:$(cat /etc/quorate/users/super)"'
    host.run_until(f"{shell} {login} -e 'get /shop/welcome'", "world")
    host.run(f"{shell} get /shop/welcome", "Insufficient permission", status=1)
    host.stop()
    systemctl("start", host)


def edit(prod, guide):
    desk = prod.desk
    guide.run("the current context", typed="get /shop/welcome\n")
    guide.run("one command", "shop")
    guide.run("no `shell`", "shop")
    guide.run("tree /app", "config")
    guide.run("--older 7d")

    desk.env["EDITOR"] = "sed -i s/old/new/"
    guide.run("edit /app/config")
    desk.run_until("quorate get /app/config", "new")
    desk.write("config.json", "{}")
    guide.run("--file config.json")
    guide.run("what it would delete", "/app/config")

    for end in "quorate console", "console --write":
        desk.run_until(f"timeout 2 {guide.command(end)}", "http://127.0.0.1:", status=124)


def inspect(prod, guide):
    desk = prod.desk
    for end in "writes --once", "watches --once":
        assert "warning" not in guide.run(end, "shop")
    for end in "top / --once", "du /":
        assert "warning" not in guide.run(end, "/shop")
    guide.run("/locks/job", prod.session, "shop", own={"/locks": "/shop/locks"})
    assert "warning" not in guide.run("quorate sessions", prod.session)

    idle = desk.spawn("sleep 600 | " + as_application("billing", "shell"))
    desk.run_until("quorate sessions", "billing")
    desk.run("quorate sessions close --user sasl:billing --yes", "billing")
    idle.kill()

    desk.run("quorate shell -e 'create /app/gone' -e 'delete /app/gone'")
    desk.run_until(guide.command("--since 1h"), "delete", "super")
    guide.run("historySizeInMb=4096")
    guide.run("deploy")


def undo_and_copy(prod, guide):
    desk = prod.desk
    moment = {"03:00": now()}
    desk.run("quorate deleteall /app")
    guide.run("03:00 --dry-run", "/app/config", own=moment)
    guide.run("--yes", own=moment)

    other = prod.network.add_host("other")
    other.configure(None, *BASICS, "clientPort=2181")
    other.start()
    serve([other])
    guide.run("other:2181/solr", own={"/solr": "/app"})
    other.run("quorate get /app/config", "{}")
    other.stop()

    guide.run("/app app.jsonl")
    desk.run("quorate deleteall /app")
    guide.run("back to /app")
    desk.run("quorate get /app/config", "{}")

    # The backups are older than the edits.
    guide.run("file:tree.gz /app", "/config", status=1)
    guide.run("from the newest backup")
    guide.run("file:tree.gz /app")


def troubleshoot(prod, guide):
    guide.run("quorate ls /", "welcome")
    guide.run("quorate status", "3 of 3 voters up")
    guide.run("--check " + CONFIG, "configuration is valid", on=prod.members[0])


def use_contexts(_prod, guide):
    guide.run("shop/password")
    guide.run("--context shop", "welcome")
    guide.run("use prod")
    guide.run("status --json", "healthy")


def follow(prod, guide):
    desk, standbys = prod.desk, prod.start_standbys()
    guide.run("install standby/admin")
    desk.run_until("quorate status", "3 of 3 running, 3 serving")
    assert "not known to enforce" not in desk.run("quorate status")
    desk.run_until(
        "QUORATE_CONTEXTS_FILE=standby/admin/apps/shop/contexts.json quorate get /welcome", "world"
    )
    assert "setting:" not in guide.run("--context standby", "has exchanged the members")

    # The old servers serve the application until it has moved.
    assert prod.lost_writes() == 0
    prod.move(standbys, "standby/admin/apps/shop")


def as_application(name, arguments):
    return f"QUORATE_CONTEXTS_FILE=prod/admin/apps/{name}/contexts.json quorate {arguments}"


def prepare_new_disks(prod, hosts):
    """Gives the hosts empty disks while all members are stopped, which they must remain."""
    for host in hosts:
        host.run(f"rm -r {DATA}")
    prod.desk.run("quorate deploy", "left stopped: zk1, zk2, zk3")
    for host in prod.members:
        host.run(f"test -s {DATA}/myid && systemctl is-active quorate", "inactive", status=3)


def server_processes(prod):
    return [host.path("/var/lib/server.pid").read_text() for host in prod.members]


def append(host, file, lines):
    host.run(f"cat >>{file}", typed="".join(f"{line}\n" for line in lines))


def now():
    return datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
