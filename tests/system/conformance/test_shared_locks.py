"""The manual's table of locks shared with kazoo and Curator, and commands that need root or a terminal."""

import json
import re
import subprocess
from pathlib import Path
from subprocess import PIPE

import pytest
from kazoo.client import KazooClient

from system.conformance.common import start_on_loopback
from system.conformance.test_recipes import curator
from system.kit.clock import until
from system.kit.programs import QUORATE, TESTS, Product


def manual_table():
    """Yields the contender, the words of `quorate`, and the result of each cell."""
    page = (TESTS.parent / "docs/develop/recipes.md").read_text()
    lines = page[page.index("| Second contender") :].split("\n\n")[0].splitlines()
    header, _, *rows = ([cell.strip(" *") for cell in line.split("|")[1:-1]] for line in lines)
    for contender, *results in rows:
        for column, result in zip(header[1:], results, strict=True):
            yield contender, column.split("`")[1], result


def lock_of(contender, java, kazoo):
    """Returns the path of a row's lock, and the functions that try and release it."""
    if contender.startswith("Curator"):
        kind = contender.split()[-1]
        assert java(kind) == "done"
        return f"/{kind}", lambda: java("acquire 1") == "true", lambda: java("release")
    patterns = re.search(r"\[.*\]", contender)
    lock = kazoo.Lock("/kazoo", extra_lock_patterns=json.loads(patterns[0]) if patterns else ())
    return "/kazoo", lambda: lock.acquire(blocking=False), lock.release


def connect(site, hosts):
    client = KazooClient(hosts)
    client.start()
    site.callback(client.stop)
    return client


@pytest.mark.ci
@pytest.mark.parametrize("product", [Product.QUORATE, Product.ZOOKEEPER], ids=str)
def test_table_of_the_manual(site, product):
    hosts = start_on_loopback(site, product, {}).connect_string.split(",")[0]
    java, kazoo = curator(site, hosts), connect(site, hosts)

    def run(words):
        name, *rest = words.split()
        command = [QUORATE, name, "--server", hosts, *rest]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    for cell in manual_table():
        contender, words, result = cell
        path, acquire, release = lock_of(contender, java, kazoo)
        is_kazoo = path == "/kazoo"

        command = [QUORATE, *words.split(), path, "--server", hosts, "--", "sh", "-c", "echo; cat"]
        holder = site.spawn("holder", command, stdin=PIPE, stdout=PIPE, stderr=PIPE)
        assert holder.stdout.readline()
        assert acquire() == (result != "waits"), cell
        if result == "both hold":
            assert "at the same time" in holder.stderr.readline(), cell
        if result != "waits":
            roles = [line.split()[0] for line in run(f"lock {path} --show").stdout.splitlines()]
            assert roles == ["holder", "possible-holder" if is_kazoo else "holder"], cell
            states = re.findall("(holds|may hold|waits):", run(f"shell ls -l {path}").stdout)
            assert states == ["holds", "may hold" if is_kazoo else "holds"], cell
            release()
        holder.stdin.close()
        assert holder.wait() == 0

        # In the other order, Quorate always sees the conflict.
        assert acquire()
        second = run(f"{words} {path} --timeout 0 -- true")
        assert second.returncode == (0 if result == "shares" else 124), cell
        assert ("warning" in second.stderr) == (result == "both hold" or is_kazoo), cell
        release()

        assert run(f"config set {path} value").returncode == 125, "a value in a container"


@pytest.mark.ci
def test_su_and_an_interactive_shell(site):
    hosts = start_on_loopback(site, Product.QUORATE, {}).connect_string.split(",")[0]
    kazoo = connect(site, hosts)
    lock = f"{QUORATE} lock /job --shared --server {hosts} --session-timeout 8s --"
    job = 'trap "" TERM HUP; echo job=$$; exec sleep 60'

    def expect(output, pattern):
        return next(match for line in output if (match := re.search(pattern, line)))

    def job_of(process):
        return Path("/proc", expect(process.stdout, r"job=(\d+)")[1])

    su = [*lock.split(), "su", "nobody", "-s", "/bin/sh", "-c", job]
    holder = site.spawn("su", su, stdout=PIPE)
    under_su = job_of(holder)
    holder.kill()
    until("the job is killed", lambda: not under_su.exists(), 4)

    # The calling script gets its terminal back.
    script = f"HISTFILE= {lock} bash --norc; echo status=$?; read word; echo read=$word"
    terminal = site.spawn("terminal", ["script", "-qc", script, "/dev/null"], stdin=PIPE, stdout=PIPE)
    print(f"sh -c '{job}'", file=terminal.stdin, flush=True)
    in_shell = job_of(terminal)
    kazoo.delete("/job", recursive=True)
    assert expect(terminal.stdout, r"status=(\d+)")[1] == "123"
    assert not in_shell.exists()
    print("again", file=terminal.stdin, flush=True)
    assert expect(terminal.stdout, r"read=(\w*)")[1] == "again"

    # Without the permission to kill the job, `quorate` must not claim that it has.
    holder = site.spawn("weak", ["setpriv", "--bounding-set=-kill", *su], stdout=PIPE, stderr=PIPE)
    survivor = job_of(holder).name
    site.callback(subprocess.call, ["sh", "-c", f"kill -9 {survivor}"])
    kazoo.delete("/job", recursive=True)
    assert expect(holder.stderr, "quorate: .*")[0].endswith(f"it is still running, process {survivor}")
    assert holder.wait() == 123
