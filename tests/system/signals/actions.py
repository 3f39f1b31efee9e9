"""What happens in the situations. Each action begins a fault, yields, and then follows the advice."""

import contextlib
import json
import os
import re
import resource
import shlex
import shutil
import signal
import socket
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

from kazoo.handlers.threading import KazooTimeoutError

from system.kit.clock import until
from system.kit.limits import MIB, filled
from system.kit.programs import JAVA, QUORATE, install_shell
from system.manual.production import CONFIG, DATA, systemctl
from system.signals.stage import ALL, APP, CLOCK_FAULT, DISK_FAULT, Stage, Write, repeating

LARGE_BUFFER = f"jute.maxbuffer={4 * MIB}"
CONNECTIONS_MAX = 8
# `openssl x509` cannot set both dates before version 3.4.
AUTHORITY = """
    [ca]
    default_ca = own
    [own]
    database = index.txt
    new_certs_dir = .
    rand_serial = yes
    unique_subject = no
    default_md = sha256
    copy_extensions = copy
    policy = policy
    [policy]
    commonName = supplied"""


def idle(stage: Stage):
    stage.is_idle = True
    yield
    stage.is_idle = False


def locks(stage: Stage):
    bundle = stage.bundle(APP)
    properties = {
        "java.security.auth.login.config": bundle / "jaas.conf",
        "zookeeper.fips-mode": "false",
        "zookeeper.client.secure": "true",
        "zookeeper.clientCnxnSocket": "org.apache.zookeeper.ClientCnxnSocketNetty",
        "zookeeper.ssl.trustStore.location": bundle / "truststore.p12",
        "zookeeper.ssl.trustStore.passwordPath": bundle / "truststore.password",
    }
    options = [f"-D{key}={value}" for key, value in properties.items()]
    servers = (bundle / "connectString").read_text().strip()
    stage.site.run([*JAVA, *options, Path(__file__).with_name("Locks.java"), servers])
    lines = [line for service in stage.services.values() for _, line in service.lines]
    assert any("result=failure" in line for line in lines), "the audit log has no failed request"
    yield


def rolling_restart(stage: Stage):
    # The first restarts are quick, and the others long enough for the peers to warn.
    for down_seconds in 0, 6:
        for member in ALL:
            stage.restart(member, down_seconds=down_seconds)
            for host in stage.members:
                reply = stage.desk.run(f"curl -sS --cacert prod/admin/ca.crt https://{host}:8080/v1/member")
                assert json.loads(reply)["serving"], f"status --wait has ended before {host} serves"
    yield


def transfers(stage: Stage):
    for member in ALL * 2:
        stage.quorate(f"member transfer {member}")
        time.sleep(3)
    yield


def backups(stage: Stage):
    _grow_tree(stage, 10)
    with repeating(lambda: stage.quorate("snapshot save backups/"), 10):
        yield


def tcp_checks(stage: Stage):
    def check():
        for host in stage.members:
            for port in 2281, 2888, 3888, 7000, 8080:
                # Only a leader needs its quorum port.
                with contextlib.suppress(*[ConnectionRefusedError] * (port == 2888)):
                    socket.create_connection((host.address, port)).close()

    with repeating(check, 1):
        yield


def stopped(stage: Stage, *members: int):
    for member in members:
        stage.services[member].stop()
    yield
    for member in members:
        stage.services[member].start()


def silent_machine(stage: Stage, member: int):
    with _firewall(stage, member, "INPUT"), _firewall(stage, member, "OUTPUT"):
        stage.services[member].stop(signal.SIGKILL)
        yield
    stage.services[member].start()


def removed_member(stage: Stage):
    """Adds a fourth member, removes it again, and forgets to stop it."""
    host = stage.network.add_host("zk4")
    stage.quorate("setup add-member prod/admin zk4")
    host.run(f"install {QUORATE} /usr/bin/quorate")
    stage.install_folder(host)
    stage.quorate("member add 4 zk4")
    systemctl("start", host)
    stage.quorate("member promote 4")
    stage.quorate("member remove 4 --yes")

    # For five minutes, the members take it for a removal in progress.
    time.sleep(280)
    assert not any("NonMemberFollows" in line for it in stage.services.values() for _, line in it.lines)
    yield
    systemctl("stop", host)


def forgotten_promotion(stage: Stage, member: int):
    """Adds a member again, as after the loss of its machine, and forgets to give it its vote."""
    stage.services[member].stop()
    stage.quorate(f"member remove {member} --yes")
    stage.host(member).run(f"rm -r {DATA}/version-2")
    stage.quorate(f"member add {member} {stage.host(member)}")
    stage.services[member].start()

    # For a minute, the member takes it for an addition in progress.
    time.sleep(40)
    assert not any("VoteMissing" in line for _, line in stage.services[member].lines)
    yield
    stage.quorate(f"member promote {member}")


def wrong_clock(stage: Stage, member: int, ahead: timedelta):
    link = stage.host(member).path(CLOCK_FAULT)
    link.symlink_to(str(int(ahead.total_seconds())))
    yield
    link.unlink()


