"""The owner of a test's hosts, directories and processes."""

import contextlib
import itertools
import subprocess
import tempfile
from pathlib import Path

from system.kit.network import Host, enable_routing, new_namespace


class Site(contextlib.ExitStack):
    """One network with all that runs on it. Only the files in `logs` outlive it."""

    def __init__(self, logs: Path):
        super().__init__()
        logs.mkdir(parents=True)
        self.logs = logs
        self.directory = Path(self.enter_context(tempfile.TemporaryDirectory()))
        self._host_numbers = itertools.count(1)
        self.enter_context(new_namespace())
        enable_routing()

    def add_host(self) -> Host:
        return self.enter_context(contextlib.closing(Host(next(self._host_numbers))))

    def spawn(self, name: str, command: list, **options) -> subprocess.Popen:
        """Starts a process that logs to NAME.log, and is killed with the site or the calling thread."""
        with open(self.logs / f"{name}.log", "a") as log:
            options = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log, **options}
            process = subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *command], text=True, **options)
        self.enter_context(process)
        self.callback(process.kill)
        return process

    def run(self, command: list, typed: str = "") -> None:
        """Runs a tool, which must succeed."""
        process = self.spawn("tools", command, stdin=subprocess.PIPE)
        process.communicate(typed)
        assert process.returncode == 0, (self.logs / "tools.log").read_text()
