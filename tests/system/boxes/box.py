"""A container made of a mount namespace, a chroot and a host of the site."""

import functools
import re
import secrets
import shlex
import shutil
import subprocess
from pathlib import Path

from system.kit.client import srvr
from system.kit.clock import LIMIT_SECONDS, until
from system.kit.programs import QUORATE, TESTS

DOCKERFILE = (TESTS.parent / "Dockerfile").read_text()
USER = re.search(r"^USER (.*)", DOCKERFILE, re.MULTILINE)[1]
VOLUMES = re.search(r"^VOLUME (.*)", DOCKERFILE, re.MULTILINE)[1].split()

# How the source of an anonymous volume appears in a container.
DOCKER = "volumes/{}/_data"
OWN_DISK = "{}/_data"
CONTAINERD = "containers/zk/volumes/{}"
HIDDEN = "hidden/{:.8}"


def open_directory(path: Path) -> Path:
    path.mkdir(parents=True, exist_ok=True)
    path.chmod(0o777)
    return path


@functools.cache
def _libraries() -> list[str]:
    """The released program is static, but other builds are not. The cache finds unusual paths."""
    listed = subprocess.run(["ldd", QUORATE], capture_output=True, text=True, check=False)
    return ["/etc/ld.so.cache", *re.findall(r"(/\S+) \(", listed.stdout)]


class Box:
    """`mounts` maps paths in the container, which may end with `:ro`, to files or directories."""

    def __init__(self, site, env=None, mounts=None, *, user=USER, host=None, runtime=DOCKER):
        self.site, self.env, self.user = site, dict(env or {}), user
        self.host, self.process = host or site.add_host(), None
        self.endpoint = f"{self.host.address}:2181"
        self.root = site.directory / f"box-{secrets.token_hex(4)}"

        self.mounts = dict(mounts or {})
        for path in set(VOLUMES) - set(self.mounts):
            self.mounts[path] = open_directory(site.directory / runtime.format(secrets.token_hex(32)))
        for path in ("bitnami/zookeeper", "etc", "proc", "tmp", "usr/local/bin"):
            open_directory(self.root / path)
        for name in ("quorate", "zkCli.sh", "zkServer.sh"):
            (self.root / "usr/local/bin" / name).symlink_to("/quorate")
        (self.root / "etc/hosts").write_text("127.0.0.1 localhost\n")

    def _command(self, words) -> list:
        system = {path: path for path in ("/dev/null", "/dev/urandom", *_libraries())}
        steps = [["mount", "-t", "proc", "proc", self.root / "proc"]]
        for path, source in sorted({**system, "/quorate": QUORATE, **self.mounts}.items()):
            target = self.root / path.removesuffix(":ro")[1:]
            if path in system or path == "/quorate":
                target.parent.mkdir(parents=True, exist_ok=True)
                target.touch()
            elif Path(source).is_file():
                steps += [["mkdir", "-p", target.parent], ["touch", target]]
            options = "bind,X-mount.mkdir" + ",ro" * path.endswith(":ro")
            steps.append(["mount", "-o", options, source, target])

        variables = [f"{name}={value}" for name, value in {"PATH": "/usr/local/bin", **self.env}.items()]
        chroot = [shutil.which("chroot"), f"--userspec={self.user}", self.root]
        steps.append(["exec", "env", "-i", *variables, *chroot, *words])
        script = "\n".join(shlex.join(map(str, step)) for step in steps)
        return [*self.host.prefix, "unshare", "--mount", "sh", "-ec", script]

    def start(self) -> Box:
        """Starts the server unless it runs."""
        if not self.process or self.process.poll() is not None:
            self.name = f"server-{secrets.token_hex(4)}"
            self.process = self.site.spawn(self.name, self._command(["/quorate", "server", "--container"]))
        return self

    def _has_exited(self) -> bool:
        self.start()
        until("the server serves or exits", lambda: self.process.poll() is not None or srvr(self)[0])
        return self.process.poll() is not None

    def serve(self) -> Box:
        assert not self._has_exited(), self.log()
        return self

    def refusal(self) -> str:
        """Starts the server, which must fail, and returns its output."""
        assert self._has_exited(), f"the server serves:\n{self.log()}"
        assert self.process.returncode != 0
        return self.log()

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(LIMIT_SECONDS)

    def log(self) -> str:
        return (self.site.logs / f"{self.name}.log").read_text()

    def run(self, *words, status: int | None = 0) -> str:
        """Runs a command with the same mounts and variables, and returns its output."""
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        process = self.site.spawn("tools", self._command(words), **pipes)
        output = process.communicate(timeout=LIMIT_SECONDS)[0]
        assert status in (None, process.returncode), f"{words} exits with {process.returncode}:\n{output}"
        return output
