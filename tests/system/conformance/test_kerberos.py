#!/usr/bin/env python3
"""kerberos: tests clients with tickets of a Kerberos KDC on loopback.

The KDC is Debian's, with its own database in a temporary directory. The tests
are kazoo's two of GSSAPI, which the suite `kazoo` skips, and two with ZooKeeper's
command line. The program needs the cargo feature `kerberos`.
"""
import os
import re
import subprocess
import sys
import tempfile

import kit
from suites.kazoo.suite import Pytest, node_id

REALM = "KAZOOTEST.ORG"  # required by kazoo's tests
KDC_PORT = kit.PORTS["kerberos"] + 90
TESTS = ["kazoo.tests.test_sasl.TestSASLGSSAPIAuthentication." + name for name in ("test_connect_gssapi_auth", "test_invalid_gssapi_auth")]
KRB5 = """[libdefaults]
default_realm = %(realm)s
dns_lookup_kdc = false
dns_canonicalize_hostname = false
rdns = false
[realms]
%(realm)s = {
  kdc = 127.0.0.1:%(port)d
}
"""
KDC = """[kdcdefaults]
kdc_listen = 127.0.0.1:%(port)d
kdc_tcp_listen = 127.0.0.1:%(port)d
[realms]
%(realm)s = {
  database_name = %(dir)s/principal
  key_stash_file = %(dir)s/stash
  max_renewable_life = 1d
}
"""
JAAS = """%(section)s {
  com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true useTicketCache=false
  keyTab="%(dir)s/%(key)s.keytab" principal="%(principal)s";
};
"""


class Kdc:
    """A running KDC, and the environment variables with which clients find it."""

    def __init__(self, directory):
        self.dir = directory
        facts = {"realm": REALM, "port": KDC_PORT, "dir": directory}
        self.write("krb5.conf", KRB5 % facts)
        self.write("kdc.conf", KDC % facts)
        self.env = {"KRB5_CONFIG": directory + "/krb5.conf", "KRB5_KDC_PROFILE": directory + "/kdc.conf",
                    "KRB5_TEST_ENV": directory, "KRB5CCNAME": directory + "/cache"}
        self.call("/usr/sbin/kdb5_util", "create", "-s", "-P", "only-for-this-test")
        for key, principals in (("client", ["client"]), ("server", ["zookeeper/127.0.0.1", "zookeeper/localhost"])):
            for principal in principals:
                self.call("/usr/sbin/kadmin.local", "addprinc", "-randkey", principal)
                self.call("/usr/sbin/kadmin.local", "ktadd", "-k", "%s/%s.keytab" % (directory, key), principal)
        self.process = subprocess.Popen(["/usr/sbin/krb5kdc", "-n"], env=dict(os.environ, **self.env),
                                        stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def write(self, name, text):
        with open(os.path.join(self.dir, name), "w") as f:
            f.write(text)
        return os.path.join(self.dir, name)

    def run(self, *command):
        return subprocess.run(command, env=dict(os.environ, **self.env), text=True,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    def call(self, *command):
        done = self.run(*command)
        if done.returncode:
            sys.exit("%s: %s" % (command[0], done.stdout))

    def stop(self):
        self.process.terminate()
        self.process.wait()


def by_kazoo(kdc):
    """Runs kazoo's tests of GSSAPI. Returns the failures."""
    results = Pytest("quorate", "kerberos", **kdc.env).check(TESTS, map(node_id, TESTS))
    return ["%s: %s" % (test, failure) for test, failure in results.items() if failure]


def by_zkcli(kdc, default_realm, user):
    """Checks as which user a server with this default realm authenticates ZooKeeper's command line, while the server removes
    the realm from ids. Returns the failures."""
    server = JAAS % {"section": "Server", "dir": kdc.dir, "key": "server", "principal": "zookeeper/127.0.0.1@" + REALM}
    client = JAAS % {"section": "Client", "dir": kdc.dir, "key": "client", "principal": "client@" + REALM}
    facts = {"realm": REALM, "port": KDC_PORT}
    krb5 = (KRB5 % facts).replace("default_realm = " + REALM, "default_realm = " + default_realm)
    cfg = ["kerberos.removeRealmFromPrincipal=true"]
    ensemble = kit.Ensemble(kit.workdir("kerberos/" + default_realm), 1, kit.PORTS["kerberos"], cfg)
    ensemble.env.update(kdc.env, CONF_JAAS=kdc.write("server.jaas", server), KRB5_CONFIG=kdc.write("server.krb5", krb5))
    try:
        ensemble.launch("quorate", "start")
        output = kdc.run("java", "-cp", os.path.join(kit.HOME, "zookeeper", "*"),
                       "-Djava.security.auth.login.config=" + kdc.write("client.jaas", client),
                       "-Djava.security.krb5.conf=" + kdc.env["KRB5_CONFIG"],
                       "-Dzookeeper.server.principal=zookeeper/127.0.0.1@" + REALM,
                       "org.apache.zookeeper.ZooKeeperMain", "-server", ensemble.hosts[0], "whoami").stdout
    finally:
        ensemble.kill("quorate")
    is_known = re.search("^sasl: %s$" % re.escape(user), output, re.M)
    return [] if is_known else ["zkCli is not authenticated as %s by a server of %s:\n%s" % (user, default_realm, output[-3000:])]


def main():
    kit.setup("kerberos")
    kit.prepare("quorate")
    with tempfile.TemporaryDirectory(prefix="quorate-kerberos-") as directory:
        kdc = Kdc(directory)
        try:
            ticket = ("kinit", "-kt", directory + "/client.keytab", "client")
            kit.until("a ticket", 10, lambda: kdc.run(*ticket).returncode == 0)
            failures = by_kazoo(kdc) + by_zkcli(kdc, REALM, "client") + by_zkcli(kdc, "OTHER.ORG", "client@" + REALM)
        finally:
            kdc.stop()
    return kit.report("kerberos", failures, "4 of 4 tests passed")


if __name__ == "__main__":
    sys.exit(main())
