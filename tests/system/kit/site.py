"""The owner of a test's hosts, directories and processes."""

import contextlib
import functools
import itertools
import shutil
import subprocess
import tempfile
from pathlib import Path

from system.kit import security
from system.kit.network import Host, enable_routing, new_namespace


class Site(contextlib.ExitStack):
    """One network with all that runs on it. Only the files in `logs` outlive it."""

    def __init__(self, logs: Path):
        super().__init__()
        shutil.rmtree(logs, ignore_errors=True)
        logs.mkdir(parents=True)
        self.logs, self.servers = logs, []
        self.directory = Path(self.enter_context(tempfile.TemporaryDirectory()))
        self._host_numbers = itertools.count(1)
        self.enter_context(new_namespace())
        enable_routing()

    @functools.cached_property
    def certificates(self) -> Path:
        return security.certificates(self.directory / "certificates")

    def add_host(self) -> Host:
        return self.enter_context(contextlib.closing(Host(next(self._host_numbers))))

    def spawn(self, name: str, command: list, **options) -> subprocess.Popen:
        """Starts a process that logs to NAME.log, and is killed with the site or the calling thread."""
        with open(self.logs / f"{name}.log", "a") as log:
            options = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log, "text": True, **options}
            process = subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *map(str, command)], **options)
        self.enter_context(process)
        self.callback(process.kill)
        return process

    def run(self, command: list, typed: str = "", **options) -> str:
        """Runs a tool, which must succeed, and returns its output."""
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        process = self.spawn("tools", command, **pipes | options)
        output = process.communicate(typed)[0]
        with open(self.logs / "tools.log", "a") as log:
            print(output, file=log)
        assert process.returncode == 0, f"{command} exits with {process.returncode}:\n{output}"
        return output