def closed_port(stage: Stage, member: int, port: int):
    with _firewall(stage, member, f"INPUT --in-interface eth0 --protocol tcp --dport {port}"):
        yield


def crashes(stage: Stage, member: int):
    def crash():
        stage.services[member].stop(signal.SIGKILL)
        # The unit's RestartSec.
        time.sleep(1)
        stage.services[member].start()

    with repeating(crash, 9):
        yield


def frozen_leaders(stage: Stage):
    def freeze():
        leader = until("a member leads", lambda: re.search(r"(\d) leads", stage.status()[1]))
        stage.services[int(leader[1])].freeze(5)

    with repeating(freeze, 6):
        yield


def slow_syncs(stage: Stage, seconds: float, *members: int):
    links = [stage.host(member).path(DISK_FAULT) for member in members]
    for link in links:
        link.symlink_to(f"{seconds} {DATA}")
    yield
    for link in links:
        link.unlink()


def full_disks(stage: Stage):
    _resize_volumes(stage, 1024)
    with contextlib.ExitStack() as files:
        for host in stage.members:
            # Half of the reserve, with which sessions still open.
            files.enter_context(filled(host.path(DATA), free_mib=32))
        yield


def older_disk(stage: Stage):
    """Member 2 returns to an older copy while member 1 lags, so only member 3 has a write."""
    services, second = stage.services, stage.host(2)
    services[1].stop()
    services[2].stop()
    second.run(f"cp -a {DATA} {DATA}.copy")
    services[2].start()
    until("the write succeeds", lambda: stage.write_as_new_client(3) is Write.SUCCEEDS)

    # A member marks its applied txns within a second.
    time.sleep(2)
    services[3].stop()
    services[2].stop()
    second.run(f"rm -r {DATA} && mv {DATA}.copy {DATA}")
    services[1].start()
    services[2].start()

    # The new epoch must not be below that of member 3.
    for _ in range(2):
        until("the others serve", lambda: stage.write_as_new_client(1) is Write.SUCCEEDS)
        services[2].stop()
        services[2].start()
    until("the others serve", lambda: stage.write_as_new_client(1) is Write.SUCCEEDS)
    services[3].start()
    yield
    stage.host(3).run(f"find {DATA} -name 'replaced-*' -delete")


def no_room_for_snapshot(stage: Stage):
    _grow_tree(stage, 10)
    for host in stage.members:
        used_mib = shutil.disk_usage(host.path(DATA)).used // MIB
        host.run(f"mount -o remount,size={used_mib + 8}m /var/lib")
    stage.install_change("set prod/admin snapCount=100")
    stage.reload()
    yield
    _resize_volumes(stage, 1024)


def large_tree(stage: Stage, mib: int):
    _grow_tree(stage, mib)
    yield
    stage.quorate(f"deleteall /{APP}/large")


def no_memory_limit(stage: Stage):
    # The tests themselves may run under a limit.
    for host in stage.members:
        host.run("mount -t tmpfs none /sys/fs/cgroup")
    stage.restart(*ALL)
    yield
    stage.install_change("set prod/admin --memory 1G")
    for service in stage.services.values():
        service.host.run("umount /sys/fs/cgroup")
        service.limit_memory(1024)
    stage.restart(*ALL)


def few_descriptors(stage: Stage, member: int):
    pid = stage.services[member].process.pid
    owner, limit = os.stat(f"/proc/{pid}"), resource.getrlimit(resource.RLIMIT_NOFILE)[1]

    def set_limit(count: int):
        # Root may lack the capability for the limits of another user.
        user = ["setpriv", f"--reuid={owner.st_uid}", f"--regid={owner.st_gid}", "--clear-groups"]
        stage.site.run([*user, "prlimit", f"--pid={pid}", f"--nofile={count}:"])

    # Clients may take half of so low a limit.
    set_limit(80)
    for _ in range(42):
        stage.start_client(member)
        time.sleep(0.1)
    yield
    set_limit(limit)


def too_many_connections(stage: Stage, *members: int):
    for member in members:
        for _ in range(CONNECTIONS_MAX + 1):
            stage.start_client(member)
    yield
    stage.install_change("set prod/admin maxClientCnxns=200")
    stage.reload()


def tool_among_too_many_connections(stage: Stage):
    stage.is_tool_beside_application = True
    yield from too_many_connections(stage, *ALL)


def wrong_password(stage: Stage, member: int):
    def log_in():
        client = stage.connect(member, password="last-years", seconds=1)
        assert not client or stage.write(client) is Write.GETS_NO_REPLY

    with repeating(log_in, 1):
        yield


