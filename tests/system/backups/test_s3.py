"""Backups to SeaweedFS, through a proxy that can break requests off."""

import socket
import socketserver
import threading
import urllib.request

import pytest

from system.backups.mock_store import relay, serve_in_background
from system.backups.program import HOST, Program, grow, round_trip, shell
from system.backups.seaweed import FILER_PORT, S3_PORT, TLS_PORT, VOLUMES, Seaweed

pytestmark = pytest.mark.ci


PROXY_PORT = 9000
FOLDER = "s3://backups/zookeeper"
PROGRAM = Program(AWS_ENDPOINT_URL=f"http://{HOST}:{PROXY_PORT}")


class Proxy(socketserver.ThreadingTCPServer):
    """Forwards to the store. The next `broken` requests that begin with `target` end after some bytes."""

    daemon_threads = True
    broken, target = 0, b""

    def finish_request(self, near, _):
        start = near.recv(65536)
        with socket.create_connection((HOST, S3_PORT)) as far:
            if self.broken > 0 and start.startswith(self.target):
                self.broken -= 1
                far.sendall(start[:-20])
                return
            far.sendall(start)
            threading.Thread(target=relay, args=(near, far), daemon=True).start()
            relay(far, near)


@pytest.fixture(autouse=True)
def store(site):
    return Seaweed(site)


@pytest.fixture(autouse=True)
def proxy(site):
    serve_in_background(site, proxy := Proxy((HOST, PROXY_PORT), None))
    return proxy


def save(folder=FOLDER, **more):
    return PROGRAM.save(folder, **more)


def listed(folder=FOLDER):
    return PROGRAM.listed(folder)


def list_error(folder=FOLDER, **variables):
    return PROGRAM.but(**variables).run("snapshot", "list", folder, status=1)


def test_save_restore_and_prune(proxy, store, server):
    shell("create /a first")
    first = save()
    shell("set /a second")
    proxy.broken = 2
    second = save()
    assert proxy.broken == 0, listed()
    assert listed() == [first, second], listed()

    shell("set /a third")
    PROGRAM.restore(FOLDER)
    assert "second" in shell("get /a"), "the newest backup is restored"
    PROGRAM.restore(first)
    assert "first" in shell("get /a"), "a backup is restored by its URL"

    # An upload by another tool that broke off: later than all others, and no snapshot.
    damaged = "quorate-29990101T000000Z-0x9999.gz"
    url = f"http://{HOST}:{FILER_PORT}/buckets/backups/zookeeper/{damaged}"
    urllib.request.urlopen(urllib.request.Request(url, data=b"\x1f\x8b\x08", method="PUT")).close()
    error = PROGRAM.restore(FOLDER, status=22)
    assert damaged in error, error
    assert "first" in shell("get /a"), error
    PROGRAM.run("snapshot", "prune", "--keep", "1", FOLDER)
    assert listed() == [second, FOLDER + "/" + damaged], "the last valid backup stays"

    secure = {"AWS_ENDPOINT_URL": f"https://{HOST}:{TLS_PORT}"}
    assert second in PROGRAM.but(AWS_CA_BUNDLE=store.certificate, **secure).listed(FOLDER)
    for error, expected in [
        (list_error(**secure), "certificate"),
        (list_error("s3://missing"), "NoSuchBucket"),
        (list_error(AWS_SECRET_ACCESS_KEY="wrong"), "SignatureDoesNotMatch"),
        (list_error(AWS_SECRET_ACCESS_KEY=""), "SecretAccessKey"),
        (list_error(AWS_REGION="eu west"), "is not a region"),
        (list_error(AWS_ENDPOINT_URL="nowhere"), "nowhere is not a URL"),
    ]:
        assert expected in error, error

    # Real signatures, for a path that needs escaping, and with the checksum that a locked bucket demands.
    round_trip(PROGRAM.but(AWS_CHECKSUM_ALGORITHM="sha256"), "s3://backups/a b+c&d%ü")

    grow(server, 9)
    for checksum in "", "sha256":
        PROGRAM.but(AWS_CHECKSUM_ALGORITHM=checksum).save("s3://backups/parts")


def test_failing_store(proxy):
    """A store that refuses or breaks off leaves no backup that looks whole, and the earlier ones stay."""
    before = [save()]
    error = PROGRAM.but(AWS_ACCESS_KEY_ID="reader").save(FOLDER, status=1)
    assert "AccessDenied" in error, error
    # Four attempts without a checksum, and four with one.
    proxy.broken, proxy.target = 8, b"PUT"
    error = save(status=1)
    assert proxy.broken == 0, error
    assert "write " + FOLDER in error, error
    assert listed() == before, listed()


def test_full_store(store):
    """A store that is full leaves no backup that looks whole."""
    # Each bucket takes some of the store's volumes.
    for number in range(VOLUMES):
        folder = f"s3://full-{number}"
        store.create_bucket(f"full-{number}")
        try:
            save(folder)
        except AssertionError as failure:
            error = str(failure)
            break
    else:
        pytest.fail("the store never filled up")
    assert "status 1" in error, error
    assert "replied 5" in error, error
    assert listed(folder) == []
