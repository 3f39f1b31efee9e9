"""The console shows the usage and the refusals of tenants, and the holes."""

from system.console.world import start_console
from system.kit.client import Client
from system.kit.programs import QUORATE, Product


def test_usage_refusals_and_holes(site, ensemble, browser, tmp_path):
    token = tmp_path / "token"
    token.write_text("token-of-the-administrator")
    settings = {"admin.enableServer": "true", "quorate.tenants": "true", "quorate.adminTokenFile": str(token)}
    servers = ensemble(Product.QUORATE, size=3, settings=settings)
    admin = ",".join(f"{server.address}:{server.admin_port}" for server in servers)
    flags = ["--server", servers.connect_string, "--admin", admin, "--auth-file", token]
    site.run([QUORATE, "tenant", "add", "solr", "--writer", "ip:127.0.0.9", "--bytes", "256Mi", *flags])
    site.run([QUORATE, "tenant", "add", "kafka", "--writer", "ip:10.0.0.0/8", "--nodes", "2", *flags])
    with Client(servers.members[0], wait_seconds=60) as client:
        created = [client.create(path, b"data") == 0 for path in ["/solr/a", "/kafka/a", "/kafka/b"]]
    assert created == [False, True, False]

    browser.open(start_console(site, *flags))
    browser.expect("#verdict", "Tenants: 2, isolated")
    browser.expect("#tenant-table", "2 of 2\t4 B\t0\t1", "0 B of 256 MiB\t1\t0")

    # A stopped member exposes nothing.
    member = servers.members[0]
    member.kill()
    browser.resize(1280, 900)
    browser.expect("#verdict", "2 of 3 voters up", "Tenants: 2, isolated")
    browser.expect("#tenant-table", "Incomplete", "/solr")

    member.settings["quorate.tenants"] = "false"
    member.write_config()
    member.start()
    browser.expect("#verdict", "3 of 3 voters up", "not isolated", "NotIsolated: hole: member 1")
