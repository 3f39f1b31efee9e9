"""The tools on a member whose admin port listens only on loopback."""

import pytest

from system.kit.client import Client
from system.manual.procedures import start_ensemble, start_standalone

pytestmark = pytest.mark.ci

LOOPBACK = "admin.serverAddress=127.0.0.1"
SERVERS = "QUORATE_SERVER=zk1:2181,zk2:2181,zk3:2181"
BACKUP = "quorate snapshot save backups/ --keep 7"


def test_backup_job_and_troubleshooting_work_on_a_member(network):
    members = start_ensemble(network, LOOPBACK)
    for host in members:
        assert "cannot" not in host.run(f"{SERVERS} quorate lock /cron/backup -- {BACKUP}", "holds")

    for command in "top --once", "sessions", "history /cron", "undo /cron --to 0s --dry-run":
        members[1].run(f"quorate {command} --server zk1:2181")
        network.desk.run(f"quorate {command} --server zk1:2181", LOOPBACK, status=1)

    with Client(members[0]):
        members[1].run_until("quorate sessions", " unknown ", "left out")


def test_loopback_port_is_found_although_authentication_is_enforced(network):
    members = start_ensemble(network, LOOPBACK, "enforce.auth.enabled=true", "enforce.auth.schemes=digest")
    members[1].run_until(f"{SERVERS} quorate status", "3 of 3 voters up")
    members[1].run_until(f"{SERVERS} {BACKUP}", "holds")


def test_backup_job_works_beside_apache_zookeeper(network):
    host = start_standalone(network, is_apache=True)
    host.write("super", network.desk.path("super").read_text())
    # On a busy machine, the first reply of ZooKeeper's admin port can come after the search has ended.
    host.run_until(f"QUORATE_SERVER=zk1:2181 {BACKUP} --auth-file super", "holds")


def test_loopback_port_of_another_server_is_not_used(network):
    host = network.old[0]
    host.start(f"quorate server dataDir=other clientPort=2182 {LOOPBACK}")
    host.start("quorate server dataDir=own clientPort=2181 clientPortAddress=zk1 admin.enableServer=false")
    host.run_until("quorate sessions --admin localhost:8080")
    host.run_until("quorate status zk1:2181")
    host.run(f"QUORATE_SERVER=zk1:2181 {BACKUP}", "cannot find an admin port", status=1)
