"""A pytest plugin that replaces the cluster of kazoo's test harness by an ensemble that a launcher runs.

The harness starts a new ensemble for each class of tests. suite.py passes these variables:

  KAZOO_KIND    the launcher, or a mix
  KAZOO_WORK    directory with the certificates, and for the ensemble
  KAZOO_CFG     more lines for zoo.cfg
  KAZOO_AUDIT   optional file that gets a line of JSON for each check of an ensemble's leader and data
"""
import json
import os
import pathlib
import sys
import types

import kit

# Only kazoo's own cluster uses these packages, to create key stores. One of them would need a C compiler.
for name in "jks", "OpenSSL":
    sys.modules[name] = types.ModuleType(name)

import kazoo.testing.harness  # noqa: E402

KIND, WORK = os.environ["KAZOO_KIND"], pathlib.Path(os.environ["KAZOO_WORK"])
AUDIT = os.environ.get("KAZOO_AUDIT")


class Member:
    """The interface of kazoo's ManagedZooKeeper."""

    def __init__(self, ensemble, i):
        self.ensemble, self.id, self.running = ensemble, i, False
        self.address = ensemble.hosts[i - 1]
        self.host, self.client_port = "127.0.0.1", ensemble.port + 10 * (i - 1)
        self.secure_address = "%s:%d" % (self.host, self.client_port + 4)

    def run(self):
        self.ensemble.launch(KIND, "up", self.id)
        # Tests allow 5 s for the reconnect, in which a JVM does not start on a busy machine.
        self.ensemble.launch(KIND, "wait", self.id)
        self.running = True

    def stop(self):
        self.ensemble.launch(KIND, "stop", self.id)
        self.running = False


class Cluster(list):
    """The interface of kazoo's ZookeeperCluster: a list of members."""

    def __init__(self, size, port_offset, configuration_entries, java_system_properties, jaas_config, **_):
        cfg = ["initLimit=4", "syncLimit=2", "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
               *configuration_entries, os.environ.get("KAZOO_CFG", "")]
        properties = ["readonlymode.enabled=true"]
        for option in java_system_properties:
            if option.startswith("-Dzookeeper."):
                cfg.append(option.removeprefix("-Dzookeeper."))
            else:
                properties.append(option.removeprefix("-D"))
        variables = {"CONF_PROPS": "\n".join(properties), "CONF_SSL": str(WORK / "certificates"), "CONF_STYLE": "old"}
        if jaas_config:
            (WORK / "jaas.conf").write_text(jaas_config)
            variables["CONF_JAAS"] = str(WORK / "jaas.conf")

        self.ensemble, self.is_started = kit.Ensemble(str(WORK / "ensemble"), size, port_offset, cfg, **variables), False
        super().__init__(Member(self.ensemble, i + 1) for i in range(size))

    def start(self):
        if self.is_started:
            self.ensemble.launch(KIND, "up")
            self.ensemble.launch(KIND, "wait")
        else:
            self.ensemble.launch(KIND, "start")
            self.is_started = True
        for member in self:
            member.running = True

    def terminate(self):
        if not self.is_started:
            return
        audit("data", self.check_data)
        self.ensemble.launch(KIND, "stop")
        self.is_started = False
        for member in self:
            member.running = False

    def modes(self):
        return [kit.srvr(host)[0] for host in self.ensemble.hosts]

    def check_data(self):
        # Imported late, because it silences kazoo's log, which some of kazoo's other tests read.
        from lib import crosscheck

        # The tests may have stopped a member.
        self.start()
        crosscheck.check(self.ensemble.hosts)
        assert self.modes().count("leader") == 1, "not exactly one leader: %r" % self.modes()

    def get_logs(self):
        return [line for member in self if member.running for line in self.ensemble.log(member.id).splitlines()[-100:]]

    def get_ssl_client_configuration(self):
        files = {"client_key": "client.key", "client_cert": "client.crt", "ca_cert": "ca.pem"}
        return {key: (WORK / "certificates" / name).read_bytes() for key, name in files.items()}


def audit(name, check):
    """Runs a check, and records its result. An exception would fail one of kazoo's tests, which is then retried."""
    if not AUDIT:
        return
    try:
        check()
        failure = None
    except Exception as error:
        failure = repr(error)
    with open(AUDIT, "a") as file:
        file.write(json.dumps([name, failure]) + "\n")


kazoo.testing.harness.ZookeeperCluster = Cluster
