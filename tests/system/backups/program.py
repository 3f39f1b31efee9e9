"""Runs the program under test. Every address of a store or of its credentials is on loopback."""

import json
import os
import subprocess

from system.kit.client import OK, Client
from system.kit.ensemble import OPEN
from system.kit.programs import QUORATE

HOST, CLIENT_PORT = "127.0.0.1", 2181
SETTINGS = OPEN | {"admin.serverAddress": HOST, "admin.rateLimiterIntervalInMS": 0}
ADMIN = f"{HOST}:{CLIENT_PORT + 3}"
# Nothing listens there.
NOWHERE = f"{HOST}:{CLIENT_PORT + 8}"
KEYS = {"AWS_ACCESS_KEY_ID": "tester", "AWS_SECRET_ACCESS_KEY": "secret of the tester"}
# No other variable is inherited, so no credential or proxy of this machine is used.
NO_HOME = {"HOME": "/nonexistent", "QUORATE_CONTEXTS_FILE": "/dev/null"}
ISOLATED = NO_HOME | {"GCE_METADATA_HOST": NOWHERE, "GCE_METADATA_IP": NOWHERE}
ISOLATED |= {
    name: "http://" + NOWHERE
    for name in (
        "AWS_ENDPOINT_URL",
        "AWS_ENDPOINT_URL_STS",
        "AWS_METADATA_ENDPOINT",
        "GOOGLE_BASE_URL",
        "AZURE_STORAGE_ENDPOINT",
        "AZURE_AUTHORITY_HOST",
        "AZURE_MSI_ENDPOINT",
    )
}


class Program:
    """The program with these variables."""

    def __init__(self, **variables):
        self.variables = ISOLATED | KEYS | variables

    def but(self, **variables):
        return Program(**self.variables | variables)

    def run(self, *words, status=0):
        """Returns what the program prints: its output, and then its warnings or its error."""
        done = subprocess.run(
            [QUORATE, *words], env=self.variables, capture_output=True, text=True, timeout=120, check=False
        )
        assert done.returncode == status, f"{words}: status {done.returncode}\n{done.stdout}{done.stderr}"
        return done.stdout + done.stderr

    def save(self, folder, *words, admin=ADMIN, status=0):
        """Takes a backup, and returns its URL or the error."""
        return self.run("snapshot", "save", folder, "--admin", admin, *words, status=status).split(" holds ")[
            0
        ]

    def restore(self, what, *words, status=0):
        return self.run("snapshot", "restore", what, "--admin", ADMIN, *words, status=status)

    def listed(self, folder, key="file"):
        return [json.loads(line)[key] for line in self.run("snapshot", "list", "--json", folder).splitlines()]


def shell(command, server=f"{HOST}:{CLIENT_PORT}"):
    return Program().run("shell", "--server", server, "--wait-for-connection", "-e", command)


def grow(server, megabytes):
    """Adds data that cannot be compressed. With 9 MB, a backup has several parts."""
    with Client(server) as client:
        for number in range(megabytes):
            assert client.create(f"/large-{number}", os.urandom(10**6)) == OK


def round_trip(program, folder):
    program.save(folder)
    newest = program.save(folder, "--keep", "1")
    assert program.listed(folder) == [newest], program.listed(folder)
    assert "found " + newest in program.restore(folder, "--dry-run")
    assert ": valid" in program.run("snapshot", "check", newest)


def self_signed_certificate(site, directory):
    """Returns the files of a store's certificate and of its key."""
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=store"
    request += f" -addext subjectAltName=IP:{HOST} -out store.pem -keyout key.pem"
    site.run(request.split(), cwd=directory)
    return directory / "store.pem", directory / "key.pem"
