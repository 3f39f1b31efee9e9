"""The products, the files that `run` has prepared, and the installation of further programs."""

import enum
import functools
import os
import subprocess
from pathlib import Path

import pytest

TESTS = Path(__file__).parents[2]
OUTPUT = Path(os.environ["SYSTEM_OUTPUT"])
BUILD = Path(os.environ["SYSTEM_BUILD"])
CACHE = Path(os.environ["CONF_HOME"])
KAZOO = CACHE / "kazoo-2.11.0"
QUORATE = os.environ["QUORATE_BIN"]

# Every server and sidecar starts behind this prefix, unless it runs as another user. As in its pod or its
# unit, it then has no capabilities. It stays root, and so owns the files that a case writes for it.
WITHOUT_CAPABILITIES = ["setpriv", "--bounding-set=-all", "--inh-caps=-all", "--no-new-privs"]

# Dozens of these JVMs run at once under a light load, so they are tuned for a cheap start.
JAVA = [
    "java",
    "-Xmx256m",
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    "-XX:-UsePerfData",
    f"-XX:SharedArchiveFile={BUILD}/classes.jsa",
    "-Xlog:disable",
    "-Dfile.encoding=UTF-8",
    "-Djdk.net.hosts.file=/etc/hosts",
    "-Dzookeeper.admin.enableServer=false",
    # Without it, ZooKeeper 3.4 needs Log4j.
    "-Dzookeeper.jmx.log4j.disable=true",
]

# The exit status of a script that cannot run on this machine.
_SKIPPED = 77
# Downloads need the network in which pytest started, which a case leaves for its site.
_ORIGINAL_NETWORK = os.open("/proc/thread-self/ns/net", os.O_RDONLY)


class Product(enum.StrEnum):
    # The reference, which is the newest release.
    ZOOKEEPER = "zookeeper"
    ZOOKEEPER_3_9 = "zookeeper-3.9"
    ZOOKEEPER_3_8 = "zookeeper-3.8"
    ZOOKEEPER_3_7 = "zookeeper-3.7"
    ZOOKEEPER_3_6 = "zookeeper-3.6"
    ZOOKEEPER_3_5 = "zookeeper-3.5"
    ZOOKEEPER_3_4 = "zookeeper-3.4"
    QUORATE = "quorate"

    @property
    def version(self) -> str:
        """The release of ZooKeeper that the product is, or is compatible with."""
        name = Product.ZOOKEEPER if self is Product.QUORATE else self
        if name is not Product.ZOOKEEPER:
            setup(name)
        (jar,) = (CACHE / name).glob("zookeeper-3.*.jar")
        return jar.stem.removeprefix("zookeeper-")

    @property
    def classpath(self) -> str:
        """The jars of that release."""
        if self in (Product.ZOOKEEPER, Product.QUORATE):
            return os.environ["CLASSPATH"]
        setup(self)
        return f"{CACHE / self}/*:{BUILD}/kit.jar"

    def server_command(self, config: Path, *jvm_options: str) -> list:
        if self is Product.QUORATE:
            return [QUORATE, "server", "--config", str(config)]
        main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
        return [*JAVA, *jvm_options, "-cp", self.classpath, main, str(config)]


@functools.cache
def install(*command) -> str:
    """Runs an installer once, and returns its output. Skips the case if it cannot run here, except in CI."""
    # An installer's temporary files may be too large for the servers' disks, which are in memory.
    prefix = ["nsenter", f"--net=/proc/{os.getpid()}/fd/{_ORIGINAL_NETWORK}", "env", "--unset=TMPDIR"]
    done = subprocess.run(
        [*prefix, *command], stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
    )
    if done.returncode == _SKIPPED and os.environ.get("CI") != "true":
        pytest.skip("cannot install: " + done.stderr.rpartition("skipped: ")[2].strip())
    assert done.returncode == 0, f"{command} exits with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done.stdout.strip()


def install_shell(script: str) -> str:
    """Like `install`, for a script that calls the functions of tests/lib.sh."""
    return install("bash", "-euo", "pipefail", "-c", f'. "$0"; {script}', TESTS / "lib.sh")


def setup(*names: str) -> None:
    install(TESTS / "system/setup", *names)


def last_release() -> str:
    """Returns the program of the last release of Quorate."""
    return install(TESTS / "released")
