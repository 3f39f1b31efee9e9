"""The products, and the files that `run` has prepared."""

import enum
import os
from pathlib import Path

OUTPUT = Path(os.environ["SYSTEM_OUTPUT"])
BUILD = Path(os.environ["SYSTEM_BUILD"])
QUORATE = os.environ["QUORATE_BIN"]

# Dozens of these JVMs run at once under a light load, so they are tuned for a cheap start.
JAVA = [
    "java",
    "-Xmx256m",
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    "-XX:-UsePerfData",
    f"-XX:SharedArchiveFile={BUILD}/classes.jsa",
    "-Xlog:disable",
    "-Djdk.net.hosts.file=/etc/hosts",
    "-Dzookeeper.admin.enableServer=false",
]


class Product(enum.StrEnum):
    ZOOKEEPER = "zookeeper"
    QUORATE = "quorate"

    def server_command(self, config: Path) -> list:
        if self is Product.QUORATE:
            return [QUORATE, "server", "--config", config]
        return [*JAVA, "org.apache.zookeeper.server.quorum.QuorumPeerMain", config]
