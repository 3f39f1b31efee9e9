"""Apache ZooKeeper keeps sealed entries, and lets nobody forge one."""

from system.kit import security
from system.kit.client import ALL_PERMISSIONS, NO_AUTH, OK, Client
from system.kit.ensemble import serve
from system.kit.jute import ERR
from system.kit.programs import Product
from system.tenants.entries import TENANTS_ON, add_tenant, tenants

SEAL = [(ALL_PERMISSIONS, "super", "")]
ENTRY = "/zookeeper/tenants/app"


def test_zookeeper_loads_the_seal_and_refuses_to_create_it(tmp_path, ensemble):
    jaas = tmp_path / "jaas.conf"
    jaas.write_text(security.JAAS)
    (server,) = ensemble(size=1, first_port=25300, jaas=jaas, settings=TENANTS_ON)
    add_tenant(server, "app", "/app")
    server.stop()

    server.product = Product.ZOOKEEPER
    del server.settings["quorate.tenants"]
    server.start()
    serve([server])

    with Client(server) as stranger, Client(server) as admin:
        admin.authenticate("super:test")
        assert b"sasl:app" in admin.get(ENTRY)
        assert stranger.set(ENTRY, b"{}") == NO_AUTH
        assert stranger.delete(ENTRY) == NO_AUTH
        assert stranger.create("/app/node") == OK
        for client in stranger, admin:
            assert ERR[client.create("/forged", acls=SEAL)] == "InvalidACL"
            assert ERR[client.set_acl("/app/node", SEAL)] == "InvalidACL"
        assert ERR[admin.create("/zookeeper/tenants/forged", acls=SEAL)] == "InvalidACL"

    # The fence is back with the setting, also for what was written meanwhile.
    server.product = Product.QUORATE
    server.settings |= TENANTS_ON
    server.restart()
    serve([server])
    assert tenants(server)["app"]["nodes"] == 2
    with Client(server) as stranger:
        assert stranger.set("/app/node", b"") == NO_AUTH
