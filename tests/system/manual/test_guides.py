"""The guides of `docs/operate`, one after another, on the one ensemble of `install.md`."""

import datetime
import re

import pytest

from system.backups.seaweed import Seaweed
from system.kit.clock import until
from system.kit.network import ROUTER
from system.kit.programs import TESTS
from system.manual import pages
from system.manual.hosts import serve
from system.manual.procedures import BASICS, printed
from system.manual.production import CONFIG, CURL, DATA, METRICS_FORMAT, Guide, Production, systemctl

pytestmark = pytest.mark.ci

# Patterns of `PAGE: COMMAND` for the commands that this case leaves to others.
RUN_ELSEWHERE = {
    "applications: .*--user super": "test_leaks.py",
    "backup: .*(recover|copy.gz|>epoch)": "test_copies.py",
    "members: .*(rebuild|iptables|prod.old)": "test_removed_machine.py, and tests/it/setup.rs",
    "(upgrading|troubleshooting): (helm|kubectl|quorate crds)": "they are for Kubernetes",
}


def test_all_guides_on_one_secured_ensemble(network):
    prod = Production(network)
    for page, take_steps in (
        ("install", check_installation),
        ("applications", change_applications),
        ("applications", rotate_password),
        ("members", add_member),
        ("members", remove_member),
        ("monitoring", monitor),
        ("tools", inspect),
        ("tools", change_data),
        ("applications", change_tenants),
        ("upgrading", upgrade),
        ("monitoring", check_audit_file),
        ("troubleshooting", troubleshoot),
        ("failures", replace_disk),
        ("members", replace_machine),
        ("backup", back_up),
        ("backup", restore),
        ("failures", recover),
        ("../migrate/new-servers", follow),
    ):
        take_steps(prod, Guide(page, prod.desk))
        prod.check()

    names = [f"operate/{file.stem}" for file in (TESTS.parent / "docs/operate").glob("*.md")]
    unused = {f"{page}: {line}" for page in names for line in pages.commands(page)} - pages.used
    assert not [line for line in unused if not re.match(f"operate/({'|'.join(RUN_ELSEWHERE)})", line)]


def check_installation(prod, guide):
    guide.run_as_shown("quorate status")
    prod.desk.run_until(guide.command("get /shop/hello"), "world")
    bench = pages.command("benchmarks", "read=9,set=1")
    prod.desk.run(bench + " --connections 3 --keys 10 --warm-up 0 --duration 1")
    assert not any("operation=create" in host.output() for host in prod.members), "the audit log is on"


def change_applications(prod, guide):
    desk = prod.desk
    guide.run("add-app prod/admin billing")
    desk.run("quorate setup add-app prod/admin mail")
    prod.install_folders(prod.members[:2])
    desk.run_until("quorate status", "zk3:2281 has other logins than another member (2 in all")
    desk.run("quorate tenant list", "the members differ in the login of billing")
    prod.install_folders(prod.members[2:])
    guide.run("sasl:billing")
    change_logins_and_settings(prod, guide)
    for host in prod.members:
        desk.run_until(as_application("billing", f"ls / --server {host}:2281/billing"))
    desk.run(as_application("billing", "get /shop/hello --server zk1:2281"), "Insufficient perm", status=1)


def rotate_password(prod, guide):
    desk = prod.desk
    guide.run("rotate-password prod/admin billing")
    prod.install_folders()
    client = desk.spawn("exec env " + as_application("billing", "lock /job -- sleep 600"))
    desk.run_until("quorate status", "accepted by every member; connections with an old password: 1")
    guide.run_as_shown("quorate status")
    guide.run("'old password'", "sasl:billing")
    client.terminate()
    desk.run_until("quorate status", "connections with an old password: 0")

    new = desk.path("prod/admin/next/billing/password").read_text()
    guide.run("--finish")
    prod.install_folders()
    assert [host.path("/etc/quorate/apps/billing").read_text() for host in prod.members] == [new] * 3
    guide.run("--abandon", "found no rotation")


