"""What runs beside an input of some size, and the measurement of an action there."""

import abc
import functools
import os
import shlex
import signal
import string
import subprocess
from collections.abc import Callable
from pathlib import Path

from system.growth.cost import Cost, cpu_ms, file_bytes
from system.growth.link import Link
from system.kit.clock import until
from system.kit.programs import QUORATE
from system.kit.site import Site


class World(abc.ABC):
    """All traffic of the actions passes `link`. `values` has the texts for `$name` in an action."""

    # The working directory of the tools, and their variables.
    directory: Path
    env: dict

    def __init__(self, site: Site, size: int):
        self.site, self.size, self.link = site, size, Link(site)
        self.values: dict = {"size": size}
        # The processes whose cost counts as that of the tool. The ended ones are not reaped yet.
        self.tools: list[subprocess.Popen] = []

    @abc.abstractmethod
    def server_pids(self) -> list[int]:
        """Returns the processes whose cost counts as that of the server."""

    def fill(self, text: str) -> str:
        return string.Template(text).substitute(self.values)

    def quorate(self, arguments: str, stop_at: str | None = None) -> str:
        """Returns the output of a command, which must succeed, or is killed once it has printed `stop_at`."""
        path = self.directory / "output"
        with path.open("w") as output:
            tool = self.start_tool(shlex.split(self.fill(arguments)), stdout=output, stderr=output)
        ended = functools.partial(os.waitid, os.P_PID, tool.pid)
        if stop_at:
            flags = os.WEXITED | os.WNOWAIT | os.WNOHANG
            until(f"{arguments} prints {stop_at}", lambda: stop_at in path.read_text() or ended(flags))
            # `Popen.kill` might reap the process.
            os.kill(tool.pid, signal.SIGKILL)
        status = ended(os.WEXITED | os.WNOWAIT).si_status
        text = path.read_text(errors="replace")
        assert stop_at or status == 0, f"{arguments[:200]} exits with {status}:\n{text[-1000:]}"
        return text

    def start_tool(self, words: list[str], **options) -> subprocess.Popen:
        self.tools.append(self.spawn(words, **options))
        return self.tools[-1]

    def spawn(self, words: list[str], **options) -> subprocess.Popen:
        """Starts the program, without counting its cost."""
        return self.site.spawn("tools", [QUORATE, *words], env=self.env, cwd=self.directory, **options)

    def measure(self, action: Callable[[World], str]) -> tuple[Cost, str]:
        """Returns the cost of an action, and its output."""
        self.tools = [tool for tool in self.tools if tool.poll() is None]
        before = self._totals()
        output = action(self)
        return Cost(*(end - start for start, end in zip(before, self._totals(), strict=True))), output

    def _totals(self) -> Cost:
        servers, tools = self.server_pids(), [tool.pid for tool in self.tools]
        times = (sum(map(cpu_ms, pids)) for pids in (tools, servers))
        return Cost(*times, self.link.bytes, sum(map(file_bytes, servers + tools)), self.link.round_trips)
