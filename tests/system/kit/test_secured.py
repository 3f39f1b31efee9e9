"""A secured ensemble serves its owner through a failover, and refuses everyone else."""

import ssl
from types import SimpleNamespace

import pytest

from system.kit.client import NO_AUTH, Client, Connection, listens
from system.kit.ensemble import Server, serve
from system.kit.jute import ERR
from system.kit.programs import Product
from system.kit.security import GUEST, OWNER, certificates, client_context
from system.kit.writer import Writer, root_paths

# A timeout is no refusal.
REFUSED = (ConnectionError, ssl.SSLError)


@pytest.mark.parametrize("product", [pytest.param(Product.QUORATE, marks=pytest.mark.ci), Product.ZOOKEEPER])
def test_secured_ensemble_refuses_strangers(site, ensemble, product):
    leader, *followers = members = ensemble(product, secured=True, highest_leads=True).by_role()
    assert leader.id == 3
    writer = Writer(site, members)

    foreign = certificates(site.directory / "foreign") / "client.pem"
    strangers = [client_context(site.certificates / "ca.pem", one) for one in (None, foreign)]
    for server in leader, followers[0]:
        assert not listens(f"{server.address}:{server.port}")
        for tls in None, *strangers:
            with pytest.raises(REFUSED):
                Client(_target(server, server.tls_port, tls))
        _check_logins(server, writer.acknowledged[0])

    for port in leader.quorum_port, leader.election_port:
        assert listens(_target(leader, port, leader.tls))
        for tls in strangers:
            # An orderly close would prove nothing: it also ends an accepted connection that stays silent.
            with pytest.raises((ssl.SSLError, ConnectionResetError, BrokenPipeError)):
                Connection(_target(leader, port, tls)).read(1)

    leader.kill()
    writer.wait_for_writes()
    leader.start()
    serve(members)
    writer.end()
    assert "/stranger" not in root_paths(leader)


def _check_logins(server: Server, private_path: str) -> None:
    target = _target(server, server.tls_port, server.tls)
    with Client(target) as anonymous:
        assert ERR[anonymous.create("/stranger")] == "SessionClosedRequireSaslAuth"
    with Client(target) as impostor, pytest.raises((PermissionError, *REFUSED)):
        impostor.log_in(OWNER[0], "wrong")
    with Client(target) as guest:
        guest.log_in(*GUEST)
        assert guest.create("/stranger") == NO_AUTH
        for path in "/", private_path:
            guest.send_get(path)
            assert guest.receive()[0] == NO_AUTH


def _target(server: Server, port: int, tls: ssl.SSLContext | None):
    return SimpleNamespace(endpoint=f"{server.address}:{port}", tls=tls)
