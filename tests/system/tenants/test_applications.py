"""Solr and Kafka, unchanged, share an ensemble with TLS by nothing but their tenants' Secrets.

The Secrets are filled in from the operator's golden file. Only the trust store comes from `keytool` instead;
the scenario `tenants` of tests/e2e shows that Java reads the operator's.
"""

import json
import os
import secrets
import sys

from system.apps.manual import APPS
from system.apps.test_apps import HOME, INIT, ISOLATE
from system.kit.client import NO_AUTH, OK, Client
from system.kit.clock import until
from system.kit.programs import TESTS, install
from system.tenants.entries import SUPER, TENANTS_ON, add_tenant, tenants

# Each tenant's user, and a node that its application creates with an open ACL.
NODES = {"search_solr": "/collections/c/state.json", "streams_kafka": "/brokers/topics/t"}


def test_solr_and_kafka_share_an_ensemble(site, ensemble):
    install("env", f"SYSTEMS_HOME={HOME}", APPS / "setup", "solr", "kafka")
    users, logins = site.directory / "users", site.directory / "tenant-users"
    users.mkdir()
    logins.mkdir()
    (users / "client").write_text(secrets.token_hex())
    settings = TENANTS_ON | {"quorate.tenantUsers": logins, "ssl.clientAuth": "none"}
    running = ensemble(first_port=25300, has_tls_port=True, jaas=users, settings=settings)

    passwords = {user: secrets.token_hex() for user in NODES}
    for user, password in passwords.items():
        (logins / user).write_text(password)
        add_tenant(running[1], user, path_of(user))
        write_secret(site, running, user, password)
    until("all members have the logins", lambda: all(logins_of(one) == set(NODES) for one in running))

    env = dict(os.environ, SECRETS=site.directory, SYSTEMS_HOME=HOME, KIT_PYTHON=sys.executable)
    del env["CLASSPATH"], env["TMPDIR"]
    site.run([*ISOLATE, "bash", "-c", INIT, APPS / "tenants/share"], cwd=site.logs, env=env)
    assert not any(tenant["refusals"] for member in running for tenant in tenants(member).values())

    for member in running:
        for user, password in passwords.items():
            with Client(member) as client:
                client.log_in(user, password)
                assert sorted(client.children("/")) == ["tenants", "zookeeper"]
                for owner, node in NODES.items():
                    client.send_get(path_of(owner) + node)
                    assert client.receive()[0] == (OK if owner == user else NO_AUTH), f"{user} reads {node}"


def path_of(user: str) -> str:
    return "/tenants/" + user.replace("_", "/")


def logins_of(member) -> set[str]:
    return set(json.loads(member.http("/v1/tenants", headers=SUPER)[1])["logins"])


def write_secret(site, members, user: str, password: str) -> None:
    """Writes a folder named after the user, with a file for each key, as a pod would mount it."""
    values = {
        "main-client.platform.svc:2181": ",".join(f"localhost:{one.port}" for one in members),
        "main-client.platform.svc:2281": ",".join(f"localhost:{one.tls_port}" for one in members),
        "/tenants/search/solr": path_of(user),
        "search_solr": user,
        "PASSWORD": password,
        "CA": (site.certificates / "ca.pem").read_text(),
    }
    folder = site.directory / user
    folder.mkdir()
    golden = json.loads((TESTS / "golden/tenant/secret.json").read_text())
    for key, text in golden.items():
        for placeholder, value in values.items():
            text = text.replace(placeholder, value)
        (folder / key).write_text(text)
    store = ["-keystore", "truststore.p12", "-storepass", golden["truststore.password"]]
    site.run(["keytool", "-importcert", "-noprompt", "-file", "ca.crt", *store], cwd=folder)