def add_member(prod, guide):
    def serials():
        ports = [f"{host}:{port}" for host in prod.members for port in (2281, 8080, 7000)]
        fetch = "openssl s_client -connect {} 2>/dev/null | openssl x509 -noout -serial"
        return {prod.desk.run(fetch.format(port)) for port in ports}

    old = serials()
    guide.run("renew prod/admin")
    prod.install_folders()
    until("every port has a new certificate", lambda: not serials() & old)

    added = prod.network.add_host("zk4")
    guide.run("add-member prod/admin zk4")
    guide.run("add 4 zk4", "server.4=zk4:2888:3888:observer;;0.0.0.0:2281")
    prod.set_up(added)
    guide.run("promote 4", "4 voters, tolerating 1 failure")
    guide.run("--joined")
    guide.run("install prod/admin")
    prod.members.append(added)
    prod.install_folders()


def change_logins_and_settings(prod, guide):
    desk = prod.desk
    desk.run("cp -a prod/admin old-admin")
    Guide("members", desk).run("--memory 2G")
    guide.run("remove-app prod/admin solr", own={"solr": "mail"})
    guide.run("new-password prod/admin billing")
    guide.run("prod/admin super")
    desk.run("quorate setup set prod/admin audit.enable=true")
    prod.install_folders()

    for host in prod.members:
        host.run("systemctl reload quorate")
        desk.run_until(f"{CURL} https://{host}:8080/commands/configuration", '"max_client_cnxns": 200')
        for folder in "old-admin", "old-admin/apps/billing", "old-admin/apps/mail":
            login = f"QUORATE_CONTEXTS_FILE={folder}/contexts.json quorate ls / --server {host}:2281"
            desk.run_until(f"! {login}", "wrong user or password")
    desk.run("quorate tenant list --auth-file old-admin/auth", "refuses this token", status=1)
    desk.run("quorate tenant list && rm -r old-admin", "billing")


def remove_member(prod, guide):
    leader = prod.leader()
    successor = next(host for host in prod.members if host is not leader)
    guide.run("member list", "leader", "4 voters, tolerating 1 failure")
    guide.run("transfer 2", f"server {successor.name[-1]} leads", own={"2": successor.name[-1]})
    assert prod.leader() is successor

    # The removal of a leader begins with a transfer.
    prod.desk.run("quorate member transfer 4")
    assert "elect" not in guide.run("remove 4", "3 voters, tolerating 1 failure")
    systemctl("stop", prod.members.pop())
    guide.run("remove-member prod/admin zk4")
    guide.run("install prod/admin")
    prod.install_folders()


def monitor(prod, guide):
    guide.run("quorate status", "3 of 3 voters up")
    guide.run("/readyz")
    guide.run(
        "/metrics", "memory_tree_bytes", "quorate_certificate_days_left", "quorate_peer_unreachable_seconds"
    )
    head = prod.desk.run(f"{CURL} --dump-header - --output /dev/null https://zk1:7000/metrics")
    assert f"content-type: {METRICS_FORMAT}" in head.lower().splitlines(), head
    for path in "livez", "startupz", "commands/monitor":
        prod.desk.run(f"{CURL} --fail https://zk1:8080/{path}")
    assert any(re.search("audit.*shop.*create", host.output()) for host in prod.members)

    # The restarts of the upgrade apply this.
    guide.run("audit.file=audit.log")
    prod.install_folders()


def check_audit_file(prod, _guide):
    for host in prod.members:
        host.run("cat /var/lib/quorate/audit.log", "operation=serverStart")


def inspect(prod, guide):
    desk = prod.desk
    for end, part in {
        "writes --once": "shop",
        "watches --once": "shop",
        "top / --once": "/shop",
        "du /": "/shop",
        "quorate sessions": prod.session,
    }.items():
        assert "warning" not in guide.run(end, part)
    guide.run("/locks/job", prod.session, "shop", own={"/locks": "/shop/locks"})

    desk.run("quorate shell -e 'create /app x' -e 'create /app/config old'")
    moment = {"03:00": now()}
    desk.run("quorate deleteall /app")
    desk.run_until(guide.command("--since 1h"), "delete", "super")
    guide.run("03:00 --dry-run", "/app/config", own=moment)
    guide.run("--yes", own=moment)
    desk.env["EDITOR"] = "sed -i s/old/new/"
    guide.run("edit /app/config")

    other = prod.network.add_host("other")
    other.configure(None, *BASICS, "clientPort=2181")
    other.start()
    serve([other])
    guide.run("other:2181/solr", own={"/solr": "/app"})
    other.run("quorate get /app/config", "new")
    other.stop()

    idle = desk.spawn("sleep 600 | " + as_application("billing", "shell"))
    desk.run_until("quorate sessions", "billing")
    desk.run("quorate sessions close --user sasl:billing --yes", "billing")
    idle.kill()

    # The restarts of the upgrade apply these settings.
    guide.run("historySizeInMb=4096")
    prod.install_folders()


