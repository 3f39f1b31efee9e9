"""Compares the output of both products' toolkits for the same files."""

import re
import subprocess

from system.kit.ensemble import Server
from system.kit.programs import JAVA, QUORATE


def compare(server: Server) -> None:
    """Fails unless both find the same txns, nodes and sessions in each file of a stopped server."""
    for path in server.files("log"):
        theirs = _txns(_java("persistence.TxnLogToolkit", path))
        assert theirs or path.stat().st_size < 100, f"{path} has no txn"
        _assert_same(path, theirs, _txns(_run(QUORATE, "log", "dump", path)))
        _run(QUORATE, "log", "check", path)

    snapshots = server.files("snapshot")
    for path in snapshots:
        theirs = _nodes(_java("SnapshotFormatter", "-d", path))
        assert len(theirs) > 4, f"{path} has no nodes"
        _assert_same(path, theirs, _nodes(_run(QUORATE, "snapshot", "dump", "--data", path)))
        _run(QUORATE, "snapshot", "check", path)
    if len(snapshots) > 1:
        lines = _java("SnapshotComparer", "-l", snapshots[-2], "-r", snapshots[-1], "-b", "0", "-n", "0")
        assert "All layers compared." in lines, lines[-3:]


def _run(*command) -> list[str]:
    done = subprocess.run(command, capture_output=True, encoding="utf-8", errors="replace", check=False)
    assert done.returncode == 0, f"{command}: {done.stdout[-2000:]}{done.stderr}"
    return done.stdout.splitlines()


def _java(tool: str, *arguments) -> list[str]:
    return _run(*JAVA, "-Duser.timezone=UTC", f"org.apache.zookeeper.server.{tool}", *arguments)


def _txns(lines: list[str]) -> list[tuple]:
    return re.findall(r"session (0x\w+) cxid (0x\w+) zxid (0x\w+) (\w+)", "\n".join(lines))


def _nodes(lines: list[str]) -> list[str]:
    """Returns the nodes and sessions of a dump. The target digest only applies after a replay of the log."""
    sessions = sorted(line for line in lines if re.match(r"0x\w+, \d+, \d+$", line))
    others = (line for line in lines if line not in sessions and not line.startswith("Target zxid digest"))
    return sorted("\n".join(others).split("----\n")) + sessions


def _assert_same(path, theirs: list, ours: list) -> None:
    assert theirs == ours, (
        f"{path}: only Apache ZooKeeper prints {[one for one in theirs if one not in ours][:3]}, "
        f"and only Quorate {[one for one in ours if one not in theirs][:3]}"
    )
