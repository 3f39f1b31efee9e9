"""Machines that differ from those of the manual: in their addresses, mounts and editors."""

import pytest

from system.kit.clock import until
from system.manual.hosts import CONFIG, serve
from system.manual.procedures import BASICS, server_lines, start_ensemble, start_tls_ensemble

pytestmark = pytest.mark.ci

CHECK = "quorate server --check " + CONFIG
STATUS = "quorate status zk1,zk2,zk3"
ALL_ADDRESSES = "quorumListenOnAllIPs=true"


def assert_no_recovery(*texts):
    for text in texts:
        assert not any(advice in text for advice in ("quorate recover", "restore a", "autocreate")), text


def test_own_name_at_loopback_is_named_with_its_remedy(network):
    hosts = network.old
    for number, host in enumerate(hosts, 1):
        host.configure(number, *BASICS, *server_lines(hosts))
        assert ALL_ADDRESSES not in host.run(CHECK)
        host.write("/etc/hosts", *(f"{'127.0.1.1' if it is host else it.address} {it}" for it in hosts))
        host.run(CHECK, "127.0.1.1:3888", ALL_ADDRESSES)
        host.start()

    step = "next step: set " + ALL_ADDRESSES
    status = network.desk.run_until(STATUS, "127.0.1.1:3888", "may have the data", step, status=1)
    until("the log has the reason", lambda: "may have the data" in hosts[0].output())
    assert_no_recovery(status, hosts[0].output())

    for host in hosts:
        assert "loopback address 127.0.1.1:3888" in host.output()
        host.stop()
        host.edit_config(ALL_ADDRESSES)
        assert "loopback" not in host.run(CHECK)
        host.start()
    assert "loopback" not in network.desk.run_until(STATUS, "3 of 3 voters up")


def test_recovery_is_advised_only_once_the_unreachable_voter_stops(network):
    one, two, three = start_ensemble(network)
    one.stop()
    three.stop()
    one.block([two], 3888)
    two.block([one], 3888)
    # Only the status can tell for the second server that the first one runs.
    two.block([one], 2181)
    one.start()

    replies = [f"the client port of server {number} replies" for number in (1, 2)]
    for command in STATUS, STATUS + " --json":
        assert_no_recovery(network.desk.run_until(command, *replies, status=1))
    assert_no_recovery(one.run_until("curl -s 127.0.0.1:8080/readyz", replies[1]))

    two.stop()
    one.run_until("curl -s 127.0.0.1:8080/readyz", "see `quorate recover`")


def test_voter_with_only_a_tls_port_counts_as_running(network):
    start_tls_ensemble(network)
    one, two, three = network.old
    one.stop()
    three.stop()
    one.block([two], 3888)
    two.block([one], 3888)
    one.start()
    assert_no_recovery(one.run_until("curl -s 127.0.0.1:8080/readyz", "the client port of server 2 replies"))


def test_member_that_loses_its_address_is_named(network):
    host = network.old[0]
    host.configure(1, *BASICS, *server_lines(network.old), "server.1=192.0.2.1:2888:3888;2181")
    host.run(CHECK, "not an address of this machine", ALL_ADDRESSES)
    host.run(f"quorate server {CONFIG} electionPortBindRetry=1", ALL_ADDRESSES, status=14)

    host.run("ip address add 192.0.2.1/32 dev lo")
    host.start()
    until("it listens", lambda: "at=192.0.2.1:3888" in host.output())
    host.run("ip address del 192.0.2.1/32 dev lo")
    until("it warns", lambda: "192.0.2.1:3888, which is no longer its address" in host.output())


def test_read_only_directory_has_the_remedy_of_its_environment(network):
    host, closed = network.desk, "/var/lib/closed"
    host.run(f"mkdir {closed} && mount -t tmpfs -o ro none {closed}")
    host.run(f"INVOCATION_ID=1 quorate server dataDir={closed}", f'ReadWritePaths="{closed}"', status=3)
    host.run(f"quorate server --check dataDir={closed}", "cannot write", status=3)

    container = "quorate server --container"
    users = "ZOO_ENABLE_AUTH=yes ZOO_SERVER_USERS=app ZOO_SERVER_PASSWORDS=word"
    host.run(f"TMPDIR={closed} ZOO_DATA_DIR=/var/lib/data {users} {container}", "mount a tmpfs", status=2)
    host.run(f"ZOO_DATA_DIR={closed} ZOO_DATA_LOG_DIR={closed} {container}", "a writable volume", status=2)


def test_only_the_journal_gets_priorities(network):
    start = "touch journal; JOURNAL_STREAM=$(stat -c %d:%i journal) quorate server missing.cfg"
    assert network.desk.run(f"{start} 2>journal; cat journal").startswith("<3>quorate server: ")
    assert network.desk.run(start, status=2).startswith("quorate server: ")


def test_token_and_jaas_files_may_have_a_byte_order_mark(network):
    host, module = network.desk, "org.apache.zookeeper.server.auth.DigestLoginModule"
    host.write("token", "\ufeffsesame")
    host.write("jaas", f'\ufeffServer {{ {module} required user_app="word"; }};')
    files = "quorate.adminTokenFile=token", "java.security.auth.login.config=jaas"
    host.configure(None, *BASICS, "clientPort=2181", *files)
    assert "no section" not in host.run(CHECK + " sessionRequireClientSASLAuth=true")
    host.start()
    serve([host])
    post = "curl -s -X POST 127.0.0.1:8080/v1/transfer -H 'Authorization: Bearer {}'"
    assert ["invalid token" in host.run(post.format(token)) for token in ("other", "sesame")] == [True, False]


def test_snapshot_that_ends_with_a_failed_write_causes_no_warning(network):
    host = network.desk
    host.configure(None, *BASICS, "clientPort=2181", "snapCount=10")
    host.start()
    serve([host])
    # The session stays open, so that all txns but the first are errors.
    host.spawn("(yes 'create /missing/child' | head -n 40; sleep 600) | quorate shell --server desk")
    host.run_until(f"ls {host.data_dir}/version-2 | grep -E '^snapshot.[1-9a-f][0-9a-f]?$'")
    host.kill()
    host.start()
    serve([host])
    assert "repeats the last zxid" not in host.output()
