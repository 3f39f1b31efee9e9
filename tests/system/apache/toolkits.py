"""Compares the toolkits of both products on the same files: their output must agree.

compare(directory) reads every log and snapshot of a stopped server. Apache ZooKeeper's TxnLogToolkit and
SnapshotFormatter dump each file; `quorate log dump` and `quorate snapshot dump` must name the same txns, and print the
same nodes and sessions. ZooKeeper's SnapshotComparer reads the latest two snapshots. Returns the number of files.
"""
import os
import re
import subprocess

import kit
from lib.launcher import JAVA

JARS = os.path.join(kit.HOME, "zookeeper/*")
PACKAGE = "org.apache.zookeeper.server."


def java(main, *args):
    """Returns the output of one of ZooKeeper's tools."""
    argv = [*JAVA, "-Dconf.log=OFF", "-Duser.timezone=UTC", "-cp", JARS, PACKAGE + main, *args]
    r = subprocess.run(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    text = r.stdout.decode("utf-8", "replace")
    assert r.returncode == 0, "%s %s: %s" % (main, " ".join(args), text[-2000:])
    return text.splitlines()


def quorate(*args):
    r = subprocess.run([kit.binary()] + list(args), stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    assert r.returncode == 0, "quorate %s: %s" % (" ".join(args), r.stderr.decode("utf-8", "replace"))
    return r.stdout.decode("utf-8", "replace").splitlines()


def txns(lines):
    """Returns session, cxid, zxid and type of every txn in the dump of a log."""
    found = (re.search(r"session (0x\w+) cxid (0x\w+) zxid (0x\w+) (\w+)", line) for line in lines)
    return [m.groups() for m in found if m]


def nodes(lines):
    """Returns the nodes and sessions in the dump of a snapshot, sorted. The target digest is not compared, because it only
    applies after the log has been replayed."""
    sessions = sorted(line for line in lines if re.match(r"0x\w+, \d+, \d+$", line))
    others = (line for line in lines if line not in sessions and not line.startswith("Target zxid digest"))
    return sorted("\n".join(others).split("----\n")) + sessions


def same(path, theirs, ours):
    if theirs != ours:
        odd = [x for x in theirs if x not in ours][:3], [x for x in ours if x not in theirs][:3]
        raise AssertionError("%s: only in the output of Apache ZooKeeper: %r, only in Quorate's: %r" % ((path,) + odd))


def compare(directory):
    directory = os.path.join(directory, "version-2")
    names = [n for n in os.listdir(directory) if re.match(r"(log\.[0-9a-f]+|snapshot\.[0-9a-f]+(\.gz|\.snappy)?)$", n)]
    names.sort(key=lambda n: int(n.split(".")[1], 16))
    snapshots = []
    for name in names:
        path = os.path.join(directory, name)
        if name.startswith("log."):
            theirs, ours = txns(java("persistence.TxnLogToolkit", path)), txns(quorate("log", "dump", path))
            assert theirs or os.path.getsize(path) < 100, "%s: no txn" % path
            quorate("log", "check", path)
        else:
            theirs = nodes(java("SnapshotFormatter", "-d", path))
            ours = nodes(quorate("snapshot", "dump", "--data", path))
            assert len(theirs) > 4, "%s: no nodes" % path
            quorate("snapshot", "check", path)
            snapshots.append(path)
        same(path, theirs, ours)
    if len(snapshots) > 1:
        left, right = snapshots[-2:]
        lines = java("SnapshotComparer", "-l", left, "-r", right, "-b", "0", "-n", "0")
        assert "All layers compared." in lines, "SnapshotComparer %s %s: %s" % (left, right, lines[-3:])
    return len(names)
