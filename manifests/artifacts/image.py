"""The container image, as an OCI archive with an image for each architecture."""

import hashlib
import json
import pathlib
import subprocess

from artifacts.archives import compress, tar, with_directories
from artifacts.program import VERSION

# As in the Dockerfile.
USER = "65532:65532"
VOLUMES = ["/data", "/datalog", "/var/lib/zookeeper/data", "/var/lib/zookeeper/log"]
COMMAND = ["server", "--container"]
CONFIG = {
    "Cmd": COMMAND,
    "Entrypoint": ["/quorate"],
    "Env": ["PATH=/usr/local/bin:/usr/bin:/bin"],
    "ExposedPorts": {"2181/tcp": {}},
    "Healthcheck": {"Test": ["CMD", "/quorate", *COMMAND, "--status"], "Interval": 5 * 10**9, "StartPeriod": 60 * 10**9},
    "User": USER,
    "Volumes": {volume: {} for volume in VOLUMES},
}
# The content and the mode of everything but the program.
FILES = {
    **{f"usr/local/bin/{name}": ("/quorate", 0o777) for name in ("quorate", "zkCli.sh", "zkServer.sh")},
    **{path[1:]: (None, 0o777) for path in [*VOLUMES, "/bitnami/zookeeper"]},
    "tmp": (None, 0o1777),
}


def busybox_files(busybox: pathlib.Path) -> dict[str, tuple[bytes | str, int]]:
    """A static busybox of this machine's architecture in /bin, under each of its names."""
    names = subprocess.check_output([busybox, "--list"], text=True).split()
    return {**{f"bin/{name}": ("busybox", 0o777) for name in names}, "bin/busybox": (busybox.read_bytes(), 0o755)}


class Layout:
    """An OCI image layout."""

    def __init__(self):
        self.files = {"oci-layout": (b'{"imageLayoutVersion":"1.0.0"}', 0o644)}

    def add(self, kind, content, **more):
        """Adds a blob, and returns its descriptor."""
        content = content if isinstance(content, bytes) else json.dumps(content, sort_keys=True).encode()
        digest = hashlib.sha256(content).hexdigest()
        self.files[f"blobs/sha256/{digest}"] = (content, 0o644)
        media = f"application/vnd.oci.image.{kind}"
        return {"mediaType": media, "digest": f"sha256:{digest}", "size": len(content), **more}

    def image(self, architecture, program, more_files):
        """Adds the image of one architecture."""
        layer = tar(with_directories({"quorate": (program.read_bytes(), 0o755), **FILES, **more_files}))
        config = {
            "architecture": architecture,
            "os": "linux",
            "config": CONFIG,
            "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
        }
        manifest = {
            "schemaVersion": 2,
            "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "config": self.add("config.v1+json", config),
            "layers": [self.add("layer.v1.tar+gzip", compress(layer))],
        }
        platform = {"architecture": architecture, "os": "linux"}
        return self.add("manifest.v1+json", manifest, platform=platform)


def index(manifests):
    """An index of manifests."""
    return {"schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json", "manifests": manifests}


def tag(busybox: pathlib.Path | None) -> str:
    """The tag of the image, with or without a shell."""
    return f"{VERSION}-shell" if busybox else VERSION


def archive(programs, busybox=None):
    """The OCI archive with the program of each architecture, and the digest of the image."""
    layout, more_files = Layout(), busybox_files(busybox) if busybox else {}
    manifests = [layout.image(name, program, more_files) for name, program in programs.items()]
    names = {
        "org.opencontainers.image.ref.name": tag(busybox),
        "io.containerd.image.name": f"docker.io/library/quorate:{tag(busybox)}",
    }
    image = layout.add("index.v1+json", index(manifests), annotations=names)
    layout.files["index.json"] = (json.dumps(index([image])).encode(), 0o644)
    return tar(layout.files), image["digest"]