def change_data(prod, guide):
    desk = prod.desk
    guide.run("shop/password")
    guide.run("--context shop", "hello")
    guide.run("use prod")
    guide.run("the current context", typed="get /shop/hello\n")
    guide.run("one command", "shop")
    guide.run("no `shell`", "shop")
    guide.run("status --json", "healthy")

    guide.run("tree /app", "config")
    guide.run("--older 7d")
    desk.write("config.json", "{}")
    guide.run("--file config.json")
    guide.run("what it would delete", "/app/config")
    guide.run("/app app.jsonl")
    desk.run("quorate deleteall /app")
    guide.run("back to /app")
    desk.run("quorate get /app/config", "{}")

    for end in "quorate console", "console --write":
        desk.run_until(f"timeout 2 {guide.command(end)}", "http://127.0.0.1:", status=124)


def change_tenants(prod, guide):
    desk = prod.desk
    for name in "solr", "kafka", "monitor":
        desk.run("quorate setup add-app prod/admin " + name)
    prod.install_folders()
    guide.run("256Mi", "tenant solr added at /solr", "isolated")
    desk.run_until(as_application("solr", "ls /"))

    desk.run("quorate create /kafka topics")
    guide.run("--mode report")
    read = as_application("monitor", "get /kafka --server zk1:2281")
    desk.run_until(read, "topics")
    guide.run("tenant list", "sasl:monitor")
    guide.run("--mode enforce")
    desk.run_until(read, "topics")
    desk.run(guide.command("--delete-data") + " --yes")


def upgrade(prod, guide):
    for host in prod.members:
        guide.run("quorate /usr/bin/", on=host)
        guide.run("restart quorate", on=host)
        guide.run("status --wait", "3 of 3 voters up", "leads")


def troubleshoot(prod, guide):
    prod.desk.run("cp -r prod/admin/apps/shop bundle")
    guide.run("quorate ls /", "hello")
    guide.run("quorate status", "3 of 3 voters up")
    guide.run("--check " + CONFIG, "configuration is valid", on=prod.members[0])


def replace_machine(prod, guide):
    host = prod.members[1]
    host.kill()
    host.run(f"rm -r {DATA} /etc/quorate /etc/systemd/system/quorate.service*")

    host.run(f"cp -r {prod.desk.directory}/prod/zk2 .")
    guide.run("install zk2", on=host)
    guide.run("--now quorate", on=host)
    host.run("rm -r zk2")


def replace_disk(prod, guide):
    host = prod.members[0]
    systemctl("stop", host)
    prod.desk.run_until("quorate status", "2 of 3 voters up", "leads")

    # Only the server lines have the TLS port, at which a recovery must notice the leader.
    recover = f"sudo -u quorate quorate recover {CONFIG} --dry-run"
    host.run(recover, "has a leader", status=1)
    host.run(recover + " --tls-ca /etc/quorate/members-ca.crt", "may have a leader", status=1)

    guide.run(" copy", on=host)
    guide.run(">alone.cfg", on=host)
    append(host, "alone.cfg", pages.settings(guide.page, "superPasswordFile"))
    host.start(guide.command("--config alone.cfg"))
    shell = "quorate shell --server localhost:12181"
    login = '-e "addauth digest super:$(cat /etc/quorate/users/super)"'
    host.run_until(f"{shell} {login} -e 'get /shop/hello'", "world")
    host.run(f"{shell} get /shop/hello", "Insufficient permission", status=1)
    host.stop()

    replace_disks(prod, host)
    systemctl("start", host)


