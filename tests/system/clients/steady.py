"""Applications that write and watch without a pause, and count what they notice."""

from subprocess import PIPE

from system.clients.examples import Example
from system.kit.clock import LIMIT_SECONDS
from system.kit.site import Site


class Steady:
    """A library with its defaults, without TLS or a login. Its program in `drivers/` gets a connect string.

    The program prints `ready`, and writes a node that it watches until a line arrives. Then it prints its
    counts: acknowledged `writes`, the node's `version`, `events`, `failures`, `disconnections`, and whether
    its lock or cache is `intact`.
    """

    def __init__(self, site: Site, name: str, example: Example, connect_string: str):
        self.name = name
        self._process = site.spawn(name, [*example.steady, connect_string], stdin=PIPE, stdout=PIPE)
        assert self._process.stdout.readline() == "ready\n", (site.logs / f"{name}.log").read_text()

    def finish(self) -> dict[str, int]:
        output = self._process.communicate("\n", LIMIT_SECONDS)[0]
        print(f"{self.name}: {output.strip()}")
        return {name: int(count) for name, count in (word.split("=") for word in output.split())}

    def check_unaffected(self) -> None:
        counts = self.finish()
        same = dict.fromkeys(["writes", "version", "events"], max(counts["writes"], 1))
        assert counts == same | {"failures": 0, "disconnections": 0, "intact": 1}, self.name
