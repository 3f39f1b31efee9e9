"""Runs Kafka, Solr and ClickHouse as tenants of an ensemble that `quorate setup` has made.

Each gets only its bundle, and the code blocks of its section "NAME as a tenant" in docs/develop/systems.md.
"""

import re

import pytest

from system.apps import manual
from system.apps.test_apps import HOME, PRODUCT, check_script, install_system, start_script
from system.kit.programs import Product
from system.kit.setup_ensemble import SetupEnsemble
from system.refusals.clients import Driver

pytestmark = pytest.mark.skipif(PRODUCT != Product.QUORATE, reason="only Quorate has `setup`")

# The script in tests/apps for each tenant.
SCRIPTS = {"kafka": "kafka", "solr": "solr", "clickhouse": "chdb"}


def test_manual_has_no_untested_tenant():
    assert manual.tenant_settings().keys() == SCRIPTS.keys()


@pytest.mark.timeout(3600)
@pytest.mark.parametrize("tenant", SCRIPTS)
def test_tenant(site, tenant):
    name = SCRIPTS[tenant]
    directory = install_system(name, HOME / "run" / f"{name}-tenant")
    ensemble = start_ensemble(site, tenant, directory)

    bundle = ensemble.bundle(tenant)
    hosts = (bundle / "connectString").read_text().partition("/")[0]
    script = start_script(site, name, directory, ZK_HOSTS=hosts, BUNDLE=bundle)
    check_script(
        script, directory, lambda is_due, is_spared: is_due and not is_spared, kill_and_roll, ensemble
    )

    # Kafka and Solr would recover from a lost session, too. ClickHouse never resumes one.
    if tenant != "clickhouse":
        logs = "".join(path.read_text() for path in directory.glob("*[0-9].log"))
        sessions = re.findall(r"Session establishment complete .* session id = (\w+)", logs)
        assert len(set(sessions)) < len(sessions), "no session was resumed"
        assert not re.findall(r".*[Ss]ession (?:\w+ has )?expired.*", logs)


@pytest.mark.parametrize("version", ["24.8", "25.8"])
def test_earlier_clickhouse(site, version):
    ensemble = start_ensemble(site, "clickhouse", site.directory)
    config = site.directory / "tenant.xml"
    maps = "<keeper_map_path_prefix>/maps</keeper_map_path_prefix>"
    config.write_text(config.read_text().replace("</clickhouse>", f"{maps}</clickhouse>"))
    # A driver needs only the `site` of its server.
    engine = Driver(ensemble, f"clickhouse-{version}", f"{site.directory}/engine?config-file={config}")

    def query(sql):
        result = engine.request(sql)
        assert not result.startswith("ERROR"), f"{sql}: {result}"
        return result

    assert query("select version()").startswith(f"{version}.")
    query("create database db")
    query("create table db.r (x Int32) engine = ReplicatedMergeTree('/tables/r', 'first') order by x")
    query("create table db.m (k UInt64, v UInt64) engine = KeeperMap('/m') primary key k")
    query("insert into db.m select number, number from numbers(100)")
    ensemble.quorate("ls /clickhouse/tables/r/replicas", "first")

    kill_and_roll(ensemble)
    query("insert into db.m select number, number from numbers(100, 100)")
    assert query("select count(), sum(v) from db.m") == "200,19900"


def start_ensemble(site, tenant, directory):
    """Returns a serving ensemble with this tenant, whose settings it writes into the directory."""
    ensemble = SetupEnsemble(site, tenant, settings=manual.server_settings())
    manual.write_tenant_settings(tenant, ensemble.bundle(tenant), directory)
    return ensemble


def kill_and_roll(ensemble):
    """Kills the leader and starts it again. Then restarts every member, so each client logs in again."""
    leader = ensemble.leader()
    ensemble.kill(leader)
    ensemble.start(leader)
    ensemble.rolling_restart()