def back_up(prod, guide):
    guide.run("--at 03:00", "before.gz holds", own={"03:00": now()})
    guide.run("/etc/quorate/token", "holds", on=prod.members[0])

    prod.desk.env |= Seaweed(prod.network.site, ROUTER).variables
    url = re.search(r"(\S+) holds", guide.run("save s3://backups/zookeeper"))[1]
    guide.run("--keep 7 s3://backups/zookeeper")
    guide.run("list s3://backups/zookeeper", url)
    guide.run("save tree.gz", "tree.gz holds")

    tools = Guide("tools", prod.desk)
    prod.desk.run("quorate set /app/config changed")
    tools.run("file:tree.gz /app", "/config", status=1)
    tools.run("from the newest backup")
    tools.run("file:tree.gz /app")


def restore(prod, guide):
    options = f"--end-sessions --epoch 1000 --data-dir {DATA}"
    places = [f"{options}  # {host.name[-1]} on {host}" for host in prod.members]
    guide.run("restore tree.gz", "Stop every member", *places, status=2)
    for host in prod.members:
        host.run(f"install -m 600 {prod.desk.directory}/tree.gz .")

    first = prod.members[0]
    systemctl("stop", first)
    prod.desk.run_until("quorate status", "2 of 3 voters up", "leads")
    guide.run("--epoch 1000", "Stop every member first", on=first, status=1)

    systemctl("stop", *prod.members)
    outputs = [guide.run("--epoch 1000", "lineage: ", on=host) for host in prod.members]
    assert len({re.search("lineage: .*", output)[0] for output in outputs}) == 1, outputs
    systemctl("start", *prod.members)
    old_session = prod.session
    assert prod.expect_new_session() > 0, "the later writes are still there"
    prod.desk.run("quorate get /shop/hello", "world")

    prod.desk.run("quorate set /shop/hello restored")
    prod.stop_application()
    systemctl("stop", *prod.members)
    for host in prod.members:
        guide.run("--undo", "got back", "stop the applications first", on=host)
    systemctl("start", *prod.members)
    prod.desk.run_until("quorate get /shop/hello", "world")

    # The old data has the old session, which keeps its lock until it expires.
    prod.desk.run("quorate ls -l /shop/locks/job", old_session)
    prod.desk.run(f"quorate sessions close {old_session} --yes")
    prod.start_application()


def recover(prod, guide):
    # The leader has every acknowledged write.
    kept = prod.leader()
    lost = [host for host in prod.members if host is not kept]
    for host in lost:
        host.kill()
    prod.desk.run_until(guide.command("quorate status"), "no quorum: 1 of 3", status=1)

    systemctl("stop", kept)
    guide.run("--dry-run", f"{lost[0]}:2281 does not reply", on=kept)
    steps = guide.run("--end-sessions", on=kept, typed=kept.name[-1] + "\n")
    systemctl("start", kept)
    prod.desk.run_until("quorate status", "1 of 1 voters up")

    replace_disks(prod, *lost)
    systemctl("start", *lost)
    prod.desk.run_until("quorate status | grep -c 'observer.*serves'", "2")
    (reconfig,) = printed(steps, "reconfig")
    prod.desk.run("quorate shell", typed=reconfig + "\n")
    assert prod.expect_new_session() == 0
    prod.lock_again()


def follow(prod, guide):
    desk, standbys = prod.desk, prod.start_standbys()
    guide.run("install standby/admin")
    desk.run_until("quorate status", "3 of 3 running, 3 serving")
    assert "not known to enforce" not in desk.run("quorate status")
    desk.run_until("QUORATE_CONTEXTS_FILE=standby/admin/apps/shop/contexts.json quorate get /hello", "world")
    assert "setting:" not in guide.run("--context standby", "has exchanged the members")

    # The old servers serve the application until it has moved.
    assert prod.lost_writes() == 0
    prod.move(standbys, "standby/admin/apps/shop")


def as_application(name, arguments):
    return f"QUORATE_CONTEXTS_FILE=prod/admin/apps/{name}/contexts.json quorate {arguments}"


def replace_disks(prod, *hosts):
    for host in hosts:
        host.run(f"rm -r {DATA}")
    prod.install_folders(hosts)


def append(host, file, lines):
    host.run(f"cat >>{file}", typed="".join(f"{line}\n" for line in lines))


def now():
    return datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