def certificates(stage: Stage, age: timedelta, left: timedelta):
    """Replaces the certificates that clients see."""
    desk = stage.desk
    desk.write("authority.cnf", *map(str.strip, AUTHORITY.splitlines()))
    desk.write("index.txt")
    start, end = (f"{datetime.now(UTC) + offset:%Y%m%d%H%M%SZ}" for offset in (-age, left))
    for host in stage.members:
        old = f"prod/{host}/server.pem"
        desk.run(
            f"openssl pkey -in {old} -out {host}.pem && openssl req -new -key {old} -subj /CN={host} "
            f"-addext subjectAltName=DNS:{host},DNS:localhost -out request.pem && "
            "openssl ca -batch -notext -config authority.cnf -in request.pem -cert prod/admin/ca.crt "
            f"-keyfile prod/admin/ca.key -startdate {start} -enddate {end} >>{host}.pem"
        )
        file = "/etc/quorate/server.pem"
        host.run(f"install -m 640 -g quorate {desk.directory}/{host}.pem {file}.new && mv {file}.new {file}")
    if left < timedelta(minutes=1):
        time.sleep(left.total_seconds())
    yield
    stage.install_change("renew prod/admin")


def backup_directory_missing(stage: Stage, member: int):
    """Takes the directory of the scheduled backups from one member, three hours after one was due."""
    folder, host = "/var/lib/quorate-backups", stage.host(member)
    job = "sudo -u quorate /usr/bin/quorate setup run-backup"
    stage.install_change(f"backup prod/admin {folder}")
    host.run(
        f"mv {folder} {folder}.away && ! {job} && touch -d '3 hours ago' /etc/quorate/quorate-backup.json"
    )
    yield
    host.run(f"mv {folder}.away {folder} && {job} && quorate snapshot check {folder}/*")


def forgotten_setting(stage: Stage, member: int, *, writes_through: int):
    """Leaves one member without `LARGE_BUFFER`, and tries a write that needs it."""
    stage.host(member).edit_config(without="jute.maxbuffer", file=CONFIG)
    stage.restart(member)
    expected = Write.GETS_NO_REPLY if writes_through == member else Write.SUCCEEDS
    assert stage.write_as_new_client(writes_through, 3 * MIB, seconds=20) is expected
    yield
    stage.host(member).edit_config(LARGE_BUFFER, file=CONFIG)
    stage.restart(member)
    assert stage.write_as_new_client(member, 3 * MIB, seconds=20) is Write.SUCCEEDS


def dns_outage(stage: Stage):
    names = stage.desk.path("/etc/hosts").read_text().splitlines()
    for host in stage.members:
        host.write("/etc/hosts", "127.0.0.1 localhost")
    yield
    for host in stage.members:
        host.write("/etc/hosts", *names)


def stalled_journal(stage: Stage, member: int):
    """Opens connections, which have lines at the level `debug`, while nobody reads the log."""

    def connect():
        for _ in range(50):
            socket.create_connection((stage.host(member).address, 2281)).close()

    stage.services[member].is_journal_reading.clear()
    with repeating(connect, 0.15):
        yield
    stage.services[member].is_journal_reading.set()


def stalled_audit_log(stage: Stage, member: int):
    service = stage.services[member]
    writer, reader = (stage.connect(member) for _ in range(2))
    path, session = writer.create("/" + "x" * 2000), writer.client_id
    service.is_journal_reading.clear()
    replies = []

    def do_writes_wait() -> bool:
        replies.extend(writer.set_async(path, b"") for _ in range(200))
        with contextlib.suppress(KazooTimeoutError):
            return not replies[-1].get(timeout=5)
        return True

    until("writes wait for the audit log", do_writes_wait)
    with repeating(lambda: reader.exists_async(path).get(timeout=8), 1):
        yield
    service.is_journal_reading.set()

    def count_records() -> int:
        return sum("operation=setData" in line for _, line in service.lines)

    version = until("the writer writes", lambda: writer.retry(writer.set, path, b"")).version
    until("each write has its audit record", lambda: count_records() == version)
    assert writer.client_id == session


def audit_in_journal(stage: Stage):
    yield
    command = re.search(r"`quorate setup (set .*?)`", stage.remedy)
    assert command, f"the remedy has no command: {stage.remedy}"
    _, _, *settings = shlex.split(command[1])
    stage.install_change(shlex.join(["set", "prod/admin", *settings]))
    stage.restart(*ALL)


@contextlib.contextmanager
def _firewall(stage: Stage, member: int, rule: str):
    install_shell("need iptables")
    stage.host(member).run(f"sudo iptables --append {rule} --jump DROP")
    yield
    stage.host(member).run(f"sudo iptables --delete {rule} --jump DROP")


def _resize_volumes(stage: Stage, mib: int) -> None:
    for host in stage.members:
        host.run(f"mount -o remount,size={mib}m /var/lib")


def _grow_tree(stage: Stage, mib: int) -> None:
    """Adds this much below /large, or else as much as the ensemble accepts."""
    client, size = stage.application, 50_000
    client.create("/large")
    for _ in range(mib * MIB // size):
        if stage.write(client, size, "/large", seconds=30) is Write.IS_REFUSED:
            until("small writes are refused", lambda: stage.write(client, 1, "/large") is Write.IS_REFUSED)
            return
