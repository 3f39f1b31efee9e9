"""Members and a sidecar as the operator runs them, each with a volume and a memory limit.

Nothing here repeats a default. The members' settings and identity come from the golden file that
`cargo test` compares with the operator's output, and the sidecar's arguments from the webhook's code.
"""

import base64
import re
import shutil
import signal
import subprocess
from pathlib import Path

from system.kit.ensemble import Server, connect_string, write_config
from system.kit.limits import MIB, memory_limit, resize, volume
from system.kit.programs import QUORATE, WITHOUT_CAPABILITIES, Product
from system.kit.site import Site

TESTS = Path(__file__).parents[2]
RENDERED = (TESTS / "golden/render/defaults.yaml").read_text()


def rendered_settings() -> dict[str, str]:
    (text,) = re.findall(r"\.cfg: \|\n((?:    .*\n)+)", RENDERED)
    return dict(re.findall(r"^ +([\w.]+)=(.*)", text, re.MULTILINE))


class Pod(Server):
    """A server whose data directory is a volume."""

    def __init__(self, site: Site, name: str, myid: int, volume_mib: int, memory_mib: int | None = None):
        site.enter_context(volume(site.directory / name, volume_mib))
        super().__init__(site, Product.QUORATE, name, myid)
        self.config = site.directory / f"{name}.cfg"
        self.arguments = ["server", "--config", self.config]
        self._limit = site.enter_context(memory_limit(memory_mib)) if memory_mib else []

    def start(self) -> None:
        write_config(self.config, self.settings)
        command = [*self._limit, *self.host.prefix, *WITHOUT_CAPABILITIES, self.program, *self.arguments]
        self.process = self.site.spawn(self.name, command)

    def stop(self, number: int = signal.SIGTERM) -> None:
        self.check_running()
        self.process.send_signal(number)
        status = self.process.wait()
        assert status == (0 if number == signal.SIGTERM else -number), f"{self.name} has ended with {status}"

    def resize(self, memory_mib: int) -> None:
        resize(self._limit, memory_mib)

    def mode(self) -> str | None:
        self.check_running()
        return super().mode()

    def probe(self, path: str) -> int:
        return self.http(path, seconds=3)[0]

    def disk_mib(self) -> int:
        return shutil.disk_usage(self.directory).used // MIB

    def memory_mib(self, field: str = "RssAnon") -> int:
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(re.search(rf"{field}:\s+(\d+)", status)[1]) // 1024

    def open_files(self) -> int:
        return len(list(Path(f"/proc/{self.process.pid}/fd").iterdir()))


def create_pods(site: Site, volume_mib: int, memory_mib: int) -> list[Pod]:
    """Returns three members and then their sidecar, all stopped."""
    members = [Pod(site, f"member{myid}", myid, volume_mib, memory_mib) for myid in (1, 2, 3)]
    _write_identity(site.directory / "identity")
    _issue(site, "ca")
    _issue(site, "tls", ",".join(f"IP:{member.address}" for member in members))
    _issue(site, "guest", "DNS:guest.quorate.invalid")

    for member in members:
        member.settings = {}
        for key, value in rendered_settings().items():
            value = value.replace("/var/lib/quorate", str(member.directory))
            value = value.replace("/etc/quorate", str(site.directory))
            member.settings[key] = re.sub(r"^main-(\d)[^:]+", lambda pod: members[int(pod[1])].address, value)

    sidecar = Pod(site, "sidecar", 0, volume_mib, memory_mib)
    (sidecar.data_dir / "myid").unlink()
    sidecar.arguments, sidecar.admin_port = _sidecar_arguments(sidecar, members), 2180
    return [*members, sidecar]


def _sidecar_arguments(sidecar: Pod, members: list[Pod]) -> list[str]:
    ensemble = connect_string(members)
    command = [QUORATE, "sidecar", f"--ensemble={ensemble}", "--print-pod-patch"]
    patch = subprocess.check_output(command, text=True)
    patch = patch.replace("/var/lib/quorate", str(sidecar.data_dir)).replace("127.0.0.1", sidecar.address)
    lines = re.search(r"- args:\n((?: +- .*\n)+)", patch)[1].splitlines()

    # The webhook adds the members and the certificate, which the patch cannot know.
    certificate = sidecar.site.directory / "guest"
    return [
        *(line.strip().removeprefix("- ").strip("'") for line in lines),
        *(f"{key}={value}" for key, value in members[0].settings.items() if key.startswith("server.")),
        "sslQuorum=true",
        f"ssl.quorum.keyStore.location={certificate}",
        f"ssl.quorum.trustStore.location={certificate}/ca.crt",
    ]


def _write_identity(directory: Path) -> None:
    directory.mkdir()
    for key in ("adminToken", "bootstrapToken", "ensembleId", "superPassword"):
        (directory / key).write_bytes(base64.b64decode(re.search(rf"\n  {key}: (.*)", RENDERED)[1]))
    (directory / "bearer").write_text(f"Bearer {(directory / 'adminToken').read_text()}")


def _issue(site: Site, name: str, alternative_names: str = "") -> None:
    """Writes a directory like a Secret of the type TLS. Without names it is the authority's."""
    directory, authority = site.directory / name, site.directory / "ca"
    directory.mkdir()
    command = ["openssl", "req", "-x509", "-noenc", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]
    command += ["-subj", f"/CN={name}", "-keyout", directory / "tls.key", "-out", directory / "tls.crt"]
    if alternative_names:
        command += ["-CA", authority / "tls.crt", "-CAkey", authority / "tls.key"]
        command += ["-addext", f"subjectAltName={alternative_names}", "-addext", "basicConstraints=CA:FALSE"]
    site.run(command)
    shutil.copy(authority / "tls.crt", directory / "ca.crt")
