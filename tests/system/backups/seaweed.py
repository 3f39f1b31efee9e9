"""SeaweedFS, a real S3 store."""

import json

import pytest

from system.backups.program import HOST, KEYS, self_signed_certificate
from system.kit.client import listens
from system.kit.clock import until
from system.kit.programs import install_shell

S3_PORT, TLS_PORT, FILER_PORT, MASTER_PORT = 8333, 8443, 8888, 9333
VOLUMES = 20
# The store has Unix sockets with fixed names in /tmp, so its working directory is mounted there.
# The program is opened first, since the mount may hide it.
OWN_TMP = 'exec 3<"$0" && mount --bind . /tmp && cd /tmp && TMPDIR=/tmp exec /proc/self/fd/3 "$@"'


class Seaweed:
    """A running store with the bucket `backups`. `tester` may do everything, and `reader` only read."""

    def __init__(self, site, address=HOST):
        self.site, self.address, self.url = site, address, f"http://{address}:{S3_PORT}"
        self.variables = KEYS | {"AWS_ENDPOINT_URL": self.url}
        self.program = install_shell("need_seaweedfs; command -v weed").splitlines()[-1]

        directory = site.directory / "store"
        directory.mkdir()
        self.certificate, key = self_signed_certificate(site, directory)
        secret = KEYS["AWS_SECRET_ACCESS_KEY"]
        identities = [
            {"name": name, "credentials": [{"accessKey": name, "secretKey": secret}], "actions": actions}
            for name, actions in {"tester": ["Admin"], "reader": ["Read", "List"]}.items()
        ]
        (directory / "s3.json").write_text(json.dumps({"identities": identities}))

        arguments = (
            f"server -ip={address} -dir=/tmp -s3 -s3.config=s3.json -s3.port.iceberg=0 "
            f"-s3.port.https={TLS_PORT} -s3.cert.file={self.certificate.name} -s3.key.file={key.name} "
            f"-master.volumeSizeLimitMB=64 -master.telemetry=false -volume.max={VOLUMES}"
        )
        command = ["unshare", "--mount", "sh", "-c", OWN_TMP, self.program, *arguments.split()]
        site.spawn("store", command, cwd=directory)
        ports = S3_PORT, TLS_PORT, FILER_PORT
        until("the store listens", lambda: all(listens(f"{address}:{port}") for port in ports))
        self.create_bucket("backups")

    def create_bucket(self, name):
        command = [self.program, "shell", f"-master={self.address}:{MASTER_PORT}"]
        self.site.run(command, f"s3.bucket.create -name {name}\n")


@pytest.fixture
def seaweed():
    """`seaweed(site, address)` starts a store that ends with the site."""
    return Seaweed
