#!/usr/bin/env python3
"""tests/backups/run: backups of a server to a real S3 store and to mocks, and their restoration.

The store is SeaweedFS 4.18: the program `weed` must be on the PATH. It is reached through a proxy that can break connections off.
The cases with mocks are in cases.py.
  QUORATE_BIN   the program to test; default target/release/quorate
"""
import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import urllib.request
from concurrent.futures import ThreadPoolExecutor

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "../conformance"))

import cases  # noqa: E402
import kit  # noqa: E402
from mock_store import MockStore, relay  # noqa: E402
from program import CLIENT_PORT, HOST, KEYS, Program, shell  # noqa: E402

PROXY_PORT = CLIENT_PORT + 9
S3_PORT, FILER_PORT, MASTER_PORT, VOLUME_PORT, S3_TLS_PORT = range(CLIENT_PORT + 10, CLIENT_PORT + 15)
# The store's default, 10,000, would put its gRPC ports into the range of ephemeral ports.
GRPC_OFFSET = 10
FOLDER = "s3://backups/zookeeper"
PROGRAM = Program(AWS_ENDPOINT_URL="http://%s:%d" % (HOST, PROXY_PORT))


class Proxy(threading.Thread):
    """Forwards connections to the store. The next `broken` requests that begin with `target` end after some bytes."""

    def __init__(self):
        super().__init__(daemon=True)
        self.broken, self.target = 0, b""
        self.listener = socket.create_server((HOST, PROXY_PORT))

    def run(self):
        while True:
            near, _ = self.listener.accept()
            start = near.recv(65536)
            far = socket.create_connection((HOST, S3_PORT))
            if self.broken > 0 and start.startswith(self.target):
                self.broken -= 1
                far.sendall(start[:-20])
                far.close()
                near.close()
                continue
            far.sendall(start)
            for pair in (near, far), (far, near):
                threading.Thread(target=relay, args=pair, daemon=True).start()


def store_shell(command):
    master = "-master=%s:%d.%d" % (HOST, MASTER_PORT, MASTER_PORT + GRPC_OFFSET)
    subprocess.run(["weed", "shell", master], input=command + "\n", text=True, check=True, capture_output=True, timeout=60)


def start_store(place):
    """Starts the store, and returns its process."""
    identity = {"name": "tester", "credentials": [{"accessKey": KEYS["AWS_ACCESS_KEY_ID"], "secretKey": KEYS["AWS_SECRET_ACCESS_KEY"]}],
                "actions": ["Admin"]}
    with open(place + "/s3.json", "w") as f:
        reader = {"name": "reader", "credentials": [{"accessKey": "reader", "secretKey": KEYS["AWS_SECRET_ACCESS_KEY"]}],
                  "actions": ["Read", "List"]}
        json.dump({"identities": [identity, reader]}, f)
    os.mkdir(place + "/store")
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=store",
                    "-addext", "subjectAltName=IP:" + HOST, "-keyout", place + "/key.pem", "-out", place + "/store.pem"],
                   check=True, capture_output=True)
    services = {"s3": S3_PORT, "filer": FILER_PORT, "master": MASTER_PORT, "volume": VOLUME_PORT}
    ports = ["-%s.port=%d" % service for service in services.items()] + ["-s3.port.iceberg=0"]
    ports += ["-%s.port.grpc=%d" % (name, port + GRPC_OFFSET) for name, port in services.items()]
    ports += ["-s3.port.https=%d" % S3_TLS_PORT, "-s3.cert.file=" + place + "/store.pem", "-s3.key.file=" + place + "/key.pem"]
    log = open(place + "/store.log", "w")
    return subprocess.Popen(["weed", "server", "-s3", "-ip=" + HOST, "-dir=" + place + "/store", "-s3.config=" + place + "/s3.json",
                             "-master.volumeSizeLimitMB=64", "-master.telemetry=false", "-volume.max=20", *ports],
                            stdout=log, stderr=log, cwd=place)


def save(folder=FOLDER, **more):
    return PROGRAM.save(folder, **more)


def listed(folder=FOLDER):
    return PROGRAM.listed(folder)


def list_error(folder=FOLDER, **variables):
    return PROGRAM.but(**variables).run("snapshot", "list", folder, status=1)


