"""A plugin for kazoo's pytest, which gives its harness a new ensemble of the kit for each class of tests."""

import atexit
import functools
import importlib
import itertools
import json
import os
import signal
import sys
import types
from pathlib import Path

import pytest

from system.apache import crosscheck
from system.conformance.common import FIRST_PORT
from system.kit import security
from system.kit.ensemble import OPEN, Ensemble, kill, serve, start
from system.kit.network import new_namespace
from system.kit.site import Site

OPTIONS = types.SimpleNamespace(**json.loads(os.environ["KAZOO_OPTIONS"]))
SETTINGS = OPEN | {
    "initLimit": 4,
    "syncLimit": 2,
    "peerType": "participant",
    "authProvider.1": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
}
NUMBERS = itertools.count(1)

# The end of the block returns to the network of the calling case, in which a KDC may listen.
with new_namespace():
    SITE = Site(Path(OPTIONS.logs))
atexit.register(SITE.close)


class Member:
    """The interface of kazoo's ManagedZooKeeper."""

    def __init__(self, server):
        self.server, self.running = server, False
        self.address, self.secure_address = server.endpoint, f"{server.address}:{server.tls_port}"

    def run(self):
        if not self.server.is_running():
            self.server.start()
        # Tests allow 5 s for the reconnect, in which a JVM does not start on a busy machine.
        serve([self.server])
        self.running = True

    def stop(self):
        self.server.stop()
        self.running = False


class Cluster(list):
    """The interface of kazoo's ZookeeperCluster: a list of members."""

    def __init__(self, configuration_entries, java_system_properties, jaas_config, **_):
        self.settings = SETTINGS | dict(line.split("=", 1) for line in configuration_entries)
        self.properties, self.jaas = {"readonlymode.enabled": "true"}, None
        for key, value in (option.removeprefix("-D").split("=", 1) for option in java_system_properties):
            table = self.settings if key.startswith("zookeeper.") else self.properties
            table[key.removeprefix("zookeeper.")] = value
        if OPTIONS.quorum_tls:
            self.settings |= security.quorum_tls(SITE.certificates)
        if OPTIONS.client_tls:
            self.settings |= {"clientPort": None, "clientPortAddress": None, "ssl.clientAuth": "none"}
        if jaas_config:
            self.jaas = SITE.directory / "jaas.conf"
            self.jaas.write_text(jaas_config)
        self.recreate()

    def recreate(self):
        self.ensemble = Ensemble(
            SITE,
            OPTIONS.products,
            name=f"ensemble{next(NUMBERS)}-",
            first_port=FIRST_PORT,
            settings=self.settings,
            properties=self.properties,
            jaas=self.jaas,
            arguments=OPTIONS.arguments,
            has_tls_port=True,
        )
        if OPTIONS.client_tls:
            for server in self.ensemble:
                server.tls = security.client_context(SITE.certificates / "ca.pem", None)
        self[:], self.is_started = map(Member, self.ensemble), False

    def start(self):
        if self.is_started:
            start(server for server in self.ensemble if not server.is_running())
            serve(self.ensemble)
        else:
            self.is_started = True
            self.ensemble.start(highest_leads=True)
        for member in self:
            member.running = True

    def terminate(self):
        if not self.is_started:
            return
        if OPTIONS.audit:
            with open(OPTIONS.audit, "a") as file:
                print(json.dumps(self.audit()), file=file)
        kill(self.ensemble)
        for server in self.ensemble:
            server.wipe()
        self.recreate()

    def audit(self) -> str | None:
        """Returns the failure of the checks. An exception would fail a test, which would then be retried."""
        try:
            # The tests may have stopped a member.
            self.start()
            crosscheck.check([member.address for member in self])
            modes = [server.mode() for server in self.ensemble]
            return None if modes.count("leader") == 1 else f"not exactly one leader: {modes}"
        except Exception as error:  # noqa: BLE001
            return repr(error)

    def get_logs(self):
        return [line for one in self.ensemble if one.process for line in one.output().splitlines()[-100:]]

    def get_ssl_client_configuration(self):
        files = {"client_key": "client.key", "client_cert": "client.crt", "ca_cert": "ca.pem"}
        return {key: (SITE.certificates / name).read_bytes() for key, name in files.items()}


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call():
    """Repeats a test's timeout every few seconds, so that a teardown that joins a stuck thread ends, too.

    kazoo's tests of locks wait for the moment between two holders, and hang if a quick handover hides it.
    """
    remaining, _ = signal.getitimer(signal.ITIMER_REAL)
    signal.setitimer(signal.ITIMER_REAL, remaining, 10)
    return (yield)


def use_tls_by_default():
    """Changes the defaults of KazooClient itself, since some tests create clients without the harness."""
    client = importlib.import_module("kazoo.client").KazooClient
    authority = str(SITE.certificates / "ca.pem")
    client.__init__ = functools.partialmethod(client.__init__, use_ssl=True, ca=authority)

    # kazoo parses all of the machine's authorities for each connection. The clients that earlier tests leave
    # behind reconnect in a loop, and with that cost they starve the others in eventlet's only thread.
    os.environ["SSL_CERT_FILE"] = authority

    # kazoo 2.11's `command` passes the port as the TLS host name, and so fails before it connects. Many tests
    # call it for the server's version.
    utils = importlib.import_module("kazoo.handlers.utils")
    connect = utils.create_tcp_connection

    def connect_by_name(module, address, hostname=None, *arguments, **options):
        return connect(
            module, address, address[0] if isinstance(hostname, int) else hostname, *arguments, **options
        )

    utils.create_tcp_connection = connect_by_name


# Only kazoo's own cluster uses these packages, to create key stores. One of them would need a C compiler.
sys.modules.update({name: types.ModuleType(name) for name in ("jks", "OpenSSL")})
importlib.import_module("kazoo.testing.harness").ZookeeperCluster = Cluster

if OPTIONS.client_tls:
    use_tls_by_default()
