"""Certificates, and the credentials of a secured ensemble."""

import ssl
import subprocess
from pathlib import Path

from system.kit.network import ROUTER, SUBNET

# Users with their passwords. Both may log in to a secured ensemble, but its root admits only the owner.
OWNER, GUEST = ("owner", "owner-secret"), ("guest", "guest-secret")
JAAS = f"""Server {{
  org.apache.zookeeper.server.auth.DigestLoginModule required
  user_{OWNER[0]}="{OWNER[1]}" user_{GUEST[0]}="{GUEST[1]}";
}};
"""


def certificates(directory: Path) -> Path:
    """Creates ca.pem, and NAME.key, NAME.crt and NAME.pem with both for `server` and `client`.

    They are valid for loopback, the test's address and the first 32 hosts. Returns the directory.
    """

    def issue(options: str) -> None:
        command = f"openssl req -x509 -newkey rsa:2048 -noenc -days 2 {options}"
        done = subprocess.run(command.split(), cwd=directory, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr

    directory.mkdir(parents=True, exist_ok=True)
    issue("-subj /CN=ca.conf.test -keyout ca.key -out ca.pem -addext keyUsage=critical,keyCertSign,cRLSign")
    addresses = ",IP:".join(["127.0.0.1", ROUTER, *(f"{SUBNET}.{number}" for number in range(1, 33))])
    for file, name in ("server", "localhost"), ("client", "client"):
        issue(
            f"-subj /CN={name} -keyout {file}.key -out {file}.crt -CA ca.pem -CAkey ca.key "
            "-addext basicConstraints=CA:FALSE "
            f"-addext subjectAltName=DNS:{name},DNS:localhost,IP:{addresses}"
        )
        parts = [(directory / f"{file}.{suffix}").read_text() for suffix in ("key", "crt")]
        (directory / f"{file}.pem").write_text("".join(parts))
    return directory


def stores(directory: Path, prefix: str) -> dict:
    """Returns the settings that name a server's certificates. The prefix is `ssl` or `ssl.quorum`."""
    return {
        f"{prefix}.keyStore.location": directory / "server.pem",
        f"{prefix}.trustStore.location": directory / "ca.pem",
    }


def quorum_tls(directory: Path) -> dict:
    """Returns the settings for TLS between members."""
    return {"sslQuorum": "true", **stores(directory, "ssl.quorum")}


def client_context(authority: Path, certificate: Path | None) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=authority)
    if certificate:
        context.load_cert_chain(certificate)
    return context
