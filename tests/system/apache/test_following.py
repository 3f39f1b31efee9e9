"""A Quorate standby that follows three members of Apache ZooKeeper, which do not know it."""

import re

import pytest
from kazoo.exceptions import SessionExpiredError

from system.apache.clients import CONNECTION_ERRORS, Kazoo, retry
from system.apache.servers import LOCAL, SHORT_TICKS, Z38, Q, following, on_one_host, promote, releases
from system.kit.clock import until
from system.kit.ensemble import Ensemble, Server, kill, serve, start
from system.kit.security import quorum_tls, stores

ERRORS = (*CONNECTION_ERRORS, SessionExpiredError)

pytestmark = releases(ci=Z38)


def test_standby_survives_a_leader_never_votes_and_is_promoted(site, apache):
    source = on_one_host(site, apache, (1, 2, 3), {})
    source.start()
    standby = on_one_host(site, Q, [100], following(source) | {"clientPortAddress": "127.0.0.100"})
    standby.start()
    near, far = (site.enter_context(Kazoo(one.connect_string, 10)) for one in (standby, source))
    near.create("/n", b"0")
    near.create("/mine", ephemeral=True)

    def write(*numbers):
        for number in numbers:
            retry(near.set, "/n", b"%d" % number, errors=ERRORS)

    write(*range(1, 100))
    leader = source.leader()
    leader.kill()
    write(*range(100, 200))
    far.sync("/n")
    assert far.get("/n")[0] == b"199"
    assert far.exists("/mine"), "the session was lost with the leader"
    assert far.get("/zookeeper/config")[0].count(b"server.") == 3
    leader.start()
    serve([leader])

    # The leader and the standby are no quorum. The leader notices that before the timeout.
    _, *followers = source.by_role()
    kill(followers)
    with pytest.raises((*ERRORS, near.handler.timeout_exception)):
        near.set_async("/n", b"200").get(timeout=10)
    start(followers)
    serve([*source, *standby])
    write(201)

    # The promotion is refused until the sessions that clients lost with their servers have expired.
    far.stop()
    until("the standby is promoted", lambda: promote(standby).returncode == 0, 60)
    write(202)
    near.check_session("/mine")
    far.start(60)
    assert far.get("/n")[0] == b"201", "a write reached the source after the promotion"


def test_quorum_tls_admits_a_standby_unless_its_certificate_names_another_host(site, apache):
    issue = "openssl req -x509 -subj /CN=client -key client.key -CA ca.pem -CAkey ca.key -days 2"
    script = f"{issue} -addext basicConstraints=CA:FALSE | cat client.key - >foreign.pem"
    site.run(["bash", "-o", "pipefail", "-c", script], cwd=site.certificates)

    # Without `fips-mode`, ZooKeeper 3.9.5 compares the host names of its peers, as 3.8 and 3.10 do.
    settings = SHORT_TICKS | quorum_tls(site.certificates) | {"fips-mode": "false"}
    source = Ensemble(site, apache, settings=settings, **LOCAL)
    foreign = Server(site, Q, "foreign", 104, first_port=24200)
    accepted = Server(site, Q, "accepted", 105, first_port=24300)
    for standby in foreign, accepted:
        standby.settings |= SHORT_TICKS | following(source) | stores(site.certificates, "quorate.follow.ssl")
        standby.settings |= {"quorate.follow.sslQuorum": "true", "quorate.follow.clients": None}
    foreign.settings["quorate.follow.ssl.keyStore.location"] = site.certificates / "foreign.pem"

    start([*source, accepted])
    serve([*source, accepted])
    # A standby logs this once a minute, so its first line must not be of a source without a leader.
    foreign.start()
    warning = re.compile("cannot follow the source.*certificate.*")
    assert "name or address" in until("a warning", lambda: warning.search(foreign.output()), 60)[0]
