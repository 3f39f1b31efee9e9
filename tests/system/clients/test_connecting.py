"""Each example writes its node, but not with wrong credentials or to a server with another name."""

import os
import re
import shutil
import subprocess

import pytest

from system.clients import examples
from system.clients.examples import block
from system.kit.client import ALL_PERMISSIONS, OK, OPEN_ACL, Client
from system.kit.clock import LIMIT_SECONDS
from system.kit.ensemble import Ensemble
from system.kit.jute import ustr
from system.kit.security import OWNER, certificates
from system.kit.writer import root_paths

BUILDERS = {"Java": examples.java, "Python": examples.python, "Go": examples.go, "Rust": examples.rust}
CREATE = 4
BY_CERTIFICATE, BY_PASSWORD = (ALL_PERMISSIONS, "x509", "CN=client"), (ALL_PERMISSIONS, "sasl", OWNER[0])


class Application:
    """An example with its files. It knows the member N as zkN, and as otherN, which no certificate has."""

    def __init__(self, members: Ensemble, language: str):
        self.site, self.members, self.language = members.site, members, language
        self.command = BUILDERS[language]()
        self.directory = self.site.directory / "application"
        self.directory.mkdir()
        hosts = [f"{member.address} zk{member.id} other{member.id}\n" for member in members]
        (self.directory / "hosts").write_text("".join(["127.0.0.1 localhost\n", *hosts]))

        self.exports = block("sh", "ZK_SECURE" if members.secured else "127.0.0.1").replace("bob", OWNER[0])
        if not members.secured:
            self.exports = re.sub("=.*", f"={members.connect_string}", self.exports)
            return
        for file in "ca.pem", "client.pem":
            shutil.copy(self.site.certificates / file, self.directory)
        self.set_password(OWNER[1])
        if language == "Java":
            self.command[1:1] = block("text", "-Dzookeeper").split()

    def set_password(self, password: str) -> None:
        jaas = block("text", "Client {").replace("bob", OWNER[0]).replace("PASSWORD", password)
        (self.directory / "jaas.conf").write_text(jaas)
        (self.directory / "password").write_text(f"{password}\n")

    def assert_writes(self, acls: list) -> None:
        assert self._start("writes", "zk").wait(LIMIT_SECONDS) == 0, self._output("writes")
        with Client(self.members.leader()) as reader:
            assert reader.sync() == OK
            assert reader.get("/hello") == self.language.encode()
            reply = reader.call("getACL", ustr("/hello"))[1]
            assert set(reply.vec(lambda: (reply.i32(), reply.ustr(), reply.ustr()))) == set(acls)

    def assert_fails(self, log: str, reason: str, host: str = "zk") -> None:
        process = self._start(log, host)
        # Curator retries with random delays.
        assert process.wait(3 * LIMIT_SECONDS) != 0, self._output(log)
        assert re.search(reason, self._output(log)), self._output(log)
        assert "/hello" not in root_paths(self.members.leader())

    def _start(self, log: str, host: str) -> subprocess.Popen:
        script = f'mount --bind hosts /etc/hosts; {self.exports.replace("zk", host)} exec "$@"'
        command = ["unshare", "--mount", "sh", "-ec", script, "-", *self.command]
        return self.site.spawn(log, command, cwd=self.directory, env={"PATH": os.environ["PATH"]})

    def _output(self, log: str) -> str:
        return (self.site.logs / f"{log}.log").read_text()


@pytest.mark.parametrize("language", BUILDERS)
def test_plain(ensemble, language):
    Application(ensemble(), language).assert_writes(OPEN_ACL)


@pytest.mark.parametrize(
    ("language", "wrong_password", "wrong_name"),
    [
        pytest.param("Java", "AuthFailed|AUTH_FAILED", "Failed to verify", id="Java"),
        pytest.param("Python", "SessionClosedRequireSasl", "Hostname mismatch", id="Python"),
        pytest.param("Rust", "AuthFailed", "Timeout", id="Rust"),
    ],
)
def test_tls_and_sasl(site, language, wrong_password, wrong_name):
    application = Application(_secured(site), language)
    application.set_password("wrong")
    application.assert_fails("wrong-password", wrong_password)

    application.set_password(OWNER[1])
    application.assert_fails("wrong-name", wrong_name, host="other")
    application.assert_writes([BY_CERTIFICATE, BY_PASSWORD])


def test_go_is_refused_where_sasl_is_required(site):
    Application(_secured(site), "Go").assert_fails("no-sasl", "-124")


def test_go_authenticates_by_certificate(site):
    settings = dict(line.split("=") for line in block("properties").splitlines())
    members = _secured(site, settings | {"sessionRequireClientSASLAuth": None})
    application = Application(members, "Go")
    application.assert_fails("closed-root", "not authenticated")

    with Client(members.leader()) as owner:
        assert owner.set_acl("/", [BY_PASSWORD, (CREATE, "x509", "CN=client")]) == OK
    shutil.copy(certificates(site.directory / "foreign") / "client.pem", application.directory)
    application.assert_fails("foreign-certificate", "remote error: tls|connection reset|broken pipe")

    shutil.copy(site.certificates / "client.pem", application.directory)
    application.assert_fails("wrong-name", r"valid for zk\d, not other\d", host="other")
    application.assert_writes([BY_CERTIFICATE])


def _secured(site, settings: dict | None = None) -> Ensemble:
    """Starts a secured ensemble whose certificates for clients have no addresses, as in the manual."""
    members = Ensemble(site, secured=True, settings=settings)
    for member in members:
        name = f"zk{member.id}"
        command = (
            f"openssl req -x509 -key server.key -CA ca.pem -CAkey ca.key -subj /CN={name} "
            f"-addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:{name}"
        )
        certificate = site.run(command.split(), cwd=site.certificates)
        store = member.settings["ssl.keyStore.location"] = site.certificates / f"{name}.pem"
        store.write_text((site.certificates / "server.key").read_text() + certificate)
        # The kit's own clients connect by address.
        member.tls.check_hostname = False
    members.start()
    return members
