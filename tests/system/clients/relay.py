"""A sidecar with a login, and a bundle for servers that `quorate setup` has not made."""

import contextlib
import re
import shutil
import urllib.request
from http.client import HTTPConnection
from pathlib import Path

from system.clients import examples
from system.clients.steady import Steady
from system.kit import security
from system.kit.client import listens
from system.kit.clock import until
from system.kit.ensemble import Ensemble
from system.kit.programs import QUORATE, WITHOUT_CAPABILITIES
from system.kit.site import Site

APP = "shop"
LIBRARIES = {"curator": examples.java, "kazoo": examples.python, "go": examples.go}


class Relay:
    """`quorate sidecar --bundle` with its defaults, and a copy of the bundle."""

    endpoint = "127.0.0.1:2181"

    def __init__(self, site: Site, bundle: Path, *options: str):
        self.site, self.bundle = site, site.directory / "bundle"
        self.give(bundle)
        command = [*WITHOUT_CAPABILITIES, QUORATE, "sidecar", "--bundle", self.bundle, *options]
        self.process = site.spawn("sidecar", command)
        until("the sidecar listens", lambda: listens(self) and listens("127.0.0.1:2180"))

    def give(self, bundle: Path) -> None:
        shutil.copytree(bundle, self.bundle, dirs_exist_ok=True)

    def steady(self, *libraries: str) -> list[Steady]:
        return [Steady(self.site, it, LIBRARIES[it](), f"{self.endpoint}/{APP}") for it in libraries]

    def metric(self, name: str) -> int:
        text = urllib.request.urlopen("http://127.0.0.1:2180/metrics").read().decode()
        return int(re.search(rf"^{name} (\d+)", text, re.MULTILINE)[1])

    def probe(self, path: str) -> tuple[int, str]:
        with contextlib.closing(HTTPConnection("127.0.0.1", 2180, 10)) as connection:
            connection.request("GET", path)
            reply = connection.getresponse()
            return reply.status, reply.read().decode()

    def is_ready(self) -> bool:
        return self.probe("/readyz")[0] == 200

    def private_mib(self) -> float:
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(re.search(r"RssAnon:\s+(\d+)", status)[1]) / 1024

    def moves(self) -> int:
        return self.metric("quorate_move_time_count")

    def output(self) -> str:
        return (self.site.logs / "sidecar.log").read_text()


def bundle_for(servers: Ensemble, connect_string: str | None = None) -> Path:
    """Writes a bundle with the login `security.OWNER`, and with TLS if the servers are secured."""
    (bundle := servers.site.directory / "by-hand").mkdir()
    if servers.secured:
        shutil.copy(servers.site.certificates / "ca.pem", bundle / "ca.crt")
    names = ("secureConnectString" if servers.secured else "connectString", "username", "password")
    for name, text in zip(names, (connect_string or servers.connect_string, *security.OWNER), strict=True):
        (bundle / name).write_text(text)
    return bundle