def check(proxy, place):
    shell("create /a first")
    first = save()
    shell("set /a second")
    proxy.broken = 2
    second = save()
    assert proxy.broken == 0 and listed() == [first, second], listed()

    shell("set /a third")
    PROGRAM.restore(FOLDER)
    assert "second" in shell("get /a"), "the newest backup is restored"
    PROGRAM.restore(first)
    assert "first" in shell("get /a"), "a backup is restored by its URL"

    # An upload by another tool that broke off: later than all others, and no snapshot.
    damaged = "quorate-29990101T000000Z-0x9999.gz"
    url = "http://%s:%d/buckets/backups/zookeeper/%s" % (HOST, FILER_PORT, damaged)
    urllib.request.urlopen(urllib.request.Request(url, data=b"\x1f\x8b\x08", method="PUT")).close()
    error = PROGRAM.restore(FOLDER, status=22)
    assert damaged in error and "first" in shell("get /a"), error
    PROGRAM.run("snapshot", "prune", "--keep", "1", FOLDER)
    assert listed() == [second, FOLDER + "/" + damaged], "the last valid backup stays"

    secure = {"AWS_ENDPOINT_URL": "https://%s:%d" % (HOST, S3_TLS_PORT)}
    assert second in PROGRAM.but(AWS_CA_BUNDLE=place + "/store.pem", **secure).listed(FOLDER)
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
    cases.round_trip(PROGRAM.but(AWS_CHECKSUM_ALGORITHM="sha256"), "s3://backups/a b+c&d%ü")


def check_failing_store(proxy):
    """A store that refuses or breaks off leaves no backup that looks whole, and the earlier ones stay."""
    before = listed()
    error = PROGRAM.but(AWS_ACCESS_KEY_ID="reader").save(FOLDER, status=1)
    assert "AccessDenied" in error, error
    proxy.broken, proxy.target = 4, b"PUT"
    error = save(status=1)
    assert proxy.broken == 0 and "write " + FOLDER in error, error
    assert listed() == before, listed()


def check_full_store():
    """A store that is full leaves no backup that looks whole."""
    # Each bucket takes some of the store's 20 volumes.
    for number in range(20):
        folder = "s3://full-%d" % number
        store_shell("s3.bucket.create -name full-%d" % number)
        try:
            save(folder)
        except AssertionError as error:
            assert "status 1" in str(error) and "replied 5" in str(error), error
            assert listed(folder) == [], listed(folder)
            return
    raise AssertionError("the store never filled up")


def check_mocks(server, place):
    store = MockStore(place + "/store.pem", place + "/key.pem")
    program = Program(AWS_ENDPOINT_URL=store.url, SSL_CERT_FILE=place + "/store.pem")

    def run(selected):
        for case in selected:
            print(case.__name__, flush=True)
            case(store, program, place)
            store.reset()

    run(cases.SMALL)
    cases.grow(0, 9)
    run(cases.LARGE)
    for checksum in "", "sha256":
        PROGRAM.but(AWS_CHECKSUM_ALGORITHM=checksum).save("s3://backups/parts")
    cases.grow(9, 48)
    cases.check_memory(store, program, server.members("quorate")[0]["pid"])


def main():
    if not shutil.which("weed"):
        kit.skip("SeaweedFS is missing: put the program weed on the PATH")
    kit.prepare("quorate")
    server = kit.Ensemble(kit.workdir("backups"), 1, CLIENT_PORT, ["admin.rateLimiterIntervalInMS=0"])
    with tempfile.TemporaryDirectory() as place:
        store = start_store(place)
        try:
            kit.until("the store starts", 60, lambda: all(kit.listens("%s:%d" % (HOST, port)) for port in (S3_PORT, FILER_PORT)))
            store_shell("s3.bucket.create -name backups")
            server.launch("quorate", "start")
            proxy = Proxy()
            proxy.start()
            check(proxy, place)
            check_failing_store(proxy)

            # The full store takes long to give up, so the mocks run meanwhile.
            with ThreadPoolExecutor() as pool:
                full = pool.submit(check_full_store)
                check_mocks(server, place)
                full.result()
        finally:
            server.kill("quorate")
            store.kill()
            store.wait()
    print("backups saved, listed, restored and pruned in S3, and in mocks of GCS and Azure")


if __name__ == "__main__":
    main()
