"""Runs the program under test, in an environment in which every address of a store or of its credentials is on loopback."""
import json
import os
import socket
import struct
import subprocess

import kit

HOST, CLIENT_PORT = "127.0.0.1", kit.PORTS["backups"]
ADMIN = "%s:%d" % (HOST, CLIENT_PORT + 3)
# Nothing listens there.
NOWHERE = "%s:%d" % (HOST, CLIENT_PORT + 8)
KEYS = {"AWS_ACCESS_KEY_ID": "tester", "AWS_SECRET_ACCESS_KEY": "secret of the tester"}
# No other variable is inherited, so no credential or proxy of this machine is used.
ISOLATED = {"HOME": "/nonexistent", "GCE_METADATA_HOST": NOWHERE, "GCE_METADATA_IP": NOWHERE} | {
    name: "http://" + NOWHERE for name in ("AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_STS", "AWS_METADATA_ENDPOINT", "GOOGLE_BASE_URL",
                                           "AZURE_STORAGE_ENDPOINT", "AZURE_AUTHORITY_HOST", "AZURE_MSI_ENDPOINT")}


class Program:
    """The program with these variables."""

    def __init__(self, **variables):
        self.variables = ISOLATED | KEYS | variables

    def but(self, **variables):
        return Program(**self.variables | variables)

    def run(self, *words, status=0):
        """Returns what the program prints: its output, and then its warnings or its error."""
        done = subprocess.run([kit.binary(), *words], env=self.variables, capture_output=True, text=True, timeout=120)
        assert done.returncode == status, "%s: status %d\n%s%s" % (words, done.returncode, done.stdout, done.stderr)
        return done.stdout + done.stderr

    def save(self, folder, *words, admin=ADMIN, status=0):
        """Takes a backup, and returns its URL or the error."""
        return self.run("snapshot", "save", folder, "--admin", admin, *words, status=status).split(" holds ")[0]

    def restore(self, what, *words, status=0):
        return self.run("snapshot", "restore", what, "--admin", ADMIN, *words, status=status)

    def listed(self, folder, key="file"):
        return [json.loads(line)[key] for line in self.run("snapshot", "list", "--json", folder).splitlines()]


def shell(command, server="%s:%d" % (HOST, CLIENT_PORT)):
    return Program().run("shell", "--server", server, "--wait-for-connection", "-e", command)


def create(server, paths, size, is_ephemeral=False):
    """Creates nodes with data that cannot be compressed. The session is left open."""
    def sized(data):
        return struct.pack(">i", len(data)) + data

    with socket.create_connection(server.split(":")) as connection, connection.makefile("rb") as replies:
        def call(request):
            connection.sendall(sized(request))
            return replies.read(struct.unpack(">i", replies.read(4))[0])

        call(struct.pack(">iqiq", 0, 0, 30000, 0) + sized(bytes(16)))
        acl = struct.pack(">ii", 1, 31) + sized(b"world") + sized(b"anyone")
        for path in paths:
            reply = call(struct.pack(">ii", 1, 1) + sized(path.encode()) + sized(os.urandom(size)) + acl + struct.pack(">i", is_ephemeral))
            assert reply[12:16] == bytes(4), reply
