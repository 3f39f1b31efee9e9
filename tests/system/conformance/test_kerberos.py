"""Clients with tickets of Debian's Kerberos KDC. The program needs the cargo feature `kerberos`."""

import os

import pytest

from system.conformance.common import start_on_loopback
from system.conformance.kazoo_suite import Runner, node_id
from system.kit.clock import until
from system.kit.programs import JAVA, Product, setup

pytestmark = pytest.mark.ci

REALM = "KAZOOTEST.ORG"  # required by kazoo's tests
SERVICE = f"zookeeper/127.0.0.1@{REALM}"
KRB5 = """[libdefaults]
default_realm = {default}
dns_lookup_kdc = false
dns_canonicalize_hostname = false
rdns = false
[realms]
{realm} = {{
  kdc = 127.0.0.1:8888
}}
"""
KDC = """[kdcdefaults]
kdc_listen = 127.0.0.1:8888
kdc_tcp_listen = 127.0.0.1:8888
[realms]
{realm} = {{
  database_name = {directory}/principal
  key_stash_file = {directory}/stash
  max_renewable_life = 1d
}}
"""
JAAS = """{} {{
  com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true useTicketCache=false
  keyTab="{}" principal="{}";
}};
"""


def write(site, name, text):
    (site.directory / name).write_text(text)
    return site.directory / name


@pytest.fixture
def kdc(site) -> dict:
    """Starts a KDC, and returns the environment in which clients find it."""
    setup("kerberos")
    env = dict(os.environ, KRB5_TEST_ENV=site.directory, KRB5CCNAME=site.directory / "cache")
    env["KRB5_CONFIG"] = write(site, "krb5.conf", KRB5.format(realm=REALM, default=REALM))
    env["KRB5_KDC_PROFILE"] = write(site, "kdc.conf", KDC.format(realm=REALM, directory=site.directory))
    site.run(["/usr/sbin/kdb5_util", "create", "-s", "-P", "only-for-this-test"], env=env)
    for key, name in ("client", "client"), ("server", SERVICE), ("server", "zookeeper/localhost"):
        site.run(["/usr/sbin/kadmin.local", "addprinc", "-randkey", name], env=env)
        site.run(["/usr/sbin/kadmin.local", "ktadd", "-k", site.directory / f"{key}.keytab", name], env=env)

    site.spawn("kdc", ["/usr/sbin/krb5kdc", "-n"], env=env)
    kinit = ["kinit", "-kt", site.directory / "client.keytab", "client"]
    until("the KDC issues a ticket", lambda: site.spawn("kinit", kinit, env=env).wait() == 0)
    return env


def test_kazoo_gssapi(site, product, kdc):
    """Runs the tests that kazoo skips without a KDC."""
    names = "test_connect_gssapi_auth", "test_invalid_gssapi_auth"
    tests = [f"kazoo.tests.test_sasl.TestSASLGSSAPIAuthentication.{name}" for name in names]
    Runner(site, [product] * 3, env=kdc).check(tests, map(node_id, tests))


@pytest.mark.parametrize(("default_realm", "user"), [(REALM, "client"), ("OTHER.ORG", f"client@{REALM}")])
def test_only_the_default_realm_is_removed(site, product, kdc, default_realm, user):
    krb5 = write(site, "server.krb5", KRB5.format(realm=REALM, default=default_realm))
    jaas = write(site, "server.jaas", JAAS.format("Server", site.directory / "server.keytab", SERVICE))
    settings, env = {"kerberos.removeRealmFromPrincipal": "true"}, kdc | {"KRB5_CONFIG": krb5}
    if product != Product.QUORATE:
        settings["authProvider.1"] = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider"
        env["JAVA_TOOL_OPTIONS"] = f"-Djava.security.krb5.conf={krb5}"
    (server,) = start_on_loopback(site, product, settings, size=1, jaas=jaas, env=env)

    login = JAAS.format("Client", site.directory / "client.keytab", f"client@{REALM}")
    command = [*JAVA, f"-Djava.security.auth.login.config={write(site, 'client.jaas', login)}"]
    command += [f"-Djava.security.krb5.conf={kdc['KRB5_CONFIG']}", f"-Dzookeeper.server.principal={SERVICE}"]
    command += [
        "-Dlog.level=WARN",
        "org.apache.zookeeper.ZooKeeperMain",
        "-server",
        server.endpoint,
        "whoami",
    ]
    output = site.run(command, env=kdc)
    assert f"sasl: {user}" in output.splitlines(), output
